//! Pending acknowledgements, and their encoding in ShareFetch and ShareAcknowledge.

use std::collections::BTreeMap;

use types::{ErrorCode, Offset, TopicPartition, Uuid};
use wire::{share_acknowledge_request, share_fetch_request};

use super::record::Acquisition;
use super::{Member, PartitionId, Partitions};

/// The type of an acknowledgement. The discriminants are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// The first offset, the last offset and the acknowledgement type.
pub(super) type Range = (Offset, Offset, AcknowledgeType);

/// Ranges by partition and first offset. They do not overlap. A `PartitionId` is a topic id and a partition index.
#[derive(Debug, Default)]
pub(super) struct Acknowledgements(BTreeMap<PartitionId, (TopicPartition, BTreeMap<Offset, Range>)>);

/// Builds the `Topics` field for these partitions. The generated types of the two requests differ only in their module.
macro_rules! topics {
    ($request:ident, $acknowledgements:expr, $ids:expr) => {{
        let mut topics: BTreeMap<Uuid, Vec<$request::Partition>> = BTreeMap::new();
        for id in $ids {
            let mut partition = $request::Partition { partition_index: id.1, ..Default::default() };
            for (first_offset, last_offset, kind) in $acknowledgements.merged(id) {
                partition.acknowledgement_batches.push($request::AcknowledgementBatche {
                    first_offset,
                    last_offset,
                    acknowledge_types: vec![kind as i8],
                    ..Default::default()
                });
            }
            topics.entry(id.0).or_default().push(partition);
        }
        let topic = |(topic_id, partitions)| $request::Topic { topic_id, partitions, ..Default::default() };
        topics.into_iter().map(topic).collect()
    }};
}

impl Acknowledgements {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all partitions with acknowledgements are among `partitions`.
    pub(super) fn is_within(&self, partitions: &Partitions) -> bool {
        self.0.keys().all(|id| partitions.contains_key(id))
    }

    /// Adds a range for the partition of `acquisition`, which describes the fetch that delivered the records.
    pub(super) fn add(&mut self, acquisition: &Acquisition, range: Range) {
        self.0
            .entry(acquisition.id)
            .or_insert_with(|| (acquisition.partition.clone(), BTreeMap::new()))
            .1
            .insert(range.0, range);
    }

    /// Removes a partition's acknowledgements, and records a failure if `code` is an error.
    /// The member keeps the failure for its next commit to report.
    pub(super) fn complete(&mut self, id: PartitionId, code: i16, member: &Member) {
        if let Some((partition, _)) = self.0.remove(&id).filter(|_| code != 0) {
            member.fail(&partition, ErrorCode::from_code(code));
        }
    }

    /// Removes all partitions and records them as failed.
    pub(super) fn fail(&mut self, code: ErrorCode, member: &Member) {
        for (partition, _) in std::mem::take(&mut self.0).into_values() {
            member.fail(&partition, code);
        }
    }

    /// Lists all partitions of a ShareFetch, each with its acknowledgements, if it has any.
    pub(super) fn fetch_topics(&self, partitions: &Partitions) -> Vec<share_fetch_request::Topic> {
        topics!(share_fetch_request, self, partitions.keys())
    }

    /// Lists only the partitions with acknowledgements, for ShareAcknowledge.
    pub(super) fn acknowledge_topics(&self) -> Vec<share_acknowledge_request::Topic> {
        topics!(share_acknowledge_request, self, self.0.keys())
    }

    /// A partition's ranges in ascending order, or none if it has no acknowledgements. Adjacent ranges of the same type
    /// are merged, so that the request needs only one acknowledgement batch for them.
    fn merged(&self, id: &PartitionId) -> Vec<Range> {
        let mut merged: Vec<Range> = Vec::new();
        for &(first, last, kind) in self.0.get(id).into_iter().flat_map(|(_, ranges)| ranges.values()) {
            match merged.last_mut() {
                Some(previous) if previous.1.checked_add(1) == Some(first) && previous.2 == kind => previous.1 = last,
                _ => merged.push((first, last, kind)),
            }
        }
        merged
    }
}
