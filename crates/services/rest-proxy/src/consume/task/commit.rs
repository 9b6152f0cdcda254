//! An instance's commits, also after the group has dropped it.
//!
//! That happens if its token expires during a pause, because it then sends no heartbeats. It joins again with the next
//! request's token. Where it gets a partition back and nobody has moved the group's offset, it continues as if it had
//! never left.
//!
//! An instance is a consumer of API v2. The caller *confirms* a response's records with a later request, which shows
//! that they have arrived. The instance's *ledger* tracks that. A partition's *commit point* is the offset after the
//! confirmed records, and its *progress* is what the caller has been sent of it.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use vltava_client::{Admin, CommitError, ConsumerError, OffsetSpec, TopicPartition};

use super::{ERROR_PAUSE, Mode, Task};
use crate::consume::ledger::{Offsets, Progress};
use crate::error::{Code, Error, Result};

/// How long a commit may take before partitions are given up, when no later commit would make up for it.
const LAST_COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a commit waits for a new assignment.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How often it looks for that assignment.
const REJOIN_POLL_TIMEOUT: Duration = Duration::from_millis(20);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// A cooperative rebalance has two rounds, and each can reject a commit.
const MAX_ATTEMPTS: u32 = 3;

pub(super) enum Commit {
    /// The caller's offsets.
    Given(Offsets),
    /// The offsets after the confirmed records.
    Confirmed,
}

fn reassigned() -> Error {
    Code::IllegalState.with(
        "the group has reassigned the instance's partitions, so their uncommitted records are delivered again. \
         To keep the partitions, send the next request before the token expires and within consumer.max.poll.interval.ms",
    )
}

impl Task {
    /// Commits the commit points that have changed since the last automatic commit, and waits at most `limit` for that.
    pub(super) async fn auto_commit(&mut self, limit: Duration) {
        let points = self.ledger.lock().commit_points(self.consumer.positions());
        let changed = points.iter().filter(|(partition, point)| self.committed.get(partition) != Some(point));
        let changed: Offsets = changed.map(|(partition, point)| (partition.clone(), point.clone())).collect();
        if changed.is_empty() {
            return;
        }
        // After a failure, the next interval tries again.
        if let Ok(Ok(())) = timeout(limit, self.consumer.commit_offsets(changed)).await {
            self.ledger.lock().note_commit(&points);
            self.committed = points;
        }
    }

    /// The automatic commit before partitions are given up. It fails if confirmed records stay uncommitted.
    pub(super) async fn last_commit(&mut self) -> Result<()> {
        // No confirmed record is at stake, so a failure of this commit is not reported.
        if self.ledger.lock().uncommitted().is_empty() {
            self.auto_commit(LAST_COMMIT_TIMEOUT).await;
            return Ok(());
        }

        let cause = match timeout(REJOIN_TIMEOUT + LAST_COMMIT_TIMEOUT, self.commit(Commit::Confirmed)).await {
            Ok(Ok(())) => return Ok(()),
            // The records of a deleted topic cannot be delivered again.
            Ok(Err(error)) if error.is(Code::NoTopic) => return Ok(()),
            Ok(Err(error)) => error.message,
            Err(_) => "the commit has timed out".into(),
        };
        Err(Code::IllegalState
            .with(format_args!("the instance has left its group without committing its last records: {cause}")))
    }

    /// Commits for a request. If the group is rebalancing or has dropped the instance, it waits for the new assignment,
    /// and commits for the partitions that the instance has kept. After a rejoin, it fails if records will be delivered
    /// again although the caller expects them to be committed.
    pub(super) async fn commit(&mut self, commit: Commit) -> Result<()> {
        // These are the commit points that are not committed yet. A rebalance can make the ledger forget them, so they
        // are noted for the check after a rejoin.
        let confirmed = self.ledger.lock().uncommitted();
        // An instance is interrupted if it has lost its membership, and has not yet continued in its partitions.
        let mut has_rejoined = self.ledger.lock().is_interrupted();
        // It stays true as long as no record that the caller was sent will be delivered again.
        let mut is_complete = true;
        for _ in 0..MAX_ATTEMPTS {
            self.until_assigned().await?;
            is_complete &= self.resume_lost().await?;

            let offsets = match &commit {
                Commit::Confirmed => self.ledger.lock().commit_points(self.consumer.positions()),
                Commit::Given(offsets) if has_rejoined => self.kept_offsets(offsets).await?,
                Commit::Given(offsets) => offsets.clone(),
            };
            match self.consumer.commit_offsets(offsets.clone()).await {
                Ok(()) => {
                    self.ledger.lock().note_commit(&offsets);
                    // `kept_offsets` has checked the given offsets, and without a rejoin no partition was lost.
                    if matches!(commit, Commit::Given(_)) || !has_rejoined {
                        return Ok(());
                    }
                    // The commit lacks the partitions that were lost, so another member must have committed as far.
                    is_complete &= self.has_group_reached(&confirmed).await?;
                    return if is_complete { Ok(()) } else { Err(reassigned()) };
                }
                // The group has dropped the instance or is rebalancing. Only a subscription gets a new assignment to
                // wait for.
                Err(CommitError::Fenced(_) | CommitError::Rebalancing)
                    if matches!(self.mode, Mode::Topics(_) | Mode::Pattern(_)) =>
                {
                    self.ledger.lock().is_rejoining = true;
                    has_rejoined = true;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Err(reassigned())
    }

    /// The caller's offsets for the partitions that the instance has kept through a rejoin. The others may have been
    /// another member's, so a commit could move them back. It fails unless the group has already reached their offsets.
    async fn kept_offsets(&mut self, given: &Offsets) -> Result<Offsets> {
        let mut kept = given.clone();
        kept.retain(|partition, _| self.ledger.lock().progress.contains_key(partition));

        let others = given.iter().filter(|(partition, _)| !kept.contains_key(*partition));
        let others = BTreeMap::from_iter(others.map(|(partition, committed)| (partition.clone(), committed.offset)));
        if self.has_group_reached(&others).await? { Ok(kept) } else { Err(reassigned()) }
    }

    /// Whether the group's committed offsets are at or past all of these.
    async fn has_group_reached(&mut self, wanted: &BTreeMap<TopicPartition, i64>) -> Result<bool> {
        if wanted.is_empty() {
            return Ok(true);
        }
        let offsets = self.group_offsets(Vec::from_iter(wanted.keys().cloned())).await?;
        Ok(wanted.iter().all(|(partition, wanted)| offsets.get(partition).is_some_and(|offset| offset >= wanted)))
    }

    /// Fetches the group's committed offsets. It leaves out the partitions without one.
    async fn group_offsets(&mut self, partitions: Vec<TopicPartition>) -> Result<BTreeMap<TopicPartition, i64>> {
        let admin = self.consumer.admin().within(LOOKUP_TIMEOUT);
        let group = self.consumer.group_metadata().map(|metadata| metadata.group_id).unwrap_or_default();
        let listed = admin.list_group_offsets(&group, Some(&partitions)).await?;

        let mut offsets = BTreeMap::new();
        for (partition, committed) in listed {
            if let Some(committed) = committed? {
                offsets.insert(partition, committed.offset);
            }
        }
        Ok(offsets)
    }

    /// Polls until the instance has a new assignment, if it is rejoining. It fails after `REJOIN_TIMEOUT`.
    async fn until_assigned(&mut self) -> Result<()> {
        let deadline = Instant::now() + REJOIN_TIMEOUT;
        while self.ledger.lock().is_rejoining {
            if let Some(error) = self.failure.clone().filter(ConsumerError::is_fatal) {
                return Err(error.into());
            }
            if Instant::now() >= deadline {
                // An instance that still has partitions may have no assignment to wait for.
                self.ledger.lock().is_rejoining = self.consumer.assignment().is_empty();
                return Err(Code::Retriable.with("the instance is still joining its group; retry later"));
            }
            // With the partitions paused, the poll only follows the group. `None` means that it has failed.
            self.pause();
            if self.poll(REJOIN_POLL_TIMEOUT).await.is_none() {
                sleep(ERROR_PAUSE).await;
            }
        }
        Ok(())
    }

    /// Continues in the lost partitions that the instance has got back, and forgets the others. Returns false if the
    /// group will deliver records again that the caller has been sent.
    pub(super) async fn resume_lost(&mut self) -> Result<bool> {
        // There is nothing to do while the instance is still rejoining, or if no partition is marked as lost.
        if !self.ledger.lock().can_resume() {
            return Ok(true);
        }

        let mut lost = self.ledger.lock().progress.clone();
        lost.retain(|_, progress| progress.is_lost);
        let offsets = self.group_offsets(Vec::from_iter(lost.keys().cloned())).await?;
        let admin = self.consumer.admin().within(LOOKUP_TIMEOUT);
        let assignment = self.consumer.assignment();

        let mut is_complete = true;
        for (partition, progress) in lost {
            let offset = offsets.get(&partition).copied();
            // The instance continues where the caller was if it has the partition again and no other member has
            // committed in it.
            let is_unmoved = assignment.contains(&partition)
                && match offset {
                    Some(offset) => progress.is_unmoved(offset),
                    None => progress.committed.is_none() && has_first_record(&admin, &partition, progress).await,
                };

            let mut ledger = self.ledger.lock();
            if is_unmoved {
                self.consumer.seek(&partition, progress.next)?;
                // These records were fetched before the seek.
                ledger.buffer.retain(|record| record.partition != partition);
                ledger.progress.insert(partition, Progress { is_lost: false, ..progress });
            } else {
                // Nothing is repeated if another member has committed past what the caller was sent.
                is_complete &= offset.is_some_and(|offset| offset >= progress.next);
                // Buffered records stay: they are from the new assignment, and the consumer's position is past them.
                ledger.unconfirmed.remove(&partition);
                ledger.progress.remove(&partition);
            }
        }
        Ok(is_complete)
    }
}

/// Whether the partition still has a record with the timestamp of the first one that was sent. Without a committed
/// offset, only a record shows that the topic has not been deleted and created again.
async fn has_first_record(admin: &Admin, partition: &TopicPartition, progress: Progress) -> bool {
    let (_, timestamp) = progress.first;
    let lookup = [(partition.clone(), OffsetSpec::Timestamp(timestamp))];
    let listed = Box::pin(admin.list_offsets(lookup, vltava_client::IsolationLevel::ReadUncommitted)).await;
    listed.into_values().any(|listed| listed.is_ok_and(|listed| listed.timestamp_ms == Some(timestamp)))
}
