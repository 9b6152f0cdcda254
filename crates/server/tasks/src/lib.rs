//! Tasks, timers and blocking threads. Production uses tokio's, and a simulation runs them on one thread in virtual
//! time.
//!
//! Partitions, coordinators and their handlers must start all background work through this crate. Work that bypasses it
//! cannot be simulated, and panics in a simulation because no tokio runtime is running.
#![allow(missing_docs, reason = "the items are public only for the broker's other crates")]

mod alarm;
mod event_loop;
#[cfg(feature = "simulation")]
pub mod executor;
mod group;
mod isolated;
#[cfg(feature = "simulation")]
pub mod power_cuts;
mod ticker;
mod watched;

pub use alarm::Alarm;
pub use event_loop::{Wakeup, spawn_loop};
pub use group::TaskGroup;
pub use isolated::run_isolated;
pub use ticker::Ticker;
pub use watched::Watched;

use std::future::Future;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

/// Does this thread run a simulation? A simulation lowers some limits, so that short runs reach them.
/// `executor::here` returns the simulation's executor, or `None` outside one.
pub fn is_simulated() -> bool {
    #[cfg(feature = "simulation")]
    if executor::here().is_some() {
        return true;
    }
    false
}

/// The current time, on the clock of [`sleep_until`].
#[inline]
pub fn now() -> Instant {
    #[cfg(feature = "simulation")]
    if let Some(here) = executor::here() {
        return here.now();
    }
    Instant::now()
}

/// Returns after this time.
pub async fn sleep(duration: Duration) {
    sleep_until(now() + duration).await;
}

/// Returns at this moment.
pub async fn sleep_until(deadline: Instant) {
    #[cfg(feature = "simulation")]
    if let Some(here) = executor::here() {
        return here.sleep_until(deadline).await;
    }
    tokio::time::sleep_until(deadline).await;
}

/// Spawns a task.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    #[cfg(feature = "simulation")]
    if let Some(here) = executor::here() {
        return here.spawn(task);
    }
    tokio::spawn(task);
}

/// Runs work on a thread that may block on disk I/O.
pub fn spawn_blocking(work: impl FnOnce() + Send + 'static) {
    #[cfg(feature = "simulation")]
    if let Some(here) = executor::here() {
        return here.spawn_blocking(work);
    }
    tokio::task::spawn_blocking(work);
}

/// The same for work with a result; an error means that the work panicked, or that the node is ending.
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
    let (sender, result) = oneshot::channel();
    spawn_blocking(move || {
        // The caller may have dropped the receiver.
        let _ = sender.send(work());
    });
    result
}

/// Runs blocking work on this thread, while its other tasks continue on another.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    if is_simulated() { work() } else { runtime::Disk::block_in_place(work) }
}

/// A future behind a pointer, for traits and for code that need not be compiled once for each caller.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The result of a future, or `None` if it takes longer than `limit`.
pub async fn timeout<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    timeout_at(now() + limit, future).await
}

/// The result of a future, or `None` at the deadline.
pub async fn timeout_at<T>(deadline: Instant, future: impl Future<Output = T>) -> Option<T> {
    // Poll in order, so that a ready result wins over the deadline, and a simulation stays repeatable.
    tokio::select! {
        biased;
        result = future => Some(result),
        () = sleep_until(deadline) => None,
    }
}

/// A setting in milliseconds as a duration between zero and a year.
pub fn millis(setting: impl Into<i64>) -> Duration {
    Duration::from_millis(setting.into().clamp(0, 365 * 86_400_000) as u64)
}

/// The time until the wall clock shows the next multiple of `period`. Timers that expire together share a wake-up.
pub fn until_multiple(wall_ms: i64, period: Duration) -> Duration {
    // The period counts as at least one millisecond, to avoid a division by zero.
    period.saturating_sub(millis(wall_ms.rem_euclid((period.as_millis() as i64).max(1))))
}

/// Runs futures concurrently within this task, and waits for all of them. The results are in the order of the futures.
/// They share one waker, so each wake-up polls every unfinished one.
pub async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    // Each slot has a future and, once it has finished, its result. A finished future is not polled again.
    let mut slots: Vec<_> = futures.into_iter().map(|future| (Box::pin(future), None)).collect();
    std::future::poll_fn(|context| {
        for (future, result) in slots.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                *result = Some(output);
            }
        }
        if slots.iter().all(|(_, result)| result.is_some()) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    slots.into_iter().filter_map(|(_, result)| result).collect()
}
