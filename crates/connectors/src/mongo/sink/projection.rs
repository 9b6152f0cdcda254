//! Allow lists and block lists of fields.

use mongodb::bson::{Bson, Document};

use super::documents::{children, retain};

pub(super) struct Projection {
    allows: bool,
    paths: Vec<Vec<String>>,
}

impl Projection {
    /// `kind` starts with Allow, White, Block or Black.
    pub(super) fn new(kind: &str, paths: &[&str]) -> Projection {
        let paths = paths.iter().map(|path| path.split('.').map(str::to_owned).collect()).collect();
        Projection { allows: !kind.starts_with('B'), paths }
    }

    /// A path that the allow list names without a wildcard, and that `document` lacks.
    pub(super) fn missing(&self, document: &Document) -> Option<String> {
        fn has(document: &Document, path: &[String]) -> bool {
            path.split_first().is_none_or(|(first, rest)| match document.get(first) {
                Some(Bson::Document(inner)) => has(inner, rest),
                value => value.is_some() || first.contains('*'),
            })
        }
        self.paths.iter().find(|path| self.allows && !has(document, path)).map(|path| path.join("."))
    }

    /// A path in the allow list that ends at a document with fields, of which the list keeps none.
    pub(super) fn emptied(&self, document: &Document) -> Option<String> {
        fn has_fields(value: &Bson, path: &[String]) -> bool {
            match (value, path.split_first()) {
                (Bson::Array(items), _) => items.iter().any(|it| it.as_document().is_some() && has_fields(it, path)),
                (Bson::Document(inner), Some((first, rest))) => inner.get(first).is_some_and(|it| has_fields(it, rest)),
                (Bson::Document(inner), None) => !inner.is_empty(),
                _ => false,
            }
        }
        let continues = |path: &[String], other: &[String]| {
            let agrees =
                path.iter().zip(other).all(|(name, it)| name == it || it == "*" || it == "**" || has_prefix(name, it));
            agrees && (other.len() > path.len() || other.last().is_some_and(|it| it.len() > 1 && it.ends_with('*')))
        };
        let is_emptied = |path: &[String]| {
            document.get(&path[0]).is_some_and(|it| has_fields(it, &path[1..]))
                && !self.paths.iter().any(|other| continues(path, other))
        };
        self.paths.iter().find(|path| self.allows && is_emptied(path)).map(|path| path.join("."))
    }

    pub(super) fn apply(&self, document: &mut Document) {
        match self.allows {
            true => allow(document, &Vec::from_iter(self.paths.iter().map(Vec::as_slice))),
            false => self.paths.iter().for_each(|path| block(document, path)),
        }
    }
}

/// Whether a pattern such as `abc*` matches.
fn has_prefix(name: &str, pattern: &str) -> bool {
    pattern.strip_suffix('*').is_some_and(|prefix| !prefix.is_empty() && name.starts_with(prefix))
}

/// As in the original, a listed document keeps only its listed fields.
fn allow(document: &mut Document, paths: &[&[String]]) {
    retain(document, &|name, value| {
        let steps = || paths.iter().filter_map(|path| path.split_first());
        if steps().any(|(first, _)| first == "**" || has_prefix(name, first)) {
            return true;
        }
        let rests = Vec::from_iter(steps().filter(|(first, _)| *first == name || *first == "*").map(|(_, rest)| rest));
        children(value).for_each(|child| allow(child, &rests));
        !rests.is_empty()
    });
}

/// `*` removes the fields that are not documents, and `**` removes all.
fn block(document: &mut Document, path: &[String]) {
    let Some((first, rest)) = path.split_first() else { return };
    retain(document, &|name, value| {
        if first == name || first == "*" {
            children(value).for_each(|child| block(child, rest));
        }
        match first.as_str() {
            "**" => false,
            "*" => matches!(value, Bson::Document(_)),
            _ => !rest.is_empty() || !(first == name || has_prefix(name, first)),
        }
    });
}
