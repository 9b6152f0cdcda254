//! Keeps text from clients and files from controlling a terminal or forging a line of a log.

use std::borrow::Cow;

/// Clients choose ids and names. This many characters of each are kept.
const MAX_CHARS: usize = 255;

/// The start of an id or a name, for a log line or a report.
pub fn shortened(text: &str) -> &str {
    text.char_indices().nth(MAX_CHARS).map_or(text, |(end, _)| &text[..end])
}

/// True for characters that move the cursor, start a line or reorder the text around them.
pub fn is_unsafe(character: char) -> bool {
    // The ranges are Unicode's line and paragraph separators and its controls for bidirectional text.
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// True for unsafe characters and for those that make two names look the same, such as a byte-order mark.
pub fn is_invisible(character: char) -> bool {
    // The further characters are unusual spaces, the soft hyphen, zero-width and formatting characters, and tags.
    is_unsafe(character)
        || matches!(character,
            '\u{a0}' | '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{2000}'..='\u{200f}' | '\u{202f}' | '\u{205f}'..='\u{206f}'
            | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

/// Replaces each selected character with its Rust escape, such as `\n`, `\t` or `\u{1b}`.
pub fn escaped(text: &str, is_selected: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_selected) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_selected(character) {
            true => escaped.extend(character.escape_default()),
            false => escaped.push(character),
        }
    }
    escaped.into()
}

/// The text as one line in which every character can be seen.
pub fn visible(text: &str) -> Cow<'_, str> {
    escaped(text, is_invisible)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_written_out_and_letters_are_not() {
        assert_eq!(visible("\u{feff}a\n\x1b\u{9b}\u{202e}\u{a0}é日"), r"\u{feff}a\n\u{1b}\u{9b}\u{202e}\u{a0}é日");
        assert_eq!(escaped("👩\u{200d}💻\u{202e}", is_unsafe), "👩\u{200d}💻\\u{202e}");
    }
}
