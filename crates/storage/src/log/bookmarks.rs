//! `Bookmarks`: where readers of old records will go on.
//!
//! Records go from the file to the socket unseen, and it is the client that finds a wrong checksum. It then asks for that batch again, or its
//! successor does: so whoever does not go on where a read ended has his first batch checked, and the node learns of the damage.

use std::collections::VecDeque;

use parking_lot::Mutex;
use types::Offset;

/// With more readers of a log than this, some have a batch checked without need.
const READERS: usize = 64;

/// The offsets at which reads ended that nobody has continued yet.
#[derive(Debug, Default)]
pub(super) struct Bookmarks(Mutex<VecDeque<Offset>>);

impl Bookmarks {
    /// Notes a read. Does it continue another one?
    pub(super) fn advance(&self, from: Offset, to: Offset) -> bool {
        let mut marks = self.0.lock();
        let continued = marks.iter().position(|&mark| mark == from).and_then(|place| marks.remove(place));
        marks.truncate(READERS - 1);
        marks.push_front(to);
        continued.is_some()
    }
}
