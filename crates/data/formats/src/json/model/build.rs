//! Validates the keywords of a JSON Schema and builds its [`Model`]. A work list replaces recursion.

use std::collections::{HashMap, HashSet};

use indexmap::IndexMap;

use super::{ANY, Array, Bound, Combinator, Id, Model, Object, Shape};
use crate::json::documents::{Documents, Draft, Location};
use crate::schema::SchemaError;
use crate::schema::limits::{MAX_COMPARISON_STEPS, MAX_REFERENCE_DEPTH};
use crate::tree::{Numbers, Tree, Value};

type Built<T> = Result<T, SchemaError>;

/// The keywords that imply a type when `type` is absent.
const IMPLIED_TYPES: [(&str, &[&str]); 4] = [
    ("array", &["items", "prefixItems", "additionalItems", "minItems", "maxItems", "uniqueItems", "contains"]),
    (
        "object",
        &[
            "properties",
            "required",
            "minProperties",
            "maxProperties",
            "dependencies",
            "dependentRequired",
            "dependentSchemas",
            "patternProperties",
            "additionalProperties",
            "propertyNames",
        ],
    ),
    ("number", &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]),
    ("string", &["minLength", "maxLength", "pattern", "format"]),
];

/// Keywords with a subschema that is validated, but ignored when schemas are compared for compatibility.
const UNCOMPARED: [&str; 4] = ["contains", "propertyNames", "unevaluatedProperties", "unevaluatedItems"];

impl Model {
    /// Builds the model of document 0, which is the schema itself. The other documents are its references. The model
    /// has a *shape*, the parsed constraints, for each subschema that the root reaches. An `Id` is an index in
    /// `shapes`.
    ///
    /// With `follows_dynamic`, a `$dynamicRef` or `$recursiveRef` counts as a reference to all of its possible targets,
    /// and otherwise it is ignored. A model that follows them only serves to reject cycles through such references.
    pub(in crate::json) fn build(documents: &Documents<'_>, follows_dynamic: bool) -> Built<Self> {
        // The first shape, with the id `ANY`, is the schema `true`.
        let model = Self {
            shapes: vec![Shape::Any],
            root: ANY,
            defaults: HashSet::new(),
            height: 1,
            width: 1,
            has_dynamic_references: false,
        };
        let mut builder = Builder {
            documents,
            follows_dynamic,
            dynamic_edges: 0,
            model,
            ids: HashMap::new(),
            subschemas: Vec::new(),
        };

        builder.model.root = builder.id(documents.root(0));
        // Building a shape can append further subschemas, so the list grows during the loop.
        let mut next = 0;
        while let Some(&(id, at)) = builder.subschemas.get(next) {
            builder.model.shapes[id] = builder.shape(at)?;
            next += 1;
        }

        // Measuring also rejects cycles and excessive nesting, so that later code can recurse safely. Several
        // subschemas can apply to one JSON value, through `$ref` and keywords such as `allOf`. The model's `height` is
        // the longest chain of these, and its `width` their highest number.
        let Builder { mut model, subschemas, .. } = builder;
        let mut extents = vec![Extent::Unknown; model.shapes.len()];
        for (id, at) in subschemas {
            let (height, width) = model.measure(id, 0, &mut extents).map_err(|reason| documents.error(at, reason))?;
            (model.height, model.width) = (model.height.max(height), model.width.max(width));
        }
        Ok(model)
    }

    /// The depth and the number of the subschemas that apply to one value through `id`.
    /// `depth` is the length of the chain that has led to `id`, and `extents` caches the results.
    fn measure(&self, id: Id, depth: usize, extents: &mut [Extent]) -> Result<(usize, usize), String> {
        let too_deep = || format!("$ref and combinations nest deeper than the limit of {MAX_REFERENCE_DEPTH}");
        match extents[id] {
            Extent::Known(height, count) => return Ok((height, count)),
            Extent::InProgress => return Err("a $ref cycle passes through no property and no item".to_owned()),
            Extent::Unknown if depth > MAX_REFERENCE_DEPTH => return Err(too_deep()),
            Extent::Unknown => extents[id] = Extent::InProgress,
        }

        let mut height = 1;
        let mut count = 1;
        // `in_place` gives the subschemas that apply to the same value, and not to a property or an item.
        for part in self.shapes[id].in_place() {
            let extent = self.measure(part, depth + 1, extents)?;
            height = height.max(extent.0 + 1);
            count += extent.1;
            if count > MAX_COMPARISON_STEPS {
                return Err(format!("more than {MAX_COMPARISON_STEPS} subschemas apply to one value"));
            }
        }
        extents[id] = Extent::Known(height, count);
        // `depth` misses a chain that continues through a cached result. `height` also counts the subschema itself.
        if height > MAX_REFERENCE_DEPTH + 1 { Err(too_deep()) } else { Ok((height, count)) }
    }
}

/// The state of measuring one subschema. A known extent has the two results of `Model::measure`.
#[derive(Clone, Copy)]
enum Extent {
    Unknown,
    InProgress,
    Known(usize, usize),
}

struct Builder<'a> {
    documents: &'a Documents<'a>,
    follows_dynamic: bool,
    /// The number of targets of all dynamic references so far.
    dynamic_edges: usize,
    model: Model,
    /// The id of each subschema, by its document and its byte offset there.
    ids: HashMap<(usize, usize), Id>,
    /// All subschemas found so far, in the order in which they are built.
    subschemas: Vec<(Id, Location<'a>)>,
}

impl<'a> Builder<'a> {
    fn add(&mut self, shape: Shape) -> Id {
        self.model.shapes.push(shape);
        self.model.shapes.len() - 1
    }

    /// The id of a subschema, whose shape is built later.
    fn id(&mut self, at: Location<'a>) -> Id {
        if let Some(id) = self.ids.get(&at.key()) {
            return *id;
        }
        // `Any` is a placeholder until `Model::build` reaches this subschema.
        let id = self.add(Shape::Any);
        self.ids.insert(at.key(), id);
        self.subschemas.push((id, at));
        if at.get("default").is_some() {
            self.model.defaults.insert(id);
        }
        id
    }

    /// The id of the subschema under `keyword`, or `ANY` if the keyword is absent.
    fn optional(&mut self, at: Location<'a>, keyword: &str) -> Id {
        at.get(keyword).map_or(ANY, |at| self.id(at))
    }

    fn expected(&self, at: Location<'_>, keyword: &str, what: &str) -> SchemaError {
        self.documents.error(at, format!("{keyword} must be {what}, not {}", at.tree.excerpt()))
    }

    fn list(&self, at: Location<'a>, keyword: &str) -> Built<&'a [Tree]> {
        at.tree.as_array().ok_or_else(|| self.expected(at, keyword, "an array"))
    }

    fn text(&self, at: Location<'a>, keyword: &str) -> Built<&'a str> {
        at.tree.as_str().ok_or_else(|| self.expected(at, keyword, "a string"))
    }

    fn names(&self, at: Location<'a>, keyword: &str) -> Built<HashSet<String>> {
        self.list(at, keyword)?.iter().map(|name| Ok(self.text(at.with(name), "a property name")?.to_owned())).collect()
    }

    /// The members of the object under `keyword`. There are none if the keyword is absent.
    fn members(&self, at: Location<'a>, keyword: &str) -> Built<Vec<(&'a String, Location<'a>)>> {
        let Some(at) = at.get(keyword) else { return Ok(Vec::new()) };
        let members = at.tree.as_object().ok_or_else(|| self.expected(at, keyword, "an object"))?;
        Ok(members.iter().map(|(key, value)| (key, at.with(value))).collect())
    }

    fn schema_list(&mut self, at: Location<'a>, keyword: &str) -> Built<Vec<Id>> {
        Ok(self.list(at, keyword)?.iter().map(|item| self.id(at.with(item))).collect())
    }

    fn schema_map(&mut self, at: Location<'a>, keyword: &str) -> Built<IndexMap<String, Id>> {
        Ok(self.members(at, keyword)?.into_iter().map(|(key, at)| (key.clone(), self.id(at))).collect())
    }

    /// Builds the shape of one subschema. Each group of keywords gives a part, and several parts form an `allOf`.
    fn shape(&mut self, at: Location<'a>) -> Built<Shape> {
        match at.tree.value {
            Value::Bool(accepts) => return Ok(if accepts { Shape::Any } else { Shape::Never }),
            Value::Object(_) => {}
            _ => return Err(self.expected(at, "a schema", "an object or a boolean")),
        }

        self.model.has_dynamic_references |= at.get("$dynamicRef").or(at.get("$recursiveRef")).is_some();
        let mut parts = Vec::new();
        if let Some(reference) = at.get("$ref") {
            let target = self.reference(at, reference)?;
            // Up to draft 7, `$ref` hides the keywords beside it.
            if self.documents.draft(at) <= Draft::Seven {
                return Ok(target);
            }
            parts.push(target);
        }

        if self.follows_dynamic {
            let targets = self.documents.dynamic_targets(at);
            self.dynamic_edges += targets.len();
            if self.dynamic_edges > MAX_COMPARISON_STEPS {
                return Err(self
                    .documents
                    .error(at, format!("dynamic references have over {MAX_COMPARISON_STEPS} targets")));
            }
            parts.extend(targets.into_iter().map(|target| Shape::Ref(self.id(target))));
        }

        self.untyped_parts(at, &mut parts)?;
        self.typed_parts(at, &mut parts)?;
        if parts.len() > 1 {
            return Ok(Shape::Combined(Combinator::All, parts.into_iter().map(|part| self.add(part)).collect()));
        }
        Ok(parts.pop().unwrap_or(Shape::Any))
    }

    /// The shape of the `$ref` in the object `from`. `reference` is the keyword's value.
    fn reference(&mut self, from: Location<'a>, reference: Location<'a>) -> Built<Shape> {
        let uri = self.text(reference, "$ref")?;
        match self.documents.resolve(from, uri) {
            Some(target) => Ok(Shape::Ref(self.id(target))),
            // A reference to a meta-schema is allowed. It is not fetched, and counts as accepting anything.
            None if uri.contains("://json-schema.org/") => Ok(Shape::Any),
            None => {
                let uri = reference.tree.excerpt();
                let reason =
                    format!("$ref {uri} is neither in the schema nor among its references; URLs are not fetched");
                Err(self.documents.error(reference, reason))
            }
        }
    }

    /// Appends the parts for the keywords that apply to values of any type.
    fn untyped_parts(&mut self, at: Location<'a>, parts: &mut Vec<Shape>) -> Built<()> {
        if let Some(values) = at.get("enum") {
            // Each value is kept as its comparable text and as an excerpt for messages, here and for `const`.
            let values = self.list(values, "enum")?.iter().map(|value| (comparable(value), value.excerpt()));
            parts.push(Shape::Enum(Box::new(values.collect())));
        }
        parts.extend(at.tree.get("const").map(|value| Shape::Const(comparable(value), value.excerpt())));
        for combinator in [Combinator::All, Combinator::Any, Combinator::One] {
            if let Some(list) = at.get(combinator.keyword()) {
                parts.push(Shape::Combined(combinator, self.schema_list(list, combinator.keyword())?));
            }
        }
        parts.extend(at.get("not").map(|inner| Shape::Not(self.id(inner))));
        let branches: Vec<_> = ["if", "then", "else"].iter().filter_map(|key| Some(self.id(at.get(key)?))).collect();
        if !branches.is_empty() && self.documents.draft(at) >= Draft::Seven {
            parts.push(Shape::Conditional(branches));
        }
        for keyword in UNCOMPARED {
            // The id is not needed. Requesting it queues the subschema, so that its keywords are checked.
            self.optional(at, keyword);
        }
        Ok(())
    }

    /// Appends the parts for `type`, or for the types that other keywords imply. A list of types is an `anyOf`.
    fn typed_parts(&mut self, at: Location<'a>, parts: &mut Vec<Shape>) -> Built<()> {
        let Some(given) = at.get("type") else {
            for (name, _) in IMPLIED_TYPES.iter().filter(|(_, keys)| keys.iter().any(|key| at.get(key).is_some())) {
                parts.push(self.typed(at, name)?);
            }
            return Ok(());
        };

        let Some(names) = given.tree.as_array() else {
            parts.push(self.typed(at, self.text(given, "type")?)?);
            return Ok(());
        };

        let mut branches = Vec::new();
        let mut seen = HashSet::new();
        for name in names {
            let name = self.text(given.with(name), "type")?;
            if seen.insert(name) {
                let shape = self.typed(at, name)?;
                branches.push(self.add(shape));
            }
        }
        parts.push(Shape::Combined(Combinator::Any, branches));
        Ok(())
    }

    /// The shape for the type `name`, with the keywords of `at` that apply to that type.
    fn typed(&mut self, at: Location<'a>, name: &str) -> Built<Shape> {
        Ok(match name {
            "null" => Shape::Null,
            "boolean" => Shape::Boolean,
            "integer" | "number" => Shape::Number {
                is_integer: name == "integer",
                bounds: self.bounds(at, &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"])?,
                multiple_of: self.bounds(at, &["multipleOf"])?.pop().map(|bound| bound.value),
            },
            "string" => Shape::String {
                bounds: self.bounds(at, &["minLength", "maxLength"])?,
                pattern: at.get("pattern").map(|at| self.pattern(at, self.text(at, "pattern")?)).transpose()?,
            },
            "array" => Shape::Array(Box::new(self.array(at)?)),
            "object" => Shape::Object(Box::new(self.object(at)?)),
            _ => {
                let types = "null, boolean, integer, number, string, array or object";
                return Err(self.expected(at.get("type").unwrap_or(at), "type", types));
            }
        })
    }

    /// The numbers of those of `keywords` that are present.
    fn bounds(&self, at: Location<'a>, keywords: &[&'static str]) -> Built<Vec<Bound>> {
        let mut bounds = Vec::new();
        for (keyword, given) in keywords.iter().filter_map(|&keyword| Some((keyword, at.get(keyword)?))) {
            match &given.tree.value {
                Value::Number(value) => bounds.push(Bound { keyword, value: value.clone() }),
                // Draft 4's form, which Confluent does not compare.
                Value::Bool(_) if keyword.starts_with("exclusive") => {}
                _ => return Err(self.expected(given, keyword, "a number")),
            }
        }
        Ok(bounds)
    }

    /// Checks a regular expression by translating it, and returns the original text.
    fn pattern(&self, at: Location<'a>, pattern: &str) -> Built<String> {
        match crate::json::pattern::translate(pattern) {
            Ok(_) => Ok(pattern.to_owned()),
            Err(error) => Err(self.documents.error(at, format!("invalid regular expression: {error}"))),
        }
    }

    fn array(&mut self, at: Location<'a>) -> Built<Array> {
        // The subschemas of a tuple's positions, and the keyword for all further items. Both depend on the draft.
        let (prefix, rest) = match (at.get("prefixItems"), at.get("items")) {
            (Some(prefix), _) if self.documents.draft(at) == Draft::Of2020 => {
                (self.schema_list(prefix, "prefixItems")?, "items")
            }
            (_, Some(items)) if items.tree.as_array().is_some() => {
                (self.schema_list(items, "items")?, "additionalItems")
            }
            _ => (Vec::new(), "items"),
        };
        let is_unique = match at.get("uniqueItems") {
            None => false,
            Some(Location { tree: Tree { value: Value::Bool(is_unique), .. }, .. }) => *is_unique,
            Some(other) => return Err(self.expected(other, "uniqueItems", "a boolean")),
        };
        Ok(Array {
            bounds: self.bounds(at, &["minItems", "maxItems"])?,
            is_unique,
            prefix,
            rest: self.optional(at, rest),
        })
    }

    fn object(&mut self, at: Location<'a>) -> Built<Object> {
        let mut object = Object {
            bounds: self.bounds(at, &["minProperties", "maxProperties"])?,
            properties: self.schema_map(at, "properties")?,
            patterns: IndexMap::new(),
            additional: self.optional(at, "additionalProperties"),
            required: at.get("required").map(|names| self.names(names, "required")).transpose()?.unwrap_or_default(),
            dependent_required: IndexMap::new(),
            dependent_schemas: IndexMap::new(),
        };

        for (pattern, schema) in self.members(at, "patternProperties")? {
            object.patterns.insert(self.pattern(schema, pattern)?, self.id(schema));
        }
        // Later drafts split `dependencies` into the other two. In each, an array lists names, and any other value is a
        // subschema.
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, dependency) in self.members(at, keyword)? {
                if dependency.tree.as_array().is_some() {
                    object.dependent_required.insert(name.clone(), self.names(dependency, keyword)?);
                } else {
                    object.dependent_schemas.insert(name.clone(), self.id(dependency));
                }
            }
        }
        Ok(object)
    }
}

/// A text that is the same for equal JSON values, whatever their order of keys and their notation of numbers.
fn comparable(value: &Tree) -> String {
    let mut text = String::new();
    let sort_keys = true;
    value.print(Numbers::Comparable, sort_keys, &mut text);
    text
}
