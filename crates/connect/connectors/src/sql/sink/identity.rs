//! Notices that someone has replaced a PostgreSQL table, which then lacks the records before the committed offsets.
//!
//! The metadata of these offsets has the table's OID and name. MySQL and SQLite have no number that changes only when a
//! table is created again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{CommittedOffset, Result, SinkOffsets, TopicPartition, Warnings};
use tokio::time::Instant;

use super::statement::Table;
use crate::sql::database::{Database, table_oid};

/// `OID:NAME` follows this text.
const PREFIX: &str = "vltava:table:";
/// The shortest time between the checks of one topic's table.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

struct Identity {
    quoted_name: String,
    oid: Option<i64>,
    next_check: Instant,
}

/// The table that each topic was last written to.
#[derive(Default)]
pub(super) struct Identities(HashMap<Arc<str>, Identity>);

impl Identities {
    pub(super) fn open(&mut self, partition: &TopicPartition, committed: &CommittedOffset) {
        if let Some((oid, name)) = committed.metadata.strip_prefix(PREFIX).and_then(|rest| rest.split_once(':')) {
            let stored = Identity { quoted_name: name.to_owned(), oid: oid.parse().ok(), next_check: Instant::now() };
            self.0.entry(partition.topic.clone()).or_insert(stored);
        }
    }

    /// Call this outside of a transaction, which a failed query would end.
    pub(super) async fn check(
        &mut self,
        topic: &Arc<str>,
        table: &Table,
        database: &mut dyn Database,
        warnings: &Warnings,
    ) -> Result<()> {
        if self.0.get(topic).is_some_and(|known| Instant::now() < known.next_check) {
            return Ok(());
        }
        let oid = table_oid(database, &table.quoted_name).await?;
        let known = self.0.get(topic).filter(|known| known.quoted_name == table.quoted_name).and_then(|it| it.oid);
        if known.zip(oid).is_some_and(|(old, new)| old != new) {
            let message = format_args!(
                "the table was replaced. Unless its rows were copied, it lacks the earlier records of {topic}; reset the \
                 sink's offsets, or take a snapshot of its source"
            );
            warnings.copy_differs(&format!("{} (replaced)", table.name), None, message);
        }
        let current = Identity {
            quoted_name: table.quoted_name.clone(),
            oid: oid.or(known),
            next_check: Instant::now() + CHECK_INTERVAL,
        };
        self.0.insert(topic.clone(), current);
        Ok(())
    }

    /// Adds the metadata to the offsets that have no other.
    pub(super) fn stamp(&self, offsets: &mut SinkOffsets) {
        for (partition, offset) in offsets.iter_mut().filter(|(_, offset)| offset.metadata.is_empty()) {
            if let Some(Identity { quoted_name, oid: Some(oid), .. }) = self.0.get(&partition.topic) {
                offset.metadata = format!("{PREFIX}{oid}:{quoted_name}");
            }
        }
    }
}
