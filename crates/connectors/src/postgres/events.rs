//! Builds Debezium's records: change envelopes, tombstones, transaction boundaries, messages and heartbeats.

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::{Bytes, Data, Field, Header, Record, Result, Schema, Struct, TaskHost, Text, Type, Value};

use super::config::Settings;
use super::offset::Lsn;
use super::pgoutput::Cell;
use super::table::Table;
use super::types::{Binary, enum_schema, sort_as_java_hash_map};

/// The version of Debezium whose format the records have.
const VERSION: Text = Text::from_static("3.7.1.Final");
const CONNECTOR: Text = Text::from_static("postgresql");
const SNAPSHOT_MARKERS: &str = "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental";
/// The marker of an incremental snapshot's rows, which have no LSN and belong to no transaction.
pub(super) const INCREMENTAL: &str = "incremental";
/// The position of `source` in an envelope, and of `snapshot` in `source`.
const MARKER_PATH: [usize; 2] = [2, 4];

/// The parts of the `source` field that change.
#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    pub time_us: i64,
    pub marker: &'static str,
    pub xid: Option<i64>,
    pub origin: Option<(Text, Lsn)>,
    lsn: Lsn,
    sequence: Text,
}

impl Source {
    pub(super) fn new(marker: &'static str) -> Source {
        Source { marker, ..Source::default() }
    }

    pub(super) fn locate(&mut self, last_commit: Option<Lsn>, lsn: Lsn) {
        self.lsn = lsn;
        self.sequence = match last_commit {
            Some(commit) => format!("[\"{}\",\"{}\"]", commit.0, lsn.0).into(),
            None => format!("[null,\"{}\"]", lsn.0).into(),
        };
    }

    fn transaction_id(&self) -> Value {
        format!("{}:{}", self.xid.unwrap_or_default(), self.lsn.0).into()
    }
}

pub(super) fn now_us() -> i64 {
    jiff::Timestamp::now().as_microsecond()
}

/// Sets `source.snapshot` of a change event.
pub(super) fn set_marker(record: &mut Record, marker: &'static str) {
    let field = MARKER_PATH.into_iter().try_fold(&mut record.value.value, |value, index| match value {
        Value::Struct(fields) => fields.values.get_mut(index),
        _ => None,
    });
    if let Some(field) = field {
        *field = Text::from_static(marker).into();
    }
}

/// The schemas that all tables share.
pub(super) struct Schemas {
    source: Schema,
    block: Schema,
    count: Schema,
    transaction: [Schema; 2],
    heartbeat: [Schema; 2],
    message: [Schema; 2],
    message_body: Schema,
}

fn required(name: &str, kind: Type) -> Field {
    Field::new(name, Schema::of(kind))
}

fn optional(name: &str, kind: Type) -> Field {
    Field::new(name, Schema::of(kind).with_optional(true))
}

fn structure(name: &str, fields: Vec<Field>) -> Schema {
    Schema::structure(fields).named(name).with_version(1)
}

fn source_schema() -> Schema {
    let fields = vec![
        required("version", Type::String),
        required("connector", Type::String),
        required("name", Type::String),
        required("ts_ms", Type::Int64),
        Field::new("snapshot", enum_schema(SNAPSHOT_MARKERS).with_optional(true).with_default("false")),
        required("db", Type::String),
        optional("sequence", Type::String),
        optional("ts_us", Type::Int64),
        optional("ts_ns", Type::Int64),
        required("schema", Type::String),
        required("table", Type::String),
        optional("txId", Type::Int64),
        optional("lsn", Type::Int64),
        optional("xmin", Type::Int64),
        optional("origin", Type::String),
        optional("origin_lsn", Type::Int64),
    ];
    structure("io.debezium.connector.postgresql.Source", fields)
}

impl Schemas {
    fn new(binary: Binary) -> Schemas {
        let (text, long) = (|name| required(name, Type::String), |name| required(name, Type::Int64));
        let common = |name: &str, fields| structure(&format!("io.debezium.connector.common.{name}"), fields);
        let own = |name: &str, fields| structure(&format!("io.debezium.connector.postgresql.{name}"), fields);
        let source = source_schema();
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
        let prefix = optional("prefix", Type::String);
        let message_body =
            own("Message", vec![prefix.clone(), Field::new("content", binary.schema().with_optional(true))]);
        let message = vec![
            text("op"),
            optional("ts_ms", Type::Int64),
            Field::new("source", source.clone()),
            Field::new("transaction", block.clone()),
            Field::new("message", message_body.clone()),
        ];
        Schemas {
            transaction: [
                common("TransactionMetadataKey", vec![text("id")]),
                common("TransactionMetadataValue", transaction),
            ],
            heartbeat: [common("ServerNameKey", vec![text("serverName")]), common("Heartbeat", vec![long("ts_ms")])],
            message: [own("MessageKey", vec![prefix]), own("MessageValue", message)],
            source,
            block,
            count,
            message_body,
        }
    }

    pub(super) fn envelope(&self, row: &Schema) -> Schema {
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
}

/// The events of the current transaction.
#[derive(Default)]
struct Counts {
    total: i64,
    by_table: HashMap<Text, i64>,
}

/// Appends records to the batch that is being built.
pub(super) struct Events {
    pub schemas: Schemas,
    pub records: Vec<Record>,
    prefix: Text,
    database: Text,
    transaction_topic: Option<Text>,
    heartbeat_topic: Text,
    headers: Vec<Header>,
    skipped: Vec<String>,
    host: Arc<dyn TaskHost>,
    is_transactional: bool,
    has_tombstones: bool,
    skips_unchanged: bool,
    binary: Binary,
    /// Only with transaction metadata, and within a transaction.
    counts: Option<Counts>,
}

impl Events {
    pub(super) fn new(settings: &Settings, run_id: &str, host: Arc<dyn TaskHost>, is_transactional: bool) -> Events {
        let (config, prefix) = (&settings.config, settings.prefix());
        let join = |parts: [&str; 2]| Text::from(parts.join(config.text("topic.delimiter")));
        let context =
            [("connectorLogicalName", prefix), ("taskId", "0"), ("connectorName", "postgresql"), ("runId", run_id)];
        let header = |(key, value): (&str, &str)| Header {
            key: format!("__debezium.context.{key}").into(),
            data: Data::new(Schema::of(Type::String), value),
        };
        Events {
            schemas: Schemas::new(settings.modes.binary),
            records: Vec::new(),
            prefix: prefix.into(),
            database: settings.endpoint.database.as_str().into(),
            transaction_topic: config
                .flag("provide.transaction.metadata")
                .then(|| join([prefix, config.text("topic.transaction")])),
            heartbeat_topic: config
                .get("topic.heartbeat.name")
                .map_or_else(|| join([config.text("topic.heartbeat.prefix"), prefix]), Text::from),
            headers: if config.flag("extended.headers.enabled") { context.map(header).into() } else { Vec::new() },
            skipped: config.list("skipped.operations").into_iter().map(str::to_owned).collect(),
            has_tombstones: config.flag("tombstones.on.delete"),
            skips_unchanged: config.flag("skip.messages.without.change"),
            binary: settings.modes.binary,
            counts: None,
            host,
            is_transactional,
        }
    }

    pub(super) fn counts_events(&self) -> bool {
        self.counts.is_some()
    }

    /// A row of a snapshot (`r`) or an insert (`c`).
    pub(super) fn row(&mut self, op: &'static str, table: &Table, cells: &[Cell], source: &Source) -> Result<()> {
        self.push(op, table, table.key(cells)?, [Value::Null, table.row(cells)?], source, None);
        Ok(())
    }

    pub(super) fn update(&mut self, table: &Table, old: Option<&[Cell]>, new: &[Cell], source: &Source) -> Result<()> {
        let (key, after) = (table.key(new)?, table.row(new)?);
        let Some(old) = old else {
            self.push("u", table, key, [Value::Null, after], source, None);
            return Ok(());
        };
        let before = table.old_row(old)?;
        if table.changes_key(old, new)? {
            if !self.is_transactional && new.iter().any(|cell| matches!(cell, Cell::Unchanged)) {
                let message = "a key update lacks a TOAST value, so a copy can get another row's value if a crash \
                    repeats the update; set REPLICA IDENTITY FULL, or `exactly.once.source.support=enabled`";
                table.warn("key update", message);
            }
            let old_key = table.key(old)?;
            let header = |name, key: &Data| Some(Header { key: Text::from_static(name), data: key.clone() });
            let (to, from) = (header("__debezium.newkey", &key), header("__debezium.oldkey", &old_key));
            self.push("d", table, old_key, [before, Value::Null], source, to);
            self.push("c", table, key, [Value::Null, after], source, from);
        } else if self.skips_unchanged && before == after {
            self.skip(table, source, "`skip.messages.without.change` leaves out the update");
        } else {
            self.push("u", table, key, [before, after], source, None);
        }
        Ok(())
    }

    pub(super) fn delete(&mut self, table: &Table, old: &[Cell], source: &Source) -> Result<()> {
        // A key with invented values would delete another row from a compacted topic.
        let key = if table.has_key(old) { table.key(old)? } else { Data::NULL };
        self.push("d", table, key, [table.old_row(old)?, Value::Null], source, None);
        Ok(())
    }

    pub(super) fn truncate(&mut self, table: &Table, source: &Source) {
        self.push("t", table, Data::NULL, [Value::Null, Value::Null], source, None);
    }

    fn push(
        &mut self,
        op: &'static str,
        table: &Table,
        key: Data,
        [before, after]: [Value; 2],
        source: &Source,
        header: Option<Header>,
    ) {
        if self.skipped.iter().any(|skipped| skipped == op) {
            if op == "t" {
                table
                    .warn("truncate", "a TRUNCATE was skipped, so copies keep the rows; set `skipped.operations=none`");
            }
            return self.skip(table, source, "`skipped.operations` leaves out the change");
        }
        let now = now_us();
        let values = vec![
            before,
            after,
            self.source(source, &table.schema_name, &table.name),
            self.count(&table.id, source),
            Text::from_static(op).into(),
            Value::Int64(now / 1000),
            Value::Int64(now),
            Value::Int64(now * 1000),
        ];
        let headers = header.into_iter().chain(self.headers.iter().cloned()).collect();
        let record = Record { key, headers, ..Record::new(table.topic.clone(), data(&table.envelope, values)) };
        let tombstone = (op == "d" && self.has_tombstones).then(|| Record {
            key: record.key.clone(),
            headers: record.headers.clone(),
            ..Record::new(table.topic.clone(), Data::NULL)
        });
        self.records.push(record);
        self.records.extend(tombstone);
    }

    fn skip(&self, table: &Table, source: &Source, reason: &str) {
        self.host.skip_at(&format_args!("{} at LSN {}", table.id, source.lsn), 1, reason);
    }

    fn source(&self, source: &Source, schema: &Text, table: &Text) -> Value {
        let values = vec![
            VERSION.into(),
            CONNECTOR.into(),
            self.prefix.clone().into(),
            Value::Int64(source.time_us / 1000),
            Text::from_static(source.marker).into(),
            self.database.clone().into(),
            source.sequence.clone().into(),
            Value::Int64(source.time_us),
            Value::Int64(source.time_us.saturating_mul(1000)),
            schema.clone().into(),
            table.clone().into(),
            source.xid.into(),
            (source.marker != INCREMENTAL).then_some(source.lsn.0 as i64).into(),
            Value::Null,
            source.origin.as_ref().map(|(name, _)| name.clone()).into(),
            source.origin.as_ref().map(|(_, lsn)| lsn.0 as i64).into(),
        ];
        Struct::new(self.schemas.source.clone(), values).into()
    }

    /// Counts an event, and returns its `transaction` field.
    fn count(&mut self, table: &Text, source: &Source) -> Value {
        let Some(counts) = self.counts.as_mut().filter(|_| source.marker != INCREMENTAL) else { return Value::Null };
        let in_table = counts.by_table.entry(table.clone()).or_default();
        *in_table += 1;
        counts.total += 1;
        let values = vec![source.transaction_id(), counts.total.into(), (*in_table).into()];
        Struct::new(self.schemas.block.clone(), values).into()
    }

    pub(super) fn begin(&mut self, source: &Source) {
        self.counts = self.transaction_topic.is_some().then(Counts::default);
        self.boundary("BEGIN", [Value::Null, Value::Null], source);
    }

    pub(super) fn end(&mut self, source: &Source) {
        let Some(counts) = self.counts.take() else { return };
        let mut tables: Vec<_> = counts.by_table.into_iter().map(|(table, count)| (table.to_string(), count)).collect();
        tables.sort();
        sort_as_java_hash_map(&mut tables);
        let entry = |(table, count): (String, i64)| data(&self.schemas.count, vec![table.into(), count.into()]).value;
        let tables = Value::Array(tables.into_iter().map(entry).collect());
        self.boundary("END", [counts.total.into(), tables], source);
    }

    fn boundary(&mut self, status: &'static str, [total, tables]: [Value; 2], source: &Source) {
        let Some(topic) = self.transaction_topic.clone() else { return };
        let id = source.transaction_id();
        let value = vec![status.into(), id.clone(), total, tables, Value::Int64(source.time_us / 1000)];
        self.records.push(keyed(topic, &self.schemas.transaction, id, value));
    }

    pub(super) fn message(&mut self, prefix: String, content: Bytes, source: &Source) {
        let prefix = Value::from(prefix);
        let value = vec![
            "m".into(),
            Value::Int64(now_us() / 1000),
            self.source(source, &Text::new(), &Text::new()),
            self.count(&Text::from_static("LOGICAL_DECODING_MESSAGE"), source),
            data(&self.schemas.message_body, vec![prefix.clone(), self.binary.value(content)]).value,
        ];
        self.records.push(keyed(format!("{}.message", self.prefix).into(), &self.schemas.message, prefix, value));
    }

    pub(super) fn heartbeat(&mut self) {
        let (key, value) = (self.prefix.clone().into(), vec![Value::Int64(now_us() / 1000)]);
        self.records.push(keyed(self.heartbeat_topic.clone(), &self.schemas.heartbeat, key, value));
    }
}

fn data(schema: &Schema, values: Vec<Value>) -> Data {
    Data::new(schema.clone(), Struct::new(schema.clone(), values))
}

/// A record whose key has one field.
fn keyed(topic: Text, [key_schema, value_schema]: &[Schema; 2], key: Value, value: Vec<Value>) -> Record {
    Record { key: data(key_schema, vec![key]), ..Record::new(topic, data(value_schema, value)) }
}
