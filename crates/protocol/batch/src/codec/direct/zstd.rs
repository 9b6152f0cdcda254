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

pub(super) fn decode(frame: &[u8], output: &mut Output<'_>) -> Option<()> {
    let Sizes { window, content, bound } = Sizes::of(frame)?;
    if window > MAX_WINDOW || window.min(bound) / WINDOW_FACTOR > output.max_buffered as u64 {
        return None;
    }

    // A context that once had a larger window would accept matches that reach beyond this frame's window.
    let reuses = bound <= window.min(MAX_KEPT_OUTPUT);
    let kept = if reuses { CONTEXT.try_with(Cell::take).ok()? } else { None };
    let mut context = kept.or_else(DCtx::try_create)?;

    let mut input = InBuffer::around(frame);
    output.limit = output.limit.min(bound);
    loop {
        let mut space = OutBuffer::around(output.space(UNPACK_CHUNK));
        let is_complete = context.decompress_stream(&mut space, &mut input).ok()? == 0;
        let length = space.pos();
        output.commit(length)?;
        if is_complete {
            break;
        }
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
    window: u64,
    content: Option<u64>,
    /// The content is at most this long.
    bound: u64,
}

impl Sizes {
    fn of(frame: &[u8]) -> Option<Sizes> {
        const SINGLE_SEGMENT: u8 = 0x20;
        const RLE_BLOCK: u64 = 1;

        let (&flags, mut rest) = frame.strip_prefix(&MAGIC)?.split_first()?;
        let window = if flags & SINGLE_SEGMENT == 0 { Some(take_number(&mut rest, 1)?) } else { None };
        let _dictionary = take_number(&mut rest, [0, 1, 2, 4][usize::from(flags & 3)])?;
        let content = match flags >> 6 {
            0 if window.is_some() => None,
            1 => Some(take_number(&mut rest, 2)? + 256),
            code => Some(take_number(&mut rest, 1 << code)?),
        };
        let window = window.map(|code| (8 + (code & 7)) << (7 + (code >> 3))).or(content)?;
        let mut bound = 0;
        loop {
            let header = take_number(&mut rest, 3)?;
            let stored = if (header >> 1) & 3 == RLE_BLOCK { 1 } else { header >> 3 };
            rest = rest.get(stored as usize..)?;
            bound += if stored == 0 { 0 } else { window.min(MAX_BLOCK) };
            if header & 1 == 1 {
                return Some(Sizes { window, content, bound: content.unwrap_or(bound) });
            }
        }
    }
}
