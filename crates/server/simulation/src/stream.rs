//! The end of a connection at a real client or a test's server: bytes on its side, and frames on the network's.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::UnboundedReceiver;
use wire::frame::LENGTH_SIZE;

use crate::clients::TimeSlice;
use crate::network::{End, Network, Outbound};

pub(crate) struct FrameStream {
    network: Network,
    time_slice: Arc<TimeSlice>,
    /// `None` after a shutdown.
    outbound: Option<Outbound>,
    inbound: UnboundedReceiver<bytes::Bytes>,
    /// The start of a frame that the client has not finished.
    unsent: BytesMut,
    unread: BytesMut,
}

impl FrameStream {
    pub(crate) fn new(network: Network, time_slice: Arc<TimeSlice>, end: End) -> FrameStream {
        let End { outbound, inbound } = end;
        FrameStream {
            network,
            time_slice,
            outbound: Some(outbound),
            inbound,
            unsent: BytesMut::new(),
            unread: BytesMut::new(),
        }
    }
}

/// The size of the first frame with its length, if it is complete.
fn complete_frame(bytes: &[u8]) -> Option<usize> {
    let size = LENGTH_SIZE + u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    (size <= bytes.len()).then_some(size)
}

impl AsyncWrite for FrameStream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        let Some(outbound) = &stream.outbound else { return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())) };

        stream.unsent.extend_from_slice(bytes);
        while let Some(size) = complete_frame(&stream.unsent) {
            let delay = stream.time_slice.end_early() + stream.network.latency();
            outbound.send_after(delay, stream.unsent.split_to(size).freeze());
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.outbound = None;
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for FrameStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            let Some(frame) = ready!(self.inbound.poll_recv(context)) else { return Poll::Ready(Ok(())) };
            self.unread.put_u32(frame.len() as u32);
            self.unread.extend_from_slice(&frame);
        }

        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..count]);
        self.unread.advance(count);
        Poll::Ready(Ok(()))
    }
}
