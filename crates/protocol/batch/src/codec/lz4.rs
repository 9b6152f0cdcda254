//! The LZ4 frame format. Frames are written as in Kafka: independent blocks of 64 KiB, without content size or content
//! checksum. The reader accepts any valid frame, and stops at its end.

use std::borrow::Cow;
use std::io::{self, Write};

use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

pub(super) const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
pub(super) const INDEPENDENT_BLOCKS: u8 = 0x20;
pub(super) const BLOCK_CHECKSUMS: u8 = 0x10;
pub(super) const CONTENT_SIZE: u8 = 0x08;
pub(super) const CONTENT_CHECKSUM: u8 = 0x04;
/// The bit in a block's header that marks it as stored without compression. The other bits are its size.
pub(super) const UNCOMPRESSED: u32 = 1 << 31;

pub(super) type Unpacker<'a> = FrameDecoder<&'a [u8]>;

pub(super) fn unpacker(input: &[u8]) -> Unpacker<'_> {
    FrameDecoder::new(input)
}

/// Whether this is one complete frame that Java and liblz4 can read. Java rejects legacy frames and linked blocks, and
/// librdkafka rejects trailing bytes. The checksums are left to the decoder.
pub(super) fn is_portable(frame: &[u8]) -> bool {
    skip_portable_frame(frame).is_some_and(<[u8]>::is_empty)
}

/// Returns the bytes after the frame.
/// `None` if the frame is truncated or not portable.
fn skip_portable_frame(frame: &[u8]) -> Option<&[u8]> {
    let (&[flags, _block_size], rest) = frame.strip_prefix(&MAGIC)?.split_first_chunk::<2>()?;
    if flags & INDEPENDENT_BLOCKS == 0 {
        return None;
    }
    let bytes_for = |flag: u8, bytes: usize| if flags & flag == 0 { 0 } else { bytes };
    // This skips the optional content size and the one byte of the header checksum.
    let mut rest = rest.get(bytes_for(CONTENT_SIZE, 8) + 1..)?;
    loop {
        let (header, after) = rest.split_first_chunk::<4>()?;
        let header = u32::from_le_bytes(*header);
        // A zero header is the end mark.
        if header == 0 {
            return after.get(bytes_for(CONTENT_CHECKSUM, 4)..);
        }
        let (block, after) = after.split_at_checked((header & !UNCOMPRESSED) as usize)?;
        // Some readers take an empty block for the end mark, and others continue after it.
        let is_valid = if header & UNCOMPRESSED == 0 { has_valid_end(block)? } else { !block.is_empty() };
        if !is_valid {
            return None;
        }
        rest = after.get(bytes_for(BLOCK_CHECKSUMS, 4)..)?;
    }
}

/// The block format requires this many literals at the end of a block. liblz4 checks it, and `lz4_flex` does not.
pub(super) const LAST_LITERALS: usize = 5;
/// The last match must start at least this many bytes before the end. liblz4 checks it in blocks that are nearly full.
pub(super) const LAST_MATCH_MARGIN: usize = 12;
pub(super) const MIN_MATCH: usize = 4;

/// Whether a compressed block respects [`LAST_LITERALS`] and [`LAST_MATCH_MARGIN`].
/// `None` if the block is truncated. A block is a list of sequences, each with a token, literals and a match.
fn has_valid_end(block: &[u8]) -> Option<bool> {
    // Completes a length from a token's nibble. The nibble 15 is followed by bytes to add, up to the first below 255.
    let length = |nibble: u8, at: &mut usize| {
        let mut length = usize::from(nibble);
        let mut continues = nibble == 0x0f;
        while continues {
            let byte = *block.get(*at)?;
            *at += 1;
            length += usize::from(byte);
            continues = byte == 0xff;
        }
        Some(length)
    };

    let mut at = 0;
    // The length of the previous match. It starts at the margin, so that a block without a match passes that check.
    let mut last_match = LAST_MATCH_MARGIN;
    loop {
        // The token's high nibble starts the number of literals, and its low nibble the match length minus `MIN_MATCH`.
        let token = *block.get(at)?;
        at += 1;
        let literals = length(token >> 4, &mut at)?;
        at += literals;
        // The last sequence has only literals.
        if at == block.len() {
            return Some(literals >= LAST_LITERALS && last_match + literals >= LAST_MATCH_MARGIN);
        }
        // Skip the match's offset of two bytes. The rest of its length follows.
        at += 2;
        last_match = MIN_MATCH + length(token & 0x0f, &mut at)?;
    }
}

/// Corrects the checksum of a frame header. In record format 0, Kafka and its clients computed it over the wrong bytes
/// (KAFKA-3160), and readers ignore it.
pub(crate) fn repair_header(frame: &[u8]) -> Cow<'_, [u8]> {
    const FLAGS_AT: usize = 4;
    const HAS_CONTENT_SIZE: u8 = 0x08;
    let has_content_size = frame.get(FLAGS_AT).is_some_and(|flags| flags & HAS_CONTENT_SIZE != 0);
    // The checksum follows the flags, the block size byte and the optional content size of eight bytes.
    let checksum_at = FLAGS_AT + if has_content_size { 10 } else { 2 };
    let mut frame = Cow::Borrowed(frame);
    if checksum_at < frame.len() {
        // It is the second byte of the xxHash of these fields, with the seed 0.
        let checksum = twox_hash::XxHash32::oneshot(0, &frame[FLAGS_AT..checksum_at]) >> 8;
        frame.to_mut()[checksum_at] = checksum as u8;
    }
    frame
}

pub(super) fn pack(input: &[u8]) -> io::Result<Vec<u8>> {
    let frame = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
    // The capacity is only an estimate: half of the input, and room for the framing.
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::with_capacity(input.len() / 2 + 64));
    encoder.write_all(input)?;
    encoder.finish().map_err(io::Error::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn frame_begins_as_kafkas_does() {
        // Magic 0x184d2204 little endian, version 01 with independent blocks, block size 4 (64 KiB).
        assert_eq!(pack(b"hello hello hello").unwrap()[..6], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40]);
    }

    #[test]
    fn every_kind_of_frame_is_read() {
        let input = b"some text that repeats, some text that repeats ".repeat(9000);
        for mode in [BlockMode::Independent, BlockMode::Linked] {
            for checksums in [false, true] {
                let frame = FrameInfo::new()
                    .block_size(BlockSize::Max256KB)
                    .block_mode(mode)
                    .block_checksums(checksums)
                    .content_checksum(checksums)
                    .content_size(checksums.then_some(input.len() as u64));
                let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
                encoder.write_all(&input).unwrap();
                let packed = encoder.finish().unwrap();
                let mut output = Vec::new();
                unpacker(&packed).read_to_end(&mut output).unwrap();
                assert_eq!(output, input);
            }
        }
    }
}
