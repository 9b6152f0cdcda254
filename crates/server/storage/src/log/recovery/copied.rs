//! Recovers one log from segments that were copied at different times. A segment can be older than the next one, and
//! then ends early or inside a batch. It can also be newer, and then overlaps the segments that compaction has merged
//! into it. Apache Kafka serves the whole batches of such files, so recovery must not truncate the log here.

use std::ops::Range;
use std::sync::Arc;

use runtime::Entry;
use types::Offset;

use super::find_segments;
use super::overlap::{Overlap, check_overlap, keep_segment};
use crate::error::StorageError;
use crate::log::discarded::{Keep, intact_batches};
use crate::log::gaps::{GapLimits, GapVerdict};
use crate::names;
use crate::segment::{Headers, PartitionDirectory, Segment, Step};

/// Returns true if the directory has a segment that the log did not have at its clean shutdown. A second `rsync` leaves
/// such segments behind.
/// `closed` has the base offsets and lengths of the segments at that shutdown, and is empty if they are unknown.
pub(super) fn has_added_segment(dir: &Arc<PartitionDirectory>, files: &[Entry], closed: &[(Offset, u64)]) -> bool {
    let is_added =
        |segment: &Arc<Segment>| closed.binary_search_by_key(&segment.base_offset, |(base, _)| *base).is_err();
    !closed.is_empty() && find_segments(dir, files).0.iter().any(is_added)
}

/// Truncates or removes the segments before the last one until each ends with a whole batch and none overlap. Returns
/// the offsets that are missing between them. `closed` has the base offsets and lengths of the segments at the last
/// clean shutdown, and is empty if there was none. Those segments take precedence over the others. `keep` stores a copy
/// of a segment that may have records that no other one has. The recovery scan runs afterwards, and handles corruption.
pub(super) fn join_segments(
    dir: &Arc<PartitionDirectory>,
    files: &[Entry],
    closed: &[(Offset, u64)],
    log_start: Offset,
    keep: Keep<'_>,
) -> Result<Vec<Range<Offset>>, StorageError> {
    let (mut segments, _) = find_segments(dir, files);
    let mut holes = Vec::new();
    // The gap limits are the offsets below which compaction or another known cause may have left gaps. A log that
    // has not recorded them may have gaps anywhere.
    let limits = GapLimits::in_files(files).unwrap_or(GapLimits::UNRECORDED);
    let was_closed = |segment: &Segment| closed.binary_search_by_key(&segment.base_offset, |(base, _)| *base).is_ok();
    // The most recent overlap check: the segment's base offset and the result.
    let mut last_check: Option<(Offset, Overlap)> = None;
    let mut index = 0;
    while let [segment, next, ..] = &segments[index..] {
        // A leftover is a segment that the log did not have at its clean shutdown. Its indexes may have been copied at
        // a different time from its batches, and no scan rebuilds them. Without the files, they are rebuilt as missing.
        if !closed.is_empty() && closed.binary_search_by_key(&segment.base_offset, |(base, _)| *base).is_err() {
            dir.remove(&segment.name(names::OFFSET_INDEX))?;
            dir.remove(&segment.name(names::TIME_INDEX))?;
        }

        // `position` is the file position after the segment's whole batches, and `end` the offset after them.
        let (mut position, mut end) = whole_batches(segment, Offset::MAX)?;
        let is_incomplete = position < segment.size();
        if is_incomplete && intact_batches(dir, segment, position)?.is_some() {
            // Intact batches follow the invalid bytes, which copying cannot cause. The recovery scan reports the
            // corruption.
            index += 1;
            continue;
        }

        // The segment overlaps the next one.
        if end > next.base_offset {
            // A current segment has the same base offset and length as at the clean shutdown.
            let is_current = closed.binary_search(&(segment.base_offset, segment.size())).is_ok();
            // A leftover gives way to a segment of the clean shutdown.
            if was_closed(next) && !was_closed(segment) {
                keep_segment(dir, segment, keep)?;
                remove(dir, segment)?;
                segments.remove(index);
                continue;
            }

            // `Merged` means that compaction has merged the next segment into this one. `Unconfirmed` means that only
            // one batch header indicates such a merge, and `Corrupt` that a corrupt batch causes the overlap.
            let overlap = match last_check {
                // A leftover has nothing that the log needs, and two segments of one shutdown never overlap.
                _ if !closed.is_empty() && !was_closed(next) => Overlap::Merged,
                _ if is_current => Overlap::Corrupt,
                // A merged segment can cover several later ones. It is read only once, while all of them still exist.
                Some((base_offset, overlap)) if base_offset == segment.base_offset => overlap,
                _ => check_overlap(segment, &segments[index + 1..])?,
            };
            // Leave both segments to the recovery scan.
            if overlap == Overlap::Corrupt {
                index += 1;
                continue;
            }
            // With `closed`, the result also depends on the next segment, so it cannot be reused.
            if closed.is_empty() {
                last_check = Some((segment.base_offset, overlap));
            }

            // If this segment replaces all of the next one, remove that, and compare with the one after it. If the
            // merge is not certain, keep a copy first.
            if is_current || whole_batches(next, Offset::MAX)?.1 <= end {
                if overlap == Overlap::Unconfirmed {
                    keep_segment(dir, next, keep)?;
                }
                remove(dir, next)?;
                segments.remove(index + 1);
                continue;
            }
            // The next segment has later records, so it stays, and this one is truncated where it starts.
            (position, end) = whole_batches(segment, next.base_offset)?;
        }
        if position < segment.size() {
            segment.file()?.set_len(position).map_err(|error| segment.failed("truncate", error))?;
            segment.sync()?;
        }

        let missing = end.max(log_start)..next.base_offset;
        // A gap is a loss if the limits do not explain it. A segment that ends inside a batch has lost records in any
        // case.
        if !missing.is_empty() && (is_incomplete || limits.judge(missing.end, log_start) == GapVerdict::Lost) {
            holes.push(missing);
        }
        index += 1;
    }
    Ok(holes)
}

/// The position and the offset after the segment's whole batches that end at or before this offset.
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

/// Durably removes a segment and its indexes.
fn remove(dir: &PartitionDirectory, segment: &Segment) -> Result<(), StorageError> {
    let partition = &dir.partition;
    tracing::warn!(%partition, segment = segment.base_offset, "removing a copied segment that another one has replaced");
    for kind in [names::LOG, names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX, names::TXN_CHECKSUM] {
        dir.remove(&segment.name(kind))?;
    }
    dir.sync_directory()
}
