//! PostgreSQL's geometric types and those of PostGIS, as structs with well-known binary (WKB).

use bytes::BufMut;
use connect_api::{Field, Schema, Struct, Type, Value};
use connector_support::hex::unhex;

use super::Codec;
use crate::debezium::values::{geometry_schema, optional, point_schema, required, shape_schema};

const WKB_POINT: u32 = 1;
const WKB_LINE_STRING: u32 = 2;
const WKB_POLYGON: u32 = 3;
/// The flag of extended WKB that says that an SRID follows the type.
const HAS_SRID: u32 = 0x2000_0000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::postgres) enum Shape {
    Point,
    Line,
    Circle,
    Box,
    Segment,
    Path,
    Polygon,
    Postgis,
}

/// The codec and schema of a geometric type, or `None` for any other.
pub(super) fn map(name: &str) -> Option<(Codec, Schema)> {
    let number = |name| Field::new(name, Schema::of(Type::Float64));
    let (shape, schema) = match name {
        "point" => (Shape::Point, point_schema()),
        "line" => {
            let fields = vec![number("a"), number("b"), number("c")];
            (Shape::Line, shape_schema("Line", "Geometry (LINE)", fields).with_optional(true))
        }
        "circle" => {
            let fields = vec![Field::new("center", point_schema()), number("radius")];
            (Shape::Circle, shape_schema("Circle", "Geometry (CIRCLE)", fields).with_optional(true))
        }
        "box" => (Shape::Box, geometry_schema()),
        "lseg" => (Shape::Segment, geometry_schema()),
        "path" => (Shape::Path, geometry_schema()),
        "polygon" => (Shape::Polygon, geometry_schema()),
        "geometry" => (Shape::Postgis, geometry_schema()),
        "geography" => (
            Shape::Postgis,
            shape_schema("Geography", "Geography", vec![required("wkb", Type::Bytes), optional("srid", Type::Int32)]),
        ),
        _ => return None,
    };
    Some((Codec::Shape(shape), schema))
}

impl Shape {
    pub(super) fn is_postgis(self) -> bool {
        self == Shape::Postgis
    }

    pub(super) fn decode(self, text: &str, schema: &Schema) -> Option<Value> {
        let mut values = if self.is_postgis() { postgis(text)? } else { self.builtin(text, schema)? };
        // The trailing fields that a value lacks, such as `extensions` for PostGIS, are null.
        values.resize(schema.fields().len(), Value::Null);
        Some(Struct::new(schema.clone(), values).into())
    }

    /// The values of the fields of `schema`, which comes from `map`, for one of PostgreSQL's own types. Their text has
    /// only numbers between punctuation, as in `<(1,2),3>`. Returns `None` if the text does not fit the shape.
    fn builtin(self, text: &str, schema: &Schema) -> Option<Vec<Value>> {
        let items = text.split(|letter| "()[]{}<>,".contains(letter)).filter(|item| !item.is_empty());
        let numbers: Vec<f64> = items.map(|item| item.parse().ok()).collect::<Option<_>>()?;
        // The types with `geometry_schema` have three fields: the WKB, the spatial reference id (SRID), which only
        // PostGIS has, and a map of extensions. That map keeps what WKB cannot express, such as the original type.
        let geometry = |kind, numbers: &[f64], extensions: &[(&str, &str)]| {
            let extensions = extensions.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
            vec![wkb(kind, numbers), Value::Null, Value::Map(extensions)]
        };
        Some(match (self, &numbers[..]) {
            (Shape::Point, &[x, y]) => point(x, y),
            // These are the coefficients of the equation `ax + by + c = 0`.
            (Shape::Line, &[a, b, c]) => vec![a.into(), b.into(), c.into()],
            // The first field is the center, a nested point struct.
            (Shape::Circle, &[x, y, radius]) => {
                vec![Struct::new(schema.fields().first()?.schema.clone(), point(x, y)).into(), radius.into()]
            }
            // A box has two opposite corners, and becomes the closed ring of all four.
            (Shape::Box, &[x1, y1, x2, y2]) => {
                geometry(WKB_POLYGON, &[x1, y1, x1, y2, x2, y2, x2, y1, x1, y1], &[("type", "box")])
            }
            (Shape::Segment, _) => geometry(WKB_LINE_STRING, &numbers, &[("type", "lseg")]),
            (Shape::Path, _) => {
                // An open path has square brackets.
                let closed = if text.starts_with('[') { "false" } else { "true" };
                geometry(WKB_LINE_STRING, &numbers, &[("type", "path"), ("closed", closed)])
            }
            (Shape::Polygon, &[x, y, ..]) => {
                // A ring in WKB must end with its first point.
                let closing: &[f64] = if numbers.ends_with(&[x, y]) { &[] } else { &[x, y] };
                geometry(WKB_POLYGON, &[&numbers, closing].concat(), &[("type", "polygon")])
            }
            _ => return None,
        })
    }
}

/// The fields of a point. The null is its SRID.
fn point(x: f64, y: f64) -> Vec<Value> {
    vec![x.into(), y.into(), wkb(WKB_POINT, &[x, y]), Value::Null]
}

/// Encodes a geometry from its coordinates, which alternate between x and y.
fn wkb(kind: u32, coordinates: &[f64]) -> Value {
    // The first byte marks little-endian order.
    let mut bytes = vec![1];
    bytes.put_u32_le(kind);
    if kind == WKB_POLYGON {
        // The number of rings.
        bytes.put_u32_le(1);
    }
    if kind != WKB_POINT {
        bytes.put_u32_le(coordinates.len() as u32 / 2);
    }
    bytes.extend(coordinates.iter().flat_map(|number| number.to_le_bytes()));
    Value::Bytes(bytes.into())
}

/// The bytes and the SRID of extended WKB in hex.
fn postgis(text: &str) -> Option<Vec<Value>> {
    let bytes = unhex(text)?;
    // The first byte is 1 for little-endian order. The type follows at 1, and the SRID at 5.
    let word = |at: usize| {
        let word = *bytes.get(at..)?.first_chunk()?;
        Some(if bytes[0] == 1 { u32::from_le_bytes(word) } else { u32::from_be_bytes(word) })
    };
    let srid = if word(1)? & HAS_SRID == 0 { None } else { Some(word(5)? as i32) };
    Some(vec![Value::Bytes(bytes.into()), srid.into()])
}
