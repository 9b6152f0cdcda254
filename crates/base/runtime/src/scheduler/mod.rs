//! The threads that serve: tokio's, one for each processor.

#[cfg(target_os = "linux")]
mod polling;
mod runtimes;

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

pub use self::runtimes::{Runtimes, all_runtimes, next_runtime, worker_count};

/// A single runtime, with no more than so many threads unless `TOKIO_WORKER_THREADS` says how many. On Linux, while things happen at shorter
/// intervals than `poll`, one thread waits for the next without going to sleep; zero: never.
/// To be called while no other thread opens or closes files.
pub fn serving_threads(name: &str, most: usize, poll: Duration) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().thread_name(name);
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(default_workers(most));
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
