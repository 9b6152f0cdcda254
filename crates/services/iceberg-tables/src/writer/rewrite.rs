//! Rewrites data files as part of a commit, for the two changes of columns that Iceberg cannot make in the schema
//! alone: a [`Join`] of number columns, and a [`Fill`] with a default.
//!
//! The new files and the new schema are in one snapshot, so no reader sees a field's numbers in two columns. Like a merge,
//! the rewrite leaves out the deleted rows.

use std::collections::{HashMap, HashSet};

use iceberg::data_file::{DataReader, DataWriter, read_deleted_positions};
use iceberg::{Batch, Change, Column, Content, DataFile, Field, Files, Kind, LiveFile, LiveFiles, Schema};

use super::Target;
use super::versions::lacks_default;
use crate::repair::rebuild_remedy;
use crate::rows::{Fill, Join, Split};

/// The memory of a new row group.
const GROUP_BYTES: usize = 8 << 20;

/// The rewrite of one commit. It outlives an attempt, so that a retry repeats no finished file.
#[derive(Default)]
pub(super) struct Rewrite {
    /// The schema with the joined columns, if the last attempt has joined any.
    pub(super) schema: Option<Schema>,
    /// The ids of the columns of each split that the last attempt could not join.
    pub(super) kept_splits: Vec<Vec<i32>>,
    /// Why the table may give wrong results after the last attempt.
    pub(super) difference: Option<String>,
    /// When the first file was begun.
    pub(super) begun_ms: Option<i64>,
    /// By the path of the original and its number of deleted rows. `None` if the original stays.
    finished: HashMap<(String, usize), Option<DataFile>>,
}

/// A data file that the table has after a change.
struct Input<'a> {
    file: DataFile,
    /// `None` for a file that the change adds.
    committed: Option<&'a LiveFile>,
    /// The delete file that the change adds for it, which has all its deleted rows.
    new_deletes: Option<DataFile>,
}

/// The data files of the table after a change.
struct Inputs<'a> {
    files: &'a Files,
    live: &'a LiveFiles,
    all: Vec<Input<'a>>,
    /// The columns with higher ids are in no committed file.
    last_committed_id: i32,
    /// The schema with the split columns.
    schema: &'a Schema,
}

impl Target {
    /// The fields whose numbers are in several columns, unless joining those has failed before.
    pub(super) fn splits(&self) -> Vec<Split> {
        let mut splits = self.rows.splits();
        splits.retain(|split| !self.kept_splits.contains(&split.ids()));
        splits
    }
}

impl Rewrite {
    /// Replaces the files of `change` and of `live` that need it. If a file cannot be rewritten, such as another engine's
    /// file without field ids, `change` stays as it is.
    pub(super) async fn apply<'a>(
        &mut self,
        target: &'a Target,
        splits: &[Split],
        live: &'a LiveFiles,
        change: &mut Change<'a>,
        topic: &str,
    ) -> iceberg::Result<()> {
        let inputs = Inputs::new(target, live, change);
        self.kept_splits.clear();
        let replaced = match self.rewrite(target, splits, &inputs, topic).await {
            Err(iceberg::Error::Invalid(cause)) => {
                tracing::warn!(topic, cause, "cannot rewrite the files of a table");
                self.give_up(target, splits, topic);
                return Ok(());
            }
            outcome => outcome?,
        };

        let mut new_files = Vec::new();
        let mut old_paths = HashSet::new();
        change.keeps_rows = !replaced.is_empty() && change.added.is_empty() && change.removed.is_empty();
        for (index, new) in replaced {
            let input = &inputs.all[index];
            old_paths.insert(&input.file.path);
            if let Some(data) = input.committed {
                change.removed.push(data);
                // With a new delete file, the change already removes the old one.
                change.removed.extend(live.deletes_of(data).iter().filter(|_| input.new_deletes.is_none()));
            }
            new_files.extend(Some(new).filter(|new| new.rows > 0));
        }
        change.added.retain(|file| !old_paths.contains(file.referenced_file.as_ref().unwrap_or(&file.path)));
        change.added.extend(new_files);
        self.difference = self.split_difference(target, splits, topic);
        Ok(())
    }

    /// Leaves the columns as they are.
    pub(super) fn give_up(&mut self, target: &Target, splits: &[Split], topic: &str) {
        self.schema = None;
        self.finished.clear();
        self.kept_splits = splits.iter().map(Split::ids).collect();
        let unfilled = target.fills.first().map(|fill| lacks_default(&fill.column.name, topic));
        self.difference = unfilled.or_else(|| self.split_difference(target, splits, topic));
    }

    /// Reports a split only in the commit that makes it, so that `resume` can accept it for good.
    fn split_difference(&self, target: &Target, splits: &[Split], topic: &str) -> Option<String> {
        let is_new = |split: &&Split| split.columns.iter().any(|column| column.id > target.last_column_id);
        let split = splits.iter().filter(is_new).find(|split| self.kept_splits.contains(&split.ids()))?;
        let names = Vec::from_iter(split.columns.iter().map(|column| column.name.as_str())).join(", ");
        Some(format!(
            "the numbers of one field are in the columns {names}, because no column can take them all unchanged; declare \
             a type that can, such as string, in `vltava.table.columns`, and then {}",
            rebuild_remedy(topic)
        ))
    }

    /// Returns the new files, each with the index of the input that it replaces.
    async fn rewrite(
        &mut self,
        target: &Target,
        splits: &[Split],
        inputs: &Inputs<'_>,
        topic: &str,
    ) -> iceberg::Result<Vec<(usize, DataFile)>> {
        // They apply only to older files, so their rows would come back in the new ones.
        if inputs.live.has_equality_deletes {
            return Err(iceberg::Error::Invalid("it has equality deletes".to_owned()));
        }

        let mut joins = Vec::new();
        let mut last_id = target.rows.last_id;
        for split in splits {
            match inputs.kind_for(split).await? {
                Some(kind) => joins.push(split.join(kind, &mut last_id)),
                None => self.kept_splits.push(split.ids()),
            }
        }
        let schema = (!joins.is_empty()).then(|| target.rows.schema_with(&joins));
        if schema != self.schema {
            self.finished.clear();
            self.schema = schema;
        }

        let changes_all = !target.fills.is_empty() || joins.iter().any(|join| inputs.is_committed(join.moved()));
        if changes_all {
            let (files, joins, defaults) = (inputs.all.len(), joins.len(), target.fills.len());
            tracing::info!(topic, files, joins, defaults, "rewriting the files of a table for changed columns");
        }
        let schema = self.schema.as_ref().unwrap_or(inputs.schema);
        let mut replaced = Vec::new();
        for (index, input) in inputs.all.iter().enumerate() {
            if input.committed.is_some() && !changes_all {
                continue;
            }
            let deleted = inputs.deleted(input).await?;
            let key = (input.file.path.clone(), deleted.len());
            if !self.finished.contains_key(&key) {
                let new = inputs.rewrite(&input.file, &deleted, &joins, &target.fills, schema).await?;
                self.finished.insert(key.clone(), new);
            }
            replaced.extend(self.finished[&key].clone().map(|new| (index, new)));
        }
        Ok(replaced)
    }
}

impl<'a> Inputs<'a> {
    fn new(target: &'a Target, live: &'a LiveFiles, change: &Change<'_>) -> Inputs<'a> {
        let removed: HashSet<&str> = change.removed.iter().map(|data| data.file.path.as_str()).collect();
        let deletes: HashMap<&String, &DataFile> =
            change.added.iter().filter_map(|file| Some((file.referenced_file.as_ref()?, file))).collect();
        let input = |file: &DataFile, committed| Input {
            file: file.clone(),
            committed,
            new_deletes: deletes.get(&file.path).copied().cloned(),
        };

        // The new files come first, because they are the likeliest to have a number that rules out a type.
        let added = change.added.iter().filter(|file| file.content == Content::Data).map(|file| input(file, None));
        let kept = live.data.iter().filter(|data| !removed.contains(data.file.path.as_str()));
        let all = added.chain(kept.map(|data| input(&data.file, Some(data)))).collect();
        Inputs {
            files: &target.files,
            live,
            all,
            last_committed_id: target.last_column_id,
            schema: &target.rows.schema,
        }
    }

    /// Whether committed files may have one of these columns.
    fn is_committed<'f>(&self, columns: impl IntoIterator<Item = &'f Field>) -> bool {
        columns.into_iter().any(|column| column.id <= self.last_committed_id)
    }

    /// The positions of a file's deleted rows, in ascending order.
    async fn deleted(&self, input: &Input<'_>) -> iceberg::Result<Vec<u32>> {
        let mut positions = Vec::new();
        match (&input.new_deletes, input.committed) {
            (Some(deletes), _) => read_deleted_positions(self.files, deletes, &input.file.path, &mut positions).await?,
            (None, Some(data)) => positions = self.live.deleted_positions(self.files, data).await?,
            (None, None) => {}
        }
        Ok(positions)
    }

    /// The first type that holds each number of a split unchanged.
    async fn kind_for(&self, split: &Split) -> iceberg::Result<Option<Kind>> {
        for kind in split.candidates() {
            if self.holds(split, kind).await? {
                return Ok(Some(kind));
            }
        }
        if !split.may_be_decimal() {
            return Ok(None);
        }

        let mut scale = 0;
        let mut measure = |batch: &Batch, schema: &Schema| {
            split.max_scale(batch, schema).map(|needed| scale = scale.max(needed)).is_some()
        };
        let with_committed = true;
        let has_scale = self.accepts(split, with_committed, &mut measure).await?;
        let kind = Kind::Decimal { precision: Kind::MAX_PRECISION, scale };
        Ok((has_scale && self.holds(split, kind).await?).then_some(kind))
    }

    async fn holds(&self, split: &Split, kind: Kind) -> iceberg::Result<bool> {
        // These ids are never stored.
        let mut last_id = self.schema.root().last_id();
        let join = split.join(kind, &mut last_id);
        let with_committed = self.is_committed(join.moved());
        self.accepts(split, with_committed, &mut |batch, schema| join.apply(batch, schema).is_some()).await
    }

    /// Whether `test` accepts all live rows, which it gets with only the columns of a split.
    async fn accepts(
        &self,
        split: &Split,
        with_committed: bool,
        test: &mut (dyn FnMut(&Batch, &Schema) -> bool + Send),
    ) -> iceberg::Result<bool> {
        let schema = self.schema.project(|leaf| split.has_leaf(leaf.id));
        for input in &self.all {
            if input.committed.is_some() && !with_committed {
                continue;
            }
            let deleted = self.deleted(input).await?;
            let mut reader = DataReader::open(self.files, &input.file, &schema).await?;
            let mut position = 0;
            while let Some(batch) = reader.next().await? {
                if !test(&live_rows(batch, &schema, &deleted, &mut position), &schema) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Writes the live rows of a file in the `joined` schema. `None` if the file can stay.
    async fn rewrite(
        &self,
        file: &DataFile,
        deleted: &[u32],
        joins: &[Join<'_>],
        fills: &[Fill],
        joined: &Schema,
    ) -> iceberg::Result<Option<DataFile>> {
        let present = DataReader::open(self.files, file, self.schema).await?.present_schema().clone();
        let has = |id: i32| id == 0 || present.root().find(id).is_some();
        let joins = Vec::from_iter(joins.iter().filter(|join| join.moved().any(|column| has(column.id))));
        let fills = Vec::from_iter(fills.iter().filter(|fill| has(fill.parent_id) && !has(fill.column.id)));
        if joins.is_empty() && fills.is_empty() {
            return Ok(None);
        }

        // The file gets no other column that it lacks, because the nulls within lists can take much memory.
        let is_in = |column: &Field, id: i32| column.id == id || column.find(id).is_some();
        let is_needed = |leaf: &Field| {
            has(leaf.id)
                || fills.iter().any(|fill| is_in(&fill.column, leaf.id))
                || joins.iter().any(|join| join.split.has_leaf(leaf.id) || is_in(&join.column, leaf.id))
        };
        let from = self.schema.project(is_needed);
        let to = joined.project(is_needed);

        let mut reader = DataReader::open(self.files, file, &from).await?;
        let mut writer = DataWriter::new(self.files, &to, file.partition.clone())?;
        let mut group = Batch::of(&to);
        let mut position = 0;
        while let Some(batch) = reader.next().await? {
            let mut batch = live_rows(batch, &from, deleted, &mut position);
            for fill in &fills {
                fill.apply(&mut batch, &from);
            }
            let batch = join_columns(batch, &from, &joins, &to)
                .ok_or_else(|| iceberg::Error::Invalid(format!("a number in {} fits no joined column", file.path)))?;
            group.extend(&batch, |_| true);
            if group.bytes() >= GROUP_BYTES {
                writer.write(std::mem::replace(&mut group, Batch::of(&to))).await?;
            }
        }
        writer.write(group).await?;
        writer.finish().await.map(Some)
    }
}

/// The rows of a batch that are not `deleted`. `position` is that of its first row in the file, and moves past it.
fn live_rows(batch: Batch, schema: &Schema, deleted: &[u32], position: &mut u32) -> Batch {
    let first = *position;
    *position += batch.rows as u32;
    if deleted.is_empty() {
        return batch;
    }
    let is_live = Vec::from_iter((first..*position).map(|position| deleted.binary_search(&position).is_err()));
    let mut live = Batch::of(schema);
    live.extend(&batch, |row| is_live[row]);
    live
}

fn join_columns(batch: Batch, from: &Schema, joins: &[&Join<'_>], to: &Schema) -> Option<Batch> {
    let mut columns: HashMap<i32, Column> = HashMap::new();
    for join in joins {
        columns.extend(join.apply(&batch, from)?);
    }
    for (leaf, column) in from.root().leaves().into_iter().zip(batch.columns) {
        columns.entry(leaf.id).or_insert(column);
    }
    let columns = to.root().leaves().into_iter().map(|leaf| columns.remove(&leaf.id)).collect::<Option<_>>()?;
    Some(Batch { columns, rows: batch.rows })
}
