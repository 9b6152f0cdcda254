//! Finds the first record that a consumer at some offset has yet to process, to compute consumer group lag. It reads
//! only batch headers, so its cost does not depend on the size or the compression of the batches.

use types::{Offset, TimestampMs};

use super::Log;
use super::read::find_batch;
use crate::error::StorageError;
use crate::segment::{Headers, Step};

impl Log {
    /// Skips transaction markers, aborted transactions and compacted batches from `from` on. Returns the offset that it
    /// has reached and, if a batch with records is there, the largest timestamp of that batch.
    ///
    /// The search ends without a timestamp at the high watermark, when it has skipped `max_skipped` batches, and at
    /// once if `from` is not on the local disk. It subtracts the skipped batches from `max_skipped`, so that a caller
    /// can limit several searches together.
    pub fn first_unread(
        &self,
        from: Offset,
        max_skipped: &mut usize,
    ) -> Result<(Offset, Option<TimestampMs>), StorageError> {
        let state = self.state.load();
        let end = state.high_watermark.offset;
        // A tiered log has the records before its local start only in the object store.
        if from >= end || from < state.log_start || (self.is_tiered() && from < state.local_start()) {
            return Ok((from, None));
        }

        let mut offset = from;
        // `floor` gives the index of the segment that contains `from`. `find_batch` finds the first batch that ends at
        // or after `offset`, so `None` means that the segment has no such batch.
        for (index, segment) in state.segments.iter().enumerate().skip(state.floor(from).unwrap_or(0)) {
            let size = state.size_of(index);
            let Some((position, _)) = find_batch(segment, offset, size)? else { continue };
            let mut headers = Headers::new(segment.file()?, position, size);
            loop {
                let header = match headers.next().map_err(|error| segment.failed("read", error))? {
                    Step::Batch(_, header) => header,
                    Step::End => break,
                    Step::Broken(position, reason) => return Err(segment.corrupt(position, reason)),
                };
                // Record formats 0 and 1 have no transactions, so nothing is skipped. Their headers may lack the first
                // offset, so the offset reached so far is returned.
                if header.is_legacy() {
                    return Ok((offset, Some(header.max_timestamp())));
                }
                offset = offset.max(header.base_offset());
                if offset >= end {
                    return Ok((end, None));
                }

                let has_records = !header.is_control() && header.count() > 0;
                // `aborted` lists the aborted transactions that span this offset of the segment `index`, by producer
                // id.
                let is_aborted = has_records
                    && header.is_transactional()
                    && state
                        .aborted(index, offset, offset + 1)?
                        .iter()
                        .any(|(producer_id, _)| *producer_id == header.producer_id());
                if has_records && !is_aborted {
                    return Ok((offset, Some(header.max_timestamp())));
                }
                if *max_skipped == 0 {
                    return Ok((offset, None));
                }
                *max_skipped -= 1;
                offset = header.next_offset();
            }
        }
        Ok((end, None))
    }
}
