//! The leader applies retention to the remote segments, deletes those that the log no longer uses, and reconciles its
//! log start offset with the store.
//!
//! The *catalog* lists the segments in the store. The *chain* is the selection of them that forms the remote part of
//! this log, and `covered_from` returns its first gap at or after an offset. `check` fails if a later leader exists,
//! and `owner` fails unless this cluster owns the store.

use std::sync::Arc;
use std::time::Duration;

use replica_manager::partition::{Mirrored, Tiered};
use storage::Tiering;
use tiering::{Chain, Event, PartitionCatalog};
use types::{Offset, TimestampMs};

use super::leader::Leader;
use crate::remote::RemoteError;

/// The time between two listings of the store for a gap that the first did not close.
const GAP_SEARCH_INTERVAL: Duration = Duration::from_secs(60);

impl Leader<'_> {
    /// Moves the log start offset by retention, and deletes a few remote segments that the log does not use.
    /// Returns true if it has deleted segments.
    /// It also returns true if the topic's settings have changed meanwhile, so that the caller tries again.
    pub(super) async fn expire(&self) -> Result<bool, RemoteError> {
        let chain = self.chain()?;
        let options = self.partition.log().options();
        let local_start = self.partition.local_start();

        // `delete` means that `cleanup.policy` includes retention. `Tiering::Off` means that the log keeps no remote
        // segments. Any that are left are deleted below.
        if options.delete && self.tiering() != Tiering::Off {
            let now_ms = self.remote.logs.clock.now_ms();
            // Each offset counts once: from the remote segments below `local_start`, and from the disk after it.
            let size = chain.size_below(local_start) + self.partition.log().size_from(local_start);
            // The log start offset under these limits. A negative limit means none. `Chain::retained_from` passes the
            // oldest remote segments while they have expired, or fit into the `excess` bytes.
            let retained_from = |limits: &storage::LogOptions| {
                let oldest_ms = if limits.retention_ms < 0 { TimestampMs::MIN } else { now_ms - limits.retention_ms };
                let excess = u64::try_from(limits.retention_bytes).map_or(0, |allowed| size.saturating_sub(allowed));
                chain.retained_from(oldest_ms, excess, local_start)
            };

            // A topic that is mirrored from another cluster also has the retention of its source. That may delete only
            // below `end`, the source's log start offset. Without such retention, 0 deletes nothing.
            let mirrored = Mirrored::of(self.partition)
                .copied_retention()
                .map_or(0, |(limits, end)| retained_from(&limits).min(end));
            // A gap at the log start may hold records that the catalog has lost, and that have not expired. So
            // retention waits until `close_gap` has searched the store. A `next_gap_search` in the future means that it
            // just has.
            if chain.covered_from(chain.log().start) > chain.log().start || tasks::now() < self.next_gap_search {
                let start = retained_from(&options).max(mirrored);
                if start > self.partition.log().log_start_offset() {
                    // This can wait through an outage of the store, in which an operator may raise the retention. A
                    // change of the settings replaces their `Arc`.
                    self.remote.owner().await?;
                    if !Arc::ptr_eq(&options, &self.partition.log().options()) {
                        return Ok(true);
                    }
                }
                // `move_start` does nothing unless this raises the log start offset.
                self.move_start(start).await?;
            }
        }

        let chain = self.chain()?;
        // `garbage` lists the segments that the log does not need, such as those below its start, each with the event
        // that starts its deletion. A topic that is no longer tiered loses all its remote segments. `with` gives `None`
        // for a partition without segments.
        let is_tiered = self.partition.log().is_tiered();
        let garbage = |catalog: &PartitionCatalog| match is_tiered {
            true => catalog.garbage(&chain),
            false => catalog.all().map(|segment| (segment.clone(), Event::DeleteStarted)).collect(),
        };
        let mut garbage = self.remote.catalog.with(self.id.key(), garbage)?.unwrap_or_default();
        // `CopyAborted` deletes a segment that compaction has written and that the catalog lists as unfinished. If the
        // catalog has only lost the record of its completion, it may be the only copy of its records. So `can_abort`
        // requires that other segments or the disk have them.
        garbage.retain(|(segment, event)| !matches!(event, Event::CopyAborted) || self.can_abort(&chain, segment));

        self.check()?;
        if garbage.is_empty() {
            return Ok(false);
        }

        // The store gets the new log start offset before it loses the segments, so that a restore of the cluster from
        // the store can tell expiry from loss.
        self.remote.logs.partitions.store().uploads.log_starts_backed_up().await;
        self.check()?;
        self.remote.delete_segments(&self.id, self.epoch, garbage).await.map(|()| true)
    }

    /// Raises the log start offset, at most to the high watermark.
    async fn move_start(&self, offset: Offset) -> Result<(), RemoteError> {
        let log = self.partition.log().clone();
        let offset = offset.min(self.partition.high_watermark());
        if offset > log.log_start_offset() {
            self.remote.owner().await?;
            self.check()?;
            self.remote.blocking(move || log.delete_records_before(offset)).await?;
            self.partition.announce_log_start();
            // Wake the task that backs up the log start offsets in the store.
            self.remote.logs.partitions.store().uploads.log_start_moved.notify_one();
            tracing::info!(partition = %self.partition, log_start = offset, "moved the log start offset past deleted remote records");
        }
        Ok(())
    }

    /// Handles offsets that are neither local nor in the catalog. Either the log start offset is older than the last
    /// expiry, after a crash or an election, or the catalog has lost records. The store shows which.
    /// Returns true if it has closed a gap, and false if there was none. A gap that stays fails with `Gap`.
    pub(super) async fn close_gap(&mut self) -> Result<bool, RemoteError> {
        let local_start = self.partition.local_start();
        let gap_in = |chain: &Chain| Some(chain.covered_from(chain.log().start)).filter(|&end| end < local_start);
        let Some(gap) = gap_in(&*self.chain()?) else { return Ok(false) };
        if tasks::now() < self.next_gap_search {
            return Err(RemoteError::Gap(gap));
        }

        // The count rises whenever the catalog may have lost records.
        let resets = self.remote.catalog.reset_count();
        self.remote.owner().await?;
        // Read the catalog to its end, and list the segments whose objects are complete in the store.
        self.remote.catch_up(self.id.key()).await?;
        let mut stored = self.remote.list_segments(&self.id).await?;
        let chain = self.chain()?;
        stored.retain(|segment| {
            !matches!(self.remote.catalog.state(self.id.key(), segment), Ok(Some(tiering::State::Deleting)))
        });
        // The chain that the log would have according to the store's objects.
        let found = Chain::new(stored.iter().cloned(), chain.history(), chain.log().start..self.partition.log_end());

        // With a catalog that reaches the disk, an isolated older segment is left over from a deposed leader.
        // `covered_until` returns the lowest offset from which the segments reach its argument without a gap.
        let is_intact = chain.covered_until(local_start) < local_start
            && found.covered_until(local_start) == chain.covered_until(local_start);
        if !is_intact {
            // Add the segments that the catalog has lost.
            self.remote.register(&self.id, &stored).await?;
        }

        let first = self.chain()?.pieces().first().map_or(local_start, |piece| piece.start);
        // A catalog that has lost records again says nothing about the store.
        if self.remote.catalog.reset_count() != resets {
            return Err(RemoteError::Outdated);
        }

        // What precedes the first remote segment has expired.
        self.move_start(first.min(local_start)).await?;
        let Some(gap) = gap_in(&*self.chain()?) else { return Ok(true) };
        // The gap is between segments, so its records are lost. The replica's task reports the `missing` offset to
        // operators.
        self.next_gap_search = tasks::now() + GAP_SEARCH_INTERVAL;
        *Tiered::of(self.partition).state().missing.lock() = Some(gap);
        Err(RemoteError::Gap(gap))
    }
}
