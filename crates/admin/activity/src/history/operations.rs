//! Combines the entries of one operation, such as the many requests of a rebalance, into one for people.
//!
//! An entry (`Change`) records one administrative change in the history topic. That topic keeps the single entries,
//! because only those can be replayed. They are combined when they are read, so this works for any tool, and no client
//! can hide a change by calling it part of an operation.
//!
//! The entries of an operation are its *steps*. A *gap* is an entry which marks that changes are or may be missing.

use std::collections::{BTreeMap, BTreeSet};

use activity_reports::changes::{Action, Change, Kind, Outcome, REASON_KEY, action, kind};
use config::units::format_duration;
use types::{SharedSort, TimestampMs};

/// The longest pause between the steps of a move of replicas, and between those of other operations.
pub(super) const MOVE_PAUSE_MS: TimestampMs = 3_600_000;
const PAUSE_MS: TimestampMs = 10_000;
/// An operation that took this long shows its duration.
const MIN_SHOWN_DURATION_MS: TimestampMs = 2_000;
/// Stands for the replicas in the entry of a cancelled reassignment.
const CANCELLED: &str = "cancelled";

/// The operations that have these entries. Both are ordered with the newest first.
pub fn operations(changes: &[Change]) -> Vec<Change> {
    group(changes.iter().rev().collect()).iter().rev().map(|steps| combine(steps)).collect()
}

/// How many of the `older` entries it takes to have all steps of the operations in `newer`. Both are ordered with the
/// newest first.
pub(super) fn missing_steps(newer: &[Change], older: &[Change]) -> usize {
    // Grouping reorders the entries, so their addresses identify them and tell from which slice they come.
    let is_newer = |step: &&Change| newer.as_ptr_range().contains(&std::ptr::from_ref::<Change>(step));
    let mut needed: BTreeSet<*const Change> = BTreeSet::new();
    for steps in group(newer.iter().chain(older).rev().collect()) {
        if steps.iter().any(is_newer) {
            needed.extend(steps.into_iter().map(std::ptr::from_ref));
        }
    }
    older.iter().rposition(|step| needed.contains(&std::ptr::from_ref(step))).map_or(0, |index| index + 1)
}

/// The steps of each operation. The entries, the operations and their steps are ordered with the oldest first.
fn group(mut changes: Vec<&Change>) -> Vec<Vec<&Change>> {
    // Each node writes its own entries, so the order of the topic is not quite that of time.
    // This is a stable sort like `sort_by_key`, with less machine code.
    changes.shared_sort_by_key(|change| change.at_ms);

    let mut groups: Vec<Vec<&Change>> = Vec::new();
    // The index of each caller's latest operation. Gaps have no caller.
    let mut latest: BTreeMap<_, usize> = BTreeMap::new();
    // The replicas with which each operation has found each partition.
    // The key is the operation's index, the topic and the partition.
    let mut origins: BTreeMap<(usize, &str, &str), &str> = BTreeMap::new();
    for change in changes {
        // `claimed_user` is the user for whom the caller says that it acts, which is not verified.
        let caller = (&change.user, &change.claimed_user, &change.address, change.is_gap());
        // A cancellation, or a move back to the original replicas, starts a new operation. Combined with the first
        // move, it would hide that move.
        let moves_back = |index: usize| {
            moves(change).any(|(key, _, after)| {
                after == CANCELLED || origins.get(&(index, change.name.as_str(), key)) == Some(&after)
            })
        };
        let continued = latest.get(&caller).copied();
        let continued = continued.filter(|index| continues(&groups[*index], change) && !moves_back(*index));
        let index = continued.unwrap_or(groups.len());
        if continued.is_none() {
            groups.push(Vec::new());
        }
        groups[index].push(change);
        latest.insert(caller, index);
        for (key, before, _) in moves(change) {
            origins.entry((index, &change.name, key)).or_insert(before);
        }
    }
    groups
}

/// The partitions to which an entry gives other replicas, with those before and after.
fn moves(change: &Change) -> impl Iterator<Item = (&str, &str, &str)> {
    let is_reassignment = change.known_action() == Some(Action::Reassign);
    let differences = change.differences().filter(move |(_, before, after)| is_reassignment && before != after);
    differences.filter_map(|(key, before, after)| Some((key, before?, after?)))
}

/// Whether `next`, an entry of the same caller, belongs to the operation with these steps, which must not be empty.
fn continues(steps: &[&Change], next: &Change) -> bool {
    let last = steps[steps.len() - 1];
    let pause_ms = next.at_ms.saturating_sub(last.at_ms);
    if is_move(last) && is_move(next) {
        // An operation shows one reason for all its moves.
        return pause_ms <= MOVE_PAUSE_MS && last.after.get(REASON_KEY) == next.after.get(REASON_KEY);
    }

    let is_same =
        (&last.action, &last.kind, &last.name, &last.topic) == (&next.action, &next.kind, &next.name, &next.topic);
    let is_repeatable = match next.known_kind() {
        // A command repeats a mirror's switch, which makes its topics writable, until nothing blocks it. An unconfirmed
        // attempt may or may not have made the change.
        Some(Kind::Mirror) => last.known_outcome() == Some(Outcome::Unconfirmed) && last.after == next.after,
        _ if last.outcome != next.outcome => false,
        // Several ACL changes, or several gaps, in quick succession are shown as one.
        Some(Kind::Acl | Kind::Gap) => true,
        // These two actions take one request for each broker.
        _ => matches!(next.known_action(), Some(Action::Disconnect | Action::DeleteRecords)),
    };
    is_same && is_repeatable && pause_ms <= PAUSE_MS
}

/// Whether it moves replicas or leaders, or only throttles that.
fn is_move(change: &Change) -> bool {
    let mut keys = change.differences().map(|(key, ..)| key).peekable();
    // The key `…` stands for the keys that were left out of an entry that was too large.
    let only_throttles = keys.peek().is_some() && keys.all(|key| is_throttle(key) || key == "…");
    let is_step = match change.known_action() {
        Some(Action::Reassign | Action::ElectPreferred) => true,
        // A request that replaces all settings may also have removed others.
        Some(Action::Alter) => only_throttles && !change.replaces_all && change.known_kind() != Some(Kind::Connector),
        _ => false,
    };
    is_step && change.known_outcome() == Some(Outcome::Done)
}

fn is_throttle(key: &str) -> bool {
    key.starts_with("leader.replication.throttled.")
        || key.starts_with("follower.replication.throttled.")
        || key == "replica.alter.log.dirs.io.max.bytes.per.second"
}

/// The single entry that stands for an operation. Parentheses mark the keys that it adds to those of the steps.
fn combine(steps: &[&Change]) -> Change {
    let first = steps[0];
    let last = steps[steps.len() - 1];
    // Merged gaps and the attempts of a mirror's switch repeat each other, so the last one says everything.
    if steps.len() == 1 || first.is_gap() || first.known_kind() == Some(Kind::Mirror) {
        return last.clone();
    }

    let mut combined = if is_move(first) { combine_moves(steps) } else { combine_values(steps) };
    let duration_ms = last.at_ms.saturating_sub(first.at_ms);
    if duration_ms >= MIN_SHOWN_DURATION_MS {
        combined.after.insert("(duration)".to_owned(), format_duration(duration_ms));
    }
    combined
}

/// Combines steps other than moves: it numbers the ACLs, adds up the counts of a disconnect, and otherwise keeps each
/// key's first and last value.
fn combine_values(steps: &[&Change]) -> Change {
    let first = steps[0];
    let mut all = Change { before: BTreeMap::new(), after: BTreeMap::new(), ..first.clone() };
    for (index, step) in steps.iter().enumerate() {
        for (key, before, after) in step.differences() {
            // Different ACLs have the same key, and would replace each other without the step's number.
            let key =
                if first.known_kind() == Some(Kind::Acl) { format!("{key} {}", index + 1) } else { key.to_owned() };
            if first.known_action() == Some(Action::Disconnect) {
                add_number(all.before.entry(key.clone()).or_default(), before);
                add_number(all.after.entry(key).or_default(), after);
            } else {
                add_step(&mut all, key, before, after);
            }
        }
    }
    all
}

/// Adds to a sum that is kept as text. Anything that is no number counts as 0.
fn add_number(sum: &mut String, number: Option<&str>) {
    let parse = |text: &str| text.parse::<u64>().unwrap_or(0);
    *sum = parse(sum).saturating_add(number.map_or(0, parse)).to_string();
}

/// Keeps the first value before, and the last one after.
fn add_step(all: &mut Change, key: String, before: Option<&str>, after: Option<&str>) {
    // If an earlier step has set the key, this step's `before` is only an intermediate value.
    if let Some(before) = before.filter(|_| !all.after.contains_key(&key)) {
        all.before.entry(key.clone()).or_insert_with(|| before.to_owned());
    }
    match after {
        Some(after) => all.after.insert(key, after.to_owned()),
        None => all.after.remove(&key),
    };
}

/// Shows the replicas of each partition and the throttled rate, and only counts the rest. Throttles alone are all
/// shown.
fn combine_moves(steps: &[&Change]) -> Change {
    let mut all = Change { before: BTreeMap::new(), after: BTreeMap::new(), ..steps[0].clone() };
    let reassignments = steps.iter().filter(|step| step.known_action() == Some(Action::Reassign));
    let topics = BTreeSet::from_iter(reassignments.map(|step| step.name.as_str()));
    let only_throttles = steps.iter().all(|step| step.known_action() == Some(Action::Alter));
    for step in steps {
        for (key, before, after) in step.differences() {
            if only_throttles {
                add_step(&mut all, format!("{} {} {key}", step.kind, step.name), before, after);
            } else if step.known_action() == Some(Action::Reassign) {
                add_step(&mut all, format!("{} {key}", step.name), before, after);
            } else if let Some(rate) = after.filter(|_| key.ends_with(".rate")) {
                all.after.insert("(throttle)".to_owned(), format!("{rate} bytes/s"));
            }
        }
    }

    all.after.insert("(entries)".to_owned(), steps.len().to_string());

    // The title depends on the topics whose replicas have moved. Without any, the steps are throttles or elections.
    let (action, kind, name) = match Vec::from_iter(topics)[..] {
        [] if only_throttles => ("throttle", kind::CLUSTER, "replicas".to_owned()),
        [] => (action::ELECT_PREFERRED, kind::CLUSTER, "leaders".to_owned()),
        [topic] => (action::REASSIGN, kind::TOPIC, topic.to_owned()),
        ref topics => (action::REASSIGN, kind::CLUSTER, format!("replicas of {} topics", topics.len())),
    };
    Change { action: action.to_owned(), kind: kind.to_owned(), name, ..all }
}

#[cfg(test)]
mod tests {
    use activity_reports::changes::outcome;
    use runtime::Random;

    use super::*;

    fn entry(at_ms: i64, user: &str, [action, kind, name, key, before, after]: [&str; 6]) -> Change {
        let mut change = Change::new(action, kind, name);
        change.set_requested(key, Some(before.to_owned()), Some(after.to_owned()));
        Change { at_ms, user: user.to_owned(), outcome: outcome::DONE.to_owned(), ..change }
    }

    #[test]
    fn a_rebalance_and_a_disconnect_are_one_entry_each() {
        let mut changes = vec![
            entry(0, "ops", ["alter", "broker", "1", "leader.replication.throttled.rate", "5", "100"]),
            entry(1, "ops", ["alter", "topic", "a", "leader.replication.throttled.replicas", "", "0:1"]),
            entry(2, "ops", ["reassign", "topic", "a", "partition 0", "1", "2"]),
            entry(3, "shop", ["alter", "topic", "b", "retention.ms", "1", "2"]),
            entry(60_000, "ops", ["reassign", "topic", "b", "partition 0", "2", "3"]),
            entry(61_000, "ops", ["reassign", "topic", "a", "partition 0", "2", "4"]),
            entry(62_000, "ops", ["disconnect", "user", "User:risk", "connections", "2", "0"]),
            entry(62_001, "ops", ["disconnect", "user", "User:risk", "connections", "3", "0"]),
        ];
        changes.reverse();

        let line = |it: &Change| format!("{} {} {:?} {:?}", it.action, it.name, it.before, it.after).replace('"', "");
        let expected = [
            "disconnect User:risk {connections: 5} {connections: 0}",
            "alter b {retention.ms: 1} {retention.ms: 2}",
            "reassign replicas of 2 topics {a partition 0: 1, b partition 0: 2} \
             {(duration): 61 s, (entries): 5, (throttle): 100 bytes/s, a partition 0: 4, b partition 0: 3}",
        ];
        assert_eq!(Vec::from_iter(operations(&changes).iter().map(line)), expected);
    }

    #[test]
    fn another_reason_of_the_balancer_starts_another_operation() {
        let step = |at_ms, key, reason: &str| {
            let mut change = entry(at_ms, "vltava-balancer", ["reassign", "topic", "a", key, "1", "2"]);
            change.after.insert(REASON_KEY.to_owned(), reason.to_owned());
            change
        };
        let changes =
            [step(2, "partition 2", "traffic"), step(1, "partition 1", "drain"), step(0, "partition 0", "drain")];

        let combined = operations(&changes);
        assert_eq!(combined.len(), 2);
        assert_eq!(combined[0], changes[0]);
        assert_eq!(combined[1].after["a reason"], "drain");
    }

    #[test]
    fn the_removal_of_the_throttle_between_directories_is_a_step_of_a_move() {
        let changes = [
            entry(1, "ops", ["alter", "broker", "1", "replica.alter.log.dirs.io.max.bytes.per.second", "5", ""]),
            entry(0, "ops", ["reassign", "topic", "a", "partition 0", "1", "2"]),
        ];
        assert_eq!(operations(&changes).len(), 1);
    }

    #[test]
    fn a_reversal_is_another_operation_and_throttles_keep_their_topics() {
        let changes = [
            entry(3, "dev", ["alter", "topic", "b", "leader.replication.throttled.replicas", "0:1", "*"]),
            entry(2, "dev", ["alter", "topic", "b", "leader.replication.throttled.replicas", "", "0:1"]),
            entry(1, "ops", ["reassign", "topic", "a", "partition 0", "2", "1"]),
            entry(0, "ops", ["reassign", "topic", "a", "partition 0", "1", "2"]),
        ];
        let combined = operations(&changes);
        assert_eq!(combined[0].after["topic b leader.replication.throttled.replicas"], "*");
        assert_eq!(combined[1..], changes[2..]);
    }

    #[test]
    fn the_missing_steps_of_an_operation_can_lie_behind_the_entries_of_others() {
        let step = |at_ms, user| entry(at_ms, user, ["create", "acl", "User:shop", "acl", "", "ALLOW"]);
        let changes = [step(60_002, "ops"), step(60_001, "dev"), step(60_000, "ops"), step(0, "ops")];
        assert_eq!([1, 2, 3].map(|cut| missing_steps(&changes[..cut], &changes[cut..])), [2, 1, 0]);
    }

    #[test]
    fn no_other_change_disappears_in_an_operation() {
        let random = Random::seeded(96);
        let shapes = [
            ["reassign", "topic", "a", "partition 0", "1", "2"],
            ["alter", "topic", "a", "follower.replication.throttled.replicas", "", "0:1"],
            ["alter", "topic", "a", "retention.ms", "1", "2"],
            ["delete", "topic", "a", "partitions", "1", "1"],
        ];
        let mut changes = Vec::new();
        for at_ms in (0..2_000).rev() {
            let user = ["ops", "shop"][random.next_u64() as usize % 2];
            let mut change = entry(at_ms, user, shapes[random.next_u64() as usize % shapes.len()]);
            if random.next_u64().is_multiple_of(5) {
                change.set("cleanup.policy", None, (change.action == "alter").then(|| "compact".to_owned()));
            }
            changes.push(change);
        }

        let matters =
            |it: &&Change| it.action != "reassign" && it.differences().any(|(key, ..)| !key.contains("throttle"));
        let combined = operations(&changes);
        let kept = combined.iter().filter(|it| !it.after.contains_key("(entries)"));
        assert_eq!(Vec::from_iter(kept.filter(matters)), Vec::from_iter(changes.iter().filter(matters)));
        assert!(combined.len() < changes.len() * 9 / 10);
    }
}
