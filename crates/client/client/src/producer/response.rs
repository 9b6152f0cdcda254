//! Handles the response for a batch: completes, retries, splits or fails it. This implements Kafka's rules for
//! idempotent producers (KIP-98, KIP-360).
//!
//! A partition's window holds its unacknowledged batches in sequence order. `window_id` selects the window, and
//! `serial` identifies a batch. A window in `pending_bumps` is renumbered from sequence 0 under the next epoch.

use std::sync::Arc;

use batch::BatchBuilder;
use tokio::time::Instant;
use types::ErrorCode;

use super::delivery::{BatchOutcome, Completion};
use super::error::SendError;
use super::identity::Identity;
use super::request::BatchResponse;
use super::sender::Sender;
use super::window::{BatchState, SentBatch};
use crate::long_wait;

impl Sender {
    /// Handles the response for a batch. Ignores it if the batch has already expired.
    pub(super) fn handle_batch_response(&mut self, window_id: usize, serial: u64, response: BatchResponse) {
        let known = self.windows[window_id].find(serial).map(|batch| (batch.count, batch.attempts));
        let Some((count, attempts)) = known else { return };
        match response.code {
            ErrorCode::None => self.written(window_id, serial, Some(response.base_offset), response.log_append_time_ms),
            // The broker has written the batch, but no longer knows its offset.
            ErrorCode::DuplicateSequenceNumber => self.written(window_id, serial, None, -1),
            // Smaller batches may fit. A single record that is too large fails below.
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge if count > 1 => self.split(window_id, serial),
            // Such a producer fails only the records that the broker names as invalid (KIP-467), and resends the
            // others.
            ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp if self.shared.isolates_invalid_records => {
                self.isolate_invalid_records(window_id, serial, response);
            }
            code => {
                // A timeout can also mean that the leader has changed.
                if code.refreshes_metadata() || code == ErrorCode::RequestTimedOut {
                    self.shared.cluster.refresh();
                }
                if self.should_retry(window_id, serial, &response) {
                    self.schedule_retry(window_id, serial, response, attempts);
                } else {
                    self.fail(window_id, serial, response, attempts);
                }
            }
        }
    }

    /// Completes a batch that the broker has written. A negative offset or time means that it is unknown.
    fn written(&mut self, window_id: usize, serial: u64, base_offset: Option<i64>, log_append_time_ms: i64) {
        let base_offset = base_offset.filter(|offset| *offset >= 0);
        if let Some(batch) = self.windows[window_id].acknowledge(serial, base_offset) {
            self.shared.accumulator.reuse(batch.bytes);
        }
        let log_append_time_ms = Some(log_append_time_ms).filter(|time| *time >= 0);
        self.shared.accumulator.complete(serial, BatchOutcome::Written { base_offset, log_append_time_ms });
    }

    /// Decides whether to retry the batch, and resets its sequence number or schedules an epoch bump if needed.
    fn should_retry(&mut self, window_id: usize, serial: u64, response: &BatchResponse) -> bool {
        let transactional = self.shared.transactions.is_some();
        let retries = self.shared.config.retries;
        let failed = self.shared.transactions.as_ref().is_some_and(|transactions| transactions.failure().is_some());
        // The transaction will be aborted, so its batches need not be delivered.
        if self.aborting || failed {
            return false;
        }

        // The identity is the producer id and epoch. It is `None` until they arrive, and `NONE` without idempotence.
        let idempotent = self.identity.is_some_and(|identity| identity != Identity::NONE);
        let window = &mut self.windows[window_id];
        // Before the first acknowledgement, -1 counts as below every log start offset.
        let acked_offset = window.last_acked_offset.unwrap_or(-1);
        // True if an earlier batch has failed for good, and it is unknown whether the broker has written it.
        let unresolved = window.unresolved;
        let Some(batch) = window.find(serial) else { return false };
        // `attempts` includes the first one, which is no retry.
        if batch.attempts as usize > retries {
            return false;
        }

        // A renumbered batch has got a new sequence number since this attempt, so the error is about the old one.
        let renumbered = batch.renumbered;
        let sequence = batch.base_sequence;
        match response.code {
            ErrorCode::UnknownProducerId if idempotent => {
                // The broker has lost the producer's state. That is harmless if all acknowledged records were deleted
                // from the log.
                let acked_records_deleted = acked_offset < response.log_start_offset;
                // Without a log start offset the cause is unknown, and the response to a retry can show it.
                if response.log_start_offset < 0 || renumbered {
                    return true;
                }
                // The broker expects a new producer to start at sequence 0, so the same epoch can continue from there.
                if acked_records_deleted {
                    let identity = window.identity;
                    window.renumber(identity);
                    return true;
                }
                // Acknowledged records are missing from the log. An idempotent producer retries under a new epoch. A
                // transactional one can bump its epoch only by aborting, so its batch fails.
                if !transactional {
                    self.pending_bumps.push(window_id);
                }
                !transactional
            }
            ErrorCode::OutOfOrderSequenceNumber if idempotent => {
                let is_next = window.follows_last_acked(sequence);
                if !unresolved && (renumbered || !is_next) {
                    // Either an earlier batch is still unacknowledged, and this one is retried after it, or the retry
                    // has a new sequence number.
                    return true;
                }
                // The broker's sequence may differ from the producer's, which only a new epoch repairs, so a
                // transactional batch fails here too. In an unresolved window, the bump waits for the batch that
                // directly follows the last acknowledged one, because later batches can still show that the broker has
                // written the failed one.
                if !transactional && (!unresolved || is_next) {
                    self.pending_bumps.push(window_id);
                }
                !transactional
            }
            code => code.is_retriable(),
        }
    }

    /// Marks the batch for a retry after a backoff, and keeps the error in case the batch expires first.
    fn schedule_retry(&mut self, window_id: usize, serial: u64, response: BatchResponse, attempts: u32) {
        let backoff = self.shared.cluster.retry_backoff(attempts);
        let partition = self.windows[window_id].queue.partition.clone();
        tracing::debug!(%partition, code = %response.code, attempts, "retrying a batch");
        if let Some(batch) = self.windows[window_id].find(serial) {
            batch.state = BatchState::Retry(Instant::now() + backoff);
            let error = SendError::Refused { partition, code: response.code, message: response.message };
            // A command-line tool can show the cause to its user once the batch has waited for some seconds.
            long_wait::report(batch.created, "deliver records", &error);
            batch.last_error = Some(error);
        }
    }

    /// Removes a batch from its window and fails its records with the broker's error.
    pub(super) fn fail(&mut self, window_id: usize, serial: u64, response: BatchResponse, attempts: u32) {
        let Some(_) = self.windows[window_id].remove(serial) else { return };
        let partition = self.windows[window_id].queue.partition.clone();
        let error = SendError::Refused { partition, code: response.code, message: response.message };
        tracing::debug!(%error, "a batch failed");

        match &self.shared.transactions {
            Some(transactions) => transactions.failed(Some(response.code), &error.to_string()),
            // The unused sequence number leaves a gap, which requires a new epoch. If the retries are exhausted, the
            // broker may have written the batch, and only the responses for later batches show whether it did.
            None if self.identity != Some(Identity::NONE) => {
                if attempts as usize > self.shared.config.retries {
                    self.windows[window_id].unresolved = true;
                    self.unresolved.push(window_id);
                } else {
                    self.pending_bumps.push(window_id);
                }
            }
            // Without idempotence there are no sequence numbers to repair.
            None => {}
        }
        self.shared.accumulator.complete(serial, BatchOutcome::Failed(error));
    }

    /// Fails a batch that is not in a window, and also fails its transaction.
    pub(super) fn abandon(&self, window_id: usize, serial: u64, reason: &str) {
        let failed =
            SendError::Batch { partition: self.windows[window_id].queue.partition.clone(), reason: reason.to_owned() };
        if let Some(transactions) = &self.shared.transactions {
            transactions.failed(None, &failed.to_string());
        }
        self.shared.accumulator.complete(serial, BatchOutcome::Failed(failed));
    }

    /// Replaces a batch that the broker has rejected, usually for its size, with two halves.
    pub(super) fn split(&mut self, window_id: usize, serial: u64) {
        let Some(at) = self.windows[window_id].batches.iter().position(|batch| batch.serial == serial) else { return };
        let Some(whole) = self.windows[window_id].batches.remove(at) else { return };
        let partition = self.windows[window_id].queue.partition.clone();
        // `parts` is empty only if the batch cannot be decoded.
        let parts = self.split_records(&whole, &|index| index >= whole.count / 2).unwrap_or_default();
        if parts.is_empty() {
            return self.abandon(window_id, serial, "the batch is too large for the broker and cannot be split");
        }

        tracing::debug!(%partition, records = whole.count, "splitting a rejected batch");
        // For each part: the index after its last record in the whole batch, and its completion.
        let mut ends: Vec<(i32, Arc<Completion>)> = Vec::new();
        let mut sequence = whole.base_sequence;
        // The parts take the whole batch's place and its sequence numbers, so the later batches stay valid.
        let mut position = at;
        for (count, builder) in parts {
            let (serial, completion) = self.shared.accumulator.register(&partition);
            ends.push((ends.last().map_or(0, |(end, _)| *end) + count, completion));
            let identity = self.windows[window_id].identity;
            let base_sequence = if identity == Identity::NONE { batch::NO_SEQUENCE } else { sequence };
            let built = builder.producer(identity.id, identity.epoch, base_sequence).build();

            let Ok(bytes) = built else {
                self.abandon(window_id, serial, "the batch cannot be built");
                continue;
            };

            // A part is due at once and has its own count of attempts, but expires with the whole batch. The parts
            // share that batch's memory permit.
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
                later_batches_acked: whole.later_batches_acked,
                last_error: None,
                _permit: whole._permit.clone(),
            };

            sequence = Sender::sequence_after(&part);
            self.windows[window_id].batches.insert(position, part);
            position += 1;
        }
        self.shared.accumulator.complete(serial, BatchOutcome::Split(ends));
    }

    /// Divides the records of a batch between two parts by their indices, and counts those of each.
    /// Returns `None` if the batch cannot be decoded.
    pub(super) fn split_records(
        &self,
        whole: &SentBatch,
        is_in_second: &dyn Fn(i32) -> bool,
    ) -> Option<Vec<(i32, BatchBuilder)>> {
        let limits = self.shared.accumulator.limits();
        let new_builder = || {
            // The base offset is 0 in a Produce request, because the broker assigns the offsets.
            let builder = BatchBuilder::new(0).compression(limits.compression);
            if limits.transactional { builder.transactional() } else { builder }
        };

        let mut parts = vec![(0, new_builder()), (0, new_builder())];
        for (index, record) in (0..).zip(batch::Records::new(&whole.bytes).ok()?) {
            let record = record.ok()?;
            let part = &mut parts[usize::from(is_in_second(index))];
            let headers = record.headers.iter().map(|header| (&header.key[..], header.value.as_deref()));
            part.1.append_record(record.timestamp, record.key.as_deref(), record.value.as_deref(), headers);
            part.0 += 1;
        }
        Some(parts)
    }
}
