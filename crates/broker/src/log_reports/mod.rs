//! The broker's part in electing the best log (`metadata/src/controller/best_log.rs`): it tracks its replicas that have
//! no leader, knows whether they may have lost records, and reports their ends with its heartbeats.

pub(crate) mod run;
pub(crate) mod tag;

use std::collections::BTreeSet;
use std::time::Duration;

use metadata::controller::{Completeness, LogReport, ReportedLog};
use metadata::image::TopicEvent;
use metadata::{Changes, ClusterImage};
use parking_lot::Mutex;
use types::{NO_EPOCH, NO_NODE, NodeId, Offset, Uuid};

use crate::directories::is_electable;
use crate::node::Node;
use crate::tasks;

/// A topic id and a partition.
type Key = (Uuid, i32);

/// What this process knows about the logs that it found at its start.
#[derive(Clone, Debug)]
pub(crate) struct Inherited {
    pub(crate) completeness: Completeness,
    /// See [`LogReport::covered`].
    pub(crate) covered: Vec<(NodeId, i64)>,
    /// On the node's monotonic clock.
    pub(crate) registered_at: Duration,
}

/// The state behind a broker's reports.
#[derive(Debug, Default)]
pub(crate) struct LogReports(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    inherited: Option<Inherited>,
    is_started: bool,
    leaderless: BTreeSet<Key>,
    /// The metadata offset at which one of those changed last.
    changed_at: Offset,
    /// Replicas that are in the ISR or the ELR because of what an earlier process held.
    unconfirmed: BTreeSet<Key>,
}

impl LogReports {
    pub(crate) fn set_inherited(&self, inherited: Inherited) {
        self.0.lock().inherited = Some(inherited);
    }

    /// Applies an image that holds this process's registration.
    pub(crate) fn follow(&self, node: NodeId, changes: &Changes, image: &ClusterImage, offset: Offset) {
        let state = &mut *self.0.lock();
        let is_first = !std::mem::replace(&mut state.is_started, true);
        let everything = is_first.then(|| Changes::between(&ClusterImage::new(), image));
        for change in &everything.as_ref().unwrap_or(changes).topics {
            let Some(topic) = image.topic_by_id(change.id) else { continue };
            for number in &change.partitions {
                let key = (change.id, *number);
                let here =
                    topic.partitions.get(number).filter(|it| it.replicas.len() > 1 && it.replicas.contains(&node));
                if here.is_some_and(|it| !it.has_leader()) {
                    state.leaderless.insert(key);
                    state.changed_at = offset;
                } else {
                    state.leaderless.remove(&key);
                }
                if here.is_none_or(|it| !is_electable(it, node) || it.has_leader() && it.isr.contains(&node)) {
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
        if let Some(inherited) = &mut state.inherited {
            inherited.covered.retain(|(id, _)| image.broker(*id).is_some_and(|it| it.fenced));
        }
    }

    /// Does the metadata after `reported`, up to `published`, need a new report?
    pub(crate) fn is_due(&self, reported: Offset, published: Offset) -> bool {
        (reported + 1..=published).contains(&self.0.lock().changed_at)
    }

    /// Is a replica electable although it may have lost records? Without the ELR, the last ISR member stays in the ISR.
    /// The next process must not take it for complete.
    pub(crate) fn has_doubtful_replica(&self) -> bool {
        let state = self.0.lock();
        let is_doubtful = state.inherited.as_ref().is_some_and(|it| it.completeness == Completeness::Doubtful);
        is_doubtful && !(state.is_started && state.unconfirmed.is_empty())
    }
}

/// The report for a heartbeat; `None` if every replica has a leader.
pub(crate) fn report(node: &Node) -> Option<LogReport> {
    let state = node.directories.log_reports.0.lock();
    let inherited = state.inherited.as_ref().filter(|_| !state.leaderless.is_empty())?;
    // The checks of the files cannot find every loss. So for one session timeout the election waits for the other
    // replicas, which are probably starting too.
    let session = tasks::millis(node.settings.get_int("broker.session.timeout.ms"));
    let unconfirmed = match inherited.completeness {
        Completeness::Intact if node.clock.monotonic() < inherited.registered_at + session => Completeness::Doubtful,
        completeness => completeness,
    };
    let (image, mut report) = (node.cluster.image(), LogReport::default());
    report.covered.clone_from(&inherited.covered);
    for key in &state.leaderless {
        let completeness = if state.unconfirmed.contains(key) { unconfirmed } else { Completeness::Complete };
        report.logs.extend(describe(node, &image, *key, completeness).map(|log| (*key, log)));
    }
    Some(report)
}

/// `None` if the replica's role has changed since the image.
fn describe(node: &Node, image: &ClusterImage, key: Key, completeness: Completeness) -> Option<ReportedLog> {
    let (topic, number) = (image.topic_by_id(key.0)?, key.1);
    let leader_epoch = topic.partitions.get(&number).filter(|it| !it.has_leader())?.leader_epoch;
    let without_log = |completeness| ReportedLog {
        leader_epoch,
        last_epoch: NO_EPOCH,
        last_epoch_start: 0,
        high_watermark: 0,
        start_offset: 0,
        end_offset: 0,
        completeness,
    };
    let directories = &node.directories;
    let Some(replica) = node.broker().partitions.topic_by_id(topic.id).and_then(|it| it.partition(number)) else {
        if let Some((last_epoch, end_offset)) = directories.incomplete_end(&topic.name, number) {
            return Some(ReportedLog { last_epoch, end_offset, ..without_log(Completeness::Unreadable) });
        }
        let may_exist = directories.is_damaged(&topic.name, number) || directories.iter().any(|it| it.is_offline());
        return Some(without_log(if may_exist { Completeness::Unreadable } else { Completeness::Doubtful }));
    };
    if directories.at(replica.directory())?.failure().is_some() {
        return Some(without_log(Completeness::Unreadable));
    }
    let position = replica.position(leader_epoch);
    // The start matters only if the epoch has no committed record, and looking it up can read a file.
    let last_epoch_start = match replica.high_watermark() < position.fetch_offset {
        true => replica.log().epoch_starts().ok()?.last().map_or(-1, |it| it.start_offset),
        false => -1,
    };
    (replica.current_leader() == (NO_NODE, leader_epoch)).then_some(ReportedLog {
        leader_epoch,
        last_epoch: position.last_fetched_epoch,
        last_epoch_start,
        high_watermark: replica.high_watermark(),
        start_offset: position.log_start,
        end_offset: position.fetch_offset,
        completeness,
    })
}
