//! A pool that reuses the buffers of acknowledged batches.
//!
//! The allocator soon returns memory of this size to the system. Faulting the pages in again costs more than filling
//! them with records.

use bytes::Bytes;
use parking_lot::Mutex;

/// Limit on the pooled bytes. A busy producer opens a new batch soon after one is acknowledged.
const MAX_POOLED_BYTES: usize = 4 * 1024 * 1024;

/// Empty buffers, each with the capacity for a full batch.
#[derive(Debug)]
pub(super) struct BufferPool {
    batch_size: usize,
    buffers: Mutex<Vec<Vec<u8>>>,
}

impl BufferPool {
    pub(super) fn new(batch_size: usize) -> BufferPool {
        BufferPool { batch_size, buffers: Mutex::default() }
    }

    /// Returns a buffer for a batch of about `expected` bytes. A small batch gets a new buffer of exactly that
    /// capacity.
    pub(super) fn take(&self, expected: usize) -> Vec<u8> {
        // A batch that is at most half full would waste most of a pooled buffer.
        if expected <= self.batch_size / 2 {
            return Vec::with_capacity(expected);
        }
        let spare = self.buffers.lock().pop();
        spare.unwrap_or_else(|| Vec::with_capacity(expected.max(self.batch_size)))
    }

    /// Pools a batch's buffer if it has one to two times `batch_size`, is not shared, and the pool is not full.
    pub(super) fn recycle(&self, mut batch: Bytes) {
        // Another holder, such as a request that is still being written, may read the bytes.
        if !batch.is_unique() {
            return;
        }
        // `Vec::from` reuses the allocation of an unshared `Bytes`, but moves the contents to its start, so only one
        // byte is kept. Truncating to zero would release the allocation.
        batch.truncate(1);
        let mut buffer = Vec::from(batch);
        buffer.clear();
        // `take` allocates less for a small batch. A batch with one large record has an oversized buffer.
        let is_normal_size = (self.batch_size..=2 * self.batch_size).contains(&buffer.capacity());
        let mut buffers = self.buffers.lock();
        // Each buffer counts as `batch_size` bytes, so the real capacities can add up to twice the limit.
        if is_normal_size && (buffers.len() + 1) * self.batch_size <= MAX_POOLED_BYTES {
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
        let address = buffer.as_ptr();
        (buffer.into(), address)
    }

    #[test]
    fn buffer_of_a_written_batch_is_reused() {
        let pool = BufferPool::new(1_000);
        for length in [100, 900, 1_000] {
            let (written, address) = batch(1_000, length);
            pool.recycle(written);
            let next = pool.take(800);
            assert_eq!((next.as_ptr(), next.len(), next.capacity()), (address, 0, 1_000));
        }
        assert!(pool.buffers.lock().is_empty());
    }

    #[test]
    fn undersized_oversized_and_shared_buffers_are_not_pooled() {
        let pool = BufferPool::new(1_000);
        let (in_use, _) = batch(1_000, 1_000);
        pool.recycle(in_use.clone());
        pool.recycle(batch(600, 600).0);
        pool.recycle(batch(5_000, 5_000).0);
        assert!(pool.buffers.lock().is_empty());
        assert!(in_use.iter().all(|byte| *byte == 7));
    }

    #[test]
    fn pool_size_is_limited() {
        let pool = BufferPool::new(MAX_POOLED_BYTES / 2);
        (0..5).for_each(|_| pool.recycle(batch(MAX_POOLED_BYTES / 2, 100).0));
        assert_eq!(pool.buffers.lock().len(), 2);
    }
}
