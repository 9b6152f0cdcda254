//! `SyncTurns`: which logs of a directory are fsynced alone, and which share a round of its journal.
//!
//! A few logs are fsynced alone and at once, so they wait for no other log and skip the journal. With more, one thread
//! takes all that are waiting into a round, and those that arrive meanwhile into the next. A log that has joined the
//! journal in this way may prefer rounds from then on.
//!
//! The logs that a round leaves out are fsynced alone too. A device fsyncs several files in little more time than one,
//! but hundreds gain nothing more and take a thread each, so the others wait for a turn, in their order.

use std::collections::VecDeque;

use crate::primitives::{Mutex, planted};

/// Logs of one directory that are fsynced at once.
const AT_ONCE: usize = 64;
/// Up to this many logs of a directory do not use its journal.
const FEW: usize = 2;

/// The turns of each directory, and the logs that wait for one. A *turn* is the right to fsync one log directly, and a
/// directory has a limited number of them. A *round* makes many logs durable with one fsync of the directory's journal.
#[derive(Debug)]
pub struct SyncTurns<L>(Vec<Mutex<Turns<L>>>);

#[derive(Debug)]
struct Turns<L> {
    taken: usize,
    waiting: VecDeque<L>,
    /// The logs of the next round; `None` while no thread runs rounds.
    round: Option<Vec<L>>,
}

/// What the holder of some logs must do with them.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<L> {
    /// Take a turn for each.
    Alone(Vec<L>),
    /// Run a round, and then call [`SyncTurns::end_round`].
    Round(Vec<L>),
    /// Nothing: they are in the next round of another thread.
    Wait,
}

impl<L> Turns<L> {
    /// Decides, while no round runs, whether these logs start one. They do if more than `FEW` logs would be fsynced
    /// directly at once, or if one of them prefers a round.
    fn start(&mut self, logs: Vec<L>, prefers_round: fn(&L) -> bool) -> Next<L> {
        let is_round = !logs.is_empty() && (self.taken + logs.len() > FEW || logs.iter().any(prefers_round));
        self.round = is_round.then(Vec::new);
        if is_round { Next::Round(logs) } else { Next::Alone(logs) }
    }
}

impl<L> SyncTurns<L> {
    /// The turns of this many log directories.
    pub fn new(directories: usize) -> SyncTurns<L> {
        let free = || Mutex::new(Turns { taken: 0, waiting: VecDeque::new(), round: None });
        SyncTurns(std::iter::repeat_with(free).take(directories).collect())
    }

    /// These logs of a directory need an fsync.
    /// `prefers_round` returns true for a log that a round makes durable faster, even if it is alone.
    pub fn schedule(&self, directory: usize, mut logs: Vec<L>, prefers_round: fn(&L) -> bool) -> Next<L> {
        // A directory index that is out of range has no limit and no rounds.
        let Some(turns) = self.0.get(directory) else { return Next::Alone(logs) };
        let mut turns = turns.lock();
        let Some(round) = &mut turns.round else { return turns.start(logs, prefers_round) };
        round.append(&mut logs);
        Next::Wait
    }

    /// A thread starts its first round. Returns the logs that have arrived since it was scheduled.
    pub fn arrivals(&self, directory: usize) -> Vec<L> {
        let turns = self.0.get(directory).map(Mutex::lock);
        turns.and_then(|mut turns| turns.round.as_mut().map(std::mem::take)).unwrap_or_default()
    }

    /// A round ends, and these of its logs need another fsync. The result also has those that arrived meanwhile.
    pub fn end_round(&self, directory: usize, mut again: Vec<L>, prefers_round: fn(&L) -> bool) -> Next<L> {
        let Some(turns) = self.0.get(directory) else { return Next::Alone(again) };
        let mut turns = turns.lock();
        debug_assert!(turns.round.is_some(), "a round ends that was not started");

        again.extend(turns.round.iter_mut().flat_map(std::mem::take));
        // A planted bug is a deliberate one that only tests enable. Both in this file release the lock too early.
        if planted("arrival-between-rounds") {
            drop(turns);
            turns = self.0[directory].lock();
        }
        turns.start(again, prefers_round)
    }

    /// Whether a log that has a turn should give it up and be rescheduled: a round runs, or too many turns are taken.
    pub fn is_crowded(&self, directory: usize) -> bool {
        self.0.get(directory).map(Mutex::lock).is_some_and(|turns| turns.round.is_some() || turns.taken > FEW)
    }

    /// Takes a turn in a directory. If there is none, it returns false, and [`SyncTurns::end`] returns the log later.
    /// `log` is called only if the log must wait.
    pub fn take(&self, directory: usize, log: impl FnOnce() -> L) -> bool {
        // A directory index that is out of range has no limit.
        let Some(turns) = self.0.get(directory) else { return true };
        let mut turns = turns.lock();
        if turns.taken == AT_ONCE {
            // This deliberate bug, which only tests enable, lets a turn end before the log is queued.
            if planted("turn-ends-before-queuing") {
                drop(turns);
                turns = self.0[directory].lock();
            }
            turns.waiting.push_back(log());
            return false;
        }
        turns.taken += 1;
        true
    }

    /// Ends a turn, or returns the next log to fsync in it. A log that needs an fsync `again` queues behind the others.
    pub fn end(&self, directory: usize, again: Option<L>) -> Option<L> {
        let Some(turns) = self.0.get(directory) else { return again };
        let mut turns = turns.lock();
        debug_assert!(turns.taken > 0, "a turn ends that was not taken");
        debug_assert!(turns.waiting.is_empty() || turns.taken == AT_ONCE, "a log waits although a turn is free");

        turns.waiting.extend(again);
        let next = turns.waiting.pop_front();
        // The turn passes to the next log, and becomes free only if none waits.
        turns.taken -= usize::from(next.is_none());
        next
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use shuttle::thread;

    use super::*;
    use crate::checker::{explore, finds};

    /// Runs rounds as a directory's thread does, and returns the logs that it has fsynced.
    fn run(turns: &SyncTurns<u8>, mut next: Next<u8>) -> Vec<u8> {
        let mut synced = Vec::new();
        while let Next::Round(round) = next {
            synced.extend(round);
            synced.extend(turns.arrivals(0));
            next = turns.end_round(0, Vec::new(), |_| true);
        }
        synced
    }

    fn two_logs_in_rounds() {
        let turns = Arc::new(SyncTurns::new(1));
        let shared = turns.clone();
        let other = thread::spawn(move || run(&shared, shared.schedule(0, vec![1], |_| true)));
        let mut synced = run(&turns, turns.schedule(0, vec![0], |_| true));

        synced.extend(other.join().expect("no panic"));
        synced.sort_unstable();
        assert_eq!(synced, [0, 1], "a log was not fsynced once");
    }

    fn log_arrives_as_a_turn_ends() {
        let turns = Arc::new(SyncTurns::new(1));
        assert!((0..AT_ONCE).all(|_| turns.take(0, || 0)));
        let shared = turns.clone();
        let other = thread::spawn(move || shared.end(0, None));
        let has_turn = turns.take(0, || 1);

        let is_handed_over = other.join().expect("no panic") == Some(1);
        assert_ne!(has_turn, is_handed_over, "a log was not fsynced once");
    }

    #[test]
    fn each_log_is_in_one_round() {
        explore(two_logs_in_rounds);
    }

    #[test]
    fn checker_finds_a_log_that_is_lost_between_rounds() {
        finds("arrival-between-rounds", "not fsynced once", two_logs_in_rounds);
    }

    #[test]
    fn log_takes_a_turn_or_is_handed_one() {
        explore(log_arrives_as_a_turn_ends);
    }

    #[test]
    fn checker_finds_a_log_that_waits_beside_a_free_turn() {
        finds("turn-ends-before-queuing", "not fsynced once", log_arrives_as_a_turn_ends);
    }

    #[test]
    fn few_logs_go_alone_and_many_share_rounds() {
        explore(|| {
            let turns = SyncTurns::new(2);
            let prefers = |log: &i32| *log == 7;
            assert_eq!(turns.schedule(0, vec![1, 2], prefers), Next::Alone(vec![1, 2]));
            assert!(turns.take(0, || 1) && turns.take(0, || 2) && !turns.is_crowded(0));
            assert_eq!(turns.schedule(0, vec![3], prefers), Next::Round(vec![3]));
            assert!(turns.is_crowded(0) && !turns.is_crowded(1));
            assert_eq!(
                (turns.schedule(0, vec![4], prefers), turns.schedule(0, vec![5], prefers)),
                (Next::Wait, Next::Wait)
            );
            assert_eq!((turns.end(0, None), turns.end(0, None)), (None, None));
            assert_eq!(turns.end_round(0, vec![3], prefers), Next::Round(vec![3, 4, 5]));
            assert_eq!(turns.end_round(0, vec![4], prefers), Next::Alone(vec![4]));
            assert_eq!(turns.schedule(0, vec![6], prefers), Next::Alone(vec![6]), "the rounds have ended");
            assert_eq!(turns.schedule(0, vec![7], prefers), Next::Round(vec![7]));
            assert_eq!((turns.schedule(0, vec![8], prefers), turns.arrivals(0)), (Next::Wait, vec![8]));
            assert_eq!(turns.end_round(0, Vec::new(), prefers), Next::Alone(Vec::new()));
        });
    }

    #[test]
    fn logs_without_a_turn_follow_in_order() {
        explore(|| {
            let turns = SyncTurns::new(2);
            assert!((0..AT_ONCE).all(|log| turns.take(0, || log)));
            assert!(!turns.take(0, || 100) && !turns.take(0, || 101));
            assert!(turns.take(1, || 102), "another directory is another device");
            assert_eq!((turns.end(0, None), turns.end(0, None)), (Some(100), Some(101)));
            assert_eq!(turns.end(0, None), None);
            assert!(turns.take(0, || 103) && !turns.take(0, || 104));
            assert_eq!(
                (turns.end(0, Some(103)), turns.end(0, None)),
                (Some(104), Some(103)),
                "a busy log queues up, too"
            );
        });
    }
}
