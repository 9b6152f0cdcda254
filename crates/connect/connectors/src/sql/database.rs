//! What the source and the sink need of a driver.

use std::fmt::{self, Display, Formatter};

use connect_api::{ErrorKind, Result, Value, async_trait};
use tokio::sync::mpsc;

use super::limit::Limit;

/// The rows between a driver and their reader.
const MAX_QUEUED_ROWS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Read,
    Write,
}

/// The type of a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Boolean,
    /// An integer of this many bits.
    Integer(u8),
    Float,
    Double,
    /// It has a precision and a scale, unless it is unconstrained.
    Decimal(Option<(i32, i32)>),
    /// Text, and every type that has no variant of its own.
    Text,
    Json,
    Uuid,
    Bytes,
    Date,
    /// A time of day with this many digits after the seconds.
    Time(u8),
    Timestamp {
        has_zone: bool,
        digits: u8,
    },
    Interval,
    /// A bit string, with its length if that is fixed.
    Bits(Option<usize>),
    /// One of PostgreSQL's geometric types.
    Geometry,
    /// `geometry` or `geography`.
    PostGis,
    Hstore,
    Array(Box<Kind>),
    /// A column of SQLite without a declared type.
    #[cfg_attr(not(feature = "sqlite"), allow(dead_code, reason = "only SQLite has such columns"))]
    Any,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Column {
    pub name: String,
    pub kind: Kind,
    /// A limit that `kind` does not describe, such as the maximum length of a text.
    pub limit: Option<Limit>,
    pub nullable: bool,
    /// Whether it is part of the primary key.
    pub is_key: bool,
    /// Whether the database fills it in a row that lacks it. Only a sink's table in PostgreSQL or MySQL shows that.
    pub has_default: bool,
    /// MariaDB's JSON is text with a check. Only a sink's table shows that.
    pub has_json_check: bool,
}

impl Column {
    pub(super) fn new(name: &str, kind: Kind) -> Column {
        Column {
            name: name.to_owned(),
            kind,
            limit: None,
            nullable: true,
            is_key: false,
            has_default: false,
            has_json_check: false,
        }
    }
}

/// The position of the column with this name. An exact match precedes one that ignores case.
pub(super) fn find_column(columns: &[Column], name: &str) -> Option<usize> {
    let exact = columns.iter().position(|column| column.name == name);
    exact.or_else(|| columns.iter().position(|column| column.name.eq_ignore_ascii_case(name)))
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct TableName {
    /// PostgreSQL's schema, or MySQL's database.
    pub schema: Option<String>,
    pub name: String,
}

impl Display for TableName {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match &self.schema {
            Some(schema) => write!(out, "{schema}.{}", self.name),
            None => out.write_str(&self.name),
        }
    }
}

/// Changes when a table is created again, but also with harmless DDL. Only the table's rows show which it was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version {
    /// Digits and dots.
    pub text: String,
    /// MySQL counts seconds, so a table that replaces a new one can get the same text.
    pub is_recent: bool,
}

impl Version {
    /// Parses the text that `Display` writes, in which a trailing `?` stands for `is_recent`.
    pub(super) fn parse(stored: &str) -> Version {
        Version { text: stored.trim_end_matches('?').to_owned(), is_recent: stored.ends_with('?') }
    }
}

impl Display for Version {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{}{}", self.text, if self.is_recent { "?" } else { "" })
    }
}

/// Parameters or cells. Each is null, a string, bytes, an int64 or a float64.
pub(super) type Row = Vec<Value>;

/// A connection. An error is `Data` if a value caused it, and `Retriable` if a new connection may succeed.
#[async_trait]
pub(super) trait Database: Send {
    /// Runs a statement, and returns the number of rows that it matched.
    async fn execute(&mut self, sql: &str, parameters: Row) -> Result<u64>;

    /// The columns of a query, without running it. It fails unless `sql` is one statement.
    async fn describe(&mut self, sql: &str) -> Result<Vec<Column>>;

    /// Runs a query and sends its rows as they arrive, until the receiver is dropped.
    async fn select(&mut self, sql: &str, rows: mpsc::Sender<Row>) -> Result<()>;

    /// The columns of a table, if it exists.
    async fn table(&mut self, name: &TableName) -> Result<Option<Vec<Column>>>;

    /// The version of a table in a database without OIDs. A view has none.
    async fn version(&mut self, _name: &TableName) -> Result<Option<Version>> {
        Ok(None)
    }

    /// In MySQL, the collation in which only equal strings match.
    fn exact_collation(&self) -> &'static str {
        ""
    }
}

pub(super) fn row_channel() -> (mpsc::Sender<Row>, mpsc::Receiver<Row>) {
    mpsc::channel(MAX_QUEUED_ROWS)
}

/// Like [`all_rows`], but without rows if the server lacks a function, or the user a privilege.
pub(super) async fn available_rows(database: &mut dyn Database, sql: &str) -> Result<Vec<Row>> {
    match all_rows(database, sql).await {
        Err(error) if error.kind != ErrorKind::Retriable => Ok(Vec::new()),
        outcome => outcome,
    }
}

/// A string literal of PostgreSQL, whatever `standard_conforming_strings` is.
pub(super) fn postgres_literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

/// The OID of a PostgreSQL table. A view has none here, because migrations replace views without a change of their rows.
pub(super) async fn table_oid(database: &mut dyn Database, quoted_name: &str) -> Result<Option<i64>> {
    let name = postgres_literal(quoted_name);
    // The kinds `r` and `p` are ordinary and partitioned tables.
    let sql = format!("SELECT oid FROM pg_catalog.pg_class WHERE oid = to_regclass({name}) AND relkind IN ('r', 'p')");
    Ok(available_rows(database, &sql).await?.iter().flatten().find_map(|cell| cell.to_string().parse().ok()))
}

/// All rows of a query with a small result.
pub(super) async fn all_rows(database: &mut dyn Database, sql: &str) -> Result<Vec<Row>> {
    let (sender, mut receiver) = row_channel();
    let mut rows = Vec::new();
    // The channel is bounded, so the rows must be collected while the query runs.
    let collect = async { while receiver.recv_many(&mut rows, MAX_QUEUED_ROWS).await > 0 {} };
    tokio::join!(database.select(sql, sender), collect).0?;
    Ok(rows)
}
