//! The state that a broker keeps for DescribeActivity: its rates, the lag of its groups, its clients, the users of its
//! topics and its recent denials.
//!
//! Everything has a limit, and only the users of topics outlast a restart. Rates are differences of the metrics'
//! counters; only `client_rates.rs` runs for each Produce and Fetch request. Elections are in `kraft/history.rs`, and
//! rebalances in `coordinator/rebalances.rs`.

mod backlogs;
mod budgets;
mod census;
mod changes;
mod client_rates;
mod clients;
mod connector_topics;
mod denials;
mod lags;
mod old_passwords;
mod rates;
mod rejected_requests;
mod removed_versions;
mod topic_users;
mod user_bytes;

pub use backlogs::{Backlog, Backlogs, Bounds, PartitionId, Unread};
pub use census::{LastCensus, is_under_replicated};
pub use changes::Changes;
pub use client_rates::{ClientRates, Counts, Identity, Meter};
pub use clients::{ClientUsage, Clients, Connected, Registration};
pub use connector_topics::ConnectorTopics;
pub use denials::Denials;
pub use lags::{Lags, Progress};
pub use old_passwords::{ClientName, OldPasswordLogins};
pub use rates::{Rates, SAMPLE_INTERVAL_MS};
pub use rejected_requests::RejectedRequests;
pub use removed_versions::RemovedVersions;
pub use topic_users::{TopicUsers, replica_bytes};
pub use user_bytes::UserBytes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use activity_reports::usage::{LastUse, TopicUse, UsageTracker};
use activity_reports::{Key, TimeSeries, Values};
pub use observe::escape::shortened;
use parking_lot::{Mutex, MutexGuard};
use replica_manager::cluster::MetadataCache;
use replica_manager::metrics::Requests;
use replica_manager::partition::Partitions;
use runtime::Clock;
use storage::LogDirectory;
use types::{NodeId, Str, TimestampMs, Uuid};

/// With the 16 MiB for the history of the lag, these two limits keep a broker's graphs within 32 MiB.
const TOPIC_HISTORY_BYTES: usize = 15 << 20;
const CONNECTOR_HISTORY_BYTES: usize = 1 << 20;

/// The recent activity of a node.
#[derive(Debug)]
pub struct RecentActivity {
    pub started_ms: TimestampMs,
    pub rates: Rates,
    pub client_rates: ClientRates,
    pub topic_history: Mutex<TimeSeries>,
    pub connector_history: Mutex<TimeSeries>,
    pub lags: Lags,
    pub clients: Arc<Clients>,
    pub denials: Denials,
    pub old_password_logins: OldPasswordLogins,
    pub rejected_requests: RejectedRequests,
    /// The clients that have lately used API versions that Apache Kafka 4 has removed.
    pub removed_versions: RemovedVersions,
    /// Counts over all partitions, which are cached for one metadata image.
    pub census: LastCensus,
    pub topic_users: TopicUsers,
    pub connector_topics: ConnectorTopics,
    /// The local topics that a table service has polled since the last survey.
    pub polled_by_tables: Mutex<BTreeSet<Uuid>>,
    pub user_bytes: Mutex<UserBytes>,
    /// The administrative changes that this node has yet to write to the history's topic.
    pub changes: Changes,
    clock: Clock,
}

impl RecentActivity {
    /// `directory` is that of the metadata log.
    pub fn new(node: NodeId, incarnation: Uuid, directory: &LogDirectory, clock: &Clock) -> RecentActivity {
        RecentActivity {
            started_ms: clock.now_ms(),
            rates: Rates::new(clock.clone()),
            client_rates: ClientRates::new(clock.now_ms()),
            topic_history: Mutex::new(TimeSeries::of_rates(TOPIC_HISTORY_BYTES)),
            connector_history: Mutex::new(TimeSeries::of_rates(CONNECTOR_HISTORY_BYTES)),
            lags: Lags::new(),
            clients: Arc::default(),
            denials: Denials::default(),
            old_password_logins: OldPasswordLogins::default(),
            rejected_requests: RejectedRequests::default(),
            removed_versions: RemovedVersions::default(),
            census: LastCensus::default(),
            topic_users: TopicUsers::open(node, directory, clock.now_ms()),
            connector_topics: ConnectorTopics::default(),
            polled_by_tables: Mutex::default(),
            user_bytes: Mutex::default(),
            changes: Changes::new(node, incarnation),
            clock: clock.clone(),
        }
    }

    /// If a new sample interval has begun, computes the rates of the one that has ended, and adds those of topics and
    /// source connectors to their histories. Returns whether it has sampled.
    pub fn sample_if_due(&self, partitions: &Partitions, requests: &Requests, cluster: &MetadataCache) -> bool {
        let Some(interval) = self.rates.sample_if_due(partitions, requests) else { return false };
        self.sample_clients(&interval, cluster);
        // This interval and the one before had no traffic. A history of rates reads a missing sample as zero.
        if interval.stays_idle {
            return true;
        }

        // The key of a series is a name and a topic id. The name is empty for a topic's own series.
        let topics = interval.topics.into_iter().map(|(id, rates)| ((Str::default(), id), rates));
        self.topic_history.lock().record(interval.start_ms, topics);

        // A source connector's rates are the sums over its tasks' producers, which `source_connector` recognizes by
        // their client ids. `pair` is the traffic of one client in one topic, and `rates[0]` is its produced bytes per
        // second.
        let mut connectors: BTreeMap<Key, Values> = BTreeMap::new();
        self.client_rates.for_each(|client, topic, pair| {
            if let Some(name) = activity_reports::source_connector(&client.client_id).filter(|_| pair.rates[0] > 0.0) {
                let sums = connectors.entry((name.into(), topic)).or_default();
                for (sum, rate) in sums.iter_mut().zip(pair.rates) {
                    *sum += rate;
                }
            }
        });
        self.connector_history.lock().record(interval.start_ms, connectors);
        true
    }

    fn now(&self) -> Now {
        Now { ms: self.clock.now_ms(), monotonic: self.clock.monotonic() }
    }

    /// Samples the rates of the clients, and adds their counts to the users of the topics and to the bytes of the
    /// users.
    fn sample_clients(&self, interval: &rates::Interval, cluster: &MetadataCache) {
        let now_ms = interval.end_ms;
        // `current` locks the record of who has used each topic, and first updates it to the present metadata image.
        let mut tracker = self.topic_users.current(cluster, now_ms);
        let mut user_bytes = self.user_bytes.lock();
        user_bytes.expire(now_ms);

        self.client_rates.sample(interval.seconds, now_ms, &mut |client, topic, counts| {
            note_user(&mut tracker, client, topic, counts, self.now());
            user_bytes.add(&client.principal, [counts.produced_bytes, counts.fetched_bytes], now_ms);
        });
        self.note_uncounted_uses(&mut tracker, now_ms);
    }

    /// Stores new users without waiting for the sample, so that a crash hides almost no use. Waits for the disk.
    pub fn save_users(&self, partitions: &Partitions, cluster: &MetadataCache, now_ms: TimestampMs) {
        let mut tracker = self.topic_users.current(cluster, now_ms);
        let has_new = self.client_rates.for_each_new(&mut |client, topic, counts| {
            note_user(&mut tracker, client, topic, counts, self.now());
        });
        drop(tracker);

        // Once in each sample interval, the tracker also learns which topics have no replica on this broker. A crash
        // cannot lose the uses of those.
        let is_due = self.topic_users.take_due(now_ms);
        if is_due {
            self.topic_users.note_placements(&mut self.current_users(cluster, now_ms), cluster);
        }
        if is_due || has_new {
            // This writes the tracker's changes to its file.
            self.topic_users.maintain(partitions, now_ms);
        }
    }

    /// The users of the topics, including those since the last sample.
    pub fn current_users(&self, cluster: &MetadataCache, now_ms: TimestampMs) -> MutexGuard<'_, UsageTracker> {
        let mut tracker = self.topic_users.current(cluster, now_ms);
        self.client_rates.for_each_unsampled(&mut |client, topic, counts| {
            note_user(&mut tracker, client, topic, counts, self.now());
        });
        self.note_uncounted_uses(&mut tracker, now_ms);
        tracker
    }

    /// The uses of a topic until the last sample.
    pub fn sampled_uses(&self, topic: Uuid, cluster: &MetadataCache) -> Option<TopicUse> {
        // The closure selects the users to list, here all of them.
        self.topic_users.current(cluster, self.clock.now_ms()).topic(topic, &|_| true)
    }

    /// Notes the uses of topics that exceeded the limits of `client_rates`, so that their clients are unknown.
    fn note_uncounted_uses(&self, tracker: &mut UsageTracker, now_ms: TimestampMs) {
        for (topic, is_fetch) in self.client_rates.take_uncounted() {
            let (written_ms, read_ms) = if is_fetch { (None, Some(now_ms)) } else { (Some(now_ms), None) };
            tracker.note_use(topic, LastUse { written_ms, read_ms });
        }
    }
}

/// Notes in the tracker when this client last wrote and read the topic.
fn note_user(tracker: &mut UsageTracker, client: &Identity, topic: Uuid, counts: Counts, now: Now) {
    // The counts have a time of the monotonic clock, and the tracker needs one of the wall clock.
    let at_ms = now.ms - now.monotonic.saturating_sub(counts.last_at).as_millis() as TimestampMs;

    // Only a rejected Produce request leaves counts without bytes and without a fetch. It counts as a write too.
    let written_ms = (counts.produced_bytes > 0 || !counts.has_fetched).then_some(at_ms);
    let read_ms = counts.has_fetched.then_some(at_ms);
    tracker.note_user(topic, [&client.principal, &client.client_id, &client.host], LastUse { written_ms, read_ms });
}

/// One moment on both clocks.
#[derive(Clone, Copy)]
struct Now {
    ms: TimestampMs,
    monotonic: Duration,
}
