//! Creates a topic's table at its first record, or takes over one that a user has created in advance.

use std::collections::BTreeMap;

use config::table_options::PartitionBy;
use iceberg::metadata::{NewTable, PartitionField, PartitionSpec, Requirement, Update};
use iceberg::{Field, Partitioner, Schema, Table};

use super::{Target, Writer, order};
use crate::error::{Error, Result};
use crate::options::{ADOPTED_PROPERTY, ADOPTED_ROWS_PROPERTY, Mode, TOPIC_PROPERTY, has_rows};
use crate::progress::{self, Progress};
use crate::rows::{KAFKA, KafkaColumn, Rows, all_optional, check_schema, initial_schema, kafka_field};
use crate::values::{Value, debezium};

/// Iceberg numbers the fields of a partition spec from here.
const FIRST_PARTITION_FIELD_ID: i32 = 1000;

/// Fails unless the service may adopt this table for the topic. The service must never have written it, and its topic
/// property must name this topic. A table without snapshots needs no such property, but one with snapshots may belong
/// to another writer.
pub(super) fn check_vacant(table: &Table, topic: &str) -> Result<()> {
    let properties = &table.metadata.properties;
    let is_written = properties.contains_key(Mode::PROPERTY) || properties.contains_key(progress::KEY);
    let remedy = match properties.get(TOPIC_PROPERTY) {
        Some(owner) if owner == topic && !is_written => return Ok(()),
        None if !is_written && table.metadata.snapshots.is_empty() => return Ok(()),
        None if !is_written => format!(", or add to its rows by setting its property `{TOPIC_PROPERTY}` to `{topic}`"),
        _ => String::new(),
    };
    let cause = format!(
        "the table {} exists, and was not created from this topic; choose another `vltava.table.name`{remedy}",
        table.name
    );
    Err(iceberg::Error::Invalid(cause).into())
}

impl Writer {
    /// Creates or adopts the table, and appends the records that have waited for it. Fails with `Superseded` if another
    /// writer has been faster. `mode` says what the table holds, such as every record or the latest of each key.
    pub(super) async fn create(&mut self, mode: Mode) -> Result<()> {
        let table = match self.lake.catalog.load(&self.table_name).await? {
            // The service already writes this table from this topic.
            Some(table) if Mode::for_topic(&table, &self.topic.name).is_some() => return Err(Error::Superseded),
            Some(table) => self.adopt(&table, mode).await?,
            None => self.create_new(mode).await?,
        };
        let location = table.files.location();
        tracing::info!(topic = self.topic.name, mode = mode.name(), location, "started a table");
        let start =
            Progress::before_first_commit(&self.topic, progress::needs_whole_log(&table), self.lake.clock.now_ms());
        if let Some(obstacle) = start.obstacle(&self.topic) {
            return Err(Error::Stopped(obstacle));
        }

        // The target hashes record keys as the index of the table's keys does.
        let hasher = self.state.index.lock().await.hasher();
        let target = self.target.insert(Target::new(&table, &self.topic, &self.committed, hasher)?);
        self.first_record = None;
        // These are the tombstones and undecodable records that came before any record had shown the table's mode.
        for (record, cause) in std::mem::take(&mut self.undecided) {
            // `is_exact` is false if the row has an error.
            let is_exact = target.append(&record, cause.map_or(Value::Tombstone, Value::Invalid), &self.lake);
            self.state.count_record(is_exact.expect("these values add no columns"));
            // An older record of a deleted key may still come from another partition. This time lets the writer notice
            // that.
            if record.value.is_none() && mode != Mode::Append {
                self.progress.newest_delete_ms = self.progress.newest_delete_ms.max(Some(order::time_of(&record)));
            }
        }
        Ok(())
    }

    fn properties(&self, mode: Mode) -> BTreeMap<String, String> {
        let properties = [(Mode::PROPERTY, mode.name()), (TOPIC_PROPERTY, &self.topic.name)];
        properties.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    }

    /// Creates the table in the catalog, which chooses its location.
    async fn create_new(&mut self, mode: Mode) -> Result<Table> {
        let (schema, spec) = self.define(mode)?;
        let mut properties = self.properties(mode);
        properties.insert("format-version".to_owned(), "2".to_owned());
        let first_schema_id = 0;
        let new = NewTable {
            name: self.table_name.clone(),
            location: None,
            schema: schema.to_json(first_schema_id),
            partition_spec: Some(spec),
            write_order: None,
            properties,
            stage_create: false,
        };

        match self.lake.catalog.create(new).await {
            // The name may also be taken by a view, or by a table that this principal cannot see.
            Err(iceberg::Error::Conflict(cause)) if !self.lake.catalog.exists(&self.table_name).await? => {
                Err(Error::Unavailable(format!("the catalog neither creates nor returns it: {cause}")))
            }
            Err(iceberg::Error::Conflict(_)) => Err(Error::Superseded),
            created => Ok(created?),
        }
    }

    /// The partitioning of a new table, and the columns that it needs. Their types are declared or in the first record.
    fn define(&mut self, mode: Mode) -> Result<(Schema, PartitionSpec)> {
        let options = &self.topic.options;
        let initial = initial_schema();
        // The initial schema has only `_kafka`, so this is the highest id of its fields.
        let last_kafka_id = initial.root().last_id();
        let timestamp_id = kafka_field(&initial, KafkaColumn::Timestamp).id;
        let mut rows = Rows::new(initial, last_kafka_id, PartitionSpec::default())?;
        rows.declare(&options.columns);
        for item in options.partition_by(mode) {
            rows.declare_parents(&item.path);
        }
        // The row itself is discarded. Appending it adds the columns that the first record needs. A record that cannot
        // be decoded or has no row adds none, so the partition columns must then be declared.
        if let Some(record) = &self.first_record
            && let Ok(value) = self.decoder.decode(record, options.format)
            && let Some(value) = debezium::row_of(value, mode)
        {
            rows.append(record, &value).expect("there are no rows to fill");
        }

        let mut spec = PartitionSpec::default();
        for (field_id, item) in (FIRST_PARTITION_FIELD_ID..).zip(options.partition_by(mode)) {
            let column = rows.column_at(&item.path).ok_or_else(|| {
                let cause = format!("the first record has no value for the partition column {}", item.path.join("."));
                needs_declaration(&cause)
            })?;
            // An empty path stands for the record's timestamp.
            let source_id = if item.path.is_empty() { timestamp_id } else { column.id };
            let name = partition_field_name(item, column);
            spec.fields.push(PartitionField { source_id, field_id, name, transform: item.transform.clone() });
        }
        // This only checks that each transform suits its column's type.
        Partitioner::new(&spec, &rows.schema).map_err(|error| needs_declaration(&error.to_string()))?;

        // The other columns come with the first commit, so that all its records decide their types.
        let is_needed =
            |leaf: &Field| leaf.id <= last_kafka_id || spec.fields.iter().any(|field| field.source_id == leaf.id);
        Ok((rows.schema.project(is_needed), spec))
    }

    /// Takes over a table that a user has created. It adds the service's properties and `_kafka`, the struct with a
    /// record's Kafka metadata. The table keeps its columns and its partitioning. Fails with `Superseded` if the table
    /// has changed meanwhile, after which the writer starts again from its current state.
    async fn adopt(&self, table: &Table, mode: Mode) -> Result<Table> {
        check_vacant(table, &self.topic.name)?;
        let last_assigned_field_id = table.metadata.last_column_id;
        let mut last_id = last_assigned_field_id;
        // No column stays required, because any record can lack a value.
        let mut fields = all_optional(table.metadata.schema()?.root());
        if fields.iter().all(|field| !field.name.eq_ignore_ascii_case(KAFKA)) {
            let mut kafka = crate::rows::kafka_struct();
            kafka.assign_ids(&mut last_id);
            fields.push(kafka);
        }
        let schema = Schema::new(fields);
        // This fails if the table has a column `_kafka` of another type.
        check_schema(&schema).map_err(iceberg::Error::Invalid)?;
        // This only checks that the service can compute the table's partitions.
        Partitioner::new(table.metadata.spec()?, &schema)?;

        let mut properties = self.properties(mode);
        // The columns up to this id keep the types that the user has chosen.
        properties.insert(ADOPTED_PROPERTY.to_owned(), last_assigned_field_id.to_string());
        // The property lets the writer know later that the table may have rows which are not from the topic.
        if has_rows(table) {
            properties.insert(ADOPTED_ROWS_PROPERTY.to_owned(), true.to_string());
        }
        // The commit fails with a conflict if the table's snapshot, schema or last field id has changed since it was
        // loaded.
        let mut commit = table.conditional_commit();
        commit.requirements.push(Requirement::AssertLastAssignedFieldId { last_assigned_field_id });
        // In Iceberg's protocol, the schema id -1 means the schema that this commit adds.
        commit.updates = vec![
            Update::AddSchema {
                schema: schema.to_json(table.metadata.next_schema_id()),
                last_column_id: Some(last_id),
            },
            Update::SetCurrentSchema { schema_id: -1 },
            Update::SetProperties { updates: properties },
        ];
        match self.lake.catalog.commit(table, &commit).await {
            Err(iceberg::Error::Conflict(_)) => Err(Error::Superseded),
            adopted => Ok(adopted?),
        }
    }
}

fn needs_declaration(cause: &str) -> Error {
    let remedy = "declare the column's type in `vltava.table.columns`, or change `vltava.table.partition.by`";
    iceberg::Error::Invalid(format!("{cause}; {remedy}")).into()
}

/// Only the identity of a column may have a column's name.
fn partition_field_name(item: &PartitionBy, column: &Field) -> String {
    let transform = item.transform.replace('[', "_").replace(']', "");
    match &item.path[..] {
        [] => format!("{KAFKA}_{transform}"),
        [_] if transform == "identity" => column.name.clone(),
        path => format!("{}_{transform}", path.join("_")),
    }
}
