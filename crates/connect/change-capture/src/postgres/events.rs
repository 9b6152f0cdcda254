//! Builds the records of PostgreSQL's changes and messages.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use connect_api::read::Part;
use connect_api::{Bytes, Data, Field, Header, Result, Schema, Struct, TaskHost, Text, Type, Value};

use super::config::Settings;
use super::offset::Lsn;
use super::pgoutput::Cell;
use super::table::Table;
use crate::debezium::envelopes::{self, Envelopes, VERSION, keyed};
pub(super) use crate::debezium::envelopes::{INCREMENTAL, now_us, set_marker};
use crate::debezium::values::{Binary, data, optional, required, structure};

const CONNECTOR: &str = "postgresql";

/// The parts of the `source` field that change.
#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    pub time_us: i64,
    /// The value of `source.snapshot`: `false` for a streamed change, or else the row's role in a snapshot.
    pub marker: &'static str,
    pub xid: Option<i64>,
    /// The name of the replication origin from which the transaction came, and its position there.
    pub origin: Option<(Text, Lsn)>,
    /// How the event relates to a new read of its table, which is an incremental snapshot that replaces the rows of
    /// copies. It goes into a header.
    pub part: Option<Part>,
    lsn: Lsn,
    sequence: Text,
}

impl Source {
    pub(super) fn new(marker: &'static str) -> Source {
        Source { marker, ..Source::default() }
    }

    /// Sets the event's position, and Debezium's `sequence`: a JSON array of the last commit and that position.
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

fn source_schema() -> Schema {
    let fields = vec![
        required("schema", Type::String),
        required("table", Type::String),
        optional("txId", Type::Int64),
        optional("lsn", Type::Int64),
        optional("xmin", Type::Int64),
        optional("origin", Type::String),
        optional("origin_lsn", Type::Int64),
    ];
    envelopes::source_schema(CONNECTOR, fields)
}

/// The common records, with PostgreSQL's `source` field and messages.
pub(super) struct Events {
    /// What all change capture connectors share: the pending `records`, the `topic.prefix` as `prefix`, and the schemas
    /// of the `source` and `transaction` fields as `source` and `block`.
    envelopes: Envelopes,
    /// The schemas of the key and the value of a logical decoding message.
    message: [Schema; 2],
    message_body: Schema,
    database: Text,
    host: Arc<dyn TaskHost>,
    /// Whether the worker writes the records with exactly-once delivery.
    pub is_transactional: bool,
    binary: Binary,
}

impl Deref for Events {
    type Target = Envelopes;

    fn deref(&self) -> &Envelopes {
        &self.envelopes
    }
}

impl DerefMut for Events {
    fn deref_mut(&mut self) -> &mut Envelopes {
        &mut self.envelopes
    }
}

impl Events {
    pub(super) fn new(settings: &Settings, host: Arc<dyn TaskHost>, is_transactional: bool) -> Result<Events> {
        let envelopes = Envelopes::new(&settings.config, CONNECTOR, source_schema())?;
        let own = |name: &str, fields| structure(&format!("io.debezium.connector.postgresql.{name}"), fields);
        let prefix = optional("prefix", Type::String);
        let binary = settings.modes.binary;
        let message_body =
            own("Message", vec![prefix.clone(), Field::new("content", binary.schema().with_optional(true))]);
        let message = vec![
            required("op", Type::String),
            optional("ts_ms", Type::Int64),
            Field::new("source", envelopes.source.clone()),
            Field::new("transaction", envelopes.block.clone()),
            Field::new("message", message_body.clone()),
        ];
        let message = [own("MessageKey", vec![prefix]), own("MessageValue", message)];
        let database = settings.endpoint.database.as_str().into();
        Ok(Events { envelopes, message, message_body, database, host, is_transactional, binary })
    }

    /// A row of a snapshot (`r`) or an insert (`c`).
    pub(super) fn row(&mut self, op: &'static str, table: &Table, cells: &[Cell], source: &Source) -> Result<()> {
        // The pair is the row before and after the change. Only a key update has a header of its own.
        self.push(op, table, table.key(cells)?, [Value::Null, table.row(cells)?], source, None);
        Ok(())
    }

    /// Appends an update (`u`). If the key has changed, it appends a delete (`d`) of the old key and an insert (`c`) of
    /// the new one. `old` is missing if the replica identity is not `FULL` and the update has changed none of the
    /// identity's columns.
    pub(super) fn update(&mut self, table: &Table, old: Option<&[Cell]>, new: &[Cell], source: &Source) -> Result<()> {
        let key = table.key(new)?;
        let after = table.row(new)?;
        let Some(old) = old else {
            self.push("u", table, key, [Value::Null, after], source, None);
            return Ok(());
        };

        // `before` has nulls in the columns outside the replica identity.
        let before = table.old_row(old)?;
        if table.changes_key(old, new)? {
            let old_key = table.key(old)?;
            // The delete has the new key in a header, and the insert has the old key.
            let [new_key_header, old_key_header] = envelopes::key_headers(&old_key, &key);
            self.push("d", table, old_key, [before, Value::Null], source, new_key_header);
            self.push("c", table, key, [Value::Null, after], source, old_key_header);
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

    /// Appends the record of one change, unless `skipped.operations` has its `op`.
    fn push(
        &mut self,
        op: &'static str,
        table: &Table,
        key: Data,
        [before, after]: [Value; 2],
        source: &Source,
        header: Option<Header>,
    ) {
        if self.skips(op) {
            return self.skip(table, source, "`skipped.operations` leaves out the change");
        }
        let parts =
            [before, after, self.source(source, &table.schema_name, &table.name), self.count(&table.id, source)];
        // These two headers let consumers follow renamed columns. `varbit_header` lists the key's `varbit(n)` fields.
        let [ids, former_names] = table.column_headers.clone();
        let headers = [header, ids, former_names, table.varbit_header.clone(), source.part.map(envelopes::read_header)];
        self.envelopes.change(op, &table.topic, &table.envelope, key, parts, headers);
    }

    /// Reports one skipped event to the worker, which counts and logs it.
    fn skip(&self, table: &Table, source: &Source, reason: &str) {
        self.host.skip_at(&format_args!("{} at LSN {}", table.id, source.lsn), 1, reason);
    }

    /// The `source` field of a record, in the order of its schema. The null is `xmin`, which this connector does not
    /// set. A row of an incremental snapshot has no `lsn`.
    fn source(&self, source: &Source, schema: &Text, table: &Text) -> Value {
        let values = vec![
            VERSION.into(),
            Text::from_static(CONNECTOR).into(),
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
        Struct::new(self.source.clone(), values).into()
    }

    /// Counts an event, and returns its `transaction` field.
    /// The rows of an incremental snapshot belong to no transaction.
    fn count(&mut self, table: &Text, source: &Source) -> Value {
        if source.marker == INCREMENTAL { Value::Null } else { self.envelopes.count(table, || source.transaction_id()) }
    }

    /// Starts a transaction. With `provide.transaction.metadata`, this appends a BEGIN record, and `end` an END record.
    pub(super) fn begin(&mut self, source: &Source) {
        self.envelopes.begin(|| source.transaction_id(), source.time_us);
    }

    pub(super) fn end(&mut self, source: &Source) {
        self.envelopes.end(|| source.transaction_id(), source.time_us);
    }

    /// Appends the record of a logical decoding message, from `pg_logical_emit_message`.
    pub(super) fn message(&mut self, prefix: String, content: Bytes, source: &Source) {
        let prefix = Value::from(prefix);
        // A message has an empty schema and table in its `source`, and a fixed name in the transaction's counts.
        let value = vec![
            "m".into(),
            Value::Int64(now_us() / 1000),
            self.source(source, &Text::new(), &Text::new()),
            self.count(&Text::from_static("LOGICAL_DECODING_MESSAGE"), source),
            data(&self.message_body, vec![prefix.clone(), self.binary.value(content)]).value,
        ];
        // The message's prefix is the only field of the key. `self.prefix` is the topic prefix.
        let record = keyed(format!("{}.message", self.prefix).into(), &self.message, prefix, value);
        self.records.push(record);
    }
}
