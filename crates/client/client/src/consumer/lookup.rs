//! Where reading begins: the committed offset, else what `auto.offset.reset` says; and commits that happen by themselves.

use std::collections::BTreeMap;

use tokio::time::{Duration, Instant};
use types::{NodeId, TopicPartition};

use super::commit::Offsets;
use super::error::{CommitError, ConsumerError};
use super::fetcher::reset_spec;
use super::position::{Position, Reading};
use super::{Consumer, Event, Subscribed};
use crate::admin::{Each, ListedOffset, OffsetSpec};

/// Partitions with the serial numbers of their readings.
type Asked = Vec<(TopicPartition, u64)>;

impl Consumer {
    /// Starts to look up what is not known.
    pub(super) fn look_up(&mut self) {
        let now = Instant::now();
        let due = |reading: &Reading| reading.not_before.is_none_or(|at| at <= now);
        let unknown = self.readings.iter().filter(|(_, reading)| reading.position == Position::Unknown && due(reading));
        let unknown: Asked = unknown.map(|(partition, reading)| (partition.clone(), reading.serial)).collect();
        if !unknown.is_empty() {
            self.look_up_committed(unknown);
        }
        // After that: without a group there is no committed offset, and nothing else would wake the consumer to go on.
        let to_reset = self.readings.iter().filter_map(|(partition, reading)| match reading.position {
            Position::ToReset(spec) if due(reading) => Some((partition.clone(), reading.serial, spec)),
            _ => None,
        });
        let to_reset: Vec<_> = to_reset.collect();
        if !to_reset.is_empty() {
            self.look_up_ends(to_reset);
        }
    }

    /// Each leader is asked by itself: one that does not answer must not keep back what the others say.
    fn look_up_ends(&mut self, asked: Vec<(TopicPartition, u64, OffsetSpec)>) {
        let metadata = self.cluster.metadata();
        let mut of_leaders: BTreeMap<Option<NodeId>, Vec<_>> = BTreeMap::new();
        for asked in asked {
            let partition = &asked.0;
            let leader = metadata.leader(&partition.topic, partition.partition).map(|(leader, _)| leader);
            let topic = metadata.topic(&partition.topic);
            if leader.is_none() && topic.is_none_or(|topic| topic.error.is_none() || topic.error.is_retriable()) {
                // Once it has one, the metadata says so.
                self.cluster.refresh();
                continue;
            }
            of_leaders.entry(leader).or_default().push(asked);
        }
        of_leaders.into_values().for_each(|asked| self.ask_for_ends(asked));
    }

    fn look_up_committed(&mut self, asked: Asked) {
        let Some(group) = &self.group else {
            return asked.iter().for_each(|(partition, _)| self.reset(partition));
        };
        for (partition, _) in &asked {
            if let Some(reading) = self.readings.get_mut(partition) {
                reading.position = Position::LookingUp;
            }
        }
        let (committer, events, timeout) = (group.committer.clone(), self.sender.clone(), self.config.api_timeout);
        tokio::spawn(async move {
            let partitions: Vec<TopicPartition> = asked.iter().map(|(partition, _)| partition.clone()).collect();
            let outcome = committer.committed(&partitions, timeout).await;
            // A consumer that was dropped does not need it.
            let _ = events.send(Event::Committed(asked, outcome));
        });
    }

    fn ask_for_ends(&mut self, asked: Vec<(TopicPartition, u64, OffsetSpec)>) {
        for (partition, _, spec) in &asked {
            if let Some(reading) = self.readings.get_mut(partition) {
                reading.position = Position::Resetting(*spec);
            }
        }
        let (admin, events, isolation) = (self.admin.clone(), self.sender.clone(), self.config.isolation_level);
        tokio::spawn(async move {
            let specs = asked.iter().map(|(partition, _, spec)| (partition.clone(), *spec));
            let listed = admin.list_offsets(specs, isolation).await;
            let asked = asked.into_iter().map(|(partition, serial, _)| (partition, serial)).collect();
            // A consumer that was dropped does not need it.
            let _ = events.send(Event::Listed(asked, listed));
        });
    }

    /// There is no offset: begins where the configuration says.
    fn reset(&mut self, partition: &TopicPartition) {
        let pause = Instant::now() + self.cluster.retry_pause(1);
        let Some(reading) = self.readings.get_mut(partition) else { return };
        match reset_spec(self.config.offset_reset) {
            Some(spec) => reading.position = Position::ToReset(spec),
            None => {
                reading.position = Position::Unknown;
                reading.not_before = Some(pause);
                self.untold.add(ConsumerError::NoOffset { partition: partition.clone() });
            }
        }
    }

    pub(super) fn take_committed(&mut self, asked: &Asked, outcome: Result<Offsets, CommitError>) {
        let pause = Instant::now() + self.cluster.retry_pause(1);
        let mut failed = false;
        for (partition, serial) in asked {
            let Some(reading) = self.readings.get_mut(partition) else { continue };
            if reading.serial != *serial || reading.position != Position::LookingUp {
                continue;
            }
            match &outcome {
                Ok(offsets) => match offsets.get(partition) {
                    Some(committed) => {
                        let (offset, epoch) = (committed.offset, committed.leader_epoch);
                        reading.position = Position::At { offset, epoch };
                        reading.committed = Some(offset);
                    }
                    None => self.reset(partition),
                },
                Err(_) => {
                    reading.position = Position::Unknown;
                    reading.not_before = Some(pause);
                    failed = true;
                }
            }
        }
        // What may pass by itself is tried again without a word.
        if let Err(error) = outcome
            && failed
            && !matches!(error, CommitError::TimedOut { .. })
        {
            self.untold.add(error.into());
        }
    }

    pub(super) fn take_listed(&mut self, asked: &Asked, mut outcomes: Each<TopicPartition, ListedOffset>) {
        let pause = Instant::now() + self.cluster.retry_pause(1);
        for (partition, serial) in asked {
            let Some(reading) = self.readings.get_mut(partition) else { continue };
            let Position::Resetting(spec) = reading.position else { continue };
            if reading.serial != *serial {
                continue;
            }
            match outcomes.remove(partition) {
                Some(Ok(ListedOffset { offset: Some(offset), leader_epoch, .. })) => {
                    reading.reset_to(offset, leader_epoch);
                }
                // Nothing is as young as that: it begins with what comes.
                Some(Ok(_)) => reading.position = Position::ToReset(OffsetSpec::Latest),
                failed => {
                    reading.position = Position::ToReset(spec);
                    reading.not_before = Some(pause);
                    if let Some(Err(error)) = failed {
                        let passes = error.code().is_none_or(types::ErrorCode::is_retriable);
                        tracing::debug!(%partition, %error, "cannot look up a log end offset");
                        if !passes {
                            self.untold.add(error.into());
                        }
                    }
                }
            }
        }
    }

    /// Are offsets committed without being asked to?
    pub(super) fn commits_by_itself(&self) -> bool {
        self.config.auto_commit && self.group.is_some() && !self.readings.is_empty()
    }

    /// The positions that have moved since they were committed by themselves.
    pub(super) fn uncommitted(&self) -> Offsets {
        let mut positions = self.positions();
        positions.retain(|partition, position| {
            self.readings.get(partition).is_some_and(|reading| reading.committed != Some(position.offset))
        });
        positions
    }

    /// When the next automatic commit is due. It waits for the previous one, so that a slow coordinator builds no queue.
    pub(super) fn auto_commit_time(&self) -> Option<Instant> {
        (self.commits_by_itself() && !self.is_auto_commit_pending).then_some(self.next_auto_commit)
    }

    /// Commits when it is time. What has been handed out counts as read, because the program polls again.
    pub(super) fn commit_by_itself(&mut self) {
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
        let Ok(pending) = self.commit(offsets.clone()) else { return };
        self.is_auto_commit_pending = true;
        let events = self.sender.clone();
        tokio::spawn(async move {
            let outcome = pending.await;
            // A consumer that was dropped does not need it.
            let _ = events.send(Event::AutoCommitted(offsets, outcome));
        });
    }

    pub(super) fn committed_by_itself(&mut self, offsets: &Offsets, outcome: Result<(), CommitError>) {
        self.is_auto_commit_pending = false;
        match outcome {
            Ok(()) => {
                for (partition, committed) in offsets {
                    if let Some(reading) = self.readings.get_mut(partition) {
                        reading.committed = Some(committed.offset);
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "offset commit failed; retrying at the next commit"),
        }
    }
}
