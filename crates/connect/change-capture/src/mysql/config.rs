//! The connector's keys, and their values in the form that the task uses.

use std::fmt::Display;

use connect_api::{Config, ConfigError, ConnectorContext, Key, KeyType, Result};
use connector_support::inexact;

use super::MySqlConnector;
use super::catalog::{Column, Name, SqlType};
use super::connection::{Endpoint, INITIAL_STATEMENTS, SSL_MODE};
use crate::debezium::keys::{self, choice, flag, ignored, number, text};
use crate::debezium::selection::{Filter, Patterns, Selection};
use crate::incremental;

pub(super) const FAILURE_MODE: &str = "event.processing.failure.handling.mode";
pub(super) const ACCEPTED_DDL: &str = "inexact.copy.accepted.ddl";
const SYSTEM_DATABASES: [&str; 4] = ["mysql", "information_schema", "performance_schema", "sys"];

/// Debezium's keys that are not supported, each with the values that change nothing and are therefore accepted.
const UNSUPPORTED: keys::Unsupported = &[
    (
        "sourceinfo.struct.maker",
        &[
            "io.debezium.connector.mysql.MySqlSourceInfoStructMaker",
            "io.debezium.connector.mariadb.MariaDbSourceInfoStructMaker",
        ],
    ),
    ("table.ignore.builtin", &["true"]),
    (
        "topic.naming.strategy",
        &["io.debezium.schema.DefaultTopicNamingStrategy", "io.debezium.schema.DefaultUnicodeTopicNamingStrategy"],
    ),
];

const TUNING: &str = "max.queue.size max.queue.size.in.bytes poll.interval.ms snapshot.max.threads snapshot.fetch.size \
    snapshot.delay.ms binlog.buffer.size connect.timeout.ms connect.keep.alive connect.keep.alive.interval.ms \
    min.row.count.to.stream.results use.nongraceful.disconnect database.allowPublicKeyRetrieval database.protocol \
    database.jdbc.driver binlog.net.read.timeout binlog.net.write.timeout";
const HISTORY: &str = "schema.history.internal schema.history.internal.kafka.topic \
    schema.history.internal.kafka.bootstrap.servers schema.history.internal.skip.unparseable.ddl \
    database.history.kafka.topic database.history.kafka.bootstrap.servers inconsistent.schema.handling.mode";

/// The definitions of the connector's keys. The default of a `choice` is its first value.
pub(super) fn keys(connector: MySqlConnector) -> Vec<Key> {
    let lists = [("database", "database names"), ("table", "`DATABASE.TABLE`"), ("column", "`DATABASE.TABLE.COLUMN`")];
    [
        connection_keys(connector),
        binlog_keys(),
        keys::capture_keys(),
        keys::selection_keys(&lists),
        keys::record_keys(),
        type_keys(connector),
        incremental::keys(),
        ignored(TUNING, "it tunes Debezium's implementation"),
        ignored(HISTORY, "the definitions of the tables are in the binlog or in the source offsets"),
        ignored("database.connectionTimeZone database.serverTimezone", "timestamps are always read in UTC"),
    ]
    .concat()
}

/// The names and patterns of the keys that are read without a definition in `keys`.
pub(super) fn other_keys() -> Vec<&'static str> {
    keys::other_keys(UNSUPPORTED).into_iter().chain(CONVERTER_KEYS).collect()
}

const CONVERTER_KEYS: [&str; 3] = ["*.type", "*.selector", "*.length.checker"];

/// The keys that would have no effect in this configuration. It also finds the keys of a converter that `converters`
/// does not list.
pub(super) fn ineffective(config: &Config) -> Vec<ConfigError> {
    let is_stray = |key: &&String| {
        // The `*` of a pattern is the converter's name, which has no dots.
        let name = CONVERTER_KEYS.iter().find_map(|pattern| key.strip_suffix(&pattern[1..]));
        name.is_some_and(|name| !name.contains('.') && !config.list("converters").contains(&name))
    };
    let stray = config.properties().keys().filter(is_stray);
    stray.map(|key| ConfigError::new(key, "`converters` does not list it")).chain(keys::ineffective(config)).collect()
}

fn connection_keys(connector: MySqlConnector) -> Vec<Key> {
    let password = |name, doc| Key::new(name, KeyType::Password, doc);
    let modes = Vec::from_iter(
        "preferred disabled required verify_ca verify_identity disable trust verify-ca verify-full".split(' '),
    );
    vec![
        text("database.hostname", "The host name or address of the server.").required(),
        number("database.port", "3306", 1..=65_535, "The server's port."),
        text("database.user", "A user who can read the tables and the binlog.").required(),
        password("database.password", "The user's password."),
        Key::new("database.server.id", KeyType::Long, "An id that no server, replica or other connector has.")
            .within(1..=u32::MAX.into())
            .required(),
        // `default_under` sets the default for one value of `connector.class`: Debezium's class, or the short name.
        choice(SSL_MODE, &modes, "Whether to use TLS, and what to verify.")
            .default_under(connector.class, if connector.name == "mariadb" { "disable" } else { "preferred" }),
        text(
            "database.ssl.truststore",
            "The trusted CAs as PEM, PKCS#12 or JKS. The default is the system trust store.",
        ),
        password("database.ssl.truststore.password", "The password of the trust store."),
        text("database.ssl.keystore", "The client's key and certificate as PEM, PKCS#12 or JKS."),
        password("database.ssl.keystore.password", "The password of the key store."),
        text(
            INITIAL_STATEMENTS,
            "Statements for each new SQL connection. `;` separates them, and `;;` is a semicolon.",
        ),
    ]
}

fn binlog_keys() -> Vec<Key> {
    let snapshots = "initial always initial_only no_data schema_only never when_needed recovery schema_only_recovery";
    let locks =
        ["minimal", "minimal_at_least_once", "minimal_percona", "minimal_percona_no_table_locks", "extended", "none"];
    vec![
        choice("snapshot.mode", &Vec::from_iter(snapshots.split(' ')), "When the connector reads the existing rows."),
        choice("snapshot.locking.mode", &locks, "Whether a snapshot blocks writers for a moment, throughout or never."),
        number("snapshot.lock.timeout.ms", "1000", 0..=i32::MAX.into(), "How long a snapshot waits for its lock.")
            .default_under(super::MYSQL.class, "10000")
            .default_under(super::MARIADB.class, "10000"),
        flag("include.schema.changes", "true", "Writes DDL to the topic whose name is `topic.prefix`."),
        flag(
            "schema.history.internal.store.only.captured.tables.ddl",
            "false",
            "Writes only the DDL of captured tables.",
        ),
        flag("include.query", "false", "Adds the statement of a change to its `source`, if the binlog has it."),
        text(
            "gtid.source.includes",
            "Patterns for the server UUIDs, or `DOMAIN-SERVER` ids, whose changes to capture.",
        ),
        text(
            "gtid.source.excludes",
            "Patterns for the server UUIDs, or `DOMAIN-SERVER` ids, whose changes to leave out.",
        ),
        flag("gtid.source.filter.dml.events", "true", "Whether the two lists of GTID sources leave out changes."),
        choice(
            FAILURE_MODE,
            &["fail", "warn", "skip", "ignore"],
            "Whether a change that cannot be read fails the task.",
        )
        .alias("event.deserialization.failure.handling.mode"),
    ]
}

fn type_keys(connector: MySqlConnector) -> Vec<Key> {
    let times = ["adaptive_time_microseconds", "connect", "isostring", "microseconds", "nanoseconds"];
    vec![
        choice("decimal.handling.mode", &["precise", "double", "string"], "The type of DECIMAL values."),
        choice("bigint.unsigned.handling.mode", &["long", "precise"], "BIGINT UNSIGNED as int64 or as a decimal."),
        choice("tinyint.handling.mode", &["int8", "int16"], "TINYINT as in Debezium 3.7.1 or in older versions."),
        choice("time.precision.mode", &times, "The type of DATE, TIME and DATETIME values."),
        choice("binary.handling.mode", &["bytes", "base64", "base64-url-safe", "hex"], "The type of binary values."),
        choice("json.string.formatting.mode", &["legacy", "database"], "MySQL's JSON without or with its spaces."),
        flag("enable.time.adjuster", "false", "Moves the years 0 to 99 to the range from 1970 to 2069.")
            .default_under(connector.class, "true"),
        Key::new("converters", KeyType::List, "Names whose `NAME.type` is Debezium's TinyIntOneToBooleanConverter."),
        text("column.propagate.source.type", "Patterns for `DATABASE.TABLE.COLUMN`. Their schemas get the SQL type."),
        text("datatype.propagate.source.type", "Patterns for `DATABASE.TABLE.TYPE`. Their schemas get the SQL type."),
        keys::failure_key(),
        inexact::key(&[connector.name]),
        text(ACCEPTED_DDL, "Patterns for the text or `FILE:POSITION` of DDL that does not stop a `strict` task."),
    ]
}

/// A checked configuration.
pub(super) struct Settings {
    pub connector: MySqlConnector,
    pub config: Config,
    pub endpoint: Endpoint,
    /// The databases, tables and columns that are captured.
    pub selection: Selection,
    /// The filter on the server that a change comes from. `None` if neither list of GTID sources is set.
    pub gtid_sources: Option<Filter>,
    /// The table into which a user inserts commands for the connector, such as a request for an incremental snapshot.
    /// `None` if it is not set, or if the signal channel `source` is off.
    pub signal_table: Option<Name>,
    pub includes_query: bool,
    /// The columns whose schemas get their SQL type, selected by name here and by type in `propagated_types`.
    pub propagated_columns: Patterns,
    pub propagated_types: Patterns,
    /// Whether the task fails, instead of warning, at an event after which a sink's copy of a table may differ from
    /// the source. It is true unless `inexact.copy.handling.mode` is `warn`.
    pub is_exact: bool,
    /// The DDL statements that do not cause such a failure.
    pub accepted_ddl: Patterns,
    /// For each converter, its columns and whether they must be TINYINT(1).
    booleans: Vec<(Patterns, bool)>,
}

impl Settings {
    /// Checks the configuration, and loads the TLS files.
    pub(super) async fn load(connector: MySqlConnector, context: &ConnectorContext) -> Result<Settings, ConfigError> {
        let config = &context.config;
        // These reject invalid characters in the keys that form topic names, `auto.repair` with settings that leave out
        // changes, and the unsupported keys of Debezium.
        keys::check_topic_names(config)?;
        incremental::check(config)?;
        keys::check_supported(config, UNSUPPORTED)?;
        // Yields the converter's column patterns, and whether its columns must be TINYINT(1).
        let converter = |name: &str| {
            if !config.text(&format!("{name}.type")).trim().ends_with(".converters.TinyIntOneToBooleanConverter") {
                let message = "only TinyIntOneToBooleanConverter is supported; use a transform for other conversions";
                return Err(ConfigError::new("converters", message));
            }
            let checks_length = !config.text(&format!("{name}.length.checker")).eq_ignore_ascii_case("false");
            Ok((Patterns::of(config, &format!("{name}.selector"))?, checks_length))
        };
        let signal_table = |name: String| {
            let name = name.replace('`', "").split_once('.').map(|(database, table)| Name::new(database, table));
            name.ok_or_else(|| ConfigError::new(incremental::SIGNAL_TABLE, "use the form DATABASE.TABLE"))
        };

        let include = "gtid.source.includes";
        let exclude = "gtid.source.excludes";
        // The endpoint has the server's address, the credentials and the TLS settings.
        let endpoint = Endpoint::load(context).await?;
        Ok(Settings {
            selection: Selection::new(config, "database")?,
            gtid_sources: config
                .get(include)
                .or(config.get(exclude))
                .map(|_| Filter::of(config, include, exclude))
                .transpose()?,
            signal_table: incremental::signal_table(config).map(signal_table).transpose()?,
            includes_query: config.flag("include.query"),
            propagated_columns: Patterns::of(config, "column.propagate.source.type")?,
            propagated_types: Patterns::of(config, "datatype.propagate.source.type")?,
            is_exact: inexact::stops(config),
            accepted_ddl: Patterns::of(config, ACCEPTED_DDL)?,
            booleans: config.list("converters").into_iter().map(converter).collect::<Result<_, _>>()?,
            config: config.clone(),
            connector,
            endpoint,
        })
    }

    /// Warns once for each kind of problem of a table or column.
    pub(super) fn warn(&self, subject: impl Display, kind: &str, message: impl Display) {
        self.config.warnings().warn(&format!("{subject} ({kind})"), message);
    }

    /// Reports an event after which copies, the tables that sinks build from the events, differ from their source. A
    /// snapshot of `table` repairs them.
    pub(super) fn copy_differs(&self, subject: impl Display, kind: &str, table: Option<&str>, message: impl Display) {
        self.config.warnings().copy_differs(&format!("{subject} ({kind})"), table, message);
    }

    /// Fails or warns, as configured, where Debezium continues with a copy that may differ.
    pub(super) fn inexact(&self, subject: impl Display, kind: &str, message: impl Display) -> Result<()> {
        if self.is_exact {
            return Err(inexact::failure(subject, message));
        }
        self.warn(subject, kind, message);
        Ok(())
    }

    pub(super) fn snapshot_mode(&self) -> &str {
        self.config.text("snapshot.mode")
    }

    pub(super) fn takes_snapshot(&self) -> bool {
        matches!(self.snapshot_mode(), "initial" | "always" | "initial_only" | "when_needed")
    }

    pub(super) fn streams(&self) -> bool {
        self.snapshot_mode() != "initial_only"
    }

    /// Whether a task takes a new snapshot if the server cannot send the changes after its offset.
    pub(super) fn starts_again_after_gap(&self) -> bool {
        matches!(self.snapshot_mode(), "when_needed" | "always")
    }

    pub(super) fn captures_database(&self, name: &Name) -> Result<bool> {
        Ok(!is_system(name) && self.selection.schemas.allows(&name.database)?)
    }

    pub(super) fn captures(&self, name: &Name) -> Result<bool> {
        Ok(!is_system(name) && self.selection.captures(&name.database, &name.table)?)
    }

    /// False if each pattern of `table.include.list` starts with the plain name of another database.
    pub(super) fn may_list_tables_of(&self, database: &str) -> bool {
        let list = self.config.text("table.include.list").to_lowercase();
        let database = database.to_lowercase();
        let may_match = |pattern: &str| {
            // A pattern without a dot is taken to match `DATABASE.TABLE` only through an escape or a character class.
            let Some((start, rest)) = pattern.split_once('.') else { return pattern.contains(['\\', '[']) };
            let start = start.trim().trim_start_matches('^').trim_end_matches('\\');
            let is_plain = |letter: char| letter.is_alphanumeric() || "_-".contains(letter);
            // The first dot may be a wildcard. So a start that is only a prefix of the database's name counts too, if
            // the rest can still match the real dot.
            !start.chars().all(is_plain)
                || database.strip_prefix(start).is_some_and(|end| end.is_empty() || rest.contains(['*', '+', '.']))
        };
        list.trim().is_empty() || list.split([',', '|']).any(may_match)
    }

    /// Whether the stream needs the table's rows.
    pub(super) fn reads(&self, name: &Name) -> bool {
        // A table whose match fails with an error counts as needed, so that the error is reported when its rows arrive.
        self.signal_table.as_ref() == Some(name) || self.captures(name) != Ok(false)
    }

    /// Whether a converter makes this column a boolean. `id` is its `DATABASE.TABLE.COLUMN`.
    pub(super) fn is_boolean(&self, id: &str, column: &Column) -> Result<bool> {
        let is_tiny = matches!(column.sql, SqlType::Integer { width: 1, .. });
        let mut converters = self
            .booleans
            .iter()
            .filter(|(_, checks_length)| is_tiny && (!*checks_length || column.declared.contains("(1)")));
        converters.try_fold(false, |found, (selector, _)| Ok(found || selector.includes(id)?))
    }
}

pub(super) fn is_system(name: &Name) -> bool {
    SYSTEM_DATABASES.contains(&&*name.database)
}
