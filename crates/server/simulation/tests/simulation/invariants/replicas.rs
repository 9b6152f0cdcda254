//! The invariants of the partitions' replicas.
//!
//! A record counts as committed here once a reader can get it: consumers, share groups, mirrors and ListOffsets all
//! stop at the log's high watermark. So P1, P2 and P5 also fail if a power cut removes a record that was visible.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use broker_state::node::Node;
use replica_manager::partition::{Durability, Partition};
use replication::Leader;
use types::{LeaderEpoch, NodeId, Offset, Uuid};

use super::committed::Committed;
use crate::history::{SharedHistory, violated};
use crate::machine::Machine;

/// A partition by topic id and number.
type Key = (Uuid, i32);

pub(super) struct Replicas {
    history: SharedHistory,
    is_synced: bool,
    committed: BTreeMap<Key, Committed>,
    leaders: BTreeMap<(Key, LeaderEpoch), NodeId>,
    /// The replicas of the running processes.
    seen: BTreeMap<NodeId, Vec<Seen>>,
    durability: BTreeMap<NodeId, Durability>,
    pub(super) corrupt: BTreeSet<NodeId>,
    pub(super) accepted_loss: BTreeSet<Uuid>,
}

/// What was last seen of a replica.
struct Seen {
    partition: Weak<Partition>,
    log_end: Offset,
    /// The end of what readers can get, and whether `acks=all` needed the leader's fsync then.
    visible: Option<(Offset, bool)>,
    /// Its batches before this offset were compared with the committed ones.
    compared: Offset,
    led: Option<Progress>,
}

/// The state of a leader. Its partition is checked again when this changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Progress {
    epoch: LeaderEpoch,
    partition_epoch: i32,
    high_watermark: Offset,
    /// The end of what no fault of the scripts may remove.
    committed: Offset,
    log_end: Offset,
    sum_of_followers: Offset,
    has_pending_change: bool,
    /// `acks=all` waits for its fsync.
    needs_fsync: bool,
}

fn key_of(partition: &Partition) -> Key {
    (partition.topic_id(), partition.number())
}

fn durability_of(node: &Node) -> Durability {
    Durability::named(node.settings.get_str("vltava.durability"))
}

impl Replicas {
    pub(super) fn new(history: SharedHistory, is_synced: bool) -> Replicas {
        Replicas {
            history,
            is_synced,
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            seen: BTreeMap::new(),
            durability: BTreeMap::new(),
            corrupt: BTreeSet::new(),
            accepted_loss: BTreeSet::new(),
        }
    }

    pub(super) fn forget(&mut self, id: NodeId) {
        self.seen.remove(&id);
        self.durability.remove(&id);
    }

    pub(super) fn forget_records(&mut self, topic: Uuid, from: Offset) {
        self.committed.entry((topic, 0)).or_default().truncate(from);
        for seen in self.seen.values_mut().flatten() {
            if seen.partition.upgrade().is_some_and(|it| key_of(&it) == (topic, 0)) {
                seen.compared = seen.compared.min(from);
            }
        }
    }

    pub(super) fn check(&mut self, machines: &[Machine], node: &Node, has_new_image: bool) {
        let mut replicas = self.seen.remove(&node.id).unwrap_or_default();
        if has_new_image {
            replicas = list_replicas(node, replicas);
        }
        let durability = *self.durability.entry(node.id).or_insert_with(|| durability_of(node));
        for seen in &mut replicas {
            let Some(partition) = seen.partition.upgrade() else { continue };
            if self.accepted_loss.contains(&partition.topic_id()) {
                continue;
            }
            let (id, log_end) = (node.id, partition.log_end());
            // A replica outside the ISR fetches a compacted log again if it has missed a tombstone.
            if log_end < seen.compared
                && log_end == partition.log_start()
                && partition.log().options().compact
                && !partition.is_in_isr()
            {
                seen.compared = 0;
            }
            // A follower that fails while it skips the remote records is empty. Its leader has those only in the store.
            if log_end < seen.compared && log_end == partition.log_start() && partition.log().is_tiered() {
                let mut all = machines.iter().filter_map(Machine::node).flat_map(|node| node.all_partitions());
                if all.any(|it| key_of(&it) == key_of(&partition) && it.local_start() > seen.compared) {
                    seen.compared = 0;
                }
            }
            if log_end < seen.compared {
                violated(format!("P5: broker {id} truncated {partition} to {log_end}, below {}", seen.compared));
            }
            if std::mem::replace(&mut seen.log_end, log_end) > log_end {
                self.history.lock().sometimes("a follower truncated its log");
            }
            let progress = partition.as_leader(|leader| progress(&partition, leader, log_end, durability));
            check_visible(id, &partition, seen, progress.is_some_and(|it| it.needs_fsync));
            let before = std::mem::replace(&mut seen.led, progress);
            let Some(progress) = progress.filter(|&progress| Some(progress) != before) else { continue };
            let leader = partition.as_leader(Leader::clone).expect("it leads");
            self.check_leader(&partition, &leader, before, progress);
            self.compare(id, seen, progress.committed, progress.epoch);
            self.check_followers(machines, &partition, &leader, progress);
        }
        self.seen.insert(node.id, replicas);
    }

    fn check_leader(&mut self, partition: &Partition, leader: &Leader, before: Option<Progress>, now: Progress) {
        let (id, epoch, key) = (leader.view().node, now.epoch, key_of(partition));
        match self.leaders.insert((key, epoch), id) {
            Some(other) if other != id => violated(format!("P8: {other} and {id} lead {partition} in epoch {epoch}")),
            Some(_) => {}
            None => self.history.lock().leads((partition.topic_name().to_owned(), partition.number()), id, epoch),
        }
        let committed = self.committed.entry(key).or_default();
        if epoch >= committed.epoch && now.log_end < committed.end {
            violated(format!(
                "P1: broker {id} leads {partition} in epoch {epoch} with a log that ends at {}, but {} is committed",
                now.log_end, committed.end
            ));
        }
        if before.is_some_and(|before| before.epoch == epoch && before.high_watermark > now.high_watermark) {
            violated(format!("P3: the high watermark of {partition} went back to {}", now.high_watermark));
        }
        if now.log_end > partition.start_of_own_records(epoch, leader.start())
            && partition.log().latest_epoch() != Some(epoch)
        {
            violated(format!("P8: broker {id} leads {partition} in epoch {epoch} and appended a batch of another"));
        }
    }

    fn compare(&mut self, id: NodeId, seen: &mut Seen, end: Offset, epoch: LeaderEpoch) {
        let Some(partition) = seen.partition.upgrade().filter(|_| end > seen.compared && !self.corrupt.contains(&id))
        else {
            return;
        };
        let committed = self.committed.entry(key_of(&partition)).or_default();
        committed.may_have_flipped_epoch |= !self.corrupt.is_empty();
        let gaps = committed.compare(partition.log(), seen.compared..end, epoch);
        if let Err(error) =
            gaps.and_then(|gaps| gaps.into_iter().try_for_each(|gap| committed.check_gap(&partition, gap)))
        {
            violated(format!("P2: in {partition} on broker {id}, {error}"));
        }
        seen.compared = end;
    }

    /// Checks the followers that are the processes which the leader takes them for, and that follow its epoch.
    fn check_followers(&mut self, machines: &[Machine], partition: &Partition, leader: &Leader, now: Progress) {
        for follower in leader.followers() {
            let id = follower.node;
            let node = machines[id as usize - 1].node().filter(|it| it.cluster.broker_epoch() == follower.broker_epoch);
            let topic = node.and_then(|node| node.broker().partitions.topic_by_id(partition.topic_id()));
            let replica = topic.and_then(|topic| topic.partition(partition.number()));
            let Some(replica) = replica.filter(|it| follower.log_end >= 0 && it.leader_epoch() == now.epoch) else {
                continue;
            };
            // The controller may have removed a restarted follower in a change that the leader has not seen yet.
            let registered =
                node.and_then(|it| it.cluster.image().partition(partition.topic_name(), partition.number()).cloned());
            if registered.is_none_or(|it| it.partition_epoch > now.partition_epoch) {
                continue;
            }
            let is_proposed = leader.pending_change().is_some_and(|it| it.isr.iter().any(|member| member.0 == id));
            let (is_member, end) = (is_proposed || leader.in_sync().contains(&id), replica.log_end());
            if is_member && end < now.committed {
                violated(format!("P1: broker {id} can be elected for {partition} with {end} of {}", now.committed));
            }
            // A replica that a reassignment removed and added again starts empty.
            let acknowledged = follower.log_end.min(end);
            if self.is_synced && is_member && replica.log().synced_offset() < acknowledged {
                violated(format!("D2: broker {id} acknowledged {partition} up to {acknowledged} without an fsync"));
            }
            let Some(mut replicas) = self.seen.remove(&id) else { continue };
            if let Some(seen) = replicas.iter_mut().find(|seen| seen.partition.as_ptr() == Arc::as_ptr(&replica)) {
                self.compare(id, seen, acknowledged.min(now.committed), now.epoch);
            }
            self.seen.insert(id, replicas);
        }
    }
}

fn progress(partition: &Partition, leader: &Leader, log_end: Offset, durability: Durability) -> Progress {
    // As in Kafka, a sole replica then shows and acknowledges records that are only in its memory.
    let is_in_memory = durability == Durability::Kafka && leader.view().replicas.len() == 1;
    let on_disk = if is_in_memory { partition.log().synced_offset() } else { Offset::MAX };
    Progress {
        epoch: leader.epoch(),
        partition_epoch: leader.view().partition_epoch,
        high_watermark: leader.high_watermark(),
        // An empty log's own high watermark is its start offset, which the followers may not have reached.
        committed: partition.high_watermark().min(leader.high_watermark()).min(on_disk),
        log_end,
        sum_of_followers: leader.followers().iter().map(|follower| follower.log_end).sum(),
        has_pending_change: leader.pending_change().is_some(),
        needs_fsync: match durability {
            Durability::ReplicatedOrSynced => leader.in_sync().len() == 1,
            Durability::Synced => true,
            Durability::Kafka => false,
        },
    }
}

/// Checks D13. Records that became visible on two brokers stay so when the ISR shrinks, so only a rise counts.
fn check_visible(id: NodeId, partition: &Partition, seen: &mut Seen, needs_fsync: bool) {
    let visible = partition.high_watermark();
    let Some((before, needed_fsync)) = seen.visible.replace((visible, needs_fsync)) else { return };
    if !needed_fsync || !needs_fsync || visible <= before {
        return;
    }
    let on_disk = partition.log().synced_offset();
    if visible > on_disk.max(partition.log_start()) {
        violated(format!("D13: broker {id} shows {partition} up to {visible}, and has fsynced it up to {on_disk}"));
    }
}

/// The replicas of a node after a new image, which must assign them to it.
fn list_replicas(node: &Node, mut before: Vec<Seen>) -> Vec<Seen> {
    let (id, image) = (node.id, node.cluster.image());
    let is_registered = image.broker(id).is_some_and(|broker| broker.incarnation_id == node.incarnation_id);
    let list = |partition: Arc<Partition>| {
        if partition.is_leader() && !is_registered {
            violated(format!("P7: broker {id} leads {partition} by the registration of an earlier process"));
        }
        if !image.partition(partition.topic_name(), partition.number()).is_some_and(|it| it.replicas.contains(&id)) {
            violated(format!("C5: broker {id} keeps {partition}, which is not assigned to it"));
        }
        let known = before.iter().position(|seen| seen.partition.as_ptr() == Arc::as_ptr(&partition));
        let new = || Seen { partition: Arc::downgrade(&partition), log_end: 0, visible: None, compared: 0, led: None };
        known.map_or_else(new, |index| before.swap_remove(index))
    };
    node.all_partitions().into_iter().map(list).collect()
}
