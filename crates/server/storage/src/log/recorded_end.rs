//! A log's line in `vltava-run`. It lists the segments and points into the last one that has records, so a start
//! notices if a segment or the whole partition was removed. This costs two small writes for each segment.
//! The log's next fsync includes them.

use std::sync::atomic::Ordering;

use types::CLUSTER_METADATA;

use super::Log;
use crate::format::run_file;

impl Log {
    /// Updates the line if the log was truncated, if its segments have changed, or if a new segment has its first
    /// records. Call it after a write.
    #[inline]
    pub fn record_end(&self) {
        let recorded = self.recorded_end.load(Ordering::Relaxed);
        let (end, segments, last_base) = self.state.peek(|state| {
            (state.end.offset, state.segments.as_ptr().addr(), state.segments.last().map_or(0, |last| last.base_offset))
        });
        let is_due = end < recorded
            || end > recorded && recorded <= last_base
            || end > 0 && segments != self.recorded_segments.load(Ordering::Relaxed);
        if is_due && !self.is_deleted() {
            // A directory without the file does not call `end_line`.
            self.recorded_end.store(end, Ordering::Relaxed);
            self.recorded_segments.store(segments, Ordering::Relaxed);
            self.home.health().run.append(|| self.end_line());
            if self.state.peek(|state| state.segments.len() > 1) {
                self.home.has_unsynced_line.store(true, Ordering::Release);
            }
        }
    }

    /// Lists the segments again after some were removed or replaced, which withdraws the list. Until then, a start
    /// cannot notice that a compacted log has lost a segment. The caller holds the writer's lock.
    pub(super) fn record_segments(&self) {
        if *self.partition().topic != *CLUSTER_METADATA {
            // After two changes, the list can have the address of the recorded one.
            self.recorded_segments.store(0, Ordering::Relaxed);
            self.record_end();
        }
    }

    /// The line for the current state, which the caller must write.
    pub(crate) fn end_line(&self) -> String {
        let state = self.state.load();
        self.recorded_end.store(state.end.offset, Ordering::Relaxed);
        self.recorded_segments.store(state.segments.as_ptr().addr(), Ordering::Relaxed);
        self.home.first_recorded.store(state.segments.first().map_or(i64::MAX, |it| it.base_offset), Ordering::Relaxed);
        let first = state.segments.first().map_or(state.end.offset, |it| it.base_offset);
        self.home.max_first_segment.fetch_max(first, Ordering::Relaxed);
        let segments = state.segments.iter().enumerate().map(|(index, it)| (it.base_offset, state.size_of(index)));
        run_file::encode_log(self.partition(), state.end.offset, segments)
    }
}
