//! Bytes from the socket, cut into frames that share the buffer they were read into.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use wire::frame::{LENGTH_SIZE, frame_length};

/// Room that a read is given at least.
const READ_BYTES: usize = 64 * 1024;
/// For a frame that is announced, so much room is made before its bytes have come; beyond that it grows as they do.
const TRUSTED_FRAME_BYTES: usize = 4 * 1024 * 1024;
/// A buffer that is longer does not wait until it can be used again.
const KEPT_BYTES: usize = 4 * 1024 * 1024;
/// The longest frame that is taken. Kafka's own limit on what a broker may send is that of the length field.
pub(super) const MAX_FRAME_BYTES: usize = 1 << 30;

/// Why the bytes are no frames.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BadFrame(pub(super) String);

/// What has been received and not yet been given out.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    buffer: BytesMut,
    /// What the buffer could hold before frames were taken from it.
    room: usize,
    /// The buffer before it: it is used again when nobody has its frames any more. Two that take turns spare a reader the pages of a
    /// new one for every answer.
    previous: BytesMut,
    /// Once set, a buffer above [`READ_BYTES`] is freed with its frames instead of being used again.
    pub(super) frees_buffers: Arc<AtomicBool>,
}

impl Inbox {
    /// Reads what has arrived; 0 is the end of the stream.
    pub(super) fn poll_fill<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        self.make_room();
        // `poll_read_buf` of tokio-util in safe code: the stream's future lives for this poll only.
        let read = std::pin::pin!(stream.read_buf(&mut self.buffer));
        read.poll(context)
    }

    /// Makes room for the rest of the frame that has begun, as far as what has come justifies it.
    fn make_room(&mut self) {
        if self.buffer.is_empty() && self.room > self.kept_bytes() {
            // One long answer must not cost a quiet connection its size for good.
            (self.buffer, self.room) = (BytesMut::new(), 0);
        }
        let announced = self.announced().unwrap_or(0);
        let trusted = announced.min(TRUSTED_FRAME_BYTES.max(2 * self.buffer.len()));
        let wanted = trusted.saturating_sub(self.buffer.len()).max(READ_BYTES / 2);
        let more = wanted.max(READ_BYTES);
        if self.buffer.capacity() - self.buffer.len() >= wanted || self.buffer.try_reclaim(more) {
            return;
        }
        // As long as nobody else has a part of it, it can grow where it is.
        if self.buffer.capacity() == self.room {
            self.buffer.reserve(more);
        } else {
            self.change_buffers(more);
        }
        self.room = self.buffer.capacity();
    }

    fn kept_bytes(&self) -> usize {
        if self.frees_buffers.load(Ordering::Relaxed) { READ_BYTES } else { KEPT_BYTES }
    }

    /// Goes on in the buffer before this one, or in a new one where that is still in use.
    fn change_buffers(&mut self, more: usize) {
        let needed = self.buffer.len() + more;
        let mut next = std::mem::take(&mut self.previous);
        if !next.try_reclaim(needed) {
            next = BytesMut::with_capacity(needed);
        }
        next.extend_from_slice(&self.buffer);
        let mut full = std::mem::replace(&mut self.buffer, next);
        if self.room <= self.kept_bytes() {
            full.clear();
            self.previous = full;
        }
    }

    /// Bytes of the frame at the front, its length included.
    fn announced(&self) -> Option<usize> {
        let prefix = self.buffer.first_chunk::<LENGTH_SIZE>()?;
        frame_length(*prefix).ok().map(|length| length.saturating_add(LENGTH_SIZE))
    }

    /// The next whole frame, without its length.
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
    async fn two_buffers_take_turns_while_frames_are_in_use() {
        let mut inbox = Inbox::default();
        let mut before = receive(&mut inbox, LENGTH).await;
        let mut last = receive(&mut inbox, LENGTH).await;
        let mut others = Vec::new();
        for _ in 0..10 {
            let place = before.as_ptr();
            drop(before);
            // Whatever was given back to the allocator goes to others first.
            others.push(vec![0u8; LENGTH + LENGTH_SIZE]);
            let next = receive(&mut inbox, LENGTH).await;
            assert_eq!(next.as_ptr(), place);
            assert!(last.iter().chain(&next).all(|byte| *byte == 7));
            before = std::mem::replace(&mut last, next);
        }
    }

    #[tokio::test]
    async fn inbox_that_frees_buffers_has_no_part_in_a_large_frame() {
        let mut inbox = Inbox::default();
        inbox.frees_buffers.store(true, Ordering::Relaxed);
        for _ in 0..3 {
            let frame = receive(&mut inbox, LENGTH).await;
            inbox.make_room();
            assert!(frame.is_unique());
        }
    }

    #[tokio::test]
    async fn the_buffer_of_a_long_answer_goes_with_it() {
        let mut inbox = Inbox::default();
        for length in [2 * KEPT_BYTES, LENGTH] {
            drop(receive(&mut inbox, length).await);
            // It waits for what comes next.
            inbox.make_room();
            let kept = inbox.buffer.capacity() + inbox.previous.capacity();
            assert!((READ_BYTES / 2..KEPT_BYTES).contains(&kept), "{kept} bytes after {length}");
        }
    }
}
