//! Limits on schemas and on the data that they describe. Within them, all work fits a thread stack of 2 MB.

use super::{ResolvedReference, SchemaError};

/// The size of one schema's text.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;
/// The size of a schema together with all its references.
pub const MAX_TOTAL_BYTES: usize = 8 << 20;
/// The number of a schema's references, counted transitively.
pub const MAX_REFERENCES: usize = 1000;
/// The length of a chain of references or imports.
pub const MAX_REFERENCE_DEPTH: usize = 32;
/// Nested objects and arrays in the text of an Avro schema or a JSON Schema.
pub const MAX_JSON_NESTING: usize = 100;
/// Nested braces in a Protobuf schema. `protoc` has the same limit for messages.
pub const MAX_PROTOBUF_NESTING: usize = 31;
/// The length of a type's full name.
pub const MAX_NAME_BYTES: usize = 1024;
/// The length of all full names and aliases in an Avro schema and its references. Each of them repeats its namespace.
pub const MAX_TOTAL_NAME_BYTES: usize = 16 << 20;
/// The steps of one compatibility check. A step is about one pair of types or values.
pub const MAX_COMPARISON_STEPS: usize = 1_000_000;
/// The nesting of one compatibility check, which follows names and `$ref`.
pub const MAX_COMPARISON_DEPTH: usize = 200;
/// The differences that one compatibility check reports.
pub const MAX_DIFFERENCES: usize = 100;
/// Nested values in a record.
pub const MAX_DATA_DEPTH: usize = 100;
/// The steps of validating one payload with a JSON Schema, besides [`VALIDATION_STEPS_PER_BYTE`]. A step is one access
/// to a value.
pub const MAX_VALIDATION_STEPS: usize = 10_000_000;
/// The steps that each byte of the payload adds to [`MAX_VALIDATION_STEPS`].
pub const VALIDATION_STEPS_PER_BYTE: usize = 100;
/// The estimated size of all compiled regular expressions of a new JSON Schema.
pub const MAX_PATTERN_BYTES: usize = 256 << 20;
/// Items and fields of an Avro record that take no bytes, such as nulls, beyond what the payload's size accounts for.
pub const MAX_EMPTY_VALUES: usize = 1 << 20;
/// The digits of an Avro decimal.
pub const MAX_DECIMAL_DIGITS: usize = 1000;
/// The size of the JSON text that one record decodes to.
pub const MAX_DECODED_BYTES: usize = 256 << 20;

/// Rejects an empty schema, and one whose text or references exceed the limits on size and number.
/// `references` has all schemas that `text` refers to, directly or indirectly.
pub(crate) fn check_sizes(text: &str, references: &[ResolvedReference]) -> Result<(), SchemaError> {
    let exceeded = |what: &str, actual: usize, limit: usize| {
        if actual <= limit {
            Ok(())
        } else {
            Err(SchemaError::new(format!("{actual} {what} exceed the limit of {limit}")))
        }
    };
    if text.trim().is_empty() {
        return Err(SchemaError::new("the schema is empty"));
    }
    exceeded("bytes of schema text", text.len(), MAX_SCHEMA_BYTES)?;
    exceeded("references", references.len(), MAX_REFERENCES)?;
    let total = text.len() + references.iter().map(|reference| reference.text.len()).sum::<usize>();
    exceeded("bytes of schema text with references", total, MAX_TOTAL_BYTES)
}
