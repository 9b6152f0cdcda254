//! The event loop that owns the metadata log. It drives the quorum's state machine, runs the controller while this node
//! leads, and offers each committed image to the publisher.
//!
//! Commands that queue up are decided one after the other and then share one fsync. A log that has failed ends the
//! node, because it must not continue from a state that is not on disk. `disk.rs` handles slow and full disks.

mod decisions;
mod disk;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use internal_records::MetadataRecord;
use metadata::ClusterImage;
use metadata::controller::{Bootstrap, ControllerOptions};
use observe::RateLimitedLog;
use quorum::message::{FetchedRecords, LogSummary, Request, Response, SnapshotBytes};
use quorum::{Alarm, Batches, Input, Output, Quorum, QuorumOptions, SnapshotId};
use replica_manager::cluster::MetadataCache;
use replica_manager::peers::{LostBrokers, Peers};
use runtime::{Clock, Disk};
use state_machine::{Machine, Now, Ticket};
use storage::{Log, LogDirectory};
use tokio::sync::oneshot;
use types::{ErrorCode, LeaderEpoch, Offset, Uuid};

use self::disk::DiskState;
use super::controller::Active;
use super::log::{AppendFailure, MetadataLog};
use super::network::Network;
use super::roles::Step;
use super::status::Notes;
use super::{ActiveController, Committed, Inbox, Kraft, QuorumMessage, fetched, foreign};

/// Commands that share one fsync.
const MAX_COMMANDS_PER_ROUND: usize = 1_000;
/// After this time a round takes no further administrative command, so that votes and heartbeats get their turn.
const MAX_ROUND_TIME: Duration = Duration::from_millis(20);
/// The longest wait without any timer.
const MAX_WAIT: Duration = Duration::from_secs(3_600);
/// How long a leader that shuts down waits for a successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// What the driver needs.
pub struct DriverParts {
    pub kraft: Kraft,
    pub cluster: MetadataCache,
    pub peers: Peers,
    pub lost: LostBrokers,
    pub disk: Disk,
    pub directory: Arc<LogDirectory>,
    pub log: Arc<Log>,
    pub clock: Clock,
    pub quorum: QuorumOptions,
    pub controller: ControllerOptions,
    pub bootstrap: Bootstrap,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: u64,
    /// `metadata.max.retention.bytes`.
    pub keep_bytes: u64,
    /// `controller.quorum.bootstrap.servers` names another node.
    pub names_other_controllers: bool,
    /// Called when the log fails and the node must stop.
    pub failed: Box<dyn Fn(String) + Send>,
}

/// The metadata log with the quorum's state machine and, while this node leads, the controller.
pub struct Driver {
    parts: DriverParts,
    log: MetadataLog,
    machine: Quorum,
    network: Arc<Network>,
    disk: DiskState,
    /// The machine's outputs that are not carried out yet, and the inputs that wait for them.
    outputs: VecDeque<Output>,
    results: VecDeque<Input>,
    /// The epoch that this node leads, and its first offset.
    leading: Option<(LeaderEpoch, Offset)>,
    active: Option<Active>,
    /// The last epoch whose leader was found dead.
    lost_epoch: Option<LeaderEpoch>,
    /// The image of all committed records.
    committed: ClusterImage,
    committed_end: Offset,
    /// Uncommitted records before this offset were replayed or fetched. They are only on the disk, because a whole
    /// log of decoded records takes many times the memory of its image.
    on_disk_end: Offset,
    /// The later ones, which this node has written as the controller.
    uncommitted: VecDeque<(Offset, MetadataRecord)>,
    /// The offset that this node must commit before it publishes anything: the first high watermark that it learns.
    catch_up_to: Option<Offset>,
    /// The end of the last image that the publisher was offered.
    offered_end: Offset,
    /// The topics that committed records have deleted since that image.
    deleted_topics: Vec<Uuid>,
    requests: BTreeMap<Ticket, oneshot::Sender<Result<Response, ErrorCode>>>,
    next_ticket: Ticket,
    /// Bytes of the log after the last snapshot.
    since_snapshot: u64,
    /// The bookkeeping for the metrics.
    notes: Notes,
    /// Limits the log lines about changes of the quorum role.
    role_lines: RateLimitedLog,
    /// Set by a shutdown: when the driver ends at the latest.
    stop_by: Option<Duration>,
}

impl Driver {
    /// Replays the log, and starts the quorum's state machine.
    pub fn open(parts: DriverParts) -> Result<Driver, String> {
        let log = MetadataLog::new(parts.disk.clone(), parts.directory.clone(), parts.log.clone());
        // An earlier run leaves a marker if this node has met the leader of another quorum with the same cluster id.
        foreign::check_no_foreign_quorum(&log.disk, &log.path)?;
        let mut committed = ClusterImage::new();
        // Only the snapshot is applied here. The records after it are applied once they are known to be committed.
        let replayed = log.replay(&mut |record| committed.apply(&record).map_err(|error| error.to_string()))?;
        let mut out = Vec::new();
        let now = Now { monotonic: parts.clock.monotonic(), wall_ms: parts.clock.now_ms() };
        let timeout = tasks::millis(parts.quorum.request_timeout_ms);
        let mut driver = Driver {
            machine: Quorum::start(parts.quorum.clone(), log.quorum_state()?, &replayed.facts, now, &mut out),
            network: Arc::new(Network::new(parts.kraft.clone(), parts.peers.clone(), parts.lost.clone(), timeout)),
            on_disk_end: log.end(),
            log,
            disk: DiskState::new(&parts.kraft, replayed.facts.identity),
            outputs: VecDeque::new(),
            results: VecDeque::new(),
            leading: None,
            active: None,
            lost_epoch: None,
            committed,
            committed_end: replayed.snapshot_end,
            uncommitted: VecDeque::new(),
            catch_up_to: None,
            offered_end: 0,
            deleted_topics: Vec::new(),
            requests: BTreeMap::new(),
            next_ticket: 0,
            since_snapshot: replayed.bytes,
            notes: Notes::of(replayed.last_ms, &replayed.facts.snapshots),
            role_lines: RateLimitedLog::new(),
            stop_by: None,
            parts,
        };

        driver.read_checksums();
        driver.carry_out(out)?;
        // A blocked driver has not carried out all outputs, so the machine's state may not be on disk.
        if !driver.disk.is_blocked {
            driver.notes.publish_status(&driver.machine, driver.parts.kraft.status());
        }
        Ok(driver)
    }

    /// Starts the event loop. The receiver completes when the driver has ended.
    pub fn spawn(mut self) -> std::io::Result<oneshot::Receiver<()>> {
        let wakeup = self.parts.kraft.0.driver.clone();
        let mut idle_since = self.parts.clock.monotonic();
        let step = move || {
            let began = self.parts.clock.monotonic();
            self.parts.kraft.status().add_idle_time(began.saturating_sub(idle_since));
            let next = self.step();
            idle_since = self.parts.clock.monotonic();
            self.parts.kraft.status().turns.record(idle_since.saturating_sub(began).as_micros() as u64);
            next
        };
        tasks::spawn_loop("controller", wakeup, Box::new(step))
    }

    /// Runs one round, which is one iteration of the event loop. Returns the time until the next timer, or `None` when
    /// the driver has ended.
    fn step(&mut self) -> Option<Duration> {
        // A driver that is ending takes no more messages, and only waits for its disk workers.
        let result = if self.is_ending() { self.poll_disk() } else { self.round() };
        if let Err(error) = result {
            tracing::error!(%error, "the metadata log failed; shutting down this node");
            (self.parts.failed)(error);
            return None;
        }
        let now = self.parts.clock.monotonic();
        if self.is_ending() {
            // No worker may write after the directory is closed.
            return self.disk.is_busy().then_some(MAX_WAIT);
        }
        let timers = [
            self.machine_deadline(),
            self.disk_deadline(),
            self.active.as_ref().and_then(Active::deadline),
            self.stop_by,
        ];
        Some(timers.into_iter().flatten().min().map_or(MAX_WAIT, |next| next.saturating_sub(now)).min(MAX_WAIT))
    }

    /// Whether a shutdown was requested, and the handover of the leadership is complete or out of time.
    fn is_ending(&self) -> bool {
        self.stop_by.is_some_and(|stop_by| stop_by <= self.parts.clock.monotonic() || self.machine.may_stop())
    }

    /// The next timer of the quorum's state machine. It has none while a full disk blocks the driver.
    fn machine_deadline(&self) -> Option<Duration> {
        self.machine.deadline().filter(|_| !self.disk.is_blocked)
    }

    fn now(&self) -> Now {
        Now { monotonic: self.parts.clock.monotonic(), wall_ms: self.parts.clock.now_ms() }
    }

    /// Feeds the quorum its messages and timers, lets the controller decide and write, and then publishes what is
    /// committed.
    fn round(&mut self) -> Result<(), String> {
        self.poll_disk()?;
        let messages = std::mem::take(&mut self.parts.kraft.0.inbox.lock().quorum);
        for message in messages {
            self.take_message(message)?;
        }
        if self.machine_deadline().is_some_and(|deadline| deadline <= self.parts.clock.monotonic()) {
            self.input(Input::Tick)?;
        }

        // No quorum input comes between the decisions and their append, so the offsets that they assume hold.
        self.activate_if_ready();
        self.announce_controller();
        self.decide_queued();
        // This runs the controller's timers, such as the end of a broker's session.
        self.expire_if_due();
        self.write()?;
        // The driver is blocked while a write that the quorum needs fails on a full disk. It publishes nothing then.
        if self.disk.is_blocked {
            return Ok(());
        }

        // The committed position is stored so that the quorum can recognize an unrelated log after a restart.
        self.store_committed();
        self.offer_committed();
        self.notes.publish_status(&self.machine, self.parts.kraft.status());
        *self.parts.kraft.0.stall.lock() = self.machine.stall();
        if let Some(active) = &mut self.active {
            // This responds to the commands whose records are committed.
            active.committed(self.committed_end);
            // Without uncommitted records both images are equal, so one copy in memory is enough.
            if self.uncommitted.is_empty() {
                active.share_image(&self.committed);
            }
        }

        self.snapshot_if_due()
    }

    /// Turns a message into an input of the quorum's state machine. `sender` is the summary of its own log that a peer
    /// attaches to its messages.
    fn take_message(&mut self, message: QuorumMessage) -> Result<(), String> {
        // A driver that a full disk has blocked acts like a paused process. A dropped request fails for its caller.
        if self.disk.is_blocked && !matches!(message, QuorumMessage::Input(Input::Shutdown)) {
            return Ok(());
        }

        let (input, sender) = match message {
            QuorumMessage::Request(listener, request, sender, reply) => {
                self.next_ticket += 1;
                self.requests.insert(self.next_ticket, reply);
                (Input::Request { ticket: self.next_ticket, listener, request }, sender)
            }
            QuorumMessage::Upgrade { level, validate_only, reply } => {
                self.next_ticket += 1;
                self.requests.insert(self.next_ticket, reply);
                (Input::UpgradeKRaftVersion { ticket: self.next_ticket, level, validate_only }, None)
            }
            QuorumMessage::Report(peers, reply) => {
                // The caller may have gone.
                let _ = reply.send(self.machine.report(&peers));
                return Ok(());
            }
            QuorumMessage::Response(input, sender) => (input, sender),
            QuorumMessage::Input(input) => (input, None),
        };

        // Some inputs also change the driver's own state.
        match &input {
            Input::Response { result: Ok(Response::Fetch(fetch)), .. } if fetch.error.is_none() => {
                // A high watermark counts as the goal for catching up only if it refers to this node's log: the
                // leader's log has the same origin, and does not diverge.
                let is_related = !sender.as_ref().is_some_and(|sender| self.machine.is_unrelated(sender));
                let is_usable = is_related && fetch.diverging.is_none();
                self.catch_up_to = self.catch_up_to.or(fetch.high_watermark.filter(|_| is_usable));
                // The leader passes on which voter has slow fsyncs, and each voter reports its own in the next arm.
                let slow_fsync = sender.as_ref().and_then(LogSummary::slow_fsync);
                self.parts.kraft.0.slow_fsyncs.leader_reported(slow_fsync, self.parts.clock.monotonic());
            }
            Input::Request { request: Request::Fetch(fetch), .. } if self.machine.voters().contains(&fetch.replica) => {
                let took = sender.as_ref().and_then(LogSummary::slow_fsync).map(|(_, took)| took);
                self.parts.kraft.0.slow_fsyncs.follower_reported(fetch.replica.id, took, self.parts.clock.monotonic());
            }
            // The hint can arrive several times, and is logged once for each epoch.
            &Input::LeaderLost { epoch, leader_id } if self.lost_epoch != Some(epoch) => {
                self.lost_epoch = Some(epoch);
                tracing::info!(
                    target: "quorum", epoch,
                    leader = leader_id,
                    "the leader of the metadata quorum refuses connections or is silent; starting an election"
                );
            }
            Input::Shutdown => {
                let handover = if self.leading.is_some() { HANDOVER_TIMEOUT } else { Duration::ZERO };
                self.stop_by = Some(self.parts.clock.monotonic() + handover);
            }
            _ => {}
        }

        self.input_from(sender.as_ref(), input)
    }

    fn input(&mut self, input: Input) -> Result<(), String> {
        self.input_from(None, input)
    }

    /// Runs one step of the quorum's state machine and carries out its outputs. While a full disk blocks the driver,
    /// the input is queued instead.
    fn input_from(&mut self, sender: Option<&LogSummary>, input: Input) -> Result<(), String> {
        if self.disk.is_blocked {
            self.results.push_back(input);
            return Ok(());
        }
        let mut out = Vec::new();
        let now = self.now();
        // `Step` remembers the role, so that a change can be logged with its reason.
        let step = Step::before(&self.machine, &input);
        self.machine.step_from(now, sender, input, &mut out);
        step.log(&self.machine, &out, &self.role_lines, now.monotonic);
        self.carry_out(out)
    }

    /// Carries out the machine's outputs in order, and then the inputs that result from them.
    fn carry_out(&mut self, out: Vec<Output>) -> Result<(), String> {
        self.outputs.extend(out);
        match self.drain_outputs() {
            Ok(()) => self.disk.is_blocked = false,
            // Another voter can lead, so this node waits for disk space. A sole voter stops with an error instead.
            Err(AppendFailure::Full(_)) if !self.is_sole_voter() => {
                self.disk.is_blocked = true;
                self.deactivate();
                // Dropping the senders fails the requests that wait.
                self.requests.clear();
                // This schedules another attempt at the write.
                return self.disk_is_full();
            }
            Err(failure) => return Err(failure.into()),
        }
        self.results.pop_front().map_or(Ok(()), |input| self.input(input))
    }

    /// Stops at the first write that fails, which stays in the queue.
    fn drain_outputs(&mut self) -> Result<(), AppendFailure> {
        // The identity holds the log's origin (the checksum of its first batch) and whether the log has all records
        // that this node has acknowledged. A sole voter needs no file for it: it is always complete, and its log shows
        // the origin.
        if !self.is_sole_voter() {
            self.store_identity()?;
        }
        self.share_summary();
        while let Some(output) = self.outputs.pop_front() {
            let is_write = matches!(output, Output::Persist(_) | Output::AppendControl { .. } | Output::Append(_));
            let retry = is_write.then(|| output.clone());
            match self.carry_out_one(output) {
                Ok(result) => self.results.extend(result),
                Err(failure) => {
                    if let Some(output) = retry {
                        self.outputs.push_front(output);
                    }
                    return Err(failure);
                }
            }
        }
        Ok(())
    }

    /// Publishes the summary of this node's log, which the network tasks attach to its messages.
    fn share_summary(&mut self) {
        *self.parts.kraft.0.summary.lock() = self.machine.log_summary();
    }

    /// Gives the quorum the checksums of the first batches of committed epochs, by which it recognizes unrelated logs.
    fn read_checksums(&mut self) {
        self.machine.read_checksums(|offset| self.log.epoch_checksum(offset));
        self.share_summary();
    }

    /// Carries out one output of the quorum's state machine, which does no I/O itself. Returns the input that reports
    /// its result, if it has one at once.
    fn carry_out_one(&mut self, output: Output) -> Result<Option<Input>, AppendFailure> {
        match output {
            // This writes and fsyncs the file `quorum-state`, which must precede every later output.
            Output::Persist(state) => self.persist(&state)?,
            // The quorum's own control records, such as a leader change, which it writes as the leader.
            Output::AppendControl { base_offset, epoch, records } => {
                self.log.append_control(base_offset, epoch, &records, self.now().wall_ms)?;
            }
            Output::Append(batches) => self.append_fetched(&batches)?,
            Output::Truncate { end_offset } => {
                // `write_blocking` reports the write's duration to the state machine, so that it does not take the
                // pause for the silence of its peers.
                self.write_blocking(|log| log.truncate(end_offset))?;
                self.on_disk_end = self.on_disk_end.min(self.log.end());
                self.uncommitted.retain(|(offset, _)| *offset < end_offset);
                self.notes.truncated(end_offset);
            }
            // The result is `None` if a disk worker does the fsync and reports it later.
            Output::Sync { end_offset, epoch } => return Ok(self.sync(end_offset, epoch)?),
            // The response or the failure arrives later, as an input with the same correlation id.
            Output::Send { correlation, to, request } => self.network.send(correlation, to, request),
            Output::Respond { ticket, response } => {
                // The ticket identifies a waiting request. If its peer has gone, the records need not be read.
                if let Some(reply) = self.requests.remove(&ticket).filter(|reply| !reply.is_closed()) {
                    // The peer may disconnect meanwhile.
                    let _ = reply.send(response.and_then(|response| self.with_content(response)));
                }
            }
            Output::Commit { high_watermark } => self.commit(high_watermark)?,
            Output::BecameLeader { epoch, epoch_start_offset } => {
                tracing::info!(target: "quorum", epoch, "became the leader of the metadata quorum");
                self.leading = Some((epoch, epoch_start_offset));
                // A leader has caught up when the first record of its own epoch is committed.
                self.catch_up_to.get_or_insert(epoch_start_offset + 1);
            }
            Output::LostLeadership { epoch } => {
                // The change of the role is logged with its reason.
                tracing::debug!(target: "quorum", epoch, "no longer the leader of the metadata quorum");
                // The first record of that epoch may be truncated, so the next leader decides when this node has
                // caught up.
                self.catch_up_to.take_if(|_| self.offered_end == 0);
                // This stops the controller. Commands whose records are not committed fail with `NOT_CONTROLLER`.
                self.deactivate();
            }
            Output::LeaderChanged { epoch, leader_id } => {
                // These calls only update the metrics and the history that the node reports.
                self.notes.leader_changed(leader_id, self.parts.clock.monotonic(), self.parts.kraft.status());
                if let Some(leader) = leader_id {
                    self.parts.kraft.status().history.quorum_leader(leader, epoch, self.parts.clock.now_ms());
                }
                if let Some(leader) = leader_id.filter(|&id| id != self.parts.quorum.local_id()) {
                    tracing::info!(target: "quorum", epoch, leader, "following the leader of the metadata quorum");
                }
            }
            // A download starts by deleting what an earlier attempt has left.
            Output::BeginSnapshot(id) => self.log.abandon_snapshot(id),
            Output::AppendSnapshot { id, position, bytes } => {
                // The check at the end of the download rejects a file with a missing piece.
                if let Err(error) = self.log.write_snapshot_piece(id, position, &bytes) {
                    tracing::warn!(%error, snapshot = %id, "cannot write a chunk of a metadata snapshot");
                }
            }
            Output::InstallSnapshot(id) => return Ok(Some(self.install_snapshot(id)?)),
            Output::AbandonSnapshot(id) => self.log.abandon_snapshot(id),
            Output::Alarm(alarm) => self.report(&alarm)?,
        }
        Ok(None)
    }

    /// Logs an abnormal condition that the quorum reports. An error means that the node must stop. `left_out` counts
    /// the lines that the rate limit has suppressed.
    fn report(&self, alarm: &Alarm) -> Result<(), String> {
        static FOREIGN: RateLimitedLog = RateLimitedLog::new();
        static UNEXPECTED: RateLimitedLog = RateLimitedLog::new();
        let now = self.parts.clock.monotonic();
        match alarm {
// The leader of another quorum with the same cluster id has contacted this sole voter, which was meant to
// join that quorum. The marker file prevents further starts.
            Alarm::ForeignLeader { .. } if self.parts.names_other_controllers => {
                return Err(self.log.mark_foreign_quorum(alarm));
            }
            // This node is configured to run alone, so a stray request must not stop it.
            Alarm::ForeignLeader { .. } => FOREIGN.log(now, |left_out| {
                tracing::error!(target: "quorum", left_out, "{alarm}; this node does not follow it. {}", foreign::REMEDY);
            }),
            Alarm::UnrelatedLog { node_id, .. } => foreign::report_unrelated(&self.parts.kraft, *node_id, alarm),
            Alarm::TruncationBelowHighWatermark { .. } => {
                let leader_id = self.machine.leader_id().unwrap_or(types::NO_NODE);
                foreign::report_unrelated(&self.parts.kraft, leader_id, alarm);
            }
            Alarm::QuorumLost(_) | Alarm::CannotJoin(_) => tracing::warn!(target: "quorum", "{alarm}"),
            _ => UNEXPECTED.log(now, |left_out| {
                tracing::warn!(target: "quorum", event = %alarm, left_out, "unexpected event in the metadata quorum");
            }),
        }
        Ok(())
    }

    /// Appends the leader's batches. Their records are read from the disk again when they are committed.
    fn append_fetched(&mut self, batches: &Batches) -> Result<(), AppendFailure> {
        let fetched = fetched::decode(&batches.bytes)?;
        self.log.append_fetched(&batches.bytes)?;
        self.since_snapshot += batches.bytes.len() as u64;
        self.parts.kraft.status().fetched_records.add(fetched.records);
        self.notes.fetched(self.log.end(), fetched.last_ms, self.parts.clock.monotonic());
        self.on_disk_end = self.log.end();
        // `on_disk_end` covers the whole log, including the records that this node wrote as the controller.
        self.uncommitted.clear();
        Ok(())
    }

    /// Reads the records or snapshot bytes of a response. This happens here, where no truncation can come between.
    fn with_content(&self, mut response: Response) -> Result<Response, ErrorCode> {
        let unreadable = |error: String| {
            tracing::error!(%error, "cannot read the metadata log for a follower");
            ErrorCode::UnknownServerError
        };
        match &mut response {
            Response::Fetch(fetch) => {
                if let FetchedRecords::ReadFrom { offset, max_bytes } = fetch.records {
                    let bytes = self.log.read(offset, max_bytes).map_err(unreadable)?;
                    // Only the bytes are sent, so the batches need no description.
                    fetch.records = FetchedRecords::Received(Batches { bytes, batches: Vec::new() });
                }
            }
            Response::FetchSnapshot(piece) => {
                if let (&SnapshotBytes::Read { max_bytes }, Some(id)) = (&piece.bytes, piece.id) {
                    let read = self.log.read_snapshot_piece(id, piece.position, max_bytes);
                    piece.bytes = SnapshotBytes::Received(read.map_err(|error| unreadable(error.to_string()))?);
                }
            }
            _ => {}
        }
        Ok(response)
    }

    /// Applies the records below the high watermark to the committed image: first those that are only on the disk, then
    /// those that this node has decided.
    fn commit(&mut self, high_watermark: Offset) -> Result<(), String> {
        self.log.committed(high_watermark);
        self.read_checksums();

        let mut applied = 0;
        let mut apply = |offset: Offset, record: MetadataRecord| {
            self.committed.apply(&record).map_err(|error| format!("record {offset} of the metadata log: {error}"))?;
            if let MetadataRecord::RemoveTopic(removed) = record {
                self.deleted_topics.push(removed.topic_id);
            }
            applied += 1;
            Ok(())
        };
        self.log.read_records(self.committed_end..self.on_disk_end.min(high_watermark), &mut apply)?;
        while let Some((offset, record)) = self.uncommitted.pop_front_if(|(offset, _)| *offset < high_watermark) {
            apply(offset, record)?;
        }
        self.committed_end = self.committed_end.max(high_watermark);

        let status = self.parts.kraft.status();
        status.batches.record(applied);
        self.notes.committed(high_watermark, self.parts.clock.monotonic(), status);
        Ok(())
    }

    /// Hands the committed image to the publisher, the thread that applies metadata to the broker's replicas and
    /// caches. An image that it has not taken yet is replaced. Nothing is offered until this node has caught up.
    fn offer_committed(&mut self) {
        if self.catch_up_to.is_none_or(|end| self.committed_end < end) || self.offered_end == self.committed_end {
            return;
        }
        self.offered_end = self.committed_end;
        self.notes.caught_up();
        let shared = &self.parts.kraft.0;
        let mut slot = shared.committed.lock();
        // The deletions of a replaced image must still reach the publisher.
        let mut deleted_topics = slot.take().map(|earlier| earlier.deleted_topics).unwrap_or_default();
        deleted_topics.append(&mut self.deleted_topics);
        *slot = Some(Committed {
            origin: self.machine.origin(),
            // `published` leaves out the records of a metadata transaction that is still open.
            image: Arc::new(self.committed.published().clone()),
            offset: self.committed_end - 1,
            kraft_version: self.machine.kraft_version(),
            deleted_topics,
        });
        shared.publisher.wake();
    }

    /// Replaces the log and the committed image with a downloaded snapshot. Returns the input that tells the quorum
    /// whether it was installed or rejected.
    fn install_snapshot(&mut self, id: SnapshotId) -> Result<Input, String> {
        let downloaded = match self.log.check_download(id, &self.committed) {
            Ok(downloaded) => downloaded,
            Err(error) => {
                tracing::warn!(%error, snapshot = %id, "rejected the leader's metadata snapshot");
                self.log.abandon_snapshot(id);
                return Ok(Input::SnapshotRejected { id });
            }
        };
        // These topics were created in the part of the log that is not applied yet.
        let mut unapplied_topics = Vec::new();
        let read = self.log.read_records(self.committed_end..self.log.end(), &mut |_, record| {
            if let MetadataRecord::Topic(topic) = record {
                unapplied_topics.push(topic.topic_id);
            }
            Ok(())
        });
        // The installation continues, because the read only finds topics that may have been deleted.
        if let Err(error) = read {
            tracing::warn!(%error, "cannot read the metadata log that the leader's snapshot replaces");
        }

        self.write_blocking(|log| log.install_snapshot(id))?;
        tracing::info!(end_offset = id.end_offset, "installed the leader's metadata snapshot");
        // This node never sees the records that deleted the topics which the snapshot lacks.
        let known = self.committed.topics().map(|topic| topic.id).chain(unapplied_topics);
        self.deleted_topics.extend(known.filter(|&id| downloaded.image.topic_by_id(id).is_none()));
        self.committed = downloaded.image;
        self.committed_end = id.end_offset;
        self.on_disk_end = id.end_offset;
        self.uncommitted.clear();
        self.since_snapshot = 0;
        self.notes.installed_snapshot();
        Ok(downloaded.installed)
    }
}

impl Drop for Driver {
    /// Fails everything that waits for the driver.
    fn drop(&mut self) {
        let shared = &self.parts.kraft.0;
        // The commands are dropped after the lock is released.
        let unanswered = std::mem::replace(&mut *shared.inbox.lock(), Inbox { is_closed: true, ..Inbox::default() });
        drop(unanswered);
        shared.active.set(ActiveController::Stopped);
        shared.publisher.wake();
    }
}
