//! `Cached`: how much of the local segments the store has, and how much it still lacks.
//!
//! Eviction frees a full disk by removing local segments that the object store has.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conditions::Eviction;
use replica_manager::partition::{Partition, Tiered};

use super::{is_enabled, is_evictable};
use crate::remote::Remote;

/// The local segments that eviction can free, now or after their upload.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cached {
    /// What eviction may remove. It is 0 if that is turned off.
    pub bytes: u64,
    /// The closed segments that the store lacks.
    pub uploading_bytes: u64,
    /// The active segments, which eviction rolls if it needs their space.
    pub active_bytes: u64,
    /// Eviction checks each object, so it stops while the store fails.
    pub can_be_evicted: bool,
}

impl Cached {
    /// Measures the directory with this index. `partitions` are the broker's replicas.
    pub fn of(remote: &Remote, partitions: &[Arc<Partition>], index: usize) -> Cached {
        let state = Cached::eviction(remote);
        if matches!(state, Eviction::NoStore | Eviction::Disabled) {
            return Cached::default();
        }
        let replicas = partitions.iter().filter(|partition| partition.directory() == index && is_evictable(partition));
        let sum = replicas.map(|replica| Cached::of_replica(remote, replica)).fold(Cached::default(), Cached::plus);
        Cached { can_be_evicted: state == Eviction::Working, ..sum }
    }

    /// Whether this broker can evict segments.
    pub fn eviction(remote: &Remote) -> Eviction {
        // A cluster that rehearses a restore only reads another cluster's store.
        if remote.is_read_only() {
            Eviction::NoStore
        } else if !is_enabled(remote) {
            Eviction::Disabled
        } else if remote.is_usable() {
            Eviction::Working
        } else {
            Eviction::Failing
        }
    }

    /// The space that eviction can free now.
    pub fn evictable_bytes(self) -> u64 {
        if self.can_be_evicted { self.bytes } else { 0 }
    }

    /// Measures one replica. The caller sets `can_be_evicted`.
    /// Nothing counts if the last check has not found its oldest local segment in the object store, because eviction
    /// removes the oldest segments first and cannot pass that one.
    pub(super) fn of_replica(remote: &Remote, partition: &Partition) -> Cached {
        // `Tiered` is the replica's state for tiered storage.
        if Tiered::of(partition).state().blocks_eviction.load(Ordering::Relaxed) {
            return Cached::default();
        }
        let log = partition.log();
        // `closed_from` returns the number and the bytes of the closed segments, which are all but the active one, from
        // an offset on. `local_start` is the first offset on this replica's disk.
        let closed_bytes = log.closed_from(partition.local_start()).1;
        // `tiered_end` is the first offset that awaits its upload. It is `None` while the remote segments are unknown,
        // and all closed segments then count as not uploaded.
        let uploading_bytes = remote.tiered_end(partition).map_or(closed_bytes, |end| log.closed_from(end).1);
        let bytes = closed_bytes.saturating_sub(uploading_bytes);
        // `closed_end` is the base offset of the active segment.
        Cached { bytes, uploading_bytes, active_bytes: log.size_from(log.closed_end()), can_be_evicted: false }
    }

    pub(super) fn plus(self, other: Cached) -> Cached {
        Cached {
            bytes: self.bytes + other.bytes,
            uploading_bytes: self.uploading_bytes + other.uploading_bytes,
            active_bytes: self.active_bytes + other.active_bytes,
            ..self
        }
    }
}
