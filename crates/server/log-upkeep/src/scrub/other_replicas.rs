//! Verified reads on the other replicas of a partition, and what they show about a gap (a range of offsets without
//! batches) that the local log has inherited. The background scan for corruption and the upload to the object store
//! both decide by [`OtherReplicas::examine_gap`].

use std::ops::Range;

use replica_manager::partition::Partition;
use replica_manager::peers::{BrokerClient, PeerError};
use storage::{GapLimits, GapVerdict, Gaps};
use types::{ErrorCode, NodeId, Offset};
use wire::{ReplicaQuery, ReplicaReport};

use super::Unavailable;
use crate::log_manager::LogManager;

/// What the other replicas show about an inherited gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// One has gaps of a known cause up to this offset, which is past the gap.
    Explained(Offset),
    /// None was compacted there, and one has every offset of the gap, or a corrupt batch in it.
    Loss,
    /// Every other replica has responded, and none has a record in the gap. One such response is not enough, because
    /// followers copy their leader's gaps, and can share a fault.
    Confirmed,
    /// The reason why nothing is shown.
    Unconfirmed(Doubt),
}

/// Why a gap is not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    NoOtherReplica,
    NoResponse(NodeId),
    /// The broker runs Apache Kafka or an earlier version.
    Unsupported(NodeId),
    /// The replica has records in the gap, but not enough for a repair.
    HasRecords(NodeId),
}

/// The other replicas of a local one.
#[derive(Clone, Copy, Debug)]
pub struct OtherReplicas<'r> {
    pub logs: &'r LogManager,
    pub brokers: &'r BrokerClient,
    pub partition: &'r Partition,
}

impl OtherReplicas<'_> {
    /// Their brokers, whether they run or not.
    pub(super) fn nodes(self) -> Vec<NodeId> {
        let registration = self.logs.registration(self.partition);
        let replicas = registration.map(|registration| registration.replicas.clone()).unwrap_or_default();
        replicas.into_iter().filter(|node| *node != self.logs.node).collect()
    }

    /// Examines a gap below `inherited`. The local records below that offset come from a broker that does not record
    /// its gaps, so such a gap can be a loss or the result of compaction.
    pub async fn examine_gap(self, gap: Range<Offset>, inherited: Offset) -> Finding {
        let nodes = self.nodes();
        // A gap is no loss if another replica has recorded a cause, such as compaction, for all gaps up to its end.
        // `known` is the offset below which that holds, capped to the inherited part of the log.
        for &node in &nodes {
            let known = self.known_gaps_on(node).await.min(inherited);
            // `judge` explains a gap that ends at or below `known` or the log start. With 0 as the log start, only
            // `known` counts.
            if (GapLimits { known, inherited }).judge(gap.end, 0) == GapVerdict::Explained {
                return Finding::Explained(known);
            }
        }

        // No replica explains the gap, so their records decide. Of several doubts, the last is reported.
        let mut doubt = nodes.is_empty().then_some(Doubt::NoOtherReplica);
        for node in nodes {
            match self.has_records_on(node, gap.clone()).await {
                Ok(false) => {}
                // It has every offset of the gap, so it can repair the loss.
                Ok(true) if self.verify_on(node, gap.clone(), Gaps::Rejected).await.is_ok() => return Finding::Loss,
                Ok(true) => doubt = Some(Doubt::HasRecords(node)),
                // It has a corrupt batch in the gap, which shows that there were records.
                Err(Unavailable::Corrupt) => return Finding::Loss,
                Err(Unavailable::Unsupported) => doubt = Some(Doubt::Unsupported(node)),
                Err(Unavailable::Absent) => doubt = Some(Doubt::NoResponse(node)),
            }
        }
        doubt.map_or(Finding::Confirmed, Finding::Unconfirmed)
    }

    /// Whether another replica has a batch in this range on its disk.
    async fn has_records_on(self, node: NodeId, mut range: Range<Offset>) -> Result<bool, Unavailable> {
        while !range.is_empty() {
            // `true` includes the records in the response.
            let response = self.query(node, range.clone(), Gaps::Allowed, true).await;
            // Its log ends before `range.start`, or starts after it. If it starts within the range, it has the range's
            // last offset, so that one is tried too.
            if response.as_ref().is_ok_and(|report| report.error_code == ErrorCode::OffsetOutOfRange.code()) {
                if range.end - range.start == 1 {
                    break;
                }
                range.start = range.end - 1;
                continue;
            }
            let report = checked(response, range.start)?;
            if !report.records.is_empty() {
                return Ok(true);
            }
            range.start = report.next_offset;
        }
        Ok(false)
    }

    /// The offset from which another replica needs this log's records on its disk, to take this log's place. Replicas
    /// roll their segments at different offsets, so it may have deleted records that the object store has.
    pub(super) async fn needed_from(self, node: NodeId) -> Offset {
        let (mut start, mut end) = (self.partition.local_start(), self.partition.log().tiered_end());
        let is_deleted = |report: ReplicaReport| report.error_code == ErrorCode::OffsetOutOfRange.code();
        // No response has the replica's first offset, so a binary search finds it.
        while start < end {
            let middle = start.midpoint(end);
            match self.query(node, middle..middle + 1, Gaps::Allowed, false).await.is_ok_and(is_deleted) {
                true => start = middle + 1,
                false => end = middle,
            }
        }
        start
    }

    /// The offset below which another replica has gaps of a known cause; 0 if it does not say.
    pub(super) async fn known_gaps_on(self, node: NodeId) -> Offset {
        // The empty range reads nothing. Each response has the replica's limits.
        let report = self.query(node, 0..0, Gaps::Allowed, false).await.ok();
        report.and_then(|report| report.gap_limits()).map_or(0, |limits| limits.known)
    }

    /// One verified read on another replica. It may cover only the start of the range, and `next_offset` says how far
    /// it got. With `Gaps::Rejected`, any gap fails it as corrupt.
    pub(super) async fn read_on(
        self,
        node: NodeId,
        range: Range<Offset>,
        gaps: Gaps,
        include_records: bool,
    ) -> Result<ReplicaReport, Unavailable> {
        checked(self.query(node, range.clone(), gaps, include_records).await, range.start)
    }

    /// Has another replica verify a whole range, apart from what retention deletes meanwhile.
    pub(super) async fn verify_on(self, node: NodeId, range: Range<Offset>, gaps: Gaps) -> Result<(), Unavailable> {
        let mut offset = range.start;
        loop {
            offset = offset.max(self.partition.local_start());
            if offset >= range.end {
                return Ok(());
            }
            // `false` leaves the records out of the response.
            offset = self.read_on(node, offset..range.end, gaps, false).await?.next_offset;
        }
    }

    /// Sends one query to another replica. Only Vltava's brokers support it.
    async fn query(
        self,
        node: NodeId,
        range: Range<Offset>,
        gaps: Gaps,
        include_records: bool,
    ) -> Result<ReplicaReport, PeerError> {
        let request = ReplicaQuery {
            start_offset: range.start,
            end_offset: range.end,
            rejects_gaps: gaps == Gaps::Rejected,
            include_records,
            ..Default::default()
        };
        self.partition.query(self.brokers, node, request).await
    }
}

/// The response to a read from `start`, if the read has succeeded.
fn checked(response: Result<ReplicaReport, PeerError>, start: Offset) -> Result<ReplicaReport, Unavailable> {
    match response {
        // A response without progress counts as a failure, so that the callers' loops end.
        Ok(report) if report.error_code == 0 && report.next_offset > start => Ok(report),
        Ok(report) if report.error_code == ErrorCode::CorruptMessage.code() => Err(Unavailable::Corrupt),
        Err(PeerError::Unsupported(_)) => Err(Unavailable::Unsupported),
        _ => Err(Unavailable::Absent),
    }
}
