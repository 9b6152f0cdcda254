//! The state directory, and the choice of a backend for each store.
//!
//! ```text
//! <state.dir>/<application id>/process-id   identifies the instance across restarts; locked while it runs
//! <state.dir>/<application id>/stores/      the database
//! ```
//!
//! The *origin* of a store is the id of the topic that it was built from.
#![allow(clippy::disallowed_methods, reason = "the state directory is on the application's own file system")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use streams_plan::TaskId;
use tokio::time::Instant;
use vltava_client::Uuid;

use super::StreamsError;
use super::error::Fault;
use crate::StoreError;
use crate::store::{Backend, Disk, MemoryBackend, StoreId, StoreInfo};
use crate::task::TopicMark;

/// The origin of a store without a changelog.
pub(super) const NO_ORIGIN: [u8; 16] = [0; 16];

/// How long the stores in memory outlive their task. A group revokes all tasks while a changelog is missing, and these
/// stores are then the only copy.
const RELEASE_DELAY: Duration = Duration::from_mins(1);
const MAX_PROCESS_ID_BYTES: u64 = 64;

pub(super) struct StateDirectory {
    path: PathBuf,
    pub process_id: String,
    /// Holds the lock. The operating system releases it when the process dies.
    _file: File,
}

impl StateDirectory {
    /// Creates the directory for its owner only, locks it, and reads the instance's process id. Fails if another
    /// instance has the lock.
    pub fn lock(path: PathBuf) -> Result<StateDirectory, StreamsError> {
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&path).map_err(|error| unusable(&path, &error))?;
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path.join("process-id"));
        let mut file = file.map_err(|error| unusable(&path, &error))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(StreamsError::Locked(path)),
            Err(TryLockError::Error(error)) => return Err(unusable(&path, &error)),
        }
        let process_id = read_or_create_id(&mut file).map_err(|error| unusable(&path, &error))?.to_string();
        Ok(StateDirectory { path, process_id, _file: file })
    }

    pub fn open_database(&self, memory_bytes: usize) -> Result<Arc<Disk>, Fault> {
        let path = self.path.join("stores");
        // `open` returns `None` for corrupt files.
        let disk = Disk::open(&path, memory_bytes)?;
        disk.ok_or_else(|| Fault::Corrupt(format!("the files in {} are corrupt", path.display())))
    }

    /// Renames the database first, so that a crash cannot leave a part of it in use.
    pub fn delete_database(&self) -> Result<(), StreamsError> {
        let stores = self.path.join("stores");
        let deleted = self.path.join("stores.deleted");
        let check = |result: io::Result<()>| match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(unusable(&self.path, &error)),
            _ => Ok(()),
        };
        // Remove what a crash during an earlier deletion has left. A directory that does not exist is no error.
        check(std::fs::remove_dir_all(&deleted))?;
        check(std::fs::rename(stores, &deleted))?;
        check(std::fs::remove_dir_all(&deleted))
    }
}

fn unusable(path: &Path, error: &io::Error) -> StreamsError {
    StreamsError::System(format!("cannot use state directory {}: {error}; check `state.dir`", path.display()))
}

/// A lost id is harmless: the old members and transactions time out. So the file needs no fsync.
fn read_or_create_id(file: &mut File) -> io::Result<Uuid> {
    let mut bytes = Vec::new();
    (&*file).take(MAX_PROCESS_ID_BYTES).read_to_end(&mut bytes)?;
    if let Ok(id) = String::from_utf8_lossy(&bytes).trim().parse() {
        return Ok(id);
    }
    let id = Uuid::from_random(vltava_client::environment::random().next_16());
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{id}")?;
    Ok(id)
}

/// What the tasks need of [`Disk`]. The simulation has another implementation.
pub(super) trait Database: Send + Sync {
    fn open(
        self: Arc<Self>,
        store: &str,
        partition: i32,
        origin: [u8; 16],
        must_reset: bool,
    ) -> Result<Arc<dyn Backend>, StoreError>;

    fn corruption(&self) -> Option<&String>;

    /// The simulation has no [`Disk`], and never recreates a topic.
    fn as_disk(&self) -> Option<&Disk> {
        None
    }
}

impl Database for Disk {
    fn open(
        self: Arc<Self>,
        store: &str,
        partition: i32,
        origin: [u8; 16],
        must_reset: bool,
    ) -> Result<Arc<dyn Backend>, StoreError> {
        self.store(store, partition, origin, must_reset)
    }

    fn corruption(&self) -> Option<&String> {
        Disk::corruption(self)
    }

    fn as_disk(&self) -> Option<&Disk> {
        Some(self)
    }
}

/// The stores of an instance.
pub(super) struct Storage {
    /// `None` if the topology keeps all stores in memory.
    disk: Option<Arc<dyn Database>>,
    /// The backends of the global tables.
    pub globals: BTreeMap<StoreId, Arc<dyn Backend>>,
    claimed: Arc<Mutex<BTreeSet<TaskId>>>,
    released: Arc<Mutex<Released>>,
}

impl Storage {
    pub fn new(disk: Option<Arc<dyn Database>>) -> Storage {
        Storage { disk, globals: BTreeMap::new(), claimed: Arc::default(), released: Arc::default() }
    }

    /// Opens a partition of a store. See [`Disk::store`].
    /// A store on disk is emptied if `must_reset` is set or its origin differs. A store in memory is always new.
    pub fn open(
        &self,
        store: &StoreInfo,
        partition: i32,
        origin: [u8; 16],
        must_reset: bool,
    ) -> Result<Arc<dyn Backend>, StoreError> {
        match self.disk.as_ref().filter(|_| !store.in_memory) {
            Some(disk) => disk.clone().open(&store.name, partition, origin, must_reset),
            None => Ok(Arc::new(MemoryBackend::default())),
        }
    }

    /// The database that has a store, or `None` for a store in memory and in the simulation.
    fn disk_of(&self, store: &StoreInfo) -> Option<&Disk> {
        self.disk.as_ref().filter(|_| !store.in_memory)?.as_disk()
    }

    /// Fails if a read or a write has found corruption.
    pub fn check(&self) -> Result<(), Fault> {
        self.disk.as_ref().and_then(|disk| disk.corruption()).map_or(Ok(()), |cause| Err(Fault::Corrupt(cause.clone())))
    }

    /// Reserves a task's stores for one thread. Returns `None` while another thread still has them.
    pub fn claim(&self, task: TaskId) -> Option<Claim> {
        let is_free = self.claimed.lock().insert(task);
        is_free.then(|| {
            // Take back the stores in memory that the task's last claim has left.
            let kept = self.released.lock().remove(&task).map(|(_, backends, rewritten)| (backends, rewritten));
            let (backends, rewritten) = kept.unwrap_or_default();
            let claimed = self.claimed.clone();
            let released = self.released.clone();
            Claim { task, backends, rewritten, stale: BTreeSet::new(), claimed, released }
        })
    }

    /// Frees the stores in memory whose tasks have not come back.
    pub fn free_released(&self) {
        self.released.lock().retain(|_, (since, ..)| since.elapsed() < RELEASE_DELAY);
    }
}

/// For each task that no thread has: since when, its stores in memory, and [`Claim::rewritten`].
type Released = BTreeMap<TaskId, (Instant, BTreeMap<StoreId, LocalCopy>, Vec<TopicMark>)>;

/// The id of the topic that a store was built from, and the store.
type LocalCopy = ([u8; 16], Arc<dyn Backend>);

/// A thread's exclusive use of a task's stores. It outlives the task, so a store in memory survives a recovery and the
/// promotion of a standby.
pub(super) struct Claim {
    task: TaskId,
    backends: BTreeMap<StoreId, LocalCopy>,
    /// The stores whose saved offsets are no longer in their changelogs.
    pub stale: BTreeSet<StoreId>,
    /// A mark is what a commit records of a changelog: its id and its offsets. These are the committed marks at which
    /// stores were written back to their changelogs. If the next commit fails, such a store still counts as current.
    pub rewritten: Vec<TopicMark>,
    claimed: Arc<Mutex<BTreeSet<TaskId>>>,
    released: Arc<Mutex<Released>>,
}

impl Claim {
    /// Returns a store as it is. A store that does not exist is created for the topic `id`.
    /// The result also has the store's origin, which may differ from `id`.
    pub fn inspect(&mut self, storage: &Storage, store: &StoreInfo, id: [u8; 16]) -> Result<LocalCopy, StoreError> {
        if let Some(copy) = self.backends.get(&store.id) {
            return Ok(copy.clone());
        }
        let origin = storage.disk_of(store).map(|disk| disk.origin(&store.name, self.task.partition));
        let origin = origin.transpose()?.flatten().unwrap_or(id);
        let must_reset = false;
        let copy = (origin, storage.open(store, self.task.partition, origin, must_reset)?);
        self.backends.insert(store.id, copy.clone());
        Ok(copy)
    }

    /// Declares that a store's content equals the topic `id` up to `offset`.
    pub fn adopt(&mut self, storage: &Storage, store: &StoreInfo, id: [u8; 16], offset: i64) -> Result<(), StoreError> {
        let (_, backend) = self.inspect(storage, store, id)?;
        match storage.disk_of(store) {
            Some(disk) => disk.adopt(&store.name, self.task.partition, id, offset)?,
            // A store in memory saves only the offset. Its origin is kept in `backends`.
            None => backend.write(BTreeMap::new(), Some((self.task.partition, offset)))?,
        }
        self.stale.remove(&store.id);
        self.backends.insert(store.id, (id, backend));
        Ok(())
    }

    /// Returns the backend of a store, which is the map that holds its committed state. A store of the task is emptied
    /// if it is stale, or was not built from the topic `origin`.
    pub fn backend(
        &mut self,
        storage: &Storage,
        store: &StoreInfo,
        origin: [u8; 16],
    ) -> Result<Arc<dyn Backend>, StoreError> {
        let is_stale = self.stale.remove(&store.id);
        let known = self.backends.get(&store.id).filter(|(known, _)| *known == origin && !is_stale);
        // A global store has one backend that all tasks share, so a task never empties it.
        if let Some(backend) = storage.globals.get(&store.id).or(known.map(|(_, backend)| backend)) {
            return Ok(backend.clone());
        }
        let backend = storage.open(store, self.task.partition, origin, is_stale)?;
        self.backends.insert(store.id, (origin, backend.clone()));
        Ok(backend)
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut backends = std::mem::take(&mut self.backends);
        let rewritten = std::mem::take(&mut self.rewritten);
        // Keep the stores in memory that still follow a changelog, in case the task returns. A store on disk is simply
        // opened again.
        backends.retain(|store, (origin, backend)| {
            backend.is_in_memory() && *origin != NO_ORIGIN && !self.stale.contains(store)
        });
        self.released.lock().insert(self.task, (Instant::now(), backends, rewritten));
        self.claimed.lock().remove(&self.task);
    }
}
