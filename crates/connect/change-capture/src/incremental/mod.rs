//! Incremental snapshots, as far as they do not depend on the database.
//!
//! A [`Signal`] adds tables to the [`Queue`], which is stored with each source offset. The connector reads the first
//! table in chunks, in key order. It keeps each chunk in a [`Window`] while it continues to stream:
//!
//! 1. The read must see every transaction that has been streamed. Otherwise an old row would replace a newer one.
//! 2. Before a change that the read did not see, the connector emits the row of that key. It does not drop the row,
//!    because the change may lack large values. If it cannot tell the key, it emits all rows.
//! 3. When the stream has passed every transaction that the read saw, it emits the other rows and advances the queue.
//!
//! A job is one table's entry in the queue. A job that replaces rows is a new read of its table, after which sinks
//! remove the rows that it lacks. Its events have the headers of [`connect_api::read`]. It begins only when the stream
//! has caught up, because a row that an older change writes may have vanished since without an event.
//! [`Repairs`] requests such reads after DDL.

mod queue;
mod repairs;
mod routes;
mod signal;
pub(crate) mod topic;
mod window;
mod written;

use connect_api::{Config, ConfigError, Key, KeyType};

use crate::debezium::keys::{has_short_name, unset_under_short_names};

pub(crate) use queue::{GONE, Job, OFFSET_KEY, Progress, Queue};
pub use queue::{replaced_topics, snapshot_outcome};
pub(crate) use repairs::{Cause, Effect, Gap, KEY_DEFAULT, Repairs, check_size};
pub(crate) use routes::{Declarations, KeyedBy, check_outbox};
pub(crate) use signal::{Action, Signal};
pub(crate) use window::Window;
pub(crate) use written::written_tables;

/// The values of a key's columns as text. Only the database knows their order.
pub(crate) type RowKey = Vec<String>;

pub(crate) const CHUNK_SIZE: &str = "incremental.snapshot.chunk.size";
pub(crate) const SIGNAL_TABLE: &str = "signal.data.collection";
/// The detail of the status that says why the next chunk cannot be read.
pub(crate) const DELAY_DETAIL: &str = "incremental_snapshot_delay";
pub(crate) const AUTO_REPAIR: &str = "auto.repair";
const MAX_BYTES: &str = "auto.repair.max.bytes";
const DEFAULT_MAX_BYTES: u64 = 10 << 30;
const CHANNELS: &str = "signal.enabled.channels";

/// The connector's configuration keys for incremental snapshots, and for the signals (commands from the user) that
/// control them.
pub(crate) fn keys() -> Vec<Key> {
    let text = |name, doc| Key::new(name, KeyType::String, doc);
    // Such a key has no effect, for the given reason. It is declared so that Debezium's configurations stay valid.
    let ignored = |name, reason| text(name, "Accepted for compatibility with Debezium.").ignored(reason);
    vec![
        unset_under_short_names(
            Key::new(
                AUTO_REPAIR,
                KeyType::Boolean,
                "Reads a table again when its rows may have changed without events. It is on under the short name.",
            )
            .default("false"),
        ),
        // A condition is a problem that is reported to the operator.
        unset_under_short_names(
            Key::new(
                MAX_BYTES,
                KeyType::Long,
                "A larger table gets a condition, and a user decides about the read. It is unset under the short name.",
            )
            .default(&DEFAULT_MAX_BYTES.to_string())
            .within(0..=i64::MAX),
        ),
        text(SIGNAL_TABLE, "A table whose inserted rows are signals. Its columns are id, type and data."),
        Key::new(CHANNELS, KeyType::List, "Where signals come from: `source`, `kafka` or both.").default("source"),
        text("signal.kafka.topic", "A topic with one partition. The default is `topic.prefix` plus `-signal`."),
        text(topic::SERVERS, "The brokers of the signal topic. `signal.consumer.*` configures the client."),
        Key::new(CHUNK_SIZE, KeyType::Int, "The most rows that an incremental snapshot reads at once.")
            .default("1024")
            .within(1..=i32::MAX.into()),
        ignored("read.only", "a snapshot never writes to a table").default("true"),
        ignored("incremental.snapshot.watermarking.strategy", "a snapshot writes no watermarks"),
        ignored("incremental.snapshot.allow.schema.changes", "schema changes are always allowed").default("true"),
        ignored("signal.kafka.groupId", "the position in the topic is part of the source offset"),
        ignored("signal.kafka.poll.timeout.ms", "signals are read as they arrive"),
        ignored("signal.poll.interval.ms", "signals are read as they arrive"),
    ]
}

/// Whether `auto.repair` is on. Under the short names it is by default, unless other keys ask for only a part of the rows
/// or of the changes.
pub(crate) fn repairs_itself(config: &Config) -> bool {
    if config.get(AUTO_REPAIR).is_some() {
        return config.flag(AUTO_REPAIR);
    }
    let reads_and_streams = matches!(config.text("snapshot.mode"), "initial" | "always" | "when_needed");
    has_short_name(config) && reads_and_streams && !routes::skips_changes(config)
}

/// Rejects `auto.repair` where a copy, a table that a sink builds from the events, cannot become equal to its source.
pub(crate) fn check(config: &Config) -> Result<(), ConfigError> {
    let conflict = match config.text("snapshot.mode") {
        _ if !config.flag(AUTO_REPAIR) => return Ok(()),
        "initial_only" => "it needs a `snapshot.mode` that streams",
        _ if routes::skips_changes(config) => "it needs all changes; remove `c`, `u` and `d` from `skipped.operations`",
        _ => return Ok(()),
    };
    Err(ConfigError::new(AUTO_REPAIR, conflict))
}

pub(crate) fn has_channel(config: &Config, name: &str) -> bool {
    config.list(CHANNELS).iter().any(|channel| channel.eq_ignore_ascii_case(name))
}

/// The name of the signal table without quotes, if that channel is enabled.
pub(crate) fn signal_table(config: &Config) -> Option<String> {
    config.get(SIGNAL_TABLE).filter(|_| has_channel(config, "source")).map(|name| name.replace('"', ""))
}

/// The keys that would have no effect in this configuration, each with the reason. The worker reports only those that
/// the user has set.
pub(crate) fn ineffective(config: &Config) -> Vec<ConfigError> {
    let mut found = Vec::new();
    for (key, channel) in [(SIGNAL_TABLE, "source"), ("signal.kafka.topic", "kafka"), (topic::SERVERS, "kafka")] {
        if !has_channel(config, channel) {
            found.push(ConfigError::new(key, format!("it needs `{channel}` in `{CHANNELS}`")));
        }
    }
    if !repairs_itself(config) {
        found.push(ConfigError::new(MAX_BYTES, format!("it needs `{AUTO_REPAIR}=true`")));
    }
    if config.list(CHANNELS).iter().any(|channel| !matches!(&*channel.to_lowercase(), "source" | "kafka")) {
        found.push(ConfigError::new(CHANNELS, "only the channels `source` and `kafka` are supported"));
    }
    found
}
