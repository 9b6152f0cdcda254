//! Rebuilds the producer state from the newest readable snapshot and the headers of the batches after it.

use std::collections::BTreeSet;
use std::sync::Arc;

use batch::{HEADER_LENGTH, Header};
use runtime::Entry;
use types::Offset;

use super::Origin;
use super::group::end_marker;
use super::state::LogState;
use crate::error::StorageError;
use crate::names;
use crate::producers::Producers;
use crate::segment::{Headers, PartitionDirectory, Segment, Step};

/// Offsets of the snapshots among the files of a log.
pub(super) fn snapshot_offsets(files: &[Entry]) -> BTreeSet<Offset> {
    let names = files.iter().filter_map(|file| names::parse_file_name(&file.name));
    names.filter_map(|(offset, kind)| (kind == names::SNAPSHOT).then_some(offset)).collect()
}

/// Loads the newest readable snapshot in `[first, at_most]`, or returns `None` if there is none. It removes unreadable
/// ones on the way, from the directory and from the offsets in `snapshots`. `first` is the base offset of the first
/// segment. The snapshot there has the producers of the deleted segments.
/// `limit` is the number of producers from which the loaded state evicts idle ones.
pub(super) fn newest_snapshot(
    dir: &PartitionDirectory,
    snapshots: &mut BTreeSet<Offset>,
    first: Offset,
    at_most: Offset,
    limit: usize,
) -> Result<Option<Producers>, StorageError> {
    while let Some(&offset) = snapshots.range(..=at_most).next_back().filter(|&&offset| offset >= first) {
        let name = names::file_name(offset, names::SNAPSHOT);
        // A file that has vanished is handled like an empty one.
        let content = dir.read_if_exists(&name)?.unwrap_or_default();
        match Producers::from_snapshot(&content, offset, limit) {
            Ok(mut producers) => {
                // The producer state tracks the snapshot files up to the one that it was loaded from.
                producers.snapshots = snapshots.range(..=offset).copied().collect();
                return Ok(Some(producers));
            }
            Err(reason) => {
                // A power failure leaves a snapshot that was not fsynced empty or full of zeros. That is no cause for a
                // warning: the state is rebuilt from an older snapshot and the batches after it.
                let path = dir.file(&name);
                if content.iter().all(|byte| *byte == 0) {
                    tracing::debug!(path = %path.display(), "removed an empty producer snapshot");
                } else {
                    tracing::warn!(path = %path.display(), reason, "removed an unreadable producer snapshot");
                }
                dir.remove(&name)?;
                snapshots.remove(&offset);
            }
        }
    }
    Ok(None)
}

/// The producer state at the end of a recovered log.
/// `limit` is the maximum number of producers.
pub(super) fn load_producers(
    dir: &PartitionDirectory,
    state: &LogState,
    limit: usize,
) -> Result<Producers, StorageError> {
    let end = state.end.offset;
    let first = state.segments.first().map_or(state.log_start, |segment| segment.base_offset);
    let snapshot = newest_snapshot(dir, &mut snapshot_offsets(&dir.list()?), first, end, limit)?;
    // Records below the log start offset may still be on disk, and count for the producer state.
    let mut producers = snapshot.unwrap_or_else(|| Producers::new(first, limit));
    let from = producers.end();
    if from < end {
        // `floor` is the index of the segment with this offset, or `None` if the offset is before the first one.
        let first_index = state.floor(from).unwrap_or(0);
        for index in first_index..state.segments.len() {
            replay(&state.segments[index], state.size_of(index), from, &mut producers)?;
        }
    }
    producers.set_end(end);
    Ok(producers)
}

/// Applies the batches of a segment from this offset on.
fn replay(segment: &Arc<Segment>, size: u64, from: Offset, producers: &mut Producers) -> Result<(), StorageError> {
    let file = segment.file()?;
    let position = if from > segment.base_offset { segment.position_before(from)? } else { 0 };
    let mut headers = Headers::new(file.clone(), position, size);
    loop {
        let (position, header) = match headers.next().map_err(|error| segment.failed("read", error))? {
            Step::Batch(position, header) => (position, header),
            Step::End => return Ok(()),
            Step::Broken(position, reason) => return Err(segment.corrupt(position, reason)),
        };
        if header.last_offset() < from || !header.has_producer_id() {
            continue;
        }

        // Only a marker's body matters, because it says whether the transaction committed or aborted.
        let body = if header.is_control() {
            let mut body = vec![0; header.size() - HEADER_LENGTH];
            file.read_exact_at(&mut body, position + HEADER_LENGTH as u64)
                .map_err(|error| segment.failed("read", error))?;
            body
        } else {
            Vec::new()
        };
        apply(producers, &header, &body)?;
    }
}

/// Applies a stored batch to the producer state.
pub(super) fn apply(
    producers: &mut Producers,
    header: &Header,
    body: &[u8],
) -> Result<crate::producers::Applied, StorageError> {
    // Compaction empties a control batch when its whole transaction is gone. The batch stays for its producer epoch, so
    // that older epochs are still fenced.
    if header.is_control() && header.count() == 0 {
        producers.record_epoch(header);
        // `Plain` means that the batch neither starts nor ends a transaction.
        return Ok(crate::producers::Applied::Plain);
    }

    let marker = end_marker(header, body)?;
    // `Origin::Replication` skips the checks, which the batch passed when it was appended. The undo record is not
    // needed.
    Ok(producers.apply(header, marker, Origin::Replication)?.0)
}
