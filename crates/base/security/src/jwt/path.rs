//! `ClaimPath`: the position of one claim, in the part of JSONPath that only names members: `$.a.b` and `['a.b'].c`.

use std::fmt;

use serde_json::Value;

use super::Claims;

/// The names of the members that lead to a claim. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClaimPath(Vec<String>);

impl ClaimPath {
    /// A claim at the top level. Its name may contain dots.
    pub(super) fn top_level(name: &str) -> ClaimPath {
        ClaimPath(vec![name.to_owned()])
    }

    /// Reads a whole path, whose `$` is optional. `None` for wildcards, indexes, filters and functions.
    pub(super) fn parse(text: &str) -> Option<ClaimPath> {
        let rooted = text.strip_prefix('$').map_or_else(|| format!(".{text}"), str::to_owned);
        let (path, rest) = ClaimPath::parse_start(&rooted)?;
        rest.is_empty().then_some(path)
    }

    /// Reads the members at the start of a text, and returns the rest too. The text follows the `$` of a path, or the
    /// `@` that stands for the claims in a filter. `None` if it starts with no member, or if one is malformed.
    pub(super) fn parse_start(text: &str) -> Option<(ClaimPath, &str)> {
        let mut names = Vec::new();
        let mut rest = text;
        while rest.starts_with(['.', '[']) {
            let (name, after) = member(rest.strip_prefix('.').unwrap_or(rest))?;
            names.push(name.to_owned());
            rest = after;
        }
        (!names.is_empty()).then_some((ClaimPath(names), rest))
    }

    /// The claim, unless it is missing or null.
    pub(super) fn find<'a>(&self, claims: &'a Claims) -> Option<&'a Value> {
        self.find_or_null(claims).filter(|value| !value.is_null())
    }

    /// The claim, unless it is missing.
    pub(super) fn find_or_null<'a>(&self, claims: &'a Claims) -> Option<&'a Value> {
        self.0[1..].iter().try_fold(claims.get(self.first())?, |value, name| value.get(name))
    }

    pub(super) fn first(&self) -> &str {
        &self.0[0]
    }
}

impl fmt::Display for ClaimPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("."))
    }
}

/// Splits off one member name, `name` or `['name']`, and returns it with the rest.
fn member(text: &str) -> Option<(&str, &str)> {
    if let Some(inside) = text.strip_prefix('[') {
        let (name, rest) = quoted(inside)?;
        return Some((name, rest.strip_prefix(']')?));
    }
    let end =
        text.find(|character: char| !character.is_alphanumeric() && !"_-:".contains(character)).unwrap_or(text.len());
    (end > 0).then(|| text.split_at(end))
}

/// The string literal at the start of a text, and the rest. Escapes are not supported.
pub(super) fn quoted(text: &str) -> Option<(&str, &str)> {
    let quote = text.chars().next().filter(|character| matches!(character, '\'' | '"'))?;
    text[1..].split_once(quote).filter(|(inside, _)| !inside.contains('\\'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_members_parse() {
        let expected = ClaimPath(vec!["a".to_owned(), "b-c".to_owned()]);
        for text in ["$.a.b-c", "a.b-c", "['a'].['b-c']", "$['a'][\"b-c\"]", "['a'].b-c"] {
            assert_eq!(ClaimPath::parse(text).as_ref(), Some(&expected), "{text}");
        }
        for text in
            ["", "$", "$.", "$..a", "$.*", "$.a[0]", "$.a[*]", "$.a[?(@.b)]", "$.a.length()", "['a','b']", "['a"]
        {
            assert_eq!(ClaimPath::parse(text), None, "{text}");
        }
    }
}
