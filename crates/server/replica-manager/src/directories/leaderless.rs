//! Tracks this broker's replicas that have no leader, and whether they may have lost records. `lifecycle/log_report.rs`
//! reports them to the controller.

use std::collections::BTreeSet;
use std::time::Duration;

use metadata::controller::Completeness;
use metadata::image::TopicEvent;
use metadata::{Changes, ClusterImage};
use parking_lot::Mutex;
use types::{NodeId, Offset, Uuid};

use super::is_electable;

/// A topic id and a partition.
pub type Key = (Uuid, i32);

/// What this process knows about the logs that it found at its start.
#[derive(Clone, Debug)]
pub struct Inherited {
    /// Whether those logs may have lost records since their replicas were last in the ISR.
    pub completeness: Completeness,
    /// Fenced brokers, with their epochs, whose committed records these logs have.
    pub covered: Vec<(NodeId, i64)>,
    /// The logs are intact only if the disk is the one that the machine had before it restarted.
    pub has_rebooted: bool,
    /// When this process registered, on the node's monotonic clock.
    pub registered_at: Duration,
}

/// The state behind a broker's reports.
#[derive(Debug, Default)]
pub struct LogReports(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    inherited: Option<Inherited>,
    /// The fenced brokers, with their epochs, whose committed records this process has fsynced. They are *covered*.
    own_covered: Vec<(NodeId, i64)>,
    is_started: bool,
    leaderless: BTreeSet<Key>,
    /// The metadata offset at which a partition in `leaderless` last changed.
    changed_at: Offset,
    /// Replicas that are in the ISR or the ELR because of what an earlier process held.
    unconfirmed: BTreeSet<Key>,
}

impl LogReports {
    pub fn set_inherited(&self, inherited: Inherited) {
        self.0.lock().inherited = Some(inherited);
    }

    /// Updates the leaderless and the unconfirmed replicas of the broker `node`, and the covered brokers. `image` is
    /// the metadata at `offset`, and `changes` is its difference from the previous image. Call it only with images in
    /// which this process is registered as that broker.
    pub fn follow(&self, node: NodeId, changes: &Changes, image: &ClusterImage, offset: Offset) {
        let state = &mut *self.0.lock();
        let is_first = !std::mem::replace(&mut state.is_started, true);
        // The first image is compared with an empty one, so that all partitions are visited.
        let everything = is_first.then(|| Changes::between(&ClusterImage::new(), image));

        for change in &everything.as_ref().unwrap_or(changes).topics {
            let Some(topic) = image.topic_by_id(change.id) else { continue };
            for number in &change.partitions {
                let key = (change.id, *number);
                // The partition's metadata, if this broker has one of several replicas. A sole replica needs no report,
                // because the controller has no choice between logs.
                let here = topic
                    .partitions
                    .get(number)
                    .filter(|partition| partition.replicas.len() > 1 && partition.replicas.contains(&node));
                if here.is_some_and(|here| !here.has_leader()) {
                    // `changed_at` makes a new report due, also for a partition that was leaderless before.
                    state.leaderless.insert(key);
                    state.changed_at = offset;
                } else {
                    state.leaderless.remove(&key);
                }
                // A replica is electable if it is in the ISR or the ELR. It is unconfirmed if it was electable in the
                // first image, because of what an earlier process held. That ends when it is no longer electable, or is
                // in the ISR of a live leader.
                if here.is_none_or(|here| !is_electable(here, node) || here.has_leader() && here.isr.contains(&node)) {
                    state.unconfirmed.remove(&key);
                } else if is_first {
                    state.unconfirmed.insert(key);
                }
            }
        }

        if changes.topics.iter().any(|change| change.event == TopicEvent::Deleted) {
            for keys in [&mut state.leaderless, &mut state.unconfirmed] {
                keys.retain(|(topic_id, _)| image.topic_by_id(*topic_id).is_some());
            }
        }

        // A broker is covered if it is fenced and this one has fsynced its committed records. An election need not wait
        // for it.
        if let Some(inherited) = &mut state.inherited {
            // An entry ends when the recorded process of its broker is unfenced. An entry for an earlier process stays,
            // because it shows that the broker was down when this one was last in the ISR.
            inherited
                .covered
                .retain(|(id, epoch)| image.broker(*id).is_some_and(|broker| broker.fenced || broker.epoch != *epoch));
        }
        state.own_covered.retain(|(id, _)| image.broker(*id).is_some_and(|broker| broker.fenced));
    }

    pub fn set_own_covered(&self, covered: Vec<(NodeId, i64)>) {
        self.0.lock().own_covered = covered;
    }

    /// The brokers that this process or an earlier one has covered; `None` before the registration.
    pub fn covered(&self) -> Option<Vec<(NodeId, i64)>> {
        let state = self.0.lock();
        let all: BTreeSet<_> = state.inherited.as_ref()?.covered.iter().chain(&state.own_covered).copied().collect();
        Some(all.into_iter().collect())
    }

    /// Whether a replica is electable whose disk may have been restored from a snapshot, which looks the same as a
    /// reboot. The next process must report that too.
    pub fn has_unverified_replica(&self) -> bool {
        let state = self.0.lock();
        state.inherited.as_ref().is_some_and(|inherited| inherited.has_rebooted)
            // Before the first image, it is unknown which replicas are electable, so any may be.
            && !(state.is_started && state.unconfirmed.is_empty())
    }

    /// The replicas without a leader, if there are any. `true` marks those that an earlier process made electable.
    pub fn leaderless(&self) -> Option<(Inherited, Vec<(Key, bool)>)> {
        let state = self.0.lock();
        let inherited = state.inherited.as_ref().filter(|_| !state.leaderless.is_empty())?.clone();
        Some((inherited, state.leaderless.iter().map(|key| (*key, state.unconfirmed.contains(key))).collect()))
    }

    /// Does the metadata after `reported`, up to `published`, need a new report?
    pub fn is_due(&self, reported: Offset, published: Offset) -> bool {
        (reported + 1..=published).contains(&self.0.lock().changed_at)
    }

    /// Is a replica electable although it may have lost records? Without the ELR, the last ISR member stays in the ISR.
    /// The next process must not take it for complete.
    pub fn has_doubtful_replica(&self) -> bool {
        let state = self.0.lock();
        let is_doubtful =
            state.inherited.as_ref().is_some_and(|inherited| inherited.completeness == Completeness::Doubtful);
        // Before the first image, it is unknown which replicas are electable, so any may be.
        is_doubtful && !(state.is_started && state.unconfirmed.is_empty())
    }
}
