//! The one reader of text files: properties, JAAS, PEM, passwords, JSON and CSV.
//!
//! Text is UTF-8, unless a byte-order mark or the format's specification says otherwise. No encoding is guessed.
//!
//! This module does no I/O of its own. `runtime::Disk::read_bounded` enforces the size limit of a whole file, and
//! [`Lines`] that of a line.

mod lines;

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};
pub use lines::{Content, LineError, Lines};

/// The number of characters of an input that a message repeats.
const EXCERPT_CHARACTERS: usize = 100;

/// Why a file cannot be read as text. No message repeats its content, which may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {fault}")]
pub struct TextError {
    /// The first line that is not text, from 1.
    pub line: usize,
    /// What is wrong with it.
    pub fault: Fault,
}

/// What keeps a line from being text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It has bytes that are invalid in this encoding.
    #[error("the file is not valid {0}; save it as UTF-8")]
    Malformed(&'static str),
    /// It has a NUL character.
    #[error(
        "the file has a NUL character, so it is corrupt, binary, UTF-32, or UTF-16 without a byte-order mark; restore \
         it, or save it as UTF-8"
    )]
    Nul,
}

impl TextError {
    fn after(before: &str, fault: Fault) -> TextError {
        TextError { line: unix_line_ends(before).matches('\n').count() + 1, fault }
    }
}

/// The text of a file, without its byte-order mark and with its line ends unchanged.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let before = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        return Err(TextError::after(before, Fault::Malformed(encoding.name())));
    }
    without_nul(text)
}

/// Like [`decode`], but a file that is not Unicode is ISO 8859-1, as `java.util.Properties` specifies.
pub(crate) fn decode_properties(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let is_unicode = Encoding::for_bom(bytes).is_some() || str::from_utf8(bytes).is_ok();
    if is_unicode { decode(bytes) } else { without_nul(encoding_rs::mem::decode_latin1(bytes)) }
}

/// The text of a PEM file. RFC 7468 allows any data between the blocks, and the Base64 within them is validated, so
/// invalid bytes are replaced instead of rejected.
pub fn decode_pem(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Latin text in UTF-16 is also valid UTF-8, and only its NUL characters show the mistake. Those at the end are
/// allowed, because some editors leave one there.
fn without_nul(text: Cow<'_, str>) -> Result<Cow<'_, str>, TextError> {
    let content = text.trim_end_matches(|character: char| character.is_control() || character.is_whitespace());
    match content.find('\0') {
        Some(index) => Err(TextError::after(&text[..index], Fault::Nul)),
        None => Ok(text),
    }
}

/// The first line of a file that holds a password, without its line end.
pub fn first_line(bytes: &[u8]) -> Result<String, TextError> {
    Ok(decode(bytes)?.split(['\n', '\r']).next().unwrap_or_default().to_owned())
}

/// Replaces the line ends CRLF and CR by LF.
pub fn unix_line_ends(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// The start of an input, for a message that must not repeat a huge line.
pub fn excerpt(input: impl AsRef<[u8]>) -> String {
    let input = input.as_ref();
    // A character has at most four bytes. The one extra character shows whether the input is longer than the excerpt.
    let start = String::from_utf8_lossy(&input[..input.len().min(4 * (EXCERPT_CHARACTERS + 1))]);
    match start.char_indices().nth(EXCERPT_CHARACTERS) {
        Some((end, _)) => format!("{}… ({} bytes)", &start[..end], input.len()),
        None => start.into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, big_endian: bool) -> Vec<u8> {
        let bytes = if big_endian { u16::to_be_bytes } else { u16::to_le_bytes };
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn utf_8_and_marked_utf_16_give_the_same_text() {
        let text = "user.name=Zoë 😀\r\n";
        let marked = format!("\u{feff}{text}");
        for file in [text.as_bytes(), marked.as_bytes(), &utf16(&marked, true), &utf16(&marked, false)] {
            assert_eq!(decode(file).as_deref(), Ok(text), "{file:x?}");
            assert_eq!(first_line(file).as_deref(), Ok("user.name=Zoë 😀"), "{file:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(b"{}\n\0").as_deref(), Ok("{}\n\0"));
    }

    #[test]
    fn any_other_file_is_rejected_with_its_line() {
        for (file, line, fault) in [
            (&b"a\r\nb\rPlze\xf2\n"[..], 3, Fault::Malformed("UTF-8")),
            (b"\xff\xfea\0\n\0b", 2, Fault::Malformed("UTF-16LE")),
            (b"\xff\xfe\x00\xd8a\0", 1, Fault::Malformed("UTF-16LE")),
            (b"\xff\xfe\0\0a\0\0\0", 1, Fault::Nul),
            (&utf16("secret", true), 1, Fault::Nul),
            (&utf16("secret", false), 1, Fault::Nul),
        ] {
            assert_eq!(decode(file), Err(TextError { line, fault }), "{file:x?}");
        }
        assert!(first_line(b"s\xe9").is_err());
    }

    #[test]
    fn only_properties_and_pem_may_have_other_bytes() {
        assert_eq!(decode_properties(b"# f\xfcr\npassword=\xc3\xa9\n").as_deref(), Ok("# für\npassword=Ã©\n"));
        assert!(decode_properties(b"\xef\xbb\xbfa=\xfc").is_err() && decode_properties(&utf16("a=ü", false)).is_err());
        assert_eq!(decode_pem(b"f\xfcr\n-----"), "f\u{fffd}r\n-----");
    }

    #[test]
    fn an_excerpt_is_short_and_states_the_length() {
        assert_eq!(excerpt("short"), "short");
        assert_eq!(excerpt("é".repeat(5_000)), format!("{}… (10000 bytes)", "é".repeat(100)));
    }
}
