//! Finds missing and invalid index files while a log is loaded, and rebuilds them from the batches.
//!
//! Retention takes the last entry of a time index as the age of the segment. An index that ends in zeros, as Kafka's
//! preallocated ones do until it trims them, would date the segment to 1970. The check reads only the end of the time
//! index, so that it stays cheap for a log with many segments.

use runtime::{Entry, Open};
use types::{NO_TIMESTAMP, Offset};

use super::writer::first_timestamp;
use crate::error::StorageError;
use crate::format::index::{IndexEntry, OffsetEntry, TimeEntry};
use crate::names;
use crate::options::LogOptions;
use crate::segment::{Headers, MemoryIndex, PartitionDirectory, Segment, Step};

/// No batch of any record format is smaller, so an offset index has at most one entry for this many bytes.
const SMALLEST_BATCH: u64 = 26;

/// Rebuilds both indexes of a segment unless their files look valid. `files` is the directory's listing, sorted by
/// name, and `next_offset` is the base offset of the next segment.
pub(super) fn repair_indexes(
    dir: &PartitionDirectory,
    files: &[Entry],
    segment: &Segment,
    next_offset: Offset,
    options: &LogOptions,
) -> Result<(), StorageError> {
    let length = |kind: &str| {
        let name = segment.name(kind);
        files.binary_search_by(|file| file.name.cmp(&name)).ok().map(|index| files[index].length)
    };

    let (Some(offset_index_bytes), Some(time_index_bytes)) = (length(names::OFFSET_INDEX), length(names::TIME_INDEX))
    else {
        return rebuild(segment, options);
    };

    let entry_length = OffsetEntry::LENGTH as u64;
    let offsets_fit = offset_index_bytes.is_multiple_of(entry_length)
        && offset_index_bytes / entry_length <= segment.size() / SMALLEST_BATCH;
    if offsets_fit && time_index_is_valid(dir, segment, time_index_bytes, next_offset)? {
        return Ok(());
    }

    // A power failure leaves an index that was not fsynced empty, which is as harmless as a missing one.
    if !offsets_fit || time_index_bytes > 0 {
        tracing::warn!(partition = %dir.partition, segment = segment.base_offset, "rebuilding an invalid index");
    }
    rebuild(segment, options)
}

/// Returns true if the time index, a file of `length` bytes, ends in entries that this segment can have.
/// `next_offset` is the base offset of the next segment.
fn time_index_is_valid(
    dir: &PartitionDirectory,
    segment: &Segment,
    length: u64,
    next_offset: Offset,
) -> Result<bool, StorageError> {
    if length == 0 {
        // Only batches without timestamps leave the index empty. To stay cheap, this checks only the first batch:
        // `first_timestamp` returns its highest timestamp, if it has one.
        return Ok(segment.size() == 0 || first_timestamp(segment, &segment.file()?, segment.size())?.is_none());
    }
    if !length.is_multiple_of(TimeEntry::LENGTH as u64) {
        return Ok(false);
    }

    let name = segment.name(names::TIME_INDEX);
    // The last two entries are enough to check that the end of the index ascends. `follows` requires a higher
    // timestamp, and an offset that is not lower.
    let mut tail = vec![0; length.min(2 * TimeEntry::LENGTH as u64) as usize];
    let position = length - tail.len() as u64;
    let read = dir.open(&name, Open::Read)?.read_exact_at(&mut tail, position);
    read.map_err(|error| dir.failed("read", &dir.file(&name), error))?;
    let entries: Vec<_> = tail.chunks_exact(TimeEntry::LENGTH).map(TimeEntry::decode).collect();
    let is_possible = |entry: &TimeEntry| {
        entry.timestamp > NO_TIMESTAMP && i64::from(entry.relative_offset) < next_offset - segment.base_offset
    };
    if !entries.iter().all(is_possible) || !entries.is_sorted_by(|before, after| after.follows(*before)) {
        return Ok(false);
    }

    // An entry of zeros is valid only if the highest timestamp of the first batch really is 0.
    let ends_in_zeros = entries.last() == Some(&TimeEntry { timestamp: 0, relative_offset: 0 });
    Ok(!ends_in_zeros || first_timestamp(segment, &segment.file()?, segment.size())? == Some(0))
}

/// Indexes the batches up to the first corrupt one, which is left to the recovery scan.
fn rebuild(segment: &Segment, options: &LogOptions) -> Result<(), StorageError> {
    let mut index = MemoryIndex::default();
    let mut headers = Headers::new(segment.file()?, 0, segment.size());
    while let Step::Batch(position, header) = headers.next().map_err(|error| segment.failed("read", error))? {
        // The index stores offsets relative to the segment, and cannot represent a lower one.
        if header.base_offset() < segment.base_offset {
            break;
        }
        index.add(segment.base_offset, position, &header, options.index_interval_bytes);
    }
    segment.replace_index(index)?;
    // No later checkpoint fsyncs a segment below the recovery point.
    segment.sync_index_files()
}
