//! Merges small files, rewrites those with many deleted rows, and removes those beyond the table's retention.
//!
//! A row is deleted by a position delete file, which names it by its data file and its position there. A "narrow" file
//! lacks so many columns within lists that their nulls would take too much memory in the current schema.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::Ordering::Relaxed;

use iceberg::data_file::{DataReader, DataWriter, write_deleted_positions};
use iceberg::{Batch, Change, DataFile, LiveFile, LiveFiles, Partition, Schema, Table};

use crate::error::{Error, Result};
use crate::lake::{Lake, MAX_COMMIT_ATTEMPTS, Maintenance, TableState};
use crate::options::Mode;
use crate::progress::Progress;
use crate::rows::{KafkaColumn, check_schema, kafka_field};

/// A file is rewritten when this share of its rows is deleted.
const MAX_DELETED_PERCENT: i64 = 30;
const MAX_MERGED_FILES: usize = 200;
/// The maximum number of steps for one table before maintenance moves to the next table.
const MAX_MERGES: usize = 8;
/// A row group of at least this size is copied without decoding it, if it has no deletes and the current schema.
const MIN_COPIED_BYTES: i64 = 256 << 10;
/// The memory of a new row group.
const GROUP_BYTES: usize = 8 << 20;
/// The memory for the nulls that a row gets in the columns which its file lacks.
const MAX_PADDING_BYTES: i64 = 8 << 20;

/// A file that was merged.
struct Input {
    path: String,
    /// Its delete files when it was read, and their positions.
    delete_paths: Vec<String>,
    deleted: Vec<u32>,
    /// The position of its first kept row in the new file.
    first: u32,
}

/// Maintains the table of the topic `name` in up to `MAX_MERGES` steps of one commit each. Returns true if nothing is
/// left to do, and false if there may be more.
pub(crate) async fn merge_and_trim(
    lake: &Lake,
    state: &TableState,
    name: &str,
    retention_ms: Option<i64>,
) -> Result<bool> {
    for _ in 0..MAX_MERGES {
        let Some(table) = lake.load_own(state, name).await? else { return Ok(true) };
        let schema = table.metadata.schema()?;
        check_schema(&schema).map_err(iceberg::Error::Invalid)?;
        // Each file gets the upper bound of its records' timestamps, in microseconds.
        let live = table.live_files(kafka_field(&schema, KafkaColumn::Timestamp).id).await?;

        // Retention applies only to append tables. The row of an upsert table is the current one of its key, however
        // old.
        let retention_ms = retention_ms.filter(|_| Mode::of(&table) == Some(Mode::Append));
        let cutoff =
            retention_ms.map(|retention_ms| lake.clock.now_ms().saturating_sub(retention_ms).saturating_mul(1000));
        let old = live
            .data
            .iter()
            .filter(|data| data.upper_bound.zip(cutoff).is_some_and(|(newest, cutoff_micros)| newest < cutoff_micros));
        let old: Vec<String> = old.map(|data| data.file.path.clone()).collect();
        if !old.is_empty() {
            commit(lake, state, name, Work::Trim(&old)).await?;
            continue;
        }

        if !live.dangling_deletes().is_empty() {
            commit(lake, state, name, Work::Tidy).await?;
            continue;
        }

        // After a rollback to before a rebuild, files may have columns that the schema has lost, and a merge would drop
        // their values for good. The table reports this as a difference.
        if Progress::of(&table)?.is_some_and(|progress| progress.predates_reset()) {
            return Ok(true);
        }

        let mut narrow = state.narrow_files.lock().clone();
        narrow.retain(|path| live.data.iter().any(|data| data.file.path == *path));
        let Some(group) = plan(&live, &lake.maintenance, &narrow) else { return Ok(true) };

        let begun_ms = lake.clock.now_ms();
        let rewritten = rewrite(&table, &schema, &live, &group, &mut narrow).await;
        *state.narrow_files.lock() = narrow;
        // `None` means that all files of the group were narrow, so the next plan leaves them out.
        let Some((file, inputs)) = rewritten? else { continue };
        if commit(lake, state, name, Work::Merge { file: &file, inputs: &inputs, begun_ms }).await? {
            state.merged_files.fetch_add(inputs.len() as u64, Relaxed);
            tracing::debug!(topic = name, files = inputs.len(), rows = file.rows, "merged files of a table");
        }
    }
    Ok(false)
}

/// The files that should become one. Merging only those of similar size rewrites a row about three times.
/// Without enough small files, it chooses one file with many deleted rows.
fn plan<'a>(live: &'a LiveFiles, settings: &Maintenance, narrow: &HashSet<String>) -> Option<Vec<&'a LiveFile>> {
    // A new file would escape these deletes, which apply only to older ones.
    if live.has_equality_deletes {
        return None;
    }
    let mut classes: BTreeMap<(u32, &Partition), Vec<&LiveFile>> = BTreeMap::new();
    let readable = || live.data.iter().filter(|data| data.file.format.eq_ignore_ascii_case("parquet"));
    for data in
        readable().filter(|data| data.file.bytes <= settings.target_bytes / 2 && !narrow.contains(&data.file.path))
    {
        // A class has the files of one table partition with the same number of digits in their size. All below 1 MB are
        // in the lowest.
        classes.entry((data.file.bytes.max(100_000).ilog10(), &data.file.partition)).or_default().push(data);
    }
    if let Some(mut files) = classes.into_values().find(|files| files.len() >= settings.min_files) {
        let mut bytes = 0;
        files.truncate(MAX_MERGED_FILES);
        files.retain(|data| {
            bytes += data.file.bytes;
            bytes <= settings.target_bytes
        });
        return Some(files);
    }

    let deleted =
        |data: &LiveFile| live.deletes_of(data).iter().map(|deletes| deletes.file.rows).fold(0, i64::saturating_add);
    let is_sparse = |data: &&LiveFile| {
        deleted(data) > 0 && deleted(data) as f64 * 100.0 >= data.file.rows as f64 * MAX_DELETED_PERCENT as f64
    };
    readable().find(is_sparse).map(|data| vec![data])
}

/// The sorted paths of the delete files that may apply to a data file. A change of the list shows new deletes.
fn delete_paths(live: &LiveFiles, data: &LiveFile) -> Vec<String> {
    let mut paths: Vec<String> = live.all_deletes_of(data).map(|deletes| deletes.file.path.clone()).collect();
    paths.sort_unstable();
    paths
}

/// Writes the live rows of the files in their order. It leaves out the narrow files, and adds them to `narrow`. One that
/// is rewritten alone keeps its columns.
/// Returns the new file and the files that it replaces, or `None` if all were left out.
async fn rewrite(
    table: &Table,
    schema: &Schema,
    live: &LiveFiles,
    group: &[&LiveFile],
    narrow: &mut HashSet<String>,
) -> Result<Option<(DataFile, Vec<Input>)>> {
    let mut own_schema = None;
    if let [only] = group {
        let reader = DataReader::open(&table.files, &only.file, schema).await?;
        own_schema = (reader.max_padding_bytes() > MAX_PADDING_BYTES).then(|| reader.present_schema().clone());
    }

    let schema = own_schema.as_ref().unwrap_or(schema);
    let mut writer = DataWriter::new(&table.files, schema, group[0].file.partition.clone())?;
    let mut inputs = Vec::new();
    let mut first = 0;
    let mut batch = Batch::of(schema);
    for data in group {
        let mut reader = DataReader::open(&table.files, &data.file, schema).await?;
        if reader.max_padding_bytes() > MAX_PADDING_BYTES {
            narrow.insert(data.file.path.clone());
            continue;
        }

        let deleted = live.deleted_positions(&table.files, data).await?;
        // For each row group, `rows` is the range of its rows' positions, and `bytes` is its size in the file.
        for (index, (rows, bytes)) in reader.groups().into_iter().enumerate() {
            let has_deletes = deleted
                .get(deleted.partition_point(|position| *position < rows.start))
                .is_some_and(|position| *position < rows.end);
            if !has_deletes && bytes >= MIN_COPIED_BYTES && writer.can_copy(&reader) {
                // The buffered rows go first, because later deletes are mapped to the new file by the rows' order.
                writer.write(std::mem::replace(&mut batch, Batch::of(schema))).await?;
                writer.copy_group(&reader, index).await?;
                continue;
            }

            reader.select_group(index);
            let mut position = rows.start;
            while let Some(read) = reader.next().await? {
                let positions = position..position + read.rows as u32;
                let is_live: Vec<bool> = positions.map(|position| deleted.binary_search(&position).is_err()).collect();
                batch.extend(&read, |row| is_live[row]);
                position += read.rows as u32;
                if batch.bytes() >= GROUP_BYTES {
                    writer.write(std::mem::replace(&mut batch, Batch::of(schema))).await?;
                }
            }
        }

        let kept = data.file.rows as u32 - deleted.len() as u32;
        inputs.push(Input { path: data.file.path.clone(), delete_paths: delete_paths(live, data), deleted, first });
        first =
            first.checked_add(kept).ok_or_else(|| iceberg::Error::Invalid("the files have too many rows".into()))?;
    }

    if inputs.is_empty() {
        return Ok(None);
    }

    writer.write(batch).await?;
    Ok(Some((writer.finish().await?, inputs)))
}

#[derive(Clone, Copy)]
enum Work<'a> {
    /// Removes the delete files that apply to no data file.
    Tidy,
    /// Removes these data files.
    Trim(&'a [String]),
    Merge {
        file: &'a DataFile,
        inputs: &'a [Input],
        begun_ms: i64,
    },
}

/// Returns false if the table has changed so that the work is void. That includes an attempt whose response was lost.
/// Retries after any error of the catalog or the store.
async fn commit(lake: &Lake, state: &TableState, name: &str, work: Work<'_>) -> Result<bool> {
    let mut failures = 0;
    loop {
        match attempt(lake, state, name, work).await {
            Err(Error::Table(_)) if failures + 1 < MAX_COMMIT_ATTEMPTS => failures += 1,
            outcome => return outcome,
        }
        lake.back_off(failures).await;
    }
}

/// Applies the work to the table's current version. Returns false if the work no longer applies to it.
async fn attempt(lake: &Lake, state: &TableState, name: &str, work: Work<'_>) -> Result<bool> {
    // The task that writes the topic's records to the table holds this lock during its commits, so the two do not
    // conflict.
    let _writer_waits = state.index.lock().await;
    // `load_own` returns `None` if the table is gone, or is not one that this service writes from the topic `name`.
    let Some(table) = lake.load_own(state, name).await? else { return Ok(false) };
    // The argument is the id of the column whose upper bounds are read. None are needed here.
    let no_bounded_column = 0;
    let live = table.live_files(no_bounded_column).await?;
    let by_path: HashMap<&str, &LiveFile> = live.data.iter().map(|data| (data.file.path.as_str(), data)).collect();

    let paths: Vec<&String> = match work {
        Work::Tidy => Vec::new(),
        Work::Trim(paths) => paths.iter().collect(),
        Work::Merge { inputs, .. } => inputs.iter().map(|input| &input.path).collect(),
    };
    let replaced: Option<Vec<&LiveFile>> = paths.iter().map(|path| by_path.get(path.as_str()).copied()).collect();
    // A file has left the table since the work was planned.
    let Some(replaced) = replaced else { return Ok(false) };

    let mut change = Change::default();
    if matches!(work, Work::Tidy) {
        change.removed = live.dangling_deletes();
        // `keeps_rows` declares that the snapshot changes files, but no row of the table.
        change.keeps_rows = true;
    }

    if let Work::Merge { file, inputs, begun_ms } = work {
        // Maintenance deletes an uncommitted file as an orphan after `orphan.retention.ms`. `is_fresh` allows half of
        // that time, so that the commit cannot refer to a deleted file.
        if !lake.is_fresh(begun_ms) {
            return Err(Error::Unavailable("a merge took longer than half of `orphan.retention.ms`".to_owned()));
        }

        // Rows that were deleted during the merge must be deleted in the new file too.
        let mut positions = Vec::new();
        for (input, data) in inputs.iter().zip(&replaced) {
            if delete_paths(&live, data) != input.delete_paths {
                let Some(moved) = input.later_deletes(&live.deleted_positions(&table.files, data).await?) else {
                    return Ok(false);
                };
                positions.extend(moved);
            }
        }

        // Another engine has added equality deletes since the plan. They apply only to older files, so their rows would
        // come back in the new one.
        if live.has_equality_deletes {
            return Ok(false);
        }

        change.keeps_rows = true;
        // If all rows have been deleted meanwhile, the new file is not added.
        if (positions.len() as i64) < file.rows {
            change.added.push(file.clone());
            if !positions.is_empty() {
                change.added.push(write_deleted_positions(&table.files, file, &positions).await?);
            }
        }
    }

    // `deletes_of` has the delete files that refer only to this data file. Those that it shares with others stay.
    for data in replaced {
        change.removed.push(data);
        change.removed.extend(live.deletes_of(data));
    }
    // The progress is the topic offsets up to which the table has the records. Maintenance moves none, so the new
    // snapshot repeats it.
    lake.commit(&table, change, Progress::of(&table)?.as_ref()).await.map(|_| true)
}

impl Input {
    /// The positions in the new file of the rows that were deleted during the merge. `None` if a deleted row is back, as
    /// after a rollback.
    fn later_deletes(&self, deleted: &[u32]) -> Option<Vec<u32>> {
        // A failed search means that the row was kept, and returns the number of rows before it that the merge has left
        // out.
        let later = deleted
            .iter()
            .filter_map(|position| Some(self.first + position - self.deleted.binary_search(position).err()? as u32));
        Some(later.collect::<Vec<_>>()).filter(|later| later.len() + self.deleted.len() == deleted.len())
    }
}
