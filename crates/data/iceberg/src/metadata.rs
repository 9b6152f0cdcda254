//! A table's metadata file, and the requirements and updates of a commit as the REST protocol defines them.
#![expect(missing_docs, reason = "the names are those of Iceberg's specification")]

mod updates;

use std::collections::{BTreeMap, HashMap};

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

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionSpec {
    #[serde(default)]
    pub spec_id: i32,
    pub fields: Vec<PartitionField>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionField {
    pub source_id: i32,
    /// A request may leave it to the catalog.
    #[serde(default)]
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_order: Option<Value>,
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
    /// The commit completes a staged creation.
    AssertCreate,
    AssertTableUuid {
        uuid: String,
    },
    AssertRefSnapshotId {
        r#ref: String,
        snapshot_id: Option<i64>,
    },
    AssertLastAssignedFieldId {
        last_assigned_field_id: i32,
    },
    AssertCurrentSchemaId {
        current_schema_id: i32,
    },
    AssertLastAssignedPartitionId {
        last_assigned_partition_id: i32,
    },
    AssertDefaultSpecId {
        default_spec_id: i32,
    },
    AssertDefaultSortOrderId {
        default_sort_order_id: i32,
    },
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
    RemoveSchemas {
        schema_ids: Vec<i64>,
    },
    AddSpec {
        spec: PartitionSpec,
    },
    /// -1 stands for the spec that this commit adds.
    SetDefaultSpec {
        spec_id: i32,
    },
    RemovePartitionSpecs {
        spec_ids: Vec<i32>,
    },
    AddSortOrder {
        sort_order: Value,
    },
    /// -1 stands for the order that this commit adds.
    SetDefaultSortOrder {
        sort_order_id: i64,
    },
    SetStatistics {
        statistics: Value,
    },
    RemoveStatistics {
        snapshot_id: i64,
    },
    SetPartitionStatistics {
        partition_statistics: Value,
    },
    RemovePartitionStatistics {
        snapshot_id: i64,
    },
    AssignUuid {
        uuid: String,
    },
    UpgradeFormatVersion {
        format_version: i32,
    },
    SetLocation {
        location: String,
    },
}

impl NewTable {
    /// The updates that give blank metadata this table's definition.
    pub(crate) fn into_commit(self) -> Commit {
        let sort_order = self.write_order.unwrap_or_else(|| json!({"fields": []}));
        let updates = vec![
            Update::AddSchema { schema: self.schema, last_column_id: None },
            // In each of these updates, the id -1 stands for what the previous update adds.
            Update::SetCurrentSchema { schema_id: -1 },
            Update::AddSpec { spec: self.partition_spec.unwrap_or_default() },
            Update::SetDefaultSpec { spec_id: -1 },
            Update::AddSortOrder { sort_order },
            Update::SetDefaultSortOrder { sort_order_id: -1 },
            Update::SetProperties { updates: self.properties },
        ];
        Commit { requirements: vec![Requirement::AssertCreate], updates }
    }
}

impl Commit {
    /// Whether it creates its table.
    pub fn creates(&self) -> bool {
        self.requirements.iter().any(|requirement| matches!(requirement, Requirement::AssertCreate))
    }
}

impl Metadata {
    /// The metadata before the commit that creates a table. That commit adds the schema and the partition spec, so
    /// their ids are placeholders here. `uuid` has random bytes for the table's UUID.
    pub(crate) fn blank(location: String, uuid: [u8; 16]) -> Metadata {
        // This sets the version and variant bits of a random (version 4) UUID.
        let uuid = u128::from_be_bytes(uuid) & !(0xf << 76 | 0x3 << 62) | 0x4 << 76 | 0x2 << 62;
        // The sort order 0 is the empty one, which means unsorted.
        let others = [("sort-orders", json!([{"order-id": 0, "fields": []}])), ("default-sort-order-id", json!(0))];
        Metadata {
            format_version: 2,
            table_uuid: formats::wire::Guid(uuid.to_be_bytes()).to_string(),
            location,
            last_sequence_number: 0,
            last_updated_ms: 0,
            last_column_id: 0,
            schemas: Vec::new(),
            current_schema_id: 0,
            last_partition_id: LAST_RESERVED_PARTITION_ID,
            partition_specs: Vec::new(),
            default_spec_id: 0,
            properties: BTreeMap::new(),
            current_snapshot_id: None,
            snapshots: Vec::new(),
            snapshot_log: Vec::new(),
            refs: BTreeMap::new(),
            others: others.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        }
    }

    pub(crate) fn schema_json(&self) -> Result<&Value> {
        let current = self.schemas.iter().find(|schema| schema["schema-id"] == self.current_schema_id);
        current.ok_or_else(|| Error::invalid("the table's metadata lacks its current schema"))
    }

    /// The current schema.
    pub fn schema(&self) -> Result<Schema> {
        Schema::from_json(self.schema_json()?)
    }

    /// The id for a new schema.
    pub fn next_schema_id(&self) -> i32 {
        self.schemas.iter().filter_map(|schema| schema["schema-id"].as_i64()).max().map_or(0, |id| id as i32 + 1)
    }

    /// The partition spec of new files.
    pub fn spec(&self) -> Result<&PartitionSpec> {
        self.spec_with_id(self.default_spec_id)
    }

    pub(crate) fn spec_with_id(&self, id: i32) -> Result<&PartitionSpec> {
        let spec = self.partition_specs.iter().find(|spec| spec.spec_id == id);
        spec.ok_or_else(|| Error::Invalid(format!("the table's metadata lacks the partition spec {id}")))
    }

    /// The ids of the columns that a partition spec or a sort order uses. Engines fail on a table that lacks one.
    pub fn source_ids(&self) -> Vec<i32> {
        let partitioned = self.partition_specs.iter().flat_map(|spec| &spec.fields).map(|field| field.source_id);
        let orders = self.others.get("sort-orders").and_then(Value::as_array).into_iter().flatten();
        let fields = orders.filter_map(|order| order["fields"].as_array()).flatten();
        partitioned.chain(fields.filter_map(|field| field["source-id"].as_i64()?.try_into().ok())).collect()
    }

    /// The current snapshot.
    pub fn snapshot(&self) -> Option<&Snapshot> {
        self.snapshots.iter().rev().find(|snapshot| Some(snapshot.snapshot_id) == self.current_snapshot_id)
    }

    /// The current snapshot and those of its ancestors that have not expired, newest first.
    pub fn ancestors(&self) -> impl Iterator<Item = &Snapshot> {
        let by_id: HashMap<i64, &Snapshot> =
            self.snapshots.iter().map(|snapshot| (snapshot.snapshot_id, snapshot)).collect();
        let parent = move |child: &&Snapshot| by_id.get(&child.parent_snapshot_id?).copied();
        // The limit ends a cycle in corrupt metadata.
        std::iter::successors(self.snapshot(), parent).take(self.snapshots.len())
    }
}
