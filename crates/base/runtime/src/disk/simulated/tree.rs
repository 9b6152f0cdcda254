//! Directories: the visible entries, the durable entries, and the pending changes between them.
//!
//! The changes of one directory become durable in order, as on a journaling file system. There is no order between
//! directories, or between directory entries and file contents.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path};

use super::random::{Loss, SeededRandom};

/// Identifies a file or directory, like an inode number.
pub(super) type Id = usize;

/// The root directory.
pub(super) const ROOT: Id = 0;

#[derive(Debug)]
enum Change {
    Link(String, Id),
    Unlink(String),
    Rename(String, String),
}

#[derive(Debug, Default)]
struct Directory {
    visible: BTreeMap<String, Id>,
    durable: BTreeMap<String, Id>,
    pending: Vec<Change>,
}

/// All directories, by their id.
#[derive(Debug)]
pub(super) struct DirectoryTree {
    directories: BTreeMap<Id, Directory>,
}

impl Default for DirectoryTree {
    fn default() -> DirectoryTree {
        DirectoryTree { directories: BTreeMap::from([(ROOT, Directory::default())]) }
    }
}

fn not_found(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{} does not exist", path.display()))
}

/// The names in a path. The root, `.` and `..` are ignored, so every path starts at `ROOT`.
fn parts(path: &Path) -> impl Iterator<Item = &str> {
    path.components().filter_map(|part| match part {
        Component::Normal(name) => name.to_str(),
        _ => None,
    })
}

impl DirectoryTree {
    /// Resolves a path.
    pub(super) fn find(&self, path: &Path) -> io::Result<Id> {
        parts(path)
            .try_fold(ROOT, |id, name| self.directories.get(&id)?.visible.get(name).copied())
            .ok_or_else(|| not_found(path))
    }

    pub(super) fn is_directory(&self, id: Id) -> bool {
        self.directories.contains_key(&id)
    }

    /// Returns the parent directory of `path`, and the path's last component.
    pub(super) fn parent<'p>(&self, path: &'p Path) -> io::Result<(Id, &'p str)> {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let id = self.find(parent)?;
        if self.is_directory(id) { Ok((id, name)) } else { Err(io::ErrorKind::NotADirectory.into()) }
    }

    pub(super) fn entries(&self, id: Id) -> impl Iterator<Item = (&str, Id)> {
        self.directories
            .get(&id)
            .into_iter()
            .flat_map(|directory| &directory.visible)
            .map(|(name, &id)| (name.as_str(), id))
    }

    /// The ids that any directory entry refers to.
    pub(super) fn linked_ids(&self) -> impl Iterator<Item = Id> {
        self.directories.values().flat_map(|directory| directory.visible.values().copied())
    }

    pub(super) fn make_directory(&mut self, parent: Id, name: &str, id: Id) {
        self.directories.insert(id, Directory::default());
        self.link(parent, name, id);
    }

    pub(super) fn link(&mut self, parent: Id, name: &str, id: Id) {
        self.change(parent, Change::Link(name.to_owned(), id));
    }

    pub(super) fn unlink(&mut self, parent: Id, name: &str) {
        self.change(parent, Change::Unlink(name.to_owned()));
    }

    pub(super) fn rename(&mut self, parent: Id, from: &str, to: &str) {
        self.change(parent, Change::Rename(from.to_owned(), to.to_owned()));
    }

    /// Makes a change visible at once, and queues it until the directory's next fsync.
    fn change(&mut self, parent: Id, change: Change) {
        if let Some(directory) = self.directories.get_mut(&parent) {
            change.apply(&mut directory.visible);
            directory.pending.push(change);
        }
    }

    /// Simulates a directory's fsync: its pending changes become durable.
    pub(super) fn sync(&mut self, id: Id) {
        if let Some(directory) = self.directories.get_mut(&id) {
            for change in directory.pending.drain(..) {
                change.apply(&mut directory.durable);
            }
        }
    }

    /// Simulates a power loss: a prefix of each directory's pending changes survives.
    pub(super) fn lose_power(&mut self, random: &SeededRandom, loss: Loss) {
        for directory in self.directories.values_mut() {
            let count = directory.pending.len();
            let kept = match loss {
                Loss::Nothing => count,
                Loss::Everything => 0,
                Loss::Some => random.below(count as u64 + 1) as usize,
            };
            for change in directory.pending.drain(..).take(kept) {
                change.apply(&mut directory.durable);
            }
            directory.visible.clone_from(&directory.durable);
        }
    }
}

impl Change {
    fn apply(&self, entries: &mut BTreeMap<String, Id>) {
        match self {
            Change::Link(name, id) => {
                entries.insert(name.clone(), *id);
            }
            Change::Unlink(name) => {
                entries.remove(name);
            }
            Change::Rename(from, to) => {
                if let Some(id) = entries.remove(from) {
                    entries.insert(to.clone(), id);
                }
            }
        }
    }
}
