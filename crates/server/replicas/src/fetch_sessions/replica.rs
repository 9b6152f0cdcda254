//! A follower's fetch session on the leader (KIP-227). It belongs to the connection, so consumers cannot evict it.
//!
//! Only active slots are read: those that the request names, that an append has marked, or that still have something to
//! send. A moved high watermark goes out with the next response and causes one of its own only if
//! consumers may read from followers.

use std::collections::VecDeque;
use std::sync::Arc;

use foldhash::HashMap;
use tiering::wal::Referral;
use types::{NO_OFFSET, Offset};

use super::{PartitionRef, Wanted};
use crate::partition::{ChangedSlots, Partition, ReadError, Subscription};

/// About what one partition of a session takes in memory.
const SLOT_BYTES: usize = 400;

/// One partition of a session.
#[derive(Debug)]
pub struct Slot {
    pub number: u64,
    pub key: PartitionRef,
    pub wanted: Wanted,
    pub subscription: Option<Subscription>,
    /// The result of checking the follower's position, once for each request: is it in the ISR?
    pub checked: Option<Result<bool, ReadError>>,
    /// The high watermark and the log start offset of the last response.
    pub sent: (Offset, Offset),
    pub is_active: bool,
    /// What the last read of a diskless partition adds to the response.
    pub referral: Option<Referral>,
}

/// A follower's fetch session.
#[derive(Debug, Default)]
pub struct ReplicaSession {
    /// 0 if the follower asked for no session.
    pub id: i32,
    pub next_epoch: i32,
    /// The bytes that the follower offers to download from the bucket in this request.
    pub download_bytes: Option<u32>,
    /// The follower makes its log start offsets equal to the leader's. Apache Kafka applies retention by itself.
    pub matches_log_starts: bool,
    pub changed: Arc<ChangedSlots>,
    numbers: HashMap<PartitionRef, u64>,
    slots: HashMap<u64, Slot>,
    /// The active slots, in the order in which they are read.
    active: VecDeque<u64>,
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

    pub fn memory(&self) -> usize {
        self.len() * SLOT_BYTES
    }

    /// Applies the partitions of a request. Returns the forgotten ones for which this broker had reported no error.
    pub fn update(
        &mut self,
        named: impl Iterator<Item = (PartitionRef, Wanted)>,
        forgotten: impl Iterator<Item = PartitionRef>,
    ) -> Vec<Arc<Partition>> {
        let removed = forgotten.filter_map(|key| self.slots.remove(&self.numbers.remove(&key)?));
        let withdrawn = removed.filter_map(|slot| slot.subscription.map(|it| it.partition.clone())).collect();
        for (key, wanted) in named {
            self.next_number += 1;
            let number = *self.numbers.entry(key.clone()).or_insert(self.next_number);
            let (subscription, checked, sent) = (None, None, (NO_OFFSET, NO_OFFSET));
            let new = || Slot {
                number,
                key,
                wanted: wanted.clone(),
                subscription,
                checked,
                sent,
                is_active: false,
                referral: None,
            };
            let slot = self.slots.entry(number).or_insert_with(new);
            // A follower drops the responses that arrive while it changes to a new leader epoch.
            if slot.wanted.current_leader_epoch != wanted.current_leader_epoch {
                slot.sent = sent;
            }
            slot.wanted = wanted;
            self.activate(number);
        }
        self.slots.shrink_to(2 * self.slots.len());
        self.numbers.shrink_to(2 * self.numbers.len());
        self.take_changes();
        self.active.retain(|number| self.slots.contains_key(number));
        self.each_active(|slot| slot.checked = None);
        withdrawn
    }

    /// Activates the slots whose partitions have changed since the last call.
    pub fn take_changes(&mut self) {
        for number in self.changed.take() {
            self.activate(number);
            // The change may be that of the ISR, so the slot stays active until the next request has checked it.
            if let Some(Slot { checked: Some(Ok(is_in_sync)), .. }) = self.slots.get_mut(&number) {
                *is_in_sync = false;
            }
        }
    }

    fn activate(&mut self, number: u64) {
        if let Some(slot) = self.slots.get_mut(&number).filter(|slot| !slot.is_active) {
            slot.is_active = true;
            self.active.push_back(number);
        }
    }

    /// Visits the active slots in their order.
    pub fn each_active(&mut self, mut visit: impl FnMut(&mut Slot)) {
        for number in &self.active {
            self.slots.get_mut(number).map(&mut visit);
        }
    }

    /// Follows a response, which has made the settled slots and those with records inactive. The latter return behind
    /// the others, so that no partition starves when the responses are full.
    pub fn responded(&mut self, sent_records: Vec<u64>) {
        self.active.retain(|number| self.slots.get(number).is_some_and(|slot| slot.is_active));
        sent_records.into_iter().for_each(|number| self.activate(number));
    }
}
