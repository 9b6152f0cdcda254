//! Applies the end of a new read: it removes the rows that the read lacks, in one transaction.
//!
//! All partitions wait at the end meanwhile, as at a [truncate](super::truncates). [`super::reads`] has noted the rows.
//!
//! In a new read, change capture sends all rows of a table again. The sink notes them in a side table, and the read
//! itself in a log table. A difference is a stored warning that the copy may not equal its source. Its key has the form
//! `SUBJECT (KIND)`.

use std::fmt::Display;

use connect_api::read::End;
use connect_api::{Error, ErrorKind, Pattern, Result, SinkOffsets, SinkRecord, TaskHost, TopicPartition, Value};
use serde_json::json;

use super::config::Settings;
use super::reads::{IS_ROW, Logged, Names, OFFSET, OWN_COLUMNS, PARTITION, STATE, create_index};
use super::{evolve, identity, retype};
use crate::sql::database::{Column, Database, TableName, all_rows, available_rows, find_column};
use crate::sql::dialect::Dialect;

/// The kinds of the differences of a table, and of a topic, that a whole read ends.
const TABLE_KINDS: [&str; 5] = ["read", "renamed", "created", "replaced", "incomplete"];
const TOPIC_KINDS: [&str; 4] = ["read", "truncate", "key update", "gap"];
/// The kinds of difference for records that the sink has skipped because a read replaces them.
const SKIPPED_KINDS: [&str; 2] = ["skipped", "no key"];

/// One read of one table.
pub(super) struct Sweep<'a> {
    pub settings: &'a Settings,
    pub record: &'a SinkRecord,
    pub end: &'a End,
    pub table: TableName,
}

/// What a sweep has done.
pub(super) struct Swept {
    /// For the task's status.
    pub report: serde_json::Value,
    /// Whether the sink has had all rows of the read.
    pub is_whole: bool,
    /// The columns of the read's records.
    columns: Vec<Column>,
}

/// The members of `source` for [`Naming::table`](super::config::Naming::table).
fn source_of<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> Value {
    Value::Map(members.map(|(name, value)| (Value::from(name), Value::from(value))).collect())
}

/// Reports that a read of a table or a topic has not been applied.
pub(super) fn refuse(settings: &Settings, subject: &dyn Display, end: &End, reason: &str) {
    let effect = if end.has_key { "may keep rows that the source lacks" } else { "may not have taken its rows" };
    let message = format_args!("the source table was read again, but the copy {effect}, because {reason}");
    settings.warnings.stop_at_difference(&format!("{subject} (read)"), message);
}

impl<'a> Sweep<'a> {
    /// `None` if the sink's table is not meant to equal its source.
    pub(super) fn new(record: &'a SinkRecord, end: &'a End, settings: &'a Settings) -> Option<Sweep<'a>> {
        let source = source_of(end.source.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        // The table is named after the topic that the transforms have left. Offsets and the differences of a topic use
        // the original one, in `record.origin`.
        let table = settings.naming.table(&record.record.topic, Some(&source)).ok()?;
        settings.mirrors_source(end.has_key).then_some(Sweep { settings, record, end, table })
    }

    /// Another topic of the sink whose records may go to the same table. `committed` has the group's offsets.
    pub(super) fn other_topic<'b>(&self, committed: &'b SinkOffsets) -> Option<&'b str> {
        let dialect = self.settings.dialect;
        let may_reach_table = |topic: &str| {
            // Change capture names a topic after its table. PostgreSQL's name lacks the database.
            let mut parts = topic.rsplit('.');
            let table = parts.next().unwrap_or_default();
            let namespace = parts.next().unwrap_or_default();
            // If the read's source has a schema, the topic's name has that instead of the database, so the read's own
            // database is assumed.
            let own_db = self.member("schema").and(self.member("db"));
            let source =
                source_of([("table", table), ("schema", namespace), ("db", own_db.unwrap_or(namespace))].into_iter());

            // `routers` has the sink's `RegexRouter` transforms, which rename a topic before it names a table.
            let route = |topic: String, (pattern, replacement): &(Pattern, String)| {
                pattern.replace(&topic, replacement).ok().flatten().unwrap_or(topic)
            };
            let routed = self.settings.routers.iter().fold(topic.to_owned(), route);
            self.settings.naming.table(&routed, Some(&source)).is_ok_and(|other| other == self.table)
        };
        // The metadata of an offset names the table that its topic was written to. Without that, the table is derived
        // from the topic's name.
        let is_shared = |topic: &str, metadata: &str| match identity::table_in(metadata) {
            Some((_, name)) => name == dialect.table(&self.table),
            None => may_reach_table(topic),
        };
        // A partition at offset 0 has written nothing.
        let others = committed.iter().filter(|(partition, offset)| !self.is_own(partition) && offset.offset > 0);
        others
            .into_iter()
            .find(|(partition, offset)| is_shared(&partition.topic, &offset.metadata))
            .map(|(partition, _)| &*partition.topic)
    }

    /// The group of another sink that has written another topic to the same table, and that topic.
    pub(super) fn other_sink<'b>(&self, groups: &'b [(String, SinkOffsets)]) -> Option<(&'b str, &'b str)> {
        let table = self.settings.dialect.table(&self.table);
        // The metadata must have both the hash of this sink's database URL and this table.
        let own = Some((Some(self.settings.database.as_str()), table.as_str()));
        groups.iter().find_map(|(group, offsets)| {
            let mut others = offsets.iter().filter(|(partition, _)| !self.is_own(partition));
            let (partition, _) = others.find(|(_, offset)| identity::table_in(&offset.metadata) == own)?;
            Some((group.as_str(), &*partition.topic))
        })
    }

    fn is_own(&self, partition: &TopicPartition) -> bool {
        partition.topic == self.record.origin.partition.topic
    }

    /// Reports that the read has not been applied, and names the columns that it has left.
    pub(super) async fn refuse(&self, database: &mut dyn Database, reason: &str) -> Result<()> {
        let columns = database.table(&self.table).await?.unwrap_or_default();
        let mut reason = reason.to_owned();
        for column in &columns {
            // The sink writes a field whose type has changed to a further column, which only an applied read puts in
            // place of the old one.
            for Column { name, .. } in retype::further_columns(&columns, column) {
                reason += &format!(
                    ". The new values of {} go to the column {name}, until a read is applied, or you give the first \
                     column that type and drop the second",
                    column.name
                );
            }
        }
        refuse(self.settings, &self.table, self.end, &reason);
        Ok(())
    }

    /// Like [`Sweep::refuse`], with the command for another read.
    pub(super) async fn request_read(&self, database: &mut dyn Database, reason: &str) -> Result<()> {
        // The source passes the connector's and the table's name for this command.
        let arguments = self.member("snapshot").unwrap_or("CONNECTOR TABLE");
        self.refuse(database, &format!("{reason}; run `vltava connect snapshot {arguments} --replace --wait`")).await
    }

    /// A member of the `source` in the read's end record.
    fn member(&self, name: &str) -> Option<&str> {
        self.end.source.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// Whether compaction is the only possible cause of missing rows in the read. A later record then replaces each of
    /// them.
    async fn may_lack_rows(&self, host: &dyn TaskHost) -> Result<bool> {
        // The source's `count` is `exact` if it cannot have dropped rows on their way to the topic. `may_drop_rows`
        // says that the sink's worker or a transform may drop some. A trimmed topic has lost its oldest records.
        let is_exact = self.end.has_key && self.member("count") == Some("exact") && !self.settings.may_drop_rows;
        let topic = &self.record.origin.partition.topic;
        Ok(is_exact && host.is_compacted(topic).await && !host.is_trimmed(topic).await?)
    }

    /// Runs the sweep's statements, and leaves their transaction open. Returns `None`, without a transaction, if the
    /// table is missing, the read has been swept already, the sink lacks rows that compaction does not explain, or
    /// the rows to remove may be an application's.
    /// `is_moved` says that a tool may have set the sink's offsets, so that the sink may have skipped rows.
    pub(super) async fn begin(
        &self,
        database: &mut dyn Database,
        host: &dyn TaskHost,
        is_moved: bool,
    ) -> Result<Option<Swept>> {
        // The read's end record has its id, and the number of rows that the source has sent.
        let End { id, rows, .. } = self.end;
        let dialect = self.settings.dialect;
        // `names` has this read's side table, the log table, and `target`, which identifies the swept table in the log.
        let names = Names::new(&self.table, *id, dialect);
        let [table, side, log] = [&self.table, &names.side, &names.log].map(|name| dialect.table(name));
        let Some(present) = database.table(&self.table).await? else {
            if *rows > 0 && !self.may_lack_rows(host).await? {
                self.request_read(database, "the table does not exist").await?;
            }
            return Ok(None);
        };

        // `log` adds the read's entry to the log table unless it exists. Only a read without rows lacks one, and gets
        // no key columns.
        names.log(database, *id, &[], dialect).await?;
        let entry = format!("target = '{}' AND read_id = {id}", names.target);
        let logged =
            all_rows(database, &format!("SELECT key_columns, end_offset FROM {log} WHERE {entry}")).await?.concat();
        // `key_columns` is a JSON array of quoted column names. It is empty for a table without a key.
        let key: Vec<String> =
            logged.first().and_then(|cell| serde_json::from_str(cell.as_str()?).ok()).unwrap_or_default();
        let side_columns = database.table(&names.side).await?;

        // The log has an end offset once the read has been swept. The sink's own restart can repeat the end record
        // after the side table was dropped, and a restarted source sends only a part of the read again, with a later
        // end record. So such a read is swept again only if the end record is not a later one and its side table
        // remains.
        let ended_at = logged.get(1).and_then(|cell| cell.to_string().parse::<i64>().ok());
        // The side table starts with the sink's own columns. The others are those of the read's records.
        let written = Vec::from_iter(side_columns.iter().flatten().skip(OWN_COLUMNS).cloned());
        if ended_at.is_some_and(|offset| offset < self.record.origin.offset || side_columns.is_none()) {
            return Ok(None);
        }
        // `IS_ROW` is 1 for a row of the read, and 0 for a change that was streamed during it. A read without rows has
        // no side table. `None` means that the count has failed.
        let noted = if side_columns.is_some() {
            count(database, &format!("{side} WHERE {IS_ROW} = 1")).await?
        } else {
            Some(0)
        };
        let is_whole = noted >= Some(*rows);
        // Rows are removed after an incomplete read only if compaction explains the missing ones.
        if !is_whole && (is_moved || noted.is_none() || !self.may_lack_rows(host).await?) {
            let reason = format!("the sink has had only {} of its {rows} rows", noted.unwrap_or(0));
            self.request_read(database, &reason).await?;
            return Ok(None);
        }

        let written_names = Vec::from_iter(written.iter().map(|column| dialect.quote(&column.name)));
        // A field whose type has changed is written to a further column, which replaces the old one after the sweep.
        // The table then lacks a column of the side table.
        let has_replaced_column = written.iter().any(|column| find_column(&present, &column.name).is_none());
        // The counts of corrected and removed rows serve only for the report, and are `None` if they are unknown.
        let (corrected, removed, mut statements) = if ended_at.is_some() && has_replaced_column {
            // The task was killed after the sweep, while it replaced columns. Only that is left to do.
            (None, None, Vec::new())
        } else if written_names.is_empty() {
            // The read has had no rows, so the source table is empty.
            (Some(0), count(database, &table).await?, vec![format!("DELETE FROM {table}")])
        } else if key.is_empty() {
            // Without a key, the read's rows are only in the side table, and replace all rows of the table. `STATE = 0`
            // leaves out those that the database has rejected.
            let list = written_names.join(", ");
            // Not every type of PostgreSQL has an equality, so its rows are compared as text.
            let texts = if dialect == Dialect::Postgres { format!("ROW({list})::text") } else { list.clone() };
            let old = format!("SELECT {texts} FROM {table}");
            let new = format!("SELECT {texts} FROM {side} WHERE {STATE} = 0");
            let refill = format!(
                "INSERT INTO {table} ({list}) SELECT {list} FROM {side} WHERE {STATE} = 0 ORDER BY {PARTITION}, {OFFSET}"
            );
            let corrected = count(database, &format!("({new} EXCEPT {old}) q")).await?;
            (
                corrected,
                count(database, &format!("({old} EXCEPT {new}) q")).await?,
                vec![format!("DELETE FROM {table}"), refill],
            )
        } else {
            // With a key, the read's rows are in the table already, and the rows that the side table lacks are stale.
            // The index, which is not unique (`""`) and has the suffix `k` in its name, serves these lookups.
            create_index(database, &names.side, "", "k", &key.join(", "), dialect).await?;
            let same_key =
                |other: &str| Vec::from_iter(key.iter().map(|name| format!("s.{name} = {other}.{name}"))).join(" AND ");
            // A row that changed during the read does not count as corrected, because it may have been right before.
            let unchanged = format!("NOT EXISTS (SELECT 1 FROM {side} s WHERE {} AND s.{IS_ROW} = 0)", same_key("r"));
            // State 1 marks a row that the table did not have as the read has it.
            let corrected = count(database, &format!("{side} r WHERE r.{STATE} = 1 AND {unchanged}")).await?;
            let stale = format!("{table} WHERE NOT EXISTS (SELECT 1 FROM {side} s WHERE {})", same_key(&table));
            (corrected, count(database, &stale).await?, vec![format!("DELETE FROM {stale}")])
        };

        let may_remove_rows = !statements.is_empty() && removed != Some(0);
        if may_remove_rows
            && !self.settings.owns_tables
            && !Logged::load(database, &self.table, dialect).await?.was_created
        {
            let reason = "the sink has not created this table, so its other rows may be an application's. If they are \
                not, set `table.exclusive=true`";
            self.request_read(database, reason).await?;
            return Ok(None);
        }

        statements.insert(0, dialect.begin_write().to_owned());
        // The end offset is committed with the sweep, so a repeated end record finds it as `ended_at`.
        statements.push(format!("UPDATE {log} SET end_offset = {} WHERE {entry}", self.record.origin.offset));
        for sql in statements {
            let failed =
                |error| Error::failed(error).context(format_args!("cannot remove the stale rows of {}", self.table));
            database.execute(&sql, Vec::new()).await.map_err(failed)?;
        }
        let report =
            json!({"id": id, "signal": self.end.signal, "rows": rows, "corrected": corrected, "removed": removed});
        Ok(Some(Swept { report, is_whole, columns: written }))
    }

    /// Ends the differences that the committed sweep has repaired.
    /// Only a read that `is_whole`, with all its rows, ends more than those for skipped records.
    pub(super) fn resolve(&self, is_whole: bool) {
        let Sweep { settings, table, record, .. } = self;
        let resolve_topic =
            |kind: &&str| settings.warnings.resolve(&format!("{} ({kind})", record.origin.partition.topic));
        SKIPPED_KINDS.iter().for_each(resolve_topic);
        if !is_whole {
            return;
        }
        // The keys have three spellings of the table.
        for subject in [table.to_string(), table.name.clone(), settings.dialect.table(table)] {
            for kind in TABLE_KINDS.iter() {
                settings.warnings.resolve(&format!("{subject} ({kind})"));
            }
        }
        TOPIC_KINDS.iter().for_each(resolve_topic);
    }

    /// Sets the columns to NULL that the source has dropped, renamed or excluded. Other columns may be an application's.
    async fn clear_absent(&self, database: &mut dyn Database, written: &[Column]) -> Result<()> {
        let dialect = self.settings.dialect;
        // The source lists those columns as a JSON array in the member `absent`. They are cleared only if the sink may
        // add columns to the table.
        let names = self.member("absent").filter(|_| self.settings.adds_columns);
        let names: Vec<String> = names.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
        if names.is_empty() {
            return Ok(());
        }

        let columns = database.table(&self.table).await?.unwrap_or_default();
        let present = names.iter().filter_map(|name| Some(&columns[find_column(&columns, name)?]));
        // Only nullable columns without a default are cleared. In MySQL, each nullable column has a default.
        let is_plain = |column: &&Column| column.nullable && (!column.has_default || dialect == Dialect::MySql);
        // A column can have been added again during the read.
        let is_written = |column: &Column| find_column(written, &column.name).is_some();
        for Column { name, .. } in present.filter(is_plain).filter(|column| !is_written(column)) {
            let table = dialect.table(&self.table);
            let quoted = dialect.quote(name);
            let sql = format!("UPDATE {table} SET {quoted} = NULL WHERE {quoted} IS NOT NULL");
            match database.execute(&sql, Vec::new()).await {
                Err(error) if error.kind != ErrorKind::Retriable => self.settings.warnings.warn(
                    &format!("{}.{name} (absent)", self.table),
                    format_args!("the source no longer has this column, but the copy keeps its values: {error}"),
                ),
                outcome => drop(outcome?),
            }
        }
        Ok(())
    }

    /// Drops the side tables of this read and of earlier ones. After a sweep, the new types and the new key take effect.
    /// `swept` is `None` if the read has not been applied.
    pub(super) async fn clean_up(&self, database: &mut dyn Database, swept: Option<&Swept>) -> Result<()> {
        let id = self.end.id;
        let dialect = self.settings.dialect;
        if let Some(Swept { columns, .. }) = swept {
            self.clear_absent(database, columns).await?;
            // `promote` puts the columns with the new types in place. It returns false if the read has left a field's
            // values in several columns.
            if retype::promote(database, &self.table, columns, dialect).await? {
                // If the table has an interim index for a new key, that becomes its primary key.
                evolve::finish_key(database, &self.table, dialect).await?;
            } else {
                self.request_read(database, "it has had two types for a column").await?;
            }
        }

        let names = Names::new(&self.table, id, dialect);
        let entries = format!("{} WHERE target = '{}' AND read_id", dialect.table(&names.log), names.target);
        // The id 0 stands for a read that is due. Negative ids are the types that a user has chosen, and stay.
        // `available_rows` returns no rows after an error that is not retriable, as when the log does not exist.
        let ids =
            available_rows(database, &format!("SELECT read_id FROM {entries} BETWEEN 0 AND {id}")).await?.concat();
        for earlier in ids.iter().filter_map(|id| id.to_string().parse().ok()) {
            let side = dialect.table(&Names::new(&self.table, earlier, dialect).side);
            database.execute(&format!("DROP TABLE IF EXISTS {side}"), Vec::new()).await?;
        }
        // This read's own entry stays, so that a repeated end record is recognized.
        if !ids.is_empty() {
            database.execute(&format!("DELETE FROM {entries} BETWEEN 0 AND {id} - 1"), Vec::new()).await?;
        }
        Ok(())
    }
}

/// `None` if the database cannot run the query, as MySQL before 8.0.31 cannot run EXCEPT.
async fn count(database: &mut dyn Database, from: &str) -> Result<Option<u64>> {
    let rows = available_rows(database, &format!("SELECT COUNT(*) FROM {from}")).await?;
    Ok(rows.concat().first().and_then(|count| count.to_string().parse().ok()))
}
