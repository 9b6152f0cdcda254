//! The replication progress that the leader derives from a replica's fetches.

use std::time::Duration;

use state_machine::Now;
use types::{NO_OFFSET, NO_TIMESTAMP, Offset, TimestampMs};

use crate::replica::ReplicaKey;

/// The leader's view of one replica.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) key: ReplicaKey,
    /// The offset of its last fetch. It may decrease if the replica lost records that it had not fsynced.
    pub(crate) end_offset: Option<Offset>,
    pub(crate) last_fetch: Option<Duration>,
    /// When it was last caught up with the leader's log end offset. DescribeQuorum reports it, and an observer must
    /// have caught up before it can be added as a voter.
    last_caught_up: Option<Duration>,
    /// The leader's log end offset at the time `last_fetch`; -1 before the first fetch.
    leader_end_at_last_fetch: Offset,
}

impl Progress {
    pub(crate) fn new(key: ReplicaKey) -> Progress {
        Progress { key, end_offset: None, last_fetch: None, last_caught_up: None, leader_end_at_last_fetch: NO_OFFSET }
    }

    /// Records a fetch from `fetch_offset`. `leader_end` is the leader's current log end offset.
    pub(crate) fn fetched(&mut self, now: Now, fetch_offset: Offset, leader_end: Offset) {
        // Under load a replica rarely reaches the current end, so reaching the end as of its previous fetch counts too:
        // the replica was then caught up at the time of that fetch.
        if fetch_offset >= leader_end {
            self.last_caught_up = Some(now.monotonic);
        } else if self.leader_end_at_last_fetch > 0 && fetch_offset >= self.leader_end_at_last_fetch {
            self.last_caught_up = self.last_caught_up.max(self.last_fetch);
        }
        self.leader_end_at_last_fetch = leader_end;
        self.last_fetch = Some(now.monotonic);
        self.end_offset = Some(fetch_offset);
    }

    /// Returns true if the replica has fetched within the last `ms` milliseconds.
    pub(crate) fn fetched_within(&self, ms: i64, now: Now) -> bool {
        let span = Duration::from_millis(ms.max(0) as u64);
        self.last_fetch.is_some_and(|instant| now.monotonic.saturating_sub(instant) < span)
    }

    /// Returns true if the replica has ever caught up with the leader.
    pub(crate) fn was_caught_up(&self) -> bool {
        self.last_caught_up.is_some()
    }

    pub(crate) fn last_fetch_ms(&self, now: Now) -> TimestampMs {
        timestamp(self.last_fetch, now)
    }

    pub(crate) fn last_caught_up_ms(&self, now: Now) -> TimestampMs {
        timestamp(self.last_caught_up, now)
    }
}

/// Converts a monotonic instant to a timestamp by subtracting its age from the current wall-clock time. Clients compare
/// the result with the leader's own timestamp, so a clock step must not change the difference.
fn timestamp(instant: Option<Duration>, now: Now) -> TimestampMs {
    let Some(instant) = instant else { return NO_TIMESTAMP };
    let age = now.monotonic.saturating_sub(instant);
    now.wall_ms.saturating_sub(age.as_millis() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_is_caught_up_at_the_leader_end_of_its_previous_fetch() {
        let mut progress = Progress::new(ReplicaKey::without_directory(1));
        progress.fetched(Now::at_ms(1_000), 5, 10);
        assert!(!progress.was_caught_up());
        progress.fetched(Now::at_ms(1_500), 10, 20);
        assert_eq!(progress.last_caught_up_ms(Now::at_ms(1_500)), 1_000);
        progress.fetched(Now::at_ms(2_000), 20, 20);
        assert_eq!(progress.last_caught_up_ms(Now::at_ms(2_000)), 2_000);
    }

    #[test]
    fn wall_clock_step_does_not_change_the_age_of_a_fetch() {
        let mut progress = Progress::new(ReplicaKey::without_directory(1));
        progress.fetched(Now::at_ms(60_000), 20, 20);
        for wall_ms in [10_000, 900_000] {
            let now = Now { wall_ms, ..Now::at_ms(63_000) };
            assert_eq!([progress.last_fetch_ms(now), progress.last_caught_up_ms(now)], [wall_ms - 3_000; 2]);
        }
    }

    #[test]
    fn end_offset_decreases_when_the_replica_lost_data() {
        let mut progress = Progress::new(ReplicaKey::without_directory(1));
        progress.fetched(Now::at_ms(1), 20, 20);
        progress.fetched(Now::at_ms(2), 15, 20);
        assert_eq!(progress.end_offset, Some(15));
    }
}
