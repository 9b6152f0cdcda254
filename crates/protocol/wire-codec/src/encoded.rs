//! `Encoded`: a message ready to be sent, in pieces, so that large record data is never copied into one buffer.

use bytes::{Bytes, BytesMut};

use crate::error::EncodeError;

/// One part of an encoded message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// Bytes in memory.
    Bytes(Bytes),
    /// The file slice with this index goes here.
    Deferred(u32),
}

/// An encoded message, whose pieces must be sent in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Encoded {
    /// The pieces in order. None of them is an empty buffer.
    pub pieces: Vec<Piece>,
    pub(crate) length: usize,
}

impl Encoded {
    /// How many bytes all pieces have together, file slices included.
    pub fn length(&self) -> usize {
        self.length
    }

    /// The message in one buffer. This copies it if it has more than one piece.
    /// Fails if a piece is a file slice.
    pub fn into_bytes(self) -> Result<Bytes, EncodeError> {
        match self.pieces.as_slice() {
            [] => return Ok(Bytes::new()),
            [Piece::Bytes(only)] => return Ok(only.clone()),
            _ => {}
        }
        // A deferred piece has only the index of a file slice. The code that writes to the socket has its bytes.
        if self.pieces.iter().any(|piece| matches!(piece, Piece::Deferred(_))) {
            return Err(EncodeError::Deferred);
        }
        let mut whole = BytesMut::with_capacity(self.length);
        for piece in &self.pieces {
            if let Piece::Bytes(bytes) = piece {
                whole.extend_from_slice(bytes);
            }
        }
        Ok(whole.freeze())
    }
}
