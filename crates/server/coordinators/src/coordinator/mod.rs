//! Coordinators: one ledger for each partition of an internal topic that this node leads. Groups live in
//! `__consumer_offsets`, transactions in `__transaction_state`, the state of share partitions in `__share_group_state`.
//! A ledger is a coordinator's replicated state machine, and its host is the runtime around it.
//!
//! ```text
//!  handler ── ask(key, command) ──▶ host of the key's partition: decide ─▶ append ─▶ apply
//!     ◀─────────── response ────────────  when everything appended so far is committed
//!                                         ... and so are orders to the node: `markers` writes those of transactions
//! ```

#[cfg(test)]
mod crash_tests;
mod failing;
mod group_log;
mod groups;
mod host;
mod hosted;
mod markers;
mod options;
mod persister;
mod rebalances;
mod remote_markers;
mod share_state;
#[cfg(test)]
pub(crate) mod tests;
mod topics;
mod transactions;
mod uncommitted;

pub use host::Asked;
pub(crate) use hosted::Hosted;
pub use hosted::Terms;
pub use markers::{Marker, MarkerWriter, Written};
pub use options::{group_options, share_coordinator_options, transaction_options};
pub use persister::Persister;
pub use topics::ClusterTopics;
pub use types::coordinator_key::partition_of;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ::groups::{Census, Command, DeletedTopic, GroupCoordinator, Usage};
use ::transactions::{TransactionCoordinator, TransactionState};
use conditions::Condition;
use metadata::ClusterImage;
use parking_lot::RwLock;
use replica_manager::partition::{Partition, Term};
use runtime::Clock;
use tokio::sync::Notify;
use types::ErrorCode;
use types::Str;

use host::Host;
use hosted::Counted;

/// All group coordinators of the node.
pub type GroupCoordinators = Coordinators<GroupCoordinator>;
/// All transaction coordinators of the node.
pub type TransactionCoordinators = Coordinators<TransactionCoordinator>;
/// All share coordinators of the node.
pub type ShareCoordinators = Coordinators<shares::coordinator::ShareCoordinator>;

/// All coordinators of one kind.
#[derive(Debug)]
pub struct Coordinators<L: Hosted> {
    hosts: RwLock<BTreeMap<i32, Arc<Host<L>>>>,
    options: RwLock<L::Options>,
    /// The coordinators' view of the node, through which they also carry out their side effects after a commit.
    world: L::World,
    clock: Clock,
    /// How long a response waits for its records to be replicated.
    commit_timeout: Duration,
    /// Notified when a deadline may have become earlier.
    sooner: Arc<Notify>,
    counted: Arc<Counted<L::Counts>>,
}

impl<L: Hosted> Coordinators<L> {
    pub fn new(options: L::Options, world: L::World, clock: Clock, commit_timeout: Duration) -> Coordinators<L> {
        let hosts = RwLock::default();
        let options = RwLock::new(options);
        Coordinators { hosts, options, world, clock, commit_timeout, sooner: Arc::default(), counted: Arc::default() }
    }

    /// Loads the ledger of a partition that this node now leads. The coordinator is "loading" until that is done, which
    /// is immediate for an empty log. `term` is the unbroken period of this broker's leadership in which the host may
    /// write.
    pub fn lead(&self, partition: Arc<Partition>, term: Term) {
        let number = partition.number();
        let options = self.options.read().clone();
        let world = self.world.clone();
        let clock = self.clock.clone();
        let sooner = self.sooner.clone();
        let counted = self.counted.clone();
        let host = Arc::new(Host::new(partition, term, options, world, clock, self.commit_timeout, sooner, counted));
        self.hosts.write().insert(number, host.clone());
        if host.is_trivial() {
            host.load();
        } else {
            tasks::spawn_blocking(move || host.load());
        }
    }

    /// Unloads the coordinator of a partition that this node no longer leads. Its waiting requests fail, so that their
    /// clients find the new coordinator.
    pub fn resign(&self, number: i32) {
        if let Some(host) = self.hosts.write().remove(&number) {
            host.resign();
        }
    }

    /// Applies changed settings.
    pub fn set_options(&self, options: L::Options) {
        *self.options.write() = options.clone();
        for host in self.hosts.read().values() {
            host.set_options(&options);
        }
    }

    /// Submits a command to the coordinator of a key. `partitions` is the topic's partition count, or `None` while the
    /// topic does not exist.
    pub fn ask(&self, key: &str, partitions: Option<usize>, command: L::Command) -> Result<Asked<L>, ErrorCode> {
        let partitions = partitions.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        self.ask_at(partition_of(key, partitions), command, &Terms::default())
    }

    /// Submits a command to the coordinator of a partition. `terms` are parameters for the append of its records. Fails
    /// with COORDINATOR_NOT_AVAILABLE while too many responses wait for the log.
    pub fn ask_at(&self, number: i32, command: L::Command, terms: &Terms) -> Result<Asked<L>, ErrorCode> {
        let host = self.hosts.read().get(&number).cloned().ok_or(ErrorCode::NotCoordinator)?;
        host.check_backlog()?;
        host.ask_with(command, terms)
    }

    /// Submits a command to every coordinator of the node. Also returns whether any is still loading.
    pub async fn ask_all(&self, command: L::Command) -> (Vec<L::Answer>, bool) {
        let hosts = self.all();
        let mut answers = Vec::new();
        let mut loading = false;
        // All commands are submitted before the first wait, so that the coordinators commit concurrently.
        for asked in hosts.iter().map(|host| host.ask(command.clone())).collect::<Vec<_>>() {
            match asked {
                Ok(pending) => answers.push(pending.answer().await),
                Err(ErrorCode::CoordinatorLoadInProgress) => loading = true,
                // An unloaded coordinator is skipped, and does not affect the responses of the others.
                Err(_) => {}
            }
        }
        (answers, loading)
    }

    /// Reads from the coordinator of a key, if it is on this node and loaded. The key's hash selects one of the topic's
    /// `partitions`. `look` gets the ledger, and the state that the coordinator keeps only in memory.
    pub fn look_at<T>(&self, key: &str, partitions: usize, look: impl FnOnce(&L, &L::Soft) -> Option<T>) -> Option<T> {
        let host = self.hosts.read().get(&partition_of(key, partitions)).cloned()?;
        host.look(look)
    }

    fn all(&self) -> Vec<Arc<Host<L>>> {
        self.hosts.read().values().cloned().collect()
    }

    /// The coordinators that cannot load or write their partitions.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        self.all().iter().filter_map(|host| host.condition()).collect()
    }

    /// Their metrics since the node started.
    pub fn counted(&self) -> &Counted<L::Counts> {
        &self.counted
    }

    /// The number of coordinators in each state, with Kafka's names.
    pub fn phases(&self) -> [(&'static str, usize); 3] {
        let phases: Vec<&str> = self.all().iter().map(|host| host.phase()).collect();
        ["loading", "active", "failed"].map(|phase| (phase, phases.iter().filter(|other| **other == phase).count()))
    }

    /// Runs the timers of all ledgers, as long as the node runs.
    pub async fn keep_time(&self) {
        /// The wait without any deadline. Nothing changes then until a request arrives.
        const FAR: Duration = Duration::from_secs(3_600);
        loop {
            // The notification is requested first, so that a deadline that is set during the loop is not missed.
            let sooner = self.sooner.notified();
            let hosts = self.all();
            let now = self.clock.monotonic();
            // `expire` runs the timers that are due, and returns the host's next deadline.
            let next = hosts.iter().filter_map(|host| host.expire(now)).min();
            let wait = next.map_or(FAR, |next| next.saturating_sub(self.clock.monotonic()));
            // The wait is at least 1 ms, so that a deadline in the past cannot make this a busy loop.
            tokio::select! {
                biased;
                () = sooner => {}
                () = tasks::sleep(wait.max(Duration::from_millis(1))) => {}
            }
        }
    }
}

impl GroupCoordinators {
    /// Removes the committed offsets of deleted topics, as soon as the groups are loaded.
    pub fn topics_deleted(&self, topics: &[DeletedTopic]) {
        for host in self.hosts.read().values() {
            // `tell` submits a command without waiting for a response. A coordinator that is loading runs it
            // afterwards.
            host.tell(Command::TopicsDeleted(topics.to_vec()));
        }
    }

    /// The configs of these groups have changed.
    pub fn update_groups(
        &self,
        names: &[Str],
        settings: &config::Settings,
        live: &controller_client::live_config::LiveConfig,
        image: &ClusterImage,
    ) {
        let mut updated = self.options.read().clone();
        for name in names {
            options::update_group(&mut updated, name, settings, live, image);
        }
        self.set_options(updated);
    }

    /// Groups see this image from now on.
    pub fn show(&self, image: Arc<ClusterImage>) {
        self.world.show(image);
    }

    /// These topics were created, extended or deleted. The groups that read them get new assignments.
    pub fn topics_changed(&self, topics: &[Str]) {
        for host in self.hosts.read().values() {
            host.tell(Command::TopicsChanged(topics.to_vec()));
        }
    }

    /// The committed offsets in one partition of the topic, if its coordinator is on this node and loaded.
    pub fn offset_records(&self, number: i32) -> Option<Vec<::groups::GroupRecord>> {
        let host = self.hosts.read().get(&number).cloned()?;
        host.look(|ledger, _| Some(ledger.offset_records()))
    }

    /// The share groups in one partition of the topic, if its coordinator is on this node and loaded.
    pub fn share_groups(&self, number: i32) -> Option<Vec<(Str, ::groups::ShareGroup)>> {
        let host = self.hosts.read().get(&number).cloned()?;
        host.look(|ledger, _| Some(ledger.share_groups().map(|(id, group)| (id.clone(), group.clone())).collect()))
    }

    /// The groups whose assignment does not fit into memory.
    pub(crate) fn unassigned(&self) -> Vec<Str> {
        self.all().iter().flat_map(|host| host.look(|ledger, soft| soft.unassigned_groups(ledger))).collect()
    }

    /// Counts the groups of all loaded coordinators. For any other, `look` returns the default value.
    pub fn census(&self) -> Census {
        let mut all = Census::default();
        for host in self.all().iter() {
            all += host.look(GroupCoordinator::census);
        }
        all
    }

    /// Whether a coordinator is still reading its partition.
    pub fn is_loading(&self) -> bool {
        self.all().iter().any(|host| host.phase() == "loading")
    }

    /// Visits the ids of all groups, in no particular order.
    pub fn for_each_group_id(&self, visit: &mut dyn FnMut(&Str)) {
        for host in self.all().iter() {
            host.look(|ledger, _| ledger.group_ids().for_each(&mut *visit));
        }
    }

    /// The ids of the groups in one partition of the topic, if its coordinator is on this node and loaded.
    pub fn group_ids(&self, number: i32) -> Option<Vec<Str>> {
        let host = self.hosts.read().get(&number).cloned()?;
        host.look(|ledger, _| Some(ledger.group_ids().cloned().collect()))
    }

    /// Visits the ids of the groups that read a topic.
    pub fn for_each_reader(&self, topic: &Str, visit: &mut dyn FnMut(&Str)) {
        for host in self.all() {
            host.look(|ledger, soft| {
                ledger.group_ids().filter(|id| ledger.reads_topic(soft, id, topic)).for_each(&mut *visit);
            });
        }
    }

    /// The memory use of all groups.
    pub fn usage(&self) -> &Usage {
        self.world.usage()
    }
}

impl TransactionCoordinators {
    /// How many transactional ids are in each state, in the order of the states.
    pub fn count_by_state(&self) -> [usize; TransactionState::ALL.len()] {
        let mut all = [0; TransactionState::ALL.len()];
        for host in self.all() {
            let counts = host.look(|ledger, _| ledger.count_by_state());
            for (count, more) in all.iter_mut().zip(counts) {
                *count += more;
            }
        }
        all
    }
}

#[cfg(any(test, feature = "simulation"))]
impl<L: Hosted + PartialEq> Coordinators<L> {
    /// Whether every coordinator's ledger equals a replay of its log.
    pub fn are_as_logged(&self) -> bool {
        self.hosts.read().values().all(|host| host.is_as_logged())
    }
}
