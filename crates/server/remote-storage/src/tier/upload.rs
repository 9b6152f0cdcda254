//! Writes the objects of one remote segment: `.log`, `.indexes`, and last the manifest. The callers update the catalog.
//!
//! The manifest describes the other two objects, so a segment without it is ignored. The catalog lists the segments in
//! the store.

use std::ops::Range;
use std::sync::Arc;

use replica_manager::partition::Partition;
use storage::{AbortedList, Gaps, IndexBuilder, LocalSegment, StartState, StorageError, Verified};
use tiering::{Author, Chain, ChunkChecksums, INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, Manifest};
use tiering::{PartitionId, RemoteSegment, epochs_within};
use tokio::sync::SemaphorePermit;
use types::Offset;

use super::leader::READ_BYTES;
use super::{Manager, gaps};
use crate::remote::{Remote, RemoteError};

/// Everything in a segment's objects but the batches.
pub(super) struct Draft {
    pub(super) segment: Arc<RemoteSegment>,
    /// The broker that the manifest names as its writer.
    pub(super) author: Author,
    /// The leader epochs and the producer snapshot at the segment's end.
    pub(super) end: StartState,
    pub(super) aborted: AbortedList,
}

impl Draft {
    /// Describes a closed local segment from `start` on. The caller sets the segment's id and generation.
    /// `chain` is the log that the partition's finished remote segments form, and supplies its leader epochs.
    pub(super) async fn of_local(
        remote: &Remote,
        partition: &Partition,
        chain: &Chain,
        local: &LocalSegment,
        start: Offset,
        author: Author,
    ) -> Result<Draft, RemoteError> {
        let log = partition.log().clone();
        let offsets = start..local.offsets.end;
        let read = {
            let offsets = offsets.clone();
            move || {
                // A power failure must not leave the store with records that the log lacks.
                log.sync_up_to(offsets.end)?;
                // The list is not limited to a range of offsets, so it takes every aborted transaction whose marker is
                // in the segment.
                let mut aborted = AbortedList::new(0..Offset::MAX);
                log.collect_aborted(offsets.clone(), &mut aborted)?;
                Ok((log.start_state(offsets.end)?, aborted, log.bytes_between(offsets)?))
            }
        };
        // The reads wait for the disk, so they run on a blocking thread.
        let (end, aborted, size) = remote.blocking(read).await?;

        let segment = RemoteSegment {
            start,
            end: offsets.end,
            size: size as u32,
            max_timestamp: local.newest_ms,
            epochs: epochs_within(chain.history(), offsets),
            has_aborted: !aborted.is_empty(),
            ..RemoteSegment::default()
        };
        Ok(Draft { segment: Arc::new(segment), author, end, aborted })
    }
}

/// Reads and checks the first batches of a range. Returns them and the next offset.
pub(super) async fn read_local(
    remote: &Remote,
    partition: &Partition,
    offsets: Range<Offset>,
) -> Result<(Vec<u8>, Offset), RemoteError> {
    let log = partition.log().clone();
    let start = offsets.start;
    // The callers have examined the gaps, so those within the log's limits are accepted. Corruption starts a repair of
    // the local segment.
    match remote.blocking(move || log.read_verified(offsets, READ_BYTES, Gaps::Allowed)).await? {
        Verified::Intact { records, next_offset } => Ok((records, next_offset)),
        Verified::Corrupt { reason, .. } => Err(gaps::repair(partition, start, Gaps::Allowed, &reason)),
    }
}

/// A segment whose batches are being uploaded. Each step takes a `check`, whose error ends the upload.
pub(super) struct SegmentWriter<'w> {
    remote: &'w Remote,
    partition: &'w PartitionId,
    draft: &'w Draft,
    log: bucket_client::Upload,
    index: IndexBuilder,
    checksums: ChunkChecksums,
    memory: Option<SemaphorePermit<'w>>,
}

impl<'w> SegmentWriter<'w> {
    /// Waits for the memory that the upload needs.
    /// That is the buffer of the upload and one read. The semaphore is never closed, so this returns `Some`.
    pub(super) async fn reserve(manager: &'w Manager, draft: &Draft) -> Option<SemaphorePermit<'w>> {
        let kibibytes =
            (((draft.segment.size as usize).min(bucket_client::UPLOAD_MEMORY_BYTES) + READ_BYTES) / 1024) as u32;
        // A request for more than the total would never be granted.
        manager.upload_memory.acquire_many(kibibytes.min(manager.upload_kibibytes)).await.ok()
    }

    pub(super) fn new(
        remote: &'w Remote,
        partition: &'w PartitionId,
        draft: &'w Draft,
        memory: Option<SemaphorePermit<'w>>,
    ) -> SegmentWriter<'w> {
        SegmentWriter {
            remote,
            partition,
            draft,
            log: remote.store.upload(&(draft.segment.path(partition) + LOG_SUFFIX)),
            index: IndexBuilder::new(draft.segment.start),
            checksums: ChunkChecksums::default(),
            memory,
        }
    }

    /// Adds whole batches, at the rate of `remote.log.manager.copy.max.bytes.per.second`.
    pub(super) async fn write(
        &mut self,
        batches: Vec<u8>,
        check: impl Fn() -> Result<(), RemoteError>,
    ) -> Result<(), RemoteError> {
        let throttle = &self.remote.throttles.remote_copy;
        let clock = &self.remote.logs.clock;
        // `allowance` fails with the time to wait while the broker is above the rate.
        while let Err(delay) = throttle.allowance(clock.monotonic()) {
            check()?;
            tasks::sleep(delay).await;
        }
        // The bytes count in full. Only in-sync replicas have a cap on their debt to a throttle.
        let is_in_sync = false;
        throttle.record(batches.len(), is_in_sync, clock.monotonic());
        check()?;

        if self.checksums.size() == 0 {
            self.remote.store.make_private(&self.draft.segment.path(self.partition)).await?;
        }
        self.index.add(&batches).map_err(StorageError::from)?;
        self.checksums.update(&batches);
        Ok(self.log.write(batches.into()).await?)
    }

    /// Completes the objects.
    pub(super) async fn finish(self, check: impl Fn() -> Result<(), RemoteError>) -> Result<(), RemoteError> {
        let SegmentWriter { remote, partition, draft, log, index, checksums, memory } = self;
        check()?;
        // The local segment has changed since the draft was made, as by a repair or a compaction.
        if checksums.size() != u64::from(draft.segment.size) {
            return Err(RemoteError::Outdated);
        }
        let path = draft.segment.path(partition);
        let sections = index.finish(draft.end.clone(), &draft.aborted);
        let (indexes, manifest) = Manifest::encode(partition, &draft.segment, &draft.author, checksums, &sections);

        log.finish().await?;
        remote.store.put(&format!("{path}{INDEXES_SUFFIX}"), indexes).await?;
        drop(memory);
        // The manifest makes the segment visible to a restore, so the cluster must still own the store.
        remote.owner().await?;
        check()?;
        remote.store.put(&format!("{path}{MANIFEST_SUFFIX}"), manifest).await?;
        Ok(())
    }
}
