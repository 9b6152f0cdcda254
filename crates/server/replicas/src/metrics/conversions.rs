//! `Conversions`: what it costs to pack records anew, where a topic's `compression.type` is not the producer's.

use std::time::Duration;

use observe::{Page, Summary};

/// The cost of one batch.
#[derive(Clone, Copy, Debug)]
pub struct Conversion {
    /// The time of unpacking, checking and packing.
    pub took: Duration,
    /// The length of the new batch, which exists beside the received one.
    pub bytes: usize,
}

/// The costs of all batches.
#[derive(Debug, Default)]
pub struct Conversions {
    times: Summary,
    memory: Summary,
}

impl Conversions {
    /// A batch was packed anew.
    pub fn record(&self, conversion: Conversion) {
        self.times.record(conversion.took.as_micros() as u64);
        self.memory.record(conversion.bytes as u64);
    }

    /// Prints them under Kafka's names.
    pub fn print(&self, page: &mut Page) {
        // What is fetched is sent as it is stored.
        let none = Conversions::default();
        for (request, conversions) in [("Produce", self), ("Fetch", &none)] {
            let labels = [("request", request)];
            page.times("kafka_network_requestmetrics_messageconversionstimems", &labels, &conversions.times);
            page.sizes("kafka_network_requestmetrics_temporarymemorybytes", &labels, &conversions.memory);
        }
    }
}
