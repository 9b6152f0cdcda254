//! An elected replica that may lack committed records recovers them from the bucket before it leads.
//!
//! | The replica | Recovers |
//! |---|---|
//! | is tiered and empty | the remote segments, and the WAL sections after them |
//! | is tiered, and was elected uncleanly | what follows its log |
//! | is an empty partition of `__consumer_offsets` in a restored cluster | the backup of its offsets |
//!
//! The file `vltava-rebuilding` lists the logs that are being written, so that a crash leaves none half rebuilt.
//!
//! A WAL section is one partition's batches in an object that a leader of diskless topics has uploaded. A replica is
//! *confirmed* once it has been in the ISR of a live leader in this process, or has been rebuilt.

mod empty;
mod recover;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use conditions::table::store::REBUILD_STALLED;
use config::Settings;
use metadata::ClusterImage;
use metadata::image::{LeaderRecoveryState, PartitionRegistration};
use parking_lot::Mutex;
use replica_manager::directories::LogPlacement;
use replica_manager::partition::{Durability, Partition};
use runtime::Disk;
use tiering::wal::Key;
use tokio::sync::Notify;
use types::{CONSUMER_OFFSETS, LeaderEpoch, NO_NODE, canary};

use super::{BACKGROUND_BACKOFF, Failure, Wal, first_own_producer_id};

const FILE: &str = "vltava-rebuilding";

/// A replica that waits to lead in this epoch.
#[derive(Clone)]
struct Elected {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    /// The first producer id since the last restore, or 0. The transactions of lower ones have no coordinator.
    first_own_producer_id: i64,
    /// The only replica's uploads count as committed even above the known high watermark.
    is_only_replica: bool,
}

/// Makes the replica the leader.
type Lead = Box<dyn FnOnce() + Send>;

pub(super) struct Rebuilds {
    /// Held while one of them becomes the leader, so that the publisher cannot change its role meanwhile.
    /// The publisher is the task that applies the metadata to this broker.
    pending: Mutex<BTreeMap<Key, (Elected, Lead)>>,
    changed: Notify,
    /// The content of the file.
    unfinished: Mutex<BTreeSet<Key>>,
    disk: Disk,
    path: PathBuf,
}

/// A line with the topic id and the number of each partition.
fn encode_keys(keys: &BTreeSet<Key>) -> String {
    keys.iter().map(|(id, number)| format!("{id} {number}\n")).collect()
}

fn decode_keys(content: &[u8]) -> BTreeSet<Key> {
    let parse = |line: &str| line.split_once(' ').and_then(|(id, number)| id.parse().ok().zip(number.parse().ok()));
    String::from_utf8_lossy(content).lines().filter_map(parse).collect()
}

/// Only a missing file means an empty list. After any other error, a log may be half rebuilt and must not lead.
fn read_keys(disk: &Disk, path: &Path) -> io::Result<BTreeSet<Key>> {
    match disk.read(path) {
        Ok(content) => Ok(decode_keys(&content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))),
    }
}

impl Rebuilds {
    pub(super) fn load(disk: &Disk, settings: &Settings) -> io::Result<Rebuilds> {
        let path = Path::new(settings.metadata_log_dir()).join(FILE);
        let unfinished = read_keys(disk, &path)?;
        Ok(Rebuilds {
            pending: Mutex::default(),
            changed: Notify::new(),
            unfinished: Mutex::new(unfinished),
            disk: disk.clone(),
            path,
        })
    }

    pub(super) fn count(&self) -> usize {
        self.pending.lock().len()
    }

    fn is_unfinished(&self, partition: &Partition) -> bool {
        self.unfinished.lock().contains(&partition.key())
    }

    /// Writes the file, with these further partitions.
    fn record(&self, more: Vec<Key>) -> Result<(), Failure> {
        let mut unfinished = self.unfinished.lock();
        unfinished.extend(more);
        let written = self.disk.write_durably(&self.path, encode_keys(&unfinished).as_bytes());
        written.map_err(|error| Failure::Local(format!("cannot write {}: {error}", self.path.display())))
    }

    /// Lets the replica lead, unless the metadata has changed its role since.
    fn finish(&self, elected: &Elected) {
        let mut pending = self.pending.lock();
        let key = elected.partition.key();
        if pending
            .get(&key)
            .is_some_and(|(known, _)| known.epoch == elected.epoch && Arc::ptr_eq(&known.partition, &elected.partition))
            && let Some((_, lead)) = pending.remove(&key)
        {
            self.unfinished.lock().remove(&key);
            elected.partition.confirm();
            lead();
        }
    }
}

/// Is this elected replica empty, while its records may be in the bucket? A broker without the store must not lead it,
/// because it would give out their offsets again.
pub fn needs_rebuild(partition: &Partition, registration: &PartitionRegistration, image: &ClusterImage) -> bool {
    partition.log_end() == 0 && may_be_lost(partition, image) && !is_complete(partition, registration)
}

/// Whether the bucket can have records that this replica has lost.
fn may_be_lost(partition: &Partition, image: &ClusterImage) -> bool {
    // The first own producer id is above 0 only in a restored cluster.
    let has_restored_offsets = first_own_producer_id(image) > 0 && partition.topic_name() == CONSUMER_OFFSETS;
    (partition.log().is_tiered() || has_restored_offsets) && !partition.is_confirmed()
}

/// Whether the log needs no rebuild: the replica leads already, the partition is new, or it was elected from an ISR
/// with other members.
fn is_complete(partition: &Partition, registration: &PartitionRegistration) -> bool {
    partition.is_leader() || registration.leader_epoch == 0 || registration.isr.len() > 1
}

impl Wal {
    /// Lists a replica that has just been opened for a rebuild, if it is the partition's only replica, and the metadata
    /// assigns it to a directory that this broker lacks. That happens if its old disk is mounted again after a rebuild
    /// on another one, so its log is outdated. Once the controller has assigned it to this disk, only the file shows
    /// that.
    pub fn note_opened(&self, partition: &Partition, place: LogPlacement) {
        // A reserved id names no real directory. `ids_where(false)` lists the directories that are online.
        if partition.log().is_tiered()
            && !(place.has_other_replicas || place.is_new || place.assigned.is_reserved())
            && !self.logs.directories.ids_where(false).contains(&place.assigned)
            && let Err(error) = self.rebuilds.record(vec![partition.key()])
        {
            tracing::error!(%partition, %error, "do not restart this broker before it has rebuilt the partition");
        }
    }

    /// Precedes every change of a replica's role.
    pub fn cancel_rebuild(&self, partition: &Partition) {
        self.rebuilds.pending.lock().remove(&partition.key());
    }

    /// Calls `lead` now, or when the replica has recovered what the bucket holds. `registration` is the metadata that
    /// makes this replica the leader.
    pub fn lead_after_rebuild(
        &self,
        partition: &Arc<Partition>,
        registration: &PartitionRegistration,
        image: &ClusterImage,
        lead: Lead,
    ) {
        self.cancel_rebuild(partition);
        let epoch = registration.leader_epoch;
        let first_own_producer_id = first_own_producer_id(image);
        // A cluster that rehearses a restore only reads the bucket, which another cluster owns. The flag makes it
        // reject producers, and is set before any replica leads.
        if self.remote.is_read_only() {
            self.logs.partitions.store().is_read_only.store(true, Ordering::Relaxed);
        }

        // The log is empty, or an earlier rebuild was interrupted.
        let is_lost =
            may_be_lost(partition, image) && (partition.log_end() == 0 || self.rebuilds.is_unfinished(partition));
        // `Recovering` marks an unclean election, after which the log may lack its last records. The only replica of a
        // partition lacks none if it has fsynced what it acknowledged, which it does not with `Durability::Kafka`.
        let may_be_short = partition.log().is_tiered()
            && registration.leader_recovery_state == LeaderRecoveryState::Recovering
            && (registration.replicas.len() > 1 || self.logs.durability == Durability::Kafka);
        // A canary is a deliberate bug that only tests turn on.
        if is_complete(partition, registration)
            || !(is_lost || may_be_short)
            || canary::planted("leads-without-rebuild")
        {
            partition.confirm();
            return lead();
        }

        // `keep_rebuilding` writes to the log, and then calls `lead`. Until then the replica follows no leader.
        partition.become_follower(NO_NODE, epoch);
        let is_only_replica = registration.replicas.len() == 1;
        let elected = Elected { partition: partition.clone(), epoch, first_own_producer_id, is_only_replica };
        self.rebuilds.pending.lock().insert(partition.key(), (elected, lead));
        self.rebuilds.changed.notify_one();
    }

    /// Rebuilds the elected replicas as they appear, and never returns.
    pub(super) async fn keep_rebuilding(self: Arc<Self>) {
        let mut retry = self.logs.conditions.retry(BACKGROUND_BACKOFF);
        // Holds a condition for each stalled replica, which reports it to operators.
        let raiser = self.logs.conditions.raiser();
        let pending =
            || -> Vec<Elected> { self.rebuilds.pending.lock().values().map(|(elected, _)| elected.clone()).collect() };
        loop {
            let elected = pending();
            if elected.is_empty() {
                raiser.clear();
                retry.succeeded();
                self.rebuilds.changed.notified().await;
            } else if let Err(error) = self.recover_all(elected).await {
                let stalled = |elected: &Elected| {
                    REBUILD_STALLED
                        .because(&error)
                        .partition(elected.partition.topic_name(), elected.partition.number())
                };
                raiser.set(pending().iter().map(stalled));
                // The raiser has reported the error, so `expected` only returns the backoff.
                tasks::sleep(retry.expected()).await;
            }
        }
    }

    /// Writes the file with these further partitions, on a blocking thread.
    async fn record_unfinished(self: &Arc<Self>, more: Vec<Key>) -> Result<(), Failure> {
        let wal = self.clone();
        self.blocking(move || wal.rebuilds.record(more)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_file_counts_as_an_empty_list() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert!(read_keys(&Disk::os(), &directory.join(FILE)).unwrap().is_empty());
        // Reading a directory fails with another error than `NotFound`.
        assert!(read_keys(&Disk::os(), directory).is_err());
    }
}
