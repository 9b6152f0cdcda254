//! Each broker writes a receipt for what it has put into the bucket. No other object refers to the newest WAL object,
//! segment or backup, so only the receipts show a restore that one of these is gone.
//!
//! The *incarnation* is a number that rises with each restore or claim of the bucket. A *mark* has the offsets that a
//! partition's leader has reported.

use std::sync::Arc;
use std::time::Duration;

use bucket_client::{Store, StoreError};
use parking_lot::Mutex;
use replica_manager::partition::Diskless;
use tiering::wal::{Key, Receipt, StoredLog};
use types::NodeId;

use super::objects::{self, MAX_BACKUP_BYTES};
use super::{Failure, OWNER_LEASE, Wal, is_tiered};

pub(super) const DIRECTORY: &str = "vltava/receipts";
/// A receipt is written when the uploads pause for this long, or after [`MAX_DELAY`].
const PAUSE: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(10);

pub(super) fn name(incarnation: u64, broker: NodeId) -> String {
    format!("{DIRECTORY}/{incarnation}-{broker}")
}

/// Returns `None` if the object is missing or corrupt.
async fn read(store: &Store, name: &str) -> Result<Option<Receipt>, StoreError> {
    objects::if_readable(objects::read(store, name, MAX_BACKUP_BYTES, |bytes| Receipt::decode(bytes)).await)
}

/// The receipts in a bucket. They must be read before the objects that they describe.
#[derive(Default)]
pub(super) struct Receipts {
    /// Each with its incarnation and broker.
    pub(super) all: Vec<(u64, NodeId, Receipt)>,
    /// The incarnation and the name of each receipt that cannot be read.
    pub(super) corrupt: Vec<(u64, String)>,
}

impl Receipts {
    /// Reads those up to this incarnation.
    pub(super) async fn read(store: &Store, latest: u64) -> Result<Receipts, StoreError> {
        let mut found = Receipts::default();
        for object in objects::retried(|| store.list(DIRECTORY)).await? {
            let writer = objects::writer_in(&object.name).filter(|(incarnation, _)| *incarnation <= latest);
            let Some((incarnation, broker)) = writer else { continue };
            match read(store, &object.name).await? {
                Some(receipt) => found.all.push((incarnation, broker, receipt)),
                None => found.corrupt.push((incarnation, object.name)),
            }
        }
        Ok(found)
    }

    /// What the partition's latest leader has stored, according to all receipts.
    pub(super) fn log(&self, key: Key) -> Option<StoredLog> {
        self.all.iter().filter_map(|(.., receipt)| receipt.logs.get(&key).copied()).max()
    }
}

#[derive(Debug, Default)]
pub(super) struct OwnReceipt {
    /// The backups of this process.
    backups: Mutex<Receipt>,
    /// The receipt that the bucket has, with the object's name. The lock is held during the next upload.
    uploaded: tokio::sync::Mutex<Option<(String, Receipt)>>,
}

impl OwnReceipt {
    pub(super) fn backups(&self) -> Receipt {
        self.backups.lock().clone()
    }

    pub(super) fn forget_backups(&self) {
        *self.backups.lock() = Receipt::default();
    }
}

impl Wal {
    /// Adds a finished backup to the next receipt, unless a claim has ended the incarnation that it was written for.
    pub(super) fn note_backup(&self, incarnation: u64, add: impl FnOnce(&mut Receipt)) {
        // A claim is adopted under this lock.
        let owner = self.owner.lock();
        if owner.is_some_and(|(current, _)| current == incarnation) {
            add(&mut self.receipt.backups.lock());
            self.uploads().stored.notify_one();
        }
    }

    /// Writes the receipt after uploads, and never returns.
    pub(super) async fn keep_receipt_written(self: Arc<Self>) {
        let stored = &self.uploads().stored;
        loop {
            stored.notified().await;
            // Wait for a pause in the uploads, so that one receipt covers many.
            tasks::timeout(MAX_DELAY, async { while tasks::timeout(PAUSE, stored.notified()).await.is_some() {} })
                .await;
            self.until_written("receipt", || self.write_receipt()).await;
        }
    }

    /// Makes the background task read the stored receipt again, and write it if it differs.
    pub(super) async fn renew_receipt(&self) {
        *self.receipt.uploaded.lock().await = None;
        self.uploads().stored.notify_one();
    }

    /// Writes this broker's receipt if it has changed. It keeps the entries of earlier processes and leader epochs,
    /// because a newer entry for the same partition may not exist yet.
    pub(super) async fn write_receipt(&self) -> Result<(), Failure> {
        let mut uploaded = self.receipt.uploaded.lock().await;
        // `incarnation` checks that the cluster owns the bucket, unless the last check is younger than its argument.
        // Any age suffices for the name.
        let name = name(self.incarnation(Duration::MAX).await?, self.logs.node);
        let stored = match uploaded.clone().filter(|(uploaded_name, _)| *uploaded_name == name) {
            Some((_, receipt)) => receipt,
            None => read(&self.store, &name).await?.unwrap_or_default(),
        };

        let now_ms = self.logs.clock.now_ms();
        let mut receipt = stored.clone();
        let backups = self.receipt.backups();
        // The backups of this process are merged into the stored entries: the offset of the newest metadata backup,
        // whether the marks have a backup, and the leader epoch of the backup of each partition of
        // `__consumer_offsets`.
        receipt.metadata_offset = receipt.metadata_offset.max(backups.metadata_offset);
        receipt.has_marks |= backups.has_marks;
        receipt.offsets.extend(backups.offsets);

        // `stored_logs` has the offsets that the bucket holds of each partition that this broker has led. `note_stored`
        // updates an entry with the end of the WAL uploads or of the remote segments, whichever is higher.
        for partition in self.logs.partitions.all().iter().filter(|replica| replica.log().is_tiered()) {
            if let Some(epoch) = partition.as_leader(|leader| leader.epoch()) {
                Diskless::of(partition).note_stored(epoch, self.remote.stored_tiered_end(partition));
            }
        }

        // This is the latest published metadata, without its offset.
        let image = self.logs.cluster.announced().1;
        let logs = &self.uploads().stored_logs;
        // The entries of partitions that are deleted or no longer tiered are dropped.
        logs.lock().retain(|key, _| is_tiered(&image, *key));
        receipt.logs.extend(logs.lock().iter());
        receipt.logs.retain(|key, _| is_tiered(&image, *key));

        if receipt != stored {
            // The receipt covers the uploads that had finished by `now_ms`, which was read before the entries. It is
            // set after the comparison, so that the time alone causes no write.
            receipt.time_ms = Some(now_ms);
            // A write needs a recent check that the cluster still owns the bucket.
            self.incarnation(OWNER_LEASE).await?;
            self.put_backup(&name, receipt.encode()).await?;
        }
        *uploaded = Some((name, receipt));
        Ok(())
    }
}
