//! The keys of `MongoSinkConnector`. `topic.override.TOPIC.KEY` sets one of them for one topic.

use std::collections::BTreeMap;

use connect_api::{Config, ConfigError, Importance, Key, KeyType, Properties};

use super::{handlers, ids, processors, strategies};
use crate::mongo::{TOLERANCE, class, count, flag, text, unmet};

pub(super) const CHAIN: &str = "post.processor.chain";
pub(super) const DELETES: &str = "delete.on.null.values";
pub(super) const DELETE_STRATEGY: &str = "delete.writemodel.strategy";
pub(super) const DUPLICATE_TIMEOUT: &str = "duplicate.key.timeout.ms";
pub(super) const HANDLER: &str = "change.data.capture.handler";
pub(super) const ID_STRATEGY: &str = "document.id.strategy";
pub(super) const MAPPER: &str = "namespace.mapper";
pub(super) const OVERWRITES: &str = "document.id.strategy.overwrite.existing";
pub(super) const STRATEGY: &str = "writemodel.strategy";
pub(super) const TIME_FIELD: &str = "timeseries.timefield";
pub(super) const TIME_FORMAT: &str = "timeseries.timefield.auto.convert.date.format";
const OVERRIDE: &str = "topic.override.";

/// The keys that a topic can override. The sink replaces MongoDB's Java connector, and accepts its keys and class
/// names.
pub(super) fn keys() -> Vec<Key> {
    // `text`, `flag` and `count` define a string, a boolean that defaults to false, and a number from 0 that defaults
    // to 0. `class` defines a key whose value names one of the given Java classes, in the given package below
    // `com.mongodb.kafka.connect`. `ignored` gives the reason why an accepted key has no effect.
    let mut chain = class(CHAIN, "The steps that change each document.", "sink.processor", processors::CLASSES);
    chain.kind = KeyType::List;
    let strategy = |name, doc, classes| class(name, doc, "sink.writemodel.strategy", classes);
    let mappers = ["DefaultNamespaceMapper", "FieldPathNamespaceMapper"];
    let mut keys = vec![
        text("database", "The database. It is required unless each topic overrides it.").importance(Importance::High),
        text("collection", "The collection. The default is the topic.").importance(Importance::High),
        class(MAPPER, "Whether fields of the record name them instead.", "sink.namespace.mapping", &mappers),
        flag("namespace.mapper.error.if.invalid", "Whether a record must have these fields."),
        class(
            ID_STRATEGY,
            "The source of `_id`. The default is a new ObjectId.",
            "sink.processor.id.strategy",
            ids::CLASSES,
        ),
        flag(OVERWRITES, "Whether it replaces an `_id` that the value has."),
        text("document.id.strategy.uuid.format", "The type of a new UUID.")
            .one_of(&["string", "binary"])
            .default("string"),
        strategy(
            STRATEGY,
            "How a value is written. The default replaces the document with its `_id`.",
            strategies::CLASSES,
        ),
        flag(DELETES, "Whether a tombstone deletes its document. Otherwise it is an error."),
        // Only the first two strategies need no record value, which a tombstone lacks.
        strategy(DELETE_STRATEGY, "How a tombstone finds its document.", &strategies::CLASSES[..2]),
        class(HANDLER, "Applies the values as change events.", "sink.cdc", handlers::CLASSES),
        chain,
        text("field.renamer.mapping", "A JSON array of objects with `oldName` and `newName`.").default("[]"),
        text("field.renamer.regexp", "A JSON array of objects with `regexp`, `pattern` and `replace`.").default("[]"),
        count("max.batch.size", "The most writes in a command. 0 means 1000."),
        count(DUPLICATE_TIMEOUT, "How long a write waits for a unique value that another document has.")
            .default("30000"),
        // This is `behavior.on.reused.offset`: whether a record may replace another document whose id has the same
        // topic, partition and offset.
        connector_support::reused_offsets::key(),
        flag("bulk.write.ordered", "Not used.")
            .default("true")
            .ignored("writes keep their order, and continue after a tolerated error"),
        count("rate.limiting.every.n", "The number of commands between pauses. 0 means no pauses."),
        count("rate.limiting.timeout", "The pause in milliseconds."),
        text(TIME_FIELD, "The field with the time. With it, the sink creates a time series collection."),
        text("timeseries.metafield", "The field that identifies a series."),
        text("timeseries.granularity", "The usual interval in a series.").one_of(&["", "seconds", "minutes", "hours"]),
        count("timeseries.expire.after.seconds", "The age at which the server deletes documents. 0 means never."),
        flag("timeseries.timefield.auto.convert", "Whether a number or a string in the time field becomes a date."),
        text(TIME_FORMAT, "The date pattern of such a string. The default is ISO 8601."),
        text("timeseries.timefield.auto.convert.locale.language.tag", "Only English is supported.")
            .one_of(&["", "en", "en-US"]),
        text(TOLERANCE, "Overrides `errors.tolerance` for invalid documents.").one_of(&["none", "all", "data"]),
        flag("mongo.errors.log.enable", "Not used.").default("true").ignored("skipped records are always logged"),
        // This is `inexact.copy.handling.mode`, for data that cannot be copied exactly. The slice is `mongodb-sink`.
        // With that name as the connector's class, the default stops the task. With the Java name, it only warns.
        connector_support::inexact::key(&crate::features::MONGO_SINK_NAMES[1..]),
    ];
    for side in ["key", "value"] {
        for part in ["database", "collection"] {
            keys.push(text(
                &format!("{MAPPER}.{side}.{part}.field"),
                &format!("The {side}'s field that names the {part}."),
            ));
        }
        // A projection keeps or omits the listed fields. The keys with the prefix are for the strategies that make an
        // id from a part of the key or the value. Those without it are their fallback, and the list also serves the
        // projectors in `post.processor.chain`.
        for prefix in ["", "document.id.strategy.partial."] {
            let kind =
                text(&format!("{prefix}{side}.projection.type"), "Whether an id keeps or omits the listed fields.");
            keys.push(kind.one_of(&["", "none", "AllowList", "BlockList", "WhiteList", "BlackList"]));
            keys.push(text(
                &format!("{prefix}{side}.projection.list"),
                "Paths of fields, with `*` and `**` as wildcards.",
            ));
        }
    }
    keys
}

/// Splits `TOPIC.KEY`. Both may have dots.
/// It returns the first split whose second part is a known key.
fn split_override<'a>(name: &'a str, keys: &[Key]) -> Option<(&'a str, &'a str)> {
    let mut splits = name.match_indices('.').map(|(at, _)| (&name[..at], &name[at + 1..]));
    splits.find(|(_, name)| *name == "errors.tolerance" || keys.iter().any(|key| key.name == *name))
}

/// The configurations of the topics with overrides.
pub(super) fn overrides(config: &Config) -> Result<BTreeMap<String, Config>, ConfigError> {
    let keys = keys();
    let mut topics = BTreeMap::<String, Properties>::new();
    for (name, value) in config.with_prefix(OVERRIDE) {
        if let Some((topic, key)) = split_override(&name, &keys) {
            // A topic's configuration starts as a copy of the connector's.
            topics.entry(topic.to_owned()).or_insert_with(|| config.properties().clone()).insert(key.to_owned(), value);
        }
    }
    let parse = |(topic, properties): (String, Properties)| {
        let own = Config::parse(&keys, &properties).map_err(|mut errors| for_topic(&topic, errors.remove(0)))?;
        // The new configuration has its own warnings, which must reach the task's status too.
        own.warnings().pass_to(config.warnings());
        Ok((topic, own))
    };
    topics.into_iter().map(parse).collect()
}

pub(super) fn for_topic(topic: &str, error: ConfigError) -> ConfigError {
    ConfigError::new(format!("{OVERRIDE}{topic}.{}", error.key), error.message)
}

/// A warning for each key that has no effect, including the overrides of topics.
pub(super) fn ineffective(config: &Config) -> Vec<ConfigError> {
    let keys = keys();
    let mut found = unused(config);
    // An invalid override is left to the connector's validation.
    for (topic, own) in overrides(config).unwrap_or_default() {
        let unused = unused(&own);
        // A common key is ineffective only if no topic's overrides make use of it.
        found.retain(|error| error.key.starts_with(OVERRIDE) || unused.contains(error));
        found.extend(unused.into_iter().map(|error| for_topic(&topic, error)));
    }
    // Transforms and a pattern can yield any topic name.
    let is_read = |topic: &str| {
        config.get("transforms").or(config.get("topics.regex")).is_some() || config.list("topics").contains(&topic)
    };
    for name in config.with_prefix(OVERRIDE).keys() {
        let is_known = split_override(name, &keys).is_some_and(|(topic, _)| is_read(topic));
        // `unmet` returns "this key has no effect unless" with the given text if the condition is false.
        found.extend(unmet(&[(&format!("{OVERRIDE}{name}"), is_known, "it names a topic and a key of this sink")]));
    }
    found
}

/// The keys that have no effect in one topic's configuration. Each rule is a key, whether it has an effect, and the
/// condition for that.
fn unused(config: &Config) -> Vec<ConfigError> {
    let has = |key, part| config.text(key).contains(part);
    let unused_by_handlers = ["document.id.strategy*", "delete.*", STRATEGY, CHAIN];
    let unused_by_handlers =
        unused_by_handlers.map(|key| (key, config.get(HANDLER).is_none(), "`change.data.capture.handler` is unset"));
    let projects = "`post.processor.chain` or `document.id.strategy` has a projection";
    let rules = [
        ("namespace.mapper.*", has(MAPPER, "FieldPath"), "`namespace.mapper` is FieldPathNamespaceMapper"),
        ("timeseries.*", config.get(TIME_FIELD).is_some(), "`timeseries.timefield` is set"),
        (TIME_FORMAT, config.flag("timeseries.timefield.auto.convert"), "`timeseries.timefield.auto.convert` is true"),
        ("field.renamer.mapping", has(CHAIN, "ByMapping"), "`post.processor.chain` has RenameByMapping"),
        ("field.renamer.regexp", has(CHAIN, "ByRegExp"), "`post.processor.chain` has RenameByRegExp"),
        ("key.projection.*", has(CHAIN, "KeyProjector") || has(ID_STRATEGY, "PartialKey"), projects),
        ("value.projection.*", has(CHAIN, "ValueProjector") || has(ID_STRATEGY, "PartialValue"), projects),
        ("document.id.strategy.partial.key.*", has(ID_STRATEGY, "PartialKey"), "the strategy is PartialKeyStrategy"),
        (
            "document.id.strategy.partial.value.*",
            has(ID_STRATEGY, "PartialValue"),
            "the strategy is PartialValueStrategy",
        ),
        ("document.id.strategy.uuid.format", has(ID_STRATEGY, "UuidStrategy"), "the strategy is UuidStrategy"),
        (DELETE_STRATEGY, config.flag(DELETES), "`delete.on.null.values` is true"),
        ("rate.limiting.timeout", config.count("rate.limiting.every.n") > 0, "`rate.limiting.every.n` is set"),
    ];
    [unmet(&unused_by_handlers), unmet(&rules)].concat()
}
