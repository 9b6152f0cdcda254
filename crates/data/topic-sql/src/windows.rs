//! Rejects a standing query whose statement does not fit its window, and would miss or repeat rows.

use crate::Schedule;
use crate::tokens::{self, Token, is_among};

/// With a call of one of these, a statement may be meant for windows that overlap.
const AGGREGATES: &str = "count sum total avg min max group_concat string_agg json_group_array json_group_object \
                          jsonb_group_array jsonb_group_object";
/// The same for these keywords.
const SUMMARIES: &str = "GROUP OVER LIMIT DISTINCT";

/// Whether the rows of an empty window may depend on its time.
pub(crate) fn uses_time(text: &str) -> bool {
    let tokens = tokens::of(text);
    let is_time = |token: &Token<'_>| is_among(token.as_str(), ":start :end 'now'");
    tokens.iter().any(is_time) || calls(&tokens, "ago")
}

/// Fails if each row would come again in every step while its record is in the window.
pub(crate) fn check_overlap(text: &str, schedule: &Schedule) -> Result<(), &'static str> {
    let tokens = tokens::of(text);
    let is_meant = has_name(&tokens, "_new")
        || tokens.iter().any(|token| is_among(token.as_str(), SUMMARIES))
        || calls(&tokens, AGGREGATES)
        || uses_time(text);
    if is_meant || schedule.window_ms == schedule.every_ms {
        return Ok(());
    }
    Err("the windows overlap, so each row would repeat in several steps; add `_new` to WHERE, or select :end to get \
         the rows of every window")
}

/// Fails if a lower bound on `_timestamp` asks for records from before the window.
pub(crate) fn check_ages(text: &str, schedule: &Schedule) -> Result<(), String> {
    let tokens = tokens::of(text);
    let is = |at: usize, words: &str| tokens.get(at).is_some_and(|token| is_among(token.as_str(), words));
    let is_timestamp = |at: usize| tokens.get(at..=at).is_some_and(|token| has_name(token, "_timestamp"));

    for at in (0..tokens.len()).filter(|at| is(*at, "ago") && is(at + 1, "(") && is(at + 3, ")")) {
        let Some(age) = tokens::string(&tokens[at + 2..at + 3]) else { continue };
        let follows = at >= 2 && is_timestamp(at - 2) && is(at - 1, "> >= BETWEEN") && !is(at + 4, "+");
        let precedes = is(at + 4, "< <=") && (is_timestamp(at + 5) || (is(at + 6, ".") && is_timestamp(at + 7)));
        if (follows || precedes) && config::units::duration_ms(age).is_some_and(|it| it > schedule.window_ms) {
            return Err(format!(
                "ago('{age}') reaches back before the window, and a step reads only its window; make the window at \
                 least {age} long, or write :end - duration('{age}') to leave out late records only"
            ));
        }
    }
    Ok(())
}

pub(crate) fn has_name(tokens: &[Token<'_>], name: &str) -> bool {
    tokens.chunks(1).any(|token| tokens::name(token).is_some_and(|it| it == name))
}

fn calls(tokens: &[Token<'_>], functions: &str) -> bool {
    tokens.windows(2).any(|pair| is_among(pair[0].as_str(), functions) && pair[1].as_str() == "(")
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
