//! A column's type in the database, as schema changes and the parameters of a field's schema report it.

use connect_api::Schema;

use super::catalog::{Column, SqlType};
use super::rows::Layout;

pub(super) struct SourceType {
    /// In upper case, with UNSIGNED and ZEROFILL.
    pub name: String,
    pub length: Option<i32>,
    pub scale: Option<i32>,
}

impl SourceType {
    /// Splits a type such as `decimal(10,2) unsigned` into its name and its arguments.
    pub(super) fn of(column: &Column) -> SourceType {
        // `declared` is the catalog's type. `logged` is the binlog's, and is set where the catalog's is missing or may
        // be newer.
        let declared = column.logged.as_ref().unwrap_or(&column.declared);
        let (base, rest) = declared.split_once('(').unwrap_or((declared, ""));
        let (arguments, suffix) = rest.rsplit_once(')').unwrap_or_default();
        let mut numbers = arguments.split(',').map(|number| number.parse::<i32>().ok());
        let (length, scale) = match column.sql {
            // The arguments of these types are labels. The length is 1 for a member, and for a SET it includes the
            // commas.
            SqlType::Enum => (Some(1), None),
            SqlType::Set => (Some(2 * column.labels.len() as i32 - 1), None),
            _ => (numbers.next().flatten(), numbers.next().flatten()),
        };
        // MariaDB has COMPRESSED in a comment.
        let name = [base, suffix].concat().split(" /*").next().unwrap_or_default().to_uppercase();
        SourceType { name, length, scale }
    }

    /// Adds Debezium's parameters to the schema of the column with this name.
    pub(super) fn describe(self, schema: Schema, column: &str) -> Schema {
        let [length, scale] = [self.length, self.scale].map(|number| number.map(|number| number.to_string()));
        [("type", Some(self.name)), ("length", length), ("scale", scale), ("name", Some(column.to_owned()))]
            .into_iter()
            .filter_map(|(key, value)| Some((format!("__debezium.source.column.{key}"), value?)))
            .fold(schema, |schema, (key, value)| schema.with_parameter(key, value))
    }
}

/// The type in DDL according to a table map, the binlog event that describes a table. It is `None` where the catalog's
/// type in `declared` is more exact. The catalog is the server's `information_schema`, which may be newer than the
/// event. A table map has all of a string's type, but no display widths, such as that in `int(11)`.
pub(super) fn logged(column: &Column, layout: &Layout) -> Option<String> {
    // The prefix for a width in bytes, which is that of an integer or of a string's length. `usual` is the prefix for
    // two bytes: `small` for an integer, and none for TEXT and BLOB.
    let size = |width, usual| match width {
        1 => "tiny",
        2 => usual,
        3 => "medium",
        _ => "long",
    };
    let with_digits = |name: &str, digits| if digits == 0 { name.to_owned() } else { format!("{name}({digits})") };
    let varying = if layout.is_fixed { "" } else { "var" };
    // Only CHAR, VARCHAR and their binary forms have a `length`. `declared` is empty if the column is known only from
    // the binlog.
    Some(match (column.sql, column.length) {
        // Only the catalog's type has MariaDB's COMPRESSED attribute.
        _ if layout.is_compressed && !column.declared.is_empty() => return None,
        (SqlType::Text, Some(length)) => format!("{varying}char({length})"),
        (SqlType::Binary, Some(length)) => format!("{varying}binary({length})"),
        (SqlType::Text, None) => format!("{}text", size(layout.width, "")),
        (SqlType::Binary, None) => format!("{}blob", size(layout.width, "")),
        _ if !column.declared.is_empty() => return None,
        (SqlType::Integer { width, is_unsigned }, _) => {
            let prefix = match width {
                4 => "",
                8 => "big",
                _ => size(width, "small"),
            };
            format!("{prefix}int{}", if is_unsigned { " unsigned" } else { "" })
        }
        (SqlType::Decimal { precision, scale }, _) => format!("decimal({precision},{scale})"),
        (SqlType::Bit(bits), _) => format!("bit({bits})"),
        (SqlType::Time(digits), _) => with_digits("time", digits),
        (SqlType::DateTime(digits), _) => with_digits("datetime", digits),
        (SqlType::Timestamp(digits), _) => with_digits("timestamp", digits),
        // The other variants have the names of their types. `SourceType::of` converts them to upper case.
        (other, _) => format!("{other:?}"),
    })
}
