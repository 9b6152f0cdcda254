//! Measures a range of offsets in bytes, from the indexes and a few batch headers. Two copies of a log that differ in
//! this size do not have the same batches.

use std::ops::Range;

use types::Offset;

use super::Log;
use crate::error::StorageError;
use crate::segment::{Headers, Segment, Step};

impl Log {
    /// The size of the local batches whose last offsets are in this range.
    /// Fails if the range starts before the first local segment.
    pub fn bytes_between(&self, offsets: Range<Offset>) -> Result<u64, StorageError> {
        // This is a snapshot of the segments and the log end, so all sizes below belong together.
        let state = self.state.load();
        // `floor` gives the index of the segment that contains the offset.
        let Some(first) = state.floor(offsets.start) else {
            let log_start = state.local_start();
            return Err(StorageError::OffsetOutOfRange { offset: offsets.start, log_start, log_end: state.end.offset });
        };

        let mut bytes = 0;
        for (index, segment) in state.segments.iter().enumerate().skip(first) {
            if segment.base_offset >= offsets.end {
                break;
            }
            let size = state.size_of(index);
            let segment_end = state.segments.get(index + 1).map_or(state.end.offset, |next| next.base_offset);
            let end = if offsets.end < segment_end { bytes_before(segment, size, offsets.end)? } else { size };
            bytes += end.saturating_sub(bytes_before(segment, size, offsets.start)?);
        }
        Ok(bytes)
    }
}

/// The size of a segment's batches that end before this offset.
/// `size` is the size of the segment.
fn bytes_before(segment: &Segment, size: u64, offset: Offset) -> Result<u64, StorageError> {
    if offset <= segment.base_offset {
        return Ok(0);
    }
    // The scan of the batch headers starts at a position from the offset index, at or before the batch with `offset -
    // 1`.
    let mut headers = Headers::new(segment.file()?, segment.position_before(offset - 1)?.min(size), size);
    loop {
        match headers.next().map_err(|error| segment.failed("read", error))? {
            Step::Batch(position, header) if header.last_offset() >= offset => return Ok(position),
            Step::Batch(..) => {}
            Step::End => return Ok(size),
            Step::Broken(position, reason) => return Err(segment.corrupt(position, reason)),
        }
    }
}
