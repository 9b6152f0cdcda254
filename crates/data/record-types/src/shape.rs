//! A declared type, whatever the format of its schema is.

use std::sync::Arc;

use formats::Codec;
use formats::schema::Schema;

use crate::{Kind, avro, connect, json_schema, protobuf};

/// The deepest nesting of a value that gets columns.
pub const MAX_DEPTH: usize = 24;
/// The most types of one shape. Named types can double it at each level.
const MAX_SHAPE_TYPES: usize = 4000;
/// The column of a value that is no struct.
pub const VALUE_COLUMN: &str = "value";

/// A declared type.
#[derive(Clone, Debug, Default)]
pub struct Shape {
    /// The name of the field that has it.
    pub name: String,
    /// `None` if no column can hold it, as for a type that is nested too deeply.
    pub kind: Option<Kind>,
    /// How its values are written.
    pub encoding: Encoding,
    /// What `kind` leaves out, because Iceberg has no such type.
    pub detail: Option<Detail>,
    /// The JSON of the value that its field has in a record of a schema without that field.
    pub default: Option<String>,
    /// Identifies a Protobuf field whatever its name. It is stored as the column's description.
    pub number: Option<String>,
    /// The earlier names of an Avro field.
    pub aliases: Vec<String>,
    /// The number and the name of each value of a Protobuf enum.
    pub symbols: Vec<(i32, String)>,
    /// The values of another format's enum, in their order. A position does not identify a value across versions.
    pub labels: Vec<String>,
    /// Whether it is the text of a UUID.
    pub is_uuid: bool,
    /// The fields of a struct, the element of a list, or the key and the value of a map.
    pub children: Vec<Arc<Shape>>,
    /// The types of a union in JSON, whose values do not name their branch.
    pub alternatives: Vec<Arc<Shape>>,
    /// It repeats another member in the form of an earlier version, and fills only columns that exist.
    pub is_copy: bool,
    /// It is from a JSON Schema with open types. Its field keeps a column whose type was inferred from the values.
    pub is_inferred_too: bool,
    /// For Debezium's `Bits`, the bytes of each value, or 0 if that varies.
    pub bits_width: Option<usize>,
    /// Whether it or one of its parts has a `bits_width`.
    pub has_bits: bool,
}

/// How a datum differs from the column's values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// It does not.
    #[default]
    Plain,
    /// A time in milliseconds.
    Millis,
    /// A timestamp in ISO 8601.
    Iso,
    /// The unscaled value of a decimal with this scale, as bytes.
    Unscaled(i32),
    /// Debezium's struct of a scale and an unscaled value.
    VariableScale,
}

/// A type that is not a [`Kind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// A time of this kind in nanoseconds.
    Nanos(Kind),
    /// A date or a time of this kind as text in ISO 8601. It ends in `Z`, although it has no zone.
    Iso(Kind),
    /// A length of time: Protobuf's `Duration`, or a number of microseconds.
    Duration,
    /// The kind only stands in for the type, as a struct does for a union. The value's JSON has another form.
    Substitute,
}

impl Shape {
    /// The shape of a registered schema, and whether its payloads are JSON as Connect writes it.
    pub fn of_codec(codec: &Codec) -> (Shape, bool) {
        match (codec.schema(), codec.message()) {
            (Schema::Avro(schema), _) => (avro::shape(&schema), false),
            (_, Some(message)) => (protobuf::shape(message), false),
            // Only a Protobuf codec has a message, so JSON Schema is left. It is mapped through Connect's data model if
            // that can express it, and otherwise directly. Connect's converter writes `connect.index` into the schemas
            // that it registers, which shows that the payloads are Connect's.
            (schema, None) => {
                // The search and the mapping below do not need the registry's normalized form of the text.
                let normalize = false;
                let text = schema.stored_text(normalize);
                match formats::values::schema_of(codec, Default::default()) {
                    Some(mapped) => (connect::shape(&mapped), text.contains("\"connect.index\"")),
                    None => (json_schema::shape(&text), false),
                }
            }
        }
    }

    pub(crate) fn with_detail(self, detail: Detail) -> Shape {
        Shape { detail: Some(detail), ..self }
    }

    pub(crate) fn of(kind: Kind) -> Shape {
        Shape { kind: Some(kind), ..Shape::default() }
    }

    pub(crate) fn encoded(kind: Kind, encoding: Encoding) -> Shape {
        Shape { encoding, ..Shape::of(kind) }
    }

    pub(crate) fn nested(kind: Kind, children: impl IntoIterator<Item = Shape>) -> Shape {
        let children = Vec::from_iter(children.into_iter().map(Arc::new));
        Shape { has_bits: children.iter().any(|child| child.has_bits), children, ..Shape::of(kind) }
    }

    pub(crate) fn named(self, name: &str) -> Shape {
        Shape { name: name.to_owned(), ..self }
    }

    /// A decimal that Iceberg cannot hold, because of a negative scale or too many digits, becomes its text. An unknown
    /// precision counts as the highest.
    pub(crate) fn decimal(precision: Option<u32>, scale: i32) -> Shape {
        let max = u32::from(Kind::MAX_PRECISION);
        // Iceberg needs a precision of at least 1, and of at least the scale.
        let precision = precision.unwrap_or(max).max(scale.max(1).cast_unsigned());
        let kind = match u8::try_from(scale) {
            Ok(scale) if precision <= max => Kind::Decimal { precision: precision as u8, scale },
            _ => Kind::String,
        };
        Shape::encoded(kind, Encoding::Unscaled(scale))
    }

    /// The position of the field with this name.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.children.iter().position(|child| child.name == name)
    }
}

/// Bounds the translation of a schema.
#[derive(Default)]
pub(crate) struct Budget {
    types: usize,
}

impl Budget {
    /// Counts one more type, and returns whether it is within the limits on their number and their depth.
    pub(crate) fn allows(&mut self, depth: usize) -> bool {
        self.types += 1;
        self.types <= MAX_SHAPE_TYPES && depth < MAX_DEPTH
    }
}
