//! Recognizes a group that keeps rebalancing, and the likely cause.
//!
//! Rebalances count in *rounds*: those within two seconds are one round, and a member that joins starts none. So
//! neither the start of an application nor its stop is a repetition. Three rounds mark the group until it has been calm
//! for a while. Each `Entry`, one rebalance in a group's limited history, carries the count, because one round of a
//! large group can displace all earlier entries.

use std::time::Duration;

use groups::{RebalanceReason, Timeout};
use serde_json::{Value, json};

use super::Entry;

const ROUND: Duration = Duration::from_secs(2);
const MIN_ROUNDS: u32 = 3;
/// Bounds of the calm time that ends a streak. The upper one is three times the default `max.poll.interval.ms`.
const MIN_CALM: Duration = Duration::from_secs(60);
const MAX_CALM: Duration = Duration::from_secs(15 * 60);

/// Rounds that have followed each other without a calm time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Streak {
    rounds: u32,
    first_at: Duration,
    last_at: Duration,
}

impl Streak {
    /// The streak after a rebalance. `previous` is the group's rebalance before it.
    pub(super) fn after(previous: Option<&Entry>, reason: RebalanceReason, now: Duration) -> Streak {
        let streak = previous.map(|entry| entry.streak).unwrap_or_default();
        // With a cooperative assignor, the members rejoin once more after they have given up partitions.
        let is_follow_up = reason == RebalanceReason::SubscriptionChanged
            && previous.is_some_and(|entry| entry.reason == RebalanceReason::Joined);

        if reason == RebalanceReason::Joined || is_follow_up {
            streak
        } else if streak.is_over(now) {
            Streak { rounds: 1, first_at: now, last_at: now }
        } else if now < streak.last_at + ROUND {
            streak
        } else {
            Streak { rounds: streak.rounds.saturating_add(1), last_at: now, ..streak }
        }
    }

    /// Whether the group has been calm for long enough: three times the mean gap between its rounds, within the bounds.
    /// A streak that is too short to show its pace gets the longest time.
    fn is_over(self, now: Duration) -> bool {
        let calm = match self.rounds {
            0 => return true,
            1..MIN_ROUNDS => MAX_CALM,
            rounds => ((self.last_at - self.first_at) / (rounds - 1) * 3).clamp(MIN_CALM, MAX_CALM),
        };
        now > self.last_at + calm
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    PollInterval,
    SessionTimeout,
    RebalanceTimeout,
    Restarts,
    Subscription,
    Topics,
    StaticMember,
    Other,
}

/// The report about a group that keeps rebalancing. `entries` are its rebalances, newest first.
/// Returns `None` if the group is not in such a streak.
pub(super) fn report(entries: &[&Entry], now: Duration) -> Option<Value> {
    let streak = entries.first()?.streak;
    if streak.rounds < MIN_ROUNDS || streak.is_over(now) {
        return None;
    }

    let mut causes: Vec<(Cause, &Entry)> = Vec::new();
    for (index, entry) in entries.iter().enumerate().filter(|(_, entry)| entry.at >= streak.first_at) {
        causes.extend(cause_of(entries, index).map(|cause| (cause, *entry)));
    }
    // The most frequent cause, with its latest rebalance: `max_by_key` takes the last of equal elements.
    let frequency = |cause: Cause| causes.iter().filter(|(other, _)| *other == cause).count();
    let &(cause, entry) = causes.iter().rev().max_by_key(|(cause, _)| frequency(*cause))?;

    let (name, explanation) = explain(cause, entry);
    Some(json!({
        "times": streak.rounds, "within_ms": now.saturating_sub(streak.first_at).as_millis() as u64,
        "cause": name, "explanation": explanation,
    }))
}

/// The likely cause of the rebalance at `index`; `None` for a join and its follow-up. `entries` are newest first.
fn cause_of(entries: &[&Entry], index: usize) -> Option<Cause> {
    Some(match entries[index].reason {
        RebalanceReason::Joined => return None,
        RebalanceReason::Left if has_exceeded_poll_interval(entries, index) => Cause::PollInterval,
        RebalanceReason::Left => Cause::Restarts,
        RebalanceReason::TimedOut(Timeout::Session) => Cause::SessionTimeout,
        RebalanceReason::TimedOut(_) => Cause::RebalanceTimeout,
        RebalanceReason::SubscriptionChanged => {
            // With a cooperative assignor, the members rejoin once more after a join.
            let is_follow_up = entries.get(index + 1).is_some_and(|entry| entry.reason == RebalanceReason::Joined);
            return (!is_follow_up).then_some(Cause::Subscription);
        }
        // The leader of a classic group rejoins without a change when the topic metadata changes.
        RebalanceReason::TopicsChanged | RebalanceReason::LeaderRejoined => Cause::Topics,
        RebalanceReason::StaticMemberReplaced => Cause::StaticMember,
        RebalanceReason::TooManyMembers | RebalanceReason::AssignmentTooLarge | RebalanceReason::StandbysChanged => {
            Cause::Other
        }
    })
}

/// Whether the member left because it exceeded `max.poll.interval.ms`. `entries` are newest first.
///
/// Java's classic consumer says so in LeaveGroup. librdkafka and the consumer protocol give no reason, but then the
/// member has stayed for at least the interval, and the same client comes back.
fn has_exceeded_poll_interval(entries: &[&Entry], index: usize) -> bool {
    let left = entries[index];
    if let Some(reason) = &left.client_reason {
        return reason.contains("poll timeout");
    }
    let Some(interval) = poll_interval(left) else { return false };

    let is_its_join = |entry: &&&Entry| entry.reason == RebalanceReason::Joined && entry.member_id == left.member_id;
    // A join during a rebalance has no entry, so a member without one counts as having stayed.
    let joined = entries[index..].iter().find(is_its_join);
    let has_stayed = joined.is_none_or(|joined| left.at.saturating_sub(joined.at) >= interval);

    // A member of the consumer protocol keeps its id as long as its process runs. A classic member gets a new one.
    let has_rejoined = entries[..index].iter().any(|entry| is_its_join(&entry));
    // So a classic member is recognized by its client: that has left another time, at least an interval apart.
    let is_repetition = |entry: &&Entry| {
        entry.reason == left.reason && entry.client == left.client && entry.at.abs_diff(left.at) >= interval
    };
    has_stayed && (has_rejoined || entries.iter().any(is_repetition))
}

/// The member's `max.poll.interval.ms`, which clients send as their rebalance timeout.
fn poll_interval(entry: &Entry) -> Option<Duration> {
    let ms = u64::try_from(entry.client.as_ref()?.rebalance_timeout_ms?).ok()?;
    (ms > 0).then(|| Duration::from_millis(ms))
}

/// The name of a cause for programs, and a clause with its remedy. `entry` is the latest rebalance with that cause.
fn explain(cause: Cause, entry: &Entry) -> (&'static str, String) {
    let client = match &entry.client {
        // Kafka writes a client's host with a leading slash.
        Some(client) => format!("client '{}' at {}", client.id, client.host.trim_start_matches('/')),
        None => "a member".to_owned(),
    };
    let interval = poll_interval(entry).map(|interval| format!(" ({} ms)", interval.as_millis())).unwrap_or_default();

    match cause {
        Cause::PollInterval => (
            "poll-interval",
            format!(
                "{client} exceeds max.poll.interval.ms{interval} between two polls; process fewer records for each \
                 poll, or raise the interval"
            ),
        ),
        Cause::SessionTimeout => (
            "session-timeout",
            format!("{client} stops sending heartbeats; look for crashes, long pauses and network failures"),
        ),
        Cause::RebalanceTimeout => (
            "rebalance-timeout",
            format!(
                "{client} does not finish a rebalance within max.poll.interval.ms{interval}; shorten its processing \
                 and its rebalance listener, or raise the interval"
            ),
        ),
        // Without a known interval, `has_exceeded_poll_interval` may have missed a slow poll, so the text mentions that
        // too.
        Cause::Restarts => (
            "restarts",
            format!(
                "members such as {client} leave and join; unless they are being redeployed, keep each consumer open, \
                 or set group.instance.id{}",
                if interval.is_empty() { "; this client may also leave when it polls too slowly" } else { "" }
            ),
        ),
        Cause::Subscription => {
            ("subscription", format!("{client} keeps changing its subscription; subscribe once, to all its topics"))
        }
        Cause::Topics => (
            "topics",
            "the subscribed topics or their partitions keep changing; check what the subscription's pattern matches"
                .to_owned(),
        ),
        Cause::StaticMember => (
            "static-member",
            format!("{client} keeps restarting, or shares its group.instance.id with another process"),
        ),
        Cause::Other => ("other", entry.reason.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use groups::RebalanceReason::{Joined, Left, SubscriptionChanged, TimedOut};
    use groups::{EventKind, GroupEvent, MemberClient};

    use super::super::Rebalances;
    use super::*;

    const INTERVAL_S: u64 = 300;

    #[derive(Default)]
    struct Group(Rebalances);

    impl Group {
        fn add(&self, at_s: u64, reason: RebalanceReason, member: String, host: u64) {
            let rebalance_timeout_ms = Some(INTERVAL_S as i32 * 1_000);
            let client =
                MemberClient { id: "app".into(), host: format!("/10.0.0.{host}").into(), rebalance_timeout_ms };
            let kind = EventKind::ConsumerRebalance { epoch: 1, reason };
            let event = GroupEvent { group_id: "g".into(), member_id: Some(member.into()), kind, client: Some(client) };
            self.0.add(&event, Duration::from_secs(at_s));
        }

        /// The cause, or an empty text if the group is not marked.
        fn cause(&self, at_s: u64) -> String {
            let recent = self.0.0.lock();
            let report = report(&Vec::from_iter(recent.iter()), Duration::from_secs(at_s)).unwrap_or_default();
            report["cause"].as_str().unwrap_or_default().to_owned()
        }
    }

    #[test]
    fn members_that_keep_leaving_mark_the_group_in_the_third_round_until_it_is_calm() {
        let shapes = [(1, true), (1, false), (3, true), (3, false), (9, true)];
        let faults = [
            (INTERVAL_S + 1, Left, "poll-interval"),
            (INTERVAL_S - 10, Left, "restarts"),
            (5, Left, "restarts"),
            (50, TimedOut(Timeout::Session), "session-timeout"),
            (INTERVAL_S, TimedOut(Timeout::Revocation), "rebalance-timeout"),
        ];
        for ((members, keeps_id), (stay_s, reason, cause)) in shapes.into_iter().flat_map(|it| faults.map(|f| (it, f)))
        {
            let group = Group::default();
            let id = |member: u64, round: u64| format!("{member}-{}", if keeps_id { 0 } else { round });
            (0..members).for_each(|member| group.add(0, Joined, id(member, 0), member));

            for round in 1..=6 {
                let now = round * stay_s;
                (0..members).for_each(|member| group.add(now, reason, id(member, round - 1), member));
                (0..members).for_each(|member| group.add(now, Joined, id(member, round), member));
                // The entries of a large group do not reach back to the joins that show a short stay.
                let is_ambiguous = members > 6 && cause == "restarts" && round >= 3;
                let expected = if round < 3 { "" } else { cause };
                assert!(is_ambiguous || group.cause(now) == expected, "{members} {keeps_id} {stay_s} {round}");
                assert_eq!(group.cause(now + stay_s).is_empty(), round < 3);
            }
            assert_eq!(group.cause(6 * stay_s + (3 * stay_s).max(60) + 1), "");
        }
    }

    #[test]
    fn a_client_whose_rebalance_timeout_is_no_poll_interval_is_not_blamed_for_it() {
        let group = Group::default();
        for round in 0..4 {
            group.add(round * (INTERVAL_S + 5), Joined, round.to_string(), 1);
            group.add((round + 1) * (INTERVAL_S + 5), Left, round.to_string(), 1);
            group.0.forget_poll_interval("g", &round.to_string());
        }
        assert_eq!(group.cause(4 * (INTERVAL_S + 5)), "restarts");
    }

    #[test]
    fn a_slow_start_and_a_stop_mark_nothing() {
        let group = Group::default();
        for member in 0..8 {
            group.add(member * 30, Joined, member.to_string(), member);
            group.add(member * 30 + 3, SubscriptionChanged, "0".to_owned(), 0);
        }
        (0..8).for_each(|member| group.add(400, Left, member.to_string(), member));
        assert_eq!(group.cause(400), "");
    }

    #[test]
    fn a_rolling_restart_is_not_blamed_on_the_poll_interval() {
        let group = Group::default();
        for member in 0..5 {
            group.add(9_000 + member * 20, Left, format!("old-{member}"), 1);
            group.add(9_005 + member * 20, Joined, format!("new-{member}"), 1);
        }
        assert_eq!([group.cause(9_100), group.cause(9_200)], ["restarts", ""]);
    }
}
