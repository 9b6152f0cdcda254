//! `cleaner-offset-checkpoint`: how far each log of a directory is compacted.
//!
//! The file has a line for each log and is replaced as a whole. So the offsets are kept in memory, and several
//! compactions can share one write. The file is never ahead of the in-memory offsets, so a crash only causes some
//! compaction to be repeated.

use std::collections::BTreeMap;

use types::{Offset, TopicPartition};

use super::LogDirectory;
use crate::error::StorageError;
use crate::format::offset_checkpoint::{self, Offsets};
use crate::log::Log;
use crate::names;

/// Deferring writes limits the average cost per compaction to this many written lines.
const LINES_PER_COMPACTION: usize = 32;

#[derive(Debug)]
pub(super) struct CleanedOffsets {
    offsets: Offsets,
    /// The number of compactions since the file was last written.
    unwritten: usize,
}

impl LogDirectory {
    /// Returns the offset up to which each partition is compacted.
    pub fn cleaned_to(&self) -> Result<BTreeMap<TopicPartition, Offset>, StorageError> {
        self.with_cleaned(|cleaned| Ok(cleaned.offsets.clone()))
    }

    /// Returns the offset up to which this partition is compacted.
    pub fn cleaned_offset(&self, partition: &TopicPartition) -> Result<Option<Offset>, StorageError> {
        self.with_cleaned(|cleaned| Ok(cleaned.offsets.get(partition).copied()))
    }

    /// Durably stores how far a log is compacted. A log that was moved or deleted meanwhile gets no entry, because a
    /// new log of the same name would inherit it.
    pub fn set_cleaned_to(&self, log: &Log, offset: Offset) -> Result<(), StorageError> {
        self.edit_cleaned(|offsets| self.has(log) && offsets.insert(log.partition().clone(), offset) != Some(offset))
    }

    /// Raises the offset up to which a log is compacted. The write may be deferred until
    /// [`LogDirectory::write_cleaned_offsets`], which runs at the cleaner's next scan and at a clean shutdown.
    pub fn raise_cleaned_to(&self, log: &Log, offset: Offset) -> Result<(), StorageError> {
        self.with_cleaned(|cleaned| {
            // `has` is false for a log that was deleted or moved to another directory. A new log of the same name would
            // inherit its entry.
            if !self.has(log) || cleaned.offsets.get(log.partition()).is_some_and(|known| *known >= offset) {
                return Ok(());
            }

            cleaned.offsets.insert(log.partition().clone(), offset);
            cleaned.unwritten += 1;
            // A write costs one line for each log, so it waits until enough compactions share it.
            if cleaned.unwritten * LINES_PER_COMPACTION >= cleaned.offsets.len() {
                self.write_cleaned(&cleaned.offsets)?;
                cleaned.unwritten = 0;
            }
            Ok(())
        })
    }

    /// Writes the file if it is out of date.
    pub fn write_cleaned_offsets(&self) -> Result<(), StorageError> {
        if let Some(cleaned) = self.cleaned.lock().as_mut().filter(|cleaned| cleaned.unwritten > 0) {
            self.write_cleaned(&cleaned.offsets)?;
            cleaned.unwritten = 0;
        }
        Ok(())
    }

    /// Changes offsets, and writes them if `change` returns true. After an error, nothing has changed.
    pub(super) fn edit_cleaned(&self, change: impl FnOnce(&mut Offsets) -> bool) -> Result<(), StorageError> {
        // This fails if the directory is offline.
        self.health.check()?;
        self.with_cleaned(|cleaned| {
            let mut offsets = cleaned.offsets.clone();
            if change(&mut offsets) {
                self.write_cleaned(&offsets)?;
                *cleaned = CleanedOffsets { offsets, unwritten: 0 };
            }
            Ok(())
        })
    }

    /// Runs `action` on the in-memory offsets, which the first call reads from the file.
    fn with_cleaned<T>(
        &self,
        action: impl FnOnce(&mut CleanedOffsets) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        match &mut *self.cleaned.lock() {
            Some(cleaned) => action(cleaned),
            unloaded => {
                let offsets = self.read_offsets(names::CLEANED_TO)?;
                action(unloaded.insert(CleanedOffsets { offsets, unwritten: 0 }))
            }
        }
    }

    fn write_cleaned(&self, offsets: &Offsets) -> Result<(), StorageError> {
        self.health.check()?;
        let lines = offsets.iter().map(|(partition, &offset)| (partition, offset));
        self.write_durably(&self.path.join(names::CLEANED_TO), &offset_checkpoint::encode(lines))
    }
}
