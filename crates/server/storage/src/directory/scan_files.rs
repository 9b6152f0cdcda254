//! The state that the background scan for corrupt segments keeps across restarts, in the format of the offset
//! checkpoint files.

use std::collections::BTreeMap;

use types::{Offset, TopicPartition};

use super::LogDirectory;
use crate::error::StorageError;
use crate::format::offset_checkpoint;

/// A file of the background scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanFile {
    /// The partition and offset at which the scan continues.
    Position,
    /// The first corrupt segment of each partition that is not repaired yet.
    Corrupt,
}

impl ScanFile {
    fn name(self) -> &'static str {
        match self {
            ScanFile::Position => "vltava-scan-checkpoint",
            ScanFile::Corrupt => "vltava-corrupt-checkpoint",
        }
    }
}

impl LogDirectory {
    /// The file's entries. An unreadable file has none, since the scan finds everything again.
    pub fn read_scan_file(&self, file: ScanFile) -> BTreeMap<TopicPartition, Offset> {
        let content = self.disk.read(&self.path.join(file.name())).unwrap_or_default();
        offset_checkpoint::decode(&content).unwrap_or_default()
    }

    /// Replaces the file's entries if they differ.
    pub fn write_scan_file(
        &self,
        file: ScanFile,
        entries: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), StorageError> {
        if self.read_scan_file(file) == *entries {
            return Ok(());
        }
        // This fails if the log directory is offline.
        self.health.check()?;
        let content = offset_checkpoint::encode(entries.iter().map(|(partition, offset)| (partition, *offset)));
        let path = self.path.join(file.name());
        // `failed` converts the error, and takes the directory offline unless the disk is merely full.
        self.disk.write_durably(&path, &content).map_err(|error| self.failed("write", &path, error))
    }
}
