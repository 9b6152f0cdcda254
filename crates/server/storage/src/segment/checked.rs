//! Caches the range of a segment in which a read has recently checked the batch headers. With small batches the check
//! is a large part of a read's cost, and several consumers often read the same backlog.

use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::{Clock, File};

/// A check expires, because the page cache can evict the checked bytes and the disk may return different ones.
const MAX_AGE: Duration = Duration::from_secs(10);
/// A file's modification time is coarser than the clock, so a write to a file younger than this may not change it.
const MIN_FILE_AGE_MS: i64 = 50;

/// The state of a file before a check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileVersion {
    modified_ms: i64,
    seen_at: Duration,
}

impl FileVersion {
    /// Returns `None` if a later write could go unnoticed.
    pub(crate) fn of(file: &File, clock: &Clock) -> Option<FileVersion> {
        let modified_ms =
            file.modified_ms().ok()?.filter(|modified_ms| *modified_ms < clock.now_ms() - MIN_FILE_AGE_MS)?;
        Some(FileVersion { modified_ms, seen_at: clock.monotonic() })
    }

    /// Returns true if a check of this version still holds: the file is unchanged, and the check has not expired.
    fn is_valid_at(self, now: FileVersion) -> bool {
        self.modified_ms == now.modified_ms && now.seen_at < self.seen_at + MAX_AGE
    }
}

type CheckedRange = (FileVersion, Range<u64>);

/// One range of file positions. Any write to the file invalidates it.
#[derive(Debug, Default)]
pub(crate) struct Checked(Mutex<Option<Box<CheckedRange>>>);

impl Checked {
    /// Returns true if these batches and the one after them were checked.
    pub(crate) fn covers(&self, now: FileVersion, wanted: &Range<u64>) -> bool {
        let checked = self.0.lock();
        checked.as_deref().is_some_and(|(version, range)| {
            version.is_valid_at(now) && range.start <= wanted.start && wanted.end < range.end
        })
    }

    /// Records a checked range. It extends the cached one if they touch and that is still valid, and otherwise replaces
    /// it.
    pub(crate) fn add(&self, now: FileVersion, new: Range<u64>) {
        let mut checked = self.0.lock();
        match checked.as_deref_mut() {
            Some((version, range)) if version.is_valid_at(now) && range.start <= new.end && new.start <= range.end => {
                *range = range.start.min(new.start)..range.end.max(new.end);
            }
            _ => *checked = Some(Box::new((now, new))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_checked_ranges_merge_and_are_valid_until_a_write_or_expiry() {
        let version = |modified_ms, seconds| FileVersion { modified_ms, seen_at: Duration::from_secs(seconds) };
        let checked = Checked::default();
        checked.add(version(1, 0), 10..20);
        checked.add(version(1, 9), 20..30);
        assert!(checked.covers(version(1, 9), &(15..29)));
        for (now, range) in
            [(version(1, 9), 5..29), (version(1, 9), 15..30), (version(2, 9), 15..29), (version(1, 10), 20..29)]
        {
            assert!(!checked.covers(now, &range));
        }
        checked.add(version(1, 9), 40..50);
        assert!(!checked.covers(version(1, 9), &(20..49)));
    }
}
