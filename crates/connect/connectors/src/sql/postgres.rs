//! The driver for PostgreSQL. Values travel as text, so the server converts them to and from every type.

use std::fmt::Write;
use std::pin::pin;

use bytes::BytesMut;
use change_capture::postgres::connection::{Endpoint, Tls, describe};
use connect_api::{Error, FileAccess, Result, Value, async_trait};
use connector_support::net::{ConfiguredFile, TlsFiles};
use futures_util::TryStreamExt;
use tokio::sync::mpsc;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{self, Format, IsNull, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::address::{Address, URL_KEY, URL_TLS_KEY, invalid};
use super::database::{Access, Column, Database, Kind, Row, TableName};
use super::dialect::Dialect;
use super::limit::Limit;

/// Fixes the text forms of times and bytes, and makes floats keep all their digits.
const SESSION: &str =
    "SET TimeZone = 'UTC'; SET DateStyle = 'ISO'; SET bytea_output = 'hex'; SET extra_float_digits = 3";

struct Postgres {
    client: Client,
    access: Access,
}

/// Opens a connection. The defaults for `sslmode` and for the database's name are those of the JDBC driver.
pub(super) async fn connect(address: &Address, files: &dyn FileAccess, access: Access) -> Result<Box<dyn Database>> {
    // The worker lets a connector read certificates and keys only for a key whose name marks it as a TLS setting, as
    // `URL_TLS_KEY` does.
    let file = |name| address.parameter(name).map(|path| ConfiguredFile { key: URL_TLS_KEY, path });
    let tls = TlsFiles {
        roots: file("sslrootcert"),
        certificate: file("sslcert"),
        private_key: file("sslkey"),
        key_password: address.parameter("sslpassword"),
        ..TlsFiles::default()
    };
    let default_mode = if address.parameter("ssl") == Some("true") { "verify-full" } else { "prefer" };
    let user = address.parameter("user").ok_or_else(|| invalid("PostgreSQL needs a user; set connection.user"))?;
    let endpoint = Endpoint {
        host: address.host.clone(),
        port: address.port.unwrap_or(5432),
        user: user.to_owned(),
        password: address.parameter("password").map(Into::into),
        database: if address.database.is_empty() { user.to_owned() } else { address.database.clone() },
        tls: Tls::load(URL_KEY, address.parameter("sslmode").unwrap_or(default_mode), tls, files).await?,
    };

    let mut database = Postgres { client: endpoint.connect().await.map_err(Error::retriable)?, access };
    database.execute(SESSION, Vec::new()).await?;
    // This is JDBC's `currentSchema`. `parameter` takes names in lower case.
    if let Some(path) = address.parameter("currentschema") {
        // With `false`, the setting holds for the session instead of one transaction.
        database.execute("SELECT set_config('search_path', $1, false)", vec![path.into()]).await?;
    }
    Ok(Box::new(database))
}

impl Postgres {
    /// Decides by the SQLSTATE whether an error is a record's fault, may pass with a new connection, or fails the task.
    fn error(&self, error: &tokio_postgres::Error) -> Error {
        // An error without a SQLSTATE is not from the server, as when the connection is lost.
        let Some(code) = error.code().map(SqlState::code) else { return Error::retriable(describe(error)) };
        let is_in = |prefixes: &[&str]| prefixes.iter().any(|prefix| code.starts_with(prefix));
        // After a failover, a writer may still be connected to the standby.
        let is_on_standby = code == "25006" && self.access == Access::Write;
        // An exhausted sequence and a missing partition are errors of the table, whatever the row.
        // 2200H is the former. The latter has the code of a check violation, but names no constraint.
        let lacks_partition =
            code == "23514" && error.as_db_error().is_some_and(|details| details.constraint().is_none());
        // A record can cause these: a row that is changed twice (21), invalid data (22), a violated constraint (23) or
        // check option (44), an exceeded limit (54), and a trigger's exception (P0001).
        if code != "2200H" && !lacks_partition && is_in(&["21", "22", "23", "44", "54", "P0001"]) {
            Error::data(describe(error))
        } else if is_on_standby || is_in(&["08", "40", "53", "55P03", "57"]) {
            // These are a connection error (08), a rolled back transaction (40), a lack of resources (53), a lock
            // timeout (55P03), and a cancellation or a shutdown (57).
            Error::retriable(describe(error))
        } else {
            Error::failed(describe(error))
        }
    }

    /// The columns of a query, which is prepared but not run.
    async fn columns(&self, sql: &str) -> Result<Vec<Column>, tokio_postgres::Error> {
        let statement = self.client.prepare(sql).await?;
        let columns = statement.columns().iter().map(|column| Column {
            limit: limit(column.type_(), column.type_modifier()),
            ..Column::new(column.name(), kind(column.type_(), column.type_modifier()))
        });
        Ok(columns.collect())
    }
}

#[async_trait]
impl Database for Postgres {
    async fn execute(&mut self, sql: &str, parameters: Row) -> Result<u64> {
        // Without parameters, `sql` may have several statements. This path reports no count of rows.
        if parameters.is_empty() {
            return self.client.batch_execute(sql).await.map(|()| 0).map_err(|error| self.error(&error));
        }
        let texts: Vec<AsText> = parameters.into_iter().map(AsText).collect();
        let untyped: Vec<_> = texts.iter().map(|text| (text as &(dyn ToSql + Sync), Type::UNKNOWN)).collect();
        self.client.execute_typed(sql, &untyped).await.map_err(|error| self.error(&error))
    }

    async fn describe(&mut self, sql: &str) -> Result<Vec<Column>> {
        self.columns(sql).await.map_err(|error| self.error(&error))
    }

    async fn select(&mut self, sql: &str, rows: mpsc::Sender<Row>) -> Result<()> {
        let mut messages = pin!(self.client.simple_query_raw(sql).await.map_err(|error| self.error(&error))?);
        while let Some(message) = messages.try_next().await.map_err(|error| self.error(&error))? {
            let SimpleQueryMessage::Row(row) = message else { continue };
            let cells = (0..row.len()).map(|index| row.try_get(index).map(Value::from)).collect::<Result<_, _>>();
            // The send fails when the receiver needs no more rows.
            if rows.send(cells.map_err(Error::failed)?).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn table(&mut self, name: &TableName) -> Result<Option<Vec<Column>>> {
        // For each column: its name, whether it is NOT NULL, whether it is in the primary key, and whether it or its
        // domain has a default.
        const CONSTRAINTS: &str = "SELECT attname::text, attnotnull, EXISTS (SELECT FROM pg_catalog.pg_index
                WHERE indrelid = attrelid AND indisprimary AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])),
                atthasdef OR attidentity <> '' OR (SELECT typdefault IS NOT NULL FROM pg_catalog.pg_type WHERE oid = atttypid) IS TRUE
            FROM pg_catalog.pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0";
        let table = Dialect::Postgres.table(name);
        let mut columns = match self.columns(&format!("SELECT * FROM {table}")).await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => return Ok(None),
            outcome => outcome.map_err(|error| self.error(&error))?,
        };

        let rows = self.client.query_typed(CONSTRAINTS, &[(&table, Type::TEXT)]).await;
        for row in rows.map_err(|error| self.error(&error))? {
            if let Some(column) = columns.iter_mut().find(|column| column.name == row.get::<_, &str>(0)) {
                column.nullable = !row.get::<_, bool>(1);
                column.is_key = row.get(2);
                column.has_default = row.get(3);
            }
        }

        // The scale of `money` depends on the server's `lc_monetary`.
        for column in &mut columns {
            if let Some(Limit::Money(scale)) = &mut column.limit {
                let row = self.client.query_typed_one("SELECT scale(1::money::numeric)", &[]).await;
                *scale = row.and_then(|row| row.try_get::<_, i32>(0)).map_err(|error| self.error(&error))?;
            }
        }
        Ok(Some(columns))
    }
}

/// Maps a PostgreSQL type to `Kind`, the column type that the drivers of all databases share. A type without a variant
/// of its own is `Text`. `modifier` is PostgreSQL's encoding of a declared length or precision, and -1 without one.
fn kind(column_type: &Type, modifier: i32) -> Kind {
    // For a time or a timestamp, the modifier is the number of fractional digits. The default is microseconds.
    let digits = u8::try_from(modifier).unwrap_or(6);
    match (column_type, column_type.kind()) {
        // The modifier of an array column applies to its items.
        (_, types::Kind::Array(item)) => Kind::Array(Box::new(kind(item, modifier))),
        // The types of extensions, here PostGIS and below `hstore`, have no fixed OID, so they are matched by name.
        _ if matches!(column_type.name(), "geometry" | "geography") => Kind::PostGis,
        (_, types::Kind::Domain(base)) => kind(base, modifier),
        (&Type::BOOL, _) => Kind::Boolean,
        (&Type::INT2, _) => Kind::Integer(16),
        (&Type::INT4, _) => Kind::Integer(32),
        (&Type::INT8 | &Type::OID, _) => Kind::Integer(64),
        (&Type::FLOAT4, _) => Kind::Float,
        (&Type::FLOAT8, _) => Kind::Double,
        // The modifier is 4 plus the precision in its upper half and the signed scale in its lowest 11 bits. The two
        // shifts extend the scale's sign. A NUMERIC without a declared precision gives `None`.
        (&Type::NUMERIC, _) => {
            Kind::Decimal((modifier >= 4).then(|| ((modifier - 4) >> 16, (modifier - 4) << 21 >> 21)))
        }
        (&Type::JSON | &Type::JSONB, _) => Kind::Json,
        (&Type::UUID, _) => Kind::Uuid,
        (&Type::BYTEA, _) => Kind::Bytes,
        (&Type::DATE, _) => Kind::Date,
        (&Type::TIME, _) => Kind::Time(digits),
        (&Type::TIMESTAMP, _) => Kind::Timestamp { has_zone: false, digits },
        (&Type::TIMESTAMPTZ, _) => Kind::Timestamp { has_zone: true, digits },
        (&Type::INTERVAL, _) => Kind::Interval,
        // `Bits` has a length only if that is fixed.
        (&Type::BIT, _) => Kind::Bits(modifier.try_into().ok()),
        (&Type::VARBIT, _) => Kind::Bits(None),
        (&Type::POINT | &Type::LINE | &Type::LSEG | &Type::BOX | &Type::PATH | &Type::POLYGON | &Type::CIRCLE, _) => {
            Kind::Geometry
        }
        _ if column_type.name() == "hstore" => Kind::Hstore,
        _ => Kind::Text,
    }
}

/// The limit to which the server silently truncates or rounds a column's values. `modifier` is as in `kind`.
fn limit(column_type: &Type, modifier: i32) -> Option<Limit> {
    let size = usize::try_from(modifier).ok();
    match (column_type, column_type.kind()) {
        (_, types::Kind::Array(inner) | types::Kind::Domain(inner)) => limit(inner, modifier),
        // The modifier of a VARCHAR is its length plus 4.
        (&Type::VARCHAR, _) => size?.checked_sub(4).map(Limit::Characters),
        (&Type::NAME, _) => Some(Limit::Bytes(63)),
        // This is the internal type `"char"`, not `char(n)`.
        (&Type::CHAR, _) => Some(Limit::Bytes(1)),
        // `table` replaces the scale by the server's.
        (&Type::MONEY, _) => Some(Limit::Money(2)),
        (&Type::TIMETZ, _) => Some(Limit::Fraction(size.unwrap_or(6))),
        // Bits 26 to 28 of the modifier stand for hours, minutes and seconds. Its lower half is the precision.
        // `DateFields` counts how many of years and months the column keeps, and `ClockFields` how many of hours,
        // minutes and seconds.
        (&Type::INTERVAL, _) => Some(match (modifier >> 26) & 7 {
            // Bits 19 and 17 stand for days and months.
            0 if modifier & (1 << 19) == 0 => Limit::DateFields(1 + usize::from(modifier & (1 << 17) != 0)),
            0 => Limit::ClockFields(0),
            1 => Limit::ClockFields(1),
            2 | 3 => Limit::ClockFields(2),
            _ => Limit::Fraction((size.unwrap_or(6) & 0xffff).min(6)),
        }),
        _ => None,
    }
}

/// A parameter in text format, whose type the server infers from the statement.
#[derive(Debug)]
struct AsText(Value);

impl ToSql for AsText {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        match &self.0 {
            Value::Null => return Ok(IsNull::Yes),
            Value::Bytes(bytes) => {
                out.extend_from_slice(b"\\x");
                let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
                out.extend(bytes.iter().flat_map(|byte| [hex(byte >> 4), hex(byte & 15)]));
            }
            value => write!(out, "{value}")?,
        }
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}
