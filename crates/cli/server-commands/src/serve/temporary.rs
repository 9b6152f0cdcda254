//! The directory of `vltava serve --temporary`.
//!
//! ```text
//! $TMPDIR/vltava-temporary-<random>/owner    locked while the node runs
//! $TMPDIR/vltava-temporary-<random>/data/
//! ```
//!
//! A node that is killed cannot delete its directory, so the next temporary node does.
#![expect(clippy::disallowed_methods, reason = "runtime::Disk knows neither owners nor permissions")]

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use runtime::{Disk, Lock};
use terminal::exit::Failure;

const PREFIX: &str = "vltava-temporary-";
const OWNER: &str = "owner";
const DATA: &str = "data";

/// A directory that is deleted when this is dropped.
pub(super) struct TemporaryDirectory {
    path: PathBuf,
    _lock: Option<Lock>,
}

impl TemporaryDirectory {
    pub(super) fn create() -> Result<TemporaryDirectory, Failure> {
        let parent = std::env::temp_dir();
        TemporaryDirectory::create_in(&parent).map_err(|error| {
            Failure::new(format!("cannot create a directory in {}: {error}; set TMPDIR to another", parent.display()))
        })
    }

    /// Creates and locks a private directory with a random name, after deleting those that killed nodes have left.
    fn create_in(parent: &Path) -> io::Result<TemporaryDirectory> {
        let parent = std::path::absolute(parent)?;
        if parent.to_str().is_none_or(|path| path.contains(',')) {
            return Err(io::Error::other("log.dirs needs UTF-8 without commas"));
        }
        remove_abandoned(&parent);

        let path = parent.join(format!("{PREFIX}{:016x}", u64::from_le_bytes(runtime::random_bytes())));
        DirBuilder::new().mode(0o700).create(&path)?;
        // The value exists before the next steps, so that its `Drop` deletes the directory if one of them fails.
        let mut directory = TemporaryDirectory { path, _lock: None };
        directory._lock = Disk::os().lock(&directory.path.join(OWNER))?;
        // `remove_abandoned` tests the lock only of a directory that has `data`, so that is created after the lock is
        // held.
        Disk::os().create_dir_all(&directory.data())?;
        Ok(directory)
    }

    /// The node's log directory.
    pub(super) fn data(&self) -> PathBuf {
        self.path.join(DATA)
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        match Disk::os().remove_dir_all(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                terminal::warn(&format!("cannot delete {}: {error}", self.path.display()));
            }
            _ => {}
        }
    }
}

/// Deletes this user's directories whose nodes have ended.
fn remove_abandoned(parent: &Path) {
    let disk = Disk::os();
    let user = rustix::process::geteuid().as_raw();
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        // The metadata is that of a link itself, so no link is followed.
        let is_candidate = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == user);
        let path = entry.path();
        // A starting node creates `data` only after it has taken its lock. Without `data`, a free lock proves nothing.
        let has_files = || [OWNER, DATA].iter().all(|name| disk.exists(&path.join(name)));
        // A running node holds its lock, and `lock` then returns `None`. Getting it proves that the node has ended.
        if is_candidate
            && has_files()
            && let Ok(Some(_lock)) = disk.lock(&path.join(OWNER))
        {
            // If the deletion fails, the next temporary node tries again.
            let _ = disk.remove_dir_all(&path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_of_ended_nodes_are_deleted() {
        let root = tempfile::tempdir().unwrap();
        let running = TemporaryDirectory::create_in(root.path()).unwrap();
        let [killed, unrelated] = ["vltava-temporary-1", "other"].map(|name| root.path().join(name));
        for path in [&killed, &unrelated] {
            std::fs::create_dir_all(path.join(DATA)).unwrap();
            std::fs::write(path.join(OWNER), "").unwrap();
        }
        let link = root.path().join("vltava-temporary-link");
        std::os::unix::fs::symlink(&unrelated, &link).unwrap();

        let data = TemporaryDirectory::create_in(root.path()).unwrap().data();
        assert!(!data.exists() && !killed.exists());
        assert!(running.data().exists() && link.join(DATA).exists());
    }
}
