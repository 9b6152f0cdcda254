//! The driver for SQLite. Its calls block, so they run on tokio's blocking threads.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::UNIX_EPOCH;

use connect_api::{Bytes, Error, FileAccess, Result, Value, async_trait};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, InterruptHandle, OpenFlags, OptionalExtension};
use tokio::sync::mpsc;

use super::address::{Address, URL_KEY};
use super::database::{Access, Column, Database, Kind, Row, TableName, Version};

/// The largest string, blob or row.
const MAX_VALUE_BYTES: i32 = 256 << 20;

struct Sqlite {
    connection: Arc<Mutex<Connection>>,
    interrupt: InterruptHandle,
    path: PathBuf,
    /// The [`file_id`] when the connection was opened.
    file: Option<String>,
}

pub(super) async fn connect(address: &Address, files: &dyn FileAccess, access: Access) -> Result<Box<dyn Database>> {
    // `resolve` returns the file's real path, and fails unless connectors may use that file.
    let path = files.resolve(URL_KEY, &address.database)?;
    let own_path = path.clone();
    let opened = tokio::task::spawn_blocking(move || open(&own_path, access)).await.map_err(Error::failed)?;
    let connection = opened.map_err(|error| Error::retriable(format!("cannot open {}: {error}", address.database)))?;
    let interrupt = connection.get_interrupt_handle();
    let file = file_id(&path).await;
    Ok(Box::new(Sqlite { connection: Arc::new(Mutex::new(connection)), interrupt, path, file }))
}

/// Tells a file from an earlier one with its name. An inode number alone is soon used again.
async fn file_id(path: &Path) -> Option<String> {
    let metadata = tokio::fs::metadata(path).await.ok()?;
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    Some(format!("{}.{}", metadata.ino(), created.as_millis()))
}

/// Opens a connection whose statements cannot reach another file.
fn open(path: &Path, access: Access) -> rusqlite::Result<Connection> {
    let flags = match access {
        Access::Read => OpenFlags::SQLITE_OPEN_READ_ONLY,
        Access::Write => OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE,
    };
    // SQLite's own mutex is not needed, because a Rust mutex guards the connection.
    let mut connection = Connection::open_with_flags(path, flags | OpenFlags::SQLITE_OPEN_NO_MUTEX)?;
    // `VACUUM INTO` attaches its target too.
    connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE_BYTES)?;
    // Pragmas can change how the database works, so only those that the connectors read are allowed.
    connection.authorizer(Some(|context: AuthContext<'_>| match context.action {
        AuthAction::Pragma { pragma_name: "table_xinfo" | "foreign_key_list", .. }
        | AuthAction::Pragma { pragma_name: "schema_version", pragma_value: None } => Authorization::Allow,
        AuthAction::Attach { .. } | AuthAction::Pragma { .. } => Authorization::Deny,
        _ => Authorization::Allow,
    }))?;
    Ok(connection)
}

impl Sqlite {
    /// Fails with a retriable error if the file has been deleted or replaced. A connection would continue with a
    /// deleted file, and neither see new rows nor keep the ones that it writes.
    async fn check_file(&self) -> Result<()> {
        if file_id(&self.path).await == self.file {
            return Ok(());
        }
        Err(Error::retriable(format!("{} was deleted or replaced", self.path.display())))
    }

    /// Runs `work` on a blocking thread, and classifies its error.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T> {
        let connection = self.connection.clone();
        let run = move || work(&connection.lock().unwrap_or_else(PoisonError::into_inner));
        tokio::task::spawn_blocking(run).await.map_err(Error::failed)?.map_err(classify)
    }
}

impl Drop for Sqlite {
    fn drop(&mut self) {
        // A statement may still be running on its blocking thread, which dropping a future does not stop.
        self.interrupt.interrupt();
    }
}

fn classify(error: rusqlite::Error) -> Error {
    match error.sqlite_error_code() {
        Some(ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch | ErrorCode::TooBig) => Error::data(error),
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked | ErrorCode::DiskFull) => Error::retriable(error),
        _ => Error::failed(error),
    }
}

#[async_trait]
impl Database for Sqlite {
    async fn execute(&mut self, sql: &str, parameters: Row) -> Result<u64> {
        let sql = sql.to_owned();
        let work = move |connection: &Connection| {
            let parameters = parameters.iter().map(parameter);
            connection.execute(&sql, rusqlite::params_from_iter(parameters)).map(|count| count as u64)
        };
        self.run(work).await
    }

    async fn describe(&mut self, sql: &str) -> Result<Vec<Column>> {
        self.check_file().await?;
        let sql = sql.to_owned();
        let work = move |connection: &Connection| {
            // Preparing a statement does not notice a change of the schema, but running one does.
            connection.query_row("SELECT count(*) FROM sqlite_master", [], |_| Ok(()))?;
            let statement = connection.prepare(&sql)?;
            let columns = statement.columns();
            Ok(columns.map(|column| Column::new(column.name(), kind(column.decl_type().unwrap_or_default()))).collect())
        };
        self.run(work).await
    }

    async fn select(&mut self, sql: &str, rows: mpsc::Sender<Row>) -> Result<()> {
        let sql = sql.to_owned();
        let work = move |connection: &Connection| {
            let mut statement = connection.prepare(&sql)?;
            let width = statement.column_count();
            let mut results = statement.query([])?;
            while let Some(row) = results.next()? {
                let cells = (0..width).map(|index| row.get_ref(index).map(cell)).collect::<Result<_, _>>()?;
                // The send fails when the receiver needs no more rows.
                if rows.blocking_send(cells).is_err() {
                    break;
                }
            }
            Ok(())
        };
        self.run(work).await
    }

    /// SQLite uses a dropped table's pages and row ids again, so only the version of the whole schema is sure to
    /// change.
    async fn version(&mut self, name: &TableName) -> Result<Option<Version>> {
        const VERSION: &str = "SELECT schema_version FROM pragma_schema_version, sqlite_master
            WHERE type = 'table' AND name = ? COLLATE NOCASE";
        self.check_file().await?;
        let name = name.name.clone();
        let work =
            move |connection: &Connection| connection.query_row(VERSION, [name], |row| row.get::<_, i64>(0)).optional();
        let number = self.run(work).await?;
        let file = self.file.as_deref().unwrap_or_default();
        // The file's id tells a replaced file from the old one. `is_recent` marks a text that a replacing table could
        // get too, which cannot happen here, because the counter changes with each DDL statement.
        Ok(number.map(|number| Version { text: format!("{file}.{number}"), is_recent: false }))
    }

    async fn table(&mut self, name: &TableName) -> Result<Option<Vec<Column>>> {
        // `hidden = 1` marks the hidden columns of a virtual table. Generated columns have other values, and are
        // included.
        const COLUMNS: &str = r#"SELECT name, type, "notnull", pk FROM pragma_table_xinfo(?) WHERE hidden <> 1"#;
        self.check_file().await?;
        let name = name.name.clone();
        let work = move |connection: &Connection| {
            let column = |row: &rusqlite::Row<'_>| {
                let (is_required, is_key): (bool, bool) = (row.get(2)?, row.get(3)?);
                let kind = kind(&row.get::<_, String>(1)?);
                Ok(Column { nullable: !is_required && !is_key, is_key, ..Column::new(&row.get::<_, String>(0)?, kind) })
            };
            connection.prepare(COLUMNS)?.query_map([name], column)?.collect::<Result<Vec<_>, _>>()
        };
        // A table that does not exist has no columns.
        Ok(Some(self.run(work).await?).filter(|columns| !columns.is_empty()))
    }
}

fn parameter(value: &Value) -> ValueRef<'_> {
    match value {
        Value::Int64(number) => ValueRef::Integer(*number),
        Value::Float64(number) => ValueRef::Real(*number),
        Value::String(text) => ValueRef::Text(text.as_bytes()),
        Value::Bytes(bytes) => ValueRef::Blob(bytes),
        // The only other value that a `Row` can have is null.
        _ => ValueRef::Null,
    }
}

fn cell(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) => number.into(),
        ValueRef::Text(text) if let Ok(text) = std::str::from_utf8(text) => text.into(),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Bytes::copy_from_slice(bytes).into(),
    }
}

/// Maps a column's declared type, which can be any text in SQLite, to a `Kind`. Like SQLite's rules of type affinity,
/// it looks for parts of the name, and the first match decides. Integers get 64 bits, and times get 6 digits after the
/// seconds. A decimal whose precision cannot be parsed is unconstrained.
fn kind(declared: &str) -> Kind {
    let declared = declared.to_uppercase();
    let has = |parts: &[&str]| parts.iter().any(|part| declared.contains(part));
    // The precision and the scale in a type such as `DECIMAL(10,2)`.
    let limits = || {
        let inner = declared.split(['(', ')']).nth(1)?;
        let (precision, scale) = inner.split_once(',').unwrap_or((inner, "0"));
        Some((precision.trim().parse().ok()?, scale.trim().parse::<u8>().ok()?.into()))
    };
    match &*declared {
        "" | "ANY" => Kind::Any,
        "DATE" => Kind::Date,
        "TIME" => Kind::Time(6),
        _ if has(&["INT"]) => Kind::Integer(64),
        _ if has(&["BLOB"]) => Kind::Bytes,
        _ if has(&["REAL", "FLOA", "DOUB"]) => Kind::Double,
        _ if has(&["BOOL"]) => Kind::Boolean,
        _ if has(&["TIMESTAMP", "DATETIME"]) => Kind::Timestamp { has_zone: false, digits: 6 },
        _ if has(&["NUM", "DEC"]) => Kind::Decimal(limits()),
        _ => Kind::Text,
    }
}
