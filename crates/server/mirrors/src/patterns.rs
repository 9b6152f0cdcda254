//! Lists of regular expressions for whole names, as in `topics.include`.

use std::collections::BTreeSet;

use regex::{RegexSet, RegexSetBuilder};
use regex_syntax::hir::literal::{Extractor, Literal};
use types::Str;

use super::{Result, invalid};

/// The compiled size of the patterns of one key.
const MAX_PATTERN_BYTES: usize = 4 << 20;
const WILDCARD: &str = ".*";
/// The longest name of a topic.
const MAX_NAME_BYTES: usize = 249;

/// A set of names, as an ACL can cover it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Names {
    One(String),
    /// The empty prefix stands for all names.
    Prefix(String),
}

#[derive(Clone)]
pub(super) struct Patterns {
    set: RegexSet,
    texts: Vec<Str>,
}

/// Commas separate the patterns, except inside braces and brackets.
pub(super) fn split(list: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let patterns = list.split(move |character| {
        depth += i32::from(matches!(character, '{' | '[')) - i32::from(matches!(character, '}' | ']'));
        character == ',' && depth <= 0
    });
    patterns.map(str::trim).filter(|pattern| !pattern.is_empty())
}

/// `list` with the patterns of `other` if `adds` is true, and otherwise without them.
pub(super) fn changed(list: &str, other: &str, adds: bool) -> String {
    let kept = split(list).filter(|pattern| split(other).all(|listed| listed != *pattern));
    kept.chain(split(other).filter(|_| adds)).collect::<Vec<_>>().join(",")
}

/// The pattern that matches only this name. It has no space and no comma, so it is one argument and one list element.
pub(super) fn literal(name: &str) -> String {
    let escape = |character: char| match character {
        '.' => r"\.".to_owned(),
        _ if character.is_ascii_alphanumeric() || "_-:".contains(character) => character.to_string(),
        _ => format!(r"\x{{{:x}}}", u32::from(character)),
    };
    name.chars().map(escape).collect()
}

impl Patterns {
    /// Compiles a list. `key` names the setting in the error.
    pub(super) fn parse(key: &str, list: &str) -> Result<Patterns> {
        // Each pattern must match a whole name, and `.` also matches a line break.
        let anchored = split(list).map(|pattern| format!("^(?s:{pattern})$"));
        let set = RegexSetBuilder::new(anchored).size_limit(MAX_PATTERN_BYTES).build();
        set.map(|set| Patterns { set, texts: split(list).map(Str::from).collect() })
            .map_err(|_| invalid(format!("{key} cannot be `{list}`: expected regular expressions, such as `orders.*`")))
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        self.set.is_match(name)
    }

    /// Names and prefixes that together include every match.
    pub(super) fn names(&self) -> BTreeSet<Names> {
        let of_literal = |literal: &Literal| {
            let text = String::from_utf8_lossy(literal.as_bytes()).into_owned();
            if literal.is_exact() { Names::One(text) } else { Names::Prefix(text) }
        };
        let mut extractor = Extractor::new();
        extractor.limit_literal_len(MAX_NAME_BYTES);

        let mut all = BTreeSet::new();
        for text in &self.texts {
            let starts = regex_syntax::parse(text).ok().map(|pattern| extractor.extract(&pattern));
            match starts.as_ref().and_then(|starts| starts.literals()) {
                Some(literals) => all.extend(literals.iter().map(of_literal)),
                None => _ = all.insert(Names::Prefix(String::new())),
            }
        }
        all
    }

    pub(super) fn has_wildcard(&self) -> bool {
        self.texts.iter().any(|text| *text == WILDCARD)
    }

    /// The patterns that match none of these names, and so may be misspelled. The wildcard cannot be, so it is left
    /// out.
    pub(super) fn unmatched<'n>(&self, names: impl Iterator<Item = &'n Str>) -> std::vec::IntoIter<Str> {
        // A pattern has the same index in `texts` and in `set`.
        let mut left: Vec<usize> = (0..self.texts.len()).filter(|index| self.texts[*index] != WILDCARD).collect();
        for name in names {
            if left.is_empty() {
                break;
            }
            let matches = self.set.matches(name);
            left.retain(|index| !matches.matched(*index));
        }
        left.into_iter().map(|index| self.texts[index].clone()).collect::<Vec<_>>().into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_matches_only_its_name_also_in_a_list() {
        for name in ["a.b", "a, b", "{x[", "é*", "a-b_c"] {
            let list = changed("x{1,2}", &literal(name), true);
            let patterns = Patterns::parse("key", &list).unwrap();
            assert!(patterns.matches(name) && patterns.matches("xx") && !patterns.matches("axb"), "{list}");
            assert_eq!(changed(&list, &literal(name), false), "x{1,2}");
        }
    }

    #[test]
    fn patterns_give_their_names_or_prefixes() {
        let names = |list: &str| Vec::from_iter(Patterns::parse("key", list).unwrap().names());
        let one = |name: &str| Names::One(name.to_owned());
        let prefix = |start: &str| Names::Prefix(start.to_owned());
        assert_eq!(names(r"a\.b|c,orders.*"), [one("a.b"), one("c"), prefix("orders")]);
        assert_eq!(names("(eu|us)-.+,a.b"), [prefix("a"), prefix("eu-"), prefix("us-")]);
        assert_eq!(names(".*,.*-old"), [prefix("")]);
    }

    #[test]
    fn each_pattern_without_a_match_is_found() {
        let names = ["orders".into(), "payments".into()];
        let patterns = Patterns::parse("key", "orders, paymnts,pay*,.*").unwrap();
        assert_eq!(patterns.unmatched(names.iter()).collect::<Vec<_>>(), ["paymnts", "pay*"]);
    }
}
