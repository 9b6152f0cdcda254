//! The metrics of share sessions and share partitions. They appear with the broker's first one.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use observe::{Counter, Page, SmallSummary, Summary};
use parking_lot::Mutex;
use replica_manager::metrics::{Delayed, ShareCounts};
use shares::partition::{AcknowledgeType, Acknowledgements, Acquired};
use types::{Str, Uuid};

use super::SharePartitions;

/// The groups with series of their own. Further ones count under an empty name.
const MAX_GROUPS: usize = 1_000;
/// Clients choose group ids, and a longer one gets no series.
const MAX_LABEL_BYTES: usize = 255;

/// Writes of dead letters, and those of them that failed.
#[derive(Default)]
struct RequestCounts {
    total: Counter,
    failed: Counter,
}

/// The histograms of one share partition. Kafka's fetch lock corresponds to reading and acquiring records.
#[derive(Clone, Default)]
pub(super) struct Acquisitions {
    sizes: SmallSummary,
    times: SmallSummary,
    ratios: SmallSummary,
    last_end: Duration,
}

impl Acquisitions {
    /// Records one acquisition that ran from `began` to `now`. The ratio is the percentage of the time since the
    /// previous one that it took.
    pub(super) fn record(&mut self, began: Duration, now: Duration, acquired: &[Acquired]) {
        for range in acquired.iter() {
            self.sizes.record((range.end - range.first) as u64);
        }
        let busy = now.saturating_sub(began).as_micros() as u64;
        let idle = began.saturating_sub(std::mem::replace(&mut self.last_end, now)).as_micros() as u64;
        self.times.record(busy);
        self.ratios.record(100 * busy / (busy + idle).max(1));
    }
}

/// The entry in which a group is counted: its own, or the shared one with the empty name.
fn series_of<'m, T: Default>(groups: &'m mut BTreeMap<Str, T>, group: &Str) -> &'m mut T {
    let has_series = group.len() <= MAX_LABEL_BYTES && (groups.len() < MAX_GROUPS || groups.contains_key(group));
    groups.entry(if has_series { group.clone() } else { Str::EMPTY }).or_default()
}

#[derive(Default)]
pub struct ShareMetrics {
    requests: ShareCounts,
    /// For each group: the percentage of a fetch's partitions that could deliver, and the wait for the first of them.
    fetches: Mutex<BTreeMap<Str, [SmallSummary; 2]>>,
    pub parked: Delayed,
    /// Sessions that ended with their connection.
    pub(super) evictions: Counter,
    records: [Counter; AcknowledgeType::ALL.len()],
    load_times: OnceLock<Box<Summary>>,
    /// The writes and the written letters of each group.
    dead_letters: Mutex<BTreeMap<Str, (RequestCounts, u64)>>,
    /// The records of each group that were deleted before it had finished them.
    deleted: Mutex<BTreeMap<Str, u64>>,
}

impl ShareMetrics {
    pub(super) fn count_acknowledgements(&self, batches: &Acknowledgements<'_>) {
        for (first, end, kind) in batches.runs() {
            self.records[kind as usize].add((end - first) as u64);
        }
    }

    /// `percent` is the part of a fetch's partitions that could deliver, and `waited` is the wait for the first of
    /// them.
    pub fn count_fetch(&self, group: &Str, percent: usize, waited: Duration) {
        let mut groups = self.fetches.lock();
        let [ratios, times] = series_of(&mut groups, group);
        ratios.record(percent as u64);
        times.record(waited.as_micros() as u64);
    }

    pub(super) fn count_load(&self, time: Duration) {
        self.load_times.get_or_init(Box::default).record(time.as_micros() as u64);
    }

    /// Counts a write of this many letters, or a failed one.
    pub(super) fn count_dead_letters(&self, group: &Str, written: Option<usize>) {
        let mut groups = self.dead_letters.lock();
        let (writes, letters) = series_of(&mut groups, group);
        writes.total.add(1);
        writes.failed.add(written.is_none().into());
        *letters += written.unwrap_or(0) as u64;
    }

    pub(super) fn count_deleted(&self, group: &Str, records: i64) {
        *series_of(&mut self.deleted.lock(), group) += records as u64;
    }

    fn print(&self, page: &mut Page) {
        self.requests.print("kafka_server_brokertopicmetrics", &[], page);
        self.parked.print("ShareFetch", page);
        page.counter("kafka_server_delayedsharefetchmetrics_expires_total", &[], self.parked.expired());
        page.counter("kafka_server_sharesessioncache_sharesessionevictions_total", &[], self.evictions.value());

        let name = |name: &str| format!("kafka_server_sharegroupmetrics_{name}");
        // The first counter is that of the type Gap, which has no series.
        for (kind, count) in ["Accept", "Release", "Reject", "Renew"].into_iter().zip(&self.records[1..]) {
            page.counter(&name("recordacknowledgements_total"), &[("ackType", kind)], count.value());
        }
        page.times(&name("partitionloadtimems"), &[], self.load_times.get_or_init(Box::default));

        let fetches = self.fetches.lock().clone();
        for (group, [ratios, times]) in &fetches {
            let labels = [("group", group.as_str())];
            page.sizes(&name("requesttopicpartitionsfetchratio"), &labels, &ratios.to_summary());
            page.times(&name("topicpartitionsacquiretimems"), &labels, &times.to_summary());
        }

        for (group, (writes, letters)) in self.dead_letters.lock().iter() {
            let labels = [("group", group.as_str())];
            page.counter(&name("deadletterqueuetotalproducerequests_total"), &labels, writes.total.value());
            page.counter(&name("deadletterqueuefailedproducerequests_total"), &labels, writes.failed.value());
            page.counter(&name("deadletterqueuerecordcount_total"), &labels, *letters);
        }
        for (group, records) in self.deleted.lock().iter() {
            page.counter("vltava_share_records_deleted_total", &[("group", group.as_str())], *records);
        }
    }
}

impl SharePartitions {
    /// Counts one partition of a request, for the broker and for its topic.
    pub fn count(&self, topic_id: Uuid, counter: fn(&ShareCounts) -> &Counter) {
        counter(&self.metrics.requests).add(1);
        if let Some(topic) = self.parts.partitions.topic_by_id(topic_id) {
            let counts: &ShareCounts = topic.counts().shares.get_or_init(Box::default);
            counter(counts).add(1);
        }
    }

    /// Prints all share metrics to the metrics page. `page.sizes` prints a summary of values as they were recorded, and
    /// `page.times` converts them from microseconds to milliseconds.
    pub fn print(&self, page: &mut Page) {
        // A broker that has never opened a session or loaded a share partition prints none. `next_owner` rises with
        // each new session.
        if self.next_owner.load(Ordering::Relaxed) == 0 && self.metrics.load_times.get().is_none() {
            return;
        }

        self.metrics.print(page);
        for topic in self.parts.partitions.topics() {
            // A topic has these counts from its first share request on.
            if let Some(counts) = topic.counts().shares.get() {
                // These have a name of their own. Under that of the totals, a query with `sum()` would count each
                // request twice.
                counts.print("vltava_topic", &[("topic", topic.name())], page);
            }
        }

        let sessions: Vec<_> = self.sessions.lock().values().map(|session| session.partition_count()).collect();
        page.gauge("kafka_server_sharesessioncache_sharesessionscount", &[], sessions.len() as f64);
        page.gauge("kafka_server_sharesessioncache_sharepartitionscount", &[], sessions.iter().sum::<usize>() as f64);

        // These are the share partitions that this broker leads. The list is copied, so that its lock is not held while
        // they are printed.
        let all: Vec<_> =
            self.led.lock().values().filter(|led| led.key.group.len() <= MAX_LABEL_BYTES).cloned().collect();
        for led in all {
            // A share partition has no `machine` before it is loaded and after it is closed.
            let Some(usage) = led.state.lock().machine.as_ref().map(|machine| machine.usage()) else { continue };
            let topic = led.partition.topic_name();
            let number = led.key.partition.to_string();
            let labels = [("group", led.key.group.as_str()), ("topic", topic), ("partition", number.as_str())];
            let name = |name: &str| format!("kafka_server_sharepartitionmetrics_{name}");
            // `in_flight` counts the offsets from the start offset to the last delivered one, and `ranges` the ranges
            // in which their state is kept. `archiving` counts the records whose dead letters are not written yet.
            page.gauge(&name("inflightmessagecount"), &labels, usage.in_flight as f64);
            page.gauge(&name("inflightbatchcount"), &labels, usage.ranges as f64);
            page.counter(&name("acquisitionlocktimeout_total"), &labels, usage.lock_timeouts);
            page.gauge("vltava_share_dead_letters_pending", &labels, usage.archiving as f64);
            let Acquisitions { sizes, times, ratios, .. } = led.state.lock().acquisitions.clone();
            page.sizes(&name("inflightbatchmessagecount"), &labels, &sizes.to_summary());
            page.times(&name("fetchlocktimems"), &labels, &times.to_summary());
            page.sizes(&name("fetchlockratio"), &labels, &ratios.to_summary());
        }
    }
}
