//! How the driver deals with a slow or full disk.
//!
//! Workers fsync the log and write snapshots. The other durable writes block the driver, which reports their duration
//! to the state machine.
//!
//! A voter whose disk is full, or whose fsync hangs, resigns and does not become a candidate. If the write that failed
//! is an output of the state machine, the driver of a voter or an observer is blocked: it holds the remaining outputs
//! and drops all messages until that write succeeds. To the quorum this is a paused process.

use std::time::Duration;

use metadata_files::checkpoint::MetadataSnapshot;
use quorum::{ControlRecord, EpochEnd, Input, LogIdentity, QuorumState, SnapshotInfo};
use types::{LeaderEpoch, Offset};

use super::Driver;
use crate::kraft::Kraft;
use crate::kraft::log::{AppendFailure, MetadataLog};
use crate::kraft::slow_fsyncs::Write;
use crate::kraft::worker::Worker;

/// The names of the workers' threads.
const FSYNC_THREAD: &str = "metadata-fsync";
const SNAPSHOT_THREAD: &str = "metadata-snapshot";
/// How often a full disk is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// An fsync hangs if it takes this many times `controller.quorum.fetch.timeout.ms`.
const FETCH_TIMEOUTS_PER_FSYNC: u32 = 5;

/// The driver's writes that are in progress or have failed.
pub(super) struct DiskState {
    fsyncs: Worker<Result<Input, String>>,
    /// The input that reports the next fsync, while that waits for the worker.
    next_fsync: Option<Input>,
    /// When the fsync in progress counts as hung, measured from its start.
    fsync_timeout: Duration,
    snapshots: Worker<Result<SnapshotInfo, String>>,
    /// Set while the disk is full.
    retry_at: Option<Duration>,
    /// An output of the state machine has failed on a full disk, and waits for its retry.
    pub(super) is_blocked: bool,
    /// The value that was last reported to the state machine.
    is_writable: bool,
    stored_identity: Option<LogIdentity>,
    stored_committed: Option<EpochEnd>,
}

impl DiskState {
    pub(super) fn new(kraft: &Kraft, stored_identity: Option<LogIdentity>) -> DiskState {
        DiskState {
            fsyncs: Worker::new(FSYNC_THREAD, kraft.0.driver.clone()),
            next_fsync: None,
            fsync_timeout: Duration::ZERO,
            snapshots: Worker::new(SNAPSHOT_THREAD, kraft.0.driver.clone()),
            retry_at: None,
            is_blocked: false,
            is_writable: true,
            stored_identity,
            stored_committed: None,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.fsyncs.busy_since().or(self.snapshots.busy_since()).is_some()
    }
}

/// Fsyncs the log, and returns `done`, the input that reports this to the quorum. The caller must have called
/// `begin_write(Write::Log)`.
fn fsync(log: &MetadataLog, kraft: &Kraft, done: Input) -> Result<Input, String> {
    // A planted canary is a deliberate bug that only tests turn on.
    if !types::canary::planted("metadata-not-synced") {
        log.sync()?;
    }
    kraft.end_write(Write::Log);
    Ok(done)
}

impl Kraft {
    /// Starts the clock for a write, so that a slow one can be reported while it is still in progress.
    fn begin_write(&self, write: Write) {
        self.0.slow_fsyncs.begin(write, self.0.clock.monotonic());
    }

    fn end_write(&self, write: Write) {
        self.0.slow_fsyncs.end(write, self.0.clock.monotonic());
    }
}

impl Driver {
    pub(super) fn is_sole_voter(&self) -> bool {
        self.machine.is_voter() && self.machine.voters().len() == 1
    }

    /// Carries out `Output::Sync`. Returns the input that reports the fsync if it is complete, and `None` if the worker
    /// will do it. A sole voter cannot lose an election while it is blocked, so it fsyncs on this thread.
    pub(super) fn sync(&mut self, end_offset: Offset, epoch: LeaderEpoch) -> Result<Option<Input>, String> {
        let done = Input::LogSynced { end_offset, epoch };
        if self.is_sole_voter() {
            self.parts.kraft.begin_write(Write::Log);
            return fsync(&self.log, &self.parts.kraft, done).map(Some);
        }
        // A later request replaces one that still waits, because one fsync covers both.
        self.disk.next_fsync = Some(done);
        self.start_fsync().map(|()| None)
    }

    /// Hands the waiting fsync to the worker, unless that is busy.
    fn start_fsync(&mut self) -> Result<(), String> {
        let is_idle = self.disk.fsyncs.busy_since().is_none();
        let Some(done) = self.disk.next_fsync.take_if(|_| is_idle) else { return Ok(()) };
        let now = self.parts.clock.monotonic();
        let timeout = tasks::millis(self.parts.quorum.fetch_timeout_ms) * FETCH_TIMEOUTS_PER_FSYNC;
        // The first fsync in an epoch or a segment includes the directory, so a slow disk gets time for one more. `own`
        // is the duration of a recent slow fsync of this node, if there was one.
        self.disk.fsync_timeout = timeout + self.parts.kraft.0.slow_fsyncs.own(now).unwrap_or_default().min(timeout);

        let log = self.log.clone();
        let kraft = self.parts.kraft.clone();
        kraft.begin_write(Write::Log);
        self.disk.fsyncs.start(now, move || fsync(&log, &kraft, done))
    }

    /// Carries out `Output::Persist`.
    pub(super) fn persist(&mut self, state: &QuorumState) -> Result<(), AppendFailure> {
        self.parts.kraft.begin_write(Write::QuorumState);
        let persisted = self.write_blocking(|log| log.persist(state));
        self.parts.kraft.end_write(Write::QuorumState);
        persisted
    }

    /// Runs a durable write on the driver's thread. The state machine learns the duration, so that it does not take the
    /// pause for the silence of its peers.
    pub(super) fn write_blocking<E>(&mut self, write: impl FnOnce(&MetadataLog) -> Result<(), E>) -> Result<(), E> {
        let began = self.parts.clock.monotonic();
        // A failure reports no duration: a write to a full disk is repeated, and must not extend the timers each time.
        write(&self.log)?;
        self.machine.write_returned(self.parts.clock.monotonic().saturating_sub(began));
        // The messages that follow the write report its duration.
        self.share_summary();
        Ok(())
    }

    fn fsync_deadline(&self) -> Option<Duration> {
        self.disk.fsyncs.busy_since().map(|since| since + self.disk.fsync_timeout)
    }

    /// When [`Driver::poll_disk`] has work.
    pub(super) fn disk_deadline(&self) -> Option<Duration> {
        // A hang that is already reported needs no timer.
        self.disk.retry_at.or(self.fsync_deadline().filter(|_| self.disk.is_writable))
    }

    /// Takes the results of the workers, and tries a full disk again.
    pub(super) fn poll_disk(&mut self) -> Result<(), String> {
        let now = self.parts.clock.monotonic();
        if self.disk.retry_at.is_some_and(|at| at <= now) {
            self.disk.retry_at = (!self.log.has_free_space()).then_some(now + RETRY_INTERVAL);
            // Without new outputs, this retries those that the full disk has held up.
            self.carry_out(Vec::new())?;
        }
        if let Some(done) = self.disk.fsyncs.take_result() {
            self.input(done?)?;
            self.start_fsync()?;
        }
        if let Some(written) = self.disk.snapshots.take_result() {
            self.finish_snapshot(written)?;
        }
        self.report_writable()
    }

    /// A write has failed for lack of space, and this node is not the sole voter.
    pub(super) fn disk_is_full(&mut self) -> Result<(), String> {
        self.disk.retry_at = Some(self.parts.clock.monotonic() + RETRY_INTERVAL);
        // The driver's next round announces that this node is not the active controller.
        self.parts.kraft.0.driver.wake();
        self.report_writable()
    }

    /// Logs it, and reports it to the quorum, when the disk stops or starts being writable.
    fn report_writable(&mut self) -> Result<(), String> {
        let hangs = self.fsync_deadline().is_some_and(|deadline| deadline <= self.parts.clock.monotonic());
        let problem = match self.disk.retry_at {
            Some(_) => Some("the disk of the metadata log is full: free disk space"),
            None => hangs.then_some("an fsync of the metadata log does not return: check the disk"),
        };
        if self.disk.is_writable == problem.is_none() {
            return Ok(());
        }
        self.disk.is_writable = problem.is_none();
        let directory = self.log.path.display();
        let effect = if self.machine.is_voter() { "does not lead the quorum" } else { "may have stale metadata" };
        match problem {
            Some(problem) => {
                tracing::error!(target: "quorum", %directory, "{problem}. This node {effect} until it can write");
            }
            None => tracing::warn!(target: "quorum", %directory, "the metadata log can be written again"),
        }
        self.input(Input::Writable(self.disk.is_writable))
    }

    /// Stores the directory id and the log's identity if they have changed. The quorum needs both after a restart.
    pub(super) fn store_identity(&mut self) -> Result<(), AppendFailure> {
        // Each write removes a sign that the log was lost, so it follows the writes that make the loss harmless.
        let local = self.machine.local();
        let directory_id = local.directory_or_zero();
        let earlier = self.log.directory.voter_id();
        if directory_id != earlier {
            let cluster_id = self.parts.quorum.cluster_id.clone();
            self.write_blocking(|log| log.directory.change_voter_id(&cluster_id, local.id, directory_id))?;
            tracing::info!(
                target: "quorum", %directory_id, %earlier,
                "took a new directory id, because the metadata log may lack records that this node has acknowledged"
            );
        }
        let identity = self.machine.log_identity();
        if Some(identity) != self.disk.stored_identity {
            self.write_blocking(|log| log.store_identity(identity))?;
            self.disk.stored_identity = Some(identity);
        }
        if directory_id != earlier {
            self.log.store_committed(self.machine.committed_position().unwrap_or_default());
        }
        Ok(())
    }

    /// Stores how far the log is committed, if that has changed, so that the quorum can recognize an unrelated log
    /// after a restart.
    pub(super) fn store_committed(&mut self) {
        if let Some(end) = self.machine.committed_position().filter(|_| !self.is_sole_voter())
            && self.disk.stored_committed.replace(end) != Some(end)
        {
            self.log.store_committed(end);
        }
    }

    /// Starts writing a snapshot of the committed image on a worker, once enough bytes have been appended since the
    /// last.
    pub(super) fn snapshot_if_due(&mut self) -> Result<(), String> {
        // `committed` is the image of the records before `committed_end`, and `snapshot_bytes` is the threshold.
        // A snapshot must not end inside a metadata transaction.
        let is_due = self.since_snapshot >= self.parts.snapshot_bytes && !self.committed.in_transaction();
        if !is_due || self.disk.snapshots.busy_since().is_some() {
            return Ok(());
        }
        // `point` has the snapshot's id, and the voters at that offset. It is `None` if a snapshot already ends there,
        // or if the log lacks the record before that offset or the voter set of a dynamic quorum.
        let Some(point) = self.machine.snapshot_point(self.committed_end) else { return Ok(()) };
        // Only a dynamic quorum has its voters in the log, and so in snapshots.
        let quorum = point.voters.map_or_else(Vec::new, |voters| {
            vec![ControlRecord::KRaftVersion(point.kraft_version), ControlRecord::Voters(voters)]
        });
        // After a failure, too, the next attempt comes after as many bytes again.
        self.since_snapshot = 0;
        let now = self.now();
        let log = self.log.clone();
        let image = self.committed.published().clone();
        self.disk.snapshots.start(now.monotonic, move || {
            // `records` stays empty, because they are streamed from the image and so need not be in memory together.
            let checkpoint = MetadataSnapshot { quorum, records: Vec::new(), last_contained_ms: now.wall_ms };
            // The log is fsynced first, so that a crash cannot leave it shorter than the snapshot.
            log.sync()?;
            log.write_snapshot(
                point.id,
                &checkpoint,
                &mut image.records(),
                image.metadata_version().level(),
                now.wall_ms,
            )
        })
    }

    /// Takes the worker's result: trims the log, and reports the snapshot and the new log start offset to the quorum.
    fn finish_snapshot(&mut self, written: Result<SnapshotInfo, String>) -> Result<(), String> {
        if let Ok(facts) = &written
            && (self.disk.is_blocked || self.machine.snapshot_point(facts.id.end_offset).is_none())
        {
            // The snapshot is discarded: the leader's has replaced the log meanwhile, or a full disk needs the space.
            let _ = self.log.disk.remove_file(&self.log.path.join(facts.id.file_name()));
            return Ok(());
        }
        // If the log exceeds `metadata.max.retention.bytes`, `trim_to` deletes the records before the snapshot and
        // returns the new log start offset. Otherwise it returns `None`.
        let stored = written.and_then(|facts| {
            // The first batch, which shows the origin, may be deleted now, so the origin must be in its file first.
            self.store_identity()?;
            Ok((facts, self.log.trim_to(facts.id, self.parts.keep_bytes)?))
        });
        let (facts, start) = match stored {
            Ok(stored) => stored,
            Err(error) => {
                tracing::warn!(%error, "cannot write a metadata snapshot; continuing without it");
                return Ok(());
            }
        };
        tracing::info!(end_offset = facts.id.end_offset, bytes = facts.size_bytes, "wrote a metadata snapshot");
        self.notes.snapshot(facts.size_bytes, self.parts.clock.monotonic());
        self.input(Input::SnapshotStored(facts))?;
        start.map_or(Ok(()), |start_offset| self.input(Input::LogStartAdvanced { start_offset }))
    }
}
