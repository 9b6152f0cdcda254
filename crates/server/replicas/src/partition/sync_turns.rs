//! `SyncTurns`: how many logs of a directory are synced at once.
//!
//! A device syncs several files in little more time than one, and a file system makes one entry in its journal for all of them. Hundreds
//! gain nothing more and take a thread each, so the others wait for a turn, in their order. What is written to them meanwhile is
//! synced with them.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Logs of one directory that are synced at once.
const AT_ONCE: usize = 64;

/// The turns of each directory, and the logs that wait for one.
#[derive(Debug)]
pub struct SyncTurns<L>(Vec<Mutex<Turns<L>>>);

#[derive(Debug)]
struct Turns<L> {
    taken: usize,
    waiting: VecDeque<L>,
}

impl<L> SyncTurns<L> {
    pub fn new(directories: usize) -> SyncTurns<L> {
        let free = || Mutex::new(Turns { taken: 0, waiting: VecDeque::new() });
        SyncTurns(std::iter::repeat_with(free).take(directories).collect())
    }

    /// Takes a turn in a directory. False: there is none, and the log will be handed to somebody who ends his.
    pub(super) fn take(&self, directory: usize, log: impl FnOnce() -> L) -> bool {
        let Some(turns) = self.0.get(directory) else { return true };
        let mut turns = turns.lock();
        if turns.taken == AT_ONCE {
            turns.waiting.push_back(log());
            return false;
        }
        turns.taken += 1;
        true
    }

    /// A turn ends. Whoever had it syncs this log next, if one waits; one that is to be synced `again` queues up behind the others.
    pub(super) fn end(&self, directory: usize, again: Option<L>) -> Option<L> {
        let Some(turns) = self.0.get(directory) else { return again };
        let mut turns = turns.lock();
        turns.waiting.extend(again);
        let next = turns.waiting.pop_front();
        turns.taken -= usize::from(next.is_none());
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_finds_no_turn_follows_in_order() {
        let turns = SyncTurns::new(2);
        assert!((0..AT_ONCE).all(|log| turns.take(0, || log)));
        assert!(!turns.take(0, || 100) && !turns.take(0, || 101));
        assert!(turns.take(1, || 102), "another directory is another device");
        assert_eq!((turns.end(0, None), turns.end(0, None)), (Some(100), Some(101)));
        assert_eq!(turns.end(0, None), None);
        assert!(turns.take(0, || 103) && !turns.take(0, || 104));
        assert_eq!((turns.end(0, Some(103)), turns.end(0, None)), (Some(104), Some(103)), "a busy log queues up, too");
    }
}
