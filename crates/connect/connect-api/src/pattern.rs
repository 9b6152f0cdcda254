//! Java's regular expressions in configurations.

use fancy_regex::{Regex, RegexBuilder};

use crate::{Error, Result};

/// The most backtracking steps of one match.
const BACKTRACK_LIMIT: usize = 100_000;
/// The largest compiled pattern, in bytes.
const SIZE_LIMIT: usize = 1 << 20;

/// A pattern that must match a whole name, as with Java's `matches()`.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a pattern. The error is a message.
    pub fn new(pattern: &str) -> Result<Pattern, String> {
        let invalid = |error| format!("`{pattern}` is not a valid regular expression: {error}");
        let pattern = unquote(pattern);
        let compile = |text: &str| {
            RegexBuilder::new(text).backtrack_limit(BACKTRACK_LIMIT).delegate_size_limit(SIZE_LIMIT).build()
        };
        // An unbalanced pattern such as `a)(b` would become valid inside the group.
        compile(&pattern).and_then(|_| compile(&format!(r"\A(?:{pattern})\z"))).map(Pattern).map_err(invalid)
    }

    /// Whether the whole of `text` matches. It fails past the limit on backtracking.
    pub fn matches(&self, text: &str) -> Result<bool> {
        self.0.is_match(text).map_err(too_slow)
    }

    /// If the whole of `text` matches: `replacement` with `$1` and `${name}` filled in by Java's rules.
    pub fn replace(&self, text: &str, replacement: &str) -> Result<Option<String>> {
        let Some(groups) = self.0.captures(text).map_err(too_slow)? else { return Ok(None) };
        self.expand(replacement, |index| groups.get(index).map_or("", |group| group.as_str())).map(Some)
    }

    /// What `replacement` adds to every result: its text without the groups. It fails if it names an unknown group.
    pub fn literal_text(&self, replacement: &str) -> Result<String> {
        self.expand(replacement, |_| "")
    }

    fn expand<'a>(&self, replacement: &str, group: impl Fn(usize) -> &'a str) -> Result<String> {
        let (mut out, mut rest) = (String::new(), replacement.chars());
        while let Some(letter) = rest.next() {
            match letter {
                '\\' => out.extend(rest.next()),
                '$' => {
                    let missing = || Error::fatal(format!("`{replacement}` names a group that the pattern lacks"));
                    let (index, after) = self.group(rest.as_str()).ok_or_else(missing)?;
                    out.push_str(group(index));
                    rest = after.chars();
                }
                _ => out.push(letter),
            }
        }
        Ok(out)
    }

    /// The index of the group that `reference` begins with, and the text after the reference.
    fn group<'a>(&self, reference: &'a str) -> Option<(usize, &'a str)> {
        if let Some(named) = reference.strip_prefix('{') {
            let (name, rest) = named.split_once('}')?;
            return Some((self.0.capture_names().position(|it| it == Some(name))?, rest));
        }
        // Java takes digits for as long as they name a group.
        let digits = reference.bytes().take_while(u8::is_ascii_digit).count();
        let mut numbers =
            (1..=digits).rev().filter_map(|end| Some((reference[..end].parse().ok()?, &reference[end..])));
        numbers.find(|(index, _)| *index < self.0.captures_len())
    }
}

fn too_slow(error: fancy_regex::Error) -> Error {
    Error::data(format!("a regular expression needs too many steps ({error}); simplify it"))
}

/// Replaces Java's `\Q…\E` by escaped text.
fn unquote(pattern: &str) -> String {
    let (mut out, mut rest) = (String::new(), pattern.chars());
    while let Some(letter) = rest.next() {
        match rest.as_str().strip_prefix('Q').filter(|_| letter == '\\') {
            Some(quoted) => {
                let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
                out.push_str(&fancy_regex::escape(literal));
                rest = after.chars();
            }
            None => {
                out.push(letter);
                out.extend(if letter == '\\' { rest.next() } else { None });
            }
        }
    }
    out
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
    }
}
