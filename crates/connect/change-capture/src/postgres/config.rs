//! The connector's keys, and their values in the form that the task uses.

use std::fmt::Display;
use std::time::Duration;

use connect_api::{Config, ConfigError, ConnectorContext, Key, KeyType};
use connector_support::inexact;
use connector_support::net::{ConfiguredFile, TlsFiles};

use super::connection::{Endpoint, SSL_MODES, Tls};
use super::types::Modes;
use crate::debezium::keys::{self, capture_keys, choice, flag, number, record_keys, selection_keys, text};
use crate::debezium::selection::Selection;
use crate::incremental;

/// Debezium's keys that this connector does not implement, each with the values that it still accepts.
pub(super) const UNSUPPORTED: keys::Unsupported = &[
    ("column.propagate.source.type", &[]),
    ("database.initial.statements", &[]),
    ("datatype.propagate.source.type", &[]),
    ("converters", &[]),
    ("database.sslfactory", &[]),
    ("flush.lsn.source", &["true"]),
    ("lsn.flush.mode", &["connector", "connector_and_driver"]),
    ("slot.stream.params", &[]),
    ("sourceinfo.struct.maker", &["io.debezium.connector.postgresql.PostgresSourceInfoStructMaker"]),
    ("table.ignore.builtin", &["true"]),
    (
        "topic.naming.strategy",
        &["io.debezium.schema.SchemaTopicNamingStrategy", "io.debezium.schema.SchemaUnicodeTopicNamingStrategy"],
    ),
    ("xmin.fetch.interval.ms", &["0"]),
];

pub(super) const SHORT_NAME: &str = "postgres";
pub(super) const VIA_ROOT: &str = "publish.via.partition.root";

/// Keys of Debezium that change no record.
const TUNING: &str = "max.queue.size max.queue.size.in.bytes poll.interval.ms snapshot.max.threads snapshot.fetch.size \
    snapshot.delay.ms snapshot.lock.timeout.ms status.update.interval.ms slot.max.retries slot.retry.delay.ms \
    database.tcpKeepAlive";

pub(super) fn keys() -> Vec<Key> {
    let tuning = keys::ignored(TUNING, "it tunes Debezium's implementation");
    let lists = [
        ("schema", "schema names"),
        ("table", "`SCHEMA.TABLE`"),
        ("column", "`SCHEMA.TABLE.COLUMN`"),
        ("message.prefix", "the prefixes of logical decoding messages"),
    ];
    let signals = incremental::keys();
    [
        connection_keys(),
        replication_keys(),
        capture_keys(),
        selection_keys(&lists),
        record_keys(),
        type_keys(),
        tuning,
        signals,
    ]
    .concat()
}

fn connection_keys() -> Vec<Key> {
    vec![
        text("database.hostname", "The host name or address of the PostgreSQL server.").required(),
        number("database.port", "5432", 1..=65_535, "The server's port."),
        text("database.user", "A user with the REPLICATION attribute who can read the tables.").required(),
        Key::new("database.password", KeyType::Password, "The user's password."),
        text("database.dbname", "The database to capture.").required(),
        text("database.sslmode", "Whether to use TLS, and what to verify.").one_of(&SSL_MODES).default("prefer"),
        text("database.sslrootcert", "A file with the trusted CAs. The default is the system trust store."),
        text("database.sslcert", "A file with the client's certificate."),
        text("database.sslkey", "A file with the client's private key."),
        Key::new("database.sslpassword", KeyType::Password, "The password of the private key."),
    ]
}

/// The keys for the replication slot, the publication and the snapshot. The default of a `choice` is its first value.
/// The exception is `replica.identity.guard` (`guard::KEY`), whose default is `never` if `connector.class` is
/// Debezium's class name.
fn replication_keys() -> Vec<Key> {
    vec![
        choice("plugin.name", &["pgoutput"], "The logical decoding plug-in."),
        text("slot.name", "The replication slot. Each connector needs its own.").default("debezium"),
        flag("slot.drop.on.stop", "false", "Drops the slot when the task stops. Later changes are lost."),
        flag("slot.failover", "false", "Creates a slot that standbys synchronize. It needs PostgreSQL 17."),
        choice(
            "offset.mismatch.strategy",
            &["no_validation", "trust_offset", "trust_slot", "trust_greater_lsn"],
            "If the slot is ahead of the stored offset, the last two values continue at the slot. The others fail.",
        ),
        text("publication.name", "The publication to stream.").default("dbz_publication"),
        choice(
            "publication.autocreate.mode",
            &["all_tables", "filtered", "no_tables", "disabled"],
            "The tables of the publication that the connector creates if there is none.",
        ),
        text("replica.identity.autoset.values", "Tables to give a full replica identity, as `SCHEMA.TABLE:FULL,…`."),
        choice(
            super::guard::KEY,
            &["auto", "always", "never"],
            "Whether an event trigger gives a replica identity to published tables that DDL leaves without one. \
             With `auto`, a superuser creates it together with a publication for all tables.",
        )
        .default_under(super::CLASS, "never"),
        keys::unset_under_short_names(flag(
            VIA_ROOT,
            "false",
            "Creates a publication that reports partitions as their root. It is on under the short name.",
        )),
        choice(
            "snapshot.mode",
            &["initial", "always", "initial_only", "no_data", "never", "when_needed"],
            "When the connector reads the existing rows.",
        ),
    ]
}

fn type_keys() -> Vec<Key> {
    vec![
        choice("decimal.handling.mode", &["precise", "double", "string"], "The type of numeric and money values."),
        choice(
            "time.precision.mode",
            &["adaptive", "adaptive_time_microseconds", "connect", "isostring", "microseconds", "nanoseconds"],
            "The type of dates, times and timestamps without a time zone.",
        ),
        choice("binary.handling.mode", &["bytes", "base64", "base64-url-safe", "hex"], "The type of bytea values."),
        // Microseconds cannot hold months and days.
        choice("interval.handling.mode", &["numeric", "string"], "Intervals as microseconds or in ISO 8601.")
            .default_under(SHORT_NAME, "string"),
        choice("hstore.handling.mode", &["json", "map"], "The type of hstore values."),
        number("money.fraction.digits", "2", 0..=18, "The scale of money values."),
        keys::unset_under_short_names(flag(
            "include.unknown.datatypes",
            "false",
            "Includes columns of other types, as the bytes of their text. Unset under the short name, they are strings.",
        )),
        text("unavailable.value.placeholder", "Stands for a TOAST value that an update did not change.")
            .default("__debezium_unavailable_value"),
        keys::failure_key(),
        inexact::key(&[SHORT_NAME]),
    ]
}

/// A checked configuration.
pub(super) struct Settings {
    pub config: Config,
    pub endpoint: Endpoint,
    /// The include and exclude lists, and the column masks.
    pub selection: Selection,
    /// How column types are converted: the keys `*.handling.mode` and `time.precision.mode`.
    pub modes: Modes,
    /// The `application_name` of the streaming connection, which shows whose slot it is.
    pub application: String,
    /// The table in which users request snapshots, as `SCHEMA.TABLE`.
    pub signal_table: Option<String>,
}

impl Settings {
    pub(super) async fn load(context: &ConnectorContext) -> Result<Settings, ConfigError> {
        let config = &context.config;
        check_names(config)?;
        // This rejects `auto.repair` if other settings keep it from making a sink's table equal to the source.
        incremental::check(config)?;
        keys::check_supported(config, UNSUPPORTED)?;
        // PostgreSQL keeps its tables in schemas, so the keys are `schema.include.list` and `schema.exclude.list`.
        let selection = Selection::new(config, "schema")?;
        let modes = Modes::new(config)?;
        // PostgreSQL keeps 63 printable ASCII characters.
        let application = format!("Vltava {}", context.name.escape_default()).chars().take(63).collect();
        let endpoint = endpoint(context).await?;
        let signal_table = incremental::signal_table(config);
        Ok(Settings { config: config.clone(), endpoint, selection, modes, application, signal_table })
    }

    /// Warns once for each kind of problem of a table or column.
    pub(super) fn warn(&self, subject: &str, kind: &str, message: impl Display) {
        self.config.warnings().warn(&format!("{subject} ({kind})"), message);
    }

    /// Reports an event after which copies, the tables that sinks build from the events, differ from their source. A
    /// snapshot of `table` repairs them.
    pub(super) fn copy_differs(&self, subject: &str, kind: &str, table: Option<&str>, message: impl Display) {
        self.config.warnings().copy_differs(&format!("{subject} ({kind})"), table, message);
    }

    pub(super) fn prefix(&self) -> &str {
        self.config.text("topic.prefix")
    }

    pub(super) fn slot(&self) -> &str {
        self.config.text("slot.name")
    }

    pub(super) fn publication(&self) -> &str {
        self.config.text("publication.name")
    }

    /// Whether a new publication reports the changes of partitions under their root's name.
    pub(super) fn publishes_via_root(&self) -> bool {
        self.config.get(VIA_ROOT).map_or_else(|| keys::has_short_name(&self.config), |_| self.config.flag(VIA_ROOT))
    }

    pub(super) fn snapshot_mode(&self) -> &str {
        self.config.text("snapshot.mode")
    }

    /// Whether the connector reads the existing rows.
    pub(super) fn takes_snapshot(&self) -> bool {
        !matches!(self.snapshot_mode(), "no_data" | "never")
    }

    pub(super) fn streams(&self) -> bool {
        self.snapshot_mode() != "initial_only"
    }

    pub(super) fn is_signal_table(&self, schema: &str, name: &str) -> bool {
        self.signal_table.as_ref().is_some_and(|table| table.eq_ignore_ascii_case(&format!("{schema}.{name}")))
    }

    pub(super) fn heartbeat_interval(&self) -> Option<Duration> {
        Some(self.config.millis("heartbeat.interval.ms")).filter(|interval| !interval.is_zero())
    }

    /// The user's snapshot query for `SCHEMA.TABLE`.
    pub(super) fn snapshot_query(&self, table: &str) -> Option<&str> {
        keys::snapshot_query(&self.config, table)
    }
}

/// Checks the names of the slot, the publication and the topics. PostgreSQL's names have at most 63 bytes.
fn check_names(config: &Config) -> Result<(), ConfigError> {
    let slot = config.text("slot.name");
    let is_valid = slot.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    if !is_valid || !(1..=63).contains(&slot.len()) {
        return Err(ConfigError::new("slot.name", "use 1 to 63 lower-case letters, digits and underscores"));
    }
    if !(1..=63).contains(&config.text("publication.name").len()) {
        return Err(ConfigError::new("publication.name", "use a name of 1 to 63 bytes"));
    }
    keys::check_topic_names(config)
}

/// The server's address and credentials. It reads the TLS files that `database.sslmode` needs.
async fn endpoint(context: &ConnectorContext) -> Result<Endpoint, ConfigError> {
    let config = &context.config;
    let file = |key| config.get(key).map(|path| ConfiguredFile { key, path });
    let files = TlsFiles {
        roots: file("database.sslrootcert"),
        roots_password: None,
        certificate: file("database.sslcert"),
        private_key: file("database.sslkey"),
        key_password: config.get("database.sslpassword"),
    };
    Ok(Endpoint {
        host: config.text("database.hostname").to_owned(),
        port: config.count("database.port") as u16,
        user: config.text("database.user").to_owned(),
        password: config.get("database.password").map(str::to_owned),
        database: config.text("database.dbname").to_owned(),
        tls: Tls::load("database.sslmode", config.text("database.sslmode"), files, &*context.files).await?,
    })
}
