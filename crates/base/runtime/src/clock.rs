//! The clock: wall time for timestamps, and monotonic time for deadlines. Tests can use a manual clock.

mod skew;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A source of time. Cheap to clone; clones return the same time.
#[derive(Clone, Debug)]
pub struct Clock(Kind);

#[derive(Clone, Debug)]
enum Kind {
    System { start: Instant },
    Manual(Arc<ManualTime>),
}

#[derive(Debug)]
struct ManualTime {
    wall_ms: AtomicI64,
    monotonic_ns: AtomicU64,
}

impl Clock {
    /// The machine's clock.
    pub fn system() -> Clock {
        Clock(Kind::System { start: Instant::now() })
    }

    /// A clock that changes only through [`Clock::advance`] and [`Clock::set`].
    pub fn manual(wall_ms: i64) -> Clock {
        Clock(Kind::Manual(Arc::new(ManualTime { wall_ms: AtomicI64::new(wall_ms), monotonic_ns: AtomicU64::new(0) })))
    }

    /// Milliseconds since 1970 UTC. May jump when the system clock is set.
    pub fn now_ms(&self) -> i64 {
        match &self.0 {
            Kind::System { .. } => {
                let system_ms =
                    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64);
                // The skew is 0, except in test builds that shift one process's clock.
                system_ms.saturating_add(skew::now_ms())
            }
            Kind::Manual(time) => time.wall_ms.load(Ordering::SeqCst),
        }
    }

    /// The time since the clock was created. It never decreases.
    pub fn monotonic(&self) -> Duration {
        match &self.0 {
            Kind::System { start } => start.elapsed(),
            Kind::Manual(time) => Duration::from_nanos(time.monotonic_ns.load(Ordering::SeqCst)),
        }
    }

    /// Advances both the wall time and the monotonic time of a manual clock. Does nothing for the system clock.
    pub fn advance(&self, by: Duration) {
        if let Kind::Manual(time) = &self.0 {
            let before = time.monotonic_ns.fetch_add(by.as_nanos() as u64, Ordering::SeqCst);
            // Fractions of a millisecond accumulate across calls.
            let elapsed_ms = (before + by.as_nanos() as u64) / 1_000_000 - before / 1_000_000;
            time.wall_ms.fetch_add(elapsed_ms as i64, Ordering::SeqCst);
        }
    }

    /// Sets a manual clock's wall time, to simulate a step of the system clock in either direction.
    pub fn set(&self, wall_ms: i64) {
        if let Kind::Manual(time) = &self.0 {
            time.wall_ms.store(wall_ms, Ordering::SeqCst);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_clock_changes_only_when_advanced_or_set() {
        let clock = Clock::manual(1_000);
        let clone = clock.clone();
        clock.advance(Duration::from_millis(5));
        assert_eq!((clone.now_ms(), clone.monotonic()), (1_005, Duration::from_millis(5)));
        (0..4).for_each(|_| clock.advance(Duration::from_micros(300)));
        assert_eq!((clone.now_ms(), clone.monotonic()), (1_006, Duration::from_micros(6_200)));
        clock.set(50);
        assert_eq!((clone.now_ms(), clone.monotonic()), (50, Duration::from_micros(6_200)));
    }
}
