//! Makes the next snapshot of a table: writes its manifests, and returns the request that commits it.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::manifest::{self, Entry, Manifest, Origin, Status, TypedSpec};
use crate::metadata::{Commit, MAIN, Reference, Requirement, Snapshot, Update};
use crate::{Content, DataFile, Expiry, LiveFile, Result, Schema, Table};

/// With this many small manifests in one `Group`, a commit merges them.
const MAX_SMALL_MANIFESTS: usize = 32;
/// The most entries of a new manifest. One with less than half of them is small.
const MAX_MANIFEST_ENTRIES: usize = 1000;
const TOTAL_BYTES: &str = "total-files-size";

/// The difference between a snapshot and the next.
#[derive(Default)]
pub struct Change<'a> {
    /// The new schema and the highest field id that was ever assigned, if the schema changes.
    pub schema: Option<(&'a Schema, i32)>,
    /// New data files and delete files.
    pub added: Vec<DataFile>,
    /// Files that leave the table.
    pub removed: Vec<&'a LiveFile>,
    /// Whether all other files leave the table too.
    pub removes_all: bool,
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
    /// Writes the manifests and the manifest list of the next snapshot, and returns the commit that makes it current.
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
            // The id -1 stands for the schema that this commit adds.
            commit.updates.push(Update::SetCurrentSchema { schema_id: -1 });
        }

        // The new manifests record this about their snapshot. Its id is a random positive number.
        let origin = Origin {
            schema: &schema,
            snapshot_id: (self.files.random.next_u64() >> 1).cast_signed().max(1),
            parent_id: parent.map(|parent| parent.snapshot_id),
            sequence_number: metadata.last_sequence_number + 1,
        };
        let manifests = self.next_manifests(&origin, &change).await?;

        // A query by time finds only the last of several snapshots with one time, so the times must strictly increase.
        let previous_ms =
            metadata.snapshot_log.last().map(|entry| entry.timestamp_ms).max(parent.map(|parent| parent.timestamp_ms));
        let timestamp_ms =
            self.files.clock.now_ms().max(previous_ms.map_or(0, |previous_ms| previous_ms.saturating_add(1)));
        let mut summary = summary(&change, parent, &manifests);
        if !summary.contains_key(TOTAL_BYTES) {
            summary.insert(TOTAL_BYTES.to_owned(), self.count_bytes(&manifests).await?.to_string());
        }

        let snapshot = Snapshot {
            snapshot_id: origin.snapshot_id,
            parent_snapshot_id: origin.parent_id,
            sequence_number: origin.sequence_number,
            timestamp_ms,
            manifest_list: manifest::write_list(&self.files, &origin, &manifests).await?,
            summary,
            schema_id: schema["schema-id"].as_i64().map(|id| id as i32),
        };

        // The update replaces the whole reference, so the branch's other keys, such as its retention, are copied.
        let mut others = metadata.refs.get(MAIN).map(|main| main.others.clone()).unwrap_or_default();
        others.insert("type".to_owned(), "branch".into());
        let reference = Reference { snapshot_id: snapshot.snapshot_id, others };
        commit.updates.push(Update::AddSnapshot { snapshot });
        commit.updates.push(Update::SetSnapshotRef { ref_name: MAIN.to_owned(), reference });

        if !change.properties.is_empty() {
            commit.updates.push(Update::SetProperties { updates: change.properties });
        }
        if let Some(expiry) = change.expiry {
            self.expire(expiry, &mut commit);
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

    /// The size of the live files, for a snapshot whose parent lacks that total.
    async fn count_bytes(&self, manifests: &[Manifest]) -> Result<i64> {
        let mut bytes = 0_i64;
        for manifest in manifests {
            let entries = manifest.entries(&self.files).await?;
            let live = entries.iter().filter(|entry| entry.status != Status::Deleted);
            bytes = live.map(|entry| entry.file.bytes).fold(bytes, i64::saturating_add);
        }
        Ok(bytes)
    }

    /// The manifests of the next snapshot, including those that stay unchanged. Only files of one `Group` can share a
    /// manifest.
    async fn next_manifests(&self, origin: &Origin<'_>, change: &Change<'_>) -> Result<Vec<Manifest>> {
        let mut current = if change.removes_all { Vec::new() } else { self.manifests().await? };
        let mut groups: BTreeSet<Group> =
            current.iter().map(|manifest| (manifest.has_deletes, manifest.spec_id)).collect();
        groups.extend(change.added.iter().map(group_of));

        let mut manifests = Vec::new();
        for group in groups {
            let own = current.extract_if(.., |manifest| (manifest.has_deletes, manifest.spec_id) == group).collect();
            manifests.extend(self.next_manifests_of(origin, change, own, group).await?);
        }
        Ok(manifests)
    }

    /// The next snapshot's manifests of one `Group`. Manifests are immutable, so those of `current` that lose a file
    /// are rewritten, and so are the small ones once there are many. The others are reused. `origin` describes the new
    /// snapshot.
    async fn next_manifests_of(
        &self,
        origin: &Origin<'_>,
        change: &Change<'_>,
        current: Vec<Manifest>,
        group: Group,
    ) -> Result<Vec<Manifest>> {
        // `removed` has the URLs of the files that leave the table, and `affected` those of the manifests that list
        // them.
        let removed: HashSet<&str> = change.removed.iter().map(|live| live.file.path.as_str()).collect();
        let affected: HashSet<&str> = change.removed.iter().map(|live| live.manifest.as_str()).collect();
        let is_small = |manifest: &Manifest| manifest.live_files() < MAX_MANIFEST_ENTRIES as i64 / 2;
        let merges = current.iter().filter(|manifest| is_small(manifest)).count() >= MAX_SMALL_MANIFESTS;
        let (rewritten, kept): (Vec<_>, Vec<_>) = current
            .into_iter()
            .partition(|manifest| affected.contains(manifest.path.as_str()) || (merges && is_small(manifest)));
        let added: Vec<&DataFile> = change.added.iter().filter(|file| group_of(file) == group).collect();
        if added.is_empty() && rewritten.is_empty() {
            return Ok(kept);
        }

        // The partition spec of the group, with the types in which its values are encoded.
        let spec = TypedSpec::new(&self.metadata, group.1, origin.schema)?;
        let mut manifests = Vec::new();
        let mut entries = Vec::new();
        for file in added {
            if entries.len() >= MAX_MANIFEST_ENTRIES {
                manifests.push(Manifest::write(&self.files, origin, &spec, &entries).await?);
                entries.clear();
            }
            entries.push(Entry {
                status: Status::Added,
                snapshot_id: origin.snapshot_id,
                sequence_number: origin.sequence_number,
                file_sequence_number: origin.sequence_number,
                file: file.clone(),
            });
        }

        for manifest in rewritten {
            for entry in manifest.entries(&self.files).await? {
                if entries.len() >= MAX_MANIFEST_ENTRIES {
                    manifests.push(Manifest::write(&self.files, origin, &spec, &entries).await?);
                    entries.clear();
                }
                match entry.status {
                    // An earlier snapshot has removed the file, and only that snapshot's manifest must record it.
                    Status::Deleted => {}
                    // An old entry keeps its sequence numbers, which decide the delete files that apply to a data file.
                    _ if removed.contains(entry.file.path.as_str()) => {
                        entries.push(Entry { status: Status::Deleted, snapshot_id: origin.snapshot_id, ..entry });
                    }
                    _ => entries.push(Entry { status: Status::Existing, ..entry }),
                }
            }
        }

        if !entries.is_empty() {
            manifests.push(Manifest::write(&self.files, origin, &spec, &entries).await?);
        }
        manifests.extend(kept);
        Ok(manifests)
    }
}

/// What the files of one manifest share: whether they have deletes, and the id of their partition spec.
type Group = (bool, i32);

fn group_of(file: &DataFile) -> Group {
    (file.content != Content::Data, file.partition.spec_id)
}

/// The names of a count in the summary for added files, removed files and the table, and what one file adds to it.
type Count = ([&'static str; 3], fn(&DataFile) -> i64);

const COUNTS: [Count; 6] = [
    (["added-data-files", "deleted-data-files", "total-data-files"], |file| (file.content == Content::Data).into()),
    (["added-delete-files", "removed-delete-files", "total-delete-files"], |file| {
        (file.content != Content::Data).into()
    }),
    (["added-files-size", "removed-files-size", TOTAL_BYTES], |file| file.bytes),
    (["added-records", "deleted-records", "total-records"], |file| rows(file, Content::Data)),
    (["added-position-deletes", "removed-position-deletes", "total-position-deletes"], |file| {
        rows(file, Content::PositionDeletes)
    }),
    (["added-equality-deletes", "removed-equality-deletes", "total-equality-deletes"], |file| {
        rows(file, Content::EqualityDeletes)
    }),
];

/// The file's rows if it has this content, or else 0.
fn rows(file: &DataFile, content: Content) -> i64 {
    if file.content == content { file.rows } else { 0 }
}

/// The summary of the next snapshot: its operation, what it adds and removes, and the table's totals. A total that only
/// the parent's summary could provide is left out if the parent lacks it.
fn summary(change: &Change<'_>, parent: Option<&Snapshot>, manifests: &[Manifest]) -> BTreeMap<String, String> {
    // If all files leave the table, the totals start from 0, as for the first snapshot.
    let parent = parent.filter(|_| !change.removes_all);
    let adds_rows = change.added.iter().any(|file| file.content == Content::Data);
    let deletes_rows = !change.removed.is_empty() || change.added.iter().any(|file| file.content != Content::Data);
    let operation = match (adds_rows, deletes_rows) {
        _ if change.keeps_rows => "replace",
        _ if change.removes_all => "delete",
        (_, false) => "append",
        (true, true) => "overwrite",
        (false, true) => "delete",
    };

    let mut summary = change.summary.clone();
    summary.insert("operation".to_owned(), operation.to_owned());
    for ([added_name, removed_name, total_name], count) in COUNTS {
        let added: i64 = change.added.iter().map(count).sum();
        let removed: i64 = change.removed.iter().map(|live| count(&live.file)).sum();
        let changes = [(added_name, added), (removed_name, removed)].into_iter().filter(|(_, number)| *number > 0);
        let before = parent.map_or(Some(0), |parent| parent.count(total_name));
        let total = before.map(|before| (total_name, before.saturating_add(added - removed)));
        summary.extend(changes.chain(total).map(|(name, number)| (name.to_owned(), number.to_string())));
    }

    // Not every engine keeps the totals right, so those that the manifest list can provide are computed from it.
    let sum = |has_deletes: bool, count: fn(&Manifest) -> i64| {
        manifests.iter().filter(|manifest| manifest.has_deletes == has_deletes).map(count).fold(0, i64::saturating_add)
    };
    let equality_deletes = summary.get("total-equality-deletes").and_then(|text| text.parse().ok()).unwrap_or(0);
    // `false` selects the manifests of data files, and `true` those of delete files, whose rows include both kinds of
    // deletes.
    let totals = [
        ("total-data-files", sum(false, Manifest::live_files)),
        ("total-delete-files", sum(true, Manifest::live_files)),
        ("total-records", sum(false, Manifest::live_rows)),
        ("total-position-deletes", sum(true, Manifest::live_rows).saturating_sub(equality_deletes)),
    ];
    summary.extend(totals.map(|(name, total)| (name.to_owned(), total.to_string())));
    summary
}
