//! Notices that someone has replaced a table, which then lacks the records before the committed offsets.
//!
//! The metadata of these offsets has the table's name and its *mark*, which identifies it. In PostgreSQL, the mark is
//! the OID. MySQL and SQLite have only a *version*, which changes when the table is created again but also with other
//! DDL. So there the mark includes the table's *extent* (its rows and largest key), which must also have shrunk.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{CommittedOffset, Result, SinkOffsets, TopicPartition};
use tokio::time::Instant;

use super::config::{Deletes, Settings};
use super::statement::Table;
use crate::sql::database::{Database, Kind, Version, available_rows, table_oid};
use crate::sql::dialect::Dialect;

/// The start of the metadata, which continues with `MARK@DATABASE:NAME` or `MARK:NAME`. A mark is `OID` or
/// `VERSION,ROWS,LARGEST_KEY`.
const PREFIX: &str = "vltava:table:";
/// The shortest time between the queries for a table's OID, or for its extent while that only grows.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_COUNTED_ROWS: i64 = 100;

/// How much a table contains.
#[derive(Clone, Copy, Default)]
struct Extent {
    /// At most [`MAX_COUNTED_ROWS`].
    rows: i64,
    /// Only for a primary key that is one integer.
    largest_key: Option<i64>,
}

impl Extent {
    /// Counts the table's first rows, and reads its largest key.
    /// `None` if the user lacks SELECT.
    async fn read(table: &Table, database: &mut dyn Database, dialect: Dialect) -> Result<Option<Extent>> {
        let name = &table.quoted_name;
        let keys = Vec::from_iter(table.columns.iter().filter(|column| column.is_key));
        let largest = match keys[..] {
            [key] if matches!(key.kind, Kind::Integer(_)) => {
                format!("(SELECT MAX({}) FROM {name})", dialect.quote(&key.name))
            }
            _ => "NULL".to_owned(),
        };
        // The limit keeps the count cheap in a large table.
        let sql = format!("SELECT COUNT(*), {largest} FROM (SELECT 1 FROM {name} LIMIT {MAX_COUNTED_ROWS}) q");
        // `available_rows` returns no rows for an error that is not retriable.
        let rows = available_rows(database, &sql).await?;
        let number = |index: usize| rows.first()?.get(index)?.to_string().parse::<i64>().ok();
        Ok(number(0).map(|rows| Extent { rows, largest_key: number(1) }))
    }

    /// Whether the table has lost rows since `earlier`. If the sink removes rows, another task may have done so
    /// meanwhile. Then only an empty table counts.
    fn is_below(self, earlier: Extent, removes_rows: bool) -> bool {
        let has_smaller_key = self.largest_key.zip(earlier.largest_key).is_some_and(|(now, before)| now < before);
        if removes_rows { self.rows == 0 && earlier.rows > 0 } else { self.rows < earlier.rows || has_smaller_key }
    }
}

#[derive(Clone)]
enum Mark {
    Oid(i64),
    Contents(Version, Extent),
}

impl Mark {
    fn parse(text: &str) -> Option<Mark> {
        let Some((version, rest)) = text.split_once(',') else { return text.parse().ok().map(Mark::Oid) };
        let (rows, key) = rest.split_once(',')?;
        Some(Mark::Contents(
            Version::parse(version),
            Extent { rows: rows.parse().ok()?, largest_key: key.parse().ok() },
        ))
    }

    fn encode(&self) -> String {
        match self {
            Mark::Oid(oid) => oid.to_string(),
            Mark::Contents(version, Extent { rows, largest_key }) => {
                format!("{version},{rows},{}", largest_key.map(|key| key.to_string()).unwrap_or_default())
            }
        }
    }
}

/// The database's hash and the quoted name of the table in the metadata of a committed offset.
/// The hash is that of the connection's URL, and is `None` in the form `MARK:NAME`.
pub(super) fn table_in(metadata: &str) -> Option<(Option<&str>, &str)> {
    let (mark, name) = metadata.split_once(PREFIX)?.1.split_once(':')?;
    Some((mark.split_once('@').map(|(_, database)| database), name))
}

struct Identity {
    quoted_name: String,
    mark: Option<Mark>,
    next_check: Instant,
}

/// The table that each topic was last written to.
#[derive(Default)]
pub(super) struct Identities(HashMap<Arc<str>, Identity>);

impl Identities {
    /// Takes the table's identity from a committed offset. What the task has seen itself is newer, and stays.
    pub(super) fn open(&mut self, partition: &TopicPartition, committed: &CommittedOffset) {
        if let Some((mark, name)) = committed.metadata.strip_prefix(PREFIX).and_then(|rest| rest.split_once(':')) {
            let mark = mark.split_once('@').map_or(mark, |(mark, _)| mark);
            let stored = Identity { quoted_name: name.to_owned(), mark: Mark::parse(mark), next_check: Instant::now() };
            self.0.entry(partition.topic.clone()).or_insert(stored);
        }
    }

    /// Reports a table that has been replaced since the topic was last written to it, and remembers its identity.
    /// Call this before a write and outside of a transaction, which a failed query would end.
    pub(super) async fn check(
        &mut self,
        topic: &Arc<str>,
        table: &Table,
        database: &mut dyn Database,
        settings: &Settings,
    ) -> Result<()> {
        // A mark is comparable only if the topic still goes to the table of the same name.
        let known = self.0.get(topic).filter(|known| known.quoted_name == table.quoted_name);
        let known = known.and_then(|known| known.mark.clone());
        let (mark, is_replaced) = if settings.dialect == Dialect::Postgres {
            if self.0.get(topic).is_some_and(|known| Instant::now() < known.next_check) {
                return Ok(());
            }
            // A view or a missing table has no OID here. The previous mark then stays.
            let oid = table_oid(database, &table.quoted_name).await?;
            (oid.map(Mark::Oid), matches!((&known, oid), (Some(Mark::Oid(old)), Some(new)) if *old != new))
        } else {
            // This is due before every write, because the new rows would hide the loss of the old ones. A view has no
            // version, and is not checked.
            let Some(version) = database.version(&table.full_name).await? else { return Ok(()) };
            // This is true if the sink itself applies deletes or truncates, so that a smaller table can be normal.
            let removes_rows = settings.deletes == Deletes::Apply || settings.truncates;
            // The extent to compare with. The rows are counted only after DDL, or if the old version `is_recent`:
            // MySQL's version is a time in seconds, so a replacement within the same second has the same one.
            let earlier = match &known {
                Some(Mark::Contents(old, extent)) if old.text != version.text || (old.is_recent && !removes_rows) => {
                    *extent
                }
                Some(Mark::Contents(..)) => return Ok(()),
                // At the first check, an empty extent makes the comparison find no loss.
                _ => Extent::default(),
            };
            let extent = Extent::read(table, database, settings.dialect).await?;
            let is_replaced = extent.is_some_and(|extent| extent.is_below(earlier, removes_rows));
            (Some(Mark::Contents(version, extent.unwrap_or_default())), is_replaced)
        };

        if is_replaced {
            let cause = if settings.dialect == Dialect::Postgres {
                "the table was replaced. Unless its rows were copied"
            } else {
                "the table has lost rows since DDL ran, so it may have been replaced. Unless they were deleted on \
                 purpose"
            };
            let message = format_args!(
                "{cause}, it lacks the earlier records of {topic}; reset the sink's offsets, or take a snapshot of its \
                 source"
            );
            settings.warnings.stop_at_difference(&format!("{} (replaced)", table.name), message);
        }

        // Outside PostgreSQL, `next_check` is the time at which `measure` is due. That is at once, because the write
        // that follows changes the extent.
        let pause = if settings.dialect == Dialect::Postgres { CHECK_INTERVAL } else { Duration::ZERO };
        let current = Identity {
            quoted_name: table.quoted_name.clone(),
            mark: mark.or(known),
            next_check: Instant::now() + pause,
        };
        self.0.insert(topic.clone(), current);
        Ok(())
    }

    /// Updates a table's extent after a committed write. An error is ignored, because the write must not be repeated.
    /// `has_removed` says that the write has deleted rows.
    pub(super) async fn measure(
        &mut self,
        topic: &str,
        table: &Table,
        has_removed: bool,
        database: &mut dyn Database,
        dialect: Dialect,
    ) {
        let known = self.0.get_mut(topic).filter(|known| known.quoted_name == table.quoted_name);
        let Some(Identity { mark: Some(Mark::Contents(version, extent)), next_check, .. }) = known else { return };
        // A table that only grows is measured at intervals, because an older extent is still a lower bound.
        if !has_removed && extent.rows > 0 && Instant::now() < *next_check {
            return;
        }
        *next_check = Instant::now() + CHECK_INTERVAL;
        // The next check needs the extent of the old table, if that has been replaced meanwhile.
        if let Ok(Some(current)) = Extent::read(table, database, dialect).await
            && let Ok(Some(now)) = database.version(&table.full_name).await
            && now.text == version.text
        {
            *extent = current;
        }
    }

    /// Another task may apply a truncate of this topic.
    /// So the extent is forgotten, and the empty table does not look like a replaced one.
    pub(super) fn expect_truncate(&mut self, topic: &str) {
        if let Some(Identity { mark: Some(Mark::Contents(_, extent)), .. }) = self.0.get_mut(topic) {
            *extent = Extent::default();
        }
    }

    /// Adds the metadata to the offsets that have no other.
    pub(super) fn stamp(&self, offsets: &mut SinkOffsets, settings: &Settings) {
        for (partition, offset) in offsets.iter_mut().filter(|(_, offset)| offset.metadata.is_empty()) {
            offset.metadata = self.metadata(&partition.topic, settings).unwrap_or_default();
        }
    }

    /// The metadata that identifies a topic's table, or `None` if that is not known.
    pub(super) fn metadata(&self, topic: &str, settings: &Settings) -> Option<String> {
        let Identity { quoted_name, mark, .. } = self.0.get(topic)?;
        Some(format!("{PREFIX}{}@{}:{quoted_name}", mark.as_ref()?.encode(), settings.database))
    }
}
