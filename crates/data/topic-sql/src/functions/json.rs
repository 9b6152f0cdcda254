//! `->>`, `->` and `json_extract`. SQLite's own versions round a long number, and lack the path syntax of Vltava's
//! record filters, such as `items[0].sku`.

use std::sync::Arc;

use formats::data::json::{MAX_DEPTH, Scanner, Syntax};
use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};

use super::Outcome;
use crate::fields::{LACKS_VALUE, is_placeholder};
use crate::session::Session;
use crate::{Value, row};

const INVALID_PATH: &str =
    "a path is like 'customer.name', 'items[0].sku' or '[\"unit price\"]'; json_each lists all items";

/// It tells SQLite's functions, such as `json_object`, that a text is JSON and not a string.
const JSON_SUBTYPE: u32 = b'J' as u32;

pub(super) fn register(connection: &Connection, session: &Arc<Session>) -> rusqlite::Result<()> {
    // In a query that tolerates invalid values, these functions give null and a warning for a value that is not JSON.
    for name in ["->>", "json_extract"] {
        let session = session.clone();
        super::add_tolerant(connection, session.clone(), name, 2..=2, move |arguments| {
            extract(&session, &arguments[0], &arguments[1])
        })?;
    }

    // `->` is registered directly, because its result carries the subtype.
    let session = session.clone();
    let flags = super::FLAGS | FunctionFlags::SQLITE_RESULT_SUBTYPE;
    connection.create_scalar_function("->", 2, flags, move |context| {
        let json = super::tolerated(&session, "->", extract_text(&session, context));
        let json = json.map_err(|reason| super::failure("->", &reason))?;
        Ok((json, Some(JSON_SUBTYPE)))
    })
}

#[derive(Debug, PartialEq)]
enum Step<'a> {
    Member(&'a str),
    /// A negative index counts from the end.
    Index(i64),
}

/// `->>`: the SQL value at a path, or null if the JSON lacks it.
fn extract(session: &Session, json: &Value, path: &Value) -> Outcome {
    let json = json.text().unwrap_or_default();
    let found = find(validated(&json)?, path)?.map(|json| present(session, json)).transpose()?;
    let found = found.map(row::of_json).transpose();
    let found = found.map_err(|reason| format!("cannot read a number, because {reason}; `->` returns its text"))?;
    if let Value::Text(path) = path {
        // The session records what each path has found, to warn after the run of one that no record has.
        session.paths.lock().add(path, found.as_ref());
    }
    Ok(found.unwrap_or(Value::Null))
}

/// `->`: the JSON text at a path, without spaces between its parts. `context` has the two arguments, the JSON and the
/// path. The result is null if either is null, or if the JSON lacks the path.
fn extract_text(session: &Session, context: &Context<'_>) -> Outcome {
    let [json, path] = [0, 1].map(|index| Value::of_sql(context.get_raw(index)));
    let Some(text) = json.text().filter(|_| path != Value::Null) else { return Ok(Value::Null) };

    // Text that is not strict JSON gets a second chance with SQLite's own parser.
    let standard;
    let whole = match validated(&text) {
        Ok(whole) => whole,
        Err(reason) => {
            standard = standardized(&json).ok_or(reason)?;
            validated(&standard)?
        }
    };
    let found = match (find(whole, &path), &path) {
        // As in SQLite, any text is at least the name of a member.
        // So an invalid path without `$` only finds nothing.
        (Err(_), Value::Text(name)) if !name.starts_with('$') => None,
        (found, _) => found?.map(|json| present(session, json)).transpose()?,
    };
    if let Value::Text(path) = &path {
        // The session warns after the run of a path that no record has. `->` records only whether it has found the
        // path, for which a null stands in place of the value.
        session.paths.lock().add(path, found.map(|_| &Value::Null));
    }
    Ok(found.map_or(Value::Null, |json| Value::Text(compact(json))))
}

/// The JSON that a path has found, unless it is only the placeholder for a value that a change event lacks.
/// For a placeholder it fails, or gives null with a warning if the query tolerates invalid values.
fn present<'a>(session: &Session, json: &'a str) -> Result<&'a str, String> {
    if !is_placeholder(json) {
        return Ok(json);
    }
    let message = format!("a path gives no real value: {LACKS_VALUE}");
    let (warning, json) = match &session.options {
        // A connector without `typed.json` keeps its output, so it gets the placeholder with a warning.
        options if options.has_untyped_json => (message, json),
        options if options.is_tolerant() => (format!("{message}. The query takes null for such values"), "null"),
        _ => return Err(format!("{message}. Skipping errors gives null for it")),
    };
    // `warn` reports each text only once.
    session.warn(warning).map(|()| json).map_err(|error| error.to_string())
}

/// The value as strict JSON, or `None` if SQLite rejects it too.
/// SQLite's own functions also read JSON5 and its binary JSON.
fn standardized(json: &Value) -> Option<String> {
    let convert = |plain: Connection| plain.query_row("SELECT json(?)", [json], |row| row.get::<_, String>(0));
    Connection::open_in_memory().and_then(convert).ok()
}

/// Whether SQLite's functions of JSON accept the text.
pub(crate) fn is_json(text: &str) -> bool {
    validated(text).is_ok() || standardized(&Value::Text(text.to_owned())).is_some()
}

/// The text without the white space around it, if it is strict JSON.
fn validated(json: &str) -> Result<&str, String> {
    let mut scanner = Scanner::new(json, Syntax::Strict, MAX_DEPTH);
    let whole = scanner.skip().and_then(|whole| scanner.finish().map(|()| whole.trim_start()));
    whole.map_err(|error| format!("a value is not JSON: {error}"))
}

/// The JSON text at an index or a path. It is `None` if the valid `json` lacks it, and an error if the path is invalid.
fn find<'a>(json: &'a str, path: &Value) -> Result<Option<&'a str>, String> {
    Ok(match path {
        Value::Integer(index) => follow(json, &Step::Index(*index)),
        // As in SQLite, a plain name may have dots or spaces.
        // So the whole text is tried as a member's name before it is parsed as a path.
        Value::Text(path) => match follow(json, &Step::Member(path)) {
            Some(found) => Some(found),
            None => steps(path).ok_or(INVALID_PATH)?.iter().try_fold(json, |json, step| follow(json, step)),
        },
        _ => return Err(INVALID_PATH.to_owned()),
    })
}

/// Removes the white space outside of strings. `json` is valid.
fn compact(json: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let is_kept = |character: &char| {
        is_in_string ^= *character == '"' && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}

/// The paths of filters, and those of SQLite, which start with `$`.
/// `None` for an invalid path.
fn steps(path: &str) -> Option<Vec<Step<'_>>> {
    let mut rest =
        // A `$` that starts a longer name, such as `$id`, belongs to that name.
        path.strip_prefix('$').filter(|rest| rest.is_empty() || rest.starts_with(['.', '['])).unwrap_or(path);
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let start = rest.strip_prefix('.').unwrap_or(rest);
        let (step, after) = if let Some(quoted) = start.strip_prefix("[\"") {
            quoted.split_once("\"]").map(|(name, after)| (Step::Member(name), after))?
        } else if let Some(quoted) = start.strip_prefix('"') {
            quoted.split_once('"').map(|(name, after)| (Step::Member(name), after))?
        } else if let Some(bracketed) = start.strip_prefix('[') {
            let (index, after) = bracketed.split_once(']')?;
            // SQLite writes the last item as `[#-1]`.
            (Step::Index(index.trim_start_matches('#').parse().ok()?), after)
        } else {
            let (name, after) = start.split_at(start.find(['.', '[']).unwrap_or(start.len()));
            (Step::Member(Some(name).filter(|name| !name.is_empty())?), after)
        };
        steps.push(step);
        rest = after;
    }
    Some(steps)
}

/// The JSON text after one step, or `None` if there is no such member or item.
/// `json` is valid. Of a repeated member the last counts, as in a column.
fn follow<'a>(json: &'a str, step: &Step<'_>) -> Option<&'a str> {
    match step {
        Step::Member(wanted) => {
            let mut found = None;
            row::members(json, &mut |name, value| found = (name == *wanted).then_some(value).or(found)).ok()?;
            found
        }
        Step::Index(index) => {
            let mut scanner = Scanner::new(json, Syntax::Strict, MAX_DEPTH);
            scanner.peek().filter(|first| *first == b'[')?;
            let mut items = Vec::new();
            let mut has_more = scanner.open(b']').ok()?;
            while has_more {
                items.push(scanner.skip().ok()?.trim_start());
                has_more = scanner.more(b']').ok()?;
            }
            let index = if *index < 0 { items.len() as i64 + index } else { *index };
            items.get(usize::try_from(index).ok()?).copied()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compact_json_keeps_the_spaces_in_strings() {
        assert_eq!(compact(r#"{"a b": [1, "\" \\", " "] }"#), r#"{"a b":[1,"\" \\"," "]}"#);
    }

    #[test]
    fn paths_of_filters_and_of_sqlite_select_the_same() {
        let json = r#"{"a": {"unit price": [1, {"b": 2.50}]}}"#;
        for path in ["a.unit price[1].b", r#"a["unit price"][-1].b"#, r#"$.a."unit price"[#-1].b"#] {
            assert_eq!(steps(path).unwrap().iter().try_fold(json, |json, step| follow(json, step)), Some("2.50"));
        }
        assert_eq!([steps("a[*]"), steps("a..b"), steps("[\"a")], [None, None, None]);
    }
}
