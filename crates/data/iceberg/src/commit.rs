//! Makes the next snapshot of a table: writes its manifests, and returns the request that commits it.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::manifest::{self, Entry, Manifest, Origin, Status};
use crate::metadata::{Commit, MAIN, Reference, Requirement, Snapshot, Update};
use crate::{Content, DataFile, LiveFile, Result, Schema, Table};

/// With more small manifests of one content, a commit merges them.
const MAX_SMALL_MANIFESTS: usize = 32;
/// The most entries of a new manifest. One with less than half of them is small.
const MAX_MANIFEST_ENTRIES: usize = 1000;
/// Beyond this much memory for summaries and schemas, snapshots expire early. Each commit loads them all.
const MAX_HISTORY_BYTES: usize = 16 << 20;
/// A schema's memory, for each byte of its JSON.
const SCHEMA_BYTES_PER_BYTE: usize = 10;

/// Which snapshots a commit removes. Those of tags and branches stay.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// How long a snapshot stays after the next one.
    pub retention_ms: i64,
    /// The most snapshots that stay.
    pub max_count: usize,
}

/// The difference between a snapshot and the next.
#[derive(Default)]
pub struct Change<'a> {
    /// The new schema and the highest field id that was ever assigned, if the schema changes.
    pub schema: Option<(&'a Schema, i32)>,
    /// New data files and delete files.
    pub added: Vec<DataFile>,
    /// Files that leave the table.
    pub removed: Vec<&'a LiveFile>,
    /// Whether the rows stay the same, as in a merge.
    pub keeps_rows: bool,
    /// Further entries of the snapshot's summary.
    pub summary: BTreeMap<String, String>,
    /// Table properties to set.
    pub properties: BTreeMap<String, String>,
    /// The snapshots to remove.
    pub expiry: Option<Expiry>,
}

impl Table {
    /// The commit succeeds only if the table still has this version's snapshot and schema.
    pub async fn prepare(&self, change: Change<'_>) -> Result<Commit> {
        let metadata = &self.metadata;
        let parent = metadata.snapshot();
        let mut commit = self.conditional_commit();
        let mut schema = metadata.schema_json()?.clone();
        if let Some((new, last_id)) = change.schema {
            schema = new.to_json(metadata.next_schema_id());
            let last_assigned_field_id = metadata.last_column_id;
            commit.requirements.push(Requirement::AssertLastAssignedFieldId { last_assigned_field_id });
            commit.updates.push(Update::AddSchema { schema: schema.clone(), last_column_id: Some(last_id) });
            commit.updates.push(Update::SetCurrentSchema { schema_id: -1 });
        }
        let origin = Origin {
            schema: &schema,
            spec: metadata.spec()?,
            snapshot_id: (self.files.random.next_u64() >> 1).cast_signed().max(1),
            parent_id: parent.map(|parent| parent.snapshot_id),
            sequence_number: metadata.last_sequence_number + 1,
        };
        let (deletes, data): (Vec<_>, Vec<_>) = self.manifests().await?.into_iter().partition(|it| it.has_deletes);
        let mut manifests = self.next_manifests(&origin, &change, data, true).await?;
        manifests.extend(self.next_manifests(&origin, &change, deletes, false).await?);
        let timestamp_ms = self.files.clock.now_ms().max(parent.map_or(0, |parent| parent.timestamp_ms));
        let snapshot = Snapshot {
            snapshot_id: origin.snapshot_id,
            parent_snapshot_id: origin.parent_id,
            sequence_number: origin.sequence_number,
            timestamp_ms,
            manifest_list: manifest::write_list(&self.files, &origin, &manifests).await?,
            summary: summary(&change, parent),
            schema_id: schema["schema-id"].as_i64().map(|id| id as i32),
        };
        let mut others = metadata.refs.get(MAIN).map(|main| main.others.clone()).unwrap_or_default();
        others.insert("type".to_owned(), "branch".into());
        let reference = Reference { snapshot_id: snapshot.snapshot_id, others };
        commit.updates.push(Update::AddSnapshot { snapshot });
        commit.updates.push(Update::SetSnapshotRef { ref_name: MAIN.to_owned(), reference });
        if !change.properties.is_empty() {
            commit.updates.push(Update::SetProperties { updates: change.properties });
        }
        if let Some(expiry) = change.expiry {
            commit.updates.extend(self.expire(Expiry { max_count: expiry.max_count.saturating_sub(1), ..expiry }));
        }
        Ok(commit)
    }

    /// A commit without updates that requires this version's snapshot and schema.
    pub fn conditional_commit(&self) -> Commit {
        let snapshot_id = self.metadata.snapshot().map(|snapshot| snapshot.snapshot_id);
        let requirements = vec![
            Requirement::AssertTableUuid { uuid: self.metadata.table_uuid.clone() },
            Requirement::AssertRefSnapshotId { r#ref: MAIN.to_owned(), snapshot_id },
            Requirement::AssertCurrentSchemaId { current_schema_id: self.metadata.current_schema_id },
        ];
        Commit { requirements, updates: Vec::new() }
    }

    /// The update that removes old snapshots, if there are any.
    pub fn expire(&self, expiry: Expiry) -> Option<Update> {
        let mut snapshots: Vec<&Snapshot> = self.metadata.snapshots.iter().collect();
        snapshots.sort_by_key(|snapshot| snapshot.sequence_number);
        let surplus = snapshots.len().saturating_sub(expiry.max_count.min(self.count_affordable(&snapshots)));
        let cutoff_ms = self.files.clock.now_ms().saturating_sub(expiry.retention_ms);
        let old = snapshots.windows(2).enumerate();
        let old = old.filter(|(index, pair)| *index < surplus || pair[1].timestamp_ms <= cutoff_ms);
        let mut snapshot_ids: Vec<i64> = old.map(|(_, pair)| pair[0].snapshot_id).collect();
        snapshot_ids.retain(|id| self.metadata.refs.values().all(|reference| reference.snapshot_id != *id));
        (!snapshot_ids.is_empty()).then_some(Update::RemoveSnapshots { snapshot_ids })
    }

    /// How many of the last snapshots fit into [`MAX_HISTORY_BYTES`].
    fn count_affordable(&self, snapshots: &[&Snapshot]) -> usize {
        let schemas = self.metadata.schemas.iter();
        let mut uncounted: HashMap<_, _> = schemas.map(|schema| (schema["schema-id"].as_i64(), schema)).collect();
        let mut bytes = 0;
        let fits = |snapshot: &&&Snapshot| {
            let schema = uncounted.remove(&snapshot.schema_id.map(i64::from));
            bytes += schema.map_or(0, |schema| SCHEMA_BYTES_PER_BYTE * schema.to_string().len());
            bytes += snapshot.summary.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            bytes <= MAX_HISTORY_BYTES
        };
        snapshots.iter().rev().take_while(fits).count()
    }

    /// The manifests of the data files or of the delete files. It rewrites those that lose a file, and small ones.
    async fn next_manifests(
        &self,
        origin: &Origin<'_>,
        change: &Change<'_>,
        current: Vec<Manifest>,
        is_data: bool,
    ) -> Result<Vec<Manifest>> {
        let removed: HashSet<&str> = change.removed.iter().map(|it| it.file.path.as_str()).collect();
        let affected: HashSet<&str> = change.removed.iter().map(|it| it.manifest.as_str()).collect();
        let is_small = |manifest: &Manifest| manifest.live_files() < MAX_MANIFEST_ENTRIES as i64 / 2;
        let merges = current.iter().filter(|manifest| is_small(manifest)).count() >= MAX_SMALL_MANIFESTS;
        let (rewritten, kept): (Vec<_>, Vec<_>) =
            current.into_iter().partition(|it| affected.contains(it.path.as_str()) || (merges && is_small(it)));
        let mut entries = Vec::new();
        for file in change.added.iter().filter(|file| (file.content == Content::Data) == is_data) {
            entries.push(Entry {
                status: Status::Added,
                snapshot_id: origin.snapshot_id,
                sequence_number: origin.sequence_number,
                file_sequence_number: origin.sequence_number,
                file: file.clone(),
            });
        }
        let mut manifests = Vec::new();
        for manifest in rewritten {
            for entry in manifest.entries(&self.files).await? {
                if entries.len() >= MAX_MANIFEST_ENTRIES {
                    manifests.push(Manifest::write(&self.files, origin, &entries).await?);
                    entries.clear();
                }
                match entry.status {
                    Status::Deleted => {}
                    _ if removed.contains(entry.file.path.as_str()) => {
                        entries.push(Entry { status: Status::Deleted, snapshot_id: origin.snapshot_id, ..entry });
                    }
                    _ => entries.push(Entry { status: Status::Existing, ..entry }),
                }
            }
        }
        if !entries.is_empty() {
            manifests.push(Manifest::write(&self.files, origin, &entries).await?);
        }
        manifests.extend(kept);
        Ok(manifests)
    }
}

/// The names of a count in the summary for added files, removed files and the table, and what one file adds to it.
type Count = ([&'static str; 3], fn(&DataFile) -> i64);

const COUNTS: [Count; 6] = [
    (["added-data-files", "deleted-data-files", "total-data-files"], |it| (it.content == Content::Data).into()),
    (["added-delete-files", "removed-delete-files", "total-delete-files"], |it| (it.content != Content::Data).into()),
    (["added-files-size", "removed-files-size", "total-files-size"], |it| it.bytes),
    (["added-records", "deleted-records", "total-records"], |it| rows(it, Content::Data)),
    (["added-position-deletes", "removed-position-deletes", "total-position-deletes"], |it| {
        rows(it, Content::PositionDeletes)
    }),
    (["added-equality-deletes", "removed-equality-deletes", "total-equality-deletes"], |it| {
        rows(it, Content::EqualityDeletes)
    }),
];

fn rows(file: &DataFile, content: Content) -> i64 {
    if file.content == content { file.rows } else { 0 }
}

fn summary(change: &Change<'_>, parent: Option<&Snapshot>) -> BTreeMap<String, String> {
    let adds_rows = change.added.iter().any(|file| file.content == Content::Data);
    let deletes_rows = !change.removed.is_empty() || change.added.iter().any(|file| file.content != Content::Data);
    let operation = match (adds_rows, deletes_rows) {
        _ if change.keeps_rows => "replace",
        (_, false) => "append",
        (true, true) => "overwrite",
        (false, true) => "delete",
    };
    let mut summary = change.summary.clone();
    summary.insert("operation".to_owned(), operation.to_owned());
    for ([added_name, removed_name, total_name], count) in COUNTS {
        let added: i64 = change.added.iter().map(count).sum();
        let removed: i64 = change.removed.iter().map(|it| count(&it.file)).sum();
        let changes = [(added_name, added), (removed_name, removed)].into_iter().filter(|(_, number)| *number > 0);
        let before = parent.map_or(Some(0), |parent| parent.count(total_name));
        let total = before.map(|before| (total_name, before.saturating_add(added - removed)));
        summary.extend(changes.chain(total).map(|(name, number)| (name.to_owned(), number.to_string())));
    }
    summary
}
