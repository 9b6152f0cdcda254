//! Rewrites a schema of any draft and its references as one schema of draft 2020-12, for the validator.
//!
//! References are resolved and patterns are translated as for registration, and only the keywords that validate are
//! kept. So the validator accepts the schemas that register, although its own rules are stricter.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Map, Value, json};

use super::documents::{Documents, Draft, Location};
use super::pattern;
use crate::schema::SchemaError;
use crate::schema::limits::{MAX_COMPARISON_STEPS, MAX_TOTAL_BYTES};
use crate::tree::{self, Numbers};

/// The size of the names, values and patterns in a bundle. A subschema is copied for each `$ref` to it or to a parent.
const MAX_BUNDLE_BYTES: usize = 4 * MAX_TOTAL_BYTES;
/// What a keyword or a subschema counts against that limit.
const ITEM_BYTES: usize = MAX_BUNDLE_BYTES / MAX_COMPARISON_STEPS;

type Built<T> = Result<T, SchemaError>;
/// The dynamic scope: the outermost subschema with each dynamic anchor.
type Scope<'a> = BTreeMap<&'a str, Location<'a>>;

/// The rewritten schema. Its `$defs` hold the targets of all references, each under a number.
#[derive(Default)]
pub(super) struct Bundle {
    pub schema: Value,
    /// The original of each translated pattern.
    pub patterns: HashMap<String, String>,
    /// Their estimated size after compiling.
    pub pattern_bytes: usize,
}

/// Rewrites document 0 of `documents`, which is the schema itself. The others are its references.
pub(super) fn bundle<'a>(documents: &'a Documents<'a>) -> Built<Bundle> {
    let mut builder =
        Builder { documents, bundle: Bundle::default(), targets: Vec::new(), indexes: HashMap::new(), bytes: 0 };
    let root = documents.root(0);
    let scope = builder.enter(root, &Scope::new())?;
    let mut schema = builder.schema(root, &scope)?;

    // Rewriting a subschema can append further targets, so the list grows during the loop.
    let mut next = 0;
    while let Some((at, scope)) = builder.targets.get(next).cloned() {
        schema["$defs"][next.to_string()] = builder.schema(at, &scope)?;
        next += 1;
    }
    Ok(Bundle { schema, ..builder.bundle })
}

struct Builder<'a> {
    documents: &'a Documents<'a>,
    bundle: Bundle,
    /// The subschemas that references lead to, each with its dynamic scope.
    targets: Vec<(Location<'a>, Scope<'a>)>,
    /// The index in `targets`, by the locations of the scope and the target. Each is a document and a byte offset.
    indexes: HashMap<Vec<(usize, usize)>, usize>,
    bytes: usize,
}

impl<'a> Builder<'a> {
    /// Counts one item with this many bytes of text. Fails beyond the limit on the bundle's size.
    fn spend(&mut self, bytes: usize) -> Built<()> {
        self.bytes += ITEM_BYTES + bytes;
        if self.bytes > MAX_BUNDLE_BYTES {
            return Err(SchemaError::new(format!("the expanded schema exceeds the limit of {MAX_BUNDLE_BYTES} bytes")));
        }
        Ok(())
    }

    /// The dynamic scope within the schema resource that contains `at`.
    fn enter(&mut self, at: Location<'a>, outer: &Scope<'a>) -> Built<Scope<'a>> {
        // `outer` comes last, so its anchors replace the resource's own: the outermost one wins.
        let scope: Scope<'a> = self.documents.dynamic_anchors(at).iter().copied().chain(outer.clone()).collect();
        self.spend(scope.len() * ITEM_BYTES)?;
        Ok(scope)
    }

    /// Rewrites one subschema. A `Location` is a JSON value together with the document that it is in.
    fn schema(&mut self, at: Location<'a>, scope: &Scope<'a>) -> Built<Value> {
        self.spend(0)?;
        let Some(members) = at.tree.as_object() else {
            // Only `false` rejects everything. Any other value that is not an object accepts everything.
            return Ok(Value::Bool(!matches!(at.tree.value, tree::Value::Bool(false))));
        };
        // `$id` starts a new schema resource, which can add dynamic anchors.
        let inner_scope = at.get("$id").map(|_| self.enter(at, scope)).transpose()?;
        let draft = self.documents.draft(at);
        // Up to draft 7, `$ref` hides the keywords beside it.
        let is_reference = draft <= Draft::Seven && at.get("$ref").is_some();

        let mut out = Map::new();
        for (keyword, value) in members.iter() {
            self.spend(0)?;
            if first_draft(keyword) <= draft && (!is_reference || keyword == "$ref") {
                let rewritten = self.keyword(at, keyword, at.with(value), inner_scope.as_ref().unwrap_or(scope))?;
                out.extend(rewritten.map(|(keyword, value)| (keyword.to_owned(), value)));
            }
        }
        Ok(Value::Object(out))
    }

    /// Rewrites one keyword of the subschema `parent` for draft 2020-12. `at` is the keyword's value. The result is the
    /// new keyword with its value, or `None` to drop it. The types of the values were checked when the schema was
    /// registered, so a wrong type is no error here.
    fn keyword(
        &mut self,
        parent: Location<'a>,
        keyword: &'a str,
        at: Location<'a>,
        scope: &Scope<'a>,
    ) -> Built<Option<(&'a str, Value)>> {
        use tree::Value::{Array, Bool, Number, Object, String as Text};
        let is_set = |flag: &str| parent.tree.get(flag).is_some_and(|flag| matches!(flag.value, Bool(true)));
        let is_tuple = parent.tree.get("items").is_some_and(|items| items.as_array().is_some());
        Ok(Some(match (keyword, &at.tree.value) {
            ("$ref", Text(uri)) => (keyword, self.reference(parent, keyword, uri, scope)?),
            // `reference` resolves the dynamic scope, and returns a plain pointer into `$defs`. The validator treats a
            // `$dynamicRef` without an anchor like `$ref`, and the other name keeps it from replacing a `$ref` beside
            // it.
            ("$dynamicRef" | "$recursiveRef", Text(uri)) => {
                ("$dynamicRef", self.reference(parent, keyword, uri, scope)?)
            }
            ("pattern", Text(pattern)) => (keyword, self.pattern(at, pattern)?.into()),
            // In draft 4, `exclusiveMinimum` and `exclusiveMaximum` are flags that modify the bound beside them.
            ("minimum", Number(_)) if is_set("exclusiveMinimum") => ("exclusiveMinimum", self.copy(at)?),
            ("maximum", Number(_)) if is_set("exclusiveMaximum") => ("exclusiveMaximum", self.copy(at)?),
            ("multipleOf", Number(digits)) if digits.parse().is_ok_and(|divisor: f64| divisor <= 0.0) => {
                return Err(self.documents.error(at, "multipleOf must be greater than 0"));
            }
            // A negative minimum restricts nothing.
            ("minLength" | "minItems" | "minProperties", Number(digits)) if digits.starts_with('-') => return Ok(None),
            // These have no subschemas and need no translation.
            ("minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "multipleOf", Number(_))
            | ("minLength" | "minItems" | "minProperties" | "minContains", Number(_))
            | ("maxLength" | "maxItems" | "maxProperties" | "maxContains", Number(_))
            | ("uniqueItems", Bool(_))
            | ("type", Text(_))
            | ("enum", Array(_))
            | ("const", _) => (keyword, self.copy(at)?),
            ("type" | "required", Array(_)) => (keyword, self.names(at)?),
            // No value matches an empty list of alternatives. Draft 2020-12 requires an item, so `false` stands in.
            ("anyOf" | "oneOf", Array(items)) if items.is_empty() => (keyword, json!([false])),
            ("allOf" | "anyOf" | "oneOf" | "prefixItems" | "items", Array(items)) if !items.is_empty() => {
                let items = items.iter().map(|item| self.schema(at.with(item), scope)).collect::<Built<_>>()?;
                // Earlier drafts write a tuple as an array in `items`, and its further items as `additionalItems`.
                (if keyword == "items" { "prefixItems" } else { keyword }, items)
            }
            ("additionalItems", _) if is_tuple => ("items", self.schema(at, scope)?),
            ("items", Object(_) | Bool(_))
            | ("not" | "if" | "then" | "else" | "contains" | "propertyNames", _)
            | ("additionalProperties" | "unevaluatedProperties" | "unevaluatedItems", _) => {
                (keyword, self.schema(at, scope)?)
            }
            ("properties" | "patternProperties", Object(_))
            | ("dependencies" | "dependentRequired" | "dependentSchemas", Object(_)) => {
                (keyword, self.members(keyword, at, scope)?)
            }
            // Annotations, unknown keywords and an empty `allOf` restrict nothing. Draft 4's flags were applied above,
            // and definitions are copied only where a reference leads to them.
            _ => return Ok(None),
        }))
    }

    /// Rewrites a keyword whose value is an object. Each member is a subschema, or a dependency's list of names.
    fn members(&mut self, keyword: &str, at: Location<'a>, scope: &Scope<'a>) -> Built<Value> {
        let mut out = Map::new();
        for (name, member) in at.tree.as_object().into_iter().flatten() {
            self.spend(name.len())?;
            let at = at.with(member);
            let is_names = keyword.starts_with("depend") && member.as_array().is_some();
            let name = if keyword == "patternProperties" { self.pattern(at, name)? } else { name.clone() };
            let value = if is_names { self.names(at)? } else { self.schema(at, scope)? };
            out.insert(name, value);
        }
        Ok(Value::Object(out))
    }

    /// Copies a value as `serde_json`'s type, and counts its size.
    fn copy(&mut self, at: Location<'_>) -> Built<Value> {
        let mut text = String::new();
        let sort_keys = false;
        at.tree.print(Numbers::AsWritten, sort_keys, &mut text);
        // `count` is the number of JSON values in the tree.
        self.spend(text.len() + at.tree.count() * ITEM_BYTES)?;
        serde_json::from_str(&text).map_err(|error| self.documents.error(at, error.to_string()))
    }

    /// A list of strings without its duplicates.
    fn names(&mut self, at: Location<'_>) -> Built<Value> {
        let copy = self.copy(at)?;
        let names: indexmap::IndexSet<_> = copy.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        Ok(names.into_iter().collect())
    }

    /// Translates a regular expression to the engine's syntax, and records its original and its estimated size.
    fn pattern(&mut self, at: Location<'_>, original: &str) -> Built<String> {
        let pattern::Translated { mut text, bytes, .. } = pattern::translate(original)
            .map_err(|reason| self.documents.error(at, format!("invalid regular expression: {reason}")))?;
        self.spend(original.len() + text.len())?;
        // Two keys of `patternProperties` can have the same translation. A numbered regex comment keeps them apart.
        if self.bundle.patterns.get(&text).is_some_and(|other| other != original) {
            text = format!("(?#{}){text}", self.bundle.patterns.len());
        }
        if self.bundle.patterns.insert(text.clone(), original.to_owned()).is_none() {
            self.bundle.pattern_bytes = self.bundle.pattern_bytes.saturating_add(bytes);
        }
        Ok(text)
    }

    /// The `$defs` pointer that replaces the reference `uri`. A target is queued once for each dynamic scope.
    fn reference(&mut self, from: Location<'a>, keyword: &str, uri: &str, scope: &Scope<'a>) -> Built<Value> {
        self.spend(uri.len())?;
        let Some(mut target) = self.documents.resolve(from, uri) else {
            // A meta-schema is left to the validator, which has it built in: numbered drafts under http, and later ones
            // under https.
            return match uri.split_once("://json-schema.org/") {
                Some((_, path)) if path.starts_with("draft-") => Ok(format!("http://json-schema.org/{path}").into()),
                Some((_, path)) => Ok(format!("https://json-schema.org/{path}").into()),
                None => Err(self.documents.error(from, format!("{keyword} is neither in the schema nor a reference"))),
            };
        };

        let anchor = uri.split_once('#').map_or("", |(_, fragment)| fragment);
        // A dynamic reference to a dynamic anchor leads to the outermost subschema in scope with that anchor.
        if keyword != "$ref" && target.dynamic_anchor() == Some(anchor) {
            target = scope.get(anchor).copied().unwrap_or(target);
        }
        let scope = self.enter(target, scope)?;
        // The same target can validate differently in another scope, so the scope is part of the key.
        let key = scope.values().chain([&target]).map(|at| at.key()).collect();
        let index = self.indexes.entry(key).or_insert_with(|| {
            self.targets.push((target, scope));
            self.targets.len() - 1
        });
        Ok(format!("#/$defs/{index}").into())
    }
}

/// The first draft that has the keyword. Earlier drafts ignore it.
fn first_draft(keyword: &str) -> Draft {
    match keyword {
        "const" | "contains" | "propertyNames" => Draft::Six,
        "if" | "then" | "else" => Draft::Seven,
        "dependentRequired" | "dependentSchemas" | "minContains" | "maxContains" => Draft::Of2019,
        "unevaluatedProperties" | "unevaluatedItems" | "$recursiveRef" => Draft::Of2019,
        "prefixItems" | "$dynamicRef" => Draft::Of2020,
        _ => Draft::Four,
    }
}
