//! Leadership goes to replicas that their followers can reach.
//!
//! The failure detector reports which brokers cannot connect to which. An election takes a replica that a member of the
//! ISR cannot reach only if there is no other clean choice, and a leader that too few followers reach hands over to
//! another member of the ISR. If enough followers remain, or no member would do better, those that cannot reach the
//! leader leave the ISR instead. No broker is fenced, so a wrong report costs only an election or an ISR change.

use std::collections::BTreeMap;
use std::sync::Arc;

use types::NodeId;

use super::draft::Draft;
use super::soft::Soft;
use crate::image::PartitionRegistration;

/// The pairs of brokers of which the first gets no response at the advertised address of the second. The value says
/// whether that has lasted long enough to replace a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokenLinks(pub Arc<BTreeMap<(NodeId, NodeId), bool>>);

impl BrokenLinks {
    /// The followers that some member of the ISR cannot reach, and so could not fetch from if they became the leader.
    pub(super) fn unreachable_followers(&self, partition: &PartitionRegistration) -> Vec<NodeId> {
        let is_unreachable = |to: NodeId| partition.isr.iter().any(|&from| self.0.contains_key(&(from, to)));
        partition.replicas.iter().copied().filter(|&id| id != partition.leader && is_unreachable(id)).collect()
    }

    /// Whether the follower has been unable to reach the leader for long enough to act on it.
    fn has_lost_leader(&self, follower: NodeId, partition: &PartitionRegistration) -> bool {
        self.0.get(&(follower, partition.leader)) == Some(&true)
    }

    /// The size of the ISR that this replica could keep as the leader.
    fn isr_under(&self, leader: NodeId, partition: &PartitionRegistration) -> usize {
        partition.isr.iter().filter(|&&from| !self.0.contains_key(&(from, leader))).count()
    }
}

/// Stores the reported `links`, and acts on each partition whose ISR has a member that has lost its leader. It
/// replaces a leader that would be left alone or below `min.insync.replicas`, or else shrinks the ISR.
/// `draft` collects the records. It has its own copy of the links, and `soft`, the in-memory state, keeps them for
/// later decisions.
pub(super) fn update(draft: &mut Draft<'_>, soft: &mut Soft, links: BrokenLinks) {
    soft.hints.broken_links = links.clone();
    draft.broken_links = links.clone();

    let has_cut_off_member =
        |partition: &PartitionRegistration| partition.isr.iter().any(|&id| links.has_lost_leader(id, partition));
    for (topic_id, number) in draft.partitions_where(has_cut_off_member) {
        let Some(topic) = draft.image().topic_by_id(topic_id).cloned() else { continue };
        let Some(partition) = topic.partitions.get(&number) else { continue };
        // If the leader's disk hangs, its silence comes from threads that wait for the disk. Unless another broker's
        // disk is known to work, a successor could do the same, so nothing changes.
        if draft.fitness.shares_hang(draft.image(), partition.leader) {
            continue;
        }

        // Building the record holds an election, which takes the members in `unreachable` last. These are the ones
        // that, as the leader, would keep an ISR below `min.insync.replicas` or be alone in it, hence at least 2. If
        // the leader is among them, another member replaces it.
        let required = draft.min_in_sync_replicas(&topic, partition).max(2);
        let mut change = draft.change(&topic, number, partition);
        change.unreachable = partition.isr.clone();
        change.unreachable.retain(|&id| links.isr_under(id, partition) < required);

        // The leader stays, so the followers that cannot reach it leave the ISR. Until such a follower has left, the
        // leader acknowledges nothing, not even with `acks=1`.
        let leader_keeps_enough = !change.unreachable.contains(&partition.leader);
        let no_member_keeps_enough = change.unreachable.len() == partition.isr.len();
        if leader_keeps_enough || no_member_keeps_enough {
            change.isr.retain(|&id| !links.has_lost_leader(id, partition));
        }

        // The record is `None`, and nothing is written, if neither the leader nor the ISR changes.
        let record = change.into_record();
        draft.push_partition_change(record);
    }
}
