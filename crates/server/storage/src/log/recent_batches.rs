//! Restores each producer's recent batches, to detect duplicates after a restart.
//!
//! Kafka's snapshot format stores one batch per producer. But a broker may stop while several batches are
//! unacknowledged, and the producer retries the first of them. Unless the log recognizes that batch, it rejects it as
//! out of order, and a producer that then bumps its epoch writes it twice. So loading a snapshot also reads the batch
//! headers before it.

use foldhash::{HashMap, HashMapExt};

use super::state::LogState;
use crate::error::StorageError;
use crate::producers::{ProducerEntry, Producers};
use crate::segment::{Headers, Step};

/// The minimum number of batches to read: five each for a dozen producers.
const MIN_BATCHES: usize = 60;
/// The byte ranges to search, one after the other. Larger batches need a larger range.
const LOOK_BACK_BYTES: [u64; 3] = [1 << 20, 8 << 20, 64 << 20];

/// Restores the recent batches of producers that were loaded from a snapshot, by reading the log.
pub(super) fn restore_recent_batches(state: &LogState, producers: &mut Producers) -> Result<(), StorageError> {
    for bytes in LOOK_BACK_BYTES {
        if look_back(state, producers, bytes)? {
            break;
        }
    }
    Ok(())
}

/// Searches about the last `bytes` bytes before the snapshot. Returns true if that was far enough: it reached the first
/// segment's start or found `MIN_BATCHES`, or there is nothing to restore.
fn look_back(state: &LogState, producers: &mut Producers, bytes: u64) -> Result<bool, StorageError> {
    // The offset of the snapshot. `floor` gives the index of the segment with the last record before it.
    let end = producers.end();
    let Some(last) = state.floor(end - 1).filter(|_| !producers.is_empty()) else { return Ok(true) };

    // Go back through the segments, and collect the index and the start position of each one to read. Reading must
    // start at a batch boundary, so `indexed_position` moves the start back to an entry of the offset index.
    let mut walks = Vec::new();
    let mut bytes_left = bytes;
    for index in (0..=last).rev() {
        let segment = &state.segments[index];
        // `position_before` gives the position of a batch at or before the snapshot's offset.
        let size = if index == last { segment.position_before(end)? } else { state.size_of(index) };
        let start = segment.indexed_position(size.saturating_sub(bytes_left))?.min(size);
        walks.push((index, start));
        bytes_left = bytes_left.saturating_sub(size - start);
        if bytes_left == 0 {
            break;
        }
    }

    // Read the headers in log order, and keep the last batches of each producer.
    let mut known: HashMap<i64, ProducerEntry> = HashMap::new();
    let mut batch_count = 0;
    for (index, start) in walks.into_iter().rev() {
        let segment = &state.segments[index];
        let mut headers = Headers::new(segment.file()?, start, state.size_of(index));
        // Corruption only ends the search here. Reads report it.
        while let Step::Batch(_, header) = headers.next().map_err(|error| segment.failed("read", error))? {
            if header.base_offset() >= end {
                break;
            }
            batch_count += 1;
            // A reset marker, which follows mirrored records, clears the producer state.
            if crate::producers::is_reset(&header) {
                known.clear();
            }
            if header.has_producer_id() && !header.is_control() {
                known.entry(header.producer_id()).or_default().record_batch(&header);
            }
        }
    }

    // A producer takes its batches from `known` only if the epoch and the last batch there agree with the snapshot's.
    producers.restore_recent_batches(&known);
    // Bytes are left only if the search has reached the start of the first segment.
    Ok(bytes_left > 0 || batch_count >= MIN_BATCHES)
}
