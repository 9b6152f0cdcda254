//! Writes the active segment's index entries to their files, and evicts written entries from memory.

use std::io::IoSlice;

use runtime::Open;

use super::{MemoryIndex, Segment};
use crate::error::StorageError;
use crate::format::index::{self, IndexEntry};
use crate::names;

/// The number of written entries that an eviction keeps, for readers near the log end.
const KEPT_ENTRIES: usize = 16;

impl Segment {
    /// Appends the new entries to the files. Appends and reads continue meanwhile; truncations must not.
    pub(crate) fn write_index(&self) -> Result<(), StorageError> {
        let _writing = self.index_files.lock();
        self.append_entries(names::OFFSET_INDEX, |index| {
            (&index.offsets, index.offsets_evicted, &mut index.offsets_written)
        })?;
        self.append_entries(names::TIME_INDEX, |index| (&index.times, index.times_evicted, &mut index.times_written))
    }

    /// Appends the unwritten entries of one index to its file. `select` returns that index's entries in memory, the
    /// number of earlier ones that are only in the file, and the number of those in memory that are written.
    /// `kind` is the suffix of the file's name.
    fn append_entries<E: IndexEntry>(
        &self,
        kind: &str,
        select: impl Fn(&mut MemoryIndex) -> (&Vec<E>, usize, &mut usize),
    ) -> Result<(), StorageError> {
        // Encode under the segment's lock, and write without it. `None` means that the index is not in memory.
        let unwritten = self.with_index(|index| {
            let (entries, evicted, written) = select(index);
            (index::encode(&entries[*written..]), ((evicted + *written) * E::LENGTH) as u64, entries.len())
        });
        let Some((bytes, position, count)) = unwritten else { return Ok(()) };
        let name = self.name(kind);
        let file = self.dir.open(&name, Open::Create)?;
        let mut has_changed = !bytes.is_empty();
        // On a full disk, this releases the log directory's reserve file and tries again.
        let written = self.dir.with_reserve_retry(|| {
            // The file must end after the entries that count as written, but a failed attempt can have left more. The
            // length is set only if it differs, because ext4 immediately flushes a file that was truncated to zero.
            if file.len()? != position {
                has_changed = true;
                file.set_len(position)?;
            }
            file.write_all_at(&[IoSlice::new(&bytes)], position)
        });
        // The flag says that the index files need an fsync. Even a failed write may have changed the file.
        self.parts.write().indexes_unsynced |= has_changed;
        written.map_err(|error| self.dir.failed("write", &self.dir.file(&name), error))?;
        // Mark the encoded entries as written. Appends may have added more meanwhile.
        self.with_index(|index| *select(index).2 = count);
        Ok(())
    }

    /// Frees the memory of written entries. Searches find them in the files.
    pub(crate) fn evict_index(&self) {
        fn evict<E: Copy>(entries: &mut Vec<E>, evicted: &mut usize, written: &mut usize) {
            let count = written.saturating_sub(KEPT_ENTRIES);
            // A new vector frees the old capacity, which `drain` would keep.
            *entries = entries[count..].to_vec();
            *evicted += count;
            *written -= count;
        }
        let _writing = self.index_files.lock();
        self.with_index(|index| {
            evict(&mut index.offsets, &mut index.offsets_evicted, &mut index.offsets_written);
            evict(&mut index.times, &mut index.times_evicted, &mut index.times_written);
        });
    }

    /// Reads evicted entries back.
    pub(super) fn restore_index(&self, index: &mut MemoryIndex) -> Result<(), StorageError> {
        self.restore(names::OFFSET_INDEX, &mut index.offsets, &mut index.offsets_evicted, &mut index.offsets_written)?;
        self.restore(names::TIME_INDEX, &mut index.times, &mut index.times_evicted, &mut index.times_written)
    }

    /// Puts the evicted entries of one index back before `entries`, and adjusts the two counts.
    fn restore<E: IndexEntry>(
        &self,
        kind: &str,
        entries: &mut Vec<E>,
        evicted: &mut usize,
        written: &mut usize,
    ) -> Result<(), StorageError> {
        let all = self.all_entries(kind, entries, *evicted)?;
        // A file that has lost entries is rewritten from there on.
        let found = all.len() - entries.len();
        *written = if found == *evicted { found + *written } else { found };
        *entries = all;
        *evicted = 0;
        Ok(())
    }

    /// The evicted entries, followed by those in memory.
    pub(super) fn all_entries<E: IndexEntry>(
        &self,
        kind: &str,
        in_memory: &[E],
        evicted: usize,
    ) -> Result<Vec<E>, StorageError> {
        let content = if evicted > 0 { self.dir.read_if_exists(&self.name(kind))? } else { None };
        let mut all: Vec<E> = index::decode(&content.unwrap_or_default());
        all.truncate(evicted);
        all.extend_from_slice(in_memory);
        Ok(all)
    }
}
