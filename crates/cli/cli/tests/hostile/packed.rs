//! Compressed batches: frames with wrong headers, records that exceed their length, and a hundred million records in 64
//! KiB.

use batch::{BatchBuilder, Codec, Compression, HEADER_LENGTH};
use bytes::Bytes;

use crate::hostile::batches::{batch_of, good, packed, seal};
use crate::hostile::stage::{Row, Stage, UNPACKED, row};

/// A record with nothing in it.
const RECORD: [u8; 7] = [12, 0, 0, 0, 1, 1, 0];
/// The header of an LZ4 frame after its magic number: independent blocks of 64 KiB, and the header checksum.
const LZ4: [u8; 3] = [0x60, 0x40, 0x82];
/// The end of the frame.
const END: [u8; 4] = [0; 4];
/// gzip of the beginning of a record whose value has 100 MiB.
const LONG_RECORD: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\xff\x01\x0c\0\xf3\xff\x92\x80\x80\x64\0\0\0\x01\x80\x80\x80\x64\xdb\x8f\x0a\x2b\x0c\0\0\0";

pub const ROWS: &[Row] = &[
    row!("a record in a frame of lz4", "NONE", writes("t"), async |it: &Stage| it
        .produce(lz4(&LZ4, &RECORD, &END))
        .await),
    row!(
        "lz4 with a wrong checksum of its header",
        "INVALID_RECORD",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| { it.produce(lz4(&[0x60, 0x40, 0x83], &RECORD, &END)).await }
    ),
    row!(
        "lz4 with a wrong checksum of a block",
        "INVALID_RECORD",
        kafka("UNKNOWN_SERVER_ERROR"),
        async |it: &Stage| { it.produce(lz4(&[0x70, 0x40, 0xad], &RECORD, &[1, 2, 3, 4, 0, 0, 0, 0])).await }
    ),
    row!("lz4 that needs a dictionary", "INVALID_RECORD", kafka("UNKNOWN_SERVER_ERROR"), async |it: &Stage| {
        it.produce(lz4(&[0x61, 0x40, 1, 0, 0, 0, 0xd0], &RECORD, &END)).await
    }),
    row!("lz4 that is shorter than it says", "INVALID_RECORD", kafka("NONE"), async |it: &Stage| {
        it.produce(lz4(&[0x68, 0x40, 99, 0, 0, 0, 0, 0, 0, 0, 0x38], &RECORD, &END)).await
    }),
    row!("a record that goes on behind the end of lz4", "INVALID_RECORD", async |it: &Stage| {
        let pieces = [&RECORD[..3], &RECORD[3..]].map(|piece| frame(&LZ4, piece, &END));
        it.produce(packed(Codec::Lz4, &pieces.concat())).await
    }),
    row!("a batch within a batch", "INVALID_RECORD", async |it: &Stage| it.produce(lz4(&LZ4, &good(), &END)).await),
    row!("snappy's frames in a version to come", "NONE", writes("t"), async |it: &Stage| {
        let mut batch = of_zeros(Codec::Snappy, 100).to_vec();
        // The version and the lowest compatible version follow the eight magic bytes.
        batch[HEADER_LENGTH + 8..HEADER_LENGTH + 12].copy_from_slice(&99i32.to_be_bytes());
        it.produce(seal(batch)).await
    }),
    row!("half a header of snappy's frames", "INVALID_RECORD", kafka("UNKNOWN_SERVER_ERROR"), async |it: &Stage| {
        it.produce(packed(Codec::Snappy, b"\x82SNAPPY\0\0\0\0\x01")).await
    }),
    row!(
        "gzip in ten pieces that are too much together",
        "MESSAGE_TOO_LARGE",
        kafka("INVALID_RECORD"),
        async |it: &Stage| {
            let piece = of_zeros(Codec::Gzip, 16 << 20).slice(HEADER_LENGTH..);
            it.produce(packed(Codec::Gzip, &[LONG_RECORD, &piece.repeat(10)].concat())).await
        }
    ),
    row!("a batch that is too large for its topic once it is unpacked", "MESSAGE_TOO_LARGE", async |it: &Stage| {
        it.produce_to(UNPACKED, 0, of_zeros(Codec::Gzip, 2 << 20)).await
    }),
    row!("a hundred million records in 64 KiB", "others are served", async |it: &Stage| {
        match it.produce(empty_records()).await.as_str() {
            "MESSAGE_TOO_LARGE" => it.others().await,
            seen => seen.to_owned(),
        }
    }),
];

/// A batch with a single record, which this frame decompresses to.
fn lz4(header: &[u8], block: &[u8], end: &[u8]) -> Bytes {
    packed(Codec::Lz4, &frame(header, block, end))
}

/// A frame of LZ4 with one block that is stored as it is.
fn frame(header: &[u8], block: &[u8], end: &[u8]) -> Vec<u8> {
    let size = (block.len() as u32 | (1 << 31)).to_le_bytes();
    [&[0x04, 0x22, 0x4d, 0x18], header, &size, block, end].concat()
}

fn of_zeros(codec: Codec, count: usize) -> Bytes {
    let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
    builder.append(1, None, Some(&vec![0; count]), &[]);
    builder.build().expect("a batch")
}

/// 700 MB of empty records in zstd: the first record, and then blocks of 128 KiB that repeat the last seven bytes.
fn empty_records() -> Bytes {
    const BLOCK: usize = 128 << 10;
    /// Whole records end with a block after every seventh.
    const BLOCKS: usize = 7 * 763;
    let beginning = b"\x28\xb5\x2f\xfd\0\x58\x7c\0\0\x38\x0c\0\0\0\x01\x01\0\x01\0\xf6\xff\xca\x8b\x11";
    let mut body = beginning.to_vec();
    for block in 1..BLOCKS {
        let is_last = u8::from(block == BLOCKS - 1);
        // Each begins with a byte of its own.
        let byte = RECORD[block * BLOCK % RECORD.len()];
        body.extend_from_slice(&[0x4c | is_last, 0, 0, 8, byte, 1, 0, 0xfc, 0xff, 0x39, 0x10, 2]);
    }
    let count = (BLOCKS * BLOCK / RECORD.len()) as i32;
    batch_of(count, count - 1, Codec::Zstd, &body)
}
