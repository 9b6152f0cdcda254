//! Reads the files that a user names, with a size limit. `config::text` decodes them.

use std::io::{self, IsTerminal, Read};
use std::path::Path;

use config::text;
use runtime::Disk;
use serde_json::Value;

use crate::exit::Failure;

/// The largest JSON, CSV or payload file: enough for a plan with half a million partitions.
pub const MAX_DATA_BYTES: usize = 64 * 1024 * 1024;

/// The bytes of a file or a named pipe that has at most `limit` of them.
pub fn bytes(file: &Path, limit: usize) -> Result<Vec<u8>, Failure> {
    Disk::os().read_bounded(file, limit).map_err(|error| {
        let advice = if error.kind() == io::ErrorKind::FileTooLarge { "" } else { " and its permissions" };
        Failure::new(format!("cannot read {}: {error}; check the path{advice}", file.display()))
    })
}

/// The bytes of a file with a secret; `-` is standard input.
pub fn secret_bytes(file: &Path) -> Result<Vec<u8>, Failure> {
    let limit = config::MAX_FILE_BYTES;
    if file.as_os_str() != "-" {
        return bytes(file, limit);
    }
    note_if_typed();
    let mut bytes = Vec::new();
    // One byte more than the limit shows that the input is too large.
    io::stdin().take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit {
        return Err(Failure::new(format!("standard input is larger than the limit of {limit} bytes")));
    }
    Ok(bytes)
}

/// Says that the command waits for the keyboard, where it shows no prompt.
pub fn note_if_typed() {
    if io::stdin().is_terminal() {
        crate::note("reading standard input; end it with Ctrl-D");
    }
}

/// Reads a JSON or CSV file with `parse`. Errors name the file.
pub fn parsed<T>(file: &Path, parse: fn(&[u8]) -> Result<T, String>) -> Result<T, Failure> {
    parse(&bytes(file, MAX_DATA_BYTES)?).map_err(|reason| Failure::new(reason).about(file.display()))
}

/// The JSON document in a file, which may have comments.
pub fn json(bytes: &[u8]) -> Result<Value, String> {
    let text = without_comments(&document(bytes)?);
    serde_json::from_str(&text).map_err(|error| format!("the file is not valid JSON: {error}"))
}

/// The text of a JSON or schema file, without the NUL or end-of-file character that some editors leave at the end.
pub fn document(bytes: &[u8]) -> Result<String, String> {
    // For the schema parsers only LF ends a `//` comment, so with CR it would hide the rest of the file.
    let text = text::unix_line_ends(&text::decode(bytes).map_err(|error| error.to_string())?);
    // Of the trailing white space and control characters, only ASCII white space is kept.
    let (content, end) = text.split_at(text.trim_end_matches(|c: char| c.is_whitespace() || c.is_control()).len());
    Ok(content.chars().chain(end.chars().filter(char::is_ascii_whitespace)).collect())
}

/// Replaces the `//` and `/* */` comments of JSON text by spaces, so that errors keep their line and column.
pub fn without_comments(text: &str) -> String {
    let mut kept = String::with_capacity(text.len());
    let mut rest = text;
    // `nesting` tracks whether a string is open, in which `//` and `/*` start no comment.
    let mut nesting = data::json::Nesting::default();
    while let Some(first) = rest.chars().next() {
        // Each step takes a whole comment or one character. `length` is its size in bytes.
        let (length, is_comment) = match (nesting.is_in_string(), rest.as_bytes()) {
            (false, [b'/', b'/', ..]) => (rest.find(['\n', '\r']).unwrap_or(rest.len()), true),
            // The 4 bytes are the two delimiters. An unterminated comment is kept, so that the JSON parser rejects it.
            (false, [b'/', b'*', ..]) => rest[2..].find("*/").map_or((rest.len(), false), |end| (end + 4, true)),
            _ => (first.len_utf8(), false),
        };
        // The first byte is enough: quotes and backslashes are ASCII, and those inside a comment must not count.
        nesting.advance(rest.as_bytes()[0]);
        kept.extend(rest[..length].chars().map(|c| if is_comment && c != '\n' { ' ' } else { c }));
        rest = &rest[length..];
    }
    kept
}

/// The start of a JSON value, for a message.
pub fn excerpt(value: &Value) -> String {
    text::excerpt(value.to_string())
}
