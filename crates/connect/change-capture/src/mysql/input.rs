//! Reads the integers and strings of MySQL's protocol. Each method returns `None` if the input is too short.

use connect_api::Error;

#[derive(Clone, Copy, Default)]
pub(super) struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub(super) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// A little-endian integer of `width` bytes.
    pub(super) fn le(&mut self, width: usize) -> Option<u64> {
        Some(self.take(width)?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    pub(super) fn be(&mut self, width: usize) -> Option<u64> {
        Some(self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// A little-endian integer of 1 to 8 bytes.
    pub(super) fn integer(&mut self, width: usize, is_unsigned: bool) -> Option<i128> {
        let number = self.le(width)?;
        // Shifting left and back as a signed number extends the sign to 64 bits.
        let shift = 64 - 8 * width;
        Some(if is_unsigned { number.into() } else { (((number << shift) as i64) >> shift).into() })
    }

    /// A length-encoded integer.
    pub(super) fn packed(&mut self) -> Option<usize> {
        // The first byte is the value itself, or announces an integer of 2, 3 or 8 bytes. In a row of a result, 0xfb
        // stands for NULL, which the caller must check for first.
        let number = match self.byte()? {
            0xfc => self.le(2)?,
            0xfd => self.le(3)?,
            0xfe => self.le(8)?,
            small => small.into(),
        };
        number.try_into().ok()
    }

    /// A length-encoded string.
    pub(super) fn string(&mut self) -> Option<&'a [u8]> {
        self.packed().and_then(|length| self.take(length))
    }

    /// A string after a length of `width` bytes.
    pub(super) fn prefixed(&mut self, width: usize) -> Option<&'a [u8]> {
        self.le(width).and_then(|length| self.take(length as usize))
    }

    /// A string that ends with a zero byte, or with the input.
    pub(super) fn terminated(&mut self) -> &'a [u8] {
        let (text, rest) = self.0.split_at(memchr::memchr(0, self.0).unwrap_or(self.0.len()));
        self.0 = rest.get(1..).unwrap_or_default();
        text
    }
}

/// Whether a bit is set, counting from the lowest bit of the first byte. Bits beyond the bitmap are unset.
pub(super) fn bit(bitmap: &[u8], index: usize) -> bool {
    bitmap.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}

/// A name or a message, which the server sends as UTF-8.
pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[cold]
pub(super) fn malformed(what: &str) -> Error {
    Error::failed(format!("the server sent {what} that is corrupt or has an unknown format"))
}
