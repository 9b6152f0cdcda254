//! The keys of `MongoSourceConnector`.

use connect_api::{Config, ConfigError, Importance, Key};

use crate::mongo::{TOLERANCE, class, count, flag, text, tolerates_errors};

pub(super) const BEFORE: &str = "change.stream.full.document.before.change";
pub(super) const COPY_DISK: &str = "startup.mode.copy.existing.allow.disk.use";
pub(super) const COPY_PIPELINE: &str = "startup.mode.copy.existing.pipeline";
pub(super) const COPY_REGEX: &str = "startup.mode.copy.existing.namespace.regex";
pub(super) const DOCUMENT_KEY: &str = "change.stream.document.key.as.key";
pub(super) const EXPANDED: &str = "change.stream.show.expanded.events";
pub(super) const FORMATTER: &str = "output.json.formatter";
pub(super) const FULL: &str = "change.stream.full.document";
pub(super) const FULL_ONLY: &str = "publish.full.document.only";
pub(super) const INFER: &str = "output.schema.infer.value";
pub(super) const QUEUE: &str = "mongo.errors.deadletterqueue.topic.name";
pub(super) const START_TIME: &str = "startup.mode.timestamp.start.at.operation.time";
pub(super) const TOMBSTONES: &str = "publish.full.document.only.tombstone.on.delete";
pub(super) const TOPIC_MAP: &str = "topic.namespace.map";

/// The connector's own keys. `class` declares a key that accepts only these built-in classes of MongoDB's Java
/// connector, from the given subpackage. An `ignored` key is accepted but has no effect, for the given reason.
pub(super) fn keys() -> Vec<Key> {
    let format = |name, doc| text(name, doc).one_of(&["json", "bson", "schema"]).default("json");
    let positive = |name, doc| count(name, doc).within(1..=i32::MAX.into());
    // The copy is the initial read of the existing documents. Its keys have older names without `startup.mode.`.
    let copy = |key: Key| key.clone().alias(key.name.trim_start_matches("startup.mode."));
    let tuning = |name| copy(text(name, "Not used.")).ignored("the copy reads one batch at a time");
    vec![
        text("database", "The database to watch. Without it, all are watched.").importance(Importance::High),
        text("collection", "The collection to watch. Without it, all are watched.").importance(Importance::High),
        text("pipeline", "A JSON array of aggregation stages that filter or change the events.").default("[]"),
        text("collation", "The pipeline's collation, as JSON."),
        text("startup.mode", "Where a connector without an offset starts. The default is `latest`.").one_of(&[
            "",
            "latest",
            "timestamp",
            "copy_existing",
        ]),
        flag("copy.existing", "The older form of `startup.mode=copy_existing`."),
        text(START_TIME, "The first change's time, in seconds since 1970 or in ISO 8601."),
        copy(text(COPY_PIPELINE, "Aggregation stages for the existing documents.")),
        copy(text(COPY_REGEX, "A regular expression that selects `DATABASE.COLLECTION` for the copy.")),
        copy(flag(COPY_DISK, "Whether the copy's aggregation may use temporary files.").default("true")),
        tuning("startup.mode.copy.existing.max.threads"),
        tuning("startup.mode.copy.existing.queue.size"),
        text(FULL, "Whether an update has the whole document.").one_of(&[
            "",
            "default",
            "updateLookup",
            "whenAvailable",
            "required",
        ]),
        text(BEFORE, "Whether an event has the previous document.").one_of(&[
            "",
            "default",
            "off",
            "whenAvailable",
            "required",
        ]),
        flag(EXPANDED, "Whether the stream also has DDL events and `disambiguatedPaths`."),
        flag(DOCUMENT_KEY, "Whether the key is the document's key. Otherwise it is the resume token.").default("true"),
        flag(FULL_ONLY, "Whether the value is the document instead of the event."),
        flag(TOMBSTONES, "Whether a delete is then a tombstone. Otherwise it is skipped."),
        format("output.format.key", "Whether the key is a JSON string, BSON bytes or a struct."),
        format("output.format.value", "Whether the value is a JSON string, BSON bytes or a struct."),
        class(
            FORMATTER,
            "The style of the JSON.",
            "source.json.formatter",
            &["DefaultJson", "ExtendedJson", "SimplifiedJson"],
        ),
        text("output.schema.key", "The key's Avro schema. Its fields are paths in the event."),
        text("output.schema.value", "The value's Avro schema. The default has the fields of an event."),
        flag(INFER, "Whether each value's schema is inferred from its document."),
        text("topic.prefix", "The start of the topics' names."),
        text("topic.suffix", "The end of the topics' names."),
        text("topic.separator", "What joins prefix, database, collection and suffix.").default("."),
        text(TOPIC_MAP, "A JSON object with the topic of a `DATABASE.COLLECTION`, a `DATABASE`, a `/REGEX` or `*`."),
        class("topic.mapper", "Only the default is supported.", "source.topic.mapping", &["DefaultTopicMapper"]),
        positive("poll.max.batch.size", "The most events in a batch.").default("1000"),
        count("batch.size", "A lower limit on the events in a response. 0 means none."),
        positive("poll.await.time.ms", "How long the server waits for a change before it responds.").default("5000"),
        count("heartbeat.interval.ms", "The least time between heartbeat records. 0 means none."),
        text("heartbeat.topic.name", "The topic of the heartbeats.").default("__mongodb_heartbeats"),
        text("offset.partition.name", "The name of the offset. The default has the hosts, database and collection."),
        text(TOLERANCE, "Overrides `errors.tolerance` for invalid events and a lost resume token.")
            .one_of(&["none", "all"]),
        text(QUEUE, "The topic for those events. The default is the worker's dead letter queue."),
        flag("mongo.errors.log.enable", "Not used.").default("true").ignored("skipped events are always logged"),
        // This is `inexact.copy.handling.mode`, which decides about data that cannot be copied exactly. Its default is
        // `fail` under the short name `mongodb-source`, and `warn` under the Java class name, which the slice skips, so
        // that configurations of MongoDB's connector run unchanged.
        connector_support::inexact::key(&crate::features::MONGO_SOURCE_NAMES[1..]),
    ]
}

/// Whether the source copies the existing documents before it streams. `startup.mode` overrides the older flag.
pub(super) fn copies(config: &Config) -> bool {
    config.get("startup.mode").map_or(config.flag("copy.existing"), |mode| mode == "copy_existing")
}

/// A warning for each key that has no effect. Each rule is a key, whether it has an effect, and the condition for that.
/// The worker reports only the warnings for keys that the user has set.
pub(super) fn ineffective(config: &Config) -> Vec<ConfigError> {
    let [has_key_schema, has_value_schema] =
        ["output.format.key", "output.format.value"].map(|key| config.text(key) == "schema");
    let rules = [
        ("collection", config.get("database").is_some(), "`database` is set"),
        ("copy.existing", copies(config), "`startup.mode` is unset"),
        ("startup.mode.copy.existing.*", copies(config), "`startup.mode` is `copy_existing`"),
        (START_TIME, config.text("startup.mode") == "timestamp", "`startup.mode` is `timestamp`"),
        (TOMBSTONES, config.flag(FULL_ONLY), "`publish.full.document.only` is true"),
        (FULL, !config.flag(FULL_ONLY) || config.text(FULL) == "updateLookup", "`publish.full.document.only` is false"),
        (DOCUMENT_KEY, !has_key_schema, "`output.format.key` is `json` or `bson`"),
        ("output.schema.key", has_key_schema, "`output.format.key` is `schema`"),
        (INFER, has_value_schema, "`output.format.value` is `schema`"),
        (
            "output.schema.value",
            has_value_schema && !config.flag(INFER),
            "`output.format.value` is `schema`, without inference",
        ),
        ("heartbeat.topic.name", config.count("heartbeat.interval.ms") > 0, "`heartbeat.interval.ms` is set"),
        (QUEUE, tolerates_errors(config), "`mongo.errors.tolerance` is `all`"),
    ];
    crate::mongo::unmet(&rules)
}
