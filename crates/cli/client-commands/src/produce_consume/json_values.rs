//! Splits an input into JSON values, for `vltava produce --json-values`.
//!
//! Any white space may separate the values, and each item of an outermost array counts as a value. One value is in
//! memory at a time. Only the white space between tokens is removed, so numbers keep their digits and members their
//! order.

use std::io::{self, BufRead};

use config::text::excerpt;
use data::json::Nesting;
use serde_json::value::RawValue;

use super::charset;
use super::lines::invalid;

/// What may come next.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Outside,
    /// In an array, at its start or after a comma.
    BeforeItem,
    AfterItem,
}

pub(super) struct JsonValues<'a> {
    input: Box<dyn BufRead + 'a>,
    /// The maximum size of a value in bytes. The caller derives it from the producer's `max.request.size`.
    limit: usize,
    state: State,
    line: u64,
    /// A terminal reports its end only once.
    has_ended: bool,
}

impl<'a> JsonValues<'a> {
    pub(super) fn new(input: Box<dyn BufRead + 'a>, limit: usize) -> JsonValues<'a> {
        JsonValues { input, limit, state: State::Outside, line: 1, has_ended: false }
    }

    /// The next value, with the number of its first line.
    /// `None` at the end of the input.
    pub(super) fn next_value(&mut self) -> io::Result<Option<(u64, String)>> {
        loop {
            let Some(&byte) = self.buffer()?.first() else {
                return if self.state == State::Outside { Ok(None) } else { Err(self.unclosed_array()) };
            };
            self.state = match (self.state, byte) {
                // RFC 7464 puts RS before each value, and DOS ends a file with SUB.
                (state, b' ' | b'\t' | b'\r' | b'\n') | (state @ State::Outside, 0x1e | 0x1a) => state,
                (State::Outside, b'[') | (State::AfterItem, b',') => State::BeforeItem,
                (State::BeforeItem | State::AfterItem, b']') => State::Outside,
                (State::AfterItem, _) => {
                    return Err(invalid(self.line, "expected a comma or ] after the array's item"));
                }
                (_, b',' | b']' | b'}') => {
                    let reason = format!("expected a JSON value, found `{}`", char::from(byte));
                    return Err(invalid(self.line, reason));
                }
                _ => return self.value().map(Some),
            };
            self.line += u64::from(byte == b'\n');
            self.input.consume(1);
        }
    }

    /// Reads the value that starts at the next byte, and validates it. Returns the number of its first line, and its
    /// text without the white space between tokens.
    fn value(&mut self) -> io::Result<(u64, String)> {
        let first_line = self.line;
        let mut splitter = Splitter::default();
        let mut bytes = Vec::new();
        // This stays false if the input ends before the splitter has seen the end of the value. That is normal for a
        // final number outside an array, so the JSON parser below decides whether the value is valid.
        let mut is_complete = false;
        while !is_complete && !self.buffer()?.is_empty() {
            // This returns the bytes that `buffer` has just read, but borrows only `input`.
            let buffer = self.input.fill_buf()?;
            let end = splitter.end_in(buffer);
            let length = end.unwrap_or(buffer.len());
            bytes.extend_from_slice(&buffer[..length]);
            self.input.consume(length);
            is_complete = end.is_some();
            if bytes.len() > self.limit {
                let reason =
                    format!("the value is longer than {} bytes, a limit that follows `max.request.size`", self.limit);
                return Err(invalid(first_line, reason));
            }
        }
        self.line += bytes.iter().filter(|byte| **byte == b'\n').count() as u64;

        let text = charset::text(first_line, bytes)?;
        if let Err(error) = serde_json::from_str::<&RawValue>(&text) {
            let message = error.to_string();
            // The parser counts lines from the start of the value, so its position is replaced by the line in the file.
            let reason = message.rsplit_once(" at line ").map_or(&*message, |(reason, _)| reason);
            let line_in_value = error.line().saturating_sub(1);
            let shown = excerpt(text.lines().nth(line_in_value).unwrap_or_default().trim());
            return Err(invalid(first_line + line_in_value as u64, format!("invalid JSON: {reason}, in '{shown}'")));
        }
        if self.state == State::BeforeItem {
            // A number at the end of a truncated file may lack digits.
            if !is_complete {
                return Err(self.unclosed_array());
            }
            self.state = State::AfterItem;
        }
        Ok((first_line, compact(&text)))
    }

    /// The next unread bytes, which are empty at the end. It does not read again after the end, where a terminal would
    /// wait.
    fn buffer(&mut self) -> io::Result<&[u8]> {
        self.has_ended = self.has_ended || self.input.fill_buf()?.is_empty();
        if self.has_ended { Ok(&[]) } else { self.input.fill_buf() }
    }

    fn unclosed_array(&self) -> io::Error {
        invalid(self.line, "the input ends inside an array")
    }
}

/// Finds the end of a value. It does not validate the value.
#[derive(Default)]
struct Splitter {
    /// Tracks the depth of brackets, and whether a string is open.
    nesting: Nesting,
    /// In an outermost number or word, which ends before the next delimiter.
    is_in_word: bool,
}

impl Splitter {
    /// The number of these next bytes that belong to the value, if it ends in them.
    fn end_in(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, &byte) in bytes.iter().enumerate() {
            // A string ends with its line. Otherwise a missing quote would consume the following lines.
            if byte == b'\n' && self.nesting.is_in_string() && !self.nesting.is_escaped() {
                return Some(at + 1);
            }
            if self.is_in_word && matches!(byte, 0..=b' ' | b',' | b'"' | b'[' | b']' | b'{' | b'}') {
                return Some(at);
            }

            // Quotes count as a part of their string.
            let is_outside_strings = self.nesting.advance(byte);
            let is_outermost = self.nesting.depth() == 0 && !self.nesting.is_in_string();
            self.is_in_word = is_outermost && is_outside_strings && !matches!(byte, b'}' | b']');
            // This byte has closed the outermost string, array or object.
            if is_outermost && !self.is_in_word {
                return Some(at + 1);
            }
        }
        None
    }
}

/// Valid JSON without the white space between its tokens.
pub(super) fn compact(json: &str) -> String {
    let mut compact = String::with_capacity(json.len());
    data::json::compact(json, |piece| compact.push_str(piece));
    compact
}

#[cfg(test)]
mod tests {
    use runtime::Random;
    use serde_json::{Value, json};

    use super::*;

    /// The values, and the error that ended them. The input arrives in pieces of `capacity` bytes.
    fn read(text: &[u8], capacity: usize) -> (Vec<String>, Option<String>) {
        let input = Box::new(io::BufReader::with_capacity(capacity, text));
        let mut values = JsonValues::new(input, 10_000);
        let mut all = Vec::new();
        loop {
            match values.next_value() {
                Ok(Some((_, value))) => all.push(value),
                ended => return (all, ended.err().map(|error| error.to_string())),
            }
        }
    }

    fn generated(random: &Random, depth: u64) -> Value {
        const TEXTS: [&str; 7] = ["", "a b", "\"}", "\\", "[,\n", "é😀", " \\\" "];
        let text = || TEXTS[random.next_u64() as usize % TEXTS.len()];
        let items = || (0..random.next_u64() % 3).map(|_| generated(random, depth - 1));
        match random.next_u64() % if depth == 0 { 4 } else { 6 } {
            0 => json!(text()),
            1 => json!(random.next_u64()),
            2 => json!(null),
            3 => json!(-0.5),
            4 => items().collect(),
            _ => Value::Object(items().map(|item| (text().to_owned(), item)).collect()),
        }
    }

    #[test]
    fn generated_values_are_read_from_any_layout_and_a_truncated_array_invents_none() {
        for seed in 0..200 {
            let random = Random::seeded(seed);
            let mut values: Vec<Value> = (0..random.next_u64() % 5).map(|_| generated(&random, 3)).collect();
            let capacity = 1 + random.next_u64() as usize % 9;
            let expected = |values: &[Value]| values.iter().map(Value::to_string).collect::<Vec<_>>();

            let array = format!("{:#}", json!(values)).replace('\n', ["\n", "\r\n", "\r"][seed as usize % 3]);
            assert_eq!(read(array.as_bytes(), capacity), (expected(&values), None), "seed {seed}");
            let (start, error) =
                read(&array.as_bytes()[..1 + random.next_u64() as usize % (array.len() - 1)], capacity);
            assert!(expected(&values).starts_with(&start) && error.is_some(), "seed {seed}");

            values.retain(|value| !value.is_array());
            let stream: String =
                values.iter().map(|value| format!("{value:#}{}", ["\n", " \t"][seed as usize % 2])).collect();
            assert_eq!(read(stream.as_bytes(), capacity), (expected(&values), None), "seed {seed}");
        }
    }

    #[test]
    fn numbers_keep_their_digits_and_members_their_order() {
        let (values, _) = read(br#"{"z": 1.10, "a": 123456789012345678901234567890}{"b":1e2} [7,]"#, 64);
        assert_eq!(values, [r#"{"z":1.10,"a":123456789012345678901234567890}"#, r#"{"b":1e2}"#, "7"]);
    }

    #[test]
    fn a_mistake_is_reported_with_its_line() {
        for (text, expected) in [
            ("{}\n{\n\"a\": [1 2]}", "line 3: invalid JSON: expected `,` or `]`"),
            ("[{}\n{}]", "line 2: expected a comma"),
            ("1,5", "line 1: expected a JSON value, found `,`"),
            ("\nid;name", "line 2: invalid JSON"),
            ("[1,\n23", "line 2: the input ends inside an array"),
            (&"[".repeat(20_000), "line 1: the value is longer than 10000 bytes"),
        ] {
            let error = read(text.as_bytes(), 7).1.unwrap_or_default();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
