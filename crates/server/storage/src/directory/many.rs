//! The log directories of a node (`log.dirs`).

use std::sync::Arc;

use types::Uuid;

use super::LogDirectory;
use crate::error::DirectoryError;
use crate::segment::SpaceLevel;

/// All log directories of a node, online and offline.
#[derive(Clone, Debug)]
pub struct LogDirectories(Vec<Arc<LogDirectory>>);

impl LogDirectories {
    /// Creates the list. Fails if two directories have the same id.
    pub fn new(directories: Vec<Arc<LogDirectory>>) -> Result<LogDirectories, DirectoryError> {
        for (index, directory) in directories.iter().enumerate() {
            let is_copy = |other: &&Arc<LogDirectory>| other.id() == directory.id() && !directory.id().is_reserved();
            if let Some(other) = directories[..index].iter().find(is_copy) {
                return Err(DirectoryError::SameId(other.path().to_owned(), directory.path().to_owned()));
            }
        }
        Ok(LogDirectories(directories))
    }

    /// All directories, in the order of `log.dirs`.
    pub fn all(&self) -> &[Arc<LogDirectory>] {
        &self.0
    }

    /// The directory with this id. A reserved id matches no directory.
    pub fn by_id(&self, id: Uuid) -> Option<&Arc<LogDirectory>> {
        self.0.iter().find(|directory| directory.id() == id && !id.is_reserved())
    }

    /// Chooses the directory for a new log: the first online one with the fewest logs, preferring those with enough
    /// free space for producers. Returns `None` if all are offline.
    pub fn choose(&self) -> Option<&Arc<LogDirectory>> {
        let online = self.0.iter().filter(|directory| directory.failure().is_none());
        online.min_by_key(|directory| (directory.space_level() >= SpaceLevel::Scarce, directory.log_count()))
    }
}
