//! Truncated logs (KIP-320): a new leader may lack records that the one before it had given out, and have others in their place.
//!
//! ```text
//!  position 7, last record of epoch 3 ──▶ leader of epoch 4: "epoch 3 ended at 5" ──▶ goes on at 5, or says what happened
//! ```
//!
//! So nothing is read from a leader of a later epoch than that of the last record before it has said where that epoch ended.

use std::collections::BTreeMap;

use tokio::time::Instant;
use types::{LeaderEpoch, NodeId, Offset, TopicPartition};

use super::error::ConsumerError;
use super::fetcher::reset_spec;
use super::position::Position;
use super::{Consumer, Event};
use crate::admin::{Each, EpochEnd};

/// A position that a leader may not have.
#[derive(Debug)]
pub(super) struct Doubt {
    pub(super) partition: TopicPartition,
    pub(super) serial: u64,
    /// The epoch of the last record that was read.
    pub(super) epoch: LeaderEpoch,
    /// Who is to be asked, and its epoch.
    pub(super) leader: NodeId,
    pub(super) leader_epoch: LeaderEpoch,
}

impl Consumer {
    /// Asks for records where the position is known to be right, and otherwise whether it is.
    pub(super) fn fetch(&mut self) {
        let doubts = self.fetcher.fetch(&mut self.readings, matches!(self.phase, super::Phase::GivingUp { .. }));
        // Each leader is asked by itself: one that does not answer must not keep back what the others say.
        let mut of_leaders: BTreeMap<NodeId, Vec<Doubt>> = BTreeMap::new();
        doubts.into_iter().for_each(|doubt| of_leaders.entry(doubt.leader).or_default().push(doubt));
        for doubts in of_leaders.into_values() {
            let (admin, events) = (self.admin.clone(), self.sender.clone());
            tokio::spawn(async move {
                let ends = admin.epoch_ends(doubts.iter().map(|doubt| (doubt.partition.clone(), doubt.epoch))).await;
                // A consumer that was dropped does not need it.
                let _ = events.send(Event::EpochEnds(doubts, ends));
            });
        }
    }

    pub(super) fn take_epoch_ends(&mut self, doubts: Vec<Doubt>, mut ends: Each<TopicPartition, Option<EpochEnd>>) {
        let pause = Instant::now() + self.cluster.retry_pause(1);
        for doubt in doubts {
            let Some(reading) = self.readings.get_mut(&doubt.partition) else { continue };
            reading.is_in_doubt = false;
            let Position::At { offset, epoch } = reading.position else { continue };
            if reading.serial != doubt.serial || epoch != Some(doubt.epoch) {
                // It was sought elsewhere, or records that were still on their way have been read: where it stands now is another question.
                continue;
            }
            match ends.remove(&doubt.partition) {
                Some(Ok(Some(end))) if end.offset >= offset => reading.valid_in = doubt.leader_epoch,
                Some(Ok(end)) => self.truncated(doubt, offset, end),
                Some(Err(error)) if error.code().is_some_and(|code| !code.is_retriable()) => {
                    tracing::debug!(partition = %doubt.partition, %error, "the leader did not return the end offset of an epoch");
                    reading.valid_in = doubt.leader_epoch;
                }
                _ => reading.not_before = Some(pause),
            }
        }
    }

    /// The leader's log goes another way since this end, before the position.
    fn truncated(&mut self, doubt: Doubt, position: Offset, end: Option<EpochEnd>) {
        let pause = Instant::now() + self.cluster.retry_pause(1);
        self.serial += 1;
        let Some(reading) = self.readings.get_mut(&doubt.partition) else { return };
        let Some(spec) = reset_spec(self.config.offset_reset) else {
            reading.not_before = Some(pause);
            let (partition, end) = (doubt.partition, end.map(|end| end.offset));
            self.untold.add(ConsumerError::Truncated { partition, position, end });
            return;
        };
        reading.reset_from = end.is_none().then_some(position);
        tracing::warn!(partition = %doubt.partition, position, ?end, "log truncation detected: consumed records are no longer in the log");
        reading.serial = self.serial;
        reading.valid_in = doubt.leader_epoch;
        reading.position = match end {
            Some(end) => Position::At { offset: end.offset, epoch: Some(end.epoch) },
            None => Position::ToReset(spec),
        };
    }
}
