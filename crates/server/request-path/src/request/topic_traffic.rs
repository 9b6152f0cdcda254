//! Counts the records of a request for the rates of its client, and for the users of its topics.

use std::sync::Arc;

use broker_state::activity::{Connected, Counts, Identity, Meter};
use replica_manager::partition::{Partition, Topic};
use types::Uuid;

use super::Context;

impl Context {
    pub(crate) fn count_produced(&self, topic: &Topic, bytes: u64, records: u64) {
        self.count(topic.id(), Counts { produced_bytes: bytes, produced_records: records, ..Counts::default() });
    }

    /// A producer whose records are rejected still depends on the topic.
    #[cold]
    pub(crate) fn count_rejected(&self, partition: &Partition) {
        self.count(partition.topic_id(), Counts::default());
    }

    /// Lists the client among the topic's readers, without any bytes.
    pub(crate) fn count_empty_fetch(&self, topic: Uuid) {
        self.count(topic, Counts { has_fetched: true, ..Counts::default() });
    }

    pub(crate) fn count_fetched(&self, topic: &Topic, bytes: u64) {
        // The topic's `bytes_out` includes the web console's fetches, so their part is counted separately.
        if bytes > 0 && self.client_id() == activity_reports::CONSOLE_CLIENT_ID {
            topic.counts().console_bytes_out.add(bytes);
        }
        self.count(topic.id(), Counts { fetched_bytes: bytes, has_fetched: true, ..Counts::default() });
    }

    /// Adds the bytes that a consumer has fetched to the load of each replica on this broker, which reassignments are
    /// planned with. `served` has partition numbers with their bytes. The web console does not count as a consumer.
    /// `rack` is the consumer's, and is empty unless replicas are selected by rack.
    pub(crate) fn count_served(&self, topic: &Topic, served: impl Iterator<Item = (i32, usize)>, rack: &str) {
        if self.client_id() == activity_reports::CONSOLE_CLIENT_ID {
            return;
        }
        let is_own_rack = || {
            let image = self.node.cluster.image();
            image.broker(self.node.id).is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        };
        let is_in_rack = !rack.is_empty() && is_own_rack();

        let replicas = topic.replicas();
        for (number, bytes) in served.filter(|(_, bytes)| *bytes > 0) {
            if let Some(partition) = replicas.get(number) {
                partition.count_served(bytes, is_in_rack);
            }
        }
    }

    /// True for a connection's first fetch of each sample interval, and when the fingerprint of its topics changes.
    /// Only such a fetch counts the topics without new records, whose readers would otherwise seem to have gone.
    pub(crate) fn is_first_fetch(&self, topics: u64) -> bool {
        self.node.activity.client_rates.is_first_fetch(self.meter(), topics)
    }

    #[inline(always)]
    fn count(&self, topic: Uuid, counts: Counts) {
        self.node.activity.client_rates.add(self.meter(), topic, Counts { last_at: self.started, ..counts });
    }

    /// The connection's counters. They keep the identity that the client had at its first counted request.
    fn meter(&self) -> &Arc<Meter> {
        self.session.usage().meter.get_or_init(|| {
            let client = self.session.client().unwrap_or_default();
            Meter::new(Identity { client_id: client.client_id, principal: client.principal, host: client.host })
        })
    }
}
