//! Sums and rounding in decimal.
//!
//! An *amount* is a number with at most eight decimal places, or four if it uses all digits of a double. Amounts are
//! added exactly, and other numbers as doubles.

use std::sync::Arc;

use formats::data::decimal;
use rusqlite::Connection;
use rusqlite::functions::{Aggregate, Context, WindowAggregate};
use rusqlite::types::ValueRef;

use super::{FLAGS, Outcome, failure};
use crate::Value;
use crate::session::Session;

const AMOUNT_PLACES: u32 = 8;
/// Exact totals count *units* of the eighth decimal place. This is their number in 1.
const UNITS: i128 = 10_i128.pow(AMOUNT_PLACES);
/// A double below this has at most 14 digits with eight places.
const SMALL_AMOUNT: f64 = 1e6;
/// A double whose shortest digits, read as an integer, reach this value has 15 or more, and so uses all its digits.
const LONG_DIGITS: i128 = 10_i128.pow(f64::DIGITS - 1);
/// The most decimal places that such a number may have as an amount.
const LONG_AMOUNT_PLACES: i64 = 4;
const NOT_A_NUMBER: &str = "a value is not a number";

pub(super) fn register(connection: &Connection, session: &Arc<Session>) -> rusqlite::Result<()> {
    for name in ["sum", "avg", "total"] {
        connection.create_window_function(name, 1, FLAGS, Sum { name, session: session.clone() })?;
    }
    // The range is the allowed numbers of arguments. Each function returns null if an argument is null.
    super::add(connection, "round", 1..=2, |arguments| round(arguments, Rounding::Nearest))?;
    super::add(connection, "trunc", 1..=2, |arguments| round(arguments, Rounding::TowardZero))?;

    type Unary = fn(f64) -> f64;
    let whole: [(&str, Unary); 3] = [("floor", f64::floor), ("ceil", f64::ceil), ("ceiling", f64::ceil)];
    for (name, function) in whole {
        super::add(connection, name, 1..=1, move |arguments| match number(arguments[0].as_sql())? {
            // 1.15 * 100 is just below 115 as a double.
            Value::Real(real) => Ok(Value::Real(function(without_noise(real)))),
            integer => Ok(integer),
        })?;
    }
    Ok(())
}

/// A number, or text that is one. SQLite would take other text as 0.
/// Text that a double would round is an error too.
pub(super) fn number(value: ValueRef<'_>) -> Outcome {
    match Value::of_sql(value) {
        Value::Text(text) => {
            let text = text.trim();
            let real = text.parse::<f64>().ok().filter(|real| real.is_finite()).ok_or(NOT_A_NUMBER)?;
            match text.parse() {
                Ok(integer) => Ok(Value::Integer(integer)),
                Err(_) if decimal::keeps_digits(text, real) => Ok(Value::Real(real)),
                Err(_) => Err("a value has more digits than a double keeps; CAST(… AS REAL) rounds it".to_owned()),
            }
        }
        Value::Bytes(_) => Err(NOT_A_NUMBER.to_owned()),
        number => Ok(number),
    }
}

pub(super) fn real(value: &Value) -> Result<f64, String> {
    match number(value.as_sql())? {
        Value::Integer(integer) => Ok(integer as f64),
        Value::Real(real) => Ok(real),
        _ => Err(NOT_A_NUMBER.to_owned()),
    }
}

/// Rounds to 15 significant digits, which every double has exactly. A number that would overflow stays as it is.
pub(crate) fn to_15_digits(real: f64) -> f64 {
    format!("{real:.14e}").parse().ok().filter(|rounded: &f64| rounded.is_finite()).unwrap_or(real)
}

/// The number without the error of arithmetic with doubles, which lies beyond its 15th digit. An amount such as
/// 80046999920793.59 needs more digits, and keeps them.
pub(crate) fn without_noise(real: f64) -> f64 {
    let is_amount = shortest_digits(real).is_none_or(|(_, exponent)| exponent >= -LONG_AMOUNT_PLACES);
    if is_amount { real } else { to_15_digits(real) }
}

/// `None` unless both numbers are amounts. As doubles, 0.3 divided by 0.1 leaves almost 0.1.
pub(super) fn remainder_of_amounts(dividend: f64, divisor: f64) -> Option<f64> {
    let units = amount_units(dividend)?.checked_rem(amount_units(divisor)?)?;
    Some(of_digits(units, -i64::from(AMOUNT_PLACES)))
}

/// A finite double as `digits × 10^exponent`, with its shortest digits.
fn shortest_digits(real: f64) -> Option<(i128, i64)> {
    let (sign, digits, exponent) = decimal::parts(&format!("{real:e}"))?;
    Some((format!("{sign}{digits}").parse().ok()?, exponent))
}

/// The double that is nearest to `digits × 10^exponent`. Parsing rounds only once, unlike a multiplication.
fn of_digits(digits: i128, exponent: i64) -> f64 {
    format!("{digits}e{exponent}").parse().unwrap_or(f64::INFINITY)
}

#[derive(Clone, Copy, PartialEq)]
enum Rounding {
    /// With halves away from zero.
    Nearest,
    TowardZero,
}

/// SQL's `round(x, places)` and `trunc(x, places)`. `places` is 0 by default, and a negative one rounds to tens,
/// hundreds and so on. An integer stays an integer.
///
/// It rounds the decimal digits, and not the binary value: the double nearest to 2.675 is below it, and still gives
/// 2.68.
fn round(arguments: &[Value], rounding: Rounding) -> Outcome {
    let places = match arguments.get(1) {
        None => 0,
        // A double's decimal exponent is within these limits, so further places change nothing.
        Some(Value::Integer(places)) => (*places).clamp(-400, 400),
        Some(_) => return Err("the number of places must be an integer".to_owned()),
    };
    let value = number(arguments[0].as_sql())?;
    // The value is `digits × 10^exponent`.
    let parts = match value {
        Value::Integer(integer) => Some((integer.into(), 0)),
        // The places that are asked for reach beyond the 15th digit, so those digits must not be removed as noise.
        Value::Real(real) if real.abs() * 10_f64.powi(places as i32) >= 1e15 => shortest_digits(real),
        Value::Real(real) => shortest_digits(without_noise(real)),
        _ => None,
    };
    // An infinity has no digits, and stays as it is.
    let Some((digits, exponent)) = parts else { return Ok(value) };

    // The number of digits to drop. No value has 30, so the limit only keeps the power of ten from overflowing.
    let dropped = (-places - exponent).clamp(0, 30);
    let divisor = 10_i128.pow(dropped as u32);
    let half = if rounding == Rounding::Nearest { divisor / 2 } else { 0 };
    // The division truncates toward zero, so adding half the divisor away from zero first rounds to the nearest.
    let kept = (digits + digits.signum() * half) / divisor;
    match value {
        Value::Integer(_) => {
            i64::try_from(kept * divisor).map(Value::Integer).map_err(|_| "integer overflow".to_owned())
        }
        _ => Ok(Value::Real(of_digits(kept, exponent + dropped))),
    }
}

/// The units of an amount. A computed one may be off beyond its 15th digit.
/// `None` for any other number.
fn amount_units(real: f64) -> Option<i128> {
    // The fast path needs no text: a small number is an amount if its units give exactly the same double again.
    let units = (real * UNITS as f64).round();
    if real.abs() < SMALL_AMOUNT && units / UNITS as f64 == real {
        return Some(units as i128);
    }
    let of_amount = |real: f64| {
        let (digits, exponent) = shortest_digits(real)?;
        exact_units(real).filter(|_| digits.abs() < LONG_DIGITS || exponent >= -LONG_AMOUNT_PLACES)
    };
    of_amount(real).or_else(|| of_amount(to_15_digits(real)))
}

/// `None` for a number with more than eight places.
fn exact_units(real: f64) -> Option<i128> {
    let (digits, exponent) = shortest_digits(real)?;
    digits.checked_mul(10_i128.checked_pow(u32::try_from(exponent + i64::from(AMOUNT_PLACES)).ok()?)?)
}

/// An operator whose result for two amounts is a decimal again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Add,
    Subtract,
    Multiply,
}

impl Operation {
    pub(crate) fn of_integers(self, left: i128, right: i128) -> Option<i128> {
        match self {
            Operation::Add => left.checked_add(right),
            Operation::Subtract => left.checked_sub(right),
            Operation::Multiply => left.checked_mul(right),
        }
    }

    /// For two amounts, the double that is nearest to their exact result.
    pub(crate) fn of_reals(self, left: f64, right: f64) -> f64 {
        let (approximate, places) = match self {
            Operation::Add => (left + right, AMOUNT_PLACES),
            Operation::Subtract => (left - right, AMOUNT_PLACES),
            // The product of two counts of units has twice their places.
            Operation::Multiply => (left * right, 2 * AMOUNT_PLACES),
        };
        let units = amount_units(left).zip(amount_units(right)).and_then(|(left, right)| self.of_integers(left, right));
        units.and_then(|units| format!("{units}e-{places}").parse().ok()).unwrap_or(approximate)
    }
}

/// `sum`, `avg` or `total`.
struct Sum {
    name: &'static str,
    session: Arc<Session>,
}

/// The state of a sum. Amounts and integers are added exactly, and the other numbers apart from them.
#[derive(Default)]
struct Total {
    /// The number of values, of those that are not integers, and of those that are not amounts.
    count: i64,
    reals: i64,
    others: i64,
    amount_units: i128,
    /// The sum of the other numbers, and what its roundings have lost.
    other_sum: f64,
    other_error: f64,
}

impl Total {
    /// `sign` is -1 for a value that leaves a window.
    fn add(&mut self, value: Value, sign: i8) -> Result<(), String> {
        let units = match value {
            Value::Integer(integer) => i128::from(integer) * UNITS,
            Value::Real(real) if real.is_infinite() => return Err("a value is infinite".to_owned()),
            Value::Real(real) => {
                self.reals += i64::from(sign);
                amount_units(real).unwrap_or_else(|| self.add_other(real * f64::from(sign), sign))
            }
            // Only null is left, which a sum skips.
            _ => return Ok(()),
        };
        self.count += i64::from(sign);
        let total = self.amount_units.checked_add(units * i128::from(sign));
        self.amount_units = total.ok_or("the total is too large; total() adds approximately")?;
        Ok(())
    }

    /// Neumaier's summation. It returns the units that the number adds to the amounts, which are none.
    fn add_other(&mut self, real: f64, sign: i8) -> i128 {
        let sum = self.other_sum + real;
        let (larger, smaller) =
            if self.other_sum.abs() >= real.abs() { (self.other_sum, real) } else { (real, self.other_sum) };
        if sum.is_finite() {
            self.other_error += (larger - sum) + smaller;
        }
        self.other_sum = sum;
        self.others += i64::from(sign);
        0
    }

    /// The total of all values as a double.
    fn approximate(&self) -> f64 {
        // Once all other numbers have left a window, what remains of their sum is only rounding error.
        let others = if self.others > 0 { self.other_sum + self.other_error } else { 0.0 };
        of_digits(self.amount_units, -i64::from(AMOUNT_PLACES)) + others
    }

    /// The result of `sum`: an integer if all values were, and else a double. A total of amounts fails rather than be
    /// rounded.
    fn sum(&self) -> Outcome {
        if self.reals == 0 {
            let total = i64::try_from(self.amount_units / UNITS);
            return total
                .map(Value::Integer)
                .map_err(|_| "the total exceeds 64 bits; total() adds approximately".to_owned());
        }
        let total = self.approximate();
        if self.others == 0 && exact_units(total) != Some(self.amount_units) {
            return Err("the exact total has more digits than a double keeps; total() adds approximately".to_owned());
        }
        Ok(Value::Real(total))
    }
}

impl Sum {
    /// Adds the row's argument to `total`, or removes it if `sign` is -1.
    fn change(&self, context: &Context<'_>, total: &mut Total, sign: i8) -> rusqlite::Result<()> {
        // `total` never overflows, so it adds everything as doubles. It has no use for the returned units.
        if self.name == "total" {
            let value = Value::of_sql(context.get_raw(0));
            if value != Value::Null {
                total.add_other(real(&value).map_err(|reason| failure(self.name, &reason))? * f64::from(sign), sign);
            }
            return Ok(());
        }
        if let ValueRef::Real(real) = context.get_raw(0) {
            // SQLite turns an integer that overflows into a double, so a double beyond 64 bits gets a warning.
            self.session.check_magnitude(real).map_err(|error| self.session.fail(error))?;
        }
        let added = number(context.get_raw(0)).and_then(|value| total.add(value, sign));
        added.map_err(|reason| failure(self.name, &reason))
    }

    /// `total` is `None` for a group without rows. Without values, the function `total` gives 0.0, and the others null.
    fn result(&self, total: Option<&Total>) -> rusqlite::Result<Value> {
        if self.name == "total" {
            return Ok(Value::Real(total.map_or(0.0, Total::approximate)));
        }
        let Some(total) = total.filter(|total| total.count > 0) else { return Ok(Value::Null) };
        if self.name == "avg" {
            return Ok(Value::Real(total.approximate() / total.count as f64));
        }
        total.sum().map_err(|reason| failure(self.name, &reason))
    }
}

impl Aggregate<Total, Value> for Sum {
    fn init(&self, _: &mut Context<'_>) -> rusqlite::Result<Total> {
        Ok(Total::default())
    }

    fn step(&self, context: &mut Context<'_>, total: &mut Total) -> rusqlite::Result<()> {
        self.change(context, total, 1)
    }

    fn finalize(&self, _: &mut Context<'_>, total: Option<Total>) -> rusqlite::Result<Value> {
        self.result(total.as_ref())
    }
}

impl WindowAggregate<Total, Value> for Sum {
    fn value(&self, total: Option<&mut Total>) -> rusqlite::Result<Value> {
        self.result(total.as_deref())
    }

    fn inverse(&self, context: &mut Context<'_>, total: &mut Total) -> rusqlite::Result<()> {
        self.change(context, total, -1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(values: impl IntoIterator<Item = Value>) -> Outcome {
        let mut total = Total::default();
        values.into_iter().try_for_each(|value| total.add(value, 1))?;
        total.sum()
    }

    #[test]
    fn generated_products_of_amounts_add_up_to_the_cent() {
        for seed in 0..200 {
            let random = runtime::Random::seeded(seed);
            let limit = 10_u64.pow(2 + seed as u32 % 9);
            let item = |_| ((random.next_u64() % limit) as i64 - limit as i64 / 4, (random.next_u64() % 20) as i64);
            let items: Vec<(i64, i64)> = (0..500).map(item).collect();

            let products = items.iter().map(|(cents, count)| Value::Real(*cents as f64 / 100.0 * *count as f64));
            let expected: i64 = items.iter().map(|(cents, count)| cents * count).sum();
            assert_eq!(sum(products), Ok(Value::Real(of_digits(expected.into(), -2))), "seed {seed}");
        }
    }

    #[test]
    fn a_total_that_would_lose_digits_fails() {
        assert!(sum([Value::Integer(i64::MAX), Value::Integer(1)]).is_err());
        assert!(sum([Value::Real(1e15), Value::Real(0.01)]).is_err());
        assert_eq!(sum([i64::MAX, 1, -2].map(Value::Integer)), Ok(Value::Integer(i64::MAX - 1)));
        assert!(sum((0..1_000).map(|it| Value::Real(f64::from(4_000_000 + it) / 3.0))).is_ok());
        assert_eq!(sum([1.0 / 3.0, 2.0 / 3.0].map(Value::Real)), Ok(Value::Real(1.0)));
    }

    #[test]
    fn halves_are_rounded_away_from_zero_in_decimal() {
        let rounded = |value, places| round(&[value, Value::Integer(places)], Rounding::Nearest).unwrap();
        assert_eq!(rounded(Value::Real(2.675), 2), Value::Real(2.68));
        assert_eq!(rounded(Value::Real(-1.005), 2), Value::Real(-1.01));
        assert_eq!(rounded(Value::Real(1e-300), 2), Value::Real(0.0));
        assert_eq!(rounded(Value::Integer(1_250), -2), Value::Integer(1_300));
        assert_eq!(rounded(Value::Integer(i64::MAX), 2), Value::Integer(i64::MAX));
    }
}
