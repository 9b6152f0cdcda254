//! Maps PostgreSQL's types to Debezium's schemas, and the text of their values to Connect's values.

mod collections;
mod defaults;
mod geometry;
mod numeric;
mod temporal;

use connect_api::{Bytes, Config, ConfigError, Schema, Text, Type, Value};
use connector_support::hex::unhex;
use md5::{Digest, Md5};

use geometry::Shape;
use numeric::Numeric;
use temporal::Temporal;

use crate::debezium::keys::has_short_name;
use crate::debezium::values::{Binary, enum_schema, semantic, uuid};

/// A column's type, with domains resolved to their base type.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum SqlType {
    /// A base or range type, by its `pg_type.typname`.
    Named(String),
    Enum(Vec<String>),
    Array(Box<SqlType>),
    Other,
}

/// The handling modes of the configuration.
#[derive(Clone)]
pub(super) struct Modes {
    decimal: String,
    time: String,
    /// How `binary.handling.mode` represents bytes.
    pub binary: Binary,
    is_interval_text: bool,
    is_hstore_map: bool,
    /// The codec for a type without a mapping, unless such columns are left out.
    unknown: Option<(Codec, Schema)>,
    /// Debezium converts a `timetz` to UTC.
    keeps_time_offset: bool,
    money_digits: i32,
    /// The digits after the point in the server's `lc_monetary`.
    pub server_money_digits: i32,
    /// What stands for a large value, stored by TOAST, that an update did not change and that the WAL lacks.
    placeholder: Bytes,
}

impl Modes {
    pub(super) fn new(config: &Config) -> Result<Modes, ConfigError> {
        const PLACEHOLDER: &str = "unavailable.value.placeholder";
        const UNKNOWN: &str = "include.unknown.datatypes";
        let placeholder = match config.text(PLACEHOLDER).strip_prefix("hex:") {
            Some(digits) => unhex(digits).ok_or_else(|| ConfigError::new(PLACEHOLDER, "use pairs of hex digits"))?,
            None => config.text(PLACEHOLDER).into(),
        };
        let binary = Binary::of(config);
        let unknown = match config.get(UNKNOWN) {
            Some(_) => config.flag(UNKNOWN).then(|| (Codec::Unknown(binary), binary.schema())),
            None => Some((Codec::Text, Schema::of(Type::String))),
        };
        Ok(Modes {
            decimal: config.text("decimal.handling.mode").to_owned(),
            time: config.text("time.precision.mode").to_owned(),
            binary,
            is_interval_text: config.text("interval.handling.mode") == "string",
            is_hstore_map: config.text("hstore.handling.mode") == "map",
            unknown,
            keeps_time_offset: has_short_name(config),
            money_digits: config.count("money.fraction.digits") as i32,
            // The task replaces `server_money_digits` by the server's own value.
            server_money_digits: 2,
            placeholder: placeholder.into(),
        })
    }
}

/// How the text of a value is converted.
#[derive(Clone, Debug)]
pub(super) enum Codec {
    Boolean,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Text,
    Bytea(Binary),
    /// A type without a mapping, with `include.unknown.datatypes`. The bytes of its text become the value.
    Unknown(Binary),
    Bits {
        is_varying: bool,
    },
    Numeric(Numeric),
    Temporal(Temporal),
    Shape(Shape),
    Hstore,
    Array(Box<Codec>),
    Vector(Box<Codec>),
    SparseVector,
}

/// The codec and schema of a column, or `None` if records leave it out. `modifier` is `pg_attribute.atttypmod`.
pub(super) fn map(sql: &SqlType, modifier: i32, modes: &Modes) -> Option<(Codec, Schema)> {
    let unknown = || modes.unknown.clone();
    match sql {
        SqlType::Named(name) => map_named(name, modifier, modes).or_else(unknown),
        SqlType::Enum(labels) => Some((Codec::Text, enum_schema(&labels.join(",")))),
        SqlType::Other => unknown(),
        SqlType::Array(element) => {
            // Debezium has no mapping for arrays of these types.
            let unmapped = ["bit", "box", "interval", "money", "name", "point", "varbit", "xml"];
            if matches!(&**element, SqlType::Named(name) if unmapped.contains(&name.as_str())) {
                return unknown();
            }
            let (codec, schema) = map(element, modifier, modes)?;
            let schema = schema.with_optional(!matches!(**element, SqlType::Enum(_)));
            Some((Codec::Array(Box::new(codec)), Schema::of(Type::Array(schema))))
        }
    }
}

/// The codec and schema of a base or range type, or `None` if it has no mapping. `modifier` is the type's parameter,
/// such as the declared length of a bit string. `semantic` names a schema `io.debezium.NAME`.
fn map_named(name: &str, modifier: i32, modes: &Modes) -> Option<(Codec, Schema)> {
    let text = |name| (Codec::Text, semantic(Type::String, name));
    let vector = |codec, kind, name| (Codec::Vector(Box::new(codec)), semantic(Type::Array(Schema::of(kind)), name));
    Some(match name {
        "bool" => (Codec::Boolean, Schema::of(Type::Boolean)),
        // As in Debezium, a single bit is a boolean.
        "bit" | "varbit" if modifier == 1 => (Codec::Boolean, Schema::of(Type::Boolean)),
        "bit" | "varbit" => {
            // A negative modifier means that the column has no declared length.
            let length = if modifier < 0 { i32::MAX } else { modifier };
            (
                Codec::Bits { is_varying: name == "varbit" || modifier < 0 },
                semantic(Type::Bytes, "data.Bits").with_parameter("length", length.to_string()),
            )
        }
        "int2" => (Codec::Int16, Schema::of(Type::Int16)),
        "int4" => (Codec::Int32, Schema::of(Type::Int32)),
        "int8" | "oid" => (Codec::Int64, Schema::of(Type::Int64)),
        "float4" => (Codec::Float32, Schema::of(Type::Float32)),
        "float8" => (Codec::Float64, Schema::of(Type::Float64)),
        "text" | "varchar" | "bpchar" | "char" | "name" | "citext" | "isbn" | "inet" | "cidr" | "macaddr"
        | "macaddr8" | "int4range" | "int8range" | "numrange" | "tsrange" | "tstzrange" | "daterange" => {
            (Codec::Text, Schema::of(Type::String))
        }
        "json" | "jsonb" => text("data.Json"),
        "uuid" => text("data.Uuid"),
        "xml" => text("data.Xml"),
        "ltree" => text("data.Ltree"),
        "tsvector" => text("data.Tsvector"),
        "bytea" => (Codec::Bytea(modes.binary), modes.binary.schema()),
        // An hstore is a map of strings whose values may be null. Unless `hstore.handling.mode` is `map`, it becomes
        // JSON.
        "hstore" if modes.is_hstore_map => {
            let string = Schema::of(Type::String);
            (Codec::Hstore, Schema::of(Type::Map(string.clone(), string.with_optional(true))))
        }
        "hstore" => (Codec::Hstore, semantic(Type::String, "data.Json")),
        // The three vector types are those of the extension pgvector.
        "vector" => vector(Codec::Float64, Type::Float64, "data.DoubleVector"),
        "halfvec" => vector(Codec::Float32, Type::Float32, "data.FloatVector"),
        "sparsevec" => (Codec::SparseVector, collections::sparse_vector_schema()),
        _ => {
            return numeric::map(name, modifier, modes)
                .or_else(|| temporal::map(name, modifier, modes))
                .or_else(|| geometry::map(name));
        }
    })
}

impl Codec {
    /// Converts PostgreSQL's text. It returns `None` if `schema` cannot hold the value.
    pub(super) fn decode(&self, text: &Text, schema: &Schema) -> Option<Value> {
        Some(match self {
            // An empty `varbit(1)`.
            Codec::Boolean if text.is_empty() => return None,
            // A `bool` is `t` or `f`, and a single bit is `1` or `0`.
            Codec::Boolean => Value::Boolean(text.starts_with(['t', '1'])),
            Codec::Int16 => Value::Int16(text.parse().ok()?),
            Codec::Int32 => Value::Int32(text.parse().ok()?),
            Codec::Int64 => Value::Int64(text.parse().ok()?),
            Codec::Float32 => Value::Float32(text.parse().ok()?),
            Codec::Float64 => Value::Float64(text.parse().ok()?),
            Codec::Text => Value::String(text.clone()),
            Codec::Bytea(binary) => binary.value(unhex(text.strip_prefix("\\x")?)?.into()),
            Codec::Unknown(binary) => binary.value(text.as_bytes().clone()),
            Codec::Bits { .. } => bits(text),
            Codec::Numeric(numeric) => numeric.decode(text, schema)?,
            Codec::Temporal(temporal) => temporal.decode(text)?,
            Codec::Shape(shape) => shape.decode(text, schema)?,
            Codec::Hstore => collections::hstore_value(collections::hstore(text)?, schema),
            Codec::Array(element) => collections::array(text, element, schema)?,
            Codec::Vector(element) => {
                let items = text.trim_matches(['[', ']']).split(',');
                Value::Array(items.map(|item| element.decode(&text.slice_ref(item), schema)).collect::<Option<_>>()?)
            }
            Codec::SparseVector => collections::sparse_vector(text, schema)?,
        })
    }

    /// Whether [`Codec::loss`] can find anything.
    pub(super) fn may_lose(&self) -> bool {
        matches!(self, Codec::Bits { .. } | Codec::Numeric(_) | Codec::Temporal(_) | Codec::Shape(_) | Codec::Array(_))
    }

    /// What Debezium's format drops of this value, and the remedy.
    pub(super) fn loss(&self, text: &str) -> Option<&'static str> {
        match self {
            Codec::Bits { is_varying: true } if !text.starts_with('1') && text != "0" => {
                Some("its length, because the format has no leading zeros; use a bit column of a fixed length")
            }
            Codec::Numeric(numeric) => numeric.loss(text),
            Codec::Temporal(temporal) => temporal.loss(text),
            Codec::Shape(Shape::Polygon) => {
                let mut points = text.trim_matches(['(', ')']).split("),(");
                (points.next() == points.last()).then_some("its last point, which repeats the first; use a path")
            }
            // The text starts with the bounds only if the lower one is not 1.
            Codec::Array(_) if text.starts_with('[') => Some("its lower bound; use arrays that start at 1"),
            Codec::Array(element) if element.may_lose() => {
                let mut loss = None;
                // The first loss among the elements counts. If the array cannot be parsed, `decode` reports that.
                collections::elements(text, ',', |item| {
                    loss = loss.or_else(|| element.loss(&item?));
                    Some(())
                });
                loss
            }
            _ => None,
        }
    }

    /// Whether a handling mode has asked for the [loss](Codec::loss) of this value, as `double` does for decimals.
    pub(super) fn is_loss_requested(&self, text: &str) -> bool {
        match self {
            Codec::Numeric(numeric) => numeric.is_double(),
            Codec::Temporal(temporal) => *temporal != Temporal::ZonedTime,
            Codec::Array(element) => !text.starts_with('[') && element.is_loss_requested(text),
            _ => false,
        }
    }

    /// The value that stands for an unchanged TOAST value, if the schema can hold one.
    pub(super) fn placeholder(&self, schema: &Schema, modes: &Modes) -> Option<Value> {
        let bytes = &modes.placeholder;
        let text = String::from_utf8_lossy(bytes).into_owned();
        let signed = bytes.iter().map(|byte| *byte as i8);
        Some(match (self, &schema.kind) {
            (Codec::Hstore, _) => collections::hstore_value(vec![(text.clone(), Some(text))], schema),
            // The bytes of a decimal would be read as a number.
            (Codec::Numeric(_), Type::Bytes) => return None,
            (_, Type::String) => text.into(),
            (_, Type::Bytes) => bytes.clone().into(),
            // As in Debezium, an array of plain integers has the placeholder's bytes as Java's signed numbers, and an
            // array of UUIDs has their name-based UUID of version 3.
            (Codec::Array(element), Type::Array(items)) => Value::Array(match items.kind {
                Type::Int32 if items.name.is_none() => signed.map(|byte| Value::Int32(byte.into())).collect(),
                Type::Int64 if items.name.is_none() => signed.map(|byte| Value::Int64(byte.into())).collect(),
                _ if items.name.as_deref() == Some("io.debezium.data.Uuid") => {
                    vec![uuid(Md5::digest(bytes).into(), 3).into()]
                }
                _ => vec![element.placeholder(items, modes)?],
            }),
            _ => return None,
        })
    }
}

/// Converts a string of `0` and `1` to a little-endian number without trailing zero bytes.
fn bits(text: &str) -> Value {
    let byte = |digits: &[u8]| digits.iter().fold(0, |byte, digit| byte << 1 | digit & 1);
    Value::Bytes(text.trim_start_matches('0').as_bytes().rchunks(8).map(byte).collect())
}
