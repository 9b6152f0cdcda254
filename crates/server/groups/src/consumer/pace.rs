//! `Pace`: when a member shall be heard of again, and for how long its heartbeat may be held.
//!
//! Nothing reaches a member between an answer and its next heartbeat. So for a while after a change a member is told to come back
//! soon: changes seldom come alone, and most take several steps. Then the configured interval holds again.
//!
//! A heartbeat is held for less than the interval that its member was told last. Members count it from the moment they send, and
//! Java's would ask its timers without a pause once that is over and no answer is there.

use std::time::Duration;

use machine::Now;

/// What a member is told for a while after a change, in a small group.
const EAGER_INTERVAL_MS: i32 = 100;
/// In larger groups it is so much for each member: a group is not heard of more than some hundred times a second.
const EAGER_INTERVAL_PER_MEMBER_MS: i32 = 2;
/// For so long.
const EAGER_MS: i64 = 10_000;
/// The answer to a held heartbeat must be there before the interval is over: a fifth of it is left for the way, but no more than this.
const LONGEST_MARGIN_MS: i32 = 250;

/// How often a member is heard of.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// What it was told last; 0 where a coordinator before this one told it.
    told_ms: i32,
    eager_until: Duration,
}

impl Pace {
    /// The member has heard something new, or has said it.
    pub(crate) fn changed(&mut self, now: Now) {
        self.eager_until = now.after_ms(EAGER_MS);
    }

    /// The interval that the member, one of so many, is told now.
    pub(crate) fn tell(&mut self, now: Now, configured_ms: i32, members: usize) -> i32 {
        let members = i32::try_from(members).unwrap_or(i32::MAX);
        let eager_ms = members.saturating_mul(EAGER_INTERVAL_PER_MEMBER_MS).max(EAGER_INTERVAL_MS);
        let is_eager = now.monotonic < self.eager_until;
        self.told_ms = if is_eager { eager_ms.min(configured_ms) } else { configured_ms };
        self.told_ms
    }

    /// How long a heartbeat that has just come may be held.
    pub(super) fn hold_ms(&self) -> i32 {
        let told_ms = if self.told_ms > 0 { self.told_ms } else { EAGER_INTERVAL_MS };
        told_ms - (told_ms / 5).min(LONGEST_MARGIN_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_change_a_member_comes_back_soon_and_later_as_configured() {
        let mut pace = Pace::default();
        pace.changed(Now::at_ms(1_000));
        assert_eq!(pace.tell(Now::at_ms(1_000), 5_000, 3), 100);
        assert_eq!(pace.hold_ms(), 80);
        assert_eq!(pace.tell(Now::at_ms(10_999), 5_000, 3), 100);
        assert_eq!(pace.tell(Now::at_ms(11_000), 5_000, 3), 5_000);
        assert_eq!(pace.hold_ms(), 4_750);
    }

    #[test]
    fn large_groups_are_not_heard_of_more_often_than_a_node_can_bear() {
        let mut pace = Pace::default();
        pace.changed(Now::at_ms(0));
        assert_eq!(pace.tell(Now::at_ms(0), 5_000, 500), 1_000);
        assert_eq!(pace.tell(Now::at_ms(0), 5_000, 1_000_000), 5_000);
    }

    #[test]
    fn of_a_member_that_another_coordinator_told_the_least_is_believed() {
        assert_eq!(Pace::default().hold_ms(), 80);
    }
}
