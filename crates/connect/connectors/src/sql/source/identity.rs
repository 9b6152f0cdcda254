//! Notices that a table was created again, so that its numbers start below the offset. PostgreSQL shows that by the
//! table's OID. Elsewhere, only a poll that finds no table does.

use connect_api::{Result, SourceOffset, SourcePartition, TaskHost};

use super::decode;
use crate::sql::database::{Column, Database, TableName, available_rows, postgres_literal, table_oid};
use crate::sql::dialect::Dialect;

/// The OID has a source partition of its own, so that the table's offset keeps Confluent's format.
pub(super) const PARTITION_KEY: &str = "vltava_oid_of";

pub(super) struct Identity {
    table: TableName,
    oid: Option<i64>,
    was_missing: bool,
}

fn partition(table: &TableName) -> SourcePartition {
    SourcePartition::from_iter([(PARTITION_KEY.to_owned(), table.to_string().into())])
}

impl Identity {
    pub(super) async fn load(table: &TableName, host: &dyn TaskHost) -> Result<Identity> {
        let oid = host.offset(&partition(table)).await?.and_then(|offset| offset.get("oid")?.as_i64());
        Ok(Identity { table: table.clone(), oid, was_missing: false })
    }

    /// Whether the table, which `exists` or not, is another one than at the last call.
    pub(super) async fn has_changed(
        &mut self,
        exists: bool,
        database: &mut dyn Database,
        dialect: Dialect,
    ) -> Result<bool> {
        let has_returned = std::mem::replace(&mut self.was_missing, !exists) && exists;
        if dialect != Dialect::Postgres || !exists {
            return Ok(has_returned);
        }
        let Some(oid) = table_oid(database, &dialect.table(&self.table)).await? else { return Ok(false) };
        Ok(self.oid.replace(oid).is_some_and(|old| old != oid))
    }

    pub(super) fn offset(&self) -> Option<(SourcePartition, Option<SourceOffset>)> {
        let offset = SourceOffset::from_iter([("oid".to_owned(), self.oid?.into())]);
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
            && words.any(|it| it == "AUTO_INCREMENT")
    };
    let options = ddl.lines().skip_while(|line| !is_counted(line)).find(|line| line.starts_with(')'))?;
    let next: i64 = options.split(' ').find_map(|word| word.strip_prefix("AUTO_INCREMENT="))?.parse().ok()?;
    Some(next - 1)
}
