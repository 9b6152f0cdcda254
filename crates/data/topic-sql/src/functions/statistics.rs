//! Percentiles, variances and standard deviations, for groups and for windows.

use std::cmp::Ordering;

use rusqlite::functions::{Aggregate, Context, WindowAggregate};
use rusqlite::{Connection, ffi};

use super::numbers::{number, real, to_15_digits, without_noise};
use super::{FLAGS, failure};
use crate::Value;
use crate::heap::Reservation;

/// Up to this many new values are inserted into the sorted ones. More are sorted with them.
const MAX_INSERTIONS: usize = 64;
const INFINITE: &str = "a value is infinite";

pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    // Each has its name, its number of arguments, and whether it interpolates between two values.
    let percentiles = [
        ("median", 1, true),
        ("percentile_cont", 2, true),
        ("quantile_cont", 2, true),
        ("percentile_disc", 2, false),
        ("quantile_disc", 2, false),
    ];
    for (name, count, interpolates) in percentiles {
        connection.create_window_function(name, count, FLAGS, Percentile { name, interpolates })?;
    }
    for name in ["variance", "var_samp", "var_pop", "stddev", "stddev_samp", "stddev_pop"] {
        let spread = Spread { name, is_sample: !name.ends_with("_pop"), takes_root: name.starts_with("stddev") };
        connection.create_window_function(name, 1, FLAGS, spread)?;
    }
    Ok(())
}

/// An integer stays one, because `percentile_disc` must return one of its values, however long that is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Number {
    Integer(i64),
    Real(f64),
}

impl Number {
    pub(super) fn of(value: &Value) -> Option<Number> {
        match value {
            Value::Integer(integer) => Some(Number::Integer(*integer)),
            Value::Real(real) => Some(Number::Real(*real)),
            _ => None,
        }
    }

    fn real(self) -> f64 {
        match self {
            Number::Integer(integer) => integer as f64,
            Number::Real(real) => real,
        }
    }

    /// Orders by value. It tells apart all numbers that differ, and an integer from a double.
    pub(super) fn compare(&self, other: &Number) -> Ordering {
        // Beyond 53 bits, different integers have the same double, so a tie is decided exactly. The flag puts an
        // integer before an equal double.
        let exact = |number: &Number| match *number {
            Number::Integer(integer) => (i128::from(integer), false),
            Number::Real(real) => (real as i128, true),
        };
        self.real().total_cmp(&other.real()).then_with(|| exact(self).cmp(&exact(other)))
    }
}

/// The first argument of an aggregate, or `None` if it is null. Text that is a number counts as one. Other text and an
/// infinite value are errors.
fn input(context: &Context<'_>, name: &str) -> rusqlite::Result<Option<Number>> {
    match number(context.get_raw(0)).map_err(|reason| failure(name, &reason))? {
        Value::Real(real) if real.is_infinite() => Err(failure(name, INFINITE)),
        value => Ok(Number::of(&value)),
    }
}

struct Percentile {
    name: &'static str,
    interpolates: bool,
}

/// All values of a group, because a percentile is exact.
#[derive(Default)]
struct Values {
    numbers: Vec<Number>,
    /// How many at the start are in order.
    sorted: usize,
    /// Counts the values against the query's heap limit.
    memory: Reservation,
    /// The wanted percentile, from 0 to 1. It is `None` before the first row.
    fraction: Option<f64>,
}

impl Values {
    /// Appends a value. Beyond the query's heap limit, it fails with SQLite's own error for that.
    fn push(&mut self, number: Number) -> rusqlite::Result<()> {
        // The vector grows by a quarter, and by exactly what was reserved, so that the count of its memory is right.
        if self.numbers.len() == self.numbers.capacity() {
            let more = (self.numbers.len() / 4).max(16);
            if !self.memory.grow(more * size_of::<Number>()) {
                return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_NOMEM), None));
            }
            self.numbers.reserve_exact(more);
        }
        self.numbers.push(number);
        Ok(())
    }

    /// A window asks for its result after each row, so most of its values are in order already.
    fn sort(&mut self) {
        if self.numbers.len() - self.sorted > MAX_INSERTIONS {
            self.numbers.sort_unstable_by(Number::compare);
        } else {
            for next in self.sorted..self.numbers.len() {
                let position = self.numbers[..next].partition_point(|other| other.compare(&self.numbers[next]).is_le());
                self.numbers[position..=next].rotate_right(1);
            }
        }
        self.sorted = self.numbers.len();
    }

    /// Removes a value that leaves a window.
    fn remove(&mut self, number: Number) {
        self.sort();
        // It is missing only if its expression gives another value each time, as `random()` does.
        if let Ok(position) = self.numbers.binary_search_by(|other| other.compare(&number)) {
            self.numbers.remove(position);
            self.sorted -= 1;
        }
    }

    /// The value that is at this position in ascending order. Without a full sort, it takes linear time.
    fn nth(&mut self, position: usize) -> Number {
        if self.sorted == self.numbers.len() {
            return self.numbers[position];
        }
        // The selection reorders the values, so none is known to be sorted afterwards.
        self.sorted = 0;
        *self.numbers.select_nth_unstable_by(position, Number::compare).1
    }

    /// The value at `fraction`, or null without values. If it `interpolates`, as SQL's `percentile_cont` does, the
    /// result lies on the line between the two nearest values. Otherwise it is the lowest value that at least this
    /// fraction of the values does not exceed, as for `percentile_disc`.
    fn percentile(&mut self, interpolates: bool) -> Value {
        let count = self.numbers.len();
        let Some(fraction) = self.fraction.filter(|_| count > 0) else { return Value::Null };
        if !interpolates {
            // The rank counts from 1. The product is rounded to 15 significant digits, because 0.07 * 100 is just above
            // 7 as a double, and would give the rank 8.
            let rank = to_15_digits(fraction * count as f64).ceil() as usize;
            return match self.nth(rank.clamp(1, count) - 1) {
                Number::Integer(integer) => Value::Integer(integer),
                Number::Real(real) => Value::Real(real),
            };
        }

        // The position counts from 0 in ascending order, and may lie between two values.
        let position = to_15_digits(fraction * (count - 1) as f64);
        let lower = self.nth(position.floor() as usize).real();
        let upper = self.nth(position.ceil() as usize).real();
        if lower == upper {
            return Value::Real(lower);
        }
        // The fractional part keeps the whole rounding error of `position`, but has fewer significant digits. Rounding
        // it to 12 places removes that error.
        let weight = (position.fract() * 1e12).round() / 1e12;
        // `without_noise` rounds away the error of the arithmetic, which lies beyond the 15th digit.
        Value::Real(without_noise(lower * (1.0 - weight) + upper * weight))
    }
}

impl Percentile {
    /// The row's fraction. `earlier` is that of the group's previous rows.
    fn fraction(context: &Context<'_>, earlier: Option<f64>) -> Result<f64, String> {
        // Only `median` has one argument.
        if context.len() == 1 {
            return Ok(0.5);
        }
        let given = real(&Value::of_sql(context.get_raw(1))).ok().filter(|fraction| (0.0..=1.0).contains(fraction));
        let fraction = given.ok_or("the second argument is a fraction from 0 to 1, such as 0.99")?;
        if earlier.is_some_and(|earlier| earlier != fraction) {
            return Err("the fraction must be the same for all rows; it is the second argument".to_owned());
        }
        Ok(fraction)
    }
}

impl Aggregate<Values, Value> for Percentile {
    fn init(&self, _: &mut Context<'_>) -> rusqlite::Result<Values> {
        Ok(Values::default())
    }

    fn step(&self, context: &mut Context<'_>, values: &mut Values) -> rusqlite::Result<()> {
        let fraction = Percentile::fraction(context, values.fraction);
        values.fraction = Some(fraction.map_err(|reason| failure(self.name, &reason))?);
        input(context, self.name)?.map_or(Ok(()), |number| values.push(number))
    }

    fn finalize(&self, _: &mut Context<'_>, values: Option<Values>) -> rusqlite::Result<Value> {
        Ok(values.map_or(Value::Null, |mut values| values.percentile(self.interpolates)))
    }
}

impl WindowAggregate<Values, Value> for Percentile {
    fn value(&self, values: Option<&mut Values>) -> rusqlite::Result<Value> {
        let Some(values) = values else { return Ok(Value::Null) };
        values.sort();
        Ok(values.percentile(self.interpolates))
    }

    fn inverse(&self, context: &mut Context<'_>, values: &mut Values) -> rusqlite::Result<()> {
        if let Some(number) = input(context, self.name)? {
            values.remove(number);
        }
        Ok(())
    }
}

/// A number as the sum of two doubles ("double-double"), which has about 32 digits.
#[derive(Clone, Copy, Default)]
struct Wide {
    high: f64,
    low: f64,
}

impl Wide {
    /// The exact sum (Knuth's TwoSum).
    fn sum(left: f64, right: f64) -> Wide {
        let high = left + right;
        let right_part = high - left;
        Wide { high, low: (left - (high - right_part)) + (right - right_part) }
    }

    fn plus(self, other: Wide) -> Wide {
        let sum = Wide::sum(self.high, other.high);
        Wide::sum(sum.high, sum.low + self.low + other.low)
    }

    fn times(self, other: Wide) -> Wide {
        let high = self.high * other.high;
        // The fused multiply-add gives the exact rounding error of `high`.
        Wide::sum(high, self.high.mul_add(other.high, -high) + self.high * other.low + self.low * other.high)
    }

    fn scaled(self, factor: f64) -> Wide {
        self.times(Wide { high: factor, low: 0.0 })
    }
}

/// A variance, or a standard deviation.
struct Spread {
    name: &'static str,
    /// Whether the values are a sample, whose variance divides by one less than their count.
    is_sample: bool,
    takes_root: bool,
}

/// The sums of the values' distances from the first one, and of their squares. Welford's method is the usual one, but
/// it keeps the rounding errors of an outlier that has left a window.
#[derive(Default)]
struct Moments {
    count: i64,
    origin: f64,
    sum: Wide,
    squares: Wide,
    /// The newest value, and how many in a row were equal to it. Equal values have a variance of exactly 0.
    newest: f64,
    repeats: i64,
}

impl Moments {
    fn add(&mut self, value: f64) {
        // The first value, also of a window that has become empty, is the origin of the distances.
        if self.count == 0 {
            *self = Moments { origin: value, ..Moments::default() };
        }
        self.repeats = if value == self.newest { self.repeats + 1 } else { 1 };
        self.newest = value;
        self.change(value, 1);
    }

    /// `sign` is -1 for a value that leaves a window.
    fn change(&mut self, value: f64, sign: i8) {
        let distance = Wide::sum(value, -self.origin);
        self.count += i64::from(sign);
        self.sum = self.sum.plus(distance.scaled(sign.into()));
        self.squares = self.squares.plus(distance.times(distance).scaled(sign.into()));
    }

    /// `None` without values, or for a sample of one.
    fn variance(&self, is_sample: bool) -> Option<f64> {
        let divisor = self.count - i64::from(is_sample);
        if divisor <= 0 {
            return None;
        }
        // A window loses its oldest values first, so all that remain are equal.
        if self.repeats >= self.count {
            return Some(0.0);
        }
        let count = self.count as f64;
        // The count times the sum of squares, minus the squared sum. The two nearly cancel, so they need the wide
        // precision.
        let spread = self.squares.scaled(count).plus(self.sum.times(self.sum).scaled(-1.0));
        Some(spread.high / (count * divisor as f64))
    }
}

impl Spread {
    fn result(&self, moments: Option<&Moments>) -> rusqlite::Result<Value> {
        match moments.and_then(|moments| moments.variance(self.is_sample)) {
            None => Ok(Value::Null),
            Some(variance) if !variance.is_finite() => Err(failure(self.name, "the values are too far apart")),
            // Rounding can leave a variance just below 0.
            Some(variance) if self.takes_root => Ok(Value::Real(variance.max(0.0).sqrt())),
            Some(variance) => Ok(Value::Real(variance.max(0.0))),
        }
    }
}

impl Aggregate<Moments, Value> for Spread {
    fn init(&self, _: &mut Context<'_>) -> rusqlite::Result<Moments> {
        Ok(Moments::default())
    }

    fn step(&self, context: &mut Context<'_>, moments: &mut Moments) -> rusqlite::Result<()> {
        if let Some(number) = input(context, self.name)? {
            moments.add(number.real());
        }
        Ok(())
    }

    fn finalize(&self, _: &mut Context<'_>, moments: Option<Moments>) -> rusqlite::Result<Value> {
        self.result(moments.as_ref())
    }
}

impl WindowAggregate<Moments, Value> for Spread {
    fn value(&self, moments: Option<&mut Moments>) -> rusqlite::Result<Value> {
        self.result(moments.as_deref())
    }

    fn inverse(&self, context: &mut Context<'_>, moments: &mut Moments) -> rusqlite::Result<()> {
        if let Some(number) = input(context, self.name)? {
            moments.change(number.real(), -1);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::ErrorCode;

    use super::*;
    use crate::{Limits, heap, sandbox};

    fn open() -> Connection {
        let connection = sandbox::open(&Limits::default()).unwrap();
        register(&connection).unwrap();
        connection
    }

    #[test]
    fn the_values_of_a_percentile_count_against_the_memory_limit() {
        let connection = open();
        let median = |count: i64| {
            let text =
                "WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM t LIMIT ?) SELECT median(n) FROM t";
            connection.query_row(text, [count], |row| row.get::<_, f64>(0))
        };
        assert!(heap::limit_thread(1 << 20));
        assert_eq!(median(70_000).unwrap_err().sqlite_error_code(), Some(ErrorCode::OutOfMemory));
        // A group that has ended or failed no longer counts.
        for _ in 0..3 {
            assert_eq!(median(25_000).unwrap(), 12_500.5);
        }
    }

    #[test]
    fn an_outlier_leaves_no_trace_in_later_windows() {
        let text = "SELECT variance(column2) OVER (ORDER BY column1 ROWS 2 PRECEDING) \
                    FROM (VALUES (1, 5), (2, 1e9), (3, 1), (4, 2), (5, 3), (6, 0.1), (7, 0.1), (8, 0.1))";
        let connection = open();
        let mut statement = connection.prepare(text).unwrap();
        let found: Vec<Option<f64>> = statement.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect();
        assert_eq!([found[0], found[4], found[7]], [None, Some(1.0), Some(0.0)]);
    }
}
