//! Maps MySQL's types to Debezium's schemas, and cells to Connect's values.

use std::net::IpAddr;

use connect_api::{Bytes, Config, Logical, Schema, Struct, Type, Value};
use connector_support::digits;
use connector_support::hex::unhex;

use super::catalog::{Column, SqlType};
use super::charset::Charset;
use super::input::Input;
use super::json;
use super::rows::Cell;
use crate::debezium::envelopes::has_optional_defaults;
use crate::debezium::time::{DAY_US, Date, SECOND_US, Unit};
use crate::debezium::values::{self, Binary, decimal, semantic};

/// What a conversion has changed, and the remedy. The text completes the message "a value has …".
pub(super) type Loss = Option<&'static str>;

/// How the cells of a column are converted.
#[derive(Clone)]
pub(super) struct Codec {
    pub schema: Schema,
    sql: SqlType,
    charset: Charset,
    /// How dates and times are represented: as a count of some unit, as Connect's logical types, or as ISO 8601 text.
    unit: Unit,
    /// How bytes are represented (`binary.handling.mode`).
    binary: Binary,
    /// Whether `enable.time.adjuster` moves the years 0 to 99 to the range from 1970 to 2069.
    adjusts_years: bool,
    compacts_json: bool,
}

impl Codec {
    /// `is_boolean` says that a configured converter makes this TINYINT a boolean.
    pub(super) fn new(column: &Column, is_boolean: bool, config: &Config) -> Codec {
        let sql = column.sql;
        let mode = config.text("time.precision.mode");
        let binary = Binary::of(config);
        // `time.precision.mode` chooses the unit by whether the type is a time of day, and by its digits after the
        // point.
        let unit = match sql {
            SqlType::Time(digits) => Unit::of(mode, true, digits),
            SqlType::DateTime(digits) => Unit::of(mode, false, digits),
            _ => Unit::of(mode, false, 0),
        };

        let mut codec = Codec {
            schema: if is_boolean { Schema::of(Type::Boolean) } else { schema(column, unit, config) },
            charset: Charset::Utf8,
            adjusts_years: config.flag("enable.time.adjuster"),
            compacts_json: config.text("json.string.formatting.mode") != "database",
            sql,
            unit,
            binary,
        };

        // Converters replace a null by its field's default. So a nullable column's field gets a default only if
        // `connector.class` is one of Debezium's class names.
        let default = column.default.as_ref().filter(|_| !column.is_optional || has_optional_defaults(config));
        let default = default.and_then(|text| {
            // The default's text is UTF-8, so the codec gets the column's character set only afterwards. A loss is not
            // reported.
            let value = codec.convert(&parse(sql, text)?, &mut None);
            // A zero date does not fit the schema, so a required column gets the start of 1970 in its place.
            value.or_else(|| (!column.is_optional && text.starts_with("0000")).then(|| codec.zero()))
        });
        codec.schema = codec
            .schema
            .with(|parts| (parts.optional, parts.default) = (parts.optional || column.is_optional, default));
        Codec { charset: column.charset.clone(), ..codec }
    }

    /// What stands for a missing value in a required field.
    pub(super) fn zero(&self) -> Value {
        let text = match self.sql {
            SqlType::Date | SqlType::DateTime(_) | SqlType::Timestamp(_) => "1970-01-01",
            SqlType::Text | SqlType::Binary | SqlType::Enum | SqlType::Set => "",
            SqlType::Json => "{}",
            _ => "0",
        };
        parse(self.sql, text).and_then(|cell| self.convert(&cell, &mut None)).unwrap_or_default()
    }

    /// Converts a cell, which is one column's value as the database has it. Returns `None` if the schema cannot hold
    /// the value. If the conversion changes the value, `loss` gets the first such change.
    pub(super) fn convert(&self, cell: &Cell, loss: &mut Loss) -> Option<Value> {
        let mut note = |is_lost: bool, what| *loss = loss.or(is_lost.then_some(what));
        // `us` is in microseconds: a whole TIME, or the time of day of a date. `Unit::Connect` selects Connect's
        // logical types, which have only milliseconds.
        if let (Cell::Time(us) | Cell::DateTime(_, us), SqlType::Time(_) | SqlType::DateTime(_)) = (cell, self.sql) {
            note(self.unit == Unit::Connect && us % 1000 != 0, "lost its microseconds; remove `time.precision.mode`");
        }
        Some(match (cell, self.sql, &self.schema.kind) {
            (Cell::Bytes(bytes), ..) => self.bytes(bytes)?,
            (Cell::Integer(number), _, Type::Boolean) => {
                note(!matches!(number, 0 | 1), "become a boolean, but is not 0 or 1; set the converter's `selector`");
                Value::Boolean(*number > 0)
            }
            // A BIT(n) becomes the little-endian bytes that hold its n bits.
            (Cell::Integer(number), SqlType::Bit(bits), _) => {
                Bytes::copy_from_slice(number.to_le_bytes().get(..bits.div_ceil(8))?).into()
            }
            (Cell::Integer(number), SqlType::Integer { .. } | SqlType::Year, kind) => match kind {
                Type::Int8 => Value::Int8((*number).try_into().ok()?),
                Type::Int16 => Value::Int16((*number).try_into().ok()?),
                Type::Int32 => Value::Int32((*number).try_into().ok()?),
                Type::Int64 => {
                    note(*number > i64::MAX.into(), "become negative; set `bigint.unsigned.handling.mode=precise`");
                    Value::Int64(*number as i64)
                }
                // This is a BIGINT UNSIGNED as a decimal with the scale 0.
                _ => values::small(*number, 0)?.into(),
            },
            (Cell::Float(number), _, Type::Float32) => Value::Float32(*number as f32),
            (Cell::Float(number), _, Type::Float64) => Value::Float64(*number),
            (Cell::Decimal(number), SqlType::Decimal { scale, .. }, kind) => match kind {
                Type::Bytes => number.with_scale(scale as i32).ok()?.into(),
                Type::String => number.to_string().into(),
                _ => {
                    let text = number.to_string();
                    note(
                        !digits::fits::<f64>(&text),
                        "lost digits; set `decimal.handling.mode` to `precise` or `string`",
                    );
                    Value::Float64(text.parse().ok()?)
                }
            },
            // A TIME can be negative or longer than a day, but Connect's Time and ISO 8601 text hold only a time of
            // day.
            (Cell::Time(us), ..) if matches!(self.unit, Unit::Connect | Unit::Iso) && !(0..DAY_US).contains(us) => {
                return None;
            }
            (Cell::Time(us), SqlType::Time(_), _) => self.unit.time(*us)?,
            (Cell::DateTime(date, us), sql, _) => {
                // This rejects an invalid date, such as 0000-00-00.
                jiff::civil::Date::new(date.year as i16, date.month as i8, date.day as i8).ok()?;
                let century = match date.year {
                    0..70 if self.adjusts_years => 2000,
                    70..100 if self.adjusts_years => 1900,
                    _ => 0,
                };
                note(century > 0, "been moved from a year before 100; set `enable.time.adjuster=false`");
                let date = Date { year: date.year + century, ..*date };
                match sql {
                    SqlType::Date => self.unit.date(&date)?,
                    // The last argument is the digits after the point, which only ISO 8601 text uses.
                    SqlType::DateTime(_) => self.unit.timestamp(&date, *us, 0)?,
                    // A TIMESTAMP is always ISO 8601 text. The start of 1970 is the placeholder for a zero date, and
                    // for a default of the current time.
                    SqlType::Timestamp(_) if (date.year, date.month, date.day, *us) == (1970, 1, 1, 0) => {
                        // With 0 digits, the text has only as many digits after the point as it needs.
                        Unit::Iso.timestamp(&date, 0, 0)?
                    }
                    SqlType::Timestamp(digits) => Unit::Iso.timestamp(&date, *us, digits)?,
                    _ => return None,
                }
            }
            _ => return None,
        })
    }

    /// Converts a cell of bytes. Returns `None` if they are invalid for the type or the character set.
    fn bytes(&self, bytes: &Bytes) -> Option<Value> {
        Some(match self.sql {
            SqlType::Json if self.compacts_json => json::compact(std::str::from_utf8(bytes).ok()?).into(),
            SqlType::Text | SqlType::Enum | SqlType::Set | SqlType::Json => self.charset.decode(bytes)?.into(),
            SqlType::Binary => self.binary.value(bytes.clone()),
            SqlType::Vector => {
                Value::Array(bytes.as_chunks().0.iter().map(|float| f32::from_le_bytes(*float).into()).collect())
            }
            SqlType::Uuid => values::uuid_text(bytes.first_chunk()?).into(),
            SqlType::Inet if bytes.len() == 4 => IpAddr::from(*bytes.first_chunk::<4>()?).to_string().into(),
            SqlType::Inet => IpAddr::from(*bytes.first_chunk::<16>()?).to_string().into(),
            SqlType::Point | SqlType::Geometry => {
                // A 4-byte SRID precedes little-endian WKB. `le(n)` reads a little-endian integer of n bytes.
                let srid = Value::from(Some(Input(bytes).le(4)? as i32).filter(|srid| *srid != 0));
                let coordinate = |at| Some(Value::Float64(f64::from_bits(Input(bytes.get(at..)?).le(8)?)));
                // The SRID takes 4 bytes, and WKB's byte order and type take 5, so a point's coordinates are at 9 and
                // 17. The null is a geometry's `extensions`.
                let values = match self.sql {
                    SqlType::Point => vec![coordinate(9)?, coordinate(17)?, bytes.slice(4..).into(), srid],
                    _ => vec![bytes.slice(4..).into(), srid, Value::Null],
                };
                Struct::new(self.schema.clone(), values).into()
            }
            _ => return None,
        })
    }
}

/// Debezium's schema for a column, without optionality and default. `semantic` gives a schema one of Debezium's names.
fn schema(column: &Column, unit: Unit, config: &Config) -> Schema {
    let decimal = |precision: usize, scale: usize| {
        Schema::of_logical(Logical::Decimal(scale as i32))
            .with_parameter("connect.decimal.precision", precision.to_string())
    };
    let allowed = || Vec::from_iter(column.labels.iter().map(|label| label.replace(',', "\\,"))).join(",");
    match column.sql {
        // An unsigned integer needs one more byte as a signed one. So 9 is BIGINT UNSIGNED, which has up to 20 digits.
        SqlType::Integer { width, is_unsigned } => match width + usize::from(is_unsigned) {
            1 if config.text("tinyint.handling.mode") == "int8" => Schema::of(Type::Int8),
            1 | 2 => Schema::of(Type::Int16),
            3 | 4 => Schema::of(Type::Int32),
            9 if config.text("bigint.unsigned.handling.mode") == "precise" => decimal(20, 0),
            _ => Schema::of(Type::Int64),
        },
        // A FLOAT with a declared scale, such as FLOAT(7,4), gets 64 bits.
        SqlType::Float if !column.declared.contains(',') => Schema::of(Type::Float32),
        SqlType::Float | SqlType::Double => Schema::of(Type::Float64),
        SqlType::Decimal { precision, scale } => match config.text("decimal.handling.mode") {
            "double" => Schema::of(Type::Float64),
            "string" => Schema::of(Type::String),
            _ => decimal(precision, scale),
        },
        SqlType::Bit(1) => Schema::of(Type::Boolean),
        SqlType::Bit(bits) => semantic(Type::Bytes, "data.Bits").with_parameter("length", bits.to_string()),
        SqlType::Year => semantic(Type::Int32, "time.Year"),
        SqlType::Date => unit.schema(Logical::Date),
        SqlType::Time(_) => unit.schema(Logical::Time),
        SqlType::DateTime(_) => unit.schema(Logical::Timestamp),
        SqlType::Timestamp(_) => semantic(Type::String, "time.ZonedTimestamp"),
        SqlType::Text | SqlType::Inet => Schema::of(Type::String),
        SqlType::Binary => Binary::of(config).schema(),
        SqlType::Enum => values::enum_schema(&allowed()),
        SqlType::Set => semantic(Type::String, "data.EnumSet").with_parameter("allowed", allowed()),
        SqlType::Json => semantic(Type::String, "data.Json"),
        SqlType::Uuid => semantic(Type::String, "data.Uuid"),
        SqlType::Point => values::point_schema(),
        SqlType::Geometry => values::geometry_schema(),
        SqlType::Vector => semantic(Type::Array(Schema::of(Type::Float32)), "data.FloatVector"),
    }
}

/// The cell of a constant, or `None` if `text` is no value of this type. Text stays UTF-8.
pub(super) fn parse(sql: SqlType, text: &str) -> Option<Cell> {
    let (whole, fraction) = text.trim_start_matches('-').split_once('.').unwrap_or((text.trim_start_matches('-'), ""));
    let mut parts = whole.split(['-', ' ', ':']).map(|part| part.parse::<u16>().ok().map(i64::from));
    // Takes the next three numbers, of a date or of a time. Missing ones are 0.
    let mut three =
        || Some([parts.next().unwrap_or(Some(0))?, parts.next().unwrap_or(Some(0))?, parts.next().unwrap_or(Some(0))?]);
    let clock = |[hours, minutes, seconds]: [i64; 3]| {
        // The format pads or truncates the fraction to six digits, which are microseconds.
        Some((hours * 3600 + minutes * 60 + seconds) * SECOND_US + format!("{fraction:0<6.6}").parse::<i64>().ok()?)
    };
    Some(match sql {
        SqlType::Integer { .. } | SqlType::Year => Cell::Integer(text.parse().ok()?),
        SqlType::Bit(_) => Cell::Integer(i128::from_str_radix(text.trim_matches(['b', '\'']), 2).ok()?),
        SqlType::Float | SqlType::Double => Cell::Float(text.parse().ok()?),
        SqlType::Decimal { .. } => Cell::Decimal(decimal(text)?),
        SqlType::Time(_) => Cell::Time(clock(three()?)? * if text.starts_with('-') { -1 } else { 1 }),
        SqlType::Date | SqlType::DateTime(_) | SqlType::Timestamp(_) => {
            let [year, month, day] = three()?;
            Cell::DateTime(Date { year, month, day }, clock(three()?)?)
        }
        SqlType::Uuid => Cell::Bytes(unhex(&text.replace('-', ""))?.into()),
        SqlType::Inet => Cell::Bytes(match text.parse().ok()? {
            IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
            IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
        }),
        SqlType::Binary if text.starts_with("0x") => Cell::Bytes(unhex(&text[2..])?.into()),
        _ => Cell::Bytes(Bytes::copy_from_slice(text.as_bytes())),
    })
}
