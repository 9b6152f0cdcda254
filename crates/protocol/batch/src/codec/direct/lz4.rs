//! Decodes one LZ4 frame of independent blocks, and checks its portability in the same pass.

use std::hash::Hasher;

use twox_hash::XxHash32;

use super::{Output, take_number};
use crate::codec::UNPACK_CHUNK;
use crate::codec::lz4::{
    BLOCK_CHECKSUMS, CONTENT_CHECKSUM, CONTENT_SIZE, INDEPENDENT_BLOCKS, LAST_LITERALS, LAST_MATCH_MARGIN, MAGIC,
    MIN_MATCH, UNCOMPRESSED,
};

const VERSION: u8 = 0x40;
/// Short copies have a fixed length, and may write this far past the end of their data.
const SLACK: usize = 32;

pub(super) fn decode(frame: &[u8], output: &mut Output<'_>) -> Option<()> {
    let descriptor = frame.strip_prefix(&MAGIC)?;
    let (&[flags, size_code], mut rest) = descriptor.split_first_chunk::<2>()?;
    let required_flags = flags & !(BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM);
    if required_flags != (VERSION | INDEPENDENT_BLOCKS) || !matches!(size_code, 0x40 | 0x50 | 0x60 | 0x70) {
        return None;
    }

    let max_block = (1usize << (8 + 2 * (size_code >> 4))).min(output.max_buffered);
    let content_size = if flags & CONTENT_SIZE == 0 { None } else { Some(take_number(&mut rest, 8)?) };
    let checksum = XxHash32::oneshot(0, &descriptor[..descriptor.len() - rest.len()]);
    take_checksum(&mut rest, 1, (checksum >> 8) & 0xff)?;

    let mut content = (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0));
    while let header @ 1.. = take_number(&mut rest, 4)? as u32 {
        let block = rest.split_off(..(header & !UNCOMPRESSED) as usize)?;
        if block.is_empty() || block.len() > max_block {
            return None;
        }
        if flags & BLOCK_CHECKSUMS != 0 {
            take_checksum(&mut rest, 4, XxHash32::oneshot(0, block))?;
        }

        let length = if header & UNCOMPRESSED == 0 {
            decode_growing(block, max_block, output)?
        } else {
            output.space(block.len()).copy_from_slice(block);
            block.len()
        };
        if let Some(content) = &mut content {
            content.write(output.space(length));
        }
        output.commit(length)?;
    }

    if let Some(content) = content {
        take_checksum(&mut rest, 4, content.finish_32())?;
    }
    (rest.is_empty() && content_size.is_none_or(|size| size == output.total)).then_some(())
}

fn take_checksum(rest: &mut &[u8], bytes: usize, expected: u32) -> Option<()> {
    (take_number(rest, bytes)? == u64::from(expected)).then_some(())
}

/// A frame may declare blocks of 4 MiB for a small batch, so the space starts at an estimate.
fn decode_growing(block: &[u8], max_block: usize, output: &mut Output<'_>) -> Option<usize> {
    let mut space = UNPACK_CHUNK.max(8 * block.len());
    loop {
        match decode_block(block, output.space(space.min(max_block) + SLACK)) {
            None if space < max_block => space *= 4,
            length => return length.filter(|&length| length <= max_block),
        }
    }
}

/// Returns the decoded length. A block is a list of sequences: token, literals, match offset, match length.
#[inline(never)]
fn decode_block(mut rest: &[u8], output: &mut [u8]) -> Option<usize> {
    let mut at = 0;
    let mut last_match = LAST_MATCH_MARGIN;
    loop {
        let (token, offset) = match rest.first_chunk::<18>() {
            // At most 14 literals, and not the last sequence.
            Some(head) if head[0] < 0xf0 => {
                let literals = usize::from(head[0] >> 4);
                output.get_mut(at..at + 16)?.copy_from_slice(&head[1..17]);
                at += literals;
                rest = &rest[literals + 3..];
                (head[0], usize::from(u16::from_le_bytes([head[literals + 1], head[literals + 2]])))
            }
            _ => {
                let token = *rest.split_off_first()?;
                let literals = take_length(&mut rest, token >> 4)?;
                output.get_mut(at..at + literals)?.copy_from_slice(rest.split_off(..literals)?);
                at += literals;
                if rest.is_empty() {
                    return (literals >= LAST_LITERALS && last_match + literals >= LAST_MATCH_MARGIN).then_some(at);
                }
                (token, take_number(&mut rest, 2)? as usize)
            }
        };

        let from = at.checked_sub(offset)?;
        let length = MIN_MATCH + take_length(&mut rest, token & 0x0f)?;
        if length <= SLACK && length <= offset {
            let window = output.get_mut(from..at + SLACK)?;
            let source = *window.first_chunk::<SLACK>()?;
            *window.last_chunk_mut::<SLACK>()? = source;
        } else {
            repeat(output.get_mut(from..at + length)?, offset)?;
        }
        at += length;
        last_match = length;
    }
}

#[inline(always)]
fn take_length(rest: &mut &[u8], nibble: u8) -> Option<usize> {
    let mut length = usize::from(nibble);
    let mut continues = nibble == 0x0f;
    while continues {
        let byte = *rest.split_off_first()?;
        length += usize::from(byte);
        continues = byte == 0xff;
    }
    Some(length)
}

/// Fills the window with repetitions of its first `filled` bytes.
fn repeat(window: &mut [u8], mut filled: usize) -> Option<()> {
    while 0 < filled && filled < window.len() {
        let length = filled.min(window.len() - filled);
        window.copy_within(..length, filled);
        filled += length;
    }
    (filled > 0).then_some(())
}
