//! The part of a segment's index files that recovery trusts: the entries before the start of the scan, if they ascend
//! and point to a batch.

use std::cmp::Ordering;
use std::sync::Arc;

use types::Offset;

use crate::error::StorageError;
use crate::format::index::{IndexEntry, OffsetEntry, TimeEntry};
use crate::format::txn_index::AbortedTransaction;
use crate::segment::{Headers, MemoryIndex, Segment, Step};

/// The trusted part of a segment's index files.
#[derive(Default)]
pub(super) struct Trusted {
    pub(super) index: MemoryIndex,
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The position where the scan starts.
    pub(super) start: u64,
    /// The relative offset that the index has for the batch there.
    start_offset: Option<i64>,
    /// The entries in the files, or `None` if the files also have invalid bytes.
    pub(super) files: Option<Files>,
}

/// The entries in a segment's index files.
pub(super) struct Files {
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    aborted: Arc<Vec<AbortedTransaction>>,
}

impl Files {
    /// Returns true if the files have exactly these entries, and so need no write.
    pub(super) fn equal(&self, index: &MemoryIndex, aborted: &[AbortedTransaction]) -> bool {
        self.offsets == index.offsets && self.times == index.times && *self.aborted == *aborted
    }

    /// Returns true if the files lack only the last index entries, so that appending them is enough.
    pub(super) fn are_prefix_of(&self, index: &MemoryIndex, aborted: &[AbortedTransaction]) -> bool {
        index.offsets.starts_with(&self.offsets) && index.times.starts_with(&self.times) && *self.aborted == *aborted
    }
}

/// Recovery scans the log's batches from the offset `from` on, because they may not have been fsynced. This returns
/// the segment's index entries and aborted transactions before that offset, and the position at which the scan starts.
/// If the entry for that position does not point to its batch, no index entry is trusted, and the scan starts at the
/// beginning of the segment.
pub(super) fn trusted_part(segment: &Segment, from: Offset) -> Result<Trusted, StorageError> {
    // The scan starts in an earlier segment, so nothing of this one is trusted.
    if from < segment.base_offset {
        return Ok(Trusted::default());
    }
    segment.load_index()?;
    let relative = from - segment.base_offset;
    // The index has just been loaded, so `with_index` runs the closure.
    let mut trusted = segment.with_index(|index| trusted_index(index, relative)).unwrap_or_default();
    // `Headers` reads the batch headers from this position on. `Step::Broken` means invalid bytes.
    let mut headers = Headers::new(segment.file()?, trusted.start, segment.size());
    let mut next = || headers.next().map_err(|error| segment.failed("read", error));
    let leads_to_a_batch = match next()? {
        // Check the base offset here. The scan has no earlier batch to compare it with, and uses it to validate the
        // next batch.
        Step::Batch(_, header) if (segment.base_offset..=from).contains(&header.base_offset()) => {
            // An index entry has the last offset of its batch. Without an entry, the scan starts at the first batch.
            match trusted.start_offset.map(|indexed| (header.last_offset() - segment.base_offset).cmp(&indexed)) {
                None | Some(Ordering::Equal) => true,
                // Apache Kafka's followers index the last offset of several batches, so a lower one is valid if the
                // next batch continues this one.
                Some(Ordering::Less) => {
                    matches!(next()?, Step::Batch(_, after) if after.base_offset() == header.next_offset())
                }
                Some(Ordering::Greater) => false,
            }
        }
        Step::Batch(..) | Step::End | Step::Broken(..) => false,
    };
    if !leads_to_a_batch {
        trusted = Trusted::default();
    }

    // The entries of the transaction index that end before `from` were fsynced, so only a later one can be incomplete.
    // So even from an invalid file, the entries that can be decoded are used.
    let (aborted, is_file_valid) = segment.readable_aborted()?;
    trusted.aborted = aborted.iter().copied().filter(|transaction| transaction.last_offset < from).collect();
    // `files` lets the caller skip rewriting index files that are already right, which an invalid one is not.
    if !is_file_valid {
        trusted.files = None;
    } else if let Some(files) = &mut trusted.files {
        files.aborted = aborted;
    }
    Ok(trusted)
}

/// Takes the loaded index, and keeps its entries before this relative offset. The last of those offset entries gives
/// the start of the scan. Nothing is trusted unless all entries ascend.
fn trusted_index(index: &mut MemoryIndex, relative: i64) -> Trusted {
    let mut index = std::mem::take(index);
    let is_ascending = index.offsets.is_sorted_by(|before, after| after.follows(*before))
        && index.times.is_sorted_by(|before, after| after.follows(*before));
    if !is_ascending {
        return Trusted::default();
    }

    let is_before = |entry: &OffsetEntry| i64::from(entry.relative_offset) < relative;
    // `intact` means that the files had only valid entries when they were loaded. The caller fills in `aborted`.
    let files = index.intact.then(|| Files {
        offsets: index.offsets.clone(),
        times: index.times.clone(),
        aborted: Arc::default(),
    });
    index.offsets.retain(is_before);
    let start = index.offsets.pop();
    index.times.retain(|entry| i64::from(entry.relative_offset) < relative);
    index.largest = index.times.last().copied();
    // The scan recreates the last entry from the batch that it points to. `unindexed`, the bytes since the last entry,
    // forces that if it exceeds any index interval, and half of the maximum cannot overflow.
    index.unindexed = if start.is_some() { u64::MAX / 2 } else { 0 };
    let start_offset = start.map(|entry| i64::from(entry.relative_offset));
    let start = start.map_or(0, |entry| u64::from(entry.position));
    Trusted { index, aborted: Vec::new(), start, start_offset, files }
}
