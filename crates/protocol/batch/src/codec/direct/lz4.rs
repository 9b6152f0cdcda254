//! Decodes one LZ4 frame of independent blocks, and checks its portability in the same pass.

use std::hash::Hasher;

use twox_hash::XxHash32;

use super::{Output, take_number};
use crate::codec::UNPACK_CHUNK;
use crate::codec::lz4::{
    BLOCK_CHECKSUMS, CONTENT_CHECKSUM, CONTENT_SIZE, INDEPENDENT_BLOCKS, LAST_LITERALS, LAST_MATCH_MARGIN, MAGIC,
    MIN_MATCH, UNCOMPRESSED,
};

/// Version 1 of the frame format, in the two highest bits of the flags.
const VERSION: u8 = 0x40;
/// Short copies have a fixed length, and may write this far past the end of their data.
const SLACK: usize = 32;

/// Decodes the frame into `output`. `None` if it is corrupt, exceeds a limit, or is not portable, which means that some
/// supported client could not decompress it. The caller then falls back on the general decoder.
pub(super) fn decode(frame: &[u8], output: &mut Output<'_>) -> Option<()> {
    let descriptor = frame.strip_prefix(&MAGIC)?;
    let (&[flags, size_code], mut rest) = descriptor.split_first_chunk::<2>()?;
    // Checksums and the content size are optional. Any other flag, such as a dictionary, is left to the general
    // decoder. The four size codes stand for blocks of 64 KiB, 256 KiB, 1 MiB and 4 MiB.
    let required_flags = flags & !(BLOCK_CHECKSUMS | CONTENT_SIZE | CONTENT_CHECKSUM);
    if required_flags != (VERSION | INDEPENDENT_BLOCKS) || !matches!(size_code, 0x40 | 0x50 | 0x60 | 0x70) {
        return None;
    }

    // The size codes 4 to 7 in the high nibble give 2^16 to 2^22 bytes. A block is decoded as a whole, so it must also
    // fit into `max_buffered`, the limit on undelivered output.
    let max_block = (1usize << (8 + 2 * (size_code >> 4))).min(output.max_buffered);
    let content_size = if flags & CONTENT_SIZE == 0 { None } else { Some(take_number(&mut rest, 8)?) };
    // The header checksum is the second byte of the descriptor's xxHash. All hashes of the format have the seed 0.
    let checksum = XxHash32::oneshot(0, &descriptor[..descriptor.len() - rest.len()]);
    take_checksum(&mut rest, 1, (checksum >> 8) & 0xff)?;

    let mut content_hash = (flags & CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0));
    // A block header has the block's size, and a highest bit that marks it as uncompressed. Zero is the end mark.
    while let header @ 1.. = take_number(&mut rest, 4)? as u32 {
        let block = rest.split_off(..(header & !UNCOMPRESSED) as usize)?;
        // Some clients take an empty block for the end mark, so it is not portable.
        if block.is_empty() || block.len() > max_block {
            return None;
        }
        if flags & BLOCK_CHECKSUMS != 0 {
            take_checksum(&mut rest, 4, XxHash32::oneshot(0, block))?;
        }

        // `output.space(n)` is the next `n` bytes of the output buffer. They stay in place until `commit`.
        let length = if header & UNCOMPRESSED == 0 {
            decode_growing(block, max_block, output)?
        } else {
            output.space(block.len()).copy_from_slice(block);
            block.len()
        };
        if let Some(content_hash) = &mut content_hash {
            // The space still holds the block that was just decoded.
            content_hash.write(output.space(length));
        }
        // This passes the block to the consumer of the records, and adds its length to `output.total`. It returns
        // `None` if the consumer stops or a limit on the output is exceeded.
        output.commit(length)?;
    }

    if let Some(content_hash) = content_hash {
        take_checksum(&mut rest, 4, content_hash.finish_32())?;
    }
    (rest.is_empty() && content_size.is_none_or(|size| size == output.total)).then_some(())
}

/// Takes a little-endian checksum of this many bytes. `None` if it is missing or differs from `expected`.
fn take_checksum(rest: &mut &[u8], bytes: usize, expected: u32) -> Option<()> {
    (take_number(rest, bytes)? == u64::from(expected)).then_some(())
}

/// Decodes a block into the output's space, and returns its length. A frame may declare blocks of 4 MiB for a small
/// batch, so the space starts at an estimate, eight times the compressed size.
fn decode_growing(block: &[u8], max_block: usize, output: &mut Output<'_>) -> Option<usize> {
    let mut space = UNPACK_CHUNK.max(8 * block.len());
    loop {
        match decode_block(block, output.space(space.min(max_block) + SLACK)) {
            // A lack of space looks the same as corruption, so a failure is final only at the maximum size.
            None if space < max_block => space *= 4,
            length => return length.filter(|&length| length <= max_block),
        }
    }
}

/// Returns the decoded length. A block is a list of sequences: token, literals, match offset, match length.
/// `None` if the block is corrupt, ends in a way that liblz4 rejects, or does not fit into `output`.
#[inline(never)]
fn decode_block(mut rest: &[u8], output: &mut [u8]) -> Option<usize> {
    let mut at = 0;
    // The length of the previous match. It starts at the margin, so that a block without a match passes that check.
    let mut last_match = LAST_MATCH_MARGIN;
    loop {
        // The token's high nibble is the number of literals, and its low nibble the match length. 18 bytes cover the
        // token, 14 literals, the two bytes of the offset, and at least one byte after them.
        let (token, offset) = match rest.first_chunk::<18>() {
            // At most 14 literals, and not the last sequence.
            Some(head) if head[0] < 0xf0 => {
                let literals = usize::from(head[0] >> 4);
                // A copy of fixed length is faster. Later output overwrites the excess bytes.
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
                    // The last sequence has only literals. The format requires enough of them, and a margin between the
                    // start of the last match and the end of the block.
                    return (literals >= LAST_LITERALS && last_match + literals >= LAST_MATCH_MARGIN).then_some(at);
                }
                (token, take_number(&mut rest, 2)? as usize)
            }
        };

        let from = at.checked_sub(offset)?;
        let length = MIN_MATCH + take_length(&mut rest, token & 0x0f)?;
        // A short match that does not overlap its own output takes one copy of fixed length.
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

/// Completes a length from a token's nibble. The nibble 15 is followed by bytes to add, up to the first below 255.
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
/// `None` for 0, which is an invalid match offset.
fn repeat(window: &mut [u8], mut filled: usize) -> Option<()> {
    while 0 < filled && filled < window.len() {
        let length = filled.min(window.len() - filled);
        window.copy_within(..length, filled);
        filled += length;
    }
    (filled > 0).then_some(())
}
