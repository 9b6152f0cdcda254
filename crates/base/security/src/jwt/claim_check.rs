//! `ClaimCheck`: Strimzi's `oauth.custom.claim.check`, a JSONPath filter.
//!
//! Supported are `@.claim`, `==`, `in`, `&&`, `||` and parentheses. Values compare without conversion. Without a negation,
//! a stricter comparison than that of Strimzi's library can only reject more tokens, never accept more.

use serde_json::Value;

use super::Claims;
use super::path::{ClaimPath, quoted};

/// The deepest nesting of parentheses, which limits the recursion.
const MAX_DEPTH: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ClaimCheck {
    Any(Vec<ClaimCheck>),
    All(Vec<ClaimCheck>),
    Exists(ClaimPath),
    /// The claim equals one of these values.
    OneOf(ClaimPath, Vec<Value>),
    /// The claim is an array with this value.
    Contains(ClaimPath, Value),
}

impl ClaimCheck {
    /// `None` for a filter that is malformed or uses anything else.
    pub(super) fn parse(text: &str) -> Option<ClaimCheck> {
        let mut parser = Parser(text);
        let check = parser.any(0)?;
        parser.0.trim().is_empty().then_some(check)
    }

    pub(super) fn matches(&self, claims: &Claims) -> bool {
        self.evaluate(claims) == Some(true)
    }

    /// Evaluates from left to right. In Strimzi, `in` with anything but an array fails the whole filter, which is `None`.
    fn evaluate(&self, claims: &Claims) -> Option<bool> {
        let first_other_than = |checks: &[ClaimCheck], neutral: bool| {
            checks.iter().map(|check| check.evaluate(claims)).find(|it| *it != Some(neutral)).unwrap_or(Some(neutral))
        };
        match self {
            ClaimCheck::Any(checks) => first_other_than(checks, false),
            ClaimCheck::All(checks) => first_other_than(checks, true),
            ClaimCheck::Exists(path) => Some(path.find(claims).is_some()),
            ClaimCheck::OneOf(path, values) => Some(path.find(claims).is_some_and(|claim| values.contains(claim))),
            ClaimCheck::Contains(path, value) => Some(path.find(claims)?.as_array()?.contains(value)),
        }
    }
}

/// The text that is still to be read.
struct Parser<'a>(&'a str);

impl Parser<'_> {
    fn takes(&mut self, word: &str) -> bool {
        self.0.trim_start().strip_prefix(word).inspect(|rest| self.0 = rest).is_some()
    }

    /// One or more items with this separator between them.
    fn separated<T>(&mut self, separator: &str, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.takes(separator) {
            items.push(item(self)?);
        }
        Some(items)
    }

    fn any(&mut self, depth: usize) -> Option<ClaimCheck> {
        let all = |parser: &mut Self| parser.separated("&&", |parser| parser.term(depth)).map(ClaimCheck::All);
        self.separated("||", all).map(ClaimCheck::Any)
    }

    fn term(&mut self, depth: usize) -> Option<ClaimCheck> {
        if depth < MAX_DEPTH && self.takes("(") {
            return self.any(depth + 1).filter(|_| self.takes(")"));
        }
        if !self.takes("@") {
            let value = self.literal()?;
            let is_membership = self.takes("in ");
            if !(is_membership || self.takes("==")) || !self.takes("@") {
                return None;
            }
            let path = self.path()?;
            return Some(if is_membership {
                ClaimCheck::Contains(path, value)
            } else {
                ClaimCheck::OneOf(path, vec![value])
            });
        }
        let path = self.path()?;
        if self.takes("==") {
            Some(ClaimCheck::OneOf(path, vec![self.literal()?]))
        } else if self.takes("in ") {
            let values = self.takes("[").then(|| self.separated(",", Self::literal)).flatten()?;
            self.takes("]").then_some(ClaimCheck::OneOf(path, values))
        } else {
            Some(ClaimCheck::Exists(path))
        }
    }

    fn path(&mut self) -> Option<ClaimPath> {
        let (path, rest) = ClaimPath::parse_start(self.0)?;
        self.0 = rest;
        Some(path)
    }

    /// A string, an integer, `true` or `false`.
    fn literal(&mut self) -> Option<Value> {
        let text = self.0.trim_start();
        if let Some((string, rest)) = quoted(text) {
            self.0 = rest;
            return Some(string.into());
        }
        let end = text.find(|it: char| !it.is_ascii_alphanumeric() && it != '-').unwrap_or(text.len());
        let (word, rest) = text.split_at(end);
        self.0 = rest;
        word.parse::<bool>().map(Value::from).ok().or_else(|| word.parse::<i64>().map(Value::from).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_match_as_in_strimzi() {
        let claims =
            br#"{"aud":["a","kafka"],"org":"x","level":9,"ok":true,"roles":{"client-roles":{"kafka":["user"]}}}"#;
        let claims = Claims::parse(claims).unwrap();
        for (filter, expected) in [
            ("@.org == 'x'", true),
            ("'y' == @.org", false),
            ("@.org && @.level == 9 && @.ok == true", true),
            ("@.missing", false),
            ("@.org in ['y', \"x\"]", true),
            ("'kafka' in @.aud", true),
            ("'x' in @.org", false),
            ("'x' in @.missing || @.org", false),
            ("@.org || 'x' in @.missing", true),
            ("\"user\" in @.['roles'].['client-roles'].kafka", true),
            ("@.org == 'x' || @.missing && @.missing", true),
            ("(@.org == 'x' || @.missing) && @.missing", false),
        ] {
            assert_eq!(ClaimCheck::parse(filter).map(|check| check.matches(&claims)), Some(expected), "{filter}");
        }
    }

    #[test]
    fn other_operators_do_not_parse() {
        let deep = format!("{}@.a{}", "(".repeat(100_000), ")".repeat(100_000));
        for filter in [
            "",
            "!@.a",
            "@.a != 'x'",
            "'x' nin @.a",
            "@.a =~ /x/",
            "@.a > 1",
            "@.a === 'x'",
            "@.a == 1.5",
            "@.a == null",
            "@.a == @.b",
            "@.a &&",
            "(@.a",
            "@.a[0]",
            "@.a == 'x\\'y'",
            "@.a anyof ['x']",
            "'x' == 'x'",
            &deep,
        ] {
            assert!(ClaimCheck::parse(filter).is_none(), "{filter:.30}");
        }
    }
}
