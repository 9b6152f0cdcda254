//! Cordoned log directories (`cordoned.log.dirs`, KIP-1066), and the choice of a directory for a new log.

use std::path::Path;
use std::sync::Arc;

use storage::LogDirectory;
use types::Uuid;

use super::Directories;

/// The entry that cordons all directories.
const ALL: &str = "*";
/// Directories whose use differs by less than one of this many parts count as equally full.
const FULLNESS_STEPS: u64 = 20;

impl Directories {
    /// The first of these entries that names no log directory of this node.
    pub fn unknown_path<'e>(&self, entries: impl IntoIterator<Item = &'e str>) -> Option<&'e str> {
        let is_known = |entry: &str| self.iter().any(|directory| is_named(directory.path(), entry));
        entries.into_iter().map(str::trim).find(|entry| !entry.is_empty() && !is_known(entry))
    }

    /// Applies `cordoned.log.dirs`.
    pub fn set_cordoned(&self, entries: &[String]) {
        if let Some(path) = self.unknown_path(entries.iter().map(String::as_str)) {
            tracing::warn!(path, "cordoned.log.dirs names a directory that is not in log.dirs");
        }
        let named = self.iter().filter(|directory| entries.iter().any(|entry| is_named(directory.path(), entry)));
        // A directory that failed before its id could be read has a reserved one.
        let ids: Vec<Uuid> = named.map(|directory| directory.id()).filter(|id| !id.is_reserved()).collect();
        *self.cordoned.lock() = Some(ids);
    }

    /// The ids of the directories that take no new replicas; `None` until the configuration is known.
    pub fn cordoned(&self) -> Option<Vec<Uuid>> {
        self.cordoned.lock().clone()
    }

    /// Whether the directory with this id takes no new replicas.
    pub fn is_cordoned(&self, id: Uuid) -> bool {
        self.cordoned.lock().as_ref().is_some_and(|ids| ids.contains(&id))
    }

    /// The online directory for a new log; `None` if all are offline. A cordoned one is the last choice, because a
    /// replica that the controller has assigned must exist somewhere. A new partition goes to the directory with the
    /// fewest logs. A replica that a reassignment adds (`is_copy`) goes to the emptiest disk.
    pub(super) fn choose(&self, is_copy: bool) -> Option<&Arc<LogDirectory>> {
        // The used part of the disk, in `FULLNESS_STEPS`. Where it does not count it is 0 for all, so that the number
        // of logs decides.
        let fullness = |directory: &LogDirectory| {
            let space = (is_copy && self.all.all().len() > 1).then(|| directory.free_space().ok()).flatten();
            space.map_or(0, |space| space.total.saturating_sub(space.available) / (space.total / FULLNESS_STEPS).max(1))
        };
        // This avoids cordoned directories first, then those that are short of space, and then takes the lowest
        // fullness and the fewest logs.
        self.all.choose(&|directory| (self.is_cordoned(directory.id()), fullness(directory)))
    }
}

fn is_named(directory: &Path, entry: &str) -> bool {
    entry == ALL || Path::new(entry) == directory
}
