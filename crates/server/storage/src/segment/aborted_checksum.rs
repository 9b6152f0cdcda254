//! `<base offset>.txncrc.deleted`: the length and the CRC of the flushed part of a segment's `.txnindex`. That file has
//! no checksum, and a segment without aborted transactions does not have it, so its loss cannot be detected otherwise.
//!
//! The checksum needs no fsync: an unreadable one is ignored, and an outdated one only causes a rebuild. Apache Kafka and
//! earlier versions do not maintain it, and the suffix makes them remove it.

use std::sync::Arc;

use super::Segment;
use crate::error::StorageError;
use crate::format::txn_index::{self, AbortedTransaction};
use crate::names;

/// The content of the checksum file for these bytes of `.txnindex`: their length and their CRC-32C.
fn line(content: &[u8]) -> String {
    format!("{} {:08x}\n", content.len(), crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, content))
}

impl Segment {
    /// Returns true if `.txnindex` starts with the bytes that the checksum describes, or if no checksum is readable.
    pub(crate) fn aborted_match_checksum(&self) -> Result<bool, StorageError> {
        let stored = self.dir.read_if_exists(&self.name(names::TXN_CHECKSUM))?.unwrap_or_default();
        let stored = String::from_utf8_lossy(&stored);
        let length = stored.strip_suffix('\n').and_then(|line| line.split_once(' ')?.0.parse::<usize>().ok());
        let Some(length) = length else { return Ok(true) };
        let content = self.read_index_file(names::TXN_INDEX)?.unwrap_or_default();
        Ok(content.get(..length).is_some_and(|flushed| line(flushed) == stored))
    }

    /// Fsyncs the aborted transactions, which are known to be correct, and stores their checksum.
    pub(crate) fn record_aborted_checksum(&self) -> Result<(), StorageError> {
        let aborted = self.aborted()?;
        let name = self.name(names::TXN_CHECKSUM);
        if aborted.is_empty() {
            return self.dir.remove(&name);
        }
        if self.dir.read_if_exists(&name)? == Some(line(&txn_index::encode(&aborted)).into_bytes()) {
            return Ok(());
        }
        self.dir.sync_file(&self.name(names::TXN_INDEX))?;
        self.write_aborted_checksum(&aborted)
    }

    /// The entries that the next fsync covers. Empty if they were read from a file that may be corrupt, so that the
    /// stored checksum still reveals the corruption.
    pub(super) fn unsynced_aborted(&self) -> Result<Arc<Vec<AbortedTransaction>>, StorageError> {
        let (aborted, is_valid) = self.readable_aborted()?;
        Ok(if is_valid && !aborted.is_empty() && self.aborted_match_checksum()? { aborted } else { Arc::default() })
    }

    /// Stores the checksum of these flushed entries of `.txnindex`, unless that file has been modified other than by
    /// appending.
    pub(super) fn write_aborted_checksum(&self, flushed: &[AbortedTransaction]) -> Result<(), StorageError> {
        // The segment still exists, its file has all entries, and those start with the flushed ones. `parts` is the
        // segment's mutable state. Its `aborted` is `None` unless the entries are loaded, and `aborted_unwritten` means
        // that a full disk has kept some out of the file.
        let is_current = || {
            let parts = self.parts.read();
            !parts.deleted
                && !parts.aborted_unwritten
                && parts.aborted.as_ref().is_none_or(|aborted| aborted.starts_with(flushed))
        };
        if flushed.is_empty() || !is_current() {
            return Ok(());
        }
        // `write` replaces the file through a temporary one, whose name all writers share, so they must take turns.
        let _writing = self.index_files.lock();
        let name = self.name(names::TXN_CHECKSUM);
        let durably = false;
        match self.dir.write(&name, line(&txn_index::encode(flushed)).as_bytes(), durably) {
            // A full disk is no failure, because a missing or outdated checksum does no harm.
            Err(error) if error.is_full() => Ok(()),
            // The write does not block appends or truncations, so the index may have been truncated meanwhile.
            Ok(()) if !is_current() => self.dir.remove(&name),
            written => written,
        }
    }
}
