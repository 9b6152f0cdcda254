//! What the rows of a table need besides their types: the names of the columns, the key, labels and character sets.

use connect_api::{Error, Result};
use serde::{Deserialize, Serialize};

use super::catalog::{Column, Definition, SqlType, parse_type};

/// A table without columns is one whose definition is not known. A database has only `charset`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(super) struct Shape {
    pub columns: Vec<ShapeColumn>,
    /// The primary key, or else the unique key that the server uses in its place.
    pub key: Vec<String>,
    /// The default for new columns. It is empty if it is not known.
    pub charset: String,
    pub has_primary: bool,
    /// Whether it may have another unique key.
    pub has_unique: bool,
    /// Whether it may have an index on an expression.
    pub has_expression: bool,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(super) struct ShapeColumn {
    pub name: String,
    /// The type's name as the catalog spells it.
    pub kind: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unsigned: bool,
    /// `binary` for bytes. It is empty for other types, and if it is not known.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub charset: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    /// The members of an ENUM or SET.
    pub labels: Vec<String>,
}

/// A name for the group of types that look alike in a TABLE_MAP event of the binlog, if the event lacks its optional
/// metadata (signedness, character sets and geometry types). Equal names mean that two definitions of a column match.
pub(super) fn family(sql: SqlType) -> &'static str {
    match sql {
        // The widths are 1, 2, 3, 4 and 8 bytes, and the clamp maps 8 to the last name.
        SqlType::Integer { width, .. } => ["int1", "int2", "int3", "int4", "int8"][width.clamp(1, 5) - 1],
        SqlType::Float | SqlType::Double => "float",
        SqlType::Decimal { .. } => "decimal",
        SqlType::Bit(_) => "bit",
        SqlType::Year => "year",
        SqlType::Date => "date",
        SqlType::Time(_) => "time",
        SqlType::DateTime(_) => "datetime",
        SqlType::Timestamp(_) => "timestamp",
        SqlType::Text | SqlType::Binary | SqlType::Vector | SqlType::Uuid | SqlType::Inet => "string",
        SqlType::Enum => "enum",
        SqlType::Set => "set",
        SqlType::Json => "json",
        SqlType::Point | SqlType::Geometry => "geometry",
    }
}

/// The character set of a collation or of a character set's name.
pub(super) fn charset_of(name: &str) -> String {
    match &*name.split('_').next().unwrap_or_default().to_ascii_lowercase() {
        // `utf8` is an alias, and the servers use both names.
        "utf8" => "utf8mb3".to_owned(),
        other => other.to_owned(),
    }
}

impl ShapeColumn {
    pub(super) fn sql(&self) -> Option<SqlType> {
        parse_type(&self.kind).map(|parsed| parsed.0)
    }

    /// Whether the column has a character set.
    pub(super) fn has_text(&self) -> bool {
        matches!(self.sql(), Some(SqlType::Text | SqlType::Enum | SqlType::Set))
    }

    /// Whether the binlog has the column as a string without a character set, as with BINARY or UUID.
    pub(super) fn has_bytes(&self) -> bool {
        !self.has_text() && self.sql().map(family) == Some("string")
    }

    fn of(column: &Column) -> ShapeColumn {
        let mut shape = ShapeColumn {
            name: column.name.clone(),
            kind: column.declared.split(['(', ' ']).next().unwrap_or_default().to_owned(),
            is_unsigned: matches!(column.sql, SqlType::Integer { is_unsigned: true, .. }),
            charset: charset_of(&column.collation),
            labels: column.labels.clone(),
        };
        if shape.has_bytes() {
            shape.charset = "binary".to_owned();
        }
        shape
    }
}

impl Shape {
    /// The shape of a table as the catalog describes it.
    pub(super) fn of(definition: &Definition) -> Shape {
        // SHOW CREATE TABLE has each index on a line of its own. A column's line starts with its quoted name.
        let indexes = || definition.ddl.lines().map(str::trim_start).filter(|line| !line.starts_with('`'));
        Shape {
            columns: definition.columns.iter().map(ShapeColumn::of).collect(),
            key: definition.key.iter().map(|index| definition.columns[*index].name.clone()).collect(),
            charset: charset_of(&definition.collation),
            has_primary: indexes().any(|line| line.starts_with("PRIMARY KEY")),
            has_unique: indexes().any(|line| line.starts_with("UNIQUE KEY")),
            // An expression in an index has parentheses of its own. A column's prefix length follows its name.
            has_expression: indexes().any(|line| line.contains("KEY ") && (line.contains("((") || line.contains(",("))),
        }
    }

    pub(super) fn position(&self, column: &str) -> Option<usize> {
        self.columns.iter().position(|known| known.name.to_lowercase() == column.to_lowercase())
    }

    /// Whether rows would be read in the same way, as far as both know.
    /// An empty character set is unknown, and agrees with any.
    pub(super) fn agrees_with(&self, other: &Shape) -> bool {
        let agree = |(own, other): (&ShapeColumn, &ShapeColumn)| {
            (&own.name, own.is_unsigned, &own.labels) == (&other.name, other.is_unsigned, &other.labels)
                && own.sql().map(family) == other.sql().map(family)
                && (own.charset == other.charset || own.charset.is_empty() || other.charset.is_empty())
        };
        let key = |shape: &Shape| Vec::from_iter(shape.key.iter().map(|name| shape.position(name)));
        self.columns.len() == other.columns.len()
            && self.columns.iter().zip(&other.columns).all(agree)
            && key(self) == key(other)
    }
}

/// Fails if the catalog may have changed a label. It shows a character above U+FFFF as `?`, or the label in hex.
/// A label is a member of an ENUM or SET.
pub(super) fn check_labels(definition: &Definition) -> Result<()> {
    let is_doubtful = |column: &&Column| {
        // Only these character sets can hold such a character. In the others, a `?` is always a real one.
        let is_wide = ["utf8mb4", "utf16", "utf32", "gb18030", "binary"]
            .iter()
            .any(|charset| column.collation.starts_with(charset));
        // A label in hex has the form `x'...'`.
        let has_hex = super::statement::tokens(&column.declared).any(|token| super::statement::is(&token, "x"));
        has_hex || (is_wide && column.labels.iter().any(|label| label.contains('?')))
    };
    let Some(column) = definition.columns.iter().find(is_doubtful) else { return Ok(()) };
    Err(Error::data(format!(
        "the catalog may not show the labels of {}.{} exactly, because it replaces some characters by `?`; run SET GLOBAL \
         binlog_row_metadata = FULL, and add it to the option file",
        definition.name, column.name
    )))
}
