//! The points at which diskless topics, mirrors and tiering act on a partition. No other file of `partition` calls
//! them.
//!
//! A feature's state is a plain type: `DisklessState`, `MirrorState` and [`Tier`]. Its handle, such as [`Diskless`],
//! joins that state with the log. The uploader and the mirror fetcher hold such handles. A replica without a feature
//! pays one atomic load for it at each point. A handle's `with` locks the state, and returns `None` for such a replica.
//!
//! The *write gate* is the lock on a replica's writes.

mod diskless;
mod mirrored;
mod store_context;
mod tiered;

pub use diskless::Diskless;
pub use mirrored::Mirrored;
pub use store_context::{StoreContext, Uploads};
pub use tiered::{RemoteRead, RemoteReads, Tier, TierRules, Tiered};

use std::sync::OnceLock;

use parking_lot::Mutex;
use storage::ReadBuffer;
use types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use super::{AppendError, Found, Partition, Read, ReadError, ReadRequest};
use crate::memory::WorkScheduler;
use crate::mirror_state::MirrorState;

/// The features' states in one replica. Their locks are taken after the write gate and the role.
#[derive(Debug, Default)]
pub(super) struct Features {
    diskless: diskless::Slot,
    mirror: OnceLock<Box<Mutex<MirrorState>>>,
    tier: OnceLock<Box<Tier>>,
}

/// Admit an append.
impl Partition {
    /// For a diskless topic, rejects a batch with a retriable error, or counts it towards the next upload. The caller
    /// holds the write gate.
    #[inline]
    pub(super) fn admit_bytes(&self, bytes: usize) -> Result<(), AppendError> {
        Diskless::of(self).admit(bytes)
    }

    /// Fails if only another cluster may change this log. A transaction marker passes while a local transaction is
    /// open.
    #[inline]
    pub fn check_writable(&self, is_marker: bool) -> Result<(), AppendError> {
        Mirrored::of(self).check_writable(is_marker)
    }
}

/// Limit replication.
impl Partition {
    /// The leader's log has grown. Returns true if a feature calls [`Partition::replicate`] for the records later.
    #[inline]
    pub(super) fn withhold_appended(&self) -> bool {
        Diskless::of(self).queue_upload()
    }

    /// The offset up to which followers may fetch.
    #[inline]
    pub(super) fn released_end(&self) -> Offset {
        // Read first, so that it has no record from after the topic became diskless.
        let end = self.log_end();
        Diskless::of(self).with(|state, _| state.released()).unwrap_or(end)
    }
}

/// Change role. The caller holds the write gate, except where a method says otherwise.
impl Partition {
    /// Call it before a leader epoch begins. Returns the offset up to which followers may fetch, if that is limited.
    pub(super) fn before_leading(&self, epoch: LeaderEpoch, is_unclean: bool) -> Option<Offset> {
        Diskless::of(self).with(|state, log| Some(state.lead(epoch, is_unclean, log, self.log.size())))
    }

    /// Appends what must come before any other batch of this leader. Returns true if the log may have grown.
    pub(super) fn append_opening_batches(&self, epoch: LeaderEpoch) -> bool {
        // A replica that missed the end of the mirroring can win an unclean election. It then appends the mirror's
        // final markers, which abort the open transactions and clear the producer state.
        Mirrored::of(self).seal_if_missed(epoch)
    }

    /// The leader epoch has begun, and the write gate is free.
    pub(super) fn after_election(&self) {
        let diskless = Diskless::of(self);
        if diskless.is_on() {
            diskless.resume_uploads();
        }
    }

    /// Another broker leads, or none does.
    pub(super) fn before_following(&self) {
        Diskless::of(self).update(|state, log| state.follow(log));
    }
}

/// Choose a read's source.
impl Partition {
    /// Is this offset read from the object store?
    pub fn is_remote(&self, offset: Offset) -> bool {
        Tiered::of(self).is_remote(offset)
    }

    /// Reads for a consumer, from the disk or from the store.
    #[inline]
    pub(super) fn read_from_source(&self, request: &ReadRequest, buffer: &mut ReadBuffer) -> Result<Read, ReadError> {
        if self.log.is_tiered() {
            return Ok(Tiered::of(self).read(request, buffer)?);
        }
        // An error that shows corruption also starts a repair.
        Ok(self.read_local(request.offset, request, buffer).inspect_err(|error| self.note_damage(error))?)
    }

    /// The first record that is not older than a timestamp, or with `None` the record with the highest timestamp.
    /// A `Found` is its offset, timestamp and leader epoch. `work` limits the memory for decompressing batches.
    pub async fn search(
        &self,
        timestamp: Option<TimestampMs>,
        work: &WorkScheduler,
    ) -> Result<Option<Found>, ErrorCode> {
        // The disk is searched first, so a segment that is evicted from it meanwhile is still found in the object
        // store.
        let local = match timestamp {
            Some(timestamp) => self.offset_for_timestamp(timestamp, work)?,
            None => self.newest_timestamp(work)?,
        };
        // If even the first offset is local, the store has nothing more.
        if !self.is_remote(self.log_start()) {
            return Ok(local);
        }
        // This searches the store, and chooses between that result and `local`. `remote_reads` fails on a broker
        // without a store.
        Tiered::of(self).remote_reads()?.search(self, timestamp, local).await
    }
}

/// Interpret and clean up the log.
impl Partition {
    /// Is this a read-only copy? Its batches then have another cluster's gaps and leader epochs.
    #[inline]
    pub(super) fn has_foreign_batches(&self) -> bool {
        Mirrored::of(self).with(|state| state.read_only_topic().is_some()) == Some(true)
    }

    /// Would the leader get truncated records again, from another cluster?
    pub fn has_foreign_source(&self) -> bool {
        Mirrored::of(self).with(|state| state.is_mirroring()) == Some(true)
    }

    /// Where the records of this leader epoch start, given the log end offset at the election.
    #[inline]
    pub fn start_of_own_records(&self, epoch: LeaderEpoch, elected_at: Offset) -> Offset {
        let start = Mirrored::of(self).with(|state| state.start_of_own_records(epoch, elected_at, self.log_end()));
        start.unwrap_or(elected_at)
    }

    /// Compaction must not read beyond this offset.
    pub fn compactable_end(&self) -> Offset {
        Mirrored::of(self).with(|state| state.compactable_end()).unwrap_or(Offset::MAX)
    }

    /// The leader has moved its log start offset, which the backup must record.
    pub(super) fn log_start_moved(&self) {
        self.context.store.uploads.log_start_moved.notify_one();
    }
}
