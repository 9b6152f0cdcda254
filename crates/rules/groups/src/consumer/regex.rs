//! Resolves the patterns (regular expressions) that members subscribe to.
//!
//! A pattern must match the whole name. Matching takes linear time for any pattern, and the pattern's size is limited.
//! The result has only topics that the requesting member may describe. It is written to the log, so that every
//! coordinator agrees on it.
//!
//! Topic names are ASCII, and so are the character classes, as in Kafka's RE2. Unicode case folding would take
//! milliseconds for each class, regardless of the limits.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};
use types::Str;

use super::topics::Topics;

/// The longest pattern, in bytes.
const MAX_PATTERN_BYTES: usize = 4_096;
/// The size limit of a compiled pattern, and of its cache, in bytes.
const MAX_COMPILED_BYTES: usize = 256 * 1024;

/// The topics that a pattern matches.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResolvedRegex {
    /// The topics.
    pub topics: BTreeSet<Str>,
    /// Increases each time a pattern is resolved.
    pub version: i64,
    /// When it was resolved.
    pub timestamp: i64,
}

/// Which topics a member may describe.
#[derive(Clone)]
pub struct Viewer(Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl Viewer {
    /// A viewer that may describe the topics for which `may_describe` returns true.
    pub fn new(may_describe: impl Fn(&str) -> bool + Send + Sync + 'static) -> Viewer {
        Viewer(Arc::new(may_describe))
    }

    /// A viewer that may describe all topics.
    pub fn of_everything() -> Viewer {
        Viewer::new(|_| true)
    }

    pub(crate) fn sees(&self, topic: &str) -> bool {
        (self.0)(topic)
    }
}

impl fmt::Debug for Viewer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Viewer")
    }
}

impl PartialEq for Viewer {
    fn eq(&self, other: &Viewer) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Compiles a pattern, or returns why it is invalid.
pub(crate) fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(format!("it is longer than {MAX_PATTERN_BYTES} bytes"));
    }
    // The flag `u` would turn on the Unicode classes, which `build` turns off.
    if asks_for_unicode(pattern) {
        return Err("the flag u is not supported".to_owned());
    }
    // Check the pattern alone first, so that the wrapper cannot close a group that the pattern left open.
    build(pattern)?;
    build(&format!("^(?:{pattern})$"))
}

/// Whether `u` is among the flags of a group, as in `(?u)` or `(?iu:a)`. The pattern is not parsed, so the check errs
/// towards true: it also finds `(?-u)`, and such text in a character class or after an escaped parenthesis.
fn asks_for_unicode(pattern: &str) -> bool {
    for (question_mark, _) in pattern.match_indices('?') {
        // With the flag `x`, white space and comments may stand between the parenthesis and the question mark. A
        // comment ends with a line break, which is white space too.
        let opens_group = pattern[..question_mark].ends_with(|last: char| last == '(' || last.is_whitespace());
        if !opens_group {
            continue;
        }

        let rest = &pattern[question_mark + 1..];
        // These are the flag letters of the `regex` crate, and the sign that negates them.
        let after_flags = rest.trim_start_matches(|flag| "imsRUux-".contains(flag));
        let flags = &rest[..rest.len() - after_flags.len()];
        if after_flags.starts_with([':', ')']) && flags.contains('u') {
            return true;
        }
    }
    false
}

fn build(pattern: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(pattern);
    builder.unicode(false).size_limit(MAX_COMPILED_BYTES).dfa_size_limit(MAX_COMPILED_BYTES);
    builder.build().map_err(|error| error.to_string())
}

/// The topics that a pattern matches and this viewer may describe. An invalid pattern from a log matches nothing.
pub(crate) fn resolve(pattern: &str, topics: &Topics, viewer: &Viewer) -> BTreeSet<Str> {
    match compile(pattern) {
        Ok(regex) => topics.names_that(|name| regex.is_match(name.as_bytes()) && viewer.sees(name)),
        Err(_) => BTreeSet::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_matched_against_the_whole_name() {
        let regex = compile("a|b.*").unwrap();
        assert!(regex.is_match(b"a") && regex.is_match(b"bcd"));
        assert!(!regex.is_match(b"ab") && !regex.is_match(b"xb") && !regex.is_match(b"a\n"));
    }

    #[test]
    fn classes_are_ascii() {
        assert!(compile(r"(?i)\w{1,249}\.(logs?|[^a-c]+)").unwrap().is_match(b"Old.LOG"));
        assert!(compile("(menu?u)").unwrap().is_match(b"menu"), "a letter is no flag");
        for pattern in ["(?i)[\0-\u{10ffff}]{0}", "(?iu)a", "(?u:a)", "(?x)( ?u)a", "(?x)(#\n?u-s:a)"] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn invalid_or_oversized_pattern_is_rejected() {
        for pattern in ["(", "a)(b", "[", "*", "((((a{99}){99}){99}){99})", &"a".repeat(5_000)] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
    }
}
