//! The node's metrics, under the names that the usual JMX exporter rules give Kafka's MBeans.
//!
//! What is counted on the paths that must be fast is here, in fields that are found without a look-up. Everything else is asked for
//! where it is known when the metrics are printed: `gauges`.
//!
//! The rules: `kafka.server:type=BrokerTopicMetrics,name=BytesInPerSec,topic=t` is `kafka_server_brokertopicmetrics_bytesin_total{topic="t"}`.
//! Names become lower case, `…PerSec` becomes `…_total` and `…Percent` becomes `…_percent`, a share of 1. Labels keep the case of
//! the bean's keys: `logDirectory`, `delayedOperation`.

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

/// What is counted while the node works.
#[derive(Debug)]
pub struct Metrics {
    pub registry: Registry,
    pub requests: Requests,
    pub replication: Arc<Replication>,
    /// What it costs to pack records anew.
    pub conversions: Conversions,
    /// What was wrong with records that were not written.
    pub refusals: Refusals,
    /// Fetches that wait for records.
    pub fetches: Delayed,
    /// Produce requests whose records are not safe yet.
    pub produces: Delayed,
    /// What transaction coordinators were asked before records were written.
    pub verifications: Verifications,
    /// Which clients are connected.
    pub software: Software,
    /// Who has shown who he is, and who could not.
    pub logins: Logins,
    /// Connections that went on after their session had ended (KIP-368).
    pub expired_sessions: Counter,
}

impl Metrics {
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

    /// The bytes that came and went on a listener.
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
