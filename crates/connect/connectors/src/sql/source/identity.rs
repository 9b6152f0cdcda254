//! Notices that a table was created again, so that its numbers start below the offset. PostgreSQL shows that by the
//! table's OID. In MySQL and SQLite, the table then has another version and other rows.

use connect_api::{Result, SourceOffset, SourcePartition, TaskHost};

use super::decode;
use super::query::Query;
use super::sample::Sample;
use crate::sql::database::{Column, Database, TableName, Version, available_rows, postgres_literal, table_oid};
use crate::sql::dialect::Dialect;

/// The identity has a source partition of its own, so that the table's offset keeps Confluent's format.
pub(super) const PARTITION_KEY: &str = "vltava_oid_of";

pub(super) struct Identity {
    table: TableName,
    oid: Option<i64>,
    /// For a table without an OID: its version, which changes when it is created again but also with harmless DDL, and
    /// the hashes of its newest rows.
    contents: Option<(Version, Sample)>,
    /// No batch has had the current `contents` yet.
    is_unsent: bool,
    was_missing: bool,
}

fn partition(table: &TableName) -> SourcePartition {
    SourcePartition::from_iter([(PARTITION_KEY.to_owned(), table.to_string().into())])
}

impl Identity {
    /// Reads the table's stored identity, which is empty before its first batch.
    pub(super) async fn load(table: &TableName, host: &dyn TaskHost) -> Result<Identity> {
        let stored = host.offset(&partition(table)).await?.unwrap_or_default();
        let text = |key: &str| stored.get(key).and_then(serde_json::Value::as_str);
        let oid = stored.get("oid").and_then(serde_json::Value::as_i64);
        let contents = text("version").map(Version::parse).zip(text("sample").and_then(Sample::parse));
        Ok(Identity { table: table.clone(), oid, contents, is_unsent: false, was_missing: false })
    }

    /// Whether the table has been replaced since the last call. `exists` says whether it exists now.
    pub(super) async fn has_changed(
        &mut self,
        exists: bool,
        database: &mut dyn Database,
        dialect: Dialect,
    ) -> Result<bool> {
        // A table that was missing and exists again is a new one, so the old sample is dropped.
        let has_returned = std::mem::replace(&mut self.was_missing, !exists) && exists;
        self.contents.take_if(|_| has_returned);
        if dialect != Dialect::Postgres || !exists {
            return Ok(has_returned);
        }
        // A view has no OID here, and never counts as replaced.
        let Some(oid) = table_oid(database, &dialect.table(&self.table)).await? else { return Ok(false) };
        Ok(self.oid.replace(oid).is_some_and(|old| old != oid))
    }

    /// Whether a table without an OID has been replaced, judged by its rows. It also updates `contents`.
    /// `query` is the connector's query for the table, and `offset` is the last value of the incrementing column that
    /// it has read. Call this in the transaction of the poll, so that both see one table.
    pub(super) async fn has_other_rows(
        &mut self,
        query: &Query,
        offset: Option<i64>,
        database: &mut dyn Database,
        dialect: Dialect,
    ) -> Result<bool> {
        // The version is the table's creation time in MySQL, and the schema's change counter in SQLite. A view has
        // none, and is not sampled, because it can be slow to query.
        if database.version(&self.table).await?.is_none() {
            return Ok(false);
        }
        // A sample has the hashes of the newest rows up to a value of the incrementing column, which is unlimited here.
        let sample = Sample::read(database, query, i64::MAX, dialect).await?;
        // That query has locked the table's definition, so a version that is read now belongs to the sample.
        let Some(version) = database.version(&self.table).await? else { return Ok(false) };
        let mut differs = false;
        // The rows are compared only after DDL, or if the old version `is_recent`: MySQL counts whole seconds, so a
        // table that replaces a new one can get the same version. `end` is `None` if no row has ever been seen.
        if let Some((old_version, old)) = &self.contents
            && (old_version.is_recent || *old_version != version)
            && let Some(end) = old.newest().max(offset)
        {
            // An empty table cannot be judged until it has rows again, so the old `contents` are kept for then.
            if sample.newest().is_none() {
                return Ok(false);
            }
            // The comparison ends where the old rows did, so that newer rows do not count. It is another table if at
            // most half of the rows there match the old sample, which tolerates deletes and some updates.
            differs = old.is_contradicted_by(&Sample::read(database, query, end, dialect).await?);
        }

        let current = Some((version, sample));
        self.is_unsent |= self.contents != current;
        self.contents = current;
        Ok(differs)
    }

    /// Whether the sample has changed since the last batch, and so needs storing even without new rows. An outdated
    /// sample would make a restart take updated rows for those of another table.
    pub(super) fn is_unsent(&self) -> bool {
        self.is_unsent
    }

    pub(super) fn set_sent(&mut self) {
        self.is_unsent = false;
    }

    /// The identity as a source offset for the next batch, or `None` if it is not known yet.
    pub(super) fn offset(&self) -> Option<(SourcePartition, Option<SourceOffset>)> {
        let offset = match &self.contents {
            Some((version, sample)) => SourceOffset::from_iter([
                ("version".to_owned(), version.to_string().into()),
                ("sample".to_owned(), sample.encode().into()),
            ]),
            None => SourceOffset::from_iter([("oid".to_owned(), self.oid?.into())]),
        };
        Some((partition(&self.table), Some(offset)))
    }
}

/// The last number that the database has generated for a column, if the user can see that.
pub(super) async fn last_generated(
    table: &TableName,
    column: &Column,
    database: &mut dyn Database,
    dialect: Dialect,
) -> Result<Option<i64>> {
    let sql = match dialect {
        Dialect::Postgres => format!(
            "SELECT pg_sequence_last_value(pg_get_serial_sequence({}, {}))",
            postgres_literal(&dialect.table(table)),
            postgres_literal(&column.name)
        ),
        // MySQL caches the counter in `information_schema` for a day.
        Dialect::MySql => format!("SHOW CREATE TABLE {}", dialect.table(table)),
        Dialect::Sqlite if column.is_key => {
            format!("SELECT seq FROM sqlite_sequence WHERE name = '{}'", table.name.replace('\'', "''"))
        }
        Dialect::Sqlite => return Ok(None),
    };
    // There are no rows if the server lacks the function, or the user a privilege.
    let rows = available_rows(database, &sql).await?;
    Ok(match dialect {
        Dialect::MySql => rows.iter().flatten().find_map(|cell| last_auto_increment(cell.as_str()?, &column.name)),
        _ => rows.iter().flatten().find_map(decode::integer),
    })
}

/// SHOW CREATE TABLE has each column on a line of its own, and the next number among the options behind them.
fn last_auto_increment(ddl: &str, column: &str) -> Option<i64> {
    let is_counted = |line: &str| {
        let mut words = line.split([' ', ',']).filter(|word| !word.is_empty());
        words.next().is_some_and(|name| name.trim_matches(['`', '"']) == column)
            && words.any(|word| word == "AUTO_INCREMENT")
    };
    // The options count only if this column is the one with `AUTO_INCREMENT`.
    let options = ddl.lines().skip_while(|line| !is_counted(line)).find(|line| line.starts_with(')'))?;
    let next: i64 = options.split(' ').find_map(|word| word.strip_prefix("AUTO_INCREMENT="))?.parse().ok()?;
    Some(next - 1)
}
