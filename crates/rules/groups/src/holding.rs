//! Held heartbeats and short heartbeat intervals, which let a rebalance take round trips instead of intervals.
//!
//! Both depend on client settings that a broker cannot see, such as the request timeout. So they apply only to
//! `vltava-client`, and to other clients if `vltava.heartbeat.hold.ms` is set. All other members get Kafka's behavior.
//!
//! Nothing reaches a member between a response and its next heartbeat. So in groups whose coordinator sets the
//! interval, a member gets a short one for a while after a change: changes seldom come alone, and most take several
//! steps.
//!
//! librdkafka sends a heartbeat one interval after the previous one, and closes the connection if the response takes
//! longer than that interval. So in the consumer protocol, the coordinator leaves 1 s of each interval for the
//! response, and in that second no heartbeat is held. A step of a rebalance therefore reaches a member within 1 s, or
//! within 5 s if a commit has released its heartbeat.
//!
//! To *hold* a heartbeat is to delay its response until there is a change to report, or until the hold time is up.

use std::time::Duration;

use state_machine::Now;

/// The longest hold for `vltava-client`, which waits at least twice as long for the response.
const OWN_CLIENT_HOLD_MS: i32 = 5_000;
/// The short interval of `vltava-client`.
const OWN_CLIENT_SHORT_INTERVAL_MS: i32 = 100;
/// The short interval of other clients, and the part of each interval that is left for their response to arrive. They
/// may use the interval as the request's timeout, or poll without a pause once it is over.
const OTHER_CLIENT_MARGIN_MS: i32 = 1_000;
/// The short interval grows by this much for each member, which limits a group to 500 heartbeats a second.
const SHORT_INTERVAL_PER_MEMBER_MS: i32 = 2;
/// Intervals are short for this long after a change.
const SHORT_INTERVALS_LAST_MS: i64 = 10_000;

/// How the coordinator may speed up the rebalances of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holding {
    OwnClient,
    Configured { max_ms: i32 },
}

impl Holding {
    /// `configured_ms` is the group's `vltava.heartbeat.hold.ms`. `None` means Kafka's behavior.
    pub(crate) fn of(is_own_client: bool, configured_ms: i32) -> Option<Holding> {
        if is_own_client {
            return Some(Holding::OwnClient);
        }
        (configured_ms > 0).then_some(Holding::Configured { max_ms: configured_ms })
    }

    /// The longest hold of a heartbeat.
    pub(crate) fn max_ms(self) -> i32 {
        match self {
            Holding::OwnClient => OWN_CLIENT_HOLD_MS,
            Holding::Configured { max_ms } => max_ms,
        }
    }

    /// The hold for a member that was given this interval. The client counts the interval from its request, so the
    /// response must arrive within it.
    pub(crate) fn ms_within(self, interval_ms: i32) -> i32 {
        // The margin is the part of the interval that is left for the response to arrive.
        let margin_ms = match self {
            Holding::OwnClient => (interval_ms / 5).min(250),
            Holding::Configured { .. } => OTHER_CLIENT_MARGIN_MS,
        };
        (interval_ms - margin_ms).clamp(0, self.max_ms())
    }

    /// The interval in a group that is changing.
    pub(crate) fn short_interval_ms(self, configured_ms: i32, members: usize) -> i32 {
        let min_ms = match self {
            Holding::OwnClient => OWN_CLIENT_SHORT_INTERVAL_MS,
            Holding::Configured { .. } => OTHER_CLIENT_MARGIN_MS,
        };
        let members = i32::try_from(members).unwrap_or(i32::MAX);
        members.saturating_mul(SHORT_INTERVAL_PER_MEMBER_MS).max(min_ms).min(configured_ms)
    }
}

/// Remembers whether a group or a member has changed recently.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecentChange {
    until: Duration,
}

impl RecentChange {
    /// Notes a change, which makes the intervals short for a while.
    pub(crate) fn note(&mut self, now: Now) {
        self.until = now.after_ms(SHORT_INTERVALS_LAST_MS);
    }

    /// The interval for a response that is sent now.
    pub(crate) fn interval_ms(self, now: Now, holding: Option<Holding>, configured_ms: i32, members: usize) -> i32 {
        match holding {
            Some(holding) if now.monotonic < self.until => holding.short_interval_ms(configured_ms, members),
            _ => configured_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_is_short_for_ten_seconds_after_a_change_and_only_with_holding() {
        let mut change = RecentChange::default();
        change.note(Now::at_ms(1_000));
        let interval = |now_ms, holding, members| change.interval_ms(Now::at_ms(now_ms), holding, 5_000, members);

        assert_eq!(interval(10_999, Holding::of(true, 0), 3), 100);
        assert_eq!(interval(10_999, Holding::of(false, 2_000), 3), 1_000);
        assert_eq!(interval(10_999, Holding::of(false, 0), 3), 5_000);
        assert_eq!(interval(11_000, Holding::of(true, 0), 3), 5_000);
        assert_eq!(interval(1_000, Holding::of(true, 0), 500), 1_000);
        assert_eq!(interval(1_000, Holding::of(true, 0), 1_000_000), 5_000);
    }

    #[test]
    fn hold_ends_before_the_interval_and_the_limit() {
        assert_eq!([0, 100, 5_000, 15_000].map(|it| Holding::OwnClient.ms_within(it)), [0, 80, 4_750, 5_000]);

        let configured = Holding::Configured { max_ms: 4_500 };
        assert_eq!([0, 200, 1_000, 5_000, 15_000].map(|it| configured.ms_within(it)), [0, 0, 0, 4_000, 4_500]);
    }
}
