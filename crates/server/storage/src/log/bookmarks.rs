//! `Bookmarks`: where readers of old records will go on.
//!
//! Records go from the file to the socket unseen, and it is the client that finds a wrong checksum. It then asks for that batch again, or its
//! successor does: so whoever does not go on where a read ended has his first batch checked, and the node learns of the damage.

use std::collections::VecDeque;

use parking_lot::Mutex;
use types::Offset;

/// With more readers of a log than this, some have a batch checked without need.
const READERS: usize = 64;

/// The reads that nobody has continued yet.
#[derive(Debug, Default)]
pub(super) struct Bookmarks(Mutex<VecDeque<Bookmark>>);

#[derive(Debug)]
struct Bookmark {
    from: Offset,
    to: Offset,
    is_checked: bool,
}

impl Bookmarks {
    /// Notes a read. Unless it continues another one, or repeats one that was checked, as a waiting fetch does, `check` comes first; that says
    /// whether it could look at the batch.
    pub(super) fn note<E>(&self, from: Offset, to: Offset, check: impl FnOnce() -> Result<bool, E>) -> Result<(), E> {
        let continues = self.take(|mark| mark.to == from).is_some();
        let is_checked = !continues && (self.take(|mark| mark.from == from && mark.is_checked).is_some() || check()?);
        let mut marks = self.0.lock();
        marks.truncate(READERS - 1);
        marks.push_front(Bookmark { from, to, is_checked });
        Ok(())
    }

    fn take(&self, is_meant: impl Fn(&Bookmark) -> bool) -> Option<Bookmark> {
        let mut marks = self.0.lock();
        marks.iter().position(is_meant).and_then(|place| marks.remove(place))
    }
}
