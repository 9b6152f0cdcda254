//! `TopicCounts`: the produced, fetched and rejected traffic of a topic.

use std::sync::OnceLock;

use observe::{Counter, Page};

/// The requests of share consumers, and those of them that failed.
#[derive(Debug, Default)]
pub struct ShareCounts {
    pub fetches: Counter,
    pub failed_fetches: Counter,
    pub acknowledgements: Counter,
    pub failed_acknowledgements: Counter,
}

impl ShareCounts {
    pub fn print(&self, prefix: &str, labels: &[(&str, &str)], page: &mut Page) {
        for (name, count) in [
            ("totalsharefetch", &self.fetches),
            ("failedsharefetch", &self.failed_fetches),
            ("totalshareacknowledgement", &self.acknowledgements),
            ("failedshareacknowledgement", &self.failed_acknowledgements),
        ] {
            page.counter(&format!("{prefix}_{name}requests_total"), labels, count.value());
        }
    }
}

/// The counters of a topic. Requests count once for each partition that they name, as in Kafka.
#[derive(Debug, Default)]
pub struct TopicCounts {
    pub messages_in: Counter,
    pub bytes_in: Counter,
    pub bytes_out: Counter,
    /// The part of `bytes_out` that the web console has fetched. It is no metric.
    pub console_bytes_out: Counter,
    /// Bytes of batches that were too large.
    pub bytes_rejected: Counter,
    pub produce_requests: Counter,
    pub fetch_requests: Counter,
    pub failed_produce: Counter,
    pub failed_fetch: Counter,
    /// Records that were recompressed for the topic's `compression.type`.
    pub conversions: Counter,
    /// `share_partitions` prints these, with the broker's totals.
    pub shares: OnceLock<Box<ShareCounts>>,
}

impl TopicCounts {
    /// The counters that `print` shows, each with the name of its metric in Kafka's `BrokerTopicMetrics`. The names are
    /// in lower case and lack `PerSec`.
    fn named(&self) -> [(&'static str, &Counter); 9] {
        [
            ("messagesin", &self.messages_in),
            ("bytesin", &self.bytes_in),
            ("bytesout", &self.bytes_out),
            ("bytesrejected", &self.bytes_rejected),
            ("totalproducerequests", &self.produce_requests),
            ("totalfetchrequests", &self.fetch_requests),
            ("failedproducerequests", &self.failed_produce),
            ("failedfetchrequests", &self.failed_fetch),
            ("producemessageconversions", &self.conversions),
        ]
    }

    /// Adds another set of counters to these.
    pub fn add(&self, others: &TopicCounts) {
        for ((_, count), (_, more)) in self.named().into_iter().zip(others.named()) {
            count.add(more.value());
        }
        self.console_bytes_out.add(others.console_bytes_out.value());
    }

    /// Are all counters that `print` shows zero?
    pub fn is_zero(&self) -> bool {
        self.named().iter().all(|(_, count)| count.value() == 0)
    }

    /// Prints the counts of a topic, or without labels those of all.
    pub fn print(&self, labels: &[(&str, &str)], page: &mut Page) {
        for (name, count) in self.named() {
            page.counter(&format!("kafka_server_brokertopicmetrics_{name}_total"), labels, count.value());
        }
    }
}
