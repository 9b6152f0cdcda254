//! Decides which changes a resumed snapshot makes redundant.
//!
//! A snapshot does not survive a restart. The task takes a new one for the unread rows, and first streams the backlog
//! between the two snapshots. Inserts and updates of unread rows are dropped, because the new snapshot contains them.
//! Deletes are always kept, because Kafka may have rows beyond the stored offset.

use std::collections::HashSet;

use connect_api::Result;

use super::catalog::{Catalog, UniqueKey};
use super::offset::Cursor;
use super::pgoutput::Cell;
use super::table::Table;
use super::wire::literal;

/// The rows that the snapshot has yet to read.
#[derive(Default)]
pub(super) struct Unread {
    /// The OIDs of the tables that have unread rows.
    pub tables: HashSet<u32>,
    /// The one of `tables` that is partly read. The cursor has its OID and the key of the last row that was read.
    pub split: Option<(Cursor, UniqueKey)>,
}

impl Unread {
    /// Whether the snapshot has yet to read the row of `table` with the column values `cells`. If so, the caller drops
    /// its insert or update. `oid` identifies `table`, and `catalog` runs queries in the database.
    pub(super) async fn contains(&self, oid: u32, table: &Table, cells: &[Cell], catalog: &Catalog) -> Result<bool> {
        // Any table other than the partly read one is either read completely or not at all.
        let Some((cursor, key)) = self.split.as_ref().filter(|(cursor, _)| cursor.table == oid) else {
            return Ok(self.tables.contains(&oid));
        };
        let columns = &table.definition.columns;
        let value = |name: &String| cells.get(columns.iter().position(|column| column.name == *name)?)?.text();
        // A key column has no text if it is absent, null, or a large value that the WAL omits because it is unchanged.
        // The change is then kept, because a duplicate is better than a loss.
        let Some(values) = key.columns.iter().map(value).collect::<Option<Vec<&str>>>() else { return Ok(false) };
        // The snapshot reads a table in the order of its key, so the unread rows are those after the last one.
        let last: Vec<&str> = cursor.values.iter().map(String::as_str).collect();
        if let (Some(values), Some(last)) = (integers(key, &values), integers(key, &last)) {
            return Ok(values > last);
        }
        // Only the database knows the order of other types and of collations.
        catalog.value(&format!("SELECT {} > {}", row_literal(key, &values), row_literal(key, &last))).await
    }
}

/// The values of a key as numbers, if all its columns are integers. Such keys can be compared without a query.
fn integers(key: &UniqueKey, values: &[&str]) -> Option<Vec<i64>> {
    let is_integer = |kind: &String| matches!(kind.as_str(), "smallint" | "integer" | "bigint");
    key.types.iter().zip(values).map(|(kind, value)| value.parse().ok().filter(|_| is_integer(kind))).collect()
}

/// The values of a key as a row in SQL.
pub(super) fn row_literal(key: &UniqueKey, values: &[impl AsRef<str>]) -> String {
    let typed = values.iter().zip(&key.types).map(|(value, kind)| format!("{}::{kind}", literal(value.as_ref())));
    format!("({})", typed.collect::<Vec<_>>().join(", "))
}
