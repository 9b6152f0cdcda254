//! Replica fetchers: `num.replica.fetchers` tasks for each broker that leads a partition that this broker follows.

mod fetcher;
mod messages;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use config::Settings;
use parking_lot::Mutex;
use runtime::Clock;
use tokio::sync::Notify;
use types::{LeaderEpoch, NodeId, Uuid};

use crate::cluster::Cluster;
use crate::directories::Directories;
use crate::metrics::Replication;
use crate::partition::{Durability, Partition};
use crate::peers::{LostBrokers, Peers};
use crate::tasks::{self, Group};
use fetcher::Fetcher;

/// A partition by topic id and number.
type Key = (Uuid, i32);

/// A partition to fetch, and the leader epoch to follow.
type Followed = (Arc<Partition>, LeaderEpoch);

/// The `replica.*` settings.
#[derive(Debug)]
pub(crate) struct FetcherOptions {
    node: NodeId,
    listener: String,
    fetchers_per_leader: u64,
    max_wait: Duration,
    min_bytes: i32,
    max_bytes: i32,
    partition_max_bytes: i32,
    max_backoff: Duration,
    socket_timeout: Duration,
}

impl FetcherOptions {
    pub(crate) fn of(settings: &Settings) -> FetcherOptions {
        FetcherOptions {
            node: settings.node_id(),
            listener: settings.listeners().inter_broker_name.clone(),
            fetchers_per_leader: settings.get_int("num.replica.fetchers").max(1) as u64,
            max_wait: tasks::millis(settings.get_int("replica.fetch.wait.max.ms")),
            min_bytes: settings.get_int("replica.fetch.min.bytes"),
            max_bytes: settings.get_int("replica.fetch.response.max.bytes"),
            partition_max_bytes: settings.get_int("replica.fetch.max.bytes"),
            max_backoff: tasks::millis(settings.get_int("replica.fetch.backoff.ms").max(1)),
            socket_timeout: tasks::millis(settings.get_int("replica.socket.timeout.ms")),
        }
    }
}

/// What all fetchers use.
#[derive(Debug)]
pub(crate) struct FetcherParts {
    pub(crate) options: FetcherOptions,
    pub(crate) clock: Clock,
    pub(crate) durability: Durability,
    pub(crate) cluster: Cluster,
    pub(crate) peers: Peers,
    pub(crate) lost: LostBrokers,
    pub(crate) directories: Arc<Directories>,
    pub(crate) metrics: Arc<Replication>,
}

/// What the publisher and one fetcher share.
#[derive(Debug, Default)]
struct Mailbox {
    /// Changes that the fetcher has not applied yet; `None` removes a partition.
    changes: Mutex<BTreeMap<Key, Option<Followed>>>,
    changed: Notify,
    /// The largest lag in the last response, in records.
    max_lag: AtomicI64,
    /// Partitions that back off after an error.
    failed: AtomicUsize,
}

impl Mailbox {
    fn post(&self, key: Key, change: Option<Followed>) {
        self.changes.lock().insert(key, change);
        self.changed.notify_one();
    }
}

/// All fetchers of a broker.
#[derive(Debug)]
pub(crate) struct Fetchers {
    parts: Arc<FetcherParts>,
    tasks: Group,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// By leader and index. A fetcher without partitions has no connection and no timer.
    fetchers: BTreeMap<(NodeId, u64), Arc<Mailbox>>,
    assigned: BTreeMap<Key, (NodeId, LeaderEpoch, Arc<Mailbox>)>,
}

impl Fetchers {
    /// The fetchers will run in this group of tasks.
    pub(crate) fn new(parts: FetcherParts, tasks: Group) -> Fetchers {
        Fetchers { parts: Arc::new(parts), tasks, table: Mutex::default() }
    }

    /// Fetches a partition from this leader from now on.
    pub(crate) fn follow(&self, partition: &Arc<Partition>, leader: NodeId, epoch: LeaderEpoch) {
        let key = (partition.topic_id(), partition.number());
        let mut table = self.table.lock();
        if table.assigned.get(&key).is_some_and(|assigned| (assigned.0, assigned.1) == (leader, epoch)) {
            return;
        }
        let spread = u64::from(key.0.to_bytes()[15]) + key.1.unsigned_abs() as u64;
        let mailbox =
            table.fetchers.entry((leader, spread % self.parts.options.fetchers_per_leader)).or_insert_with(|| {
                let mailbox = Arc::new(Mailbox::default());
                self.tasks.spawn(Fetcher::new(self.parts.clone(), leader, mailbox.clone()).run());
                mailbox
            });
        let mailbox = mailbox.clone();
        if let Some((.., previous)) = table.assigned.insert(key, (leader, epoch, mailbox.clone())) {
            previous.post(key, None);
        }
        mailbox.post(key, Some((partition.clone(), epoch)));
    }

    /// Stops fetching a partition.
    pub(crate) fn remove(&self, partition: &Partition) {
        let key = (partition.topic_id(), partition.number());
        if let Some((.., mailbox)) = self.table.lock().assigned.remove(&key) {
            mailbox.post(key, None);
        }
    }

    /// The number of fetchers that have been started.
    pub(crate) fn count(&self) -> usize {
        self.table.lock().fetchers.len()
    }

    /// The largest lag behind a leader's high watermark, in records.
    pub(crate) fn max_lag(&self) -> i64 {
        self.table.lock().fetchers.values().map(|it| it.max_lag.load(Ordering::Relaxed)).max().unwrap_or(0)
    }

    /// The number of partitions that back off after an error.
    pub(crate) fn failed_partitions(&self) -> usize {
        self.table.lock().fetchers.values().map(|it| it.failed.load(Ordering::Relaxed)).sum()
    }
}
