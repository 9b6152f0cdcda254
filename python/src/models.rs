//! Compares a model's input with its output, so that `_losses.py` examines only the records that may have lost data.

use std::cell::RefCell;

use pyo3::prelude::*;
use vltava_streams::codec::is_printed_float;

use crate::value::{Value, field};

const MICROSECOND_DIGITS: usize = 6;

thread_local!(static PARSED: RefCell<(Value, Value)> = RefCell::default());

/// The paths of the members that the output lacks, and of the floats that a field in microseconds would round.
type Paths = (Vec<String>, Vec<String>);

/// Returns `None` if anything but the listed members may have been lost.
#[pyfunction]
pub fn missing_members(read: &[u8], written: &[u8]) -> Option<Paths> {
    PARSED.with_borrow_mut(|(old, new)| {
        old.read_json(read).and_then(|()| new.read_json(written)).ok()?;
        let mut missing = Paths::default();
        compare(old, Some(new), &mut String::new(), &mut missing).then_some(missing)
    })
}

fn compare(old: &Value, new: Option<&Value>, path: &mut String, missing: &mut Paths) -> bool {
    match (old, new) {
        (Value::Map(old), _) => old.iter().enumerate().all(|(index, (name, old))| {
            let (name, length) = (name.as_str(), path.len());
            let fields = if let Some(Value::Map(fields)) = new { fields.as_slice() } else { &[] };
            let in_order = fields.get(index).filter(|it| it.0.as_str() == name).map(|it| &it.1);
            let new = in_order.or_else(|| field(fields, name));
            path.extend([".", name]);
            missing.0.extend(new.is_none().then(|| path.clone()));
            let is_kept = (new.is_some() || !may_round(name)) && compare(old, new, path, missing);
            path.truncate(length);
            is_kept
        }),
        (Value::List(old), Some(Value::List(new))) => {
            old.len() <= new.len()
                && old.iter().zip(new.iter()).all(|(old, new)| compare(old, Some(new), path, missing))
        }
        (Value::List(old), _) => old.iter().all(|old| compare(old, None, path, missing)),
        (Value::Int(old), Some(Value::Int(new))) if old == new => true,
        (Value::Float(old), Some(Value::Float(new))) if old.to_bits() == new.to_bits() => true,
        (Value::Text(old), Some(Value::Text(new))) if old == new => true,
        (Value::Verbatim(_), _) => false,
        (Value::Int(_), _) => old.as_float().is_some(),
        (Value::Float(float), _) => {
            let micros = float.abs() * 1e6;
            let has_fraction = micros < 1e14 && (micros - micros.round()).abs() > micros * 2.0 * f64::EPSILON;
            missing.1.extend(has_fraction.then(|| path.clone()));
            // An `int` field gets other digits from a larger float.
            float.abs() < 1e15
        }
        (Value::Text(text), _) => !may_round(text),
        _ => true,
    }
}

fn may_round(text: &str) -> bool {
    let digits = |fraction: &str| fraction.bytes().take_while(u8::is_ascii_digit).count();
    text.split(['.', ',']).skip(1).any(|fraction| digits(fraction) > MICROSECOND_DIGITS)
        || text.trim_start().starts_with(['[', '{'])
        || text.trim().parse::<f64>().is_ok() && !fits_float(text.trim())
}

/// Whether JSON may have a number that a float would change.
#[pyfunction]
pub fn has_long_number(json: &[u8]) -> bool {
    fn search(value: &Value) -> bool {
        match value {
            Value::Map(fields) => fields.iter().any(|(_, value)| search(value)),
            Value::List(items) => items.iter().any(search),
            _ => matches!(value, Value::Verbatim(_)),
        }
    }
    PARSED.with_borrow_mut(|(value, _)| value.read_json(json).is_err() || search(value))
}

/// Whether a field of type `float` may take this JSON number.
#[pyfunction]
pub fn fits_float(number: &str) -> bool {
    number.parse().is_ok_and(|float: f64| data::decimal::keeps_digits(number, float) || is_printed_float(number, float))
}
