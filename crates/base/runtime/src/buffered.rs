//! Buffered reads for a socket under TLS. rustls reads 4 to 18 KiB at a time, which would be one system call each.
//!
//! A stream holds a buffer only while it has unread bytes. An empty buffer is returned to a thread-local slot for
//! reuse.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// Four full TLS records with their headers and tags.
const BUFFER_BYTES: usize = 65 * 1024;

thread_local! {
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A stream whose reads can be buffered. Writes pass through.
#[derive(Debug)]
pub struct BufferedReads<S> {
    stream: S,
    is_enabled: bool,
    buffer: Vec<u8>,
    /// The start of the unread bytes in `buffer`.
    position: usize,
    delivered: usize,
}

impl<S> BufferedReads<S> {
    /// Reads are not buffered before [`BufferedReads::enable`], so a handshake takes no buffer.
    pub fn new(stream: S) -> BufferedReads<S> {
        BufferedReads { stream, is_enabled: false, buffer: Vec::new(), position: 0, delivered: 0 }
    }

    /// Starts buffering.
    pub fn enable(&mut self) {
        self.is_enabled = true;
    }

    /// The capacity of the stream's buffer. Zero if there are no unread bytes.
    pub fn memory(&self) -> usize {
        self.buffer.capacity()
    }

    /// The bytes that buffered reads have returned since the last call.
    pub fn take_delivered(&mut self) -> usize {
        std::mem::take(&mut self.delivered)
    }

    /// The underlying stream.
    pub fn get_ref(&self) -> &S {
        &self.stream
    }
}

impl<S: AsyncRead + Unpin> BufferedReads<S> {
    /// Copies unread bytes to `output`. If there are none, it first reads once from the stream. At the end of the
    /// stream it copies nothing, which reports the end to the caller.
    fn poll_buffered(&mut self, context: &mut Context<'_>, output: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.buffer.is_empty() {
            // `try_with` fails only while the thread exits. A new buffer is allocated then.
            self.buffer = SPARE.try_with(Cell::take).unwrap_or_default();
            self.buffer.reserve_exact(BUFFER_BYTES);
            let read = pin!(self.stream.read_buf(&mut self.buffer));
            ready!(read.poll(context))?;
        }
        let length = output.remaining().min(self.buffer.len() - self.position);
        output.put_slice(&self.buffer[self.position..][..length]);
        self.position += length;
        self.delivered = self.delivered.saturating_add(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BufferedReads<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, output: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.is_enabled {
            return Pin::new(&mut this.stream).poll_read(context, output);
        }
        let read = this.poll_buffered(context, output);
        // A buffer without unread bytes is given up, even after a pending or failed read, so an idle stream has none.
        if this.position == this.buffer.len() {
            this.position = 0;
            this.buffer.clear();
            let buffer = std::mem::take(&mut this.buffer);
            // If the thread is exiting, the buffer is freed instead.
            let _ = SPARE.try_with(|spare| spare.set(buffer));
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BufferedReads<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_mebibyte_takes_sixteen_reads_and_leaves_no_buffer() {
        let sent: Vec<u8> = (0..1u32 << 20).map(|index| (index % 251) as u8).collect();
        let mut stream = BufferedReads::new(&sent[..]);
        stream.enable();
        let (mut received, mut reads, mut chunk) = (Vec::new(), 0, [0; 4096]);
        while received.len() < sent.len() {
            let before = stream.get_ref().len();
            let length = stream.read(&mut chunk).await.unwrap();
            received.extend_from_slice(&chunk[..length]);
            reads += usize::from(stream.get_ref().len() < before);
        }
        assert!(received == sent);
        assert_eq!(stream.read(&mut chunk).await.unwrap(), 0);
        assert_eq!((reads, stream.memory()), (16, 0));
    }
}
