//! The deleted files that unread responses keep open (`connection/files.rs`), and the closing of their connections.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use runtime::File;

use super::{EvictionCause, OpenConnections, Registration};

impl OpenConnections {
    /// The size of the deleted files of this log directory that unread responses keep open. It may wait for the disk.
    pub fn deleted_bytes(&self, directory: &Path) -> u64 {
        // The map is keyed by the inode number, so a file that several responses keep open counts once.
        let files = self.deleted_files(directory).into_iter().map(|(_, file)| file);
        files.collect::<BTreeMap<_, _>>().values().sum()
    }

    /// Closes the connections that keep such files open, so that the file system can free their space, and returns the
    /// number of connections. It may wait for the disk.
    pub fn close_readers_of_deleted_files(&self, directory: &Path) -> usize {
        let mut closed = 0;
        // Cancelling `abort` makes a connection's task close it. A connection appears once for each of its files, and
        // is counted only the first time.
        for (id, _) in self.deleted_files(directory) {
            let entry = self.0.entries.lock().get(&id).cloned();
            if let Some(entry) = entry.filter(|entry| !entry.abort.is_cancelled()) {
                // The cause only determines the logged reason. The connection stays in `entries` until its task has
                // closed it.
                entry.eviction_cause.get_or_init(|| EvictionCause::DiskSpace);
                entry.abort.cancel();
                closed += 1;
            }
        }
        closed
    }

    /// The deleted files of this log directory that unread responses keep open. Each element has the id of the
    /// connection, with the inode number and the length of the file.
    fn deleted_files(&self, directory: &Path) -> Vec<(u64, (u64, u64))> {
        // The system calls run without the lock, which the workers take.
        let unsent = self.0.unsent_files.lock().clone();
        let mut deleted = Vec::new();
        for (id, files) in unsent {
            deleted.extend(files.iter().filter_map(|file| file.deleted_in(directory)).map(|file| (id, file)));
        }
        deleted
    }
}

impl Registration {
    /// Replaces the files that the connection's unread responses keep open.
    pub(crate) fn set_unsent_files(&self, files: Vec<File>) {
        let mut all = self.all.0.unsent_files.lock();
        let former = if files.is_empty() { all.remove(&self.id) } else { all.insert(self.id, Arc::from(files)) };
        // Closing a deleted file can take long, so the lock is released first.
        drop(all);
        drop(former);
    }
}
