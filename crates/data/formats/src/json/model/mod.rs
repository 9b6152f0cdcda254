//! A JSON Schema reduced to what compatibility compares. Each subschema has one shape; a mixture is an `allOf`.

mod build;

use std::collections::HashSet;

use indexmap::IndexMap;

/// An index into [`Model::shapes`].
pub(crate) type Id = usize;

/// The schema `true`, which also stands for an absent `items` or `additionalProperties`.
pub(crate) const ANY: Id = 0;

#[derive(Debug)]
pub(crate) struct Model {
    pub shapes: Vec<Shape>,
    pub root: Id,
    /// The subschemas that have a `default`.
    pub defaults: HashSet<Id>,
    /// The longest chain of subschemas that apply to one value.
    pub height: usize,
    /// The highest number of subschemas that apply to one value.
    pub width: usize,
    /// Whether a subschema has `$dynamicRef` or `$recursiveRef`. `height` and `width` do not follow them.
    pub has_dynamic_references: bool,
}

impl Model {
    /// Follows `$ref`. The builder has rejected cycles.
    pub fn shape(&self, mut id: Id) -> &Shape {
        while let Shape::Ref(target) = self.shapes[id] {
            id = target;
        }
        &self.shapes[id]
    }

    /// Whether the subschema has a `default`, or any that its chain of `$ref` leads to.
    pub fn has_default(&self, mut id: Id) -> bool {
        while let (Shape::Ref(target), false) = (&self.shapes[id], self.defaults.contains(&id)) {
            id = *target;
        }
        self.defaults.contains(&id)
    }
}

#[derive(Debug)]
pub(crate) enum Shape {
    Any,
    Never,
    Ref(Id),
    Null,
    Boolean,
    Number {
        is_integer: bool,
        bounds: Vec<Bound>,
        multiple_of: Option<String>,
    },
    String {
        bounds: Vec<Bound>,
        pattern: Option<String>,
    },
    Array(Box<Array>),
    Object(Box<Object>),
    /// Each value's comparable text, which is the same for equal JSON values, and its text for messages.
    Enum(Box<IndexMap<String, String>>),
    /// The comparable text, and the text for messages.
    Const(String, String),
    Not(Id),
    /// `if`, `then` and `else`, which are not compared.
    Conditional(Vec<Id>),
    Combined(Combinator, Vec<Id>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Combinator {
    All,
    Any,
    One,
}

impl Combinator {
    pub fn keyword(self) -> &'static str {
        match self {
            Self::All => "allOf",
            Self::Any => "anyOf",
            Self::One => "oneOf",
        }
    }
}

/// A keyword such as `maxLength`, and its number.
#[derive(Debug)]
pub(crate) struct Bound {
    pub keyword: &'static str,
    pub value: String,
}

#[derive(Debug)]
pub(crate) struct Array {
    pub bounds: Vec<Bound>,
    pub is_unique: bool,
    /// The positions of a tuple.
    pub prefix: Vec<Id>,
    /// All further items.
    pub rest: Id,
}

#[derive(Debug)]
pub(crate) struct Object {
    pub bounds: Vec<Bound>,
    pub properties: IndexMap<String, Id>,
    pub patterns: IndexMap<String, Id>,
    pub additional: Id,
    pub required: HashSet<String>,
    pub dependent_required: IndexMap<String, HashSet<String>>,
    pub dependent_schemas: IndexMap<String, Id>,
}

impl Shape {
    /// The shape's name in the messages about incompatible schemas. Shapes with the same label are of the same kind.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Any => "any value",
            Self::Never => "no value",
            Self::Ref(_) => "$ref",
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Number { is_integer: true, .. } => "integer",
            Self::Number { .. } => "number",
            Self::String { .. } => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
            Self::Enum(_) => "enum",
            Self::Const(..) => "const",
            Self::Not(_) => "not",
            Self::Conditional(_) => "if",
            Self::Combined(combinator, _) => combinator.keyword(),
        }
    }

    /// The subschemas that apply to the same value as this one.
    fn in_place(&self) -> Vec<Id> {
        match self {
            Self::Ref(id) | Self::Not(id) => vec![*id],
            Self::Conditional(ids) | Self::Combined(_, ids) => ids.clone(),
            Self::Object(object) => object.dependent_schemas.values().copied().collect(),
            _ => Vec::new(),
        }
    }
}
