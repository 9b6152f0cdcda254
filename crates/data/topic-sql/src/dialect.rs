//! The syntax of PostgreSQL and DuckDB that SQLite lacks, with its replacements.
//!
//! `Token::is` and `is_among` ignore case, and take a list of alternatives with spaces between them.

use crate::signatures::TEXT_TYPES;
use crate::tokens::{self, Token, is_among};

const INTERVAL: &str = "for INTERVAL, write ago('1h') for a past time, or epoch_ms(TIME) - duration('1h')";
const TIME_LITERAL: &str = "a time needs no type: write '2026-01-31', or epoch_ms('2026-01-31') for milliseconds";
const ITEMS: &str = "json_each lists an array, as in FROM orders, json_each(items)";
const SUBTOTALS: &str = "for subtotals, combine one SELECT for each grouping with UNION ALL";
const EXTRACT: &str = "SQLite has no extract; the hour is CAST(strftime('%H', TIME) AS INTEGER), and the year has '%Y'; \
    the epoch is epoch_ms(TIME) / 1000.0";
const LIST: &str = "SQLite has no lists; write x IN (1, 2), or call the function once for each value";
pub(crate) const ROW_VALUE: &str = "to count different pairs, write count(DISTINCT json_array(a, b))";
const ANY: &str = "for ANY or ALL, write x IN (…), or compare with (SELECT max(…) …)";

/// In a pattern, `STRING` and `NUMBER` stand for such a literal.
const SYNTAX: &[(&str, &str)] = &[
    ("::", "for x::TYPE, write CAST(x AS TYPE), with INTEGER, REAL or TEXT; for a date, write date(x)"),
    ("ILIKE", "for ILIKE, write LIKE, which ignores the case of ASCII letters"),
    ("INTERVAL STRING", INTERVAL),
    ("INTERVAL NUMBER", INTERVAL),
    (
        "WITHIN GROUP",
        "for WITHIN GROUP (ORDER BY x), make x the first argument: percentile_cont(x, 0.9); with DESC, \
         write -percentile_cont(-x, 0.9)",
    ),
    ("QUALIFY", "for QUALIFY, use a subquery: SELECT * FROM (SELECT *, row_number() OVER (…) AS n FROM t) WHERE n = 1"),
    (
        "DISTINCT ON",
        "for DISTINCT ON (k), write SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY …) AS n \
         FROM t) WHERE n = 1",
    ),
    ("SIMILAR TO", "for SIMILAR TO, write regexp_full_match(x, PATTERN)"),
    ("~ *", "for x ~* PATTERN, write regexp_like(x, PATTERN, 'i')"),
    ("! ~ *", "for x !~* PATTERN, write NOT regexp_like(x, PATTERN, 'i')"),
    ("~", "for x ~ PATTERN, write regexp_like(x, PATTERN)"),
    ("! ~", "for x !~ PATTERN, write NOT regexp_like(x, PATTERN)"),
    ("AT TIME ZONE", "for AT TIME ZONE, give the zone to a function: datetime(TIME, 'Europe/Prague')"),
    ("DATE STRING", TIME_LITERAL),
    ("TIMESTAMP STRING", TIME_LITERAL),
    ("TIMESTAMPTZ STRING", TIME_LITERAL),
    ("BY ALL", "for BY ALL, list the columns or their numbers: BY 1, 2"),
    ("GROUPING SETS", SUBTOTALS),
    ("FETCH FIRST", "for FETCH FIRST 10 ROWS ONLY, write LIMIT 10"),
    ("TOP NUMBER", "for TOP 10, write LIMIT 10 at the end"),
    ("* EXCLUDE", "for * EXCLUDE, list the wanted columns"),
    ("* REPLACE", "for * REPLACE, list the wanted columns"),
    ("^", "for x ^ y, write pow(x, y)"),
    ("* *", "for x ** y, write pow(x, y)"),
    ("/ /", "for x // y, write trunc(1.0 * x / y)"),
    ("# >>", "for x #>> '{a,b}', write x ->> 'a.b'"),
    ("# >", "for x #> '{a,b}', write x -> 'a.b'"),
    ("@ >", "for @>, compare the members: x ->> 'a' = 1"),
    ("ANY (", ANY),
    ("ALL (", ANY),
    ("LATERAL", ITEMS),
    ("UNNEST (", ITEMS),
    ("DESCRIBE", "for DESCRIBE, run `vltava sql --describe TOPIC`"),
    ("SHOW TABLES", "each topic is a table, and `vltava topics list` lists them"),
    ("PIVOT", "for PIVOT, write a column for each value: sum(x) FILTER (WHERE k = 'a') AS a"),
    ("IGNORE NULLS", "for IGNORE NULLS, leave the nulls out with WHERE in a subquery"),
    ("ASOF JOIN", "for ASOF JOIN, use a subquery: (SELECT x FROM b WHERE b.t <= a.t ORDER BY b.t DESC LIMIT 1)"),
    ("SEMI JOIN", "for SEMI JOIN, write WHERE EXISTS (SELECT …)"),
    ("ANTI JOIN", "for ANTI JOIN, write WHERE NOT EXISTS (SELECT …)"),
];

/// Functions that SQLite lacks, or whose arguments it writes in another way.
const FUNCTIONS: &[(&str, &str)] = &[
    ("extract date_part datepart year month day hour minute second dayofweek", EXTRACT),
    ("now today", "the present is ago('0s') in milliseconds, or datetime('now') as text"),
    ("to_timestamp from_unixtime", "iso_time(1000 * x) is the time for seconds since 1970"),
    ("epoch", "epoch_ms(TIME) / 1000.0 is the seconds since 1970"),
    ("to_char", "strftime('%Y-%m-%d', TIME) formats a time, and format('%.2f', x) a number"),
    ("strptime to_date", "epoch_ms(TEXT) reads ISO 8601; rearrange another form with regexp_replace first"),
    ("date_diff datediff age", "epoch_ms(a) - epoch_ms(b) is the milliseconds between two times"),
    ("date_add date_sub dateadd", INTERVAL),
    ("date_bin", "time_bucket('5m', TIME) is the start of an interval"),
    ("substring", "for substring(x FROM 2 FOR 3), write substr(x, 2, 3)"),
    ("position strpos contains", "instr(TEXT, PART) is the position of a part, or 0"),
    ("trim", "for trim(BOTH 'x' FROM y), write trim(y, 'x'), ltrim or rtrim"),
    ("left right", "substr(x, 1, 3) is the start of a text, and substr(x, -3) its end"),
    ("starts_with ends_with", "x GLOB 'a*' tests the start of a text, and x GLOB '*a' its end"),
    ("len char_length", "write length(x), or json_array_length(x) for an array"),
    ("lpad rpad", "format('%05d', x) and format('%-10s', x) pad a value"),
    ("array_agg list json_agg jsonb_agg", "json_group_array(x) collects the values of a group"),
    ("json_build_object jsonb_build_object", "write json_object('name', x)"),
    ("json_extract_string json_extract_path_text", "write x ->> 'a.b'"),
    ("unnest json_array_elements jsonb_array_elements", ITEMS),
    ("count_if countif", "write count(*) FILTER (WHERE CONDITION)"),
    ("bool_or bool_and every", "max(CONDITION) is true if any row has it, and min(CONDITION) if all have"),
    ("any_value first last", "write min(x) or max(x)"),
    ("arg_max arg_min max_by min_by", "in SELECT x, max(y), the value of x is from the row with the largest y"),
    ("approx_count_distinct", "write count(DISTINCT x)"),
    ("approx_quantile percentile", "write percentile_cont(x, 0.9)"),
    ("quantile", "write percentile_disc(x, 0.9)"),
    ("nvl", "write coalesce(x, y)"),
    ("rollup cube", SUBTOTALS),
    ("any", ANY),
];

/// Whether the tokens from `start` on are the words of a pattern, which has one word for each token.
fn matches(tokens: &[Token<'_>], start: usize, pattern: &str) -> bool {
    pattern.split(' ').enumerate().all(|(offset, word)| {
        tokens.get(start + offset).is_some_and(|token| match word {
            "STRING" => token.text.starts_with('\''),
            "NUMBER" => token.text.starts_with(|first: char| first.is_ascii_digit()),
            _ => token.is(word),
        })
    })
}

/// The advice for the foreign syntax that starts at this token, if any.
fn syntax_at(tokens: &[Token<'_>], start: usize) -> Option<&'static str> {
    SYNTAX.iter().find(|(pattern, _)| matches(tokens, start, pattern)).map(|(_, advice)| *advice)
}

/// The replacement for a function.
pub(crate) fn for_function(name: &str) -> Option<&'static str> {
    FUNCTIONS.iter().find(|(names, _)| is_among(name, names)).map(|(_, advice)| *advice)
}

/// The replacement for the syntax that starts at this byte. SQLite has taken its first word for a column.
pub(crate) fn for_column(text: &str, offset: usize) -> Option<&'static str> {
    let tokens = tokens::of(text);
    let start = tokens.iter().position(|token| token.start == offset)?;
    // SQLite reads a list such as `[1, 2]` as a quoted name.
    let list = tokens[start].text.strip_prefix('[');
    let is_list = list.is_some_and(|items| items.starts_with(|first: char| first.is_ascii_digit() || first == '\''));
    if is_list { Some(LIST) } else { syntax_at(&tokens, start) }
}

/// The replacement for what has caused a syntax error at this byte.
pub(crate) fn for_syntax_error(text: &str, offset: usize) -> Option<&'static str> {
    let tokens = tokens::of(text);
    let failed = tokens.iter().position(|token| token.end() > offset)?;
    // SQLite may have taken the first words for a column and its alias.
    let nearby = (failed.saturating_sub(2)..=failed).rev().find_map(|start| syntax_at(&tokens, start));

    // An error at FROM or FOR within a call, as in `extract(hour FROM t)`, gets the advice for that function. The
    // search goes back to the parenthesis that is still open.
    let in_call = || {
        let mut depth = 0;
        let opening = tokens[..failed].iter().rposition(|token| {
            depth += i32::from(token.is(")")) - i32::from(token.is("("));
            depth < 0
        })?;
        for_function(tokens[opening.checked_sub(1)?].text).filter(|_| tokens[failed].is("FROM FOR"))
    };
    nearby.or_else(in_call)
}

/// Warnings for the syntax that SQLite accepts with another meaning, by taking a part of it for an alias.
pub(crate) fn misreadings(text: &str) -> Vec<String> {
    let tokens = tokens::of(text);
    let mut warnings = Vec::new();
    for (position, pair) in tokens.windows(2).enumerate() {
        let [before, token] = [pair[0], pair[1]];
        let word = token.text;
        // In `items[0]`, SQLite takes `[0]` for a quoted alias. After a dot, a parenthesis or a comma, it is a name.
        let is_index = word.starts_with('[') && tokens::unquoted(word).parse::<i64>().is_ok();
        if is_index && before.end() == token.start && !before.is(". ( ,") {
            warnings.push(format!("{word} is only an alias here; x ->> 0 is the first item of an array"));
        }
        // In `a ASOF JOIN b`, it takes ASOF for the alias of `a`. That is intended if the word follows AS or qualifies
        // a column, and after FROM or JOIN it names a table.
        let is_qualifier = || tokens.windows(2).any(|other| other[0].is(word) && other[1].is("."));
        if token.is("ASOF SEMI ANTI")
            && !before.is("AS FROM JOIN")
            && let Some(advice) = syntax_at(&tokens, position + 1)
            && !is_qualifier()
        {
            warnings.push(format!("{word} is only an alias here, and the join is an inner join; {advice}"));
        }
    }
    warnings
}

/// Turns `try_cast(x AS REAL)` into `try_cast(x ,'REAL')`, which SQLite can parse as the call of a function that Vltava
/// registers. That function casts to a number, and returns null where it cannot. Everything keeps its position.
pub(crate) fn translated(text: &str) -> String {
    let tokens = tokens::of(text);
    let mut result = text.to_owned();
    // For each open parenthesis, the token before it.
    let mut calls = Vec::new();
    for (position, pair) in tokens.windows(2).enumerate() {
        let [before, token] = [pair[0], pair[1]];
        if token.is("(") {
            calls.push(before);
        } else if token.is(")") {
            calls.pop();
        } else if let Some(call) = calls.last().filter(|call| call.is("try_cast") && before.is("AS")) {
            // `token` is the type, and the next token is at `position + 2`. DOUBLE PRECISION has a second word.
            let last = tokens.get(position + 2).filter(|next| next.is("PRECISION")).unwrap_or(&token);
            let (range, replacement) = match token.is(TEXT_TYPES) || token.is("BLOB") {
                // A cast to text or to a blob never fails, so SQLite's own CAST serves.
                true => (call.start..call.end(), "CAST".to_owned()),
                false => (before.start..last.end(), format!(",'{}'", token.text)),
            };
            // Spaces keep the length, so that SQLite's error positions also hold for the user's text. The replacement
            // is too long only if no space follows AS, as in `AS"REAL"`. The text then stays as it is, and SQLite
            // rejects it.
            if let Some(spaces) = range.len().checked_sub(replacement.len()) {
                result.replace_range(range, &(replacement + &" ".repeat(spaces)));
            }
        }
    }
    result
}

/// Whether a statement uses the column, and only as the whole argument of `try_cast`. The tokens are those of
/// [`translated`] text.
pub(crate) fn only_tries_to_cast(tokens: &[Token<'_>], column: &str) -> bool {
    // `*` and NATURAL use the column without naming it.
    let takes_all =
        |pair: &[Token<'_>]| pair[1].is("NATURAL") || (pair[1].is("*") && pair[0].is("SELECT DISTINCT ALL , ."));
    // After AS, the name is a new alias.
    let is_use = |at: &usize| tokens::name(tokens[*at].text).eq_ignore_ascii_case(column) && !tokens[*at - 1].is("AS");
    let is_cast = |at: usize| {
        // The argument starts two tokens earlier if it is `TABLE.column`, and `try_cast (` is the two tokens before it.
        let start = if tokens[at - 1].is(".") { at.saturating_sub(2) } else { at };
        matches(tokens, start.saturating_sub(2), "try_cast (") && matches(tokens, at + 1, ",")
    };
    let mut uses = (1..tokens.len()).filter(is_use).peekable();
    uses.peek().is_some() && uses.all(is_cast) && !tokens.windows(2).any(takes_all)
}

/// The name of a result's column as the user has written it. `name` may be a part of `translated`.
pub(crate) fn written_name<'a>(name: &'a str, translated: &str, written: &'a str) -> &'a str {
    // The two texts have the same positions, so the user's words are in the same range.
    let Some(start) = translated.find(name).filter(|_| !written.contains(name)) else { return name };
    written.get(start..start + name.len()).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use crate::{Limits, advice};

    use super::*;

    #[test]
    fn the_error_for_another_dialect_shows_the_replacement() {
        crate::prepare_heap_limits();
        let connection = rusqlite::Connection::open_in_memory().unwrap();
        connection.execute_batch("CREATE TABLE t(a, b)").unwrap();
        for (text, replacement) in [
            ("SELECT a::int FROM t", "CAST(x AS TYPE)"),
            ("SELECT (a ->> 'b') :: numeric FROM t", "CAST(x AS TYPE)"),
            ("SELECT 1 FROM t WHERE a NOT ILIKE 'x%'", "write LIKE"),
            ("SELECT 1 FROM t WHERE a > b - INTERVAL '1 hour'", "ago('1h')"),
            ("SELECT a - INTERVAL '1 hour' FROM t", "ago('1h')"),
            ("SELECT 1 FROM t WHERE a ~* 'x'", "regexp_like(x, PATTERN, 'i')"),
            ("SELECT 1 FROM t WHERE a !~* 'x'", "NOT regexp_like(x, PATTERN, 'i')"),
            ("SELECT percentile_cont(0.9) WITHIN GROUP (ORDER BY a DESC) FROM t", "with DESC"),
            ("SELECT extract(epoch FROM a) FROM t", "epoch_ms(TIME) / 1000.0"),
            ("DESCRIBE t", "--describe"),
            ("SHOW TABLES", "topics list"),
            ("SELECT strptime(a, 'x') FROM t", "regexp_replace"),
            ("SELECT a - INTERVAL 1 HOUR FROM t", "ago('1h')"),
            ("SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY a) FROM t", "percentile_cont(x, 0.9)"),
            ("SELECT extract(hour FROM t.a) FROM t", "strftime('%H'"),
            ("SELECT a FROM t QUALIFY row_number() OVER () = 1", "use a subquery"),
            ("SELECT DISTINCT ON (a) b FROM t", "PARTITION BY k"),
            ("SELECT 1 FROM t WHERE a ~ 'x'", "regexp_like"),
            ("SELECT 1 FROM t WHERE a > DATE '2026-01-01'", "needs no type"),
            ("SELECT a AT TIME ZONE 'UTC' FROM t", "'Europe/Prague'"),
            ("SELECT a, count(*) FROM t GROUP BY ALL", "BY 1, 2"),
            ("SELECT * EXCLUDE (a) FROM t", "list the wanted"),
            ("SELECT a ^ 2 FROM t", "pow(x, y)"),
            ("SELECT a #>> '{b}' FROM t", "x ->> 'a.b'"),
            ("SELECT substring(a FROM 2) FROM t", "substr(x, 2, 3)"),
            ("SELECT max(a, [0.5, 0.9]) FROM t", "no lists"),
            ("SELECT count(DISTINCT (a, b)) FROM t", "json_array(a, b)"),
            ("SELECT now() FROM t", "ago('0s')"),
            ("SELECT a FROM t GROUP BY ROLLUP(a)", "UNION ALL"),
        ] {
            advice::check_text(text).unwrap();
            let error = connection.prepare(text).map(drop).expect_err(text);
            let message = advice::explain(&error, &Limits::default(), &[]).message;
            assert!(message.contains(replacement), "{text}: {message}");
        }
    }

    #[test]
    fn syntax_that_becomes_an_alias_gets_a_warning() {
        for text in ["SELECT items[1] FROM t", "SELECT 1 FROM t ANTI JOIN u USING (a)"] {
            assert_eq!(misreadings(text).len(), 1, "{text}");
        }
        assert_eq!(misreadings("SELECT t.[1], anti.a FROM t anti JOIN u"), [""; 0]);
    }
}
