//! Converts Debezium's `Bits`, whose bytes start with the lowest and need not have the leading zeros.

use connect_api::{Bytes, Schema, Value};

/// PostgreSQL's limit. Debezium writes a larger length for a `varbit` without one.
const MAX_LENGTH: usize = 83_886_080;

pub(super) fn is_bits(schema: Option<&Schema>) -> bool {
    schema.is_some_and(|schema| schema.name.as_deref() == Some("io.debezium.data.Bits"))
}

/// Whether it is PostgreSQL's `varbit(n)`, whose schema is otherwise that of `bit(n)`.
pub(super) fn is_varbit(schema: Option<&Schema>) -> bool {
    schema.and_then(|schema| schema.parameter("__debezium.source.column.type")) == Some("VARBIT")
}

/// The `n` of `bit(n)` or `varbit(n)`.
pub(super) fn declared_length(schema: &Schema) -> Option<usize> {
    schema.parameter("length")?.parse().ok().filter(|length| (1..=MAX_LENGTH).contains(length))
}

/// Whether a binary column, which gets the bytes as they are, would show another number than the source.
pub(super) fn is_reversed(schema: Option<&Schema>, value: &Value) -> bool {
    matches!(value, Value::Bytes(bytes) if is_bits(schema) && bytes.iter().ne(bytes.iter().rev()))
}

/// Binary digits, with as many leading zeros as `length` needs.
pub(super) fn digits(little_endian: &[u8], length: Option<usize>) -> String {
    let digits: String = little_endian.iter().rev().map(|byte| format!("{byte:08b}")).collect();
    let digits = digits.trim_start_matches('0');
    // Without a length, the number zero still needs one digit.
    "0".repeat(length.unwrap_or(1).saturating_sub(digits.len())) + digits
}

/// Whether [`digits`] has added leading zeros.
pub(super) fn is_padded(digits: &str) -> bool {
    digits.len() > 1 && digits.starts_with('0')
}

/// The parameter for a numeric column. `None` if the number has more than 128 bits.
pub(super) fn number(little_endian: &[u8]) -> Option<Value> {
    let append = |number: u128, byte: &u8| Some(number.checked_mul(256)? + u128::from(*byte));
    let number = little_endian.iter().rev().try_fold(0, append)?;
    // A number beyond 63 bits is passed as text.
    Some(i64::try_from(number).map_or_else(|_| number.to_string().into(), Value::Int64))
}

/// The parameter for MySQL's BIT. A condition compares that as a number, but a statement reads text as bytes.
pub(super) fn for_mysql(little_endian: &[u8]) -> Value {
    match number(little_endian) {
        Some(number @ Value::Int64(_)) => number,
        // So the parameter is a number if it fits, and otherwise the bytes with the highest first.
        _ => Value::Bytes(little_endian.iter().rev().copied().collect::<Bytes>()),
    }
}
