//! `Retry`: a backoff that raises a condition when its operation makes no progress.

use std::time::Duration;

use runtime::Random;
use types::Backoff;

use crate::{Condition, Raiser};

/// The retries of one operation. It holds at most one condition, which ends with a success or when this is dropped.
#[derive(Debug)]
pub struct Retry {
    raiser: Raiser,
    backoff: Backoff,
    random: Random,
}

impl Retry {
    pub(crate) fn new(raiser: Raiser, backoff: Backoff, random: Random) -> Retry {
        Retry { raiser, backoff, random }
    }

    /// Counts a failure that may be transient, such as a timeout. The condition is announced if no attempt succeeds
    /// within the grace period of its kind. Returns the delay before the next attempt.
    pub fn passing(&mut self, condition: Condition) -> Duration {
        // This failure replaces an earlier one of another kind or subject. If it is the same, it keeps its start time,
        // so the grace period continues.
        self.raiser.clear_except(&condition);
        self.raiser.raise(condition);
        self.expected()
    }

    /// Counts a failure that lasts until an operator acts, such as a missing permission. The condition is announced at
    /// once. Returns the delay before the next attempt, which finds out whether the operator has acted.
    pub fn lasting(&mut self, condition: Condition) -> Duration {
        self.raiser.clear_except(&condition);
        self.raiser.raise_now(condition);
        self.expected()
    }

    /// Counts a failure that another condition or a check already names. Returns the delay before the next attempt.
    pub fn expected(&mut self) -> Duration {
        // The random number gives the delay its jitter.
        self.backoff.next_delay(self.random.next_u64())
    }

    /// Clears the condition, and starts again with the first delay. Without an earlier failure it takes no lock.
    pub fn succeeded(&mut self) {
        if self.backoff.failures() > 0 {
            self.backoff.reset();
            self.raiser.clear();
        }
    }

    /// The failures since the last success.
    pub fn failures(&self) -> u32 {
        self.backoff.failures()
    }
}
