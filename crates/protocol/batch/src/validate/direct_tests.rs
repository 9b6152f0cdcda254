//! The fast path accepts every ordinary batch. The general path accepts every batch that the fast path does, with the
//! same bytes.

use std::io::Write;

use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};

use super::*;
use crate::BatchBuilder;
use crate::codec::{Unpacker, direct, pack};

const LIMIT: DecompressionLimit = DecompressionLimit::bytes(8 << 20);
const CODECS: [Codec; 4] = [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

pub(super) struct Seeded(pub(super) u64);

impl Seeded {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    /// Literals, and matches of many lengths and distances.
    fn value(&mut self, length: usize) -> Vec<u8> {
        let (mut value, scale) = (vec![0], [4, 20, 40, 600][self.below(4)]);
        while value.len() < length {
            value.extend((0..self.below(scale)).map(|_| self.below(256) as u8));
            let reach = value.len().min(1 << self.below(17));
            let distance = 1 + self.below(reach);
            (0..self.below(2 * scale)).for_each(|_| value.push(value[value.len() - distance]));
        }
        value
    }

    fn compress(&mut self, codec: Codec, records: &[u8]) -> Vec<u8> {
        let size = (self.below(2) == 0).then_some(records.len() as u64);
        let (first, second) = records.split_at(self.below(records.len() + 1) / 64 * 32);
        let write = |encoder: &mut dyn Write| {
            encoder.write_all(first).and_then(|()| encoder.flush()).and_then(|()| encoder.write_all(second)).unwrap();
        };
        match codec {
            Codec::Lz4 => {
                let frame = FrameInfo::new()
                    .block_size([BlockSize::Max64KB, BlockSize::Max64KB, BlockSize::Max256KB][self.below(3)])
                    .block_checksums(self.below(4) == 0)
                    .content_checksum(self.below(4) == 0)
                    .content_size(size);
                let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
                write(&mut encoder);
                encoder.finish().unwrap()
            }
            Codec::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
                encoder.include_checksum(self.below(4) == 0).unwrap();
                encoder.window_log(10 + self.below(12) as u32).unwrap();
                encoder.set_pledged_src_size(size).unwrap();
                write(&mut encoder);
                encoder.finish().unwrap()
            }
            _ => pack(Compression::new(codec), records).unwrap(),
        }
    }

    fn corrupt(&mut self, bytes: &[u8]) -> Vec<u8> {
        let (mut bytes, near) = (bytes.to_vec(), self.below(bytes.len().min(16)));
        let at = [near, bytes.len() - 1 - near, self.below(bytes.len())][self.below(3)];
        match self.below(8) {
            0 => bytes.truncate(at),
            1 => bytes.extend_from_within(at..),
            2 => bytes[at..].iter_mut().take(2).for_each(|byte| *byte = 0),
            3 => bytes[at] = self.below(256) as u8,
            _ => bytes[at] ^= 1 << self.below(8),
        }
        bytes
    }
}

/// Compares both paths on a body under this header. Returns true if the fast path accepts the batch.
fn compare(header: &[u8], codec: Codec, body: &[u8], seed: u64) -> bool {
    let mut output = Vec::new();
    let decoded = direct::decompress(codec, body, LIMIT, usize::MAX, &mut |bytes| {
        output.extend_from_slice(bytes);
        Some(bytes.len())
    });
    if decoded.is_some() {
        let general = Unpacker::new(codec, body, LIMIT).and_then(Unpacker::read_to_end);
        assert!(general == Ok(output), "seed {seed}, {codec}: {:?}", general.err());
    }
    let mut bytes = [header, body].concat();
    let length = (bytes.len() - crate::LOG_OVERHEAD) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] |= codec.id();
    let (batch, rules) = (BatchView::parse(&bytes).unwrap(), ProduceRules { compacted: true, ..Default::default() });
    let Some(found) = accept_records(&batch, &rules, LIMIT, 0, |_, _| {}) else { return false };
    assert_eq!(check_records(&batch, &rules, LIMIT, 0, None), Ok(found), "seed {seed}, {codec}");
    true
}

fn compare_seeds(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let (mut random, mut builder) = (Seeded(seed), BatchBuilder::new(0));
        for _ in 0..=random.below(12) {
            let length = random.below(if seed.is_multiple_of(16) { 80_000 } else { 600 });
            builder.append(random.below(1_000) as i64, Some(b"key"), Some(&random.value(length)), &[]);
        }
        let plain = builder.build().unwrap();
        let (header, records) = plain.split_at(HEADER_LENGTH);
        for codec in CODECS {
            let body = random.compress(codec, records);
            assert!(compare(header, codec, &body, seed), "seed {seed}, {codec}: a valid batch left the fast path");
            let corrupt_records = random.corrupt(records);
            compare(header, codec, &random.compress(codec, &corrupt_records), seed);
            for _ in 0..if matches!(codec, Codec::Lz4 | Codec::Zstd) { 24 } else { 2 } {
                compare(header, codec, &random.corrupt(&body), seed);
            }
        }
    }
}

#[test]
fn fast_path_agrees_with_the_general_path() {
    compare_seeds(0..100);
}

#[test]
#[ignore = "many seeds"]
fn fast_path_agrees_with_the_general_path_on_many_seeds() {
    compare_seeds(100..2_000);
}

#[test]
fn memory_limit_applies_to_buffered_bytes_and_not_to_streamed_bytes() {
    let rules = ProduceRules { max_unpacked_bytes: 1 << 20, ..Default::default() };
    let too_large = Some(BatchError::UnpacksTooLarge { limit: 1 << 20 });
    for codec in CODECS {
        let [small_records, large_record] = [400, 1].map(|count| {
            let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
            for _ in 0..count {
                builder.append(0, None, Some(&vec![7; 4_000_000 / count]), &[]);
            }
            builder.build().unwrap()
        });
        assert_eq!(validate_produce_streaming(&small_records, &rules, 0, 8 << 20).err(), None, "{codec}");
        assert_eq!(validate_produce_streaming(&small_records, &rules, 0, 2 << 20).err(), too_large, "{codec}");
        assert_eq!(validate_produce_streaming(&large_record, &rules, 0, 8 << 20).err(), too_large, "{codec}");
        let recompress = ProduceRules { compression: Some(Compression::NONE), ..rules.clone() };
        assert_eq!(validate_produce_streaming(&small_records, &recompress, 0, 8 << 20).err(), too_large, "{codec}");
    }
}
