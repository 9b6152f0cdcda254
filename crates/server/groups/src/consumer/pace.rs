//! `Pace`: when a member shall be heard of again, and for how long its heartbeat may be held.
//!
//! Nothing reaches a member between an answer and its next heartbeat. So for a while after a change a member is told to come back
//! soon: changes seldom come alone, and most take several steps. Then the configured interval holds again.
//!
//! A heartbeat is held for less than the interval that its member was told last. Members count it from the moment they send, and
//! Java's would ask its timers without a pause once that is over and no answer is there.
//!
//! librdkafka also uses the interval as the request's timeout, and closes the connection when that expires. So whatever time is left
//! for its response is also time in which it has no heartbeat held and hears of no change. It gets `MIN_TIMEOUT_MS` for both.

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
/// The time left for the network and for stalls if the interval is the member's request timeout. A shorter configured interval wins.
const MIN_TIMEOUT_MS: i32 = 1_000;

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
    pub(crate) fn tell(&mut self, now: Now, configured_ms: i32, members: usize, interval_is_timeout: bool) -> i32 {
        let members = i32::try_from(members).unwrap_or(i32::MAX);
        let min_ms = if interval_is_timeout { MIN_TIMEOUT_MS } else { EAGER_INTERVAL_MS };
        let eager_ms = members.saturating_mul(EAGER_INTERVAL_PER_MEMBER_MS).max(min_ms);
        let is_eager = now.monotonic < self.eager_until;
        self.told_ms = if is_eager { eager_ms.min(configured_ms) } else { configured_ms };
        self.told_ms
    }

    /// How long a heartbeat that has just come may be held.
    pub(super) fn hold_ms(&self, interval_is_timeout: bool) -> i32 {
        let told_ms = if self.told_ms > 0 { self.told_ms } else { EAGER_INTERVAL_MS };
        let margin_ms = if interval_is_timeout { MIN_TIMEOUT_MS } else { (told_ms / 5).min(LONGEST_MARGIN_MS) };
        (told_ms - margin_ms).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_change_a_member_comes_back_soon_and_later_as_configured() {
        let mut pace = Pace::default();
        pace.changed(Now::at_ms(1_000));
        assert_eq!(pace.tell(Now::at_ms(1_000), 5_000, 3, false), 100);
        assert_eq!(pace.hold_ms(false), 80);
        assert_eq!(pace.tell(Now::at_ms(10_999), 5_000, 3, false), 100);
        assert_eq!(pace.tell(Now::at_ms(11_000), 5_000, 3, false), 5_000);
        assert_eq!(pace.hold_ms(false), 4_750);
    }

    #[test]
    fn large_groups_are_not_heard_of_more_often_than_a_node_can_bear() {
        let mut pace = Pace::default();
        pace.changed(Now::at_ms(0));
        assert_eq!(pace.tell(Now::at_ms(0), 5_000, 500, false), 1_000);
        assert_eq!(pace.tell(Now::at_ms(0), 5_000, 1_000_000, false), 5_000);
    }

    #[test]
    fn of_a_member_that_another_coordinator_told_the_least_is_believed() {
        assert_eq!(Pace::default().hold_ms(false), 80);
    }

    #[test]
    fn an_interval_that_is_a_timeout_leaves_a_second_or_all_of_it() {
        assert_eq!(Pace::default().hold_ms(true), 0);
        let mut pace = Pace::default();
        pace.changed(Now::at_ms(0));
        for configured_ms in [1, 200, 999, 1_000, 1_001, 5_000, 15_000] {
            for (now_ms, members) in [(0, 1), (0, 2_000), (10_000, 1)] {
                let interval_ms = pace.tell(Now::at_ms(now_ms), configured_ms, members, true);
                assert!(interval_ms <= configured_ms);
                assert_eq!(interval_ms - pace.hold_ms(true), configured_ms.min(1_000));
            }
        }
    }
}
