//! The current time, which the driver passes to a state machine.

use std::time::Duration;

/// One instant on both the monotonic clock and the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    /// The monotonic time, for timeouts and deadlines.
    pub monotonic: Duration,
    /// Milliseconds since 1970 UTC, for timestamps in records and messages. It may jump.
    pub wall_ms: i64,
}

impl Now {
    /// The instant `ms` milliseconds after the start of both clocks, for tests.
    pub fn at_ms(ms: u64) -> Now {
        Now { monotonic: Duration::from_millis(ms), wall_ms: ms as i64 }
    }

    /// The monotonic time `ms` milliseconds from now. A negative value counts as 0.
    pub fn after_ms(&self, ms: i64) -> Duration {
        self.monotonic + Duration::from_millis(ms.max(0) as u64)
    }
}
