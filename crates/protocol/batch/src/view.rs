//! Borrowed views of one batch, or of a sequence of batches as in a segment.

use std::ops::Deref;

use bytes::Bytes;

use crate::codec::DecompressionLimit;
use crate::error::BatchError;
use crate::header::{HEADER_LENGTH, Header, LENGTH_AT, LOG_OVERHEAD, MAGIC, MAGIC_AT};
use crate::legacy;

/// One complete batch, which dereferences to its header. Only its length and magic have been checked.
#[derive(Clone, Copy)]
pub struct BatchView<'a> {
    header: Header,
    bytes: &'a [u8],
}

impl<'a> BatchView<'a> {
    /// The batch at the beginning of these bytes; more may follow.
    #[inline]
    pub fn parse(bytes: &'a [u8]) -> Result<BatchView<'a>, BatchError> {
        let size = batch_size(bytes)?;
        if size < HEADER_LENGTH {
            // The error reports the length field, which does not count the first `LOG_OVERHEAD` bytes.
            return Err(BatchError::Length((size - LOG_OVERHEAD) as i32));
        }
        let (Some(header), Some(bytes)) = (bytes.first_chunk::<HEADER_LENGTH>(), bytes.get(..size)) else {
            return Err(BatchError::Incomplete { needed: size, available: bytes.len() });
        };
        Ok(BatchView { header: Header::from_bytes(*header), bytes })
    }

    /// Like [`BatchView::parse`], but also accepts record formats 0 and 1. See [`Header::parse_stored`] for their header.
    /// To read their records, convert them with [`BatchView::upgraded`].
    #[inline(always)]
    pub fn parse_stored(bytes: &'a [u8]) -> Result<BatchView<'a>, BatchError> {
        if legacy::is_legacy(bytes) { BatchView::parse_legacy(bytes) } else { BatchView::parse(bytes) }
    }

    #[cold]
    fn parse_legacy(bytes: &'a [u8]) -> Result<BatchView<'a>, BatchError> {
        let header = legacy::header(bytes)?;
        match bytes.get(..header.size()) {
            Some(bytes) => Ok(BatchView { header, bytes }),
            None => Err(BatchError::Incomplete { needed: header.size(), available: bytes.len() }),
        }
    }

    /// Converts a message of format 0 or 1 to a batch of format 2 with the same records and offsets. Returns `None` if
    /// the batch has format 2 already.
    pub fn upgraded(&self, limit: DecompressionLimit) -> Result<Option<Bytes>, BatchError> {
        self.is_legacy().then(|| legacy::upgrade(self, limit)).transpose()
    }

    /// Fails for record formats 0 and 1, whose body does not consist of records of format 2.
    pub(crate) fn check_current_format(&self) -> Result<(), BatchError> {
        if self.is_legacy() { Err(BatchError::OldFormat(self.magic())) } else { Ok(()) }
    }

    /// The whole batch.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The records, compressed if the batch is. For formats 0 and 1, the whole message.
    #[inline]
    pub fn body(&self) -> &'a [u8] {
        if self.is_legacy() { self.bytes } else { &self.bytes[HEADER_LENGTH..] }
    }

    /// Whether the stored CRC matches the content.
    pub fn crc_is_valid(&self) -> bool {
        self.computed_crc() == self.crc()
    }

    /// Fails if the stored CRC does not match the content.
    #[inline]
    pub fn check_crc(&self) -> Result<(), BatchError> {
        let computed = self.computed_crc();
        let stored = self.crc();
        if computed == stored { Ok(()) } else { Err(BatchError::Crc { stored, computed }) }
    }

    #[inline]
    fn computed_crc(&self) -> u32 {
        if self.is_legacy() {
            return legacy::compute_crc(self.bytes);
        }
        // The CRC-32C of format 2 covers everything from the attributes on.
        crc_fast::crc32_iscsi(&self.bytes[crate::header::ATTRIBUTES_AT..])
    }
}

impl Deref for BatchView<'_> {
    type Target = Header;
    fn deref(&self) -> &Header {
        &self.header
    }
}

impl std::fmt::Debug for BatchView<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.header.fmt(f)
    }
}

/// Checks that the batch that starts here has format 2, and returns its whole size. That is its length field plus
/// `LOG_OVERHEAD`, the 12 bytes of the base offset and of that field. The end of the batch may be missing.
#[inline]
fn batch_size(bytes: &[u8]) -> Result<usize, BatchError> {
    let incomplete = || BatchError::Incomplete { needed: HEADER_LENGTH, available: bytes.len() };
    let Some(length) = bytes.get(LENGTH_AT..).and_then(|rest| rest.first_chunk::<4>()) else {
        return Err(incomplete());
    };
    let length = i32::from_be_bytes(*length);
    // The shortest entry of any record format has 14 bytes. It is a message of format 0: a CRC, a magic, attributes,
    // and the lengths of an empty key and value.
    if length < 14 {
        return Err(BatchError::Length(length));
    }
    match bytes.get(MAGIC_AT) {
        None => Err(incomplete()),
        Some(&magic) if magic as i8 == MAGIC => Ok(length as usize + LOG_OVERHEAD),
        Some(&magic @ 0..=1) => Err(BatchError::OldFormat(magic as i8)),
        Some(&magic) => Err(BatchError::Magic(magic as i8)),
    }
}

/// An iterator over consecutive batches. It ends after the first error. [`BatchError::Incomplete`] means that the input
/// is truncated there.
#[derive(Clone)]
pub struct Batches<'a> {
    rest: &'a [u8],
    position: usize,
    accepts_legacy: bool,
}

impl<'a> Batches<'a> {
    /// Iterates over the batches in these bytes.
    pub fn new(bytes: &'a [u8]) -> Batches<'a> {
        Batches { rest: bytes, position: 0, accepts_legacy: false }
    }

    /// Like [`Batches::new`], but also accepts record formats 0 and 1, as [`BatchView::parse_stored`] does.
    pub fn stored(bytes: &'a [u8]) -> Batches<'a> {
        Batches { rest: bytes, position: 0, accepts_legacy: true }
    }

    /// The position of the next batch, which is the total size of those returned so far.
    pub fn position(&self) -> usize {
        self.position
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<BatchView<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        match if self.accepts_legacy { BatchView::parse_stored(self.rest) } else { BatchView::parse(self.rest) } {
            Ok(view) => {
                self.rest = &self.rest[view.bytes.len()..];
                self.position += view.bytes.len();
                Some(Ok(view))
            }
            Err(error) => {
                // The next batch cannot be found after an error, so the iteration ends.
                self.rest = &[];
                Some(Err(error))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BatchBuilder;

    fn batch(offset: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(offset);
        builder.append(1, None, Some(&[7; 100]), &[]);
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn iteration_stops_at_a_truncated_batch() {
        let mut bytes = batch(0);
        let first = bytes.len();
        bytes.extend_from_slice(&batch(1));
        for cut in first + 1..bytes.len() {
            let mut batches = Batches::new(&bytes[..cut]);
            assert_eq!(batches.next().unwrap().unwrap().base_offset(), 0);
            assert!(matches!(batches.next(), Some(Err(BatchError::Incomplete { .. }))), "cut at {cut}");
            assert_eq!(batches.position(), first);
            assert!(batches.next().is_none());
        }
        assert_eq!(Batches::new(&bytes).filter(Result::is_ok).count(), 2);
    }

    #[test]
    fn crc_equals_an_independent_implementation() {
        let bytes = batch(3);
        let view = BatchView::parse(&bytes).unwrap();
        assert_eq!(view.crc(), crc32c::crc32c(&bytes[21..]));
        assert!(view.crc_is_valid());
        for at in 21..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x10;
            assert!(!BatchView::parse(&flipped).unwrap().crc_is_valid(), "bit at {at}");
        }
    }

    #[test]
    fn impossible_lengths_and_formats_are_named() {
        let mut bytes = batch(0);
        for length in [-1, 0, 13, i32::MIN] {
            bytes[8..12].copy_from_slice(&i32::to_be_bytes(length));
            assert_eq!(BatchView::parse(&bytes).unwrap_err(), BatchError::Length(length));
        }
        bytes[8..12].copy_from_slice(&48i32.to_be_bytes());
        assert_eq!(BatchView::parse(&bytes).unwrap_err(), BatchError::Length(48));
        let mut bytes = batch(0);
        for (magic, error) in [
            (0, BatchError::OldFormat(0)),
            (1, BatchError::OldFormat(1)),
            (3, BatchError::Magic(3)),
            (-1, BatchError::Magic(-1)),
        ] {
            bytes[16] = magic as u8;
            assert_eq!(BatchView::parse(&bytes).unwrap_err(), error);
        }
    }
}
