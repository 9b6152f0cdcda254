//! The threads that serve: tokio's, one for each processor.

#[cfg(target_os = "linux")]
mod polling;

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

/// The runtime of a node, with no more than so many threads unless `TOKIO_WORKER_THREADS` says how many. On Linux, while things happen at shorter
/// intervals than `poll`, one thread waits for the next without going to sleep; zero: never.
/// To be called while no other thread opens or closes files.
pub fn serving_threads(name: &str, most: usize, poll: Duration) -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().thread_name(name);
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(std::thread::available_parallelism().map_or(1, usize::from).min(most.max(1)));
    }
    match poll {
        #[cfg(target_os = "linux")]
        poll if !poll.is_zero() => polling::build(builder, poll),
        _ => builder.build(),
    }
}
