//! Invariants that look into the nodes. They are checked whenever a node has run and no task is ready.
//!
//! | name | what must hold |
//! |---|---|
//! | R1 | an epoch of the quorum has one leader |
//! | R2 | a voter's epoch never decreases, also across restarts |
//! | R3 | a voter votes once in an epoch |
//! | R5 | the leader of the quorum has all committed metadata |
//! | R6 | a committed metadata batch is the same on all nodes and never changes |
//! | R7 | a process's high watermark of the metadata log never decreases |
//! | R10 | all nodes have the same image at the same offset, from the log or from a snapshot |
//! | R11 | a metadata snapshot ends where a committed batch of its epoch ends, and the log continues the newest one |
//! | R15 | without faults the quorum gets a leader, and all nodes join and catch up |
//! | C3 | a fenced broker leads nothing |
//! | C5 | the leader is in the ISR, the ISR is among the replicas, and a broker holds only the replicas assigned to it |
//! | P1 | a new leader has all committed records, and so has every member of the ISR or of a proposed ISR |
//! | P2 | a committed batch is the same on all replicas and never changes, and no follower skips one |
//! | P3 | a leader's high watermark never decreases within its epoch |
//! | P5 | no replica truncates committed records |
//! | P6 | a log's leader epochs and their start offsets increase, and agree with its batches, also after a restart |
//! | P7 | a process leads only by metadata that holds its own registration |
//! | P8 | a leader epoch has one leader, which appends only batches of that epoch |
//! | P11 | without faults all replicas join the ISR and reach the leader's log end |
//! | P12 | a leader that was replaced takes no write with `acks=1` for longer than its lease |
//! | P13 | a leader acknowledges nothing on its own 250 ms after it was cut off or replaced, or after a pause in which it was replaced |
//! | P14 | without faults all members of the ISR have the same log start offset and the same records |
//! | B1 | a move of the balancer keeps the replication factor, and its mark ends with it |
//! | B2 | it ends with all replicas in the ISR, with the new ones in an ISR of at least two, or with the replicas that the partition had before |
//! | B3 | none starts while the balancer is off, without a leader, or in place of another client's |
//! | B4 | none reduces a partition's racks |
//! | B5 | none adds a replica on a broker that is down, cordoned or drained |
//! | B6 | healing replaces a replica that is not working |
//! | B7 | a move that can wait starts only while the partition's replicas are in sync |
//! | D2 | with `vltava.durability=synced`, a follower acknowledges only what it has fsynced |
//! | D13 | where `acks=all` waits for the leader's fsync, no reader can get a record before that fsync |
//!
//! P1 and P2 mean that no election loses a committed record. The only exception is a topic in which the operator has
//! turned unclean elections on or asked for one.
//!
//! S4 fails when a node ends by itself, or a broker closes a connection because it cannot respond.

mod balancer;
mod committed;
mod lease;
mod quorum;
mod replicas;
mod same_records;

use std::collections::BTreeSet;
use std::time::Duration;

use broker_state::node::Node;
use metadata::ClusterImage;
use types::{NodeId, Offset, Uuid};

use super::history::SharedHistory;
use super::machine::Machine;

/// What the checks remember.
pub(super) struct Invariants {
    leases: lease::Leases,
    quorum: quorum::Quorum,
    replicas: replicas::Replicas,
    same_records: same_records::SameRecords,
}

impl Invariants {
    pub(super) fn new(history: SharedHistory, is_synced: bool) -> Invariants {
        Invariants {
            leases: lease::Leases::default(),
            quorum: quorum::Quorum::new(history.clone()),
            replicas: replicas::Replicas::new(history, is_synced),
            same_records: same_records::SameRecords::default(),
        }
    }

    /// Checks a node that has run.
    pub(super) fn check(&mut self, machines: &[Machine], id: NodeId, now: Duration) {
        let Some(node) = machines[id as usize - 1].node() else { return };
        let has_new_image = self.quorum.check(node);
        self.quorum.check_snapshots(id, &machines[id as usize - 1].simulated);
        self.replicas.check(machines, node, has_new_image);
        self.leases.check(machines, node, has_new_image, now);
    }

    /// Checks a cluster that has settled.
    pub(super) fn check_settled(&mut self, machines: &[Machine]) {
        self.same_records.check(machines, &self.replicas.corrupt);
    }

    /// A node gets an empty disk, which makes it another replica of the metadata log.
    pub(super) fn forget_disk(&mut self, id: NodeId) {
        self.quorum.forget_disk(id);
    }

    /// The faults have destroyed the records of a topic's first partition from this offset on.
    pub(super) fn forget_records(&mut self, topic: &str, from: Offset) {
        self.replicas.forget_records(self.quorum.topic_id(topic), from);
    }

    /// The brokers whose segments the run has corrupted. Their batches are compared once they leave this set.
    pub(super) fn corrupt_brokers(&mut self) -> &mut BTreeSet<NodeId> {
        &mut self.replicas.corrupt
    }

    /// The topics in which unclean elections are on, or have taken place with the operator's consent. Their replicas
    /// are not compared with the committed records.
    pub(super) fn topics_with_accepted_loss(&mut self) -> &mut BTreeSet<Uuid> {
        &mut self.replicas.accepted_loss
    }

    /// A process ends.
    pub(super) fn forget(&mut self, id: NodeId) {
        self.quorum.forget(id);
        self.replicas.forget(id);
    }
}

/// Why the cluster has not recovered yet, if it has not.
pub(super) fn unsettled(machines: &[Machine], are_logs_compared: bool) -> Option<String> {
    if let Some(machine) = machines.iter().find(|machine| !machine.is_serving()) {
        return Some(format!("R15: node {} does not serve", machine.id));
    }
    let nodes: Vec<&Node> = machines.iter().filter_map(|machine| machine.node().map(|node| &**node)).collect();
    let Some(controller) = nodes.iter().find(|node| node.kraft.is_active_here()) else {
        return Some("R15: there is no active controller".to_owned());
    };
    let (image, end) = (controller.cluster.image(), controller.kraft.status().report().log_end);
    for node in &nodes {
        if node.cluster.published_offset() + 1 != end {
            return Some(format!("R15: node {} does not reach the metadata offset {end}", node.id));
        }
        if node.broker.is_some() && !image.is_active(node.id) {
            return Some(format!("R15: broker {} is not active", node.id));
        }
    }
    unsettled_partition(&nodes, &image, are_logs_compared)
}

fn unsettled_partition(nodes: &[&Node], image: &ClusterImage, are_logs_compared: bool) -> Option<String> {
    for topic in image.topics() {
        for (&number, partition) in topic.partitions.iter() {
            if !partition.has_leader() || partition.isr.len() != partition.replicas.len() {
                return Some(format!("P11: {}-{number} stays {partition:?}", topic.name));
            }
            let replica =
                |id: NodeId| nodes[id as usize - 1].broker().partitions.topic_by_id(topic.id)?.partition(number);
            let committed = replica(partition.leader).map(|it| it.high_watermark());
            let ends: Vec<_> = partition.replicas.iter().map(|&id| replica(id).map(|it| it.log_end())).collect();
            if are_logs_compared && ends.iter().any(|end| end.is_none() || *end != committed) {
                return Some(format!("P11: the logs of {}-{number} end at {ends:?}, not at {committed:?}", topic.name));
            }
            let starts: BTreeSet<_> =
                partition.replicas.iter().map(|&id| replica(id).map(|it| it.log_start())).collect();
            if are_logs_compared && starts.len() > 1 {
                return Some(format!("P14: the logs of {}-{number} start at {starts:?}", topic.name));
            }
        }
    }
    None
}
