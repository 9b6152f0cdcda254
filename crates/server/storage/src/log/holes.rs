//! Finds offsets that are missing between a log's segments because segment files were removed or shortened.

use std::ops::Range;

use types::Offset;

use super::{GapVerdict, Log};
use crate::error::StorageError;
use crate::segment::{Headers, Segment, Step};

impl Log {
    /// Returns the holes in offset order. A hole is a range of offsets between a segment's last batch and the next
    /// segment that has no known cause. `missing` is an offset in a segment that is known to lack records, so the gap
    /// after that segment counts even if compaction could explain it. Fails if a segment that is read ends inside a
    /// batch.
    pub fn holes(&self, missing: Offset) -> Result<Vec<Range<Offset>>, StorageError> {
        // The gap limits are the offsets below which compaction or another known cause may have left gaps.
        let limits = self.gap_limits()?;
        let state = self.state.load();
        let mut holes = Vec::new();
        for (index, pair) in state.segments.windows(2).enumerate() {
            let offsets = pair[0].base_offset..pair[1].base_offset;
            // A gap that ends at or below the limit for known causes, or the log start, is explained. So its segment
            // need not be read.
            if limits.judge(offsets.end, state.log_start) != GapVerdict::Explained || offsets.contains(&missing) {
                let end = end_of(&pair[0], state.size_of(index), offsets.end)?;
                holes.push(end.max(state.log_start)..offsets.end);
            }
        }
        // A segment whose last batch reaches the next segment has given an empty range.
        holes.retain(|hole| !hole.is_empty());
        Ok(holes)
    }

    /// Returns true if the file of a closed segment was removed while the log was in use.
    pub fn has_removed_segment(&self) -> bool {
        let state = self.state.load();
        let mut closed = state.segments.windows(2).filter(|pair| pair[1].base_offset > state.log_start);
        // `file` reports a missing file as corruption.
        closed.any(|pair| matches!(pair[0].file(), Err(StorageError::Corrupt { .. })))
    }
}

/// The offset after the last batch of a closed segment.
/// `next_base` is the base offset of the next segment.
fn end_of(segment: &Segment, size: u64, next_base: Offset) -> Result<Offset, StorageError> {
    // The index of a shortened segment can point past its end.
    let indexed = segment.position_before(next_base - 1)?;
    let mut headers = Headers::new(segment.file()?, if indexed < size { indexed } else { 0 }, size);
    let mut end = segment.base_offset;
    loop {
        match headers.next().map_err(|error| segment.failed("read", error))? {
            Step::Batch(_, header) => end = header.next_offset(),
            Step::End => return Ok(end),
            Step::Broken(position, reason) => return Err(segment.corrupt(position, reason)),
        }
    }
}
