//! The types that a JSON Schema allows for a value and for its properties. They decide how input without types of its
//! own, such as a CSV cell, becomes JSON.

use super::JsonSchema;
use super::model::{Combinator, Id, Model, Object, Shape};

/// The kinds of JSON value that a schema may accept. Keywords such as `not` and `pattern` can still reject a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Types(u8);

#[allow(missing_docs, reason = "the names are JSON Schema's")]
impl Types {
    pub const NONE: Types = Types(0);
    pub const NULL: Types = Types(1);
    pub const BOOLEAN: Types = Types(2);
    pub const INTEGER: Types = Types(4);
    /// It contains [`Types::INTEGER`].
    pub const NUMBER: Types = Types(4 | 8);
    pub const STRING: Types = Types(16);
    pub const ARRAY: Types = Types(32);
    pub const OBJECT: Types = Types(64);
    pub const ALL: Types = Types(127);

    /// Whether all kinds of `other` are allowed.
    pub fn contains(self, other: Types) -> bool {
        self.0 & other.0 == other.0
    }

    /// The types that a combination allows: those of every part for `allOf`, and otherwise those of any part.
    fn combined(combinator: Combinator, parts: impl Iterator<Item = Types>) -> Types {
        Types(match combinator {
            Combinator::All => parts.fold(Types::ALL.0, |all, part| all & part.0),
            Combinator::Any | Combinator::One => parts.fold(0, |any, part| any | part.0),
        })
    }

    /// The type of a value, from the first byte of its JSON text.
    fn of_literal(json: &str) -> Types {
        match json.as_bytes().first() {
            Some(b'n') => Types::NULL,
            Some(b't' | b'f') => Types::BOOLEAN,
            Some(b'"') => Types::STRING,
            Some(b'[') => Types::ARRAY,
            Some(b'{') => Types::OBJECT,
            _ => Types::NUMBER,
        }
    }
}

impl JsonSchema {
    /// The types of the whole value.
    pub fn types(&self) -> Types {
        self.model.types(self.model.root)
    }

    /// The names of the properties that the schema declares or requires, sorted.
    pub fn property_names(&self) -> Vec<&str> {
        let mut objects = Vec::new();
        self.model.collect_objects(self.model.root, &mut objects);
        let names = objects.into_iter().flat_map(|object| object.properties.keys().chain(&object.required));
        std::collections::BTreeSet::from_iter(names.map(String::as_str)).into_iter().collect()
    }

    /// The types of a property. `None` stands for any property that is not declared.
    pub fn property_types(&self, name: Option<&str>) -> Types {
        self.model.property_types(self.model.root, name)
    }

    /// Whether every valid object has this property.
    pub fn requires(&self, name: &str) -> bool {
        self.model.requires(self.model.root, name)
    }
}

// The builder has limited the depth and the number of the subschemas that apply to one value.
impl Model {
    /// The types that the subschema `id` may accept.
    fn types(&self, id: Id) -> Types {
        match self.shape(id) {
            // `shape` has followed any `$ref`. `not` and `if` are not analysed, so they rule out no type.
            Shape::Any | Shape::Ref(_) | Shape::Not(_) | Shape::Conditional(_) => Types::ALL,
            Shape::Never => Types::NONE,
            Shape::Null => Types::NULL,
            Shape::Boolean => Types::BOOLEAN,
            Shape::Number { is_integer: true, .. } => Types::INTEGER,
            Shape::Number { .. } => Types::NUMBER,
            Shape::String { .. } => Types::STRING,
            Shape::Array(_) => Types::ARRAY,
            Shape::Object(_) => Types::OBJECT,
            Shape::Enum(values) => {
                Types::combined(Combinator::Any, values.values().map(|value| Types::of_literal(value)))
            }
            Shape::Const(_, text) => Types::of_literal(text),
            Shape::Combined(combinator, parts) => {
                Types::combined(*combinator, parts.iter().map(|part| self.types(*part)))
            }
        }
    }

    /// Collects the object schemas that apply to the value itself, through any combinations.
    fn collect_objects<'a>(&'a self, id: Id, objects: &mut Vec<&'a Object>) {
        match self.shape(id) {
            Shape::Object(object) => objects.push(object),
            Shape::Combined(_, parts) => parts.iter().for_each(|part| self.collect_objects(*part, objects)),
            _ => {}
        }
    }

    /// The types of the property `name` under the subschema `id`. `None` is any property that is not declared.
    fn property_types(&self, id: Id, name: Option<&str>) -> Types {
        match self.shape(id) {
            Shape::Object(object) => match name.and_then(|name| object.properties.get(name)) {
                Some(property) => self.types(*property),
                None => {
                    // `additionalProperties` or a schema of `patternProperties` applies. The patterns are not matched
                    // against the name, so the types of all of them count.
                    let others = object.patterns.values().chain([&object.additional]);
                    Types::combined(Combinator::Any, others.map(|other| self.types(*other)))
                }
            },
            Shape::Combined(combinator, parts) => {
                let parts: Vec<Types> = parts.iter().map(|part| self.property_types(*part, name)).collect();
                // An alternative of `anyOf` or `oneOf` that does not mention the property allows every type, which
                // would hide the type that another one declares for it.
                let is_declared = parts.iter().any(|part| ![Types::ALL, Types::NONE].contains(part));
                // So if any part allows some types but not all, the parts that allow everything are left out.
                Types::combined(*combinator, parts.into_iter().filter(|part| !is_declared || *part != Types::ALL))
            }
            // A shape that accepts objects without describing them allows any property. Other shapes allow none.
            _ if self.types(id).contains(Types::OBJECT) => Types::ALL,
            _ => Types::NONE,
        }
    }

    /// Whether every object that the subschema `id` accepts has the property.
    fn requires(&self, id: Id, name: &str) -> bool {
        match self.shape(id) {
            Shape::Object(object) => object.required.contains(name),
            Shape::Combined(Combinator::All, parts) => parts.iter().any(|part| self.requires(*part, name)),
            Shape::Combined(_, parts) => parts.iter().all(|part| self.requires(*part, name)),
            // That is trivially true of a shape that accepts no object, such as the null of a nullable object.
            _ => !self.types(id).contains(Types::OBJECT),
        }
    }
}
