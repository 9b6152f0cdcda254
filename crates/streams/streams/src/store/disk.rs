//! The backend that keeps stores on disk. All stores of an instance share one fjall keyspace, so they share one memory
//! budget, and opening a store creates no files.
//!
//! ```text
//! 0x00 name             -> the id of the topic that the store was built from; empty while it is being deleted
//! 0x01 name partition   -> the next offset to read from that partition of the topic
//! 0x02 name key         -> value
//! ```
//!
//! `name` is the store's name, a zero byte and the task's partition.
//!
//! The first kind of entry is the store's *origin*. fjall is an LSM tree: it buffers writes in a memtable, and *seals*
//! a full one so that a background thread flushes it.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use fjall::compaction::Leveled;
use fjall::config::PartitioningPolicy;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use parking_lot::Mutex;

use super::backend::{Backend, Visitor, WriteBatch};
use crate::StoreError;
use crate::binary::split_last_i32;

const ORIGIN: u8 = 0;
const OFFSET: u8 = 1;
const DATA: u8 = 2;

/// The longest key that fjall accepts.
const MAX_KEY_BYTES: usize = u16::MAX as usize;
/// fjall's smallest limit. A start replays the journal, so a small one starts fast.
const MAX_JOURNAL_BYTES: u64 = 64 << 20;
/// A compaction keeps the index and the filter of its output table in memory.
const TABLE_BYTES: u64 = 32 << 20;
/// fjall's first worker only flushes. With one other worker, it spins for as long as that one compacts.
const WORKER_THREADS: usize = 3;
const FLUSH_POLL: Duration = Duration::from_millis(1);
const DELETES_PER_BATCH: usize = 4096;
/// With less free space, a failed flush or compaction is due to the disk. fjall removes the files of the failed attempt.
const MIN_FREE_BYTES: u64 = 256 << 20;

/// The name of a store, and the partition of its task.
pub(crate) type StoreName = (String, i32);

/// The database of one instance.
pub(crate) struct Disk {
    keyspace: Keyspace,
    database: Database,
    path: PathBuf,
    memtable_bytes: u64,
    /// Held by the thread that seals the memtable.
    sealing: Mutex<()>,
    corruption: OnceLock<String>,
    /// The backend of each store that has been opened, by its `name`. `delete_unused` removes the entries of closed
    /// ones.
    opened: Mutex<BTreeMap<Vec<u8>, Weak<DiskBackend>>>,
}

impl Disk {
    /// Opens or creates the database. Returns `None` if its files are corrupt, so that the stores must be rebuilt.
    ///
    /// The block cache gets three eighths of the memory. A memtable gets a tenth by fjall's estimate, and its real memory
    /// is about 1.5 times that. Up to three are alive: the active one, the one being flushed, and one that fjall has not
    /// dropped yet. The rest is for compactions.
    pub fn open(path: &Path, memory_bytes: usize) -> Result<Option<Arc<Disk>>, StoreError> {
        let memory_bytes = memory_bytes as u64;
        let open = || {
            let builder = Database::builder(path).cache_size(memory_bytes / 8 * 3).worker_threads(WORKER_THREADS);
            let database = builder.max_journaling_size(MAX_JOURNAL_BYTES).open()?;
            let keyspace = database.keyspace("stores", || keyspace_options(memory_bytes))?;
            Ok::<_, fjall::Error>(Disk {
                keyspace,
                database,
                path: path.to_owned(),
                memtable_bytes: memory_bytes / 10,
                sealing: Mutex::default(),
                corruption: OnceLock::new(),
                opened: Mutex::default(),
            })
        };
        // fjall panics on some kinds of corruption.
        match std::panic::catch_unwind(open) {
            Ok(Ok(disk)) => Ok(Some(Arc::new(disk))),
            Ok(Err(error)) if !is_corruption(&error) => Err(StoreError::Backend(error.into())),
            _ => Ok(None),
        }
    }

    /// The first corruption that a read or a write has found. It is kept here because user code may ignore the error.
    pub fn corruption(&self) -> Option<&String> {
        self.corruption.get()
    }

    /// Opens one partition of a store. It is emptied if `must_reset` is set, or if it was built from another topic than
    /// the one with the id `origin`, as after an application reset.
    pub fn store(
        self: &Arc<Disk>,
        store: &str,
        partition: i32,
        origin: [u8; 16],
        must_reset: bool,
    ) -> Result<Arc<dyn Backend>, StoreError> {
        let name = local_name(store, partition);
        let mut opened = self.opened.lock();
        let found = self.check(self.keyspace.get(local_key(ORIGIN, &name, &[])?))?;
        if must_reset || found.as_deref() != Some(&origin[..]) {
            // An empty origin is left by an interrupted deletion, and not by another topic.
            if !must_reset && found.is_some_and(|found| !found.is_empty()) {
                tracing::info!(store, partition, "rebuilding the store from a new topic");
            }
            self.delete(&name)?;
            self.check(self.keyspace.insert(local_key(ORIGIN, &name, &[])?, &origin[..]))?;
        }
        let backend = Arc::new(DiskBackend { disk: self.clone(), name: name.clone() });
        opened.insert(name, Arc::downgrade(&backend));
        Ok(backend)
    }

    /// Returns the id of the topic that a store was built from, if the store exists.
    pub fn origin(&self, store: &str, partition: i32) -> Result<Option<[u8; 16]>, StoreError> {
        self.read(local_key(ORIGIN, &local_name(store, partition), &[])?)
    }

    /// Returns the changelog offset of a store without opening it.
    pub fn offset(&self, store: &str, partition: i32) -> Result<Option<i64>, StoreError> {
        Ok(self
            .read(local_key(OFFSET, &local_name(store, partition), &partition.to_be_bytes())?)?
            .map(i64::from_be_bytes))
    }

    /// Reads a value of exactly `N` bytes. Any other length counts as absent, such as the origin of a store that is
    /// being deleted.
    fn read<const N: usize>(&self, key: Vec<u8>) -> Result<Option<[u8; N]>, StoreError> {
        Ok(self.check(self.keyspace.get(key))?.and_then(|bytes| bytes[..].try_into().ok()))
    }

    /// Declares that the store's content equals the topic with the id `origin`, up to `offset`.
    pub fn adopt(&self, store: &str, partition: i32, origin: [u8; 16], offset: i64) -> Result<(), StoreError> {
        let name = local_name(store, partition);
        let mut batch = self.database.batch();
        batch.insert(&self.keyspace, local_key(ORIGIN, &name, &[])?, &origin[..]);
        batch.insert(&self.keyspace, local_key(OFFSET, &name, &partition.to_be_bytes())?, &offset.to_be_bytes()[..]);
        self.commit(batch)
    }

    /// Deletes the stores that are not open now, and that have not been open since the last call returned them in
    /// `unused`. Returns the other stores that are not open.
    pub fn delete_unused(&self, unused: &BTreeSet<StoreName>) -> Result<BTreeSet<StoreName>, StoreError> {
        let keys: Result<Vec<_>, _> = self.keyspace.prefix([ORIGIN]).map(|entry| entry.key()).collect();
        let mut closed = BTreeSet::new();
        for key in self.check(keys)? {
            // The lock is held until the store is deleted, so that no thread opens it meanwhile.
            let name = &key[1..];
            let mut opened = self.opened.lock();
            if opened.get(name).is_some_and(|backend| backend.strong_count() > 0) {
                continue;
            }
            let Some(([store @ .., 0], partition)) = split_last_i32(name) else { continue };
            let store = (String::from_utf8_lossy(store).into_owned(), partition);
            // An entry in `opened` whose backend is gone shows that the store has been open since the last call.
            if opened.remove(name).is_none() && unused.contains(&store) {
                self.delete(name)?;
            } else {
                closed.insert(store);
            }
        }
        Ok(closed)
    }

    /// Deletes a store. Its origin is emptied first and removed last, so that a store whose deletion a crash has
    /// interrupted matches no topic.
    fn delete(&self, name: &[u8]) -> Result<(), StoreError> {
        let origin = local_key(ORIGIN, name, &[])?;
        self.check(self.keyspace.insert(&origin[..], ""))?;
        for kind in [OFFSET, DATA] {
            let prefix = local_key(kind, name, &[])?;
            let mut from = prefix.clone();
            // Each page has its own iterator, because an open one keeps all later memtables in memory.
            loop {
                let page = self.keyspace.range(from..).take(DELETES_PER_BATCH).map(|entry| entry.key());
                let mut keys: Vec<_> = self.check(page.collect())?;
                keys.retain(|key| key.starts_with(&prefix));
                let Some(last) = keys.last() else { break };
                from = last.to_vec();
                let mut batch = self.database.batch();
                for key in keys {
                    batch.remove(&self.keyspace, key);
                }
                self.commit(batch)?;
            }
        }
        self.check(self.keyspace.remove(origin))
    }

    /// Writes a batch. If the memtable is full, it first waits until the previous one is flushed, and seals it. fjall
    /// would queue four memtables, and let the active one grow without a limit while its workers are busy.
    fn commit(&self, batch: fjall::OwnedWriteBatch) -> Result<(), StoreError> {
        let sealing = self.sealing.lock();
        if self.keyspace.tree.active_memtable().size() >= self.memtable_bytes {
            while self.keyspace.sealed_memtable_count() > 0 {
                // This fails if the flush has failed, which ends a wait that would otherwise last forever.
                self.check(self.database.persist(PersistMode::Buffer))?;
                #[allow(clippy::disallowed_methods, reason = "fjall has no event for the end of a flush")]
                std::thread::sleep(FLUSH_POLL);
            }
            self.check(self.keyspace.rotate_memtable())?;
        }
        drop(sealing);
        self.check(batch.commit())
    }

    /// Converts an error of fjall, and records it if it shows corruption.
    fn check<T>(&self, result: fjall::Result<T>) -> Result<T, StoreError> {
        result.map_err(|error| {
            self.failure(error, || runtime::Disk::os().free_space(&self.path).ok().map(|space| space.available))
        })
    }

    /// fjall reports every failure of its background threads as `Poisoned`, without the cause.
    /// This takes a nearly full disk as the cause if there is one, and otherwise assumes corruption.
    fn failure(&self, error: fjall::Error, free_bytes: impl FnOnce() -> Option<u64>) -> StoreError {
        if matches!(error, fjall::Error::Poisoned) && free_bytes().is_some_and(|free| free < MIN_FREE_BYTES) {
            let problem = format!("the disk of {} is full; free some space or change `state.dir`", self.path.display());
            return StoreError::Backend(problem.into());
        }
        if is_corruption(&error) {
            self.corruption.get_or_init(|| error.to_string());
        }
        StoreError::Backend(error.into())
    }
}

/// fjall saves these options when it creates the keyspace. Partitioned indexes and filters go through the block cache
/// in small blocks, so their memory does not grow with the number of keys.
fn keyspace_options(memory_bytes: u64) -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        // `Disk::commit` seals the memtable long before that.
        .max_memtable_size(memory_bytes)
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .compaction_strategy(Arc::new(Leveled::default().with_table_target_size(TABLE_BYTES)))
}

/// A rebuild does not help against errors of the operating system, such as a full disk or a missing permission.
/// Nor does it help if another process has locked the database. All other errors count as corruption, also a missing
/// file.
fn is_corruption(error: &fjall::Error) -> bool {
    let mut causes = std::iter::successors(Some(error as &(dyn Error + 'static)), |error| (*error).source());
    let is_of_system = |error: &io::Error| error.raw_os_error().is_some() && error.kind() != io::ErrorKind::NotFound;
    !matches!(error, fjall::Error::Locked) && !causes.any(|cause| cause.downcast_ref().is_some_and(is_of_system))
}

fn local_name(store: &str, partition: i32) -> Vec<u8> {
    [store.as_bytes(), &[0], &partition.to_be_bytes()].concat()
}

/// The key in the database for an entry of one of the three kinds. Fails if it is longer than fjall allows.
fn local_key(kind: u8, name: &[u8], key: &[u8]) -> Result<Vec<u8>, StoreError> {
    if 1 + name.len() + key.len() > MAX_KEY_BYTES {
        let problem = format!("a key of {} bytes is too long for a store on disk; keep the store in memory", key.len());
        return Err(StoreError::Backend(problem.into()));
    }
    Ok([&[kind][..], name, key].concat())
}

struct DiskBackend {
    disk: Arc<Disk>,
    name: Vec<u8>,
}

impl Backend for DiskBackend {
    fn get(&self, key: &[u8], value: &mut Vec<u8>) -> Result<bool, StoreError> {
        let found = self.disk.check(self.disk.keyspace.get(local_key(DATA, &self.name, key)?))?;
        Ok(found.map(|found| found[..].clone_into(value)).is_some())
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut Visitor<'_>) -> Result<(), StoreError> {
        let mut range = self.disk.keyspace.range(local_key(DATA, &self.name, from)?..local_key(DATA, &self.name, to)?);
        while let Some(entry) = if reverse { range.next_back() } else { range.next() } {
            let (key, value) = self.disk.check(entry.into_inner())?;
            // Strip the kind and the store's name.
            if !visit(&key[1 + self.name.len()..], &value) {
                break;
            }
        }
        Ok(())
    }

    fn write(&self, writes: WriteBatch, offset: Option<(i32, i64)>) -> Result<(), StoreError> {
        let keyspace = &self.disk.keyspace;
        let mut batch = self.disk.database.batch();
        for (key, value) in writes {
            let key = local_key(DATA, &self.name, &key)?;
            match value {
                Some(value) => batch.insert(keyspace, key, value),
                None => batch.remove(keyspace, key),
            }
        }
        if let Some((partition, offset)) = offset {
            batch.insert(keyspace, local_key(OFFSET, &self.name, &partition.to_be_bytes())?, &offset.to_be_bytes()[..]);
        }
        self.disk.commit(batch)
    }

    fn preferred_write_bytes(&self) -> usize {
        // The memtable is sealed only between batches, so small parts keep it close to its limit.
        self.disk.memtable_bytes as usize / 8
    }

    fn offset(&self, partition: i32) -> Result<Option<i64>, StoreError> {
        Ok(self.disk.read(local_key(OFFSET, &self.name, &partition.to_be_bytes())?)?.map(i64::from_be_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{ByteStore, Layout, StoreInfo};

    fn keys(store: &dyn Backend, reverse: bool) -> Vec<u8> {
        let mut keys = Vec::new();
        let mut visit = |key: &[u8], _: &[u8]| {
            keys.push(key[0]);
            true
        };
        store.scan(&[0], &[9], reverse, &mut visit).unwrap();
        keys
    }

    #[test]
    fn a_full_disk_is_not_corruption() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::open(directory.path(), 1 << 20).unwrap().unwrap();
        assert!(disk.failure(fjall::Error::Poisoned, || Some(4096)).to_string().contains("is full"));
        assert_eq!(disk.corruption(), None);
        disk.failure(fjall::Error::Poisoned, || Some(1 << 40));
        assert!(disk.corruption().is_some());
    }

    #[test]
    fn a_large_commit_keeps_the_memtables_within_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::open(directory.path(), 1 << 20).unwrap().unwrap();
        let backend = disk.store("rows", 0, [0; 16], false).unwrap();
        let mut store = ByteStore::open(StoreInfo::for_tests(Layout::KeyValue, 0), backend.clone()).unwrap();
        for key in 0..4000u32 {
            store.put(&key.to_be_bytes(), Some(&[7; 300]), 0).unwrap();
        }
        store.commit(Some((0, 4000))).unwrap();
        let buffered = disk.database.write_buffer_size();
        assert!(buffered <= 3 << 17, "{buffered} bytes");
        assert_eq!(backend.offset(0).unwrap(), Some(4000));
        assert!((0..4000u32).all(|key| store.get(&key.to_be_bytes()).unwrap().is_some()));
    }

    #[test]
    fn a_store_of_several_pages_is_emptied_without_its_neighbor() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::open(directory.path(), 1 << 20).unwrap().unwrap();
        let count = DELETES_PER_BATCH * 2 + 1;
        for partition in [0, 1] {
            let rows = (0..count).map(|key| (key.to_be_bytes().to_vec(), Some(Vec::new()))).collect();
            disk.store("rows", partition, [0; 16], false).unwrap().write(rows, Some((partition, 1))).unwrap();
        }
        let left = [0, 1].map(|partition| {
            let store = disk.store("rows", partition, [0; 16], partition == 0).unwrap();
            (keys(&*store, false).len(), store.offset(partition).unwrap())
        });
        assert_eq!(left, [(0, None), (count, Some(1))]);
    }

    #[test]
    fn stores_are_separate_and_are_emptied_for_a_new_topic_or_after_disuse() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Disk::open(directory.path(), 1 << 20).unwrap().unwrap();
        let open = |partition, origin| disk.store("counts", partition, [origin; 16], false).unwrap();
        for partition in 0..3 {
            let writes = [(vec![1], Some(vec![])), (vec![2 + partition as u8], Some(vec![7]))];
            open(partition, 1).write(writes.into(), Some((partition, 5))).unwrap();
        }
        let kept = open(0, 1);
        assert_eq!((keys(&*kept, false), keys(&*kept, true)), (vec![1, 2], vec![2, 1]));
        assert_eq!((keys(&*open(1, 2), false), open(1, 2).offset(1).unwrap()), (vec![], None));
        assert!(kept.get(&vec![0; MAX_KEY_BYTES], &mut Vec::new()).unwrap_err().to_string().contains("too long"));

        let unused = disk.delete_unused(&BTreeSet::new()).unwrap();
        assert_eq!(unused.len(), 2);
        disk.delete_unused(&unused).unwrap();
        assert_eq!((keys(&*open(2, 1), false), kept.offset(0).unwrap()), (vec![], Some(5)));
    }
}
