//! Connect's data as JSON, in the format of Apache's `JsonConverter`.
//!
//! The writer appends to a buffer and the parser builds [`Value`](crate::Value)s directly, without a tree in between.
//! Parsed strings share the input's buffer unless they contain escapes. All errors are of the kind
//! [`Data`](crate::ErrorKind::Data).

mod nesting;
mod read;
mod scan;
#[cfg(test)]
mod scan_tests;
mod schema;
#[cfg(test)]
mod tests;
mod write;

pub use nesting::{Nesting, compact, string_length, value_length};
pub use read::{float, items, members, parse, parse_instance, parse_payload};
pub use scan::{Scanner, Syntax};
pub use schema::{parse_schema, write_schema};
pub use write::{write_base64, write_instance, write_payload, write_string, write_utf8_string};

/// The name of a struct that has one optional field for each branch of a `oneOf` or an `anyOf`.
pub const UNION: &str = "io.confluent.connect.json.OneOf";
/// The deepest nesting of arrays and objects that the parser accepts.
pub const MAX_DEPTH: usize = 128;

/// The settings of `JsonConverter` that affect payloads. The default is Apache's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Writes decimals as numbers instead of base64 (`decimal.format=NUMERIC`). The parser accepts both.
    pub numeric_decimals: bool,
    /// Replaces a null by its schema's default (`replace.null.with.default`).
    pub replace_null_with_default: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options { numeric_decimals: false, replace_null_with_default: true }
    }
}
