//! The metrics of share sessions and share partitions. They appear with the broker's first share session.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use observe::{Counter, Page, Summary};
use parking_lot::Mutex;
use shares::partition::{AcknowledgeType, Acknowledgements};
use types::Str;

use super::SharePartitions;
use crate::metrics::Delayed;

/// The groups with dead-letter counters of their own. Further ones count under an empty name.
const MAX_GROUPS: usize = 1_000;
/// Clients choose group ids, and a longer one gets no series.
const MAX_LABEL_BYTES: usize = 255;

/// Requests, counted once for each partition, and those of them that failed.
#[derive(Default)]
pub(crate) struct RequestCounts {
    pub(crate) total: Counter,
    pub(crate) failed: Counter,
}

#[derive(Default)]
pub(crate) struct ShareMetrics {
    pub(crate) fetches: RequestCounts,
    pub(crate) acknowledgements: RequestCounts,
    pub(crate) parked: Delayed,
    /// Sessions that ended with their connection.
    pub(super) evictions: Counter,
    records: [Counter; AcknowledgeType::ALL.len()],
    load_times: OnceLock<Box<Summary>>,
    /// The writes and the written letters of each group.
    dead_letters: Mutex<BTreeMap<Str, (RequestCounts, u64)>>,
}

impl ShareMetrics {
    pub(super) fn count_acknowledgements(&self, batches: &Acknowledgements<'_>) {
        batches.runs().for_each(|(first, end, kind)| self.records[kind as usize].add((end - first) as u64));
    }

    pub(super) fn count_load(&self, time: Duration) {
        self.load_times.get_or_init(Box::default).record(time.as_micros() as u64);
    }

    /// Counts a write of this many letters, or a failed one.
    pub(super) fn count_dead_letters(&self, group: &Str, written: Option<usize>) {
        let mut groups = self.dead_letters.lock();
        let has_series = group.len() <= MAX_LABEL_BYTES && (groups.len() < MAX_GROUPS || groups.contains_key(group));
        let (writes, letters) = groups.entry(if has_series { group.clone() } else { Str::EMPTY }).or_default();
        writes.total.add(1);
        writes.failed.add(written.is_none().into());
        *letters += written.unwrap_or(0) as u64;
    }

    fn print(&self, page: &mut Page) {
        for (api, counts) in [("sharefetch", &self.fetches), ("shareacknowledgement", &self.acknowledgements)] {
            for (kind, count) in [("total", &counts.total), ("failed", &counts.failed)] {
                page.counter(&format!("kafka_server_brokertopicmetrics_{kind}{api}requests_total"), &[], count.value());
            }
        }
        self.parked.print("ShareFetch", page);
        page.counter("kafka_server_delayedsharefetchmetrics_expires_total", &[], self.parked.expired());
        page.counter("kafka_server_sharesessioncache_sharesessionevictions_total", &[], self.evictions.value());
        let name = |name: &str| format!("kafka_server_sharegroupmetrics_{name}");
        for (kind, count) in ["Accept", "Release", "Reject", "Renew"].into_iter().zip(&self.records[1..]) {
            page.counter(&name("recordacknowledgements_total"), &[("ackType", kind)], count.value());
        }
        page.times(&name("partitionloadtimems"), &[], self.load_times.get_or_init(Box::default));
        for (group, (writes, letters)) in self.dead_letters.lock().iter() {
            let labels = [("group", group.as_str())];
            page.counter(&name("deadletterqueuetotalproducerequests_total"), &labels, writes.total.value());
            page.counter(&name("deadletterqueuefailedproducerequests_total"), &labels, writes.failed.value());
            page.counter(&name("deadletterqueuerecordcount_total"), &labels, *letters);
        }
    }
}

impl SharePartitions {
    pub(crate) fn print(&self, page: &mut Page) {
        if self.next_owner.load(Ordering::Relaxed) == 0 {
            return;
        }
        self.metrics.print(page);
        let sessions: Vec<_> = self.sessions.lock().values().map(|it| it.partition_count()).collect();
        page.gauge("kafka_server_sharesessioncache_sharesessionscount", &[], sessions.len() as f64);
        page.gauge("kafka_server_sharesessioncache_sharepartitionscount", &[], sessions.iter().sum::<usize>() as f64);
        let all: Vec<_> =
            self.led.lock().values().filter(|it| it.key.group.len() <= MAX_LABEL_BYTES).cloned().collect();
        for led in all {
            let Some(usage) = led.state.lock().machine.as_ref().map(|it| it.usage()) else { continue };
            let (topic, number) = (led.partition.topic_name(), led.key.partition.to_string());
            let labels = [("group", led.key.group.as_str()), ("topic", topic), ("partition", number.as_str())];
            let name = |name: &str| format!("kafka_server_sharepartitionmetrics_{name}");
            page.gauge(&name("inflightmessagecount"), &labels, usage.in_flight as f64);
            page.gauge(&name("inflightbatchcount"), &labels, usage.ranges as f64);
            page.counter(&name("acquisitionlocktimeout_total"), &labels, usage.lock_timeouts);
            page.gauge("vltava_share_dead_letters_pending", &labels, usage.archiving as f64);
        }
    }
}
