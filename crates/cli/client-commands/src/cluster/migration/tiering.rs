//! Whether Vltava can read a cluster's remote segments. Apache Kafka lists the plug-in's keys but hides their values.

use std::collections::BTreeMap;

use config::{ConfigError, StoreConfig};
use vltava_client::ConfigEntry;

use crate::cluster::findings::{Finding, some_of};
use crate::cluster::snapshot::{REMOTE_STORAGE, Snapshot};

/// An error if topics use tiered storage, and a broker's plug-in is set up in a way that Vltava cannot read.
pub(super) fn tiered_topics(snapshot: &Snapshot) -> Option<Finding> {
    let is_tiered =
        |configs: &BTreeMap<String, String>| configs.get(REMOTE_STORAGE).is_some_and(|config| config == "true");
    let topics: Vec<&String> =
        snapshot.topic_configs.iter().filter(|(_, configs)| is_tiered(configs)).map(|(name, _)| name).collect();
    let obstacle = snapshot.brokers.values().find_map(|broker| obstacle(&broker.configs))?;
    let finding = Finding::error("tiered-topics", format!("topics use tiered storage: {}", some_of(&topics)))
        .cause(obstacle.to_string())
        .remedy(
            "copy them to topics without tiered storage; or give up their remote records by setting \
             remote.storage.enable=false and remote.log.delete.on.disable=true",
        );
    (!topics.is_empty()).then_some(finding)
}

/// The error with which a Vltava node would reject this Apache Kafka broker's settings for tiered storage, if any.
/// Vltava reads only the segments of Aiven's plug-in, and only if they are neither encrypted nor stored as Iceberg
/// tables.
fn obstacle(configs: &[ConfigEntry]) -> Option<ConfigError> {
    // These are Kafka's own keys, which name the plug-in's classes. A key that is unset or hidden has no value.
    let visible = configs.iter().filter(|entry| entry.name.starts_with("remote.log."));
    let mut pairs: BTreeMap<_, _> =
        visible.filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?))).collect();
    // The plug-in's values are hidden, but the presence of a key shows that a feature is in use. If a key ends in the
    // first text, the key with the same prefix and the second text is assumed to have the third as its value.
    let implications = [
        ("encryption.key.pair.id", "encryption.enabled", "true"),
        ("iceberg.catalog.class", "segment.format", "iceberg"),
    ];
    for (present, key, value) in implications {
        let prefixes = configs.iter().filter_map(|entry| entry.name.strip_suffix(present));
        pairs.extend(prefixes.map(|prefix| (format!("{prefix}{key}"), value.to_owned())));
    }
    // The store's location is hidden too. A placeholder keeps the check from failing on it.
    pairs.insert("vltava.store.url".to_owned(), "s3://hidden".to_owned());
    StoreConfig::from_pairs(&pairs).err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiered_topics_are_an_error_only_if_their_segments_are_unreadable() {
        for (key, is_error) in [
            ("rsm.config.compression.enabled", false),
            ("rsm.config.encryption.enabled", false),
            ("rsm.config.encryption.key.pair.id", true),
            ("rsm.config.iceberg.catalog.class", true),
            ("remote.log.storage.manager.class.name", true),
            ("remote.log.metadata.manager.class.name", true),
        ] {
            let mut snapshot = Snapshot::default();
            snapshot.set_config(1, "remote.log.storage.system.enable", "true");
            snapshot.set_config(1, "remote.log.storage.manager.class.name", config::AIVEN_STORAGE_MANAGER);
            snapshot.set_config(1, key, "other");
            assert_eq!(tiered_topics(&snapshot), None);
            for (topic, value) in [("local", "false"), ("tiered", "true")] {
                snapshot.topic_configs.insert(topic.to_owned(), [(REMOTE_STORAGE.to_owned(), value.to_owned())].into());
            }
            let problem = tiered_topics(&snapshot).map(|finding| finding.problem);
            assert_eq!(problem.as_deref(), is_error.then_some("topics use tiered storage: tiered"), "{key}");
        }
    }
}
