//! The invariants of the metadata quorum and of the images.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_state::node::Node;
use metadata::ClusterImage;
use quorum::RoleName;
use runtime::SimulatedDisk;
use storage::Log;
use types::{LeaderEpoch, NodeId, Offset, Uuid};

use super::committed::Committed;
use crate::history::{SharedHistory, violated};

pub(super) struct Quorum {
    history: SharedHistory,
    leaders: BTreeMap<LeaderEpoch, NodeId>,
    epochs: BTreeMap<NodeId, LeaderEpoch>,
    votes: BTreeMap<(NodeId, LeaderEpoch), NodeId>,
    committed: Committed,
    images: BTreeMap<Offset, Arc<ClusterImage>>,
    processes: BTreeMap<NodeId, Seen>,
}

/// What was last seen of a process.
struct Seen {
    log: Arc<Log>,
    high_watermark: Offset,
    published: Offset,
    snapshots_read: u64,
    /// The log start, log end and published offsets at the last check of the snapshots.
    snapshots_checked: [Offset; 3],
}

impl Quorum {
    pub(super) fn new(history: SharedHistory) -> Quorum {
        Quorum {
            history,
            leaders: BTreeMap::new(),
            epochs: BTreeMap::new(),
            votes: BTreeMap::new(),
            committed: Committed::default(),
            images: BTreeMap::new(),
            processes: BTreeMap::new(),
        }
    }

    pub(super) fn forget(&mut self, id: NodeId) {
        self.processes.remove(&id);
    }

    pub(super) fn forget_disk(&mut self, id: NodeId) {
        self.epochs.remove(&id);
        self.votes.retain(|&(voter, _), _| voter != id);
    }

    /// Returns true if the node has published a new image.
    pub(super) fn check(&mut self, node: &Node) -> bool {
        self.check_election(node);
        let (id, report) = (node.id, node.kraft.status().report());
        let seen = self.processes.entry(id).or_insert_with(|| {
            let mut logs = node.directories.grouped(&[]).into_iter().flat_map(|(_, logs)| logs);
            let log = logs.find(|log| &*log.partition().topic == types::CLUSTER_METADATA).expect("a metadata log");
            Seen {
                log,
                high_watermark: 0,
                published: -1,
                snapshots_read: report.snapshots_read,
                snapshots_checked: [-1; 3],
            }
        });
        let high_watermark = report.high_watermark;
        if (0..seen.high_watermark).contains(&high_watermark) {
            violated(format!("R7: node {id} went from high watermark {} to {high_watermark}", seen.high_watermark));
        }
        if high_watermark > seen.high_watermark {
            if let Err(error) = self.committed.compare(&seen.log, seen.high_watermark..high_watermark, report.epoch) {
                violated(format!("R6: in the metadata log of node {id}, {error}"));
            }
            seen.high_watermark = high_watermark;
        }
        if std::mem::replace(&mut seen.snapshots_read, report.snapshots_read) < report.snapshots_read {
            self.history.lock().sometimes("a metadata snapshot was downloaded");
        }
        let published = node.cluster.published_offset();
        let is_new = std::mem::replace(&mut seen.published, published) != published;
        if is_new {
            self.check_image(id, published, &node.cluster.image());
        }
        is_new
    }

    pub(super) fn topic_id(&self, name: &str) -> Uuid {
        let mut topics = self.images.values().rev().flat_map(|image| image.topics());
        topics.find(|topic| &*topic.name == name).expect("the topic was created").id
    }

    pub(super) fn check_snapshots(&mut self, id: NodeId, simulated: &SimulatedDisk) {
        let Some(seen) = self.processes.get_mut(&id) else { return };
        let now @ [start, end, _] = [seen.log.log_start_offset(), seen.log.log_end_offset(), seen.published];
        if std::mem::replace(&mut seen.snapshots_checked, now) == now {
            return;
        }
        let Ok(files) = simulated.disk().list(&seen.log.path()) else { return };
        let snapshots = files.iter().filter_map(|file| {
            let (offset, epoch) = file.name.strip_suffix(".checkpoint")?.split_once('-')?;
            Some((offset.parse::<Offset>().ok()?, epoch.parse::<LeaderEpoch>().ok()?))
        });
        if let Some(snapshot) = snapshots.clone().find(|&(offset, epoch)| !self.committed.has_boundary(offset, epoch)) {
            violated(format!("R11: node {id} has the snapshot {snapshot:?}, where no committed batch ends"));
        }
        let newest = snapshots.map(|snapshot| snapshot.0).max().unwrap_or(0);
        if !(start..=end).contains(&newest) {
            violated(format!("R11: node {id} has the metadata log {start}..{end} and a snapshot up to {newest}"));
        }
    }

    fn check_election(&mut self, node: &Node) {
        let (id, report) = (node.id, node.kraft.status().report());
        // A node that starts on a full disk reports nothing until it has written its state.
        if report.role.is_none() {
            return;
        }
        let epoch = report.epoch;
        if let Some(before) = self.epochs.insert(id, epoch).filter(|&before| before > epoch) {
            violated(format!("R2: node {id} went from epoch {before} to {epoch}"));
        }
        if let Some(voted) = report.voted_id
            && let Some(before) = self.votes.insert((id, epoch), voted).filter(|&before| before != voted)
        {
            violated(format!("R3: node {id} voted for {before} and for {voted} in epoch {epoch}"));
        }
        if report.role != Some(RoleName::Leader) {
            return;
        }
        match self.leaders.insert(epoch, id) {
            Some(other) if other != id => violated(format!("R1: nodes {other} and {id} lead epoch {epoch}")),
            None if self.leaders.values().any(|&other| other != id) => {
                self.history.lock().sometimes("the quorum changed its leader");
            }
            _ => {}
        }
        if epoch >= self.committed.epoch && report.log_end < self.committed.end {
            violated(format!("R5: node {id} leads epoch {epoch} without the metadata up to {}", self.committed.end));
        }
    }

    fn check_image(&mut self, id: NodeId, offset: Offset, image: &Arc<ClusterImage>) {
        if let Some(known) = self.images.get(&offset) {
            if known != image {
                violated(format!("R10: at offset {offset}, node {id} has {image:?} and another has {known:?}"));
            }
            return;
        }
        if let Some((_, before)) = self.images.range(..offset).next_back() {
            super::balancer::check(before, image);
        }
        self.images.insert(offset, image.clone());
        for topic in image.topics() {
            for (number, it) in topic.partitions.iter() {
                let is_consistent = (!it.has_leader() || it.isr.contains(&it.leader))
                    && it.isr.iter().all(|id| it.replicas.contains(id) && !it.eligible_leader_replicas.contains(id));
                if !is_consistent {
                    violated(format!("C5: {}-{number} is {it:?}", topic.name));
                }
                if it.balancer_reason.is_some() {
                    let added = it.adding_replicas.iter().filter(|id| !it.removing_replicas.contains(id)).count();
                    let removed = it.removing_replicas.iter().filter(|id| !it.adding_replicas.contains(id)).count();
                    if added != removed || !it.is_reassigning() {
                        violated(format!("B1: {}-{number} is {it:?}", topic.name));
                    }
                    self.history.lock().sometimes("the balancer moved a replica");
                }
                if image.broker(it.leader).is_some_and(|leader| leader.fenced) {
                    violated(format!("C3: a fenced broker leads {}-{number}: {it:?}", topic.name));
                }
            }
        }
    }
}
