//! Notices that a table was created again, so that its numbers start below the offset. PostgreSQL shows that by the
//! table's OID. Elsewhere, only a poll that finds no table does.

use connect_api::{Result, SourceOffset, SourcePartition, TaskHost};

use super::decode;
use crate::sql::database::{Database, TableName, all_rows};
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
        let name = dialect.table(&self.table).replace('\\', r"\\").replace('\'', "''");
        let rows = all_rows(database, &format!("SELECT to_regclass(E'{name}')::oid")).await?;
        let Some(oid) = rows.iter().flatten().find_map(decode::integer) else { return Ok(false) };
        Ok(self.oid.replace(oid).is_some_and(|old| old != oid))
    }

    pub(super) fn offset(&self) -> Option<(SourcePartition, Option<SourceOffset>)> {
        let offset = SourceOffset::from_iter([("oid".to_owned(), self.oid?.into())]);
        Some((partition(&self.table), Some(offset)))
    }
}
