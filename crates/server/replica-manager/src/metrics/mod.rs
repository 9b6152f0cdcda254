//! The node's metrics, under the names that the usual JMX exporter rules give Kafka's MBeans.
//!
//! The counters of the hot paths are here, in fields that need no lookup. All other metrics are computed by `gauges`
//! when they are printed.
//!
//! The rules: `kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec,topic=t` is
//! `kafka_server_brokertopicmetrics_bytesin_total{topic="t"}`. Names become lower case, `…PerSec` becomes `…_total` and
//! `…Percent` becomes `…_percent`, a fraction of 1. Labels keep the case of the bean's keys: `logDirectory`,
//! `delayedOperation`.

mod conversions;
mod delayed;

mod logins;
mod refusals;
mod replication;
mod requests;
mod software;
mod topics;
mod verifications;

use std::sync::Arc;

use observe::{Counter, Registry};

pub use conversions::Conversion;
pub use delayed::Delayed;
pub use replication::Replication;
pub use requests::{Answered, Requests};
pub use software::{Introduced, Software};
pub use topics::{ShareCounts, TopicCounts};

use conversions::Conversions;
use logins::Logins;
use refusals::Refusals;
use verifications::Verifications;

/// The counters that the node updates while it works.
#[derive(Debug)]
pub struct Metrics {
    pub registry: Registry,
    pub requests: Requests,
    pub replication: Arc<Replication>,
    /// The cost of recompressing records.
    pub conversions: Conversions,
    /// The reasons for which records were rejected.
    pub refusals: Refusals,
    /// Fetches that wait for records.
    pub fetches: Delayed,
    /// Produce requests that wait for replication or an fsync.
    pub produces: Delayed,
    /// The verifications by transaction coordinators that precede writes.
    pub verifications: Verifications,
    /// The software of the connected clients.
    pub software: Software,
    /// Successful and failed authentications.
    pub logins: Logins,
    /// Connections that sent a request after their session had expired (KIP-368).
    pub expired_sessions: Counter,
}

impl Metrics {
    /// All counters start at zero. Only those of `refusals` are registered in `registry` here.
    pub fn new(registry: Registry) -> Metrics {
        Metrics {
            requests: Requests::default(),
            replication: Arc::default(),
            conversions: Conversions::default(),
            refusals: Refusals::new(&registry),
            fetches: Delayed::default(),
            produces: Delayed::default(),
            verifications: Verifications::default(),
            software: Software::default(),
            logins: Logins::default(),
            expired_sessions: Counter::default(),
            registry,
        }
    }

    /// The bytes that a listener has received and sent.
    pub fn traffic(&self, listener: &str) -> Traffic {
        let counter = |name: &str| {
            let name = format!("kafka_server_socket_server_metrics_{name}_byte_total");
            self.registry.counter(&name, &[("listener", listener)])
        };
        Traffic { incoming: counter("incoming"), outgoing: counter("outgoing") }
    }
}

/// The bytes of a listener's connections, before encryption.
#[derive(Debug)]
pub struct Traffic {
    pub incoming: Arc<Counter>,
    pub outgoing: Arc<Counter>,
}
