//! Codecs for windowed keys, in topics and in changelogs.

use std::time::Duration;

use super::basic::encode_nested;
use super::{Codec, CodecError, Fetch, Field};
use crate::Windowed;
use crate::binary::{put_i64, split_last_i32, split_last_i64};
use crate::data::millis;

fn too_short() -> CodecError {
    CodecError::invalid("the key is too short to contain a window")
}

/// The key of a tumbling, hopping or sliding window: the inner key, then the start.
#[derive(Clone, Copy, Debug)]
pub struct TimeWindowed<C> {
    pub(crate) inner: C,
    pub(crate) size: i64,
}

impl<C> TimeWindowed<C> {
    /// The bytes do not contain the window's end, so the codec needs the window's `size`.
    pub fn new(inner: C, size: Duration) -> TimeWindowed<C> {
        TimeWindowed { inner, size: millis(size) }
    }
}

impl<K, C: Codec<K>> Codec<Windowed<K>> for TimeWindowed<C> {
    fn format_name(&self) -> String {
        format!("TimeWindowed({}, {} ms)", self.inner.format_name(), self.size)
    }

    fn encode(&self, field: &Field, value: &Windowed<K>, out: &mut Vec<u8>) -> Result<(), CodecError> {
        encode_nested(&self.inner, field, &value.key, out)?;
        put_i64(out, value.start);
        Ok(())
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<Windowed<K>, CodecError> {
        let (key, start) = split_last_i64(bytes).ok_or_else(too_short)?;
        Ok(Windowed { key: self.inner.decode(field, key)?, start, end: start.saturating_add(self.size) })
    }

    fn partition_key<'a>(&self, encoded: &'a [u8]) -> &'a [u8] {
        // The 8 bytes of the start are left out, so that all windows of a key go to one partition.
        &encoded[..encoded.len().saturating_sub(8)]
    }

    fn prepare(&self, field: &Field) -> Option<Fetch> {
        self.inner.prepare(field)
    }
}

/// The key of a session: the inner key, then the end, then the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionWindowed<C>(pub C);

impl<K, C: Codec<K>> Codec<Windowed<K>> for SessionWindowed<C> {
    fn format_name(&self) -> String {
        format!("SessionWindowed({})", self.0.format_name())
    }

    fn encode(&self, field: &Field, value: &Windowed<K>, out: &mut Vec<u8>) -> Result<(), CodecError> {
        encode_nested(&self.0, field, &value.key, out)?;
        put_session_suffix(out, value.start, value.end);
        Ok(())
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<Windowed<K>, CodecError> {
        let (rest, start) = split_last_i64(bytes).ok_or_else(too_short)?;
        let (key, end) = split_last_i64(rest).ok_or_else(too_short)?;
        Ok(Windowed { key: self.0.decode(field, key)?, start, end })
    }

    fn partition_key<'a>(&self, encoded: &'a [u8]) -> &'a [u8] {
        // The 16 bytes of the end and the start are left out, so that all sessions of a key go to one partition.
        &encoded[..encoded.len().saturating_sub(16)]
    }

    fn prepare(&self, field: &Field) -> Option<Fetch> {
        self.0.prepare(field)
    }
}

/// The key in a window store's changelog: a [`TimeWindowed`] key, then the sequence number 0.
pub(crate) struct WindowStoreKey<C>(pub TimeWindowed<C>);

impl<K, C: Codec<K>> Codec<Windowed<K>> for WindowStoreKey<C> {
    fn encode(&self, field: &Field, value: &Windowed<K>, out: &mut Vec<u8>) -> Result<(), CodecError> {
        self.0.inner.encode(field, &value.key, out)?;
        put_window_suffix(out, value.start, 0);
        Ok(())
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<Windowed<K>, CodecError> {
        // The sequence number is dropped.
        self.0.decode(field, split_last_i32(bytes).ok_or_else(too_short)?.0)
    }
}

/// Turns an encoded key into the changelog key of a window store.
pub(crate) fn put_window_suffix(key: &mut Vec<u8>, start: i64, sequence: i32) {
    put_i64(key, start);
    key.extend_from_slice(&sequence.to_be_bytes());
}

/// Turns an encoded key into the changelog key of a session store.
pub(crate) fn put_session_suffix(key: &mut Vec<u8>, start: i64, end: i64) {
    put_i64(key, end);
    put_i64(key, start);
}
