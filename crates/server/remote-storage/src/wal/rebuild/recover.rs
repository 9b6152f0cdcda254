//! Writes what the object store's bucket holds into the logs of elected replicas, which wait to lead until they have
//! the committed records. They share one survey and the downloads.
//!
//! A *survey* finds each partition's objects, its *inventory*. The *plan* is the log that they describe: remote
//! segments, and then *pieces* of WAL sections. A section is one partition's batches in a WAL object. Its
//! `leader_epoch` is that of the uploader, and its `batch_epoch` that of the records.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};
use std::sync::Arc;

use bucket_client::ErrorKind;
use bytes::Bytes;
use metadata::controller::RESTORED_EPOCH_STEP;
use replica_manager::partition::{AppendError, Partition, Tiered};
use storage::{LogDirectory, StorageError};
use tiering::rebuild::{Piece, Plan, continuation};
use tiering::wal::{Reference, batches_in};
use types::{CONSUMER_OFFSETS, NO_EPOCH, Offset};

use super::Elected;
use super::writes::{append_recovered, finish_rebuild};
use crate::wal::objects::{self, MAX_REQUESTS_IN_FLIGHT};
use crate::wal::survey::{Inventory, span, survey};
use crate::wal::{Failure, OWNER_LEASE, Wal};

const MAX_SECTIONS_PER_DOWNLOAD: usize = 4_096;

/// The rebuild of one log.
struct Recovery {
    elected: Elected,
    inventory: Inventory,
    plan: Plan,
    /// The end of the remote segments, if the log continues them.
    tiered_end: Offset,
    /// Still to append.
    pieces: VecDeque<Piece>,
    /// The end of the sections that could not be read.
    unreadable_end: Offset,
    failure: Option<Failure>,
}

impl Wal {
    /// Rebuilds these replicas, and lets each lead when it is complete. Returns the first error.
    /// A replica that fails does not delay the others.
    pub(super) async fn recover_all(self: &Arc<Self>, pending: Vec<Elected>) -> Result<(), Failure> {
        // The incarnation rises with each restore or claim of the bucket. The call fails unless the cluster owns the
        // bucket, and an earlier check of that counts for `OWNER_LEASE`.
        let incarnation = self.incarnation(OWNER_LEASE).await?;
        let (offsets, mut logs): (Vec<_>, Vec<_>) =
            pending.into_iter().partition(|elected| elected.partition.topic_name() == CONSUMER_OFFSETS);
        // A rehearsal of a restore only reads the bucket, and caps the offsets at the ends of the rebuilt logs. So its
        // offsets come after the logs, and otherwise before them.
        let (early, late) = offsets.split_at(if self.remote.is_read_only() { 0 } else { offsets.len() });
        let mut results = self.recover_coordinators(incarnation, early).await;

        // A survey covers only as many partitions as fit into its memory.
        while !logs.is_empty() {
            let wanted: Vec<_> = logs.iter().map(|log| Tiered::of(&log.partition).id()).collect();
            let found = survey(&self.store, incarnation, &wanted, self.downloads.budget.limit()).await?;
            for object in found.unreadable {
                tracing::error!(object, "an object is corrupt, so a rebuild cannot use its records");
            }

            // The survey has covered the first of the logs, in their order.
            let surveyed = logs.drain(..found.partitions.len()).zip(found.partitions);
            let mut all: Vec<_> = surveyed.map(|(elected, inventory)| Recovery::new(elected, inventory)).collect();
            // The logs are listed on the disk before the first write, so that a crash makes their rebuild start again.
            self.record_unfinished(all.iter().map(|recovery| recovery.inventory.id.key()).collect()).await?;
            for some in all.chunks_mut(MAX_REQUESTS_IN_FLIGHT) {
                let starts: Vec<_> = some
                    .iter_mut()
                    .map(|recovery| async { recovery.failure = self.start_log(recovery).await.err() })
                    .collect();
                tasks::join_all(starts).await;
            }

            while self.append_some(&mut all).await? {}
            for some in all.chunks_mut(MAX_REQUESTS_IN_FLIGHT) {
                let ends: Vec<_> = some.iter_mut().map(|recovery| self.complete(recovery)).collect();
                results.extend(tasks::join_all(ends).await);
            }
            // This writes the list without the logs that are complete.
            self.record_unfinished(Vec::new()).await?;
        }

        results.extend(self.recover_coordinators(incarnation, late).await);
        results.into_iter().collect()
    }

    /// Recovers partitions of `__consumer_offsets`, a few at a time.
    async fn recover_coordinators(self: &Arc<Self>, incarnation: u64, offsets: &[Elected]) -> Vec<Result<(), Failure>> {
        let mut results = Vec::new();
        for some in offsets.chunks(MAX_REQUESTS_IN_FLIGHT / 4) {
            let all: Vec<_> = some.iter().map(|elected| self.recover_offsets(incarnation, elected.clone())).collect();
            results.extend(tasks::join_all(all).await);
        }
        results
    }

    /// Fails with `NotLeader` if the replica has no log directory, because it cannot lead then.
    fn directory_of(&self, partition: &Partition) -> Result<Arc<LogDirectory>, Failure> {
        Ok(self.logs.directories.at(partition.directory()).cloned().ok_or(AppendError::NotLeader)?)
    }

    /// Fills a partition of `__consumer_offsets` with the backup of its offsets, and lets it lead.
    async fn recover_offsets(self: &Arc<Self>, incarnation: u64, elected: Elected) -> Result<(), Failure> {
        let mut records = objects::read_offsets(&self.store, incarnation, elected.partition.number()).await?;
        if self.remote.is_read_only() {
            Box::pin(self.cap_for_rehearsal(&mut records)).await?;
        }
        let wal = self.clone();
        self.blocking(move || {
            let Elected { partition, epoch, .. } = &elected;
            let batches = objects::encode_offsets(&records, *epoch, wal.logs.clock.now_ms()).map_err(Failure::Local)?;
            let first_offset = 0;
            append_recovered(partition, *epoch, &wal.directory_of(partition)?, first_offset, &batches)?;
            // The backup gives no log start offset or high watermark, and has no transaction to abort.
            finish_rebuild(partition, *epoch, (0, 0), &wal.logs.clock, |_| false)?;
            wal.rebuilds.finish(&elected);
            Ok(())
        })
        .await
    }

    /// Moves a log that ends before the WAL sections to their start, and chooses the pieces that it lacks.
    async fn start_log(&self, recovery: &mut Recovery) -> Result<(), Failure> {
        let Elected { partition, epoch, .. } = recovery.elected.clone();
        let inventory = &recovery.inventory;
        let directory = self.directory_of(&partition)?;
        let log_start = recovery.plan.offsets.start;

        // An append without batches only truncates the log.
        if let Some(offset) = recovery.replaced_from() {
            let partition = partition.clone();
            let directory = directory.clone();
            self.blocking(move || Ok(append_recovered(&partition, epoch, &directory, offset, &Bytes::new())?)).await?;
        }

        // The plan's pieces follow `last`, the last remote segment of its log.
        if let Some(last) = recovery.plan.last_segment.map(|index| &inventory.segments[index]) {
            // The catalog of remote segments may lack these, as in a restored cluster.
            self.remote.register(&inventory.id, &inventory.segments).await?;
            let last_epoch = span(last).last_epoch;
            // A log with records of a later epoch is newer than the segments, and stays.
            let is_outdated = partition.log().latest_epoch().is_none_or(|own| own <= last_epoch);
            if partition.log_end() < last.end && is_outdated {
                // Empty the log, and continue after the last segment with its leader epochs and producers.
                let state = self.remote.start_state(&inventory.id, last).await?;
                let partition = partition.clone();
                self.blocking(move || Ok(Tiered::of(&partition).start_from(epoch, &directory, log_start, &state)?))
                    .await?;
            }
            // Two logs with the same epoch at one offset are equal up to there.
            if partition.log_end() >= last.end
                && partition.epoch_before(last.end).map_err(AppendError::from)? == last_epoch
            {
                recovery.tiered_end = last.end;
            }
        } else if partition.log_end() < log_start && partition.log_start() == partition.log_end() {
            // An append without batches moves a log without records to that offset.
            self.blocking(move || Ok(append_recovered(&partition, epoch, &directory, log_start, &Bytes::new())?))
                .await?;
        }

        Ok(recovery.choose_pieces().map_err(AppendError::from)?)
    }

    /// Downloads and appends the next pieces, in the order of their objects. Returns false if there are none. A log
    /// that cannot be written keeps its error in `failure`, which `complete` returns, and the other logs continue.
    async fn append_some(&self, all: &mut [Recovery]) -> Result<bool, Failure> {
        // Each log's next piece, with the oldest object first. Sections of one object can then share a download.
        let head = |index: usize, recovery: &Recovery| {
            Some(Reverse((recovery.pieces.front()?.section.reference.object, index)))
        };
        let mut heads: BinaryHeap<_> =
            all.iter().enumerate().filter_map(|(index, recovery)| head(index, recovery)).collect();

        let mut chosen = Vec::new();
        let mut bytes_left = self.downloads.max_bytes();
        while let Some(Reverse((_, index))) =
            heads.pop().filter(|_| bytes_left > 0 && chosen.len() < MAX_SECTIONS_PER_DOWNLOAD)
        {
            let Some(piece) = all[index].pieces.pop_front() else { continue };
            bytes_left = bytes_left.saturating_sub(piece.section.reference.length);
            chosen.push((index, piece));
            heads.extend(head(index, &all[index]));
        }

        let references: Vec<Reference> = chosen.iter().map(|(_, piece)| piece.section.reference).collect();
        // `.0` drops the permit for the memory of the downloads, because a retry needs another one. The bytes can go
        // uncounted, as only one rebuild runs at a time.
        let bodies = self.downloads.sections(&references).await.0;

        // The logs whose further chosen pieces no longer apply.
        let mut stopped = BTreeSet::new();
        for ((index, piece), mut body) in chosen.into_iter().zip(bodies) {
            let recovery = &mut all[index];
            let reference = piece.section.reference;
            if stopped.contains(&index) {
                continue;
            }
            // A failed section is read again on its own, with retries.
            if body.is_err() {
                body = objects::read_section(&self.downloads, reference).await;
            }

            let Elected { partition, epoch, .. } = recovery.elected.clone();
            let result = match body {
                Ok(body) => {
                    let directory = self.directory_of(&partition)?;
                    let records = batches_in(&body, piece.offsets.clone());
                    self.blocking(move || {
                        Ok(append_recovered(&partition, epoch, &directory, piece.offsets.start, &records)?)
                    })
                    .await
                }
                // Another leader may have uploaded the same records, so the pieces are chosen again without the
                // section.
                Err(error) if error.kind() == ErrorKind::Corrupt => {
                    tracing::error!(%partition, %error, "skipping a corrupt section of a WAL object");
                    stopped.insert(index);
                    // If the new pieces do not reach the planned end, `complete` reports the rest as lost.
                    recovery.unreadable_end = recovery.plan.offsets.end;
                    recovery.inventory.sections.retain(|section| *section != piece.section);
                    recovery.choose_pieces().map_err(|error| Failure::Log(error.into()))
                }
                // Any other error of the store ends the attempt for all logs, and the caller repeats it.
                Err(error) => return Err(error.into()),
            };
            if let Err(error) = result {
                stopped.insert(index);
                recovery.failure = Some(error);
                recovery.pieces = VecDeque::new();
            }
        }
        Ok(!references.is_empty())
    }

    /// Reports the records that are lost, ends the rebuild of one log, and lets the replica lead.
    async fn complete(self: &Arc<Self>, recovery: &mut Recovery) -> Result<(), Failure> {
        recovery.failure.take().map_or(Ok(()), Err)?;
        let elected = recovery.elected.clone();
        let plan = &recovery.plan;
        let wal = self.clone();
        let partition = &recovery.elected.partition;

        // The plan's gaps are committed records that the bucket lacks. The log must also reach `plan.committed`, the
        // bucket's high watermark.
        let mut gaps = plan.gaps.clone();
        let local = partition.local_start()..partition.log_end();
        let expected = plan.committed.max(recovery.unreadable_end);
        // A gap in the bucket is no loss where the local log has the records.
        gaps.retain(|gap| gap.start < local.start || gap.end > local.end);
        if local.end < expected {
            gaps.push(local.end..expected);
        }
        if !gaps.is_empty() {
            // This empty object keeps the partition's WAL objects from being deleted, and makes the brokers report the
            // loss.
            let keep = objects::keep(partition.key(), elected.epoch);
            if !self.remote.is_read_only() {
                self.store.put(&keep, Bytes::new()).await?;
                self.watched.has_loss.notify_one();
            }
            self.counts.gaps.add(gaps.len() as u64);
            tracing::error!(%partition, ?gaps, keep, "the bucket lacks these offsets, so their records are lost; the partition's WAL objects stay until the keep object is deleted");
        }

        let offsets = recovery.known_offsets().map_err(AppendError::from)?;
        let decided_end = recovery.tiered_end;
        self.blocking(move || {
            let Elected { partition, epoch, first_own_producer_id, .. } = &elected;
            // An open transaction is aborted if its producer is from before a restore, because it has no coordinator.
            // So is one that began within the remote segments: only decided transactions are tiered, so its marker was
            // lost.
            if partition.log_end() > 0 {
                let aborted_transactions = finish_rebuild(partition, *epoch, offsets, &wal.logs.clock, |producer| {
                    producer.producer_id < *first_own_producer_id || producer.transaction_start < Some(decided_end)
                })?;
                let log_start = partition.log_start();
                let log_end = partition.log_end();
                tracing::info!(%partition, log_start, log_end, aborted_transactions, "rebuilt a log from the bucket");
            }
            wal.rebuilds.finish(&elected);
            Ok(())
        })
        .await
    }
}

impl Recovery {
    fn new(elected: Elected, mut inventory: Inventory) -> Recovery {
        // A later leader's uploads are not part of this epoch's log.
        inventory.sections.retain(|section| section.leader_epoch <= elected.epoch);
        let plan = inventory.plan();
        Recovery { elected, inventory, plan, tiered_end: 0, pieces: VecDeque::new(), unreadable_end: 0, failure: None }
    }

    /// Where a later leader has committed other records than the log has. The truncation keeps a copy of these.
    /// Returns `None` if the log needs no truncation.
    fn replaced_from(&self) -> Option<Offset> {
        let Elected { partition, is_only_replica, .. } = &self.elected;
        let plan = &self.plan;
        let own = partition.log().latest_epoch()?;
        // The bucket's leader epochs, each with an offset at which it has records. Those above the log's last epoch are
        // a later leader's.
        let tiered = self.inventory.segments.iter().flat_map(|segment| segment.epochs.iter().copied());
        // The only replica's uploads count even above the known high watermark.
        let committed = plan.pieces.iter().filter(|piece| *is_only_replica || piece.offsets.start < plan.committed);
        let of_pieces = committed.map(|piece| (piece.section.batch_epoch, piece.offsets.start));
        let later = tiered.chain(of_pieces).filter(|(epoch, _)| *epoch > own);
        later
            .map(|(_, start)| start)
            .min()
            .filter(|start| (partition.local_start()..partition.log_end()).contains(start))
    }

    /// Sets `pieces` to what must be appended after the high watermark.
    /// The log keeps the records that the bucket has too. Where they differ, the later leader's win.
    fn choose_pieces(&mut self) -> Result<(), StorageError> {
        let partition = &self.elected.partition;
        let from = partition.high_watermark().max(self.tiered_end);
        let end = partition.log_end();
        // `continuation` selects the pieces that follow this offset and the epoch of the record before it.
        self.pieces = continuation(&self.inventory.sections, (from, partition.epoch_before(from)?)).into();

        // Skip the offsets at which the log has the same epoch, and so the same records.
        while let Some(Piece { section, offsets }) = self.pieces.front_mut().filter(|piece| piece.offsets.start < end) {
            let own = partition.log().epoch_end_offset(section.batch_epoch)?;
            if own.epoch == section.batch_epoch && partition.log().epoch_of(offsets.start)? == Some(own.epoch) {
                offsets.start = own.end_offset.clamp(offsets.start, offsets.end);
            }
            if !offsets.is_empty() {
                // The piece differs from the log, and no later leader has uploaded it, so the log wins.
                if offsets.start < end && section.leader_epoch <= partition.log().latest_epoch().unwrap_or(NO_EPOCH) {
                    self.pieces.clear();
                }
                break;
            }
            self.pieces.pop_front();
        }
        Ok(())
    }

    /// The log start offset and the high watermark, as far as the bucket's apply to this log.
    fn known_offsets(&self) -> Result<(Offset, Offset), StorageError> {
        let partition = &self.elected.partition;
        let plan = &self.plan;
        // The last records before a restore may have been acknowledged, and every replica would rebuild them too.
        // A restore raises the leader epochs to a higher multiple of the step.
        let is_restored = plan.highest_epoch / RESTORED_EPOCH_STEP < self.elected.epoch / RESTORED_EPOCH_STEP;
        let committed = if is_restored { plan.offsets.end } else { plan.committed };
        let last = plan.pieces.iter().rfind(|piece| piece.offsets.start < committed);
        // The bucket's high watermark applies only if the log has the same epoch there.
        let is_same_log = last.map(|piece| piece.section.batch_epoch) == Some(partition.epoch_before(committed)?);

        // The highest log start offset that a section or the leader's mark has recorded, but not beyond the plan's
        // start.
        let log_start = self
            .inventory
            .sections
            .iter()
            .map(|section| section.log_start)
            .fold(self.inventory.mark.log_start, Ord::max);
        let log_start = log_start.min(plan.offsets.start);
        Ok((log_start, if is_same_log { committed } else { self.tiered_end.max(log_start) }))
    }
}
