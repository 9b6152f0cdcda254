//! Compares a log's offsets with those of other replicas: to tell a loss from a gap that compaction has left, and to
//! make sure that a replacement has every record.

use std::ops::Range;

use batch::{BatchView, Batches};
use replicas::partition::Partition;
use storage::{GapLimits, Gaps, Verified};
use types::{NodeId, Offset};
use wire::ReplicaQuery;

use super::{Scrubber, Unavailable};

/// What the other replicas show about an inherited gap.
pub(super) enum Finding {
    /// None was compacted there, and one has every offset or a corrupt batch at the start of the gap.
    Loss,
    /// No loss can be shown before this offset.
    Unproven(Offset),
}

impl Scrubber {
    /// Examines the inherited gap at the start of a range.
    pub(super) async fn examine_gap(&self, partition: &Partition, range: Range<Offset>, inherited: Offset) -> Finding {
        let others = self.other_replicas(partition);
        for &node in &others {
            let known = self.known_gaps_on(node, partition).await.min(inherited);
            if known > range.start {
                self.with_log(partition, move |log| log.allow_gaps(GapLimits { known, inherited: 0 })).await;
                return Finding::Unproven(known);
            }
        }
        for node in others {
            let is_loss = match self.verify_on(node, partition, range.clone(), Gaps::Rejected).await {
                Ok(()) => true,
                Err(Unavailable::Corrupt) => {
                    let first = self.read_on(node, partition, range.start..range.start + 1, Gaps::Allowed, false).await;
                    first.err() == Some(Unavailable::Corrupt)
                }
                Err(Unavailable::Unsupported | Unavailable::Absent) => false,
            };
            if is_loss {
                return Finding::Loss;
            }
        }
        Finding::Unproven(range.end)
    }

    /// The offset below which another replica has gaps of a known cause; 0 if it does not say.
    async fn known_gaps_on(&self, node: NodeId, partition: &Partition) -> Offset {
        let query = ReplicaQuery { start_offset: 0, end_offset: 0, ..Default::default() };
        let report = partition.query(&self.brokers, node, query).await.ok();
        report.and_then(|it| it.gap_limits()).map_or(0, |limits| limits.known)
    }

    /// Has another replica verify its committed log, and checks that it has each of this log's intact batches that
    /// compaction has not removed.
    pub(super) async fn compare_with(&self, node: NodeId, partition: &Partition) -> Result<(), Unavailable> {
        let (end, own) = (partition.high_watermark(), self.gap_limits(partition).await.ok_or(Unavailable::Absent)?);
        let mut offset = match partition.log().options().compact {
            true => end,
            false => self.known_gaps_on(node, partition).await.max(own.known).min(end),
        };
        self.verify_on(node, partition, 0..offset, Gaps::Allowed).await?;
        loop {
            offset = offset.max(partition.local_start());
            if offset >= end {
                return Ok(());
            }
            offset = match self.read_on(node, partition, offset..end, Gaps::Rejected, false).await {
                Err(Unavailable::Corrupt) => self.compare_gaps(node, partition, offset..end).await?,
                report => report?.next_offset,
            };
        }
    }

    /// Reads the other replica at a gap, and checks that this log has the same gaps. Returns where the read ended.
    async fn compare_gaps(
        &self,
        node: NodeId,
        partition: &Partition,
        range: Range<Offset>,
    ) -> Result<Offset, Unavailable> {
        let report = self.read_on(node, partition, range.clone(), Gaps::Allowed, true).await?;
        let (mut expected, mut missing) = (range.start, Vec::new());
        for batch in Batches::stored(&report.records).map_while(Result::ok) {
            // A compressed message of format 0 or 1 names only its last offset.
            missing
                .extend((batch.base_offset() > expected && !batch.is_legacy()).then(|| expected..batch.base_offset()));
            expected = batch.next_offset();
        }
        missing.push(expected..report.next_offset);
        for mut gap in missing {
            while !gap.is_empty() {
                gap.start = match self.read(partition, gap.clone(), Gaps::Allowed).await.ok_or(Unavailable::Absent)? {
                    Verified::Intact { records, .. } if !records.is_empty() => return Err(Unavailable::Absent),
                    Verified::Intact { next_offset, .. } | Verified::Corrupt { next_offset, .. } => next_offset,
                };
            }
        }
        Ok(report.next_offset)
    }

    /// Does another replica have a different batch at this offset? A hole that was copied from a corrupt base offset
    /// ends with a batch that belongs to its start.
    pub(super) async fn differs_at(&self, partition: &Partition, offset: Offset) -> bool {
        let range = offset..offset + 1;
        let Some(Verified::Intact { records, .. }) = self.read(partition, range.clone(), Gaps::Rejected).await else {
            return false;
        };
        let crc = |records: &[u8]| BatchView::parse_stored(records).ok().map(|batch| batch.crc());
        for node in self.other_replicas(partition) {
            let report = self.read_on(node, partition, range.clone(), Gaps::Rejected, true).await;
            if report.is_ok_and(|report| crc(&report.records) != crc(&records)) {
                return true;
            }
        }
        false
    }
}
