//! The types of a key's columns. MySQL indexes only strings of a limited length, and its default collations would merge
//! the rows of keys that differ only in case or in trailing spaces.

use crate::sql::database::{Column, Database, Kind};
use crate::sql::dialect::Dialect;
use crate::sql::limit::Limit;

/// InnoDB's limit.
const MAX_KEY_BYTES: usize = 3072;
/// Reserved so that a few numeric columns can be added to a key without shortening its strings.
const MIN_RESERVED_BYTES: usize = 64;
const BYTES_PER_CHARACTER: usize = 4;

pub(super) struct KeyTypes {
    dialect: Dialect,
    /// In MySQL, the collation in which only equal strings match.
    collation: &'static str,
    /// The strings get equal parts of the limit, because records do not show the source's lengths.
    string_bytes: usize,
}

impl KeyTypes {
    /// Divides InnoDB's limit among the key columns in `columns`. The strings share what the fixed-size types leave.
    pub(super) fn new(database: &dyn Database, columns: &[Column], dialect: Dialect) -> KeyTypes {
        let mut strings = 0;
        let mut reserved = 0;
        for column in columns.iter().filter(|column| column.is_key) {
            // A bit string of variable length (`None`) or of over 64 bits does not fit MySQL's BIT, and is stored as
            // text. A UUID is a CHAR(36). The other types reserve a size that covers their largest value.
            match column.kind {
                Kind::Text | Kind::Bytes | Kind::Bits(None | Some(65..)) => strings += 1,
                Kind::Uuid => reserved += 36 * BYTES_PER_CHARACTER,
                Kind::Decimal(_) => reserved += 32,
                _ => reserved += 8,
            }
        }
        let string_bytes = MAX_KEY_BYTES.saturating_sub(reserved.max(MIN_RESERVED_BYTES)) / strings.max(1);
        KeyTypes { dialect, collation: database.exact_collation(), string_bytes }
    }

    /// The SQL definition of any column. A string in the key gets a limited length, and a collation that compares
    /// exactly.
    pub(super) fn definition(&self, column: &Column) -> String {
        let KeyTypes { dialect, collation, string_bytes } = self;
        // These two type names are MySQL's, so the other dialects keep their types.
        let type_name = match &*dialect.type_name(&column.kind) {
            "LONGTEXT" if column.is_key => {
                format!("VARCHAR({}) COLLATE {collation}", string_bytes / BYTES_PER_CHARACTER)
            }
            "LONGBLOB" if column.is_key => format!("VARBINARY({string_bytes})"),
            other => other.to_owned(),
        };
        format!("{} {type_name}{}", dialect.quote(&column.name), if column.nullable { "" } else { " NOT NULL" })
    }

    /// Whether the sink may have chosen the length of this string. Earlier versions had the fixed lengths of 256
    /// characters and 1024 bytes.
    pub(super) fn has_own_length(&self, column: &Column) -> bool {
        match column.limit.filter(|_| self.dialect == Dialect::MySql) {
            Some(Limit::Characters(count)) => [256, self.string_bytes / BYTES_PER_CHARACTER].contains(&count),
            Some(Limit::Bytes(count)) => [1024, self.string_bytes].contains(&count),
            _ => false,
        }
    }

    /// Whether an existing column needs its [definition](KeyTypes::definition) before it can be part of the key.
    pub(super) fn is_too_long(&self, column: &Column) -> bool {
        match column.limit.filter(|_| self.dialect == Dialect::MySql) {
            // This is the limit of MySQL's TEXT types, which a key cannot have at any length.
            Some(Limit::TextBytes(_)) => true,
            Some(Limit::Characters(count)) => count * BYTES_PER_CHARACTER > self.string_bytes,
            Some(Limit::Bytes(count)) => count > self.string_bytes,
            _ => false,
        }
    }
}
