//! Regular expressions, with the syntax of the crate `regex`. Like DuckDB's RE2, it never backtracks.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use regex::{Regex, RegexBuilder};
use rusqlite::Connection;

use super::Outcome;
use super::text::text;
use crate::heap::Reservation;
use crate::session::Session;
use crate::{Error, ErrorKind, Value, advice, sandbox};

/// The crate does not report the size of a compiled pattern, so each one is tried with these limits in turn.
const SIZE_LIMITS: [usize; 4] = [16 << 10, 128 << 10, 1 << 20, 4 << 20];
/// A pattern has an automaton for each direction, and a cache for each of those.
const PARTS_OF_PATTERN: usize = 4;
/// The compiled patterns that a query keeps.
const CACHE_BYTES: usize = 64 << 20;
/// The parser needs many times a pattern's length.
const MAX_PATTERN_BYTES: usize = 16 << 10;
/// A match cannot be interrupted. At worst, its time is the text's length times the pattern's size, at about this rate.
const WORK_PER_SECOND: f64 = 5e9;

pub(super) fn register(connection: &Connection, session: &Arc<Session>) -> rusqlite::Result<()> {
    type Function = fn(&Patterns, &[Value]) -> Outcome;
    // Each function has the allowed numbers of its arguments. For `TEXT REGEXP PATTERN`, SQLite passes the pattern
    // first.
    let functions: [(&str, _, Function); 7] = [
        ("regexp", 2..=2, |patterns, arguments| patterns.matches(&arguments[1], &arguments[0], Flags::default())),
        ("regexp_like", 2..=3, Patterns::like),
        ("regexp_matches", 2..=3, Patterns::like),
        ("regexp_full_match", 2..=3, Patterns::full_match),
        ("regexp_extract", 2..=4, Patterns::extract),
        ("regexp_substr", 2..=2, Patterns::substr),
        ("regexp_replace", 3..=4, Patterns::replace),
    ];
    let patterns = Arc::new(Patterns { session: session.clone(), cache: Mutex::default() });
    for (name, counts, function) in functions {
        let patterns = patterns.clone();
        // `add` returns null for a call with a null argument, so these functions never get one.
        super::add(connection, name, counts, move |arguments| function(&patterns, arguments))?;
    }
    Ok(())
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Flags {
    ignores_case: bool,
    dot_matches_newline: bool,
    matches_whole_text: bool,
    replaces_all: bool,
}

impl Flags {
    /// Only the letters that mean the same in PostgreSQL and DuckDB.
    /// `may_replace_all` allows the flag `g`, which only `regexp_replace` has.
    fn parse(letters: Option<&Value>, may_replace_all: bool) -> Result<Flags, String> {
        let mut flags = Flags::default();
        let Some(letters) = letters else { return Ok(flags) };
        for letter in text(letters)?.chars() {
            match letter {
                // `c` is case-sensitive, and the last of the two letters counts.
                'c' | 'i' => flags.ignores_case = letter == 'i',
                's' => flags.dot_matches_newline = true,
                'g' if may_replace_all => flags.replaces_all = true,
                _ => {
                    return Err("the flags are 'i' to ignore case, 's' to let . match a line break, and for \
                                regexp_replace 'g'; (?m) in the pattern lets ^ and $ match at each line"
                        .to_owned());
                }
            }
        }
        Ok(flags)
    }
}

struct Compiled {
    regex: Regex,
    /// The first of `SIZE_LIMITS` that the pattern fits. It stands in for the pattern's size.
    size_limit: usize,
}

#[derive(Default)]
struct Cache {
    patterns: HashMap<(String, Flags), Arc<Compiled>>,
    /// Counts the patterns against the query's heap limit until it is dropped.
    memory: Reservation,
}

struct Patterns {
    session: Arc<Session>,
    cache: Mutex<Cache>,
}

impl Patterns {
    /// `regexp_like(TEXT, PATTERN [, FLAGS])`.
    fn like(&self, arguments: &[Value]) -> Outcome {
        self.matches(&arguments[0], &arguments[1], Flags::parse(arguments.get(2), false)?)
    }

    fn full_match(&self, arguments: &[Value]) -> Outcome {
        let flags = Flags { matches_whole_text: true, ..Flags::parse(arguments.get(2), false)? };
        self.matches(&arguments[0], &arguments[1], flags)
    }

    fn matches(&self, input: &Value, pattern: &Value, flags: Flags) -> Outcome {
        let input = text(input)?;
        Ok(Value::Boolean(self.prepare(pattern, flags, &input)?.regex.is_match(&input)))
    }

    /// `regexp_extract(TEXT, PATTERN [, GROUP [, FLAGS]])`. The group 0 is the whole match, and no match gives empty
    /// text.
    fn extract(&self, arguments: &[Value]) -> Outcome {
        let input = text(&arguments[0])?;
        let regex = &self.prepare(&arguments[1], Flags::parse(arguments.get(3), false)?, &input)?.regex;
        let found = match arguments.get(2) {
            None | Some(Value::Integer(0)) => regex.find(&input),
            Some(Value::Integer(group)) if (1..regex.captures_len() as i64).contains(group) => {
                regex.captures(&input).and_then(|groups| groups.get(*group as usize))
            }
            Some(_) => return Err("the third argument must be 0, or the number of a group of the pattern".to_owned()),
        };
        Ok(Value::Text(found.map_or("", |found| found.as_str()).to_owned()))
    }

    /// `regexp_substr(TEXT, PATTERN)`. No match gives null.
    fn substr(&self, arguments: &[Value]) -> Outcome {
        let input = text(&arguments[0])?;
        let found = self.prepare(&arguments[1], Flags::default(), &input)?.regex.find(&input);
        Ok(found.map_or(Value::Null, |found| Value::Text(found.as_str().to_owned())))
    }

    /// `regexp_replace(TEXT, PATTERN, REPLACEMENT [, FLAGS])`. It replaces the first match, or all with the flag `g`.
    fn replace(&self, arguments: &[Value]) -> Outcome {
        // `text` gives a number as its digits, and fails for binary data.
        let input = text(&arguments[0])?;
        let flags = Flags::parse(arguments.get(3), true)?;
        let regex = &self.prepare(&arguments[1], flags, &input)?.regex;
        let replacement = text(&arguments[2])?;
        let parts = replacement_parts(&replacement, regex.captures_len())?;
        let limits = &self.session.options.limits;

        let mut result = String::new();
        let mut copied_end = 0;
        for groups in regex.captures_iter(&input).take(if flags.replaces_all { usize::MAX } else { 1 }) {
            // SQLite cannot interrupt a function, so the loop checks the query's time limit and cancellation itself.
            self.session.check().map_err(|error| self.stop(error))?;
            let found = groups.get_match();
            result.push_str(&input[copied_end..found.start()]);
            copied_end = found.end();
            for part in &parts {
                result.push_str(match part {
                    Part::Literal(literal) => literal,
                    Part::Group(group) => groups.get(*group).map_or("", |group| group.as_str()),
                });
                // References to groups can multiply the text, so the limit on one value is checked while the result
                // grows.
                if result.len() as u64 > sandbox::max_value_bytes(limits) {
                    return Err(self.stop(advice::too_long(limits)));
                }
            }
        }
        result.push_str(&input[copied_end..]);
        Ok(Value::Text(result))
    }

    /// The compiled pattern, if the query's limits allow a match of it against `input`.
    fn prepare(&self, pattern: &Value, flags: Flags, input: &str) -> Result<Arc<Compiled>, String> {
        self.session.check().map_err(|error| self.stop(error))?;
        let compiled = self.cached((text(pattern)?.into_owned(), flags))?;

        let worst_seconds = input.len() as f64 * compiled.size_limit as f64 / WORK_PER_SECOND;
        if self.session.options.limits.time.is_some_and(|limit| worst_seconds > limit.as_secs_f64()) {
            return Err("a text is too long to match this pattern within the query's time limit; shorten it with \
                        substr, or write [a-z0-9_] instead of \\w"
                .to_owned());
        }
        Ok(compiled)
    }

    /// The compiled pattern for this text and these flags. A full cache is emptied, which also releases its memory.
    fn cached(&self, key: (String, Flags)) -> Result<Arc<Compiled>, String> {
        let mut cache = self.cache.lock();
        if let Some(compiled) = cache.patterns.get(&key) {
            return Ok(compiled.clone());
        }

        let compiled = Arc::new(compile(&key.0, key.1)?);
        let bytes = PARTS_OF_PATTERN * compiled.size_limit + key.0.len();
        if cache.memory.bytes() + bytes > CACHE_BYTES {
            *cache = Cache::default();
        }
        // `grow` returns false if the query's heap limit does not allow it.
        if !cache.memory.grow(bytes) {
            let message = "the query needs more than its limit of memory for computed values and regular expressions";
            return Err(self.stop(Error::new(ErrorKind::Memory, message)));
        }
        cache.patterns.insert(key, compiled.clone());
        Ok(compiled)
    }

    /// Makes the query end with this error, and its kind.
    /// SQLite passes on only the text of a function's error, so the session keeps the original.
    fn stop(&self, error: Error) -> String {
        self.session.fail(error).to_string()
    }
}

/// Compiles a pattern with the lowest of `SIZE_LIMITS` that it fits.
fn compile(pattern: &str, flags: Flags) -> Result<Compiled, String> {
    if flags.matches_whole_text {
        // An unbalanced pattern such as `a)(b` would become valid inside the group, so it is first compiled alone.
        let flags = Flags { matches_whole_text: false, ..flags };
        return compile(pattern, flags).and_then(|_| compile(&format!(r"\A(?:{pattern})\z"), flags));
    }
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(format!("the pattern is longer than {} KiB", MAX_PATTERN_BYTES >> 10));
    }

    let mut builder = RegexBuilder::new(pattern);
    builder.case_insensitive(flags.ignores_case).dot_matches_new_line(flags.dot_matches_newline);
    for size_limit in SIZE_LIMITS {
        match builder.size_limit(size_limit).dfa_size_limit(size_limit).build() {
            Ok(regex) => return Ok(Compiled { regex, size_limit }),
            Err(regex::Error::CompiledTooBig(_)) => {}
            // Only the last line is shown. The others quote the pattern, which may come from a record.
            Err(error) => {
                let message = error.to_string();
                let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
                return Err(format!("the pattern is not a valid regular expression: {reason}"));
            }
        }
    }
    Err("the pattern is too large; use smaller counts in {…}, or write [a-z0-9_] instead of \\w".to_owned())
}

enum Part<'a> {
    Literal(&'a str),
    Group(usize),
}

/// Splits a replacement into literal text and references to groups. `\&` and `\0` are the whole match.
/// `groups` counts the whole match as one. DuckDB ignores a replacement with a mistake, and replaces nothing.
/// Here a mistake is an error.
fn replacement_parts(mut replacement: &str, groups: usize) -> Result<Vec<Part<'_>>, String> {
    let mut parts = Vec::new();
    while let Some((literal, rest)) = replacement.split_once('\\') {
        parts.push(Part::Literal(literal));
        parts.push(match rest.bytes().next() {
            Some(b'\\') => Part::Literal("\\"),
            Some(b'&') => Part::Group(0),
            Some(digit @ b'0'..=b'9') if usize::from(digit - b'0') < groups => Part::Group((digit - b'0').into()),
            _ => return Err(r"in the replacement, \ must be followed by the number of a group, or by \".to_owned()),
        });
        replacement = &rest[1..];
    }
    parts.push(Part::Literal(replacement));
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_charged_by_its_size_and_limited() {
        let size_limit = |pattern: &str| compile(pattern, Flags::default()).map(|compiled| compiled.size_limit);
        assert_eq!(size_limit("a+"), Ok(SIZE_LIMITS[0]));
        assert!(size_limit(r"\w{10}").unwrap() > SIZE_LIMITS[1]);
        assert!(size_limit("(a{1000}){1000}").unwrap_err().contains("too large"));
        assert!(size_limit(&"a".repeat(MAX_PATTERN_BYTES + 1)).unwrap_err().contains("longer than 16 KiB"));
    }
}
