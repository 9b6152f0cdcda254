//! Computes a log's dirty ratio and its cleanable range.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use types::{Offset, TimestampMs};

use super::super::Log;
use super::super::state::LogState;
use super::super::writer::first_timestamp;
use crate::error::StorageError;
use crate::options::LogOptions;
use crate::segment::Segment;

/// The cleanable range of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cleanable {
    /// The log has already been cleaned below this offset.
    pub first_dirty: Offset,
    /// The segment boundary at which a run ends.
    pub first_uncleanable: Offset,
    /// Bytes of the segments below the first dirty offset.
    pub clean_bytes: u64,
    /// Bytes of the segments that a run would clean.
    pub dirty_bytes: u64,
    /// How long the log has had records older than `max.compaction.lag.ms`, in milliseconds.
    pub overdue_ms: i64,
    /// The checkpointed offset is outside the log, and the caller should replace it with `first_dirty`.
    pub is_reset: bool,
}

impl Cleanable {
    /// The part of the log that is dirty, 0 to 1.
    pub fn dirty_ratio(&self) -> f64 {
        match self.clean_bytes + self.dirty_bytes {
            0 => 0.0,
            all => self.dirty_bytes as f64 / all as f64,
        }
    }

    /// Returns true if the dirty ratio exceeds `min.cleanable.dirty.ratio` or a record is overdue.
    pub fn is_due(&self, min_dirty_ratio: f64) -> bool {
        (self.overdue_ms > 0 && self.dirty_bytes > 0) || self.dirty_ratio() > min_dirty_ratio
    }
}

impl Log {
    /// Returns the cleanable range, or `None` if compaction is off or the log is empty. `cleaned_to` is the offset at
    /// which the last run ended, and `Log::cleaned_end` reports it to the followers from now on.
    /// A record is dirty until a compaction run has cleaned it.
    pub fn cleanable(
        &self,
        cleaned_to: Option<Offset>,
        now_ms: TimestampMs,
    ) -> Result<Option<Cleanable>, StorageError> {
        let Some(cleanable) = self.cleanable_after(cleaned_to, now_ms)? else { return Ok(None) };
        // 0 means that nothing is known to be compacted.
        let cleaned_end = cleaned_to.filter(|_| !cleanable.is_reset).unwrap_or(0);
        self.purged.cleaned_end.store(cleaned_end, Ordering::Relaxed);
        Ok(Some(cleanable))
    }

    /// The range that would be cleanable if the last run had ended at `cleaned_to`. It changes nothing. `None` if
    /// compaction is off, if the log has no segment, or if the object store has none of a tiered log's local segments.
    pub fn cleanable_after(
        &self,
        cleaned_to: Option<Offset>,
        now_ms: TimestampMs,
    ) -> Result<Option<Cleanable>, StorageError> {
        let options = self.options();
        let state = self.state.load();
        // A tiered log may be compacted only in the local segments that the object store already has, so that the store
        // gets every record. For any other log, `cleanable_end` is `Offset::MAX`.
        let cleanable_end = self.cleanable_end();
        let start = if self.is_tiered() { state.local_start() } else { state.log_start };
        let may_clean = options.compact && cleanable_end > start;
        let (true, Some(active)) = (may_clean, state.active()) else { return Ok(None) };

        let is_in_log = |offset: &Offset| (start..=state.end.offset).contains(offset);
        let valid_cleaned_to = cleaned_to.filter(is_in_log);
        let first_dirty = valid_cleaned_to.unwrap_or(start);
        let dirty = dirty_segments(&state, first_dirty);

        // A run touches neither undecided transactions nor the active segment.
        let mut run_end = state.last_stable.offset.min(active.base_offset).min(cleanable_end);
        if let Some(too_recent) = first_within_min_lag(dirty, &options, now_ms)? {
            run_end = run_end.min(too_recent);
        }
        // If one of these limits is below the first dirty offset, nothing is cleanable, and the range is empty.
        let run_end = run_end.max(first_dirty);
        // A run cleans whole segments, so its end is rounded down. `floor` gives the index of the segment that contains
        // the offset.
        let first_uncleanable = state.floor(run_end).map_or(state.log_start, |index| state.segments[index].base_offset);

        // The total size of the segments from the one that contains `low` up to the last one that starts below `high`.
        let segment_bytes = |low: Offset, high: Offset| -> u64 {
            let range = state.floor(low).unwrap_or(0)..state.segments.len();
            let within = range.filter(|&index| state.segments[index].base_offset < high);
            within.map(|index| state.size_of(index)).sum()
        };
        // The rounding can put `first_uncleanable` below `first_dirty`. The dirty size is then 0.
        let dirty_start = first_dirty.min(first_uncleanable);
        Ok(Some(Cleanable {
            first_dirty,
            first_uncleanable,
            clean_bytes: segment_bytes(Offset::MIN, first_dirty),
            dirty_bytes: segment_bytes(dirty_start, first_uncleanable),
            overdue_ms: overdue(dirty, &options, now_ms)?,
            is_reset: valid_cleaned_to.is_none() && cleaned_to.is_some(),
        }))
    }
}

/// The closed segments with records at or above this offset.
fn dirty_segments(state: &LogState, first_dirty: Offset) -> &[Arc<Segment>] {
    let closed = super::super::writer::closed(state);
    &closed[state.floor(first_dirty).unwrap_or(0).min(closed.len())..]
}

/// The base offset of the first segment with a record younger than `min.compaction.lag.ms`.
fn first_within_min_lag(
    dirty: &[Arc<Segment>],
    options: &LogOptions,
    now_ms: TimestampMs,
) -> Result<Option<Offset>, StorageError> {
    if options.min_compaction_lag_ms <= 0 {
        return Ok(None);
    }
    let cutoff_ms = now_ms.saturating_sub(options.min_compaction_lag_ms);
    for segment in dirty {
        if segment.size() > 0 && segment.newest_ms()?.is_some_and(|newest| newest > cutoff_ms) {
            return Ok(Some(segment.base_offset));
        }
    }
    Ok(None)
}

/// By how many milliseconds the oldest dirty segment exceeds `max.compaction.lag.ms`, or 0 if none does. A segment's
/// age counts from its first batch.
fn overdue(dirty: &[Arc<Segment>], options: &LogOptions, now_ms: TimestampMs) -> Result<i64, StorageError> {
    // No record can be that old, so there is no need to open a file.
    if options.max_compaction_lag_ms >= now_ms {
        return Ok(0);
    }

    let cutoff_ms = now_ms - options.max_compaction_lag_ms.max(0);
    let mut earliest = TimestampMs::MAX;
    for segment in dirty {
        let first = first_timestamp(segment, &segment.file()?, segment.size())?;
        // A segment without a positive timestamp has no known age, and is never overdue.
        earliest = earliest.min(first.filter(|&timestamp| timestamp > 0).unwrap_or(TimestampMs::MAX));
    }
    Ok(cutoff_ms.saturating_sub(earliest).max(0))
}
