//! The keys of the SQL source, and the settings that they give.

use std::time::Duration;

use connect_api::KeyType::{Boolean, Int, List, Long, String as Text};
use connect_api::{Config, ConfigError, Key, Pattern, Warnings};
use connector_support::inexact;
use jiff::tz::TimeZone;

use super::SHORT_NAME;
use super::tables::TableFilter;
use crate::sql::address::Address;
use crate::sql::database::TableName;
use crate::sql::dialect::Dialect;

const GRANULARITY: &str = "timestamp.granularity";

/// Keys of the JDBC sources that would change the results, with the values that are supported.
const UNSUPPORTED: &[(&str, &[&str])] = &[
    (GRANULARITY, &["connect_logical", "adaptive"]),
    ("transaction.isolation.mode", &["DEFAULT", "READ_COMMITTED", "REPEATABLE_READ"]),
    ("query.masked", &[]),
    ("jdbc.credentials.provider.class", &["io.confluent.connect.jdbc.util.DefaultJdbcCredentialsProvider"]),
];

/// Defines the source's keys, including those of the connection. An alias is an older name of a key. `default_under`
/// gives a key another default if `connector.class` names that class.
pub(super) fn keys() -> Vec<Key> {
    let own = vec![
        Key::new("mode", Text, "How new rows are found: bulk, incrementing, timestamp or timestamp+incrementing.")
            .one_of(&["bulk", "incrementing", "timestamp", "timestamp+incrementing"])
            .required(),
        Key::new("topic.prefix", Text, "The text before each table's name, or the whole topic of a query."),
        Key::new(
            "topic.name.adjustment.mode",
            Text,
            "Whether `_` or `_uXXXX` replaces what a topic's name cannot have.",
        )
        .one_of(&["underscore", "unicode"])
        .default("underscore"),
        Key::new("query", Text, "A query to read instead of tables."),
        Key::new("query.suffix", Text, "SQL to append to each query, such as a LIMIT."),
        Key::new("table.whitelist", List, "The names of the tables to read."),
        Key::new("table.blacklist", List, "The names of the tables to leave out."),
        Key::new("table.include.list", List, "Regular expressions for the qualified names of the tables to read."),
        Key::new("table.exclude.list", List, "Regular expressions for the qualified names of the tables to leave out."),
        Key::new("schema.pattern", Text, "A LIKE pattern for PostgreSQL's schemas."),
        Key::new("catalog.pattern", Text, "A LIKE pattern for MySQL's databases. The default is the URL's database."),
        Key::new("table.types", List, "The kinds of tables to read.")
            .one_of(&["TABLE", "VIEW", "PARTITIONED TABLE", "MATERIALIZED VIEW", "FOREIGN TABLE"])
            .default("TABLE"),
        Key::new("incrementing.column.name", Text, "The increasing column. The default is an integer primary key."),
        Key::new("incrementing.column.mapping", List, "Increasing columns by table, as `REGEX:COLUMN`."),
        Key::new("incrementing.initial", Long, "Without an offset, reads the rows after this number."),
        Key::new("timestamp.column.name", List, "The timestamp columns. The first that is not null counts."),
        Key::new("timestamp.columns.mapping", List, "Timestamp columns by table, as `REGEX:[COLUMN|COLUMN]`."),
        Key::new("timestamp.initial", Long, "Without an offset, reads the rows after this time in ms. -1 means now.")
            .alias("timestamp.initial.ms"),
        Key::new("timestamp.delay.interval.ms", Long, "How old a row must be, so that earlier ones have committed.")
            .within(0..=i32::MAX.into())
            .default("0"),
        Key::new("validate.non.null", Boolean, "Whether the mode's columns must be NOT NULL.").default("true"),
        Key::new("numeric.mapping", Text, "Which decimals become integers and doubles.").one_of(&[
            "none",
            "precision_only",
            "best_fit",
            "best_fit_eager_double",
        ]),
        Key::new("numeric.precision.mapping", Boolean, "The older form of numeric.mapping=precision_only."),
        Key::new("poll.interval.ms", Int, "The time between queries.").within(0..=i32::MAX.into()).default("5000"),
        Key::new("batch.max.rows", Int, "The most rows in a batch.")
            .within(1..=i32::MAX.into())
            .default("1000")
            .default_under("io.aiven.connect.jdbc.JdbcSourceConnector", "100"),
        Key::new("table.poll.interval.ms", Long, "The time between searches for new tables.")
            .within(1..=i32::MAX.into())
            .default("60000"),
        Key::new(GRANULARITY, Text, "`connect_logical` cuts times to milliseconds, and `adaptive` keeps microseconds.")
            .default("connect_logical")
            .default_under(SHORT_NAME, "adaptive"),
        inexact::key(&[SHORT_NAME]),
    ];
    [crate::sql::connection_keys(), own].concat()
}

/// The keys that are read without a definition. `TABLES_KEY` has the tables of one task.
pub(super) fn other_keys() -> Vec<&'static str> {
    UNSUPPORTED.iter().map(|(key, _)| *key).chain(["connection.*", super::TABLES_KEY]).collect()
}

/// The keys that have no effect in this configuration, such as those of a mode that is not selected.
pub(super) fn ineffective(config: &Config) -> Vec<ConfigError> {
    let mut found = Address::ineffective(config);
    for mode in ["incrementing", "timestamp"].into_iter().filter(|mode| !config.text("mode").contains(mode)) {
        let own = keys().into_iter().filter(|key| key.name.starts_with(mode) && config.get(&key.name).is_some());
        found.extend(own.map(|key| ConfigError::new(key.name, format!("it needs a `mode` with `{mode}`"))));
    }
    found
}

pub(super) fn unsupported(config: &Config) -> Vec<ConfigError> {
    crate::features::unsupported_keys(config, UNSUPPORTED)
}

/// Which decimal columns become integers or doubles. Each mapping includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NumericMapping {
    None,
    PrecisionOnly,
    BestFit,
    EagerDouble,
}

/// The columns that a mode follows.
pub(super) struct ColumnChoice {
    /// The configuration key from which `default` was read.
    pub key: &'static str,
    default: Vec<String>,
    by_table: Vec<(Pattern, Vec<String>)>,
}

impl ColumnChoice {
    /// Reads the default columns from `key`, and those for particular tables from `mapping_key`.
    fn new(config: &Config, key: &'static str, mapping_key: &str) -> Result<ColumnChoice, ConfigError> {
        let mapping = |entry: &str| {
            let (pattern, columns) = entry.rsplit_once(':').ok_or("use REGEX:COLUMN or REGEX:[COLUMN|COLUMN]")?;
            Ok((Pattern::new(pattern)?, columns.trim_matches(['[', ']']).split('|').map(Into::into).collect()))
        };
        let by_table: Result<_, String> = config.list(mapping_key).into_iter().map(mapping).collect();
        let by_table = by_table.map_err(|message| ConfigError::new(mapping_key, message))?;
        Ok(ColumnChoice { key, default: config.list(key).into_iter().map(Into::into).collect(), by_table })
    }

    /// The columns of the first pattern that matches the table, or else the default ones. `None` stands for the query.
    pub(super) fn names(&self, table: Option<&TableName>, database: &str) -> &[String] {
        let applies = |pattern| table.is_some_and(|table| super::tables::matches(pattern, table, database));
        self.by_table.iter().find(|(pattern, _)| applies(pattern)).map_or(&self.default, |(_, names)| names)
    }
}

pub(super) struct Settings {
    pub dialect: Dialect,
    /// The URL's database.
    pub database: String,
    pub zone: TimeZone,
    pub query: Option<String>,
    pub suffix: String,
    pub tables: TableFilter,
    pub topic_prefix: String,
    pub escapes_topics: bool,
    pub incrementing: Option<ColumnChoice>,
    pub timestamp: Option<ColumnChoice>,
    pub requires_not_null: bool,
    pub numeric_mapping: NumericMapping,
    pub keeps_microseconds: bool,
    /// Whether the source fails or waits instead of changing a value or missing a row.
    pub is_exact: bool,
    pub delay: Duration,
    pub poll_interval: Duration,
    pub max_rows: usize,
    pub warnings: Warnings,
}

impl Settings {
    pub(super) fn new(config: &Config) -> Result<Settings, ConfigError> {
        let address = Address::parse(config)?;
        // The query becomes a subquery, so neither it nor its suffix may end in a semicolon.
        let statement = |key| config.text(key).trim_end_matches([';', ' ', '\n']).to_owned();
        let choice = |mode, key, mapping_key| {
            config.text("mode").contains(mode).then(|| ColumnChoice::new(config, key, mapping_key)).transpose()
        };
        let timestamp = choice("timestamp", "timestamp.column.name", "timestamp.columns.mapping")?;
        // An incrementing column defaults to the primary key, but a timestamp column has no default.
        if timestamp.as_ref().is_some_and(|choice| choice.default.is_empty() && choice.by_table.is_empty()) {
            return Err(ConfigError::new("timestamp.column.name", "the mode needs this key"));
        }

        check_query(config)?;
        check_suffix(config)?;
        Ok(Settings {
            dialect: address.dialect,
            zone: crate::sql::time_zone(config, address.dialect)?,
            query: config.get("query").map(|_| statement("query")),
            suffix: statement("query.suffix"),
            tables: TableFilter::new(config, &address)?,
            database: address.database,
            topic_prefix: config.text("topic.prefix").to_owned(),
            escapes_topics: config.text("topic.name.adjustment.mode") == "unicode",
            incrementing: choice("incrementing", "incrementing.column.name", "incrementing.column.mapping")?,
            timestamp,
            requires_not_null: config.flag("validate.non.null"),
            numeric_mapping: match config.text("numeric.mapping") {
                "precision_only" => NumericMapping::PrecisionOnly,
                "" if config.flag("numeric.precision.mapping") => NumericMapping::PrecisionOnly,
                "best_fit" => NumericMapping::BestFit,
                "best_fit_eager_double" => NumericMapping::EagerDouble,
                _ => NumericMapping::None,
            },
            keeps_microseconds: config.text(GRANULARITY).eq_ignore_ascii_case("adaptive"),
            is_exact: inexact::stops(config),
            delay: config.millis("timestamp.delay.interval.ms"),
            poll_interval: config.millis("poll.interval.ms"),
            max_rows: config.count("batch.max.rows"),
            warnings: config.warnings().clone(),
        })
    }
}

/// Rejects a `query` together with a list of tables, or without the topic's name.
fn check_query(config: &Config) -> Result<(), ConfigError> {
    let lists = ["table.whitelist", "table.blacklist", "table.include.list", "table.exclude.list"];
    match (config.get("query"), lists.into_iter().find(|key| config.get(key).is_some())) {
        (Some(_), Some(key)) => Err(ConfigError::new(key, "use either this key or `query`")),
        (Some(_), None) if config.get("topic.prefix").is_none() => {
            Err(ConfigError::new("topic.prefix", "`query` needs this key, which names its topic"))
        }
        _ => Ok(()),
    }
}

/// Rejects a limit in the mode `timestamp`. The next query starts after the last timestamp, so it would skip the rows
/// of that time that a limit has cut off.
fn check_suffix(config: &Config) -> Result<(), ConfigError> {
    let mut words = config.text("query.suffix").split(|letter: char| !letter.is_ascii_alphabetic());
    // `ONLY` ends the standard form `FETCH FIRST n ROWS ONLY`.
    let has_limit = words.any(|word| word.eq_ignore_ascii_case("limit") || word.eq_ignore_ascii_case("only"));
    if has_limit && config.text("mode") == "timestamp" {
        let message = "a limit loses rows that share a timestamp; remove it, or use the mode timestamp+incrementing";
        return Err(ConfigError::new("query.suffix", message));
    }
    Ok(())
}
