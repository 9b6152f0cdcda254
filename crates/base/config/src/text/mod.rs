//! The one reader of text files: properties, JAAS, PEM, passwords, JSON, CSV and lines of records.
//!
//! | Input | Result |
//! |---|---|
//! | UTF-8, with or without a byte-order mark | The mark is skipped. |
//! | UTF-16 with a mark, or without one if it starts with Latin characters | It is converted to UTF-8. |
//! | UTF-32 | An error that names it. |
//! | anything else | Latin-1, in which Java reads properties files. |
//!
//! This module does no I/O of its own. `runtime::Disk::read_bounded` enforces the size limit of a whole file, and
//! [`Lines`] that of a line.

mod lines;
mod utf16;

use std::borrow::Cow;
use std::io::Read;

pub use lines::{Content, LineError, Lines};
use utf16::Utf16;

/// The number of characters of an input that a message repeats.
const EXCERPT_CHARACTERS: usize = 100;
/// The number of bytes that are examined to detect UTF-16 without a byte-order mark.
const SAMPLE_BYTES: usize = 16;

/// How a file stores its characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    /// UTF-8 or Latin-1.
    Narrow,
    Utf16 {
        big_endian: bool,
    },
    Utf32,
}

/// The byte-order marks. UTF-32 comes first, because its little-endian mark starts with that of UTF-16.
const MARKS: [(&[u8], Encoding); 5] = [
    (b"\xff\xfe\0\0", Encoding::Utf32),
    (b"\0\0\xfe\xff", Encoding::Utf32),
    (b"\xef\xbb\xbf", Encoding::Narrow),
    (b"\xff\xfe", Encoding::Utf16 { big_endian: false }),
    (b"\xfe\xff", Encoding::Utf16 { big_endian: true }),
];

/// Why a file cannot be read as text. No message repeats its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// It has the byte-order mark of UTF-32.
    #[error("it is encoded in UTF-32; save it as UTF-8")]
    Utf32,
    /// It has an odd length or an unpaired surrogate.
    #[error("it starts as UTF-16 but is not valid UTF-16; save it as UTF-8")]
    InvalidUtf16,
    /// It has bytes that mean different characters in different code pages.
    #[error("it is neither UTF-8 nor Latin-1; save it as UTF-8")]
    CodePage,
}

/// The encoding that a byte-order mark announces, and the length of the mark.
fn marked(start: &[u8]) -> Option<(Encoding, usize)> {
    MARKS.iter().find(|(mark, _)| start.starts_with(mark)).map(|(mark, encoding)| (*encoding, mark.len()))
}

/// Detects UTF-16 without a mark: every second byte of Latin text is zero.
fn unmarked(start: &[u8]) -> Encoding {
    let (units, _) = start[..start.len().min(SAMPLE_BYTES)].as_chunks::<2>();
    let is_text = |byte: u8| !byte.is_ascii_control() || byte.is_ascii_whitespace();
    // Whether the byte at this index of each 16-bit unit is zero. A single unit is too little evidence. A zero first
    // byte means big-endian.
    let has_zero_at =
        |zero: usize| units.len() > 1 && units.iter().all(|unit| unit[zero] == 0 && is_text(unit[1 - zero]));
    match (has_zero_at(0), has_zero_at(1)) {
        (false, false) => Encoding::Narrow,
        (big_endian, _) => Encoding::Utf16 { big_endian },
    }
}

/// Detects the encoding, removes the byte-order mark and converts UTF-16. Input that is not detected as UTF-16 or
/// UTF-32 is borrowed if it is valid UTF-8, and is otherwise decoded by `fallback`.
fn decode_with(bytes: &[u8], fallback: fn(&[u8]) -> String) -> Result<Cow<'_, str>, TextError> {
    let (encoding, mark_length) = marked(bytes).unwrap_or_else(|| (unmarked(bytes), 0));
    let bytes = &bytes[mark_length..];
    match encoding {
        Encoding::Narrow => Ok(std::str::from_utf8(bytes).map_or_else(|_| fallback(bytes).into(), Cow::Borrowed)),
        Encoding::Utf16 { big_endian } => {
            let mut text = String::new();
            // `Utf16` is a reader that converts its input to UTF-8, and fails if the input is invalid.
            Utf16::new(bytes, big_endian).read_to_string(&mut text).map_err(|_| TextError::InvalidUtf16)?;
            Ok(text.into())
        }
        Encoding::Utf32 => Err(TextError::Utf32),
    }
}

fn latin_1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// The text of a file, with its line ends unchanged. A line that is not UTF-8 is read as Latin-1, so one such letter
/// in a comment does not change the other lines.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    decode_with(bytes, |bytes| {
        let lines = bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r'));
        lines.map(|line| std::str::from_utf8(line).map_or_else(|_| latin_1(line), str::to_owned)).collect()
    })
}

/// Like [`decode`], but a file that is not UTF-8 is Latin-1 as a whole, as it is for `java.util.Properties`.
pub(crate) fn decode_properties(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    decode_with(bytes, latin_1)
}

/// Like [`decode`], for secrets and data, in which a wrong character would go unnoticed. It rejects bytes that are
/// control characters in Latin-1 and letters in the code pages of Windows.
pub fn decode_exactly(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let has_wide_mark = marked(bytes).is_some_and(|(encoding, _)| encoding != Encoding::Narrow);
    let text = decode(bytes)?;
    // `decode` borrows valid UTF-8. So an owned text without a UTF-16 mark has had its encoding guessed.
    let is_guessed = matches!(text, Cow::Owned(_)) && !has_wide_mark;
    if is_guessed && text.contains(|character| ('\u{80}'..='\u{9f}').contains(&character)) {
        return Err(TextError::CodePage);
    }
    Ok(text)
}

/// The first line of a file that holds a password, without its line end.
pub fn first_line(bytes: &[u8]) -> Result<String, TextError> {
    Ok(decode_exactly(bytes)?.split(['\n', '\r']).next().unwrap_or_default().to_owned())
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

    pub(super) fn utf16(text: &str, big_endian: bool) -> Vec<u8> {
        let bytes = if big_endian { u16::to_be_bytes } else { u16::to_le_bytes };
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "user.name=Zoë 😀\r\n";
        let with_mark = format!("\u{feff}{text}");
        let mut files = vec![text.as_bytes().to_vec(), with_mark.clone().into_bytes()];
        files.extend([true, false].into_iter().flat_map(|order| [utf16(text, order), utf16(&with_mark, order)]));
        for file in files {
            assert_eq!(decode(&file).as_deref(), Ok(text), "{file:x?}");
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn a_latin_1_line_does_not_change_the_utf_8_lines() {
        let mixed = b"// f\xfcr\npassword=\xc3\xa9\n";
        assert_eq!(decode(mixed).as_deref(), Ok("// für\npassword=é\n"));
        assert_eq!(decode_properties(mixed).as_deref(), Ok("// für\npassword=Ã©\n"));
    }

    #[test]
    fn undecodable_files_are_rejected_with_their_encoding() {
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(TextError::Utf32));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(TextError::InvalidUtf16));
        assert_eq!(decode(b"\xff\xfe\x00\xd8a\0"), Err(TextError::InvalidUtf16));
        assert_eq!(first_line(b"5\x80"), Err(TextError::CodePage));
    }

    #[test]
    fn a_password_is_the_first_line_in_any_encoding() {
        for file in [&b"\xef\xbb\xbfs\xc3\xa9 \r\nx"[..], b"s\xe9 \rx", &utf16("\u{feff}sé \r\n", false)] {
            assert_eq!(first_line(file).as_deref(), Ok("sé "), "{file:x?}");
        }
    }

    #[test]
    fn an_excerpt_is_short_and_states_the_length() {
        assert_eq!(excerpt("short"), "short");
        assert_eq!(excerpt("é".repeat(5_000)), format!("{}… (10000 bytes)", "é".repeat(100)));
    }
}
