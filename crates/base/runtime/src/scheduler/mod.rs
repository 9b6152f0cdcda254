//! The tokio worker threads that serve requests, one per core.

#[cfg(target_os = "linux")]
mod polling;
mod runtimes;
mod watchdog;

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

pub use self::runtimes::{Runtimes, all_runtimes, next_runtime, worker_count};
pub use self::watchdog::watch_write;

/// Lets another worker run the task that this thread woke most recently. Call it before work that may be slow.
///
/// tokio keeps that task in this worker's LIFO slot, where no other worker can steal it, and has no API to empty the
/// slot. Spawning an empty task replaces it, and tokio then queues the older task and wakes another worker.
#[cold]
pub fn share_woken_task() {
    if let Ok(runtime) = Handle::try_current()
        && runtime.runtime_flavor() == RuntimeFlavor::MultiThread
    {
        runtime.spawn(async {});
    }
}

/// Wakes an idle worker of this runtime. It takes over the sockets and the queued tasks of one that is blocked.
pub fn wake_worker(runtime: &Handle) {
    // A queued task has woken one already. While all workers are blocked, further tasks would only pile up.
    if runtime.metrics().global_queue_depth() == 0 {
        runtime.spawn(async {});
    }
}

/// Builds a single runtime with at most `max_workers` threads, unless `TOKIO_WORKER_THREADS` sets the number.
///
/// On Linux, one thread busy-polls while events arrive less than `poll` apart. Zero disables busy polling. No other
/// thread may open or close files during this call.
pub fn serving_threads(name: &str, max_workers: usize, poll: Duration) -> io::Result<Runtime> {
    build_single(builder_for(max_workers), name, poll)
}

fn builder_for(max_workers: usize) -> Builder {
    let mut builder = Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(default_workers(max_workers));
    }
    builder
}

/// Builds the runtime with I/O and timers. It busy-polls if `poll` is not zero and the system is Linux.
fn build_single(mut builder: Builder, name: &str, poll: Duration) -> io::Result<Runtime> {
    builder.enable_all().thread_name(name);
    match poll {
        #[cfg(target_os = "linux")]
        poll if !poll.is_zero() => polling::build(builder, poll),
        _ => builder.build(),
    }
}

/// One worker for each core, up to `max_workers`.
fn default_workers(max_workers: usize) -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(max_workers.max(1))
}
