//! Decodes one Zstandard frame with a context that the thread reuses.
//!
//! It uses the streaming decoder, as consumers do. The one-shot decoder skips checks of the window and of block sizes.

use std::cell::Cell;

use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer};

use super::{Output, take_number};
use crate::codec::UNPACK_CHUNK;

const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const MAX_BLOCK: u64 = 128 * 1024;
/// The window of level 19. The decoder reserves a whole window, and touches only the part that it fills.
const MAX_WINDOW: u64 = 8 * 1024 * 1024;
/// Only frames up to this size use the thread's context, which limits the memory that it keeps resident.
const MAX_KEPT_OUTPUT: u64 = 512 * 1024;
/// The filled part of the window may be this many times `max_buffered`.
const WINDOW_FACTOR: u64 = 3;

thread_local! {
    static CONTEXT: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

/// Decodes the frame into `output`. `None` if it is corrupt, needs too much memory, or is followed by other bytes. The
/// caller then falls back on the general decoder.
pub(super) fn decode(frame: &[u8], output: &mut Output<'_>) -> Option<()> {
    let Sizes { window, content, bound } = Sizes::of(frame)?;
    // The decoder fills no more of its window than the content needs. `max_buffered` is the caller's limit on the
    // decompressed bytes that it has not consumed yet.
    if window > MAX_WINDOW || window.min(bound) / WINDOW_FACTOR > output.max_buffered as u64 {
        return None;
    }

    // A context that once had a larger window would accept matches that reach beyond this frame's window.
    // So the thread's context is used only if the whole content fits into the window, where no match can reach that
    // far.
    let reuses = bound <= window.min(MAX_KEPT_OUTPUT);
    // `try_with` fails only while the thread is ending.
    let kept = if reuses { CONTEXT.try_with(Cell::take).ok()? } else { None };
    let mut context = kept.or_else(DCtx::try_create)?;

    let mut input = InBuffer::around(frame);
    // `limit` bounds the total output, so a frame that produces more than its headers allow fails in `commit`.
    output.limit = output.limit.min(bound);
    loop {
        let mut space = OutBuffer::around(output.space(UNPACK_CHUNK));
        // The decoder returns 0 once the frame is complete and all its output is flushed.
        let is_complete = context.decompress_stream(&mut space, &mut input).ok()? == 0;
        let length = space.pos();
        // `commit` passes the bytes on to the caller's callback. It fails if that stops, or if the total or the
        // unconsumed bytes exceed their limit.
        output.commit(length)?;
        if is_complete {
            break;
        }
        // No output despite free space means that the frame is truncated.
        if length == 0 {
            return None;
        }
    }

    // Only a context that has completed its frame is ready for another.
    if reuses {
        CONTEXT.set(Some(context));
    }
    (input.pos() == frame.len() && content.is_none_or(|size| size == output.total)).then_some(())
}

/// What the headers of a frame and its blocks declare (RFC 8878, section 3.1.1).
struct Sizes {
    /// How far back a match may reach, in bytes.
    window: u64,
    /// The decompressed size, if the frame declares it.
    content: Option<u64>,
    /// The content is at most this long.
    bound: u64,
}

impl Sizes {
    /// Reads the headers without decompressing. `None` if the frame is truncated or has another magic number.
    fn of(frame: &[u8]) -> Option<Sizes> {
        const SINGLE_SEGMENT: u8 = 0x20;
        const RLE_BLOCK: u64 = 1;

        let (&flags, mut rest) = frame.strip_prefix(&MAGIC)?.split_first()?;
        // A single-segment frame has no window descriptor, and its window is its content size.
        let window_descriptor = if flags & SINGLE_SEGMENT == 0 { Some(take_number(&mut rest, 1)?) } else { None };
        // The two lowest flag bits give the size of the dictionary id, which is skipped.
        let _dictionary = take_number(&mut rest, [0, 1, 2, 4][usize::from(flags & 3)])?;
        // The two highest flag bits give the size of the content size field. Its two-byte form is stored minus 256.
        let content = match flags >> 6 {
            0 if window_descriptor.is_some() => None,
            1 => Some(take_number(&mut rest, 2)? + 256),
            code => Some(take_number(&mut rest, 1 << code)?),
        };
        // The descriptor has five bits of exponent and three of mantissa: 2^(10 + exponent) * (1 + mantissa / 8).
        let window = window_descriptor.map(|code| (8 + (code & 7)) << (7 + (code >> 3))).or(content)?;

        let mut bound = 0;
        loop {
            // A block header has a bit that marks the last block, two bits of type, and the size.
            let header = take_number(&mut rest, 3)?;
            // A run-length block stores one byte, and its size is the number of repetitions.
            let stored = if (header >> 1) & 3 == RLE_BLOCK { 1 } else { header >> 3 };
            rest = rest.get(stored as usize..)?;
            // The format limits a block's output to the window and to `MAX_BLOCK`.
            bound += if stored == 0 { 0 } else { window.min(MAX_BLOCK) };
            if header & 1 == 1 {
                return Some(Sizes { window, content, bound: content.unwrap_or(bound) });
            }
        }
    }
}
