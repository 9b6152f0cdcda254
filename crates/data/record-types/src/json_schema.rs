//! The shape of a JSON Schema that Connect cannot express. Each type that it leaves open is inferred from the values.
//!
//! A *shape* is a declared type in the model that all formats share. The default shape leaves the type open.

use std::sync::Arc;

use serde_json::Value as Json;

use crate::shape::Budget;
use crate::{Kind, Shape};

pub(crate) fn shape(text: &str) -> Shape {
    let has_formats = false;
    map(text, has_formats)
}

/// The shape of a JSON Schema with the types that its columns in a table have. `text` is the schema. A string with the
/// format `date-time` or `date` is such a time. A union of numbers and strings, such as Pydantic's `Decimal`, is a string,
/// which holds both exactly. It keeps its alternatives, which tell it from a plain string.
pub fn with_column_types(shape: &Shape, text: &str) -> Shape {
    let has_formats = true;
    retyped(shape, &map(text, has_formats))
}

fn retyped(shape: &Shape, formatted: &Shape) -> Shape {
    let mut result = shape.clone();
    let unknown = Shape::default();
    for (index, child) in result.children.iter_mut().enumerate() {
        let position = if shape.kind == Some(Kind::Struct) { formatted.position(&child.name) } else { Some(index) };
        let other = position.and_then(|position| formatted.children.get(position));
        *child = Arc::new(retyped(child, other.map_or(&unknown, |other| &**other)));
    }

    let kinds = || shape.alternatives.iter().map(|alternative| alternative.kind);
    let is_number_or_text =
        |kind| matches!(kind, Some(Kind::Int | Kind::Long | Kind::Float | Kind::Double | Kind::String));
    if kinds().any(|kind| kind == Some(Kind::String)) && kinds().all(is_number_or_text) {
        result.kind = Some(Kind::String);
    }
    // The flag lets a table keep the string column that an earlier release has given the field.
    match (shape.kind, formatted.kind) {
        (Some(Kind::String), Some(Kind::Date | Kind::TimestampTz)) => {
            result.kind = formatted.kind;
            result.is_inferred_too = true;
        }
        (Some(Kind::List | Kind::Map), _) => {
            result.is_inferred_too |= result.children.iter().any(|part| part.is_inferred_too);
        }
        _ => {}
    }
    result
}

fn map(text: &str, has_formats: bool) -> Shape {
    let Ok(root) = serde_json::from_str::<Json>(text) else { return Shape::default() };
    let mut mapper = Mapper { root: &root, references: Vec::new(), budget: Budget::default(), has_formats };
    let shape = mapper.shape_of(&root, 0);
    // The members of the top-level object are columns, also where it is a map.
    if shape.kind == Some(Kind::Map) { Shape::default() } else { shape }
}

struct Mapper<'a> {
    root: &'a Json,
    /// The values of `$ref` that were followed to reach the current node.
    references: Vec<&'a str>,
    /// Limits the number of types and their depth.
    budget: Budget,
    /// Whether a string's `format` can make it a time.
    has_formats: bool,
}

impl<'a> Mapper<'a> {
    /// The shape of a node, combined with those of the schemas that its `$ref`, `allOf`, `oneOf` and `anyOf` name.
    fn shape_of(&mut self, node: &'a Json, depth: usize) -> Shape {
        if !self.budget.allows(depth) {
            return Shape::default();
        }
        if let Some(reference) = node["$ref"].as_str() {
            let root = self.root;
            let target = reference.strip_prefix('#').and_then(|pointer| root.pointer(pointer));
            // A reference to another document, or a recursive one, leaves the type open.
            let Some(target) = target.filter(|_| !self.references.contains(&reference)) else {
                return Shape::default();
            };
            self.references.push(reference);
            let shape = self.shape_of(target, depth + 1);
            self.references.pop();
            return shape;
        }

        // A value fits all of these parts. Of a choice, only one with a single branch besides null says its type.
        let choices = ["oneOf", "anyOf"].into_iter().filter_map(|keyword| node[keyword].as_array());
        let choices = choices.filter_map(|branches| only(branches.iter().filter(|branch| branch["type"] != "null")));
        let mut shape = self.own_shape(node, depth);
        for part in node["allOf"].as_array().into_iter().flatten().chain(choices) {
            shape = both(shape, self.shape_of(part, depth + 1));
        }
        // The flag lets the field keep a column whose type was inferred from the values.
        Shape { is_inferred_too: true, ..shape }
    }

    /// The shape that the node's `type` declares, without its `$ref`, `allOf`, `oneOf` and `anyOf`. A list of types
    /// counts only if it has exactly one besides `null`.
    fn own_shape(&mut self, node: &'a Json, depth: usize) -> Shape {
        let name = match &node["type"] {
            Json::Array(names) => only(names.iter().filter(|name| *name != "null")).and_then(Json::as_str),
            // Without `type`, `properties` imply an object.
            Json::Null => node.get("properties").map(|_| "object"),
            name => name.as_str(),
        };
        match (name, node["properties"].as_object()) {
            (Some("string"), _) if self.has_formats && node["format"] == "date-time" => Shape::of(Kind::TimestampTz),
            (Some("string"), _) if self.has_formats && node["format"] == "date" => Shape::of(Kind::Date),
            (Some("string"), _) => Shape::of(Kind::String),
            (Some("boolean"), _) => Shape::of(Kind::Boolean),
            (Some("integer"), _) => Shape::of(Kind::Long),
            (Some("number"), _) => Shape::of(Kind::Double),
            // With `prefixItems`, `items` has the type of the further elements only, so the element type stays open. It
            // also stays open without `items`.
            (Some("array"), _) if node.get("prefixItems").is_some() => Shape::nested(Kind::List, [Shape::default()]),
            (Some("array"), _) => Shape::nested(Kind::List, [self.shape_of(&node["items"], depth + 1)]),
            (Some("object"), Some(properties)) => Shape::nested(
                Kind::Struct,
                properties.iter().map(|(name, property)| self.shape_of(property, depth + 1).named(name)),
            ),
            // An object without declared members is a map if all its values have one known type. With
            // `patternProperties`, `additionalProperties` does not cover all values.
            (Some("object"), None) if node.get("patternProperties").is_none() => {
                match self.shape_of(&node["additionalProperties"], depth + 1) {
                    Shape { kind: None, .. } => Shape::default(),
                    value => Shape::nested(Kind::Map, [Shape::of(Kind::String), value]),
                }
            }
            _ => Shape::default(),
        }
    }
}

/// The item, if there is exactly one.
fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// The shape of a value that has both shapes.
/// Two structs combine their members. Otherwise the first shape with a type wins.
fn both(mut first: Shape, second: Shape) -> Shape {
    match (first.kind, second.kind) {
        (None, _) => return second,
        (Some(Kind::Struct), Some(Kind::Struct)) => {}
        _ => return first,
    }
    for member in second.children {
        match first.position(&member.name) {
            Some(index) if first.children[index].kind.is_none() => first.children[index] = member,
            Some(_) => {}
            None => first.children.push(member),
        }
    }
    first
}
