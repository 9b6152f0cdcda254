//! Turns SQLite's errors into messages with a remedy, and rejects the statements that it would misunderstand.

use std::sync::Arc;

use config::units::format_size;
use rusqlite::ErrorCode;

use crate::columns::quoted;
use crate::error::Result;
use crate::session::Session;
use crate::table::Table;
use crate::tokens::Token;
use crate::{Error, ErrorKind, Limits, dialect, heap, sandbox, tokens};

const MAX_LISTED_COLUMNS: usize = 30;
pub(crate) const ONLY_SELECT: &str = "only SELECT is allowed";

/// SQLite casts to a number when it does not know the type, so `CAST('2026-01-31' AS DATE)` would be 2026. With
/// DECIMAL, an integer would stay one.
const CAST_TYPES: [&str; 11] =
    ["INTEGER", "INT", "BIGINT", "SMALLINT", "REAL", "DOUBLE", "FLOAT", "TEXT", "VARCHAR", "CHAR", "BLOB"];

/// Rejects casts to unknown types, `position(… IN …)`, and topic names that need quotes. It needs only the tokens, so
/// it runs before SQLite sees the statement.
pub(crate) fn check_text(text: &str) -> Result<()> {
    let tokens = tokens::of(text);
    // `Token::is` ignores case, and takes a list of alternatives with spaces between them.
    let is = |position: usize, word: &str| tokens.get(position).is_some_and(|token| token.is(word));

    // For each open parenthesis, the token before it.
    let mut calls: Vec<Option<Token<'_>>> = Vec::new();
    for (position, token) in tokens.iter().enumerate() {
        // `after` tests the token that is `distance` before this one. `is_in` tests the name of the innermost call.
        let after =
            |distance: usize, word: &str| position.checked_sub(distance).is_some_and(|earlier| is(earlier, word));
        let start = token.start;
        let token = token.text;
        let call = calls.last().copied().flatten();
        let is_in = |names: &str| call.is_some_and(|call| call.is(names));
        match token {
            "(" => calls.push(position.checked_sub(1).map(|before| tokens[before])),
            ")" => _ = calls.pop(),
            _ if after(1, "AS") && is_in("CAST try_cast") && !CAST_TYPES.iter().any(|name| is(position, name)) => {
                return Err(Error::invalid(format!(
                    "SQLite has no type {token}. Cast to INTEGER, REAL or TEXT; for times, use date(), epoch_ms() or time_bucket()"
                )));
            }
            // SQLite would take the text after IN for a table.
            _ if is_in("position") && is(position, "IN") => {
                return Err(Error::invalid("for position(PART IN TEXT), write instr(TEXT, PART)"));
            }
            // In `extract(… FROM …)` and the like, FROM names no table. SQLite rejects that syntax, and `replacement`
            // then says what to write instead.
            _ if is_in("extract substring trim") => {}
            // SQLite would read `shop.orders` as the topic `orders`.
            // The FROM of `IS DISTINCT FROM` names no table.
            _ if after(1, "JOIN") || (after(1, "FROM") && !after(2, "DISTINCT")) => {
                // The tokens split such a name at its punctuation, so the whole name is taken from the text.
                let is_of_topic = |character: char| character.is_ascii_alphanumeric() || "_-.@".contains(character);
                let name = text[start..].split(|character| !is_of_topic(character)).next().unwrap_or_default();
                // `--` starts a comment.
                let name = name.split("--").next().unwrap_or_default();
                if name.contains(['-', '.', '@']) {
                    return Err(needs_quotes(name));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// SQLite's own message, without the statement that rusqlite appends.
pub(crate) fn message(error: &rusqlite::Error) -> String {
    match error {
        rusqlite::Error::SqlInputError { msg, .. } | rusqlite::Error::SqliteFailure(_, Some(msg)) => msg.clone(),
        rusqlite::Error::MultipleStatement => "give one statement at a time".to_owned(),
        rusqlite::Error::Empty => "the query is empty".to_owned(),
        other => other.to_string(),
    }
}

/// The table that a statement names, and that is not registered yet.
pub(crate) fn missing_table(error: &rusqlite::Error) -> Option<String> {
    message(error).strip_prefix("no such table: ").map(str::to_owned)
}

/// The column that a statement names, and that no table has.
pub(crate) fn missing_column(error: &rusqlite::Error) -> Option<String> {
    let message = message(error);
    let name = match message.strip_prefix("cannot join using column ") {
        // SQLite appends a hint after the dash in both messages.
        Some(rest) => rest.split(" - ").next()?,
        None => message.strip_prefix("no such column: ")?.split(" - should this be").next()?,
    };
    Some(name.trim_matches('"').to_owned())
}

pub(crate) fn needs_quotes(name: &str) -> Error {
    Error::invalid(format!("put the topic's name in double quotes: {}", quoted(name)))
}

pub(crate) fn too_long(limits: &Limits) -> Error {
    Error::new(
        ErrorKind::Memory,
        format!("a value or a row is longer than {}", format_size(sandbox::max_value_bytes(limits))),
    )
}

/// The user's error for one of SQLite's. `tables` are those of the statement, whose columns a message may suggest.
pub(crate) fn explain(error: &rusqlite::Error, limits: &Limits, tables: &[Arc<Table>]) -> Error {
    let message = message(error);
    let (kind, message) = match error.sqlite_error_code() {
        // Each query has a heap limit of its own, unless the process has used SQLite before it could install those
        // limits.
        Some(ErrorCode::OutOfMemory) if heap::is_per_query() => {
            let limit = format_size(sandbox::heap_bytes(limits));
            (ErrorKind::Memory, format!("the query needs more than its limit of {limit} of memory for computed values"))
        }
        // Another query may have taken it.
        Some(ErrorCode::OutOfMemory) => (
            ErrorKind::Unavailable,
            format!("SQLite has used up its {} for this process", format_size(sandbox::SHARED_HEAP_BYTES)),
        ),
        Some(ErrorCode::TooBig) => return too_long(limits),
        Some(ErrorCode::DiskFull | ErrorCode::CannotOpen | ErrorCode::SystemIoFailure) => {
            (ErrorKind::Unavailable, format!("cannot write a temporary file; TMPDIR names their directory: {message}"))
        }
        // The connection's authorizer denies everything but reading.
        _ if message.starts_with("not authorized") || message.ends_with("may not be modified") => {
            (ErrorKind::Invalid, ONLY_SELECT.to_owned())
        }
        _ => match (replacement(error, &message), missing_column(error)) {
            (Some(advice), _) => (ErrorKind::Invalid, format!("{message}{}; {advice}", position(error))),
            (None, Some(name)) => {
                // SQLite mentions a string literal if the name was in double quotes.
                (ErrorKind::Invalid, unknown_column(&name, message.contains("string literal"), tables))
            }
            (None, None) => (ErrorKind::Invalid, message + &position(error)),
        },
    };
    Error::new(kind, message)
}

/// What to write instead, if the error is about the syntax of another database.
fn replacement(error: &rusqlite::Error, message: &str) -> Option<&'static str> {
    if let Some(name) = message.strip_prefix("no such function: ") {
        return dialect::for_function(name);
    }
    if message == "row value misused" {
        return Some(dialect::ROW_VALUE);
    }
    let rusqlite::Error::SqlInputError { sql, offset, .. } = error else { return None };
    let offset = usize::try_from(*offset).ok()?;
    if message.starts_with("no such column: ") {
        return dialect::for_column(sql, offset);
    }
    let is_syntax = message.ends_with("syntax error") || message.starts_with("unrecognized token");
    dialect::for_syntax_error(sql, offset).filter(|_| is_syntax)
}

/// `, at line L, column C` for an error that has a position in the statement, or else nothing.
fn position(error: &rusqlite::Error) -> String {
    let rusqlite::Error::SqlInputError { sql, offset, .. } = error else { return String::new() };
    let Some(before) = usize::try_from(*offset).ok().and_then(|offset| sql.get(..offset)) else { return String::new() };
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    format!(", at line {}, column {column}", before.matches('\n').count() + 1)
}

/// The message for a column that no table has, with the likeliest cause. `is_quoted` says whether the name was in
/// double quotes, and so may have been meant as text.
fn unknown_column(written: &str, is_quoted: bool, tables: &[Arc<Table>]) -> String {
    let start = format!("there is no column {written}");
    let names = || tables.iter().flat_map(|table| &table.columns).map(|column| column.name.as_str());
    let (qualifier, name) = written.rsplit_once('.').unwrap_or(("", written));
    // In `customer.name`, SQLite takes the column `customer` for a table.
    if names().any(|name| name.eq_ignore_ascii_case(qualifier)) {
        return format!("{start}; for a nested value, write {qualifier} ->> '{name}'");
    }
    // A table's columns come from a sample of its records, so a failed or an empty sample lacks some.
    if let Some(reason) = tables.iter().find_map(|table| table.decoding_failure.as_ref()) {
        return format!("{start}, perhaps because a value cannot be decoded: {reason}");
    }
    if let Some(empty) = tables.iter().find(|table| !table.has_values) {
        return format!("{start}; {} has no records yet, so its fields are not known", empty.name);
    }
    // A name is not suggested for itself. That happens if only its qualifier is wrong.
    let nearest = config::nearest_of(names(), name).filter(|nearest| !nearest.eq_ignore_ascii_case(name));
    if let Some(nearest) = nearest {
        let as_text = if is_quoted { format!(", or the text '{name}', in single quotes") } else { String::new() };
        return format!("{start}; did you mean {nearest}{as_text}?");
    }

    let list = |table: &Arc<Table>| {
        // A hidden column is one that `*` leaves out.
        let shown = table.columns.iter().filter(|column| !column.is_hidden).take(MAX_LISTED_COLUMNS);
        format!(" {} has {}.", table.name, shown.map(|column| column.name.as_str()).collect::<Vec<_>>().join(", "))
    };
    let lists: String = tables.iter().map(list).collect();
    format!("{start}.{lists} Text needs single quotes, and _value ->> '{name}' reads a field that the sample lacks")
}

/// The error for a table that is no topic, with the nearest topic's name if there is one.
pub(crate) fn unknown_topic(session: &Session, name: &str) -> Error {
    // `wait` blocks the query's thread. The list only improves the message, so a failure counts as no topics.
    let listed = session.wait(async { Ok(session.cluster.admin.list_topics().await.unwrap_or_default()) });
    let topics = listed.unwrap_or_default();
    let names = || topics.iter().map(|topic| topic.name.as_str());
    match names().find(|known| known.eq_ignore_ascii_case(name)).or_else(|| config::nearest_of(names(), name)) {
        Some(nearest) => Error::invalid(format!("there is no topic {name}; did you mean {}?", quoted(nearest))),
        // The name may be that of another database's table function, such as `unnest`. Only the advice to use
        // `json_each` applies in the position of a table.
        None => match dialect::for_function(name).filter(|advice| advice.starts_with("json_each")) {
            Some(advice) => Error::invalid(format!("there is no topic {name}; {advice}")),
            None => Error::invalid(format!("there is no topic {name}")),
        },
    }
}
