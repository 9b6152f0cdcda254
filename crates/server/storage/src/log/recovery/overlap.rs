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

/// Reads the batches of `segment` that reach into the `later` segments.
pub(super) fn check_overlap(segment: &Segment, later: &[Arc<Segment>]) -> Result<Overlap, StorageError> {
    let Some(limit) = later.first().map(|next| next.base_offset) else { return Ok(Overlap::Merged) };
    let mut batches = WholeBatches::new(segment.file()?, 0, segment.size());
    let mut previous_end = segment.base_offset;
    let mut first = None;
    let mut count = 0;
    while let Step::Batch(_, batch) = batches.next().map_err(|error| segment.failed("read", error))? {
        if batch.next_offset() > limit {
            if !batch.crc_is_valid() || batch.base_offset() < previous_end {
                return Ok(Overlap::Corrupt);
            }
            first.get_or_insert((previous_end, batch.base_offset()..batch.next_offset(), batch.crc()));
            count += 1;
        }
        previous_end = batch.next_offset();
    }

    let Some((previous_end, offsets, crc)) = first else { return Ok(Overlap::Corrupt) };
    if count > 1 {
        return Ok(Overlap::Merged);
    }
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
        let value: Offset = offsets.start & (1_i64 << bit);
        let start = offsets.start - value;
        let end = offsets.end - value;
        start == previous_end && end == limit || bit >= FIRST_HIGH_BIT && start >= previous_end && end <= limit
    };
    Ok(if (0..63).any(is_flipped) { Overlap::Corrupt } else { Overlap::Unconfirmed })
}

/// Copies the intact batches of a segment that is about to be removed.
pub(super) fn keep_segment(
    dir: &PartitionDirectory,
    segment: &Arc<Segment>,
    keep: Keep<'_>,
) -> Result<(), StorageError> {
    let Some((offsets, slice)) = intact_batches(dir, segment, 0)? else { return Ok(()) };
    let first_offset = offsets.start;
    keep(CopySource {
        partition: &dir.partition,
        topic_id: read_topic_id(dir)?,
        epoch: NO_EPOCH,
        offsets,
        high_watermark: -1,
        each_slice: &|visit| visit(first_offset, slice.clone()),
    })
}
