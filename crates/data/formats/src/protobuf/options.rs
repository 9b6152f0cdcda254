//! Prints options, including those whose value is a message in Protobuf's text format.

use std::fmt::Write;
use std::iter::Peekable;

use prost_reflect::prost_types::UninterpretedOption;

use crate::schema::limits::MAX_PROTOBUF_NESTING;

/// The name of an option, as it is printed.
pub(super) fn name(option: &UninterpretedOption) -> String {
    let parts = option
        .name
        .iter()
        .map(|part| if part.is_extension { format!("({})", part.name_part) } else { part.name_part.clone() });
    parts.collect::<Vec<_>>().join(".")
}

/// The name and the value of an option, as they are printed.
pub(super) fn option(option: &UninterpretedOption) -> (String, String) {
    let value = if let Some(text) = &option.string_value {
        quote(text)
    } else if let Some(text) = &option.aggregate_value {
        message(&mut tokens(text).peekable(), 0)
    } else if let Some(number) = option.double_value {
        // `{:?}` keeps the `.0` of a whole number, and the lower case turns `NaN` into Protobuf's `nan`.
        format!("{number:?}").to_lowercase()
    } else {
        let number = option.positive_int_value.map(i128::from).or(option.negative_int_value.map(i128::from));
        number.map_or_else(|| option.identifier_value().to_owned(), |number| number.to_string())
    };
    (name(option), value)
}

/// A string literal.
pub(super) fn quote(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' | '\n' | '\r' | '\t' => out.extend(c.escape_default()),
                // Other control characters become octal escapes, as do the bytes that are not UTF-8.
                ..' ' => _ = write!(out, "\\{:03o}", u32::from(c)),
                _ => out.push(c),
            }
        }
        for byte in chunk.invalid().iter() {
            let _ = write!(out, "\\{byte:03o}");
        }
    }
    out + "\""
}

pub(super) fn indent(text: &str) -> String {
    text.lines().map(|line| if line.is_empty() { "\n".to_owned() } else { format!("  {line}\n") }).collect()
}

/// Puts each item on its own line between two brackets.
pub(super) fn bracketed(open: char, items: &[String], close: char) -> String {
    format!("{open}\n{}{close}", indent(&items.join(",\n")))
}

/// Splits Protobuf's text format into strings, punctuation and words. A string keeps its quotes and escapes, and an
/// unterminated one takes the rest of the text.
fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    const PUNCTUATION: &str = "{}<>[]:,;\"'";
    std::iter::from_fn(move || {
        text = text.trim_start();
        let length = match text.chars().next()? {
            quote @ ('"' | '\'') => {
                let mut is_escaped = false;
                let end = text[1..].find(|c| {
                    let is_end = c == quote && !is_escaped;
                    is_escaped = c == '\\' && !is_escaped;
                    is_end
                });
                // `end` is relative to the text after the opening quote, so the 2 adds both quotes.
                end.map_or(text.len(), |end| end + 2)
            }
            first if PUNCTUATION.contains(first) => 1,
            _ => text.find(|c: char| c.is_whitespace() || PUNCTUATION.contains(c)).unwrap_or(text.len()),
        };
        let (token, rest) = text.split_at(length);
        text = rest;
        Some(token)
    })
}

/// Prints the fields up to the closing brace.
fn message<'a>(tokens: &mut Peekable<impl Iterator<Item = &'a str>>, depth: usize) -> String {
    let mut fields = Vec::new();
    // Text format also allows angle brackets around a message.
    while let Some(token) = tokens.next().filter(|token| !matches!(*token, "}" | ">")) {
        let name = match token {
            "," | ";" => continue,
            // The name of an extension, or the type URL of an `Any`, is in brackets.
            "[" => format!("[{}]", tokens.by_ref().take_while(|token| *token != "]").collect::<String>()),
            name => name.to_owned(),
        };
        // The colon is optional before a message.
        tokens.next_if_eq(&":");
        fields.push(format!("{name}: {}", value(tokens, depth + 1)));
    }
    bracketed('{', &fields, '}')
}

/// Prints one value: a message, a list or a scalar. `depth` bounds the recursion.
fn value<'a>(tokens: &mut Peekable<impl Iterator<Item = &'a str>>, depth: usize) -> String {
    match tokens.next().unwrap_or_default() {
        // The compiler rejects what is nested this deeply.
        token if depth > MAX_PROTOBUF_NESTING => token.to_owned(),
        "{" | "<" => message(tokens, depth),
        "[" => {
            let mut items = Vec::new();
            while tokens.next_if_eq(&"]").is_none() && tokens.peek().is_some() {
                items.push(value(tokens, depth + 1));
                tokens.next_if_eq(&",");
            }
            bracketed('[', &items, ']')
        }
        "-" => format!("-{}", tokens.next().unwrap_or_default()),
        first => {
            // Adjacent strings are one value.
            let rest = std::iter::from_fn(|| tokens.next_if(|token| token.starts_with(['"', '\''])));
            std::iter::once(first).chain(rest).collect::<Vec<_>>().join(" ")
        }
    }
}
