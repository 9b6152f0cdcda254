//! `Verifications`: questions to transaction coordinators, whether a partition is part of the transaction that writes to it (KIP-890).

use std::time::Duration;

use observe::{Counter, Page, Summary};

/// What became of them.
#[derive(Debug, Default)]
pub struct Verifications {
    times: Summary,
    /// Partitions that were not part of it, or of which the coordinator could not tell.
    failures: Counter,
}

impl Verifications {
    /// A question was answered, after so long, and for so many partitions with an error.
    pub fn record(&self, took: Duration, failures: usize) {
        self.times.record(took.as_micros() as u64);
        self.failures.add(failures as u64);
    }

    /// Prints them under Kafka's names.
    pub fn print(&self, page: &mut Page) {
        const GROUP: &str = "kafka_server_addpartitionstotxnmanager";
        page.times(&format!("{GROUP}_verificationtimems"), &[], &self.times);
        page.counter(&format!("{GROUP}_verificationfailurerate_count"), &[], self.failures.value());
    }
}
