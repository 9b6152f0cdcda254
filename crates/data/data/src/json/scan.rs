//! The tokens of JSON text.

use std::borrow::Cow;

use bytes::Bytes;

use crate::{Error, Loss, Result, Text};

/// What a [`Scanner`] accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Syntax {
    /// RFC 8259, without unpaired surrogates.
    Strict,
    /// Also `//` and `/* */` comments, as in Avro schemas.
    Commented,
    /// Also leading zeros and unpaired surrogates, as in Apache's `JsonConverter`.
    Lenient,
}

/// A position in JSON text. Numbers are returned as text, so they keep all their digits.
#[derive(Clone)]
pub struct Scanner<'a> {
    text: &'a str,
    syntax: Syntax,
    position: usize,
    depth: usize,
    max_depth: usize,
}

/// The input as text, in the same buffer and without a byte order mark.
pub(super) fn utf8(input: &Bytes) -> Result<Text> {
    let start = if input.starts_with(b"\xEF\xBB\xBF") { 3 } else { 0 };
    Text::try_from(input.slice(start..)).map_err(|error| Error::data(format!("invalid JSON: {error}")))
}

impl<'a> Scanner<'a> {
    /// Starts at the first byte. `max_depth` limits the nesting of arrays and objects.
    pub fn new(text: &'a str, syntax: Syntax, max_depth: usize) -> Scanner<'a> {
        Scanner { text, syntax, position: 0, depth: 0, max_depth }
    }

    /// The offset of the next byte.
    pub fn position(&self) -> usize {
        self.position
    }

    /// A syntax error. It does not quote the input, which may be confidential.
    #[cold]
    pub fn expected(&self, what: &str) -> Error {
        Error::data(format!("invalid JSON: expected {what} at byte {}", self.position))
    }

    fn byte(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }

    /// Skips white space and returns the next byte.
    #[inline]
    pub fn peek(&mut self) -> Option<u8> {
        match self.byte() {
            Some(byte) if byte > b' ' && byte != b'/' => Some(byte),
            _ => self.peek_after_space(),
        }
    }

    /// The slow path of `peek`, which skips white space and comments.
    /// It is separate so that `peek` is small enough to be inlined.
    #[inline(never)]
    fn peek_after_space(&mut self) -> Option<u8> {
        loop {
            self.position += match self.byte() {
                Some(b' ' | b'\n' | b'\r' | b'\t') => 1,
                Some(b'/') if self.syntax == Syntax::Commented => match &self.text[self.position..] {
                    rest if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
                    // `end` is relative to the text after `/*`, so the 4 adds both delimiters.
                    rest if rest.starts_with("/*") => rest[2..].find("*/").map_or(rest.len(), |end| end + 4),
                    _ => return Some(b'/'),
                },
                next => return next,
            };
        }
    }

    /// Skips white space, and consumes `byte` if it is next. Returns whether it was.
    #[inline]
    fn take(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.position += usize::from(found);
        found
    }

    /// Fails unless only white space is left.
    pub fn finish(&mut self) -> Result<()> {
        self.peek().map_or(Ok(()), |_| Err(self.expected("the end of the input")))
    }

    /// Consumes `true`, `false` or `null`.
    pub fn word(&mut self, word: &str) -> Result<()> {
        if !self.text.as_bytes()[self.position..].starts_with(word.as_bytes()) {
            return Err(self.expected("a value"));
        }
        self.position += word.len();
        Ok(())
    }

    /// Consumes the bracket that `peek` has returned, and returns whether an item follows before `close`.
    pub fn open(&mut self, close: u8) -> Result<bool> {
        if self.depth == self.max_depth {
            return Err(Error::data(format!("the JSON nests deeper than the limit of {}", self.max_depth)));
        }
        self.position += 1;
        let has_items = !self.take(close);
        // An empty array or object is already closed, so the depth stays.
        self.depth += usize::from(has_items);
        Ok(has_items)
    }

    /// Consumes a comma or `close`, and returns whether another item follows.
    #[inline]
    pub fn more(&mut self, close: u8) -> Result<bool> {
        if self.take(b',') {
            return Ok(true);
        }
        if !self.take(close) {
            return Err(self.expected("a comma or a closing bracket"));
        }
        self.depth -= 1;
        Ok(false)
    }

    /// Consumes the name of a member and its colon.
    pub fn name(&mut self) -> Result<Cow<'a, str>> {
        let name = self.string()?;
        self.colon().map(|()| name)
    }

    #[inline]
    fn colon(&mut self) -> Result<()> {
        if self.take(b':') { Ok(()) } else { Err(self.expected("a colon")) }
    }

    /// Consumes a string.
    pub fn string(&mut self) -> Result<Cow<'a, str>> {
        if !self.take(b'"') {
            return Err(self.expected("a string"));
        }
        let mut string = Cow::Borrowed(self.plain_run());
        loop {
            match self.byte() {
                Some(b'"') => {
                    self.position += 1;
                    return Ok(string);
                }
                Some(b'\\') => {
                    let string = string.to_mut();
                    string.push(self.escape()?);
                    string.push_str(self.plain_run());
                }
                _ => return Err(self.expected("the end of a string")),
            }
        }
    }

    /// Checks and consumes a string without building its content.
    #[inline(always)]
    fn skip_string(&mut self) -> Result<()> {
        if !self.take(b'"') {
            return Err(self.expected("a string"));
        }
        loop {
            self.skip_plain_run();
            match self.byte() {
                Some(b'"') => break,
                // The escape is decoded only to check it.
                Some(b'\\') => self.escape()?,
                _ => return Err(self.expected("the end of a string")),
            };
        }
        self.position += 1;
        Ok(())
    }

    /// Consumes and returns the text up to a quote, a backslash or a control character.
    #[inline]
    fn plain_run(&mut self) -> &'a str {
        let start = self.position;
        self.skip_plain_run();
        &self.text[start..self.position]
    }

    /// Consumes text up to a quote, a backslash or a control character. It checks eight bytes at a time.
    #[inline(always)]
    fn skip_plain_run(&mut self) {
        // `ONES` has 1 in each byte. `below` sets the high bit of each byte that is less than `limit`, and `equal` that
        // of each byte that is `byte`. A borrow can also mark later bytes, so only the lowest mark is used.
        const ONES: u64 = u64::MAX / 255;
        let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES * 0x80);
        let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);

        while let Some(chunk) = self.text.as_bytes()[self.position..].first_chunk() {
            let word = u64::from_le_bytes(*chunk);
            let stops = below(word, 0x20) | equal(word, b'"') | equal(word, b'\\');
            if stops != 0 {
                self.position += stops.trailing_zeros() as usize / 8;
                return;
            }
            self.position += 8;
        }

        // Fewer than eight bytes are left.
        while self.byte().is_some_and(|byte| byte >= 0x20 && byte != b'"' && byte != b'\\') {
            self.position += 1;
        }
    }

    /// Consumes the escape whose backslash is at the current position. UTF-8 cannot hold a surrogate without its
    /// partner, so that is an error, or U+FFFD with `Syntax::Lenient`.
    fn escape(&mut self) -> Result<char> {
        if let Some(first) = self.code_unit(self.position) {
            // Each `\uXXXX` has 6 bytes. The second one is consumed only if the two form a surrogate pair.
            let units = std::iter::once(first).chain(self.code_unit(self.position + 6));
            let letter = match char::decode_utf16(units).next() {
                Some(Ok(letter)) => letter,
                _ if self.syntax == Syntax::Lenient => {
                    // This sets a thread-local flag, which lets the caller warn that the text was changed.
                    Loss::InvalidText.note();
                    char::REPLACEMENT_CHARACTER
                }
                _ => return Err(self.expected("a surrogate pair")),
            };
            self.position += 6 * letter.len_utf16();
            return Ok(letter);
        }

        let letter = match self.text.as_bytes().get(self.position + 1) {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(*byte),
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            _ => return Err(self.expected("a valid escape")),
        };
        self.position += 2;
        Ok(letter)
    }

    /// The value of a `\uXXXX` at `position`.
    fn code_unit(&self, position: usize) -> Option<u16> {
        let digits = self.text.get(position..position + 6)?.strip_prefix("\\u")?;
        // `from_str_radix` accepts a leading plus sign, but JSON does not.
        u16::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
    }

    /// Consumes a number, and returns its text and whether it is written as an integer.
    pub fn number(&mut self) -> Result<(&'a str, bool)> {
        let start = self.position;
        self.position += usize::from(self.byte() == Some(b'-'));
        match self.byte() {
            // JSON forbids leading zeros, so a 0 is the whole integer part.
            Some(b'0') if self.syntax != Syntax::Lenient => self.position += 1,
            _ => self.digits()?,
        }
        let integer_end = self.position;
        if self.byte() == Some(b'.') {
            self.position += 1;
            self.digits()?;
        }
        if let Some(b'e' | b'E') = self.byte() {
            self.position += 1;
            self.position += usize::from(matches!(self.byte(), Some(b'+' | b'-')));
            self.digits()?;
        }
        Ok((&self.text[start..self.position], self.position == integer_end))
    }

    fn digits(&mut self) -> Result<()> {
        let count = self.text.as_bytes()[self.position..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.position += count;
        if count == 0 { Err(self.expected("a value")) } else { Ok(()) }
    }

    /// Checks and consumes a value, and returns its text.
    pub fn skip(&mut self) -> Result<&'a str> {
        let first = self.peek();
        let start = self.position;
        match first {
            Some(b'"') => self.skip_string()?,
            Some(b't') => self.word("true")?,
            Some(b'f') => self.word("false")?,
            Some(b'n') => self.word("null")?,
            Some(open @ (b'[' | b'{')) => {
                let close = if open == b'[' { b']' } else { b'}' };
                let mut more = self.open(close)?;
                while more {
                    if open == b'{' {
                        self.skip_string()?;
                        self.colon()?;
                    }
                    // Most values are strings, which need no recursion.
                    match self.peek() {
                        Some(b'"') => self.skip_string()?,
                        _ => drop(self.skip()?),
                    }
                    more = self.more(close)?;
                }
            }
            _ => drop(self.number()?),
        }
        Ok(&self.text[start..self.position])
    }
}
