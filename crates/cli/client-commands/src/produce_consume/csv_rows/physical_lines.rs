//! Splits the bytes of a CSV file into numbered lines of text. A row may span several.

use std::collections::VecDeque;
use std::io::{self, BufRead};

use crate::produce_consume::charset;
use crate::produce_consume::lines::{Warn, invalid};

/// The lines of an input with their ends, which a quoted cell keeps.
pub(super) struct PhysicalLines<'a> {
    input: Box<dyn BufRead + 'a>,
    /// The maximum length of a line in bytes.
    pub(super) limit: usize,
    /// Prints a warning about the line with the given number.
    pub(super) warn: Warn<'a>,
    /// The lines that the search for the header has put back.
    pub(super) ahead: VecDeque<(u64, String)>,
    /// The number of the line that was last read from the input.
    pub(super) count: u64,
    /// A terminal reports its end only once.
    has_ended: bool,
}

impl<'a> PhysicalLines<'a> {
    pub(super) fn new(input: Box<dyn BufRead + 'a>, limit: usize, warn: Warn<'a>) -> Self {
        PhysicalLines { input, limit, warn, ahead: VecDeque::new(), count: 0, has_ended: false }
    }

    /// The next line with its number, or `None` at the end. LF, CRLF and a lone CR each end a line.
    pub(super) fn next(&mut self) -> io::Result<Option<(u64, String)>> {
        if let Some(line) = self.ahead.pop_front() {
            return Ok(Some(line));
        }
        self.count += 1;
        let mut bytes = Vec::new();
        while !self.has_ended && !bytes.ends_with(b"\n") {
            let buffer = self.input.fill_buf()?;
            self.has_ended = buffer.is_empty();
            // Only the byte after a CR shows whether the line has ended or an LF belongs to it.
            if bytes.ends_with(b"\r") && !buffer.starts_with(b"\n") {
                break;
            }
            let length =
                buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r')).map_or(buffer.len(), |end| end + 1);
            bytes.extend_from_slice(&buffer[..length]);
            self.input.consume(length);
            if bytes.len() > self.limit {
                let reason =
                    format!("the line is longer than {} bytes, a limit that follows `max.request.size`", self.limit);
                return Err(invalid(self.count, reason));
            }
        }

        // DOS ends a file with the byte SUB. Only the last line can end with it, because all others end with a line
        // break.
        bytes.pop_if(|last| *last == 0x1a);
        if bytes.is_empty() {
            return Ok(None);
        }
        // A cell may have any character, but a NUL in the first line shows UTF-16 or a binary file, such as a workbook.
        let text = if self.count == 1 { charset::text } else { charset::text_with_nul };
        Ok(Some((self.count, text(self.count, bytes)?)))
    }
}
