//! `TransactionCoordinator`, the ledger of one partition of `__transaction_state`, and `DecisionContext`, the context
//! of one decision.
//!
//! A *decision* is the handling of one command or of the due timers. The *driver* is the code around the ledger that
//! does the I/O. An *order* tells it to carry out a side effect, such as writing a transaction's markers.

use std::collections::BTreeMap;
use std::time::Duration;

use state_machine::{DRIVER, Ledger, Now, Ticket};
use types::{ErrorCode, Str};

use crate::markers::Ending;
use crate::record::estimated_bytes;
use crate::timers::Timer;
use crate::transaction::LAST_EPOCH;
use crate::{Answer, Command, Decision, Soft, Transaction, TransactionOptions, TransactionRecord, TransactionState};

/// A coordinator that has just loaded an open transaction aborts it no sooner than this. Its producer may have been
/// looking for the coordinator, which must not use up a short timeout. Kafka's first check can take 10 s.
const GRACE_AFTER_LOAD_MS: i64 = 3_000;

/// The ledger of one partition of the transaction topic: a replicated state machine with the transactions in its log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TransactionCoordinator {
    pub(crate) transactions: BTreeMap<Str, Transaction>,
    /// Their approximate memory.
    bytes: usize,
}

impl TransactionCoordinator {
    /// The soft state of a coordinator that starts now: open transactions keep their deadlines, and the markers of
    /// prepared ones are ordered at the first call of `expire`.
    /// The soft state is what a coordinator keeps only in memory.
    pub fn resume(&self, options: TransactionOptions, now: Now) -> Soft {
        let mut soft = Soft::new(options, now);
        soft.bytes.set(self.bytes);
        for (id, transaction) in &self.transactions {
            if transaction.state == TransactionState::Ongoing {
                soft.schedule_abort(id, left_ms(transaction, now).max(GRACE_AFTER_LOAD_MS), now);
            }
            if transaction.state.is_prepared() {
                soft.timers.schedule(Timer::Markers(id.clone()), now.monotonic);
            }
            let has_ended = transaction.state.is_prepared() || transaction.state.is_complete();
            // From transaction version 2 the end of a transaction bumps the epoch. A retry whose response was lost
            // still carries the previous epoch, which is not stored.
            if has_ended && transaction.client_version >= 2 {
                soft.remember_last_epoch(id, transaction);
            }
        }
        soft
    }

    /// The state of a transactional id.
    pub fn transaction(&self, transactional_id: &str) -> Option<&Transaction> {
        self.transactions.get(transactional_id)
    }

    /// How many transactional ids there are.
    pub fn id_count(&self) -> usize {
        self.transactions.len()
    }

    /// Publishes this coordinator's memory use to the others. Its next decision does so too, but may be far away.
    pub fn share_usage(&self, soft: &mut Soft) {
        soft.bytes.set(self.bytes);
    }

    /// How many transactional ids are in each state, in the order of the states.
    pub fn count_by_state(&self) -> [usize; TransactionState::ALL.len()] {
        let mut counts = [0; TransactionState::ALL.len()];
        for transaction in self.transactions.values() {
            counts[transaction.state as usize] += 1;
        }
        counts
    }
}

impl Soft {
    /// Sets the deadline of a transaction that is open.
    fn watch(&mut self, id: &Str, transaction: &Transaction, now: Now) {
        if transaction.state == TransactionState::Ongoing {
            self.schedule_abort(id, left_ms(transaction, now), now);
        }
    }

    /// Schedules the abort for the first multiple of the check interval from the deadline on, which is in `left_ms`.
    /// Kafka aborts at its next periodic check, and applications whose transactions overrun a little depend on that.
    fn schedule_abort(&mut self, id: &Str, left_ms: i64, now: Now) {
        let deadline_ms = now.wall_ms.saturating_add(left_ms);
        // The time from the deadline to the next multiple of the check interval.
        let until_check_ms = deadline_ms.saturating_neg().rem_euclid(self.options.abort_interval_ms.max(1));
        self.timers.schedule(Timer::TimeOut(id.clone()), now.after_ms(left_ms.saturating_add(until_check_ms)));
    }

    /// Remembers the epoch that the client had before its transaction ended.
    fn remember_last_epoch(&mut self, id: &Str, transaction: &Transaction) {
        // The successor is the producer id and epoch for the next transaction.
        match transaction.successor().epoch {
            // This epoch is reserved for fencing, so it is not the result of a client's own end of a transaction.
            i16::MAX => {}
            // Epoch 0 belongs to a new producer id, so the client had the last epoch of the old one.
            0 => {
                self.last_epochs.insert(id.clone(), LAST_EPOCH);
            }
            1.. => {
                self.last_epochs.insert(id.clone(), transaction.producer.epoch - 1);
            }
            // A negative epoch. Vltava never writes such a record.
            _ => {}
        }
    }
}

impl Ledger for TransactionCoordinator {
    type Record = TransactionRecord;
    type Command = Command;
    type Answer = Answer;
    type Soft = Soft;

    fn decide(&self, soft: &mut Soft, now: Now, ticket: Ticket, command: Command) -> Decision {
        let mut context = DecisionContext::begin(self, soft, now);
        context.decide(ticket, command);
        context.out
    }

    fn apply(&mut self, record: &TransactionRecord) {
        match record {
            TransactionRecord::Transaction { transactional_id, transaction, .. } => {
                self.bytes += transaction.bytes(transactional_id);
                let before = self.transactions.insert(transactional_id.clone(), transaction.clone());
                self.bytes -= before.map_or(0, |before| before.bytes(transactional_id));
            }
            TransactionRecord::Removed { transactional_id } => {
                let removed = self.transactions.remove(transactional_id.as_str());
                self.bytes -= removed.map_or(0, |removed| removed.bytes(transactional_id));
            }
            TransactionRecord::Unknown { .. } => {}
        }
    }

    fn deadline(&self, soft: &Soft) -> Option<Duration> {
        soft.timers.first_due()
    }

    fn expire(&self, soft: &mut Soft, now: Now) -> Decision {
        let mut context = DecisionContext::begin(self, soft, now);
        let mut written_bytes = 0;

        // A timer that is rescheduled for this same moment waits for the next call, so that this call terminates. After
        // a long stop many timers are due at once; those whose records would make the batch too large also wait for the
        // next call.
        for _ in 0..context.soft.timers.count_due(now.monotonic) {
            // Half of the batch limit leaves room for the records of the next timer.
            if written_bytes > context.soft.options.max_record_bytes / 2 {
                break;
            }
            let Some(timer) = context.soft.timers.pop_due(now.monotonic) else { break };

            let first_new_record = context.out.records.len();
            match timer {
                Timer::TimeOut(id) => context.time_out(&id),
                // The transaction was prepared when this coordinator started, so the driver is asked to write its
                // markers.
                Timer::Markers(id) => context.order_markers(&id, Ending::Resumed),
                // These requests were waiting for a transaction to complete, and now fail.
                Timer::Held(id) => context.stop_holding(&id),
                // This removes the transactional ids that have not been used for their expiration time.
                Timer::Expiration => context.remove_expired(),
            }
            let new_records = &context.out.records[first_new_record..];
            written_bytes += new_records.iter().map(TransactionRecord::estimated_bytes).sum::<usize>();
        }
        context.out
    }

    fn refuse(answer: Answer, code: ErrorCode) -> Answer {
        answer.refused(code)
    }
}

/// The context of one decision, with the durable state to read, the soft state to change, and the output so far.
pub(crate) struct DecisionContext<'a> {
    pub(crate) durable: &'a TransactionCoordinator,
    pub(crate) soft: &'a mut Soft,
    pub(crate) now: Now,
    pub(crate) out: Decision,
    /// The transactions that this decision has changed. One decision may write a transactional id more than once.
    changed: BTreeMap<Str, Transaction>,
}

impl<'a> DecisionContext<'a> {
    fn begin(durable: &'a TransactionCoordinator, soft: &'a mut Soft, now: Now) -> DecisionContext<'a> {
        // The memory limit applies to all coordinators together, so the shared total must be current.
        durable.share_usage(soft);
        DecisionContext { durable, soft, now, out: Decision::default(), changed: BTreeMap::new() }
    }

    pub(crate) fn decide(&mut self, ticket: Ticket, command: Command) {
        match command {
            Command::InitProducerId(command) => self.init_producer_id(ticket, command),
            Command::AddPartitions(command) => self.add_partitions(ticket, command),
            Command::VerifyPartitions(command) => self.verify_partitions(ticket, command),
            Command::End(command) => self.end(ticket, command),
            Command::MarkersWritten(command) => self.markers_written(ticket, &command),
            // The driver has skipped an order of markers for this id, because another one was in progress.
            Command::OrderMarkers(transactional_id) => {
                self.order_markers(&transactional_id, Ending::Resumed);
                self.answer(ticket, Answer::Done(ErrorCode::None));
            }
            Command::Describe(transactional_id) => self.describe(ticket, &transactional_id),
            Command::List(command) => self.list(ticket, &command),
        }
    }

    /// Adds the response to a request. It is sent once the records of this decision are committed.
    pub(crate) fn answer(&mut self, ticket: Ticket, answer: Answer) {
        self.out.answers.push((ticket, answer));
    }

    /// Adds an order, which the driver carries out once the records of this decision are committed.
    pub(crate) fn order(&mut self, answer: Answer) {
        self.out.answers.push((DRIVER, answer));
    }

    /// The state of a transactional id, including this decision's records.
    pub(crate) fn transaction(&self, transactional_id: &str) -> Option<&Transaction> {
        self.changed.get(transactional_id).or_else(|| self.durable.transactions.get(transactional_id))
    }

    /// Adds a record with the new state of a transactional id to the decision. Schedules the abort by timeout if a
    /// transaction opens, and cancels it if one ends. Further writes to an open transaction do not move its deadline.
    pub(crate) fn write(&mut self, transactional_id: &Str, transaction: Transaction) {
        // Reuse the stored key, or copy the id, so that it does not keep the request's buffer alive.
        let id = match self.durable.transactions.get_key_value(transactional_id.as_str()) {
            Some((id, _)) => id.clone(),
            None => transactional_id.detached(),
        };
        // The state keeps the producer id from before this write. A producer whose epochs are exhausted gets a new id,
        // and the old one identifies its retry if that response is lost.
        let previous_producer_id = self.transaction(&id).map(|before| before.producer.id);
        let transaction = Transaction {
            previous_producer_id: previous_producer_id.unwrap_or(transaction.previous_producer_id),
            last_update_ms: self.now.wall_ms,
            ..transaction
        };

        if let Some(before) = self.transaction(&id) {
            let is_same_producer = before.producer.id == transaction.producer.id;
            debug_assert!(
                !is_same_producer || before.producer.epoch <= transaction.producer.epoch,
                "a fenced epoch returns"
            );
        }

        let was_open = self.transaction(&id).is_some_and(|before| before.state == TransactionState::Ongoing);
        let is_open = transaction.state == TransactionState::Ongoing;
        if is_open && !was_open {
            self.soft.watch(&id, &transaction, self.now);
        } else if was_open && !is_open {
            self.soft.timers.cancel(Timer::TimeOut(id.clone()));
        }

        // The cluster's transaction version selects the record's version, and version 0 cannot store some fields, such
        // as the previous producer id. `changed` gets the record's copy, so that it has what applying the record will
        // give.
        let record = TransactionRecord::of(&id, transaction, self.soft.options.transaction_version);
        if let TransactionRecord::Transaction { transaction, .. } = &record {
            self.changed.insert(id, transaction.clone());
        }
        self.out.records.push(record);
    }

    /// The memory of all coordinators with `bytes` added.
    pub(crate) fn memory_with(&self, bytes: usize) -> usize {
        self.soft.bytes.total().get().saturating_add(bytes)
    }

    /// Whether this state fits into one batch. If not, the rejection is noted.
    pub(crate) fn fits(&self, transactional_id: &Str, transaction: &Transaction) -> bool {
        let options = &self.soft.options;
        // The estimate is an upper bound, so the record is encoded only if that is too large.
        let estimate = estimated_bytes(transactional_id, transaction);
        if estimate <= options.max_record_bytes {
            return true;
        }

        let record = TransactionRecord::of(transactional_id, transaction.clone(), options.transaction_version);
        let size = record.batch_bytes().unwrap_or(estimate);
        if size > options.max_record_bytes {
            // The report of this limit names no group or topic.
            let no_subject = "";
            self.soft.rejections.note_for(&state_machine::limits::TRANSACTION_RECORDS, no_subject, size);
        }
        size <= options.max_record_bytes
    }
}

/// The time until an open transaction times out.
fn left_ms(transaction: &Transaction, now: Now) -> i64 {
    let timeout_ms = i64::from(transaction.timeout_ms);
    // Setting the clock back must not extend a transaction beyond its timeout.
    transaction.start_ms.saturating_add(timeout_ms).saturating_sub(now.wall_ms).min(timeout_ms)
}
