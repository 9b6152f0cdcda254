//! What becomes of a batch after an answer: written, sent again, cut into smaller ones, or failed. Kafka's rules for idempotent
//! producers (KIP-98, KIP-360) are here.

use std::sync::Arc;

use batch::BatchBuilder;
use tokio::time::Instant;
use types::ErrorCode;

use super::delivery::{BatchOutcome, Completion};
use super::error::SendError;
use super::identity::Identity;
use super::request::BatchAnswer;
use super::sender::Sender;
use super::window::{BatchState, SentBatch};
use crate::long_wait;

impl Sender {
    /// An answer for a batch. One that has ended meanwhile, because its time was over, is passed over.
    pub(super) fn judge(&mut self, place: usize, serial: u64, answer: BatchAnswer) {
        let known = self.windows[place].find(serial).map(|batch| (batch.count, batch.attempts));
        let Some((count, attempts)) = known else { return };
        match answer.code {
            ErrorCode::None => self.written(place, serial, Some(answer.base_offset), answer.log_append_time_ms),
            // The broker has it, but does not remember where.
            ErrorCode::DuplicateSequenceNumber => self.written(place, serial, None, -1),
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge if count > 1 => self.split(place, serial),
            code => {
                if code.refreshes_metadata() || code == ErrorCode::RequestTimedOut {
                    self.shared.cluster.refresh();
                }
                if self.goes_again(place, serial, &answer) {
                    self.again(place, serial, answer, attempts);
                } else {
                    self.fail(place, serial, answer, attempts);
                }
            }
        }
    }

    fn written(&mut self, place: usize, serial: u64, base_offset: Option<i64>, log_append_time_ms: i64) {
        let base_offset = base_offset.filter(|offset| *offset >= 0);
        if let Some(batch) = self.windows[place].acknowledge(serial, base_offset) {
            self.shared.accumulator.reuse(batch.bytes);
        }
        let log_append_time_ms = Some(log_append_time_ms).filter(|time| *time >= 0);
        self.shared.accumulator.complete(serial, BatchOutcome::Written { base_offset, log_append_time_ms });
    }

    /// Is the batch sent again?
    fn goes_again(&mut self, place: usize, serial: u64, answer: &BatchAnswer) -> bool {
        let transactional = self.shared.transactions.is_some();
        let retries = self.shared.config.retries;
        let failed = self.shared.transactions.as_ref().is_some_and(|transactions| transactions.failure().is_some());
        if self.aborting || failed {
            return false;
        }
        let idempotent = self.identity.is_some_and(|identity| identity != Identity::NONE);
        let window = &mut self.windows[place];
        let (acked_offset, unresolved) = (window.last_acked_offset.unwrap_or(-1), window.unresolved);
        let Some(batch) = window.find(serial) else { return false };
        if batch.attempts as usize > retries {
            return false;
        }
        let (renumbered, sequence) = (batch.renumbered, batch.base_sequence);
        match answer.code {
            ErrorCode::UnknownProducerId if idempotent => {
                // The broker has forgotten the producer. Where everything that it had acknowledged was deleted, that is no loss.
                let forgotten = acked_offset < answer.log_start_offset;
                if answer.log_start_offset < 0 || renumbered {
                    return true;
                }
                if forgotten {
                    let identity = window.identity;
                    window.renumber(identity);
                    return true;
                }
                if !transactional {
                    self.bump_for.push(place);
                }
                !transactional
            }
            ErrorCode::OutOfOrderSequenceNumber if idempotent => {
                let follows = window.is_next_acknowledged(sequence);
                if !unresolved && (renumbered || !follows) {
                    // A batch before it has failed: it will be tried again, and then this one.
                    return true;
                }
                if !transactional && (!unresolved || follows) {
                    self.bump_for.push(place);
                }
                !transactional
            }
            code => code.is_retriable(),
        }
    }

    fn again(&mut self, place: usize, serial: u64, answer: BatchAnswer, attempts: u32) {
        let pause = self.shared.cluster.retry_pause(attempts);
        let partition = self.windows[place].queue.partition.clone();
        tracing::debug!(%partition, code = %answer.code, attempts, "retrying a batch");
        if let Some(batch) = self.windows[place].find(serial) {
            batch.state = BatchState::Retry(Instant::now() + pause);
            let error = SendError::Refused { partition, code: answer.code, message: answer.message };
            long_wait::report(batch.created, "deliver records", &error);
            batch.last_error = Some(error);
        }
    }

    fn fail(&mut self, place: usize, serial: u64, answer: BatchAnswer, attempts: u32) {
        let Some(_) = self.windows[place].remove(serial) else { return };
        let partition = self.windows[place].queue.partition.clone();
        let error = SendError::Refused { partition, code: answer.code, message: answer.message };
        tracing::debug!(%error, "a batch failed");
        match &self.shared.transactions {
            Some(transactions) => transactions.failed(Some(answer.code), &error.to_string()),
            // Its number is not used: without a new epoch the ones after it would be out of order. Where it was tried for the
            // last time, the broker may have it: only what follows will show.
            None if self.identity != Some(Identity::NONE) => {
                if attempts as usize > self.shared.config.retries {
                    self.windows[place].unresolved = true;
                    self.unresolved.push(place);
                } else {
                    self.bump_for.push(place);
                }
            }
            None => {}
        }
        self.shared.accumulator.complete(serial, BatchOutcome::Failed(error));
    }

    /// A batch that is in no window fails, and its transaction with it.
    fn abandon(&self, place: usize, serial: u64, reason: &str) {
        let failed =
            SendError::Batch { partition: self.windows[place].queue.partition.clone(), reason: reason.to_owned() };
        if let Some(transactions) = &self.shared.transactions {
            transactions.failed(None, &failed.to_string());
        }
        self.shared.accumulator.complete(serial, BatchOutcome::Failed(failed));
    }

    /// Cuts a batch that is too large for the broker into two, which are sent in its place.
    fn split(&mut self, place: usize, serial: u64) {
        let Some(at) = self.windows[place].batches.iter().position(|batch| batch.serial == serial) else { return };
        let Some(whole) = self.windows[place].batches.remove(at) else { return };
        let partition = self.windows[place].queue.partition.clone();
        let parts = self.cut(&whole).unwrap_or_default();
        if parts.is_empty() {
            return self.abandon(place, serial, "the batch is too large for the broker and cannot be split");
        }
        tracing::debug!(%partition, records = whole.count, "splitting a batch that is too large for the broker");
        let mut ends: Vec<(i32, Arc<Completion>)> = Vec::new();
        let mut sequence = whole.base_sequence;
        for (place_in_window, (count, builder)) in (at..).zip(parts) {
            let (serial, completion) = self.shared.accumulator.register(&partition);
            ends.push((ends.last().map_or(0, |(end, _)| *end) + count, completion));
            let identity = self.windows[place].identity;
            let base_sequence = if identity == Identity::NONE { batch::NO_SEQUENCE } else { sequence };
            let built = builder.producer(identity.id, identity.epoch, base_sequence).build();
            let Ok(bytes) = built else {
                self.abandon(place, serial, "the batch cannot be built");
                continue;
            };
            let part = SentBatch {
                serial,
                bytes,
                count,
                base_sequence,
                created: whole.created,
                attempts: 1,
                state: BatchState::Retry(Instant::now()),
                leader_epoch: whole.leader_epoch,
                renumbered: whole.renumbered,
                overtaken_by: whole.overtaken_by,
                last_error: None,
                _permit: whole._permit.clone(),
            };
            sequence = Sender::after(&part);
            self.windows[place].batches.insert(place_in_window, part);
        }
        self.shared.accumulator.complete(serial, BatchOutcome::Split(ends));
    }

    /// The records of a batch in two halves.
    fn cut(&self, whole: &SentBatch) -> Option<Vec<(i32, BatchBuilder)>> {
        let limits = self.shared.accumulator.limits();
        let half = whole.count / 2;
        let new = || {
            let builder = BatchBuilder::new(0).compression(limits.compression);
            if limits.transactional { builder.transactional() } else { builder }
        };
        let mut parts = vec![(0, new()), (0, new())];
        for (index, record) in (0..).zip(batch::Records::new(&whole.bytes).ok()?) {
            let record = record.ok()?;
            let part = &mut parts[usize::from(index >= half)];
            let headers = record.headers.iter().map(|header| (&header.key[..], header.value.as_deref()));
            part.1.append_record(record.timestamp, record.key.as_deref(), record.value.as_deref(), headers);
            part.0 += 1;
        }
        Some(parts)
    }
}
