//! The functions that SQLite lacks, and replacements for those that would round a value or return null in silence.

mod extremes;
mod json;
mod list;
mod mathematics;
mod numbers;
mod patterns;
mod statistics;
mod text;
mod times;

use std::sync::Arc;

use rusqlite::Connection;
use rusqlite::functions::FunctionFlags;

pub(crate) use self::json::is_json;
pub use self::list::{FUNCTIONS, Function};
pub(crate) use self::numbers::{Operation, without_noise};
pub(crate) use self::times::{NOT_A_DURATION, NOT_A_TIME, TIME_COLLATION, nanos_of};
use crate::Value;
use crate::session::Session;

/// SQLite calls such a function once for constant arguments, in each run of a statement.
const FLAGS: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DETERMINISTIC);

/// A reason has these words if the fault is in a value, and not in the statement.
const INVALID_VALUE: &str = "a value is not";

/// The result, or why there is none.
type Outcome = Result<Value, String>;

/// Adds all functions to a query's connection. `session` is the query's state, which has its options and takes the
/// functions' warnings.
pub(crate) fn register(connection: &Connection, session: &Arc<Session>) -> rusqlite::Result<()> {
    let shared = session.clone();
    // `try_cast` is a cast that gives null for a value that it cannot convert. The statement's `try_cast(x AS TYPE)`
    // has been rewritten to two arguments, the second of which names the type.
    add(connection, "try_cast", 2..=2, move |arguments| {
        let cast = crate::guards::try_cast(&arguments[0], &arguments[1])?;
        if matches!(cast, Value::Integer(_)) && crate::guards::has_fraction(&arguments[0]) {
            let warning = "try_cast to INTEGER cuts off a fraction; write round(try_cast(VALUE AS REAL)), or use trunc";
            // `warn` fails only if the caller has dropped the query.
            shared.warn(warning.to_owned()).map_err(|error| error.to_string())?;
        }
        Ok(cast)
    })?;

    json::register(connection, session)?;
    numbers::register(connection, session)?;
    mathematics::register(connection, session)?;
    statistics::register(connection)?;
    extremes::register(connection)?;
    text::register(connection, session)?;
    patterns::register(connection, session)?;
    times::register(connection, session)
}

/// Adds a function with each of these numbers of arguments. It returns null if an argument is null.
fn add(
    connection: &Connection,
    name: &'static str,
    counts: std::ops::RangeInclusive<i32>,
    function: impl Fn(&[Value]) -> Outcome + Send + Sync + 'static,
) -> rusqlite::Result<()> {
    let function = Arc::new(function);
    for count in counts {
        let function = function.clone();
        connection.create_scalar_function(name, count, FLAGS, move |context| {
            let arguments: Vec<Value> = (0..context.len()).map(|index| Value::of_sql(context.get_raw(index))).collect();
            if arguments.contains(&Value::Null) {
                return Ok(Value::Null);
            }
            function(&arguments).map_err(|reason| failure(name, &reason))
        })?;
    }
    Ok(())
}

/// Like [`add`], for a function that cannot take every value. Another value gives null and a warning if the query
/// tolerates invalid values.
fn add_tolerant(
    connection: &Connection,
    session: Arc<Session>,
    name: &'static str,
    counts: std::ops::RangeInclusive<i32>,
    function: impl Fn(&[Value]) -> Outcome + Send + Sync + 'static,
) -> rusqlite::Result<()> {
    add(connection, name, counts, move |arguments| tolerated(&session, name, function(arguments)))
}

/// Replaces the error for an invalid value with null and a warning, if the query tolerates such values. A mistake in
/// the statement stays an error.
fn tolerated(session: &Session, name: &str, outcome: Outcome) -> Outcome {
    match outcome {
        Err(reason) if session.options.is_tolerant() && reason.contains(INVALID_VALUE) => {
            // The rest of a reason can differ for each value, and the session reports each different text once.
            let summary = reason.split(": ").next().unwrap_or_default();
            let warning = format!("{name}: {summary}. The query takes null for such values");
            session.warn(warning).map(|()| Value::Null).map_err(|error| error.to_string())
        }
        outcome => outcome,
    }
}

fn failure(name: &str, reason: &str) -> rusqlite::Error {
    rusqlite::Error::UserFunctionError(format!("{name}: {reason}").into())
}
