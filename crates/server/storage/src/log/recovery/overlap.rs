//! Distinguishes a segment that compaction has merged with later ones from a segment with a corrupt header. The CRC
//! does not cover a batch's base offset, so one batch alone does not prove an overlap.

use std::sync::Arc;

use types::{NO_EPOCH, Offset};

use super::read_topic_id;
use crate::error::StorageError;
use crate::log::discarded::{CopySource, Keep, intact_batches};
use crate::segment::{PartitionDirectory, Segment, Step, WholeBatches};

/// A flip of a lower bit in the base offset is indistinguishable from the small gaps that compaction often leaves.
const FIRST_HIGH_BIT: u32 = 10;

/// The reason why a segment overlaps the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Overlap {
    /// Compaction has merged them.
    Merged,
    /// Only one header indicates a merge. The replaced segments must be copied before they are removed.
    Unconfirmed,
    /// A batch is corrupt, which the scan must handle.
    Corrupt,
}

/// Decides why `segment` overlaps the `later` ones, by reading its batches that reach into them. If compaction has
/// merged them, `segment` replaces the later segments that it covers.
pub(super) fn check_overlap(segment: &Segment, later: &[Arc<Segment>]) -> Result<Overlap, StorageError> {
    let Some(limit) = later.first().map(|next| next.base_offset) else { return Ok(Overlap::Merged) };
    let mut batches = WholeBatches::new(segment.file()?, 0, segment.size());
    let mut previous_end = segment.base_offset;
    // For the first batch that reaches beyond `limit`: the end of the batch before it, its offsets and its CRC.
    let mut first_overlapping = None;
    let mut overlapping_count = 0;
    // The scan ends at the end of the segment, or at bytes that are no batch.
    while let Step::Batch(_, batch) = batches.next().map_err(|error| segment.failed("read", error))? {
        if batch.next_offset() > limit {
            if !batch.crc_is_valid() || batch.base_offset() < previous_end {
                return Ok(Overlap::Corrupt);
            }
            first_overlapping.get_or_insert((previous_end, batch.base_offset()..batch.next_offset(), batch.crc()));
            overlapping_count += 1;
        }
        previous_end = batch.next_offset();
    }

    // The caller has seen an overlap in the headers, so finding none here means corruption.
    let Some((previous_end, offsets, crc)) = first_overlapping else { return Ok(Overlap::Corrupt) };
    // One corrupt base offset cannot move several batches.
    if overlapping_count > 1 {
        return Ok(Overlap::Merged);
    }
    // A later segment that has the same batch confirms the merge.
    if let Some(original) = later.iter().rfind(|segment| segment.base_offset <= offsets.start) {
        let mut batches = WholeBatches::new(original.file()?, 0, original.size());
        while let Step::Batch(_, batch) = batches.next().map_err(|error| original.failed("read", error))? {
            if batch.base_offset() == offsets.start && batch.crc() == crc {
                return Ok(Overlap::Merged);
            }
        }
    }

    // Tests whether clearing this bit of the base offset makes the batch fit between its neighbours.
    let is_flipped = |bit: u32| {
        let bit_value: Offset = offsets.start & (1_i64 << bit);
        let start = offsets.start - bit_value;
        let end = offsets.end - bit_value;
        // An exact fit counts for any bit. A fit with gaps counts only for a high bit.
        start == previous_end && end == limit || bit >= FIRST_HIGH_BIT && start >= previous_end && end <= limit
    };
    // Bit 63 is the sign, which a valid offset never has.
    Ok(if (0..63).any(is_flipped) { Overlap::Corrupt } else { Overlap::Unconfirmed })
}

/// Copies the intact batches of a segment that is about to be removed.
/// `keep` stores the copy durably.
pub(super) fn keep_segment(
    dir: &PartitionDirectory,
    segment: &Arc<Segment>,
    keep: Keep<'_>,
) -> Result<(), StorageError> {
    let Some((offsets, slice)) = intact_batches(dir, segment, 0)? else { return Ok(()) };
    let first_offset = offsets.start;
    // The leader epoch and the high watermark are unknown here. `each_slice` supplies the bytes, which here are a
    // single slice.
    keep(CopySource {
        partition: &dir.partition,
        topic_id: read_topic_id(dir)?,
        epoch: NO_EPOCH,
        offsets,
        high_watermark: -1,
        each_slice: &|visit| visit(first_offset, slice.clone()),
    })
}
