//! Reports what a value loses when it is printed as Java prints it.

use connect_api::{Value, Warnings};

/// Warns under `key` if the value contains a time with milliseconds.
pub(crate) fn check_times(value: &Value, warnings: &Warnings, key: &str) {
    if has_milliseconds(value) {
        warnings.warn(key, "a time was printed without its milliseconds; format it with TimestampConverter");
    }
}

fn has_milliseconds(value: &Value) -> bool {
    match value {
        Value::Time(ms) => ms % 1000 != 0,
        Value::Timestamp(ms) => ms % 1000 != 0,
        Value::Array(items) => items.iter().any(has_milliseconds),
        Value::Struct(row) => row.values.iter().any(has_milliseconds),
        Value::Map(entries) => entries.iter().any(|(key, value)| has_milliseconds(key) || has_milliseconds(value)),
        _ => false,
    }
}
