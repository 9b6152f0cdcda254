//! Names and reads of the objects below `vltava/`.
//!
//! ```text
//!  <incarnation>/wal/<broker>/<broker epoch>-<sequence>   a WAL object
//!  <incarnation>/metadata/<offset>                        a KRaft snapshot; 0 is the one that a restore has made
//!  <incarnation>/offsets/<partition>/<leader epoch>       a record batch with the offsets of one group coordinator
//!  <incarnation>/challenge                                empty; an idle owner deletes it within a second
//!  <incarnation>/epochs                                   marks with the leader epochs at which a restore started
//!  marks/<incarnation>-<broker>                           log start and tiered offsets
//!  receipts/<incarnation>-<broker>                        what the broker has written; broker -1 is the restore
//!  keep/<topic id>/<partition>/<leader epoch>             empty; WAL objects of earlier epochs are not deleted
//!  deleted/<topic>-<topic id>                             empty; the topic was deleted, and its objects may remain
//!  abandoned/<name>                                       an object of an incarnation that nothing continues
//! ```
//!
//! The *incarnation* rises with each restore or claim of the bucket. A WAL object has *sections*, each with batches of
//! one partition, and ends with a *directory* that lists them.

use std::fmt::Display;

use batch::{BatchBuilder, Batches, Records};
use bucket_client::{ErrorKind, Store, StoreError};
use bytes::Bytes;
use groups::GroupRecord;
use replica_manager::fetchers::Downloads;
use tiering::wal::{Directory, Key, Marks, ObjectId, Reference, WalError, decode_marks};
use types::{LeaderEpoch, NodeId, TimestampMs, Uuid};

pub(super) const MARKS: &str = "vltava/marks";
pub(super) const KEEP: &str = "vltava/keep";
pub(super) const DELETED: &str = "vltava/deleted";
pub(super) const ABANDONED: &str = "vltava/abandoned";
pub(super) const MAX_BACKUP_BYTES: u64 = 1 << 30;
pub(super) const MAX_REQUESTS_IN_FLIGHT: usize = 32;
/// An object counts as corrupt, and a store as unavailable, after this many reads.
pub(super) const READ_ATTEMPTS: u32 = 6;
/// The first read of a directory takes this many bytes, which hold about 400 sections.
const TAIL_BYTES: u64 = 32 << 10;
const MAX_DIRECTORY_BYTES: usize = 4 << 20;
const UUID_CHARACTERS: usize = 22;

pub(super) fn metadata(incarnation: u64) -> String {
    format!("vltava/{incarnation}/metadata")
}

pub(super) fn offsets(incarnation: u64, partition: i32) -> String {
    format!("vltava/{incarnation}/offsets/{partition}")
}

pub(super) fn marks(incarnation: u64, broker: NodeId) -> String {
    format!("{MARKS}/{incarnation}-{broker}")
}

pub(super) fn epochs(incarnation: u64) -> String {
    format!("vltava/{incarnation}/epochs")
}

pub(super) fn challenge(incarnation: u64) -> String {
    format!("vltava/{incarnation}/challenge")
}

/// The incarnation and the broker in the name of a marks object or a receipt. `None` for another program's object.
pub(super) fn writer_in(name: &str) -> Option<(u64, NodeId)> {
    let (incarnation, broker) = name.splitn(3, '/').nth(2)?.split_once('-')?;
    incarnation.parse().ok().zip(broker.parse().ok())
}

/// The incarnation in the name of a marks object or a receipt.
pub(super) fn incarnation_in(name: &str) -> Option<u64> {
    writer_in(name).map(|(incarnation, _)| incarnation)
}

/// The id in `<topic>-<topic id>`. Both parts can contain a hyphen.
pub(super) fn topic_id_in(directory: &str) -> Option<Uuid> {
    directory.get(directory.len().checked_sub(UUID_CHARACTERS + 1)?..)?.strip_prefix('-')?.parse().ok()
}

/// The directories with the backups of an incarnation.
pub(super) async fn backup_directories(store: &Store, incarnation: u64) -> Result<Vec<String>, StoreError> {
    let directory = format!("vltava/{incarnation}");
    let mut all = retried(|| store.list_directories(&directory)).await?;
    all.retain(|directory| *directory != wal(incarnation));
    Ok(all)
}

/// Versions sort by their names, so a late PUT never replaces a newer backup.
pub(super) fn version(directory: &str, number: i64) -> String {
    format!("{directory}/{number:020}")
}

/// The number of the version in `directory` that has this name. `None` for another program's object, such as a copy.
pub(super) fn version_in(directory: &str, name: &str) -> Option<i64> {
    let number = name.rsplit('/').next()?.parse().ok()?;
    (version(directory, number) == name).then_some(number)
}

pub(super) fn keep((topic_id, partition): Key, epoch: LeaderEpoch) -> String {
    format!("{KEEP}/{topic_id}/{partition}/{epoch}")
}

/// The partitions with lost records, each with the leader epoch below which its WAL objects are kept.
pub(super) async fn list_kept(store: &Store) -> Result<Vec<(Key, LeaderEpoch)>, StoreError> {
    let parse = |name: &str| {
        // Skip `vltava` and `keep`.
        let mut parts = name.split('/').skip(2);
        Some(((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?), parts.next()?.parse().ok()?))
    };
    Ok(store.list(KEEP).await?.iter().filter_map(|object| parse(&object.name)).collect())
}

pub(super) fn corrupt(name: &str, reason: impl Display) -> StoreError {
    StoreError::new(
        ErrorKind::Corrupt,
        format!("cannot decode {name}: {reason}; replace the object with a copy, or delete it"),
    )
}

/// Turns a missing or corrupt object into `None`.
pub(super) fn if_readable<T>(result: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Corrupt) => Ok(None),
        result => result.map(Some),
    }
}

/// Repeats a read that may have failed in transit. One survey makes thousands.
/// A survey is the search for all that the bucket holds of some partitions.
pub(super) async fn retried<T, F: Future<Output = Result<T, StoreError>>>(
    read: impl Fn() -> F,
) -> Result<T, StoreError> {
    let mut corrupt = 1;
    let mut unavailable = 1;
    loop {
        match read().await {
            Err(error) if error.kind() == ErrorKind::Corrupt && corrupt < READ_ATTEMPTS => corrupt += 1,
            Err(error) if error.kind() == ErrorKind::Unavailable && unavailable < READ_ATTEMPTS => unavailable += 1,
            result => return result,
        }
    }
}

/// Downloads and decodes an object, with retries. One that cannot be decoded counts as corrupt.
pub(super) async fn read<T, E: Display>(
    store: &Store,
    name: &str,
    max_bytes: u64,
    decode: fn(&Bytes) -> Result<T, E>,
) -> Result<T, StoreError> {
    retried(|| async { decode(&store.get(name, max_bytes).await?).map_err(|error| corrupt(name, error)) }).await
}

/// The numbers of the versions in a directory, oldest first.
pub(super) async fn versions(store: &Store, directory: &str) -> Result<Vec<i64>, StoreError> {
    Ok(store.list(directory).await?.iter().filter_map(|object| version_in(directory, &object.name)).collect())
}

/// The name of the newest version in a directory.
pub(super) async fn newest(store: &Store, directory: &str) -> Result<Option<String>, StoreError> {
    Ok(retried(|| versions(store, directory)).await?.pop().map(|number| version(directory, number)))
}

/// Deletes all but the two newest versions.
pub(super) async fn prune(store: &Store, directory: &str) -> Result<(), StoreError> {
    for number in versions(store, directory).await?.into_iter().rev().skip(2) {
        store.delete(&version(directory, number)).await?;
    }
    Ok(())
}

/// The WAL objects below these directories, with their sizes, in the order in which each broker wrote them.
pub(super) async fn list_wal(store: &Store, directories: Vec<String>) -> Result<Vec<(ObjectId, u64)>, StoreError> {
    let mut all = Vec::new();
    for directory in directories {
        let listed = retried(|| store.list(&directory)).await?;
        all.extend(listed.iter().filter_map(|object| Some((ObjectId::parse(&object.name)?, object.size))));
    }
    all.sort_unstable();
    Ok(all)
}

pub(super) fn wal(incarnation: u64) -> String {
    format!("vltava/{incarnation}/wal")
}

/// Reads the directory at the end of a WAL object that has `size` bytes.
async fn read_directory(store: &Store, object: ObjectId, size: u64) -> Result<Directory, StoreError> {
    let name = object.to_string();
    let mut length = TAIL_BYTES.min(size);
    loop {
        match Directory::decode(object, size, &store.get_range(&name, size - length..size).await?) {
            // The directory is longer than the part that was read.
            Err(WalError::Incomplete(needed)) if needed <= MAX_DIRECTORY_BYTES => length = needed as u64,
            // The object has an unknown format version. Skipping it as corrupt would drop its records.
            Err(error @ WalError::Version(_)) => {
                return Err(StoreError::new(ErrorKind::Unavailable, format!("{name}: {error}")));
            }
            result => return result.map_err(|error| corrupt(&name, error)),
        }
    }
}

/// Downloads one section, with retries.
pub(super) async fn read_section(downloads: &Downloads, reference: Reference) -> Result<Bytes, StoreError> {
    // `sections` returns the results, and the permit for their memory, which is dropped at once.
    retried(|| async { downloads.sections(&[reference]).await.0.remove(0) }).await
}

/// Reads the directories of these objects concurrently.
pub(super) async fn read_directories(store: &Store, objects: &[(ObjectId, u64)]) -> Vec<Result<Directory, StoreError>> {
    let reads: Vec<_> = objects.iter().map(|&(id, size)| retried(move || read_directory(store, id, size))).collect();
    tasks::join_all(reads).await
}

/// `None` if the object is missing or corrupt.
pub(super) async fn read_marks(store: &Store, name: &str) -> Result<Option<Marks>, StoreError> {
    if_readable(read(store, name, MAX_BACKUP_BYTES, |bytes| decode_marks(bytes)).await)
}

/// The latest marks of all brokers up to this incarnation, and the names of the corrupt objects.
pub(super) async fn read_all_marks(store: &Store, latest: u64) -> Result<(Marks, Vec<String>), StoreError> {
    let mut all = Marks::new();
    let mut unreadable = Vec::new();
    for object in retried(|| store.list(MARKS)).await? {
        if incarnation_in(&object.name).is_none_or(|incarnation| incarnation > latest) {
            continue;
        }
        let marks = read_marks(store, &object.name).await?;
        unreadable.extend(marks.is_none().then_some(object.name));
        for (key, mark) in marks.unwrap_or_default() {
            // The greater of two marks is the later one.
            all.entry(key).and_modify(|known| *known = mark.max(*known)).or_insert(mark);
        }
    }
    Ok((all, unreadable))
}

/// Encodes the offsets of one partition of `__consumer_offsets`, as a backup or as the start of a rebuilt log. They
/// form one batch, so that a crash leaves all offsets or none.
/// `epoch` is the leader epoch for the batch's header.
pub(super) fn encode_offsets(
    records: &[GroupRecord],
    epoch: LeaderEpoch,
    now_ms: TimestampMs,
) -> Result<Bytes, String> {
    let base_offset = 0;
    let mut builder = BatchBuilder::new(base_offset).leader_epoch(epoch);
    // Without records, the batch gets a tombstone for an empty key, which deletes nothing. It tells a backup without
    // offsets from a truncated one. It also keeps a rebuilt log from being empty, so that its next leader does not need
    // the store.
    let tombstone = GroupRecord::OffsetCommit { key: Default::default(), value: None };
    for record in records.iter().chain(records.is_empty().then_some(&tombstone)) {
        // `to_bytes` gives `None` only for the end of a transaction, and a backup has no such record.
        let (key, value) = record.to_bytes().map_err(|error| error.to_string())?.unwrap_or_default();
        builder.append(now_ms, Some(&key), value.as_deref(), &[]);
    }
    builder.build().map_err(|error| error.to_string())
}

fn decode_offsets(bytes: &Bytes) -> Result<Vec<GroupRecord>, Box<dyn std::error::Error + Send + Sync>> {
    let mut all = Vec::new();
    for batch in Batches::new(bytes) {
        let batch = batch?;
        batch.check_crc()?;
        for record in Records::new(&bytes.slice_ref(batch.bytes()))? {
            let record = record?;
            // The batch is not transactional, so the records have no producer.
            all.push(GroupRecord::from_bytes(record.key.unwrap_or_default(), record.value, None)?);
        }
    }
    Ok(all)
}

/// The newest backup of one partition of `__consumer_offsets`.
/// It is empty if there is none.
pub(super) async fn read_offsets(
    store: &Store,
    incarnation: u64,
    partition: i32,
) -> Result<Vec<GroupRecord>, StoreError> {
    match newest(store, &offsets(incarnation, partition)).await? {
        Some(name) => {
            read(store, &name, MAX_BACKUP_BYTES, |bytes| decode_offsets(bytes).map_err(|error| error.to_string())).await
        }
        None => Ok(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn objects_of_other_programs_are_neither_backups_nor_corrupt() {
        let store = bucket_client::Simulated::instant().store();
        let directory = metadata(0);
        let own = [1, 2, 3].map(|number| version(&directory, number));
        let strays = [format!("{}.bak", own[2]), format!("{directory}/notes"), format!("{MARKS}/0-1 (copy)")];
        for name in own.iter().chain(&strays) {
            store.put(name, Bytes::new()).await.unwrap();
        }

        prune(&store, &directory).await.unwrap();

        assert_eq!(versions(&store, &directory).await.unwrap(), [2, 3]);
        assert_eq!(newest(&store, &directory).await.unwrap().as_ref(), Some(&own[2]));
        assert_eq!(read_all_marks(&store, 0).await.unwrap().1, [""; 0]);
    }
}
