//! Chooses the topic and the cluster that store a source's offsets, and reports when the cluster may have lost records
//! that those offsets count as written.

use connect_api::{Observer, Properties, Result};
use vltava_client::NewTopic;

use super::host::Start;
use super::{Client, TaskEnvironment};
use crate::offsets::losses::KnownLosses;
use crate::offsets::{ConnectorOffsets, OffsetStore};
use crate::stores::log::{LogSettings, TopicLog};

const LOSS_KEY: &str = "cluster (loss)";

impl Start {
    /// Returns the id of the last loss that concerns this source, for the plug-in. A loss is a restore or a failover of
    /// the cluster that may have lost records.
    ///
    /// It also stores a difference, a reason why the topics may differ from the source system, once for each loss. It
    /// stores none if the source has no offsets yet, or if the connector handles the loss itself.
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
            self.control.stop_at_difference(LOSS_KEY, message);
            self.control.monitor.store_differences().await?;
        }
        // The loss becomes known last, so that a crash before this point cannot lose the difference.
        known.add(&loss_id).await?;
        Ok(Some(loss_id))
    }
}

impl TaskEnvironment {
    /// Returns the source offsets of the connector `name`. They are in the worker's store, and in a topic of the
    /// connector's own if it names one or runs exactly once against another cluster. This opens or creates that topic.
    pub async fn open_offsets(&self, name: &str, properties: &Properties) -> Result<ConnectorOffsets> {
        let settings = &self.settings;
        let shared = self.offsets.clone();
        // A client's properties are the worker's, with the connector's overrides such as `producer.override.*`.
        let client = |client| settings.client_properties(client, properties);
        // This is `None` if the worker keeps its offsets in a file.
        let shared_topic = shared.log().map(TopicLog::topic);
        let is_other_cluster = client(Client::Producer).get("bootstrap.servers") != settings.bootstrap_servers();
        let named = properties.get("offsets.storage.topic").map(|topic| topic.trim()).filter(|topic| !topic.is_empty());
        // A transaction cannot span clusters, so an exactly-once source keeps its offsets where its records are.
        let topic = named.or(shared_topic.filter(|_| settings.exactly_once));
        // The worker's topic in the worker's cluster is already open as `shared`.
        let own = match topic.filter(|topic| is_other_cluster || Some(*topic) != shared_topic) {
            Some(topic) => {
                let topic = NewTopic { name: topic.to_owned(), ..settings.offset_topic.clone() };
                let producer = client(Client::Producer);
                let consumer = client(Client::Consumer);
                // The consumer must read from the cluster that the producer writes to, even if the connector overrides
                // only the producer's `bootstrap.servers`.
                let consumer = if is_other_cluster { producer.clone() } else { consumer };
                // A topic that cannot be opened or read is reported as one of the worker's conditions, which the
                // cluster's health report shows. `key_prefix` only names the topic's configuration keys in messages.
                let conditions = self.conditions.clone();
                // `clients` collects the traffic statistics of the topic's clients.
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
        // The offsets in the connector's own topic take precedence over those in the worker's.
        Ok(ConnectorOffsets::new(name, own, shared))
    }
}
