//! Finds offsets by timestamp, for ListOffsets. A lookup uses the time index, then the batch headers, and then the
//! records of one batch.

use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::sync::Arc;

use batch::{BatchView, DecompressionLimit, walk_records};
use types::{LeaderEpoch, NO_TIMESTAMP, Offset, TimestampMs};

use super::Log;
use super::state::LogState;
use crate::error::StorageError;
use crate::segment::{Headers, Segment, Step, WholeBatches};

/// A record found by its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetAndTimestamp {
    /// The record's offset.
    pub offset: Offset,
    /// The record's time.
    pub timestamp: TimestampMs,
    /// The leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

impl Log {
    /// The first record with at least this timestamp. The caller checks whether the client may see it. Fails if a batch
    /// would decompress to more than `max_unpacked_bytes`.
    pub fn offset_for_timestamp(
        &self,
        timestamp: TimestampMs,
        max_unpacked_bytes: u64,
    ) -> Result<Option<OffsetAndTimestamp>, StorageError> {
        let state = self.state.load();
        for (index, segment) in state.segments.iter().enumerate() {
            let reaches = segment.largest_timestamp()?.is_some_and(|(largest, _)| largest >= timestamp);
            if !reaches {
                continue;
            }
            // The time index gives an offset before which all records are older, and the offset index its position.
            let near = segment.offset_before(timestamp)?.max(state.log_start);
            let start = segment.position_before(near)?;
            if let Some(found) = first_record(
                self,
                &state,
                index,
                start,
                |batch_max| batch_max >= timestamp,
                timestamp,
                max_unpacked_bytes,
            )? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The first record that has the highest timestamp of the log. Deleted and compacted records do not count.
    pub fn offset_of_max_timestamp(&self, max_unpacked_bytes: u64) -> Result<Option<OffsetAndTimestamp>, StorageError> {
        let state = self.state.load();
        // A segment's time index gives an upper bound: the record with that timestamp may be gone.
        let mut bounds = Vec::new();
        // `floor` is the index of the segment that contains the log start offset.
        for (index, segment) in state.segments.iter().enumerate().skip(state.floor(state.log_start).unwrap_or(0)) {
            bounds.extend(segment.largest_timestamp()?.map(|(timestamp, offset)| (Reverse(timestamp), index, offset)));
        }
        // The highest bound comes first, and of equal ones the earliest segment.
        bounds.sort_unstable();

        let mut newest: Option<OffsetAndTimestamp> = None;
        for (Reverse(bound), index, offset) in bounds {
            let segment = &state.segments[index];
            // Neither this segment nor any remaining one can have a record that ranks higher.
            if newest.is_some_and(|newest| rank(&newest) > (bound, Reverse(segment.base_offset))) {
                break;
            }
            let start = segment.position_before(offset.max(state.log_start))?;
            let found = match first_record(
                self,
                &state,
                index,
                start,
                |batch_max| batch_max == bound,
                bound,
                max_unpacked_bytes,
            )? {
                // The indexed record is gone, so the segment's headers must be searched.
                None => newest_in_segment(&state, index, max_unpacked_bytes)?,
                found => found,
            };
            newest = newest.into_iter().chain(found).max_by_key(rank);
        }
        Ok(newest)
    }
}

/// Orders records by timestamp. Of two with the same timestamp, the earlier one ranks higher.
fn rank(record: &OffsetAndTimestamp) -> (TimestampMs, Reverse<Offset>) {
    (record.timestamp, Reverse(record.offset))
}

/// Finds the first record with the highest timestamp in the segment with this index, without its time index. It reads
/// all batch headers, and the records of at most two batches. Returns `None` if no record from the log start on has a
/// timestamp.
fn newest_in_segment(
    state: &LogState,
    index: usize,
    max_unpacked_bytes: u64,
) -> Result<Option<OffsetAndTimestamp>, StorageError> {
    let segment = &state.segments[index];
    // The offset index gives a file position at or before the first batch that counts.
    let start = segment.position_before(state.log_start.max(segment.base_offset))?;
    let mut headers = Headers::new(segment.file()?, start, state.size_of(index));
    // The log may start inside the first batch, whose header may then have the timestamp of a deleted record. So that
    // batch is always read, and `highest` is chosen among the others. Both have the position and the size of a batch.
    let mut first = None;
    let mut highest = None;
    let mut highest_timestamp = NO_TIMESTAMP;
    loop {
        match headers.next().map_err(|error| segment.failed("read", error))? {
            // These batches have no record that counts: they are before the log start, or compaction has emptied them.
            Step::Batch(_, header) if header.last_offset() < state.log_start || header.count() == 0 => {}
            Step::Batch(position, header) if first.is_none() => first = Some((position, header.size() as u64)),
            Step::Batch(position, header) if header.max_timestamp() > highest_timestamp => {
                highest = Some((position, header.size() as u64));
                highest_timestamp = header.max_timestamp();
            }
            Step::Batch(..) => {}
            Step::End => break,
            Step::Broken(position, reason) => return Err(segment.corrupt(position, reason)),
        }
    }

    let mut newest: Option<OffsetAndTimestamp> = None;
    for (position, size) in first.into_iter().chain(highest) {
        visit_batch(segment, position, size, max_unpacked_bytes, |record| {
            if record.offset >= state.log_start
                && record.timestamp > newest.map_or(NO_TIMESTAMP, |newest| newest.timestamp)
            {
                newest = Some(record);
            }
            ControlFlow::Continue(())
        })?;
    }
    Ok(newest)
}

/// The first record from this position on with at least `timestamp`. A batch is read only if its maximum timestamp
/// satisfies `fits`.
fn first_record(
    log: &Log,
    state: &LogState,
    index: usize,
    start: u64,
    fits: impl Fn(TimestampMs) -> bool,
    timestamp: TimestampMs,
    max_unpacked_bytes: u64,
) -> Result<Option<OffsetAndTimestamp>, StorageError> {
    let segment = &state.segments[index];
    let mut headers = Headers::new(segment.file()?, start, state.size_of(index));
    loop {
        match headers.next().map_err(|error| segment.failed("read", error))? {
            Step::Batch(position, header)
                if fits(header.max_timestamp()) && header.last_offset() >= state.log_start =>
            {
                let mut found = None;
                visit_batch(segment, position, header.size() as u64, max_unpacked_bytes, |record| {
                    found =
                        Some(record).filter(|record| record.timestamp >= timestamp && record.offset >= state.log_start);
                    if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                })?;
                if found.is_some() {
                    // The CRC does not cover the base offset, so check it against the neighbouring batches before
                    // returning it.
                    log.check_offsets(state, (index, position), &header)?;
                    return Ok(found);
                }
            }
            Step::Batch(..) => {}
            Step::End => return Ok(None),
            Step::Broken(position, reason) => return Err(segment.corrupt(position, reason)),
        }
    }
}

/// Visits the records of the batch at this position.
fn visit_batch(
    segment: &Arc<Segment>,
    position: u64,
    size: u64,
    max_unpacked_bytes: u64,
    mut visit: impl FnMut(OffsetAndTimestamp) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let mut batches = WholeBatches::new(segment.file()?, position, position + size);
    // The callers have just read a valid header at this position, so the step is expected to be a batch.
    let Step::Batch(_, batch) = batches.next().map_err(|error| segment.failed("read", error))? else {
        return Ok(());
    };

    // `for_stored` derives a limit from the compressed size, and the lower of the two limits applies.
    let limit = DecompressionLimit::for_stored(batch.body().len()).min(DecompressionLimit::bytes(max_unpacked_bytes));
    // A message of format 0 or 1 is converted to a batch of format 2.
    let upgraded = batch.upgraded(limit)?;
    let batch = upgraded.as_deref().map_or(Ok(batch), BatchView::parse)?;
    walk_records(&batch, limit, |_, record, _| {
        let offset = batch.base_offset() + i64::from(record.offset_delta);
        visit(OffsetAndTimestamp { offset, timestamp: record.timestamp(&batch), leader_epoch: batch.leader_epoch() })
    })?;
    Ok(())
}
