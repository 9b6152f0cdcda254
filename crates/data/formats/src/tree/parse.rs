//! Parses JSON text into a [`Tree`].

use data::json::{Scanner, Syntax};

use super::{Members, Tree, Value};
use crate::DataError;
use crate::schema::SchemaError;
use crate::schema::limits::{MAX_DATA_DEPTH, MAX_JSON_NESTING};

/// The length of a number's text. Java's parser has the same limit.
const MAX_NUMBER_BYTES: usize = 1000;

/// Parses the text of a schema. Of duplicate keys, the last value counts.
pub(crate) fn parse(text: &str) -> Result<Tree, SchemaError> {
    document(text, Syntax::Strict)
}

/// Also skips `//` and `/* */` comments, as Apache Avro does.
pub(crate) fn parse_with_comments(text: &str) -> Result<Tree, SchemaError> {
    document(text, Syntax::Commented)
}

/// Parses the JSON of a record, which may not have a key twice. The limit on nesting is about twice that of data,
/// because a union or a list can add a level to each value.
pub(crate) fn parse_data(text: &str) -> Result<Tree, DataError> {
    let mut scanner = Scanner::new(text, Syntax::Strict, 2 * MAX_DATA_DEPTH + 1);
    let is_data = true;
    value(&mut scanner, is_data).and_then(|tree| scanner.finish().map(|()| tree)).map_err(DataError::new)
}

/// Whether all of `text` is one JSON number within the limit on length.
pub(crate) fn is_number(text: &str) -> bool {
    text.len() <= MAX_NUMBER_BYTES
        // The limit on nesting is 0, because a number has none.
        && Scanner::new(text, Syntax::Strict, 0).number().is_ok_and(|(digits, ..)| digits == text)
}

fn document(text: &str, syntax: Syntax) -> Result<Tree, SchemaError> {
    let mut scanner = Scanner::new(text, syntax, MAX_JSON_NESTING);
    let is_data = false;
    let tree = value(&mut scanner, is_data).and_then(|tree| scanner.finish().map(|()| tree));
    tree.map_err(|error| SchemaError::at(text, scanner.position(), error.message))
}

/// Parses the next value. With `is_data`, it is part of a record and not of a schema, and a duplicate key is an error.
fn value(scanner: &mut Scanner<'_>, is_data: bool) -> data::Result<Tree> {
    // `peek` skips whitespace, so `at` is the byte offset at which the value starts.
    let first = scanner.peek();
    let at = scanner.position();
    let value = match first {
        Some(b'[') => {
            let mut items = Vec::new();
            // `open` consumes the opening bracket, and `more` a comma or the closing bracket. Both return whether an
            // item follows. `open` enforces the limit on nesting, which bounds this recursion.
            let mut more = scanner.open(b']')?;
            while more {
                items.push(value(scanner, is_data)?);
                more = scanner.more(b']')?;
            }
            Value::Array(items)
        }
        Some(b'{') => {
            let mut members = Box::new(Members::new());
            let mut more = scanner.open(b'}')?;
            while more {
                if members.insert(scanner.name()?.into_owned(), value(scanner, is_data)?).is_some() && is_data {
                    return Err(scanner.expected("each key only once"));
                }
                more = scanner.more(b'}')?;
            }
            Value::Object(members)
        }
        Some(b'"') => Value::String(scanner.string()?.into_owned()),
        // `skip` consumes one value and returns its text. Only a literal or a number is left here.
        _ => match scanner.skip()? {
            "null" => Value::Null,
            word @ ("true" | "false") => Value::Bool(word == "true"),
            digits if digits.len() <= MAX_NUMBER_BYTES => Value::Number(digits.to_owned()),
            _ => return Err(scanner.expected(&format!("a number within the limit of {MAX_NUMBER_BYTES} characters"))),
        },
    };
    // `origin` is only for a tree that was built from a Rust value, whose type it names.
    Ok(Tree { at, value, origin: None })
}
