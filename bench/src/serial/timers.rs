//! The time for which a request holds the lock of tokio's timer wheel.
//!
//! A timer takes that lock when it starts and when it is cancelled, but not when it is polled again. Most requests of
//! the broker start none: a Fetch that waits, and a Produce that waits for the ISR, share their connection's running
//! timer (`tasks/alarm.rs`). A Produce that waits for an fsync, a ShareFetch that waits and an EndTxn start and cancel
//! one. This module measures that case, including the steps outside the lock.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};

use crate::failure::Failure;
use crate::report::Spread;

/// The default `request.timeout.ms` of clients.
const TIMEOUT: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_millis(100);
const ROUNDS: usize = 5;

/// The elapsed time for each timer while this many threads start and cancel timers, in nanoseconds.
pub(super) fn timer_ns(threads: usize, timers_per_thread: usize) -> Result<f64, Failure> {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    // A busy broker always has an earlier timer. Without one, each new timer would wake the I/O driver.
    runtime.spawn(async {
        loop {
            tokio::time::sleep(TICK).await;
        }
    });

    let round = |_| {
        let started = Instant::now();
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| start_and_cancel(&runtime, timers_per_thread));
            }
        });
        started.elapsed().as_nanos() as f64 / (threads * timers_per_thread) as f64
    };
    Ok(Spread::of((0..ROUNDS).map(round)).map_or(f64::NAN, |spread| spread.median))
}

fn start_and_cancel(runtime: &Runtime, timers: usize) {
    let _entered = runtime.enter();
    let mut context = Context::from_waker(Waker::noop());
    let deadline = tokio::time::Instant::now() + TIMEOUT;

    for _ in 0..timers {
        // The first poll starts the timer, and dropping it cancels it.
        let timer = pin!(tokio::time::sleep_until(deadline));
        let _ = timer.poll(&mut context);
    }
}
