//! The common configuration keys and their checks.

use connect_api::{Config, ConfigError, Key, KeyType};

use crate::incremental;

/// Keys of Debezium that change the results and are not supported, with the values that change nothing.
pub(crate) type Unsupported = &'static [(&'static str, &'static [&'static str])];

const UNSUPPORTED: Unsupported = &[
    ("include.schema.comments", &["false"]),
    ("notification.enabled.channels", &["log", "jmx"]),
    ("post.processors", &[]),
    ("snapshot.query.mode", &["select_all"]),
    ("transaction.metadata.factory", &["io.debezium.pipeline.txmetadata.DefaultTransactionMetadataFactory"]),
];

/// The connectors' own names. Under them, the defaults keep a table's topic and its copies equal to the table. Under
/// Debezium's class names, the defaults are Debezium's.
const SHORT_NAMES: [&str; 3] = ["postgres", "mysql", "mariadb"];

pub(super) const EXPOSED: &str = "column.exposed.list";

pub(crate) fn has_short_name(config: &Config) -> bool {
    SHORT_NAMES.contains(&config.text("connector.class").trim())
}

/// Removes a key's default under the short names, where it depends on other keys.
pub(crate) fn unset_under_short_names(key: Key) -> Key {
    SHORT_NAMES.iter().fold(key, |key, name| key.default_under(name, ""))
}

/// The operations to leave out. Transforms expect rows and may merge tables, so with them a read stands in for a truncate.
pub(crate) fn skipped_operations(config: &Config) -> Vec<&str> {
    let is_unset = config.get("skipped.operations").is_none() && has_short_name(config);
    if is_unset && !config.list("transforms").is_empty() { vec!["t"] } else { config.list("skipped.operations") }
}

pub(crate) fn text(name: &str, doc: &str) -> Key {
    Key::new(name, KeyType::String, doc)
}

pub(crate) fn flag(name: &str, default: &str, doc: &str) -> Key {
    Key::new(name, KeyType::Boolean, doc).default(default)
}

/// The first choice is the default.
pub(crate) fn choice(name: &str, choices: &[&str], doc: &str) -> Key {
    text(name, doc).one_of(choices).default(choices[0])
}

pub(crate) fn number(name: &str, default: &str, range: std::ops::RangeInclusive<i64>, doc: &str) -> Key {
    Key::new(name, KeyType::Int, doc).default(default).within(range)
}

/// The keys that would have no effect in this configuration, each with the reason. The worker reports only those that
/// the user has set.
pub(crate) fn ineffective(config: &Config) -> Vec<ConfigError> {
    const OVERRIDES: &str = "snapshot.select.statement.overrides";
    let listed = config.list(OVERRIDES);
    let queries = config.with_prefix(&format!("{OVERRIDES}."));
    // These are the keys of incremental snapshots, such as those of a signal channel that is not enabled.
    let mut found = incremental::ineffective(config);
    for table in queries.keys().filter(|table| !listed.contains(&table.as_str())) {
        found.push(ConfigError::new(format!("{OVERRIDES}.{table}"), format!("`{OVERRIDES}` does not list the table")));
    }
    if let Some(table) = listed.iter().find(|table| !queries.contains_key(**table)) {
        found.push(ConfigError::new(OVERRIDES, format!("`{OVERRIDES}.{table}` is not set")));
    }
    if config.count("heartbeat.interval.ms") == 0 {
        found.push(ConfigError::new("heartbeat.action.query", "it needs `heartbeat.interval.ms`"));
    }
    found
}

/// Defines Debezium's keys for the names of topics and for the records that are written. An alias is an older name of a
/// key.
pub(crate) fn record_keys() -> Vec<Key> {
    vec![
        text("topic.prefix", "The first part of all topic names. It also identifies the offsets.")
            .required()
            .alias("database.server.name"),
        text("topic.delimiter", "The text between the parts of a topic name.").default("."),
        text("topic.transaction", "The last part of the transaction topic's name.").default("transaction"),
        text("topic.heartbeat.prefix", "The first part of the heartbeat topic's name.").default("__debezium-heartbeat"),
        text("topic.heartbeat.name", "The whole name of the heartbeat topic."),
        // These are Debezium's letters for create, update, delete and truncate.
        unset_under_short_names(
            Key::new("skipped.operations", KeyType::List, "The operations to leave out. Under the short name, none.")
                .one_of(&["c", "u", "d", "t", "none"])
                .default("t"),
        ),
        flag("tombstones.on.delete", "true", "Writes a tombstone after each delete."),
        flag("skip.messages.without.change", "false", "Leaves out updates that change no captured column."),
        flag("provide.transaction.metadata", "false", "Writes BEGIN and END records, and numbers the changes."),
        flag("extended.headers.enabled", "true", "Adds the `__debezium.context` headers."),
        choice(
            "schema.name.adjustment.mode",
            &["none", "avro", "avro_unicode"],
            "Replaces what Avro forbids in schema names.",
        ),
        choice(
            "field.name.adjustment.mode",
            &["none", "avro", "avro_unicode"],
            "Replaces what Avro forbids in field names.",
        ),
    ]
}

pub(crate) fn is_topic_character(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "._-".contains(letter)
}

/// The keys that are read without a definition, so that they get no warning as unknown. A `*` stands for any text.
pub(crate) fn other_keys(unsupported: Unsupported) -> Vec<&'static str> {
    let own =
        ["column.mask.with.*", "column.mask.hash.*", "column.truncate.to.*", "snapshot.select.statement.overrides.*"];
    UNSUPPORTED.iter().chain(unsupported).map(|(key, _)| *key).chain(own).chain(["signal.consumer.*"]).collect()
}

/// `lists` has the kind of each pair of include and exclude lists, and the names that they match.
pub(crate) fn selection_keys(lists: &[(&str, &str)]) -> Vec<Key> {
    let mut keys = vec![
        text("snapshot.include.collection.list", "Patterns for `SCHEMA.TABLE`. Snapshots read only these tables."),
        text("message.key.columns", "Key columns as `SCHEMA.TABLE:COLUMN,COLUMN;…`. The default is the primary key."),
        text(EXPOSED, "Patterns for `SCHEMA.TABLE.COLUMN` to capture although a hidden column has the same name."),
    ];
    for (kind, names) in lists {
        let include = text(&format!("{kind}.include.list"), &format!("Patterns for {names} to capture."));
        let exclude = text(&format!("{kind}.exclude.list"), &format!("Patterns for {names} to leave out."));
        keys.extend([include.alias(&format!("{kind}.whitelist")), exclude.alias(&format!("{kind}.blacklist"))]);
    }
    keys
}

pub(crate) fn capture_keys() -> Vec<Key> {
    vec![
        text("snapshot.select.statement.overrides", "Tables whose snapshot query is in this key plus `.SCHEMA.TABLE`."),
        number("max.batch.size", "2048", 1..=i32::MAX.into(), "The most changes in one batch."),
        number("heartbeat.interval.ms", "0", 0..=i32::MAX.into(), "The time between heartbeat records. 0 means none."),
        text("heartbeat.action.query", "A statement to run with each heartbeat."),
    ]
}

pub(crate) fn check_topic_names(config: &Config) -> Result<(), ConfigError> {
    let topic_keys =
        ["topic.prefix", "topic.delimiter", "topic.transaction", "topic.heartbeat.prefix", "topic.heartbeat.name"];
    match topic_keys.into_iter().find(|key| !config.text(key).chars().all(is_topic_character)) {
        Some(key) => Err(ConfigError::new(key, "use only letters, digits, dots, hyphens and underscores")),
        None => Ok(()),
    }
}

/// Fails if an unsupported key has a value that would change the results. `unsupported` adds the connector's own keys.
pub(crate) fn check_supported(config: &Config, unsupported: Unsupported) -> Result<(), ConfigError> {
    for (key, harmless) in UNSUPPORTED.iter().chain(unsupported) {
        if config
            .get(key)
            .is_some_and(|value| !harmless.iter().any(|allowed| allowed.eq_ignore_ascii_case(value.trim())))
        {
            let message =
                "this setting of Debezium is not supported; remove the key, or run Debezium on Apache's worker";
            return Err(ConfigError::new(*key, message));
        }
    }
    Ok(())
}

/// The user's snapshot query for `SCHEMA.TABLE`.
pub(crate) fn snapshot_query<'a>(config: &'a Config, table: &str) -> Option<&'a str> {
    let listed = config.list("snapshot.select.statement.overrides");
    let name = listed.into_iter().find(|name| name.replace('"', "") == table)?;
    let query = config.get(&format!("snapshot.select.statement.overrides.{name}"))?;
    Some(query.trim().trim_end_matches(';'))
}

pub(crate) fn failure_key() -> Key {
    let key = choice(
        "event.converting.failure.handling.mode",
        &["warn", "fail", "skip"],
        "Whether a value that does not fit its schema fails the task or becomes null.",
    );
    SHORT_NAMES.iter().fold(key, |key, name| key.default_under(name, "fail"))
}

/// Defines keys that are accepted but have no effect, for this `reason`. Spaces separate the names.
pub(crate) fn ignored(names: &str, reason: &str) -> Vec<Key> {
    names.split(' ').map(|name| text(name, "Accepted for compatibility with Debezium.").ignored(reason)).collect()
}
