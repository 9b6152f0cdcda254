//! The types of fields. They are those of Iceberg, which has one for nearly each type of the other formats.

/// The type of a field. Times count microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Iceberg's")]
pub enum Kind {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Date,
    Time,
    Timestamp,
    TimestampTz,
    String,
    Uuid,
    Fixed(u16),
    Binary,
    Struct,
    /// Its only child is the element.
    List,
    /// Its children are the key and the value.
    Map,
}

const NAMES: [(Kind, &str); 15] = [
    (Kind::Boolean, "boolean"),
    (Kind::Int, "int"),
    (Kind::Long, "long"),
    (Kind::Float, "float"),
    (Kind::Double, "double"),
    (Kind::Date, "date"),
    (Kind::Time, "time"),
    (Kind::Timestamp, "timestamp"),
    (Kind::TimestampTz, "timestamptz"),
    (Kind::String, "string"),
    (Kind::Uuid, "uuid"),
    (Kind::Binary, "binary"),
    (Kind::Struct, "struct"),
    (Kind::List, "list"),
    (Kind::Map, "map"),
];

impl Kind {
    /// The most digits of a decimal.
    pub const MAX_PRECISION: u8 = 38;

    /// Whether it has children instead of a column.
    pub fn is_nested(self) -> bool {
        matches!(self, Kind::Struct | Kind::List | Kind::Map)
    }

    /// Whether a column of a table has its values as bytes.
    pub fn has_bytes(self) -> bool {
        matches!(self, Kind::String | Kind::Binary | Kind::Uuid | Kind::Fixed(_) | Kind::Decimal { .. })
    }

    /// The length of a decimal in a file: the digits' bits and the sign, in whole bytes.
    pub fn decimal_bytes(precision: u8) -> usize {
        // The largest value has `ilog2 + 1` bits, and the sign takes one more.
        (10_u128.pow(precision.into()).ilog2() + 2).div_ceil(8) as usize
    }

    /// Whether every value of `narrow` is one of this type, and Iceberg allows a column to change from it to this.
    pub fn includes(self, narrow: Kind) -> bool {
        match (narrow, self) {
            (Kind::Int, Kind::Long) | (Kind::Float, Kind::Double) => true,
            (Kind::Decimal { precision, scale }, Kind::Decimal { precision: wider, scale: same }) => {
                precision <= wider && scale == same
            }
            _ => self == narrow,
        }
    }

    /// The name in a schema.
    pub fn name(self) -> String {
        match self {
            Kind::Decimal { precision, scale } => format!("decimal({precision}, {scale})"),
            Kind::Fixed(length) => format!("fixed[{length}]"),
            _ => NAMES.iter().find(|(kind, _)| *kind == self).map_or("", |(_, name)| name).to_owned(),
        }
    }

    /// The inverse of [`Kind::name`] for a type without children.
    pub fn parse_primitive(name: &str) -> Option<Kind> {
        if let Some(numbers) = name.strip_prefix("decimal(") {
            let (precision, scale) = numbers.strip_suffix(')')?.split_once(',')?;
            let precision = precision.trim().parse().ok()?;
            let scale = scale.trim().parse().ok()?;
            let is_valid = (1..=Kind::MAX_PRECISION).contains(&precision) && scale <= precision;
            return is_valid.then_some(Kind::Decimal { precision, scale });
        }
        if let Some(length) = name.strip_prefix("fixed[") {
            return length.strip_suffix(']')?.parse().ok().map(Kind::Fixed);
        }
        NAMES.iter().find(|(kind, known)| *known == name && !kind.is_nested()).map(|(kind, _)| *kind)
    }
}
