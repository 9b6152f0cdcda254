//! The offsets file of a standalone worker. Each change replaces the file atomically.
//!
//! The module `java` reads and writes Apache's format for it, a serialized Java `HashMap`. A `Table` has the offsets in
//! memory, by connector and source partition.

#![allow(clippy::disallowed_methods, reason = "a worker runs on the real file system only")]

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use connect_api::{Error, Result};
use parking_lot::Mutex;

use super::format::Table;
use super::java;
use crate::stores::log::Entry;

pub(super) struct OffsetFile {
    path: PathBuf,
    /// Held by the thread that replaces the file.
    writing: Mutex<()>,
}

impl OffsetFile {
    /// Reads the file into a table. An empty file has no offsets. A missing one is created, so that a wrong path fails
    /// at the start.
    pub async fn open(path: PathBuf) -> Result<(OffsetFile, Table)> {
        blocking(move || {
            let file = OffsetFile { path, writing: Mutex::default() };
            let mut table = Table::default();
            let problem = |cause: &dyn std::fmt::Display| {
                let path = file.path.display();
                Error::fatal(format!(
                    "cannot use the offsets file {path}: {cause}; check `offset.storage.file.filename`"
                ))
            };
            match std::fs::read(&file.path) {
                Ok(bytes) if bytes.is_empty() => {}
                Ok(bytes) => {
                    table.apply_all(&java::read(&bytes).ok_or_else(|| problem(&"it is corrupt or no offsets file"))?);
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    file.replace(&table).map_err(|error| problem(&error))?;
                }
                Err(error) => return Err(problem(&error)),
            }
            Ok((file, table))
        })
        .await
    }

    /// Writes a copy of the table with these entries. The table itself changes only if the write succeeds.
    pub async fn store(self: &Arc<Self>, table: Arc<Mutex<Table>>, entries: Vec<Entry>) -> Result<()> {
        let file = self.clone();
        blocking(move || {
            let _writing = file.writing.lock();
            let mut changed = table.lock().clone();
            changed.apply_all(&entries);
            let failed = |error| Error::retriable(format!("cannot write {}: {error}", file.path.display()));
            file.replace(&changed).map_err(failed)?;
            *table.lock() = changed;
            Ok(())
        })
        .await
    }

    /// Writes a temporary file and renames it, so that a crash leaves either the old or the new offsets.
    fn replace(&self, table: &Table) -> io::Result<()> {
        let path = std::path::absolute(&self.path)?;
        let directory = path.parent().unwrap_or(&path);
        std::fs::create_dir_all(directory)?;
        let mut temporary = path.clone().into_os_string();
        temporary.push(".tmp");
        // The file is often in /tmp, so a link that another user has left there must not be followed.
        let _ = std::fs::remove_file(&temporary);
        let mut file = File::create_new(&temporary)?;
        file.write_all(&java::write(&table.records()))?;
        file.sync_data()?;
        std::fs::rename(&temporary, &path)?;
        // The fsync of the directory makes the rename durable.
        File::open(directory)?.sync_all()
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::failed)?
}
