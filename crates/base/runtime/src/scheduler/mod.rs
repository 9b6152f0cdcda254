//! The tokio worker threads that serve requests, one per core.

#[cfg(target_os = "linux")]
mod polling;
mod runtimes;

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

pub use self::runtimes::{Runtimes, all_runtimes, next_runtime, worker_count};

/// Lets another worker run the task that this thread has woken last. Call it before work that may take long.
///
/// tokio keeps that task for this worker, where no other can steal it, and has no call to give it up. But a newer task
/// takes its place, and tokio then queues the older one and wakes another worker.
#[cold]
pub fn share_woken_task() {
    if let Ok(runtime) = Handle::try_current()
        && runtime.runtime_flavor() == RuntimeFlavor::MultiThread
    {
        runtime.spawn(async {});
    }
}

/// Builds a single runtime with at most `max_workers` threads, unless `TOKIO_WORKER_THREADS` sets the number.
///
/// On Linux, one thread busy-polls while events arrive less than `poll` apart. Zero disables busy polling. No other
/// thread may open or close files during this call.
pub fn serving_threads(name: &str, max_workers: usize, poll: Duration) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().thread_name(name);
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(default_workers(max_workers));
    }
    match poll {
        #[cfg(target_os = "linux")]
        poll if !poll.is_zero() => polling::build(builder, poll),
        _ => builder.build(),
    }
}

/// One worker for each core, up to this limit.
fn default_workers(max_workers: usize) -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(max_workers.max(1))
}
