//! Runs the controller's state machine while this node leads: it activates it, and appends what it decides.

use metadata::Command;
use metadata::controller::{Activate, BrokerHeartbeat};
use quorum::Input;
use replica_manager::peers::Address;

use super::{Driver, MAX_COMMANDS_PER_ROUND, MAX_ROUND_TIME};
use crate::kraft::controller::Active;
use crate::kraft::log::AppendFailure;
use crate::kraft::{ActiveController, QueuedCommand};

impl Driver {
    /// The controller becomes active when everything before its own epoch is committed and applied.
    pub(super) fn activate_if_ready(&mut self) {
        // The quorum has no epoch to append in once this node resigns or loses the leadership.
        if self.active.is_some() && self.machine.append_epoch().is_none() {
            self.deactivate();
        }
        let Some((epoch, start)) = self.leading else { return };
        // `start` is the offset of the epoch's first record, which must be committed too.
        if self.active.is_some() || self.committed_end <= start || self.machine.append_epoch() != Some(epoch) {
            return;
        }
        // The uncommitted records before `on_disk_end` were replayed or fetched, so they belong to earlier epochs.
        debug_assert!(self.on_disk_end <= self.committed_end, "earlier epochs are applied");
        let mut active = Active::new(epoch, self.parts.controller.clone(), self.committed.clone());
        // The first command writes the bootstrap records if the log lacks them. No caller waits for its response.
        let activate = Command::Activate(Activate { bootstrap: self.parts.bootstrap.clone() });
        active.decide(activate, None, self.log.end(), self.now());
        self.active = Some(active);
        // `notes` keeps the numbers for the metrics.
        self.notes.activated();
    }

    /// Ends the controller. Commands whose records are committed get their responses, and the others fail with
    /// NOT_CONTROLLER.
    pub(super) fn deactivate(&mut self) {
        self.leading = None;
        if let Some(mut active) = self.active.take() {
            active.committed(self.committed_end);
        }
    }

    /// Publishes where the active controller is, for the other tasks of this node.
    pub(super) fn announce_controller(&self) {
        let leader = self.machine.leader_id().filter(|&id| id != self.parts.quorum.local_id());
        // A driver is blocked while its disk is full. A blocked observer keeps the leader that it knows. Its heartbeats
        // and fitness reports continue, so the controller moves only what fitter replicas can take.
        let is_blocked_voter = self.disk.is_blocked && self.machine.is_voter();
        // `rejects_leader` means that the leader's log does not share its history with this node's.
        let leader = leader.filter(|_| !is_blocked_voter && !self.machine.rejects_leader());
        let endpoint = self.machine.leader_endpoints().of(&self.parts.quorum.listener);
        self.parts.kraft.active().set(match (&self.active, leader.zip(endpoint)) {
            (Some(active), _) => ActiveController::Here(active.epoch),
            (None, Some((id, endpoint))) => {
                let address = Address { host: endpoint.host.clone(), port: endpoint.port };
                ActiveController::At { id, epoch: self.machine.epoch(), address }
            }
            (None, None) => ActiveController::Unknown,
        });
    }

    /// Decides the queued commands, the urgent ones first. Ordinary ones are taken only while the round has time.
    pub(super) fn decide_queued(&mut self) {
        let began = self.parts.clock.monotonic();
        for _ in 0..MAX_COMMANDS_PER_ROUND {
            let has_time = self.parts.clock.monotonic().saturating_sub(began) < MAX_ROUND_TIME;
            let mut inbox = self.parts.kraft.0.inbox.lock();
            let next = match inbox.urgent.pop_front() {
                None if inbox.ordinary.is_empty() => return,
                None if has_time => inbox.ordinary.pop_front(),
                next => next,
            };
            drop(inbox);
            match next {
                Some(queued) => self.decide(queued),
                None => break,
            }
        }
        // A limit has ended the loop, so the next round must start without waiting for a timer.
        self.parts.kraft.0.driver.wake();
    }

    fn decide(&mut self, queued: QueuedCommand) {
        let now = self.now();
        let status = self.parts.kraft.status();
        // Dropping the command fails it with NOT_CONTROLLER.
        let Some(active) = &mut self.active else { return };
        status.commands.add(1);
        status.waits.record(now.monotonic.saturating_sub(queued.queued_at).as_micros() as u64);
        // Only registered brokers are noted, which bounds the table.
        if let Command::BrokerHeartbeat(heartbeat) | Command::HeartbeatWithLogs(heartbeat, _) = &*queued.command
            && active.image().broker(heartbeat.broker_id).is_some()
        {
            status.note_heartbeat(heartbeat.broker_id, now.monotonic);
        }
        active.decide(*queued.command, Some(queued.reply), self.log.end(), now);
    }

    /// Runs the controller's timers, such as the end of a broker's session.
    pub(super) fn expire_if_due(&mut self) {
        let now = self.now();
        let is_due = |active: &&mut Active| active.deadline().is_some_and(|deadline| deadline <= now.monotonic);
        let Some(active) = self.active.as_mut().filter(is_due) else { return };
        // This process's broker is alive if this thread is. After a pause of the whole process, it is not fenced.
        let broker_id = self.parts.quorum.local_id();
        let broker_epoch = self.parts.cluster.broker_epoch();
        // The epoch is negative if this process has no registered broker.
        if broker_epoch >= 0 && active.image().is_active(broker_id) {
            // `Active::decide` fills in `next_offset`, and `None` below means that no caller waits for the response.
            let heartbeat = BrokerHeartbeat {
                broker_id,
                broker_epoch,
                current_metadata_offset: self.parts.cluster.published_offset(),
                want_fence: false,
                want_shut_down: false,
                offline_log_dirs: Vec::new(),
                cordoned_log_dirs: None,
                next_offset: 0,
            };
            active.decide(Command::BrokerHeartbeat(heartbeat), None, self.log.end(), now);
        }
        active.expire(now);
    }

    /// Appends what the controller has decided. An error means that the log has failed and the node must stop.
    pub(super) fn write(&mut self) -> Result<(), String> {
        let now = self.now();
        let can_resign = !self.is_sole_voter();
        let Some(active) = &mut self.active else { return Ok(()) };
        let epoch = active.epoch;
        // Each draft has the records of one decision, which is the handling of one request or timeout. Each record
        // comes with the version in which to write it.
        let drafts = active.take_drafts();
        if drafts.is_empty() {
            return Ok(());
        }

        let base = self.log.end();
        let size_before = self.log.size();
        let end_offset = match self.log.append_records(&drafts, epoch, now.wall_ms) {
            Ok(end_offset) => end_offset,
            Err(AppendFailure::Broken(reason)) => return Err(reason),
            // The disk is full, and nothing was appended. The commands fail with NOT_CONTROLLER, so that they are
            // retried at the successor.
            Err(AppendFailure::Full(_)) if can_resign => {
                self.deactivate();
                // This tells the quorum that the log is not writable, and schedules a retry.
                return self.disk_is_full();
            }
            // A sole voter has no successor. It stays active, and forgets the decisions that it could not write.
            Err(AppendFailure::Full(_)) => {
                tracing::warn!(
                    "the disk of the metadata log is full: metadata changes are rejected until disk space is freed"
                );
                // The controller's image includes the lost decisions, so it is rebuilt from the records in the log.
                // `roll_back` fails their commands with KAFKA_STORAGE_ERROR.
                let mut image = self.committed.clone();
                self.uncommitted
                    .iter()
                    .try_for_each(|(_, record)| image.apply(record))
                    .map_err(|error| error.to_string())?;
                active.roll_back(image, base);
                return Ok(());
            }
        };

        // `since_snapshot` is the log's bytes after the last snapshot. `status` and `notes` keep numbers for the
        // metrics.
        self.since_snapshot += self.log.size().saturating_sub(size_before);
        self.parts.kraft.status().records.add((end_offset - base) as u64);
        self.notes.wrote(end_offset, now);
        // The records stay in memory until they are committed. The quorum's state machine then learns of the append.
        self.uncommitted.extend((base..).zip(drafts.into_iter().flatten().map(|(record, _)| record)));
        self.input(Input::Appended { epoch, end_offset })
    }
}
