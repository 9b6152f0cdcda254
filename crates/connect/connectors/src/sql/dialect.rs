//! The SQL that differs between the databases.

use std::fmt::Write;

use connect_api::{ConfigError, Error, Result};

use super::address;
use super::database::{Column, Kind, TableName};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Postgres,
    MySql,
    Sqlite,
}

/// A constraint that a row has violated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Violation {
    Unique,
    ForeignKey,
    NotNull,
}

impl Violation {
    /// Finds it by the code at the end of a driver's error, or by SQLite's message.
    pub(super) fn of(error: &Error) -> Option<Violation> {
        let is = |codes: &[&str], sqlite: &str| {
            codes.iter().any(|code| error.message.ends_with(&format!(" {code})")))
                || error.message.contains(&format!(": {sqlite} constraint failed"))
        };
        // The five-character codes are PostgreSQL's SQLSTATEs, and the others MySQL's error numbers. 23P01 is an
        // exclusion constraint, and 1364 a column without a default.
        match () {
            () if is(&["23505", "23P01", "1062"], "UNIQUE") => Some(Violation::Unique),
            () if is(&["23503", "1451", "1452"], "FOREIGN KEY") => Some(Violation::ForeignKey),
            () => is(&["23502", "1364"], "NOT NULL").then_some(Violation::NotNull),
        }
    }
}

impl Dialect {
    /// Whether this build has the database's driver.
    pub(super) fn is_built(self) -> bool {
        (self != Dialect::MySql || cfg!(feature = "mysql")) && (self != Dialect::Sqlite || cfg!(feature = "sqlite"))
    }

    /// The error for a database whose driver this build lacks.
    pub(super) fn left_out(self) -> ConfigError {
        let feature = if self == Dialect::MySql { "mysql" } else { "sqlite" };
        address::invalid(format!(
            "this build lacks the Cargo feature `{feature}`; build with `cargo build --release --features all-connectors`"
        ))
    }

    pub(super) fn quote(self, name: &str) -> String {
        match self {
            Dialect::MySql => format!("`{}`", name.replace('`', "``")),
            _ => format!("\"{}\"", name.replace('"', "\"\"")),
        }
    }

    pub(super) fn table(self, table: &TableName) -> String {
        table.schema.iter().chain([&table.name]).map(|part| self.quote(part)).collect::<Vec<_>>().join(".")
    }

    /// Text that is equal for two names of one table. SQLite ignores case even in quoted names.
    pub(super) fn table_identity(self, table: &TableName) -> String {
        if self == Dialect::Sqlite { table.name.to_ascii_lowercase() } else { self.table(table) }
    }

    /// Rejects a name from a record that the database would truncate or cannot store.
    pub(super) fn check_name(self, name: &str) -> Result<()> {
        // PostgreSQL limits bytes, and MySQL characters. The limit for SQLite is the sink's own.
        let (length, limit) = match self {
            Dialect::Postgres => (name.len(), 63),
            Dialect::MySql => (name.chars().count(), 64),
            Dialect::Sqlite => (name.len(), 1000),
        };
        if length == 0 || length > limit || name.contains('\0') {
            let start: String = name.chars().take(80).collect();
            return Err(Error::data(format!("the name {start:?} must have 1 to {limit} characters, and no NUL")));
        }
        Ok(())
    }

    /// Appends the placeholder of the parameter with this number, from 1.
    pub(super) fn placeholder(self, number: usize, sql: &mut String) {
        match self {
            Dialect::Postgres => _ = write!(sql, "${number}"),
            _ => sql.push('?'),
        }
    }

    pub(super) fn begin_read(self) -> &'static str {
        if self == Dialect::Sqlite { "BEGIN" } else { "START TRANSACTION READ ONLY" }
    }

    pub(super) fn begin_write(self) -> &'static str {
        // `IMMEDIATE` takes SQLite's write lock at once, instead of at the first write.
        if self == Dialect::Sqlite { "BEGIN IMMEDIATE" } else { "START TRANSACTION" }
    }

    /// A query for the schema, the name and JDBC's type of all tables and views.
    pub(super) fn list_tables(self) -> &'static str {
        match self {
            Dialect::Postgres => {
                "SELECT nspname, relname, CASE relkind WHEN 'r' THEN 'TABLE' WHEN 'p' THEN 'PARTITIONED TABLE'
                    WHEN 'v' THEN 'VIEW' WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'FOREIGN TABLE' END
                FROM pg_catalog.pg_class JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
                WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND nspname !~ '^pg_' AND nspname <> 'information_schema'"
            }
            Dialect::MySql => {
                "SELECT table_schema, table_name, IF(table_type = 'VIEW', 'VIEW', 'TABLE') FROM information_schema.tables
                WHERE table_type <> 'SEQUENCE'
                    AND table_schema NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys')"
            }
            Dialect::Sqlite => {
                "SELECT NULL, name, upper(type) FROM sqlite_master
                WHERE type IN ('table', 'view') AND substr(name, 1, 7) <> 'sqlite_'"
            }
        }
    }

    /// A query for the time, in UTC, before which no more rows should appear.
    pub(super) fn horizon(self) -> &'static str {
        match self {
            // `now()` is the start of a transaction, so an open one that has written may still commit rows of that time.
            Dialect::Postgres => {
                "SELECT least(now(), min(xact_start)) FROM pg_catalog.pg_stat_activity
                WHERE datname = current_database() AND backend_xid IS NOT NULL"
            }
            Dialect::MySql => "SELECT UTC_TIMESTAMP(6)",
            Dialect::Sqlite => "SELECT strftime('%Y-%m-%d %H:%M:%f', 'now')",
        }
    }

    /// The clause that makes an insert an upsert. Both lists have quoted names, and there is at least one key.
    /// `others` are the columns to update, and `is_primary_key` says that `keys` is the table's primary key.
    pub(super) fn on_conflict(self, keys: &[&str], others: &[&str], is_primary_key: bool) -> String {
        let assign = |names: &[&str], value: fn(&str) -> String| {
            names.iter().map(|name| format!("{name} = {}", value(name))).collect::<Vec<_>>().join(", ")
        };
        match self {
            // MySQL updates a row that any unique key matches. If that is another row, this sum overflows, and the
            // driver reports a duplicate.
            Dialect::MySql if is_primary_key => {
                // `~0` is the largest unsigned integer, and gets 1 added if the keys differ. The sum is the condition
                // of an assignment to the first key column. That keeps its value, unless the row has no other columns:
                // MySQL has no `DO NOTHING`, so such a row assigns its keys.
                let is_same = Vec::from_iter(keys.iter().map(|key| format!("{key} <=> VALUES({key})"))).join(" AND ");
                let first = keys[0];
                let rest = if others.is_empty() { &keys[1..] } else { others };
                let value = if others.is_empty() { format!("VALUES({first})") } else { first.to_owned() };
                let separator = if rest.is_empty() { "" } else { ", " };
                let changes = assign(rest, |name| format!("VALUES({name})"));
                format!(
                    " ON DUPLICATE KEY UPDATE {first} = IF(~0 + (NOT ({is_same})), {value}, {first}){separator}{changes}"
                )
            }
            Dialect::MySql => {
                // MySQL has no `DO NOTHING`, so a row without other columns assigns its keys.
                let names = if others.is_empty() { keys } else { others };
                format!(" ON DUPLICATE KEY UPDATE {}", assign(names, |name| format!("VALUES({name})")))
            }
            _ if others.is_empty() => format!(" ON CONFLICT ({}) DO NOTHING", keys.join(", ")),
            _ => {
                let changes = assign(others, |name| format!("excluded.{name}"));
                format!(" ON CONFLICT ({}) DO UPDATE SET {changes}", keys.join(", "))
            }
        }
    }

    /// The statement that adds a nullable column.
    pub(super) fn add_column(self, table: &TableName, column: &Column) -> String {
        format!(
            "ALTER TABLE {} ADD COLUMN {} {}",
            self.table(table),
            self.quote(&column.name),
            self.type_name(&column.kind)
        )
    }

    /// The SQL type of a new column of this kind. A decimal gets the database's largest precision, whatever its own.
    pub(super) fn type_name(self, kind: &Kind) -> String {
        let [postgres, mysql, sqlite] = match (kind, self) {
            (Kind::Array(item), Dialect::Postgres) => return self.type_name(item) + "[]",
            (Kind::Decimal(Some((_, scale))), Dialect::MySql) => {
                // MySQL's decimals have at most 65 digits, and at most 30 of them after the point.
                return format!("DECIMAL(65,{})", (*scale).clamp(0, 30));
            }
            // MySQL's BIT has at most 64 bits.
            (Kind::Bits(Some(length)), Dialect::Postgres) | (Kind::Bits(Some(length @ ..=64)), Dialect::MySql) => {
                return format!("BIT({length})");
            }
            // MySQL and SQLite store any other bit string as a text of 0s and 1s, which keeps its length and has no
            // byte order.
            (Kind::Bits(_), _) => ["VARBIT", "LONGTEXT", "TEXT"],
            (Kind::Boolean, _) => ["BOOLEAN", "TINYINT", "BOOLEAN"],
            // The number is the integer's width in bits.
            (Kind::Integer(..=8), _) => ["SMALLINT", "TINYINT", "INTEGER"],
            (Kind::Integer(..=16), _) => ["SMALLINT", "SMALLINT", "INTEGER"],
            (Kind::Integer(..=32), _) => ["INT", "INT", "INTEGER"],
            (Kind::Integer(_), _) => ["BIGINT", "BIGINT", "INTEGER"],
            (Kind::Float, _) => ["REAL", "FLOAT", "REAL"],
            (Kind::Double, _) => ["DOUBLE PRECISION", "DOUBLE", "REAL"],
            (Kind::Decimal(_), _) => ["DECIMAL", "DECIMAL(65,30)", "DECIMAL"],
            (Kind::Text | Kind::Any, _) => ["TEXT", "LONGTEXT", "TEXT"],
            (Kind::Json | Kind::Array(_) | Kind::Geometry | Kind::PostGis | Kind::Hstore, _) => {
                ["JSONB", "JSON", "TEXT"]
            }
            (Kind::Uuid, _) => ["UUID", "CHAR(36)", "TEXT"],
            (Kind::Bytes, _) => ["BYTEA", "LONGBLOB", "BLOB"],
            (Kind::Date, _) => ["DATE"; 3],
            (Kind::Time(_), _) => ["TIME", "TIME(6)", "TIME"],
            (Kind::Timestamp { has_zone: true, .. }, _) => ["TIMESTAMPTZ", "DATETIME(6)", "TIMESTAMP"],
            (Kind::Timestamp { .. }, _) => ["TIMESTAMP", "DATETIME(6)", "TIMESTAMP"],
            // Only PostgreSQL has an interval type. The others store the duration as a number.
            (Kind::Interval, _) => ["INTERVAL", "BIGINT", "INTEGER"],
        };
        match self {
            Dialect::Postgres => postgres,
            Dialect::MySql => mysql,
            Dialect::Sqlite => sqlite,
        }
        .to_owned()
    }
}
