//! Schemas of keys, values and headers.

use std::ops::Deref;
use std::sync::Arc;

use crate::{Text, Value};

const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
const DATE: &str = "org.apache.kafka.connect.data.Date";
const TIME: &str = "org.apache.kafka.connect.data.Time";
const TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";

/// The physical type of a value.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the names are Connect's")]
pub enum Type {
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Boolean,
    String,
    Bytes,
    Array(Schema),
    Map(Schema, Schema),
    Struct(Vec<Field>),
}

impl Type {
    /// Connect's name of the type, in lower case.
    pub fn name(&self) -> &'static str {
        match self {
            Type::Int8 => "int8",
            Type::Int16 => "int16",
            Type::Int32 => "int32",
            Type::Int64 => "int64",
            Type::Float32 => "float32",
            Type::Float64 => "float64",
            Type::Boolean => "boolean",
            Type::String => "string",
            Type::Bytes => "bytes",
            Type::Array(_) => "array",
            Type::Map(..) => "map",
            Type::Struct(_) => "struct",
        }
    }
}

/// One of Connect's own logical types. Each has its own variant of [`Value`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logical {
    /// Bytes with an unscaled value, and this scale.
    Decimal(i32),
    /// An int32 with days since 1970.
    Date,
    /// An int32 with milliseconds since midnight.
    Time,
    /// An int64 with milliseconds since 1970 UTC.
    Timestamp,
}

/// A field of a struct.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// The name.
    pub name: Text,
    /// The schema of its values.
    pub schema: Schema,
}

impl Field {
    /// A field.
    pub fn new(name: impl Into<Text>, schema: Schema) -> Field {
        Field { name: name.into(), schema }
    }
}

/// The content of a [`Schema`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct SchemaParts {
    /// The physical type.
    pub kind: Type,
    /// Whether the value may be null.
    pub optional: bool,
    /// The name. Logical types are recognized by it.
    pub name: Option<Text>,
    /// The version.
    pub version: Option<i32>,
    /// The description.
    pub doc: Option<Text>,
    /// Parameters, in the order in which they are written.
    pub parameters: Vec<(Text, Text)>,
    /// The default value.
    pub default: Option<Value>,
}

/// An immutable schema. Clones share it.
///
/// Make a schema once and clone it for each record: converters and transforms cache their work by [`Schema::is`].
#[derive(Clone, Debug)]
pub struct Schema(Arc<SchemaParts>);

impl Schema {
    /// A required schema without a name.
    pub fn of(kind: Type) -> Schema {
        let parameters = Vec::new();
        let parts =
            SchemaParts { kind, optional: false, name: None, version: None, doc: None, parameters, default: None };
        Schema(Arc::new(parts))
    }

    /// A required struct.
    pub fn structure(fields: impl IntoIterator<Item = Field>) -> Schema {
        Schema::of(Type::Struct(fields.into_iter().collect()))
    }

    /// A required logical type.
    pub fn of_logical(logical: Logical) -> Schema {
        let schema = match logical {
            Logical::Decimal(scale) => {
                Schema::of(Type::Bytes).named(DECIMAL).with_parameter("scale", scale.to_string())
            }
            Logical::Date => Schema::of(Type::Int32).named(DATE),
            Logical::Time => Schema::of(Type::Int32).named(TIME),
            Logical::Timestamp => Schema::of(Type::Int64).named(TIMESTAMP),
        };
        // Connect's logical types have the version 1.
        schema.with_version(1)
    }

    /// A copy with changes.
    #[must_use]
    pub fn with(mut self, change: impl FnOnce(&mut SchemaParts)) -> Schema {
        change(Arc::make_mut(&mut self.0));
        self
    }

    /// A copy that allows null, or does not.
    #[must_use]
    pub fn with_optional(self, optional: bool) -> Schema {
        self.with(|parts| parts.optional = optional)
    }

    /// A copy with this name.
    #[must_use]
    pub fn named(self, name: impl Into<Text>) -> Schema {
        self.with(|parts| parts.name = Some(name.into()))
    }

    /// A copy with this version.
    #[must_use]
    pub fn with_version(self, version: i32) -> Schema {
        self.with(|parts| parts.version = Some(version))
    }

    /// A copy with this default value.
    #[must_use]
    pub fn with_default(self, default: impl Into<Value>) -> Schema {
        self.with(|parts| parts.default = Some(default.into()))
    }

    /// A copy with one more parameter.
    #[must_use]
    pub fn with_parameter(self, key: impl Into<Text>, value: impl Into<Text>) -> Schema {
        self.with(|parts| parts.parameters.push((key.into(), value.into())))
    }

    /// Whether both are clones of one schema. This costs one comparison of pointers.
    pub fn is(&self, other: &Schema) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The value of a parameter.
    pub fn parameter(&self, key: &str) -> Option<&str> {
        self.parameters.iter().find(|(name, _)| **name == *key).map(|(_, value)| &**value)
    }

    /// The fields of a struct. Other types have none.
    pub fn fields(&self) -> &[Field] {
        match &self.kind {
            Type::Struct(fields) => fields,
            _ => &[],
        }
    }

    /// The position of a field.
    pub fn field_index(&self, name: &str) -> Option<usize> {
        self.fields().iter().position(|field| *field.name == *name)
    }

    /// The logical type, if the name and the physical type are those of one of Connect's own.
    pub fn logical(&self) -> Option<Logical> {
        match (&self.kind, self.name.as_deref()?) {
            (Type::Bytes, DECIMAL) => self.parameter("scale")?.parse().ok().map(Logical::Decimal),
            (Type::Int32, DATE) => Some(Logical::Date),
            (Type::Int32, TIME) => Some(Logical::Time),
            (Type::Int64, TIMESTAMP) => Some(Logical::Timestamp),
            _ => None,
        }
    }
}

impl Deref for Schema {
    type Target = SchemaParts;

    fn deref(&self) -> &SchemaParts {
        &self.0
    }
}

impl PartialEq for Schema {
    fn eq(&self, other: &Schema) -> bool {
        self.is(other) || self.0 == other.0
    }
}
