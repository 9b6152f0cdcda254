//! A table's metadata file, and the requirements and updates of a commit as the REST protocol defines them.
#![expect(missing_docs, reason = "the names are those of Iceberg's specification")]

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{Error, Result, Schema};

/// The branch that readers see.
pub const MAIN: &str = "main";
/// Partition fields have ids above this.
const LAST_RESERVED_PARTITION_ID: i32 = 999;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Metadata {
    pub format_version: i32,
    pub table_uuid: String,
    pub location: String,
    #[serde(default)]
    pub last_sequence_number: i64,
    pub last_updated_ms: i64,
    pub last_column_id: i32,
    pub schemas: Vec<Value>,
    pub current_schema_id: i32,
    pub partition_specs: Vec<PartitionSpec>,
    pub default_spec_id: i32,
    pub last_partition_id: i32,
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_snapshot_id: Option<i64>,
    #[serde(default)]
    pub snapshots: Vec<Snapshot>,
    #[serde(default)]
    pub snapshot_log: Vec<LogEntry>,
    #[serde(default)]
    pub refs: BTreeMap<String, Reference>,
    /// What this crate does not use, such as sort orders.
    #[serde(flatten)]
    pub others: Map<String, Value>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionSpec {
    #[serde(default)]
    pub spec_id: i32,
    pub fields: Vec<PartitionField>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionField {
    pub source_id: i32,
    pub field_id: i32,
    pub name: String,
    pub transform: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Snapshot {
    pub snapshot_id: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_snapshot_id: Option<i64>,
    #[serde(default)]
    pub sequence_number: i64,
    pub timestamp_ms: i64,
    pub manifest_list: String,
    #[serde(default)]
    pub summary: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_id: Option<i32>,
}

impl Snapshot {
    /// A number in the summary, such as `total-records`.
    pub fn count(&self, name: &str) -> Option<i64> {
        self.summary.get(name)?.parse().ok()
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LogEntry {
    pub snapshot_id: i64,
    pub timestamp_ms: i64,
}

/// A branch or a tag.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Reference {
    pub snapshot_id: i64,
    /// Its type and its retention.
    #[serde(flatten)]
    pub others: Map<String, Value>,
}

/// The request that creates a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct NewTable {
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    pub schema: Value,
    #[serde(default)]
    pub partition_spec: Option<PartitionSpec>,
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
    #[serde(default)]
    pub stage_create: bool,
}

/// The request that changes a table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Commit {
    pub requirements: Vec<Requirement>,
    pub updates: Vec<Update>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub enum Requirement {
    AssertTableUuid { uuid: String },
    AssertRefSnapshotId { r#ref: String, snapshot_id: Option<i64> },
    AssertLastAssignedFieldId { last_assigned_field_id: i32 },
    AssertCurrentSchemaId { current_schema_id: i32 },
    AssertLastAssignedPartitionId { last_assigned_partition_id: i32 },
    AssertDefaultSpecId { default_spec_id: i32 },
    AssertDefaultSortOrderId { default_sort_order_id: i32 },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub enum Update {
    AddSchema {
        schema: Value,
        last_column_id: Option<i32>,
    },
    /// -1 stands for the schema that this commit adds.
    SetCurrentSchema {
        schema_id: i32,
    },
    AddSnapshot {
        snapshot: Snapshot,
    },
    SetSnapshotRef {
        ref_name: String,
        #[serde(flatten)]
        reference: Reference,
    },
    RemoveSnapshotRef {
        ref_name: String,
    },
    RemoveSnapshots {
        snapshot_ids: Vec<i64>,
    },
    SetProperties {
        updates: BTreeMap<String, String>,
    },
    RemoveProperties {
        removals: Vec<String>,
    },
}

impl Metadata {
    pub(crate) fn new(table: NewTable, location: String, uuid: [u8; 16], now_ms: i64) -> Result<Metadata> {
        let schema = Schema::from_json(&table.schema)?;
        let spec = PartitionSpec { spec_id: 0, ..table.partition_spec.unwrap_or_default() };
        // Version 4, variant 1.
        let uuid = u128::from_be_bytes(uuid) & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62;
        let others = [("sort-orders", json!([{"order-id": 0, "fields": []}])), ("default-sort-order-id", json!(0))];
        Ok(Metadata {
            format_version: 2,
            table_uuid: formats::wire::Guid(uuid.to_be_bytes()).to_string(),
            location,
            last_sequence_number: 0,
            last_updated_ms: now_ms,
            last_column_id: schema.root().last_id(),
            schemas: vec![schema.to_json(0)],
            current_schema_id: 0,
            last_partition_id: spec.fields.iter().map(|it| it.field_id).fold(LAST_RESERVED_PARTITION_ID, i32::max),
            partition_specs: vec![spec],
            default_spec_id: 0,
            properties: table.properties,
            current_snapshot_id: None,
            snapshots: Vec::new(),
            snapshot_log: Vec::new(),
            refs: BTreeMap::new(),
            others: others.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        })
    }

    pub(crate) fn schema_json(&self) -> Result<&Value> {
        let current = self.schemas.iter().find(|schema| schema["schema-id"] == self.current_schema_id);
        current.ok_or_else(|| Error::invalid("the table's metadata lacks its current schema"))
    }

    /// The current schema.
    pub fn schema(&self) -> Result<Schema> {
        Schema::from_json(self.schema_json()?)
    }

    pub(crate) fn next_schema_id(&self) -> i32 {
        self.schemas.iter().filter_map(|schema| schema["schema-id"].as_i64()).max().map_or(0, |id| id as i32 + 1)
    }

    /// The partition spec of new files. It has at most one field, which is a part of a date.
    pub fn spec(&self) -> Result<&PartitionSpec> {
        let spec = self.partition_specs.iter().find(|spec| spec.spec_id == self.default_spec_id);
        let is_date = |field: &PartitionField| ["hour", "day", "month", "year"].contains(&field.transform.as_str());
        let spec = spec.filter(|spec| spec.fields.len() <= 1 && spec.fields.iter().all(is_date));
        spec.ok_or_else(|| Error::invalid("the table's partitioning has been changed to one that is not supported"))
    }

    /// The current snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.iter().rev().find(|snapshot| Some(snapshot.snapshot_id) == self.current_snapshot_id)
    }

    /// The current snapshot and those of its ancestors that have not expired, newest first.
    pub fn ancestors(&self) -> impl Iterator<Item = &Snapshot> {
        let by_id: HashMap<i64, &Snapshot> = self.snapshots.iter().map(|it| (it.snapshot_id, it)).collect();
        let parent = move |child: &&Snapshot| by_id.get(&child.parent_snapshot_id?).copied();
        // The limit ends a cycle in corrupt metadata.
        std::iter::successors(self.snapshot(), parent).take(self.snapshots.len())
    }

    fn check(&self, requirement: &Requirement) -> Result<()> {
        let (holds, what) = match requirement {
            Requirement::AssertTableUuid { uuid } => (uuid.eq_ignore_ascii_case(&self.table_uuid), "id"),
            Requirement::AssertRefSnapshotId { r#ref, snapshot_id } => {
                (self.refs.get(r#ref).map(|it| it.snapshot_id) == *snapshot_id, "snapshot")
            }
            Requirement::AssertLastAssignedFieldId { last_assigned_field_id: id } => {
                (*id == self.last_column_id, "schema")
            }
            Requirement::AssertCurrentSchemaId { current_schema_id: id } => (*id == self.current_schema_id, "schema"),
            Requirement::AssertLastAssignedPartitionId { last_assigned_partition_id: id } => {
                (*id == self.last_partition_id, "partitioning")
            }
            Requirement::AssertDefaultSpecId { default_spec_id: id } => (*id == self.default_spec_id, "partitioning"),
            Requirement::AssertDefaultSortOrderId { default_sort_order_id: id } => {
                (self.others.get("default-sort-order-id").is_some_and(|it| it == id), "sort order")
            }
        };
        if holds { Ok(()) } else { Err(Error::Conflict(format!("it has another {what}"))) }
    }

    /// Checks the requirements, and applies the updates. After an error, it may have applied a part.
    pub(crate) fn apply(&mut self, commit: &Commit, now_ms: i64) -> Result<()> {
        commit.requirements.iter().try_for_each(|requirement| self.check(requirement))?;
        // Readers reject times that go back, and the writers' clocks differ.
        self.last_updated_ms = self.last_updated_ms.max(now_ms);
        for update in commit.updates.iter().cloned() {
            match update {
                Update::AddSchema { mut schema, .. } => {
                    self.last_column_id = self.last_column_id.max(Schema::from_json(&schema)?.root().last_id());
                    schema["schema-id"] = self.next_schema_id().into();
                    self.schemas.push(schema);
                }
                Update::SetCurrentSchema { schema_id } => {
                    self.current_schema_id = if schema_id == -1 { self.next_schema_id() - 1 } else { schema_id };
                    self.schema_json()?;
                }
                Update::AddSnapshot { snapshot } => {
                    if snapshot.sequence_number <= self.last_sequence_number || self.has(snapshot.snapshot_id) {
                        return Err(Error::Conflict("it has a later snapshot".to_owned()));
                    }
                    self.last_sequence_number = snapshot.sequence_number;
                    self.snapshots.push(snapshot);
                }
                Update::SetSnapshotRef { ref_name, reference } => self.set_reference(ref_name, reference)?,
                Update::RemoveSnapshotRef { ref_name } if ref_name == MAIN => {
                    return Err(Error::invalid("the branch main cannot be removed"));
                }
                Update::RemoveSnapshotRef { ref_name } => drop(self.refs.remove(&ref_name)),
                Update::RemoveSnapshots { snapshot_ids } => self.remove_snapshots(snapshot_ids.into_iter().collect()),
                Update::SetProperties { updates } => self.properties.extend(updates),
                Update::RemoveProperties { removals } => self.properties.retain(|key, _| !removals.contains(key)),
            }
        }
        Ok(())
    }

    fn has(&self, snapshot_id: i64) -> bool {
        self.snapshots.iter().any(|snapshot| snapshot.snapshot_id == snapshot_id)
    }

    fn set_reference(&mut self, name: String, reference: Reference) -> Result<()> {
        let snapshot_id = reference.snapshot_id;
        if !self.has(snapshot_id) || !reference.others.get("type").is_some_and(|it| it == "branch" || it == "tag") {
            return Err(Error::Invalid(format!("{name} must be a branch or a tag of an existing snapshot")));
        }
        if name == MAIN && self.current_snapshot_id != Some(snapshot_id) {
            self.current_snapshot_id = Some(snapshot_id);
            self.snapshot_log.push(LogEntry { snapshot_id, timestamp_ms: self.last_updated_ms });
        }
        self.refs.insert(name, reference);
        Ok(())
    }

    fn remove_snapshots(&mut self, mut ids: HashSet<i64>) {
        // A tag may be newer than the decision to expire its snapshot.
        ids.retain(|id| self.refs.values().all(|reference| reference.snapshot_id != *id));
        self.snapshots.retain(|snapshot| !ids.contains(&snapshot.snapshot_id));
        // The log must have no gaps, or a query by time would find the wrong snapshot.
        let last_removed = self.snapshot_log.iter().rposition(|entry| ids.contains(&entry.snapshot_id));
        self.snapshot_log.drain(..last_removed.map_or(0, |index| index + 1));
        // Each new column adds a whole schema. The highest id stays, so that none is used twice.
        let used: HashSet<i64> = self.snapshots.iter().filter_map(|it| it.schema_id).map(i64::from).collect();
        let is_needed = |id: i64| id >= i64::from(self.current_schema_id) || used.contains(&id);
        self.schemas.retain(|schema| schema["schema-id"].as_i64().is_none_or(is_needed));
    }
}
