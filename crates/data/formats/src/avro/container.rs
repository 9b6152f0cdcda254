//! Writes Avro's object container files: a header, and then blocks of encoded rows.

use std::io::{self, Write};

use super::binary::{write_bytes, write_long};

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
    let mut out = b"Obj\x01".to_vec();
    write_long(&mut out, 2);
    for text in ["avro.schema", schema, "avro.codec", &format!("{compression:?}").to_lowercase()] {
        write_bytes(&mut out, text.as_bytes());
    }
    [&out[..], &[0], marker].concat()
}

/// A block of `count` rows.
pub fn block(count: usize, rows: Vec<u8>, compression: Compression, marker: &[u8; 16]) -> io::Result<Vec<u8>> {
    let content = match compression {
        Compression::Null => rows,
        Compression::Deflate => {
            let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(&rows).and_then(|()| encoder.finish())?
        }
        Compression::Snappy => {
            let mut checksum = flate2::Crc::new();
            checksum.update(&rows);
            [&snap::raw::Encoder::new().compress_vec(&rows)?[..], &checksum.sum().to_be_bytes()].concat()
        }
    };
    let mut sizes = Vec::new();
    [count, content.len()].into_iter().for_each(|size| write_long(&mut sizes, size as i64));
    Ok([&sizes[..], &content, marker].concat())
}
