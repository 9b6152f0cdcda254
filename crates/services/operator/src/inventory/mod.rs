//! The known resources, and the decisions of what to reconcile and what to remove when. It does no I/O.
//!
//! A resource is a Kubernetes custom resource, and its object is the topic, user or connector that it describes. A term
//! is one period in which this replica holds the Lease. A sweep compares the objects that the operator owns with the
//! resources. The definition is the CustomResourceDefinition of a kind.
//!
//! The rules for removals:
//!
//! - An object is removed only while the last listing of its kind has succeeded, and no resource names it.
//! - The worker records each watched deletion of a managed resource, and a later term resumes it.
//! - A topic is deleted only after such a deletion.
//! - A user or a connector is also removed if the resources of its kind lack it. But if all of those were gone at once,
//!   they may return in stages. The missing objects are then recorded as orphaned, and no sweep removes an orphan.
//! - A user or a connector whose last resource was unmanaged is released instead, so that no sweep finds it.
//! - A removal waits until deletions have paused for the delay. The worker then checks that neither the namespace nor
//!   the definition was deleted.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use manifests::Kind;
use tokio::time::Instant;
use types::Backoff;

use crate::kubernetes::watch::Event;
use crate::metrics::Counts;
use crate::resource::Resource;

/// A changed resource waits for at most one batch.
const BATCH_SIZE: usize = 50;
const FIRST_RETRY: Duration = Duration::from_millis(500);
const RECORDING_RETRY: Duration = Duration::from_secs(2);
/// Continuous deletions postpone a removal by at most this many delays.
const MAX_DELAYS: u32 = 30;

/// Each lane has one worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Topics and users.
    Kafka,
    /// Topics whose replication factor changes, which can take hours.
    Moves,
    Connect,
    /// Records the watched deletions. In another lane they would wait for a batch, and be lost if the process stops.
    Deletions,
}

impl Lane {
    pub(crate) fn of(kind: Kind) -> Lane {
        if kind == Kind::Connector { Lane::Connect } else { Lane::Kafka }
    }
}

/// A resource to reconcile.
pub(crate) struct Task {
    pub(crate) resource: Resource,
    /// False for a resync and a retry.
    pub(crate) is_changed: bool,
    /// The other resource that manages the same topic.
    pub(crate) rival: Option<String>,
}

/// When a resource needs its next task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Resync,
    Retry,
    /// Now, in [`Lane::Moves`].
    Move,
    /// Now, from the latest version of the resource, in the lane of its kind.
    Again,
}

/// An object that has lost its resource.
#[derive(Clone, Debug)]
pub(crate) struct Removal {
    pub(crate) kind: Kind,
    pub(crate) object: String,
    /// The name that its resource had.
    pub(crate) resource: String,
    /// The object stays, and only its ownership ends. That needs no delay.
    pub(crate) is_release: bool,
    /// The resource version of a watched deletion.
    pub(crate) version: Option<u64>,
    /// The watch has ended early since the deletion, as it does when the definition is deleted.
    pub(crate) is_doubted: bool,
    /// The uid of another resource of the kind that existed at a watched deletion. Unlike a version, no update changes it.
    pub(crate) witness: Option<String>,
    /// When its delay started. In `unrecorded`, when the next attempt is due.
    pub(crate) since: Instant,
}

impl Removal {
    /// The removal of an object whose resource was deleted without a watch.
    pub(crate) fn new(kind: Kind, object: String, since: Instant) -> Removal {
        let resource = object.clone();
        Removal { kind, object, resource, is_release: false, version: None, is_doubted: false, witness: None, since }
    }

    fn key(&self) -> Key {
        (self.kind, self.object.clone())
    }
}

/// A known resource, and the schedule of its tasks.
struct Entry {
    resource: Resource,
    lane: Lane,
    /// When its next task is due.
    due: Instant,
    /// Whether a change of the resource waits for a task, which then goes before resyncs and retries.
    is_changed: bool,
    /// The number of retries in a row, which sets the backoff.
    failures: u32,
    /// Whether its last task has left it not ready.
    has_failed: bool,
    /// Whether no task for it has ended in this term.
    is_new: bool,
}

/// A kind, and the name of a resource or an object.
type Key = (Kind, String);

pub(crate) struct Inventory {
    resync_interval: Duration,
    removal_delay: Duration,
    entries: BTreeMap<Key, Entry>,
    /// The names of each object's resources.
    claims: BTreeMap<Key, Vec<String>>,
    /// The kinds whose last listing has succeeded.
    listed: BTreeSet<Kind>,
    /// Whether the first listing of topics has ended, with any result.
    has_tried_topics: bool,
    /// The kinds that have lost all applied resources, until a sweep has recorded their orphans.
    emptied: BTreeSet<Kind>,
    removals: BTreeMap<Key, Removal>,
    /// The watched deletions that the worker has not recorded yet, or not with their latest doubt.
    unrecorded: BTreeMap<Key, Removal>,
    /// The objects whose removals an early end of the watch has cancelled.
    doubted: BTreeSet<Key>,
    last_deletion: Option<Instant>,
    /// When to compare the owned objects of a kind with its resources.
    sweeps: BTreeMap<Kind, Instant>,
}

impl Inventory {
    pub(crate) fn new(resync_interval: Duration, removal_delay: Duration) -> Inventory {
        Inventory {
            resync_interval,
            removal_delay,
            entries: BTreeMap::new(),
            claims: BTreeMap::new(),
            listed: BTreeSet::new(),
            has_tried_topics: false,
            emptied: BTreeSet::new(),
            removals: BTreeMap::new(),
            unrecorded: BTreeMap::new(),
            doubted: BTreeSet::new(),
            last_deletion: None,
            sweeps: BTreeMap::new(),
        }
    }

    /// Updates the inventory with an event from the listing or the watch of `kind`.
    pub(crate) fn apply(&mut self, kind: Kind, event: Event, now: Instant) {
        self.has_tried_topics |= kind == Kind::Topic;
        match event {
            Event::Listed(resources) => self.replace(kind, resources, now),
            Event::Changed(resource) => self.insert(resource, true, now),
            Event::Deleted(resource) => self.delete(resource, now),
            // The watch has ended early, so the definition may have been deleted, and the resources with it. Only a
            // topic's removal destroys records.
            Event::Interrupted if kind == Kind::Topic => self.cancel_removals(kind, now),
            Event::Interrupted => {}
            // The listing has failed. Without one, the kind gets no tasks, sweeps or removals.
            Event::Unavailable => {
                self.listed.remove(&kind);
            }
            // The definition does not exist.
            Event::Undefined => {
                self.listed.remove(&kind);
                self.cancel_removals(kind, now);
            }
        }
    }

    /// Cancels the pending removals of a kind, except releases, because its definition may have been deleted.
    ///
    /// The watched deletions, which are those with a version, are recorded again as doubted. A sweep then resumes them,
    /// and they need better evidence.
    fn cancel_removals(&mut self, kind: Kind, now: Instant) {
        let cancelled = self.removals.extract_if(.., |key, removal| key.0 == kind && !removal.is_release);
        for (key, removal) in cancelled.filter(|(_, removal)| removal.version.is_some()) {
            self.doubted.insert(key.clone());
            self.unrecorded.insert(key, Removal { is_doubted: true, since: now, ..removal });
        }
    }

    /// Replaces the resources of a kind with those of a new listing.
    fn replace(&mut self, kind: Kind, resources: Vec<Resource>, now: Instant) {
        let names: BTreeSet<&str> = resources.iter().map(|resource| resource.name.as_str()).collect();
        let is_gone = |key: &&Key| key.0 == kind && !names.contains(key.1.as_str());
        let gone: Vec<Key> = self.entries.keys().filter(is_gone).cloned().collect();
        for key in gone {
            let resource = self.entries[&key].resource.clone();
            // No watch has seen this deletion, so it is left to the sweep. But the sweep would remove a user or a
            // connector that is to be released, so `delete` schedules that release.
            if kind != Kind::Topic && resource.is_released {
                self.delete(resource, now);
            } else {
                self.forget(&key, now);
            }
        }

        // `was_applied` comes from the status, which a resource that was created again lacks. If no resource has one,
        // all were gone, and more may still be on their way back.
        if kind != Kind::Topic && !resources.iter().any(|resource| resource.was_applied) {
            self.emptied.insert(kind);
        }
        let is_watched = false;
        for resource in resources {
            self.insert(resource, is_watched, now);
        }
        self.listed.insert(kind);
        self.sweeps.insert(kind, now);
    }

    /// Adds or updates a resource. `is_watched` is true if a watch has reported it, which gives a new resource the
    /// priority of a change. A listing passes false.
    fn insert(&mut self, resource: Resource, is_watched: bool, now: Instant) {
        let key = (resource.kind, resource.name.clone());
        let same_claim = |entry: &&mut Entry| entry.resource.object == resource.object;
        if let Some(entry) = self.entries.get_mut(&key).filter(same_claim) {
            let is_reranked = entry.resource.rank != resource.rank;
            // `inputs` is a hash of everything but the status.
            // The operator's own status updates come back as events, and must not cause another task.
            if entry.resource.inputs != resource.inputs {
                entry.due = now;
                entry.is_changed = true;
                entry.failures = 0;
            }
            let object = (resource.kind, resource.object.clone());
            entry.resource = resource;
            // Of several resources for one topic, the one with the lowest rank manages it. The rank depends on whether
            // a resource is managed, on its status and on its age. After a change, each needs a task to learn its role.
            if is_reranked && self.claims.get(&object).is_some_and(|names| names.len() > 1) {
                self.wake_claimants(&object, now);
            }
            return;
        }

        // The resource is new, or names another object than before. The other resources of both objects become due,
        // because their manager may change.
        self.forget(&key, now);
        let object = (resource.kind, resource.object.clone());
        self.wake_claimants(&object, now);
        // The object has a resource again, which cancels its removal. If the worker has already recorded the deletion,
        // the sweep clears that record, even if the new resource is paused or invalid.
        self.unrecorded.remove(&object);
        // `|` evaluates both sides, so that the object leaves both sets.
        if self.removals.remove(&object).is_some() | self.doubted.remove(&object) {
            self.sweeps.insert(resource.kind, now);
        }
        self.claims.entry(object).or_default().push(key.1.clone());
        let lane = Lane::of(resource.kind);
        let entry =
            Entry { resource, lane, due: now, is_changed: is_watched, failures: 0, has_failed: false, is_new: true };
        self.entries.insert(key, entry);
    }

    /// Forgets a deleted resource, and schedules the removal or the release of its object unless another resource names
    /// that.
    fn delete(&mut self, resource: Resource, now: Instant) {
        let object = (resource.kind, resource.object.clone());
        self.forget(&(resource.kind, resource.name.clone()), now);
        self.last_deletion = Some(now);
        if resource.kind != Kind::Topic && !self.has_resources(resource.kind) {
            self.emptied.insert(resource.kind);
        }

        // Only the resource that has managed a topic can delete it. Its status then names the topic.
        let may_delete = resource.is_managed && !resource.json()["status"]["topicName"].is_null();
        if !self.claims.contains_key(&object) && (resource.kind != Kind::Topic || may_delete) {
            // While another resource of the kind survives, the definition has not been deleted. Its uid is the witness
            // for that.
            let other = self.entries.values().find(|entry| entry.resource.kind == resource.kind);
            let removal = Removal {
                witness: other.and_then(|entry| entry.resource.json()["metadata"]["uid"].as_str().map(str::to_owned)),
                kind: resource.kind,
                object: resource.object,
                resource: resource.name,
                is_release: resource.is_released,
                version: resource.version,
                is_doubted: false,
                since: now,
            };
            if !removal.is_release {
                self.unrecorded.insert(object.clone(), removal.clone());
            }
            self.removals.insert(object, removal);
        }
    }

    /// The watched deletions to record. Each is due again after a delay, until [`Inventory::end_recording`].
    pub(crate) fn take_deletions(&mut self, now: Instant) -> Vec<Removal> {
        let mut due = Vec::new();
        for removal in self.unrecorded.values_mut().filter(|removal| removal.since <= now) {
            removal.since = now + RECORDING_RETRY;
            due.push(removal.clone());
        }
        due
    }

    /// Notes that the worker has stored these deletions in the cluster, so they survive a restart.
    pub(crate) fn end_recording(&mut self, recorded: &[Removal], now: Instant) {
        for removal in recorded {
            let key = removal.key();
            // The watch may have replaced it meanwhile.
            let is_same = |other: &Removal| (other.version, other.is_doubted) == (removal.version, removal.is_doubted);
            if self.unrecorded.get(&key).is_some_and(is_same) {
                self.unrecorded.remove(&key);
            }
            // The removal was cancelled, and a sweep resumes it from the record.
            if !self.removals.contains_key(&key) {
                self.sweeps.insert(removal.kind, now);
            }
        }
    }

    /// Schedules a removal whose deletion was recorded, unless it is pending.
    pub(crate) fn resume_deletion(&mut self, mut removal: Removal) {
        removal.is_doubted |= self.doubted.contains(&removal.key());
        self.removals.entry(removal.key()).or_insert(removal);
    }

    pub(crate) fn has_resource(&self, kind: Kind, object: &str) -> bool {
        self.claims.contains_key(&(kind, object.to_owned()))
    }

    fn has_resources(&self, kind: Kind) -> bool {
        self.entries.keys().any(|key| key.0 == kind)
    }

    pub(crate) fn has_unrecorded(&self) -> bool {
        !self.unrecorded.is_empty()
    }

    /// Whether a removal of the object is pending, or still waits to be recorded.
    pub(crate) fn has_removal(&self, kind: Kind, object: &str) -> bool {
        let key = (kind, object.to_owned());
        self.removals.contains_key(&key) || self.unrecorded.contains_key(&key)
    }

    pub(crate) fn is_listed(&self, kind: Kind) -> bool {
        self.listed.contains(&kind)
    }

    pub(crate) fn set_failed(&mut self, resource: &Resource, has_failed: bool) {
        if let Some(entry) = self.entries.get_mut(&(resource.kind, resource.name.clone())) {
            entry.has_failed = has_failed;
        }
    }

    pub(crate) fn counts(&self, kind: Kind) -> Counts {
        let entries = || self.entries.values().filter(|entry| entry.resource.kind == kind);
        Counts {
            all: entries().count(),
            failed: entries().filter(|entry| entry.has_failed).count(),
            removals: self.removals.keys().filter(|key| key.0 == kind).count(),
        }
    }

    /// Drops a resource without scheduling a removal. The other resources of its object become due, because one of them
    /// may take the object over.
    fn forget(&mut self, key: &Key, now: Instant) {
        let Some(entry) = self.entries.remove(key) else { return };
        let object = (key.0, entry.resource.object);
        let names = self.claims.get_mut(&object).expect("each entry has a claim");
        names.retain(|name| *name != key.1);
        if names.is_empty() {
            self.claims.remove(&object);
        }
        self.wake_claimants(&object, now);
    }

    /// Makes all resources that name this object due at once.
    fn wake_claimants(&mut self, object: &Key, now: Instant) {
        for name in self.claims.get(object).into_iter().flatten() {
            self.entries.get_mut(&(object.0, name.clone())).expect("each claim has an entry").due = now;
        }
    }

    /// Takes the next batch. Changed resources go first, and alone.
    pub(crate) fn take_tasks(&mut self, lane: Lane, now: Instant) -> Vec<Task> {
        let mut due: Vec<&Entry> = self.entries_in(lane).filter(|entry| entry.due <= now).collect();
        if due.iter().any(|entry| entry.is_changed) {
            due.retain(|entry| entry.is_changed);
        }
        // The longest wait first, so that retries cannot starve the others.
        due.sort_by_key(|entry| entry.due);
        // A second move in a batch would start hours after its resource was read.
        let size = if lane == Lane::Moves { 1 } else { BATCH_SIZE };
        let tasks: Vec<Task> = due.into_iter().take(size).map(|entry| self.task_of(entry)).collect();

        // `finish` can bring the next task forward from this default.
        for Task { resource, .. } in &tasks {
            let entry = self.entries.get_mut(&(resource.kind, resource.name.clone())).expect("it was just found");
            entry.due = now + self.resync_interval;
            entry.is_changed = false;
        }
        tasks
    }

    /// The entries that may get a task in this lane, whether they are due or not.
    fn entries_in(&self, lane: Lane) -> impl Iterator<Item = &Entry> {
        // A connector that starts before its topic exists would create that topic with the brokers' defaults.
        let new_ones_wait = lane == Lane::Connect && self.has_new_topics();
        let entries = self.entries.values().filter(move |entry| !(new_ones_wait && entry.is_new));
        entries.filter(move |entry| entry.lane == lane && self.listed.contains(&entry.resource.kind))
    }

    /// Whether a topic may still be waiting for its first task.
    fn has_new_topics(&self) -> bool {
        let is_new_topic = |entry: &Entry| entry.is_new && entry.resource.kind == Kind::Topic;
        !self.has_tried_topics || (self.is_listed(Kind::Topic) && self.entries.values().any(is_new_topic))
    }

    /// Builds the task of an entry. Of the resources that name its object, the one with the lowest rank and then the
    /// lowest name manages it, and is the rival of all others.
    fn task_of(&self, entry: &Entry) -> Task {
        let resource = entry.resource.clone();
        let names = self.claims.get(&(resource.kind, resource.object.clone())).into_iter().flatten();
        let manager = names.min_by_key(|name| (self.entries[&(resource.kind, (*name).clone())].resource.rank, *name));
        let rival = manager.filter(|name| **name != resource.name).cloned();
        Task { resource, is_changed: entry.is_changed, rival }
    }

    /// Schedules a resource after its task. A change that arrived meanwhile stays due.
    pub(crate) fn finish(&mut self, resource: &Resource, next: Next, now: Instant) {
        // The resource was deleted during its task, which may have overwritten the recorded deletion when it wrote the
        // object's ownership record. So the deletion is recorded again.
        let object = (resource.kind, resource.object.clone());
        if let Some(removal) =
            self.removals.get(&object).filter(|removal| removal.version.is_some() && !removal.is_release)
        {
            self.unrecorded.insert(object, Removal { since: now, ..removal.clone() });
        }

        let Some(entry) = self.entries.get_mut(&(resource.kind, resource.name.clone())) else { return };
        entry.is_new = false;
        entry.lane = if next == Next::Move { Lane::Moves } else { Lane::of(resource.kind) };
        match next {
            Next::Resync => entry.failures = 0,
            Next::Retry => {
                entry.failures = entry.failures.saturating_add(1);
                let delay = Backoff::new(FIRST_RETRY, self.resync_interval).exact_delay(entry.failures);
                entry.due = entry.due.min(now + delay);
            }
            Next::Move => entry.due = now,
            Next::Again => {
                entry.due = now;
                entry.is_changed = true;
            }
        }
    }

    /// The kinds that need a sweep before any task. A task's status would hide that they were emptied.
    pub(crate) fn emptied_kinds(&self, lane: Lane) -> Vec<Kind> {
        self.emptied.iter().copied().filter(|kind| self.is_served(*kind, lane)).collect()
    }

    /// Notes that the objects which [`Inventory::sweep`] has returned are recorded as orphaned.
    pub(crate) fn end_sweep(&mut self, kind: Kind) {
        self.emptied.remove(&kind);
    }

    /// Takes a kind whose owned objects should be passed to [`Inventory::sweep`].
    pub(crate) fn take_sweep(&mut self, lane: Lane, now: Instant) -> Option<Kind> {
        let (kind, _) = self.sweeps_in(lane).find(|(_, due)| *due <= now)?;
        self.sweeps.insert(kind, now + self.resync_interval);
        Some(kind)
    }

    fn sweeps_in(&self, lane: Lane) -> impl Iterator<Item = (Kind, Instant)> {
        self.sweeps.iter().map(|(kind, due)| (*kind, *due)).filter(move |(kind, _)| self.is_served(*kind, lane))
    }

    /// Whether this lane sweeps and removes the objects of the kind, and the kind's resources are known.
    fn is_served(&self, kind: Kind, lane: Lane) -> bool {
        Lane::of(kind) == lane && self.listed.contains(&kind)
    }

    /// Schedules the removal of the owned objects that have no resource. Returns those that stay because all
    /// resources of the kind were gone.
    pub(crate) fn sweep(&mut self, kind: Kind, mut owned: Vec<String>, now: Instant) -> Vec<String> {
        assert!(kind != Kind::Topic, "a topic is never deleted for a missing resource");
        owned.retain(|name| {
            let object = (kind, name.clone());
            !self.claims.contains_key(&object) && !self.removals.contains_key(&object)
        });
        if !self.listed.contains(&kind) || self.emptied.contains(&kind) || !self.has_resources(kind) {
            return owned;
        }
        for name in owned {
            self.removals.insert((kind, name.clone()), Removal::new(kind, name, now));
        }
        Vec::new()
    }

    /// The removals that are due. Each stays pending until [`Inventory::end_removal`], and is due again after the delay.
    pub(crate) fn take_removals(&mut self, lane: Lane, now: Instant) -> Vec<Removal> {
        let due = self.removals_in(lane).filter(|(_, due)| *due <= now).take(BATCH_SIZE);
        let due: Vec<Removal> = due.map(|(removal, _)| removal.clone()).collect();
        for removal in &due {
            // A release has no delay of its own, so the delay before its retry goes into `since`.
            let since = if removal.is_release { now + self.removal_delay } else { now };
            self.removals.insert((removal.kind, removal.object.clone()), Removal { since, ..removal.clone() });
        }
        due
    }

    /// The pending removals of a lane, each with the time at which it is due.
    fn removals_in(&self, lane: Lane) -> impl Iterator<Item = (&Removal, Instant)> {
        self.removals.values().filter(move |removal| self.is_served(removal.kind, lane)).map(|removal| {
            if removal.is_release {
                return (removal, removal.since);
            }
            // The delay starts again with each deletion of any resource, up to a limit.
            let after_pause =
                self.last_deletion.map_or(removal.since, |last| last.max(removal.since)) + self.removal_delay;
            (removal, after_pause.min(removal.since + self.removal_delay * MAX_DELAYS))
        })
    }

    /// False if a resource has claimed the object again, or the removal was cancelled.
    pub(crate) fn is_pending(&self, removal: &Removal) -> bool {
        self.listed.contains(&removal.kind) && self.removals.contains_key(&(removal.kind, removal.object.clone()))
    }

    /// Forgets a removal that has been executed, or whose object stays.
    pub(crate) fn end_removal(&mut self, removal: &Removal, now: Instant) {
        let key = removal.key();
        self.removals.remove(&key);
        self.unrecorded.remove(&key);
        self.doubted.remove(&key);
        // The topic may have been kept. An early sweep brings the metric of orphaned topics up to date.
        if removal.kind == Kind::Topic {
            self.sweeps.entry(Kind::Topic).and_modify(|due| *due = (*due).min(now + self.removal_delay));
        }
    }

    /// When the lane has work next, if no event arrives.
    pub(crate) fn deadline(&self, lane: Lane) -> Option<Instant> {
        let tasks = self.entries_in(lane).map(|entry| entry.due);
        let removals = self.removals_in(lane).map(|(_, due)| due);
        let unrecorded = self.unrecorded.values().filter(|_| lane == Lane::Deletions).map(|removal| removal.since);
        tasks.chain(removals).chain(unrecorded).chain(self.sweeps_in(lane).map(|(_, due)| due)).min()
    }
}
