//! Makes one log of segments that were copied at different moments. A segment can be older than the next one, and then
//! ends early or inside a batch. It can also be newer, and then overlaps the segments that compaction has merged into it.
//! Apache Kafka serves the whole batches of such files, so none of this may end the log.

use std::ops::Range;
use std::sync::Arc;

use runtime::Entry;
use types::Offset;

use super::find_segments;
use crate::error::StorageError;
use crate::log::discarded::intact_batches;
use crate::log::gaps::GapLimits;
use crate::names;
use crate::segment::{Headers, Home, Segment, Step};

/// Has the directory a segment that the log did not have at its clean shutdown? A second `rsync` leaves those behind.
pub(super) fn has_added_segment(home: &Arc<Home>, files: &[Entry], closed: &[(Offset, u64)]) -> bool {
    let is_added = |segment: &Arc<Segment>| closed.binary_search_by_key(&segment.base_offset, |it| it.0).is_err();
    !closed.is_empty() && find_segments(home, files).0.iter().any(is_added)
}

/// Leaves closed segments that end with a whole batch and do not overlap. Returns the offsets that are missing between
/// them. `closed` has the segments of the last clean shutdown, if there was one; they win over the others.
pub(super) fn join_segments(
    home: &Arc<Home>,
    files: &[Entry],
    closed: &[(Offset, u64)],
    log_start: Offset,
) -> Result<Vec<Range<Offset>>, StorageError> {
    let (mut segments, _) = find_segments(home, files);
    let mut holes = Vec::new();
    // A log without limits may have gaps anywhere.
    let gaps_end = GapLimits::in_files(files).map_or(Offset::MAX, GapLimits::end);
    let mut index = 0;
    while let [segment, next, ..] = &segments[index..] {
        let (mut position, mut end) = whole_batches(segment, Offset::MAX)?;
        let is_incomplete = position < segment.size();
        if is_incomplete && intact_batches(home, segment, position)?.is_some() {
            // No copy explains that. The scan reports it.
            index += 1;
            continue;
        }

        if end > next.base_offset {
            let is_current = closed.binary_search(&(segment.base_offset, segment.size())).is_ok();
            if is_current || whole_batches(next, Offset::MAX)?.1 <= end {
                remove(home, next)?;
                segments.remove(index + 1);
                continue;
            }
            (position, end) = whole_batches(segment, next.base_offset)?;
        }
        if position < segment.size() {
            segment.file()?.set_len(position).map_err(|error| segment.failed("truncate", error))?;
            segment.sync()?;
        }

        let missing = end.max(log_start)..next.base_offset;
        if !missing.is_empty() && (is_incomplete || missing.end > gaps_end) {
            holes.push(missing);
        }
        index += 1;
    }
    Ok(holes)
}

/// The position and the offset after the segment's whole batches that end by this offset.
fn whole_batches(segment: &Segment, limit: Offset) -> Result<(u64, Offset), StorageError> {
    let mut headers = Headers::new(segment.file()?, 0, segment.size());
    let mut end = (0, segment.base_offset);
    while let Step::Batch(position, header) = headers.next().map_err(|error| segment.failed("read", error))?
        && header.next_offset() <= limit
    {
        end = (position + header.size() as u64, header.next_offset());
    }
    Ok(end)
}

fn remove(home: &Home, segment: &Segment) -> Result<(), StorageError> {
    let partition = &home.partition;
    tracing::warn!(%partition, segment = segment.base_offset, "removing a copied segment that the one before it has replaced");
    for kind in [names::LOG, names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX, names::TXN_CHECKSUM] {
        home.remove(&segment.name(kind))?;
    }
    home.sync_names()
}
