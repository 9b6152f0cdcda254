//! Sends a task to the brokers of this cluster, and merges their reports. A mirror copies topics from another cluster,
//! the *source*, and one broker coordinates it. In a *failback*, a topic exists here already, so each replica first
//! truncates the records that the source lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use metadata::Refusal;
use replica_manager::peers::{Address, PeerError};
use tasks::BoxFuture;
use types::{ErrorCode, NodeId, Offset, Str};
use wire::mirror_report::Replica;
use wire::{DescribeActivityRequest, MirrorReport, MirrorTask};

use super::local::{DOWNLOADED, NOT_REWOUND, STATUS};
use super::resets::RESETS;
use super::view::View;
use super::{Key, Mirrors, Result, invalid, unavailable};

const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
const TASK_TIMEOUT: Duration = Duration::from_secs(15);

/// The reports of all unfenced brokers.
#[derive(Default)]
pub(super) struct Gathered {
    /// For each partition, the report of its leader.
    pub(super) leaders: BTreeMap<Key, Replica>,
    /// The log end offsets of all replicas. It is `Offset::MAX` for one that has yet to truncate for a failback, so
    /// that it fails every check for a completed truncation.
    pub(super) log_ends: BTreeMap<(NodeId, Key), Offset>,
    /// The replicas of tiered topics that are ready to truncate.
    pub(super) downloaded: BTreeSet<(NodeId, Key)>,
    /// The highest end offsets that any broker has seen at the source.
    pub(super) source_ends: BTreeMap<Key, Offset>,
    /// What the brokers have reported as obstacles, and as mere warnings.
    pub(super) problems: Vec<Str>,
    pub(super) notes: Vec<Str>,
    pub(super) group_ids: Vec<Str>,
    /// The time since the group offsets were copied, and the number of groups.
    pub(super) synced: Option<(i64, i32)>,
    /// The errors of the brokers that have not done the task.
    pub(super) errors: Vec<Refusal>,
    /// A broker runs an earlier version, which does not publish the mirror's problems as health conditions.
    pub(super) lacks_conditions: bool,
}

impl Gathered {
    /// Fails unless every broker has done the task.
    pub(super) fn complete(mut self) -> Result<Gathered> {
        self.errors.pop().map_or(Ok(self), Err)
    }

    /// Merges the report of the broker `node`. `view` has the mirror's state and the cluster's metadata.
    pub(super) fn add(&mut self, view: &View, node: NodeId, report: MirrorReport) {
        self.lacks_conditions |= !report.raises_conditions();
        // The mirror's coordinator polls the source's end offsets, and the leaders see them in their fetches. A
        // negative offset is unknown.
        let polled = report.source_ends.iter().map(|end| (&end.topic, end.partition, end.offset));
        let fetched =
            report.replicas.iter().map(|replica| (&replica.topic, replica.partition, replica.source_end_offset));
        for (topic, number, offset) in polled.chain(fetched).filter(|(_, _, offset)| *offset >= 0) {
            let highest = self.source_ends.entry((topic.clone(), number)).or_default();
            *highest = offset.max(*highest);
        }

        for replica in report.replicas {
            // In a failback, a replica's `error` also carries its progress: it has not truncated yet, or it has
            // downloaded the records to truncate from the object store.
            let key = (replica.topic.clone(), replica.partition);
            let log_end = if replica.error == NOT_REWOUND { Offset::MAX } else { replica.log_end_offset };
            self.log_ends.insert((node, key.clone()), log_end);
            if replica.error == DOWNLOADED {
                self.downloaded.insert((node, key.clone()));
            }
            // A broker may still consider itself the leader, so the metadata must agree.
            if replica.is_leader && view.image.leader_of(&key.0, key.1) == Some(node) {
                self.leaders.insert(key, replica);
            }
        }

        self.problems.extend(report.problems);
        self.notes.extend(report.notes);
        self.group_ids.extend(report.group_ids);
        // Only the mirror's coordinator reports an age. The others report -1.
        self.synced = self.synced.or((report.sync_age_ms >= 0).then_some((report.sync_age_ms, report.group_count)));
    }
}

/// A task of this kind. It names the view's version, which a broker's metadata must reach before it starts.
pub(super) fn task(view: &View, kind: &'static str, topics: Vec<Str>) -> MirrorTask {
    MirrorTask {
        kind: Str::from_static(kind),
        mirror: view.name.clone(),
        version: view.version,
        topics,
        ..Default::default()
    }
}

impl Mirrors {
    /// The state of all replicas of the mirror's topics.
    pub(super) async fn status(&self, view: &View) -> Gathered {
        self.gather(view, &task(view, STATUS, view.topics.keys().cloned().collect())).await
    }

    /// Sends the task to all unfenced brokers at once. The failures of single brokers are in the result's `errors`.
    pub(super) async fn gather(&self, view: &View, task: &MirrorTask) -> Gathered {
        let nodes: Vec<NodeId> =
            view.image.brokers().values().filter(|broker| !broker.fenced).map(|broker| broker.id).collect();
        let sent: Vec<_> = nodes.iter().map(|node| self.send(*node, task)).collect();
        let reports = tasks::join_all(sent).await;

        let mut gathered = Gathered::default();
        for (node, report) in nodes.into_iter().zip(reports) {
            match report {
                Ok(report) => gathered.add(view, node, report),
                Err(error) => gathered.errors.push(error),
            }
        }
        gathered
    }

    /// Has one broker do the task, which may be this one.
    pub(super) fn send<'a>(&'a self, node: NodeId, task: &'a MirrorTask) -> BoxFuture<'a, Result<MirrorReport>> {
        Box::pin(async move {
            if node == self.parts.logs.node {
                return self.perform(task).await;
            }
            // These two tasks only read a broker's memory, whereas others may wait for disks and followers.
            let timeout = if task.kind == STATUS || task.kind == RESETS { STATUS_TIMEOUT } else { TASK_TIMEOUT };
            match tasks::timeout(timeout, self.exchange(node, task)).await.unwrap_or(Err(PeerError::TimedOut)) {
                Ok(Some(report)) if report.error_code == 0 => Ok(report),
                Ok(Some(report)) => Err(Refusal::new(ErrorCode::from_code(report.error_code), report.error_message)),
                Ok(None) => {
                    Err(invalid(format!("broker {node} does not support mirrors: upgrade all nodes to this Vltava")))
                }
                Err(error) => Err(unavailable(format!("cannot reach broker {node}: {error}"))),
            }
        })
    }

    /// Sends the task in Vltava's own API DescribeActivity. `None` means that the broker does not support mirrors.
    async fn exchange(&self, node: NodeId, task: &MirrorTask) -> std::result::Result<Option<MirrorReport>, PeerError> {
        let address = Address::of_broker(&self.image(), node, &self.parts.logs.settings.listeners().inter_broker_name)?;
        // The lease is a connection from the pool. It is returned only after a complete exchange.
        let mut lease = self.brokers.lease(&address).await?;
        if !lease.connection.is_vltava() {
            return Ok(None);
        }
        let mut request = DescribeActivityRequest::default();
        request.set_mirror_task(task);
        let response = lease.connection.ask_version(0, &request).await?;
        self.brokers.release(lease);
        Ok(response.mirror_report().ok())
    }
}
