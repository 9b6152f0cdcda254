//! With `pk.mode=kafka`, keeps the records of a recreated topic from replacing the rows of the old one.
//!
//! An offset is "used" if the table already has a row with that topic, partition and offset as its key. Replayed
//! records have used offsets too, but they equal their rows. So the check is whether the first record with a used
//! offset would change its row.

use std::collections::HashMap;

use connect_api::{ErrorKind, Result, SinkRecord, TopicPartition};
use connector_support::reused_offsets;

use super::config::Action;
use super::statement::{self, Operation};
use crate::sql::database::{Database, all_rows};
use crate::sql::dialect::Dialect;

/// The last offset of each partition that has been checked. A partition is checked again if its offsets go back.
#[derive(Default)]
pub(super) struct Reuse(HashMap<TopicPartition, i64>);

impl Reuse {
    pub(super) fn close(&mut self, partitions: &[TopicPartition]) {
        self.0.retain(|partition, _| !partitions.contains(partition));
    }

    /// Fails if the first operation of a partition whose offset is used would change the existing row. An operation is
    /// the write of one record, and its `index` is that record's position in `records`.
    pub(super) async fn check(
        &mut self,
        database: &mut dyn Database,
        operations: &[Operation],
        records: &[&SinkRecord],
        dialect: Dialect,
    ) -> Result<()> {
        // For each partition that has not passed the check yet, the next used offset that a query has found.
        let mut used = HashMap::new();
        // The three columns of the key are the topic, the partition and the offset.
        for operation in operations.iter().filter(|operation| operation.key_count == 3) {
            let partition = &records[operation.index].origin.partition;
            let offset = records[operation.index].origin.offset;
            // This partition has passed the check, and its offsets still ascend.
            if let Some(last) = self.0.get_mut(partition).filter(|last| **last < offset) {
                *last = offset;
                continue;
            }

            // The partition is new to this task, or its offsets have gone back. An offset below the next used one is
            // known to be free, and needs no query.
            self.0.remove(partition);
            if used.get(partition).is_some_and(|next| *next > offset) {
                continue;
            }

            // `names` starts with the key's three columns. A topic's name has no quotes or backslashes, so it needs no
            // escaping. `rows` ends with the offset's column, to which each query appends its comparison.
            let names = operation.names();
            let table = &operation.table.quoted_name;
            let rows = format!(
                "FROM {table} WHERE {} = '{}' AND {} = {} AND {}",
                names[0], partition.topic, names[1], partition.partition, names[2]
            );
            // This finds the first used offset from here on. If these columns are not the table's primary key, no query
            // is made, and the partition passes.
            let found = match operation.has_primary_key() {
                true => all_rows(database, &format!("SELECT MIN({}) {rows} >= {offset}", names[2])).await,
                false => Ok(Vec::new()),
            };

            // The user may lack SELECT, which gives `ErrorKind::Failed`. The check then finds no used offset.
            let found =
                found.or_else(|error| if error.kind == ErrorKind::Failed { Ok(Vec::new()) } else { Err(error) })?;
            match found.iter().flatten().find_map(|cell| cell.to_string().parse::<i64>().ok()) {
                // This offset is free, but a later one is used, so the check continues there.
                Some(next) if next > offset => {
                    used.insert(partition, next);
                    continue;
                }
                Some(_) if changes(database, operation, &format!("{rows} = {offset}"), dialect).await? => {
                    let row = format_args!("the row of {partition} at offset {offset} in the table {table}");
                    return Err(reused_offsets::failure(row, "rename the table, or change `table.name.format`"));
                }
                // No offset is used, or the record equals its row and so is a replay.
                _ => self.0.insert(partition.clone(), offset),
            };
        }
        Ok(())
    }
}

/// Whether the operation's values differ from the row's. Only the database can compare them, so it tries the update.
/// It rolls that back. `row` is the SQL from `FROM` on that selects the row.
async fn changes(database: &mut dyn Database, operation: &Operation, row: &str, dialect: Dialect) -> Result<bool> {
    let select = format!("SELECT {} {row}", operation.names().join(", "));
    database.execute(dialect.begin_write(), Vec::new()).await?;
    let attempt = async {
        let before = all_rows(database, &select).await?;
        statement::apply(database, &[Operation { action: Action::Update, ..operation.clone() }], dialect).await?;
        Ok::<_, connect_api::Error>(before != all_rows(database, &select).await?)
    };
    let differs = match attempt.await {
        // A record that the table rejects cannot have written the row.
        Err(error) if error.kind == ErrorKind::Data => true,
        // A user who may only insert cannot replace a row either.
        Err(error) if error.kind == ErrorKind::Failed && operation.action == Action::Insert => false,
        // An error needs no rollback, because the caller then drops the connection.
        outcome => outcome?,
    };
    database.execute("ROLLBACK", Vec::new()).await.map(|_| differs)
}
