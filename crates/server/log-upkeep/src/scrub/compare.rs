//! Compares a log's batches with those of other replicas, to make sure that a replacement has every record.

use std::ops::Range;

use batch::{BatchView, Batches};
use replica_manager::partition::Partition;
use storage::{Gaps, Verified};
use types::{NodeId, Offset};

use super::{Scrubber, Unavailable};

impl Scrubber {
    /// Has the replica on `node` verify its committed log, and checks that it has each of this log's intact batches
    /// from `start` on that compaction has not removed. It fails with `Absent` if that replica is down or lacks
    /// records, or if this log cannot be read.
    pub(super) async fn compare_with(
        &self,
        node: NodeId,
        partition: &Partition,
        start: Offset,
    ) -> Result<(), Unavailable> {
        let end = partition.high_watermark();
        // `own.known` is the offset below which this log has gaps of a known cause, such as compaction.
        let own = self.gap_limits(partition).await.ok_or(Unavailable::Absent)?;
        // Below `offset`, compaction may have left different gaps in the two logs, so the other one is only verified.
        let mut offset = match partition.log().options().compact {
            true => end,
            false => self.others(partition).known_gaps_on(node).await.max(own.known).min(end),
        };
        self.others(partition).verify_on(node, start..offset, Gaps::Allowed).await?;
        loop {
            // Retention may delete local segments during the comparison.
            offset = offset.max(start).max(partition.local_start());
            if offset >= end {
                return Ok(());
            }
            // From there on, a log without gaps has every record. `false` leaves the records out of the response. A gap
            // fails the read as corrupt, and is acceptable only if this log has it too.
            offset = match self.others(partition).read_on(node, offset..end, Gaps::Rejected, false).await {
                Err(Unavailable::Corrupt) => self.compare_gaps(node, partition, offset..end).await?,
                report => report?.next_offset,
            };
        }
    }

    /// Reads the other replica at a gap, and checks that this log has the same gaps. Returns where the read ended,
    /// because one read may cover only the start of `range`. It fails with `Absent` if this log has a record in one of
    /// those gaps, or cannot be read.
    async fn compare_gaps(
        &self,
        node: NodeId,
        partition: &Partition,
        range: Range<Offset>,
    ) -> Result<Offset, Unavailable> {
        // `true` includes the records, whose offsets show the gaps.
        let report = self.others(partition).read_on(node, range.clone(), Gaps::Allowed, true).await?;
        let mut expected = range.start;
        let mut missing = Vec::new();
        for batch in Batches::stored(&report.records).map_while(Result::ok) {
            // A compressed message of format 0 or 1 names only its last offset.
            if batch.base_offset() > expected && !batch.is_legacy() {
                missing.push(expected..batch.base_offset());
            }
            expected = batch.next_offset();
        }
        // The range from the last batch to the end of the read is a gap too, unless it is empty.
        missing.push(expected..report.next_offset);

        for mut gap in missing {
            while !gap.is_empty() {
                // `self.read` reads the first local batches of the range with all checks, and gives `None` if that
                // fails.
                gap.start = match self.read(partition, gap.clone(), Gaps::Allowed).await.ok_or(Unavailable::Absent)? {
                    // This log has a record that the other one lacks.
                    Verified::Intact { records, .. } if !records.is_empty() => return Err(Unavailable::Absent),
                    // The gap is empty here too, or has only corrupt data, which the other replica need not have.
                    Verified::Intact { next_offset, .. } | Verified::Corrupt { next_offset, .. } => next_offset,
                };
            }
        }
        Ok(report.next_offset)
    }

    /// Does another replica have a different batch at this offset, which follows a hole? A corrupt base offset moves a
    /// batch forward and leaves a hole before it, and followers copy both. A replica that does not respond counts as
    /// equal.
    pub(super) async fn differs_at(&self, partition: &Partition, offset: Offset) -> bool {
        let range = offset..offset + 1;
        let Some(Verified::Intact { records, .. }) = self.read(partition, range.clone(), Gaps::Rejected).await else {
            return false;
        };
        let crc = |records: &[u8]| BatchView::parse_stored(records).ok().map(|batch| batch.crc());
        for node in self.others(partition).nodes() {
            // `true` includes the records in the response.
            let report = self.others(partition).read_on(node, range.clone(), Gaps::Rejected, true).await;
            if report.is_ok_and(|report| crc(&report.records) != crc(&records)) {
                return true;
            }
        }
        false
    }
}
