//! Counts the records of a request for the rates of its client.

use broker_state::activity::{Connected, Identity, Meter};
use replicas::partition::Topic;

use super::Context;

impl Context {
    pub(crate) fn count_produced(&self, topic: &Topic, bytes: u64, records: u64) {
        self.meter(topic, [bytes, 0, records]);
    }

    pub(crate) fn count_fetched(&self, topic: &Topic, bytes: u64) {
        if bytes == 0 {
            return;
        }
        if self.client_id() == traffic::CONSOLE_CLIENT_ID {
            topic.counts().console_bytes_out.add(bytes);
        }
        self.meter(topic, [0, bytes, 0]);
    }

    fn meter(&self, topic: &Topic, counts: [u64; 3]) {
        let meter = self.session.usage().meter.get_or_init(|| {
            let client = self.session.client().unwrap_or_default();
            Meter::new(Identity { client_id: client.client_id, principal: client.principal, host: client.host })
        });
        self.node.activity.client_rates.add(meter, topic.id(), counts);
    }
}
