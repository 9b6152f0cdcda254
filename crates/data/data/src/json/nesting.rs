//! Finds the strings and brackets of JSON without validating it.
//!
//! [`Scanner`](super::Scanner) needs a whole text in UTF-8, and checks every token. This module is for bytes that arrive
//! in pieces, that may be truncated, or that are skipped. Its functions are inlined into the callers' loops.

/// The state after some bytes of JSON: the depth of arrays and objects, and whether a string is open.
#[derive(Clone, Copy, Debug, Default)]
pub struct Nesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    /// The number of open arrays and objects. A closing bracket at depth 0 is ignored.
    #[inline]
    pub fn depth(&self) -> usize {
        self.depth
    }

    /// Whether the next byte is part of an open string.
    #[inline]
    pub fn is_in_string(&self) -> bool {
        self.is_in_string
    }

    /// Whether the next byte follows the backslash of an escape.
    #[inline]
    pub fn is_escaped(&self) -> bool {
        self.is_escaped
    }

    /// Consumes a byte, and returns whether it is outside all strings. Quotes are part of their string.
    #[inline]
    pub fn advance(&mut self, byte: u8) -> bool {
        if self.is_in_string {
            self.is_in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
            return false;
        }
        match byte {
            b'"' => self.is_in_string = true,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        !self.is_in_string
    }

    /// Consumes the rest of an open string, and returns the number of bytes. That is all of `bytes` if the string
    /// continues after them, and 0 if no string is open.
    #[inline]
    pub fn skip_string(&mut self, bytes: &[u8]) -> usize {
        if !self.is_in_string || bytes.is_empty() {
            return 0;
        }
        // If the previous piece ended with a backslash, the search starts after the escaped byte.
        let end = string_end(bytes, usize::from(self.is_escaped));
        self.is_in_string = end.is_err();
        self.is_escaped = end.is_err_and(|next| next > bytes.len());
        end.unwrap_or(bytes.len())
    }
}

/// The offset after the first unescaped quote from `at` on. Without one, the error is the offset at which the search
/// would continue. It is beyond the end if the last byte starts an escape.
#[inline]
fn string_end(bytes: &[u8], mut at: usize) -> Result<usize, usize> {
    loop {
        let rest = bytes.get(at..).ok_or(at)?;
        at += memchr::memchr2(b'"', b'\\', rest).ok_or(bytes.len())?;
        if bytes[at] == b'"' {
            return Ok(at + 1);
        }
        // Skip the backslash and the byte that it escapes.
        at += 2;
    }
}

/// The length of the string that `json` starts with, including its quotes. `None` if it is not closed.
#[inline]
pub fn string_length(json: &[u8]) -> Option<usize> {
    string_end(json, 1).ok()
}

/// The length of the value that `json` starts with. `None` if it may be truncated, as a number at the very end may be.
#[inline]
pub fn value_length(json: &[u8]) -> Option<usize> {
    match json.first()? {
        b'"' => string_length(json),
        b'{' | b'[' => container_length(json),
        // A number or a literal ends at a delimiter or at white space.
        _ => json.iter().position(|byte| matches!(byte, b',' | b'}' | b']' | ..=b' ')).filter(|length| *length > 0),
    }
}

/// The length of the array or object that `json` starts with. `None` if it is not closed.
///
/// Filters on JSON records spend most of their time here. Whole strings are skipped, so the depth is the only state.
#[inline]
fn container_length(json: &[u8]) -> Option<usize> {
    let mut at = 0;
    let mut depth = 0_usize;
    loop {
        match json.get(at)? {
            // Move to the closing quote, which the increment below steps over.
            b'"' => at += string_length(&json[at..])? - 1,
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return Some(at + 1),
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

/// Passes `json` to `append` in pieces, without the white space between its tokens.
#[inline]
pub fn compact(json: &str, mut append: impl FnMut(&str)) {
    let mut nesting = Nesting::default();
    let mut kept_from = 0;
    for (at, byte) in json.bytes().enumerate() {
        if nesting.advance(byte) && byte <= b' ' {
            append(&json[kept_from..at]);
            kept_from = at + 1;
        }
    }
    append(&json[kept_from..]);
}
