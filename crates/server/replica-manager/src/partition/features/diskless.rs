//! Joins a replica's `DisklessState` with its log, its followers and the broker's upload queue.
//!
//! The mode says when followers get records directly from the leader instead of through the bucket: `never`, `always`,
//! or in mode `auto` when that is cheaper or the store is slow.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::DirectMode;
use parking_lot::Mutex;
use tiering::diskless::{DisklessState, LogOffsets};
use tiering::wal::{Referral, StoredLog};
use types::{LeaderEpoch, Offset};

use super::Uploads;
use crate::partition::{AppendError, Partition, Precedence};

/// Holds the state while the topic is diskless.
#[derive(Debug, Default)]
pub(super) struct Slot {
    /// Spares other topics the lock.
    is_on: AtomicBool,
    enabled: Mutex<Option<Box<Enabled>>>,
}

#[derive(Debug)]
struct Enabled {
    state: DisklessState,
    /// For the upload queue.
    partition: Weak<Partition>,
}

/// A replica as diskless replication sees it. If its topic is not diskless, queries return `None`.
#[derive(Clone, Copy, Debug)]
pub struct Diskless<'p>(&'p Partition);

impl<'p> Diskless<'p> {
    #[inline]
    pub fn of(partition: &'p Partition) -> Diskless<'p> {
        Diskless(partition)
    }

    /// Applies the topic's configuration. `mode` is `vltava.diskless.direct`, or `None` if the topic is not diskless.
    /// `max_backlog` is how long a record may wait for its upload before mode `never` rejects appends. It is taken only
    /// when the partition becomes diskless.
    pub fn configure(partition: &Arc<Partition>, mode: Option<DirectMode>, max_backlog: Duration) {
        let diskless = Diskless::of(partition);
        let slot = &partition.features.diskless;
        // The write gate keeps the role and the log end from changing meanwhile.
        let gate = partition.write_gate.lock();
        // This is `None` on a follower.
        let epoch = partition.as_leader(|leader| leader.epoch());

        let mut enabled = slot.enabled.lock();
        match (mode, &mut *enabled) {
            (None, enabled) => *enabled = None,
            (Some(mode), Some(enabled)) => enabled.state.set_mode(mode, diskless.log_offsets(), partition.log.size()),
            (Some(mode), enabled) => {
                let state = DisklessState::new(mode, max_backlog, epoch, diskless.log_offsets(), partition.log.size());
                *enabled = Some(Box::new(Enabled { state, partition: Arc::downgrade(partition) }));
                // The partition has just become diskless. The bucket also has a backup of the cluster's metadata, which
                // must record that, so the task that writes it is woken.
                diskless.uploads().has_diskless.store(true, Ordering::Relaxed);
                diskless.uploads().needs_backup.notify_one();
            }
        }

        slot.is_on.store(mode.is_some(), Ordering::SeqCst);
        drop(enabled);
        drop(gate);
        // Under the new mode, existing records may need an upload, or may no longer have to wait for one before
        // followers get them.
        diskless.resume_uploads();
    }

    #[inline]
    pub fn is_on(self) -> bool {
        self.0.features.diskless.is_on.load(Ordering::SeqCst)
    }

    /// Locks the state, and passes it with the log's offsets.
    #[inline]
    pub fn with<T>(self, work: impl FnOnce(&mut DisklessState, LogOffsets) -> Option<T>) -> Option<T> {
        self.with_enabled(|enabled| work(&mut enabled.state, self.log_offsets()))
    }

    /// The same for a change without a result.
    pub fn update(self, change: impl FnOnce(&mut DisklessState, LogOffsets)) {
        self.with(|state, log| {
            change(state, log);
            Some(())
        });
    }

    #[inline]
    fn with_enabled<T>(self, work: impl FnOnce(&mut Enabled) -> Option<T>) -> Option<T> {
        if self.is_on() { work(self.0.features.diskless.enabled.lock().as_mut()?) } else { None }
    }

    fn log_offsets(self) -> LogOffsets {
        LogOffsets {
            local_start: self.0.local_start(),
            closed_end: self.0.log.closed_end(),
            high_watermark: self.0.high_watermark(),
            end: self.0.log_end(),
        }
    }

    fn uploads(self) -> &'p Uploads {
        &self.0.context.store.uploads
    }

    fn now(self) -> Duration {
        self.0.context.clock.monotonic()
    }

    pub fn mode(self) -> Option<DirectMode> {
        self.with(|state, _| Some(state.mode()))
    }

    /// The offset below which this leader knows all records to be in the bucket.
    pub fn stored_end(self) -> Option<Offset> {
        self.with(|state, log| state.stored_end(log))
    }

    /// How long the oldest record has waited for its upload.
    pub fn upload_lag(self) -> Option<Duration> {
        self.with(|state, _| state.upload_lag(|| self.now()))
    }

    /// Do the uploads still wait for the metadata backup?
    pub fn awaits_backup(self) -> bool {
        self.with(|state, _| Some(state.awaits_backup())) == Some(true)
    }

    /// Adds what the leader of this epoch knows to be in the bucket to the next receipt. That is an object in which a
    /// broker records its uploads, so that a restore notices a missing one. `tiered_end` is the end of the partition's
    /// remote segments.
    pub fn note_stored(self, leader_epoch: LeaderEpoch, tiered_end: Option<Offset>) {
        let Some(end) = self.stored_end().max(tiered_end) else { return };
        let log = StoredLog { leader_epoch, end, start: self.0.log_start() };
        // Checked last, so that the offsets are those of this epoch.
        if self.0.check_leader(leader_epoch).is_ok() {
            self.uploads().stored_logs.lock().insert(self.0.key(), log);
        }
    }

    /// Counts a producer's batch towards the next object, or rejects it if the uploads are too far behind.
    #[inline]
    pub(super) fn admit(self, bytes: usize) -> Result<(), AppendError> {
        let is_admitted = self.with_enabled(|enabled| {
            // Set if this broker cannot write to the store, and one that can is about to take over.
            let awaits_successor = self.uploads().await_successor.load(Ordering::Relaxed);
            Some(enabled.state.admits_append(awaits_successor, || self.now()))
        });
        match is_admitted {
            // The topic is not diskless.
            None => {}
            Some(true) => self.uploads().count_appended(bytes),
            Some(false) => return Err(AppendError::UploadBacklog),
        }
        Ok(())
    }

    /// Hands new records to the uploader. Returns true if their replication waits for it.
    #[inline]
    pub(super) fn queue_upload(self) -> bool {
        let awaits_upload = self.with_enabled(|enabled| {
            let uploads = self.uploads();
            // Whether partitions in mode `auto` replicate through the bucket at present.
            let uses_bucket = uploads.auto_uses_bucket.load(Ordering::SeqCst);
            // The result is `None` on a follower, which uploads nothing.
            let appended = enabled.state.appended(self.log_offsets(), uses_bucket, || self.now())?;
            if appended.joins_queue {
                uploads.queue.lock().push_back(enabled.partition.clone());
                uploads.changed.notify_one();
            }
            // A high watermark waits for this upload, so the uploader must not wait for a full object.
            if appended.needs_upload && appended.awaits_upload && !uploads.is_urgent.swap(true, Ordering::SeqCst) {
                uploads.changed.notify_one();
            }
            Some(appended.awaits_upload)
        });
        awaits_upload == Some(true)
    }

    /// Queues what is left to upload, and replicates what need not wait.
    pub fn resume_uploads(self) {
        if !self.queue_upload() {
            // A `Precedence` counts the fetches that a connection's appends wake. No connection waits for them here.
            self.0.replicate(&Precedence::default());
        }
    }

    /// Wakes the followers' fetches if records wait for their upload. While uploads fail, the followers get those
    /// records from the leader.
    pub fn offer_withheld(self) {
        if self.upload_lag().is_some() {
            self.0.replica_fetches.mark();
        }
    }

    /// Returns the WAL sections for a follower at this offset, and whether it gets the records themselves. `download`
    /// is the number of bytes that it can still download, or `None` if it does not download. Returns `None` unless this
    /// broker leads a diskless partition.
    #[inline]
    pub fn refer(self, offset: Offset, download: Option<&mut u32>) -> Option<(Referral, bool)> {
        self.with(|state, log| state.refer(offset, download, self.uploads().are_failing.load(Ordering::Relaxed), log))
    }
}
