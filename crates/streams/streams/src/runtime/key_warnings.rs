//! Decides which configuration keys are unknown or have no effect, and finds the closest known key.

use ::config::{Scope, find, nearest, nearest_of};
use vltava_client::config::{KeyWarning, known_keys};

/// The keys that `StreamsConfig::set` reads.
pub(super) const KEYS: [&str; 24] = [
    "application.id",
    "application.server",
    "cache.max.bytes.buffering",
    "commit.interval.ms",
    "default.deserialization.exception.handler",
    "default.production.exception.handler",
    "deserialization.exception.handler",
    "errors.dead.letter.queue.topic.name",
    "group.protocol",
    "max.task.idle.ms",
    "num.standby.replicas",
    "num.stream.threads",
    "processing.exception.handler",
    "processing.guarantee",
    "production.exception.handler",
    "repartition.purge.interval.ms",
    "replication.factor",
    "state.cleanup.delay.ms",
    "state.dir",
    "state.lost.action",
    "statestore.cache.max.bytes",
    "statestore.disk.memory.bytes",
    "statestore.uncommitted.max.bytes",
    "task.timeout.ms",
];

/// Keys of Kafka Streams that have no meaning here. An entry that ends with a dot is a prefix.
const WITHOUT_EFFECT: &[&str] = &[
    "acceptable.recovery.lag",
    "admin.",
    "buffered.records.per.partition",
    "built.in.metrics.version",
    "client.tag.",
    "default.client.supplier",
    "default.dsl.store",
    "default.key.serde",
    "default.list.",
    "default.timestamp.extractor",
    "default.value.serde",
    "dsl.store.suppliers.class",
    "ensure.explicit.internal.resource.naming",
    "global.consumer.",
    "log.summary.interval.ms",
    "max.warmup.replicas",
    "poll.ms",
    "probing.rebalance.interval.ms",
    "processor.wrapper.class",
    "rack.aware.assignment.",
    "restore.consumer.",
    "rocksdb.config.setter",
    "task.assignor.class",
    "topology.optimization",
    "upgrade.from",
    "window.size.ms",
    "windowed.inner.class.serde",
    "windowstore.changelog.additional.retention.ms",
];

/// Keys of the clients for what the library does itself: membership, commits, transactions and partitioning.
const OVERRIDDEN: &[&str] = &[
    "allow.auto.create.topics",
    "auto.commit.interval.ms",
    "enable.auto.commit",
    "exclude.internal.topics",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "group.remote.assignor",
    "partition.assignment.strategy",
    "partitioner.",
    "transactional.id",
];

const CLIENT_PREFIXES: [&str; 3] = ["consumer.", "main.consumer.", "producer."];

/// Splits a key into the prefix that selects a client, which may be empty, and the rest.
pub(super) fn split_prefix(key: &str) -> (&str, &str) {
    key.split_at(CLIENT_PREFIXES.iter().find(|prefix| key.starts_with(**prefix)).map_or(0, |prefix| prefix.len()))
}

pub(super) fn has_no_effect(key: &str) -> bool {
    let is_in =
        |list: &[&str], key: &str| list.iter().any(|it| key == *it || (it.ends_with('.') && key.starts_with(it)));
    is_in(WITHOUT_EFFECT, key) || is_in(OVERRIDDEN, split_prefix(key).1)
}

/// Restates the warning of a client for `key` as the user wrote it.
pub(super) fn of_client(key: &str, warning: &KeyWarning) -> KeyWarning {
    let (prefix, name) = split_prefix(key);
    if matches!(warning, KeyWarning::WithoutEffect(_)) || known_keys().any(|known| known == name) {
        return KeyWarning::WithoutEffect(key.to_owned());
    }
    let prefixed = CLIENT_PREFIXES.iter().flat_map(|prefix| known_keys().map(move |key| format!("{prefix}{key}")));
    let prefixed: Vec<_> =
        prefixed.chain(::config::keys(Scope::Topic).map(|key| format!("topic.{}", key.name))).collect();
    let all = prefixed.iter().map(String::as_str).chain(known_keys()).chain(KEYS);
    let nearest = nearest_of(all, key).or_else(|| nearest_of(KEYS.into_iter().filter(|_| !prefix.is_empty()), name));
    KeyWarning::Unknown { key: key.to_owned(), nearest: nearest.map(str::to_owned) }
}

/// Checks the part of a key after `topic.`. An unknown key still goes to the brokers, which may know more keys.
pub(super) fn of_topic(name: &str) -> Option<KeyWarning> {
    find(Scope::Topic, name).is_none().then(|| KeyWarning::Unknown {
        key: format!("topic.{name}"),
        nearest: nearest(Scope::Topic, name).map(|key| format!("topic.{key}")),
    })
}
