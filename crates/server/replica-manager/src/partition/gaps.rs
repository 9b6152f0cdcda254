//! Gaps between offsets in replication. A leader reports to its followers where its log may have gaps, and a follower
//! accepts no others.

use std::ops::Range;

use bytes::Bytes;
use storage::{GapLimits, Log, LogDirectory, StorageError};
use types::{LeaderEpoch, Offset};
use wire::tags::GapLimitsField;

use super::Partition;

/// The value of a response's tagged field.
pub fn to_field(limits: GapLimits) -> GapLimitsField {
    GapLimitsField { known: limits.known, inherited: limits.inherited }
}

/// A log's gap limits. Below `known`, it may have gaps for a known reason, such as compaction. Below `inherited`, its
/// records come from a broker that does not record gaps, so a gap there may be a loss. Inherited gaps count as known if
/// `cleaner-offset-checkpoint` shows an earlier compaction.
pub fn explained(log: &Log, directory: Option<&LogDirectory>) -> Result<GapLimits, StorageError> {
    let mut limits = log.gap_limits()?;
    if let Some(directory) = directory.filter(|_| limits.known < limits.inherited)
        && directory.cleaned_offset(log.partition())?.is_some_and(|offset| offset > 0)
    {
        limits = limits.after_compaction();
    }
    Ok(limits)
}

impl Partition {
    /// The limits that go with the records from this offset on. They are omitted where a follower assumes no gap
    /// either (`assumed_limits`), which keeps the field out of nearly all responses.
    /// They are also omitted if they cannot be read.
    pub fn gap_limits_from(&self, offset: Offset) -> Option<GapLimits> {
        let limits = self.log.gap_limits().ok()?;
        let log_end = self.log_end();
        (offset < limits.end().max(self.high_watermark()) || self.expects_gaps())
            .then(|| GapLimits { known: limits.known.min(log_end), inherited: limits.inherited.min(log_end) })
    }

    /// Whether new gaps are normal: compaction leaves them, and a mirror copies those of its source.
    fn expects_gaps(&self) -> bool {
        self.log.options().compact || self.has_foreign_batches()
    }

    /// Appends fetched batches, unless they have a gap that the leader's log cannot have. `leader_limits` and
    /// `high_watermark` are from the leader's Fetch response.
    pub(super) fn append_from_leader(
        &self,
        epoch: LeaderEpoch,
        records: &Bytes,
        leader_limits: Option<GapLimits>,
        high_watermark: Offset,
    ) -> Result<(), StorageError> {
        let mut unexplained = None;
        // The closure gets each gap. It returns limits that cover the gap, or `None` to reject the batches.
        self.log.append_with_gaps(records, epoch, |gap| {
            let limits = leader_limits.or_else(|| self.assumed_limits(&gap, high_watermark))?;
            if gap.end > limits.known {
                unexplained.get_or_insert(gap.start);
            }
            Some(limits)
        })?;
        // The gap is accepted, but it has no known reason and may be a loss. So this wakes the scrubber, the background
        // check of the logs, which compares the gap with the other replicas.
        if let Some(offset) = unexplained {
            self.note_inherited_gap(offset);
        }
        Ok(())
    }

    /// The limits for a gap in a response that has none, as from Apache Kafka. `None` if the log cannot have the gap.
    fn assumed_limits(&self, gap: &Range<Offset>, high_watermark: Offset) -> Option<GapLimits> {
        if self.expects_gaps() {
            // A mirror appends gaps above the high watermark. After a restart, those of compaction can be above it too.
            return Some(GapLimits { known: gap.end.max(high_watermark), inherited: 0 });
        }
        // The topic may have been compacted earlier, but only below the high watermark. Such a gap is accepted, and
        // then compared with the other replicas.
        (gap.end <= high_watermark).then_some(GapLimits { known: 0, inherited: high_watermark })
    }
}
