//! Typed access to a resource's fields. An error has the field's path and its line.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::number::{self, Rounded};
use super::tree::{Content, Node};
use crate::Problem;

/// A value and its path, such as `spec.partitions`.
pub(super) struct Field<'a> {
    pub(super) node: &'a Node,
    path: String,
}

/// Which scalars of a configuration are rewritten as whole numbers. The others keep their text.
/// Helm's form is the notation `6.048e+08`, in which it prints large numbers.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Numbers {
    /// Whole numbers without quotes, and Helm's form in quotes.
    All,
    /// Only Helm's form without quotes, because `1.0` or `007` may be a version or a password.
    FromHelm,
}

impl<'a> Field<'a> {
    pub(super) fn root(node: &'a Node) -> Field<'a> {
        Field { node, path: String::new() }
    }

    fn child(&self, key: &str, node: &'a Node) -> Field<'a> {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Field { node, path }
    }

    /// `predicate` continues a sentence that starts with the path.
    pub(super) fn problem(&self, predicate: &str) -> Problem {
        let subject = if self.path.is_empty() { "the document" } else { &self.path };
        Problem::at_line(self.node.line, format!("{subject} {predicate}"))
    }

    /// The problem of a value that is not `what`. A value with a YAML tag gets its own advice.
    fn expected(&self, what: &str) -> Problem {
        match &*self.node.content {
            Content::Tagged => self.problem("starts with `!`, which is a YAML tag; put the value in quotes"),
            _ => self.problem(&format!("must be {what}")),
        }
    }

    /// The fields of a mapping. Null is an empty mapping.
    pub(super) fn entries(&self) -> Result<Vec<(&'a str, Field<'a>)>, Problem> {
        if !matches!(*self.node.content, Content::Map(_) | Content::Null) {
            return Err(self.expected("a mapping, with `key: value` on each line"));
        }
        Ok(self.node.entries().iter().map(|(key, node)| (key.as_str(), self.child(key, node))).collect())
    }

    /// Checks that this is a mapping without other keys than these.
    pub(super) fn allow(&self, known: &[&str]) -> Result<(), Problem> {
        let Some((key, field)) = self.entries()?.into_iter().find(|(key, _)| !known.contains(key)) else {
            return Ok(());
        };
        Err(field.problem(&match config::nearest_of(known.iter().copied(), key) {
            Some(nearest) => format!("is an unknown field; did you mean `{nearest}`?"),
            None => format!("is an unknown field; check its indentation. The fields here are {}", known.join(", ")),
        }))
    }

    /// A field that is present and not null.
    pub(super) fn get(&self, key: &str) -> Option<Field<'a>> {
        self.node.get(key).filter(|node| !node.is_null()).map(|node| self.child(key, node))
    }

    pub(super) fn require(&self, key: &str) -> Result<Field<'a>, Problem> {
        self.get(key).ok_or_else(|| self.problem(&format!("needs `{key}`")))
    }

    pub(super) fn items(&self) -> Result<Vec<Field<'a>>, Problem> {
        let Content::List(items) = &*self.node.content else { return Err(self.expected("a list")) };
        Ok(items
            .iter()
            .enumerate()
            .map(|(index, node)| Field { node, path: format!("{}[{index}]", self.path) })
            .collect())
    }

    pub(super) fn text(&self) -> Result<&'a str, Problem> {
        self.node.scalar().ok_or_else(|| self.expected("text"))
    }

    /// Text that is not empty.
    pub(super) fn name(&self) -> Result<&'a str, Problem> {
        let text = self.text()?;
        if text.is_empty() {
            return Err(self.problem("is empty"));
        }
        // A word processor's quotes would silently become a part of the name.
        if matches!(*self.node.content, Content::Plain(_)) && text.starts_with(['“', '”', '„', '‘', '’']) {
            return Err(self.problem("is in typographic quotes; use \" instead"));
        }
        Ok(text)
    }

    /// The position of the value among `names`. Case, `-` and `_` do not matter.
    pub(super) fn choice(&self, names: &[&str]) -> Result<usize, Problem> {
        let simple = |text: &str| text.replace(['-', '_'], "").to_ascii_lowercase();
        let text = simple(self.node.scalar().unwrap_or_default());
        let position = names.iter().position(|name| simple(name) == text);
        position.ok_or_else(|| self.expected(&format!("one of {}", names.join(", "))))
    }

    /// An optional boolean. Kubernetes reads YAML 1.1, which also has `yes` and `on`.
    pub(super) fn flag(&self, key: &str) -> Result<Option<bool>, Problem> {
        let Some(field) = self.get(key) else { return Ok(None) };
        let position = field.choice(&["true", "yes", "on", "false", "no", "off"]);
        // The first three names mean true.
        position.map(|index| Some(index < 3)).map_err(|_| field.expected("true or false"))
    }

    /// An optional whole number.
    pub(super) fn integer(&self, key: &str, range: RangeInclusive<u32>) -> Result<Option<u32>, Problem> {
        let Some(field) = self.get(key) else { return Ok(None) };
        // `whole` returns the plain digits of forms such as `3.0`, `1_000` or `6.048e+08`. Other text, and a number
        // that seems to be rounded, get the error below.
        let digits = number::whole(field.node.scalar().unwrap_or_default()).ok().flatten();
        match digits.and_then(|digits| digits.parse().ok()).filter(|number| range.contains(number)) {
            Some(value) => Ok(Some(value)),
            None => Err(field.expected(&format!("a whole number from {} to {}", range.start(), range.end()))),
        }
    }

    /// An optional mapping of texts, such as labels.
    pub(super) fn texts(&self, key: &str) -> Result<BTreeMap<String, String>, Problem> {
        let mut texts = BTreeMap::new();
        let Some(field) = self.get(key) else { return Ok(texts) };
        for (key, value) in field.entries()? {
            let text = if value.node.is_null() { "" } else { value.text()? };
            texts.insert(key.to_owned(), text.to_owned());
        }
        Ok(texts)
    }

    /// The optional field `config`.
    /// A list becomes its items, joined with commas.
    pub(super) fn config(&self, numbers: Numbers) -> Result<BTreeMap<String, String>, Problem> {
        let mut config = BTreeMap::new();
        let Some(field) = self.get("config") else { return Ok(config) };
        for (key, value) in field.entries()? {
            let mut texts = Vec::new();
            match value.items() {
                Ok(items) => {
                    items.iter().try_for_each(|item| item.config_value(numbers).map(|text| texts.push(text)))?
                }
                // The value is not a list.
                Err(_) => texts.push(value.config_value(numbers)?),
            }
            config.insert(key.to_owned(), texts.join(","));
        }
        Ok(config)
    }

    /// The text of one scalar in `config`, rewritten as plain digits if `numbers` covers its form.
    fn config_value(&self, numbers: Numbers) -> Result<String, Problem> {
        let (text, may_be_number) = match &*self.node.content {
            Content::Plain(text) => (text, numbers == Numbers::All || number::is_from_helm(text)),
            Content::Quoted(text) => (text, numbers == Numbers::All && number::is_from_helm(text)),
            // A template prints nothing for a missing value. Taking that for a removal could shorten a retention.
            Content::Null => return Err(self.problem("has no value; remove the key, or write \"\" for empty text")),
            _ => return Err(self.expected("text, a number or a list; write a key with its dots on one line")),
        };
        if !may_be_number {
            return Ok(text.clone());
        }
        match number::whole(text) {
            // `None` is text that is no whole number.
            Ok(digits) => Ok(digits.unwrap_or_else(|| text.clone())),
            // The text has a fraction and more digits than a double keeps for certain, so its last ones may be lost.
            Err(Rounded) => Err(self.problem("seems to be rounded; write all its digits, in quotes for Helm")),
        }
    }
}
