//! The controller while this node is the active one: it decides commands, writes their records, and replies when the
//! records are committed. A decision sees the records of all earlier ones, committed or not.

use std::collections::VecDeque;
use std::time::Duration;

use internal_records::MetadataRecord;
use metadata::{Answer, ClusterImage, Command, Controller, ControllerOptions, Soft};
use state_machine::{Decision, Ledger, Now};
use tokio::sync::oneshot;
use types::{ErrorCode, LeaderEpoch, Offset};

use super::Decided;
use super::events::{Cause, EventLog};

/// The records of one decision, each with the version to write.
pub(super) type Draft = Vec<(MetadataRecord, i16)>;

/// The active controller. Dropping it fails the commands that wait with NOT_CONTROLLER.
pub(super) struct Active {
    pub(super) epoch: LeaderEpoch,
    ledger: Controller,
    soft: Soft,
    events: EventLog,
    /// Decisions that are not in the log yet.
    drafts: Vec<Draft>,
    drafted_records: usize,
    /// Answers that wait until the log is committed up to an offset.
    waiting: VecDeque<(Offset, Answer, oneshot::Sender<Decided>)>,
}

impl Active {
    /// Starts from the committed image. `ledger` is the controller's replicated state machine, and `soft` is its state
    /// that is only in memory, such as the brokers' sessions.
    pub(super) fn new(epoch: LeaderEpoch, options: ControllerOptions, image: ClusterImage) -> Active {
        let ledger = Controller::from_image(options, image);
        let soft = Soft::default();
        Active {
            epoch,
            ledger,
            soft,
            events: EventLog::default(),
            drafts: Vec::new(),
            drafted_records: 0,
            waiting: VecDeque::new(),
        }
    }

    pub(super) fn image(&self) -> &ClusterImage {
        self.ledger.image()
    }

    /// When [`Active::expire`] has work.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.ledger.deadline(&self.soft)
    }

    /// Decides a command. `log_end` is the end of the log without the drafts, the decisions that are not appended yet.
    /// `reply` gets the response once the records are committed. It is `None` if no caller waits for one.
    pub(super) fn decide(
        &mut self,
        mut command: Command,
        reply: Option<oneshot::Sender<Decided>>,
        log_end: Offset,
        now: Now,
    ) {
        // The state machine does not know offsets. With the offset of the command's first record, it can tell when a
        // broker has read its registration, and when all brokers have read the records of a controlled shutdown.
        let next_offset = log_end + self.drafted_records as Offset;
        match &mut command {
            Command::RegisterBroker(register)
            | Command::ReplaceBroker(register, _)
            | Command::ReplaceIntactBroker(register, _) => register.next_offset = next_offset,
            Command::BrokerHeartbeat(heartbeat) | Command::HeartbeatWithLogs(heartbeat, _) => {
                heartbeat.next_offset = next_offset
            }
            _ => {}
        }
        // The cause serves only the log lines about what the decision changes.
        let cause = Cause::of(&command);
        // A ticket assigns responses to requests. The controller responds at once and only once, so any ticket will do.
        let ticket = 0;
        let Decision { records, mut answers } = self.ledger.decide(&mut self.soft, now, ticket, command);
        self.draft(records, cause, now);
        if let Some(((_, answer), reply)) = answers.pop().zip(reply) {
            // A response without records waits too, because it may depend on uncommitted decisions.
            self.waiting.push_back((log_end + self.drafted_records as Offset, answer, reply));
        }
    }

    /// Fences brokers whose session has expired, and runs the periodic work.
    pub(super) fn expire(&mut self, now: Now) {
        let decision = self.ledger.expire(&mut self.soft, now);
        self.draft(decision.records, Cause::Timer, now);
    }

    /// Applies a decision's records to the controller's image, logs what they change, and queues them for the append.
    fn draft(&mut self, records: Vec<MetadataRecord>, cause: Cause, now: Now) {
        if records.is_empty() {
            return;
        }
        let before = self.ledger.image().clone();
        let mut draft = Vec::with_capacity(records.len());
        for record in records {
            // The version is chosen for each record, because an earlier one of the decision can change
            // `metadata.version`.
            let version = record.highest_version(self.ledger.image().metadata_version().level());
            self.ledger.apply(&record);
            draft.push((record, version));
        }
        self.events.decided(&before, self.ledger.image(), cause, now.monotonic);
        self.drafted_records += draft.len();
        self.drafts.push(draft);
    }

    /// Takes the decisions that the caller must now append.
    pub(super) fn take_drafts(&mut self) -> Vec<Draft> {
        self.drafted_records = 0;
        std::mem::take(&mut self.drafts)
    }

    /// The disk is full, so the decisions past `log_end` did not happen. `image` is what the log holds.
    /// Their commands fail with KAFKA_STORAGE_ERROR.
    pub(super) fn roll_back(&mut self, image: ClusterImage, log_end: Offset) {
        self.ledger = Controller::from_image(self.ledger.options().clone(), image);
        while let Some((_, answer, reply)) = self.waiting.pop_back_if(|(end, ..)| *end > log_end) {
            // The client may have disconnected.
            let _ = reply.send(Ok((Controller::refuse(answer, ErrorCode::KafkaStorageError), types::NO_OFFSET)));
        }
    }

    /// Replaces the controller's image with a clone of `image`, which has all records of the log, so that both share
    /// their memory. With drafts the two differ, and nothing happens.
    pub(super) fn share_image(&mut self, image: &ClusterImage) {
        if self.drafts.is_empty() {
            self.ledger.share_image(image);
        }
    }

    /// Replies to the commands whose records are committed.
    pub(super) fn committed(&mut self, high_watermark: Offset) {
        while let Some((end, answer, reply)) = self.waiting.pop_front_if(|(end, ..)| *end <= high_watermark) {
            // The offset is the last one that the response depends on. The send fails if the client has disconnected.
            let _ = reply.send(Ok((answer, end - 1)));
        }
    }
}
