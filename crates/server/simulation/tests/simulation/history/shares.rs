//! What the members of a share group observe: G6.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{LeaderEpoch, NodeId, Offset};

use super::{History, NamedPartition, violated};
use crate::clients::reader::{Found, What};
use crate::clients::sharer::{DELIVERY_LIMIT, LOCK};
use crate::script::COMPACTED;
use crate::shape::earliest_expiry;

/// One delivery of one record.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    pub(crate) who: String,
    pub(crate) offset: Offset,
    /// `None` for an offset that compaction has removed from its batch.
    pub(crate) value: Option<String>,
    pub(crate) count: i16,
    /// When the fetch was sent, and when its response arrived.
    pub(crate) sent: Duration,
    pub(crate) received: Duration,
    /// `None` if the leader changed in between.
    pub(crate) leader: Option<(NodeId, LeaderEpoch)>,
}

#[derive(Debug, Default)]
pub(super) struct SharedRecord {
    deliveries: Vec<Delivery>,
    may_be_accepted: bool,
    /// When an acceptance or a rejection was first confirmed.
    finished: Option<Duration>,
}

pub(super) type SharedRecords = BTreeMap<(NamedPartition, Offset), SharedRecord>;

impl History {
    pub(crate) fn leader_of(&self, place: &NamedPartition) -> Option<(NodeId, LeaderEpoch)> {
        self.leaders.get(place).copied()
    }

    fn shared_record(&mut self, place: &NamedPartition, offset: Offset) -> &mut SharedRecord {
        self.shared.entry((place.clone(), offset)).or_default()
    }

    pub(crate) fn delivered(&mut self, place: &NamedPartition, delivery: &Delivery) {
        delivery.value.iter().for_each(|value| self.must_be_committed(value));
        let record = self.shared_record(place, delivery.offset);
        if !(1..=DELIVERY_LIMIT).contains(&delivery.count) {
            violated(format!("G6: {delivery:?} of {place:?} exceeds the delivery limit"));
        }
        if record.finished.is_some_and(|at| at < delivery.sent) {
            violated(format!("G6: {delivery:?} of {place:?} follows a confirmed acknowledgement: {record:?}"));
        }
        let has_moved = record.deliveries.last().is_some_and(|it| it.leader != delivery.leader);
        record.deliveries.push(delivery.clone());
        if has_moved {
            self.sometimes("a new leader delivered a record again");
        }
    }

    /// The member had its session, and had not acknowledged the record, until this time.
    pub(crate) fn held(&mut self, place: &NamedPartition, held: &Delivery, until: Duration) {
        let locked = held.sent..until.min(held.sent + earliest_expiry(LOCK));
        let mut others = self.shared_record(place, held.offset).deliveries.iter().filter(|it| it.who != held.who);
        let other =
            others.find(|it| it.leader == held.leader && it.count >= held.count && locked.contains(&it.received));
        if let (Some(other), Some(_)) = (other, held.leader) {
            violated(format!("G6: two members have locked a record of {place:?}: {held:?} and {other:?}"));
        }
    }

    /// A member has accepted or rejected a record, and the broker has confirmed that or may have applied it.
    pub(crate) fn finished(&mut self, place: &NamedPartition, offset: Offset, accepts: bool, is_confirmed: bool) {
        let now = self.now();
        let record = self.shared_record(place, offset);
        record.may_be_accepted |= accepts;
        record.finished = record.finished.or(is_confirmed.then_some(now));
    }

    /// The offsets of the records that no member has accepted. Replicas compact independently, so the group may have
    /// passed a superseded record under a leader that had removed it.
    pub(crate) fn unaccepted(&mut self, place: &NamedPartition, committed: &[Found]) -> Vec<Offset> {
        let deleted = self.deleted.get(place).copied().unwrap_or(0);
        let mut later_keys = BTreeSet::new();
        let offsets = committed.iter().rev().filter_map(|it| match &it.what {
            What::Record { key, .. } if place.0 != COMPACTED || later_keys.insert(key) => Some(it.offset),
            What::Record { .. } | What::End { .. } => None,
        });
        offsets.filter(|&offset| offset >= deleted && !self.shared_record(place, offset).may_be_accepted).collect()
    }
}
