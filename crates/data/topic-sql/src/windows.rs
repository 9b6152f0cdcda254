//! Rejects a standing query whose statement does not fit its window, and would miss or repeat rows.
//!
//! A standing query runs in steps of `every_ms`, and each step reads the last `window_ms` of records. `:start` and
//! `:end` are the window's bounds, and `_new` is true for the records of its newest step.

use crate::analysis::Analysis;
use crate::tokens::{self, Token};
use crate::{Schedule, dialect, signatures};

/// With one of these keywords or an aggregate, a statement may be meant for windows that overlap.
const SUMMARIES: &str = "GROUP OVER LIMIT DISTINCT";

/// Whether the rows of an empty window may depend on its time.
pub(crate) fn uses_time(text: &str) -> bool {
    let tokens = tokens::of(text);
    // `is` matches any of the words between the spaces.
    tokens.iter().any(|token| token.is(":start :end 'now'")) || calls(&tokens, |name| name == "ago")
}

/// Fails if each row would come again in every step while its record is in the window.
/// A statement that uses `_new`, summarizes its window or uses the window's time is taken to be meant for that.
pub(crate) fn check_overlap(text: &str, schedule: &Schedule) -> Result<(), &'static str> {
    let tokens = tokens::of(text);
    let is_meant = has_name(&tokens, "_new")
        || tokens.iter().any(|token| token.is(SUMMARIES))
        || calls(&tokens, signatures::is_aggregate)
        || uses_time(text);
    if is_meant || schedule.window_ms == schedule.every_ms {
        return Ok(());
    }
    Err("the windows overlap, so each row would repeat in several steps; add `_new` to WHERE, or select :end to get \
         the rows of every window")
}

/// Fails if the statement `text` has a condition such as `_timestamp > ago('1h')` whose age is longer than the window.
/// A step would silently miss the older records. An age that is no valid duration is not checked here.
pub(crate) fn check_ages(text: &str, schedule: &Schedule) -> Result<(), String> {
    // `translated` turns the statement into SQL that SQLite can parse. `ages` has the `AGE` of each such condition,
    // which the analysis finds without the topics' columns (`&[]`). It needs no callback that stops it (`&|| false`),
    // because the statement has been analyzed within the query's limits before.
    for age in Analysis::of(&dialect::translated(text), &[], &|| false).ages {
        if config::units::duration_ms(&age).is_some_and(|age_ms| age_ms > schedule.window_ms) {
            return Err(format!(
                "ago('{age}') reaches back before the window, and a step reads only its window; make the window at \
                 least {age} long, or write :end - duration('{age}') to leave out late records only"
            ));
        }
    }
    Ok(())
}

/// The warnings for such a bound on a field. It is no error, because the field may be a date of birth.
pub(crate) fn doubt_ages(text: &str, schedule: &Schedule) -> Vec<String> {
    // As in `check_ages`, the analysis needs no topics and no callback that stops it.
    let ages = Analysis::of(&dialect::translated(text), &[], &|| false).field_ages;
    let is_beyond = |age: &str| config::units::duration_ms(age).is_some_and(|age_ms| age_ms > schedule.window_ms);
    let warning = |(name, age): (String, String)| {
        format!(
            "ago('{age}') reaches back before the window, and a step reads only its window; if {name} is the time of \
             its record, make the window at least {age} long, and otherwise write :end - duration('{age}')"
        )
    };
    ages.into_iter().filter(|(_, age)| is_beyond(age)).map(warning).collect()
}

/// Whether the statement has this lower-case name outside of its strings.
pub(crate) fn has_name(tokens: &[Token<'_>], name: &str) -> bool {
    tokens.iter().any(|token| !token.text.starts_with('\'') && tokens::name(token.text) == name)
}

/// Whether the statement calls a function whose lower-case name is wanted.
fn calls(tokens: &[Token<'_>], is_wanted: fn(&str) -> bool) -> bool {
    tokens.windows(2).any(|pair| pair[1].is("(") && is_wanted(&tokens::name(pair[0].text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEDULE: Schedule =
        Schedule { every_ms: 1_000, window_ms: 60_000, delay_ms: 0, from_ms: None, position: None };

    #[test]
    fn overlapping_windows_need_new_a_summary_or_the_time() {
        for text in ["SELECT total FROM t WHERE total > 500", "SELECT 'count(' FROM t -- _new"] {
            assert!(check_overlap(text, &SCHEDULE).is_err(), "{text}");
            assert!(check_overlap(text, &Schedule { window_ms: 1_000, ..SCHEDULE }).is_ok(), "{text}");
        }
        for text in ["SELECT a FROM t WHERE t._new", "SELECT Sum (a) FROM t", "SELECT :end, a FROM t"] {
            assert!(check_overlap(text, &SCHEDULE).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_lower_bound_on_a_field_beyond_the_window_gets_a_warning() {
        let count = |condition: &str| doubt_ages(&format!("SELECT 1 FROM t WHERE {condition}"), &SCHEDULE).len();
        assert_eq!(["ts > ago('5m')", "ago('5m') / 1000 <= x ->> 'ts'"].map(count), [1, 1]);
        assert_eq!(["ts > ago('1m')", "due < ago('5m')", "ts > :end - duration('5m')"].map(count), [0, 0, 0]);
    }

    #[test]
    fn a_lower_bound_must_be_within_the_window() {
        let check = |condition: &str| check_ages(&format!("SELECT count(*) FROM t WHERE {condition}"), &SCHEDULE);
        for condition in ["_timestamp > ago('5m')", "ago('5m') <= t._timestamp", "_timestamp BETWEEN ago('2m') AND 1"] {
            assert!(check(condition).is_err(), "{condition}");
        }
        for condition in ["_timestamp > ago('1m')", "_timestamp < ago('5m')", "born > ago('5m') AND _timestamp > 0"] {
            assert_eq!(check(condition), Ok(()), "{condition}");
        }
    }
}
