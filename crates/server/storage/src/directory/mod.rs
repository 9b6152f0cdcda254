//! A log directory: its identity, its lock, and the checkpoint files that cover all its logs.

mod boot;
mod changes;
mod checkpoints;
mod cleaned;
mod copies;
mod deferred;
mod free_space;
mod identity;
mod journal;
mod load;
mod losses;
mod many;
mod missing;
mod moves;
mod presence;
mod progress;
mod run;
mod saved;
mod scan_files;
mod starts;
mod topic_ids;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use runtime::{Clock, Disk, Lock, Space};
use types::{NodeId, TopicPartition, Uuid};

pub use copies::{Stray, Truncation};
pub use free_space::SpaceThresholds;
pub use load::{FailedLog, Leftovers, LoadedLogs, load_all};
pub use many::LogDirectories;
pub use moves::resolve_duplicates;
pub use run::Run;
pub use saved::{CopyPosition, SavedCopy};
pub use scan_files::ScanFile;

use crate::error::DirectoryError;
use crate::format::losses::Loss;
use crate::format::properties::{self, MetaProperties};
use crate::log::Log;
use crate::names;
use crate::options::LogOptions;
use crate::segment::Health;
use checkpoints::{Kept, Written};

/// A log directory that this process has locked, or an offline one that could not be opened.
#[derive(Debug)]
pub struct LogDirectory {
    disk: Disk,
    path: PathBuf,
    id: Uuid,
    voter_id: Mutex<Uuid>,
    clock: Clock,
    health: Arc<Health>,
    /// The last process that used the directory, if startup has found its records.
    previous_run: OnceLock<Run>,
    /// Whether loading keeps a log start offset that precedes a log's first segment, as that of a tiered log does.
    may_be_tiered: AtomicBool,
    /// Checksums of the checkpoint files, to skip writes that would change nothing.
    written: Mutex<Written>,
    /// Checkpoint entries that are preserved although the writer's list may lack their logs.
    kept: Mutex<Kept>,
    /// `None` until `cleaner-offset-checkpoint` is read.
    cleaned: Mutex<Option<cleaned::CleanedOffsets>>,
    /// Names of directories that replicas are copied to.
    futures: Mutex<BTreeSet<String>>,
    /// The size limit and usage of the copies of truncated records.
    copies: Mutex<copies::CopyBudget>,
    /// The content of `vltava-lost-offsets`.
    losses: Mutex<Vec<Loss>>,
    /// Held while `vltava-lost-offsets` is updated.
    losses_update: Mutex<()>,
    /// Truncated logs whose checkpoints are not lowered yet.
    truncated: Mutex<BTreeMap<TopicPartition, Weak<Log>>>,
    /// The file identity of `meta.properties` when it was last read. A change shows that the file was replaced.
    meta_identity: AtomicU64,
    _lock: Option<Lock>,
}

impl LogDirectory {
    /// Formats an empty directory for a node of a cluster. Returns the directory id.
    pub fn format(disk: &Disk, path: &Path, cluster_id: &str, node_id: NodeId) -> Result<Uuid, DirectoryError> {
        disk.create_dir_all_durably(path).map_err(|error| DirectoryError::io("create", path, error))?;
        if read_meta(disk, path)?.is_some() {
            return Err(DirectoryError::AlreadyFormatted(path.to_owned()));
        }
        let id = Uuid::from_random(runtime::random_bytes());
        write_meta(disk, path, cluster_id, node_id, id)?;
        Ok(id)
    }

    /// Reads a cache file. Returns `None` if it cannot be read.
    pub fn read_cache(&self, name: &str) -> Option<Vec<u8>> {
        self.disk.read(&self.path.join(name)).ok()
    }

    /// Replaces a cache file, without an fsync.
    pub fn write_cache(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.disk.write_replacing(&self.path.join(name), content)
    }

    /// Opens and locks a formatted directory. Fails if it belongs to another cluster or node, or is locked already.
    pub fn open(
        disk: &Disk,
        path: &Path,
        cluster_id: &str,
        node_id: NodeId,
        clock: Clock,
    ) -> Result<LogDirectory, DirectoryError> {
        let meta = read_meta(disk, path)?.ok_or_else(|| DirectoryError::Unformatted(path.to_owned()))?;
        meta.check_owner(path, cluster_id, node_id)?;
        let lock = disk
            .lock(&path.join(names::LOCK))
            .map_err(|error| DirectoryError::io("lock", path, error))?
            .ok_or_else(|| DirectoryError::Locked(path.to_owned()))?;
        let voter_id = match meta.directory_id {
            Some(id) => id,
            // Formatted by a version that did not assign directory ids.
            None => {
                let id = Uuid::from_random(runtime::random_bytes());
                write_meta(disk, path, cluster_id, node_id, id)?;
                id
            }
        };
        let directory = LogDirectory {
            disk: disk.clone(),
            path: path.to_owned(),
            id: meta.replicas_id.unwrap_or(voter_id),
            voter_id: Mutex::new(voter_id),
            clock,
            health: Arc::default(),
            previous_run: OnceLock::new(),
            may_be_tiered: AtomicBool::new(false),
            written: Mutex::default(),
            kept: Mutex::default(),
            cleaned: Mutex::default(),
            futures: Mutex::default(),
            copies: Mutex::default(),
            losses: Mutex::default(),
            losses_update: Mutex::default(),
            truncated: Mutex::default(),
            meta_identity: AtomicU64::new(disk.file_identity(&path.join(names::META)).unwrap_or_default()),
            _lock: Some(lock),
        };
        // The reserve is a file that is deleted to free space on a full disk. This adopts one that an earlier process
        // has left.
        directory.find_reserve();
        Ok(directory)
    }

    /// Creates an empty, offline placeholder for a directory that cannot be used. Its id is `Uuid::DIRECTORY_LOST`.
    pub fn offline(disk: &Disk, path: &Path, clock: Clock, reason: &DirectoryError) -> LogDirectory {
        let directory = LogDirectory {
            disk: disk.clone(),
            path: path.to_owned(),
            id: Uuid::DIRECTORY_LOST,
            voter_id: Mutex::new(Uuid::DIRECTORY_LOST),
            clock,
            health: Arc::default(),
            previous_run: OnceLock::new(),
            may_be_tiered: AtomicBool::new(false),
            written: Mutex::default(),
            kept: Mutex::default(),
            cleaned: Mutex::default(),
            futures: Mutex::default(),
            copies: Mutex::default(),
            losses: Mutex::default(),
            losses_update: Mutex::default(),
            truncated: Mutex::default(),
            meta_identity: AtomicU64::default(),
            _lock: None,
        };
        directory.fail(reason);
        directory
    }

    /// The id to which the metadata assigns the directory's replicas.
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The disk that holds the directory.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Why the directory is offline, or `None` if it is online.
    pub fn failure(&self) -> Option<Arc<str>> {
        self.health.failure()
    }

    /// Takes the directory offline because of an error that the caller found.
    pub fn fail(&self, error: &impl fmt::Display) {
        self.health.fail(error);
    }

    /// Registers a callback that receives the duration of each log fsync. Only the first registration takes effect.
    pub fn watch_syncs(&self, observer: impl Fn(Duration) + Send + Sync + 'static) {
        self.health.watch_syncs(observer);
    }

    /// The number of logs in this directory.
    pub fn log_count(&self) -> usize {
        self.health.log_count()
    }

    /// The total and free space of the directory's file system.
    pub fn free_space(&self) -> io::Result<Space> {
        self.disk.free_space(&self.path)
    }

    /// Creates a log. Its files are created by the first append.
    pub fn create_log(&self, partition: TopicPartition, topic_id: Uuid, options: Arc<LogOptions>) -> Arc<Log> {
        Arc::new(Log::create(
            &self.disk,
            &self.path,
            partition,
            topic_id,
            options,
            self.clock.clone(),
            self.health.clone(),
        ))
    }
}

impl MetaProperties {
    fn check_owner(&self, path: &Path, cluster_id: &str, node_id: NodeId) -> Result<(), DirectoryError> {
        let foreign = |what, found: String, expected: String| {
            Err(DirectoryError::Foreign { path: path.to_owned(), what, found, expected })
        };
        if self.cluster_id != cluster_id {
            return foreign("cluster", self.cluster_id.clone(), cluster_id.to_owned());
        }
        if self.node_id != node_id {
            return foreign("node", self.node_id.to_string(), node_id.to_string());
        }
        Ok(())
    }
}

/// Reads `meta.properties`. `None` if the directory exists but is not formatted. A missing directory is an error.
fn read_meta(disk: &Disk, path: &Path) -> Result<Option<MetaProperties>, DirectoryError> {
    let file = path.join(names::META);
    let content = match disk.read(&file) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound && disk.exists(path) => return Ok(None),
        Err(error) => return Err(DirectoryError::io("read", &file, error)),
    };
    properties::decode(&content).map(Some).map_err(|reason| DirectoryError::Unreadable { path: file, reason })
}

fn write_meta(disk: &Disk, path: &Path, cluster_id: &str, node_id: NodeId, id: Uuid) -> Result<(), DirectoryError> {
    let meta = MetaProperties { cluster_id: cluster_id.to_owned(), node_id, directory_id: Some(id), replicas_id: None };
    let file = path.join(names::META);
    disk.write_durably(&file, &properties::encode(&meta)).map_err(|error| DirectoryError::io("write", &file, error))
}

#[cfg(test)]
mod tests;
