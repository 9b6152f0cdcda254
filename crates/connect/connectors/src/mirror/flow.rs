//! What the three connectors share: the two clusters, the names of topics, and their keys.

use std::time::Duration;

use connect_api::{Config, ConfigError, ConnectorContext, Key, KeyType, Pattern, Properties, Result};
use vltava_client::{Admin, AdminConfig, Consumer, ConsumerConfig, Producer, ProducerConfig};

pub(super) const HEARTBEATS: &str = "heartbeats";
const DEFAULT_POLICY: &str = "org.apache.kafka.connect.mirror.DefaultReplicationPolicy";
const IDENTITY_POLICY: &str = "org.apache.kafka.connect.mirror.IdentityReplicationPolicy";
const EXCLUDED_TOPICS: &str = r"mm2.*\.internal,.*\.replica,__.*";

/// The keys that name a Java filter class, with the supported class. Ignoring another would copy what it leaves out.
pub(super) const UNSUPPORTED: &[(&str, &[&str])] = &[
    ("topic.filter.class", &["org.apache.kafka.connect.mirror.DefaultTopicFilter"]),
    ("group.filter.class", &["org.apache.kafka.connect.mirror.DefaultGroupFilter"]),
    ("config.property.filter.class", &["org.apache.kafka.connect.mirror.DefaultConfigPropertyFilter"]),
];

/// The keys of all three connectors, and `own`.
pub(super) fn keys(own: impl IntoIterator<Item = Key>) -> Vec<Key> {
    let text = |name, doc| Key::new(name, KeyType::String, doc);
    let common = [
        Key::new("enabled", KeyType::Boolean, "Whether this flow copies anything.").default("true"),
        text("source.cluster.alias", "The name of the source cluster.").default("source"),
        text("target.cluster.alias", "The name of the target cluster.").default("target"),
        Key::new("source.cluster.bootstrap.servers", KeyType::List, "The brokers of the source cluster."),
        Key::new("target.cluster.bootstrap.servers", KeyType::List, "The brokers of the cluster that the worker uses."),
        Key::new("replication.policy.class", KeyType::Class, "Whether a copy's name begins with the source's alias.")
            .one_of(&[DEFAULT_POLICY, IDENTITY_POLICY])
            .default(DEFAULT_POLICY),
        text("replication.policy.separator", "The text between an alias and a topic's name.").default("."),
        Key::new(
            "replication.policy.internal.topic.separator.enabled",
            KeyType::Boolean,
            "Whether internal topics use the separator too.",
        )
        .default("true"),
        Key::new("topics", KeyType::List, "Patterns of the topics to copy.").default(".*"),
        Key::new("topics.exclude", KeyType::List, "Patterns of the topics to leave out.")
            .alias("topics.blacklist")
            .default(EXCLUDED_TOPICS),
        text("offset-syncs.topic.location", "The cluster that stores which offsets correspond.")
            .one_of(&["source", "target"])
            .default("source"),
    ];
    common.into_iter().chain(own).collect()
}

/// The interval of a periodic job, unless it is turned off.
pub(super) fn interval(config: &Config, name: &str) -> Option<Duration> {
    // A negative interval turns the job off too.
    let seconds = u32::try_from(config.integer(&format!("{name}.interval.seconds"))?).ok()?;
    config.flag(&format!("{name}.enabled")).then(|| Duration::from_secs(seconds.max(1).into()))
}

/// Distributes `items` among at most `max_tasks` tasks, as a JSON list under `key`.
pub(super) fn deal(key: &str, items: Vec<String>, max_tasks: usize) -> Vec<Properties> {
    let count = items.len().min(max_tasks);
    let share = |task| serde_json::Value::from_iter(items.iter().skip(task).step_by(count).cloned());
    (0..count).map(|task| Properties::from([(key.to_owned(), share(task).to_string())])).collect()
}

/// A task's share. Apache Kafka's workers store it as a list with commas.
pub(super) fn dealt(config: &Config, key: &str) -> Vec<String> {
    serde_json::from_str(config.text(key)).unwrap_or_else(|_| config.list(key).into_iter().map(str::to_owned).collect())
}

/// Names that match one list of patterns and not another.
pub(super) struct Filter(Vec<Pattern>, Vec<Pattern>);

impl Filter {
    pub(super) fn new(config: &Config, key: &str) -> Result<Filter, ConfigError> {
        Ok(Filter(config.patterns(key)?, config.patterns(&format!("{key}.exclude"))?))
    }

    pub(super) fn selects(&self, name: &str) -> bool {
        matches_any(&self.0, name) && !matches_any(&self.1, name)
    }
}

pub(super) fn matches_any(patterns: &[Pattern], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(name) == Ok(true))
}

/// Warns of the patterns in `key` that match none of the `selected` topics or groups.
pub(super) fn warn_of_unmatched(config: &Config, key: &str, selected: &[String]) -> Result<()> {
    let is_unmatched = |pattern: &Pattern| !selected.iter().any(|name| pattern.matches(name) == Ok(true));
    let patterns = config.list(key).into_iter().zip(config.patterns(key)?);
    let unmatched: Vec<&str> =
        // The default pattern names nothing in particular, so it may match nothing.
        patterns.filter(|(text, pattern)| *text != ".*" && is_unmatched(pattern)).map(|(text, _)| text).collect();
    if !unmatched.is_empty() {
        let remedy = format!("check the pattern, `{key}.exclude` and the source's ACLs");
        let message = format!("nothing is copied for {}; {remedy}", unmatched.join(", "));
        // The first argument identifies the warning, so that it is reported only once.
        config.warnings().warn(&format!("{key} (missing)"), message);
    }
    Ok(())
}

/// One direction between two clusters.
pub(super) struct Flow {
    pub(super) context: ConnectorContext,
    /// The alias of the source cluster. `target` is that of the target cluster.
    pub(super) source: String,
    pub(super) target: String,
    separator: String,
    /// Whether a copy has its source's name, without the alias as a prefix (the identity policy).
    keeps_names: bool,
    topics: Filter,
}

impl Flow {
    pub(super) fn new(context: &ConnectorContext) -> Result<Flow, ConfigError> {
        let config = &context.config;
        if let Some(error) = crate::features::unsupported_keys(config, UNSUPPORTED).pop() {
            return Err(error);
        }
        Ok(Flow {
            context: context.clone(),
            source: config.text("source.cluster.alias").to_owned(),
            target: config.text("target.cluster.alias").to_owned(),
            separator: config.get("replication.policy.separator").unwrap_or(".").to_owned(),
            keeps_names: config.text("replication.policy.class") == IDENTITY_POLICY,
            topics: Filter::new(config, "topics")?,
        })
    }

    /// The errors in the keys of both clusters.
    pub(super) fn validate(context: &ConnectorContext) -> Vec<ConfigError> {
        let check = || Flow::new(context).and_then(|flow| flow.admin("source").and(flow.admin("target")));
        check().err().into_iter().collect()
    }

    pub(super) fn config(&self) -> &Config {
        &self.context.config
    }

    /// The name of a topic's copy.
    pub(super) fn copy_name(&self, topic: &str) -> String {
        // Heartbeats always get the prefix, because their name shows the clusters that they have passed.
        match self.keeps_names && !self.is_heartbeats(topic) {
            true => topic.to_owned(),
            false => format!("{}{}{topic}", self.source, self.separator),
        }
    }

    /// Whether a topic of the source is copied. A topic that came from the target is not.
    pub(super) fn copies(&self, topic: &str) -> bool {
        let is_internal = topic.starts_with("__")
            || topic.starts_with('.')
            // The empty first part makes these suffixes start with the separator.
            || (topic.starts_with("mm2") && topic.ends_with(&self.internal(&["", "internal"])))
            || topic.ends_with(&self.internal(&["", "checkpoints", "internal"]));
        let has_aliases = !self.keeps_names || self.is_heartbeats(topic);
        // Each part of the name before the last is the alias of a cluster that the topic was copied from.
        let is_cycle = has_aliases && topic.rsplit(&self.separator).skip(1).any(|alias| alias == self.target);
        let is_wanted = self.topics.selects(topic)
            || (self.is_heartbeats(topic) && self.config().get("heartbeats.replication.enabled") != Some("false"));
        is_wanted && !is_internal && !is_cycle
    }

    /// Whether the topic is `heartbeats` or a copy of it.
    fn is_heartbeats(&self, topic: &str) -> bool {
        topic.rsplit(&self.separator).next() == Some(HEARTBEATS)
    }

    /// Joins the parts of an internal topic's name.
    fn internal(&self, parts: &[&str]) -> String {
        let uses_separator = self.config().flag("replication.policy.internal.topic.separator.enabled");
        parts.join(if uses_separator { &self.separator } else { "." })
    }

    pub(super) fn checkpoints_topic(&self) -> String {
        self.internal(&[&self.source, "checkpoints", "internal"])
    }

    /// The side that has the offset-syncs topic, and its name.
    pub(super) fn syncs_topic(&self) -> (&str, String) {
        let side = self.config().text("offset-syncs.topic.location");
        let other = if side == "source" { &self.target } else { &self.source };
        (side, self.internal(&["mm2-offset-syncs", other, "internal"]))
    }

    /// `side` is `source` or `target`.
    pub(super) fn admin(&self, side: &str) -> Result<Admin, ConfigError> {
        let config = AdminConfig::from_properties(self.client(side, "admin", &[])?);
        config.and_then(|(config, _)| Admin::new(config)).map_err(|error| invalid(side, error))
    }

    pub(super) fn producer(&self, side: &str) -> Result<Producer, ConfigError> {
        let config = ProducerConfig::from_properties(self.client(side, "producer", &[])?);
        config.and_then(|(config, _)| Producer::new(config)).map_err(|error| invalid(side, error))
    }

    /// A consumer without a group, which reports an offset that is out of range.
    pub(super) fn consumer(&self, side: &str) -> Result<Consumer, ConfigError> {
        let defaults =
            [("isolation.level", "read_committed"), ("fetch.max.bytes", "4194304"), ("max.poll.records", "2000")];
        let mut properties = self.client(side, "consumer", &defaults)?;
        properties.remove("group.id");
        let fixed =
            [("enable.auto.commit", "false"), ("auto.offset.reset", "none"), ("allow.auto.create.topics", "false")];
        properties.extend(fixed.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let config = ConsumerConfig::from_properties(properties);
        config.and_then(|(config, _)| Consumer::new(config)).map_err(|error| invalid(side, error))
    }

    /// Whether a partition without a stored offset is copied from its end.
    pub(super) fn starts_at_end(&self) -> bool {
        let properties = self.client("source", "consumer", &[]).unwrap_or_default();
        properties.get("auto.offset.reset").is_some_and(|reset| reset.eq_ignore_ascii_case("latest"))
    }

    /// The properties of a client of the cluster `side`, which is `source` or `target`. `kind` is `admin`, `producer`
    /// or `consumer`. The connector's configuration overrides `defaults`.
    fn client(&self, side: &str, kind: &str, defaults: &[(&str, &str)]) -> Result<Properties, ConfigError> {
        let mut properties: Properties =
            defaults.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        properties.insert("client.id".to_owned(), format!("connector-{side}-{kind}-{}", self.context.name));
        // `with_prefix` removes the prefix from the keys that have it. A later prefix overrides an earlier one.
        let prefixes = [
            format!("{side}.cluster."),
            format!("{kind}."),
            format!("{side}.cluster.{kind}."),
            format!("{side}.{kind}."),
        ];
        for prefix in prefixes.iter() {
            properties.extend(self.config().with_prefix(prefix));
        }

        // Two kinds of keys match these prefixes, but are not for this client: `SIDE.cluster.alias`, and
        // `KIND.override.*`, which configures the clients that the worker creates for the connector.
        properties.retain(|key, _| key != "alias" && !key.starts_with("override."));
        if properties.get("bootstrap.servers").is_none_or(String::is_empty) {
            let key = format!("{side}.cluster.bootstrap.servers");
            return Err(ConfigError::new(
                key,
                format!("this key is required. Set it to the brokers of the {side} cluster."),
            ));
        }

        // This fails if the keys name a file or a login that the operator does not allow to connectors. It replaces
        // each path by its form without symbolic links. The prefix only names the key in an error.
        connector_support::net::check_client_files(&format!("{side}.cluster."), &mut properties, &*self.context.files)?;
        Ok(properties)
    }
}

fn invalid(side: &str, error: vltava_client::ConfigError) -> ConfigError {
    ConfigError::new(
        format!("{side}.cluster.bootstrap.servers"),
        format!("the {side} cluster's keys are invalid: {error}"),
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use connect_api::testing::TestHost;

    use super::*;

    fn flow(policy: &str) -> Flow {
        let pairs =
            [("source.cluster.alias", "A"), ("target.cluster.alias", "B"), ("replication.policy.class", policy)];
        let config = Config::parse(&keys([]), &pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        Flow::new(&ConnectorContext::new("m", config.unwrap(), Arc::new(TestHost::default()))).unwrap()
    }

    #[test]
    fn custom_filter_class_is_rejected() {
        let properties = [("topic.filter.class".to_owned(), "com.example.Filter".to_owned())].into();
        let config = Config::parse(&keys([]), &properties).unwrap();
        let errors = Flow::validate(&ConnectorContext::new("m", config, Arc::new(TestHost::default())));
        assert_eq!(errors[0].key, "topic.filter.class");
    }

    #[test]
    fn trust_store_in_a_login_module_follows_the_rules_for_files() {
        struct NoFiles;
        impl connect_api::FileAccess for NoFiles {
            fn resolve(&self, key: &str, path: &str) -> Result<std::path::PathBuf, ConfigError> {
                Err(ConfigError::new(key, path))
            }
        }
        let pairs = [
            ("source.cluster.bootstrap.servers", "127.0.0.1:1"),
            ("source.cluster.sasl.jaas.config", r#"Module required ssl.truststore.location="ca.pem";"#),
        ];
        let config = Config::parse(&keys([]), &pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        let flow = Flow::new(&ConnectorContext::new("m", config.unwrap(), Arc::new(NoFiles))).unwrap();
        assert_eq!(flow.client("source", "admin", &[]), Err(ConfigError::new(pairs[1].0, "ca.pem")));
    }

    #[test]
    fn copies_never_return_to_their_source() {
        let topics =
            ["orders", "C.orders", "B", "B.orders", "C.B.heartbeats", "__consumer_offsets", "C.checkpoints.internal"];
        let copies =
            |flow: Flow| Vec::from_iter(topics.iter().filter(|it| flow.copies(it)).map(|it| flow.copy_name(it)));
        assert_eq!(copies(flow(DEFAULT_POLICY)), ["A.orders", "A.C.orders", "A.B"]);
        assert_eq!(copies(flow(IDENTITY_POLICY)), ["orders", "C.orders", "B", "B.orders"]);
        assert_eq!(flow(IDENTITY_POLICY).copy_name(HEARTBEATS), "A.heartbeats");
    }
}
