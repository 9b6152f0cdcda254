//! What the partitions of a broker share with the tasks of `remote-storage`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{OnceLock, Weak};

use parking_lot::{Mutex, RwLock};
use tiering::wal::{Key, StoredLog};
use tokio::sync::{Notify, oneshot};

use super::{Partition, RemoteReads};

/// The partitions' side of the object store.
#[derive(Debug, Default)]
pub struct StoreContext {
    pub uploads: Uploads,
    /// A replica has become tiered.
    pub tiered: Notify,
    /// Set on a broker with an object store.
    pub reads: OnceLock<Weak<dyn RemoteReads>>,
    /// The cluster rehearses a restore, and rejects producers.
    pub is_read_only: AtomicBool,
}

/// What the partitions of a broker share with its uploader.
#[derive(Debug, Default)]
pub struct Uploads {
    /// The partitions that have records to upload, each at most once.
    pub queue: Mutex<VecDeque<Weak<Partition>>>,
    pub changed: Notify,
    /// A high watermark waits for the next upload.
    pub is_urgent: AtomicBool,
    /// The bytes for the next object.
    pub waiting_bytes: AtomicUsize,
    /// The size at which a WAL object is full.
    pub object_bytes: AtomicUsize,
    /// The bytes appended since mode `auto` last chose between direct replication and the bucket.
    pub recent_bytes: AtomicUsize,
    pub appended: Notify,
    /// Partitions in mode `auto` replicate through the bucket now.
    pub auto_uses_bucket: AtomicBool,
    /// This broker cannot write to the store. Followers get the records that wait for their upload, so that a successor
    /// has those that were acknowledged with `acks=1`. The high watermark still waits for the upload.
    pub are_failing: AtomicBool,
    /// Another broker can write to the store and is about to take over.
    pub await_successor: AtomicBool,
    /// A replica on this broker is or was diskless.
    pub has_diskless: AtomicBool,
    /// A partition has become diskless, and the metadata backup must say so.
    pub needs_backup: Notify,
    pub log_start_moved: Notify,
    /// The bucket has an object that no receipt covers. A receipt is an object in which a broker records its uploads,
    /// so that a restore notices a missing one.
    pub stored: Notify,
    /// The entries for the next receipt. The partitions may have other leaders by then.
    pub stored_logs: Mutex<BTreeMap<Key, StoredLog>>,
    /// The callers that wait in `log_starts_backed_up`, at most one for each partition.
    pub awaiting_marks: Mutex<Vec<oneshot::Sender<()>>>,
    /// Written while an object's sections are released, so that one response refers to all of them.
    pub releasing: RwLock<()>,
}

impl Uploads {
    /// Counts appended bytes, and wakes the uploader if they fill a WAL object, which carries the new records of
    /// several partitions to the object store. If they end an idle time, it also wakes the task that chooses whether
    /// partitions in mode `auto` replicate directly or through the store. That task resets `recent_bytes`.
    pub(super) fn count_appended(&self, bytes: usize) {
        let before = self.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        // Only the append that crosses the object size wakes the uploader.
        if (before + 1..=before + bytes).contains(&self.object_bytes.load(Ordering::Relaxed)) {
            self.changed.notify_one();
        }
        if self.recent_bytes.fetch_add(bytes, Ordering::Relaxed) == 0 {
            self.appended.notify_one();
        }
    }

    /// Returns when the bucket has the log start offsets of this broker's leaders. A restore can then tell expiry from
    /// loss.
    pub async fn log_starts_backed_up(&self) {
        let (sender, stored) = oneshot::channel();
        self.awaiting_marks.lock().push(sender);
        self.log_start_moved.notify_one();
        // An error means that the broker is stopping.
        let _ = stored.await;
    }
}
