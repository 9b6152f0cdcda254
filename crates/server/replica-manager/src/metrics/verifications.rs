//! `Verifications`: the metrics of the requests that check with a coordinator whether a transaction includes a
//! partition (KIP-890).

use std::time::Duration;

use observe::{Counter, Page, Summary};

/// The results of the verifications.
#[derive(Debug, Default)]
pub struct Verifications {
    times: Summary,
    /// Partitions that the transaction did not include, or that the coordinator could not verify.
    failures: Counter,
}

impl Verifications {
    /// Records a completed verification with its duration and its number of failed partitions.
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
