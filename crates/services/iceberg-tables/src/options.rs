//! The keys `vltava.table.*` of a topic.

use std::collections::BTreeMap;
use std::time::Duration;

use config::Scope;
use config::table_options::{DeclaredColumn, PartitionBy, table_name};
use iceberg::Table;

pub(crate) const PREFIX: &str = "vltava.table.";
/// The table property with the topic's name. A catalog may ignore case, and so give two topics one table.
pub(crate) const TOPIC_PROPERTY: &str = "vltava.topic";
/// The table property with the highest field id of a table that was created in advance.
pub(crate) const ADOPTED_PROPERTY: &str = "vltava.last-adopted-field-id";
/// The table property which says that such a table had rows.
pub(crate) const ADOPTED_ROWS_PROPERTY: &str = "vltava.adopted-rows";

/// Whether the table may have rows. A snapshot without a row count is taken to have some.
pub(crate) fn has_rows(table: &Table) -> bool {
    table.metadata.snapshot().is_some_and(|snapshot| snapshot.count("total-records") != Some(0))
}

/// The topic to which a table belongs, and whose ACLs it has.
pub(crate) fn topic_of(table: &Table) -> &str {
    table.metadata.properties.get(TOPIC_PROPERTY).unwrap_or(&table.name)
}

/// How values are decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Auto,
    Registry,
    Json,
    Bytes,
}

/// What a table holds. It is fixed when the table is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Every record.
    Append,
    /// The last record of each key. Among the last records of several partitions, the newest timestamp decides.
    Upsert,
    /// The last record of each key in each partition, as after compaction.
    UpsertByPartition,
    /// The rows that Debezium's events describe, by their key.
    Changes,
    /// The same with keys that are 64-bit numbers. From 2^24 on, these look as if they began with a schema id.
    ChangesByNumber,
}

impl Mode {
    /// The table property.
    pub(crate) const PROPERTY: &str = "vltava.mode";

    pub(crate) fn name(self) -> &'static str {
        match self {
            Mode::Append => "append",
            Mode::Upsert => "upsert",
            Mode::UpsertByPartition => "upsert-by-partition",
            Mode::Changes => "changes",
            Mode::ChangesByNumber => "changes-by-number",
        }
    }

    pub(crate) fn has_change_events(self) -> bool {
        matches!(self, Mode::Changes | Mode::ChangesByNumber)
    }

    /// `None` for a table that this service does not write from this topic.
    pub(crate) fn for_topic(table: &Table, topic: &str) -> Option<Mode> {
        Mode::of(table).filter(|_| topic_of(table) == topic)
    }

    /// `None` for a table that this service does not write.
    pub(crate) fn of(table: &Table) -> Option<Mode> {
        let name = table.metadata.properties.get(Mode::PROPERTY)?;
        let modes = [Mode::Append, Mode::Upsert, Mode::UpsertByPartition, Mode::Changes, Mode::ChangesByNumber];
        modes.into_iter().find(|mode| mode.name() == name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// The mode for records that are no change events. `None` is `auto`.
    pub(crate) mode: Option<Mode>,
    pub(crate) format: Format,
    /// Empty for the topic's name.
    name: String,
    pub(crate) columns: Vec<DeclaredColumn>,
    partition_by: Vec<PartitionBy>,
    pub(crate) commit_interval: Duration,
    pub(crate) retention_ms: Option<i64>,
}

impl Options {
    /// Parses a topic's `values`, whose keys lack the `PREFIX`. A missing key has its default from the topic keys'
    /// definitions. The values must be valid already, so the fallbacks after parsing do not apply in practice.
    pub(crate) fn new(values: &BTreeMap<String, String>) -> Options {
        let text = |name: &str| {
            let default = || config::find(Scope::Topic, &format!("{PREFIX}{name}"))?.default_text();
            values.get(name).map(|value| value.trim()).or_else(default).unwrap_or_default()
        };
        // The remaining value of both `format` and `mode` is `auto`. The modes for change events cannot be configured.
        let formats = [("registry", Format::Registry), ("json", Format::Json), ("bytes", Format::Bytes)];
        Options {
            mode: [Mode::Append, Mode::Upsert, Mode::UpsertByPartition]
                .into_iter()
                .find(|mode| mode.name() == text("mode")),
            format: formats
                .iter()
                .find(|(name, _)| *name == text("format"))
                .map_or(Format::Auto, |(_, format)| *format),
            name: text("name").to_owned(),
            columns: DeclaredColumn::parse_list(text("columns")).unwrap_or_default(),
            partition_by: PartitionBy::parse_list(text("partition.by")).unwrap_or_default(),
            commit_interval: Duration::from_millis(text("commit.interval.ms").parse().unwrap_or(u64::from(u32::MAX))),
            // A negative value means that rows are kept forever.
            retention_ms: text("retention.ms").parse().ok().filter(|retention| *retention >= 0),
        }
    }

    /// The table's name: the template `vltava.table.name` with the topic filled in. It is the topic's own name if the
    /// template is empty, or if the result is no valid name, such as one that is too long.
    pub(crate) fn table_name(&self, topic: &str) -> String {
        table_name(&self.name, topic).unwrap_or_else(|| topic.to_owned())
    }

    /// The items by which a table of this mode is partitioned. An item with an empty path stands for the record's
    /// timestamp, and only an append table uses it. An upsert can hit a row of any age, so the timestamps would only
    /// spread its deletes.
    pub(crate) fn partition_by(&self, mode: Mode) -> impl Iterator<Item = &PartitionBy> {
        self.partition_by.iter().filter(move |item| mode == Mode::Append || !item.path.is_empty())
    }

    /// Whether a writer must start again to apply the other options.
    pub(crate) fn needs_new_writer(&self, other: &Options) -> bool {
        self.name != other.name || self.columns != other.columns
    }
}
