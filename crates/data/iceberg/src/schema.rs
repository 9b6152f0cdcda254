//! A table's schema as a tree of fields, with the Parquet levels of each, and its JSON form.

use std::ops::Range;

pub use record_types::Kind;
use serde_json::{Value, json};

use crate::{Error, Result};

/// A column, a member of a struct, or a part of a list or a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Identifies it in all schemas and files of its table. 0 until it has one.
    pub id: i32,
    /// Its name.
    pub name: String,
    /// Its type.
    pub kind: Kind,
    /// Whether it cannot be null.
    pub is_required: bool,
    /// Its description.
    pub doc: Option<String>,
    /// The fields within it.
    pub children: Vec<Field>,
    /// The definition level at which it is not null. [`Schema::new`] sets this and the next two.
    pub definition: i16,
    /// The number of enclosing lists and maps.
    pub depth: i16,
    /// The positions of its columns in a [`Batch`](crate::Batch).
    pub columns: Range<usize>,
}

impl Field {
    /// An optional field without children.
    pub fn new(name: impl Into<String>, kind: Kind) -> Field {
        Field::nested(name, kind, Vec::new())
    }

    /// An optional struct, list or map.
    pub fn nested(name: impl Into<String>, kind: Kind, mut children: Vec<Field>) -> Field {
        let names: &[&str] = match kind {
            Kind::List => &["element"],
            Kind::Map => &["key", "value"],
            _ => &[],
        };
        for (child, name) in children.iter_mut().zip(names) {
            child.name = (*name).to_owned();
            // A map's key cannot be null.
            child.is_required |= *name == "key";
        }
        let name = name.into();
        Field { id: 0, name, kind, is_required: false, doc: None, children, definition: 0, depth: 0, columns: 0..0 }
    }

    /// The child with this name.
    pub fn child(&self, name: &str) -> Option<&Field> {
        self.children.iter().find(|child| child.name == name)
    }

    /// The field with this id, at any depth.
    pub fn find(&self, id: i32) -> Option<&Field> {
        self.children.iter().find_map(|child| if child.id == id { Some(child) } else { child.find(id) })
    }

    /// The fields that have a column, in the order of the columns.
    pub fn leaves(&self) -> Vec<&Field> {
        if self.kind.is_nested() { self.children.iter().flat_map(Field::leaves).collect() } else { vec![self] }
    }

    /// Gives it and the fields within it the ids after `last_id`, unless they have one.
    pub fn assign_ids(&mut self, last_id: &mut i32) {
        if self.id == 0 {
            *last_id += 1;
            self.id = *last_id;
        }
        for child in self.children.iter_mut() {
            child.assign_ids(last_id);
        }
    }

    /// The highest id in it.
    pub fn last_id(&self) -> i32 {
        self.children.iter().map(Field::last_id).fold(self.id, i32::max)
    }

    /// The type with those of its children, such as `list<long>`.
    pub fn type_name(&self) -> String {
        let part = |child: &Field| match self.kind {
            Kind::Struct => format!("{}: {}", child.name, child.type_name()),
            _ => child.type_name(),
        };
        let parts: Vec<String> = self.children.iter().map(part).collect();
        if parts.is_empty() { self.kind.name() } else { format!("{}<{}>", self.kind.name(), parts.join(", ")) }
    }

    /// Sets the levels and the columns of this field and of those within it. `definition` and `depth` are the levels at
    /// which the field's parent exists, and `first_column` is the position of its first leaf.
    fn lay_out(&mut self, definition: i16, depth: i16, first_column: usize) {
        self.definition = definition + i16::from(!self.is_required);
        self.depth = depth;
        // In Parquet, a list or a map has a repeated group around its children, which adds one to both levels.
        let repeats = i16::from(matches!(self.kind, Kind::List | Kind::Map));
        let mut end = first_column + usize::from(!self.kind.is_nested());
        for child in &mut self.children {
            child.lay_out(self.definition + repeats, depth + repeats, end);
            end = child.columns.end;
        }
        self.columns = first_column..end;
    }

    /// The type as Iceberg's metadata has it: a name, or an object for a nested type.
    fn type_json(&self) -> Value {
        match (self.kind, &self.children[..]) {
            (Kind::List, [element]) => json!({
                "type": "list",
                "element-id": element.id, "element": element.type_json(), "element-required": element.is_required,
            }),
            (Kind::Map, [key, value]) => json!({
                "type": "map",
                "key-id": key.id, "key": key.type_json(),
                "value-id": value.id, "value": value.type_json(), "value-required": value.is_required,
            }),
            (Kind::Struct, fields) => {
                json!({"type": "struct", "fields": Vec::from_iter(fields.iter().map(Field::json))})
            }
            (kind, _) => kind.name().into(),
        }
    }

    fn json(&self) -> Value {
        let mut json =
            json!({"id": self.id, "name": self.name, "required": self.is_required, "type": self.type_json()});
        if let Some(doc) = &self.doc {
            json["doc"] = doc.as_str().into();
        }
        json
    }

    /// Makes a field from its parts in Iceberg's JSON, where `kind` is its type. `None` if one is invalid or not
    /// supported.
    fn parse(name: &str, id: &Value, required: &Value, kind: &Value) -> Option<Field> {
        // `part` parses a list's element, or a map's key or value. Its id and flag are members of the same object, such
        // as `element-id` and `element-required`. A map has no `key-required`: `nested` makes every key required.
        let part = |name: &str| {
            Field::parse(name, &kind[format!("{name}-id")], &kind[format!("{name}-required")], &kind[name])
        };
        let member = |json: &Value| {
            let field = Field::parse(json["name"].as_str()?, &json["id"], &json["required"], &json["type"])?;
            Some(Field { doc: json["doc"].as_str().map(str::to_owned), ..field })
        };
        let field = match kind["type"].as_str() {
            Some("list") => Field::nested(name, Kind::List, vec![part("element")?]),
            Some("map") => Field::nested(name, Kind::Map, vec![part("key")?, part("value")?]),
            Some("struct") => {
                let members: Vec<Field> = kind["fields"].as_array()?.iter().map(member).collect::<Option<_>>()?;
                // Parquet has no groups without fields.
                Field::nested(name, Kind::Struct, Some(members).filter(|members| !members.is_empty())?)
            }
            _ => Field::new(name, Kind::parse_primitive(kind.as_str()?)?),
        };
        Some(Field { id: id.as_i64()?.try_into().ok()?, is_required: *required == true, ..field })
    }

    /// Removes the other leaves, and the nested fields that become empty. Returns whether this field itself stays.
    fn keep_leaves(&mut self, is_kept: &impl Fn(&Field) -> bool) -> bool {
        self.children.retain_mut(|child| child.keep_leaves(is_kept));
        if self.kind.is_nested() { !self.children.is_empty() } else { is_kept(self) }
    }
}

/// The fields of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    root: Field,
}

impl Schema {
    /// A schema with these columns.
    pub fn new(fields: Vec<Field>) -> Schema {
        let mut root = Field { is_required: true, ..Field::nested("", Kind::Struct, fields) };
        // The row itself has the definition level 0 and the depth 0, and its columns start at position 0.
        root.lay_out(0, 0, 0);
        Schema { root }
    }

    /// The struct of a row.
    pub fn root(&self) -> &Field {
        &self.root
    }

    /// The schema with only these leaves. They keep their levels.
    pub fn project(&self, is_kept: impl Fn(&Field) -> bool) -> Schema {
        let mut root = self.root.clone();
        root.keep_leaves(&is_kept);
        Schema::new(root.children)
    }

    /// The form in a table's metadata.
    pub fn to_json(&self, schema_id: i32) -> Value {
        let mut json = self.root.type_json();
        json["schema-id"] = schema_id.into();
        json
    }

    /// Reads the form in a table's metadata.
    pub fn from_json(json: &Value) -> Result<Schema> {
        // The root is parsed as a required field without a name and with the id 0.
        let root = Field::parse("", &0.into(), &true.into(), json).filter(|root| root.kind == Kind::Struct);
        let root = root.ok_or_else(|| Error::invalid("the schema is invalid, or has a type that is not supported"))?;
        Ok(Schema::new(root.children))
    }
}
