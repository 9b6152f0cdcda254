//! The functions of mathematics. They fail for a value for which they are not defined; SQLite's own would return null.

use std::f64::consts::PI;
use std::sync::Arc;

use rusqlite::Connection;

use super::Outcome;
use super::numbers::{self, number, real};
use crate::Value;
use crate::session::Session;

/// Adds the functions to SQLite. `session` has the running query's options, and collects its warnings.
pub(super) fn register(connection: &Connection, session: &Arc<Session>) -> rusqlite::Result<()> {
    type Unary = fn(f64) -> f64;
    let unary: [(&str, Unary); 15] = [
        ("sqrt", f64::sqrt),
        ("cbrt", f64::cbrt),
        ("exp", f64::exp),
        ("ln", f64::ln),
        ("log", f64::log10),
        ("log10", f64::log10),
        ("log2", f64::log2),
        ("sin", f64::sin),
        ("cos", f64::cos),
        ("tan", f64::tan),
        ("asin", f64::asin),
        ("acos", f64::acos),
        ("atan", f64::atan),
        ("radians", f64::to_radians),
        ("degrees", f64::to_degrees),
    ];
    // With `add_tolerant`, a value outside of the domain gives null and a warning if the query tolerates invalid
    // values. With `add`, every error fails the query. The range is the allowed numbers of arguments. Both return null
    // for a null argument, without calling the function. `real` converts a number, also one as text, to a double.
    for (name, function) in unary {
        super::add_tolerant(connection, session.clone(), name, 1..=1, move |arguments| {
            defined(function(real(&arguments[0])?))
        })?;
    }

    // SQLite tells functions apart by their number of arguments, so this does not replace the `log` above.
    super::add_tolerant(connection, session.clone(), "log", 2..=2, logarithm)?;
    for name in ["pow", "power"] {
        super::add_tolerant(connection, session.clone(), name, 2..=2, |arguments| {
            defined(real(&arguments[0])?.powf(real(&arguments[1])?))
        })?;
    }
    super::add(connection, "atan2", 2..=2, |arguments| defined(real(&arguments[0])?.atan2(real(&arguments[1])?)))?;
    super::add(connection, "pi", 0..=0, |_| Ok(Value::Real(PI)))?;
    super::add(connection, "mod", 2..=2, remainder)?;
    super::add(connection, "abs", 1..=1, absolute)?;
    super::add(connection, "sign", 1..=1, |arguments| {
        let real = real(&arguments[0])?;
        Ok(Value::Integer(i64::from(real > 0.0) - i64::from(real < 0.0)))
    })
}

/// Turns NaN into an error. The words "a value is not" mark it as one that a tolerant query replaces with null.
fn defined(real: f64) -> Outcome {
    if real.is_nan() {
        Err("a value is not in its domain, so the result is not defined".to_owned())
    } else {
        Ok(Value::Real(real))
    }
}

/// `log(BASE, X)`.
fn logarithm(arguments: &[Value]) -> Outcome {
    let base = real(&arguments[0])?;
    if base <= 0.0 || base == 1.0 {
        return Err("the base must be positive, and not 1".to_owned());
    }
    // The rounding removes the error of the division, so that a power of the base gives a whole number.
    defined(numbers::to_15_digits(real(&arguments[1])?.log10() / base.log10()))
}

/// It has the sign of the dividend. As with `/` and `%`, a divisor of zero gives null.
fn remainder(arguments: &[Value]) -> Outcome {
    // `number` and `real` also accept text that is a number, and fail for other text. `number` keeps an integer exact.
    let dividend = number(arguments[0].as_sql())?;
    let divisor = number(arguments[1].as_sql())?;
    if real(&divisor)? == 0.0 {
        return Ok(Value::Null);
    }
    if let (Value::Integer(dividend), Value::Integer(divisor)) = (&dividend, &divisor) {
        // Only the lowest integer with -1 wraps, and its remainder is 0.
        return Ok(Value::Integer(dividend.wrapping_rem(*divisor)));
    }
    let dividend = real(&dividend)?;
    let divisor = real(&divisor)?;
    // Amounts, which have few decimal places, get an exact decimal remainder.
    defined(numbers::remainder_of_amounts(dividend, divisor).unwrap_or(dividend % divisor))
}

/// SQLite's own takes text that is no number as 0. As there, only an integer gives an integer.
fn absolute(arguments: &[Value]) -> Outcome {
    match &arguments[0] {
        Value::Integer(integer) => {
            integer.checked_abs().map(Value::Integer).ok_or_else(|| "integer overflow".to_owned())
        }
        other => Ok(Value::Real(real(other)?.abs())),
    }
}
