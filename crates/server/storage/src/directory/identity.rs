//! Reads and writes a directory's identity, mostly without opening it: before a node knows its cluster, and during
//! formatting.

use std::io;
use std::path::Path;

use runtime::{Disk, Entry};
use types::{NodeId, Uuid};

use super::{LogDirectory, MetaProperties, read_meta, write_meta};
use crate::error::{DirectoryError, StorageError};
use crate::format::properties;
use crate::names::{self, DirectoryName};

impl LogDirectory {
    /// Returns the directory's cluster id, or `None` if the directory is missing or not formatted.
    pub fn identity(disk: &Disk, path: &Path) -> Result<Option<String>, DirectoryError> {
        Ok(read_meta_if_exists(disk, path)?.map(|meta| meta.cluster_id))
    }

    /// Returns the directory's cluster id, or `None` if the directory is missing or not formatted. Fails if it belongs
    /// to another node or is locked by another process. Changes nothing.
    pub fn inspect(disk: &Disk, path: &Path, node_id: NodeId) -> Result<Option<String>, DirectoryError> {
        let Some(meta) = read_meta_if_exists(disk, path)? else { return Ok(None) };
        // Passing the directory's own cluster id leaves only the node id to be checked.
        meta.check_owner(path, &meta.cluster_id, node_id)?;
        let lock = path.join(names::LOCK);
        // The lock is released at once. An absent lock file is not created, because nothing may change.
        if disk.exists(&lock) && disk.lock(&lock).map_err(|error| DirectoryError::io("lock", path, error))?.is_none() {
            return Err(DirectoryError::Locked(path.to_owned()));
        }
        Ok(Some(meta.cluster_id))
    }

    /// Returns true if the directory has a partition other than the one at `known`. Lists the whole directory.
    pub fn has_partitions_besides(disk: &Disk, path: &Path, known: &Path) -> bool {
        let is_partition =
            |entry: &Entry| entry.is_dir && matches!(names::parse_directory(&entry.name), DirectoryName::Partition(_));
        let is_another = |entry: &Entry| is_partition(entry) && path.join(&entry.name) != known;
        disk.list(path).is_ok_and(|entries| entries.iter().any(is_another))
    }

    /// Checks that a formatted directory belongs to this cluster and node. The error names the actual owner.
    pub fn check_owner(disk: &Disk, path: &Path, cluster_id: &str, node_id: NodeId) -> Result<(), DirectoryError> {
        let meta = read_meta(disk, path)?.ok_or_else(|| DirectoryError::Unformatted(path.to_owned()))?;
        meta.check_owner(path, cluster_id, node_id)
    }

    /// Formats a directory: creates it, and writes `meta.properties` with `id` as the directory id. Fails if that file
    /// exists. [`LogDirectory::format`] does the same with a random id.
    pub fn format_with_id(
        disk: &Disk,
        path: &Path,
        cluster_id: &str,
        node_id: NodeId,
        id: Uuid,
    ) -> Result<(), DirectoryError> {
        disk.create_dir_all_durably(path).map_err(|error| DirectoryError::io("create", path, error))?;
        if read_meta(disk, path)?.is_some() {
            return Err(DirectoryError::AlreadyFormatted(path.to_owned()));
        }
        write_meta(disk, path, cluster_id, node_id, id)
    }

    /// The id under which the controller quorum knows this directory, its `directory.id`. It differs from
    /// [`LogDirectory::id`] only after [`LogDirectory::change_voter_id`].
    pub fn voter_id(&self) -> Uuid {
        *self.voter_id.lock()
    }

    /// Durably gives this directory of `cluster_id` and `node_id` a new `directory.id`. Its replicas keep their id.
    pub fn change_voter_id(&self, cluster_id: &str, node_id: NodeId, id: Uuid) -> Result<(), StorageError> {
        let cluster_id = cluster_id.to_owned();
        let meta = MetaProperties { cluster_id, node_id, directory_id: Some(id), replicas_id: Some(self.id) };
        self.write_durably(&self.path.join(names::META), &properties::encode(&meta))?;
        *self.voter_id.lock() = id;
        Ok(())
    }
}

/// Reads `meta.properties`. Returns `None` if it does not exist. An unreadable directory is an error.
fn read_meta_if_exists(disk: &Disk, path: &Path) -> Result<Option<MetaProperties>, DirectoryError> {
    match read_meta(disk, path) {
        Err(DirectoryError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read,
    }
}
