//! Copies the lineage of the source's topics: their history of mirrors, restores and failovers
//! (`metadata::state::lineage`). Only a source that runs Vltava reports one.

use metadata::image::ConfigResourceType;
use metadata::state::lineage::KEYS;
use types::Str;
use wire::{DescribeConfigsRequest, describe_configs_request};

use super::source::Source;
use super::view::{LocalTopic, View, entry, of_topics};
use super::{Mirrors, Result};

const TOPICS_AT_ONCE: usize = 200;
/// A longer value does not come from Vltava.
const MAX_VALUE_BYTES: usize = 1_024;

impl Mirrors {
    /// Stores the source's lineage entries in the state of each topic that is still a read-only copy. These `KEYS` are
    /// the topic's ids in earlier clusters, and an id that changes with each restore or failover. The source reports
    /// them as read-only configs. This cluster then reports them too, for the clients that depend on that history.
    /// `source` is the cluster that the mirror copies from, and `view` is the mirror in this cluster's metadata.
    pub(super) async fn inherit_lineage(&self, source: &mut Source, view: &mut View) -> Result<()> {
        // This is the broker that sent the last metadata.
        let address = source.any.clone();
        let is_due = |topic: &&LocalTopic| view.image.read_only_topic(&topic.image.name).is_some();
        let topics: Vec<&LocalTopic> = view.topics.values().filter(is_due).collect();
        let mut updates = Vec::new();
        for topics in topics.chunks(TOPICS_AT_ONCE) {
            let resources = topics.iter().map(|topic| describe_configs_request::Resource {
                resource_type: ConfigResourceType::TOPIC.0,
                resource_name: topic.image.name.clone(),
                configuration_keys: Some(KEYS.map(Str::from_static).to_vec()),
                ..Default::default()
            });
            let request = DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
            // A topic with an error has no configs here. The task that copies the configs reports that error.
            for result in source.ask(&address, &request).await?.results {
                let Some(topic) = view.topics.get(&result.resource_name) else { continue };
                let changed = result.configs.iter().filter_map(|config| {
                    let value = config.value.as_ref().filter(|value| value.len() <= MAX_VALUE_BYTES)?;
                    // A source may return keys that were not requested. `stored` is the mirror's state for this topic,
                    // and only a value that differs from it is written.
                    (KEYS.contains(&config.name.as_str()) && topic.stored.text(&config.name) != value.as_str())
                        .then(|| entry(&config.name, value))
                });
                updates.push(topic.update(changed.collect()));
            }
        }
        // `update` on a topic has only built the change. `self.update` sends the changes to the controller.
        updates.retain(|update| !update.entries.is_empty());
        if updates.is_empty() { Ok(()) } else { self.update(view, of_topics(updates)).await }
    }
}
