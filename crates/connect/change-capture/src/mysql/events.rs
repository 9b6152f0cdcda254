//! Builds the records of row changes and schema changes, with the `source` field of the binlog.

use std::sync::Arc;

use connect_api::read::Part;
use connect_api::{Data, Field, Header, Record, Result, Schema, Struct, TaskHost, Text, Type, Value};

use super::catalog::{Definition, Name};
use super::config::Settings;
use super::rows::Cell;
use super::schema_changes;
use super::table::Table;
use crate::debezium::envelopes::{self, Envelopes, VERSION, keyed, now_us};
use crate::debezium::values::{optional, required, structure};

/// The parts of the `source` field that change.
#[derive(Default)]
pub(super) struct Source {
    /// The value of `source.snapshot`: `false` for a streamed change, or else the row's role in a snapshot.
    pub marker: &'static str,
    pub time_us: i64,
    pub server_id: u32,
    pub gtid: Option<Text>,
    pub file: Text,
    pub pos: u64,
    pub row: u64,
    pub thread: Option<u32>,
    pub query: Option<Text>,
    /// The position of the transaction's BEGIN.
    pub begin: u64,
    /// How the event relates to a new read of its table, which is an incremental snapshot that replaces the rows of
    /// copies. It goes into a header.
    pub part: Option<Part>,
}

impl Source {
    /// The GTID, or on a server without GTIDs the position of the transaction's BEGIN.
    pub(super) fn transaction_id(&self) -> Value {
        self.gtid.clone().map_or_else(|| format!("file={},pos={}", self.file, self.begin).into(), Value::String)
    }
}

/// Appends records to `envelopes`, which holds the batch that is being built.
pub(super) struct Events {
    pub envelopes: Envelopes,
    connector: &'static str,
    host: Arc<dyn TaskHost>,
    /// The schemas of the key and the value of a schema change record.
    schema_change: [Schema; 2],
    table_change: Schema,
}

impl Events {
    /// Builds Debezium's schemas. Values are filled in by position, so the order of the fields matters.
    pub(super) fn new(settings: &Settings, host: Arc<dyn TaskHost>) -> Result<Events> {
        // This is `mysql` or `mariadb`, as in the names of Debezium's schemas.
        let connector = settings.connector.name;
        let text = |name| optional(name, Type::String);
        let source = vec![
            text("table"),
            required("server_id", Type::Int64),
            text("gtid"),
            required("file", Type::String),
            required("pos", Type::Int64),
            required("row", Type::Int32),
            optional("thread", Type::Int64),
            text("query"),
        ];
        // This puts the fields that all connectors share, from `version` to `ts_ns`, before those above.
        let source = envelopes::source_schema(connector, source);

        // The schema of one entry of `tableChanges`, which describes a table after a DDL statement.
        let table_change = schema_changes::schema();
        let value = vec![
            Field::new("source", source.clone()),
            required("ts_ms", Type::Int64),
            text("databaseName"),
            text("schemaName"),
            text("ddl"),
            required("tableChanges", Type::Array(table_change.clone())),
        ];
        let schema_change = [("Key", vec![required("databaseName", Type::String)]), ("Value", value)]
            .map(|(part, fields)| structure(&format!("io.debezium.connector.{connector}.SchemaChange{part}"), fields));

        Ok(Events {
            envelopes: Envelopes::new(&settings.config, connector, source)?,
            connector,
            host,
            schema_change,
            table_change,
        })
    }

    /// A row of a snapshot (`r`), an insert (`c`) or a delete (`d`).
    pub(super) fn row(&mut self, op: &'static str, table: &Table, cells: &[Cell], source: &Source) -> Result<()> {
        let row = table.row(cells)?;
        // The pair is the row before and after the change. Only a key update has a header of its own.
        self.push(
            op,
            table,
            table.key(cells)?,
            if op == "d" { [row, Value::Null] } else { [Value::Null, row] },
            source,
            None,
        );
        Ok(())
    }

    /// Appends an update. If the key has changed, it appends a delete of the old key and an insert of the new one.
    pub(super) fn update(&mut self, table: &Table, old: &[Cell], new: &[Cell], source: &Source) -> Result<()> {
        let key = table.key(new)?;
        let before = table.row(old)?;
        let after = table.row(new)?;
        // If `skipped.operations` has `u`, a key update is not split, so that `push` skips it like any other update.
        if table.changes_key(old, new) && !self.envelopes.skips("u") {
            let old_key = table.key(old)?;
            // The delete has the new key in a header, and the insert has the old key.
            let [new_key_header, old_key_header] = envelopes::key_headers(&old_key, &key);
            self.push("d", table, old_key, [before, Value::Null], source, new_key_header);
            self.push("c", table, key, [Value::Null, after], source, old_key_header);
        } else if self.envelopes.skips_unchanged && before == after {
            self.skip(&table.id, source, "`skip.messages.without.change` leaves out the update");
        } else {
            self.push("u", table, key, [before, after], source, None);
        }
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
        if self.envelopes.skips(op) {
            return self.skip(&table.id, source, "`skipped.operations` leaves out the change");
        }
        // This counts the event in its transaction. The result is null without `provide.transaction.metadata`.
        let transaction = self.envelopes.count(&table.id, || source.transaction_id());
        // A truncate (`t`) has no row, and gets no header for a read.
        let read = source.part.filter(|_| op != "t").map(envelopes::read_header);
        let source = self.source(source, table.database.clone(), table.name.clone().into());
        // These headers let consumers follow renamed columns.
        let [ids, former_names] = table.column_headers.clone();
        let headers = [header, ids, former_names, read];
        self.envelopes.change(op, &table.topic, &table.envelope, key, [before, after, source, transaction], headers);
    }

    /// Reports one skipped event to the worker, which counts and logs it.
    pub(super) fn skip(&self, what: &str, source: &Source, reason: &str) {
        self.host.skip_at(&format_args!("{what} at {}:{}", source.file, source.pos), 1, reason);
    }

    /// Appends a DDL statement to the topic of schema changes, whose name is `topic.prefix`. A `name` without a table
    /// stands for a database, and has no entry in `tableChanges`. `definition` is the table after the statement, if
    /// known.
    pub(super) fn schema_change(
        &mut self,
        action: &str,
        name: &Name,
        definition: Option<&Definition>,
        ddl: &str,
        source: &Source,
    ) {
        let database = name.database.as_str();
        let table = Some(name.table.as_str()).filter(|table| !table.is_empty());
        let changes =
            Value::Array(Vec::from_iter(table.map(|_| {
                schema_changes::entry(&self.table_change, action, name, definition, &self.envelopes.no_list)
            })));
        let source = self.source(source, database.into(), table.into());
        // The null is `schemaName`, because MySQL has no schemas within a database.
        let value = vec![source, Value::Int64(now_us() / 1000), database.into(), Value::Null, ddl.into(), changes];
        let record = keyed(self.envelopes.prefix.clone(), &self.schema_change, database.into(), value);
        // One partition keeps all statements in order.
        self.envelopes.records.push(Record { partition: Some(0), headers: self.envelopes.headers.clone(), ..record });
    }

    /// The `source` field of a record, in the order of its schema. The null is `sequence`, which this connector does
    /// not set.
    fn source(&self, source: &Source, database: Text, table: Value) -> Value {
        let values = vec![
            VERSION.into(),
            Text::from_static(self.connector).into(),
            self.envelopes.prefix.clone().into(),
            Value::Int64(source.time_us / 1000),
            Text::from_static(source.marker).into(),
            database.into(),
            Value::Null,
            Value::Int64(source.time_us),
            Value::Int64(source.time_us.saturating_mul(1000)),
            table,
            Value::Int64(source.server_id.into()),
            source.gtid.clone().into(),
            source.file.clone().into(),
            Value::Int64(source.pos as i64),
            Value::Int32(source.row as i32),
            source.thread.map(i64::from).into(),
            source.query.clone().into(),
        ];
        Struct::new(self.envelopes.source.clone(), values).into()
    }
}
