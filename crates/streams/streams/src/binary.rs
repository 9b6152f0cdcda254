//! Reads and writes the big-endian fields of Kafka Streams' internal formats.

/// A cursor over bytes. Every method returns `None` if the input is too short.
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(head)
    }

    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub fn i32(&mut self) -> Option<i32> {
        self.array().map(i32::from_be_bytes)
    }

    pub fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a 32-bit length and that many bytes. A negative length is null.
    pub fn sized(&mut self) -> Option<Option<&'a [u8]>> {
        match usize::try_from(self.i32()?) {
            Ok(length) => self.take(length).map(Some),
            Err(_) => Some(None),
        }
    }
}

/// Writes a 32-bit length and the bytes, or -1 for null.
pub(crate) fn put_sized(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    out.extend_from_slice(&bytes.map_or(-1, |bytes| bytes.len() as i32).to_be_bytes());
    out.extend_from_slice(bytes.unwrap_or_default());
}

pub(crate) fn put_i64(out: &mut Vec<u8>, number: i64) {
    out.extend_from_slice(&number.to_be_bytes());
}

/// Splits a trailing 64-bit integer off `bytes`.
pub(crate) fn split_last_i64(bytes: &[u8]) -> Option<(&[u8], i64)> {
    bytes.split_last_chunk().map(|(rest, number)| (rest, i64::from_be_bytes(*number)))
}

/// Splits a trailing 32-bit integer off `bytes`.
pub(crate) fn split_last_i32(bytes: &[u8]) -> Option<(&[u8], i32)> {
    bytes.split_last_chunk().map(|(rest, number)| (rest, i32::from_be_bytes(*number)))
}
