//! The driver for MySQL and MariaDB. It has no handler for `LOAD DATA LOCAL`, so it never sends a file to the server.

use std::time::Duration;

use connect_api::{Bytes, Error, ErrorKind, FileAccess, Result, Text, Value, async_trait};
use mysql_async::consts::{ColumnFlags, ColumnType};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, OptsBuilder, SslOpts};
use tokio::sync::mpsc;

use super::address::{Address, URL_TLS_KEY, invalid};
use super::database::{Access, Column, Database, Kind, Row, TableName, Version, available_rows};
use super::dialect::Dialect;
use super::limit::Limit;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const MAX_CACHED_STATEMENTS: usize = 8;
const BINARY_CHARSET: u16 = 63;
/// The server reports the length of a text column in the session's utf8mb4.
const BYTES_PER_CHARACTER: usize = 4;
/// The scale of a float column that has none.
const NO_SCALE: u8 = 31;
const NO_SUCH_TABLE: u16 = 1146;
const FIRST_MARIADB_MAJOR: u16 = 10;

/// Strict mode rejects values that the server would otherwise truncate. The timeout lets a source wait for Kafka.
const SESSION: &str = "SET NAMES utf8mb4, time_zone = '+00:00', net_write_timeout = 86400,
    sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_ALL_TABLES', 'NO_AUTO_VALUE_ON_ZERO')";

struct MySql {
    connection: Conn,
    access: Access,
}

/// Opens a connection. Any failure to connect is retriable. `files` checks that the worker allows the path of a CA
/// certificate in the URL. `access` says whether the caller reads or writes, which only `classify` uses.
pub(super) async fn connect(address: &Address, files: &dyn FileAccess, access: Access) -> Result<Box<dyn Database>> {
    let mode = ssl_mode(address);
    let port = address.port.unwrap_or(3306);
    // The URL has an IPv6 host in brackets, which the driver does not expect. `prefer_socket(false)` keeps a local
    // connection on TCP. With `client_found_rows`, an update counts the rows that it matches, even if it does not
    // change them. The sink takes a count of 0 to mean that the row is missing.
    let options = OptsBuilder::default()
        .ip_or_hostname(address.host.trim_matches(['[', ']']))
        .tcp_port(port)
        .user(address.parameter("user"))
        .pass(address.parameter("password"))
        .db_name(Some(&address.database).filter(|name| !name.is_empty()))
        .prefer_socket(false)
        .tcp_keepalive(Some(KEEPALIVE_INTERVAL))
        .client_found_rows(true)
        .stmt_cache_size(MAX_CACHED_STATEMENTS)
        .init(vec![SESSION])
        .ssl_opts(ssl_options(&mode, address, files)?);
    let open = async {
        match Conn::new(options.clone()).await {
            // The server has no TLS, and this mode allows plain text then.
            Err(mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer)) if mode == "preferred" => {
                Conn::new(options.ssl_opts(None)).await
            }
            outcome => outcome,
        }
    };
    let reason = match tokio::time::timeout(CONNECT_TIMEOUT, open).await {
        Ok(Ok(connection)) => return Ok(Box::new(MySql { connection, access })),
        Ok(Err(error)) => classify(error, access).message,
        Err(_) => format!("no response within {CONNECT_TIMEOUT:?}"),
    };
    Err(Error::retriable(format!("cannot connect to MySQL at {}:{port}: {reason}", address.host)))
}

/// `sslMode` in lower case, or the mode that the older parameters stand for.
fn ssl_mode(address: &Address) -> String {
    let is = |name, value: &str| address.parameter(name).is_some_and(|given| given.eq_ignore_ascii_case(value));
    let mode = match address.parameter("sslmode") {
        Some(mode) => mode,
        None if is("usessl", "false") => "disabled",
        None if is("verifyservercertificate", "true") => "verify-ca",
        None if is("requiressl", "true") || is("usessl", "true") => "required",
        None => "preferred",
    };
    mode.to_lowercase().replace('_', "-")
}

/// The TLS options for an `sslMode`, in MySQL's or MariaDB's spelling. Returns `None` if TLS is disabled.
fn ssl_options(mode: &str, address: &Address, files: &dyn FileAccess) -> Result<Option<SslOpts>> {
    let mut options = SslOpts::default();
    if let Some(path) = address.parameter("serversslcert") {
        options =
            options.with_root_certs(vec![files.resolve(URL_TLS_KEY, path)?.into()]).with_disable_built_in_roots(true);
    }
    Ok(Some(match mode {
        "disabled" | "disable" => return Ok(None),
        // These modes encrypt the connection, but do not verify the server.
        "preferred" | "required" | "trust" => options.with_danger_accept_invalid_certs(true),
        "verify-ca" => options.with_danger_skip_domain_validation(true),
        "verify-identity" | "verify-full" => options,
        _ => return Err(invalid("sslMode must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY").into()),
    }))
}

/// Decides whether an error is a record's fault, may pass with a new connection, or fails the task.
fn classify(error: mysql_async::Error, access: Access) -> Error {
    let server = match error {
        mysql_async::Error::Server(server) => server,
        mysql_async::Error::Driver(error @ DriverError::PacketTooLarge) => return Error::data(error),
        mysql_async::Error::Io(error) => return Error::retriable(error),
        mysql_async::Error::Driver(error @ DriverError::ConnectionClosed) => return Error::retriable(error),
        other => return Error::failed(other),
    };
    // The sink recognizes some errors by the number at the end of the message.
    let message = format!("{} (error {})", server.message, server.code);
    // The second member is the class of the SQLSTATE: 22 is invalid data, 23 a violated constraint, 45 a trigger's
    // signal, 08 a connection error, and 40 a rolled back transaction.
    match (server.code, server.state.get(..2).unwrap_or_default()) {
        // The upsert of `Dialect::on_conflict` overflows a sum with `~0` on purpose if a unique key matches another
        // row. That is reported as a duplicate key.
        (1690, _) if message.contains('~') => {
            Error::data("another row has the same value in a unique key (error 1062)")
        }
        // A value is too long for its column.
        (1406, _) => Error::data(format!("{message}; make the column longer. A key's columns share 3,072 bytes")),
        // Too many columns, a long row, an invalid column name, truncation, no default, an invalid value, a check.
        (1117 | 1118 | 1166 | 1265 | 1364 | 1366 | 3819, _) | (_, "22" | "23" | "45") => Error::data(message),
        // Text outside the column's character set, or another SRID than the column's.
        (1300 | 3643 | 3854 | 3988, _) => Error::data(message),
        // A full disk, a lock timeout, an interrupted query, a killed or idle connection.
        (1021 | 1205 | 1317 | 1927 | 4031, _) | (_, "08" | "40") => Error::retriable(message),
        // After a failover, a writer may still be connected to the read-only server.
        (1290, _) if access == Access::Write => Error::retriable(message),
        _ => Error::failed(message),
    }
}

impl MySql {
    /// The columns of a query, which is prepared but not run.
    async fn columns(&mut self, sql: &str) -> mysql_async::Result<Vec<Column>> {
        let statement = self.connection.prep(sql).await?;
        let columns = statement.columns().iter().map(column).collect();
        // A cached statement would keep these columns after the table changes.
        self.connection.close(statement).await?;
        Ok(columns)
    }

    /// Sends a query's rows until they end or the receiver is dropped.
    async fn stream(&mut self, sql: &str, rows: mpsc::Sender<Row>) -> mysql_async::Result<()> {
        let mut result = self.connection.query_iter(sql).await?;
        let is_binary: Vec<bool> =
            result.columns_ref().iter().map(|column| matches!(kind(column), Kind::Bytes | Kind::Bits(_))).collect();
        while let Some(row) = result.next().await? {
            // The text protocol returns every value other than NULL as bytes. Text that is not UTF-8 stays bytes.
            let cell = |(value, is_binary): (mysql_async::Value, &bool)| match value {
                mysql_async::Value::Bytes(bytes) if *is_binary => Value::Bytes(bytes.into()),
                mysql_async::Value::Bytes(bytes) => {
                    let bytes = Bytes::from(bytes);
                    Text::try_from(bytes.clone()).map_or(Value::Bytes(bytes), Value::String)
                }
                _ => Value::Null,
            };
            // The driver's `Row::unwrap` takes the row's values. It is not that of `Option`.
            if rows.send(row.unwrap().into_iter().zip(&is_binary).map(cell).collect()).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Database for MySql {
    async fn execute(&mut self, sql: &str, parameters: Row) -> Result<u64> {
        let parameter = |value| match value {
            Value::Int64(number) => mysql_async::Value::Int(number),
            Value::Float64(number) => mysql_async::Value::Double(number),
            Value::String(text) => mysql_async::Value::Bytes(text.into_bytes().into()),
            Value::Bytes(bytes) => mysql_async::Value::Bytes(bytes.into()),
            _ => mysql_async::Value::NULL,
        };
        let outcome = match parameters.is_empty() {
            true => self.connection.query_drop(sql).await,
            false => self.connection.exec_drop(sql, parameters.into_iter().map(parameter).collect::<Vec<_>>()).await,
        };
        outcome.map(|()| self.connection.affected_rows()).map_err(|error| classify(error, self.access))
    }

    async fn describe(&mut self, sql: &str) -> Result<Vec<Column>> {
        let columns = self.columns(sql).await.map_err(|error| classify(error, self.access))?;
        // Only the names and the types are kept, because a query's columns need not have the constraints of their
        // tables.
        Ok(columns.into_iter().map(|column| Column::new(&column.name, column.kind)).collect())
    }

    async fn select(&mut self, sql: &str, rows: mpsc::Sender<Row>) -> Result<()> {
        self.stream(sql, rows).await.map_err(|error| classify(error, self.access))
    }

    async fn version(&mut self, name: &TableName) -> Result<Option<Version>> {
        // InnoDB's table id would need the privilege PROCESS, and also changes when a table is rebuilt.
        const CREATED: &str = "SELECT CAST(UNIX_TIMESTAMP(create_time) AS SIGNED), CAST(UNIX_TIMESTAMP() AS SIGNED)
            FROM information_schema.tables
            WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?
                AND table_type <> 'VIEW' AND create_time IS NOT NULL";
        let found = self
            .connection
            .exec_first::<mysql_async::Row, _, _>(CREATED, (name.schema.clone(), name.name.clone()))
            .await;
        let row = match found.map_err(|error| classify(error, self.access)) {
            // Other servers with MySQL's protocol may lack the column.
            Err(error) if error.kind != ErrorKind::Retriable => None,
            outcome => outcome?,
        };
        let times = row.and_then(|row| mysql_async::from_row_opt::<(i64, i64)>(row).ok());
        // The creation time has whole seconds, so a table that replaces one from the last second may get the same
        // version.
        Ok(times.map(|(created, now)| Version { text: created.to_string(), is_recent: (now - created).abs() <= 1 }))
    }

    /// The collation in which only equal strings match, or the closest one that the server has.
    fn exact_collation(&self) -> &'static str {
        match self.connection.server_version() {
            (FIRST_MARIADB_MAJOR.., ..) => "utf8mb4_nopad_bin",
            version if version >= (8, 0, 17) => "utf8mb4_0900_bin",
            // It ignores trailing spaces.
            _ => "utf8mb4_bin",
        }
    }

    async fn table(&mut self, name: &TableName) -> Result<Option<Vec<Column>>> {
        let table = Dialect::MySql.table(name);
        let mut columns = match self.columns(&format!("SELECT * FROM {table}")).await {
            Err(mysql_async::Error::Server(error)) if error.code == NO_SUCH_TABLE => return Ok(None),
            outcome => outcome.map_err(|error| classify(error, self.access))?,
        };
        let is_mariadb = self.connection.server_version().0 >= FIRST_MARIADB_MAJOR;
        // MariaDB's JSON is a text column with a check, which only the table's DDL shows.
        if is_mariadb && columns.iter().any(|column| matches!(column.limit, Some(Limit::TextBytes(_)))) {
            // `available_rows` returns no rows if the user lacks the privilege.
            let cells = available_rows(self, &format!("SHOW CREATE TABLE {table}")).await?.concat();
            for column in &mut columns {
                let check = format!("CHECK (json_valid({}))", Dialect::MySql.quote(&column.name));
                column.has_json_check = cells.iter().filter_map(Value::as_str).any(|text| text.contains(&check));
            }
        }
        Ok(Some(columns))
    }
}

fn column(column: &mysql_async::Column) -> Column {
    Column {
        limit: limit(column),
        nullable: !column.flags().contains(ColumnFlags::NOT_NULL_FLAG),
        is_key: column.flags().contains(ColumnFlags::PRI_KEY_FLAG),
        has_default: !column.flags().contains(ColumnFlags::NO_DEFAULT_VALUE_FLAG),
        ..Column::new(&column.name_str(), kind(column))
    }
}

/// The limit beyond which the server changes a value even in strict mode, by trimming spaces, padding or rounding. For
/// other binary columns, it is their length.
fn limit(column: &mysql_async::Column) -> Option<Limit> {
    use ColumnType::*;
    let length = column.column_length() as usize;
    let scale = column.decimals();
    // `STRING` is CHAR or BINARY, and `VAR_STRING` is VARCHAR. The remaining text types are TEXT and its variants.
    match (kind(column), column.column_type()) {
        (Kind::Text, MYSQL_TYPE_STRING) => Some(Limit::Trimmed(length / BYTES_PER_CHARACTER)),
        (Kind::Text, MYSQL_TYPE_VAR_STRING) => Some(Limit::Characters(length / BYTES_PER_CHARACTER)),
        (Kind::Text, _) => Some(Limit::TextBytes(length / BYTES_PER_CHARACTER)),
        (Kind::Bytes, MYSQL_TYPE_STRING) => Some(Limit::Padded(length)),
        (Kind::Bytes, _) => Some(Limit::Bytes(length)),
        // `DOUBLE(M,D)` rounds to a fixed scale, as PostgreSQL's `money` does.
        (Kind::Float | Kind::Double, _) if scale < NO_SCALE => Some(Limit::Money(scale.into())),
        _ => None,
    }
}

fn kind(column: &mysql_async::Column) -> Kind {
    use ColumnType::*;
    let is_unsigned = column.flags().contains(ColumnFlags::UNSIGNED_FLAG);
    // Connect's integers are signed, so an unsigned column needs the next wider one. BIGINT has none.
    let integer = |bits: u8| Kind::Integer(if is_unsigned { bits * 2 } else { bits });
    let digits = column.decimals();
    match column.column_type() {
        MYSQL_TYPE_TINY => integer(8),
        MYSQL_TYPE_SHORT => integer(16),
        MYSQL_TYPE_INT24 | MYSQL_TYPE_YEAR => Kind::Integer(32),
        MYSQL_TYPE_LONG => integer(32),
        MYSQL_TYPE_LONGLONG => Kind::Integer(64),
        MYSQL_TYPE_FLOAT => Kind::Float,
        MYSQL_TYPE_DOUBLE => Kind::Double,
        MYSQL_TYPE_DECIMAL | MYSQL_TYPE_NEWDECIMAL => {
            // The length includes the sign and the point.
            let precision = column.column_length() as i32 - i32::from(!is_unsigned) - i32::from(digits > 0);
            Kind::Decimal(Some((precision, digits.into())))
        }
        MYSQL_TYPE_DATE | MYSQL_TYPE_NEWDATE => Kind::Date,
        MYSQL_TYPE_TIME => Kind::Time(digits),
        MYSQL_TYPE_DATETIME => Kind::Timestamp { has_zone: false, digits },
        // MySQL converts a TIMESTAMP to the session's time zone, but not a DATETIME.
        MYSQL_TYPE_TIMESTAMP => Kind::Timestamp { has_zone: true, digits },
        MYSQL_TYPE_JSON => Kind::Json,
        MYSQL_TYPE_BIT => Kind::Bits(Some(column.column_length() as usize)),
        _ if column.character_set() == BINARY_CHARSET => Kind::Bytes,
        _ => Kind::Text,
    }
}
