//! Whose a directory is, seen from outside: before a node knows its cluster, and when it is formatted.

use std::io;
use std::path::Path;

use runtime::{Disk, Entry};
use types::{NodeId, Uuid};

use super::{LogDirectory, MetaProperties, read_meta, write_meta};
use crate::error::DirectoryError;
use crate::names::{self, DirectoryName};

impl LogDirectory {
    /// The cluster that a directory belongs to; `None` where it is missing or not formatted.
    pub fn identity(disk: &Disk, path: &Path) -> Result<Option<String>, DirectoryError> {
        Ok(read_if_there(disk, path)?.map(|meta| meta.cluster_id))
    }

    /// The cluster that a directory belongs to, after a look at what would keep this node from using it: another node's name on it,
    /// or another process in it. `None` where it is missing or not formatted. Nothing is changed.
    pub fn inspect(disk: &Disk, path: &Path, node_id: NodeId) -> Result<Option<String>, DirectoryError> {
        let Some(meta) = read_if_there(disk, path)? else { return Ok(None) };
        meta.check_owner(path, &meta.cluster_id, node_id)?;
        let lock = path.join(names::LOCK);
        if disk.exists(&lock) && disk.lock(&lock).map_err(|error| DirectoryError::io("lock", path, error))?.is_none() {
            return Err(DirectoryError::Locked(path.to_owned()));
        }
        Ok(Some(meta.cluster_id))
    }

    /// Are there partitions in it, other than the one whose directory is `known`? Looks at the whole directory.
    pub fn has_partitions_besides(disk: &Disk, path: &Path, known: &Path) -> bool {
        let is_partition =
            |entry: &Entry| entry.is_dir && matches!(names::parse_directory(&entry.name), DirectoryName::Partition(_));
        let is_another = |entry: &Entry| is_partition(entry) && path.join(&entry.name) != known;
        disk.list(path).is_ok_and(|entries| entries.iter().any(is_another))
    }

    /// Is a formatted directory this cluster's and this node's? An error says whose it is.
    pub fn check_owner(disk: &Disk, path: &Path, cluster_id: &str, node_id: NodeId) -> Result<(), DirectoryError> {
        let meta = read_meta(disk, path)?.ok_or_else(|| DirectoryError::Unformatted(path.to_owned()))?;
        meta.check_owner(path, cluster_id, node_id)
    }

    /// The same as `format`, with a directory id that was chosen before.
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
}

/// The content of meta.properties; `None` where there is none. A directory that cannot be looked into is not taken for one that is missing.
fn read_if_there(disk: &Disk, path: &Path) -> Result<Option<MetaProperties>, DirectoryError> {
    match read_meta(disk, path) {
        Err(DirectoryError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read,
    }
}
