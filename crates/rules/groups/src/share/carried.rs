//! Start offsets that a restore or a mirror carries into this cluster.
//!
//! The group first records them with the partitions that it is initializing, so it retries until the share coordinators
//! have them. A backup consists of such records. The offsets stay afterwards, so that a mirror can tell its own copy
//! from a position that a consumer or an operator has changed.
//!
//! A *mirror* copies topics and groups from another cluster. A *draft* is a working copy of the group.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use state_machine::Ticket;
use types::{ErrorCode, NO_OFFSET, Offset, Str, Uuid};

use super::context::INITIAL_EPOCH;
use super::group::{ShareGroup, StateTopics};
use super::record::{Entry, ShareRecord};
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;
use crate::{GroupCoordinator, GroupRecord};

/// The encoded size of a topic without its partitions, and of a partition.
const TOPIC_BYTES: usize = 28;
const PARTITION_BYTES: usize = 12;
/// The stored form of offset 0 after a reset.
const RESET: Offset = -2;

/// The carried start offsets of a share group, by topic id.
pub type CarriedOffsets = BTreeMap<Uuid, CarriedTopic>;

/// The carried start offsets in one topic.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CarriedTopic {
    /// Changes when the topic joins a mirror again. The offsets of another generation are then dropped.
    pub generation: i64,
    /// By partition. After an operator's reset, the offset is stored as -2 minus its value.
    pub offsets: BTreeMap<i32, Offset>,
}

/// The carried offset, whether or not it is marked as reset.
fn unmarked(stored: Offset) -> Offset {
    if stored < NO_OFFSET { RESET - stored } else { stored }
}

impl StateTopics {
    /// Stores the offsets, and marks their partitions as initializing, also those that were initialized before.
    fn carry(&mut self, topics: &CarriedOffsets, name_of: impl Fn(Uuid) -> Str) {
        for (&id, topic) in topics.iter().filter(|(_, topic)| !topic.offsets.is_empty()) {
            let stored = self.carried.entry(id).or_default();
            if stored.generation != topic.generation {
                stored.generation = topic.generation;
                stored.offsets.clear();
            }
            stored.offsets.extend(&topic.offsets);
            self.names.entry(id).or_insert_with(|| name_of(id));
            self.initializing.entry(id).or_default().extend(topic.offsets.keys());
            if let Some(numbers) = self.initialized.get_mut(&id) {
                numbers.retain(|number| !topic.offsets.contains_key(number));
            }
        }
        self.initialized.retain(|_, numbers| !numbers.is_empty());
    }

    /// The start offset for a partition without state. In a carried topic, the group may have had a position that did
    /// not arrive, so `share.auto.offset.reset=latest` could skip records.
    /// So a partition of such a topic starts at 0 unless it has a carried offset. In other topics the result is
    /// `NO_OFFSET`, which leaves the choice to that setting.
    pub(super) fn first_offset(&self, id: Uuid, partition: i32) -> Offset {
        self.carried.get(&id).map_or(NO_OFFSET, |topic| topic.offsets.get(&partition).copied().map_or(0, unmarked))
    }

    /// Records an operator's reset in a carried topic, which a mirror must not undo.
    /// Only the mark is added: the stored value stays the carried offset, or 0 if there was none.
    pub(super) fn mark_reset(&mut self, id: Uuid, partition: i32) {
        if let Some(topic) = self.carried.get_mut(&id) {
            let stored = topic.offsets.entry(partition).or_default();
            *stored = RESET - unmarked(*stored).max(0);
        }
    }

    /// The partitions of carried topics that the share coordinators do not have yet.
    pub(super) fn arriving(&self) -> impl Iterator<Item = (Uuid, i32)> {
        let topics = self.initializing.iter().filter(|(id, _)| self.carried.contains_key(*id));
        topics.flat_map(|(&id, numbers)| numbers.iter().map(move |&number| (id, number)))
    }
}

impl ShareGroup {
    /// The start offset that was last carried here in this generation.
    pub fn carried_offset(&self, id: Uuid, partition: i32, generation: i64) -> Option<Offset> {
        self.stored_offset(id, partition, generation).map(unmarked)
    }

    /// Has an operator set the start offset since it was carried here?
    pub fn was_reset(&self, id: Uuid, partition: i32, generation: i64) -> bool {
        self.stored_offset(id, partition, generation).is_some_and(|offset| offset <= RESET)
    }

    fn stored_offset(&self, id: Uuid, partition: i32, generation: i64) -> Option<Offset> {
        self.topics.carried.get(&id).filter(|topic| topic.generation == generation)?.offsets.get(&partition).copied()
    }

    /// The start offsets that are not at the share coordinators yet.
    pub fn arriving_offsets(&self) -> BTreeMap<(Uuid, i32), Offset> {
        self.topics.arriving().map(|(id, number)| ((id, number), self.topics.first_offset(id, number))).collect()
    }

    /// The records that create this group in another cluster, without members and with these start offsets.
    pub fn backup_records(&self, group_id: &Str, offsets: &BTreeMap<(Uuid, i32), Offset>) -> [GroupRecord; 2] {
        let mut carried = CarriedOffsets::new();
        for (&(id, number), &offset) in offsets {
            // A generation of -1 means that the offsets belong to no mirror.
            let topic = carried.entry(id).or_insert_with(|| CarriedTopic { generation: -1, ..Default::default() });
            topic.offsets.insert(number, offset);
        }
        let mut topics = StateTopics::default();
        topics.carry(&carried, |id| self.topics.names.get(&id).cloned().unwrap_or_default());
        // The hash of the subscribed topics is 0, because the group has no members.
        [Entry::Group(Some((INITIAL_EPOCH, 0))), Entry::Topics(Some(Arc::new(topics)))]
            .map(|entry| GroupRecord::Share(ShareRecord { group: group_id.clone(), entry }))
    }
}

impl ShareRecord {
    /// The group that it belongs to.
    pub fn group_id(&self) -> &Str {
        &self.group
    }

    /// Lowers the start offsets of a backup to the ends of the restored partitions. Those without an end are removed.
    pub fn limit_offsets(&mut self, end_of: impl Fn(Uuid, i32) -> Option<Offset>) {
        let Entry::Topics(Some(old)) = &mut self.entry else { return };
        let mut carried = old.carried.clone();
        for (&id, topic) in &mut carried {
            let limited =
                topic.offsets.iter().filter_map(|(&number, &offset)| Some((number, offset.min(end_of(id, number)?))));
            topic.offsets = limited.collect();
        }
        // Rebuilding the state also drops the removed partitions from those that are initializing.
        let mut new = StateTopics::default();
        new.carry(&carried, |id| old.names.get(&id).cloned().unwrap_or_default());
        *old = Arc::new(new);
    }

    /// The number of start offsets in a backup's record.
    pub fn offset_count(&self) -> usize {
        match &self.entry {
            Entry::Topics(Some(topics)) => topics.arriving().count(),
            _ => 0,
        }
    }
}

impl GroupCoordinator {
    /// All share groups.
    pub fn share_groups(&self) -> impl Iterator<Item = (&Str, &ShareGroup)> {
        self.shares.iter()
    }
}

impl DecisionContext<'_> {
    /// Sets the start offsets of a group without members, and creates the group if it does not exist. `ticket`
    /// identifies the request, whose response follows when the share coordinators have the offsets.
    pub(super) fn carry_share_offsets(
        &mut self,
        ticket: Ticket,
        group_id: &Str,
        topics: &CarriedOffsets,
    ) -> Result<(), Refusal> {
        let mut draft = self.open_share(group_id)?;
        // This fails if the group has members, or if another change of its share state is running.
        self.check_idle(&draft)?;
        // A topic's old state is still being deleted, so the caller gets a retriable error.
        if topics.keys().any(|id| draft.group.topics.deleting.contains(id)) {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }
        // The group epoch is also the state epoch, so raising it fences the partition leaders that have the old state.
        // `soft` is the coordinator's in-memory state, and its `topics` are the cluster's topics. The new epoch is
        // stored with a hash of the subscribed ones.
        draft.bump_epoch(&self.soft.topics);
        draft.change_topics(|state| state.carry(topics, |id| self.soft.topics.name(id).unwrap_or_default()));
        let offsets = draft.group.arriving_offsets();
        // This commits the draft, and has the offsets sent to the share coordinators. `ticket` gets the result.
        self.order_initialization(draft, offsets, Some(ticket))
    }
}

pub(super) fn encoded_bytes(topics: &CarriedOffsets) -> usize {
    topics.values().map(|topic| TOPIC_BYTES + PARTITION_BYTES * topic.offsets.len()).sum()
}

/// For each topic: its id, the generation, the number of partitions, and each partition's number and offset.
pub(super) fn encode(topics: &CarriedOffsets) -> Bytes {
    let mut bytes = Vec::with_capacity(encoded_bytes(topics));
    for (id, topic) in topics {
        bytes.put_slice(&id.to_bytes());
        bytes.put_i64(topic.generation);
        bytes.put_u32(topic.offsets.len() as u32);
        for (&number, &offset) in &topic.offsets {
            bytes.put_i32(number);
            bytes.put_i64(offset);
        }
    }
    bytes.into()
}

/// Returns `None` for a truncated field.
pub(super) fn decode(mut bytes: &[u8]) -> Option<CarriedOffsets> {
    let mut topics = CarriedOffsets::new();
    while !bytes.is_empty() {
        let id = Uuid::from_bytes(bytes.try_get_u128().ok()?.to_be_bytes());
        let mut topic = CarriedTopic { generation: bytes.try_get_i64().ok()?, offsets: BTreeMap::new() };
        for _ in 0..bytes.try_get_u32().ok()? {
            topic.offsets.insert(bytes.try_get_i32().ok()?, bytes.try_get_i64().ok()?);
        }
        topics.insert(id, topic);
    }
    Some(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_is_decoded_and_limited_to_the_restored_partitions() {
        let [kept, deleted] = [1, 2].map(|byte| Uuid::from_bytes([byte; 16]));
        let offsets = BTreeMap::from([((kept, 0), 5), ((kept, 1), 50), ((deleted, 0), 7)]);
        let mut restored = ShareGroup::default();
        for record in ShareGroup::default().backup_records(&"workers".into(), &offsets) {
            let (key, value) = record.to_bytes().unwrap().unwrap();
            let decoded = GroupRecord::from_bytes(key, value, None).unwrap();
            assert_eq!(decoded, record);
            let GroupRecord::Share(mut decoded) = decoded else { panic!("{decoded:?}") };
            decoded.limit_offsets(|id, _| (id == kept).then_some(10));
            decoded.apply_to(&mut restored);
        }
        assert_eq!(restored.arriving_offsets(), BTreeMap::from([((kept, 0), 5), ((kept, 1), 10)]));
        assert_eq!(restored.topics.first_offset(kept, 2), 0, "a partition that the backup lacks");
        assert_eq!(restored.topics.first_offset(deleted, 0), NO_OFFSET);
        let encoded = encode(&restored.topics.carried);
        assert!((1..encoded.len()).all(|length| decode(&encoded[..length]).is_none()));
    }
}
