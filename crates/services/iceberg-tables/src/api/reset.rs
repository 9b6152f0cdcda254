//! Empties and rebuilds tables. Each is one commit of a snapshot without rows, with new columns and new offsets. So the
//! table keeps its identity and its properties, and earlier snapshots stay readable until they expire.

use std::collections::BTreeMap;

use bytes::Bytes;
use iceberg::{Change, Table};
use types::TopicPartition;
use vltava_client::ConsumerRecord;

use super::manage::{check_loss, check_not_standby, not_own, retried};
use crate::Shared;
use crate::engine::RangeReader;
use crate::error::{Error, Result};
use crate::lake::Lake;
use crate::options::Mode;
use crate::progress::Progress;
use crate::rows::Rows;
use crate::topics::Topic;
use crate::values::{Decoder, Value, debezium};
use crate::writer::{end_of, fetch_schema};

/// The newest schema is that of the last records: this many offsets of each partition, within this much memory.
const TAIL_OFFSETS: i64 = 200;
const MAX_TAIL_BYTES: usize = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reset {
    /// The table continues at the log's end.
    Empty,
    /// It reads the log again. Without the flags, the log must have the records of all rows, and of no deleted ones.
    Rebuild { discards_rows: bool, undoes_edits: bool },
}

/// Returns whether there was a table.
pub(super) async fn reset(shared: &Shared, name: &str, reset: Reset) -> Result<bool> {
    check_not_standby(shared, name).await?;
    let existed = retried(&shared.lake, || attempt(shared, name, reset)).await?;
    if existed {
        tracing::info!(topic = name, ?reset, "removed the rows of a table");
        // This makes the engine open the table's writer again at once.
        shared.changed.lock().insert(name.to_owned());
    }
    Ok(existed)
}

/// Makes one attempt at the commit. Returns false if there is no table.
async fn attempt(shared: &Shared, name: &str, reset: Reset) -> Result<bool> {
    let lake = &shared.lake;
    let describe = async || {
        let gone =
            || Error::Stopped(format!("the topic {name} does not exist; `vltava tables drop` removes its table"));
        shared.describe_whole(name).await?.ok_or_else(gone)
    };
    // The records are read before the load, so that a busy writer has little time to commit in between.
    let topic = describe().await?;
    let newest = if reset == Reset::Empty { Vec::new() } else { newest_records(shared, &topic).await? };
    let Some(table) = lake.catalog.load(&topic.table_name()).await? else { return Ok(false) };
    // This fails unless the service writes the table from this topic.
    Mode::for_topic(&table, name).ok_or_else(|| not_own(&table))?;

    // The logs are described after the load, so that they are not behind the table.
    let topic = describe().await?;
    let now_ms = lake.clock.now_ms();
    let stored = Progress::of(&table)?.unwrap_or_else(|| Progress::initial(&topic, now_ms));
    // After a mirror's switch to another cluster, only that cluster may change the table.
    stored.check_not_moved(&topic)?;
    let progress = match reset {
        Reset::Empty => Progress::emptied(&topic, now_ms),
        Reset::Rebuild { discards_rows, undoes_edits } => {
            check_enabled(&topic)?;
            // `loss` says why the topic may lack the records of some rows, and `edits` why a rebuild may undo changes
            // of rows. If both apply and either flag is missing, one error names both.
            let loss = stored.loss(&table, &topic);
            if let Some(cause) = stored.edits(&topic).filter(|_| !undoes_edits || (loss.is_some() && !discards_rows)) {
                return Err(edits_error(name, cause, loss));
            }
            check_loss(loss.filter(|_| !discards_rows), "rebuild", name)?;
            stored.rebuilding(&topic, now_ms)
        }
    };

    start_over(lake, &table, &topic, progress, &newest).await?;
    Ok(true)
}

/// The printed command has all flags that the rebuild needs.
fn edits_error(name: &str, cause: &str, loss: Option<String>) -> Error {
    let flag = if loss.is_some() { " --discard-rows" } else { "" };
    let loss = loss.map(|cause| format!(", and it may have the only copy of some rows ({cause})")).unwrap_or_default();
    Error::Stopped(format!(
        "a rebuild of the table {name} can bring deleted rows back and undo other edits ({cause}){loss}; to accept that, \
         run `vltava tables rebuild {name} --undo-edits{flag}`, and then repeat the edits"
    ))
}

/// Nothing would write the rows of a disabled table again.
fn check_enabled(topic: &Topic) -> Result<()> {
    if topic.is_enabled {
        return Ok(());
    }
    Err(Error::Stopped(format!(
        "the table of {name} is disabled, so it would stay empty; first run \
         `vltava configs alter --topic {name} --set vltava.table.enable=true`",
        name = topic.name
    )))
}

/// Commits a snapshot without rows. The columns get the types of the records in `newest`, whose newest is first.
/// `progress` is the writer's state, such as its offsets, which the commit stores in place of the table's present one.
pub(crate) async fn start_over(
    lake: &Lake,
    table: &Table,
    topic: &Topic,
    progress: Progress,
    newest: &[ConsumerRecord],
) -> Result<()> {
    let mode = Mode::of(table).ok_or_else(|| not_own(table))?;
    let stored = Progress::of(table)?.unwrap_or_else(|| progress.clone());
    // `rows` only derives the new schema. Its rows are never written. It starts with the columns that records cannot
    // bring back, keeps what is known of the source's renames, and adds the columns that the topic's configs declare.
    let mut rows = Rows::starting_over(table)?;
    rows.renames = stored.renames.without_rows();
    rows.declare(&topic.options.columns);

    let old_schema = table.metadata.schema()?;
    // The new schema takes over the fields' former names first, because a declaration can have the name from before a
    // rename.
    let widens_json_numbers = false;
    rows.learn_from(&old_schema, widens_json_numbers);
    // Change events are rows of a database, so each of their values has a valid type.
    rows.has_valid_types = mode.has_change_events();

    let mut decoder = Decoder::new(lake.registry.clone());
    let mut values = Vec::new();
    let mut is_json = true;
    let mut avro_type = None;

    // A rebuild skips the records that an earlier `empty` has discarded.
    let is_kept = |record: &&ConsumerRecord| {
        progress.emptied_below.get(&record.partition.partition).is_none_or(|end| record.offset >= *end)
    };
    for record in newest.iter().filter(is_kept) {
        // The error is the id of a schema that must be fetched from the registry first.
        if let Err(id) = decoder.decode(record, topic.options.format) {
            fetch_schema(lake, id).await?;
        }
        // Of a change event, `row_of` returns only the row. A record without a row, or in no usable format, is skipped.
        let value =
            decoder.decode(record, topic.options.format).ok().and_then(|envelope| debezium::row_of(envelope, mode));
        let Some(value @ (Value::Json(..) | Value::Typed(..))) = value else { continue };

        // A schema shows all types at once, so the first record that has one ends the loop. JSON without a schema shows
        // only the types of its values, so older records are read too.
        is_json = matches!(value, Value::Json(_, None));

        if let Value::Typed(_, shape) = &value {
            avro_type = decoder.avro_type(shape).ok().flatten();
        }

        // `value` is only the row. The envelope is the whole change event, which also has the time in the source
        // database.
        let Ok(envelope) = decoder.decode(record, topic.options.format) else { continue };
        values.push((record, envelope, value));
        if !is_json {
            break;
        }
    }

    // Appending a row adds the columns that it needs.
    for (record, envelope, value) in values {
        rows.note_envelope(record, &envelope);
        // The only error is that the buffer is too large for more columns. The writer adds those when it reads the
        // records.
        if rows.append(record, &value).is_err() {
            break;
        }
        // The remaining records are older, so their values are converted to the types that the newest one has set.
        rows.is_replayed = true;
    }
    // This takes over the fields' former names, and keeps a JSON number a double if the old column was one.
    rows.learn_from(&old_schema, is_json);

    let commit = lake.new_commit_id();
    let schema = (rows.schema != old_schema).then_some((&rows.schema, rows.last_id));
    // `columns_commit` is the last reset that has changed the columns. With it, a later load detects that a user has
    // rolled the table back to an older snapshot, whose rows the present columns may not show.
    let columns_commit = if schema.is_some() { Some(commit.clone()) } else { stored.columns_commit };
    let renames = rows.renames.clone();
    let versions = stored.stop.map_or(stored.versions, |stop| stop.versions).without_rows(avro_type);
    let progress = Progress { commit, was_reset: true, columns_commit, renames, versions, ..progress };
    lake.commit(table, Change { schema, removes_all: true, ..Change::default() }, Some(&progress)).await.map(drop)
}

/// The last records that have a value, the newest first.
async fn newest_records(shared: &Shared, topic: &Topic) -> Result<Vec<ConsumerRecord>> {
    // A log is `None` if its leader has not responded, which `describe_whole` has ruled out.
    let logs = (0..).zip(&topic.logs).filter_map(|(index, log)| Some((index, (*log)?)));
    let ranges = logs.map(|(index, log)| {
        (TopicPartition::new(topic.name.as_str(), index), log.start.max(log.end - TAIL_OFFSETS)..log.end)
    });
    let mut reader = RangeReader::new(shared, ranges.collect())?;

    let size = |record: &ConsumerRecord| {
        let parts = record.headers.iter().filter_map(|header| header.value.as_ref()).chain(&record.value);
        size_of::<ConsumerRecord>() + parts.map(Bytes::len).sum::<usize>()
    };
    // The map is ordered by time, so its first entry is the oldest record.
    let mut newest = BTreeMap::new();
    let mut newest_ms: BTreeMap<i32, i64> = BTreeMap::new();
    let mut bytes = 0;
    while let Some(records) = reader.next().await? {
        // `end_of` finds the marker with which a connector ends a new read of its source. That record is no row.
        for record in records.iter().filter(|record| record.value.is_some() && end_of(record).is_none()) {
            // Within a partition, the offsets decide.
            // So a record counts with the highest timestamp of its partition so far.
            let time_ms = newest_ms.entry(record.partition.partition).or_default();
            *time_ms = record.timestamp_ms.max(*time_ms);
            let copy = detached(record);
            bytes += size(&copy);
            newest.insert((*time_ms, record.partition.partition, record.offset), copy);
            while bytes > MAX_TAIL_BYTES && newest.len() > 1 {
                bytes -= newest.pop_first().map_or(0, |(_, oldest)| size(&oldest));
            }
        }
    }
    Ok(newest.into_values().rev().collect())
}

/// A copy that does not keep the whole fetch response in memory.
/// It has no key, because keys do not affect the columns.
fn detached(record: &ConsumerRecord) -> ConsumerRecord {
    let mut copy = ConsumerRecord { key: None, ..record.clone() };
    let headers = copy.headers.iter_mut().flat_map(|header| header.value.iter_mut().chain([&mut header.key]));
    for bytes in headers.chain(&mut copy.value) {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    copy
}
