//! Turns the input of `produce` into UTF-8, and rejects what is not text.
//!
//! The input is UTF-8, unless its byte-order mark or `--encoding` says otherwise. No encoding is guessed.

use std::io::{self, BufRead, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use super::lines::invalid;

/// The value of `--encoding`.
pub(super) type Charset = &'static Encoding;

/// Parses a name from the WHATWG Encoding Standard, also with a further hyphen, as in `latin-1`.
pub(super) fn parse(name: &str) -> Result<Charset, &'static str> {
    let named = |name: &str| Encoding::for_label_no_replacement(name.as_bytes());
    named(name).or_else(|| named(&name.replace(['-', '_'], ""))).ok_or(
        "expected a name such as utf-16le, windows-1250, iso-8859-15, macintosh or shift_jis; `iconv -t UTF-8` converts \
         other encodings",
    )
}

/// The input without its byte-order mark, converted to UTF-8 if the mark or `named` names another encoding. Other input
/// keeps its bytes, which [`text`] validates.
pub(super) fn converted<'a>(
    mut input: Box<dyn BufRead + 'a>,
    named: Option<Charset>,
) -> io::Result<Box<dyn BufRead + 'a>> {
    let (encoding, mark_length) = Encoding::for_bom(input.fill_buf()?).unwrap_or((named.unwrap_or(UTF_8), 0));
    input.consume(mark_length);
    if encoding == UTF_8 {
        return Ok(input);
    }
    let decoder = encoding.new_decoder_without_bom_handling();
    let converted = Converted { input, decoder, unread: Cursor::default(), line: 1, state: State::Open };
    Ok(Box::new(io::BufReader::new(converted)))
}

/// The text of the converted input from line `number` on. It fails for invalid UTF-8, and for a NUL character, which
/// binary files have in every encoding.
pub(super) fn text(number: u64, bytes: Vec<u8>) -> io::Result<String> {
    match bytes.iter().position(|byte| *byte == 0) {
        Some(index) => Err(not_text(number + line_feeds(&bytes[..index]), "has a NUL character")),
        None => text_with_nul(number, bytes),
    }
}

/// Like [`text`], but NUL is a character like any other.
pub(super) fn text_with_nul(number: u64, bytes: Vec<u8>) -> io::Result<String> {
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        not_text(number + line_feeds(valid), "is not valid UTF-8")
    })
}

fn not_text(line: u64, fault: &str) -> io::Error {
    let remedy = "If it is text, name its encoding with --encoding, such as windows-1250 or utf-16le. Otherwise \
         decompress it or convert it to CSV or JSON, send it as one record with --whole-files, or cut its bytes into \
         lines with --raw";
    invalid(line, format!("the input {fault}. {remedy}"))
}

fn line_feeds(bytes: &[u8]) -> u64 {
    bytes.iter().filter(|byte| **byte == b'\n').count() as u64
}

#[derive(PartialEq)]
enum State {
    Open,
    /// Invalid bytes follow the unread text.
    Malformed,
    /// A terminal reports its end only once.
    Ended,
}

/// A reader that converts its input to UTF-8. It waits for no more input than the next character needs.
struct Converted<'a> {
    input: Box<dyn BufRead + 'a>,
    decoder: Decoder,
    unread: Cursor<String>,
    /// The number of the line in which the converted text ends.
    line: u64,
    state: State,
}

impl Converted<'_> {
    fn convert_more(&mut self) -> io::Result<()> {
        if self.state == State::Malformed {
            return Err(not_text(self.line, &format!("is not valid {}", self.decoder.encoding().name())));
        }
        let bytes = self.input.fill_buf()?;
        let is_last = bytes.is_empty();
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        let mut text = String::with_capacity(capacity.ok_or(io::ErrorKind::OutOfMemory)?);
        let (result, length) = self.decoder.decode_to_string_without_replacement(bytes, &mut text, is_last);
        self.input.consume(length);

        self.state = match result {
            DecoderResult::Malformed(..) => State::Malformed,
            DecoderResult::InputEmpty if is_last => State::Ended,
            DecoderResult::InputEmpty | DecoderResult::OutputFull => State::Open,
        };
        self.line += line_feeds(text.as_bytes());
        self.unread = Cursor::new(text);
        Ok(())
    }
}

impl Read for Converted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.fill_buf()?.is_empty() && self.state != State::Ended {
            self.convert_more()?;
        }
        self.unread.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The input arrives in pieces of three bytes, which split its characters.
    fn read(name: Option<&str>, bytes: &[u8]) -> Result<String, String> {
        let mut all = Vec::new();
        let input = Box::new(io::BufReader::with_capacity(3, bytes));
        converted(input, name.map(|name| parse(name).unwrap()))
            .and_then(|mut input| input.read_to_end(&mut all))
            .and_then(|_| text(1, all))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_mark_or_else_the_flag_names_the_encoding() {
        for (name, bytes, expected) in [
            (Some("CP1250"), &b"Plze\xf2 \x9e"[..], "Plzeň ž"),
            (Some("latin-2"), b"Plze\xf2 \xbe", "Plzeň ž"),
            (Some("windows-1251"), b"\xff", "я"),
            (Some("latin1"), b"\xc3\xa9", "Ã©"),
            (Some("shift_jis"), b"\x93\xfa\x96\x7b", "日本"),
            (Some("utf-16be"), b"\0a\xd8\x3d\xde\0", "a😀"),
            (Some("windows-1250"), b"\xef\xbb\xbf\xc3\xa9", "é"),
            (None, b"\xff\xfea\0\xe9\0", "aé"),
        ] {
            assert_eq!(read(name, bytes).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn other_input_is_rejected_with_its_line_and_the_flag() {
        for (name, bytes, expected) in [
            (None, &b"a\nPlze\xf2\n"[..], "line 2: the input is not valid UTF-8"),
            (None, b"a\0b\0", "line 1: the input has a NUL character"),
            (None, b"\xff\xfea\0\n\0b", "line 2: the input is not valid UTF-16LE"),
            (Some("shift_jis"), b"a\nb\n\x93\n", "line 3: the input is not valid Shift_JIS"),
            (Some("latin1"), b"\x1f\x8b\x08\0", "line 1: the input has a NUL character"),
        ] {
            let error = read(name, bytes).unwrap_err();
            assert!(error.starts_with(expected) && error.contains("--encoding"), "{error}");
        }
    }
}
