//! The step for a topic, and which of its changes move keys, delete records or lower a limit.
//!
//! An *override* is a value that is set on the topic itself. An *adoption* is an owner's first run for an existing
//! topic, and is rejected if the step has *losses*: changes that take something from the topic. A *claim* is the
//! owner's record for a topic. The *switch* of a mirror is the failover after which it stops copying.

use std::collections::BTreeMap;

use config::SchemaOptions;
use health::snapshot::THROTTLE_LISTS;
use types::Uuid;
use vltava_client::{ConfigChange, ConfigValueKind, CreatedTopic, NewTopic};

use super::{Action, Ownership, Plan, Request, Step, doubt, guards};
use crate::snapshot::{
    CLEANUP_POLICY, COMPACTION_LAG_MS, FORMER_IDS, MAX_MESSAGE_BYTES, MIN_ISR, PROTECTION, RETENTION_BYTES,
    RETENTION_MS, Setting, TABLE_RETENTION_MS, TIMESTAMP_TYPE, TOMBSTONE_RETENTION_MS, TopicState, WATCHED_KEYS,
};
use crate::{Claim, ObjectId, Presence, Snapshot, Topic, Transfer};

const DISKLESS: &str = "diskless.enable";
const DIRECT: &str = "vltava.diskless.direct";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const REMOTE: &str = "remote.storage.enable";
const DEFAULT_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
/// The keys whose change can delete records. A claim has the values that its owner has last applied.
const KEEPING_KEYS: [&str; 7] = [
    RETENTION_MS,
    RETENTION_BYTES,
    TABLE_RETENTION_MS,
    TOMBSTONE_RETENTION_MS,
    COMPACTION_LAG_MS,
    CLEANUP_POLICY,
    TIMESTAMP_TYPE,
];
/// The starts of the keys that only tune how records are stored. An adoption may remove them.
const TUNING: [&str; 8] = [
    "compression.",
    "file.delete.",
    "flush.",
    "index.",
    "local.retention.",
    "min.cleanable.",
    "preallocate",
    "segment.",
];

#[derive(Default)]
pub(crate) struct TopicChange {
    pub(crate) create: Option<NewTopic>,
    pub(crate) config: Vec<ConfigChange>,
    pub(crate) partitions: Option<i32>,
    /// The new replication factor, and whether any partition loses replicas by it.
    pub(crate) replicas: Option<(i16, bool)>,
    pub(crate) delete: Option<Uuid>,
    /// The document's values of `KEEPING_KEYS`, for the claim.
    pub(crate) applied: BTreeMap<String, String>,
}

/// Fills the step with the differences between a topic and its document.
/// Returns the topic's id for the owner's record, or `None` if the topic is left alone.
/// The id is empty for a topic that is yet to be created.
pub(super) fn compare(
    step: &mut Step,
    id: &ObjectId,
    desired: &Topic,
    request: &Request,
    snapshot: &Snapshot,
) -> Option<String> {
    if types::is_internal(&id.name) {
        step.leave_alone("because it is an internal topic");
        return None;
    }
    let keeping = desired.config.iter().filter(|(key, _)| KEEPING_KEYS.contains(&key.as_str()));
    step.change.topic.applied = keeping.map(|(key, value)| (key.clone(), value.clone())).collect();
    let Some(state) = snapshot.topics.get(&id.name) else {
        create(step, id, desired);
        return Some(String::new());
    };
    if is_mirrored(step, state) {
        // A mirrored topic is not changed. The comparison only serves to note what will happen after the switch.
        let mut later = Step::default();
        compare_existing(&mut later, id, desired, request, snapshot);
        note_later(step, &later);
        return None;
    }
    compare_existing(step, id, desired, request, snapshot);
    Some(state.id.to_string())
}

/// Compares an existing topic. A request that only adds sets keys and nothing else.
fn compare_existing(step: &mut Step, id: &ObjectId, desired: &Topic, request: &Request, snapshot: &Snapshot) {
    let state = &snapshot.topics[&id.name];
    if !request.add_only {
        compare_partitions(step, desired, state);
        compare_replicas(step, desired, state, request, snapshot);
    }
    set_keys(step, desired, state, request);
    if !request.add_only {
        remove_keys(step, desired, state, request.owner.is_some() && snapshot.is_adoption(id), snapshot);
    }
    if step.differs() {
        // The factor is the one after the run: the document's, or else the lowest among the partitions.
        doubt_min_isr(step, desired, desired.replicas.filter(|_| !request.add_only).or(Some(state.replicas.0)));
    }

    // A mirror's copy has overrides that no document has had, so it is checked even without an owner.
    // Only such a copy has the entry `FORMER_IDS`.
    let is_checked = request.owner.is_some() || state.setting(FORMER_IDS).is_some();
    // `reject_losses` does nothing if the step has no losses, or if the request forces the adoption.
    if is_checked && snapshot.is_adoption(id) && !request.add_only {
        guards::reject_losses(step, id, request, "put the present value into the document");
    }
    // An adoption has its own check above, and a forced transfer waives both.
    if let Some(claim) = snapshot.claims.get(id).filter(|claim| claim.transfer.is_none() && !snapshot.is_adoption(id)) {
        keep_changes_by_hand(step, id, claim, snapshot);
    }
}

/// Rejects a step that deletes records by undoing a change by hand, such as a retention that was raised in an incident.
fn keep_changes_by_hand(step: &mut Step, id: &ObjectId, claim: &Claim, snapshot: &Snapshot) {
    let mut changes = step.change.topic.config.iter().filter(|change| KEEPING_KEYS.contains(&change.name.as_str()));
    let problem = changes.find_map(|ConfigChange { name: key, value, .. }| {
        let old = snapshot.topics[&id.name].setting(key)?;
        let is_own = match claim.applied.get(key) {
            Some(applied) => old.is_override && is_same(old, applied),
            None => !old.is_override,
        };
        let new = value.as_ref().or(snapshot.topic_defaults.get(key));
        let risk = risk(key, &old.value, new.map(String::as_str)).filter(|_| !is_own)?;
        let flag = match value {
            Some(value) => format!("--set {}", config::shell_word(&format!("{key}={value}"))),
            None => format!("--delete {key}"),
        };
        Some(format!(
            "its owner has not applied `{key}: {}`, so that may be a change by hand, and undoing it {risk}; put that \
             value into the document, or if it is no longer needed, run `vltava configs alter --topic {} {flag}`",
            old.value, id.name
        ))
    });
    if let Some(message) = problem {
        step.reject(message);
    }
}

/// Says what happens to a mirrored topic after its switch, while there is time to correct its document.
fn note_later(step: &mut Step, later: &Step) {
    if let Some(problem) = &later.problem {
        step.is_rejected_later = true;
        return step.notes.push(format!("after the switch it is rejected: {}", problem.message));
    }
    // Each copy has overrides that repeat the defaults, so a removal is noted only if it is risky.
    for line in later.lines().iter().filter(|line| line.sign != '-' || line.risk.is_some()) {
        step.notes.push(format!("after the switch: {line}"));
    }
}

/// Adds a note if the document's `min.insync.replicas` exceeds the replication factor.
fn doubt_min_isr(step: &mut Step, desired: &Topic, replication_factor: Option<i16>) {
    let Some(value) = desired.config.get(MIN_ISR) else { return };
    // The check takes a created topic, of which it needs only the factor here.
    let topic = CreatedTopic { id: Uuid::default(), partitions: None, replication_factor, configs: None };
    step.notes.extend(health::doubts::new_topic(&topic, &[(MIN_ISR.to_owned(), value.clone())]));
}

/// Whether a mirror still copies the topic. If so, this also marks the step as left alone.
fn is_mirrored(step: &mut Step, state: &TopicState) -> bool {
    if let Some(mirror) = &state.mirror {
        step.leave_alone(&format!("until the switch of the mirror {mirror}"));
    }
    state.mirror.is_some()
}

/// Plans a new topic, with a note for each value that is probably not meant.
fn create(step: &mut Step, id: &ObjectId, desired: &Topic) {
    step.action = Action::Create;
    step.add_value("partitions", None, desired.partitions.map(|partition| partition.to_string()).as_deref(), None);
    step.add_value("replicas", None, desired.replicas.map(|replica| replica.to_string()).as_deref(), None);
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

/// Plans a change of the replication factor, and rejects a decrease below `min.insync.replicas`.
fn compare_replicas(step: &mut Step, desired: &Topic, state: &TopicState, request: &Request, snapshot: &Snapshot) {
    // The partitions may have different factors. `is_moving` marks a change that an earlier run has not finished.
    let (lowest, highest) = state.replicas;
    let Some(new) = desired.replicas.filter(|new| (*new, *new) != state.replicas || state.is_moving) else { return };
    let old = if lowest == highest { lowest.to_string() } else { format!("{lowest} to {highest}") };
    let risk = (new < lowest).then_some("keeps fewer copies of each record");
    // As in `set_keys`, a value that the document names is no loss in a run without an owner.
    if let Some(risk) = risk.filter(|_| request.owner.is_some()) {
        step.losses.push(format!("change `replicas: {old}` to {new}, which {risk}"));
    }
    match (new, new) == state.replicas {
        true => step.add_line('~', format!("replicas: {new}, finishing an interrupted change"), None),
        false => step.add_line('~', format!("replicas: {old} -> {new}"), risk),
    }
    step.change.topic.replicas = Some((new, new < highest));

    // An override that the document lacks is removed, so the brokers' default applies then.
    let inherited = match state.setting(MIN_ISR) {
        Some(setting) if !setting.is_override => Some(&setting.value),
        _ => snapshot.topic_defaults.get(MIN_ISR),
    };
    let min_isr = desired.config.get(MIN_ISR).or(inherited).and_then(|text| text.trim().parse::<i16>().ok());
    if let Some(min_isr) = min_isr.filter(|min_isr| new < highest && new < *min_isr) {
        step.reject(format!("replicas would be below {MIN_ISR}, which is {min_isr}; lower that too"));
    }
}

/// Plans to set each key of the document that the topic does not have as an equal override.
fn set_keys(step: &mut Step, desired: &Topic, state: &TopicState, request: &Request) {
    for (key, value) in &desired.config {
        let old = state.setting(key);
        if old.is_some_and(|old| old.is_override && is_same(old, value)) {
            continue;
        }
        let unlisted = unlisted_default(key);
        let risk = old.map(|old| old.value.as_str()).or(unlisted).and_then(|old| risk(key, old, Some(value)));
        // An inherited value is shown only if the change is marked.
        let shown = old.filter(|old| old.is_override || risk.is_some()).map(|old| old.value.as_str());
        step.add_value(key, shown, Some(value), risk);
        // An unused topic, which a client has only just created with the defaults, loses nothing. Without an owner,
        // every run counts as an adoption, so a value that the document names must pass.
        let is_loss = |old: &&Setting| request.owner.is_some() && (old.is_override || !state.is_unused);
        if let Some((old, risk)) = old.filter(is_loss).zip(risk) {
            step.losses.push(format!("change `{key}: {}` to {value}, which {risk}", old.value));
        }
        step.notes.extend(doubt(key, value));
        step.change.topic.config.push(ConfigChange::set(key.as_str(), value.as_str()));
    }
}

/// Brokers list the keys of schema validation only while they are set.
fn unlisted_default(key: &str) -> Option<&'static str> {
    let of_switch = SchemaOptions::SWITCHES.contains(&key).then_some("false");
    of_switch.or(SchemaOptions::STRATEGY_KEYS.contains(&key).then_some(DEFAULT_STRATEGY))
}

/// Whether this is the strategy of a schema validation that the document leaves to others.
/// It does so if it lacks the switch, the key that turns that validation on or off.
fn is_unmanaged_strategy(key: &str, desired: &Topic) -> bool {
    let mut pairs = SchemaOptions::STRATEGY_KEYS.into_iter().zip(SchemaOptions::SWITCHES);
    pairs.any(|(strategy, switch)| key == strategy && !desired.config.contains_key(switch))
}

/// Plans to remove each override that the document lacks, except those that the cluster or an administrator maintains.
/// With `is_adoption`, the removal of a key whose effect is unknown counts as a loss.
fn remove_keys(step: &mut Step, desired: &Topic, state: &TopicState, is_adoption: bool, snapshot: &Snapshot) {
    for old in state.settings.iter().filter(|setting| setting.is_override && !desired.config.contains_key(&setting.key))
    {
        if let Some(note) = note_on_kept_storage(old, desired, state) {
            step.notes.push(note);
            continue;
        }
        // The key that turns the validation on outlasts runs, so it gets only this note, and is skipped below.
        if SchemaOptions::is_turned_on_by(&old.key, &old.value) {
            step.notes
                .push(format!("its schema validation stays on; write `{}: true`, or end it with `false`", old.key));
        }
        if outlasts_runs(&old.key) || is_unmanaged_strategy(&old.key, desired) || is_set_by_cluster(old, state) {
            continue;
        }
        let default = snapshot.topic_defaults.get(&old.key).map(String::as_str).or(unlisted_default(&old.key));
        let text = match default {
            Some(default) => format!("{}: {} (the brokers' default is {default})", old.key, old.value),
            None => format!("{}: {}", old.key, old.value),
        };
        // The effect of a key is known if it is watched, so that `risk` rates it, or if it only tunes storage. An
        // adoption treats the removal of any other key as a risk.
        let is_understood =
            WATCHED_KEYS.contains(&old.key.as_str()) || TUNING.iter().any(|prefix| old.key.starts_with(prefix));
        let unknown_risk = (is_adoption && !is_understood).then_some("may change what the topic's clients rely on");
        let risk = risk(&old.key, &old.value, default).or(unknown_risk);
        step.losses.extend(risk.map(|risk| format!("remove `{text}`, which {risk}")));
        step.add_line('-', text, risk);
        step.change.topic.config.push(ConfigChange::delete(old.key.as_str()));
    }
}

/// The note on an override that keeps a topic's records in the object store, although its document lacks the key.
fn note_on_kept_storage(old: &Setting, desired: &Topic, state: &TopicState) -> Option<String> {
    let ends_diskless = desired.config.get(DISKLESS).is_some_and(|value| value.trim().eq_ignore_ascii_case("false"));
    match (old.key.as_str(), old.value.as_str()) {
        // The backup of all topics uses the mode `always`, and needs no note on each topic.
        (DISKLESS, "true") if state.value(DIRECT) != Some("always") => Some(format!(
            "it stays diskless; write `{DISKLESS}: true`, or end that with `{DISKLESS}: false` and `{REMOTE}: true`"
        )),
        // The controller adds this key when a topic stops being diskless, and rejects its plain removal.
        (REMOTE, "true") if ends_diskless && !desired.config.contains_key(DELETE_ON_DISABLE) => {
            Some(format!("it stays tiered, because the object store has its older records; write `{REMOTE}: true`"))
        }
        _ => None,
    }
}

/// Whether an override stays if its topic's document lacks it. An administrator may have protected the topic or its
/// consumers, and a reassignment may have throttled it.
pub fn outlasts_runs(key: &str) -> bool {
    key == PROTECTION || SchemaOptions::SWITCHES.contains(&key) || THROTTLE_LISTS.contains(&key)
}

/// Whether the cluster has set this override. Removing it would end the topic's backup.
fn is_set_by_cluster(setting: &Setting, state: &TopicState) -> bool {
    let is_diskless = state.value(DISKLESS) == Some("true");
    let only_compacts = state.value(CLEANUP_POLICY).is_some_and(|policy| !policy.contains("delete"));
    match (setting.key.as_str(), setting.value.as_str()) {
        (REMOTE, "true") => is_diskless,
        (RETENTION_MS, "-1") => is_diskless && only_compacts,
        _ => is_set_by_backup(setting, state),
    }
}

/// Whether this is one of the overrides that the backup of all topics adds.
pub(crate) fn is_set_by_backup(setting: &Setting, state: &TopicState) -> bool {
    let is_added = matches!(
        (setting.key.as_str(), setting.value.as_str()),
        // -2 makes the local retention equal to the topic's whole retention.
        (DISKLESS, "true") | (DIRECT, "always") | ("local.retention.ms" | "local.retention.bytes", "-2")
    );
    is_added && state.value(DISKLESS) == Some("true")
}

/// Brokers return a value in its normal form, such as `0.5` for `0.50`.
fn is_same(old: &Setting, new: &str) -> bool {
    let old_text = old.value.trim();
    let new = new.trim();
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
    let mut items: Vec<&str> = list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    items.sort_unstable();
    items.dedup();
    items
}

/// Rates the change of the topic key `key` from `old` to `new`. `new` is `None` if the override is removed and the
/// brokers' default is unknown. Returns `None` for a harmless change, and otherwise the warning that the plan prints
/// with a `!` mark.
fn risk(key: &str, old: &str, new: Option<&str>) -> Option<&'static str> {
    // A negative limit is no limit.
    let limit = |text: &str| text.trim().parse::<u64>().unwrap_or(u64::MAX);
    match (key, new) {
        // `TABLE_RETENTION_MS` limits the age of the rows in the table to which the topic is written.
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
            // No default can be below a lag of 0.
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
        (MAX_MESSAGE_BYTES, Some(new)) => (limit(new) < limit(old)).then_some("rejects larger batches"),
        (MAX_MESSAGE_BYTES, None) => Some("rejects larger batches if the brokers' default is lower"),
        (MIN_ISR, Some(new)) => (limit(new) < limit(old)).then_some("acknowledges records with fewer replicas"),
        (MIN_ISR, None) => {
            // No default can be below 1.
            (limit(old) > 1).then_some("acknowledges records with fewer replicas if the brokers' default is lower")
        }
        (TIMESTAMP_TYPE, new) if old == "LogAppendTime" && new.map(str::trim) != Some(old) => {
            Some("lets records expire by the producers' timestamps")
        }
        // `PROTECTION` is the key with which the controller rejects the deletion of the topic.
        (PROTECTION, Some(new)) if old == "true" && !new.trim().eq_ignore_ascii_case(old) => {
            Some("allows its deletion")
        }
        (REMOTE, new) if old == "true" && !new.is_some_and(|new| new.trim().eq_ignore_ascii_case("true")) => {
            Some("deletes the records in the object store")
        }
        // A strategy derives the name of the registry's subject in which a record's schema must be registered.
        (_, Some(new)) if SchemaOptions::STRATEGY_KEYS.contains(&key) => {
            (new.trim() != old.trim()).then_some("makes schema validation reject the subjects of the old strategy")
        }
        // `is_turned_on_by` is true only for a key that switches schema validation, with a value that turns it on.
        (_, Some(new)) => match (SchemaOptions::is_turned_on_by(key, old), SchemaOptions::is_turned_on_by(key, new)) {
            (false, true) => Some("rejects records without a registered schema"),
            (true, false) => Some("accepts records without a registered schema"),
            _ => None,
        },
        _ => None,
    }
}

/// Plans the removal of a topic whose document is gone. The topic is deleted only if the request asks for that.
/// Returns whether the owner's record is deleted.
pub(super) fn remove(step: &mut Step, id: &ObjectId, claim: &Claim, request: &Request, snapshot: &Snapshot) -> bool {
    let Some(state) = snapshot.topics.get(&id.name) else { return true };
    step.topic_id = Some(state.id);
    // A topic with another id was created again by someone else, unless a mirror has copied it from the claimed one.
    // `is_about` checks that the claim has the id of the present topic.
    if state.id.is_zero() || !(state.is_copy_of(claim) || snapshot.is_about(claim, id)) {
        step.notes.push("the topic stays, because its id is not the one that was recorded".to_owned());
        return true;
    }
    if is_mirrored(step, state) {
        return false;
    }

    // A mirror's copy keeps its owner, like a transferred topic.
    // `transfer` is set if this owner has never applied a document to this very topic, and so must not delete it.
    let transfer = if snapshot.is_about(claim, id) { claim.transfer } else { Some(Transfer::Checked) };
    if !request.delete_topics || transfer.is_some() {
        let note = match transfer {
            Some(_) => "it stays, because this owner has never applied it here; `vltava topics delete` deletes it",
            None => "it has no document any more and stays; --delete-topics deletes it",
        };
        step.notes.push(note.to_owned());
        // `Orphaned` records that the document is gone and the topic stays.
        let kept = Claim { identity: state.id.to_string(), presence: Presence::Orphaned, transfer, ..claim.clone() };
        if kept != *claim {
            step.ownership = Ownership::Claim(kept);
        }
        return false;
    }

    step.action = Action::Remove;
    step.add_line('-', format!("partitions: {}", state.partitions), Some("deletes all records"));
    step.change.topic.delete = Some(state.id);
    // DeleteTopics has no validate_only, so the plan checks the protection itself.
    if state.value(PROTECTION).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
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
