//! Commits the pending files, exactly once.
//!
//! Each attempt loads the table first. If it has this commit's id, an earlier attempt has succeeded. If it has the
//! progress that this writer started from, at most maintenance has changed it, and the commit is built on that version.
//! Otherwise another writer has moved the offsets, and the pending files are abandoned.
//!
//! The progress has the table's offsets. Its `difference` says why the table may no longer match its topic, which
//! raises `table-differs`. A "read" is a connector's new read of its whole source table, which replaces the table's
//! rows. `Error::Superseded` means that the table was changed elsewhere, so a new writer must start from it.

use std::sync::atomic::Ordering::Relaxed;

use iceberg::{Change, LiveFiles, Table};
use types::canary::planted;

use super::create::check_vacant;
use super::rewrite::Rewrite;
use super::upserts::Findings;
use super::{Target, Writer};
use crate::error::{Error, Result};
use crate::lake::MAX_COMMIT_ATTEMPTS;
use crate::options::Mode;
use crate::progress::Progress;
use crate::repair::OUTDATED_VALUES_REMEDY;
use crate::rows::{KafkaColumn, kafka_field};

const REORDERED: &str = "keys have moved between partitions and their events were read out of order, so a large value \
    that an event left unchanged may be outdated";
const UNDECIDED: &str = "it was behind for longer than delete.retention.ms, so it may have missed tombstones of keys whose \
    records the topic has deleted";

const FOREIGN_ROWS: &str = "another engine has written rows without `_kafka`, so the records of their keys neither replace \
    nor delete them";

impl Writer {
    /// Uploads the buffered rows, commits them with the progress, and continues from the committed state. Without
    /// changes, it only checks that the table is as this writer knows it. After an error, the writer must be dropped.
    pub(crate) async fn commit(&mut self) -> Result<()> {
        if !self.has_changes() {
            return self.check(self.lake.catalog.load(&self.table_name).await?.as_ref());
        }
        // `target` is the table as this writer knows it. There is none yet if the topic has had only tombstones or
        // undecodable records, which do not show whether it has change events. The table then gets the mode for other
        // records: the configured one, or else upsert for a compacted topic and append for any other.
        if self.target.is_none() {
            self.create(self.plain_mode()).await?;
        }

        self.flush().await?;
        // A field whose type changes gets another column, with the type as a suffix. Once that has replaced the earlier
        // ones, it takes the field's name.
        self.promote_columns();
        self.progress.commit = self.lake.new_commit_id();

        // `rows` converts records to rows. The progress stores what it has learned, for the next writer: the errors
        // that keep occurring, the renamed columns, and the columns without values.
        if let Some(target) = &mut self.target {
            self.progress.errors = target.rows.errors.reports();
            self.progress.renames = target.rows.renames.clone();
            self.progress.empty_columns = target.rows.empty_columns.clone();
            // `columns_commit` lets a later load detect that the table was rolled back to a snapshot which still needs
            // the removed columns.
            if std::mem::take(&mut target.rows.has_removed_columns) {
                self.progress.columns_commit = Some(self.progress.commit.clone());
            }
        }

        // A rebuild fills the table again from the log. It ends for a partition when the next offset, `position.0`,
        // reaches the one at which the log ended when it began.
        let positions = &self.progress.positions;
        self.progress
            .rebuilt_below
            .retain(|partition, below| positions.get(*partition as usize).is_some_and(|position| position.0 < *below));

        // A doubt is a reason why the table may have rows of deleted keys, such as a tombstone that expired unread.
        // `log_keys` is the result of a scan of the log for the keys that still exist. If this commit applies one, only
        // the doubts since the scan began remain.
        let reconciles = self.due_log_keys().is_some();
        if reconciles {
            self.progress.doubts = self.new_doubts.clone();
        }

        let mut failures = 0;
        let mut rewrite = Rewrite::default();
        let table = loop {
            let error = match self.attempt(&mut rewrite).await {
                Ok(table) => break table,
                // Only the errors of the catalog, the store or a local file are retried. They include a conflict with
                // another commit.
                Err(Error::Table(error)) => error,
                Err(other) => return Err(other),
            };
            if matches!(error, iceberg::Error::Conflict(_)) {
                self.state.conflicts.fetch_add(1, Relaxed);
            }
            failures += 1;
            if failures == MAX_COMMIT_ATTEMPTS {
                return Err(error.into());
            }
            tracing::debug!(topic = self.topic.name, %error, "retrying a commit");
            self.lake.back_off(failures).await;
        };

        // An attempt records what it finds, such as a difference or the end of a read, in a copy of the progress. So
        // the writer takes these fields from the committed table.
        let stored = Progress::of(&table)?;
        self.progress.is_edited = stored.as_ref().and_then(|progress| progress.is_edited);
        self.progress.columns_commit = stored.as_ref().and_then(|progress| progress.columns_commit.clone());
        self.progress.has_moved_keys = stored.as_ref().is_some_and(|progress| progress.has_moved_keys);
        let has_ended_read = self.has_ended_read();
        self.progress.read = stored.as_ref().and_then(|progress| progress.read.clone());
        self.progress.last_read = stored.as_ref().and_then(|progress| progress.last_read.clone());
        self.progress.empty_columns =
            stored.as_ref().map(|progress| progress.empty_columns.clone()).unwrap_or_default();
        if let Some(report) = self.progress.last_read.as_ref().filter(|_| has_ended_read) {
            tracing::info!(topic = self.topic.name, result = %serde_json::json!(report), "applied a new read of the source");
        }
        self.progress.split_columns =
            stored.as_ref().map(|progress| progress.split_columns.clone()).unwrap_or_default();
        self.progress.may_differ = stored.as_ref().is_some_and(|progress| progress.may_differ);
        self.stop_cause = None;
        self.progress.difference = stored.and_then(|progress| progress.difference);

        // `check` compares the table with `committed` from now on. `state` is what the process keeps about the table
        // beyond this writer's life.
        self.committed = self.progress.clone();
        self.log_keys.take_if(|_| reconciles);
        self.state.commits.fetch_add(1, Relaxed);
        self.state.set_committed(&self.committed, self.lake.clock.now_ms());

        let Some(target) = &mut self.target else { return Ok(()) };
        // The table now has the pending files, and has applied the changes of keys that `upserts` tracks. The ids are
        // those that `check` expects.
        target.pending = Vec::new();
        target.pending_since_ms = None;
        target.upserts.clear();
        target.fills.clear();
        target.kept_splits.extend(rewrite.kept_splits);
        if let Some(schema) = rewrite.schema {
            let last_id = target.last_column_id.max(schema.root().last_id());
            target.rows.set_schema(schema, last_id);
        }
        target.schema_id = table.metadata.current_schema_id;
        target.last_column_id = target.rows.last_id;

        // Another engine may have changed the schema since a commit whose response was lost.
        if table.metadata.schema()? != target.rows.schema {
            return Err(Error::Superseded);
        }
        // This drops the empty columns that a column of another type has replaced. The next commit stores that change.
        self.remove_replaced_columns();
        Ok(())
    }

    /// Fails unless the table has the progress and the schema that this writer started from.
    /// The target is the table as this writer knows it, and is `None` if it has none yet.
    pub(super) fn check(&self, table: Option<&Table>) -> Result<()> {
        let is_same = match (table, &self.target) {
            (Some(table), Some(target)) => {
                let (commit, difference) =
                    Progress::of(table)?.map(|progress| (progress.commit, progress.difference)).unwrap_or_default();
                // `planted` is a deliberate bug that only tests turn on. A rollback can change the difference without a
                // new commit.
                (commit == self.committed.commit || planted("table-ignores-other-writer"))
                    && difference == self.committed.difference
                    && table.metadata.table_uuid == target.uuid
                    && table.metadata.current_schema_id == target.schema_id
                    && table.metadata.last_column_id == target.last_column_id
                    && table.metadata.default_spec_id == target.spec_id
                    && Mode::for_topic(table, &self.topic.name) == Some(target.mode)
            }
            // A table that was created in advance waits for the first record.
            (Some(table), None) => check_vacant(table, &self.topic.name).is_ok(),
            (None, target) => target.is_none(),
        };
        if is_same { Ok(()) } else { Err(Error::Superseded) }
    }

    /// Fails if maintenance may have deleted the files that were begun at this time. Call it after loading the table,
    /// because maintenance commits a snapshot before it deletes files.
    fn check_fresh(&self, begun_ms: Option<i64>) -> Result<()> {
        if begun_ms.is_some_and(|begun_ms| !self.lake.is_fresh(begun_ms)) {
            return Err(Error::Unavailable(
                "its files were not committed within half of `orphan.retention.ms`".to_owned(),
            ));
        }
        Ok(())
    }

    /// Makes one attempt at the commit, and returns the table that has it.
    async fn attempt(&self, rewrite: &mut Rewrite) -> Result<Table> {
        // The index finds the row that an upsert replaces. Maintenance takes the same lock for its commits.
        let mut index = self.state.index.lock().await;
        let table = self.lake.catalog.load(&self.table_name).await?.ok_or(Error::Superseded)?;
        let stored = Progress::of(&table)?;
        if stored.as_ref().is_some_and(|progress| progress.commit == self.progress.commit) {
            return Ok(table);
        }

        self.check(Some(&table))?;
        let target: &Target = self.target.as_ref().ok_or(Error::Superseded)?;
        self.check_fresh(target.pending_since_ms)?;

        let log = self.due_log_keys();
        // An upsert table deletes rows for the keys that it has touched, for a scan's result, and at the end of a read.
        let has_deletes =
            target.mode != Mode::Append && (target.upserts.memory() > 0 || log.is_some() || self.has_ended_read());
        let timestamp_id = kafka_field(&target.rows.schema, KafkaColumn::Timestamp).id;
        // A read gives each field a column of its exact type, and then removes the others.
        let splits = if self.progress.read.is_none() { target.splits() } else { Vec::new() };
        let rewrites = !splits.is_empty() || !target.fills.is_empty();
        let live = if has_deletes || rewrites { table.live_files(timestamp_id).await? } else { LiveFiles::default() };
        // The deletes name rows by file and position, so each attempt computes them for the version that it has loaded.
        let (mut change, findings) = match has_deletes {
            true => target.with_deletes(&live, &mut index, log, self.progress.read.as_ref()).await?,
            false => (Change { added: target.pending.clone(), ..Change::default() }, Findings::default()),
        };
        if rewrites && self.progress.predates_reset() {
            rewrite.give_up(&splits);
        } else if rewrites {
            rewrite.begun_ms.get_or_insert(self.lake.clock.now_ms());
            rewrite.apply(target, &splits, &live, &mut change, &self.topic.name).await?;
            self.check_fresh(target.pending_since_ms.or(rewrite.begun_ms))?;
        }

        let mut progress = self.progress.clone();
        let unjoined = rewrite.report(target, &splits, &mut progress, &self.topic.name);
        if let Some(cause) = self.stop_cause.clone().or(unjoined)
            && !self.committed.may_differ
        {
            return Err(self.stop_before_commit(&table, cause).await?);
        }
        progress.has_moved_keys |= findings.has_moved_keys;
        let old_schema = table.metadata.schema()?;
        let schema = rewrite.schema.as_ref().unwrap_or(&target.rows.schema);
        if old_schema != *schema {
            // A column that was joined before its first commit gives its id back.
            let joined_last_id = target.last_column_id.max(schema.root().last_id());
            change.schema = Some((schema, if rewrite.schema.is_some() { joined_last_id } else { target.rows.last_id }));
        }
        if old_schema
            .root()
            .leaves()
            .iter()
            .any(|leaf| rewrite.schema.is_some() && schema.root().find(leaf.id).is_none())
        {
            progress.columns_commit = Some(progress.commit.clone());
        }

        progress.foreign_rows = stored.as_ref().and_then(|stored| stored.foreign_rows);
        // `is_edited` says that another engine has changed rows since the table was created or reset.
        progress.is_edited = stored.map_or(Some(false), |stored| stored.is_edited);
        if has_deletes {
            // The rows with which a table was adopted, and those that `resume` has accepted, are already known.
            // Foreign rows are those that another engine has written without `_kafka`.
            let foreign_rows = Some(index.foreign_rows()).filter(|rows| *rows > 0);
            if foreign_rows > progress.foreign_rows && progress.is_edited == Some(true) {
                progress.difference.get_or_insert_with(|| FOREIGN_ROWS.to_owned());
            }
            progress.foreign_rows = foreign_rows;
        }

        // A placeholder takes a large value from its key's previous row. An event that was read late may have had that
        // value.
        if findings.late_ms.is_some() && findings.late_ms <= progress.newest_placeholder_ms {
            progress.difference.get_or_insert_with(|| format!("{REORDERED}; {OUTDATED_VALUES_REMEDY}"));
        }
        // The scan has kept rows about which the log says nothing, although tombstones have probably been missed.
        if findings.is_undecided && findings.is_loss_likely {
            progress.difference.get_or_insert_with(|| UNDECIDED.to_owned());
        }

        // This adds the findings to the current read, and closes that read if this commit applies its end.
        progress.count_read(&findings.read, &target.rows);
        let table = self.lake.commit(&table, change, Some(&progress)).await?;
        if findings.stale_rows > 0 {
            tracing::info!(topic = self.topic.name, rows = findings.stale_rows, "removed the rows of deleted keys");
        }
        Ok(table)
    }
}
