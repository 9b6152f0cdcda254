//! A follower's fetch session on the leader (KIP-227). It belongs to the connection, so consumers cannot evict it.
//!
//! Only active slots are read: those that the request lists, that an append has marked, or that still have something to
//! send. A moved high watermark goes out with the next response, and causes one of its own only if consumers may read
//! from followers.

use std::sync::Arc;

use foldhash::HashMap;
use tiering::wal::Referral;
use types::{NO_OFFSET, Offset};

use super::{PartitionRef, Wanted};
use crate::partition::{ChangedSlots, Partition, ReadError, Subscription};

/// About what one partition of a session takes in memory.
const SLOT_BYTES: usize = 400;

const NOTHING_SENT: SentOffsets = SentOffsets { high_watermark: NO_OFFSET, log_start: NO_OFFSET };

/// The offsets of a partition in the last response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentOffsets {
    pub high_watermark: Offset,
    pub log_start: Offset,
}

/// One partition of a session.
#[derive(Debug)]
pub struct Slot {
    /// Identifies the slot in `ChangedSlots`.
    pub number: u64,
    pub key: PartitionRef,
    /// The follower's fetch parameters, such as its fetch offset.
    pub wanted: Wanted,
    /// Holds the partition, and has its changes mark this slot in `ChangedSlots`.
    pub subscription: Option<Subscription>,
    /// `None` until the current request has checked the follower's fetch offset. `Ok` says whether the follower is in
    /// the ISR.
    pub checked: Option<Result<bool, ReadError>>,
    pub sent: SentOffsets,
    /// What the last read of a diskless partition adds to the response.
    pub referral: Option<Referral>,
    is_active: bool,
}

impl Slot {
    /// `None` before the partition is looked up, and after an error.
    pub fn partition(&self) -> Option<&Partition> {
        self.subscription.as_ref().map(|subscription| &*subscription.partition)
    }

    /// Does the last read refer the follower to WAL objects?
    pub fn has_references(&self) -> bool {
        self.referral.as_ref().is_some_and(|referral| !referral.references.is_empty())
    }

    fn activate(&mut self, active: &mut Vec<u64>) {
        if !self.is_active {
            self.is_active = true;
            active.push(self.number);
        }
    }
}

/// When a slot is read after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRead {
    /// By the next request, in its present order.
    InOrder,
    /// By the next request, behind the others. It has sent records, and no partition may starve when responses are
    /// full.
    Last,
    /// When its partition changes, or a request lists it.
    AfterChange,
}

/// A follower's fetch session.
#[derive(Debug, Default)]
pub struct ReplicaSession {
    /// 0 if the follower asked for no session.
    pub id: i32,
    pub next_epoch: i32,
    /// The follower makes its log start offsets equal to the leader's. Apache Kafka applies retention by itself.
    pub matches_log_starts: bool,
    /// The numbers of the slots whose partitions have changed, for example by an append.
    pub changed: Arc<ChangedSlots>,
    numbers: HashMap<PartitionRef, u64>,
    slots: HashMap<u64, Slot>,
    /// The active slots, in the order in which they are read.
    active: Vec<u64>,
    /// Empty between calls. It is kept so that a request does not allocate it.
    buffer: Vec<u64>,
    next_number: u64,
}

impl ReplicaSession {
    pub fn with_id(id: i32) -> ReplicaSession {
        ReplicaSession { id, ..ReplicaSession::default() }
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub fn active_len(&self) -> usize {
        self.active.len()
    }

    pub fn memory(&self) -> usize {
        self.len() * SLOT_BYTES
    }

    /// Removes partitions. Returns those for which this broker had reported no error, and from which the follower has
    /// therefore withdrawn by its own decision.
    pub fn forget(&mut self, keys: impl Iterator<Item = PartitionRef>) -> Vec<Arc<Partition>> {
        let before = self.len();
        let mut withdrawn = Vec::new();
        for key in keys {
            let slot = self.numbers.remove(&key).and_then(|number| self.slots.remove(&number));
            if let Some(subscription) = slot.and_then(|slot| slot.subscription) {
                withdrawn.push(subscription.partition.clone());
            }
        }

        if self.len() < before {
            // `memory` counts only the slots, so the capacity must follow their number.
            let capacity = 2 * self.len();
            self.active.retain(|number| self.slots.contains_key(number));
            self.slots.shrink_to(capacity);
            self.numbers.shrink_to(capacity);
        }
        withdrawn
    }

    /// Adds a partition that a request lists, or updates the follower's position in it. Either way the slot becomes
    /// active, so that this request reads it.
    pub fn set(&mut self, key: PartitionRef, wanted: Wanted) {
        // A slot's number identifies it in `changed`, where appends mark it. A known partition keeps its number, and
        // the new one stays unused.
        self.next_number += 1;
        let number = *self.numbers.entry(key.clone()).or_insert(self.next_number);
        let slot = self.slots.entry(number).or_insert_with(|| Slot {
            number,
            key,
            wanted: wanted.clone(),
            subscription: None,
            checked: None,
            sent: NOTHING_SENT,
            referral: None,
            is_active: false,
        });

        // A follower drops the responses that arrive while it changes to a new leader epoch.
        // So the offsets are sent again.
        if slot.wanted.current_leader_epoch != wanted.current_leader_epoch {
            slot.sent = NOTHING_SENT;
        }
        slot.wanted = wanted;
        slot.activate(&mut self.active);
    }

    /// Call it after a request's calls of `forget` and `set`. The request must then check each active slot again.
    pub fn begin_request(&mut self) {
        self.take_changes();
        self.each_active(|slot, _| slot.checked = None);
    }

    /// Activates the slots whose partitions have changed since the last call.
    pub fn take_changes(&mut self) {
        self.changed.take(&mut self.buffer);
        for number in self.buffer.drain(..) {
            let Some(slot) = self.slots.get_mut(&number) else { continue };
            slot.activate(&mut self.active);
            // The change may be that of the ISR, so the slot stays active until the next request has checked it.
            if let Some(Ok(is_in_isr)) = &mut slot.checked {
                *is_in_isr = false;
            }
        }
    }

    /// True if no partition has changed since [`ReplicaSession::take_changes`], and all active slots pass `test`.
    pub fn is_unchanged_and_all(&self, test: impl Fn(&Slot) -> bool) -> bool {
        self.changed.is_empty() && self.active.iter().filter_map(|number| self.slots.get(number)).all(test)
    }

    /// Visits the active slots in their order. A slot subscribes to its partition with the second argument.
    pub fn each_active(&mut self, mut visit: impl FnMut(&mut Slot, &Arc<ChangedSlots>)) {
        for number in &self.active {
            if let Some(slot) = self.slots.get_mut(number) {
                visit(slot, &self.changed);
            }
        }
    }

    /// Visits the active slots in their order for the response, and arranges them for the next request.
    pub fn finish_request(&mut self, mut respond: impl FnMut(&mut Slot) -> NextRead) {
        // `buffer` collects the slots that move to the end.
        self.active.retain(|number| {
            let Some(slot) = self.slots.get_mut(number) else { return false };
            let next_read = respond(slot);
            match next_read {
                NextRead::InOrder => {}
                NextRead::Last => self.buffer.push(*number),
                NextRead::AfterChange => slot.is_active = false,
            }
            next_read == NextRead::InOrder
        });
        self.active.append(&mut self.buffer);
    }
}

#[cfg(test)]
mod tests {
    use types::Uuid;

    use super::*;
    use crate::fetch_sessions::TopicRef;

    fn key(number: i32) -> PartitionRef {
        (TopicRef::Id(Uuid::from_bytes([1; 16])), number)
    }

    fn active(session: &mut ReplicaSession) -> Vec<i32> {
        let mut numbers = Vec::new();
        session.each_active(|slot, _| numbers.push(slot.key.1));
        assert_eq!(numbers.len(), session.active_len());
        numbers
    }

    #[test]
    fn slot_with_records_is_read_last_and_a_caught_up_one_only_when_listed() {
        let wanted = Wanted::of(&Default::default());
        let mut session = ReplicaSession::default();
        for number in [0, 1, 2, 3, 1] {
            session.set(key(number), wanted.clone());
        }
        assert_eq!(active(&mut session), [0, 1, 2, 3]);

        let next_reads = [NextRead::Last, NextRead::AfterChange, NextRead::InOrder, NextRead::InOrder];
        session.finish_request(|slot| next_reads[slot.key.1 as usize]);
        assert_eq!(active(&mut session), [2, 3, 0]);

        session.forget([key(3)].into_iter());
        session.set(key(1), wanted.clone());
        session.set(key(0), wanted);
        assert_eq!(active(&mut session), [2, 0, 1]);
    }
}
