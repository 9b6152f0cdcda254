//! `Delayed`: the metrics of one kind of delayed operation, which waits for records, replicas or the disk.

use observe::{Counter, Page};

/// Counts the waiting requests, and those that have timed out.
#[derive(Debug, Default)]
pub struct Delayed {
    /// Two counters, because all threads would write to one gauge.
    begun: Counter,
    ended: Counter,
    expired: Counter,
}

/// Counts a request as waiting until this is dropped.
#[derive(Debug)]
pub struct Held<'d>(&'d Delayed);

impl Delayed {
    /// A request begins to wait.
    pub fn hold(&self) -> Held<'_> {
        self.begun.add(1);
        Held(self)
    }

    /// Counts a request that has timed out.
    pub fn expire(&self) {
        self.expired.add(1);
    }

    /// The number of requests that have timed out.
    pub fn expired(&self) -> u64 {
        self.expired.value()
    }

    /// Prints the number of waiting requests, under Kafka's name for the operation.
    pub fn print(&self, operation: &str, page: &mut Page) {
        // Read first, so that every request that counts as ended also counts as begun.
        let ended = self.ended.value();
        let labels = [("delayedOperation", operation)];
        let waiting = self.begun.value().saturating_sub(ended) as f64;
        // Kafka may watch an operation under several keys. Vltava counts it once.
        page.gauge("kafka_server_delayedoperationpurgatory_purgatorysize", &labels, waiting);
        page.gauge("kafka_server_delayedoperationpurgatory_numdelayedoperations", &labels, waiting);
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.ended.add(1);
    }
}
