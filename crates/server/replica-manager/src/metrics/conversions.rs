//! `Conversions`: the cost of recompressing records when a topic's `compression.type` differs from the producer's.

use std::time::Duration;

use observe::{Page, Summary};

/// The cost of one batch.
#[derive(Clone, Copy, Debug)]
pub struct Conversion {
    /// The time to decompress, validate and compress the batch.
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
    /// Records that a batch was recompressed.
    pub fn record(&self, conversion: Conversion) {
        self.times.record(conversion.took.as_micros() as u64);
        self.memory.record(conversion.bytes as u64);
    }

    /// Prints them under Kafka's names.
    pub fn print(&self, page: &mut Page) {
        // Fetched records are sent as they are stored.
        let none = Conversions::default();
        for (request, conversions) in [("Produce", self), ("Fetch", &none)] {
            let labels = [("request", request)];
            page.times("kafka_network_requestmetrics_messageconversionstimems", &labels, &conversions.times);
            page.sizes("kafka_network_requestmetrics_temporarymemorybytes", &labels, &conversions.memory);
        }
    }
}
