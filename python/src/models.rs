//! Compares a model's input with its output, so that `_models.py` examines only the records that may have lost data.

use std::cell::RefCell;

use pyo3::prelude::*;

use crate::value::{Value, field};

/// A float or a time in microseconds can round only a text with this many digits in a row.
const LONG_DIGIT_RUN: usize = 7;

/// Returns the paths of the scalar members that `written` lacks, or `None` if anything else may have been lost.
#[pyfunction]
pub fn missing_members(read: &[u8], written: &[u8]) -> Option<Vec<String>> {
    thread_local!(static PARSED: RefCell<(Value, Value)> = RefCell::default());
    PARSED.with_borrow_mut(|(old, new)| {
        old.read_json(read).and_then(|()| new.read_json(written)).ok()?;
        let mut missing = Vec::new();
        compare(old, Some(new), &mut String::new(), &mut missing).then_some(missing)
    })
}

fn compare(old: &Value, new: Option<&Value>, path: &mut String, missing: &mut Vec<String>) -> bool {
    match (old, new) {
        (Value::Map(old), Some(Value::Map(new))) => old.iter().enumerate().all(|(index, (name, old))| {
            let (name, length) = (name.as_str(), path.len());
            let in_order = new.get(index).filter(|it| it.0.as_str() == name).map(|it| &it.1);
            path.extend([".", name]);
            let is_kept = compare(old, in_order.or_else(|| field(new, name)), path, missing);
            path.truncate(length);
            is_kept
        }),
        (Value::List(old), Some(Value::List(new))) if old.len() == new.len() => {
            old.iter().zip(new.iter()).all(|(old, new)| compare(old, Some(new), path, missing))
        }
        (Value::Int(old), Some(Value::Int(new))) if old == new => true,
        (Value::Text(old), Some(Value::Text(new))) if old == new => true,
        (Value::Map(_) | Value::List(_) | Value::Verbatim(_), _) => false,
        (Value::Int(_), _) if old.as_float().is_none() => false,
        (Value::Text(text), _) if text.split(|it: char| !it.is_ascii_digit()).any(|it| it.len() >= LONG_DIGIT_RUN) => {
            false
        }
        _ => {
            missing.extend(new.is_none().then(|| path.clone()));
            true
        }
    }
}

/// Whether a field of type `float` may take this JSON number.
#[pyfunction]
pub fn fits_float(number: &str) -> bool {
    number.parse().is_ok_and(|float: f64| data::decimal::keeps_digits(number, float))
}
