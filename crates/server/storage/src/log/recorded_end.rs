//! A log's line in `vltava-run`, the file of a log directory against which startup checks the logs after an unclean
//! shutdown. The line lists the segments and points into the last one that has records, so startup detects if a segment
//! or the whole partition was removed. This costs two small writes for each segment. The log's next fsync includes
//! them.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::Ordering;

use runtime::Disk;
use types::{CLUSTER_METADATA, Offset};

use super::Log;
use crate::format::run_file;

/// A list of up to this many segments is always written in full.
const MAX_REPEATED_SEGMENTS: usize = 16;

impl Log {
    /// Updates the line if the log was truncated, if its segments have changed, or if a new segment has its first
    /// records. Call it after a write.
    #[inline]
    pub fn record_end(&self) {
        let recorded_end = self.recorded_end.load(Ordering::Relaxed);
        // Every change of the segments replaces their list, so its address shows whether they have changed.
        let (end, segments, last_base) = self.state.peek(|state| {
            (state.end.offset, state.segments.as_ptr().addr(), state.segments.last().map_or(0, |last| last.base_offset))
        });
        // The three cases: the log was truncated, the last segment has its first records, or the list was replaced.
        let is_due = end < recorded_end
            || end > recorded_end && recorded_end <= last_base
            || end > 0 && segments != self.recorded_segments.load(Ordering::Relaxed);
        if is_due && !self.is_deleted() {
            // If the directory has no `vltava-run`, `append` does not call `line`, which would store these values.
            self.recorded_end.store(end, Ordering::Relaxed);
            self.recorded_segments.store(segments, Ordering::Relaxed);
            // The file's lock is shared by the whole directory, and its holder may be waiting for the disk.
            let may_continue = true;
            Disk::block_in_place(|| self.dir.health().run.append(|| self.line(may_continue)));
            // A line that lists closed segments must be durable, so the log's next directory fsync includes the file.
            if self.state.peek(|state| state.segments.len() > 1) {
                self.dir.has_unsynced_line.store(true, Ordering::Release);
            }
        }
    }

    /// Records the segment list again after a removal or replacement has invalidated it. Until then, startup cannot
    /// detect that a compacted log has lost a segment. The caller holds the writer's lock.
    pub(super) fn record_segments(&self) {
        // `vltava-run` has no line for the metadata log.
        if *self.partition().topic != *CLUSTER_METADATA {
            // After two changes, the allocator may have reused the address of the recorded list. 0 matches no list.
            self.recorded_segments.store(0, Ordering::Relaxed);
            self.record_end();
        }
    }

    /// The line for the current state with the full segment list, which the caller must write.
    pub(crate) fn end_line(&self) -> String {
        self.line(false)
    }

    /// Builds the log's line from its end offset and each segment's base offset and size, and remembers what it lists.
    /// With `may_continue`, a long list that has only grown is not repeated: the line extends the earlier one with the
    /// new segments.
    fn line(&self, may_continue: bool) -> String {
        let state = self.state.load();
        // `first_recorded` is the base offset of the first segment that the file lists for this log. Removing a listed
        // segment invalidates the list and sets it to `i64::MAX`, and then there is no list to continue.
        let is_invalidated = self.dir.first_recorded.load(Ordering::Relaxed) == i64::MAX;
        // `record_end` compares the log with these two values to find out whether a new line is due.
        self.recorded_end.store(state.end.offset, Ordering::Relaxed);
        self.recorded_segments.store(state.segments.as_ptr().addr(), Ordering::Relaxed);
        self.dir
            .first_recorded
            .store(state.segments.first().map_or(i64::MAX, |segment| segment.base_offset), Ordering::Relaxed);
        let first = state.segments.first().map_or(state.end.offset, |segment| segment.base_offset);
        // When a removal invalidates the list, the file gets this offset instead. Startup reports a loss if the log's
        // first segment starts above it.
        self.dir.max_first_segment.fetch_max(first, Ordering::Relaxed);

        let segments =
            || state.segments.iter().enumerate().map(|(index, segment)| (segment.base_offset, state.size_of(index)));
        let list_hash = SegmentListHash::of(segments());
        let listed_before = std::mem::replace(&mut *self.listed.lock(), list_hash);
        let continues = may_continue && !is_invalidated && listed_before.count > MAX_REPEATED_SEGMENTS;
        if continues && SegmentListHash::of(segments().take(listed_before.count)) == listed_before {
            // Repeat the last listed segment, whose size may have changed.
            return run_file::encode_more_segments(
                self.partition(),
                state.end.offset,
                segments().skip(listed_before.count - 1),
            );
        }
        run_file::encode_log(self.partition(), state.end.offset, segments())
    }
}

/// The length and hash of a segment list. The hash excludes the size of the last segment, which grows with appends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentListHash {
    count: usize,
    hash: u64,
}

impl SegmentListHash {
    fn of(segments: impl Iterator<Item = (Offset, u64)>) -> SegmentListHash {
        let mut hasher = DefaultHasher::new();
        let mut count = 0;
        let mut previous_bytes = 0;
        for (base_offset, bytes) in segments {
            (previous_bytes, base_offset).hash(&mut hasher);
            previous_bytes = bytes;
            count += 1;
        }
        SegmentListHash { count, hash: hasher.finish() }
    }
}
