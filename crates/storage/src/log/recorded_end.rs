//! A log's line in `vltava-run`. It always points into the last segment that has records, so a start notices if that
//! segment or the whole partition was removed. This costs one small write for each segment.

use std::sync::atomic::Ordering;

use super::Log;
use crate::format::run_file;

impl Log {
    /// Updates the line if the log was truncated, or if a new segment has its first records. Call it after a write.
    #[inline]
    pub fn record_end(&self) {
        let recorded = self.recorded_end.load(Ordering::Relaxed);
        let is_due = self.state.peek(|state| {
            let is_in_older_segment = || state.segments.last().is_some_and(|last| recorded <= last.base_offset);
            state.end.offset < recorded || state.end.offset > recorded && is_in_older_segment()
        });
        if is_due && !self.is_deleted() {
            self.recorded_end.store(self.log_end_offset(), Ordering::Relaxed);
            self.home.health().run.append(|| self.end_line());
        }
    }

    /// The line for the current end offset, which the caller must write.
    pub(crate) fn end_line(&self) -> String {
        let end = self.log_end_offset();
        self.recorded_end.store(end, Ordering::Relaxed);
        run_file::encode_end(self.partition(), end)
    }
}
