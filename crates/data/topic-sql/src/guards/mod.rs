//! The *guards*: checks of values, whose calls are inserted into a user's SQL statement before it runs. Without them,
//! SQLite takes text that is no number as 0, and any text as more than any number.
//!
//! A guard that rejects a value fails the query, or gives null if the query tolerates invalid values.

mod equality;
mod numbers;
mod order;
mod place;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags, SqlFnArg};
use rusqlite::types::{Assign, ToSql, ValueRef};

pub(crate) use self::equality::never_equal;
use self::numbers::compute;
pub(crate) use self::numbers::{has_fraction, integer_division, try_cast};
pub(crate) use self::place::Place;
use crate::Value;
use crate::conversion::ByteText;
use crate::functions::{NOT_A_DURATION, NOT_A_TIME, Operation, is_json};
use crate::operand::{Operand, Origin, Usage};
use crate::texts::Texts;
use crate::tokens::is_among;
use crate::units::Unit;

/// Its first argument is the number of a guard.
pub(crate) const FUNCTION: &str = "_guard";

#[derive(Debug, PartialEq)]
pub(crate) enum Guard {
    /// Passes a number on, or text that is one.
    Number(Side, Need),
    /// Passes on the argument of the function with this name, unless it is text without a digit.
    Time(Side, String),
    /// Passes on a value, unless it is text that is not JSON.
    Json(Side),
    /// Gives the bytes that a text stands for.
    Bytes(ByteText),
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
    /// Passes on a value of the left (0) or the right (1) side of `IN`, and rejects it if one side has numbers and the
    /// other has numbers as text. It has the texts of the sides.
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
/// `written` is its text in the statement, `unit` is set if it is certainly a time as a number, and `places` are the
/// expressions with which the record of a rejected value is searched.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Side {
    pub(crate) written: String,
    /// Whether it is a column, a literal or computed.
    pub(crate) origin: Origin,
    pub(crate) unit: Option<Unit>,
    /// Whether it is a time as text whose zone is not known, because `date` or `datetime` has made it.
    pub(crate) lacks_zone: bool,
    /// Whether it is JSON text, in which a string has its quotes.
    pub(crate) is_json: bool,
    pub(crate) places: Vec<Place>,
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
    /// This has the guard's number, with `true` for a rejection and `false` for a doubt.
    reported: BTreeSet<(usize, bool)>,
    /// For [`Guard::Membership`]: the guard, whether the side is the right one, and whether the number was text.
    members: BTreeSet<(usize, bool, bool)>,
    /// For each [`Guard::Among`] with only numbers as literals that has met a name or a number, whether it has met a
    /// number.
    has_numbers: BTreeMap<usize, bool>,
    /// For each [`Guard::Sample`], what its texts are.
    samples: BTreeMap<usize, Texts>,
}

/// A guard has failed the query.
struct Failed;

/// What a call of a guard returns to SQLite: its own argument without a copy, or another value.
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
    /// Adds the SQL function through which the rewritten statement calls these guards.
    pub(crate) fn register(
        connection: &Connection,
        guards: Vec<Guard>,
        is_tolerant: bool,
    ) -> rusqlite::Result<Arc<Guards>> {
        let guards = Arc::new(Guards { guards, is_tolerant, state: Mutex::default() });
        let shared = guards.clone();
        // SQLite may then pass a guarded constant to a scan.
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
        // -1 allows any number of arguments.
        connection.create_scalar_function(FUNCTION, -1, flags, move |context| {
            // If a guard has rejected a value, `take_failure` has the real message. Only a user's own call gets this
            // one.
            let failed = |Failed| rusqlite::Error::UserFunctionError(format!("{FUNCTION} is internal").into());
            shared.call(context).map_err(failed)
        })?;
        Ok(guards)
    }

    /// Why the statement has failed, if a guard is the cause.
    pub(crate) fn take_failure(&self) -> Option<Report> {
        self.state.lock().failure.take()
    }

    /// The warnings since the last call. It first adds those that only all values of a run can show.
    pub(crate) fn take_warnings(&self) -> Vec<Report> {
        for (number, guard) in self.guards.iter().enumerate() {
            let objection = match guard {
                Guard::Order(sampling) => self.objection_to_order(*sampling),
                // All values were names, such as those of an enum, so none could equal one of the numeric literals.
                Guard::Among(side, _) if self.state.lock().has_numbers.get(&number) == Some(&false) => {
                    Some(equality::only_names(&side.written))
                }
                _ => None,
            };
            if let Some(objection) = objection {
                Check { guards: self, number }.warn(|| objection);
            }
        }
        std::mem::take(&mut self.state.lock().warnings)
    }

    /// The warning for sorting by a call whose sampled results are numbers as text of different lengths. `sampling` is
    /// the number of its `Guard::Sample`.
    fn objection_to_order(&self, sampling: usize) -> Option<String> {
        let Guard::Sample(written) = &self.guards[sampling] else { return None };
        // `sort` is the kind that most of the sampled texts have, such as numbers as text.
        let sort = self.state.lock().samples.get(&sampling)?.sort()?;
        Operand { written: written.clone(), sort, origin: Origin::Computed }.objection(&Usage::Ordered)
    }

    /// Runs `_guard(NUMBER, VALUE, …)`, where `NUMBER` is an index into `guards`. The variants of `Guard` describe the
    /// results. A user can write such a call too, so wrong arguments fail instead of panicking. Unlike a rejected
    /// value, they leave no report in `state`.
    fn call(&self, context: &Context<'_>) -> Result<Output, Failed> {
        let argument = |index: usize| if index < context.len() { Ok(context.get_raw(index)) } else { Err(Failed) };
        let number = argument(0)?.as_i64().ok().and_then(|number| usize::try_from(number).ok()).ok_or(Failed)?;
        let check = Check { guards: self, number };
        let value = argument(1)?;
        // A comparison such as `a < b` is rewritten to `_guard(NUMBER, a, b) < 0`, so the order is returned as -1, 0
        // or 1. `check.order` gives `None` if the comparison's result is null.
        let sign = |order: Option<Ordering>| Some(order.map_or(Value::Null, |order| Value::Integer(order as i64)));

        // `None` passes the value on unchanged.
        let changed = match self.guards.get(number).ok_or(Failed)? {
            Guard::Number(side, need) => check.number(side, need, value)?,
            Guard::Time(side, function) => check.time(side, function, value)?,
            Guard::Json(side) => check.json(side, value)?,
            // A value that is no text, or cannot be decoded, is passed on.
            Guard::Bytes(bytes) => value.as_str().ok().and_then(|text| bytes.decode_text(text)).map(Value::Bytes),
            Guard::Among(side, literals) => check.among(side, literals, value)?,
            Guard::Comparison(left, operator, right) => {
                sign(check.order((left, value), operator, (right, argument(2)?))?)
            }
            Guard::Between(sides) => {
                let [side, low, high] = &**sides;
                let to_low = check.order((side, value), ">=", (low, argument(2)?))?;
                let to_high = check.order((side, value), "<=", (high, argument(3)?))?;
                // As in SQL, a value beyond one bound is outside even if the other bound is null.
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
            // Only `take_warnings` uses this guard, so the call must be the user's own.
            Guard::Order(_) => return Err(Failed),
            Guard::Membership(sides) => {
                // The third argument is 1 for the right side of `IN`, and 0 for the left.
                check.note_member(sides, argument(2)? == ValueRef::Integer(1), value)?;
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
    /// That becomes a warning, once for each guard. `places` are where to search for the record with `value`.
    fn reject(
        &self,
        places: &[Place],
        value: ValueRef<'_>,
        instead: &str,
        message: impl FnOnce() -> String,
    ) -> Result<(), Failed> {
        let report = |message| Report { message, value: Value::of_sql(value), places: places.to_vec() };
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

    /// Rejects a value for which the caller returns null if the query continues.
    fn reject_as_null(&self, side: &Side, value: ValueRef<'_>, message: impl FnOnce() -> String) -> Result<(), Failed> {
        self.reject(&side.places, value, "takes null for such values", message)
    }

    /// Adds a warning that is about no particular record, once for each guard.
    fn warn(&self, message: impl FnOnce() -> String) {
        let mut state = self.guards.state.lock();
        if state.reported.insert((self.number, false)) {
            state.warnings.push(Report { message: message(), value: Value::Null, places: Vec::new() });
        }
    }

    /// Rejects text without a digit as the argument of a function of times, and gives null for it.
    fn time(&self, side: &Side, function: &str, value: ValueRef<'_>) -> Result<Option<Value>, Failed> {
        let ValueRef::Text(text) = value else { return Ok(None) };
        // SQLite's functions accept these three words as times.
        if text.iter().any(u8::is_ascii_digit) || is_among(text_of(value), "now subsec subsecond") {
            return Ok(None);
        }
        let reason = if function == "duration" { NOT_A_DURATION } else { NOT_A_TIME };
        self.reject_as_null(side, value, || format!("{function}: {reason}"))?;
        Ok(Some(Value::Null))
    }

    /// Rejects text that is not JSON, and gives null for it.
    fn json(&self, side: &Side, value: ValueRef<'_>) -> Result<Option<Value>, Failed> {
        if value.as_str().ok().is_none_or(is_json) {
            return Ok(None);
        }
        let name = &side.written;
        self.reject_as_null(side, value, || {
            format!("{name}: a value is not JSON; iif(json_valid({name}), {name}, NULL) gives null for such values")
        })?;
        Ok(Some(Value::Null))
    }

    /// Notes what kind of text the value is, for the warning of `Guard::Order`.
    fn sample(&self, value: ValueRef<'_>) {
        self.guards.state.lock().samples.entry(self.number).or_default().add(text_of(value));
    }
}

/// It is empty for a value that is no text.
fn text_of(value: ValueRef<'_>) -> &str {
    value.as_str().unwrap_or_default()
}
