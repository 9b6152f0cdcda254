//! A leader's work in one leader epoch, and the upload of a segment.
//!
//! ```text
//!  COPY_SEGMENT_STARTED ─▶ .log ─▶ .indexes ─▶ .rsm-manifest ─▶ COPY_SEGMENT_FINISHED
//! ```
//!
//! The two events are records of the *catalog*, which lists the segments in the store. A *draft* describes a segment
//! before its upload. Where segments overlap, the higher *generation* wins, and a plain copy has generation 0.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use replica_manager::partition::{Partition, Tiered};
use storage::Tiering;
use tiering::{Chain, Event, PartitionId, State};
use tokio::time::Instant;
use types::{LeaderEpoch, Offset, Uuid};

use super::Manager;
use super::audit::Audit;
use super::gaps::GapCheck;
use super::upload::{Draft, SegmentWriter};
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
    /// The examination of the next segment to copy.
    pub(super) gap_check: GapCheck,
    /// The end of the last segment that this leader has copied.
    pub(super) copied_end: Offset,
    /// No upload of this or an earlier leader has a higher generation. The catalog can forget a segment that is still
    /// in the store, and a restore must not prefer that one to a later version.
    used_generation: AtomicU64,
    /// The catalog's reset count when it was last compared with the store.
    pub(super) reconciled_at: Option<u64>,
    /// The earliest times at which the leader lists the store for a gap, copies a lost segment again, and compacts.
    pub(super) next_gap_search: Instant,
    pub(super) next_repair: Instant,
    pub(super) next_compaction: Instant,
    /// The base offset of the active segment, and since when it has had records that no remote segment has.
    pub(super) in_wal_since: Option<(Offset, Instant)>,
    /// The periodic search for segments that the store has lost.
    pub(super) audit: Audit,
}

/// A segment whose batches are being uploaded.
pub(super) struct Upload<'u> {
    leader: &'u Leader<'u>,
    draft: &'u Draft,
    writer: SegmentWriter<'u>,
}

impl<'m> Leader<'m> {
    /// The state of a replica that has just become the leader in `epoch`. It has copied nothing and has not compared
    /// the catalog with the store, and its gap search, repair and compaction may run at once.
    pub(super) fn new(manager: &'m Manager, partition: &'m Arc<Partition>, epoch: LeaderEpoch) -> Leader<'m> {
        let remote = &manager.remote;
        // `Tiered` gives access to the partition's tiering state. The id names the partition in the catalog and the
        // store.
        let id = Tiered::of(partition).id();
        let now = tasks::now();
        // `used_generation` starts with the leader epoch in its upper 32 bits, so this leader's generations are above
        // those of all earlier ones.
        Leader {
            manager,
            remote,
            partition,
            id,
            epoch,
            failed_copy: None,
            gap_check: GapCheck::default(),
            copied_end: 0,
            used_generation: AtomicU64::new((epoch as u64) << 32),
            reconciled_at: None,
            next_gap_search: now,
            next_repair: now,
            next_compaction: now,
            in_wal_since: None,
            audit: Audit::new(remote),
        }
    }

    pub(super) fn tiering(&self) -> Tiering {
        Tiered::of(self.partition).state().rules.lock().tiering
    }

    /// Fails if the metadata or the catalog shows a later leader. What was read before a successful check is therefore
    /// from this leader's log, and includes no work of a successor.
    pub(super) fn check(&self) -> Result<(), RemoteError> {
        // The catalog has the highest leader epoch of its records, and none for a partition without segments.
        let is_deposed = self.remote.catalog.with(self.id.key(), |catalog| catalog.leader_epoch)? > Some(self.epoch);
        if is_deposed || self.partition.check_leader(self.epoch).is_err() { Err(RemoteError::Outdated) } else { Ok(()) }
    }

    /// The remote segments that form this leader's log. It fails if a later leader exists.
    pub(super) fn chain(&self) -> Result<Arc<Chain>, RemoteError> {
        let chain = self.remote.chain(self.partition)?;
        self.check().map(|()| chain)
    }

    pub(super) fn new_id(&self) -> Uuid {
        Uuid::from_random(self.remote.client.random.next_16())
    }

    /// A generation that shadows all segments but this one, also those that the catalog has forgotten.
    /// `except` is the id of that segment, or zero for none.
    pub(super) fn next_generation(&self, except: Uuid) -> Result<u64, RemoteError> {
        let highest = self.remote.catalog.with(self.id.key(), |catalog| {
            catalog.all().filter(|segment| segment.id != except).map(|segment| segment.generation).max()
        })?;
        Ok(highest.flatten().unwrap_or(0).max(self.used_generation.load(Ordering::Relaxed)) + 1)
    }

    /// The draft's state in the catalog; `None` if the catalog does not list it.
    pub(super) fn state(&self, draft: &Draft) -> Result<Option<State>, RemoteError> {
        self.remote.catalog.state(self.id.key(), &draft.segment)
    }

    /// Writes this event for the draft's segment to the catalog.
    async fn record(&self, draft: &Draft, event: Event) -> Result<(), RemoteError> {
        self.remote.record(&self.id, self.epoch, &[(draft.segment.clone(), event)]).await
    }

    /// Waits for upload memory, and records the start of the copy in the catalog.
    pub(super) async fn begin_upload<'u>(&'u self, draft: &'u Draft) -> Result<Upload<'u>, RemoteError> {
        let segment = &draft.segment;
        let memory = SegmentWriter::reserve(self.manager, draft).await;
        // This fails unless the cluster owns the store.
        self.remote.owner().await?;
        self.check()?;
        // The repetition of a failed copy is in the catalog already.
        if self.state(draft)?.is_none() {
            self.record(draft, Event::CopyStarted).await?;
        }
        // The catalog now has every earlier record, which it may have lacked when the draft was made.
        // A replacement must still be above every other segment.
        if segment.generation > 0 && self.next_generation(segment.id)? > segment.generation {
            return Err(RemoteError::Outdated);
        }
        self.used_generation.fetch_max(segment.generation, Ordering::Relaxed);
        Ok(Upload { leader: self, draft, writer: SegmentWriter::new(self.remote, &self.id, draft, memory) })
    }

    /// Fails if the upload must end: copying was disabled, the catalog does not list the copy as running, or a later
    /// leader exists.
    fn check_copying(&self, draft: &Draft) -> Result<(), RemoteError> {
        let is_copying = self.tiering() == Tiering::Copying && self.state(draft)? == Some(State::Copying);
        if is_copying { self.check() } else { Err(RemoteError::Outdated) }
    }
}

impl Upload<'_> {
    /// Adds whole batches, at the rate of `remote.log.manager.copy.max.bytes.per.second`.
    pub(super) async fn write(&mut self, batches: Vec<u8>) -> Result<(), RemoteError> {
        let Upload { leader, draft, writer } = self;
        writer.write(batches, || leader.check_copying(draft)).await
    }

    /// Completes the objects, and records the end of the copy in the catalog.
    pub(super) async fn finish(self) -> Result<(), RemoteError> {
        let Upload { leader, draft, writer } = self;
        let remote = leader.remote;
        let finished = async {
            writer.finish(|| leader.check_copying(draft)).await?;
            leader.record(draft, Event::CopyFinished).await
        };
        // An error is returned only after the check below, because a failed upload can leave objects too.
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
