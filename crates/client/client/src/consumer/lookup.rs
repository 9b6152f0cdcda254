//! Initial positions (the committed offset, or else `auto.offset.reset`) and automatic commits.

use std::collections::BTreeMap;

use tokio::time::{Duration, Instant};
use types::{NodeId, TopicPartition};

use super::commit::Offsets;
use super::error::{CommitError, ConsumerError};
use super::fetcher::reset_spec;
use super::position::{PartitionState, Position};
use super::{Consumer, Event, Subscribed};
use crate::admin::{Each, ListedOffset, OffsetSpec};

/// Partitions with their serial numbers at the time of the request.
/// A seek or a new assignment changes a partition's serial number, which invalidates the result of a lookup.
type Requested = Vec<(TopicPartition, u64)>;

impl Consumer {
    /// Starts lookups for the positions that are unknown or need a reset.
    pub(super) fn look_up(&mut self) {
        let now = Instant::now();
        // `not_before` is the end of the partition's retry backoff.
        let due = |state: &PartitionState| state.not_before.is_none_or(|at| at <= now);
        let unknown = self.states.iter().filter(|(_, state)| state.position == Position::Unknown && due(state));
        let unknown: Requested = unknown.map(|(partition, state)| (partition.clone(), state.serial)).collect();
        if !unknown.is_empty() {
            self.look_up_committed(unknown);
        }

        // Resets must be looked up second. Without a group, the step above requests a reset, and nothing else would
        // wake the consumer to perform it.
        let to_reset = self.states.iter().filter_map(|(partition, state)| match state.position {
            Position::ToReset(spec) if due(state) => Some((partition.clone(), state.serial, spec)),
            _ => None,
        });
        let to_reset: Vec<_> = to_reset.collect();
        if !to_reset.is_empty() {
            self.look_up_reset_offsets(to_reset);
        }
    }

    /// Sends a separate ListOffsets request to each leader, so that an unresponsive one does not delay the others.
    fn look_up_reset_offsets(&mut self, requested: Vec<(TopicPartition, u64, OffsetSpec)>) {
        let metadata = self.cluster.metadata();
        let mut by_leader: BTreeMap<Option<NodeId>, Vec<_>> = BTreeMap::new();
        for requested in requested {
            let partition = &requested.0;
            let leader = metadata.leader(&partition.topic, partition.partition).map(|(leader, _)| leader);
            let topic = metadata.topic(&partition.topic);
            // A topic with a non-retriable error will get no leader. It is requested anyway, under the key `None`, so
            // that the application receives the error.
            if leader.is_none() && topic.is_none_or(|topic| topic.error.is_none() || topic.error.is_retriable()) {
                // A metadata update wakes the consumer once the partition has a leader.
                self.cluster.refresh();
                continue;
            }
            by_leader.entry(leader).or_default().push(requested);
        }
        for requested in by_leader.into_values() {
            self.request_offsets(requested);
        }
    }

    /// Fetches the committed offsets in a background task, which reports them as an event.
    fn look_up_committed(&mut self, requested: Requested) {
        let Some(group) = &self.group else {
            // Without a group there are no committed offsets, so `auto.offset.reset` applies at once.
            return requested.iter().for_each(|(partition, _)| self.reset(partition));
        };
        // This state keeps the next poll from starting the same lookup again.
        for (partition, _) in &requested {
            if let Some(state) = self.states.get_mut(partition) {
                state.position = Position::LookingUp;
            }
        }

        let committer = group.committer.clone();
        let events = self.sender.clone();
        let timeout = self.config.api_timeout;
        tokio::spawn(async move {
            let partitions: Vec<TopicPartition> = requested.iter().map(|(partition, _)| partition.clone()).collect();
            let outcome = committer.committed(&partitions, timeout).await;
            // The consumer may have been dropped.
            let _ = events.send(Event::Committed(requested, outcome));
        });
    }

    /// Sends ListOffsets in a background task, which reports the result as an event. Each entry has a partition, its
    /// serial number and the offset to look up.
    fn request_offsets(&mut self, requested: Vec<(TopicPartition, u64, OffsetSpec)>) {
        for (partition, _, spec) in &requested {
            if let Some(state) = self.states.get_mut(partition) {
                state.position = Position::Resetting(*spec);
            }
        }

        let admin = self.admin.clone();
        let events = self.sender.clone();
        let isolation = self.config.isolation_level;
        tokio::spawn(async move {
            let specs = requested.iter().map(|(partition, _, spec)| (partition.clone(), *spec));
            let listed = admin.list_offsets(specs, isolation).await;
            let requested = requested.into_iter().map(|(partition, serial, _)| (partition, serial)).collect();
            // The consumer may have been dropped.
            let _ = events.send(Event::Listed(requested, listed));
        });
    }

    /// Applies `auto.offset.reset` to a partition without a committed offset.
    fn reset(&mut self, partition: &TopicPartition) {
        // The argument 1 selects the initial backoff. The delay of these retries does not grow.
        let retry_at = Instant::now() + self.cluster.retry_backoff(1);
        let Some(state) = self.states.get_mut(partition) else { return };
        match reset_spec(self.config.offset_reset) {
            Some(spec) => state.position = Position::ToReset(spec),
            None => {
                // The policy is `none`. The lookup and its error repeat until an offset is committed or the application
                // seeks.
                state.position = Position::Unknown;
                state.not_before = Some(retry_at);
                self.pending_errors.add(ConsumerError::NoOffset { partition: partition.clone() });
            }
        }
    }

    /// Sets the positions from a lookup of the committed offsets. After an error, the lookup is repeated following a
    /// backoff.
    pub(super) fn handle_committed_offsets(&mut self, requested: &Requested, outcome: Result<Offsets, CommitError>) {
        // The argument 1 selects the initial backoff. The delay of these retries does not grow.
        let retry_at = Instant::now() + self.cluster.retry_backoff(1);
        // An error is reported only if some partition still needed the result.
        let mut failed = false;
        for (partition, serial) in requested {
            let Some(state) = self.states.get_mut(partition) else { continue };
            // A partition that the application has sought or that was assigned again since the request keeps its new
            // state.
            if state.serial != *serial || state.position != Position::LookingUp {
                continue;
            }
            match &outcome {
                Ok(offsets) => match offsets.get(partition) {
                    Some(committed) => {
                        let offset = committed.offset;
                        // The leader epoch is that of the record before the offset, if the commit has included it.
                        let epoch = committed.leader_epoch;
                        state.position = Position::At { offset, epoch };
                        // An automatic commit need not write this offset again.
                        state.committed = Some(offset);
                    }
                    None => self.reset(partition),
                },
                Err(_) => {
                    // `look_up` starts another lookup for an unknown position once `not_before` has passed.
                    state.position = Position::Unknown;
                    state.not_before = Some(retry_at);
                    failed = true;
                }
            }
        }

        // The application receives any error except a timeout, which is only retried.
        if let Err(error) = outcome
            && failed
            && !matches!(error, CommitError::TimedOut { .. })
        {
            self.pending_errors.add(error.into());
        }
    }

    /// Completes the resets for which ListOffsets has returned an offset, and schedules the others again.
    pub(super) fn handle_listed_offsets(
        &mut self,
        requested: &Requested,
        mut outcomes: Each<TopicPartition, ListedOffset>,
    ) {
        let retry_at = Instant::now() + self.cluster.retry_backoff(1);
        for (partition, serial) in requested {
            let Some(state) = self.states.get_mut(partition) else { continue };
            let Position::Resetting(spec) = state.position else { continue };
            if state.serial != *serial {
                continue;
            }

            match outcomes.remove(partition) {
                Some(Ok(ListedOffset { offset: Some(offset), leader_epoch, .. })) => {
                    // Besides setting the position, this counts the offsets that the reset skips.
                    state.reset_to(offset, leader_epoch);
                }
                // No record is that recent, so start at the end of the log.
                Some(Ok(_)) => state.position = Position::ToReset(OffsetSpec::Latest),
                failed => {
                    state.position = Position::ToReset(spec);
                    state.not_before = Some(retry_at);
                    if let Some(Err(error)) = failed {
                        // An error without a Kafka code, such as a failed connection, is only retried.
                        let is_retriable = error.code().is_none_or(types::ErrorCode::is_retriable);
                        tracing::debug!(%partition, %error, "cannot look up a log end offset");
                        if !is_retriable {
                            self.pending_errors.add(error.into());
                        }
                    }
                }
            }
        }
    }

    /// Whether automatic commits are enabled and there are partitions to commit.
    pub(super) fn auto_commits(&self) -> bool {
        self.config.auto_commit && self.group.is_some() && !self.states.is_empty()
    }

    /// The positions that have changed since the last automatic commit.
    pub(super) fn uncommitted(&self) -> Offsets {
        let mut positions = self.positions();
        positions.retain(|partition, position| {
            self.states.get(partition).is_some_and(|state| state.committed != Some(position.offset))
        });
        positions
    }

    /// Returns when the next automatic commit is due. Returns `None` while one is pending, so that commits do not queue
    /// up at a slow coordinator.
    pub(super) fn auto_commit_time(&self) -> Option<Instant> {
        (self.auto_commits() && !self.is_auto_commit_pending).then_some(self.next_auto_commit)
    }

    /// Starts an automatic commit if one is due. The records of earlier polls count as consumed, because the
    /// application has called `poll` again.
    pub(super) fn maybe_auto_commit(&mut self) {
        let now = Instant::now();
        if self.auto_commit_time().is_none_or(|due| now < due) {
            return;
        }

        // With an interval of zero, the next commit would be due again before any time has passed.
        self.next_auto_commit = now + self.config.auto_commit_interval.max(Duration::from_millis(1));
        let offsets = self.uncommitted();
        if offsets.is_empty() || matches!(self.subscribed, Subscribed::Nothing) {
            return;
        }
        // If the commit cannot be queued, the positions stay uncommitted, and the next interval tries again.
        let Ok(pending) = self.commit(offsets.clone()) else { return };
        self.is_auto_commit_pending = true;
        let events = self.sender.clone();
        tokio::spawn(async move {
            let outcome = pending.await;
            // The consumer may have been dropped.
            let _ = events.send(Event::AutoCommitted(offsets, outcome));
        });
    }

    /// Records the result of an automatic commit, so that the next one skips the positions that have not moved.
    pub(super) fn finish_auto_commit(&mut self, offsets: &Offsets, outcome: Result<(), CommitError>) {
        self.is_auto_commit_pending = false;
        match outcome {
            Ok(()) => {
                for (partition, committed) in offsets {
                    if let Some(state) = self.states.get_mut(partition) {
                        state.committed = Some(committed.offset);
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "offset commit failed; retrying at the next commit"),
        }
    }
}
