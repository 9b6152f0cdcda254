//! Tracks the next fetch offsets of clients that read old records.
//!
//! The broker sends records from the file to the socket without reading them, so only the client notices a wrong CRC.
//! That client, or its successor, then fetches the same batch again. The broker therefore checks the first batch of
//! every read that does not continue an earlier one, and so detects the corruption.

use std::collections::VecDeque;

use parking_lot::Mutex;
use types::Offset;

/// The number of readers tracked per log. With more readers, some batches are checked unnecessarily.
const MAX_READERS: usize = 64;

/// The reads that no later read has continued yet.
#[derive(Debug, Default)]
pub(super) struct Bookmarks(Mutex<VecDeque<Bookmark>>);

#[derive(Debug)]
struct Bookmark {
    from: Offset,
    to: Offset,
    is_checked: bool,
}

impl Bookmarks {
    /// Records a read. Calls `check` first, unless the read continues another one or repeats a checked one, as a
    /// delayed fetch does. `check` returns whether it was able to check the batch.
    /// `from` is the read's offset, and `to` the offset at which its client will fetch next.
    pub(super) fn record<E>(&self, from: Offset, to: Offset, check: impl FnOnce() -> Result<bool, E>) -> Result<(), E> {
        let continues = self.take(|mark| mark.to == from).is_some();
        let is_checked = !continues && (self.take(|mark| mark.from == from && mark.is_checked).is_some() || check()?);
        let mut marks = self.0.lock();
        // The newest read is at the front, so the oldest is forgotten.
        marks.truncate(MAX_READERS - 1);
        marks.push_front(Bookmark { from, to, is_checked });
        Ok(())
    }

    fn take(&self, predicate: impl Fn(&Bookmark) -> bool) -> Option<Bookmark> {
        let mut marks = self.0.lock();
        marks.iter().position(predicate).and_then(|index| marks.remove(index))
    }
}
