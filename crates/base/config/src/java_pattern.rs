//! Java's regular expressions and replacements, for TLS and Kerberos name rules, claim checks and Connect.
//!
//! Java differs from Rust's engines in ways that would change a user's or a topic's name: its `\w` and `\d` match only
//! ASCII, and its `replaceAll` also replaces an empty match right after another match.

use regex::{Regex, RegexBuilder};

/// The largest compiled pattern, in bytes.
pub const MAX_PATTERN_BYTES: usize = 1 << 20;
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl", "XDigit",
    "Space",
];
/// Java's flag for Unicode classes. In Rust's engines it would swap greedy and lazy quantifiers.
const UNICODE_FLAG: &str = "(?U)";

/// A Java pattern in Rust's syntax.
#[derive(Clone, Debug)]
pub struct JavaPattern {
    /// For the `regex` crate, which matches in linear time.
    linear: String,
    /// For the `fancy-regex` crate.
    backtracking: String,
    /// False if the pattern has syntax that the `regex` crate reads differently from Java.
    is_exact: bool,
}

impl JavaPattern {
    /// Translates a pattern. A malformed pattern stays malformed, and fails to compile.
    pub fn new(pattern: &str) -> JavaPattern {
        JavaPattern::translate(pattern, pattern.starts_with(UNICODE_FLAG))
    }

    /// As if the pattern began with `(?U)`: `\w`, `\d`, `\s` and `\b` know all of Unicode.
    pub fn with_unicode_classes(pattern: &str) -> JavaPattern {
        JavaPattern::translate(pattern, true)
    }

    /// Rewrites the escapes that differ in Rust, and copies all other characters. With `is_unicode`, classes such as
    /// `\w` keep Rust's Unicode meaning.
    fn translate(pattern: &str, is_unicode: bool) -> JavaPattern {
        let mut translated = JavaPattern { linear: String::new(), backtracking: String::new(), is_exact: true };
        let mut rest = pattern.strip_prefix(UNICODE_FLAG).unwrap_or(pattern);
        // The number of open character classes (`[...]`), which can be nested.
        let mut class_depth = 0usize;

        while let Some(character) = next(&mut rest) {
            if character == '\\' {
                translated.push_escape(&mut rest, is_unicode);
                continue;
            }
            translated.is_exact &= match character {
                // The `regex` crate reads a possessive quantifier as two greedy ones.
                '*' | '+' | '?' | '}' if class_depth == 0 => !rest.starts_with('+'),
                // Only Rust reads `--` and `~~` as set operations, and `[:` as the start of a POSIX class.
                '-' | '~' if class_depth > 0 => !rest.starts_with(character),
                '[' if class_depth > 0 => !rest.starts_with(':'),
                _ => true,
            };
            class_depth += usize::from(character == '[');
            class_depth = class_depth.saturating_sub(usize::from(character == ']'));
            translated.push(character.encode_utf8(&mut [0; 4]));
        }
        translated
    }

    fn push(&mut self, text: &str) {
        self.linear.push_str(text);
        self.backtracking.push_str(text);
    }

    /// Translates the escape at the start of `rest`, which follows a backslash, and advances `rest` past it.
    /// With `is_unicode`, the pattern has Java's flag `(?U)`, so its classes keep Rust's Unicode meaning.
    fn push_escape(&mut self, rest: &mut &str, is_unicode: bool) {
        // A trailing backslash is kept, so that the pattern fails to compile.
        let Some(escaped) = next(rest) else { return self.push("\\") };
        // An upper-case letter negates a class, as `\W` does `\w`.
        let negation = if escaped.is_ascii_uppercase() { "^" } else { "" };
        // The name in braces and the text after it, for `\p{Name}`.
        let class = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        match (escaped, class) {
            // Rust's `\w`, `\d` and `\s` match all of Unicode, and its POSIX classes only ASCII, as Java's do.
            ('w' | 'W', _) if !is_unicode => self.push(&format!("[[:{negation}word:]]")),
            ('d' | 'D', _) if !is_unicode => self.push(&format!("[[:{negation}digit:]]")),
            ('s' | 'S', _) if !is_unicode => self.push(&format!("[[:{negation}space:]]")),
            ('b' | 'B', _) if !is_unicode => {
                // `(?-u:…)` turns Unicode off for this boundary.
                self.linear.push_str(&format!("(?-u:\\{escaped})"));
                // The backtracking engine has no ASCII word boundary, so it keeps the Unicode one. Java before
                // version 19 does the same.
                self.backtracking.push_str(&format!("\\{escaped}"));
            }
            ('p' | 'P', Some((name, after))) => {
                *rest = after;
                if POSIX_CLASSES.contains(&name) && !is_unicode {
                    self.push(&format!("[[:{negation}{}:]]", name.to_ascii_lowercase()));
                } else {
                    self.push(&format!("\\{escaped}{{{name}}}"));
                }
            }
            // `\Q` starts literal text, which extends to `\E` or to the end of the pattern.
            ('Q', _) => {
                let (quoted, after) = rest.split_once("\\E").unwrap_or((rest, ""));
                *rest = after;
                self.push(&regex::escape(quoted));
            }
            // Rust reads `\<` and `\>` as word boundaries, and Java as literals. A hex escape is a literal in both.
            ('<' | '>', _) => self.push(&format!("\\x{:x}", u32::from(escaped))),
            _ if escaped.is_ascii_graphic() || escaped == ' ' => self.push(&format!("\\{escaped}")),
            // Java allows a backslash before any other character, and Rust does not, so the backslash is dropped.
            _ => self.push(escaped.encode_utf8(&mut [0; 4])),
        }
    }

    /// `None` if the linear engine would accept the pattern with another meaning than Java's.
    pub fn exact(self) -> Option<JavaPattern> {
        self.is_exact.then_some(self)
    }

    /// The pattern for `fancy-regex`, which also has look-around, back-references and possessive quantifiers.
    pub fn for_backtracking(&self) -> &str {
        &self.backtracking
    }

    /// For Java's `find`. `None` if the pattern is invalid, or uses look-around or back-references.
    pub fn finder(&self) -> Option<Regex> {
        build(&self.linear)
    }

    /// The same for Java's `matches`, which needs the whole text to match.
    pub fn matcher(&self) -> Option<Regex> {
        // It is checked alone first, because the group around it could balance a wrong parenthesis.
        self.finder()?;
        build(&format!(r"\A(?:{})\z", self.linear))
    }
}

fn build(pattern: &str) -> Option<Regex> {
    RegexBuilder::new(pattern).size_limit(MAX_PATTERN_BYTES).build().ok()
}

/// Removes the first character from `rest` and returns it.
fn next(rest: &mut &str) -> Option<char> {
    let character = rest.chars().next()?;
    *rest = &rest[character.len_utf8()..];
    Some(character)
}

/// The meaning of a `$` that is followed neither by the number of a group nor by `{`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownGroup {
    /// The replacement is malformed, as in Java.
    Malformed,
    /// It is a literal `$`, as in Kafka's rules for certificates.
    Literal,
}

/// A replacement with `$1`, `${name}` and backslash escapes.
#[derive(Clone, Debug)]
pub struct Replacement(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Character(char),
    Group(usize),
}

impl Replacement {
    /// `groups` has the name, if any, of each group of the pattern, starting with group 0 for the whole match. Returns
    /// `None` where Java throws.
    pub fn parse(mut text: &str, groups: &[Option<&str>], unknown: UnknownGroup) -> Option<Replacement> {
        let mut parts = Vec::new();
        while let Some(character) = next(&mut text) {
            parts.push(match character {
                '\\' => Part::Character(next(&mut text)?),
                '$' if text.starts_with('{') => {
                    let (name, rest) = text[1..].split_once('}')?;
                    text = rest;
                    Part::Group(groups.iter().position(|known| *known == Some(name))?)
                }
                '$' => match group_number(&mut text, groups.len()) {
                    Some(number) => Part::Group(number),
                    None if unknown == UnknownGroup::Literal => Part::Character('$'),
                    None => return None,
                },
                _ => Part::Character(character),
            });
        }
        Some(Replacement(parts))
    }

    /// Appends the replacement of one match. `group` returns the text of a group that has matched.
    pub fn expand<'a>(&self, group: impl Fn(usize) -> Option<&'a str>, result: &mut String) {
        for part in &self.0 {
            match part {
                Part::Character(character) => result.push(*character),
                Part::Group(number) => result.push_str(group(*number).unwrap_or_default()),
            }
        }
    }
}

/// Takes digits for as long as they name one of `count` groups, so with three groups `$12` is group 1 and a `2`.
/// `None` if not even the first digit names a group.
fn group_number(text: &mut &str, count: usize) -> Option<usize> {
    let mut number = None;
    while let Some(digit) = text.chars().next().and_then(|character| character.to_digit(10)) {
        let longer = number.unwrap_or(0) * 10 + digit as usize;
        if longer >= count {
            break;
        }
        number = Some(longer);
        *text = &text[1..];
    }
    number
}

/// Java's `replaceFirst`, or with `all`, its `replaceAll`. `None` if there is a match and the replacement is malformed.
pub fn replace(pattern: &Regex, text: &str, replacement: &str, unknown: UnknownGroup, all: bool) -> Option<String> {
    // A malformed replacement is an error only at the first match, as in Java.
    let replacement = Replacement::parse(replacement, &Vec::from_iter(pattern.capture_names()), unknown);
    let mut result = String::new();
    // `text` is in the result up to `copied`, and the next search starts at `position`.
    let mut copied = 0;
    let mut position = 0;

    while let Some(groups) = pattern.captures_at(text, position) {
        let found = groups.get(0)?;
        result.push_str(&text[copied..found.start()]);
        replacement.as_ref()?.expand(|number| Some(groups.get(number)?.as_str()), &mut result);
        copied = found.end();
        position = found.end();
        // After an empty match, search from the next character, or the same match would be found again.
        if found.is_empty() {
            let Some(skipped) = text[position..].chars().next() else { break };
            position += skipped.len_utf8();
        }
        if !all {
            break;
        }
    }
    Some(result + &text[copied..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_java() {
        for (pattern, text, expected) in [
            (r"\w+", "jiri_1", true),
            (r"\w+", "jiří", false),
            (r"(?U)\w+", "jiří", true),
            (r"[\d.]+", "1.٣", false),
            (r"\p{Alpha}\P{Digit}", "ab", true),
            (r"\Qa.b\E\<\/\ ", "a.b</ ", true),
            (r"\Qa.b", "axb", false),
            ("a|b", "ab", false),
        ] {
            assert_eq!(JavaPattern::new(pattern).matcher().unwrap().is_match(text), expected, "{pattern} {text}");
        }
        for invalid in ["a)|(b", "a\\", "(?=a)"] {
            assert!(JavaPattern::new(invalid).matcher().is_none(), "{invalid}");
        }
    }

    #[test]
    fn replacements_expand_as_in_java() {
        let pattern = JavaPattern::new("(?<first>a)(b)?").finder().unwrap();
        let replace = |replacement, unknown| replace(&pattern, "ab-a", replacement, unknown, true);
        assert_eq!(replace(r"$2${first}$12\$", UnknownGroup::Malformed).as_deref(), Some("baa2$-aa2$"));
        assert_eq!(replace("$3", UnknownGroup::Malformed), None);
        assert_eq!(replace("$3", UnknownGroup::Literal).as_deref(), Some("$3-$3"));
        assert_eq!(replace("${other}", UnknownGroup::Literal), None);
    }
}
