//! `Delayed`: requests of one kind that wait: for records, for replicas, for the disk.

use observe::{Counter, Page};

/// Requests that wait, and how many have given up.
#[derive(Debug, Default)]
pub struct Delayed {
    /// Two counters, because all threads would write to one gauge.
    begun: Counter,
    ended: Counter,
    expired: Counter,
}

/// A request that waits, until this is dropped.
#[derive(Debug)]
pub struct Held<'d>(&'d Delayed);

impl Delayed {
    /// A request begins to wait.
    pub fn hold(&self) -> Held<'_> {
        self.begun.add(1);
        Held(self)
    }

    /// Its time was over before what it waited for had come.
    pub fn expire(&self) {
        self.expired.add(1);
    }

    /// How many have waited for too long.
    pub fn expired(&self) -> u64 {
        self.expired.value()
    }

    /// Prints how many wait, under the name that Kafka gives the operation.
    pub fn print(&self, operation: &str, page: &mut Page) {
        let ended = self.ended.value();
        let (labels, waiting) = ([("delayedOperation", operation)], self.begun.value().saturating_sub(ended) as f64);
        // Kafka may keep an operation at several keys; here it is one thing.
        page.gauge("kafka_server_delayedoperationpurgatory_purgatorysize", &labels, waiting);
        page.gauge("kafka_server_delayedoperationpurgatory_numdelayedoperations", &labels, waiting);
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.0.ended.add(1);
    }
}
