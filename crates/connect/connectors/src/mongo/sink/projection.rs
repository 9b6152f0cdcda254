//! Allow lists and block lists of fields.

use mongodb::bson::{Bson, Document};

use super::documents::{children, retain};

pub(super) struct Projection {
    /// Whether the paths are those to keep. Otherwise they are removed.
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
    /// It is `None` for a block list.
    pub(super) fn emptied(&self, document: &Document) -> Option<String> {
        self.allows.then(|| emptied(document, &Vec::from_iter(self.paths.iter().map(Vec::as_slice))))?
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

/// What the allowed paths list below the field `name`. `None` if they keep all of it.
/// An empty list means that no path names the field, and an empty path in it that one ends at the field.
fn below<'a>(name: &str, paths: &[&'a [String]]) -> Option<Vec<&'a [String]>> {
    let steps = || paths.iter().filter_map(|path| path.split_first());
    let keeps_all = steps().any(|(first, _)| first == "**" || has_prefix(name, first));
    (!keeps_all).then(|| steps().filter(|(first, _)| *first == name || *first == "*").map(|(_, rest)| rest).collect())
}

/// The first path that ends at a document with fields and lists nothing below it.
fn emptied(document: &Document, paths: &[&[String]]) -> Option<String> {
    document.iter().find_map(|(name, value)| {
        let rests = below(name, paths).filter(|rests| !rests.is_empty())?;
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let mut children = items.iter().filter_map(Bson::as_document).filter(|child| !child.is_empty());
        match rests.iter().all(|rest| rest.is_empty()) {
            true => children.next().map(|_| name.clone()),
            false => children.find_map(|child| emptied(child, &rests)).map(|path| format!("{name}.{path}")),
        }
    })
}

/// Removes the fields that `paths` do not list. As in MongoDB's connector, a listed document keeps only its listed
/// fields.
fn allow(document: &mut Document, paths: &[&[String]]) {
    retain(document, &|name, value| {
        let Some(rests) = below(name, paths) else { return true };
        // `children` yields the value if it is a document, or the documents in it if it is an array.
        for child in children(value) {
            allow(child, &rests);
        }
        // The field stays if any path names it.
        !rests.is_empty()
    });
}

/// Removes the fields that one path of a block list names. A part `*` removes all fields at its level that are not
/// documents, even arrays and even if further parts follow. Those parts apply within the remaining documents. A part
/// `**` removes all fields at its level. A prefix such as `abc*` has an effect only as the last part.
fn block(document: &mut Document, path: &[String]) {
    let Some((first, rest)) = path.split_first() else { return };
    // `retain` keeps the fields for which the closure returns true. `children` yields the value if it is a document, or
    // the documents in it if it is an array.
    retain(document, &|name, value| {
        if first == name || first == "*" {
            for child in children(value) {
                block(child, rest);
            }
        }
        match first.as_str() {
            "**" => false,
            "*" => matches!(value, Bson::Document(_)),
            // A field is removed only by the last part of a path.
            _ => !rest.is_empty() || !(first == name || has_prefix(name, first)),
        }
    });
}
