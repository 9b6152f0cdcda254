//! A leader's work in one leader epoch, and the upload of a segment.
//!
//! ```text
//!  COPY_SEGMENT_STARTED ─▶ .log ─▶ .indexes ─▶ .rsm-manifest ─▶ COPY_SEGMENT_FINISHED
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use replicas::partition::{Partition, Tiered};
use storage::{AbortedList, IndexBuilder, StartState, StorageError, Tiering};
use tiering::{Author, Chain, ChunkChecksums, Event, INDEXES_SUFFIX, LOG_SUFFIX, MANIFEST_SUFFIX, Manifest};
use tiering::{PartitionId, Segment, State};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;
use types::{LeaderEpoch, Offset, Uuid};

use super::Manager;
use crate::remote::{Remote, RemoteError};

/// The bytes of batches that are read at once.
pub(super) const READ_BYTES: usize = 1024 * 1024;

pub(super) struct Leader<'m> {
    pub(super) manager: &'m Manager,
    pub(super) remote: &'m Arc<Remote>,
    pub(super) partition: &'m Arc<Partition>,
    pub(super) id: PartitionId,
    pub(super) epoch: LeaderEpoch,
    /// A copy that has failed. It is repeated under the same id, so that an outage does not fill the catalog.
    pub(super) failed_copy: Option<Box<Draft>>,
    /// The end of the last segment that this leader has copied.
    pub(super) copied_end: Offset,
    /// No upload of this or an earlier leader has a higher generation. The catalog can forget a segment that is still
    /// in the store, and a restore must not prefer that one to a later version.
    used_generation: AtomicU64,
    /// The catalog's reset count when it was last compared with the store.
    pub(super) reconciled_at: Option<u64>,
    pub(super) next_gap_search: Instant,
    pub(super) next_repair: Instant,
    pub(super) next_compaction: Instant,
    /// The base offset of the active segment, and since when it has had records in WAL objects.
    pub(super) in_wal_since: Option<(Offset, Instant)>,
}

/// Everything in a segment's objects but the batches.
pub(super) struct Draft {
    pub(super) segment: Arc<Segment>,
    pub(super) author: Author,
    pub(super) end: StartState,
    pub(super) aborted: AbortedList,
}

/// A segment whose batches are being uploaded.
pub(super) struct Upload<'u> {
    leader: &'u Leader<'u>,
    draft: &'u Draft,
    log: store::Upload,
    index: IndexBuilder,
    checksums: ChunkChecksums,
    _memory: Option<SemaphorePermit<'u>>,
}

impl<'m> Leader<'m> {
    pub(super) fn new(manager: &'m Manager, partition: &'m Arc<Partition>, epoch: LeaderEpoch) -> Leader<'m> {
        let (remote, id, now) = (&manager.remote, Tiered::of(partition).id(), tasks::now());
        Leader {
            manager,
            remote,
            partition,
            id,
            epoch,
            failed_copy: None,
            copied_end: 0,
            used_generation: AtomicU64::new((epoch as u64) << 32),
            reconciled_at: None,
            next_gap_search: now,
            next_repair: now,
            next_compaction: now,
            in_wal_since: None,
        }
    }

    pub(super) fn tiering(&self) -> Tiering {
        Tiered::of(self.partition).state().rules.lock().tiering
    }

    /// Fails if the metadata or the catalog shows a later leader. What was read before a successful check is therefore
    /// from this leader's log, and includes no work of a successor.
    pub(super) fn check(&self) -> Result<(), RemoteError> {
        let is_deposed = self.remote.catalog.with(self.id.key(), |it| it.leader_epoch)? > Some(self.epoch);
        if is_deposed || self.partition.check_leader(self.epoch).is_err() { Err(RemoteError::Outdated) } else { Ok(()) }
    }

    pub(super) fn chain(&self) -> Result<Arc<Chain>, RemoteError> {
        let chain = self.remote.chain(self.partition)?;
        self.check().map(|()| chain)
    }

    pub(super) fn new_id(&self) -> Uuid {
        Uuid::from_random(self.remote.client.random.next_16())
    }

    /// A generation that shadows all segments but this one, also those that the catalog has forgotten.
    pub(super) fn next_generation(&self, except: Uuid) -> Result<u64, RemoteError> {
        let highest = self
            .remote
            .catalog
            .with(self.id.key(), |it| it.all().filter(|it| it.id != except).map(|it| it.generation).max())?;
        Ok(highest.flatten().unwrap_or(0).max(self.used_generation.load(Ordering::Relaxed)) + 1)
    }

    pub(super) fn state(&self, draft: &Draft) -> Result<Option<State>, RemoteError> {
        self.remote.catalog.state(self.id.key(), &draft.segment)
    }

    async fn record(&self, draft: &Draft, event: Event) -> Result<(), RemoteError> {
        self.remote.record(&self.id, self.epoch, &[(draft.segment.clone(), event)]).await
    }

    pub(super) async fn begin_upload<'u>(&'u self, draft: &'u Draft) -> Result<Upload<'u>, RemoteError> {
        let segment = &draft.segment;
        let kibibytes = (((segment.size as usize).min(store::UPLOAD_MEMORY_BYTES) + READ_BYTES) / 1024) as u32;
        let _memory = self.manager.upload_memory.acquire_many(kibibytes.min(self.manager.upload_kibibytes)).await.ok();
        self.remote.owner().await?;
        self.check()?;
        if self.state(draft)?.is_none() {
            self.record(draft, Event::CopyStarted).await?;
        }
        // The catalog now has every earlier record, which it may have lacked when the draft was made.
        if segment.generation > 0 && self.next_generation(segment.id)? > segment.generation {
            return Err(RemoteError::Outdated);
        }
        self.used_generation.fetch_max(segment.generation, Ordering::Relaxed);
        let log = self.remote.store.upload(&(segment.path(&self.id) + LOG_SUFFIX));
        Ok(Upload {
            leader: self,
            draft,
            log,
            index: IndexBuilder::new(segment.start),
            checksums: ChunkChecksums::default(),
            _memory,
        })
    }

    fn check_copying(&self, draft: &Draft) -> Result<(), RemoteError> {
        let is_copying = self.tiering() == Tiering::Copying && self.state(draft)? == Some(State::Copying);
        if is_copying { self.check() } else { Err(RemoteError::Outdated) }
    }
}

impl Upload<'_> {
    /// Adds whole batches, at the rate of `remote.log.manager.copy.max.bytes.per.second`.
    pub(super) async fn write(&mut self, batches: Vec<u8>) -> Result<(), RemoteError> {
        let (throttle, clock) = (&self.leader.remote.throttles.remote_copy, &self.leader.remote.logs.clock);
        while let Err(delay) = throttle.allowance(clock.monotonic()) {
            self.leader.check_copying(self.draft)?;
            tasks::sleep(delay).await;
        }
        throttle.record(batches.len(), false, clock.monotonic());
        self.leader.check_copying(self.draft)?;
        self.index.add(&batches).map_err(StorageError::from)?;
        self.checksums.update(&batches);
        Ok(self.log.write(batches.into()).await?)
    }

    pub(super) async fn finish(self) -> Result<(), RemoteError> {
        let Upload { leader, draft, log, index, checksums, _memory } = self;
        let (remote, path) = (leader.remote, draft.segment.path(&leader.id));
        leader.check_copying(draft)?;
        if checksums.size() != u64::from(draft.segment.size) {
            return Err(RemoteError::Outdated);
        }
        let sections = index.finish(draft.end.clone(), &draft.aborted);
        let (indexes, manifest) = Manifest::encode(&leader.id, &draft.segment, &draft.author, checksums, &sections);
        let finished = async {
            log.finish().await?;
            remote.store.put(&format!("{path}{INDEXES_SUFFIX}"), indexes).await?;
            drop(_memory);
            remote.owner().await?;
            leader.check_copying(draft)?;
            remote.store.put(&format!("{path}{MANIFEST_SUFFIX}"), manifest).await?;
            leader.record(draft, Event::CopyFinished).await
        };
        let finished = finished.await;
        if matches!(leader.state(draft)?, None | Some(State::Deleting)) {
            // A successor has deleted the segment, perhaps before its objects existed.
            remote.owner().await?;
            remote.delete_objects(&leader.id, &draft.segment).await?;
            return Err(RemoteError::Outdated);
        }
        finished
    }
}
