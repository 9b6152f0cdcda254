//! Chooses the topic and the cluster that store a source's offsets.

use connect_api::{Properties, Result};
use vltava_client::NewTopic;

use super::{Client, TaskEnvironment};
use crate::offsets::{ConnectorOffsets, OffsetStore};
use crate::stores::log::{LogSettings, TopicLog};

impl TaskEnvironment {
    /// Opens the connector's own topic, if it has one.
    pub async fn open_offsets(&self, name: &str, properties: &Properties) -> Result<ConnectorOffsets> {
        let (settings, shared) = (&self.settings, self.offsets.clone());
        let client = |client| settings.client_properties(client, properties);
        let shared_topic = shared.log().map(TopicLog::topic);
        let is_other_cluster = client(Client::Producer).get("bootstrap.servers") != settings.bootstrap_servers();
        let named = properties.get("offsets.storage.topic").map(|topic| topic.trim()).filter(|topic| !topic.is_empty());
        // A transaction cannot span clusters, so an exactly-once source keeps its offsets where its records are.
        let topic = named.or(shared_topic.filter(|_| settings.exactly_once));
        let own = match topic.filter(|topic| is_other_cluster || Some(*topic) != shared_topic) {
            Some(topic) => {
                let topic = NewTopic { name: topic.to_owned(), ..settings.offset_topic.clone() };
                let (producer, consumer) = (client(Client::Producer), client(Client::Consumer));
                // The reader must see what the producer writes, also if only the producer has overrides.
                let consumer = if is_other_cluster { producer.clone() } else { consumer };
                let conditions = self.conditions.clone();
                let log = LogSettings {
                    topic,
                    key_prefix: "offset.storage",
                    single_partition: false,
                    producer,
                    consumer,
                    conditions,
                    clients: settings.clients.clone(),
                };
                Some(OffsetStore::in_topic(log).await?)
            }
            None => None,
        };
        Ok(ConnectorOffsets::new(name, own, shared))
    }
}
