//! The consumer's offset API: seeks, positions, offset lookups and commits.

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
    /// Sets the offset of the next record that a poll returns from this partition.
    ///
    /// Fails with [`ConsumerError::WrongUse`] if the offset is negative or the partition is not assigned.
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
        let state = self.partition_state(partition)?;
        state.position = Position::At { offset, epoch: leader_epoch };
        // No leader is known to have the records before this position yet, so it is validated if the leader's epoch is
        // newer.
        state.validated_epoch = types::NO_EPOCH;
        Ok(())
    }

    /// Seeks to the log start offset of these assigned partitions. The next poll or [`position`](Self::position) call
    /// looks the offsets up. Unlike in Java, an empty list selects no partition.
    pub fn seek_to_beginning(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        partitions.iter().try_for_each(|partition| self.move_to(partition, Position::ToReset(OffsetSpec::Earliest)))
    }

    /// Seeks to the end of these assigned partitions. The next poll or [`position`](Self::position) call looks the
    /// offsets up. Unlike in Java, an empty list selects no partition.
    pub fn seek_to_end(&mut self, partitions: &[TopicPartition]) -> Result<(), ConsumerError> {
        partitions.iter().try_for_each(|partition| self.move_to(partition, Position::ToReset(OffsetSpec::Latest)))
    }

    /// Replaces a partition's position, and discards everything that belongs to the old one.
    fn move_to(&mut self, partition: &TopicPartition, position: Position) -> Result<(), ConsumerError> {
        // A new serial number makes the consumer ignore the responses to earlier fetches and lookups.
        self.serial += 1;
        let serial = self.serial;
        let state = self.partition_state(partition)?;
        state.position = position;
        state.serial = serial;
        // End the retry backoff, and do not count this move among the offsets that a reset has skipped.
        state.not_before = None;
        state.reset_from = None;
        self.pending_errors.discard(partition);
        Ok(())
    }

    /// Returns the offset of the next record to read from an assigned partition. If the position is not known yet, this
    /// waits up to `default.api.timeout.ms` for the lookup.
    pub async fn position(&mut self, partition: &TopicPartition) -> Result<Offset, ConsumerError> {
        let after = self.config.api_timeout;
        let found = std::future::poll_fn(|context| {
            // This runs the lookups and registers the waker, but neither commits nor rebalances.
            self.drive_positions(context);
            match self.partition_state(partition).map(|state| state.offset()) {
                Err(error) => Poll::Ready(Err(error)),
                Ok(Some(offset)) => Poll::Ready(Ok(offset)),
                // A queued error of any assigned partition ends the wait, not only one of this partition.
                Ok(None) => self.next_error().map_or(Poll::Pending, |error| Poll::Ready(Err(error))),
            }
        });
        let found = tokio::time::timeout(after, found).await;
        found.unwrap_or(Err(ConsumerError::TimedOut { call: "position", after }))
    }

    /// Returns the position of each assigned partition whose position is known, in the form that a commit takes.
    pub fn positions(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let known = self.states.iter().filter_map(|(partition, state)| match state.position {
            Position::At { offset, epoch } => {
                let position = CommittedOffset { offset, leader_epoch: epoch, metadata: String::new() };
                Some((partition.clone(), position))
            }
            _ => None,
        });
        known.collect()
    }

    /// Returns the offsets that `auto.offset.reset` has skipped since the last call, usually because retention deleted
    /// the records before they were read. Each entry has the assigned partition, the first skipped offset and the
    /// number of offsets.
    pub fn take_skipped(&mut self) -> Vec<(TopicPartition, Offset, u64)> {
        let skipped = self.states.iter_mut().filter_map(|(partition, state)| {
            state.skipped.take().map(|(first, count)| (partition.clone(), first, count))
        });
        skipped.collect()
    }

    /// Returns the number of offsets between the position and the end of the partition, as of the last fetch response.
    /// The end is the high watermark, or the last stable offset with `read_committed`.
    ///
    /// Returns `None` if the partition is not assigned, or if its position or end is not known yet.
    pub fn current_lag(&self, partition: &TopicPartition) -> Option<i64> {
        let state = self.states.get(partition)?;
        let end = match self.config.isolation_level {
            IsolationLevel::ReadUncommitted => state.high_watermark,
            IsolationLevel::ReadCommitted => state.last_stable,
        };
        // After a seek, the position can be beyond the last known end.
        Some((end? - state.offset()?).max(0))
    }

    /// Returns the log start offset of each partition. The partitions need not be assigned.
    pub async fn beginning_offsets(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumerError> {
        self.ends(partitions, OffsetSpec::Earliest).await
    }

    /// Returns the end offset of each partition: the high watermark, or the last stable offset with `read_committed`.
    /// The partitions need not be assigned.
    pub async fn end_offsets(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumerError> {
        self.ends(partitions, OffsetSpec::Latest).await
    }

    /// Looks up the start or the end of each log, and fails if any partition fails.
    async fn ends(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ConsumerError> {
        let specs = partitions.into_iter().map(|partition| (partition, spec));
        let listed = self.admin.list_offsets(specs, self.config.isolation_level).await;
        // The start and the end of a log always have an offset, so the fallback to 0 is only a safeguard.
        let ends = listed.into_iter().map(|(partition, outcome)| Ok((partition, outcome?.offset.unwrap_or(0))));
        ends.collect()
    }

    /// Returns, for each partition, the offset of the first record whose timestamp is at or after the given time, or
    /// `None` if there is no such record. Times are in milliseconds since the Unix epoch.
    pub async fn offsets_for_times(
        &self,
        times: impl IntoIterator<Item = (TopicPartition, i64)>,
    ) -> Result<BTreeMap<TopicPartition, Option<ListedOffset>>, ConsumerError> {
        let specs = times.into_iter().map(|(partition, time)| (partition, OffsetSpec::Timestamp(time)));
        let listed = self.admin.list_offsets(specs, self.config.isolation_level).await;
        let found = listed.into_iter().map(|(partition, outcome)| {
            let found = outcome?;
            Ok((partition, found.offset.is_some().then_some(found)))
        });
        found.collect()
    }

    fn committer(&self) -> Result<&Committer, CommitError> {
        self.group.as_ref().map(|group| &group.committer).ok_or(CommitError::NoGroup)
    }

    /// Fetches the group's committed offsets from the coordinator. Partitions without one are omitted.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, CommitError> {
        self.committer()?.committed(partitions, self.config.api_timeout).await
    }

    /// Commits the positions of all assigned partitions and waits for the result. Retriable errors are retried for up
    /// to `default.api.timeout.ms`.
    pub async fn commit_sync(&mut self) -> Result<(), CommitError> {
        self.commit_async()?.await
    }

    /// Commits these offsets and waits for the result, like Java's `commitSync(offsets)`. Each offset is that of the
    /// next record to read: the last processed offset plus one.
    pub async fn commit_offsets(
        &mut self,
        offsets: impl IntoIterator<Item = (TopicPartition, CommittedOffset)>,
    ) -> Result<(), CommitError> {
        self.commit(offsets.into_iter().collect())?.await
    }

    /// Starts a commit of the positions of all assigned partitions. Commits run in the order of the calls.
    ///
    /// Await the returned [`PendingCommit`] for the result, or drop it: the commit proceeds either way.
    pub fn commit_async(&mut self) -> Result<PendingCommit, CommitError> {
        self.commit(self.positions())
    }

    /// Queues a commit behind the earlier ones. This fails at once if too many commits are pending.
    pub(super) fn commit(&self, offsets: Offsets) -> Result<PendingCommit, CommitError> {
        let group = self.group.as_ref().ok_or(CommitError::NoGroup)?;
        // The epoch changes whenever the member may have lost its partitions, and the queued commit then fails. It is
        // `None` if the consumer is not a member.
        let ownership_epoch = group.committer.ownership_epoch();
        // A subscribed consumer that is not a member must not commit. An empty group accepts commits from any client,
        // so a former member could overwrite the later offsets that other members have committed. A commit without
        // offsets sends no request, so it can succeed.
        if ownership_epoch.is_none() && self.is_subscribed() && !offsets.is_empty() {
            return Err(CommitError::Fenced(ErrorCode::UnknownMemberId));
        }

        // Prefer the id of the topic that the records were read from, so that the offset cannot apply to a recreated
        // topic with the same name. `topic_id_in` has none before the first fetch, or if that fetch was from another
        // cluster. Then use the id in the metadata, if there is one.
        let metadata = self.cluster.metadata();
        let ids = offsets.keys().filter_map(|partition| {
            let fetched_id =
                self.states.get(partition).and_then(|state| state.topic_id_in(metadata.cluster_id.as_ref()));
            Some((partition.clone(), fetched_id.or_else(|| Some(metadata.topic(&partition.topic)?.id))?))
        });
        let ids = ids.collect();
        group.commits.push(offsets, ids, ownership_epoch, self.config.api_timeout)
    }
}
