//! `Status`: the state and metrics of the metadata log's thread: its quorum role, log, snapshots and load.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use metadata::{Changes, ClusterImage};
use observe::{Counter, Summary};
use parking_lot::Mutex;
use quorum::{Quorum, RoleName, SnapshotInfo};
use state_machine::Now;
use types::{LeaderEpoch, NodeId, Offset, TimestampMs};

use super::recent_events::RecentEvents;

/// The state and metrics of the driver, which is the metadata log's thread. Other threads read them.
#[derive(Debug, Default)]
pub struct Status {
    report: Mutex<Report>,
    voter_ids: Mutex<Vec<NodeId>>,
    /// When each broker last sent a heartbeat to this controller, on the monotonic clock.
    heartbeats: Mutex<BTreeMap<NodeId, Duration>>,
    /// Records that were fetched from the leader.
    pub fetched_records: Counter,
    /// Requests that this node sent to other controllers.
    pub requests_sent: Counter,
    /// Responses that it received from them.
    pub responses_received: Counter,
    /// The bytes of those requests.
    pub bytes_sent: Counter,
    /// The bytes of those responses.
    pub bytes_received: Counter,
    /// Microseconds for which this node knew no leader.
    pub elections: Summary,
    /// The driver's idle time, in nanoseconds.
    idle_ns: Counter,
    /// The commands that the controller received.
    pub commands: Counter,
    /// The commands that were rejected because the queue was full.
    pub refused: Counter,
    /// Heartbeats of brokers that the controller never saw, for the same reason.
    pub lost_heartbeats: Counter,
    /// Microseconds that commands waited in the controller's queue.
    pub waits: Summary,
    /// Records that were written.
    pub records: Counter,
    /// Microseconds from a write until it was committed.
    pub commits: Summary,
    /// The duration of each round of work, in microseconds.
    pub turns: Summary,
    /// Records that were committed together.
    pub batches: Summary,
    /// Microseconds that it took to apply them.
    pub applications: Summary,
    /// Leaders that were elected although they may lack records.
    pub unclean_elections: Counter,
    /// Leaders that were elected from outside the ISR and have all committed records (KIP-966).
    pub eligible_elections: Counter,
    /// Recent elections and ISR changes.
    pub history: RecentEvents,
}

/// The driver's state after its last round.
#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    /// This node's role in the quorum; `None` before the first round.
    pub role: Option<RoleName>,
    pub epoch: LeaderEpoch,
    pub leader_id: Option<NodeId>,
    pub voted_id: Option<NodeId>,
    pub voters: usize,
    pub is_voter: bool,
    /// On the leader, the nodes that fetch and are no voters.
    pub observers: usize,
    /// This node is the leader and has a voter change in progress.
    pub is_changing_voters: bool,
    /// The high watermark, or -1 while this node knows none.
    pub high_watermark: Offset,
    pub log_end: Offset,
    pub log_end_epoch: LeaderEpoch,
    /// When the last record was written that is in the image.
    pub applied_ms: TimestampMs,
    /// How often this node became the active controller.
    pub activations: u64,
    /// This node has reached the leader's high watermark once.
    pub has_caught_up: bool,
    /// Snapshots that were read since the start.
    pub snapshots_read: u64,
    /// Bytes of the latest snapshot.
    pub snapshot_bytes: i64,
    /// When it was made, on the monotonic clock; zero: before the start.
    pub snapshot_at: Duration,
}

impl Status {
    /// The driver's state after its last round.
    pub fn report(&self) -> Report {
        *self.report.lock()
    }

    /// The voters that this node knows. It is empty on a broker that knows only bootstrap servers.
    pub fn voter_ids(&self) -> Vec<NodeId> {
        self.voter_ids.lock().clone()
    }

    /// When a broker last sent a heartbeat to this controller.
    pub fn last_heartbeat(&self, broker: NodeId) -> Option<Duration> {
        self.heartbeats.lock().get(&broker).copied()
    }

    pub(super) fn note_heartbeat(&self, broker: NodeId, now: Duration) {
        self.heartbeats.lock().insert(broker, now);
    }

    /// Counts elections whose winner was not in sync.
    pub fn count_elections(&self, changes: &Changes, before: &ClusterImage, image: &ClusterImage) {
        for change in &changes.topics {
            let (Some(old), Some(new)) = (before.topic_by_id(change.id), image.topic_by_id(change.id)) else {
                continue;
            };
            for number in &change.partitions {
                let (Some(old), Some(new)) = (old.partitions.get(number), new.partitions.get(number)) else { continue };
                if !new.has_leader() || new.leader == old.leader || old.isr.contains(&new.leader) {
                    continue;
                }
                self.eligible_elections.add(old.eligible_leader_replicas.contains(&new.leader).into());
                // The image keeps the leader epochs of the last two unclean elections, the older one first.
                let [_, last_unclean] = image.unclean_elections(change.id, *number);
                self.unclean_elections.add(super::events::is_unclean_election(old, new, last_unclean).into());
            }
        }
    }

    pub(super) fn add_idle_time(&self, time: Duration) {
        self.idle_ns.add(time.as_nanos() as u64);
    }

    /// The total idle time.
    pub fn idle(&self) -> Duration {
        Duration::from_nanos(self.idle_ns.value())
    }
}

/// The driver's private bookkeeping for the metrics.
#[derive(Debug, Default)]
pub(super) struct Notes {
    report: Report,
    /// Writes that are not committed: where they end, and when they were made.
    written: VecDeque<(Offset, Now)>,
    /// Since when no leader is known.
    leaderless_since: Option<Duration>,
}

impl Notes {
    /// Starts from the time of the log's last record, and its latest snapshot.
    pub(super) fn of(last_ms: TimestampMs, snapshots: &[SnapshotInfo]) -> Notes {
        let latest = snapshots.iter().max_by_key(|snapshot| snapshot.id);
        let report = Report {
            applied_ms: last_ms,
            snapshot_bytes: latest.map_or(0, |snapshot| snapshot.size_bytes),
            snapshots_read: u64::from(latest.is_some()),
            ..Report::default()
        };
        Notes { report, ..Notes::default() }
    }

    /// Notes a write that ends at this offset.
    pub(super) fn wrote(&mut self, end: Offset, now: Now) {
        self.written.push_back((end, now));
    }

    /// Notes that all records below the high watermark are committed and applied.
    pub(super) fn committed(&mut self, high_watermark: Offset, now: Duration, status: &Status) {
        while let Some((_, wrote)) = self.written.pop_front_if(|(end, _)| *end <= high_watermark) {
            status.commits.record(now.saturating_sub(wrote.monotonic).as_micros() as u64);
            self.report.applied_ms = wrote.wall_ms;
        }
    }

    /// Fetched records up to `end` were written at this time on the leader.
    pub(super) fn fetched(&mut self, end: Offset, written_ms: TimestampMs, now: Duration) {
        self.written.push_back((end, Now { monotonic: now, wall_ms: written_ms }));
    }

    /// Forgets the writes that a truncation to `end` has removed.
    pub(super) fn truncated(&mut self, end: Offset) {
        self.written.retain(|(written_end, _)| *written_end <= end);
    }

    /// Measures an election: the time from the loss of a leader until the next one is known.
    pub(super) fn leader_changed(&mut self, leader: Option<NodeId>, now: Duration, status: &Status) {
        if leader.is_none() {
            self.leaderless_since.get_or_insert(now);
        } else if let Some(since) = self.leaderless_since.take() {
            status.elections.record(now.saturating_sub(since).as_micros() as u64);
        }
    }

    pub(super) fn caught_up(&mut self) {
        self.report.has_caught_up = true;
    }

    pub(super) fn installed_snapshot(&mut self) {
        self.report.snapshots_read += 1;
    }

    pub(super) fn activated(&mut self) {
        self.report.activations += 1;
    }

    pub(super) fn snapshot(&mut self, bytes: i64, now: Duration) {
        self.report.snapshot_bytes = bytes;
        self.report.snapshot_at = now;
    }

    /// Publishes the driver's current state in `status`. The fields that do not come from `quorum` keep the values that
    /// the other methods have set.
    pub(super) fn publish_status(&mut self, quorum: &Quorum, status: &Status) {
        self.report = Report {
            role: Some(quorum.role()),
            epoch: quorum.epoch(),
            leader_id: quorum.leader_id(),
            voted_id: quorum.voted_id(),
            voters: quorum.voters().len(),
            is_voter: quorum.is_voter(),
            observers: quorum.observer_count(),
            is_changing_voters: quorum.is_changing_voters(),
            high_watermark: quorum.high_watermark().unwrap_or(types::NO_OFFSET),
            log_end: quorum.log_end_offset(),
            log_end_epoch: quorum.log_end_epoch(),
            ..self.report
        };
        *status.report.lock() = self.report;

        let mut voter_ids = status.voter_ids.lock();
        voter_ids.clear();
        voter_ids.extend(quorum.voters().ids());
    }
}
