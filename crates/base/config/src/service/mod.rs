//! The keys of the services and of Streams, one row each.
//!
//! A table decides which keys are known, and gives their older names, their defaults and their documentation. The
//! service parses the values.

pub mod console;
mod docs;
pub mod http;
pub mod proxy;
pub mod registry;
pub mod streams;
pub mod tables;

/// The keys of one service.
#[derive(Clone, Copy, Debug)]
pub struct Table {
    /// The keys that take effect, in the order of the documentation.
    pub rows: &'static [Row],
    /// The keys that are accepted and have no effect.
    pub ignored: &'static [Ignored],
}

/// One key, or a family of keys.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The name. A final `*` matches any text, and `NAME` matches a name that the user chooses.
    pub name: &'static str,
    /// Older names, which apply if `name` has no value.
    pub aliases: &'static [&'static str],
    /// The value that applies if the key is not set.
    pub default: Fallback,
    /// Meaning and unit.
    pub words: &'static str,
}

/// The value that applies if a key is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// This text, read like a value in a file.
    Is(&'static str),
    /// A value that the service derives. The text describes it.
    Derived(&'static str),
    /// No value.
    Unset,
}

/// Keys that have no effect for one reason.
#[derive(Clone, Copy, Debug)]
pub struct Ignored {
    /// A sentence for the documentation, without its final stop.
    pub reason: &'static str,
    /// The names, in the notation of [`Row::name`].
    pub names: &'static [&'static str],
}

impl Table {
    /// The row that is declared with this name.
    ///
    /// # Panics
    ///
    /// If there is none: a service must declare each key that it reads.
    pub fn row(&self, name: &str) -> &'static Row {
        let row = self.rows.iter().find(|row| row.name == name);
        row.unwrap_or_else(|| panic!("the key `{name}` has no row"))
    }

    /// Whether a user's key takes effect.
    pub fn contains(&self, key: &str) -> bool {
        self.rows.iter().flat_map(Row::names).any(|name| matches(name, key))
    }

    /// Whether a user's key is known to have no effect.
    pub fn ignores(&self, key: &str) -> bool {
        self.ignored.iter().any(|group| group.contains(key))
    }

    /// The names and aliases of single keys, without the families.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.rows.iter().flat_map(Row::names).filter(|name| !name.ends_with('*') && !name.contains("NAME"))
    }

    /// The keys whose default is a fixed text, with that text.
    pub fn defaults(&self) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
        self.rows.iter().filter_map(|row| Some((row.name, row.default_text()?)))
    }
}

impl Row {
    /// The name, then the aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        std::iter::once(self.name).chain(self.aliases.iter().copied())
    }

    /// The default, if it is a fixed text.
    pub fn default_text(&self) -> Option<&'static str> {
        match self.default {
            Fallback::Is(text) => Some(text),
            Fallback::Derived(_) | Fallback::Unset => None,
        }
    }

    /// The part of a user's key that matches `NAME`, if the key belongs to this row.
    pub fn name_in<'a>(&self, key: &'a str) -> Option<&'a str> {
        name_in(self.name, key)
    }
}

impl Ignored {
    /// Whether a user's key is one of these.
    pub fn contains(&self, key: &str) -> bool {
        self.names.iter().any(|name| matches(name, key))
    }
}

/// Whether a key matches a row's name, in the notation of `Row::name`.
fn matches(pattern: &str, key: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => key.starts_with(prefix),
        None => key == pattern || name_in(pattern, key).is_some(),
    }
}

/// The part of `key` that stands for `NAME` in `pattern`. `None` if the pattern has no `NAME`, or the key does not
/// match.
fn name_in<'a>(pattern: &str, key: &'a str) -> Option<&'a str> {
    let (prefix, suffix) = pattern.split_once("NAME")?;
    let name = key.strip_prefix(prefix)?.strip_suffix(suffix)?;
    (!name.is_empty() && name.chars().all(|char| char.is_ascii_alphanumeric() || "-_".contains(char))).then_some(name)
}

/// A table's rows: `"name" [| "alias"] = default; "words"`.
macro_rules! rows {
    ($($name:literal $(| $alias:literal)* = $default:expr; $words:literal)*) => {
        &[$($crate::service::Row { name: $name, aliases: &[$($alias),*], default: $default, words: $words }),*]
    };
}
use rows;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn rows_have_unique_names_and_a_sentence() {
        for table in [console::KEYS, http::KEYS, proxy::KEYS, registry::KEYS, streams::KEYS, tables::KEYS] {
            let mut seen = BTreeSet::new();
            for row in table.rows {
                assert!(row.names().all(|name| seen.insert(name)), "{}", row.name);
                assert!(row.words.ends_with('.') && !row.words.contains('|'), "{}", row.name);
            }
        }
    }

    #[test]
    fn keys_match_names_aliases_and_families() {
        for key in ["read.only", "masking.cards.topics", "connect.eu-1.url"] {
            assert!(console::KEYS.contains(key), "{key}");
        }
        for key in ["read.only.x", "masking", "connect..url", "connect.a.b.url"] {
            assert!(!console::KEYS.contains(key), "{key}");
        }
        assert!(registry::KEYS.contains("master.eligibility"));
        assert!(streams::KEYS.ignores("admin.retries") && !streams::KEYS.ignores("admin"));
    }
}
