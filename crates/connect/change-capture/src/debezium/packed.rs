//! Stores a structure in a source offset, whose values must be primitives: as JSON, compressed, in base64.

use std::io::{Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::SourceOffset;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::Serialize;
use serde::de::DeserializeOwned;

const MAX_DECOMPRESSED_BYTES: u64 = 64 << 20;

/// `None` if the result is longer than `max_bytes`.
pub(crate) fn compress(value: &impl Serialize, max_bytes: usize) -> Option<String> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&serde_json::to_vec(value).ok()?).ok()?;
    Some(STANDARD.encode(encoder.finish().ok()?)).filter(|text| text.len() <= max_bytes)
}

/// `None` if the offset lacks the key, or if someone has edited its value.
pub(crate) fn decompress<T: DeserializeOwned>(offset: &SourceOffset, key: &str) -> Option<T> {
    let compressed = STANDARD.decode(offset.get(key)?.as_str()?).ok()?;
    let mut text = Vec::new();
    DeflateDecoder::new(&compressed[..]).take(MAX_DECOMPRESSED_BYTES).read_to_end(&mut text).ok()?;
    serde_json::from_slice(&text).ok()
}

/// A checksum, for a text that an offset stores only to detect a change.
pub(crate) fn checksum(text: &str) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(text.as_bytes());
    crc.sum()
}
