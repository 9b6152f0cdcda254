//! Traffic counters for the connections of one client. A Connect worker reports them in its metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A counter that several connections share.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    pub(super) fn add(&self, amount: usize) {
        self.0.fetch_add(amount as u64, Ordering::Relaxed);
    }

    /// The current value.
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counts of one client. Bytes are counted before encryption, and without a connection's handshake.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Traffic {
    /// The client's `client.id`.
    pub client_id: String,
    /// The connections that are open now.
    pub connections: Count,
    /// Requests sent.
    pub requests: Count,
    /// Responses received.
    pub responses: Count,
    /// The bytes of the requests.
    pub sent_bytes: Count,
    /// The bytes of the responses.
    pub received_bytes: Count,
    /// Connections that were established. As in Kafka, those without TLS and SASL count too.
    pub successful_authentications: Count,
    /// Connections that failed in the TLS handshake or in SASL.
    pub failed_authentications: Count,
}

/// Counts a connection as open until it is dropped.
pub(super) struct OpenConnection(pub(super) Arc<Traffic>);

impl OpenConnection {
    pub(super) fn new(traffic: Arc<Traffic>) -> OpenConnection {
        traffic.connections.add(1);
        traffic.successful_authentications.add(1);
        OpenConnection(traffic)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.connections.0.fetch_sub(1, Ordering::Relaxed);
    }
}
