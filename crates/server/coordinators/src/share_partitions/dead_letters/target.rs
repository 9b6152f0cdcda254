//! The dead letter topic (KIP-1191): which names are valid, and where a partition's letters go.
//!
//! A *letter* is the record in that topic which reports a record that a share group has failed to process.

use config::{SchemaOptions, Settings, TopicOptions};
use controller_client::live_config::{LiveConfig, is_enabled, set_for};
use metadata::{ClusterImage, ConfigResource};
use types::{InvalidTopicName, Str, Uuid};

use super::DeadLetterError;
use crate::share_partitions::{LedPartition, ShareParts};

const MAX_NAME_BYTES: usize = 249;

/// A partition of the dead letter topic.
pub(super) struct Target {
    pub(super) name: Str,
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    pub(super) max_bytes: usize,
    pub(super) is_compacted: bool,
    /// A config key that turns on its schema validation. If both keys and values are validated, it is that for values.
    pub(super) validation_key: Option<&'static str>,
}

/// Why no dead letter can be written to a topic of this name.
#[derive(Debug, thiserror::Error)]
pub enum InvalidName {
    #[error(transparent)]
    Illegal(#[from] InvalidTopicName),
    #[error("the name must not start with '__', which is reserved for internal topics")]
    Internal,
    #[error("the name must start with '{0}', the brokers' errors.deadletterqueue.topic.name.prefix")]
    Prefix(String),
}

fn prefix(image: &ClusterImage, settings: &Settings) -> String {
    let live = LiveConfig::of(image, settings.node_id());
    live.layers(settings).value("errors.deadletterqueue.topic.name.prefix").unwrap_or_default().trim().to_owned()
}

/// Checks a value of `errors.deadletterqueue.topic.name` that is not empty, with a broker's settings.
pub fn check_dead_letter_topic(name: &str, image: &ClusterImage, settings: &Settings) -> Result<(), InvalidName> {
    types::validate_topic_name(name)?;
    let prefix = prefix(image, settings);
    if name.starts_with("__") {
        Err(InvalidName::Internal)
    } else if !name.starts_with(&prefix) {
        Err(InvalidName::Prefix(prefix))
    } else {
        Ok(())
    }
}

impl ShareParts {
    /// Where the letters about the partition with the number `source` go. `name` is the value of
    /// `errors.deadletterqueue.topic.name`. `None` if the topic is missing, and the caller may create it.
    pub(super) fn target(&self, name: &Str, source: i32) -> Result<Option<Target>, DeadLetterError> {
        if name.is_empty() {
            return Err(DeadLetterError::Unset);
        }

        let image = self.cluster.image();
        check_dead_letter_topic(name, &image, &self.settings)?;
        // `layers` looks up a key in this broker's dynamic configs, the cluster's defaults and the static settings.
        let live = LiveConfig::of(&image, self.settings.node_id());
        let layers = live.layers(&self.settings);
        let Some(topic) = image.topic(name) else {
            // Names that differ only in `.` and `_` collide.
            if let Some(other) = image.colliding_topic(name) {
                return Err(DeadLetterError::Collision(other.clone()));
            }
            let creates = layers.value("errors.deadletterqueue.auto.create.topics.enable").unwrap_or_default();
            return if creates.trim().eq_ignore_ascii_case("true") { Ok(None) } else { Err(DeadLetterError::NoTopic) };
        };

        // A topic that a mirror copies from another cluster is read-only.
        if image.read_only_topic(name).is_some() {
            return Err(DeadLetterError::ReadOnly);
        }
        // `set_for` returns the topic's own configs, and the broker's values fill in the rest. A topic accepts letters
        // only with `errors.deadletterqueue.group.enable`.
        let options = TopicOptions::resolve(&set_for(&image, &ConfigResource::topic(name)), |key| layers.value(key));
        if !options.errors_deadletterqueue_group_enable {
            return Err(DeadLetterError::NotEnabled);
        }
        Ok(Some(Target {
            name: name.clone(),
            topic_id: topic.id,
            partition: source % topic.partitions.len().max(1) as i32,
            max_bytes: options.max_message_bytes as usize,
            is_compacted: options.cleanup_policy.compact,
            validation_key: SchemaOptions::SWITCHES.into_iter().rfind(|key| is_enabled(&image, name, key)),
        }))
    }

    /// Whether a topic is a dead letter topic.
    pub(super) fn takes_dead_letters(&self, topic: &str) -> bool {
        is_enabled(&self.cluster.image(), &topic.into(), "errors.deadletterqueue.group.enable")
    }
}

impl LedPartition {
    /// A usable name for a dead letter topic, which a condition's remedy suggests in place of this one.
    pub(super) fn other_topic(&self, unusable: &str) -> String {
        const SUFFIX: &str = ".failed";
        let image = self.shares.parts.cluster.image();
        let prefix = prefix(&image, &self.shares.parts.settings);
        let prefix = if prefix.is_empty() { "dlq." } else { &prefix };
        let source = self.partition.topic_name();
        let mut name = format!("{prefix}{}", source.strip_prefix(prefix).unwrap_or(source));
        name.truncate(name.floor_char_boundary(MAX_NAME_BYTES - SUFFIX.len()));
        let collides = image.topic(&name).is_none() && image.colliding_topic(&name).is_some();
        // The suffix makes the name differ from one that cannot be used.
        if name == unusable || name == source || collides || image.read_only_topic(&name).is_some() {
            name += SUFFIX;
        }
        name
    }
}
