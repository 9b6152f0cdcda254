//! The writer of one table: it buffers rows, uploads them as files, and commits the files with the offsets.
//!
//! ```text
//! record ─append─▶ Rows ─flush─▶ pending files ─commit─▶ a snapshot with the progress
//! ```
//!
//! Nothing before the commit is durable or visible. After any error the writer is dropped, and the next one starts from
//! the table's progress. Safety rests only on the conditional commit, so two writers of one table do no harm.
//!
//! The progress has the table's offsets. A table "differs" if it may no longer match its topic, which raises a
//! condition. A "doubt" is a reason why it may have missed deletes, and a "scan" of the log resolves it. A "read" is a
//! connector's new read of its whole source table. A "placeholder" stands in a change event for a large value that has
//! not changed. "Column ids" identify the source's columns across renames, and Vltava's connectors send them in a
//! header. A "change event" is Debezium's record of an insert, an update, a delete or a truncate in a source table. A
//! "rebuild" writes the table again from the topic. A table's `Mode` says what it holds: every record (`Append`), the
//! last record of each key (`Upsert`, or `UpsertByPartition` for each partition), or the rows that change events
//! describe (`Changes` and `ChangesByNumber`).

mod commit;
mod create;
mod ignored_ids;
mod key_index;
mod key_names;
mod key_types;
mod new_files;
mod order;
mod reads;
mod reconcile;
mod rewrite;
mod stop;
mod tally;
mod unchanged;
mod unproven;
mod upserts;
mod versions;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use data::read::Part;
use formats::wire::SchemaId;
use iceberg::{DataFile, Files, Table};
use vltava_client::ConsumerRecord;

use self::key_index::KeyHasher;
pub(crate) use self::key_index::KeyIndex;
#[cfg(test)]
pub(crate) use self::key_index::MAX_RUN_ENTRIES;
pub(crate) use self::key_names::KeyNames;
use self::key_types::KeyForm;
pub(crate) use self::key_types::KeyTypes;
use self::new_files::NewFiles;
pub(crate) use self::reads::{Read, ReadReport, end_of};
pub(crate) use self::reconcile::{LogKeys, LogScan};
pub(crate) use self::stop::Stop;
use self::unproven::Doubt;
pub(crate) use self::unproven::{UNPROVEN, Unproven};
use self::upserts::Upserts;
pub(crate) use self::versions::Versions;
use crate::error::{Error, Result};
use crate::lake::{Lake, TableState};
use crate::options::Mode;
use crate::progress::{Doubts, Position, Progress, needs_whole_log};
use crate::repair::KEYLESS_REMEDY;
use crate::rows::{Errors, Fill, Full, Rows};
use crate::service_topics;
use crate::topics::Topic;
use crate::values::debezium::{self, Event};
use crate::values::defaults::Additions;
use crate::values::{Decoder, Shape, Value, bits};

/// The buffered rows become a file at this size.
const MAX_BUFFER_BYTES: usize = 16 << 20;
/// The memory that a flush needs for each column of each table partition in the buffer.
const PARTITION_COLUMN_BYTES: usize = 300;
/// With this many pending files, the writer commits before the interval ends.
const MAX_PENDING_FILES: usize = 256;
/// The memory of a pending file's statistics, for each column.
const PENDING_COLUMN_BYTES: usize = 200;
const MAX_UNDECIDED_BYTES: usize = 64 << 10;
/// The header with which Vltava's Connect marks a record that it writes to every partition.
const BROADCAST_HEADER: &str = "__vltava.broadcast.id";
/// Marks a truncate event that has a key only because its topic is compacted.
const FILLER_KEY_HEADER: &str = "__vltava.filler.key";

/// What must happen before a record can be appended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Need {
    Table(Mode),
    Schema(SchemaId),
    Flush,
    Commit,
    /// A search for change events with column ids that an earlier release has written without following the ids.
    IdSearch,
    /// The topic belongs to a service, and must get no table or no further rows.
    Exclusion,
    /// The connector cannot prove which columns the record's fields are.
    Stop,
}

pub(crate) struct Writer {
    lake: Arc<Lake>,
    state: Arc<TableState>,
    pub(crate) topic: Arc<Topic>,
    table_name: String,
    decoder: Decoder,
    /// `None` until the table exists.
    target: Option<Target>,
    /// The first records of a topic without a table, while they do not show whether it has change events: tombstones,
    /// and those that cannot be decoded, with the cause.
    undecided: Vec<(ConsumerRecord, Option<String>)>,
    undecided_bytes: usize,
    /// The record that has decided. It shows the types of the columns by which a new table is partitioned.
    first_record: Option<ConsumerRecord>,
    /// Includes the buffered rows and the pending files.
    pub(crate) progress: Progress,
    /// The progress in the table. Its commit id is empty before the first commit.
    pub(crate) committed: Progress,
    /// The ends of the partitions at some time. When the writer has passed them, it has caught up to that time.
    milestone: Option<Arc<Topic>>,
    /// The doubts since the latest scan began.
    new_doubts: Doubts,
    /// The partitions with a gap since `topic` was described. The next description shows whether its keys still applied.
    recent_gaps: BTreeSet<i32>,
    /// The result of that scan, until a commit has applied it.
    log_keys: Option<LogKeys>,
    /// The record that is being appended has made the table differ.
    has_differed: bool,
    /// Why the uncommitted rows must not be committed without an operator's consent.
    stop_cause: Option<String>,
    /// When the last row of a read was appended.
    last_read_row_ms: i64,
}

/// An existing table, and the data that is not yet committed to it.
struct Target {
    uuid: String,
    schema_id: i32,
    /// Another engine that adds a column and drops it again returns to the same schema, but has used up a field id.
    last_column_id: i32,
    mode: Mode,
    spec_id: i32,
    files: Files,
    rows: Rows,
    pending: Vec<DataFile>,
    /// When the first pending file was begun.
    pending_since_ms: Option<i64>,
    upserts: Upserts,
    /// The last header with column ids whose key has been checked for a rename.
    key_header: Option<Bytes>,
    /// The last record's header with column ids, and the doubt in it.
    doubt: (Option<Bytes>, Option<Doubt>),
    /// The forms of the keys whose types have been checked, the newest first. Keys with one schema have one form.
    key_forms: Vec<KeyForm>,
    /// It has followed no column ids yet, so an earlier release may have ignored those of its change events.
    needs_id_search: bool,
    /// See [`Progress::reorders_bits`].
    reorders_bits: bool,
    has_warned_of_bits: bool,
    /// What the values of the recent schemas lack of the newest schema of their type.
    additions: VecDeque<(Arc<Shape>, Option<Arc<Additions>>)>,
    /// The defaults that the next commit gives the earlier rows.
    fills: Vec<Fill>,
    /// The ids of the columns of each field that could not be joined. Each writer tries that once.
    kept_splits: Vec<Vec<i32>>,
}

impl Writer {
    /// Loads the table. `topic` must know all its logs.
    /// Fails with `Error::Stopped` if the table cannot continue without an operator's decision.
    pub(crate) async fn open(lake: Arc<Lake>, state: Arc<TableState>, topic: Arc<Topic>) -> Result<Writer> {
        let table_name = topic.table_name();
        *state.table_name.lock() = Some(table_name.clone());
        let mut table = lake.catalog.load(&table_name).await?;
        // A table without a mode is not written from this topic. It must have been created in advance, and counts as
        // missing until the first record makes the writer adopt it. This check precedes that for an obstacle, because
        // `resume` is no remedy for another topic's table.
        if let Some(other) = table.take_if(|table| Mode::for_topic(table, &topic.name).is_none()) {
            create::check_vacant(&other, &topic.name)?;
        }

        let stored = table.as_ref().map(Progress::of).transpose()?.flatten();
        let needs_whole_log = table.as_ref().is_some_and(needs_whole_log);
        let committed =
            stored.unwrap_or_else(|| Progress::before_first_commit(&topic, needs_whole_log, lake.clock.now_ms()));
        let snapshot = table.as_ref().and_then(|table| table.metadata.snapshot());
        state.set_committed(&committed, snapshot.map_or(0, |snapshot| snapshot.timestamp_ms));
        if let Some(obstacle) = committed.obstacle(&topic) {
            return Err(Error::Stopped(obstacle));
        }

        // The table's keys must be hashed as in the key index, which outlives a writer.
        let hasher = state.index.lock().await.hasher();
        let target = table.as_ref().map(|table| Target::new(table, &topic, &committed, hasher)).transpose()?;
        // After a mirror's switch to this cluster, the topic has another id, which the next commit records.
        let progress =
            Progress { topic_id: topic.id.to_string(), former_ids: topic.former_ids.clone(), ..committed.clone() };
        let decoder = Decoder::new(lake.registry.clone());
        let mut writer = Writer {
            lake,
            state,
            topic: topic.clone(),
            table_name,
            decoder,
            target,
            undecided: Vec::new(),
            undecided_bytes: 0,
            first_record: None,
            progress,
            committed,
            milestone: None,
            new_doubts: Doubts::default(),
            recent_gaps: BTreeSet::new(),
            log_keys: None,
            has_differed: false,
            stop_cause: None,
            last_read_row_ms: 0,
        };

        writer.observe(topic);
        // The previous writer may have ended between the commit of a read and the removal of the columns that it has
        // emptied.
        writer.remove_replaced_columns();
        Ok(writer)
    }

    pub(crate) fn has_table(&self) -> bool {
        self.target.is_some()
    }

    /// Takes a newer description of the same topic.
    pub(crate) fn observe(&mut self, topic: Arc<Topic>) {
        self.doubt_recent_gaps(&topic);
        let partitions = self.progress.positions.len().max(topic.logs.len());
        self.progress.positions.resize(partitions, Position::default());
        // The writer has caught up to a description's time once it has passed that description's ends. The oldest
        // description that it has not passed stays the milestone, because it may never reach the newest one of a busy
        // topic.
        for candidate in [self.milestone.take(), Some(topic.clone())].into_iter().flatten() {
            if candidate.lag(&self.progress) == Some(0) {
                self.progress.caught_up_ms = self.progress.caught_up_ms.max(candidate.described_ms);
            } else if candidate.logs.iter().all(Option::is_some) {
                self.milestone.get_or_insert(candidate);
            }
        }
        self.topic = topic;
    }

    /// The memory of what is not committed. Growing vectors take up to twice their length.
    pub(crate) fn memory(&self) -> usize {
        self.target.as_ref().map_or(self.undecided_bytes, |target| {
            // The estimate counts the statistics of at most 100 columns for each file.
            let pending = target.pending.len() * target.rows.batch.columns.len().min(100) * PENDING_COLUMN_BYTES;
            2 * (target.rows.bytes + target.upserts.memory()) + target.partition_bytes() + pending
        })
    }

    /// The action that frees the most memory.
    pub(crate) fn relief(&self) -> Need {
        // A flush frees only the buffered rows, which count twice. So it is chosen if they are more than half of the
        // memory.
        if self.target.as_ref().is_some_and(|target| 4 * target.rows.bytes > self.memory()) {
            Need::Flush
        } else {
            Need::Commit
        }
    }

    /// Whether a commit would change the table.
    pub(crate) fn has_changes(&self) -> bool {
        let Some(target) = &self.target else { return !self.undecided.is_empty() };
        let now = &self.progress;
        let before = &self.committed;
        // An idle table records that it has missed no tombstone, so that a restart needs no scan.
        // It does so after half of `delete.retention.ms`, but at most once an hour.
        let is_outdated =
            |retention_ms: i64| now.caught_up_ms - before.caught_up_ms > (retention_ms / 2).max(3_600_000);
        // `unproven` is the last change of the source's columns that its connector could not follow for certain. A
        // different `last_id` means a new column, and `due_log_keys` is the result of a scan that is ready to apply.
        now.positions != before.positions
            || now.difference != before.difference
            || now.doubts != before.doubts
            || now.unproven != before.unproven
            || now.read != before.read
            || now.topic_id != before.topic_id
            || target.has_rows()
            || now.versions != before.versions
            || (now.read.is_none() && !target.splits().is_empty())
            || target.rows.has_removed_columns
            || target.rows.last_id != target.last_column_id
            || self.due_log_keys().is_some()
            || (target.mode != Mode::Append && self.topic.tombstone_retention_ms.is_some_and(is_outdated))
    }

    /// Whether the pending files must be committed soon, before maintenance takes them for orphans.
    pub(crate) fn has_old_files(&self) -> bool {
        let since_ms = self.target.as_ref().and_then(|target| target.pending_since_ms);
        since_ms
            .is_some_and(|since_ms| self.lake.clock.now_ms() - since_ms > self.lake.maintenance.orphan_retention_ms / 4)
    }

    /// Turns a record into a buffered row or delete, and moves the progress past it, unless something is needed first.
    /// After a `Need`, the caller passes that to `provide`, and then appends the same record again.
    #[inline]
    pub(crate) fn append(&mut self, record: &ConsumerRecord) -> std::result::Result<(), Need> {
        if let Some(need) = self.target.as_ref().and_then(Target::need) {
            return Err(need);
        }
        // The commit that applies a read's end comes before any later record.
        if self.has_ended_read() {
            return Err(Need::Commit);
        }
        // The connector ends a read with a marker record in each partition, which becomes no row.
        if let Some(end) = end_of(record) {
            return self.end_read(record, end);
        }

        // The topic is compacted, and only the service's pattern `topics` has selected it, not its own configuration.
        // If it has the state of Connect or a Schema Registry, it may have secrets, which must not reach a table.
        if self.topic.is_matched && self.topic.tombstone_retention_ms.is_some() && service_topics::has_state(record) {
            return Err(Need::Exclusion);
        }

        // A filler key identifies no row, so it is removed.
        let has_filler_key = record.headers.iter().any(|header| header.key == FILLER_KEY_HEADER);
        let keyless = has_filler_key.then(|| ConsumerRecord { key: None, ..record.clone() });
        let record = keyless.as_ref().unwrap_or(record);
        // This stops the table if the connector has only guessed which column of its source is which.
        self.check_proven(record)?;
        if self.target.as_ref().is_some_and(|target| target.needs_id_search) && debezium::ids_header(record).is_some() {
            return Err(Need::IdSearch);
        }

        // `part` says how the record relates to a read, if its header names one. A new read is opened here.
        let part = reads::part_of(record);
        self.follow_read(part.and_then(Part::id))?;
        self.has_differed = false;
        // These note a rename of the key's columns and a new schema of the key. A rename changes the keys' hashes, so
        // it first needs a commit.
        self.follow_key_names(record)?;
        self.follow_key_types(record)?;

        // The decoder does no I/O. It fails with the id of a schema that must be fetched first.
        let mut value = self.decoder.decode(record, self.topic.options.format).map_err(Need::Schema)?;
        if let Some(target) = &mut self.target {
            // A record from before the running rebuild is replayed: its values are converted to the table's types.
            let rebuilt_below = self.progress.rebuilt_below.get(&record.partition.partition);
            target.rows.is_replayed = rebuilt_below.is_some_and(|below| record.offset < *below);
        }
        self.add_defaults(&mut value)?;

        let mut has_placeholder = false;
        let mut is_row = false;
        match &mut self.target {
            Some(target) => {
                // From the start of a read on, each top-level field needs a column of its exact type.
                target.rows.is_in_read =
                    self.progress.read.as_ref().is_some_and(|read| read.includes_or_precedes(record, part));

                let rows_before = target.rows.batch.rows;
                let placeholders_before = target.upserts.unchanged.len();
                // `is_exact` is false if the row has an error. `Full` means that the buffer has no capacity for it.
                let is_exact = target.append(record, value, &self.lake).map_err(|Full| Need::Flush)?;
                self.state.count_record(is_exact);

                // In these modes, a key has one row across all partitions. If the key has moved to another partition,
                // its events can be read out of order, so `doubt_order` checks for a row that is older than a delete.
                let may_move = !matches!(target.mode, Mode::Append | Mode::UpsertByPartition) && record.key.is_some();
                is_row = target.rows.batch.rows > rows_before;
                has_placeholder = target.upserts.unchanged.len() > placeholders_before;

                // The table differs after a truncate that Connect has not written to every partition, because that
                // removes only the rows of its own. It also differs after an update or a delete without a key
                // (`keyless_change`), and if values may be in the wrong columns (`difference`).
                let is_local =
                    || self.topic.logs.len() > 1 && record.headers.iter().all(|header| header.key != BROADCAST_HEADER);
                let keyless_change = target.upserts.take_keyless_change();
                let difference = target.rows.difference.take();
                if target.upserts.take_truncate_mark() && is_local() {
                    let partition = record.partition.partition;
                    let offset = record.offset;
                    self.differ(format!(
                        "the truncate at offset {offset} has removed only the rows of partition {partition}"
                    ));
                }
                if let Some(cause) = keyless_change {
                    self.differ(format!("{cause}; {KEYLESS_REMEDY}"));
                }
                if let Some(cause) = difference {
                    self.differ(cause);
                }
                if may_move {
                    self.doubt_order(record, is_row);
                }
            }
            // There is no table yet. The first record that shows whether the topic has change events decides its mode.
            None => {
                let may_be_changes = self.topic.options.mode != Some(Mode::Append);
                let size = |record: &ConsumerRecord| {
                    let headers = record.headers.iter().flat_map(|header| header.value.iter().chain([&header.key]));
                    let parts = record.key.iter().chain(&record.value).chain(headers);
                    size_of::<ConsumerRecord>() + parts.map(|part| size_of_val(part) + part.len()).sum::<usize>()
                };
                let may_wait = may_be_changes && self.undecided_bytes < MAX_UNDECIDED_BYTES;
                match value {
                    Value::Tombstone if may_wait => self.undecided.push((record.clone(), None)),
                    Value::Invalid(cause) if may_wait => self.undecided.push((record.clone(), Some(cause))),
                    value => {
                        self.first_record = Some(record.clone());
                        // A key that is a 64-bit number can look as if it began with a schema id, so it has a mode of
                        // its own.
                        let is_number = record.key.as_deref().is_some_and(|key| debezium::is_number(key, &value));
                        // `is_envelope` recognizes the value of a change event.
                        return Err(Need::Table(match may_be_changes && debezium::is_envelope(value) {
                            true if is_number => Mode::ChangesByNumber,
                            true => Mode::Changes,
                            false => self.plain_mode(),
                        }));
                    }
                }
                self.undecided_bytes += size(record);
            }
        }

        // A `Position` is the next offset to read, with the leader epoch of the record before it. The offsets before
        // the record may be a gap, in which compaction may have removed a tombstone.
        self.skip_to(record.partition.partition, Position(record.offset, None));
        self.progress.positions[record.partition.partition as usize] = Position(record.offset + 1, record.leader_epoch);
        // The value behind a placeholder may have been in an event that the writer has not read.
        if has_placeholder {
            self.doubt_placeholder(record);
        }
        // An open read keeps track of its rows and columns, and of the keys that change while it runs.
        self.note_in_read(record, part, is_row, self.has_differed);
        Ok(())
    }

    /// Passes offsets without records: transaction markers, aborted records, or what compaction has removed.
    #[inline]
    pub(crate) fn skip_to(&mut self, partition: i32, next: Position) {
        let position = &mut self.progress.positions[partition as usize];
        if next.0 <= position.0 {
            return;
        }
        *position = next;
        self.doubt_gap(partition);
    }

    /// Continues where a new leader's log diverges from what was read. The rows of the lost records stay, and a running
    /// scan is void.
    pub(crate) fn rewind(&mut self, partition: i32, offset: i64) {
        let Position(read, _) =
            std::mem::replace(&mut self.progress.positions[partition as usize], Position(offset, None));
        self.milestone = None;
        self.log_keys = None;
        // These rows must not count as deleted just because the log lacks their keys.
        self.progress.keep_rows_below(partition, read);
        self.differ(format!(
            "partition {partition} was truncated from offset {read} to {offset}, as by a restore or a failover; the table \
             keeps the rows of the lost records"
        ));
    }

    /// The mode of a new table whose records are no change events.
    fn plain_mode(&self) -> Mode {
        let is_compacted = self.topic.tombstone_retention_ms.is_some();
        self.topic.options.mode.unwrap_or(if is_compacted { Mode::Upsert } else { Mode::Append })
    }

    /// Makes the table differ. It keeps the first cause.
    fn differ(&mut self, cause: String) {
        self.has_differed = true;
        self.progress.difference.get_or_insert(cause);
    }

    /// Does what [`Writer::append`] or [`Writer::relief`] has asked for.
    pub(crate) async fn provide(&mut self, need: Need) -> Result<()> {
        match need {
            Need::Table(mode) => self.create(mode).await,
            Need::Flush => self.flush().await,
            Need::Commit => self.commit().await,
            Need::Stop => self.stop().await,
            Need::IdSearch => self.search_ignored_ids().await,
            Need::Schema(id) => fetch_schema(&self.lake, id).await,
            Need::Exclusion if self.has_table() => Err(Error::Unavailable(format!(
                "the topic has a record of Connect or a Schema Registry, which may have secrets; remove the table with \
                 `vltava tables drop {name} --discard-rows`, or continue it with \
                 `vltava configs alter --topic {name} --set vltava.table.enable=true`",
                name = self.topic.name
            ))),
            Need::Exclusion => Err(Error::OfService),
        }
    }

    /// Uploads the buffered rows.
    async fn flush(&mut self) -> Result<()> {
        let Some(target) = &mut self.target else { return Ok(()) };
        let batch = target.rows.take();
        if batch.rows > 0 {
            target.pending_since_ms.get_or_insert(self.lake.clock.now_ms());
        }
        if target.mode != Mode::Append {
            return self.flush_upserts(batch).await;
        }
        let mut new_files = NewFiles::new(target);
        new_files.write(batch).await?;
        let files = new_files.finish().await?;
        target.pending.extend(files);
        Ok(())
    }
}

/// Fetches a schema into the registry client's cache, so that the next attempt to decode finds it or its error.
pub(crate) async fn fetch_schema(lake: &Lake, id: SchemaId) -> Result<()> {
    let Some(registry) = &lake.registry else { return Ok(()) };
    match registry.fetch(id).await {
        // The decoder remembers these errors for a while, and the record's row gets them.
        Ok(_) | Err(formats::Error::UnknownSchema(_) | formats::Error::InvalidSchema(_)) => Ok(()),
        Err(error) => Err(Error::Unavailable(error.to_string())),
    }
}

impl Target {
    /// The service must write the table from this topic.
    fn new(table: &Table, topic: &Topic, committed: &Progress, hasher: KeyHasher) -> Result<Target> {
        let mode = Mode::for_topic(table, &topic.name).ok_or(Error::Superseded)?;
        let mut rows = Rows::of(table)?;
        rows.declare(&topic.options.columns);
        rows.errors = Errors::new(&committed.errors, rows.schema.root());
        rows.renames = committed.renames.clone();
        // The rows of a table that was created in advance are from no event.
        rows.is_blank |= committed.commit.is_empty();
        rows.has_valid_types = mode.has_change_events();
        // If another engine has swapped the names of columns, they stay linked to their fields.
        rows.keep_fields(table);
        // `has_lineages` is true once the table has followed column ids.
        let needs_id_search = rows.has_valid_types && !rows.is_blank && !rows.renames.has_lineages();
        Ok(Target {
            uuid: table.metadata.table_uuid.clone(),
            schema_id: table.metadata.current_schema_id,
            last_column_id: table.metadata.last_column_id,
            mode,
            spec_id: table.metadata.default_spec_id,
            files: table.files.clone(),
            rows,
            pending: Vec::new(),
            pending_since_ms: None,
            upserts: Upserts::new(hasher.for_table(committed)),
            key_header: None,
            doubt: (None, None),
            key_forms: Vec::new(),
            needs_id_search,
            // Another sink has written Debezium's bytes as they are.
            reorders_bits: committed.reorders_bits && !committed.has_adopted_rows(table),
            has_warned_of_bits: false,
            additions: VecDeque::new(),
            fills: Vec::new(),
            kept_splits: Vec::new(),
        })
    }

    /// What must happen before the next record, if the buffer or the pending files have reached a limit.
    #[inline]
    fn need(&self) -> Option<Need> {
        if self.pending.len() >= MAX_PENDING_FILES || self.upserts.needs_commit() {
            return Some(Need::Commit);
        }
        let is_full = self.rows.bytes + self.partition_bytes() >= MAX_BUFFER_BYTES;
        (is_full || self.upserts.needs_flush()).then_some(Need::Flush)
    }

    /// Each table partition in the buffer becomes a file. The first takes no further memory.
    #[inline]
    fn partition_bytes(&self) -> usize {
        self.rows.partitions.len().saturating_sub(1) * self.rows.batch.columns.len() * PARTITION_COLUMN_BYTES
    }

    /// Whether it has rows or deletes that are not committed.
    fn has_rows(&self) -> bool {
        self.rows.batch.rows > 0 || !self.pending.is_empty() || self.upserts.memory() > 0
    }

    /// Returns false if the record's row has an error.
    #[inline]
    fn append(
        &mut self,
        record: &ConsumerRecord,
        mut value: Value<'_>,
        lake: &Lake,
    ) -> std::result::Result<bool, Full> {
        // Debezium sends a bit string with its lowest byte first. The table has the highest first, unless earlier rows
        // do not.
        if let Value::Typed(datum, shape) = &mut value
            && shape.has_bits
        {
            if self.reorders_bits {
                bits::reorder(shape, datum, &lake.placeholder);
            } else if !std::mem::replace(&mut self.has_warned_of_bits, true) {
                tracing::warn!(
                    topic = &*record.partition.topic,
                    "the table keeps the lowest byte of each bit string first, as in its earlier rows; after \
                     `vltava tables rebuild` it has the source's order"
                );
            }
        }

        let event = match self.mode {
            Mode::Append => return self.rows.append(record, &value),
            Mode::Upsert | Mode::UpsertByPartition => Event::Plain(value),
            Mode::Changes | Mode::ChangesByNumber => {
                // This takes the database's time from the envelope, before `unwrap` discards that.
                self.rows.note_envelope(record, &value);
                debezium::unwrap(value)
            }
        };
        self.upserts.append(&mut self.rows, self.mode, record, event, &lake.placeholder)
    }
}
