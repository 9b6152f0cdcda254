//! The send queue of a connection. One vectored write sends many encoded requests.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::AsyncWrite;
use wire::{Encoded, Piece};

/// The maximum number of slices in one write.
const SLICES: usize = 64;

/// The unsent bytes, in order.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pieces: VecDeque<Bytes>,
}

impl Outbox {
    /// Appends a request. Requests have no pieces that come from a file.
    pub(super) fn push(&mut self, encoded: Encoded) {
        self.pieces.extend(encoded.pieces.into_iter().filter_map(|piece| match piece {
            Piece::Bytes(bytes) => Some(bytes),
            // A deferred piece stands for a slice of a file, which only a broker's responses have.
            Piece::Deferred(_) => None,
        }));
    }

    /// Writes until the queue is empty or the socket is full.
    pub(super) fn poll_flush<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.pieces.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let count = self.pieces.len().min(SLICES);
            for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
                *slice = IoSlice::new(piece);
            }
            let written = ready!(Pin::new(&mut *stream).poll_write_vectored(context, &slices[..count]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written);
        }
        // TLS buffers the bytes that the socket did not accept.
        Pin::new(stream).poll_flush(context)
    }

    /// Removes the first `written` bytes from the queue.
    fn advance(&mut self, mut written: usize) {
        while let Some(piece) = self.pieces.front_mut() {
            if piece.len() > written {
                piece.advance(written);
                return;
            }
            written -= piece.len();
            self.pieces.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_write_may_end_at_any_byte() {
        for written_bytes in 0..=6 {
            let mut outbox = Outbox { pieces: [&b"ab"[..], b"c", b"def"].map(Bytes::from_static).into() };
            outbox.advance(written_bytes);
            let rest: Vec<u8> = outbox.pieces.iter().flatten().copied().collect();
            assert_eq!(rest, &b"abcdef"[written_bytes..]);
        }
    }
}
