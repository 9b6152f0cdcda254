//! Tracks how long the fsyncs of the metadata log take, for the condition `slow-metadata-fsync`. Other threads read
//! this, because the driver itself can be blocked in one.

use std::time::Duration;

use parking_lot::Mutex;
use types::NodeId;

/// From this duration on, commits delay heartbeats, and a voter counts as behind.
const SLOW: Duration = Duration::from_secs(2);
/// A slow fsync is reported for this long, which outlasts the failed requests that it causes.
const REPORTED_FOR: Duration = Duration::from_secs(15);

/// A write that waits for the disk. One of each kind can be in progress.
#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    Log,
    QuorumState,
}

impl Write {
    const ALL: [Write; 2] = [Write::Log, Write::QuorumState];

    fn fsyncs(self) -> u32 {
        match self {
            Write::Log => 1,
            // The file and its directory.
            Write::QuorumState => 2,
        }
    }
}

/// The slow fsyncs of this node, and of one other voter. Followers report theirs to the leader, which passes them on.
#[derive(Debug, Default)]
pub(super) struct SlowFsyncs(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The start time of each write in progress.
    began: [Option<Duration>; Write::ALL.len()],
    own: Option<Slow>,
    other: Option<(NodeId, Slow)>,
}

#[derive(Clone, Copy, Debug)]
struct Slow {
    took: Duration,
    noted_at: Duration,
}

impl Slow {
    fn if_recent(self, now: Duration) -> Option<Duration> {
        (now < self.noted_at + REPORTED_FOR).then_some(self.took)
    }
}

impl State {
    /// The time per fsync that a write in progress has taken, if that counts as slow.
    fn slow_so_far(&self, write: Write, now: Duration) -> Option<Duration> {
        let elapsed = now.saturating_sub(self.began[write as usize]?);
        Some(elapsed / write.fsyncs()).filter(|took| *took >= SLOW)
    }
}

impl SlowFsyncs {
    pub(super) fn begin(&self, write: Write, now: Duration) {
        self.0.lock().began[write as usize] = Some(now);
    }

    pub(super) fn end(&self, write: Write, now: Duration) {
        let mut state = self.0.lock();
        if let Some(took) = state.slow_so_far(write, now) {
            state.own = Some(Slow { took, noted_at: now });
        }
        state.began[write as usize] = None;
    }

    /// The duration of a slow fsync of this node that is recent or still in progress.
    pub(super) fn own(&self, now: Duration) -> Option<Duration> {
        let state = self.0.lock();
        let in_progress = Write::ALL.into_iter().filter_map(|write| state.slow_so_far(write, now));
        in_progress.chain(state.own.and_then(|own| own.if_recent(now))).max()
    }

    /// Stores what the leader's fetch response has reported.
    pub(super) fn leader_reported(&self, slow: Option<(NodeId, Duration)>, now: Duration) {
        self.0.lock().other = slow.map(|(voter, took)| (voter, Slow { took, noted_at: now }));
    }

    /// Stores what a voter's fetch request has reported. A fast voter does not end the report of a slow one.
    pub(super) fn follower_reported(&self, follower: NodeId, took: Option<Duration>, now: Duration) {
        let other = &mut self.0.lock().other;
        if took.is_some() || other.is_some_and(|(voter, _)| voter == follower) {
            *other = took.map(|took| (follower, Slow { took, noted_at: now }));
        }
    }

    /// The other voter that was recently reported as slow, and how long its fsync took.
    pub(super) fn of_other_voter(&self, now: Duration) -> Option<(NodeId, Duration)> {
        let (voter, slow) = self.0.lock().other?;
        Some((voter, slow.if_recent(now)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fsync_is_reported_while_it_is_slow_and_for_a_time_afterwards() {
        let seconds = Duration::from_secs;
        let fsyncs = SlowFsyncs::default();
        fsyncs.begin(Write::QuorumState, seconds(0));
        assert_eq!(fsyncs.own(seconds(3)), None, "the write has two fsyncs");
        assert_eq!(fsyncs.own(seconds(4)), Some(seconds(2)));
        fsyncs.end(Write::QuorumState, seconds(6));

        fsyncs.begin(Write::Log, seconds(6));
        fsyncs.end(Write::Log, seconds(7));
        assert_eq!(fsyncs.own(seconds(20)), Some(seconds(3)), "one fast fsync does not end the report");
        assert_eq!(fsyncs.own(seconds(21)), None);
    }
}
