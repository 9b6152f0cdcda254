//! Counts the records of a request for the rates of its client, and for the users of its topics.

use std::sync::Arc;

use broker_state::activity::{Connected, Counts, Identity, Meter};
use replicas::partition::Topic;

use super::Context;

impl Context {
    pub(crate) fn count_produced(&self, topic: &Topic, bytes: u64, records: u64) {
        self.count(topic, Counts { produced_bytes: bytes, produced_records: records, ..Counts::default() });
    }

    pub(crate) fn count_fetched(&self, topic: &Topic, bytes: u64) {
        if bytes > 0 && self.client_id() == traffic::CONSOLE_CLIENT_ID {
            topic.counts().console_bytes_out.add(bytes);
        }
        self.count(topic, Counts { fetched_bytes: bytes, has_fetched: true, ..Counts::default() });
    }

    /// True for a connection's first fetch of each sample interval. Only that one counts the topics without new records,
    /// whose readers would otherwise seem to have gone.
    pub(crate) fn is_first_fetch(&self) -> bool {
        self.node.activity.client_rates.is_first_fetch(self.meter())
    }

    fn count(&self, topic: &Topic, counts: Counts) {
        self.node.activity.client_rates.add(self.meter(), topic.id(), Counts { last_at: self.started, ..counts });
    }

    fn meter(&self) -> &Arc<Meter> {
        self.session.usage().meter.get_or_init(|| {
            let client = self.session.client().unwrap_or_default();
            Meter::new(Identity { client_id: client.client_id, principal: client.principal, host: client.host })
        })
    }
}
