//! Recognizes the ordinary topics in which services and applications keep their state. Apache Kafka's and Confluent's
//! programs create them too, so only their names and configs show what they are.

use types::Str;

use crate::image::Configs;
use crate::{ClusterImage, ConfigResource};

pub(super) const DISKLESS: &str = "diskless.enable";
/// With one of these keys, the operator has chosen where the topic is stored.
const STORAGE_KEYS: [&str; 3] = [DISKLESS, "remote.storage.enable", "remote.log.copy.disable"];

/// A topic that holds state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateTopic {
    /// A Schema Registry's log.
    Schemas,
    /// The connectors of a Connect cluster.
    ConnectConfigs,
    /// The offsets of source connectors.
    ConnectOffsets,
    /// The changelog of a Streams store.
    Changelog,
    /// A repartition topic of Streams.
    Repartition,
    /// The dead letters of share groups.
    DeadLetters,
}

pub(super) fn is_true(configs: &Configs, key: &str) -> bool {
    configs.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

impl StateTopic {
    /// The kind of state that a topic of this name usually holds.
    pub fn named(name: &str) -> Option<StateTopic> {
        let has = |wanted: &[&str]| name.split(['-', '_', '.']).any(|word| wanted.contains(&word));
        match name {
            _ if name.ends_with("-changelog") => Some(StateTopic::Changelog),
            _ if name.ends_with("-repartition") => Some(StateTopic::Repartition),
            _ if has(&["connect"]) && has(&["config", "configs"]) => Some(StateTopic::ConnectConfigs),
            _ if has(&["connect"]) && has(&["offset", "offsets"]) => Some(StateTopic::ConnectOffsets),
            _ if has(&["schemas"]) => Some(StateTopic::Schemas),
            _ => None,
        }
    }

    /// The kind of state that the topic with these config overrides holds.
    pub fn of(name: &str, configs: &Configs) -> Option<StateTopic> {
        if is_true(configs, "errors.deadletterqueue.group.enable") {
            return Some(StateTopic::DeadLetters);
        }
        // The name alone could be a coincidence. All of these topics are compacted, except repartition topics.
        let is_compacted = configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        StateTopic::named(name).filter(|kind| is_compacted || *kind == StateTopic::Repartition)
    }

    /// All such topics in a cluster, with their own configs.
    pub fn all(image: &ClusterImage) -> impl Iterator<Item = (&Str, StateTopic, &Configs)> {
        static NONE: Configs = Configs::new();
        image.topic_names().filter_map(|name| {
            let configs = image.configs_of(&ConfigResource::topic(name)).map_or(&NONE, |configs| &**configs);
            Some((name, StateTopic::of(name, configs)?, configs))
        })
    }

    /// Whether a Streams application owns it.
    pub fn is_of_streams(self) -> bool {
        matches!(self, StateTopic::Changelog | StateTopic::Repartition)
    }

    /// Whether the operator must still decide about the backup of a state topic. With `diskless.enable=false`, the loss
    /// is accepted. A topic that is being mirrored needs no backup, because its source has the records.
    pub fn is_unprotected(image: &ClusterImage, name: &str, configs: &Configs) -> bool {
        !configs.contains_key(DISKLESS) && image.read_only_topic(name).is_none()
    }

    /// Why such a topic needs a backup.
    pub fn risk(self) -> String {
        format!("it is not diskless, so after a restore {}", self.effect_of_loss())
    }

    /// What happens to applications if its records are lost.
    pub fn effect_of_loss(self) -> &'static str {
        match self {
            StateTopic::Schemas => "records with the lost schemas cannot be decoded",
            StateTopic::ConnectConfigs => "connectors must be created again",
            StateTopic::ConnectOffsets => "source connectors read their input again",
            StateTopic::Changelog => {
                "the Streams application continues at its offsets without that state; `vltava \
                 kafka-streams-application-reset` makes it rebuild the state from its input"
            }
            StateTopic::Repartition => "the Streams application skips the records that were waiting there",
            StateTopic::DeadLetters => "the lost dead letters cannot be sent back",
        }
    }

    /// The configs to add so that a state topic is in the backup, the cluster's copy in an object store. The backup has
    /// the records of diskless topics, which upload them. `present` are the topic's configs before a change, and
    /// `configs` those after it. The result is empty if `configs` chooses the storage itself.
    pub fn backup_configs(name: &str, present: &Configs, configs: &Configs) -> Vec<(Str, Str)> {
        let Some(kind) = StateTopic::of(name, configs) else { return Vec::new() };
        // The configs are due for a new topic, for one that becomes a state topic, and for a diskless one whose configs
        // are all replaced. Any other existing topic is left to the operator. A repartition topic is recognized by its
        // name alone, so only empty configs show that it is new.
        let is_due = present.is_empty() || StateTopic::of(name, present).is_none() || is_true(present, DISKLESS);
        if !is_due || STORAGE_KEYS.iter().any(|key| configs.contains_key(*key)) {
            return Vec::new();
        }

        // Neither writes nor reads wait for the store: `always` acknowledges a write before its upload, and -2 makes
        // the local retention equal to the topic's, which keeps the log on the disks.
        let mut added = vec![
            (DISKLESS, "true"),
            ("vltava.diskless.direct", "always"),
            ("local.retention.ms", "-2"),
            ("local.retention.bytes", "-2"),
        ];
        // A topic that is only compacted would keep the records older than `retention.ms` only in the store. With -1
        // they stay on the disks too.
        if kind != StateTopic::DeadLetters
            && configs.get("cleanup.policy").is_some_and(|policy| !policy.contains("delete"))
        {
            added.push(("retention.ms", "-1"));
        }

        added.retain(|(key, _)| !configs.contains_key(*key));
        added.into_iter().map(|(key, value)| (Str::from_static(key), Str::from_static(value))).collect()
    }
}

/// The topics with a group's state: a share group's dead letter topic, and the internal topics of the Streams
/// application with this id. A copy of the group's offsets needs the records that were written to them before.
pub fn topics_of_group(image: &ClusterImage, id: &str) -> Vec<Str> {
    // Streams prefixes its internal topics with the application id, which is the group id.
    let prefix = Str::from(format!("{id}-"));
    let named = image.topic_names_from(&prefix).take_while(|name| name.starts_with(prefix.as_str()));
    let of_streams = named.filter(|name| StateTopic::named(name).is_some_and(StateTopic::is_of_streams));
    let dead_letters = image.config(&ConfigResource::group(Str::from(id)), "errors.deadletterqueue.topic.name");
    of_streams.chain(dead_letters.filter(|name| image.topic(name).is_some())).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(text: &str) -> Configs {
        text.split_whitespace().filter_map(|it| it.split_once('=')).map(|(a, b)| (a.into(), b.into())).collect()
    }

    #[test]
    fn usual_names_are_recognized() {
        let compacted = configs("cleanup.policy=compact");
        for (name, expected) in [
            ("_schemas", Some(StateTopic::Schemas)),
            ("my_connect_configs", Some(StateTopic::ConnectConfigs)),
            ("docker-connect-offsets", Some(StateTopic::ConnectOffsets)),
            ("schemas-app-counts-changelog", Some(StateTopic::Changelog)),
            ("connection-configs", None),
            ("connect-status", None),
        ] {
            assert_eq!(StateTopic::of(name, &compacted), expected, "{name}");
        }
        assert_eq!(StateTopic::of("schemas", &Configs::new()), None);
    }

    #[test]
    fn backup_is_the_default_unless_the_operator_has_chosen() {
        let is_added =
            |name, present, new| !StateTopic::backup_configs(name, &configs(present), &configs(new)).is_empty();
        let compact = "cleanup.policy=compact";
        assert!(is_added("_schemas", "", compact));
        assert!(is_added("dlq.jobs", "retention.ms=1", "retention.ms=1 errors.deadletterqueue.group.enable=true"));
        assert!(is_added("_schemas", "cleanup.policy=compact diskless.enable=true", compact));
        assert!(!is_added("_schemas", "", "cleanup.policy=compact diskless.enable=false"));
        assert!(!is_added("_schemas", compact, "cleanup.policy=compact segment.ms=1"));
        assert!(is_added("app-counts-changelog", "", compact) && is_added("app-counts-repartition", "", ""));
    }
}
