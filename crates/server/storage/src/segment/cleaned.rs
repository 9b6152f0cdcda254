//! A segment that the log cleaner writes. Its files end in `.cleaned` until it replaces the original segments.

use std::io::IoSlice;
use std::sync::Arc;

use batch::Header;
use runtime::{File, Open};
use types::Offset;

use super::{MemoryIndex, PartitionDirectory};
use crate::error::StorageError;
use crate::format::index;
use crate::format::txn_index::{self, AbortedTransaction};
use crate::names;

/// The files, in rename order. The `.log` file comes first: until it is renamed, the next start treats index files with
/// final names as those of the replaced segments, and removes them.
const FILES: [&str; 4] = [names::LOG, names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX];

/// A segment that is being written.
pub(crate) struct CleanedSegment {
    dir: Arc<PartitionDirectory>,
    base_offset: Offset,
    file: File,
    /// Bytes in the file and in the buffer.
    size: u64,
    buffer: Vec<u8>,
    index: MemoryIndex,
    /// `index.interval.bytes`: the bytes of batches between two index entries.
    interval: u32,
    /// The suffix of its file names.
    suffix: &'static str,
}

/// A segment that is complete and on the disk.
pub(crate) struct FinishedSegment {
    pub(crate) base_offset: Offset,
    pub(crate) size: u64,
}

impl CleanedSegment {
    pub(crate) fn create(
        dir: &Arc<PartitionDirectory>,
        base_offset: Offset,
        interval: u32,
    ) -> Result<CleanedSegment, StorageError> {
        CleanedSegment::create_as(dir, base_offset, interval, names::CLEANED)
    }

    /// Like [`CleanedSegment::create`], with another file name suffix.
    pub(crate) fn create_as(
        dir: &Arc<PartitionDirectory>,
        base_offset: Offset,
        interval: u32,
        suffix: &'static str,
    ) -> Result<CleanedSegment, StorageError> {
        // An earlier attempt may have left files.
        CleanedSegment::remove_as(dir, base_offset, suffix)?;
        let file = dir.open(&name(base_offset, names::LOG, suffix), Open::Create)?;
        Ok(CleanedSegment {
            dir: dir.clone(),
            base_offset,
            file,
            size: 0,
            buffer: Vec::new(),
            index: MemoryIndex::default(),
            interval,
            suffix,
        })
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Adds a batch. Writes the buffer once it has `flush_bytes` bytes.
    pub(crate) fn add(&mut self, batch: &[u8], flush_bytes: usize) -> Result<(), StorageError> {
        if let Ok(header) = Header::parse_stored(batch) {
            self.index.add(self.base_offset, self.size, &header, self.interval);
        }
        // A large batch is written directly from the reader's buffer.
        if batch.len() >= flush_bytes {
            self.flush()?;
            self.write_at(batch, self.size)?;
        } else {
            self.buffer.extend_from_slice(batch);
        }
        self.size += batch.len() as u64;
        if self.buffer.len() >= flush_bytes {
            self.flush()?;
        }
        Ok(())
    }

    /// Writes the buffer to the file, without an fsync, and keeps its capacity.
    fn flush(&mut self) -> Result<(), StorageError> {
        let buffer = std::mem::take(&mut self.buffer);
        let position = self.size - buffer.len() as u64;
        self.write_at(&buffer, position)?;
        self.buffer = buffer;
        self.buffer.clear();
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> Result<(), StorageError> {
        let path = || self.dir.file(&name(self.base_offset, names::LOG, self.suffix));
        let written = self.file.write_all_at(&[IoSlice::new(bytes)], position);
        written.map_err(|error| self.dir.failed("write", &path(), error))
    }

    /// Writes the remaining batches and the index files, and fsyncs all files. `aborted` has the entries of the
    /// transaction index. The files keep their suffix.
    pub(crate) fn finish(mut self, aborted: Vec<AbortedTransaction>) -> Result<FinishedSegment, StorageError> {
        self.flush()?;
        // The time index must end with the segment's largest timestamp.
        self.index.add_largest();
        let indexes = [
            (names::OFFSET_INDEX, index::encode(&self.index.offsets)),
            (names::TIME_INDEX, index::encode(&self.index.times)),
            (names::TXN_INDEX, txn_index::encode(&aborted)),
        ];
        for (kind, content) in indexes {
            // A segment without aborted transactions has no `.txnindex`.
            if kind == names::TXN_INDEX && content.is_empty() {
                continue;
            }
            let name = name(self.base_offset, kind, self.suffix);
            let file = self.dir.open(&name, Open::Create)?;
            file.write_all_at(&[IoSlice::new(&content)], 0)
                .and_then(|()| file.sync_data())
                .map_err(|error| self.dir.failed("write", &self.dir.file(&name), error))?;
        }
        let path = self.dir.file(&name(self.base_offset, names::LOG, self.suffix));
        self.file.sync_data().map_err(|error| self.dir.failed("sync", &path, error))?;
        Ok(FinishedSegment { base_offset: self.base_offset, size: self.size })
    }

    /// Removes the files of a segment that is not needed.
    pub(crate) fn discard(self) -> Result<(), StorageError> {
        CleanedSegment::remove_as(&self.dir, self.base_offset, self.suffix)
    }

    /// Removes the files of an earlier attempt.
    pub(crate) fn remove(dir: &PartitionDirectory, base_offset: Offset) -> Result<(), StorageError> {
        CleanedSegment::remove_as(dir, base_offset, names::CLEANED)
    }

    pub(crate) fn remove_as(dir: &PartitionDirectory, base_offset: Offset, suffix: &str) -> Result<(), StorageError> {
        FILES.into_iter().try_for_each(|kind| dir.remove(&name(base_offset, kind, suffix)))
    }
}

impl FinishedSegment {
    /// Gives the files another suffix.
    /// A file that does not exist is skipped.
    pub(crate) fn rename(&self, dir: &PartitionDirectory, from: &str, to: &str) -> Result<(), StorageError> {
        for kind in FILES {
            dir.rename(&name(self.base_offset, kind, from), &name(self.base_offset, kind, to))?;
        }
        Ok(())
    }

    /// Removes the files, even if they are partly renamed. If a crash interrupts this, the next start removes the rest,
    /// as long as one of them ends in `.cleaned`.
    pub(crate) fn remove(&self, dir: &PartitionDirectory) -> Result<(), StorageError> {
        FILES.into_iter().try_for_each(|kind| dir.remove(&name(self.base_offset, kind, names::SWAP)))?;
        CleanedSegment::remove(dir, self.base_offset)
    }
}

fn name(base_offset: Offset, kind: &str, suffix: &str) -> String {
    names::file_name(base_offset, kind) + suffix
}
