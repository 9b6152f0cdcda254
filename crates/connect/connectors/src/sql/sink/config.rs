//! The keys of the SQL sink, and the settings that they give.
//!
//! The sink accepts the keys of Confluent's and of Debezium's JDBC sink. If `connector.class` names Debezium's, it
//! follows that sink's defaults.

use std::collections::BTreeMap;

use connect_api::KeyType::{Boolean, Int, List, String as Text};
use connect_api::{Config, ConfigError, Key, Pattern, Warnings};
use connector_support::{inexact, reused_offsets};
use jiff::tz::TimeZone;

use super::change::{PLACEHOLDERS, Unavailable};
use super::evolve::digest;
use super::{DEBEZIUM_CLASS, SHORT_NAME};
use crate::sql::address::Address;
use crate::sql::dialect::Dialect;

/// Keys of the JDBC sinks that would change the results, with the values that are supported.
const UNSUPPORTED: &[(&str, &[&str])] = &[
    ("collection.naming.strategy", &["io.debezium.sink.naming.DefaultCollectionNamingStrategy"]),
    ("table.naming.strategy", &["io.debezium.connector.jdbc.naming.DefaultTableNamingStrategy"]),
    ("column.naming.strategy", &["io.debezium.connector.jdbc.naming.DefaultColumnNamingStrategy"]),
    ("date.timezone", &["DB_TIMEZONE", "UTC"]),
    ("timestamp.precision.mode", &[]),
    ("jdbc.credentials.provider.class", &["io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider"]),
];

pub(super) fn keys() -> Vec<Key> {
    let own = vec![
        Key::new("insert.mode", Text, "The statement for a record. `multi` is the same as `insert`.")
            .one_of(&["insert", "upsert", "update", "multi"])
            .default("insert"),
        Key::new("pk.mode", Text, "Where the primary key comes from.")
            .one_of(&["none", "kafka", "record_key", "record_value"])
            .alias("primary.key.mode")
            .default("none"),
        Key::new("pk.fields", List, "The fields of the primary key.").alias("primary.key.fields"),
        Key::new("delete.enabled", Boolean, "Whether tombstones and delete events delete rows or are skipped."),
        Key::new("truncate.enabled", Boolean, "Whether truncate events delete all rows.").default("false"),
        Key::new("auto.create", Boolean, "Whether to create missing tables.").default("false"),
        Key::new(
            "auto.evolve",
            Boolean,
            "Whether to add missing columns, and to follow a captured table's migrations.",
        )
        .default("false"),
        Key::new("schema.evolution", Text, "`basic` sets auto.create and auto.evolve.").one_of(&["none", "basic"]),
        Key::new("table.name.format", Text, "The table, as `NAME` or `SCHEMA.NAME`, with placeholders.")
            .alias("collection.name.format")
            .default("${topic}"),
        Key::new("table.name.normalize", Boolean, "Whether `_` replaces all but letters and digits in the topic."),
        Key::new("topics.to.tables.mapping", List, "Pairs `TOPIC:NAME`. The name replaces the topic."),
        Key::new("fields.whitelist", List, "The value's fields to write, as `FIELD` or `TOPIC:FIELD`.")
            .alias("field.include.list"),
        Key::new("field.exclude.list", List, "The value's fields to leave out, as `FIELD` or `TOPIC:FIELD`."),
        Key::new(
            "replace.null.with.default",
            Boolean,
            "Whether a schema's default replaces null, except in change events.",
        )
        .default("true")
        .default_under(SHORT_NAME, "false"),
        Key::new(
            "table.exclusive",
            Boolean,
            "Whether a new read may remove rows from a table that the sink has not created.",
        )
        .default("true")
        .default_under(SHORT_NAME, "false"),
        Key::new("unavailable.value.placeholder", Text, "The value that stands for an unchanged TOAST column.")
            .default("__debezium_unavailable_value"),
        Key::new("integer.time.unit", Text, "The unit of integers without a logical type in time columns.").one_of(&[
            "seconds",
            "milliseconds",
            "microseconds",
            "nanoseconds",
            "guess",
        ]),
        Key::new("string.decimal.format", Text, "What strings without a schema contain in numeric columns.")
            .one_of(&["number", "base64"]),
        Key::new("string.binary.format", Text, "The encoding of strings that are written to binary columns.")
            .one_of(&["base64", "base64-url-safe", "hex"]),
        Key::new("delete.full.row", Boolean, "Whether delete events have the whole old row (REPLICA IDENTITY FULL)."),
        Key::new("batch.size", Int, "The most rows in one statement.")
            .within(0..=i32::MAX.into())
            .default("3000")
            .default_under(DEBEZIUM_CLASS, "500"),
        Key::new("quote.identifiers", Text, "Under Debezium's class name, `true` keeps the case of names."),
        reused_offsets::key(),
        inexact::key(&[SHORT_NAME]),
    ];
    [crate::sql::connection_keys(), own].concat()
}

/// The keys that are read without a definition.
pub(super) fn other_keys() -> Vec<&'static str> {
    UNSUPPORTED.iter().map(|(key, _)| *key).chain(["connection.*"]).collect()
}

pub(super) fn ineffective(config: &Config) -> Vec<ConfigError> {
    let mut found = Address::ineffective(config);
    if config.text("pk.mode") == "none" && config.get("pk.fields").is_some() {
        found.push(ConfigError::new("pk.fields", "it needs a `pk.mode`"));
    }
    if config.text("connector.class") != DEBEZIUM_CLASS {
        found
            .push(ConfigError::new("quote.identifiers", "it needs Debezium's class name; use `quote.sql.identifiers`"));
    }
    found
}

pub(super) fn unsupported(config: &Config) -> Vec<ConfigError> {
    crate::features::unsupported_keys(config, UNSUPPORTED)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Insert,
    Upsert,
    Update,
    /// An upsert that lacks some columns. An insert could violate NOT NULL even if the row exists, so it updates first.
    Patch,
    Delete,
    Truncate,
    /// An insert that leaves a row with the same key as it is. The sink uses it for the notes in its own side table.
    Note,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyMode {
    None,
    Kafka,
    RecordKey,
    RecordValue,
}

/// What happens to tombstones and delete events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Deletes {
    Apply,
    Skip,
    Reject,
}

/// The unit of an integer that has no logical type and is written to a time column.
#[derive(Clone, Copy)]
pub(super) enum TimeUnit {
    /// The key is not set, so any number but 0 is an invalid record.
    Unknown,
    Guess,
    /// The nanoseconds in one unit.
    Nanos(i128),
}

/// The content of a string that has no schema and is written to a numeric column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DecimalFormat {
    /// The key is not set. Text that may be a decimal in base64 is then an invalid record, unless it is plainly a
    /// number.
    Unknown,
    Number,
    Base64,
}

/// The encoding of a string that is written to a binary column.
#[derive(Clone, Copy)]
pub(super) enum BinaryFormat {
    /// The key is not set. A string with a schema is stored as UTF-8. Any other is base64, but invalid if it may be
    /// hex.
    Unknown,
    Base64,
    Base64Url,
    Hex,
}

pub(super) struct Settings {
    pub binary_format: BinaryFormat,
    pub time_unit: TimeUnit,
    pub decimal_format: DecimalFormat,
    pub dialect: Dialect,
    pub zone: TimeZone,
    pub action: Action,
    pub key_mode: KeyMode,
    pub key_fields: Vec<String>,
    pub deletes: Deletes,
    pub has_full_rows: bool,
    pub truncates: bool,
    pub creates_tables: bool,
    pub adds_columns: bool,
    pub naming: Naming,
    pub included: Vec<String>,
    pub excluded: Vec<String>,
    pub uses_defaults: bool,
    /// Recognizes the placeholder of a TOAST value that an update did not change.
    pub unavailable: Unavailable,
    pub max_rows: usize,
    /// Whether rows are keyed by topic, partition and offset, and must not replace other rows with a reused offset.
    pub checks_reuse: bool,
    /// Whether a transform takes each record's topic from its content.
    pub routes_by_content: bool,
    /// The patterns and replacements of the `RegexRouter` transforms, to derive the table of another topic.
    pub routers: Vec<(Pattern, String)>,
    /// Whether another transform may rename topics.
    pub has_other_router: bool,
    /// Whether the worker or a transform may drop a row before it reaches the task. The source's row count then does
    /// not show that the table lacks rows.
    pub may_drop_rows: bool,
    /// A hash of the connection's URL, without its parameters. It goes into the metadata of committed offsets, where it
    /// lets a sink recognize another one that writes the same table.
    pub database: String,
    /// Whether no application adds rows to the tables, even to those that the sink has not created.
    pub owns_tables: bool,
    /// Whether the sink fails instead of letting the database change a value or other rows.
    pub is_exact: bool,
    pub warnings: Warnings,
}

pub(super) struct Naming {
    pub schema_format: Option<String>,
    pub table_format: String,
    pub by_topic: BTreeMap<String, String>,
    /// The characters of a topic that `_` replaces.
    pub replaced: &'static [char],
    pub is_lower_case: bool,
}

impl Settings {
    /// Reads the settings of a task, and rejects combinations that cannot work.
    pub(super) fn new(config: &Config) -> Result<Settings, ConfigError> {
        let dialect = Address::parse(config)?.dialect;
        let is_debezium = config.text("connector.class") == DEBEZIUM_CLASS;
        let list = |key| config.list(key).into_iter().map(Into::into).collect();
        let evolves = config.text("schema.evolution") == "basic";
        let transform = |alias: &str, key: &str| config.text(&format!("transforms.{alias}.{key}")).trim();
        let transforms = || config.list("transforms").into_iter().map(|alias| (alias, transform(alias, "type")));
        let router = |(alias, _)| {
            Some((Pattern::new(transform(alias, "regex")).ok()?, transform(alias, "replacement").to_owned()))
        };

        let mut settings = Settings {
            time_unit: match config.text("integer.time.unit") {
                "seconds" => TimeUnit::Nanos(1_000_000_000),
                "milliseconds" => TimeUnit::Nanos(1_000_000),
                "microseconds" => TimeUnit::Nanos(1000),
                "nanoseconds" => TimeUnit::Nanos(1),
                "guess" => TimeUnit::Guess,
                _ => TimeUnit::Unknown,
            },
            decimal_format: match config.text("string.decimal.format") {
                "number" => DecimalFormat::Number,
                "base64" => DecimalFormat::Base64,
                _ => DecimalFormat::Unknown,
            },
            binary_format: match config.text("string.binary.format") {
                "base64" => BinaryFormat::Base64,
                "base64-url-safe" => BinaryFormat::Base64Url,
                "hex" => BinaryFormat::Hex,
                _ => BinaryFormat::Unknown,
            },
            has_full_rows: config.flag("delete.full.row"),
            dialect,
            zone: crate::sql::time_zone(config, dialect)?,
            action: match config.text("insert.mode") {
                "upsert" => Action::Upsert,
                "update" => Action::Update,
                _ => Action::Insert,
            },
            key_mode: match config.text("pk.mode") {
                "kafka" => KeyMode::Kafka,
                "record_key" => KeyMode::RecordKey,
                "record_value" => KeyMode::RecordValue,
                _ => KeyMode::None,
            },
            key_fields: list("pk.fields"),
            // If the key is not set, a delete is an invalid record. Under Debezium's class name it is skipped instead.
            deletes: match config.get("delete.enabled") {
                Some("true") => Deletes::Apply,
                None if !is_debezium => Deletes::Reject,
                _ => Deletes::Skip,
            },
            truncates: config.flag("truncate.enabled"),
            creates_tables: evolves || config.flag("auto.create"),
            adds_columns: evolves || config.flag("auto.evolve"),
            naming: Naming::new(config, dialect, is_debezium)?,
            included: list("fields.whitelist"),
            excluded: list("field.exclude.list"),
            uses_defaults: config.flag("replace.null.with.default"),
            unavailable: Unavailable::new(config.text("unavailable.value.placeholder")),
            max_rows: config.count("batch.size").max(1),
            checks_reuse: config.text("pk.mode") == "kafka" && !reused_offsets::overwrites(config),
            routes_by_content: config.routes_by_content(),
            routers: transforms().filter(|(_, class)| class.ends_with("RegexRouter")).filter_map(router).collect(),
            has_other_router: transforms()
                .any(|(_, class)| class.contains("Router") && !class.ends_with("RegexRouter")),
            // Only these two transforms are known to keep every row.
            may_drop_rows: config.text("errors.tolerance").trim().eq_ignore_ascii_case("all")
                || !transforms().all(|(_, class)| {
                    ["RegexRouter", "ExtractNewRecordState"].iter().any(|name| class.ends_with(name))
                }),
            database: digest(config.text("connection.url").split('?').next().unwrap_or_default()),
            owns_tables: config.flag("table.exclusive"),
            is_exact: inexact::stops(config),
            warnings: config.warnings().clone(),
        };

        // These are the default names of the key columns for a record's topic, partition and offset.
        if settings.key_mode == KeyMode::Kafka && settings.key_fields.is_empty() {
            settings.key_fields = ["__connect_topic", "__connect_partition", "__connect_offset"].map(Into::into).into();
        }
        settings.check()?;
        // Two topics must not get the same table only because their names are adjusted. A task sees only its own
        // topics, so all are checked here, unless a transform may rename them.
        if config.get("transforms").is_none() {
            settings.naming.check_topics(&config.list("topics"), dialect)?;
        }
        Ok(settings)
    }

    /// Whether the table of such records is meant to equal their source. Others keep a history, or deleted rows.
    /// `has_key` says whether the records have keys. A table without a key can mirror only a source without one.
    pub(super) fn mirrors_source(&self, has_key: bool) -> bool {
        !self.routes_by_content
            && match self.key_mode {
                KeyMode::None => !has_key,
                KeyMode::Kafka => false,
                KeyMode::RecordKey | KeyMode::RecordValue => {
                    self.action == Action::Upsert && self.deletes == Deletes::Apply
                }
            }
    }

    /// Whether the sink notes the rows of a new read, and waits at its end. In a new read, change capture sends all
    /// rows of a table again, and the sink then removes the others.
    pub(super) fn follows_reads(&self, has_key: bool) -> bool {
        self.mirrors_source(has_key) && !self.has_other_router
    }

    /// Whether the sink gives the columns of captured tables their sources' types.
    pub(super) fn evolves_types(&self) -> bool {
        // SQLite cannot alter a column's type.
        self.creates_tables && self.adds_columns && self.dialect != Dialect::Sqlite
    }

    /// Rejects a `pk.mode` that does not give the key which the other settings need.
    fn check(&self) -> Result<(), ConfigError> {
        let (key, message) = match self.key_mode {
            KeyMode::None if self.action != Action::Insert => ("pk.mode", "upserts and updates need a primary key"),
            KeyMode::None | KeyMode::Kafka if self.deletes == Deletes::Apply => {
                ("pk.mode", "delete.enabled needs `record_key` or `record_value`")
            }
            KeyMode::Kafka if self.key_fields.len() != 3 => {
                ("pk.fields", "pk.mode=kafka needs three names, for the topic, the partition and the offset")
            }
            _ => return Ok(()),
        };
        Err(ConfigError::new(key, message))
    }
}

impl Naming {
    /// Parses `table.name.format` and the keys that adjust the names of tables.
    fn new(config: &Config, dialect: Dialect, is_debezium: bool) -> Result<Naming, ConfigError> {
        let invalid = |message: &str| ConfigError::new("table.name.format", message);
        // Only dots outside of placeholders separate names.
        // So a NUL stands in for the dots of the placeholders during the split.
        let hide_dot = |format: String, name: &&str| format.replace(name, &name.replace('.', "\0"));
        let format = PLACEHOLDERS.iter().fold(config.text("table.name.format").to_owned(), hide_dot);
        let mut parts: Vec<String> = format.split('.').map(|part| part.replace('\0', ".")).collect();
        let without_placeholders =
            |part: &String| PLACEHOLDERS.iter().fold(part.clone(), |text, name| text.replace(name, ""));
        if parts.iter().any(|part| without_placeholders(part).contains("${")) {
            return Err(invalid(&format!("the placeholders are {}", PLACEHOLDERS.join(", "))));
        }

        // In PostgreSQL, a database's name may come first. It is ignored, because the connection selects the database.
        let max_parts = match dialect {
            Dialect::Postgres => 3,
            Dialect::MySql => 2,
            Dialect::Sqlite => 1,
        };
        if parts.len() > max_parts || parts.iter().any(String::is_empty) {
            return Err(invalid("use NAME, or SCHEMA.NAME in PostgreSQL and MySQL"));
        }

        let pair = |entry: &str| entry.split_once(':').map(|(topic, name)| (topic.to_owned(), name.to_owned()));
        let by_topic: Option<_> = config.list("topics.to.tables.mapping").into_iter().map(pair).collect();
        Ok(Naming {
            table_format: parts.pop().unwrap_or_default(),
            schema_format: parts.pop(),
            by_topic: by_topic.ok_or_else(|| ConfigError::new("topics.to.tables.mapping", "use TOPIC:NAME"))?,
            replaced: match (config.flag("table.name.normalize"), is_debezium) {
                (true, _) => &['.', '-'],
                (false, true) => &['.'],
                (false, false) => &[],
            },
            // The sink always quotes names, so it imitates how PostgreSQL folds an unquoted one.
            is_lower_case: dialect == Dialect::Postgres
                && (config.text("quote.sql.identifiers") == "never"
                    || is_debezium && !config.flag("quote.identifiers")),
        })
    }
}
