//! Splits CSV text into fields, for files of offsets and for `vltava produce --csv`.

use std::borrow::Cow;

/// The error for a text that ends inside a quoted field.
pub(crate) const UNCLOSED_QUOTE: &str = "a quote is not closed";

/// A position in a text.
pub(crate) struct Splitter<'a> {
    pub(crate) rest: &'a str,
    pub(crate) delimiter: char,
    /// Whether the white space around an unquoted field is dropped. That around a quoted one always is.
    pub(crate) trims: bool,
}

/// A field, and whether it had quotes, which some programs use to tell text from null and from numbers.
pub(crate) struct Cell<'a> {
    pub(crate) text: Cow<'a, str>,
    pub(crate) is_quoted: bool,
}

impl<'a> Splitter<'a> {
    /// The text of the next field.
    pub(crate) fn field(&mut self) -> Result<String, &'static str> {
        self.cell().map(|cell| cell.text.into_owned())
    }

    /// The next field. A quoted one may span lines. The delimiter or line break after it stays in `rest`, for
    /// `has_more`.
    pub(crate) fn cell(&mut self) -> Result<Cell<'a>, &'static str> {
        let delimiter = self.delimiter;
        let ends = |character: char| character == delimiter || matches!(character, '\n' | '\r');
        let is_blank = |character: char| character.is_whitespace() && !ends(character);
        let Some(mut rest) = self.rest.trim_start_matches(is_blank).strip_prefix('"') else {
            let (field, rest) = self.rest.split_at(self.rest.find(ends).unwrap_or(self.rest.len()));
            self.rest = rest;
            return Ok(Cell { text: if self.trims { field.trim() } else { field }.into(), is_quoted: false });
        };
        let mut text = Cow::Borrowed("");
        // Inside quotes, two quotes stand for one, and a quote that is not doubled ends the field.
        loop {
            let (part, after) = rest.split_once('"').ok_or(UNCLOSED_QUOTE)?;
            text += part;
            let Some(more) = after.strip_prefix('"') else {
                self.rest = after.trim_start_matches(is_blank);
                return Ok(Cell { text, is_quoted: true });
            };
            text += "\"";
            rest = more;
        }
    }

    /// Moves past what follows a field. Returns whether the row has another field.
    pub(crate) fn has_more(&mut self) -> Result<bool, &'static str> {
        if let Some(rest) = self.rest.strip_prefix(self.delimiter) {
            self.rest = rest;
            return Ok(true);
        }
        // Otherwise the row must end here, with a line break or with the text.
        let next = self.rest.strip_prefix("\r\n").or_else(|| self.rest.strip_prefix(['\n', '\r']));
        self.rest = next.or(self.rest.is_empty().then_some("")).ok_or("there is text after a closing quote")?;
        Ok(false)
    }
}

/// The delimiter that a first line such as `sep=;` names. Excel reads and some programs write it.
pub(crate) fn named_delimiter(line: &str) -> Option<char> {
    line.strip_prefix("sep=").filter(|rest| rest.len() == 1)?.chars().next()
}

/// How often a line has this delimiter outside of quotes.
pub(crate) fn count_delimiters(line: &str, delimiter: char) -> usize {
    // Every second part between quotes is unquoted, starting with the first.
    line.split('"').step_by(2).flat_map(|unquoted| unquoted.matches(delimiter)).count()
}
