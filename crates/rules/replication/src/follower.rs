//! The follower: what its next fetch from one leader contains (KIP-227), when it retries a partition, and where it
//! truncates (KIP-101, KIP-279).

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::time::Duration;

use foldhash::HashMap;
use types::{Backoff, LeaderEpoch, Offset};

/// The backoff after a partition's first error. It doubles with each further error.
const FIRST_BACKOFF: Duration = Duration::from_millis(5);

/// Where a follower's log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The leader epoch that the follower follows.
    pub leader_epoch: LeaderEpoch,
    /// Its log end offset.
    pub fetch_offset: Offset,
    /// The leader epoch of its last record; -1 if it has none.
    pub last_fetched_epoch: LeaderEpoch,
    /// Its log start offset.
    pub log_start: Offset,
}

/// The content of one Fetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionFetch<K> {
    /// The session id; 0 requests a new session.
    pub session_id: i32,
    /// The session epoch; 0 in a full fetch.
    pub session_epoch: i32,
    /// The partitions that are new in the session or have moved, in the order of their keys.
    pub partitions: Vec<(K, Position)>,
    /// The partitions that leave the session.
    pub forgotten: Vec<K>,
}

#[derive(Debug)]
struct Entry {
    position: Position,
    /// The number of consecutive errors, which determines the backoff.
    errors: u32,
}

/// The partitions that a follower fetches from one leader. The cost of a request follows the partitions that changed.
#[derive(Debug)]
pub struct FetchSession<K> {
    id: i32,
    epoch: i32,
    partitions: HashMap<K, Entry>,
    /// The partitions that the next request must name. It may repeat a key, or have one that was removed or delayed
    /// since. A set would allocate for each request.
    changed: Vec<K>,
    /// The partitions that the next request removes from the leader's session.
    forgotten: BTreeSet<K>,
    /// Partitions that are left out until the given time.
    delayed: BTreeMap<K, Duration>,
}

impl<K> Default for FetchSession<K> {
    fn default() -> Self {
        FetchSession {
            id: 0,
            epoch: 0,
            partitions: HashMap::default(),
            changed: Vec::new(),
            forgotten: BTreeSet::new(),
            delayed: BTreeMap::new(),
        }
    }
}

impl<K: Clone + Ord + Hash> FetchSession<K> {
    /// Adds a partition, or records that it was fetched successfully and now stands at `position`.
    pub fn set(&mut self, key: K, position: Position) {
        let previous = self.partitions.insert(key.clone(), Entry { position, errors: 0 });
        let was_delayed = self.delayed.remove(&key).is_some();
        // An incremental fetch names only the partitions that are new to the leader's session or have moved. A delayed
        // partition has left that session.
        if was_delayed || previous.is_none_or(|entry| entry.position != position) {
            self.forgotten.remove(&key);
            self.changed.push(key);
        }
    }

    /// Stops fetching a partition.
    pub fn remove(&mut self, key: &K) {
        if self.partitions.remove(key).is_some() {
            self.delayed.remove(key);
            self.forgotten.insert(key.clone());
        }
    }

    /// Leaves a partition out after an error, for at most `max_backoff`. Returns the number of errors in a row.
    /// That is 0 for a partition that is not in the session.
    pub fn delay(&mut self, key: &K, position: Position, max_backoff: Duration, now: Duration) -> u32 {
        let Some(entry) = self.partitions.get_mut(key) else { return 0 };
        *entry = Entry { position, errors: entry.errors.saturating_add(1) };
        // Without jitter, the partitions that failed in one response return in one request.
        let delay = Backoff::new(FIRST_BACKOFF, max_backoff).exact_delay(entry.errors);
        self.delayed.insert(key.clone(), now + delay);
        // The leader would otherwise keep returning the partition, so it leaves the leader's session during the delay.
        self.forgotten.insert(key.clone());
        entry.errors
    }

    /// The number of partitions that are left out after an error.
    pub fn delayed_count(&self) -> usize {
        self.delayed.len()
    }

    /// When the next delayed partition is due.
    pub fn deadline(&self) -> Option<Duration> {
        self.delayed.values().copied().min()
    }

    /// The next request; `None` if no partition can be fetched now. A request that names no partition still fetches all
    /// those in the leader's session. [`FetchSession::accepted`] or [`FetchSession::reset`] must follow it.
    pub fn next_fetch(&mut self, now: Duration) -> Option<SessionFetch<K>> {
        if !self.delayed.is_empty() {
            self.resume_delayed(now);
        }

        // Every partition is delayed, or there is none. A partition is marked as changed again when its delay ends.
        if self.partitions.len() == self.delayed.len() {
            self.changed.clear();
            return None;
        }

        let mut forgotten = Vec::new();
        if !self.forgotten.is_empty() {
            forgotten.extend(std::mem::take(&mut self.forgotten));
        }
        if self.epoch == 0 {
            // Epoch 0 is a full fetch. It names every partition and replaces the session, so nothing needs forgetting.
            self.changed.extend(self.partitions.keys().cloned());
            forgotten.clear();
        }
        self.changed.sort_unstable();
        self.changed.dedup();

        let mut partitions = Vec::with_capacity(self.changed.len());
        // Skip the keys that were removed or delayed after they had changed.
        for key in self.changed.drain(..) {
            if let Some(entry) = self.partitions.get(&key)
                && !self.delayed.contains_key(&key)
            {
                partitions.push((key, entry.position));
            }
        }
        Some(SessionFetch { session_id: self.id, session_epoch: self.epoch, partitions, forgotten })
    }

    /// Puts the partitions whose backoff has ended into the next request.
    #[cold]
    fn resume_delayed(&mut self, now: Duration) {
        for (key, _) in self.delayed.extract_if(.., |_, due| *due <= now) {
            self.forgotten.remove(&key);
            self.changed.push(key);
        }
    }

    /// The leader responded under this session id. With 0 it keeps no session, so the next fetch is a full one.
    pub fn accepted(&mut self, session_id: i32) {
        self.id = session_id;
        // Epoch 0 means a full fetch, so the epoch wraps around to 1.
        self.epoch = if session_id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
    }

    /// The leader's state of the session is unknown. The next fetch is a full one. It carries the old session id, which
    /// makes the leader close that session.
    pub fn reset(&mut self) {
        self.epoch = 0;
    }
}

/// Where a follower truncates after a diverging-epoch response.
///
/// The leader returned the end offset of its largest epoch that is not above the follower's last one. `own_end` is
/// the end of that epoch, or of the largest one below it, in the follower's log. Records from the lower of the two on
/// differ. If the follower lacks the epoch, earlier records can differ too, and its next fetch finds that out.
/// `own_end` is `None` if the follower's log knows no end for the epoch.
pub fn truncation_offset(leader_end: Offset, own_end: Option<Offset>, log_end: Offset) -> Offset {
    leader_end.min(own_end.unwrap_or(log_end)).min(log_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BACKOFF: Duration = Duration::from_millis(12);

    fn at(fetch_offset: Offset) -> Position {
        Position { leader_epoch: 1, fetch_offset, last_fetched_epoch: 1, log_start: 0 }
    }

    fn ms(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn established() -> FetchSession<char> {
        let mut session = FetchSession::default();
        session.set('a', at(0));
        session.set('b', at(0));
        assert_eq!(session.next_fetch(ms(0)).unwrap().partitions.len(), 2);
        session.accepted(9);
        session
    }

    #[test]
    fn incremental_fetch_names_only_what_changed() {
        let mut session = established();
        session.set('a', at(0));
        session.set('b', at(5));
        session.remove(&'a');
        let expected =
            SessionFetch { session_id: 9, session_epoch: 1, partitions: vec![('b', at(5))], forgotten: vec!['a'] };
        assert_eq!(session.next_fetch(ms(0)), Some(expected));
    }

    #[test]
    fn fetch_is_full_after_a_reset_and_without_a_session() {
        let mut session = established();
        session.reset();
        for session_id in [9, 0] {
            let fetch = session.next_fetch(ms(0)).unwrap();
            assert_eq!((fetch.session_id, fetch.session_epoch, fetch.partitions.len()), (session_id, 0, 2));
            session.accepted(0);
        }
    }

    #[test]
    fn failed_partition_leaves_the_session_for_a_growing_backoff() {
        let mut session = established();
        for (now, due) in [(0, 5), (5, 15), (15, 27)] {
            session.delay(&'a', at(0), MAX_BACKOFF, ms(now));
            assert_eq!(session.deadline(), Some(ms(due)));
            assert_eq!(session.next_fetch(ms(due - 1)).unwrap().forgotten, ['a']);
            assert_eq!(session.next_fetch(ms(due)).unwrap().partitions, [('a', at(0))]);
        }
        session.remove(&'b');
        session.delay(&'a', at(0), MAX_BACKOFF, ms(27));
        assert_eq!(session.next_fetch(ms(28)), None);
    }

    #[test]
    fn follower_truncates_to_the_earlier_end_of_the_common_epoch() {
        assert_eq!(truncation_offset(7, Some(10), 12), 7);
        assert_eq!(truncation_offset(10, Some(4), 12), 4);
        assert_eq!(truncation_offset(20, None, 12), 12);
    }
}
