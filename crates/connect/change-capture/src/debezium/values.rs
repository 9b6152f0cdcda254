//! The schemas and values of types other than dates and times.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use connect_api::{Bytes, Config, Data, Decimal, Field, Schema, Struct, Type, Value};
use connector_support::hex::hex;

/// The most digits that always fit an `i128`.
const MAX_SMALL_DIGITS: usize = 38;

/// The representation of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binary {
    Bytes,
    Base64,
    Base64Url,
    Hex,
}

impl Binary {
    pub(crate) fn of(config: &Config) -> Binary {
        match config.text("binary.handling.mode") {
            "base64" => Binary::Base64,
            "base64-url-safe" => Binary::Base64Url,
            "hex" => Binary::Hex,
            _ => Binary::Bytes,
        }
    }

    pub(crate) fn schema(self) -> Schema {
        Schema::of(if self == Binary::Bytes { Type::Bytes } else { Type::String })
    }

    pub(crate) fn value(self, bytes: Bytes) -> Value {
        match self {
            Binary::Bytes => bytes.into(),
            Binary::Base64 => STANDARD.encode(bytes).into(),
            Binary::Base64Url => URL_SAFE.encode(bytes).into(),
            Binary::Hex => hex(&bytes).into(),
        }
    }
}

/// A schema of version 1 with the name `io.debezium.NAME`.
pub(crate) fn semantic(kind: Type, name: &str) -> Schema {
    Schema::of(kind).named(format!("io.debezium.{name}")).with_version(1)
}

pub(crate) fn enum_schema(allowed: &str) -> Schema {
    semantic(Type::String, "data.Enum").with_parameter("allowed", allowed)
}

/// The text of a UUID of this version.
pub(crate) fn uuid(mut bytes: [u8; 16], version: u8) -> String {
    // Set the version and the variant bits of RFC 9562.
    bytes[6] = bytes[6] & 0x0f | version << 4;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    uuid_text(&bytes)
}

pub(crate) fn uuid_text(bytes: &[u8; 16]) -> String {
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex(&bytes[part])).join("-")
}

/// Orders entries as Java's `HashMap` iterates over them, which decides the text of Debezium's records.
pub(crate) fn sort_as_java_hash_map<T>(entries: &mut [(String, T)]) {
    // Java's table has a power of two of buckets, at least 16, and is at most three quarters full. It mixes the high
    // half of a hash into the low one.
    let buckets = (entries.len() * 4).div_ceil(3).next_power_of_two().max(16);
    entries.sort_by_cached_key(|(key, _)| {
        let hash = types::java_hash(key).cast_unsigned();
        (hash ^ hash >> 16) as usize % buckets
    });
}

/// Parses a decimal number without an exponent. A short one takes a faster path through `i128`.
/// The scale is the number of digits after the point, so `1.50` is 150 with the scale 2.
pub(crate) fn decimal(text: &str) -> Option<Decimal> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    if digits.len() > MAX_SMALL_DIGITS {
        return text.parse().ok();
    }
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let append = |number: i128, digit: u8| digit.is_ascii_digit().then(|| number * 10 + i128::from(digit - b'0'));
    let magnitude = whole.bytes().chain(fraction.bytes()).try_fold(0, append)?;
    small(if text.starts_with('-') { -magnitude } else { magnitude }, fraction.len() as i32)
}

/// A decimal with the fewest bytes that keep the sign, as Java's `BigInteger` writes them.
pub(crate) fn small(unscaled: i128, scale: i32) -> Option<Decimal> {
    let sign_bits = if unscaled < 0 { unscaled.leading_ones() } else { unscaled.leading_zeros() };
    // Drop the leading bytes that only repeat the sign, but keep at least one sign bit.
    let bytes = &unscaled.to_be_bytes()[(sign_bits as usize - 1) / 8..];
    Decimal::from_bytes(Bytes::copy_from_slice(bytes), scale).ok()
}

/// The schema of one of Debezium's geometric types.
pub(crate) fn shape_schema(name: &str, doc: &str, fields: Vec<Field>) -> Schema {
    semantic(Type::Struct(fields), &format!("data.geometry.{name}")).with(|parts| parts.doc = Some(doc.into()))
}

pub(crate) fn point_schema() -> Schema {
    let [x, y] = ["x", "y"].map(|name| required(name, Type::Float64));
    shape_schema("Point", "Geometry (POINT)", vec![x, y, optional("wkb", Type::Bytes), optional("srid", Type::Int32)])
}

pub(crate) fn geometry_schema() -> Schema {
    let extensions = optional("extensions", Type::Map(Schema::of(Type::String), Schema::of(Type::String)));
    let fields = vec![required("wkb", Type::Bytes), optional("srid", Type::Int32), extensions];
    shape_schema("Geometry", "Geometry", fields).with_version(2).with_optional(true)
}

pub(crate) fn required(name: &str, kind: Type) -> Field {
    Field::new(name, Schema::of(kind))
}

pub(crate) fn optional(name: &str, kind: Type) -> Field {
    Field::new(name, Schema::of(kind).with_optional(true))
}

pub(crate) fn structure(name: &str, fields: Vec<Field>) -> Schema {
    Schema::structure(fields).named(name).with_version(1)
}

pub(crate) fn data(schema: &Schema, values: Vec<Value>) -> Data {
    Data::new(schema.clone(), Struct::new(schema.clone(), values))
}
