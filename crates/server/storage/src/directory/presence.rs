//! Detects that a log directory was deleted or replaced while the node is running.
//!
//! Writes and fsyncs of open files succeed after their deletion, and an idle node opens no file. So the node checks for
//! the directory's `meta.properties`, which it needs to restart.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{LogDirectory, read_meta};
use crate::error::DirectoryError;
use crate::names;

impl LogDirectory {
    /// Takes the directory offline if it is no longer the one that was opened, and returns the reason. Returns `None`
    /// if it is unchanged or already offline. Call it every second.
    pub fn check_presence(&self) -> Option<Arc<str>> {
        // A file's identity is its creation time, or else its inode number. If it is the same as at the last read, the
        // file has not been replaced, and need not be read.
        let identity = self.disk.file_identity(&self.path.join(names::META)).ok();
        if identity == Some(self.meta_identity.load(Ordering::Relaxed)) || self.failure().is_some() {
            return None;
        }

        let change = match read_meta(&self.disk, &self.path) {
            // An editor or a restore has replaced only the file. One that an older version has formatted has no id.
            Ok(Some(meta)) if meta.replicas_id.or(meta.directory_id).is_none_or(|id| id == self.id) => {
                self.meta_identity.store(identity.unwrap_or_default(), Ordering::Relaxed);
                return None;
            }
            Ok(Some(_)) => "has been replaced by another one",
            Ok(None) => "has been emptied, or has lost its meta.properties",
            Err(DirectoryError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                "has been deleted, moved or unmounted"
            }
            // Any other error suggests a failing disk, which the I/O of the logs detects.
            Err(_) => return None,
        };
        self.fail(&format_args!("log directory {} {change} while the node was running", self.path.display()));
        self.failure()
    }

    /// Returns true if names that differ only in case are the same file here, as on macOS.
    pub fn ignores_case(&self) -> bool {
        self.disk.exists(&self.path.join(names::META.to_ascii_uppercase()))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use runtime::{Clock, Disk};

    use super::*;

    /// Applies a change to the directory of a running node, and returns the failure that the node detects.
    fn failure_after(change: impl FnOnce(&Disk, &Path)) -> Option<Arc<str>> {
        let root = tempfile::tempdir().expect("a directory");
        let disk = Disk::os();
        let path = root.path().join("data");
        LogDirectory::format(&disk, &path, "c", 1).expect("it is formatted");
        let directory = LogDirectory::open(&disk, &path, "c", 1, Clock::manual(0)).expect("it opens");
        assert_eq!(directory.check_presence(), None);

        change(&disk, &path);
        let found = directory.check_presence();
        assert_eq!(found, directory.failure());
        found
    }

    #[test]
    fn deleted_emptied_or_replaced_directory_goes_offline() {
        let deleted = failure_after(|disk, path| disk.remove_dir_all(path).unwrap());
        assert!(deleted.unwrap().contains("has been deleted"));

        let emptied = failure_after(|disk, path| {
            disk.remove_dir_all(path).unwrap();
            disk.create_dir_all(&path.join("new-0")).unwrap();
        });
        assert!(emptied.unwrap().contains("has been emptied"));

        let replaced = failure_after(|disk, path| {
            disk.rename(path, &path.with_extension("old")).unwrap();
            LogDirectory::format(disk, path, "c", 1).unwrap();
        });
        assert!(replaced.unwrap().contains("has been replaced"));
    }

    #[test]
    fn rewritten_meta_properties_keeps_the_directory_online() {
        let found = failure_after(|disk, path| {
            let file = path.join(names::META);
            disk.write_durably(&file, &disk.read(&file).unwrap()).unwrap();
        });
        assert_eq!(found, None);
    }
}
