//! Chooses the topic and the cluster that store a source's offsets, and reports that those may have outlived their records.

use connect_api::{Observer, Properties, Result};
use vltava_client::NewTopic;

use super::host::Start;
use super::{Client, TaskEnvironment};
use crate::offsets::losses::KnownLosses;
use crate::offsets::{ConnectorOffsets, OffsetStore};
use crate::stores::log::{LogSettings, TopicLog};

const LOSS_KEY: &str = "cluster (loss)";

impl Start {
    /// Stores a difference once for each loss, unless the source is newer than the loss or acts on it itself. Returns the
    /// loss id for the plug-in.
    /// A loss is a restore or a failover of the cluster, and a difference is a reason why the copy may differ from its
    /// source.
    pub(super) async fn review_loss(&self, offsets: &ConnectorOffsets) -> Result<Option<String>> {
        let store = &self.environment.offsets;
        let signal = self.environment.loss_signal.lock().clone();
        let Some(loss_id) = signal.loss_id(store, &self.spec.connector, offsets).await? else { return Ok(None) };
        if self.connector.handles_lost_records(&self.context.config) {
            return Ok(Some(loss_id));
        }

        // The offsets are read first, because another task of a new connector adds the loss before it stores any.
        offsets.refresh().await?;
        let has_offsets = !offsets.all().is_empty();
        let known = KnownLosses::of(store, &self.spec.connector);
        if known.contains(&loss_id).await? {
            return Ok(Some(loss_id));
        }

        if has_offsets {
            let message = "a restore or a failover of the cluster may have lost the last records before its offsets; to \
                write them again, stop the connector, and move its offsets back or reset them";
            let table_to_read_again = None;
            self.control.copy_differs(LOSS_KEY, table_to_read_again, message);
            self.control.monitor.store_differences().await?;
        }
        // The loss becomes known last, so that a crash before this point cannot lose the difference.
        known.add(&loss_id).await?;
        Ok(Some(loss_id))
    }
}

impl TaskEnvironment {
    /// Opens the connector's own topic, if it has one.
    pub async fn open_offsets(&self, name: &str, properties: &Properties) -> Result<ConnectorOffsets> {
        let settings = &self.settings;
        let shared = self.offsets.clone();
        let client = |client| settings.client_properties(client, properties);
        let shared_topic = shared.log().map(TopicLog::topic);
        let is_other_cluster = client(Client::Producer).get("bootstrap.servers") != settings.bootstrap_servers();
        let named = properties.get("offsets.storage.topic").map(|topic| topic.trim()).filter(|topic| !topic.is_empty());
        // A transaction cannot span clusters, so an exactly-once source keeps its offsets where its records are.
        let topic = named.or(shared_topic.filter(|_| settings.exactly_once));
        // The worker's store serves for its own topic in its own cluster.
        let own = match topic.filter(|topic| is_other_cluster || Some(*topic) != shared_topic) {
            Some(topic) => {
                let topic = NewTopic { name: topic.to_owned(), ..settings.offset_topic.clone() };
                let producer = client(Client::Producer);
                let consumer = client(Client::Consumer);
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
