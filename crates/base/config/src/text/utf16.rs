//! Converts a stream of UTF-16 to UTF-8.

use std::io::{self, BufRead, Read};

use super::TextError;

/// Reads UTF-16 and returns UTF-8. Each call reads at most one character, so it never waits for input that the caller
/// does not need yet.
pub(super) struct Utf16<R> {
    input: R,
    big_endian: bool,
    /// The current character in UTF-8, and the part of it that is still to be returned.
    character: [u8; 4],
    unread: std::ops::Range<usize>,
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, TextError::InvalidUtf16)
}

impl<R: BufRead> Utf16<R> {
    pub(super) fn new(input: R, big_endian: bool) -> Utf16<R> {
        Utf16 { input, big_endian, character: [0; 4], unread: 0..0 }
    }

    /// Reads one 16-bit code unit. The input must not end before or within it.
    fn unit(&mut self) -> io::Result<u16> {
        let mut bytes = [0; 2];
        match self.input.read_exact(&mut bytes) {
            Ok(()) if self.big_endian => Ok(u16::from_be_bytes(bytes)),
            Ok(()) => Ok(u16::from_le_bytes(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(invalid()),
            Err(error) => Err(error),
        }
    }

    fn next_character(&mut self) -> io::Result<char> {
        let first = self.unit()?;
        match char::from_u32(first.into()) {
            Some(character) => Ok(character),
            // A surrogate is no character by itself, and needs the next unit.
            None => char::decode_utf16([first, self.unit()?]).next().and_then(Result::ok).ok_or_else(invalid),
        }
    }
}

impl<R: BufRead> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // At the end of the input, `unread` stays empty, so the call returns 0.
        if self.unread.is_empty() && !self.input.fill_buf()?.is_empty() {
            let character = self.next_character()?;
            self.unread = 0..character.encode_utf8(&mut self.character).len();
        }
        let count = (&self.character[self.unread.clone()]).read(buffer)?;
        self.unread.start += count;
        Ok(count)
    }
}
