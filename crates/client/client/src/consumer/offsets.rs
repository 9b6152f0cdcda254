//! Where the consumer stands, and where it could: positions, ends of partitions, commits.

use std::collections::BTreeMap;
use std::task::Poll;

use types::{ErrorCode, Offset, TopicPartition};

use super::Consumer;
use super::commit::{Committer, Offsets};
use super::commits::PendingCommit;
use super::error::{CommitError, ConsumerError};
use super::position::Position;
use crate::admin::{ListedOffset, OffsetSpec};
use crate::group::CommittedOffset;
use crate::isolation::IsolationLevel;

impl Consumer {
    /// Goes on at this offset.
    pub fn seek(&mut self, partition: &TopicPartition, offset: Offset) -> Result<(), ConsumerError> {
        if offset < 0 {
            return Err(ConsumerError::WrongUse(format!("{offset} is not a valid offset")));
        }
        self.move_to(partition, Position::At { offset, epoch: None })
    }

    /// Like [`seek`](Self::seek), with the leader epoch of the record before `offset`. The consumer then detects whether
    /// the log was truncated below that offset (KIP-320).
    pub fn seek_with_epoch(
        &mut self,
        partition: &TopicPartition,
        offset: Offset,
        leader_epoch: Option<i32>,
    ) -> Result<(), ConsumerError> {
        self.seek(partition, offset)?;
        let reading = self.reading(partition)?;
        reading.position = Position::At { offset, epoch: leader_epoch };
        reading.valid_in = types::NO_EPOCH;
        Ok(())
    }

    /// Goes on at the beginning of these partitions.
    pub fn seek_to_beginning(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        partitions.iter().try_for_each(|it| self.move_to(it, Position::ToReset(OffsetSpec::Earliest)))
    }

    /// Goes on at the end of these partitions.
    pub fn seek_to_end(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        partitions.iter().try_for_each(|it| self.move_to(it, Position::ToReset(OffsetSpec::Latest)))
    }

    fn move_to(&mut self, partition: &TopicPartition, position: Position) -> Result<(), ConsumerError> {
        self.serial += 1;
        let serial = self.serial;
        let reading = self.reading(partition)?;
        (reading.position, reading.serial, reading.not_before) = (position, serial, None);
        reading.reset_from = None;
        self.untold.forget(partition);
        Ok(())
    }

    /// The offset of the next record that will be handed out; looks it up if need be, for `default.api.timeout.ms` at most.
    pub async fn position(&mut self, partition: &TopicPartition) -> Result<Offset, ConsumerError> {
        let after = self.config.api_timeout;
        let found = std::future::poll_fn(|context| {
            self.drive_positions(context);
            match self.reading(partition).map(|reading| reading.offset()) {
                Err(error) => Poll::Ready(Err(error)),
                Ok(Some(offset)) => Poll::Ready(Ok(offset)),
                Ok(None) => self.next_error().map_or(Poll::Pending, |error| Poll::Ready(Err(error))),
            }
        });
        let found = tokio::time::timeout(after, found).await;
        found.unwrap_or(Err(ConsumerError::TimedOut { call: "position", after }))
    }

    /// How far each partition has been handed out.
    pub fn positions(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let known = self.readings.iter().filter_map(|(partition, reading)| match reading.position {
            Position::At { offset, epoch } => {
                let position = CommittedOffset { offset, leader_epoch: epoch, metadata: String::new() };
                Some((partition.clone(), position))
            }
            _ => None,
        });
        known.collect()
    }

    /// Returns what `auto.offset.reset` has skipped since the last call, usually because retention deleted it unread:
    /// the assigned partition, the first skipped offset and the number of offsets.
    pub fn take_skipped(&mut self) -> Vec<(TopicPartition, Offset, u64)> {
        let skipped = self.readings.iter_mut().filter_map(|(partition, reading)| {
            reading.skipped.take().map(|(first, count)| (partition.clone(), first, count))
        });
        skipped.collect()
    }

    /// How many records are to come before the end that this consumer can see, as of the last answer; `None` before the first.
    pub fn current_lag(&self, partition: &TopicPartition) -> Option<i64> {
        let reading = self.readings.get(partition)?;
        let end = match self.config.isolation_level {
            IsolationLevel::ReadUncommitted => reading.high_watermark,
            IsolationLevel::ReadCommitted => reading.last_stable,
        };
        Some((end? - reading.offset()?).max(0))
    }

    /// The first offsets of partitions.
    pub async fn beginning_offsets(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumerError> {
        self.ends(partitions, OffsetSpec::Earliest).await
    }

    /// The offsets after the last record that this consumer can see.
    pub async fn end_offsets(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumerError> {
        self.ends(partitions, OffsetSpec::Latest).await
    }

    async fn ends(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumerError> {
        let asked = partitions.into_iter().map(|partition| (partition, spec));
        let listed = self.admin.list_offsets(asked, self.config.isolation_level).await;
        let ends = listed.into_iter().map(|(partition, outcome)| Ok((partition, outcome?.offset.unwrap_or(0))));
        ends.collect()
    }

    /// For each partition the first record at or after a time, in milliseconds since 1970 UTC; `None` where there is none.
    pub async fn offsets_for_times(
        &self,
        times: impl IntoIterator<Item = (TopicPartition, i64)>,
    ) -> Result<BTreeMap<TopicPartition, Option<ListedOffset>>, ConsumerError> {
        let asked = times.into_iter().map(|(partition, time)| (partition, OffsetSpec::Timestamp(time)));
        let listed = self.admin.list_offsets(asked, self.config.isolation_level).await;
        let found = listed.into_iter().map(|(partition, outcome)| {
            let found = outcome?;
            Ok((partition, found.offset.is_some().then_some(found)))
        });
        found.collect()
    }

    fn committer(&self) -> Result<&Committer, CommitError> {
        self.group.as_ref().map(|group| &group.committer).ok_or(CommitError::NoGroup)
    }

    /// The committed offsets of partitions; those without one are missing.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, CommitError> {
        self.committer()?.committed(partitions, self.config.api_timeout).await
    }

    /// Commits everything that has been handed out, and waits until that is done.
    pub async fn commit_sync(&mut self) -> Result<(), CommitError> {
        self.commit_async()?.await
    }

    /// Commits these offsets, each that of the next record to read, and waits until that is done.
    pub async fn commit_offsets(
        &mut self,
        offsets: impl IntoIterator<Item = (TopicPartition, CommittedOffset)>,
    ) -> Result<(), CommitError> {
        self.commit(offsets.into_iter().collect())?.await
    }

    /// Commits everything that has been handed out without waiting. Commits are carried out in the order of the calls; what is
    /// returned says how it went, and may be dropped.
    pub fn commit_async(&mut self) -> Result<PendingCommit, CommitError> {
        self.commit(self.positions())
    }

    pub(super) fn commit(&self, offsets: Offsets) -> Result<PendingCommit, CommitError> {
        let group = self.group.as_ref().ok_or(CommitError::NoGroup)?;
        let tenure = group.committer.tenure();
        // An empty group takes commits from anybody, also from one whose partitions others have read on.
        if tenure.is_none() && self.is_subscribed() && !offsets.is_empty() {
            return Err(CommitError::Fenced(ErrorCode::UnknownMemberId));
        }
        let metadata = self.cluster.metadata();
        let ids = offsets.keys().filter_map(|partition| {
            let read = self.readings.get(partition).and_then(|it| it.topic_id_in(metadata.cluster_id.as_ref()));
            Some((partition.clone(), read.or_else(|| Some(metadata.topic(&partition.topic)?.id))?))
        });
        let ids = ids.collect();
        group.commits.push(offsets, ids, tenure, self.config.api_timeout)
    }
}
