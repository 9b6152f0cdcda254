//! The fast path of validation: decompresses block by block into a buffer that the thread reuses.
//!
//! It only ever accepts. For corrupt, unusual or unportable input it returns `None`, and the caller starts again with
//! [`Unpacker`], which decides and reports the error. Input is portable if every supported client can decompress it.

mod lz4;
mod zstd;

use std::cell::Cell;

use super::{Codec, DecompressionLimit, UNPACK_CHUNK, Unpacker, snappy};

/// A thread keeps a buffer up to this size.
const MAX_KEPT_BUFFER: usize = 256 * 1024;

thread_local! {
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Decompresses `input`, and passes the output to `consume` in pieces. `consume` gets the bytes that it has not
/// consumed yet, and returns how many it consumes, or `None` to stop.
///
/// Returns `Some` if the input is valid and portable, its output is within `limit` bytes, and `consume` has consumed
/// all of it. Between two calls, `consume` may leave at most `max_buffered` bytes, such as an incomplete record.
pub(crate) fn decompress(
    codec: Codec,
    input: &[u8],
    limit: DecompressionLimit,
    max_buffered: usize,
    consume: &mut dyn FnMut(&[u8]) -> Option<usize>,
) -> Option<()> {
    // `try_with` fails only while the thread is exiting.
    let buffer = BUFFER.try_with(Cell::take).ok()?;
    let mut output = Output { buffer, pending: 0, total: 0, limit: limit.0, max_buffered, consume };
    let decoded = match codec {
        Codec::Lz4 => lz4::decode(input, &mut output),
        Codec::Zstd => zstd::decode(input, &mut output),
        // Snappy decompresses a whole block at once, so no block may exceed `max_buffered`. `largest_block` gives
        // `None` for malformed input.
        Codec::Snappy if snappy::largest_block(input).is_none_or(|bytes| bytes > max_buffered) => None,
        _ => decode_stream(codec, input, &mut output),
    };

    // A larger buffer is freed, so that one big batch does not hold that memory for the life of the thread.
    if output.buffer.capacity() <= MAX_KEPT_BUFFER {
        BUFFER.set(output.buffer);
    }
    decoded.filter(|()| output.pending == 0)
}

/// Decodes a codec that has no fast decoder with the general `Unpacker`, in chunks.
fn decode_stream(codec: Codec, input: &[u8], output: &mut Output<'_>) -> Option<()> {
    let mut stream = Unpacker::new(codec, input, DecompressionLimit(output.limit)).ok()?;
    loop {
        match stream.read(output.space(UNPACK_CHUNK)).ok()? {
            0 => return stream.is_portable().then_some(()),
            length => output.commit(length)?,
        }
    }
}

/// Receives a decoder's output, and passes it on to `consume`.
struct Output<'a> {
    buffer: Vec<u8>,
    /// Bytes at the front of the buffer that are not consumed yet. What follows them is stale.
    pending: usize,
    /// The bytes decompressed so far, which must not exceed `limit`.
    total: u64,
    limit: u64,
    max_buffered: usize,
    consume: &'a mut dyn FnMut(&[u8]) -> Option<usize>,
}

impl Output<'_> {
    /// Where the next bytes go.
    fn space(&mut self, length: usize) -> &mut [u8] {
        let end = self.pending + length;
        if self.buffer.len() < end {
            self.buffer.resize(end, 0);
        }
        &mut self.buffer[self.pending..end]
    }

    /// Passes on the first `length` bytes of the space.
    /// Unconsumed bytes move to the front of the buffer. `None` if `consume` stops or a limit is exceeded.
    fn commit(&mut self, length: usize) -> Option<()> {
        self.total += length as u64;
        let end = self.pending + length;
        let consumed = (self.consume)(&self.buffer[..end])?;
        if consumed > 0 {
            self.buffer.copy_within(consumed..end, 0);
        }
        self.pending = end - consumed;
        (self.total <= self.limit && self.pending <= self.max_buffered).then_some(())
    }
}

/// Takes a little-endian number of up to eight bytes.
#[inline(always)]
fn take_number(rest: &mut &[u8], bytes: usize) -> Option<u64> {
    Some(rest.split_off(..bytes)?.iter().rev().fold(0, |number, &byte| (number << 8) | u64::from(byte)))
}
