//! The traffic of the worker's Kafka clients, by kind and `client.id`.

use std::collections::BTreeMap;
use std::sync::Arc;

use observe::{Page, Recent};
use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_client::Traffic;

/// A metric's name without `_total` or `_rate`, and its count.
type Meter = (&'static str, fn(&Traffic) -> u64);

const METERS: [Meter; 7] = [
    ("incoming_byte", |traffic| traffic.received_bytes.value()),
    ("outgoing_byte", |traffic| traffic.sent_bytes.value()),
    ("request", |traffic| traffic.requests.value()),
    ("response", |traffic| traffic.responses.value()),
    ("network_io", |traffic| traffic.requests.value() + traffic.responses.value()),
    ("successful_authentication", |traffic| traffic.successful_authentications.value()),
    ("failed_authentication", |traffic| traffic.failed_authentications.value()),
];

/// What a client is used for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientKind {
    Producer,
    Consumer,
    Admin,
    /// The worker's member of its group.
    Member,
}

impl ClientKind {
    fn prefix(self) -> &'static str {
        match self {
            ClientKind::Producer => "kafka_producer",
            ClientKind::Consumer => "kafka_consumer",
            ClientKind::Admin => "kafka_admin_client",
            ClientKind::Member => "kafka_connect",
        }
    }
}

/// The clients that have the same kind and id.
struct Series {
    began: Instant,
    clients: Vec<Arc<Traffic>>,
    /// The counts of the clients that have ended. They remain, so that the totals never fall.
    ended: [u64; METERS.len()],
    rates: [Recent; METERS.len()],
}

impl Series {
    /// Forgets the clients that have ended. Returns whether any is left.
    fn prune(&mut self) -> bool {
        // A client has ended when this list has the only reference to its counters.
        for client in self.clients.extract_if(.., |client| Arc::strong_count(client) == 1) {
            for (ended, (_, count)) in self.ended.iter_mut().zip(METERS) {
                *ended += count(&client);
            }
        }
        !self.clients.is_empty()
    }

    /// Adds the connection count, and each meter's total and rate, to the metrics page.
    fn print(&self, prefix: &str, client_id: &str, page: &mut Page) {
        let labels = [("clientid", client_id)];
        let connections: u64 = self.clients.iter().map(|client| client.connections.value()).sum();
        page.gauge(&format!("{prefix}_connection_count"), &labels, connections as f64);
        let age = self.began.elapsed();
        for (index, (name, count)) in METERS.into_iter().enumerate() {
            let total = self.ended[index] + self.clients.iter().map(|client| count(client)).sum::<u64>();
            page.counter(&format!("{prefix}_{name}_total"), &labels, total);
            // `ratio` takes the current time and two counters, and divides their increases over about the last 15 to 30
            // seconds. The second counter is the age in seconds, so the result is the total's increase per second.
            let rate = self.rates[index].ratio(age, total as f64, age.as_secs_f64());
            page.gauge(&format!("{prefix}_{name}_rate"), &labels, rate);
        }
    }
}

/// The clients of a worker. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Clients(Arc<Mutex<BTreeMap<(ClientKind, String), Series>>>);

impl Clients {
    /// Reports a client's traffic for as long as the client exists.
    pub fn add(&self, kind: ClientKind, traffic: Arc<Traffic>) {
        let new = || Series {
            began: Instant::now(),
            clients: Vec::new(),
            ended: Default::default(),
            rates: Default::default(),
        };
        let mut all = self.0.lock();
        all.entry((kind, traffic.client_id.clone())).or_insert_with(new).clients.push(traffic);
        all.retain(|_, series| series.prune());
    }

    pub(super) fn print(&self, page: &mut Page) {
        let mut all = self.0.lock();
        all.retain(|_, series| series.prune());
        for ((kind, client_id), series) in all.iter() {
            series.print(kind.prefix(), client_id, page);
        }
    }
}
