//! Reads a file or a pipe line by line, with a limit on the length of a line.

use std::io::{self, BufRead, Read};

/// What the lines of an input hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Text. LF, CRLF and CR end a line.
    Text,
    /// Any bytes. LF and CRLF end a line.
    Bytes,
}

/// Why a line cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// The line exceeds this limit. The next call continues after it.
    #[error("the line is longer than {0} bytes")]
    TooLong(usize),
    /// The input cannot be read or decoded.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The lines of an input, without their line ends.
pub struct Lines<'a> {
    input: Box<dyn BufRead + 'a>,
    content: Content,
    limit: usize,
    /// The last line ended with CR, so an LF that follows belongs to it.
    is_after_cr: bool,
    /// The rest of a line that was too long is still to be skipped.
    is_in_long_line: bool,
}

impl<'a> Lines<'a> {
    /// `limit` is the maximum length of a line in bytes.
    pub fn new(input: impl BufRead + 'a, content: Content, limit: usize) -> Lines<'a> {
        Lines { input: Box::new(input), content, limit, is_after_cr: false, is_in_long_line: false }
    }

    /// The next line, or `None` at the end of the input.
    pub fn next_line(&mut self) -> Result<Option<Vec<u8>>, LineError> {
        if std::mem::take(&mut self.is_in_long_line) {
            self.skip_rest_of_line()?;
        }

        // The two extra bytes are for the line end.
        let allowed = self.limit.saturating_add(2);
        let mut line = Vec::new();
        match self.content {
            Content::Bytes => {
                (&mut self.input).take(allowed as u64).read_until(b'\n', &mut line)?;
            }
            Content::Text => self.read_text_line(allowed, &mut line)?,
        }

        // Even an empty line has its LF here, so no bytes at all mean the end of the input.
        if line.is_empty() {
            return Ok(None);
        }
        let is_complete = line.pop_if(|byte| *byte == b'\n').is_some();
        // The read has stopped at the limit, so the next call must skip the rest of this line.
        self.is_in_long_line = !is_complete && line.len() >= allowed;
        line.pop_if(|byte| *byte == b'\r');
        if line.len() > self.limit { Err(LineError::TooLong(self.limit)) } else { Ok(Some(line)) }
    }

    fn skip_rest_of_line(&mut self) -> io::Result<()> {
        if self.content == Content::Bytes {
            return self.input.skip_until(b'\n').map(drop);
        }
        // Text can also end a line with CR alone. The line is read in pieces, because it may never end.
        let mut piece = Vec::new();
        loop {
            piece.clear();
            self.read_text_line(1, &mut piece)?;
            if piece.last().is_none_or(|byte| *byte == b'\n') {
                return Ok(());
            }
        }
    }

    /// Reads up to the next CR or LF, which it appends as LF. It stops early once the line has `allowed` bytes.
    fn read_text_line(&mut self, allowed: usize, line: &mut Vec<u8>) -> io::Result<()> {
        if std::mem::take(&mut self.is_after_cr) && self.input.fill_buf()?.first() == Some(&b'\n') {
            self.input.consume(1);
        }
        while line.len() < allowed {
            let buffer = self.input.fill_buf()?;
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = end.unwrap_or(buffer.len());
            line.extend_from_slice(&buffer[..length]);
            self.is_after_cr = buffer.get(length) == Some(&b'\r');
            self.input.consume(length + usize::from(end.is_some()));
            if end.is_some() {
                line.push(b'\n');
            }
            // Without a line end, an empty buffer means the end of the input.
            if end.is_some() || length == 0 {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    /// The lines, with `!` for one that is too long. The input arrives byte by byte, as it may from a pipe.
    fn read(bytes: &[u8], content: Content) -> Vec<Vec<u8>> {
        let mut lines = Lines::new(BufReader::with_capacity(1, bytes), content, 5);
        std::iter::from_fn(|| lines.next_line().unwrap_or_else(|_| Some(b"!".to_vec()))).collect()
    }

    #[test]
    fn line_ends_are_not_part_of_a_line() {
        for content in [Content::Text, Content::Bytes] {
            assert_eq!(read("😀\r\n\r\nb\nc".as_bytes(), content), ["😀", "", "b", "c"].map(str::as_bytes));
        }
    }

    #[test]
    fn binary_lines_keep_their_bytes() {
        assert_eq!(read(b"\xffa\rb\n\0\xe9\n", Content::Bytes), [&b"\xffa\rb"[..], b"\0\xe9"]);
        assert_eq!(read(b"a\rb\r", Content::Text), [b"a", b"b"]);
    }

    #[test]
    fn lines_that_end_with_cr_are_read_after_a_long_one() {
        assert_eq!(read(b"123456789012\ra\rb", Content::Text), ["!", "a", "b"].map(str::as_bytes));
    }

    #[test]
    fn a_long_line_is_rejected_and_the_next_one_is_read() {
        for content in [Content::Text, Content::Bytes] {
            let lines = read(b"12345\r\n123456\n123456789012\nlast", content);
            assert_eq!(lines, ["12345", "!", "!", "last"].map(str::as_bytes));
            let mut endless = Lines::new(BufReader::new(io::repeat(b'x')), content, 1_000);
            assert!(matches!(endless.next_line(), Err(LineError::TooLong(1_000))));
        }
    }
}
