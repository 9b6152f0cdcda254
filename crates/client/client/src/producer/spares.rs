//! Buffers of full batches that were written, for the next ones.
//!
//! The allocator gives memory of that size back to the system soon and gets it again page by page, which costs more than filling it
//! with records.

use bytes::Bytes;
use parking_lot::Mutex;

/// What is kept at most, in bytes. While a producer is busy, a batch that is written is soon followed by one that is begun.
const KEPT_BYTES: usize = 4 * 1024 * 1024;

/// Empty buffers, each with room for a full batch.
#[derive(Debug)]
pub(super) struct Spares {
    batch_size: usize,
    buffers: Mutex<Vec<Vec<u8>>>,
}

impl Spares {
    pub(super) fn new(batch_size: usize) -> Spares {
        Spares { batch_size, buffers: Mutex::default() }
    }

    /// A buffer for a batch that will probably have so many bytes. Where that is little, it has no more.
    pub(super) fn take(&self, expected: usize) -> Vec<u8> {
        if expected <= self.batch_size / 2 {
            return Vec::with_capacity(expected);
        }
        let spare = self.buffers.lock().pop();
        spare.unwrap_or_else(|| Vec::with_capacity(expected.max(self.batch_size)))
    }

    /// Keeps the buffer of a batch if it has room for a full one and nobody else has it.
    pub(super) fn give(&self, mut batch: Bytes) {
        if !batch.is_unique() {
            return;
        }
        // Only what is left is copied to the front, where it lies already. Cut to nothing, it would lose its buffer.
        batch.truncate(1);
        let mut buffer = Vec::from(batch);
        buffer.clear();
        // Batches of a single long record have longer ones.
        let is_usual = (self.batch_size..=2 * self.batch_size).contains(&buffer.capacity());
        let mut buffers = self.buffers.lock();
        if is_usual && (buffers.len() + 1) * self.batch_size <= KEPT_BYTES {
            buffers.push(buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(capacity: usize, length: usize) -> (Bytes, *const u8) {
        let mut buffer = Vec::with_capacity(capacity);
        buffer.resize(length, 7);
        let place = buffer.as_ptr();
        (buffer.into(), place)
    }

    #[test]
    fn a_written_batch_leaves_its_buffer_to_the_next_one() {
        let spares = Spares::new(1_000);
        for length in [100, 900, 1_000] {
            let (written, place) = batch(1_000, length);
            spares.give(written);
            let next = spares.take(800);
            assert_eq!((next.as_ptr(), next.len(), next.capacity()), (place, 0, 1_000));
        }
        assert!(spares.buffers.lock().is_empty());
    }

    #[test]
    fn what_is_small_long_or_still_in_use_is_not_kept() {
        let spares = Spares::new(1_000);
        let (in_use, _) = batch(1_000, 1_000);
        spares.give(in_use.clone());
        spares.give(batch(600, 600).0);
        spares.give(batch(5_000, 5_000).0);
        assert!(spares.buffers.lock().is_empty());
        assert!(in_use.iter().all(|byte| *byte == 7));
    }

    #[test]
    fn so_many_are_kept_and_no_more() {
        let spares = Spares::new(KEPT_BYTES / 2);
        (0..5).for_each(|_| spares.give(batch(KEPT_BYTES / 2, 100).0));
        assert_eq!(spares.buffers.lock().len(), 2);
    }
}
