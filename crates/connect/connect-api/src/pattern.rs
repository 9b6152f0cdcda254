//! Java's regular expressions in configurations.

use ::config::java_pattern::{JavaPattern, MAX_PATTERN_BYTES, Replacement, UnknownGroup};
use fancy_regex::{Regex, RegexBuilder};

use crate::{Error, Result};

/// The most backtracking steps of one match.
const BACKTRACK_LIMIT: usize = 100_000;

/// A pattern that must match a whole name, as with Java's `matches()`. Unlike in Java, `\w`, `\d` and `\s` match
/// all of Unicode, so that a list that excludes columns also covers names with accents.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a pattern. It fails with a message for the user if the pattern is invalid or too large.
    pub fn new(pattern: &str) -> Result<Pattern, String> {
        let invalid = |error| format!("`{pattern}` is not a valid regular expression: {error}");
        // Some escapes differ between Java and `fancy-regex`, the backtracking engine that runs the pattern.
        let translated = JavaPattern::with_unicode_classes(pattern);
        let pattern = translated.for_backtracking();
        // `fancy-regex` delegates the parts that need no backtracking to `regex`. The size limit is for their compiled
        // form.
        let compile = |text: &str| {
            RegexBuilder::new(text).backtrack_limit(BACKTRACK_LIMIT).delegate_size_limit(MAX_PATTERN_BYTES).build()
        };
        // The group and its anchors force a whole match. The bare pattern is compiled first, because an unbalanced one
        // such as `a)(b` would become valid inside the group.
        compile(pattern).and_then(|_| compile(&format!(r"\A(?:{pattern})\z"))).map(Pattern).map_err(invalid)
    }

    /// Whether the whole of `text` matches. It fails past the limit on backtracking.
    pub fn matches(&self, text: &str) -> Result<bool> {
        self.0.is_match(text).map_err(too_slow)
    }

    /// If the whole of `text` matches: `replacement` with `$1` and `${name}` filled in by Java's rules.
    pub fn replace(&self, text: &str, replacement: &str) -> Result<Option<String>> {
        let Some(groups) = self.0.captures(text).map_err(too_slow)? else { return Ok(None) };
        self.expand(replacement, |index| Some(groups.get(index)?.as_str())).map(Some)
    }

    /// What `replacement` adds to every result: its text without the groups. It fails if it names an unknown group.
    pub fn literal_text(&self, replacement: &str) -> Result<String> {
        self.expand(replacement, |_| None)
    }

    /// Fills in `replacement`. `group` returns the text of a numbered group, or `None` to insert nothing.
    fn expand<'a>(&self, replacement: &str, group: impl Fn(usize) -> Option<&'a str>) -> Result<String> {
        // Java rejects a last backslash that escapes nothing. Stored configurations may have one, so it is ignored.
        let backslashes = replacement.bytes().rev().take_while(|byte| *byte == b'\\').count();
        let complete = &replacement[..replacement.len() - backslashes % 2];
        // With `UnknownGroup::Malformed`, a `$` that names no group fails the parse, as in Java, and is not a literal.
        let parsed = Replacement::parse(complete, &Vec::from_iter(self.0.capture_names()), UnknownGroup::Malformed);
        let malformed = || Error::fatal(format!("`{replacement}` names a group that the pattern lacks"));
        let mut result = String::new();
        parsed.ok_or_else(malformed)?.expand(group, &mut result);
        Ok(result)
    }
}

fn too_slow(error: fancy_regex::Error) -> Error {
    Error::data(format!("a regular expression needs too many steps ({error}); simplify it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_follow_java() {
        let pattern = Pattern::new(r"(?!tmp)(\w+)\Q.\E(?<table>\w+)").unwrap();
        assert_eq!(pattern.replace("db.users", r"$1_x\$${table}$12").unwrap().as_deref(), Some("db_x$usersdb2"));
        assert_eq!(["tmp.a", "a.b.c", "axb"].map(|name| pattern.matches(name).unwrap()), [false; 3]);
        assert!(pattern.replace("a.b", "$7").is_err());
        assert!(Pattern::new("a)(b").is_err());
        assert_eq!(pattern.replace("a.b", r"$1\\\").unwrap().as_deref(), Some(r"a\"));
        assert!(Pattern::new(r"\b[\w.]++\p{Digit}?\Q#-&~ \E").unwrap().matches("a.1#-&~ ").unwrap());
    }

    #[test]
    fn classes_match_all_of_unicode() {
        assert!(Pattern::new(r"public\.\w+\.ssn").unwrap().matches("public.uživatelé.ssn").unwrap());
        assert!(Pattern::new(r"\d\s\p{Alpha}").unwrap().matches("٣\u{a0}ž").unwrap());
    }
}
