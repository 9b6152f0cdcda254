//! The checks of values that a rewritten statement calls. Without them, SQLite takes text that is no number as 0, and
//! any text as more than any number.
//!
//! A guard that rejects a value fails the query, or gives null if the query tolerates invalid values.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use formats::data::decimal;
use parking_lot::Mutex;
use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags, SqlFnArg};
use rusqlite::types::{Assign, ToSql, ValueRef};

use crate::Value;
use crate::collation::{self, Measure};
use crate::columns::quoted;
use crate::functions::{NOT_A_DURATION, NOT_A_TIME, Operation, nanos_of};
use crate::operand::{LIKELY_DAYS, Operand, Origin, Scale, Sort, Unit, Usage, mirrored};
use crate::paths::SAMPLED_TEXTS;
use crate::plan::Bounds;
use crate::signatures::class_of_type;
use crate::term::{Class, MAX_TEXT_BYTES};
use crate::tokens::is_among;

/// Its first argument is the number of a guard.
pub(crate) const FUNCTION: &str = "_guard";
/// Two fields are taken for times in different units only if they would then be this near to each other.
const NEAR_SECONDS: f64 = 30.0 * 86_400.0;

#[derive(Debug, PartialEq)]
pub(crate) enum Guard {
    /// Passes a number on, or text that is one.
    Number(Side, Need),
    /// Passes on the argument of the function with this name, unless it is text without a digit.
    Time(Side, String),
    /// Gives the literal that means the same as the value, or else the value.
    Among(Side, Vec<Value>),
    /// Gives -1, 0 or 1 for the order of two values.
    Comparison(Side, &'static str, Side),
    /// Gives 0 if the first value is between the others, or else -1 or 1.
    Between(Box<[Side; 3]>),
    /// Gives the value of the second side as a number. The first is a column that limits a scan, and is not passed.
    Bound(Side, &'static str, Side),
    /// Divides as SQLite does, and warns if that drops a fraction. It has the expression's text.
    Division(String),
    /// Takes the place of an operator, and computes amounts in decimal arithmetic.
    Decimal(Operation),
    /// Passes on a value of the left (0) or the right (1) side of `IN`, and warns if one side has numbers and the other
    /// has numbers as text. It has the texts of the sides.
    Membership([String; 2]),
    /// Passes on the result of the call with this text, and notes what its first texts are.
    Sample(String),
    /// Has no call. After a run, it warns if the guard with this number has sampled numbers of different lengths.
    Order(usize),
}

/// What a number is needed for.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Need {
    Number,
    /// SQLite drops its fraction.
    Integer,
    Condition,
    /// For the function with this name.
    Argument(String),
    /// For a difference with this time.
    Difference(String, Unit),
}

/// An operand of a guard. See [`crate::term::Term`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Side {
    pub(crate) written: String,
    pub(crate) origin: Origin,
    pub(crate) unit: Option<Unit>,
    pub(crate) lacks_zone: bool,
    pub(crate) is_json: bool,
    pub(crate) places: Vec<Place>,
}

/// An expression over the records of one table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Place {
    pub(crate) table: String,
    pub(crate) alias: String,
    /// The FROM clause.
    pub(crate) from: String,
    pub(crate) expression: String,
}

impl Place {
    pub(crate) fn bytes(&self) -> usize {
        self.table.len() + self.alias.len() + self.from.len() + self.expression.len()
    }

    pub(crate) fn is_short(&self) -> bool {
        self.bytes() <= MAX_TEXT_BYTES
    }

    /// The statement that finds the partition and the offset of a record with `:value` here. A guard cannot know its
    /// record, because SQLite may have sorted or joined the rows since it has read them.
    ///
    /// It reads no more than the `scanned` parts of the table, which may be a small part of the topic.
    pub(crate) fn search(&self, scanned: &[Bounds]) -> String {
        let Place { from, expression, .. } = self;
        let alias = quoted(&self.alias);
        let mut text = format!("SELECT {alias}._partition, {alias}._offset FROM {from} WHERE ({expression}) IS :value");
        for (position, column) in ["_partition", "_offset", "_timestamp"].into_iter().enumerate() {
            let ranges =
                || scanned.iter().map(|bounds| [&bounds.partitions, &bounds.offsets, &bounds.times_ms][position]);
            if let Some(start) = ranges().map(|range| range.start).min().filter(|start| *start > i64::MIN) {
                text.push_str(&format!(" AND {alias}.{column} >= {start}"));
            }
            if let Some(end) = ranges().map(|range| range.end).max().filter(|end| *end < i64::MAX) {
                text.push_str(&format!(" AND {alias}.{column} < {end}"));
            }
        }
        text + " LIMIT 1"
    }
}

/// What a guard has to say. The message quotes no value.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) message: String,
    /// The value that it is about, and where that may have come from.
    pub(crate) value: Value,
    pub(crate) places: Vec<Place>,
}

/// The guards of one statement.
pub(crate) struct Guards {
    guards: Vec<Guard>,
    is_tolerant: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    failure: Option<Report>,
    warnings: Vec<Report>,
    /// A guard reports once that it has rejected a value, and once that it doubts one.
    reported: BTreeSet<(usize, bool)>,
    /// For [`Guard::Membership`]: the guard, whether the side is the right one, and whether the number was text.
    members: BTreeSet<(usize, bool, bool)>,
    /// For each [`Guard::Sample`], the number of its sampled texts, and what they are.
    samples: BTreeMap<usize, (u32, Option<Sort>)>,
}

/// A guard has failed the query.
struct Failed;

enum Output {
    Unchanged(SqlFnArg),
    Changed(Value),
}

impl ToSql for Output {
    fn to_sql(&self, assign: Assign) -> rusqlite::Result<()> {
        match self {
            Output::Unchanged(argument) => ToSql::to_sql(argument, assign),
            Output::Changed(value) => ToSql::to_sql(value, assign),
        }
    }
}

impl Guards {
    pub(crate) fn register(
        connection: &Connection,
        guards: Vec<Guard>,
        is_tolerant: bool,
    ) -> rusqlite::Result<Arc<Guards>> {
        let guards = Arc::new(Guards { guards, is_tolerant, state: Mutex::default() });
        let shared = guards.clone();
        // SQLite may then pass a guarded constant to a scan.
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
        connection.create_scalar_function(FUNCTION, -1, flags, move |context| {
            let failed = |Failed| rusqlite::Error::UserFunctionError(format!("{FUNCTION} is internal").into());
            shared.call(context).map_err(failed)
        })?;
        Ok(guards)
    }

    /// Why the statement has failed, if a guard is the cause.
    pub(crate) fn take_failure(&self) -> Option<Report> {
        self.state.lock().failure.take()
    }

    pub(crate) fn take_warnings(&self) -> Vec<Report> {
        for (number, guard) in self.guards.iter().enumerate() {
            if let Guard::Order(sampling) = guard
                && let Some(objection) = self.objection_to_order(*sampling)
            {
                Check { guards: self, number }.warn(|| objection);
            }
        }
        std::mem::take(&mut self.state.lock().warnings)
    }

    fn objection_to_order(&self, sampling: usize) -> Option<String> {
        let Guard::Sample(written) = &self.guards[sampling] else { return None };
        let sort = self.state.lock().samples.get(&sampling)?.1.clone()?;
        Operand { written: written.clone(), sort, origin: Origin::Computed }.objection(&Usage::Ordered)
    }

    fn call(&self, context: &Context<'_>) -> Result<Output, Failed> {
        let argument = |index: usize| if index < context.len() { Ok(context.get_raw(index)) } else { Err(Failed) };
        let number = argument(0)?.as_i64().ok().and_then(|number| usize::try_from(number).ok()).ok_or(Failed)?;
        let check = Check { guards: self, number };
        let value = argument(1)?;
        let sign = |order: Option<Ordering>| Some(order.map_or(Value::Null, |order| Value::Integer(order as i64)));

        let changed = match self.guards.get(number).ok_or(Failed)? {
            Guard::Number(side, need) => check.number(side, need, value)?,
            Guard::Time(side, function) => check.time(side, function, value)?,
            Guard::Among(side, literals) => check.among(side, literals, value)?,
            Guard::Comparison(left, operator, right) => {
                sign(check.order((left, value), operator, (right, argument(2)?))?)
            }
            Guard::Between(sides) => {
                let [side, low, high] = &**sides;
                let to_low = check.order((side, value), ">=", (low, argument(2)?))?;
                let to_high = check.order((side, value), "<=", (high, argument(3)?))?;
                sign(match (to_low, to_high) {
                    (Some(Ordering::Less), _) => to_low,
                    (_, Some(Ordering::Greater)) => to_high,
                    _ => to_low.and(to_high).map(|_| Ordering::Equal),
                })
            }
            Guard::Bound(column, operator, side) => check.bound(column, operator, side, value)?,
            Guard::Division(written) => Some(check.divide(written, value, argument(2)?)),
            Guard::Decimal(operation) => Some(compute(*operation, value, argument(2)?)),
            Guard::Sample(_) => {
                check.sample(value);
                None
            }
            Guard::Order(_) => return Err(Failed),
            Guard::Membership(sides) => {
                check.note_member(sides, argument(2)? == ValueRef::Integer(1), value);
                None
            }
        };
        Ok(changed.map_or_else(|| Output::Unchanged(context.get_arg(1)), Output::Changed))
    }
}

/// One call of a guard. Where its methods return an optional value, `None` passes the argument on.
struct Check<'a> {
    guards: &'a Guards,
    number: usize,
}

impl Check<'_> {
    /// Fails, unless the query tolerates invalid values. `instead` then says what the query does with them.
    fn reject(
        &self,
        side: &Side,
        value: ValueRef<'_>,
        instead: &str,
        message: impl FnOnce() -> String,
    ) -> Result<(), Failed> {
        let report = |message| Report { message, value: Value::of_sql(value), places: side.places.clone() };
        let mut state = self.guards.state.lock();
        if !self.guards.is_tolerant {
            state.failure = Some(report(message()));
            return Err(Failed);
        }
        if state.reported.insert((self.number, true)) {
            state.warnings.push(report(format!("{}. The query {instead}", message())));
        }
        Ok(())
    }

    fn reject_as_null(&self, side: &Side, value: ValueRef<'_>, message: impl FnOnce() -> String) -> Result<(), Failed> {
        self.reject(side, value, "takes null for such values", message)
    }

    fn warn(&self, message: impl FnOnce() -> String) {
        let mut state = self.guards.state.lock();
        if state.reported.insert((self.number, false)) {
            state.warnings.push(Report { message: message(), value: Value::Null, places: Vec::new() });
        }
    }

    fn number(&self, side: &Side, need: &Need, value: ValueRef<'_>) -> Result<Option<Value>, Failed> {
        let name = &side.written;
        let number = match value {
            ValueRef::Null => return Ok(None),
            ValueRef::Text(b"null") if side.is_json => return Ok(Some(Value::Null)),
            ValueRef::Text(word @ (b"true" | b"false")) if side.is_json => {
                return Ok(Some(Value::Boolean(word == b"true")));
            }
            ValueRef::Text([b'"', text @ .., b'"']) if side.is_json => number_of(ValueRef::Text(text)),
            _ => number_of(value),
        };
        let Some(number) = number else {
            self.reject_as_null(side, value, || not_a_number(name, need, value))?;
            return Ok(Some(Value::Null));
        };

        match (need, &number) {
            (Need::Integer, Value::Real(real)) if !fits_integer(*real) => {
                self.reject_as_null(side, value, || {
                    format!("{name}: a value is beyond the integers of 64 bits; CAST({name} AS REAL) rounds it")
                })?;
                return Ok(Some(Value::Null));
            }
            (Need::Integer, Value::Real(real)) if real.fract() != 0.0 => {
                let operand =
                    Operand { written: name.clone(), sort: Sort::Number(Scale::Fractions), origin: side.origin };
                self.warn(|| operand.objection(&Usage::Truncated).unwrap_or_default());
            }
            // Only a warning, because a length of some weeks in milliseconds looks like a time in seconds.
            (Need::Difference(time, unit), _) => {
                if let Some(own) = side.unit.or(Unit::of_number(real_of(&number))).filter(|own| own != unit) {
                    self.warn(|| own.mismatch(name, *unit, time));
                }
            }
            _ => {}
        }
        // Text keeps all its digits for `sum`. But as an integer, SQLite would read '1e3' as 1.
        let has_exponent = matches!(value, ValueRef::Text(text) if text.contains(&b'e') || text.contains(&b'E'));
        let has_quotes = matches!(value, ValueRef::Text([b'"', ..]));
        Ok((has_quotes || (has_exponent && *need == Need::Integer)).then_some(number))
    }

    fn time(&self, side: &Side, function: &str, value: ValueRef<'_>) -> Result<Option<Value>, Failed> {
        let ValueRef::Text(text) = value else { return Ok(None) };
        if text.iter().any(u8::is_ascii_digit) || is_among(text_of(value), "now subsec subsecond") {
            return Ok(None);
        }
        let reason = if function == "duration" { NOT_A_DURATION } else { NOT_A_TIME };
        self.reject_as_null(side, value, || format!("{function}: {reason}"))?;
        Ok(Some(Value::Null))
    }

    fn among(&self, side: &Side, literals: &[Value], value: ValueRef<'_>) -> Result<Option<Value>, Failed> {
        let name = &side.written;
        let is_word = |value: ValueRef<'_>| matches!(value, ValueRef::Text(b"true" | b"false"));
        let has_boolean = || literals.iter().any(|literal| matches!(literal, Value::Boolean(_)));
        let has_word = || literals.iter().any(|literal| is_word(literal.as_sql()));
        if is_word(value) && has_boolean() && !has_word() {
            self.reject_as_null(side, value, || {
                format!("{name} is text; compare it with 'true' or 'false', in quotes")
            })?;
            return Ok(Some(Value::Null));
        }
        if matches!(value, ValueRef::Integer(0 | 1)) && has_word() && !has_boolean() {
            let message = || format!("{name} is a boolean; compare it with true or false, without quotes");
            self.reject_as_null(side, value, message)?;
            return Ok(Some(Value::Null));
        }

        let as_number = exact_number_of(value);
        for literal in literals {
            let is_twin = match (value, literal.as_sql()) {
                (ValueRef::Text(text), ValueRef::Text(other)) => order_of_texts(text, other).is_eq(),
                (ValueRef::Text(_), _) => {
                    let time = time_in(Unit::of_literal(literal), (side, value));
                    time.as_ref().or(as_number.as_ref()).is_some_and(|own| order_of_numbers(own, literal).is_eq())
                }
                (_, text @ ValueRef::Text(_)) => {
                    let numbers = as_number.as_ref().zip(exact_number_of(text));
                    numbers.is_some_and(|(own, other)| order_of_numbers(own, &other).is_eq())
                }
                _ => false,
            };
            if is_twin {
                return Ok(Some(literal.clone()));
            }
        }
        Ok(None)
    }

    fn sample(&self, value: ValueRef<'_>) {
        let mut state = self.guards.state.lock();
        let (count, texts) = state.samples.entry(self.number).or_default();
        if *count < SAMPLED_TEXTS && !text_of(value).is_empty() {
            *count += 1;
            Sort::add_text(texts, text_of(value));
        } else {
            Sort::add_later_text(texts, text_of(value));
        }
    }

    fn note_member(&self, [left, right]: &[String; 2], is_right: bool, value: ValueRef<'_>) {
        if number_of(value).is_none() {
            return;
        }
        let is_text = matches!(value, ValueRef::Text(_));
        let is_mixed = {
            let members = &mut self.guards.state.lock().members;
            members.insert((self.number, is_right, is_text)) && members.contains(&(self.number, !is_right, !is_text))
        };
        if is_mixed {
            self.warn(|| never_equal(left, right));
        }
    }

    /// `None` is null.
    fn order(
        &self,
        left: (&Side, ValueRef<'_>),
        operator: &'static str,
        right: (&Side, ValueRef<'_>),
    ) -> Result<Option<Ordering>, Failed> {
        let is_number = |value| matches!(value, ValueRef::Integer(_) | ValueRef::Real(_));
        match (left.1, right.1) {
            (ValueRef::Null, ValueRef::Null) if operator.starts_with("IS") => Ok(Some(Ordering::Equal)),
            (ValueRef::Null, _) | (_, ValueRef::Null) => Ok(operator.starts_with("IS").then_some(Ordering::Less)),
            (ValueRef::Text(first), ValueRef::Text(second)) => {
                self.order_texts(left, operator, right, order_of_texts(first, second))
            }
            (ValueRef::Blob(first), ValueRef::Blob(second)) => Ok(Some(first.cmp(second))),
            (first, _) if is_number(first) => self.order_with_number(left, operator, right),
            (_, second) if is_number(second) => {
                Ok(self.order_with_number(right, mirrored(operator), left)?.map(Ordering::reverse))
            }
            // As in SQLite, text is less than binary data.
            (first, _) => Ok(Some(if matches!(first, ValueRef::Text(_)) { Ordering::Less } else { Ordering::Greater })),
        }
    }

    fn order_texts(
        &self,
        left: (&Side, ValueRef<'_>),
        operator: &'static str,
        right: (&Side, ValueRef<'_>),
        order: Ordering,
    ) -> Result<Option<Ordering>, Failed> {
        if !is_ordered(operator) {
            return Ok(Some(order));
        }
        for ((side, value), (other, literal)) in [(left, right), (right, left)] {
            if side.origin != Origin::Literal
                && other.origin == Origin::Literal
                && let Some(message) = Sort::of_text(text_of(value)).misfit(&side.written, text_of(literal))
            {
                self.reject(side, value, "compares their characters", || message)?;
            }
        }

        // A hexadecimal id can look like a number with an exponent.
        let digits = |value: ValueRef<'_>| number_of(value).filter(|_| !text_of(value).contains(['e', 'E']));
        let as_numbers = digits(left.1).zip(digits(right.1)).map(|(first, second)| order_of_numbers(&first, &second));
        let is_month = |value| matches!(value, ValueRef::Text([_, _, _, _, b'-', _, _]));
        if as_numbers.is_none_or(|other| other == order) && is_month(left.1) == is_month(right.1) {
            return Ok(Some(order));
        }

        let Some(message) = objection(left, operator, right) else { return Ok(Some(order)) };
        let (side, value) = if left.0.places.is_empty() { right } else { left };
        self.reject_as_null(side, value, || message)?;
        Ok(None)
    }

    /// The value of `left` is a number.
    fn order_with_number(
        &self,
        left: (&Side, ValueRef<'_>),
        operator: &'static str,
        right: (&Side, ValueRef<'_>),
    ) -> Result<Option<Ordering>, Failed> {
        let own = Value::of_sql(left.1);
        if let Some(time) = time_in(left.0.unit, right) {
            return Ok(Some(order_of_numbers(&own, &time)));
        }
        let other = match right.1 {
            ValueRef::Integer(_) | ValueRef::Real(_) => Some(Value::of_sql(right.1)),
            // Text that is no number equals none, so nothing is invented.
            _ if !is_ordered(operator) => match exact_number_of(right.1) {
                None => return Ok(Some(Ordering::Less)),
                other => other,
            },
            _ => self.converted(left, operator, right)?,
        };
        let Some(other) = other else { return Ok(None) };

        self.warn_of_days(left.0, &own, right.0);
        self.warn_of_days(right.0, &other, left.0);

        let numbers = [real_of(&own), real_of(&other)];
        let units = [left.0.unit.or(Unit::of_number(numbers[0])), right.0.unit.or(Unit::of_number(numbers[1]))];
        if let [Some(first), Some(second)] = units
            && first != second
        {
            let is_near = (numbers[0] / first.per_second() - numbers[1] / second.per_second()).abs() < NEAR_SECONDS;
            let are_fields = left.0.origin == Origin::Column && right.0.origin == Origin::Column;
            if left.0.unit.is_some() {
                self.reject_as_null(right.0, right.1, || second.mismatch(&right.0.written, first, &left.0.written))?;
                return Ok(None);
            }
            if right.0.unit.is_some() || (are_fields && is_near) {
                self.reject_as_null(left.0, left.1, || first.mismatch(&left.0.written, second, &right.0.written))?;
                return Ok(None);
            }
        }
        Ok(Some(order_of_numbers(&own, &other)))
    }

    /// Without a schema, a captured date is a number of days.
    fn warn_of_days(&self, side: &Side, number: &Value, time: &Side) {
        let is_field = side.origin == Origin::Column && side.unit.is_none();
        let is_time = time.origin != Origin::Literal && time.unit == Some(Unit::Milliseconds);
        if is_field && is_time && matches!(number, Value::Integer(days) if LIKELY_DAYS.contains(days)) {
            let (name, time) = (&side.written, &time.written);
            self.warn(|| format!("{name} looks like days, and {time} is in milliseconds; write 86400000 * ({name})"));
        }
    }

    /// The number for text that is ordered against one. `None` is null.
    fn converted(
        &self,
        number: (&Side, ValueRef<'_>),
        operator: &'static str,
        text: (&Side, ValueRef<'_>),
    ) -> Result<Option<Value>, Failed> {
        let converted = number_of(text.1);
        let is_allowed = converted.is_some() && number.0.origin == Origin::Column;
        if !is_allowed {
            let (side, value) = if text.0.places.is_empty() { number } else { text };
            let message = || match objection(number, operator, text) {
                Some(message) if !is_duration(text_of(text.1)) => message,
                _ => not_a_number(&text.0.written, &Need::Number, text.1),
            };
            match converted {
                // An alert that has always fired for a large amount must go on doing so.
                Some(_) => {
                    self.reject(side, value, "converts it, and takes null for text that is no number", message)?
                }
                None => self.reject_as_null(side, value, message)?,
            }
        }
        Ok(converted)
    }

    fn bound(
        &self,
        column: &Side,
        operator: &'static str,
        side: &Side,
        value: ValueRef<'_>,
    ) -> Result<Option<Value>, Failed> {
        // Only the column's type matters for the checks, and not its value.
        let column = (column, ValueRef::Integer(0));
        if let Some(time) = time_in(column.0.unit, (side, value)) {
            return Ok(Some(time));
        }
        let number = match value {
            ValueRef::Null => return Ok(None),
            ValueRef::Integer(_) | ValueRef::Real(_) => Some(Value::of_sql(value)),
            _ => self.converted(column, operator, (side, value))?,
        };
        let Some(number) = number else { return Ok(Some(Value::Null)) };
        let is_accepted = self.order_with_number(column, operator, (side, number.as_sql()))?.is_some();
        Ok(Some(if is_accepted { number } else { Value::Null }))
    }

    fn divide(&self, written: &str, dividend: ValueRef<'_>, divisor: ValueRef<'_>) -> Value {
        match number_of(dividend).zip(number_of(divisor)) {
            None => Value::Null,
            Some((_, divisor)) if real_of(&divisor) == 0.0 => Value::Null,
            Some((Value::Integer(dividend), Value::Integer(divisor))) if dividend.checked_div(divisor).is_some() => {
                if dividend % divisor != 0 {
                    self.warn(|| integer_division(written));
                }
                Value::Integer(dividend / divisor)
            }
            // SQLite turns NaN into null.
            Some((dividend, divisor)) => Value::Real(real_of(&dividend) / real_of(&divisor)),
        }
    }
}

/// `try_cast(VALUE, 'TYPE')`, into which [`crate::dialect::translated`] turns the usual syntax.
pub(crate) fn try_cast(value: &Value, type_name: &Value) -> Result<Value, String> {
    let number = number_of(value.as_sql());
    Ok(match (class_of_type(text_of(type_name.as_sql())), number) {
        (Class::Integer, Some(Value::Real(real))) if fits_integer(real) => {
            // The text may have more digits than the double.
            let whole = text_of(value.as_sql()).split_once('.').filter(|(_, rest)| !rest.contains(['e', 'E']));
            Value::Integer(whole.and_then(|(whole, _)| whole.trim().parse().ok()).unwrap_or(real as i64))
        }
        (Class::Integer, Some(integer @ Value::Integer(_))) => integer,
        (Class::Real, Some(number)) => Value::Real(real_of(&number)),
        (Class::Integer | Class::Real, _) => Value::Null,
        _ => return Err("write try_cast(VALUE AS INTEGER) or try_cast(VALUE AS REAL)".to_owned()),
    })
}

/// Whether the value is a number with a fraction, or such a number as text.
pub(crate) fn has_fraction(value: &Value) -> bool {
    matches!(number_of(value.as_sql()), Some(Value::Real(real)) if real.fract() != 0.0)
}

fn compute(operation: Operation, left: ValueRef<'_>, right: ValueRef<'_>) -> Value {
    let Some((left, right)) = number_of(left).zip(number_of(right)) else { return Value::Null };
    if let (Value::Integer(left), Value::Integer(right)) = (&left, &right)
        && let Some(Ok(integer)) = operation.of_integers((*left).into(), (*right).into()).map(i64::try_from)
    {
        return Value::Integer(integer);
    }
    Value::Real(operation.of_reals(real_of(&left), real_of(&right)))
}

pub(crate) fn integer_division(written: &str) -> String {
    format!("{written} divides integers, and drops the fraction; write 1.0 * x / y to keep it, or trunc(1.0 * x / y)")
}

pub(crate) fn never_equal(left: &str, right: &str) -> String {
    format!(
        "{left} and {right} have numbers and numbers as text, which are never equal here; CAST both to TEXT, or both \
         to INTEGER"
    )
}

fn is_ordered(operator: &str) -> bool {
    matches!(operator, "<" | "<=" | ">" | ">=")
}

fn fits_integer(real: f64) -> bool {
    real.abs() < i64::MAX as f64
}

/// It is empty for a value that is no text.
fn text_of(value: ValueRef<'_>) -> &str {
    value.as_str().unwrap_or_default()
}

/// A number, or text that is nothing but one.
fn number_of(value: ValueRef<'_>) -> Option<Value> {
    if matches!(value, ValueRef::Integer(_) | ValueRef::Real(_)) {
        return Some(Value::of_sql(value));
    }
    let text = text_of(value).trim_ascii();
    let real = || text.parse::<f64>().ok().filter(|real| real.is_finite());
    text.parse().ok().map(Value::Integer).or_else(|| real().map(Value::Real))
}

/// Two long ids must not become equal by rounding.
fn exact_number_of(value: ValueRef<'_>) -> Option<Value> {
    match (number_of(value)?, value) {
        (Value::Real(real), ValueRef::Text(_)) if !decimal::keeps_digits(text_of(value).trim_ascii(), real) => None,
        (number, _) => Some(number),
    }
}

fn real_of(number: &Value) -> f64 {
    match number.as_sql() {
        ValueRef::Integer(integer) => integer as f64,
        ValueRef::Real(real) => real,
        _ => f64::NAN,
    }
}

fn order_of_numbers(left: &Value, right: &Value) -> Ordering {
    let approximate = real_of(left).partial_cmp(&real_of(right)).unwrap_or(Ordering::Less);
    // Beyond 53 bits, different integers have the same double.
    let whole = |number: &Value| number.as_sql().as_i64().map_or_else(|_| real_of(number) as i128, i128::from);
    approximate.then_with(|| whole(left).cmp(&whole(right)))
}

fn order_of_texts(left: &[u8], right: &[u8]) -> Ordering {
    match (str::from_utf8(left), str::from_utf8(right)) {
        (Ok(left), Ok(right)) => collation::compare(left, right),
        _ => left.cmp(right),
    }
}

/// A time as text, as a number in the unit of the time that it is compared with.
fn time_in(unit: Option<Unit>, (side, value): (&Side, ValueRef<'_>)) -> Option<Value> {
    let unit = unit.filter(|_| side.origin != Origin::Literal && !side.lacks_zone)?;
    let nanos = nanos_of(text_of(value))?;
    let unit_nanos = (1e9 / unit.per_second()) as i128;
    let whole = i64::try_from(nanos.div_euclid(unit_nanos)).ok()?;
    // Half a unit stands for any fraction, which a double would lose if it were small.
    Some(if nanos % unit_nanos == 0 { Value::Integer(whole) } else { Value::Real(whole as f64 + 0.5) })
}

/// What would be said against columns with these values.
fn objection(left: (&Side, ValueRef<'_>), operator: &'static str, right: (&Side, ValueRef<'_>)) -> Option<String> {
    let operand = |(side, value): (&Side, ValueRef<'_>)| {
        let is_number = matches!(value, ValueRef::Integer(_) | ValueRef::Real(_));
        let sort = if is_number { Sort::Number(Scale::Other) } else { Sort::of_text(text_of(value)) };
        Operand { written: side.written.clone(), sort, origin: side.origin }
    };
    operand(left).objection(&Usage::Compared(operator, operand(right)))
}

fn is_duration(text: &str) -> bool {
    matches!(Measure::of(text), Some(Measure::Duration(_)))
}

fn not_a_number(name: &str, need: &Need, value: ValueRef<'_>) -> String {
    let text = text_of(value);
    let remedy = match need {
        Need::Condition => {
            return format!("{name}: a value is neither true nor false; compare it, as in {name} = 'yes'");
        }
        _ if nanos_of(text).is_some() => format!("it is a time, so compute with epoch_ms({name})"),
        _ if is_duration(text) => format!("it is a duration, so compute with duration({name})"),
        Need::Integer => format!("try_cast({name} AS INTEGER) gives null for such values"),
        _ => format!("try_cast({name} AS REAL) gives null for such values"),
    };
    let subject = if let Need::Argument(function) = need { function } else { name };
    format!("{subject}: a value is not a number; {remedy}")
}
