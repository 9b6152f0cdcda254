//! Reads and writes Avro's object container files: a header, and then blocks of encoded rows.

use std::borrow::Cow;
use std::io::{self, Read, Write};

use super::binary::{Reader, write_bytes, write_long};
use crate::DataError;

const MAGIC: &[u8] = b"Obj\x01";
const MARKER_BYTES: usize = 16;

/// The compression of a file's blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names are Avro's")]
pub enum Compression {
    Null,
    Deflate,
    Snappy,
}

/// The start of a file. Its blocks must have the same compression and sync marker.
pub fn header(schema: &str, compression: Compression, marker: &[u8; 16]) -> Vec<u8> {
    header_with(&[], schema, compression, marker)
}

/// Returns the start of a file, with additional keys and values in its metadata.
pub fn header_with(entries: &[(&str, &str)], schema: &str, compression: Compression, marker: &[u8; 16]) -> Vec<u8> {
    // Avro's name of the codec is the variant's name in lower case.
    let codec = format!("{compression:?}").to_lowercase();
    let mut out = MAGIC.to_vec();
    // The metadata is an Avro map with one block: the caller's entries, the schema and the codec.
    write_long(&mut out, entries.len() as i64 + 2);
    for (key, value) in entries.iter().chain(&[("avro.schema", schema), ("avro.codec", &codec)]) {
        write_bytes(&mut out, key.as_bytes());
        write_bytes(&mut out, value.as_bytes());
    }
    // The count 0 ends the map.
    [&out[..], &[0], marker].concat()
}

/// A block of `count` rows.
/// `rows` is their binary encoding, and `marker` is the sync marker from the file's header.
pub fn block(count: usize, rows: Vec<u8>, compression: Compression, marker: &[u8; 16]) -> io::Result<Vec<u8>> {
    let content = match compression {
        Compression::Null => rows,
        Compression::Deflate => {
            let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(&rows).and_then(|()| encoder.finish())?
        }
        Compression::Snappy => [&snap::raw::Encoder::new().compress_vec(&rows)?[..], &snappy_checksum(&rows)].concat(),
    };

    let mut sizes = Vec::new();
    [count, content.len()].into_iter().for_each(|size| write_long(&mut sizes, size as i64));
    Ok([&sizes[..], &content, marker].concat())
}

/// Reads a file block by block.
pub struct Blocks<'a> {
    reader: Reader<'a>,
    schema: &'a str,
    codec: &'a str,
    marker: &'a [u8],
}

/// The encoded rows of one block.
#[derive(Debug)]
pub struct Block<'a> {
    /// The number of rows that the block states.
    pub count: i64,
    /// The rows after decompression.
    pub rows: Cow<'a, [u8]>,
}

impl<'a> Blocks<'a> {
    /// Reads the file's header.
    pub fn open(file: &'a [u8]) -> Result<Blocks<'a>, DataError> {
        let mut reader = Reader::new(file.strip_prefix(MAGIC).ok_or_else(|| DataError::new("it is no Avro file"))?);
        let mut schema = "";
        let mut codec = "null";
        // The metadata is an Avro map, whose blocks end with the count 0. Other keys are skipped.
        while let count @ 1.. = reader.block()? {
            for _ in 0..count {
                match reader.string()? {
                    "avro.schema" => schema = reader.string()?,
                    "avro.codec" => codec = reader.string()?,
                    _ => drop(reader.bytes()?),
                }
            }
        }
        let marker = reader.fixed(MARKER_BYTES)?;
        Ok(Blocks { reader, schema, codec, marker })
    }

    /// The text of the writer's schema.
    pub fn schema(&self) -> &'a str {
        self.schema
    }

    /// The next block, or `None` at the file's end. It fails if a compressed block decompresses to more than
    /// `max_bytes`.
    pub fn next_block(&mut self, max_bytes: usize) -> Result<Option<Block<'a>>, DataError> {
        if self.reader.rest().is_empty() {
            return Ok(None);
        }
        let count = self.reader.long()?;
        let rows = decompress(self.codec, self.reader.bytes()?, max_bytes).map_err(DataError::new)?;
        if self.reader.fixed(MARKER_BYTES)? != self.marker {
            return Err(DataError::new("a block does not end with the sync marker"));
        }
        Ok(Some(Block { count, rows }))
    }
}

/// Avro follows Snappy's output with the CRC-32 of the uncompressed rows.
fn snappy_checksum(rows: &[u8]) -> [u8; 4] {
    let mut checksum = flate2::Crc::new();
    checksum.update(rows);
    checksum.sum().to_be_bytes()
}

/// Decompresses a block with the codec that the header names. Fails if that produces more than `max_bytes`.
/// An uncompressed block is only borrowed, so the limit does not apply to it.
fn decompress<'a>(codec: &str, block: &'a [u8], max_bytes: usize) -> io::Result<Cow<'a, [u8]>> {
    let too_large = || io::Error::other(format!("a block has more than {max_bytes} bytes"));
    let decoder: &mut dyn Read = match codec {
        "null" => return Ok(block.into()),
        "deflate" => &mut flate2::read::DeflateDecoder::new(block),
        "zstandard" => &mut zstd::Decoder::new(block)?,
        // The last four bytes are the checksum. Snappy's data starts with its uncompressed length, so the limit is
        // checked before any allocation.
        "snappy" if block.len() > 4 => {
            if snap::raw::decompress_len(block)? > max_bytes {
                return Err(too_large());
            }
            let (compressed, checksum) = block.split_at(block.len() - 4);
            let rows = snap::raw::Decoder::new().decompress_vec(compressed)?;
            if checksum != snappy_checksum(&rows) {
                return Err(io::Error::other("a block is corrupt: its checksum is wrong"));
            }
            return Ok(rows.into());
        }
        _ => return Err(io::Error::other(format!("cannot decompress a block with the codec {codec}"))),
    };

    let mut rows = Vec::new();
    // One extra byte shows whether the block exceeds the limit.
    decoder.take((max_bytes as u64).saturating_add(1)).read_to_end(&mut rows)?;
    if rows.len() > max_bytes { Err(too_large()) } else { Ok(rows.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARKER: [u8; MARKER_BYTES] = [7; MARKER_BYTES];

    fn file(compression: Compression) -> Vec<u8> {
        let header = header_with(&[("format-version", "2")], r#""int""#, compression, &MARKER);
        let blocks = [100, 3].map(|count| block(count, vec![2; count], compression, &MARKER).unwrap());
        [header, blocks.concat()].concat()
    }

    fn rows(file: &[u8], max_bytes: usize) -> Result<Vec<u8>, DataError> {
        let mut blocks = Blocks::open(file)?;
        let mut rows = Vec::new();
        while let Some(block) = blocks.next_block(max_bytes)? {
            assert_eq!(block.count as usize, block.rows.len());
            rows.extend_from_slice(&block.rows);
        }
        Ok(rows)
    }

    #[test]
    fn both_readers_read_every_compression() {
        for compression in [Compression::Null, Compression::Deflate, Compression::Snappy] {
            let file = file(compression);
            assert_eq!(Blocks::open(&file).unwrap().schema(), r#""int""#);
            assert_eq!(rows(&file, 100).unwrap(), [2; 103]);

            let reference = apache_avro::Reader::new(&file[..]).unwrap();
            assert_eq!(reference.user_metadata()["format-version"], b"2");
            assert_eq!(reference.map(Result::unwrap).count(), 103);
        }
    }

    #[test]
    fn changed_byte_of_a_snappy_block_is_rejected() {
        let mut file = file(Compression::Snappy);
        // The last row is a literal before the checksum.
        let last_row = file.len() - MARKER_BYTES - 5;
        file[last_row] ^= 4;
        assert!(rows(&file, 100).unwrap_err().to_string().contains("checksum"));
    }

    #[test]
    fn large_blocks_and_wrong_markers_are_rejected() {
        for compression in [Compression::Deflate, Compression::Snappy] {
            let mut file = file(compression);
            assert!(rows(&file, 99).unwrap_err().to_string().contains("more than 99 bytes"));
            *file.last_mut().unwrap() ^= 1;
            assert!(rows(&file, 100).unwrap_err().to_string().contains("sync marker"));
        }
    }
}
