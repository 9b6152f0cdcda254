//! `Persister`: the client of the share coordinators, for partition leaders and group coordinators.
//!
//! It calls a coordinator on this broker directly, and sends a request to any other. It retries with a backoff, and at
//! once when the coordinator moves.
//!
//! An *order* is a share group's instruction to initialize or delete the state of some share partitions.

mod remote;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conditions::table::queues::SHARE_STATE_FAILING;
use conditions::{Condition, MAX_PER_NAME};
use groups::{GroupCoordinator, ShareCommand, StateChange, StateFailures, StateOrder};
use metadata::ClusterImage;
use parking_lot::Mutex;
use replica_manager::cluster::MetadataCache;
use replica_manager::peers::BrokerClient;
use shares::coordinator::{Answer, Command, Operation, OrderId, PartitionView, ShareKey, ShareState};
use tasks::TaskGroup;
use tokio::time::Instant;
use types::{Backoff, ErrorCode, LeaderEpoch, NO_EPOCH, NodeId, Offset, SHARE_GROUP_STATE};

use super::failing::Failing;
use super::host::Host;
use super::{ShareCoordinators, Terms, partition_of};

/// After this time an operation fails with COORDINATOR_NOT_AVAILABLE. It may have been applied.
const TIMEOUT: Duration = Duration::from_secs(15);
const FIRST_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// The operations of one list that run at once. The other connections stay free for acknowledgements.
const MAX_CONCURRENT: usize = 32;
/// A failure is reported for this long, unless an attempt succeeds. The second value is for the operations of a
/// group's orders, which the group retries less often.
const FAILURE_LASTS: Duration = Duration::from_secs(16);
const ORDER_FAILURE_LASTS: Duration = Duration::from_secs(35);

type StateResult = Result<ShareState, ErrorCode>;

/// Reads and writes share state, wherever its coordinator is.
#[derive(Debug)]
pub struct Persister {
    /// The coordinators on this broker.
    pub coordinators: Arc<ShareCoordinators>,
    node: NodeId,
    cluster: MetadataCache,
    brokers: BrokerClient,
    background: TaskGroup,
    /// The kinds of operation whose last attempt has failed in a share partition; at most `MAX_PER_NAME`.
    failing: Mutex<BTreeMap<(ShareKey, &'static str), Failing>>,
}

impl Persister {
    /// Creates the persister, and registers it in the `ClusterTopics` of `coordinators`. The group coordinators share
    /// that view, and find the persister there.
    pub fn new(
        coordinators: ShareCoordinators,
        node: NodeId,
        cluster: MetadataCache,
        brokers: BrokerClient,
        background: TaskGroup,
    ) -> Arc<Persister> {
        let persister = Arc::new(Persister {
            coordinators: Arc::new(coordinators),
            node,
            cluster,
            brokers,
            background,
            failing: Mutex::default(),
        });
        persister.coordinators.world.persister.get_or_init(|| Arc::downgrade(&persister));
        persister
    }

    /// Reads the state, and fences the leaders before this epoch.
    pub async fn read(&self, key: &ShareKey, leader_epoch: LeaderEpoch) -> StateResult {
        self.call_until(key, &Operation::Read(leader_epoch), None, tasks::now() + TIMEOUT, &|| true).await
    }

    /// Merges a change into the state.
    pub async fn write(&self, key: &ShareKey, change: ShareState) -> Result<(), ErrorCode> {
        self.call_until(key, &Operation::Write(change), None, tasks::now() + TIMEOUT, &|| true).await.map(drop)
    }

    /// Replaces the state with a start offset. Unlike a write, this can move it back.
    pub async fn reset(&self, key: &ShareKey, state_epoch: i32, start_offset: Offset) -> Result<(), ErrorCode> {
        let operation = Operation::Initialize { state_epoch, start_offset };
        self.call_until(key, &operation, None, tasks::now() + TIMEOUT, &|| true).await.map(drop)
    }

    /// Reads the state without its batches, and fences no leader.
    pub async fn summary(&self, key: &ShareKey) -> StateResult {
        self.call_until(key, &Operation::Summary, None, tasks::now() + TIMEOUT, &|| true).await
    }

    /// Reads states without their batches, in the order of the keys.
    pub async fn summaries(&self, keys: Vec<ShareKey>) -> Vec<StateResult> {
        let operations: Vec<_> = keys.into_iter().map(|key| (key, Operation::Summary)).collect();
        self.call_all(&operations, None, &|| true).await
    }

    /// Runs an operation that another broker has sent.
    /// `order` is set if the operation comes from a group coordinator. It is that coordinator's log position, by which
    /// the share coordinator fences a delayed initialization or deletion.
    pub async fn serve(&self, key: ShareKey, operation: Operation, order: Option<OrderId>) -> StateResult {
        let coordinator = coordinator_of(&self.cluster.image(), &key.to_string());
        self.ask_here(coordinator.ok_or(ErrorCode::CoordinatorNotAvailable)?.0, key, operation, order).await
    }

    /// Carries out a group's order in the background, and reports the result to the group's coordinator, `host`.
    pub(super) fn accept(self: &Arc<Self>, host: Arc<Host<GroupCoordinator>>, order: Arc<StateOrder>) {
        let persister = self.clone();
        self.background.spawn(async move {
            let epoch = host.partition().as_leader(|leader| leader.epoch()).unwrap_or(NO_EPOCH);
            // The group's log position lets the share coordinators fence this order if it arrives after a later one.
            let id = Some(OrderId(epoch, host.partition().high_watermark()));
            // The retries end when the group has replaced the order, or its coordinator is unloaded.
            let is_wanted = || host.look(|_, soft| soft.awaits(&order));
            let results = persister.call_all(&operations_of(&order), id, &is_wanted).await;
            let failures: StateFailures = order
                .changes
                .keys()
                .zip(results)
                .filter_map(|(partition, result)| Some((*partition, result.err()?)))
                .collect();
            host.tell(groups::Command::Share(order.group_id.clone(), ShareCommand::OrderDone(order, failures)));
        });
    }

    /// Runs operations, `MAX_CONCURRENT` at a time. They share one deadline for retries, after which each gets a single
    /// attempt.
    async fn call_all(
        &self,
        operations: &[(ShareKey, Operation)],
        order: Option<OrderId>,
        is_wanted: &(dyn Fn() -> bool + Sync),
    ) -> Vec<StateResult> {
        let mut results = Vec::with_capacity(operations.len());
        let deadline = tasks::now() + TIMEOUT;
        for some in operations.chunks(MAX_CONCURRENT) {
            let calls: Vec<_> = some
                .iter()
                .map(|(key, operation)| self.call_until(key, operation, order, deadline, is_wanted))
                .collect();
            results.extend(tasks::join_all(calls).await);
        }
        results
    }

    /// Runs an operation at the key's coordinator, and retries until `deadline` or until `is_wanted` returns false.
    /// `order` is the group coordinator's log position if the operation belongs to an order. The share coordinator uses
    /// it to fence an order that arrives after a later one. When the retries end, the error is
    /// COORDINATOR_NOT_AVAILABLE, and the operation may have been applied.
    async fn call_until(
        &self,
        key: &ShareKey,
        operation: &Operation,
        order: Option<OrderId>,
        deadline: Instant,
        is_wanted: &(dyn Fn() -> bool + Sync),
    ) -> StateResult {
        // Without the state topic there is nothing to summarize or delete.
        if matches!(operation, Operation::Summary | Operation::Delete)
            && self.cluster.image().topic(SHARE_GROUP_STATE).is_none()
        {
            return Ok(ShareState::default());
        }

        // The key's text selects its partition of the state topic, whose leader is the coordinator.
        let name = key.to_string();
        let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
        while is_wanted() {
            let coordinator = coordinator_of(&self.cluster.image(), &name);
            let moved = || self.cluster.wait_for(|image| coordinator_of(image, &name) != coordinator);
            let began = self.coordinators.clock.monotonic();
            let result = match coordinator {
                Some((number, leader)) if leader == self.node => {
                    self.ask_here(number, key.clone(), operation.clone(), order).await
                }
                Some((_, leader)) => tokio::select! {
                    biased;
                    result = remote::ask(&self.brokers, leader, key, operation, order) => result,
                    () = moved() => Err(ErrorCode::NotCoordinator),
                    () = tasks::sleep(TIMEOUT) => Err(ErrorCode::RequestTimedOut),
                },
                // The state topic is not in the metadata yet, or the key's partition has no leader.
                None => Err(ErrorCode::CoordinatorNotAvailable),
            };

            self.note_attempt(key, operation, began, result.as_ref().err().copied());
            match result {
                Err(code) if self.is_retriable(key, code) && tasks::now() >= deadline => break,
                Err(code) if self.is_retriable(key, code) => {}
                result => return result,
            }
            // The backoff ends early if the coordinator moves.
            if tasks::timeout(backoff.next_delay(self.brokers.random.next_u64()), moved()).await.is_some() {
                backoff.reset();
            }
        }
        Err(ErrorCode::CoordinatorNotAvailable)
    }

    /// Tracks the runs of failures that `conditions` reports. A success ends a run.
    fn note_attempt(&self, key: &ShareKey, operation: &Operation, began: Duration, error: Option<ErrorCode>) {
        let (action, lasts) = match operation {
            // A summary can succeed while writes fail, so it is not tracked. Its caller gets any error.
            Operation::Summary => return,
            Operation::Initialize { .. } => ("the partition is not assigned: initializing", ORDER_FAILURE_LASTS),
            Operation::Delete => ("deleting", ORDER_FAILURE_LASTS),
            Operation::Read(_) => ("reading", FAILURE_LASTS),
            Operation::Write(_) => ("writing", FAILURE_LASTS),
        };
        let mut all = self.failing.lock();
        if error.is_none() && all.is_empty() {
            return;
        }
        let key = &(key.clone(), action);
        match error {
            // A fenced caller has been replaced, which is no failure of the coordinator.
            None | Some(ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch) => drop(all.remove(key)),
            Some(code) if all.len() < MAX_PER_NAME || all.contains_key(key) => {
                let cause = format!("{action} its state fails with {code}");
                // The failure extends the earlier run, unless that was over when this attempt began.
                let failing = Failing::after(all.get(key), began, self.coordinators.clock.monotonic(), lasts, cause);
                all.insert(key.clone(), failing);
            }
            // The table is full, so this failure is not tracked.
            Some(_) => {}
        }
    }

    /// The share partitions whose state this broker has failed to reach for some time.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let now = self.coordinators.clock.monotonic();
        let image = self.cluster.image();
        let mut all = self.failing.lock();
        all.retain(|_, failing| !failing.is_over(now));
        let lasting = all.iter().filter(|(_, failing)| failing.is_lasting()).filter_map(|((key, _), failing)| {
            let topic = &image.topic_by_id(key.topic_id)?.name;
            Some(SHARE_STATE_FAILING.because(&failing.cause).group(&key.group).partition(topic, key.partition))
        });
        lasting.collect()
    }

    fn is_retriable(&self, key: &ShareKey, code: ErrorCode) -> bool {
        match code {
            // A newer leader or a newer state has replaced the caller's, so a retry cannot succeed.
            ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch => false,
            // The coordinator's metadata can be behind this broker's, so this is retried while the partition exists
            // here.
            ErrorCode::UnknownTopicOrPartition => self.coordinators.world.has_partition(key.topic_id, key.partition),
            _ => code.is_retriable(),
        }
    }

    /// Runs an operation on this broker's coordinator for partition `number` of the state topic.
    async fn ask_here(&self, number: i32, key: ShareKey, operation: Operation, order: Option<OrderId>) -> StateResult {
        let command = match order {
            Some(id) => Command::Ordered(key, operation, id),
            None => Command::State(key, operation),
        };
        match self.coordinators.ask_at(number, command, &Terms::default())?.answer().await {
            Answer::State(result) => result,
            _ => Err(ErrorCode::UnknownServerError),
        }
    }
}

/// The key's partition of `__share_group_state`, and its leader.
fn coordinator_of(image: &ClusterImage, key: &str) -> Option<(i32, NodeId)> {
    let number = partition_of(key, image.topic(SHARE_GROUP_STATE)?.partitions.len());
    Some((number, image.leader_of(SHARE_GROUP_STATE, number)?))
}

/// One operation for each share partition of the order, in the order of `order.changes`.
fn operations_of(order: &StateOrder) -> Vec<(ShareKey, Operation)> {
    let operations = order.changes.iter().map(|(&(topic_id, partition), change)| {
        let operation = match *change {
            StateChange::Initialize(start_offset) => {
                Operation::Initialize { state_epoch: order.state_epoch, start_offset }
            }
            StateChange::Delete => Operation::Delete,
        };
        (ShareKey { group: order.group_id.clone(), topic_id, partition }, operation)
    });
    operations.collect()
}
