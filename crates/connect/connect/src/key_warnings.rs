//! Finds the keys of a connector's configuration that are unknown, have no effect, or will probably make a task fail.

use connect_api::{Config, ConfigError, Connector, ConnectorContext, ConnectorType, Key, Properties};

use crate::catalog::{Catalog, stages};
use crate::first_record;
use crate::plugins::PluginType;
use crate::tasks::{Client, MAX_WARNING_BYTES, check_pipeline, common_keys};

/// The limit on the warnings of a configuration. They must fit into a record of the status topic.
const MAX_WARNINGS: usize = 100;
const QUEUE_KEY: &str = "errors.deadletterqueue.topic.name";
const CONVERTERS: [(&str, PluginType); 3] = [
    ("key.converter", PluginType::Converter),
    ("value.converter", PluginType::Converter),
    ("header.converter", PluginType::HeaderConverter),
];

/// What is known about the keys of one configuration. In a pattern, `*` stands for any text.
#[derive(Default)]
struct Rules {
    defined: Vec<Key>,
    /// Patterns of keys that are read without a definition.
    read: Vec<String>,
    /// Patterns of keys that have no effect in this configuration or expose a secret, each with the message.
    ineffective: Vec<(String, String)>,
}

impl Catalog {
    /// A message for each key of a connector that is unknown, has no effect, or will probably make a task fail.
    pub(crate) async fn key_warnings(&self, given: &Properties) -> Properties {
        let mut secrets = self.masker(given).secrets(given);
        let written = given;
        // `written` keeps the placeholders of config providers. If they cannot be resolved, the checks use them as they
        // are.
        let given = &self.resolve(given, &mut secrets).await.unwrap_or_else(|_| given.clone());
        let mut warnings = self.key_warnings_of(given, &|message| secrets.scrub(message));
        let advice = self.line_break_advice(written, given).into_iter().chain(self.advice(given).await);
        let advice = advice.take(MAX_WARNINGS.saturating_sub(warnings.len()));
        // A message may quote a resolved value, so its secrets are masked.
        warnings.extend(advice.map(|error| (shortened(&error.key), shortened(&secrets.scrub(&error.message)))));
        warnings
    }

    /// Warns of each one-line secret from a config provider that ends with a line break. A provider returns a file's
    /// final line break, as in Apache Kafka, and a password is never trimmed. `written` has the placeholders, and
    /// `resolved` has their values.
    fn line_break_advice(&self, written: &Properties, resolved: &Properties) -> Vec<ConfigError> {
        const MESSAGE: &str = "its file ends with a line break, which becomes part of the secret; write the file with \
            `printf %s`";
        let masker = self.masker(written);
        let provided = written.iter().filter(|(key, value)| config::has_variable(value) && masker.is_secret(key));
        let is_one_line = |value: &String| value.ends_with('\n') && value.lines().count() == 1;
        let affected = provided.filter(|(key, _)| resolved.get(*key).is_some_and(is_one_line));
        affected.map(|(key, _)| ConfigError::new(key, MESSAGE)).collect()
    }

    /// Problems that would make a task fail now. They are not errors, because the operator may fix them before a record
    /// arrives.
    async fn advice(&self, given: &Properties) -> Vec<ConfigError> {
        // The validation reports an unknown class or an invalid key as an error.
        let Ok(connector) = self.connector(given) else { return Vec::new() };
        let direction = connector.connector_type();
        let mut given = given.clone();
        // The name may be in the URL of a request instead.
        let name = given.entry("name".to_owned()).or_insert_with(|| "advice".to_owned()).clone();
        let Ok(config) = Config::parse(&[common_keys(direction), connector.description().keys].concat(), &given) else {
            return Vec::new();
        };

        // This checks the transforms that route records and the `topic.creation.*` keys, without a request to the
        // brokers.
        let mut advice = first_record::check(&self.plugins, direction, &given);
        advice.extend(connector.advice(&ConnectorContext::new(&name, config, self.files.clone())).await);
        advice.extend(self.compatibility_advice(&given));
        // The identity is the certificate that clients inherit with `vltava.identity.dir`, unless their overrides drop
        // it.
        advice.extend(Client::ALL.into_iter().filter_map(|client| self.settings.lost_identity(client, &given)));
        // `check_replicas` asks the brokers for replication factors with which no topic can be created. It uses the
        // connector's client overrides, so it runs only if `check_pipeline` finds no error in the configuration.
        let has_factor = given.keys().any(|key| key.ends_with(".replication.factor"));
        if has_factor && check_pipeline(&self.settings, &self.plugins, &*self.files, &*connector, &given).is_empty() {
            advice.extend(first_record::check_replicas(&self.settings, direction, &given).await);
        }
        advice
    }

    /// Advice on the converters of a database capture with `auto.repair=true`, which must follow the migrations of its
    /// tables. Only with the compatibility level NONE does a Schema Registry accept all their schemas.
    fn compatibility_advice(&self, given: &Properties) -> Option<ConfigError> {
        let uses_registry = |key: &&str| {
            let class = given.get(*key).map_or_else(|| self.settings.converter(key), String::as_str).to_lowercase();
            ["avro", "protobuf", "jsonschema", "json-schema"].iter().any(|format| class.contains(format))
        };
        given.get("auto.repair").filter(|value| value.trim().eq_ignore_ascii_case("true"))?;
        // The values are JSON without schemas.
        if self.settings.omits_schemas(given) {
            let message = "a SQL sink follows a column's new type only with `value.converter.schemas.enable=true`";
            return Some(ConfigError::new("auto.repair", message));
        }
        // Without a converter that uses a Schema Registry, there is no advice.
        ["key.converter", "value.converter"].into_iter().find(uses_registry)?;
        let message = "the subjects of the captured tables need the compatibility level NONE in the Schema Registry; \
            with any other, a migration such as a new NOT NULL column stops the capture";
        Some(ConfigError::new("auto.repair", message))
    }

    /// The warnings of `key_warnings` about unknown and ineffective keys. It resolves no placeholders. `scrub` removes
    /// the secrets from a message.
    pub(crate) fn key_warnings_of(&self, given: &Properties, scrub: &dyn Fn(&str) -> String) -> Properties {
        let Ok(connector) = self.connector(given) else { return Properties::new() };
        let mut rules = self.stage_rules(given);
        let description = connector.description();
        // Parsing without definitions only gives access to the raw values.
        self.add_common_rules(&mut rules, &*connector, &Config::parse(&[], given).unwrap_or_default());
        // `other_keys` are the patterns that the connector reads without defining them. They do have an effect: a
        // source that reads topics uses the consumer's keys, whatever the worker does.
        rules.ineffective.retain(|(pattern, _)| !description.other_keys.contains(pattern));
        let keys = [description.keys, common_keys(connector.connector_type())].concat();
        let ineffective_own =
            Config::parse(&keys, given).map(|config| connector.ineffective_keys(&config)).unwrap_or_default();
        rules.ineffective.extend(ineffective_own.into_iter().map(|error| (error.key, scrub(&error.message))));
        rules.defined.extend(keys);
        rules.read.extend(description.other_keys);
        rules.check(given)
    }

    /// The warnings about the keys of the worker's own converters.
    pub(crate) fn converter_warnings(&self, worker: &Properties) -> Properties {
        let mut given = worker.clone();
        given.retain(|key, _| CONVERTERS.iter().any(|(prefix, _)| key.starts_with(&format!("{prefix}."))));
        let classes = CONVERTERS.map(|(key, _)| (key.to_owned(), self.settings.converter(key).to_owned()));
        self.stage_rules(&classes.into()).check(&given)
    }

    /// The rules for the keys of the stages, which are the converters, transforms and predicates that the connector
    /// configuration `given` names.
    fn stage_rules(&self, given: &Properties) -> Rules {
        // These are the keys that each stage's plug-in defines, with the stage's prefix.
        let defined = self.stage_keys(given).into_iter().map(|(_, key)| key).collect();
        let mut rules = Rules { defined, ..Rules::default() };
        // Each entry has the type of a plug-in, the key that names its class, and the prefix of its own keys.
        let mut plugins = Vec::from(CONVERTERS.map(|(key, kind)| (kind, key.to_owned(), key.to_owned())));
        // `stages` has the aliases that `transforms` and `predicates` list, with prefixes such as `transforms.ALIAS`.
        for (_, kind, prefix) in stages(given) {
            rules.read.push(format!("{prefix}.type"));
            if let Some(alias) = prefix.strip_prefix("predicates.") {
                let is_used = given.iter().any(|(key, value)| key.ends_with(".predicate") && value.trim() == alias);
                rules.needs(&format!("{prefix}.type"), is_used, "a transform names this predicate");
            } else {
                // The worker itself reads these two keys, which make a transform depend on a predicate.
                rules.read.extend(["predicate", "negate"].map(|name| format!("{prefix}.{name}")));
            }
            plugins.push((kind, format!("{prefix}.type"), prefix));
        }
        for (kind, class_key, prefix) in plugins {
            let class = given.get(&class_key).map_or("", |class| class.trim());
            match self.plugins.description(kind, class) {
                // `other_keys` are the patterns of keys that the plug-in reads without defining them.
                Ok(plugin) => rules.read.extend(plugin.other_keys.iter().map(|key| format!("{prefix}.{key}"))),
                Err(_) if class.is_empty() => {
                    // Without its own class, a connector uses the worker's converter with the worker's keys, so its
                    // keys under this prefix have no effect. Nor do those of a transform or a predicate without a
                    // class.
                    rules.needs(&format!("{prefix}.*"), false, &format!("the connector also sets `{class_key}`"));
                }
                // The validation reports an unknown class as an error, so the keys under its prefix get no warnings.
                Err(_) => rules.read.push(format!("{prefix}.*")),
            }
        }
        rules
    }

    /// Adds the rules for the keys that all connectors have: error handling, client overrides, transactions and topic
    /// creation.
    fn add_common_rules(&self, rules: &mut Rules, connector: &dyn Connector, given: &Config) {
        let is = |key, value| given.text(key).trim().eq_ignore_ascii_case(value);
        let has_queue = given.get(QUEUE_KEY).is_some();
        let exactly_once = self.settings.exactly_once;

        rules.needs(QUEUE_KEY, is("errors.tolerance", "all"), "`errors.tolerance` is `all`");
        for name in ["topic.replication.factor", "context.headers.enable"] {
            rules.needs(&format!("errors.deadletterqueue.{name}"), has_queue, &format!("`{QUEUE_KEY}` is set"));
        }
        rules.needs("errors.log.include.messages", is("errors.log.enable", "true"), "`errors.log.enable` is true");
        if connector.connector_type() == ConnectorType::Sink {
            // A sink's only producer is that of its dead letter queue. The rules below are for sources.
            return rules.needs("producer.override.*", has_queue, "the sink has a dead letter queue");
        }

        let reads_offsets = exactly_once || given.get("offsets.storage.topic").is_some();
        rules.needs("consumer.override.*", reads_offsets, "the source has an offsets topic of its own");
        rules.needs("transaction.boundary*", exactly_once, "the worker has `exactly.once.source.support=enabled`");
        let has_interval = is("transaction.boundary", "interval");
        rules.needs("transaction.boundary.interval.ms", has_interval, "`transaction.boundary` is `interval`");

        rules.needs("topic.creation.*", self.settings.topic_creation, "the worker has `topic.creation.enable=true`");
        let groups = given.list("topic.creation.groups").into_iter().chain(["default"]);
        rules.read.extend(groups.map(|group| format!("topic.creation.{group}.*")));
    }
}

impl Rules {
    /// The keys of `pattern` have an effect only if the `condition` holds.
    fn needs(&mut self, pattern: &str, holds: bool, condition: &str) {
        if !holds {
            self.ineffective.push((pattern.to_owned(), format!("this key has no effect unless {condition}")));
        }
    }

    /// The warnings by key.
    fn check(&self, given: &Properties) -> Properties {
        let warning = |key: &String| Some((shortened(key), shortened(&self.warning(key, given)?)));
        given.keys().filter_map(warning).take(MAX_WARNINGS).collect()
    }

    /// The warning for the key `name`, which must be in `given`, or `None` if the key takes effect.
    fn warning(&self, name: &str, given: &Properties) -> Option<String> {
        let key = self.defined.iter().find(|key| names(key).any(|alias| alias == name));
        let value = given[name].trim();
        // If several names of one key are set, only the first counts.
        let winner = key.and_then(|key| names(key).find(|name| given.contains_key(*name)));
        if let Some(winner) = winner.filter(|winner| given[*winner].trim() != value) {
            return Some(format!("this key has no effect, because `{winner}` is set too"));
        }
        // Forms and generated files spell out defaults, so a default value gets no warning.
        if key.is_some_and(|key| key.default.as_deref().unwrap_or_default().eq_ignore_ascii_case(value)) {
            return None;
        }
        let own_name = key.map_or(name, |key| &key.name);
        if let Some((_, message)) = self.ineffective.iter().find(|(pattern, _)| matches(pattern, own_name)) {
            return Some(message.clone());
        }
        if let Some(key) = key {
            return key.ignored.as_ref().map(|reason| format!("this key has no effect: {reason}"));
        }
        // The client itself knows which keys such as `producer.override.acks` take effect.
        if let Some((client, rest)) = Client::of_key(name)
            && let Some(key) = rest.strip_prefix("override.")
        {
            return client.override_warning(key, value);
        }
        (!self.read.iter().any(|pattern| matches(pattern, name))).then(|| self.unknown(name))
    }

    /// The message for an unknown key. It suggests a similar key, or the `override.` that a client's key lacks.
    fn unknown(&self, name: &str) -> String {
        let parts = name.split_once('.').and_then(|(list, rest)| Some((list, rest.split_once('.')?.0)));
        if let Some((list @ ("transforms" | "predicates"), alias)) = parts
            && !self.read.iter().any(|known| known.starts_with(&format!("{list}.{alias}.")))
        {
            return format!("this key has no effect unless `{list}` lists `{alias}`");
        }
        let known = self.defined.iter().flat_map(names).chain(self.read.iter().map(String::as_str));
        let as_override = || Client::of_key(name).map(|(client, key)| format!("{}override.{key}", client.prefix()));
        match config::nearest_of(known, name).map(str::to_owned).or_else(as_override) {
            Some(nearest) => format!("this key is unknown and has no effect; did you mean `{nearest}`?"),
            None => "this key is unknown and has no effect".to_owned(),
        }
    }
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_WARNING_BYTES)].to_owned()
}

/// A key's names, in the order in which they are read.
fn names(key: &Key) -> impl Iterator<Item = &str> {
    std::iter::once(&key.name).chain(&key.aliases).map(String::as_str)
}

/// Whether `name` matches `pattern`, in which each `*` stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some((first, last)) = parts.next().zip(parts.next_back()) else { return pattern == name };
    let middle = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    middle.and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}
