//! Rows without quotes, as the tab-separated dumps of PostgreSQL and MySQL have them, and the signs of such a dump.

use super::cells::{DUMPED_NULL, Escape, Notation};
use crate::csv::Cell;

/// The letters of escapes, and their characters. Any other escaped character stands for itself.
const ESCAPES: [(char, char); 8] =
    [('n', '\n'), ('t', '\t'), ('r', '\r'), ('\\', '\\'), ('0', '\0'), ('b', '\x08'), ('f', '\x0c'), ('v', '\x0b')];

pub(super) const REMEDY: &str = "add --escape backslash for a dump of PostgreSQL or MySQL, --escape none to keep every \
                                 character, or --escape quotes for CSV";

/// Splits a row, which includes its final line break, into cells. `None` if that line break is escaped, so that the
/// caller must append the next line. With `--escape none`, a backslash is an ordinary character.
pub(super) fn split(row: &str, delimiter: char, notation: &Notation) -> Option<Vec<Cell<'static>>> {
    let has_escapes = notation.escape == Some(Escape::Backslash);
    let mut cells = Vec::new();
    let mut text = String::new();
    // `text` is the current cell without its escapes, and `start` is where that cell begins in `row`.
    let mut start = 0;
    let mut characters = row.char_indices();
    loop {
        // The end of the row counts as a line break, because a file's last line may lack one.
        let (at, character) = characters.next().unwrap_or((row.len(), '\n'));
        if character == '\\' && has_escapes {
            // A backslash at the very end stands for itself.
            let letter = characters.next().map_or('\\', |(_, letter)| letter);
            if letter == '\n' && characters.as_str().is_empty() {
                return None;
            }
            text.push(ESCAPES.iter().find(|(escape, _)| *escape == letter).map_or(letter, |(_, meaning)| *meaning));
            continue;
        }
        if character != delimiter && !matches!(character, '\n' | '\r') {
            text.push(character);
            continue;
        }

        // A delimiter ends the cell. An unescaped `\n` or `\r` ends the row too.
        cells.push(cell(&row[start..at], std::mem::take(&mut text), notation));
        if character != delimiter {
            return Some(cells);
        }
        start = at + delimiter.len_utf8();
    }
}

/// Builds a cell. `written` is the cell as it is in the file, and `text` is the same without its escapes.
///
/// An unquoted cell can become null later if it has the text of `--null` or is empty. So with `--null`, such a cell
/// counts as quoted unless the file has the marker for null there.
fn cell(written: &str, text: String, notation: &Notation) -> Cell<'static> {
    let Some(null) = &notation.null else { return Cell { text: text.into(), is_quoted: false } };
    // `DUMPED_NULL` is `\N`, which is null in a dump whatever `--null` says.
    if written == null || (written == DUMPED_NULL && notation.escape == Some(Escape::Backslash)) {
        return Cell { text: null.clone().into(), is_quoted: false };
    }
    Cell { is_quoted: text.is_empty() || text == *null, text: text.into() }
}

/// Whether a text has backslashes, and each of them starts a usual escape.
pub(super) fn seems_escaped(text: &str) -> bool {
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character == '\\' && !matches!(characters.next(), Some('n' | 't' | 'r' | '\\')) {
            return false;
        }
    }
    text.contains('\\')
}
