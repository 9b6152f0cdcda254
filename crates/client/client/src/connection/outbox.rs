//! Encoded requests on their way to the socket: many of them leave in one vectored write.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::AsyncWrite;
use wire::{Encoded, Piece};

/// Slices that go into one write; more wait for the next.
const SLICES: usize = 64;

/// What is to be sent, in order.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pieces: VecDeque<Bytes>,
}

impl Outbox {
    /// Appends a request. Requests have no pieces that come from a file.
    pub(super) fn push(&mut self, encoded: Encoded) {
        self.pieces.extend(encoded.pieces.into_iter().filter_map(|piece| match piece {
            Piece::Bytes(bytes) => Some(bytes),
            Piece::Deferred(_) => None,
        }));
    }

    /// Sends until everything is gone or the socket is full.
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
        // TLS takes more than the socket does, and keeps the rest.
        Pin::new(stream).poll_flush(context)
    }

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
    fn a_write_may_end_anywhere() {
        for cut in 0..=6 {
            let mut outbox = Outbox { pieces: [&b"ab"[..], b"c", b"def"].map(Bytes::from_static).into() };
            outbox.advance(cut);
            let rest: Vec<u8> = outbox.pieces.iter().flatten().copied().collect();
            assert_eq!(rest, &b"abcdef"[cut..]);
        }
    }
}
