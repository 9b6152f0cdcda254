//! How far a table has read its topic. It is committed together with the rows, which makes the writes exactly once.
//!
//! An "obstacle" stops a table until an operator resumes it. A "difference" does not: it says why the table may no
//! longer match its topic. A "reset" is a `rebuild` or an `empty`, and a mirror's "switch" makes the standby cluster
//! the primary.

use std::collections::{BTreeMap, BTreeSet};

use iceberg::Table;
use iceberg::metadata::Snapshot;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::options::{ADOPTED_ROWS_PROPERTY, Mode};
use crate::rows::{KafkaColumn, Renames, Report, check_schema, kafka_field};
use crate::topics::Topic;
use crate::writer::{KeyNames, KeyTypes, Read, ReadReport, Stop, Unproven, Versions};

/// The key in each snapshot's summary, and of the table property that outlives the snapshots.
pub(crate) const KEY: &str = "vltava.progress";
/// The start of the obstacle of a table with a row for each key, whose topic has lost records before its first commit.
pub(crate) const CUT: &str = "the topic's oldest records have been deleted, so a new table with a row for each key";
const MOVED: &str = "another cluster writes the table since a mirror's switch, so resume or drop it there; here, give \
    the service another `namespace`, or run";
const ROLLED_BACK: &str = "it was rolled back to a snapshot whose offsets are unknown, so it may lack rows";
const PREDATES_RESET: &str = "it was rolled back to before a `rebuild` or `empty` that replaced its columns, so the \
    earlier rows read as null there, and no files are merged; make the earlier schema current too, or undo the rollback";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// Identifies the commit. Maintenance copies it, because it moves no offset.
    pub(crate) commit: String,
    pub(crate) topic_id: String,
    /// The topic's ids in the clusters from which it was mirrored. These clusters must not change the table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former_ids: Vec<String>,
    /// After `resume`, the table may have rows whose records the topic lacks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_resumed: bool,
    /// By partition.
    pub(crate) positions: Vec<Position>,
    /// The table has all records that the topic had at this time.
    pub(crate) caught_up_ms: i64,
    /// The newest timestamps of a delete, and of a change event with a placeholder, which stands for a large value that
    /// an update has not changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) newest_delete_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) newest_placeholder_ms: Option<i64>,
    #[serde(default, skip_serializing_if = "Doubts::is_empty")]
    pub(crate) doubts: Doubts,
    /// By partition, the offset below which compaction may have removed change events before they were read.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) compacted_below: BTreeMap<i32, i64>,
    /// By partition, the offset below which rows may come from a log that was truncated or deleted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) lost_below: BTreeMap<i32, i64>,
    /// No such row has a newer timestamp, so a newer row at these offsets is from the present log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) newest_lost_ms: Option<i64>,
    /// Why the table may have rows that the topic lacks. `resume` clears it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) difference: Option<String>,
    /// Why the next commit was abandoned. It is an obstacle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stop: Option<Stop>,
    /// An operator has resumed the table after such a stop, and the difference has not ended since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) may_differ: bool,
    /// By partition, the offset at which the table was emptied. A rebuild starts there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) emptied_below: BTreeMap<i32, i64>,
    /// By partition, the offset below which records are older than the schema of the running rebuild.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) rebuilt_below: BTreeMap<i32, i64>,
    /// The errors that rows keep having. `resume` clears them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) errors: Vec<Report>,
    /// It was emptied or rebuilt, so the rows with which it was adopted are gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_reset: bool,
    /// The last commit that has emptied or rebuilt the table with new columns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) columns_commit: Option<String>,
    /// The renames of columns that the table has seen.
    #[serde(default, skip_serializing_if = "Renames::is_empty")]
    pub(crate) renames: Renames,
    /// The renames of the key's columns.
    #[serde(default, skip_serializing_if = "KeyNames::is_empty")]
    pub(crate) key_names: KeyNames,
    /// The schemas of the keys that the table has seen.
    #[serde(default, skip_serializing_if = "KeyTypes::is_empty")]
    pub(crate) key_types: KeyTypes,
    /// The ids of the columns that could not be joined with the others of their fields, and have been reported.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) split_columns: BTreeSet<i32>,
    /// The rows without `_kafka` in the files of an upsert table. No record can replace or delete them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) foreign_rows: Option<u64>,
    /// Whether another engine has changed rows since the table was created or reset. It outlives that engine's snapshot.
    /// Earlier releases did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) is_edited: Option<bool>,
    /// The last change of the source's columns that its connector could not follow for certain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unproven: Option<Unproven>,
    /// A connector's new read of the source that has begun, and the last one that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) read: Option<Read>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_read: Option<ReadReport>,
    /// The top-level columns in which no live row has had a value since that read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) empty_columns: BTreeSet<i32>,
    /// Bit strings start with their highest byte. The tables of earlier releases keep Debezium's order until a reset.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reorders_bits: bool,
    /// A key has had records in several partitions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_moved_keys: bool,
    #[serde(default, skip_serializing_if = "Versions::is_empty")]
    pub(crate) versions: Versions,
}

/// Why an upsert table may have rows of deleted keys, until it has been reconciled with the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Doubts {
    /// The partitions in which compaction may have removed a tombstone before it was read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) gaps: BTreeSet<i32>,
    /// Those of `gaps` in which that could only happen under earlier settings of the topic, which are unknown.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unlikely_gaps: BTreeSet<i32>,
    /// The oldest timestamp of a row that was read after a newer delete had been committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) late_ms: Option<i64>,
}

impl Doubts {
    pub(crate) fn is_empty(&self) -> bool {
        self.gaps.is_empty() && self.late_ms.is_none()
    }

    /// Notes a partition that may have lost a tombstone. A gap that was likely once stays likely.
    pub(crate) fn add_gap(&mut self, partition: i32, is_likely: bool) {
        let is_new = self.gaps.insert(partition);
        if is_likely {
            self.unlikely_gaps.remove(&partition);
        } else if is_new {
            self.unlikely_gaps.insert(partition);
        }
    }
}

/// The next offset, and the leader epoch of the record before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position(pub(crate) i64, pub(crate) Option<i32>);

/// A table with a row for each key starts from the whole log, because a key's last record can be of any age. An adopted
/// table that had rows already has the older keys.
pub(crate) fn needs_whole_log(table: &Table) -> bool {
    Mode::of(table).is_some_and(|mode| mode != Mode::Append)
        && !table.metadata.properties.contains_key(ADOPTED_ROWS_PROPERTY)
}

impl Progress {
    /// That of a table without a commit, which starts at the log's start.
    pub(crate) fn initial(topic: &Topic, now_ms: i64) -> Progress {
        // A log is `None` if its leader has not responded.
        let positions = topic.logs.iter().map(|log| Position(log.map_or(0, |log| log.start), None)).collect();
        Progress {
            commit: String::new(),
            topic_id: topic.id.to_string(),
            former_ids: topic.former_ids.clone(),
            was_resumed: false,
            positions,
            caught_up_ms: now_ms,
            newest_delete_ms: None,
            newest_placeholder_ms: None,
            doubts: Doubts::default(),
            compacted_below: BTreeMap::new(),
            lost_below: BTreeMap::new(),
            newest_lost_ms: None,
            difference: None,
            stop: None,
            may_differ: false,
            emptied_below: BTreeMap::new(),
            rebuilt_below: BTreeMap::new(),
            errors: Vec::new(),
            was_reset: false,
            columns_commit: None,
            renames: Renames::default(),
            key_names: KeyNames::default(),
            key_types: KeyTypes::default(),
            split_columns: BTreeSet::new(),
            foreign_rows: None,
            is_edited: Some(false),
            unproven: None,
            read: None,
            last_read: None,
            empty_columns: BTreeSet::new(),
            reorders_bits: true,
            has_moved_keys: false,
            versions: Versions::default(),
        }
    }

    /// Like [`Progress::initial`], but a table that [needs the whole log](needs_whole_log) has an obstacle if retention
    /// has deleted records.
    pub(crate) fn before_first_commit(topic: &Topic, needs_whole_log: bool, now_ms: i64) -> Progress {
        let mut progress = Progress::initial(topic, now_ms);
        if needs_whole_log {
            progress.positions.fill(Position::default());
        }
        progress
    }

    /// That of a table without rows that continues at the log's end. `topic` must know all its logs.
    pub(crate) fn emptied(topic: &Topic, now_ms: i64) -> Progress {
        let positions = topic.ends().into_values().map(|end| Position(end, None)).collect();
        Progress { positions, emptied_below: topic.ends(), ..Progress::initial(topic, now_ms) }
    }

    /// That of a table without rows that reads the log again, apart from what was discarded by emptying it.
    pub(crate) fn rebuilding(&self, topic: &Topic, now_ms: i64) -> Progress {
        let ends = topic.ends();
        let mut rebuilding = Progress::initial(topic, now_ms);
        // The offsets of an earlier `empty` apply only to the same topic. `has_id` also accepts a mirror's copy.
        for (partition, offset) in self.emptied_below.iter().filter(|_| topic.has_id(&self.topic_id)) {
            // After a truncation, the offset is one of another log.
            if ends.get(partition).is_some_and(|end| offset <= end) {
                let position = &mut rebuilding.positions[*partition as usize];
                position.0 = position.0.max(*offset);
                rebuilding.emptied_below.insert(*partition, *offset);
            }
        }
        Progress { rebuilt_below: ends, ..rebuilding }
    }

    /// The progress of the current snapshot. After a rollback, that is not the latest one.
    /// `None` if the service has never committed to the table.
    pub(crate) fn of(table: &Table) -> Result<Option<Progress>> {
        let in_snapshot = table.metadata.ancestors().find_map(|snapshot| snapshot.summary.get(KEY));
        let parsed = in_snapshot.or(table.metadata.properties.get(KEY)).map(|text| serde_json::from_str(text));
        let corrupt = |error| Error::Stopped(format!("the table's {KEY} is corrupt: {error}"));
        let Some(mut progress): Option<Progress> = parsed.transpose().map_err(corrupt)? else { return Ok(None) };
        // No ancestor has a progress, so this one is from the property. If a later snapshot has one, the table was
        // rolled back, and the property is ahead of its rows.
        if in_snapshot.is_none() {
            let current = table.metadata.snapshot().map_or(0, |snapshot| snapshot.sequence_number);
            if table
                .metadata
                .snapshots
                .iter()
                .any(|snapshot| snapshot.sequence_number > current && snapshot.summary.contains_key(KEY))
            {
                progress.difference.get_or_insert_with(|| ROLLED_BACK.to_owned());
            }
        }

        progress.is_edited = Some(progress.is_edited == Some(true) || progress.finds_edit(table));

        // A rollback changes neither the schema nor the properties, so these have what belongs to the schema.
        let latest = table.metadata.properties.get(KEY).filter(|text| in_snapshot.is_some_and(|own| own != *text));
        if let Some(latest) = latest.and_then(|text| serde_json::from_str::<Progress>(text).ok()) {
            if latest.columns_commit != progress.columns_commit && !progress.predates_reset() {
                let other = progress.difference.map(|cause| format!("; also, {cause}")).unwrap_or_default();
                progress.difference = Some(format!("{PREDATES_RESET}{other}"));
            }
            progress.columns_commit = latest.columns_commit;
            progress.renames = latest.renames;
        }
        Ok(Some(progress))
    }

    /// Looks for another engine's change of rows in the snapshots that `is_edited` does not cover.
    fn finds_edit(&self, table: &Table) -> bool {
        let is_own = |snapshot: &Snapshot| snapshot.summary.contains_key(KEY);
        // An own snapshot with `is_edited` accounts for all before it. Without that field, only a reset does.
        let is_covered = |snapshot: &Snapshot| {
            let may_be_reset = self.was_reset && snapshot.count("total-records") == Some(0);
            is_own(snapshot) && (self.is_edited.is_some() || may_be_reset)
        };
        // Iceberg's operation `replace` rewrites files without changing rows, as a compaction does.
        let keeps_rows =
            |snapshot: &Snapshot| snapshot.summary.get("operation").is_some_and(|operation| operation == "replace");
        table
            .metadata
            .ancestors()
            .take_while(|snapshot| !is_covered(snapshot))
            .any(|ancestor| !is_own(ancestor) && !keeps_rows(ancestor))
    }

    /// Why a rebuild may bring deleted rows back, or undo other changes of rows.
    pub(crate) fn edits(&self, topic: &Topic) -> Option<&'static str> {
        if self.is_edited == Some(true) {
            return Some("another engine has deleted, updated or inserted rows");
        }
        // `compares_values` means that keys in JSON are compared by their values instead of their bytes.
        // `tombstone_retention_ms` is set exactly if the topic is compacted.
        let has_old_keys = !self.key_names.is_empty() || self.key_types.compares_values;
        let causes = [
            (
                has_old_keys,
                "a key column was renamed or retyped, and compaction keeps the old keys' records after their deletes",
            ),
            (
                self.has_moved_keys && self.newest_delete_ms.is_some(),
                "keys have moved to other partitions, and compaction keeps their earlier records after their deletes",
            ),
        ];
        let is_compacted = topic.tombstone_retention_ms.is_some();
        causes.into_iter().find(|(applies, _)| *applies && is_compacted).map(|(_, cause)| cause)
    }

    /// Whether files may have values in columns that the schema has lost. A merge would drop those for good.
    pub(crate) fn predates_reset(&self) -> bool {
        self.difference.as_ref().is_some_and(|cause| cause.starts_with(PREDATES_RESET))
    }

    pub(crate) fn offset_sum(&self) -> i64 {
        self.positions.iter().fold(0, |sum, position| sum.saturating_add(position.0))
    }

    /// The entries for a snapshot's summary and for the table's properties.
    pub(crate) fn entries(&self) -> BTreeMap<String, String> {
        BTreeMap::from([(KEY.to_owned(), serde_json::to_string(self).expect("it has only strings and numbers"))])
    }

    /// Fails in the former primary cluster after a mirror's switch.
    pub(crate) fn check_not_moved(&self, topic: &Topic) -> Result<()> {
        let has_moved = !topic.has_id(&self.topic_id) && self.former_ids.contains(&topic.id.to_string());
        if has_moved {
            Err(Error::Stopped(format!(
                "{MOVED} `vltava configs alter --topic {} --set vltava.table.enable=false`",
                topic.name
            )))
        } else {
            Ok(())
        }
    }

    /// Whether the table may still have rows from before the service wrote to it.
    pub(crate) fn has_adopted_rows(&self, table: &Table) -> bool {
        !self.was_reset && table.metadata.properties.contains_key(ADOPTED_ROWS_PROPERTY)
    }

    /// Why the topic may lack the records of some rows. `None` if it can rebuild the table.
    pub(crate) fn loss(&self, table: &Table, topic: &Topic) -> Option<String> {
        // Records that `empty` has discarded are not needed for a rebuild.
        let is_trimmed = (0..).zip(&topic.logs).any(|(partition, log)| {
            log.is_some_and(|log| log.start > self.emptied_below.get(&partition).copied().unwrap_or(0))
        });
        // `tombstone_retention_ms` is set exactly if the topic is compacted.
        let is_compacted = topic.tombstone_retention_ms.is_some();
        let causes = [
            (self.has_adopted_rows(table), "it had rows before the service wrote to it"),
            (is_trimmed, "the topic's oldest records have been deleted"),
            (is_compacted && Mode::of(table) == Some(Mode::Append), "the topic is compacted"),
            (
                is_compacted && self.newest_placeholder_ms.is_some(),
                "the topic is compacted, and its last events may lack large values that they leave unchanged",
            ),
            (self.was_resumed, "it was resumed after it had stopped or differed"),
        ];
        let cause = causes.into_iter().find(|(applies, _)| *applies).map(|(_, cause)| cause.to_owned());
        self.gap(topic).or_else(|| self.difference.clone()).or(cause)
    }

    /// Why the table waits for an operator, if it does.
    pub(crate) fn obstacle(&self, topic: &Topic) -> Option<String> {
        self.gap(topic).or_else(|| Some(self.stop.as_ref()?.cause.clone()))
    }

    /// Why the table cannot continue without a gap, if it cannot.
    fn gap(&self, topic: &Topic) -> Option<String> {
        if let Err(moved) = self.check_not_moved(topic) {
            return Some(moved.to_string());
        }
        if !topic.has_id(&self.topic_id) {
            return Some(format!(
                "the topic has the id {}, but the table was written from {}",
                topic.id, self.topic_id
            ));
        }
        let gap = (0..topic.logs.len()).find_map(|partition| self.obstacle_in(topic, partition));
        gap.or_else(|| self.unproven.as_ref()?.obstacle(&topic.name))
    }

    /// Why a partition cannot continue at the table's position. `None` if it can, or if its log is unknown.
    fn obstacle_in(&self, topic: &Topic, partition: usize) -> Option<String> {
        let log = topic.logs[partition]?;
        let Position(offset, epoch) = self.positions.get(partition).copied().unwrap_or_default();
        if offset < log.start && self.commit.is_empty() {
            return Some(format!(
                "{CUT} would lack the keys that have not changed since. If the source has sent all its rows again after \
                 that, `vltava tables resume {}` is enough. Otherwise run it too, and then have the source send them, \
                 as `vltava connect snapshot` does for a captured table",
                topic.name
            ));
        }
        if offset < log.start {
            let last = log.start - 1;
            return Some(format!(
                "offsets {offset} to {last} of partition {partition} were deleted before they were written"
            ));
        }
        // A later leader can report where its log diverges, and the consumer queries it for that.
        // So the log is gone if the leader's epoch is older than the stored one, or if the log is shorter without a
        // later epoch.
        let order = log.leader_epoch.zip(epoch).map(|(leader, stored)| leader.cmp(&stored));
        let is_ahead =
            order.is_some_and(|order| order.is_lt()) || (offset > log.end && !order.is_some_and(|order| order.is_gt()));
        is_ahead
            .then(|| format!("the table has read partition {partition} up to offset {offset} from a log that is gone"))
    }

    /// The progress after an operator's `resume`, which accepts every obstacle and difference. A partition with an
    /// obstacle continues at its log's start, and all do if the topic was recreated.
    pub(crate) fn resumed(&self, topic: &Topic, now_ms: i64) -> Progress {
        // A table that has only stopped before a commit still equals its topic, so a rebuild would lose nothing.
        if self.stop.is_some() && self.difference.is_none() && self.gap(topic).is_none() {
            return Progress { stop: None, may_differ: true, ..self.clone() };
        }

        // What describes the table's columns, its keys and its lost or edited rows is always kept. The state of reading
        // the log is kept only for the same topic, which includes a mirror's copy of it. The fields that neither list
        // names return to their initial values, which clears `difference` and `errors`. `accepted` ends the obstacle
        // of an unproven change of columns.
        let initial = Progress {
            was_resumed: true,
            was_reset: self.was_reset,
            reorders_bits: self.reorders_bits,
            columns_commit: self.columns_commit.clone(),
            renames: self.renames.clone(),
            key_names: self.key_names.clone(),
            key_types: self.key_types.clone(),
            split_columns: self.split_columns.clone(),
            may_differ: self.stop.is_some() || (self.may_differ && self.difference.is_none()),
            foreign_rows: self.foreign_rows,
            has_moved_keys: self.has_moved_keys,
            versions: self.versions.clone(),
            is_edited: self.is_edited,
            unproven: self.unproven.clone().map(Unproven::accepted),
            lost_below: self.lost_below.clone(),
            newest_lost_ms: self.newest_lost_ms,
            ..Progress::initial(topic, now_ms)
        };
        let is_same_topic = topic.has_id(&self.topic_id);
        let mut resumed = match is_same_topic {
            true => Progress {
                caught_up_ms: self.caught_up_ms,
                newest_delete_ms: self.newest_delete_ms,
                newest_placeholder_ms: self.newest_placeholder_ms,
                read: self.read.clone(),
                last_read: self.last_read.clone(),
                doubts: self.doubts.clone(),
                emptied_below: self.emptied_below.clone(),
                rebuilt_below: self.rebuilt_below.clone(),
                ..initial
            },
            false => initial,
        };

        for (partition, position) in self.positions.iter().enumerate() {
            if is_same_topic && partition < topic.logs.len() && self.obstacle_in(topic, partition).is_none() {
                resumed.positions[partition] = *position;
            } else {
                // The position stays at the log's start. The rows from the old offsets stay in the table, although the
                // log may lack their records.
                resumed.keep_rows_below(partition as i32, position.0);
            }
        }
        resumed
    }

    /// Notes that the records of these rows may be lost, so that their absence from the log is no sign of a tombstone.
    pub(crate) fn keep_rows_below(&mut self, partition: i32, offset: i64) {
        let below = self.lost_below.entry(partition).or_default();
        *below = offset.max(*below);
        // The bound on the lost rows' timestamps must be found again. A connector's open read and a rebuild's limit
        // refer to offsets of the lost log.
        self.newest_lost_ms = None;
        self.read = None;
        self.rebuilt_below.remove(&partition);
    }

    /// Sets `newest_lost_ms` from the files' statistics. The progress must be committed on this version of the table.
    pub(crate) async fn date_lost_rows(&mut self, table: &Table) -> Result<()> {
        let is_upsert = Mode::of(table).is_some_and(|mode| mode != Mode::Append);
        if !is_upsert || self.lost_below.is_empty() || self.newest_lost_ms.is_some() {
            return Ok(());
        }
        let schema = table.metadata.schema()?;
        // If another engine has changed the schema, the `_kafka` timestamp may be missing, so the time stays unknown.
        if check_schema(&schema).is_ok() {
            let live = table.live_files(kafka_field(&schema, KafkaColumn::Timestamp).id).await?;
            // A file without a bound may have rows of any time.
            let bounds = live.data.iter().map(|data| data.upper_bound.map_or(i64::MAX, |micros| micros / 1000));
            self.newest_lost_ms = Some(bounds.max().unwrap_or(0));
        }
        Ok(())
    }
}
