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
    /// Creates the list. Fails if two directories have the same `directory.id`, which means that one is a copy.
    pub fn new(directories: Vec<Arc<LogDirectory>>) -> Result<LogDirectories, DirectoryError> {
        for (index, directory) in directories.iter().enumerate() {
            // A directory that cannot be used is represented by an offline placeholder. These all have the same
            // reserved id, and are not copies of each other.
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

    /// Chooses the directory for a new log: an online one that is not cordoned, has enough free space for producers,
    /// and then is the least full and has the fewest logs. `rank` returns whether a directory is cordoned, and how full
    /// it is. Returns `None` if all are offline.
    pub fn choose(&self, rank: &dyn Fn(&LogDirectory) -> (bool, u64)) -> Option<&Arc<LogDirectory>> {
        let online = self.0.iter().filter(|directory| directory.failure().is_none());
        online.min_by_key(|directory| {
            let (is_cordoned, fullness) = rank(directory);
            (is_cordoned, directory.space_level() >= SpaceLevel::Scarce, fullness, directory.log_count())
        })
    }
}
