//! Compressed batches that some client cannot read are recompressed, and all others are stored byte for byte.

use std::io::Write;

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

use super::*;
use crate::BatchBuilder;
use crate::codec::pack;

const LZ4_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const LZ4_END: [u8; 4] = [0; 4];

fn built(codec: Codec) -> Bytes {
    let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
    builder.append(1000, Some(b"key"), Some(&[b'v'; 30]), &[]);
    builder.build().unwrap()
}

/// The uncompressed records of [`built`].
fn records() -> Bytes {
    built(Codec::None).slice(HEADER_LENGTH..)
}

fn validate(codec: Codec, body: &[u8]) -> Result<ValidatedBatch, BatchError> {
    let mut batch = [&built(codec)[..HEADER_LENGTH], body].concat();
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    validate_produce(&batch.into(), &ProduceRules::default(), 1000)
}

#[track_caller]
fn assert_kept(codec: Codec, body: &[u8]) {
    let stored = validate(codec, body).unwrap();
    assert!(!stored.is_rewritten() && stored.body() == body);
}

#[track_caller]
fn assert_recompressed(codec: Codec, parts: &[&[u8]]) {
    let stored = validate(codec, &parts.concat()).unwrap();
    assert!(stored.is_repacked());
    assert_eq!(stored.to_bytes(), built(codec));
}

fn compressed(codec: Codec, input: &[u8]) -> Vec<u8> {
    pack(Compression::new(codec), input).unwrap()
}

fn lz4_frame(info: FrameInfo) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(&records()).unwrap();
    encoder.finish().unwrap()
}

fn lz4_block(block: &[u8]) -> Vec<u8> {
    [&(block.len() as u32).to_le_bytes()[..], block].concat()
}

#[test]
fn usual_forms_are_stored_unchanged() {
    for codec in Codec::ALL {
        assert_kept(codec, &compressed(codec, &records()));
    }
    assert_kept(Codec::Snappy, &snap::raw::Encoder::new().compress_vec(&records()).unwrap());
    assert_kept(Codec::Zstd, &zstd::stream::encode_all(&records()[..], 3).unwrap());
    let size = Some(records().len() as u64);
    let info = FrameInfo::new().block_size(BlockSize::Max4MB).block_checksums(true).content_checksum(true);
    assert_kept(Codec::Lz4, &lz4_frame(info.content_size(size)));
    assert_kept(Codec::Lz4, &[&LZ4_HEADER[..], &lz4_block(&lz4_flex::block::compress(&records())), &LZ4_END].concat());
}

#[test]
fn concatenated_streams_are_recompressed() {
    let records = records();
    let (first, second) = records.split_at(10);
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Zstd] {
        assert_recompressed(codec, &[&compressed(codec, first), &compressed(codec, second)]);
        assert_recompressed(codec, &[&compressed(codec, b""), &compressed(codec, &records)]);
    }
    // Java reads only the first LZ4 frame, so the records are incomplete.
    assert!(validate(Codec::Lz4, &[compressed(Codec::Lz4, first), compressed(Codec::Lz4, second)].concat()).is_err());
}

#[test]
fn gzip_with_trailing_bytes_is_accepted_and_recompressed() {
    let member = compressed(Codec::Gzip, &records());
    for trailing in [&[0][..], &[0; 512], b"padding"] {
        assert_recompressed(Codec::Gzip, &[&member, trailing]);
    }
    assert!(validate(Codec::Gzip, &member[..member.len() - 1]).is_err());
}

#[test]
fn lz4_frames_that_java_or_librdkafka_reject_are_recompressed() {
    let block = lz4_block(&lz4_flex::block::compress(&records()));
    assert_recompressed(Codec::Lz4, &[&lz4_frame(FrameInfo::new().block_mode(BlockMode::Linked))]);
    assert_recompressed(Codec::Lz4, &[&LZ4_HEADER, &block]);
    assert_recompressed(Codec::Lz4, &[&[0x02, 0x21, 0x4c, 0x18], &block]);
    assert_recompressed(Codec::Lz4, &[&LZ4_HEADER, &block, &LZ4_END, &[0]]);
    // Decompression stops at an empty block here, but librdkafka would read the records twice.
    for empty in [lz4_block(&[0]), vec![0, 0, 0, 0x80]] {
        assert_recompressed(Codec::Lz4, &[&LZ4_HEADER, &block, &empty, &block, &LZ4_END]);
    }
}

#[test]
fn lz4_block_that_ends_too_soon_after_a_match_is_recompressed() {
    // The literals up to the first byte of the value, a match for its other 29 bytes, and the header count.
    let records = records();
    let literals = &records[..records.len() - 30];
    let block = [&[(literals.len() as u8) << 4 | 0x0f][..], literals, &[1, 0, 29 - 19], &[0x10, 0]].concat();
    assert_recompressed(Codec::Lz4, &[&LZ4_HEADER, &lz4_block(&block), &LZ4_END]);
}

#[test]
fn lz4_block_whose_last_match_starts_in_the_last_twelve_bytes_is_recompressed() {
    let records = records();
    let (head, tail) = (&records[..records.len() - 30], &records[records.len() - 5..]);
    for last_match in 4..=8u8 {
        // Three matches of 25 bytes in total, then five literals.
        let matches = [1, 0, 11 - last_match, 1, 0, last_match - 4, 1, 0];
        let block = [&[(head.len() as u8) << 4 | 0x06][..], head, &matches, &[0x50], tail].concat();
        let frame = [&LZ4_HEADER[..], &lz4_block(&block), &LZ4_END].concat();
        if last_match < 7 {
            assert_recompressed(Codec::Lz4, &[&frame]);
        } else {
            assert_kept(Codec::Lz4, &frame);
        }
    }
}

#[test]
fn unusual_snappy_and_zstd_framing_is_recompressed() {
    let framed = compressed(Codec::Snappy, &records());
    let little_endian_versions = [1, 0, 0, 0, 1, 0, 0, 0];
    assert_recompressed(Codec::Snappy, &[&framed[..8], &little_endian_versions, &framed[16..]]);
    assert_recompressed(Codec::Snappy, &[&framed, &[0, 0, 0, 1, 0]]);
    let skippable = [0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 7];
    assert_recompressed(Codec::Zstd, &[&skippable, &compressed(Codec::Zstd, &records())]);
}
