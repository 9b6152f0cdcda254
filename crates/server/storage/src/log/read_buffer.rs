//! `ReadBuffer`: the memory into which one fetch copies from the tail caches of its partitions.

use bytes::{Bytes, BytesMut};

/// Chunks stop growing at this size, which limits the unused part of the last one.
const MAX_CHUNK_BYTES: usize = 1024 * 1024;

/// Lets many reads share a few allocations. A chunk is freed when the buffer and all bytes from it are dropped.
/// A tail cache holds a log's last small writes.
#[derive(Debug)]
pub struct ReadBuffer {
    /// The unused part of the last chunk.
    chunk: BytesMut,
    copied_bytes: usize,
    limit: usize,
}

impl Default for ReadBuffer {
    /// A buffer without a limit, for a single read.
    fn default() -> ReadBuffer {
        ReadBuffer::with_limit(usize::MAX)
    }
}

impl ReadBuffer {
    /// A buffer that copies at most `limit` bytes. Further reads return only their file position.
    pub fn with_limit(limit: usize) -> ReadBuffer {
        ReadBuffer { chunk: BytesMut::new(), copied_bytes: 0, limit }
    }

    /// Copies two slices into one piece, unless that would exceed the limit. A tail cache is a ring, so a read from it
    /// can have two parts.
    pub(super) fn join(&mut self, first: &[u8], second: &[u8]) -> Option<Bytes> {
        let length = first.len() + second.len();
        let remaining = self.limit - self.copied_bytes;
        if length > remaining {
            return None;
        }

        if self.chunk.capacity() < length {
            // A new chunk is as large as all copies so far, within both limits, so that many reads need few
            // allocations. The first one has only the size of its read.
            let doubling = self.copied_bytes.min(MAX_CHUNK_BYTES).min(remaining);
            self.chunk = BytesMut::with_capacity(length.max(doubling));
        }
        self.copied_bytes += length;

        self.chunk.extend_from_slice(first);
        self.chunk.extend_from_slice(second);
        // `split` takes the written bytes, and leaves the rest of the allocation in `chunk` for the next read.
        Some(self.chunk.split().freeze())
    }
}
