//! The step for a topic, and which of its changes move keys or delete records.

use std::collections::BTreeMap;

use health::snapshot::THROTTLE_LISTS;
use types::Uuid;
use vltava_client::{ConfigChange, ConfigValueKind, CreatedTopic, NewTopic};

use super::{Action, Plan, Request, Step, doubt};
use crate::snapshot::{
    CLEANUP_POLICY, COMPACTION_LAG_MS, Claim, MIN_ISR, PROTECTION, RETENTION_BYTES, RETENTION_MS, Setting,
    TABLE_RETENTION_MS, TOMBSTONE_RETENTION_MS, TopicState,
};
use crate::{ObjectId, Snapshot, Topic};

const DISKLESS: &str = "diskless.enable";
const REMOTE: &str = "remote.storage.enable";

#[derive(Default)]
pub(crate) struct TopicChange {
    pub(crate) create: Option<NewTopic>,
    pub(crate) config: Vec<ConfigChange>,
    pub(crate) partitions: Option<i32>,
    /// The new replication factor, and whether it is lower than the old one.
    pub(crate) replicas: Option<(i16, bool)>,
    pub(crate) delete: Option<Uuid>,
}

/// Returns the topic's id for the owner's record, or `None` if the topic is left alone.
pub(super) fn compare(
    step: &mut Step,
    id: &ObjectId,
    desired: &Topic,
    request: &Request,
    snapshot: &Snapshot,
) -> Option<String> {
    if types::is_internal(&id.name) {
        step.notes.push("left alone because it is an internal topic".to_owned());
        return None;
    }
    let Some(state) = snapshot.topics.get(&id.name) else {
        create(step, id, desired);
        return Some(String::new());
    };
    if is_mirrored(step, state) {
        return None;
    }

    if !request.add_only {
        compare_partitions(step, desired, state);
        compare_replicas(step, desired, state, snapshot);
    }
    set_keys(step, desired, state);
    if !request.add_only {
        remove_keys(step, desired, state, snapshot);
    }
    if step.differs() {
        doubt_min_isr(step, desired, desired.replicas.filter(|_| !request.add_only).or(Some(state.replicas.0)));
    }
    Some(state.id.to_string())
}

fn doubt_min_isr(step: &mut Step, desired: &Topic, replication_factor: Option<i16>) {
    let Some(value) = desired.config.get(MIN_ISR) else { return };
    let topic = CreatedTopic { id: Uuid::default(), partitions: None, replication_factor, configs: None };
    step.notes.extend(health::doubts::new_topic(&topic, &[(MIN_ISR.to_owned(), value.clone())]));
}

fn is_mirrored(step: &mut Step, state: &TopicState) -> bool {
    step.notes.extend(state.mirror.iter().map(|mirror| format!("left alone until the switch of the mirror {mirror}")));
    state.mirror.is_some()
}

fn create(step: &mut Step, id: &ObjectId, desired: &Topic) {
    step.action = Action::Create;
    step.add_value("partitions", None, desired.partitions.map(|it| it.to_string()).as_deref(), None);
    step.add_value("replicas", None, desired.replicas.map(|it| it.to_string()).as_deref(), None);
    step.notes.extend(desired.partitions.and_then(health::doubts::partitions));
    for (key, value) in &desired.config {
        step.add_value(key, None, Some(value), None);
        step.notes.extend(doubt(key, value));
    }
    doubt_min_isr(step, desired, desired.replicas);

    step.change.topic.create = Some(NewTopic {
        partitions: desired.partitions,
        replication_factor: desired.replicas,
        configs: desired.config.clone(),
        ..NewTopic::with_defaults(id.name.as_str())
    });
}

fn compare_partitions(step: &mut Step, desired: &Topic, state: &TopicState) {
    let old = state.partitions;
    let Some(new) = desired.partitions.filter(|new| *new != old) else { return };
    if new < old {
        return step.reject(format!(
            "partitions cannot decrease from {old} to {new}; write {old}, or copy the records to a new topic"
        ));
    }
    step.add_line('~', format!("partitions: {old} -> {new}"), Some("moves keys to other partitions"));
    step.notes.extend(health::doubts::partitions(new));
    step.change.topic.partitions = Some(new);
}

fn compare_replicas(step: &mut Step, desired: &Topic, state: &TopicState, snapshot: &Snapshot) {
    let (lowest, highest) = state.replicas;
    let Some(new) = desired.replicas.filter(|new| (*new, *new) != state.replicas || state.is_moving) else { return };
    let old = if lowest == highest { lowest.to_string() } else { format!("{lowest} to {highest}") };
    match (new, new) == state.replicas {
        true => step.add_line('~', format!("replicas: {new}, finishing an interrupted change"), None),
        false => step.add_line('~', format!("replicas: {old} -> {new}"), None),
    }
    step.change.topic.replicas = Some((new, new < highest));

    let inherited = match state.setting(MIN_ISR) {
        Some(setting) if !setting.is_override => Some(&setting.value),
        _ => snapshot.topic_defaults.get(MIN_ISR),
    };
    let min_isr = desired.config.get(MIN_ISR).or(inherited).and_then(|it| it.trim().parse::<i16>().ok());
    if let Some(min_isr) = min_isr.filter(|min_isr| new < highest && new < *min_isr) {
        step.reject(format!("replicas would be below {MIN_ISR}, which is {min_isr}; lower that too"));
    }
}

fn set_keys(step: &mut Step, desired: &Topic, state: &TopicState) {
    for (key, value) in &desired.config {
        let old = state.setting(key);
        if old.is_some_and(|old| old.is_override && is_same(old, value)) {
            continue;
        }
        let risk = old.and_then(|old| risk(key, &old.value, Some(value)));
        // An inherited value is shown only if the change is marked.
        let shown = old.filter(|old| old.is_override || risk.is_some()).map(|old| old.value.as_str());
        step.add_value(key, shown, Some(value), risk);
        step.notes.extend(doubt(key, value));
        step.change.topic.config.push(ConfigChange::set(key.as_str(), value.as_str()));
    }
}

fn remove_keys(step: &mut Step, desired: &Topic, state: &TopicState, snapshot: &Snapshot) {
    for old in state.settings.iter().filter(|it| it.is_override && !desired.config.contains_key(&it.key)) {
        // An administrator may have protected the topic, and a document that does not know of it must not undo that.
        if old.key == PROTECTION || is_set_by_cluster(old, state) {
            continue;
        }
        let default = snapshot.topic_defaults.get(&old.key).map(String::as_str);
        let text = match default {
            Some(default) => format!("{}: {} (the brokers' default is {default})", old.key, old.value),
            None => format!("{}: {}", old.key, old.value),
        };
        step.add_line('-', text, risk(&old.key, &old.value, default));
        step.change.topic.config.push(ConfigChange::delete(old.key.as_str()));
    }
}

/// Whether a reassignment or the backup has set this override. Removing it would end a throttle or the topic's backup.
fn is_set_by_cluster(setting: &Setting, state: &TopicState) -> bool {
    let is_diskless = state.value(DISKLESS) == Some("true");
    let only_compacts = state.value(CLEANUP_POLICY).is_some_and(|it| !it.contains("delete"));
    match (setting.key.as_str(), setting.value.as_str()) {
        (DISKLESS | REMOTE, "true") | ("vltava.diskless.direct", "always") => is_diskless,
        ("local.retention.ms" | "local.retention.bytes", "-2") => is_diskless,
        (RETENTION_MS, "-1") => is_diskless && only_compacts,
        (key, _) => THROTTLE_LISTS.contains(&key),
    }
}

/// Brokers return a value in its normal form, such as `0.5` for `0.50`.
fn is_same(old: &Setting, new: &str) -> bool {
    let (old_text, new) = (old.value.trim(), new.trim());
    old_text == new
        || match old.kind {
            ConfigValueKind::Boolean => old_text.eq_ignore_ascii_case(new),
            ConfigValueKind::Double => new.parse::<f64>().is_ok_and(|new| old_text.parse() == Ok(new)),
            ConfigValueKind::Int | ConfigValueKind::Short | ConfigValueKind::Long => {
                new.parse::<i64>().is_ok_and(|new| old_text.parse() == Ok(new))
            }
            ConfigValueKind::List => items(old_text) == items(new),
            _ => false,
        }
}

/// The distinct items of a list, sorted.
fn items(list: &str) -> Vec<&str> {
    let mut items: Vec<&str> = list.split(',').map(str::trim).filter(|it| !it.is_empty()).collect();
    items.sort_unstable();
    items.dedup();
    items
}

/// What a new value does to records. `None` is a default that is unknown.
fn risk(key: &str, old: &str, new: Option<&str>) -> Option<&'static str> {
    // A negative limit is no limit.
    let limit = |text: &str| text.trim().parse::<u64>().unwrap_or(u64::MAX);
    match (key, new) {
        (RETENTION_MS | RETENTION_BYTES | TABLE_RETENTION_MS, Some(new)) => {
            (limit(new) < limit(old)).then_some("deletes records beyond the new limit")
        }
        (RETENTION_MS | RETENTION_BYTES | TABLE_RETENTION_MS, None) => {
            Some("deletes records if the brokers' default is lower")
        }
        (TOMBSTONE_RETENTION_MS, Some(new)) => (limit(new) < limit(old)).then_some("deletes tombstones earlier"),
        (TOMBSTONE_RETENTION_MS, None) => Some("deletes tombstones earlier if the brokers' default is lower"),
        (COMPACTION_LAG_MS, Some(new)) => (limit(new) < limit(old)).then_some("compacts records earlier"),
        (COMPACTION_LAG_MS, None) => {
            (limit(old) > 0).then_some("compacts records earlier if the brokers' default is lower")
        }
        (CLEANUP_POLICY, Some(new)) => {
            let added = |policy| items(new).contains(&policy) && !items(old).contains(&policy);
            match (added("compact"), added("delete")) {
                (true, _) => Some("deletes all records but the last of each key"),
                (_, true) => Some("deletes records beyond the retention"),
                _ => None,
            }
        }
        (CLEANUP_POLICY, None) => Some("deletes records if the brokers' default is another policy"),
        (REMOTE, new) if old == "true" && !new.is_some_and(|it| it.trim().eq_ignore_ascii_case("true")) => {
            Some("deletes the records in the object store")
        }
        _ => None,
    }
}

/// Returns whether the owner's record is deleted.
pub(super) fn remove(step: &mut Step, id: &ObjectId, claim: &Claim, request: &Request, snapshot: &Snapshot) -> bool {
    let Some(state) = snapshot.topics.get(&id.name) else { return true };
    step.topic_id = Some(state.id);
    if state.id.is_zero() || claim.identity != state.id.to_string() {
        step.notes.push("the topic stays, because its id is not the one that was recorded".to_owned());
        return true;
    }
    if is_mirrored(step, state) {
        return false;
    }
    if !request.delete_topics {
        step.notes.push("it has no document any more and stays; --delete-topics deletes it".to_owned());
        return false;
    }

    step.action = Action::Remove;
    step.add_line('-', format!("partitions: {}", state.partitions), Some("deletes all records"));
    step.change.topic.delete = Some(state.id);
    // DeleteTopics has no validate_only.
    if state.value(PROTECTION).is_some_and(|it| it.eq_ignore_ascii_case("true")) {
        step.reject(format!("{PROTECTION} forbids its deletion; first set that key to false"));
    }
    true
}

/// Brokers validate each new topic against the existing ones, but not against the other new ones.
pub(super) fn reject_collisions(plan: &mut Plan) {
    let mut seen: BTreeMap<String, String> = BTreeMap::new();
    for (id, step) in plan.steps.iter_mut().filter(|(_, step)| step.change.topic.create.is_some()) {
        if let Some(other) = seen.insert(id.name.replace('.', "_"), id.name.clone()) {
            step.reject(format!("its name collides with {other}, because `.` and `_` are the same in metrics"));
        }
    }
}
