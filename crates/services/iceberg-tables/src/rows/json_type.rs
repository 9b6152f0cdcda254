//! The types of JSON, and the columns that correspond to them.

use data::json::Scanner;
use iceberg::Kind;

use super::convert::is_numeric;

/// The type of a JSON value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JsonType {
    Boolean,
    Number,
    String,
    List,
    Object,
}

impl JsonType {
    /// The type of the values in a column of this kind.
    pub(super) fn of(kind: Kind) -> JsonType {
        match kind {
            Kind::Boolean => JsonType::Boolean,
            Kind::List => JsonType::List,
            Kind::Struct | Kind::Map => JsonType::Object,
            _ if is_numeric(kind) => JsonType::Number,
            _ => JsonType::String,
        }
    }

    /// The type of the next value. `None` for a null.
    pub(super) fn of_next(scanner: &mut Scanner<'_>) -> Option<JsonType> {
        match scanner.peek() {
            Some(b'n') => None,
            Some(b't' | b'f') => Some(JsonType::Boolean),
            Some(b'"') => Some(JsonType::String),
            Some(b'[') => Some(JsonType::List),
            Some(b'{') => Some(JsonType::Object),
            _ => Some(JsonType::Number),
        }
    }

    pub(super) fn description(self) -> &'static str {
        match self {
            JsonType::Boolean => "a boolean",
            JsonType::Number => "a number",
            JsonType::String => "a string",
            JsonType::List => "a list",
            JsonType::Object => "an object",
        }
    }
}
