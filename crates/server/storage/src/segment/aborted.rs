//! The aborted transactions that end in a segment. They are stored in `.txnindex`, and cached on first use.

use std::io::IoSlice;
use std::sync::Arc;

use runtime::Open;

use super::Segment;
use crate::error::StorageError;
use crate::format::txn_index::{self, AbortedTransaction};
use crate::names;

impl Segment {
    /// The aborted transactions that end in this segment.
    pub(crate) fn aborted(&self) -> Result<Arc<Vec<AbortedTransaction>>, StorageError> {
        if let Some(aborted) = &self.parts.read().aborted {
            return Ok(aborted.clone());
        }
        let mut parts = self.parts.write();
        // A deleted segment's files have the suffix `.deleted`. The lock keeps the name valid during the read.
        let name = parts.name(self.base_offset, names::TXN_INDEX);
        let content = self.dir.read_if_exists(&name)?.unwrap_or_default();
        let aborted: Arc<Vec<_>> = txn_index::decode(&content, self.base_offset)
            .map_err(|reason| StorageError::Corrupt { path: self.dir.file(&name), position: 0, reason })?
            .into();
        parts.aborted = Some(aborted.clone());
        Ok(aborted)
    }

    /// Returns the aborted transactions that can be decoded, and whether the whole file was valid.
    pub(crate) fn readable_aborted(&self) -> Result<(Arc<Vec<AbortedTransaction>>, bool), StorageError> {
        match self.aborted() {
            Ok(aborted) => Ok((aborted, true)),
            Err(StorageError::Corrupt { .. }) => {
                let content = self.dir.read_if_exists(&self.name(names::TXN_INDEX))?.unwrap_or_default();
                Ok((txn_index::decode_valid_prefix(&content, self.base_offset).0.into(), false))
            }
            Err(error) => Err(error),
        }
    }

    /// Replaces the aborted transactions, in memory and in the file. The new file is fsynced before it replaces the old
    /// one, whose entries may already be covered by a checkpoint.
    pub(crate) fn set_aborted(&self, aborted: Vec<AbortedTransaction>) -> Result<(), StorageError> {
        let name = self.name(names::TXN_INDEX);
        if aborted.is_empty() {
            self.dir.remove(&name)?;
        } else {
            // `true` makes the atomic replacement durable.
            self.dir.write(&name, &txn_index::encode(&aborted), true)?;
        }
        // The stored checksum describes the old file.
        self.dir.remove(&self.name(names::TXN_CHECKSUM))?;
        let mut parts = self.parts.write();
        parts.aborted = Some(aborted.into());
        parts.aborted_unsynced = true;
        parts.aborted_unwritten = false;
        Ok(())
    }

    /// Adds an aborted transaction, in memory and in the file. A full disk is not an error: recovery finds the
    /// transaction in the batches, and no checkpoint is taken until the file has it.
    pub(crate) fn add_aborted(&self, transaction: AbortedTransaction) -> Result<(), StorageError> {
        let known = self.aborted()?;
        // Once an entry is missing from the file, later ones cannot be appended. `write_missing_aborted` writes them
        // all.
        let unwritten = self.parts.read().aborted_unwritten || self.append_aborted(known.len(), transaction)?;

        let mut parts = self.parts.write();
        // With the old reference gone, the list is copied only while a reader holds it.
        parts.aborted = None;
        Arc::make_mut(parts.aborted.insert(known)).push(transaction);
        parts.aborted_unsynced = true;
        parts.aborted_unwritten = unwritten;
        Ok(())
    }

    /// Appends an entry to the file. `known` is the number of entries that the file already has. Returns true if the
    /// disk was full.
    fn append_aborted(&self, known: usize, transaction: AbortedTransaction) -> Result<bool, StorageError> {
        let name = self.name(names::TXN_INDEX);
        let mut entry = Vec::with_capacity(txn_index::ENTRY_LENGTH);
        transaction.encode(&mut entry);
        let position = (known * txn_index::ENTRY_LENGTH) as u64;
        // `Create` costs an fsync of the directory, so only the first entry uses it.
        let mode = if known == 0 { Open::Create } else { Open::ReadWrite };
        let written = self.dir.open(&name, mode).and_then(|file| {
            let write = || file.write_all_at(&[IoSlice::new(&entry)], position);
            // On a full disk, this deletes the log directory's reserve file, which only holds space for such writes,
            // and tries again.
            self.dir.with_reserve_retry(write).map_err(|error| self.dir.failed("write", &self.dir.file(&name), error))
        });
        match written {
            Err(error) if error.is_full() => Ok(true),
            written => written.map(|()| false),
        }
    }

    /// Writes the aborted transactions that could not be appended because the disk was full.
    pub(super) fn write_missing_aborted(&self) -> Result<(), StorageError> {
        // Hold the lock: concurrent additions must not be lost, and a replaced segment's file name now belongs to
        // another segment.
        let mut parts = self.parts.write();
        if !parts.aborted_unwritten || parts.deleted {
            return Ok(());
        }
        let Some(aborted) = &parts.aborted else { return Ok(()) };
        // `true` makes the atomic replacement durable.
        self.dir.write(&self.name(names::TXN_INDEX), &txn_index::encode(aborted), true)?;
        parts.aborted_unwritten = false;
        Ok(())
    }
}
