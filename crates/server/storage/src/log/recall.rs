//! The batches before the last of each producer, which it may send again.
//!
//! A snapshot has one batch of a producer, as Kafka's format wants it. But a node may go while several of them are unanswered, and the
//! producer begins with the first: it must be found again, or it is refused as out of order, and written twice by producers that then go
//! on with another epoch. So the end of the log is read once more when a snapshot is used.

use foldhash::{HashMap, HashMapExt};

use super::state::LogState;
use crate::error::StorageError;
use crate::producers::{ProducerEntry, Producers};
use crate::segment::{Headers, Step};

/// So many batches are looked at: five of each of a dozen producers.
const BATCHES: usize = 60;
/// So much of the log is looked at for them: the larger they are, the more.
const LOOK_BACK: [u64; 3] = [1 << 20, 8 << 20, 64 << 20];

/// Adds to producers that come from a snapshot what the log says of their last batches.
pub(super) fn recall(state: &LogState, producers: &mut Producers) -> Result<(), StorageError> {
    for bytes in LOOK_BACK {
        if look_back(state, producers, bytes)? {
            break;
        }
    }
    Ok(())
}

/// The same from so many bytes. True: that was far enough.
fn look_back(state: &LogState, producers: &mut Producers, bytes: u64) -> Result<bool, StorageError> {
    let end = producers.end();
    let Some(last) = state.floor(end - 1).filter(|_| !producers.is_empty()) else { return Ok(true) };
    let mut walks = Vec::new();
    let mut left = bytes;
    for index in (0..=last).rev() {
        let segment = &state.segments[index];
        let size = if index == last { segment.position_before(end)? } else { state.size_of(index) };
        let start = segment.indexed_position(size.saturating_sub(left))?.min(size);
        walks.push((index, start));
        left = left.saturating_sub(size - start);
        if left == 0 {
            break;
        }
    }
    let mut known: HashMap<i64, ProducerEntry> = HashMap::new();
    let mut seen = 0;
    for (index, start) in walks.into_iter().rev() {
        let segment = &state.segments[index];
        let mut headers = Headers::new(segment.file()?, start, state.size_of(index));
        // Damage is told to those who read it; here it only ends what can be known.
        while let Step::Batch(_, header) = headers.next().map_err(|error| segment.failed("read", error))? {
            if header.base_offset() >= end {
                break;
            }
            seen += 1;
            if crate::producers::is_reset(&header) {
                known.clear();
            }
            if header.has_producer_id() && !header.is_control() {
                known.entry(header.producer_id()).or_default().note_batch(&header);
            }
        }
    }
    producers.recall(&known);
    Ok(left > 0 || seen >= BATCHES)
}
