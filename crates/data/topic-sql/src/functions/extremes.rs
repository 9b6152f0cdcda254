//! `greatest` and `least`. Unlike SQLite's `max` and `min` of several arguments, they skip nulls.

use std::cmp::Ordering;

use rusqlite::Connection;

use super::statistics::Number;
use super::{FLAGS, Outcome, failure};
use crate::Value;

pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    for (name, wanted) in [("greatest", Ordering::Greater), ("least", Ordering::Less)] {
        // -1 allows any number of arguments.
        connection.create_scalar_function(name, -1, FLAGS, move |context| {
            let arguments = (0..context.len()).map(|index| Value::of_sql(context.get_raw(index)));
            extreme(arguments, wanted).map_err(|reason| failure(name, &reason))
        })?;
    }
    Ok(())
}

/// The greatest or the least argument, as `wanted` says. It is null if all are, and an error if `compare` fails.
fn extreme(arguments: impl Iterator<Item = Value>, wanted: Ordering) -> Outcome {
    let mut best = Value::Null;
    let mut has_real = false;
    for value in arguments.filter(|value| *value != Value::Null) {
        has_real |= matches!(value, Value::Real(_));
        if best == Value::Null || compare(&value, &best)? == wanted {
            best = value;
        }
    }
    Ok(match best {
        // If any argument is a real, so is the result. Otherwise `greatest(price, 1) / 2` would be an integer division
        // in just those rows in which 1 wins. An integer of more than 53 bits stays one, because a double may round it.
        Value::Integer(integer) if has_real && integer.unsigned_abs() < 1 << f64::MANTISSA_DIGITS => {
            Value::Real(integer as f64)
        }
        best => best,
    })
}

/// Texts that are times or durations compare by what they stand for. Integers and reals compare with each other, but
/// any other mix of types is an error.
fn compare(left: &Value, right: &Value) -> Result<Ordering, String> {
    match (left, right) {
        (Value::Text(left), Value::Text(right)) => Ok(crate::collation::compare(left, right)),
        (Value::Bytes(left), Value::Bytes(right)) => Ok(left.cmp(right)),
        _ => match Number::of(left).zip(Number::of(right)) {
            Some((left, right)) => Ok(left.compare(&right)),
            None => {
                Err("the values are of different types; convert text with CAST, or a time with epoch_ms".to_owned())
            }
        },
    }
}
