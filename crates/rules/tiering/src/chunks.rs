//! The chunks of a `.log` object: the unit of a download, a checksum and Aiven's compression.

use std::ops::Range;

use base64::Engine;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

use crate::FormatError;

/// The size of the chunks that Vltava writes, and in which it reads every uncompressed object.
pub const CHUNK_BYTES: u32 = 4 * 1024 * 1024;
/// The size limit of a compressed object's chunks.
const MAX_CHUNK_BYTES: u32 = 128 * 1024 * 1024;
/// The size limit of a decompressed table of chunk sizes.
const MAX_TABLE_BYTES: usize = 1024 * 1024;

/// Where the chunks of a segment are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunks {
    size: u32,
    chunk_bytes: u32,
    /// In a compressed object, the position after each chunk.
    compressed_ends: Option<Vec<u64>>,
    /// The CRC-32C of each chunk. Aiven's plug-in writes none.
    pub(crate) checksums: Option<Vec<u32>>,
}

impl Chunks {
    /// The layout of an uncompressed segment of `size` bytes.
    pub(crate) fn plain(size: u32, checksums: Option<Vec<u32>>) -> Chunks {
        Chunks { size, chunk_bytes: CHUNK_BYTES, compressed_ends: None, checksums }
    }

    /// The layout of a compressed segment. `size` and `chunk_bytes` count uncompressed bytes. `table` is the manifest's
    /// `transformedChunks`: the compressed size of each chunk, as Zstandard in Base64. Returns `None` if it is invalid.
    pub(crate) fn compressed(size: u32, chunk_bytes: u32, table: &str) -> Option<Chunks> {
        let table = base64::engine::general_purpose::STANDARD.decode(table).ok()?;
        let mut sizes = decode_sizes(&zstd::bulk::decompress(&table, MAX_TABLE_BYTES).ok()?)?;
        // The bounds limit the memory that a corrupt manifest can claim. They leave ample room for a chunk that
        // compression has made larger.
        let is_valid = (1..=MAX_CHUNK_BYTES).contains(&chunk_bytes)
            && sizes.len() >= size.div_ceil(chunk_bytes) as usize
            && sizes.iter().all(|&compressed_size| compressed_size <= 2 * u64::from(chunk_bytes) + 1024);
        if !is_valid {
            return None;
        }

        // The running totals of the sizes are the chunks' end positions.
        for index in 1..sizes.len() {
            sizes[index] += sizes[index - 1];
        }
        Some(Chunks { size, chunk_bytes, compressed_ends: Some(sizes), checksums: None })
    }

    /// The number of chunks.
    pub fn count(&self) -> u32 {
        self.size.div_ceil(self.chunk_bytes)
    }

    /// The chunk with this position of the segment.
    pub fn at(&self, position: u32) -> u32 {
        position / self.chunk_bytes
    }

    /// The positions of a chunk in the segment.
    pub fn positions(&self, chunk: u32) -> Range<u32> {
        let start = chunk.saturating_mul(self.chunk_bytes).min(self.size);
        start..start.saturating_add(self.chunk_bytes).min(self.size)
    }

    /// The bytes of the object that hold a chunk.
    pub fn stored(&self, chunk: u32) -> Range<u64> {
        let Range { start, end } = self.positions(chunk);
        let Some(ends) = &self.compressed_ends else { return start.into()..end.into() };
        let end_of = |chunk: u32| ends.get(chunk as usize).copied().unwrap_or(0);
        // A chunk starts where the previous one ends.
        chunk.checked_sub(1).map_or(0, end_of)..end_of(chunk)
    }

    /// Does [`Chunks::decode`] detect every corruption? Otherwise the reader must check the batches.
    pub fn has_checksums(&self) -> bool {
        self.checksums.is_some()
    }

    /// Checks and decompresses a downloaded chunk.
    pub fn decode(&self, chunk: u32, stored: Bytes) -> Result<Bytes, FormatError> {
        let length = self.positions(chunk).len();
        let corrupt = |reason: &dyn std::fmt::Display| FormatError(format!("chunk {chunk}: {reason}"));
        let bytes: Bytes = match self.compressed_ends {
            Some(_) => zstd::bulk::decompress(&stored, length).map_err(|error| corrupt(&error))?.into(),
            None => stored,
        };

        let matches_checksum =
            |checksums: &Vec<u32>| checksums.get(chunk as usize) == Some(&crc_fast::crc32_iscsi(&bytes));
        if bytes.len() != length || !self.checksums.as_ref().is_none_or(matches_checksum) {
            return Err(corrupt(&"wrong length or checksum"));
        }
        Ok(bytes)
    }
}

/// Decodes the table of the chunks' compressed sizes, as Aiven's tiered storage plug-in writes it. Returns `None` if it
/// is truncated or has an invalid width. Bytes after its end are ignored.
///
/// The format is `count: int32 | base: int32 | width: int8 | all sizes but the last, less the base | last size: int32`.
/// Numbers are big-endian, and `width` is the bytes of one size. With one size, there is no base and no width.
fn decode_sizes(mut table: &[u8]) -> Option<Vec<u64>> {
    let mut read_number = |width: usize| {
        let (digits, rest) = table.split_at_checked(width)?;
        table = rest;
        Some(digits.iter().fold(0, |value, &digit| (value << 8) | u64::from(digit)))
    };

    let count = read_number(4)?;
    let mut sizes = Vec::new();
    if count > 1 {
        let base = read_number(4)?;
        let width = read_number(1).filter(|width| (1..=4).contains(width))?;
        // A corrupt `count` cannot exhaust the memory, because each size consumes at least one byte of the table.
        for _ in 1..count {
            sizes.push(base + read_number(width as usize)?);
        }
    }
    if count > 0 {
        sizes.push(read_number(4)?);
    }
    Some(sizes)
}

/// Computes the checksums of a segment's chunks while it is uploaded.
#[derive(Default)]
pub struct ChunkChecksums {
    finished: Vec<u32>,
    current: Option<Box<Digest>>,
    size: u64,
}

impl ChunkChecksums {
    /// Takes the next bytes of the segment.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let left_in_chunk = (u64::from(CHUNK_BYTES) - self.size % u64::from(CHUNK_BYTES)) as usize;
            let (part, rest) = bytes.split_at(left_in_chunk.min(bytes.len()));
            self.current.get_or_insert_with(|| Box::new(Digest::new(CrcAlgorithm::Crc32Iscsi))).update(part);
            self.size += part.len() as u64;
            bytes = rest;

            if part.len() == left_in_chunk {
                self.finish_chunk();
            }
        }
    }

    fn finish_chunk(&mut self) {
        if let Some(digest) = self.current.take() {
            self.finished.push(digest.finalize() as u32);
        }
    }

    /// The bytes so far.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the checksum of each chunk, including the last, partial one.
    pub(crate) fn finish(mut self) -> Vec<u32> {
        self.finish_chunk();
        self.finished
    }
}
