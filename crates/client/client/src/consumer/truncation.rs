//! Log truncation detection (KIP-320). A new leader may lack records that the previous leader returned, and may have
//! different records at those offsets.
//!
//! ```text
//!  position 7, last record of epoch 3 ──▶ leader of epoch 4: "epoch 3 ended at 5" ──▶ resume at 5, or fail
//! ```
//!
//! If the leader's epoch is newer than the epoch of the last consumed record, the consumer validates its position with
//! OffsetsForLeaderEpoch before it fetches.

use std::collections::BTreeMap;

use tokio::time::Instant;
use types::{LeaderEpoch, NodeId, Offset, TopicPartition};

use super::error::ConsumerError;
use super::fetcher::reset_spec;
use super::position::Position;
use super::{Consumer, Event};
use crate::admin::{Each, EpochEnd};

/// A position to validate against the leader's log.
#[derive(Debug)]
pub(super) struct Validation {
    pub(super) partition: TopicPartition,
    /// The partition's serial number at the time of the request. A seek or a new assignment changes it.
    pub(super) serial: u64,
    /// The epoch of the last record that was read.
    pub(super) epoch: LeaderEpoch,
    /// The leader to query.
    pub(super) leader: NodeId,
    /// That leader's epoch. It becomes the partition's `validated_epoch`, so each leader epoch causes one validation.
    pub(super) leader_epoch: LeaderEpoch,
}

impl Consumer {
    /// Fetches from the validated positions, and starts to validate the others.
    pub(super) fn fetch(&mut self) {
        // During a revocation, the fetcher does not wait for buffered records to be polled, because some may never be.
        let validations = self.fetcher.fetch(&mut self.states, matches!(self.phase, super::Phase::Revoking { .. }));
        // Query each leader separately, so that an unresponsive one does not delay the others.
        let mut by_leader: BTreeMap<NodeId, Vec<Validation>> = BTreeMap::new();
        for validation in validations {
            by_leader.entry(validation.leader).or_default().push(validation);
        }
        for validations in by_leader.into_values() {
            let admin = self.admin.clone();
            let events = self.sender.clone();
            tokio::spawn(async move {
                let ends = admin
                    .epoch_ends(validations.iter().map(|validation| (validation.partition.clone(), validation.epoch)))
                    .await;
                // The consumer may have been dropped.
                let _ = events.send(Event::EpochEnds(validations, ends));
            });
        }
    }

    /// Compares each position with the offset at which its epoch ends in the leader's log. An end of `None` means that
    /// the log has neither that epoch nor an earlier one.
    pub(super) fn handle_epoch_ends(
        &mut self,
        validations: Vec<Validation>,
        mut ends: Each<TopicPartition, Option<EpochEnd>>,
    ) {
        // The argument 1 selects the initial backoff.
        let retry_at = Instant::now() + self.cluster.retry_backoff(1);
        for validation in validations {
            // A partition that is no longer assigned, or whose position is being looked up or reset, has nothing to
            // validate.
            let Some(state) = self.states.get_mut(&validation.partition) else { continue };
            state.is_validating = false;
            // `offset` is the next one to fetch, and `epoch` is the leader epoch of the record before it.
            let Position::At { offset, epoch } = state.position else { continue };
            if state.serial != validation.serial || epoch != Some(validation.epoch) {
                // The result is stale: a seek or buffered records have moved the position since the request.
                continue;
            }
            match ends.remove(&validation.partition) {
                // The leader has all records that the consumer has read.
                Some(Ok(Some(end))) if end.offset >= offset => state.validated_epoch = validation.leader_epoch,
                // The epoch ends before the position or is unknown, so the leader lacks records that the consumer has
                // read.
                Some(Ok(end)) => self.handle_truncation(validation, offset, end),
                // A retry cannot succeed, so the position is accepted without validation and the fetches continue.
                Some(Err(error)) if error.code().is_some_and(|code| !code.is_retriable()) => {
                    tracing::debug!(partition = %validation.partition, %error, "the leader did not return the end offset of an epoch");
                    state.validated_epoch = validation.leader_epoch;
                }
                // The error is retriable or the result is missing. The next fetch after the backoff validates again.
                _ => state.not_before = Some(retry_at),
            }
        }
    }

    /// Handles a leader's log that diverges at `end`, before the position.
    /// The consumer resumes at `end`, or applies `auto.offset.reset` if that is unknown. With the policy `none`, the
    /// application gets an error instead, which repeats until it seeks.
    fn handle_truncation(&mut self, validation: Validation, position: Offset, end: Option<EpochEnd>) {
        let retry_at = Instant::now() + self.cluster.retry_backoff(1);
        self.serial += 1;
        let Some(state) = self.states.get_mut(&validation.partition) else { return };
        let Some(spec) = reset_spec(self.config.offset_reset) else {
            state.not_before = Some(retry_at);
            let partition = validation.partition;
            let end = end.map(|end| end.offset);
            self.pending_errors.add(ConsumerError::Truncated { partition, position, end });
            return;
        };
        // Only a reset can move the position forward. It needs the old position to count the offsets that it skips.
        state.reset_from = end.is_none().then_some(position);
        tracing::warn!(partition = %validation.partition, position, ?end, "log truncation detected: consumed records are no longer in the log");
        // The new serial number makes the consumer ignore the responses for the old position.
        state.serial = self.serial;
        state.validated_epoch = validation.leader_epoch;
        state.position = match end {
            Some(end) => Position::At { offset: end.offset, epoch: Some(end.epoch) },
            None => Position::ToReset(spec),
        };
    }
}
