//! The keys of each of MirrorMaker's connectors, and the check for keys that none of them reads.

use connect_api::{Config, ConfigError, Description, Key, KeyType};
use vltava_client::{AdminConfig, ConsumerConfig, KeyWarning, ProducerConfig};

use super::{flow, target};

/// The defaults under Apache's class names, where those under the short names differ.
const APACHE_DEFAULTS: [(&str, &str); 4] = [
    ("refresh.topics.interval.seconds", "600"),
    ("refresh.groups.interval.seconds", "600"),
    ("emit.checkpoints.interval.seconds", "60"),
    ("sync.group.offsets.interval.seconds", "60"),
];
const CLIENTS: [&str; 3] = ["consumer.", "producer.", "admin."];

/// The three connectors often share one configuration, so each accepts the keys of the others.
/// `name` is the class without its package, `alias` the short name, and `own` the connector's keys.
pub(super) fn describe(name: &str, alias: &str, own: Vec<Key>) -> Description {
    let class = format!("org.apache.kafka.connect.mirror.{name}");
    // Apache's defaults apply under the class name, with or without its package.
    let own = own.into_iter().map(|key| match APACHE_DEFAULTS.iter().find(|(overridden, _)| *overridden == key.name) {
        Some((_, default)) => key.default_under(&class, default).default_under(name, default),
        None => key,
    });

    // `flow::keys` adds the keys that all three connectors have.
    let mut description = Description::new(&class, &[alias], flow::keys(own));
    // `other_keys` are accepted without a warning about an unknown key. `also_reads` adds to them too.
    let shared = [source(), checkpoint(), heartbeat()].into_iter().flatten();
    description.other_keys.extend(shared.flat_map(|key| key.aliases.into_iter().chain([key.name])));
    // These name filters that are Java classes, of which only the default ones are supported.
    description.other_keys.extend(flow::UNSUPPORTED.iter().map(|(key, _)| key.to_string()));
    for side in ["", "source.", "target."] {
        description.other_keys.extend(CLIENTS.map(|client| format!("{side}{client}*")));
    }
    description.also_reads(&["source.cluster.*", "target.cluster.*"])
}

/// The defaults of the short names that differ from Apache's. A dedicated MirrorMaker process sets them explicitly,
/// because it starts its connectors under Apache's class names.
pub(super) fn own_defaults() -> impl Iterator<Item = (String, String)> {
    let keys = source()
        .into_iter()
        .chain(checkpoint())
        .filter(|key| APACHE_DEFAULTS.iter().any(|(overridden, _)| *overridden == key.name));
    let isolation = ("source.cluster.isolation.level".to_owned(), "read_committed".to_owned());
    keys.filter_map(|key| Some((key.name, key.default?))).chain([isolation])
}

/// A warning for each key that has the prefix of a cluster or a client, but that none of the consumer, the producer and
/// the admin client uses. The prefixes are removed first, as from `source.consumer.max.poll.records`.
pub(super) fn of_no_client(config: &Config) -> Vec<ConfigError> {
    let check = |key: &String| {
        let sides = ["source.cluster.", "target.cluster.", "source.", "target."];
        let rest = sides.iter().find_map(|side| key.strip_prefix(side)).unwrap_or(key);
        // A cluster's prefix alone makes it a client's key. Any other key also needs the prefix of a client.
        let of_cluster = sides[..2].iter().any(|side| key.starts_with(side)).then_some(rest);
        let name = CLIENTS.iter().find_map(|client| rest.strip_prefix(client)).or(of_cluster)?;
        // These are a cluster's alias and the overrides for the worker's own clients.
        if name == "alias" || name.starts_with("override.") {
            return None;
        }
        // Each kind of client parses the key with an empty value, and returns its warnings as the second result. One
        // that fails or gives no warning knows the key, and `?` then reports nothing. The address only fills a required
        // key.
        let pairs = [("bootstrap.servers", "localhost:9092"), (name, "")];
        let warnings = [
            ConsumerConfig::from_properties(pairs).ok()?.1.pop()?,
            ProducerConfig::from_properties(pairs).ok()?.1.pop()?,
            AdminConfig::from_properties(pairs).ok()?.1.pop()?,
        ];
        // A warning that explains or suggests something is preferred to a bare "unknown key".
        let best =
            warnings.iter().min_by_key(|warning| matches!(warning, KeyWarning::Unknown { nearest: None, .. }))?;
        Some(ConfigError::new(key, best))
    };
    config.properties().keys().filter_map(check).collect()
}

pub(super) fn source() -> Vec<Key> {
    let own = [
        factor_key("replication.factor", "2"),
        factor_key("offset-syncs.topic.replication.factor", "3"),
        Key::new("config.properties.exclude", KeyType::List, "Patterns of topic configurations to leave out.")
            .alias("config.properties.blacklist")
            .default(target::EXCLUDED_CONFIGS),
        Key::new("emit.offset-syncs.enabled", KeyType::Boolean, "Whether to store which offsets correspond.")
            .default("true"),
        Key::new("heartbeats.replication.enabled", KeyType::Boolean, "Whether to always copy heartbeats.")
            .default("true"),
        connector_support::inexact::key(&["mirror-source"]),
    ];
    let jobs = [
        job_keys("refresh.topics", "look for new topics and partitions", true, 30),
        job_keys("sync.topic.configs", "copy topic configurations", true, 600),
        job_keys("sync.topic.acls", "copy topic ACLs", true, 600),
    ];
    own.into_iter().chain(jobs.into_iter().flatten()).collect()
}

pub(super) fn checkpoint() -> Vec<Key> {
    let own = [
        Key::new("groups", KeyType::List, "Patterns of the groups whose offsets are translated.").default(".*"),
        Key::new("groups.exclude", KeyType::List, "Patterns of the groups to leave out.")
            .alias("groups.blacklist")
            .default("console-consumer-.*,connect-.*,__.*"),
        factor_key("checkpoints.topic.replication.factor", "3"),
    ];
    let jobs = [
        job_keys("refresh.groups", "look for new groups", true, 30),
        job_keys("emit.checkpoints", "write translated offsets to the checkpoints topic", true, 10),
        job_keys("sync.group.offsets", "commit translated offsets for idle groups on the target", false, 10),
    ];
    own.into_iter().chain(jobs.into_iter().flatten()).collect()
}

pub(super) fn heartbeat() -> Vec<Key> {
    let own = job_keys("emit.heartbeats", "write heartbeats", true, 1);
    own.into_iter().chain([factor_key("heartbeats.topic.replication.factor", "3")]).collect()
}

/// The keys `NAME.enabled` and `NAME.interval.seconds` of a periodic job.
fn job_keys(name: &str, what: &str, enabled: bool, seconds: u32) -> [Key; 2] {
    let interval = Key::new(&format!("{name}.interval.seconds"), KeyType::Long, &format!("How often to {what}."));
    [
        Key::new(&format!("{name}.enabled"), KeyType::Boolean, &format!("Whether to {what}."))
            .default(&enabled.to_string()),
        interval.default(&seconds.to_string()),
    ]
}

/// The key of a replication factor.
fn factor_key(name: &str, default: &str) -> Key {
    let doc = "The replication factor of new topics, up to the number of brokers. -1 means the cluster's default.";
    Key::new(name, KeyType::Short, doc).within(-1..=i16::MAX.into()).default(default)
}
