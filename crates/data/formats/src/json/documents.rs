//! Resolves `$ref` within a JSON Schema and its references. URIs are only names here: nothing is fetched.

use std::collections::HashMap;
use std::rc::Rc;

use reqwest::Url;
use types::SharedSort;

use crate::schema::limits::MAX_NAME_BYTES;
use crate::schema::{ResolvedReference, SchemaError};
use crate::tree::{Tree, Value};

/// The base URI of a schema without `$id`.
const DEFAULT_BASE: &str = "https://schemas.invalid/";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    Four,
    Six,
    Seven,
    Of2019,
    Of2020,
}

impl Draft {
    /// The draft that `$schema` names. `None` if it is absent or unknown.
    pub fn of(root: &Tree) -> Option<Self> {
        let uri = root.get("$schema")?.as_str()?;
        let drafts = [
            ("draft-04", Self::Four),
            ("draft-06", Self::Six),
            ("draft-07", Self::Seven),
            ("2019-09", Self::Of2019),
            ("2020-12", Self::Of2020),
        ];
        drafts.into_iter().find(|(name, _)| uri.contains(name)).map(|(_, draft)| draft)
    }
}

/// A value in one of the documents.
#[derive(Clone, Copy)]
pub(super) struct Location<'a> {
    pub document: usize,
    pub tree: &'a Tree,
}

impl<'a> Location<'a> {
    /// Identifies the value by its document and its byte offset there.
    pub fn key(self) -> (usize, usize) {
        (self.document, self.tree.at)
    }

    /// Another value in the same document.
    pub fn with(self, tree: &'a Tree) -> Self {
        Self { tree, ..self }
    }

    /// The `$dynamicAnchor`, or the empty name for `"$recursiveAnchor": true`.
    pub fn dynamic_anchor(self) -> Option<&'a str> {
        let is_recursive =
            self.tree.get("$recursiveAnchor").is_some_and(|anchor| matches!(anchor.value, Value::Bool(true)));
        self.tree.get("$dynamicAnchor").and_then(Tree::as_str).or(is_recursive.then_some(""))
    }

    pub fn get(self, key: &str) -> Option<Self> {
        self.tree.get(key).map(|tree| self.with(tree))
    }
}

struct Document<'a> {
    /// `None` for the schema itself.
    name: Option<&'a str>,
    text: &'a str,
    root: &'a Tree,
    draft: Draft,
}

/// The schema, which is document 0, and its references.
pub(super) struct Documents<'a> {
    documents: Vec<Document<'a>>,
    /// Subschemas by absolute URI, and documents by the name of their reference.
    named: HashMap<String, Location<'a>>,
    /// The base URI of each object.
    bases: HashMap<(usize, usize), Rc<Url>>,
    /// The base URI around each object with an `$id` that its `$ref` hides, as up to draft 7.
    outer_bases: HashMap<(usize, usize), Rc<Url>>,
    /// The subschemas with each `$dynamicAnchor`. Those with `$recursiveAnchor` have the empty name.
    dynamic: HashMap<&'a str, Vec<Location<'a>>>,
    /// The dynamic anchors under each base URI.
    anchors: HashMap<String, Vec<(&'a str, Location<'a>)>>,
}

impl<'a> Documents<'a> {
    /// Indexes the ids, anchors and base URIs of a schema and its references, the other schemas that it names in the
    /// registry. `trees` has the parsed text of each reference, in the same order. Without `$schema`, the schema is
    /// draft 7, and a reference has the schema's draft.
    pub fn index(
        text: &'a str,
        root: &'a Tree,
        references: &[&'a ResolvedReference],
        trees: &'a [Tree],
    ) -> Result<Self, SchemaError> {
        let draft = Draft::of(root).unwrap_or(Draft::Seven);
        let mut documents = vec![Document { name: None, text, root, draft }];
        documents.extend(references.iter().zip(trees).map(|(reference, root)| Document {
            name: Some(&reference.name),
            text: &reference.text,
            root,
            draft: Draft::of(root).unwrap_or(draft),
        }));
        let mut this = Self {
            documents,
            named: HashMap::new(),
            bases: HashMap::new(),
            outer_bases: HashMap::new(),
            dynamic: HashMap::new(),
            anchors: HashMap::new(),
        };

        let default = Url::parse(DEFAULT_BASE).map_err(|error| SchemaError::new(error.to_string()))?;
        let root_base = this.id(this.root(0)).and_then(|id| join(&default, id)).unwrap_or_else(|| default.clone());
        for document in 0..this.documents.len() {
            let root = this.root(document);
            let name = this.documents[document].name;
            let base = match name {
                // `walk` applies the schema's own `$id` to this base.
                None => default.clone(),
                // A reference is indexed under its name as written, and under that name as a URI relative to the
                // schema's `$id`. If it is not a valid one, the document gets a generated base.
                Some(name) => {
                    this.named.insert(name.trim_end_matches('#').to_owned(), root);
                    let fallback = || join(&default, &format!("reference-{document}"));
                    join(&root_base, name).or_else(fallback).unwrap_or_else(|| default.clone())
                }
            };
            this.named.entry(without_fragment(&base).to_owned()).or_insert(root);
            this.walk(root, &Rc::new(base));
        }
        Ok(this)
    }

    pub fn root(&self, document: usize) -> Location<'a> {
        Location { document, tree: self.documents[document].root }
    }

    pub fn draft(&self, at: Location<'_>) -> Draft {
        self.documents[at.document].draft
    }

    pub fn error(&self, at: Location<'_>, reason: impl Into<String>) -> SchemaError {
        let document = &self.documents[at.document];
        let error = SchemaError::at(document.text, at.tree.at, reason);
        match document.name {
            Some(name) => error.in_reference(name),
            None => error,
        }
    }

    /// The `$id` of an object, which draft 4 calls `id`.
    fn id(&self, at: Location<'a>) -> Option<&'a str> {
        at.tree.get("$id").or_else(|| at.tree.get("id").filter(|_| self.draft(at) == Draft::Four))?.as_str()
    }

    /// Indexes `at` and all values within it. `base` is the base URI around it. Of equal names, the first counts.
    fn walk(&mut self, at: Location<'a>, base: &Rc<Url>) {
        match &at.tree.value {
            Value::Array(items) => items.iter().for_each(|item| self.walk(at.with(item), base)),
            Value::Object(members) => {
                let own = self.id(at).and_then(|id| join(base, id)).map(Rc::new);
                if let Some(own) = &own {
                    self.named.entry(own.as_str().trim_end_matches('#').to_owned()).or_insert(at);
                }
                if own.is_some() && at.get("$ref").is_some() && self.draft(at) <= Draft::Seven {
                    self.outer_bases.insert(at.key(), Rc::clone(base));
                }

                let base = own.as_ref().unwrap_or(base);
                for anchor in ["$anchor", "$dynamicAnchor"].iter().filter_map(|key| at.tree.get(key)?.as_str()) {
                    self.named.entry(format!("{}#{anchor}", without_fragment(base))).or_insert(at);
                }
                if let Some(anchor) = at.dynamic_anchor() {
                    self.dynamic.entry(anchor).or_default().push(at);
                    self.anchors.entry(without_fragment(base).to_owned()).or_default().push((anchor, at));
                }
                self.bases.insert(at.key(), Rc::clone(base));
                members.values().for_each(|member| self.walk(at.with(member), base));
            }
            _ => {}
        }
    }

    /// The dynamic anchors of the schema resource that contains `at`.
    pub fn dynamic_anchors(&self, at: Location<'a>) -> &[(&'a str, Location<'a>)] {
        self.bases.get(&at.key()).and_then(|base| self.anchors.get(without_fragment(base))).map_or(&[], Vec::as_slice)
    }

    /// Every subschema that the `$dynamicRef` or the `$recursiveRef` of the object `from` can lead to.
    pub fn dynamic_targets(&self, from: Location<'a>) -> Vec<Location<'a>> {
        let mut targets = Vec::new();
        for keyword in ["$dynamicRef", "$recursiveRef"] {
            let Some(reference) = from.tree.get(keyword).and_then(Tree::as_str) else { continue };
            let anchor = reference.split_once('#').map_or("", |(_, fragment)| fragment);
            targets.extend(self.resolve(from, reference));
            targets.extend(self.dynamic.get(anchor).into_iter().flatten());
        }
        targets.shared_sort_by_key(|target| target.key());
        targets.dedup_by_key(|target| target.key());
        targets
    }

    /// The subschema that the `$ref` of the object `from` names.
    pub fn resolve(&self, from: Location<'a>, reference: &str) -> Option<Location<'a>> {
        // Up to draft 7, an `$id` beside `$ref` does not change the base, so the outer base is tried first.
        let mut bases = [&self.outer_bases, &self.bases].into_iter().filter_map(|bases| bases.get(&from.key()));
        bases.find_map(|base| self.resolve_against(base, from, reference))
    }

    /// Resolves `reference` with one base URI. Its fragment is a JSON Pointer or the name of an anchor.
    fn resolve_against(&self, base: &Url, from: Location<'a>, reference: &str) -> Option<Location<'a>> {
        let (path, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let uri = if path.is_empty() { Some(Url::clone(base)) } else { join(base, path) };
        let uri = uri.as_ref().map_or(path, without_fragment);

        // The candidates for the resource, in order: the registry's reference with exactly this name, the resource with
        // the absolute URI, and for a bare fragment the document that contains it.
        let own_document = path.is_empty().then(|| self.root(from.document));
        let by_name = self.named.get(path).copied().filter(|_| !path.is_empty());
        let mut resources = [by_name, self.named.get(uri).copied(), own_document].into_iter().flatten();

        let fragment = percent_encoding::percent_decode_str(fragment).decode_utf8().ok()?;
        if fragment.is_empty() || fragment.starts_with('/') {
            return resources.find_map(|resource| follow_pointer(resource, &fragment));
        }
        // An anchor is indexed under its resource's `$id`, which can differ from the URI that led to the resource.
        self.named.get(&format!("{uri}#{fragment}")).copied().or_else(|| {
            let id = resources.find_map(|resource| self.id(resource))?;
            self.named.get(&format!("{}#{fragment}", id.trim_end_matches('#'))).copied()
        })
    }
}

/// Resolves a URI against a base. `None` if it is invalid or too long.
fn join(base: &Url, reference: &str) -> Option<Url> {
    base.join(reference).ok().filter(|url| url.as_str().len() <= MAX_NAME_BYTES)
}

fn without_fragment(url: &Url) -> &str {
    url.as_str().split_once('#').map_or(url.as_str(), |(resource, _)| resource)
}

/// The value at a JSON Pointer, in which `~1` stands for `/` and `~0` for `~`.
fn follow_pointer<'a>(resource: Location<'a>, pointer: &str) -> Option<Location<'a>> {
    pointer.split('/').skip(1).try_fold(resource, |at, token| match at.tree.as_array() {
        Some(items) => Some(at.with(items.get(token.parse::<usize>().ok()?)?)),
        None => at.get(&token.replace("~1", "/").replace("~0", "~")),
    })
}
