//! Replica fetchers: `num.replica.fetchers` tasks for each broker that leads a partition that this broker follows.
//! Diskless partitions have one more, so that a download never delays other topics.
//!
//! If the key is not set, the number follows the load (`scaling.rs`). Each partition has a *home* among the leader's
//! fetchers, but the first fetcher copies all partitions while that is enough. The partitions are then *merged*, and
//! otherwise *spread*. A leader's `Pool` knows which of the two applies.
//!
//! A fetcher's *window* is the response size that its measured rate and round trip time call for.

mod download;
mod fetcher;
mod log_starts;
mod memory;
mod messages;
mod pool;
mod scaling;
mod window;

pub use download::Downloads;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use conditions::Conditions;
use config::Settings;
use parking_lot::Mutex;
use runtime::{Account, Clock};
use tasks::{BoxFuture, TaskGroup};
use tokio::sync::Notify;
use types::{LeaderEpoch, NodeId, Uuid};

use crate::cluster::MetadataCache;
use crate::directories::Directories;
use crate::metrics::Replication;
use crate::partition::{Diskless, Durability, Partition};
use crate::peers::{LostBrokers, Peers};
use crate::quotas::Throttles;
use fetcher::Fetcher;
use memory::FetchMemory;
use pool::Pool;

/// The most fetchers for one leader if `num.replica.fetchers` is not set.
const MAX_DEFAULT_FETCHERS: usize = 8;
/// The index of a leader's fetcher for diskless partitions.
const DISKLESS_FETCHER: u64 = u64::MAX;

/// A partition by topic id and number.
type Key = (Uuid, i32);

/// A partition to fetch, and the leader epoch to follow.
type Followed = (Arc<Partition>, LeaderEpoch);

/// The `replica.*` settings.
#[derive(Debug)]
pub struct FetcherOptions {
    node: NodeId,
    listener: String,
    max_wait: Duration,
    min_bytes: i32,
    /// The limit of one response, which depends on the number of fetchers.
    max_bytes: AtomicI32,
    partition_max_bytes: i32,
    /// Whether the key of each of these two limits is set. Otherwise a fetcher's window can raise the limit.
    is_max_bytes_set: bool,
    is_partition_max_bytes_set: bool,
    memory: Arc<FetchMemory>,
    max_backoff: Duration,
    socket_timeout: Duration,
    /// A fetch that gets no byte for this long after its wait is repeated on a new connection. The time doubles with
    /// each such timeout in a row, up to `socket_timeout`, so that a slow leader can still respond.
    max_silence: Duration,
}

impl FetcherOptions {
    pub fn of(settings: &Settings, memory: Account) -> FetcherOptions {
        let socket_timeout = tasks::millis(settings.get_int(config::key!("replica.socket.timeout.ms")));
        FetcherOptions {
            node: settings.node_id(),
            listener: settings.listeners().inter_broker_name.clone(),
            max_wait: tasks::millis(settings.get_int(config::key!("replica.fetch.wait.max.ms"))),
            min_bytes: settings.get_int(config::key!("replica.fetch.min.bytes")),
            max_bytes: settings.get_int(config::key!("replica.fetch.response.max.bytes")).into(),
            partition_max_bytes: settings.get_int(config::key!("replica.fetch.max.bytes")),
            is_max_bytes_set: settings.explicit(config::key!("replica.fetch.response.max.bytes")).is_some(),
            is_partition_max_bytes_set: settings.explicit(config::key!("replica.fetch.max.bytes")).is_some(),
            memory: FetchMemory::new(memory),
            max_backoff: tasks::millis(settings.get_int(config::key!("replica.fetch.backoff.ms")).max(1)),
            socket_timeout,
            // The fetcher gives up on a silent connection before the socket's own limit for a half-open one.
            max_silence: crate::peers::half_open_limit(settings).map_or(socket_timeout, |limit| limit * 3 / 4),
        }
    }

    /// The byte limits of a response and of each of its partitions, for a fetcher with this window.
    fn limits(&self, window: i32) -> (i32, i32) {
        let raised = |limit: i32, is_set: bool| if is_set { limit } else { limit.max(window) };
        (
            raised(self.max_bytes.load(Ordering::Relaxed), self.is_max_bytes_set),
            raised(self.partition_max_bytes, self.is_partition_max_bytes_set),
        )
    }
}

/// The fetchers' interface to the failure detector. The crate `controller` implements it.
pub trait Reachability: Debug + Send + Sync {
    /// A request to this broker failed or is late, so its address is probed until it responds.
    fn check(&self, broker: NodeId);

    /// A late response of this broker has arrived. Its open connections work, even if a new one would not.
    fn reached(&self, broker: NodeId);

    /// Returns when the other brokers have reached this one, or have had the time to report that they cannot. A replica
    /// that joined an ISR earlier could be elected although it is unreachable.
    fn introduced(&self) -> BoxFuture<'_, ()>;
}

/// What all fetchers use.
#[derive(Debug)]
pub struct FetcherParts {
    pub options: FetcherOptions,
    pub clock: Clock,
    pub conditions: Conditions,
    pub durability: Durability,
    pub cluster: MetadataCache,
    pub peers: Peers,
    pub detector: Arc<dyn Reachability>,
    pub lost: LostBrokers,
    pub directories: Arc<Directories>,
    pub metrics: Arc<Replication>,
    pub throttles: Arc<Throttles>,
    /// Absent without an object store.
    pub downloads: Option<Arc<Downloads>>,
}

/// What one fetcher shares with the other fetchers, and with the metadata publisher, which assigns the partitions.
#[derive(Debug, Default)]
struct Mailbox {
    is_diskless: bool,
    /// Changes that the fetcher has not applied yet; `None` removes a partition.
    changes: Mutex<BTreeMap<Key, Option<Followed>>>,
    changed: Notify,
    /// Held while the fetcher writes to a log.
    writing: Mutex<()>,
    /// The largest lag in the last response, in records.
    max_lag: AtomicI64,
    /// Partitions that back off after an error.
    failed: AtomicUsize,
    is_connected: AtomicBool,
    /// Another fetcher will hand over partitions when this one is connected.
    is_awaited: AtomicBool,
    /// The fetcher has had a partition.
    is_used: AtomicBool,
}

impl Mailbox {
    /// Passes a change to the fetcher and wakes it. `None` removes the partition.
    fn post(&self, key: Key, change: Option<Followed>) {
        self.is_used.store(true, Ordering::Relaxed);
        self.changes.lock().insert(key, change);
        self.changed.notify_one();
    }

    /// Returns this fetcher, or the only fetcher while the partitions are merged. Diskless partitions are never merged.
    fn or_merged(self: &Arc<Self>, only_fetcher: Option<&Arc<Mailbox>>) -> Arc<Mailbox> {
        only_fetcher.filter(|_| !self.is_diskless).unwrap_or(self).clone()
    }

    /// Takes a partition away. The fetcher does not write to it after this returns, even with a response in flight.
    fn take_away(&self, key: Key) {
        self.post(key, None);
        // This waits for a write that is in progress. Later ones see the change and are skipped.
        drop(self.writing.lock());
    }

    /// Runs a write of the fetcher, unless the partition has a change that the fetcher has not applied.
    fn write<T>(&self, key: &Key, write: impl FnOnce() -> T) -> Option<T> {
        let _writing = self.writing.lock();
        let is_outdated = self.changes.lock().contains_key(key);
        (!is_outdated).then(write)
    }
}

/// All fetchers of a broker.
#[derive(Debug)]
pub struct Fetchers {
    parts: Arc<FetcherParts>,
    tasks: TaskGroup,
    table: Arc<Mutex<Table>>,
}

#[derive(Debug, Default)]
struct Table {
    /// By leader and index. A fetcher without partitions has no connection and no timer.
    fetchers: BTreeMap<(NodeId, u64), Arc<Mailbox>>,
    assigned: BTreeMap<Key, Assigned>,
    /// The number of assignments so far, by leader.
    assignments: BTreeMap<NodeId, u64>,
    /// By leader.
    pools: BTreeMap<NodeId, Arc<Pool>>,
    /// The number of worker threads.
    workers: usize,
    /// `num.replica.fetchers`, or the most fetchers if it is not set.
    fetchers_per_leader: u64,
    /// The number of fetchers follows the load.
    is_adaptive: bool,
    /// The number of times that a fetcher has handed over a partition.
    handovers: u64,
}

#[derive(Debug)]
struct Assigned {
    leader: NodeId,
    followed: Followed,
    /// The partition's fetcher while the leader's partitions are spread.
    home: Arc<Mailbox>,
    /// The fetcher that has the partition now.
    mailbox: Arc<Mailbox>,
}

/// The most fetchers for each leader, and the byte limit of their responses. The default fetchers divide
/// `replica.fetch.response.max.bytes` among them, so together they take the memory of one.
fn fetchers_per_leader(settings: &Settings, workers: usize) -> (u64, i32) {
    let max_bytes = settings.get_int(config::key!("replica.fetch.response.max.bytes"));
    if settings.explicit(config::key!("num.replica.fetchers")).is_some() {
        return (settings.get_int(config::key!("num.replica.fetchers")).max(1) as u64, max_bytes);
    }
    let partition_bytes = settings
        .get_int(config::key!("replica.fetch.max.bytes"))
        .max(settings.get_int(config::key!("message.max.bytes")));
    // There is one fetcher for every two workers, but each one's part of the response limit must still hold a
    // partition's largest fetch.
    let count = ((workers / 2).min(MAX_DEFAULT_FETCHERS) as i32).min(max_bytes / partition_bytes.max(1)).max(1);
    (count as u64, max_bytes / count)
}

/// Whether the number of fetchers follows the load, up to `count`.
fn is_adaptive(settings: &Settings, count: u64) -> bool {
    count > 1 && settings.explicit(config::key!("num.replica.fetchers")).is_none()
}

impl Table {
    /// The leader's first fetcher, if the partitions are merged on it.
    fn only_fetcher(&self, leader: NodeId) -> Option<Arc<Mailbox>> {
        let is_merged = self.pools.get(&leader).is_some_and(|pool| pool.is_merged());
        self.fetchers.get(&(leader, 0)).filter(|_| is_merged).cloned()
    }

    fn pool(&mut self, leader: NodeId) -> Arc<Pool> {
        let is_adaptive = self.is_adaptive;
        let pool = self.pools.entry(leader).or_insert_with(|| {
            let pool = Pool::default();
            pool.reset(is_adaptive);
            Arc::new(pool)
        });
        pool.clone()
    }

    /// The fetcher of this leader that has the partition, or has not applied its removal and may still write to it.
    fn current_fetcher(&self, key: &Key, leader: NodeId) -> Option<Arc<Mailbox>> {
        let assigned = self
            .assigned
            .get(key)
            .filter(|assigned| assigned.leader == leader && !assigned.mailbox.is_diskless)
            .map(|assigned| &assigned.mailbox);
        let mut of_leader =
            self.fetchers.range((leader, 0)..(leader, self.fetchers_per_leader)).map(|(_, mailbox)| mailbox);
        assigned.or_else(|| of_leader.find(|mailbox| mailbox.changes.lock().contains_key(key))).cloned()
    }
}

impl Fetchers {
    /// The fetchers will run in this group of tasks.
    pub fn new(parts: FetcherParts, settings: &Settings, tasks: TaskGroup) -> Fetchers {
        let workers = runtime::worker_count();
        let (count, max_bytes) = fetchers_per_leader(settings, workers);
        parts.options.max_bytes.store(max_bytes, Ordering::Relaxed);
        let is_adaptive = is_adaptive(settings, count);
        let table = Table { workers, fetchers_per_leader: count, is_adaptive, ..Table::default() };
        Fetchers { parts: Arc::new(parts), tasks, table: Arc::new(Mutex::new(table)) }
    }

    /// Behaves as on a node with this many workers. A simulated node has only one thread.
    pub fn assume_workers(&self, workers: usize, settings: &Settings) {
        self.table.lock().workers = workers;
        self.reconfigure(settings);
    }

    /// Fetches a partition from this leader, in this leader epoch, from now on. A fetcher is represented by its
    /// `Mailbox`, and applies what is posted there asynchronously.
    pub fn follow(&self, partition: &Arc<Partition>, leader: NodeId, epoch: LeaderEpoch) {
        let key = (partition.topic_id(), partition.number());
        let mut table = self.table.lock();
        if table.assigned.get(&key).is_some_and(|assigned| (assigned.leader, assigned.followed.1) == (leader, epoch)) {
            return;
        }

        // `current` is this leader's fetcher that may still write to the partition. It keeps the partition for now, so
        // that two fetchers never write to it at once. A diskless partition always goes to the leader's fetcher for
        // those.
        let current = table.current_fetcher(&key, leader).filter(|_| !Diskless::of(partition).is_on());
        let home = match (&current, table.assigned.get(&key)) {
            // The partition is still assigned to that fetcher, and keeps the home that it has.
            (Some(current), Some(assigned)) if Arc::ptr_eq(current, &assigned.mailbox) => assigned.home.clone(),
            // The partition was taken from that fetcher, which has not applied the removal yet. While the partitions
            // are spread, that fetcher becomes its home.
            (Some(current), _) if table.only_fetcher(leader).is_none() => current.clone(),
            _ => self.next_fetcher(&mut table, leader, partition),
        };
        // The partition belongs to `target`, which is its home or, while the partitions are merged, the first fetcher.
        // If another fetcher has it, that one hands it over between two fetches.
        let target = home.or_merged(table.only_fetcher(leader).as_ref());
        let mailbox = current.unwrap_or_else(|| target.clone());
        if !Arc::ptr_eq(&mailbox, &target) {
            table.pool(leader).request_handovers();
        }

        let followed = (partition.clone(), epoch);
        let assigned = Assigned { leader, followed: followed.clone(), home, mailbox: mailbox.clone() };
        if let Some(previous) = table.assigned.insert(key, assigned) {
            // If the fetcher stays the same, the next line replaces this removal. The fetcher of a former leader is not
            // awaited, because the log rejects writes in the old epoch.
            previous.mailbox.post(key, None);
        }
        mailbox.post(key, Some(followed));
    }

    /// The leader's next fetcher in round-robin order, started if necessary. The partition number would not spread
    /// the load, because a broker leads every n-th partition of a topic.
    fn next_fetcher(&self, table: &mut Table, leader: NodeId, partition: &Partition) -> Arc<Mailbox> {
        let is_diskless = Diskless::of(partition).is_on();
        // The fetcher for diskless partitions takes no part in the changes of the others.
        let pool = if is_diskless { Arc::default() } else { table.pool(leader) };
        let assignments = table.assignments.entry(leader).or_default();
        let index = if is_diskless { DISKLESS_FETCHER } else { *assignments % table.fetchers_per_leader };
        *assignments += u64::from(!is_diskless);
        let mailbox = table.fetchers.entry((leader, index)).or_insert_with(|| {
            let mailbox = Arc::new(Mailbox { is_diskless, ..Mailbox::default() });
            let fetcher = Fetcher::new(self.parts.clone(), leader, mailbox.clone(), self.table.clone(), pool);
            // The fetchers are spread over the node's runtimes.
            self.tasks.spawn_spread(fetcher.run());
            mailbox
        });
        mailbox.clone()
    }

    /// Spreads the partitions over the number of fetchers in these settings.
    pub fn reconfigure(&self, settings: &Settings) {
        let mut table = self.table.lock();
        let (count, max_bytes) = fetchers_per_leader(settings, table.workers);
        let is_adaptive = is_adaptive(settings, count);
        self.parts.options.max_bytes.store(max_bytes, Ordering::Relaxed);
        if (table.fetchers_per_leader, table.is_adaptive) == (count, is_adaptive) {
            return;
        }

        tracing::info!(fetchers_per_leader = count, is_adaptive, "changed the number of replica fetchers");
        table.fetchers_per_leader = count;
        table.is_adaptive = is_adaptive;
        for pool in table.pools.values() {
            pool.reset(is_adaptive);
        }
        // The assignments are taken out, because `next_fetcher` borrows the whole table.
        let mut all = std::mem::take(&mut table.assigned);
        for assigned in all.values_mut() {
            assigned.home = self.next_fetcher(&mut table, assigned.leader, &assigned.followed.0);
        }
        table.assigned = all;

        // The fetchers move the partitions themselves, so that the leader does not shrink the ISR.
        for pool in table.pools.values() {
            pool.request_handovers();
        }
        for mailbox in table.fetchers.values() {
            mailbox.changed.notify_one();
        }
    }

    /// Moves a partition to another fetcher if `diskless.enable` has changed.
    pub fn update_diskless(&self, partition: &Partition) {
        let mut table = self.table.lock();
        let key = partition.key();
        if table
            .assigned
            .get(&key)
            .is_some_and(|assigned| assigned.mailbox.is_diskless != Diskless::of(partition).is_on())
            && let Some(mut assigned) = table.assigned.remove(&key)
        {
            self.reassign(&mut table, key, &mut assigned);
            table.assigned.insert(key, assigned);
        }
    }

    /// Gives a partition a new home, and moves it at once instead of by a handover.
    fn reassign(&self, table: &mut Table, key: Key, assigned: &mut Assigned) {
        assigned.home = self.next_fetcher(table, assigned.leader, &assigned.followed.0);
        let mailbox = assigned.home.or_merged(table.only_fetcher(assigned.leader).as_ref());
        if !Arc::ptr_eq(&mailbox, &assigned.mailbox) {
            // The leader epoch stays the same, so the log would still accept writes of the previous fetcher. This waits
            // until that one has stopped writing.
            assigned.mailbox.take_away(key);
            mailbox.post(key, Some(assigned.followed.clone()));
            assigned.mailbox = mailbox;
        }
    }

    /// Stops fetching a partition.
    pub fn remove(&self, partition: &Partition) {
        let key = (partition.topic_id(), partition.number());
        if let Some(assigned) = self.table.lock().assigned.remove(&key) {
            assigned.mailbox.post(key, None);
        }
    }

    /// The number of fetchers that have had a partition.
    pub fn count(&self) -> usize {
        self.table.lock().fetchers.values().filter(|fetcher| fetcher.is_used.load(Ordering::Relaxed)).count()
    }

    /// The number of fetchers that have a partition of this leader now.
    pub fn in_use(&self, leader: NodeId) -> usize {
        let table = self.table.lock();
        let of_leader = table.assigned.values().filter(|assigned| assigned.leader == leader);
        of_leader.map(|assigned| Arc::as_ptr(&assigned.mailbox)).collect::<BTreeSet<_>>().len()
    }

    /// The number of times that a fetcher has handed over a partition to another one.
    pub fn handovers(&self) -> u64 {
        self.table.lock().handovers
    }

    /// The largest lag behind a leader's high watermark, in records.
    pub fn max_lag(&self) -> i64 {
        self.table.lock().fetchers.values().map(|fetcher| fetcher.max_lag.load(Ordering::Relaxed)).max().unwrap_or(0)
    }

    /// The number of partitions that back off after an error.
    pub fn failed_partitions(&self) -> usize {
        self.table.lock().fetchers.values().map(|fetcher| fetcher.failed.load(Ordering::Relaxed)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(key: &str, value: &str) -> Settings {
        let set = BTreeMap::from([(key.to_owned(), value.to_owned())]);
        Settings::zero_configuration().overlaid(&set, &BTreeMap::new()).expect("the setting is valid")
    }

    #[test]
    fn window_raises_only_the_limits_that_are_not_set() {
        let limits = |settings: &Settings, window| FetcherOptions::of(settings, Account::new(1)).limits(window);
        assert_eq!(limits(&Settings::zero_configuration(), 0), (10 << 20, 1 << 20));
        assert_eq!(limits(&Settings::zero_configuration(), 30 << 20), (30 << 20, 30 << 20));
        assert_eq!(limits(&with("replica.fetch.max.bytes", "100"), 30 << 20), (30 << 20, 100));
        assert_eq!(limits(&with("replica.fetch.response.max.bytes", "100"), 30 << 20), (100, 30 << 20));
    }

    #[test]
    fn most_default_fetchers_follow_the_workers_and_take_the_memory_of_one() {
        for (workers, count) in [(1, 1), (2, 1), (4, 2), (16, 8), (64, 8)] {
            assert_eq!(
                fetchers_per_leader(&Settings::zero_configuration(), workers),
                (count as u64, (10 << 20) / count)
            );
        }
        assert_eq!(fetchers_per_leader(&with("num.replica.fetchers", "1"), 64), (1, 10 << 20));
        assert_eq!(fetchers_per_leader(&with("replica.fetch.max.bytes", "5000000"), 64), (2, 5 << 20));
    }
}
