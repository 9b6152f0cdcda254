//! Applies a commit to a table's metadata, as a catalog does.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::{Commit, LogEntry, MAIN, Metadata, PartitionSpec, Reference, Requirement, Update};
use crate::{Error, Partitioner, Result, Schema};

const STATISTICS: &str = "statistics";
const PARTITION_STATISTICS: &str = "partition-statistics";

/// What the earlier updates of a commit have added.
#[derive(Default)]
struct Added {
    /// The ids for which -1 stands in a later update.
    spec_id: Option<i32>,
    sort_order_id: Option<i64>,
    /// `set_reference` needs these to tell a new snapshot from a rollback to an existing one.
    snapshot_ids: Vec<i64>,
}

impl Metadata {
    /// Checks the requirements, and applies the updates. After an error, it may have applied a part.
    pub(crate) fn apply(&mut self, commit: &Commit, now_ms: i64) -> Result<()> {
        commit.requirements.iter().try_for_each(|requirement| self.check(requirement))?;
        // Readers reject times that go back, and the writers' clocks differ.
        self.last_updated_ms = self.last_updated_ms.max(now_ms);

        let mut added = Added::default();
        for update in commit.updates.iter().cloned() {
            self.update(update, &mut added, commit.creates())?;
        }
        // The commit must leave the table with its current schema and its default partition spec. The lookups only
        // check that.
        self.schema_json()?;
        self.spec().map(drop)
    }

    /// Fails with a conflict unless the requirement holds.
    fn check(&self, requirement: &Requirement) -> Result<()> {
        let (holds, what) = match requirement {
            // Only the blank metadata of a table that does not exist yet has no schema.
            Requirement::AssertCreate => (self.schemas.is_empty(), "creator"),
            Requirement::AssertTableUuid { uuid } => (uuid.eq_ignore_ascii_case(&self.table_uuid), "id"),
            Requirement::AssertRefSnapshotId { r#ref, snapshot_id } => {
                (self.refs.get(r#ref).map(|reference| reference.snapshot_id) == *snapshot_id, "snapshot")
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
                (self.others.get("default-sort-order-id").is_some_and(|other| other == id), "sort order")
            }
        };
        if holds { Ok(()) } else { Err(Error::Conflict(format!("it has another {what}"))) }
    }

    /// Applies one update. `creates` says whether the commit creates the table. In the updates that select a schema, a
    /// spec or a sort order, the id -1 stands for the one that was added last.
    fn update(&mut self, update: Update, added: &mut Added, creates: bool) -> Result<()> {
        match update {
            Update::AddSchema { mut schema, .. } => {
                // `last_id` is the highest field id in the schema, including those of nested fields.
                self.last_column_id = self.last_column_id.max(Schema::from_json(&schema)?.root().last_id());
                // The catalog assigns the id, whatever the request says. `next_schema_id` is the highest one plus 1.
                schema["schema-id"] = self.next_schema_id().into();
                self.schemas.push(schema);
            }
            Update::SetCurrentSchema { schema_id } => {
                self.current_schema_id = if schema_id == -1 { self.next_schema_id() - 1 } else { schema_id };
            }
            Update::RemoveSchemas { schema_ids } => {
                // The highest id stays, so that none is used twice. `apply` fails if the current schema is removed.
                let last = i64::from(self.next_schema_id() - 1);
                let is_removed = |id: i64| id != last && schema_ids.contains(&id);
                self.schemas.retain(|schema| !schema["schema-id"].as_i64().is_some_and(is_removed));
            }

            Update::AddSpec { spec } => added.spec_id = Some(self.add_spec(spec)?),
            Update::SetDefaultSpec { spec_id } => {
                self.default_spec_id = added.spec_id.filter(|_| spec_id == -1).unwrap_or(spec_id);
                // The table's writer would stall on a spec that it cannot apply, so a partitioner is built as a check.
                Partitioner::new(self.spec()?, &self.schema()?)?;
            }
            Update::RemovePartitionSpecs { spec_ids } => {
                self.partition_specs.retain(|spec| !spec_ids.contains(&spec.spec_id))
            }
            Update::AddSortOrder { sort_order } => added.sort_order_id = Some(self.add_sort_order(&sort_order)?),
            Update::SetDefaultSortOrder { sort_order_id } => {
                let id = added.sort_order_id.filter(|_| sort_order_id == -1).unwrap_or(sort_order_id);
                // Sort orders are kept as plain JSON in `others`, which has the entries that this crate only stores.
                if !self.list("sort-orders").iter().any(|order| order["order-id"] == id) {
                    return Err(Error::Invalid(format!("the table has no sort order {id}")));
                }
                self.others.insert("default-sort-order-id".to_owned(), id.into());
            }

            Update::AddSnapshot { snapshot } => {
                // Either means that the commit was prepared for an earlier version of the table.
                if snapshot.sequence_number <= self.last_sequence_number || self.has(snapshot.snapshot_id) {
                    return Err(Error::Conflict("it has a later snapshot".to_owned()));
                }
                self.last_sequence_number = snapshot.sequence_number;
                added.snapshot_ids.push(snapshot.snapshot_id);
                self.snapshots.push(snapshot);
            }
            Update::SetSnapshotRef { ref_name, reference } => self.set_reference(ref_name, reference, added)?,
            Update::RemoveSnapshotRef { ref_name } if ref_name == MAIN => {
                return Err(Error::invalid("the branch main cannot be removed"));
            }
            Update::RemoveSnapshotRef { ref_name } => drop(self.refs.remove(&ref_name)),
            Update::RemoveSnapshots { snapshot_ids } => self.remove_snapshots(snapshot_ids.into_iter().collect()),

            Update::SetStatistics { statistics } => self.set_statistics(STATISTICS, statistics)?,
            Update::RemoveStatistics { snapshot_id } => self.remove_statistics(STATISTICS, |id| id == snapshot_id),
            Update::SetPartitionStatistics { partition_statistics } => {
                self.set_statistics(PARTITION_STATISTICS, partition_statistics)?;
            }
            Update::RemovePartitionStatistics { snapshot_id } => {
                self.remove_statistics(PARTITION_STATISTICS, |id| id == snapshot_id);
            }

            Update::SetProperties { updates } => self.properties.extend(updates),
            Update::RemoveProperties { removals } => self.properties.retain(|key, _| !removals.contains(key)),
            Update::AssignUuid { uuid } if creates || uuid.eq_ignore_ascii_case(&self.table_uuid) => {
                self.table_uuid = uuid
            }
            Update::AssignUuid { .. } => return Err(Error::invalid("a table's id cannot be changed")),
            // An update of the format version or the location is accepted if it changes nothing.
            Update::UpgradeFormatVersion { format_version } if format_version == self.format_version => {}
            Update::UpgradeFormatVersion { .. } => {
                return Err(Error::invalid("only the format version 2 is supported"));
            }
            Update::SetLocation { location } if location.trim_end_matches('/') == self.location => {}
            Update::SetLocation { .. } => return Err(Error::invalid("the catalog chooses a table's location")),
        }
        Ok(())
    }

    /// Returns its id. An equal spec is used again.
    fn add_spec(&mut self, mut spec: PartitionSpec) -> Result<i32> {
        let overflow = || Error::invalid("the table has too many partition specs or fields");
        for field in &mut spec.fields {
            // A request that leaves the id to the catalog has 0.
            if field.field_id == 0 {
                field.field_id = self.last_partition_id.checked_add(1).ok_or_else(overflow)?;
            }
            self.last_partition_id = self.last_partition_id.max(field.field_id);
        }
        if let Some(known) = self.partition_specs.iter().find(|known| known.fields == spec.fields) {
            return Ok(known.spec_id);
        }

        // The first spec gets the id 0.
        let last_id = self.partition_specs.iter().map(|known| known.spec_id).max().unwrap_or(-1);
        let spec_id = last_id.checked_add(1).ok_or_else(overflow)?;
        self.partition_specs.push(PartitionSpec { spec_id, ..spec });
        Ok(spec_id)
    }

    /// Returns its id. An equal order is used again, so the empty one keeps the id 0.
    fn add_sort_order(&mut self, order: &Value) -> Result<i64> {
        let schema = self.schema()?;
        let is_valid = |field: &Value| {
            let source = field["source-id"].as_i64().and_then(|id| schema.root().find(id.try_into().ok()?));
            source.is_some() && ["transform", "direction", "null-order"].iter().all(|key| field[key].is_string())
        };
        let fields = &order["fields"];
        if !fields.as_array().is_some_and(|fields| fields.iter().all(is_valid)) {
            return Err(Error::invalid("the sort order is invalid, or names a column that the table lacks"));
        }

        let orders = self.list("sort-orders");
        if let Some(id) =
            orders.iter().find(|known| known["fields"] == *fields).and_then(|order| order["order-id"].as_i64())
        {
            return Ok(id);
        }
        let id = orders.iter().filter_map(|known| known["order-id"].as_i64()).max().unwrap_or(0).saturating_add(1);
        orders.push(json!({"order-id": id, "fields": fields}));
        Ok(id)
    }

    /// Stores the description of a statistics file in the list `key`, in place of an earlier one for its snapshot.
    fn set_statistics(&mut self, key: &str, file: Value) -> Result<()> {
        let snapshot_id = file["snapshot-id"].as_i64().filter(|_| file["statistics-path"].is_string());
        let snapshot_id = snapshot_id.ok_or_else(|| Error::invalid("statistics need a snapshot id and a path"))?;
        self.remove_statistics(key, |id| id == snapshot_id);
        self.list(key).push(file);
        Ok(())
    }

    fn remove_statistics(&mut self, key: &str, is_removed: impl Fn(i64) -> bool) {
        if let Some(Value::Array(files)) = self.others.get_mut(key) {
            files.retain(|file| !file["snapshot-id"].as_i64().is_some_and(&is_removed));
        }
    }

    /// A list in `others`, which has the entries that this crate only stores. It is created if it is missing.
    pub(crate) fn list(&mut self, key: &str) -> &mut Vec<Value> {
        let entry = self.others.entry(key).or_insert(Value::Null);
        if !entry.is_array() {
            *entry = json!([]);
        }
        entry.as_array_mut().expect("it is an array")
    }

    fn has(&self, snapshot_id: i64) -> bool {
        self.snapshots.iter().any(|snapshot| snapshot.snapshot_id == snapshot_id)
    }

    /// Creates or moves a branch or a tag. Moving `main` changes the current snapshot, and adds an entry to the
    /// snapshot log.
    fn set_reference(&mut self, name: String, reference: Reference, added: &Added) -> Result<()> {
        let snapshot_id = reference.snapshot_id;
        if !self.has(snapshot_id)
            || !reference.others.get("type").is_some_and(|other| other == "branch" || other == "tag")
        {
            return Err(Error::Invalid(format!("{name} must be a branch or a tag of an existing snapshot")));
        }

        if name == MAIN && self.current_snapshot_id != Some(snapshot_id) {
            self.current_snapshot_id = Some(snapshot_id);
            // Users copy a snapshot's own time into queries by time, and those search the log.
            // So a new snapshot is logged with that time. A rollback to an existing one is logged with the commit's.
            let new = self.snapshot().filter(|_| added.snapshot_ids.contains(&snapshot_id));
            let own_ms = new.map_or(self.last_updated_ms, |snapshot| snapshot.timestamp_ms);
            // The log's times must not go back.
            let timestamp_ms = own_ms.max(self.snapshot_log.last().map_or(0, |entry| entry.timestamp_ms));
            self.last_updated_ms = self.last_updated_ms.max(timestamp_ms);
            self.snapshot_log.push(LogEntry { snapshot_id, timestamp_ms });
        }
        self.refs.insert(name, reference);
        Ok(())
    }

    /// Removes snapshots with their statistics and their log entries, and the old schemas that nothing needs any more.
    fn remove_snapshots(&mut self, mut ids: HashSet<i64>) {
        // A tag may be newer than the decision to expire its snapshot, so a snapshot with a reference stays.
        ids.retain(|id| self.refs.values().all(|reference| reference.snapshot_id != *id));
        self.snapshots.retain(|snapshot| !ids.contains(&snapshot.snapshot_id));
        for key in [STATISTICS, PARTITION_STATISTICS] {
            self.remove_statistics(key, |id| ids.contains(&id));
        }

        // The log must have no gaps, or a query by time would find the wrong snapshot.
        // So all entries up to the last removed snapshot go.
        let last_removed = self.snapshot_log.iter().rposition(|entry| ids.contains(&entry.snapshot_id));
        self.snapshot_log.drain(..last_removed.map_or(0, |index| index + 1));

        // Each schema change stores a whole schema, so the unused ones are removed. The current one and any later ones
        // stay, so that no id is used twice.
        let mut used: HashSet<i64> =
            self.snapshots.iter().filter_map(|snapshot| snapshot.schema_id).map(i64::from).collect();
        // Only an old schema has the type of a dropped column by which files are still partitioned.
        let old_specs = self.partition_specs.iter().filter(|spec| spec.spec_id != self.default_spec_id);
        for field in old_specs.flat_map(|spec| &spec.fields) {
            let has_source = |json: &&Value| {
                Schema::from_json(json).is_ok_and(|schema| schema.root().find(field.source_id).is_some())
            };
            used.extend(self.schemas.iter().rfind(has_source).and_then(|schema| schema["schema-id"].as_i64()));
        }
        let is_needed = |id: i64| id >= i64::from(self.current_schema_id) || used.contains(&id);
        self.schemas.retain(|schema| schema["schema-id"].as_i64().is_none_or(is_needed));
    }
}
