//! Rewrites data files as part of a commit, for the two changes of columns that Iceberg cannot make in the schema
//! alone: a [`Join`] of a field's columns, and a [`Fill`] with a default.
//!
//! The new files and the new schema are in one snapshot, so no reader sees a field's values in two columns. Like a
//! merge, the rewrite leaves out the deleted rows.

use std::collections::{HashMap, HashSet};

use iceberg::data_file::{DataReader, DataWriter, read_deleted_positions};
use iceberg::{Batch, Change, Column, Content, DataFile, Field, Files, Kind, LiveFile, LiveFiles, Schema};

use super::Target;
use super::versions::lacks_default;
use crate::progress::Progress;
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
    /// The last attempt has left all files as they are.
    has_given_up: bool,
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
    /// The fields that have several columns, unless joining those has failed before. A field within another one is left
    /// to that one's join, or to the next commit.
    pub(super) fn splits(&self) -> Vec<Split> {
        let mut splits = self.rows.splits();
        splits.retain(|split| !self.kept_splits.contains(&split.ids()));
        let enclosed = splits.iter().filter(|split| splits.iter().any(|other| other.encloses(split)));
        let enclosed = Vec::from_iter(enclosed.map(Split::ids));
        splits.retain(|split| !enclosed.contains(&split.ids()));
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
        self.has_given_up = false;
        let replaced = match self.rewrite(target, splits, &inputs, topic).await {
            Err(iceberg::Error::Invalid(cause)) => {
                tracing::warn!(topic, cause, "cannot rewrite the files of a table");
                self.give_up(splits);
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
        Ok(())
    }

    /// Leaves the columns as they are.
    pub(super) fn give_up(&mut self, splits: &[Split]) {
        self.schema = None;
        self.finished.clear();
        self.kept_splits = splits.iter().map(Split::ids).collect();
        self.has_given_up = true;
    }

    /// Stores what the last attempt could not do as a difference in `progress`. Returns its cause if this commit is the
    /// one that would make the table wrong.
    pub(super) fn report(
        &self,
        target: &Target,
        splits: &[Split],
        progress: &mut Progress,
        topic: &str,
    ) -> Option<String> {
        let unfilled = target.fills.first().filter(|_| self.has_given_up);
        let mut new_cause = unfilled.map(|fill| lacks_default(&fill.column.name, topic));
        progress.difference = progress.difference.take().or_else(|| new_cause.clone());

        for split in splits.iter().filter(|split| self.kept_splits.contains(&split.ids())) {
            // Each split is reported once, so that `resume` can accept it for good.
            if split.ids().iter().all(|id| progress.split_columns.contains(id)) {
                continue;
            }
            progress.split_columns.extend(split.ids());
            let names = Vec::from_iter(split.columns.iter().map(|column| column.name.as_str())).join(", ");
            let cause = format!(
                "the values of one field are in the columns {names}, which cannot be joined; declare the field's type \
                 in `vltava.table.columns` unless you have, and then {}",
                rebuild_remedy(topic)
            );
            if split.columns.iter().any(|column| column.id > target.last_column_id) {
                new_cause.get_or_insert_with(|| cause.clone());
            }
            progress.difference.get_or_insert(cause);
        }
        new_cause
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
            match inputs.column_for(split).await? {
                Some(column) => joins.push(split.join(column, &mut last_id)),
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

        // The new files come first, because they are the likeliest to have a value that rules out a type.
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

    /// The best column that holds each value of a split.
    async fn column_for(&self, split: &Split) -> iceberg::Result<Option<Field>> {
        let column = match &split.pinned[..] {
            [] if self.needs_only_first(split).await? => return Ok(Some(split.columns[0].clone())),
            [] => match self.number_type_for(split).await? {
                Some(kind) => return Ok(Some(split.column_of(kind))),
                None => split.text_column(),
            },
            [pinned] => pinned.clone(),
            _ => return Ok(None),
        };
        Ok(self.holds(split, column.clone()).await?.then_some(column))
    }

    /// Whether the further columns are left over from rows that have been replaced or deleted. Their types then say
    /// nothing about the field.
    async fn needs_only_first(&self, split: &Split) -> iceberg::Result<bool> {
        if split.columns.iter().any(|column| column.id > self.last_committed_id) {
            return Ok(false);
        }
        let join = self.trial(split, split.columns[0].clone());
        let with_committed = true;
        self.accepts(split, with_committed, &mut |batch, schema| !join.moves_values(batch, schema)).await
    }

    /// The first number type that holds each value of a split unchanged.
    async fn number_type_for(&self, split: &Split) -> iceberg::Result<Option<Kind>> {
        let candidates = split.number_types();
        if candidates.is_empty() {
            return Ok(None);
        }
        for kind in candidates {
            if self.holds(split, split.column_of(kind)).await? {
                return Ok(Some(kind));
            }
        }

        let mut scale = 0;
        let mut measure = |batch: &Batch, schema: &Schema| {
            split.max_scale(batch, schema).map(|needed| scale = scale.max(needed)).is_some()
        };
        let with_committed = true;
        let has_scale = self.accepts(split, with_committed, &mut measure).await?;
        let kind = Kind::Decimal { precision: Kind::MAX_PRECISION, scale };
        Ok((has_scale && self.holds(split, split.column_of(kind)).await?).then_some(kind))
    }

    async fn holds(&self, split: &Split, column: Field) -> iceberg::Result<bool> {
        let join = self.trial(split, column);
        let with_committed = self.is_committed(join.moved());
        self.accepts(split, with_committed, &mut |batch, schema| join.apply(batch, schema).is_some()).await
    }

    /// A join whose new ids are never stored.
    fn trial<'s>(&self, split: &'s Split, column: Field) -> Join<'s> {
        split.join(column, &mut self.schema.root().last_id())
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
                .ok_or_else(|| iceberg::Error::Invalid(format!("a value in {} fits no joined column", file.path)))?;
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
