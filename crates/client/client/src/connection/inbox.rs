//! The receive buffer of a connection. It is split into frames without copying.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use wire::frame::{LENGTH_SIZE, frame_length};

/// The minimum size by which the buffer grows.
const READ_BYTES: usize = 64 * 1024;
/// Up to this size, a frame's declared length is allocated in advance. Beyond it, the buffer grows as bytes arrive.
const MAX_PREALLOCATED_BYTES: usize = 4 * 1024 * 1024;
/// A larger buffer is not kept for reuse.
const MAX_RETAINED_BYTES: usize = 4 * 1024 * 1024;
/// The maximum frame size. Kafka limits a response only by the range of its length field.
pub(super) const MAX_FRAME_BYTES: usize = 1 << 30;

/// An invalid frame length.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BadFrame(pub(super) String);

/// The received bytes that have not been returned as frames yet.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    buffer: BytesMut,
    /// The buffer's capacity before frames were split off.
    full_capacity: usize,
    /// The previous buffer, which is reused once its frames are dropped. Alternating between two buffers avoids the
    /// page faults of a new allocation for each response.
    previous: BytesMut,
    /// If set, a buffer larger than [`READ_BYTES`] is freed with its frames instead of being reused.
    pub(super) frees_buffers: Arc<AtomicBool>,
}

impl Inbox {
    /// Reads the available bytes. Returns 0 at the end of the stream.
    pub(super) fn poll_fill<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        self.reserve_for_read();
        // This is a safe equivalent of tokio-util's `poll_read_buf`. The read future lives only for this poll.
        let read = std::pin::pin!(stream.read_buf(&mut self.buffer));
        read.poll(context)
    }

    /// Reserves capacity for the rest of the current frame, limited by `MAX_PREALLOCATED_BYTES` and the bytes received.
    fn reserve_for_read(&mut self) {
        if self.buffer.is_empty() && self.full_capacity > self.max_retained_bytes() {
            // Release a large buffer, so that an idle connection does not keep it after one large response.
            self.buffer = BytesMut::new();
            self.full_capacity = 0;
        }

        // The declared length is not trusted: beyond the fixed limit, the buffer at most doubles the bytes received.
        let declared_size = self.declared_size().unwrap_or(0);
        let preallocated = declared_size.min(MAX_PREALLOCATED_BYTES.max(2 * self.buffer.len()));
        // A read needs at least half of `READ_BYTES` free, but the buffer grows by at least all of it, so that small
        // reads do not each cause an allocation.
        let min_free = preallocated.saturating_sub(self.buffer.len()).max(READ_BYTES / 2);
        let growth = min_free.max(READ_BYTES);
        // `try_reclaim` reuses the space of frames that have been dropped, without allocating.
        if self.buffer.capacity() - self.buffer.len() >= min_free || self.buffer.try_reclaim(growth) {
            return;
        }

        // Splitting off a frame lowers the capacity. If none was split off, nothing shares the allocation, and it can
        // simply grow.
        if self.buffer.capacity() == self.full_capacity {
            self.buffer.reserve(growth);
        } else {
            self.swap_buffers(growth);
        }
        self.full_capacity = self.buffer.capacity();
    }

    /// The capacity above which a buffer is freed instead of being reused.
    fn max_retained_bytes(&self) -> usize {
        if self.frees_buffers.load(Ordering::Relaxed) { READ_BYTES } else { MAX_RETAINED_BYTES }
    }

    /// Switches to the previous buffer, or to a new one if that is still in use.
    /// The unread bytes are copied over, and `more` bytes are free after them.
    fn swap_buffers(&mut self, more: usize) {
        let needed = self.buffer.len() + more;
        let mut next = std::mem::take(&mut self.previous);
        if !next.try_reclaim(needed) {
            next = BytesMut::with_capacity(needed);
        }
        next.extend_from_slice(&self.buffer);
        let mut full = std::mem::replace(&mut self.buffer, next);
        // Keep the old buffer for the next swap, unless it is too large. Its frames may be dropped by then.
        if self.full_capacity <= self.max_retained_bytes() {
            full.clear();
            self.previous = full;
        }
    }

    /// The declared size of the first frame, including its length prefix.
    fn declared_size(&self) -> Option<usize> {
        let prefix = self.buffer.first_chunk::<LENGTH_SIZE>()?;
        frame_length(*prefix).ok().map(|length| length.saturating_add(LENGTH_SIZE))
    }

    /// Returns the next complete frame, without its length prefix.
    /// Returns `None` if more bytes are needed.
    pub(super) fn next_frame(&mut self) -> Result<Option<Bytes>, BadFrame> {
        let Some(prefix) = self.buffer.first_chunk::<LENGTH_SIZE>() else {
            return Ok(None);
        };
        let length = frame_length(*prefix).map_err(|error| BadFrame(error.to_string()))?;
        if length > MAX_FRAME_BYTES {
            return Err(BadFrame(format!("a frame with a declared size of {length} bytes")));
        }
        if self.buffer.len() < LENGTH_SIZE + length {
            return Ok(None);
        }
        self.buffer.advance(LENGTH_SIZE);
        Ok(Some(self.buffer.split_to(length).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LENGTH: usize = 300_000;

    async fn receive(inbox: &mut Inbox, length: usize) -> Bytes {
        let mut sent = (length as u32).to_be_bytes().to_vec();
        sent.resize(LENGTH_SIZE + length, 7);
        let mut stream = &sent[..];
        loop {
            if let Some(frame) = inbox.next_frame().expect("a frame") {
                assert_eq!((frame.len(), stream.len()), (length, 0));
                return frame;
            }
            std::future::poll_fn(|context| inbox.poll_fill(&mut stream, context)).await.expect("bytes");
        }
    }

    #[tokio::test]
    async fn two_buffers_alternate_while_frames_are_in_use() {
        let mut inbox = Inbox::default();
        let mut before = receive(&mut inbox, LENGTH).await;
        let mut last = receive(&mut inbox, LENGTH).await;
        let mut others = Vec::new();
        for _ in 0..10 {
            let address = before.as_ptr();
            drop(before);
            // Claim any freed memory, so that the same address proves reuse by the inbox.
            others.push(vec![0u8; LENGTH + LENGTH_SIZE]);
            let next = receive(&mut inbox, LENGTH).await;
            assert_eq!(next.as_ptr(), address);
            assert!(last.iter().chain(&next).all(|byte| *byte == 7));
            before = std::mem::replace(&mut last, next);
        }
    }

    #[tokio::test]
    async fn inbox_that_frees_buffers_keeps_no_reference_to_a_large_frame() {
        let mut inbox = Inbox::default();
        inbox.frees_buffers.store(true, Ordering::Relaxed);
        for _ in 0..3 {
            let frame = receive(&mut inbox, LENGTH).await;
            inbox.reserve_for_read();
            assert!(frame.is_unique());
        }
    }

    #[tokio::test]
    async fn buffer_of_a_large_response_is_released() {
        let mut inbox = Inbox::default();
        for length in [2 * MAX_RETAINED_BYTES, LENGTH] {
            drop(receive(&mut inbox, length).await);
            // Prepare for the next read, as an idle connection does.
            inbox.reserve_for_read();
            let kept = inbox.buffer.capacity() + inbox.previous.capacity();
            assert!((READ_BYTES / 2..MAX_RETAINED_BYTES).contains(&kept), "{kept} bytes after {length}");
        }
    }
}
