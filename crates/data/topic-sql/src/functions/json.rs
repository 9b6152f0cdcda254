//! `->>` and `json_extract`. SQLite's own round a long number.

use std::sync::Arc;

use formats::data::json::{MAX_DEPTH, Scanner, Syntax};
use rusqlite::Connection;

use super::Outcome;
use crate::session::Session;
use crate::{Value, row};

const INVALID_PATH: &str =
    "a path is like 'customer.name', 'items[0].sku' or '[\"unit price\"]'; json_each lists all items";

pub(super) fn register(connection: &Connection, session: &Arc<Session>) -> rusqlite::Result<()> {
    for name in ["->>", "json_extract"] {
        let session = session.clone();
        super::add(connection, name, 2..=2, move |arguments| extract(&session, &arguments[0], &arguments[1]))?;
    }
    Ok(())
}

#[derive(Debug, PartialEq)]
enum Step<'a> {
    Member(&'a str),
    /// A negative index counts from the end.
    Index(i64),
}

fn extract(session: &Session, json: &Value, path: &Value) -> Outcome {
    let json = json.text().unwrap_or_default();
    let mut scanner = Scanner::new(&json, Syntax::Strict, MAX_DEPTH);
    let whole = scanner.skip().and_then(|whole| scanner.finish().map(|()| whole.trim_start()));
    let whole = whole.map_err(|error| format!("a value is not JSON: {error}"))?;

    let found = match path {
        Value::Integer(index) => follow(whole, &Step::Index(*index)),
        // As in SQLite, a plain name may have dots or spaces.
        Value::Text(path) => match follow(whole, &Step::Member(path)) {
            Some(found) => Some(found),
            None => steps(path).ok_or(INVALID_PATH)?.iter().try_fold(whole, |json, step| follow(json, step)),
        },
        _ => return Err(INVALID_PATH.to_owned()),
    };
    let value = found.map_or(Ok(Value::Null), row::of_json);
    let value = value.map_err(|reason| format!("cannot read a number, because {reason}; `->` returns its text"))?;

    // Only a warning, because the values at a path may have several types on purpose.
    if let Value::Text(path) = path
        && let Some(usages) = session.nested_usages.lock().get_mut(path)
    {
        let mut objections = usages.iter_mut().filter_map(|usage| usage.objection(&value));
        objections.try_for_each(|message| session.warn(message)).map_err(|error| error.to_string())?;
    }
    Ok(value)
}

/// The paths of filters, and those of SQLite, which start with `$`.
fn steps(path: &str) -> Option<Vec<Step<'_>>> {
    let mut rest = path.strip_prefix('$').filter(|it| it.is_empty() || it.starts_with(['.', '['])).unwrap_or(path);
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let start = rest.strip_prefix('.').unwrap_or(rest);
        let (step, after) = if let Some(quoted) = start.strip_prefix("[\"") {
            quoted.split_once("\"]").map(|(name, after)| (Step::Member(name), after))?
        } else if let Some(quoted) = start.strip_prefix('"') {
            quoted.split_once('"').map(|(name, after)| (Step::Member(name), after))?
        } else if let Some(bracketed) = start.strip_prefix('[') {
            let (index, after) = bracketed.split_once(']')?;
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
    fn paths_of_filters_and_of_sqlite_select_the_same() {
        let json = r#"{"a": {"unit price": [1, {"b": 2.50}]}}"#;
        for path in ["a.unit price[1].b", r#"a["unit price"][-1].b"#, r#"$.a."unit price"[#-1].b"#] {
            assert_eq!(steps(path).unwrap().iter().try_fold(json, |json, step| follow(json, step)), Some("2.50"));
        }
        assert_eq!([steps("a[*]"), steps("a..b"), steps("[\"a")], [None, None, None]);
    }
}
