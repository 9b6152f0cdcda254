//! What a topic passes on to one that is made like it: its partitions, its replication factor and its configuration.

use std::collections::BTreeMap;

use terminal::exit::Failure;
use types::Uuid;
use vltava_client::{Admin, AdminError, ConfigResource, ConfigSource, DescribeConfigs, NewTopic, TopicDescription};

const TABLE_NAME: &str = "vltava.table.name";

pub(super) struct Layout {
    pub(super) id: Uuid,
    pub(super) partitions: i32,
    replication_factor: i16,
    /// The keys that are set on the topic and also make sense on another one.
    pub(super) overrides: BTreeMap<String, String>,
    /// All keys, with the brokers' defaults.
    pub(super) effective: BTreeMap<String, String>,
}

impl Layout {
    /// Reads the layout of an existing topic.
    pub(super) async fn of(admin: &Admin, topic: &str) -> Result<Layout, Failure> {
        let described = describe(admin, topic).await?;
        // A partition that is being reassigned has additional replicas, so the smallest count is the intended one.
        let replicas = described.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(1);
        let mut layout = Layout {
            id: described.id,
            partitions: described.partitions.len() as i32,
            replication_factor: replicas as i16,
            overrides: BTreeMap::new(),
            effective: BTreeMap::new(),
        };

        let configs = admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
        // The map has one result, that of the topic.
        for entries in configs.into_values() {
            for entry in entries.map_err(|error| Failure::from(error).about(topic))? {
                // The broker returns no value for a key that is unset or sensitive.
                let Some(value) = entry.value else { continue };
                if entry.source == ConfigSource::DynamicTopic && is_passed_on(&entry.name, &value) {
                    layout.overrides.insert(entry.name.clone(), value.clone());
                }
                layout.effective.insert(entry.name, value);
            }
        }
        Ok(layout)
    }

    /// The request for a topic like this one.
    pub(super) fn new_topic(&self, name: &str) -> NewTopic {
        // The name of the topic's Iceberg table is missing from the overrides if `is_passed_on` has left it out.
        let has_own_name = self.effective.get(TABLE_NAME).is_some_and(|name| !name.is_empty());
        if has_own_name
            && !self.overrides.contains_key(TABLE_NAME)
            && self.overrides.contains_key("vltava.table.enable")
        {
            terminal::warn(&format!("{name} does not get `{TABLE_NAME}`, because two topics cannot share a table"));
        }
        NewTopic { configs: self.overrides.clone(), ..NewTopic::new(name, self.partitions, self.replication_factor) }
    }

    /// The effective value of a key. It is empty if the broker has reported none.
    pub(super) fn value(&self, key: &str) -> &str {
        self.effective.get(key).map_or("", String::as_str)
    }
}

/// Whether an override also makes sense on another topic. Throttles name the topic's own replicas, a dismissal of a
/// condition is about its own records, and `dev demo` deletes the topics that have its mark. The protection against
/// deletion (`PROTECTION_KEY`) is not passed on either.
fn is_passed_on(key: &str, value: &str) -> bool {
    // Two topics cannot share an Iceberg table. A name with `{topic}` is a template, which gives each its own.
    let is_own_table = key == TABLE_NAME && !value.contains("{topic}");
    !is_own_table
        && (key, value) != super::DEMO_MARK
        && key != activity::deletion::PROTECTION_KEY
        && !key.ends_with(".throttled.replicas")
        && !key.ends_with(".dismissed.ms")
}

pub(super) async fn describe(admin: &Admin, topic: &str) -> Result<TopicDescription, Failure> {
    let described = admin.describe_topics([topic]).await.into_values().next();
    described
        .unwrap_or(Err(AdminError::Unanswered("describe_topics")))
        .map_err(|error| Failure::from(error).about(topic))
}
