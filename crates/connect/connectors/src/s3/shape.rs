//! The types of Avro and Parquet files, and their translation from Connect's schemas. For records without a schema,
//! the types are instead inferred from the values.

use connect_api::{Logical, Schema, Text, Type, Value};

/// The most digits that Spark, Athena and DuckDB read as a decimal.
const COMMON_PRECISION: i32 = 38;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Shape {
    pub kind: Kind,
    pub optional: bool,
    /// The value of a field that a record lacks.
    pub default: Option<Value>,
    /// Inference has seen an integer that a double cannot hold.
    pub has_long: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Kind {
    /// Inference has seen only nulls. Files have a string here.
    #[default]
    Unknown,
    Boolean,
    /// An integer of this many bits, up to 32.
    Int(i8),
    Long,
    Float,
    Double,
    /// A string. Other values are written as JSON.
    Text,
    Bytes,
    Decimal {
        precision: i32,
        scale: i32,
    },
    Date,
    Time,
    Timestamp,
    List(Box<Shape>),
    Map(Box<Shape>, Box<Shape>),
    Record {
        name: Option<Text>,
        fields: Vec<(Text, Shape)>,
    },
}

impl Shape {
    /// The shape of the values that have this Connect schema.
    pub(super) fn of(schema: &Schema) -> Shape {
        let kind = match (schema.logical(), &schema.kind) {
            (Some(Logical::Decimal(scale)), _) => {
                let declared = schema.parameter("connect.decimal.precision").and_then(|text| text.parse::<i32>().ok());
                // Without a declared precision, the common one applies if it leaves at least half of its digits before
                // the point. A larger scale gets at least `COMMON_PRECISION` digits there.
                let fallback = if scale <= COMMON_PRECISION / 2 {
                    COMMON_PRECISION
                } else {
                    64.max(scale.saturating_add(COMMON_PRECISION))
                };
                // Avro and Parquet allow no negative scale. It becomes 0, and the precision grows by the zeros that
                // this appends. The precision must also be positive and at least the scale.
                let precision = declared.map_or(fallback, |digits| digits.saturating_sub(scale.min(0)));
                Kind::Decimal { precision: precision.max(scale).max(1), scale: scale.max(0) }
            }
            (Some(Logical::Date), _) => Kind::Date,
            (Some(Logical::Time), _) => Kind::Time,
            (Some(Logical::Timestamp), _) => Kind::Timestamp,
            (None, Type::Int8) => Kind::Int(8),
            (None, Type::Int16) => Kind::Int(16),
            (None, Type::Int32) => Kind::Int(32),
            (None, Type::Int64) => Kind::Long,
            (None, Type::Float32) => Kind::Float,
            (None, Type::Float64) => Kind::Double,
            (None, Type::Boolean) => Kind::Boolean,
            (None, Type::String) => Kind::Text,
            (None, Type::Bytes) => Kind::Bytes,
            (None, Type::Array(item)) => Kind::List(Box::new(Shape::of(item))),
            (None, Type::Map(key, value)) => {
                // A map's key cannot be null in Parquet.
                Kind::Map(Box::new(Shape { optional: false, ..Shape::of(key) }), Box::new(Shape::of(value)))
            }
            // Parquet cannot store a struct without fields, so its values are written as JSON text.
            (None, Type::Struct(fields)) if fields.is_empty() => Kind::Text,
            (None, Type::Struct(fields)) => Kind::Record {
                name: schema.name.clone(),
                fields: fields.iter().map(|field| (field.name.clone(), Shape::of(&field.schema))).collect(),
            },
        };
        Shape { kind, optional: schema.optional, default: schema.default.clone(), has_long: false }
    }

    /// The shape of a file's rows, which are never null.
    pub(super) fn into_root(self) -> Shape {
        Shape { optional: false, ..self }
    }
}
