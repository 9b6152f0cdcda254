//! Builds Debezium's records: change envelopes, tombstones, transaction boundaries and heartbeats.

use std::collections::HashMap;

use connect_api::read::{self, End, Part};
use connect_api::{Config, Data, Error, Field, Header, Record, Result, Schema, Struct, Text, Type, Value, avro_name};
use connector_support::hex::escape_unicode;

use super::keys::{has_short_name, skipped_operations};
use super::values::{data, enum_schema, optional, required, sort_as_java_hash_map, structure, uuid};
use crate::incremental::repairs_itself;

/// The version of Debezium whose format the records have.
pub(crate) const VERSION: Text = Text::from_static("3.7.1.Final");
const SNAPSHOT_MARKERS: &str = "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental";
/// The marker of an incremental snapshot's rows, which belong to no transaction.
pub(crate) const INCREMENTAL: &str = "incremental";
/// The position of `source` in an envelope, and of `snapshot` in `source`.
const MARKER_PATH: [usize; 2] = [2, 4];

pub(crate) const SKIPPED_TRUNCATE: &str =
    "a TRUNCATE was skipped, so copies keep the rows; set `skipped.operations=none`";
/// Why a read follows a truncate event.
pub(crate) const TRUNCATED: &str = "the table was truncated, and copies that skip that event keep the rows";

/// A batch ends after this much input.
pub(crate) const MAX_BATCH_BYTES: usize = 1 << 20;
/// A record takes about 2 KB of memory besides its text, so this limit applies also if `max.batch.size` is larger.
/// Three batches exist at once, and over time the allocator keeps that much for each thread that has run the task.
const MAX_BATCH_RECORDS: usize = 256;
/// The limit where each batch costs a transaction.
const MAX_TRANSACTIONAL_BATCH_RECORDS: usize = 1024;

pub(crate) fn max_batch_records(config: &Config, is_transactional: bool) -> usize {
    config.count("max.batch.size").min(if is_transactional {
        MAX_TRANSACTIONAL_BATCH_RECORDS
    } else {
        MAX_BATCH_RECORDS
    })
}

pub(crate) fn now_us() -> i64 {
    jiff::Timestamp::now().as_microsecond()
}

/// Sets `source.snapshot` of a change event.
pub(crate) fn set_marker(record: &mut Record, marker: &'static str) {
    let field = MARKER_PATH.into_iter().try_fold(&mut record.value.value, |value, index| match value {
        Value::Struct(fields) => fields.values.get_mut(index),
        _ => None,
    });
    if let Some(field) = field {
        *field = Text::from_static(marker).into();
    }
}

/// The schema of `source`: the common fields, then the connector's own.
pub(crate) fn source_schema(connector: &str, own: Vec<Field>) -> Schema {
    let common = vec![
        required("version", Type::String),
        required("connector", Type::String),
        required("name", Type::String),
        required("ts_ms", Type::Int64),
        Field::new("snapshot", enum_schema(SNAPSHOT_MARKERS).with_optional(true).with_default("false")),
        required("db", Type::String),
        optional("sequence", Type::String),
        optional("ts_us", Type::Int64),
        optional("ts_ns", Type::Int64),
    ];
    structure(&format!("io.debezium.connector.{connector}.Source"), [common, own].concat())
}

pub(crate) fn schema_name(config: &Config, topic: &str, suffix: &str) -> String {
    adjust(&format!("{topic}.{suffix}"), config.text("schema.name.adjustment.mode"), "_.")
}

pub(crate) fn field_name(config: &Config, column: &str) -> String {
    adjust(column, config.text("field.name.adjustment.mode"), "_")
}

/// Applies an adjustment mode, which replaces the characters that Avro forbids in names. `allowed` has those that may
/// stay besides letters and digits.
fn adjust(name: &str, mode: &str, allowed: &str) -> String {
    match mode {
        "avro" => avro_name(name, allowed),
        "avro_unicode" => {
            // The underscore starts an escape, so it is escaped itself.
            let keeps = |letter: char| letter.is_ascii_alphanumeric() || (letter != '_' && allowed.contains(letter));
            avro_name(&escape_unicode(name, keeps), allowed)
        }
        _ => name.to_owned(),
    }
}

/// The schema of a key or a row.
pub(crate) fn row_schema(name: String, fields: impl Iterator<Item = Field>) -> Result<Schema> {
    let schema = Schema::structure(fields);
    let mut names = schema.fields().iter().map(|field| &field.name).enumerate();
    // `field_index` finds one position for each name, so a field at another position is a duplicate.
    if let Some((_, field)) = names.find(|(index, field)| schema.field_index(field) != Some(*index)) {
        let remedy = "exclude one, or set `field.name.adjustment.mode` to `avro_unicode` or `none`";
        return Err(Error::fatal(format!("two columns would share the field `{field}` of {name}; {remedy}")));
    }
    Ok(schema.named(name))
}

/// The headers of the delete and the insert that stand for a key update.
pub(crate) fn key_headers(old: &Data, new: &Data) -> [Option<Header>; 2] {
    let headers = [("__debezium.newkey", new), ("__debezium.oldkey", old)];
    headers.map(|(name, key)| Some(Header { key: Text::from_static(name), data: key.clone() }))
}

pub(crate) fn text_header(key: &'static str, text: String) -> Header {
    Header { key: Text::from_static(key), data: Data::new(Schema::of(Type::String), text) }
}

/// The header of an event that belongs to a new read of its table, which emits all rows again to repair the copies
/// that sinks have built.
pub(crate) fn read_header(part: Part) -> Header {
    text_header(read::PART_HEADER, part.to_string())
}

/// The record that ends a new read, for every partition. A compacted topic keeps the rows that the read lacks, so it must
/// keep the end too. A tombstone would expire.
pub(crate) fn read_end(topic: String, end: &End) -> Record {
    let text = Data::new(Schema::of(Type::String), read::END_KEY);
    Record {
        key: text.clone(),
        headers: vec![text_header(read::END_HEADER, end.to_string())],
        partition: Some(Record::ALL_PARTITIONS),
        ..Record::new(Text::from(topic), text)
    }
}

/// Whether an optional field's schema has its column's default. Converters replace a null by that default, so it is
/// kept only if `connector.class` is one of Debezium's class names.
pub(crate) fn has_optional_defaults(config: &Config) -> bool {
    !has_short_name(config)
}

/// The events of the current transaction.
#[derive(Default)]
struct Counts {
    total: i64,
    by_table: HashMap<Text, i64>,
}

/// Appends records to the batch that is being built.
pub(crate) struct Envelopes {
    pub records: Vec<Record>,
    pub prefix: Text,
    pub run_id: String,
    pub source: Schema,
    /// The schema of an event's `transaction` field.
    pub block: Schema,
    pub headers: Vec<Header>,
    /// `skip.messages.without.change`: an update that leaves the captured row the same gets no event.
    pub skips_unchanged: bool,
    /// A list that does not apply, in a record about a transaction or DDL. Debezium's is null, which Protobuf cannot
    /// hold, so under the short names it is empty.
    pub no_list: Value,
    /// The schema of one table's event count in an END record.
    count: Schema,
    /// The schemas of the key and the value, here and in `heartbeat`.
    transaction: [Schema; 2],
    heartbeat: [Schema; 2],
    transaction_topic: Option<Text>,
    heartbeat_topic: Text,
    skipped: Vec<String>,
    has_tombstones: bool,
    /// With `auto.repair`, the header of the events without a key. It lets an upserting sink skip them, because the
    /// connector reads their table again if it gets a key.
    keyless_header: Option<Header>,
    /// Only with transaction metadata, and within a transaction.
    counts: Option<Counts>,
}

impl Envelopes {
    /// Prepares the schemas, topics and headers that all records share. `connector` is the connector's name in
    /// Debezium's records, and `source` the schema of their `source` field.
    pub(crate) fn new(config: &Config, connector: &str, source: Schema) -> Result<Envelopes> {
        let mut random = [0; 16];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| Error::failed("the system has no random numbers"))?;
        let prefix = config.text("topic.prefix");
        // A random UUID, of version 4, identifies this run of the task in the headers, and in the name of PostgreSQL's
        // temporary replication slot.
        let run_id = uuid(random, 4);

        let text = |name| required(name, Type::String);
        let long = |name| required(name, Type::Int64);
        let common = |name: &str, fields| structure(&format!("io.debezium.connector.common.{name}"), fields);
        // The names of the schemas and fields are Debezium's, which calls a table a data collection. The two orders are
        // the event's number in its transaction, and among that transaction's events of its table.
        let block = vec![text("id"), long("total_order"), long("data_collection_order")];
        let block = structure("event.block", block).with_optional(true);
        let count =
            structure("event.collection", vec![text("data_collection"), long("event_count")]).with_optional(true);
        let transaction = vec![
            text("status"),
            text("id"),
            optional("event_count", Type::Int64),
            optional("data_collections", Type::Array(count.clone())),
            long("ts_ms"),
        ];

        let join = |parts: [&str; 2]| Text::from(parts.join(config.text("topic.delimiter")));
        // The connector has only one task, so its id is always 0.
        let context =
            [("connectorLogicalName", prefix), ("taskId", "0"), ("connectorName", connector), ("runId", &*run_id)];
        let header = |(key, value): (&str, &str)| Header {
            key: format!("__debezium.context.{key}").into(),
            data: Data::new(Schema::of(Type::String), value),
        };
        Ok(Envelopes {
            records: Vec::new(),
            prefix: prefix.into(),
            transaction: [
                common("TransactionMetadataKey", vec![text("id")]),
                common("TransactionMetadataValue", transaction),
            ],
            heartbeat: [common("ServerNameKey", vec![text("serverName")]), common("Heartbeat", vec![long("ts_ms")])],
            transaction_topic: config
                .flag("provide.transaction.metadata")
                .then(|| join([prefix, config.text("topic.transaction")])),
            heartbeat_topic: config
                .get("topic.heartbeat.name")
                .map_or_else(|| join([config.text("topic.heartbeat.prefix"), prefix]), Text::from),
            headers: if config.flag("extended.headers.enabled") { context.map(header).into() } else { Vec::new() },
            skipped: skipped_operations(config).into_iter().map(str::to_owned).collect(),
            no_list: if has_short_name(config) { Value::Array(Vec::new()) } else { Value::Null },
            has_tombstones: config.flag("tombstones.on.delete"),
            keyless_header: repairs_itself(config).then(|| text_header("__vltava.auto.repair", "true".to_owned())),
            skips_unchanged: config.flag("skip.messages.without.change"),
            counts: None,
            run_id,
            source,
            block,
            count,
        })
    }

    /// The schema of a change event for a table with this row. The name is left to the caller.
    pub(crate) fn envelope(&self, row: &Schema) -> Schema {
        let fields = [
            Field::new("before", row.clone()),
            Field::new("after", row.clone()),
            Field::new("source", self.source.clone()),
            Field::new("transaction", self.block.clone()),
            required("op", Type::String),
            optional("ts_ms", Type::Int64),
            optional("ts_us", Type::Int64),
            optional("ts_ns", Type::Int64),
        ];
        Schema::structure(fields).with_version(2)
    }

    pub(crate) fn skips(&self, op: &str) -> bool {
        self.skipped.iter().any(|skipped| skipped == op)
    }

    /// Appends a change, and the tombstone of a delete.
    /// `op` is Debezium's code: `c` for an insert, `u` for an update, `d` for a delete, `r` for a snapshot's row, and
    /// `t` for a truncate.
    pub(crate) fn change(
        &mut self,
        op: &'static str,
        topic: &Text,
        envelope: &Schema,
        key: Data,
        [before, after, source, transaction]: [Value; 4],
        own_headers: impl IntoIterator<Item = Option<Header>>,
    ) {
        let now = now_us();
        let values = vec![
            before,
            after,
            source,
            transaction,
            Text::from_static(op).into(),
            Value::Int64(now / 1000),
            Value::Int64(now),
            Value::Int64(now * 1000),
        ];

        let keyless = self.keyless_header.iter().filter(|_| key.value.is_null());
        // With `auto.repair`, a read follows each truncate, so a sink that skips the event need not report that.
        let read = (op == "t" && self.keyless_header.is_some()).then(|| read_header(Part::Due));
        let own_headers = own_headers.into_iter().flatten().chain(read);
        let headers = own_headers.chain(self.headers.iter().chain(keyless).cloned()).collect();
        // A truncate has no key, and concerns the rows of every partition.
        let partition = (op == "t").then_some(Record::ALL_PARTITIONS);
        let record = Record { key, headers, partition, ..Record::new(topic.clone(), data(envelope, values)) };
        let tombstone = (op == "d" && self.has_tombstones).then(|| Record {
            key: record.key.clone(),
            headers: record.headers.clone(),
            ..Record::new(topic.clone(), Data::NULL)
        });
        self.records.push(record);
        self.records.extend(tombstone);
    }

    pub(crate) fn counts_events(&self) -> bool {
        self.counts.is_some()
    }

    /// Counts an event, and returns its `transaction` field.
    pub(crate) fn count(&mut self, table: &Text, id: impl FnOnce() -> Value) -> Value {
        let Some(counts) = &mut self.counts else { return Value::Null };
        let in_table = counts.by_table.entry(table.clone()).or_default();
        *in_table += 1;
        counts.total += 1;
        Struct::new(self.block.clone(), vec![id(), counts.total.into(), (*in_table).into()]).into()
    }

    /// Starts a transaction. With `provide.transaction.metadata`, it appends the BEGIN record and starts to count
    /// events.
    pub(crate) fn begin(&mut self, id: impl FnOnce() -> Value, time_us: i64) {
        self.counts = self.transaction_topic.is_some().then(Counts::default);
        // A BEGIN record has no event counts.
        self.boundary("BEGIN", [Value::Null, self.no_list.clone()], id, time_us);
    }

    /// Appends the END record with the event counts, if the transaction's events were counted.
    pub(crate) fn end(&mut self, id: impl FnOnce() -> Value, time_us: i64) {
        let Some(counts) = self.counts.take() else { return };
        let mut tables: Vec<_> = counts.by_table.into_iter().map(|(table, count)| (table.to_string(), count)).collect();
        // Debezium lists the tables in the order of a Java `HashMap`. The first sort makes the order within a bucket
        // repeatable.
        tables.sort();
        sort_as_java_hash_map(&mut tables);
        let entry = |(table, count): (String, i64)| data(&self.count, vec![table.into(), count.into()]).value;
        let tables = Value::Array(tables.into_iter().map(entry).collect());
        self.boundary("END", [counts.total.into(), tables], id, time_us);
    }

    fn boundary(&mut self, status: &str, [total, tables]: [Value; 2], id: impl FnOnce() -> Value, time_us: i64) {
        let Some(topic) = self.transaction_topic.clone() else { return };
        let id = id();
        let value = vec![status.into(), id.clone(), total, tables, Value::Int64(time_us / 1000)];
        self.records.push(keyed(topic, &self.transaction, id, value));
    }

    pub(crate) fn heartbeat(&mut self) {
        let key = self.prefix.clone().into();
        let value = vec![Value::Int64(now_us() / 1000)];
        self.records.push(keyed(self.heartbeat_topic.clone(), &self.heartbeat, key, value));
    }
}

/// A record whose key has one field.
pub(crate) fn keyed(topic: Text, [key_schema, value_schema]: &[Schema; 2], key: Value, value: Vec<Value>) -> Record {
    Record { key: data(key_schema, vec![key]), ..Record::new(topic, data(value_schema, value)) }
}
