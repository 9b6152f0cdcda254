//! `ReadBuffer`: the memory into which one fetch copies from the tail caches of its partitions.

use bytes::{Bytes, BytesMut};

/// Chunks stop growing at this size, which limits the unused part of the last one.
const MAX_CHUNK_BYTES: usize = 1024 * 1024;

/// Lets many reads share a few allocations. A chunk is freed when the buffer and all bytes from it are dropped.
#[derive(Debug, Default)]
pub struct ReadBuffer {
    /// The unused part of the last chunk.
    chunk: BytesMut,
    copied_bytes: usize,
}

impl ReadBuffer {
    /// Copies two slices into one piece.
    pub(super) fn join(&mut self, first: &[u8], second: &[u8]) -> Bytes {
        let length = first.len() + second.len();
        if self.chunk.capacity() < length {
            // Each chunk doubles the total, and a single read takes only what it needs.
            self.chunk = BytesMut::with_capacity(length.max(self.copied_bytes.min(MAX_CHUNK_BYTES)));
        }
        self.copied_bytes += length;

        self.chunk.extend_from_slice(first);
        self.chunk.extend_from_slice(second);
        self.chunk.split().freeze()
    }
}
