//! Writes the markers of ended transactions, and notifies the coordinator when they are durable.
//!
//! ```text
//!  coordinator: Prepare committed ──order──▶ run ──▶ finish: append to every partition, then one sync each, all at once
//!       ▲                                                │ some not led here, loading, without enough replicas: again
//!       └───────────────── MarkersWritten ───────────────┘
//! ```
//!
//! The group coordinators write the markers in the offsets topic, so that pending offsets take effect together with the
//! marker. A transactional id has at most one order in progress, and the transaction completes only when that order
//! ends. Otherwise a late marker could end the next transaction.
//!
//! An *order* is a coordinator's instruction to write the markers of one transaction. A `Host` runs the coordinator of
//! one partition of the transaction state topic, and the *ledger* is that coordinator's replicated state.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use batch::{BatchBuilder, EndTransactionMarker};
use conditions::Condition;
use conditions::table::queues::TRANSACTION_MARKERS_FAILING;
use controller_client::live_config::is_enabled;
use groups::{Answer as GroupAnswer, Command as GroupCommand};
use parking_lot::Mutex;
use replica_manager::cluster::MetadataCache;
use replica_manager::partition::{Partition, Partitions, Unacknowledged};
use replica_manager::peers::BrokerClient;
use runtime::Clock;
use state_machine::Total;
use storage::Origin;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use transactions::{Command, Ending, MarkerOrder, MarkersWritten, Producer, TransactionCoordinator};
use types::{Backoff, CONSUMER_OFFSETS, ErrorCode, LeaderEpoch, NodeId, Str};

use super::host::{Asked, Host};
use super::hosted::Terms;
use super::{GroupCoordinators, remote_markers};

/// The backoff before failed markers are retried. It doubles up to the maximum.
const FIRST_RETRY_BACKOFF: Duration = Duration::from_millis(20);
const MAX_RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// How long one attempt waits for replicas and disks.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Markers that are not written within this time raise a condition.
const SLOW_MARKERS: Duration = Duration::from_secs(6);

/// The marker that is written to a partition when a transaction ends.
#[derive(Clone, Copy, Debug)]
pub struct Marker {
    pub producer: Producer,
    pub committed: bool,
    pub coordinator_epoch: LeaderEpoch,
    pub transaction_version: i16,
}

/// A topic name and a partition number.
pub type Place = (Str, i32);

/// The partition of a transactional id, the epoch of its coordinator, and the id.
type Name = (i32, LeaderEpoch, Str);

/// An order, with the coordinator that gave it and that coordinator's epoch.
type Order = (Arc<Host<TransactionCoordinator>>, LeaderEpoch, MarkerOrder);

/// Writes markers for the coordinators of this node.
#[derive(Debug)]
pub struct MarkerWriter {
    partitions: Arc<Partitions>,
    groups: Arc<GroupCoordinators>,
    clock: Clock,
    node: NodeId,
    cluster: MetadataCache,
    brokers: BrokerClient,
    /// Markers that wait for the object store must not take the connections of the others.
    diskless_brokers: BrokerClient,
    /// Notified whenever an order ends.
    pub finished: Notify,
    /// The memory of the transactions of all coordinators, in bytes.
    remembered: Total,
    /// The queue is bounded by the number of transactions that have ended and are not complete.
    orders: mpsc::UnboundedSender<Order>,
    waiting: Mutex<Option<mpsc::UnboundedReceiver<Order>>>,
    /// The orders in progress, and whether another order for the same transactional id was skipped meanwhile.
    in_work: Mutex<HashMap<Name, bool>>,
    /// Orders of which some markers could not be written yet.
    unplaced: AtomicUsize,
    /// Orders whose transaction could not be completed yet, though all markers are written.
    unreported: AtomicUsize,
    /// For each order whose markers are being retried: when it began, and the first partition that failed, with its
    /// error.
    failing: Mutex<BTreeMap<Name, (Duration, Place, ErrorCode)>>,
}

/// The condition of a marker that the coordinator on `node` cannot write. `leader` is the broker that leads the
/// partition, if it has one. A lower `min.insync.replicas` costs durability, so it is suggested only for a lack of
/// replicas.
pub(super) fn failure((topic, number): &Place, code: ErrorCode, node: NodeId, leader: Option<NodeId>) -> Condition {
    const UNREACHABLE: &str = "check that broker {node} runs, and correct the network to it from the other brokers; \
        `vltava cluster describe` shows its address";
    const TOO_FEW_REPLICAS: &str = "start the replicas that `vltava topics describe {topic}` lacks; to write with fewer \
        replicas, run `vltava configs alter --topic {topic} --set min.insync.replicas=1`";

    let rejected = TRANSACTION_MARKERS_FAILING.because(format_args!("the write fails with {code}"));
    let condition = match (code, leader) {
        (ErrorCode::NetworkException, Some(leader)) => {
            let cause = format!("the coordinator on broker {node} gets no response from the leader, broker {leader}");
            TRANSACTION_MARKERS_FAILING.because(cause).node(leader).remedy(UNREACHABLE)
        }
        (ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend, _) => {
            rejected.remedy(TOO_FEW_REPLICAS)
        }
        _ => rejected,
    };
    condition.partition(topic, *number)
}

/// Increments a counter until it is dropped.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn up(count: &'a AtomicUsize) -> Counted<'a> {
        count.fetch_add(1, Ordering::Relaxed);
        Counted(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The state of a marker's write to one partition.
#[must_use]
pub enum Written {
    /// The result is already known. With `ErrorCode::None`, the partition needs no marker.
    Refused(ErrorCode),
    /// The marker is in the leader's log, and is not acknowledged yet.
    Appended(Arc<Partition>, Unacknowledged),
    /// A group coordinator writes the marker to the offsets topic.
    Asked(Asked<groups::GroupCoordinator>),
}

impl MarkerWriter {
    pub fn new(
        partitions: Arc<Partitions>,
        groups: Arc<GroupCoordinators>,
        clock: Clock,
        node: NodeId,
        cluster: MetadataCache,
        brokers: impl Fn() -> BrokerClient,
    ) -> MarkerWriter {
        let (orders, waiting) = mpsc::unbounded_channel();
        MarkerWriter {
            partitions,
            groups,
            clock,
            node,
            cluster,
            brokers: brokers(),
            diskless_brokers: brokers(),
            finished: Notify::new(),
            remembered: Total::default(),
            orders,
            waiting: Mutex::new(Some(waiting)),
            in_work: Mutex::default(),
            unplaced: AtomicUsize::new(0),
            unreported: AtomicUsize::new(0),
            failing: Mutex::default(),
        }
    }

    /// The memory of the transactions of all coordinators, in bytes.
    pub fn remembered(&self) -> &Total {
        &self.remembered
    }

    /// How many transactions have ended and are not complete.
    pub fn in_work(&self) -> usize {
        self.in_work.lock().len()
    }

    /// How many of them wait for a partition that cannot be written.
    pub fn unplaced(&self) -> usize {
        self.unplaced.load(Ordering::Relaxed)
    }

    /// How many of them wait for their coordinator's log alone.
    pub fn unreported(&self) -> usize {
        self.unreported.load(Ordering::Relaxed)
    }

    /// The partitions that keep transactions from ending.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let now = self.clock.monotonic();
        let failing = self.failing.lock();
        let slow = failing.values().filter(|(began, ..)| now >= *began + SLOW_MARKERS);
        // Several transactions can wait for the same partition, which gets one condition.
        let codes: BTreeMap<_, _> = slow.map(|(_, place, code)| (place, code)).collect();
        let image = self.cluster.image();
        let condition = |(place, code): (&Place, &ErrorCode)| {
            let leader = image.leader_of(&place.0, place.1).filter(|&leader| leader >= 0);
            failure(place, *code, self.node, leader)
        };
        codes.into_iter().map(condition).collect()
    }

    /// Accepts an order, unless one for the same transactional id is in progress.
    pub(super) fn accept(&self, host: &Arc<Host<TransactionCoordinator>>, order: MarkerOrder) {
        // A coordinator that has lost its partition leaves the markers to its successor.
        let Some(epoch) = host.epoch() else { return };
        let name = (host.number(), epoch, order.transactional_id.clone());
        match self.in_work.lock().entry(name) {
            // `true` notes the skipped order, so that the coordinator is asked for it again when this one ends.
            Entry::Occupied(mut in_work) => *in_work.get_mut() = true,
            Entry::Vacant(free) => {
                free.insert(false);
                // The receiver ends with the node.
                let _ = self.orders.send((host.clone(), epoch, order));
            }
        }
    }

    /// Carries out orders until the node stops. The coordinators repeat the unfinished ones at the next start.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        // Only the first call gets the receiver.
        let Some(mut orders) = self.waiting.lock().take() else { return };
        let work = TaskTracker::new();
        loop {
            tokio::select! {
                            biased;
                            () = stop.cancelled() => break,
                            Some((host, epoch, order)) = orders.recv() => {
            let writer = self.clone();
            let stop = stop.clone();
                                tasks::spawn(work.track_future(async move {
                                    tokio::select! {
                                        biased;
                                        () = stop.cancelled() => {}
                                        () = writer.carry_out(&host, epoch, order) => {}
                                    }
                                }));
                            }
                        }
        }
        work.close();
        work.wait().await;
    }

    /// Writes the markers of one order, and reports that to its coordinator, which then completes the transaction.
    async fn carry_out(&self, host: &Arc<Host<TransactionCoordinator>>, epoch: LeaderEpoch, order: MarkerOrder) {
        if order.ending == Ending::TimedOut {
            let id = &order.transactional_id;
            let producer = order.producer.id;
            tracing::info!(target: "transactions", transactional_id = %id, producer, "aborting a transaction that exceeded its timeout");
        }

        let name = (host.number(), epoch, order.transactional_id.clone());
        // `is_due` is false for a repeated order whose transaction is already complete. `look` also gives false while
        // the coordinator is backing off, and that repeats its orders when it resumes.
        let is_marked = host.look(|ledger, _| order.is_due(ledger)) && self.mark(host, epoch, &order).await;
        self.failing.lock().remove(&name);
        if is_marked {
            self.report(host, &order).await;
        }

        self.finished.notify_waiters();
        let was_skipped = self.in_work.lock().remove(&name).unwrap_or(false);
        // A coordinator that still leads in a newer epoch was not reloaded, and so has not repeated its orders.
        if was_skipped || (!is_marked && host.epoch() != Some(epoch)) {
            // The coordinator rejects commands while its ISR is too small, and nothing else would order them again.
            let order_again = || host.try_tell(Command::OrderMarkers(order.transactional_id.clone()));
            while order_again() == Err(ErrorCode::CoordinatorNotAvailable) {
                tasks::sleep(MAX_RETRY_BACKOFF).await;
            }
        }
    }

    /// Writes the marker to every partition of the order, and retries without a limit. `epoch` is the coordinator's
    /// epoch when it gave the order. Returns false if that epoch has ended, or if a partition has seen a newer
    /// coordinator.
    async fn mark(&self, host: &Host<TransactionCoordinator>, epoch: LeaderEpoch, order: &MarkerOrder) -> bool {
        let marker = Marker {
            producer: order.producer,
            committed: order.committed,
            coordinator_epoch: epoch,
            transaction_version: order.transaction_version,
        };

        let all = order.partitions.iter();
        let mut unmarked: Vec<Place> =
            all.flat_map(|(topic, numbers)| numbers.iter().map(|&number| (topic.clone(), number))).collect();
        // A planted canary is a deliberate bug that tests turn on, to prove that they would detect it.
        if types::canary::planted("marker-lost") {
            unmarked.pop();
        }

        let mut backoff = Backoff::new(FIRST_RETRY_BACKOFF, MAX_RETRY_BACKOFF);
        // From the first retry on, this guard counts the order in the metric of unwritten markers.
        let mut unplaced = None;
        let began = self.clock.monotonic();
        loop {
            // The offset of this node's metadata is read before the attempt, so that a change during it also ends the
            // backoff.
            let published = self.cluster.published_offset();
            let mut to_retry = Vec::new();
            for (place, code) in self.write(&marker, unmarked).await {
                match code {
                    ErrorCode::None => {}
                    // A deleted partition needs no marker.
                    ErrorCode::UnknownTopicOrPartition if self.is_gone(&place) => {}
                    // A newer producer epoch has written there, so this epoch has no open transaction in the partition.
                    ErrorCode::InvalidProducerEpoch => {
                        let id = &order.transactional_id;
                        tracing::warn!(target: "transactions", transactional_id = %id, topic = %place.0, partition = place.1, "skipping a transaction marker: the partition has a newer producer epoch");
                    }
                    ErrorCode::TransactionCoordinatorFenced => return false,
                    code => {
                        let id = &order.transactional_id;
                        tracing::debug!(target: "transactions", transactional_id = %id, topic = %place.0, partition = place.1, %code, "a transaction marker is not written yet");
                        // The first partition that fails stands for the order in `conditions`, the reports for the
                        // operator.
                        if to_retry.is_empty() {
                            self.failing
                                .lock()
                                .insert((host.number(), epoch, id.clone()), (began, place.clone(), code));
                        }
                        to_retry.push(place);
                    }
                }
            }

            if to_retry.is_empty() {
                return true;
            }
            if host.epoch() != Some(epoch) {
                return false;
            }

            unmarked = to_retry;
            unplaced.get_or_insert_with(|| Counted::up(&self.unplaced));
            // New metadata may name a new leader, so it ends the backoff early.
            tasks::timeout(backoff.next_delay(self.brokers.random.next_u64()), self.cluster.reached(published + 1))
                .await;
        }
    }

    /// Writes a marker to each partition at its leader, at all leaders at once.
    async fn write(&self, marker: &Marker, places: Vec<Place>) -> Vec<(Place, ErrorCode)> {
        let mut by_leader: BTreeMap<NodeId, Vec<Place>> = BTreeMap::new();
        let image = Arc::clone(&self.cluster.image());
        // A diskless topic keeps its records in the object store, so its markers are slow and get their own
        // connections.
        let has_diskless =
            places.chunk_by(|a, b| a.0 == b.0).any(|of_topic| is_enabled(&image, &of_topic[0].0, "diskless.enable"));
        let brokers = if has_diskless { &self.diskless_brokers } else { &self.brokers };
        for place in places {
            // Without a leader, the local append gives the error.
            let leader = image.leader_of(&place.0, place.1).filter(|&leader| leader >= 0).unwrap_or(self.node);
            by_leader.entry(leader).or_default().push(place);
        }
        drop(image);
        let writes = by_leader.into_iter().map(|(leader, places)| async move {
            let codes = match leader == self.node {
                true => self.finish(self.begin(marker, &places), tasks::now() + ATTEMPT_TIMEOUT).await,
                false => remote_markers::write(brokers, leader, marker, &places).await,
            };
            places.into_iter().zip(codes)
        });
        tasks::join_all(writes.collect()).await.into_iter().flatten().collect()
    }

    /// Notifies the coordinator that the markers are written. This does not wait for the resulting record: if that is
    /// lost or the ledger is reloaded, the coordinator orders the markers again.
    async fn report(&self, host: &Arc<Host<TransactionCoordinator>>, order: &MarkerOrder) {
        let mut backoff = Backoff::new(FIRST_RETRY_BACKOFF, MAX_RETRY_BACKOFF);
        // From the first retry on, this guard counts the order in the metric of unreported markers.
        let mut unreported = None;
        loop {
            let transactional_id = order.transactional_id.clone();
            let written = MarkersWritten { transactional_id, producer: order.producer };
            match host.ask(Command::MarkersWritten(written)) {
                // The coordinator's ISR is too small. Only this error is retried.
                Err(ErrorCode::CoordinatorNotAvailable) => {}
                _ => return,
            }
            unreported.get_or_insert_with(|| Counted::up(&self.unreported));
            tasks::sleep(backoff.next_delay(self.brokers.random.next_u64())).await;
        }
    }

    /// Whether the partition is deleted. A partition that is still in the metadata is only absent from this broker for
    /// now.
    fn is_gone(&self, (topic, number): &Place) -> bool {
        let image = self.cluster.image();
        image.topic(topic).is_none_or(|topic| !topic.partitions.contains_key(number))
    }

    /// Waits until the markers are durable, and returns an error code for each partition.
    pub async fn finish(&self, written: Vec<Written>, deadline: Instant) -> Vec<ErrorCode> {
        // Start all fsyncs first, so that they run concurrently, and then wait for each.
        for written in &written {
            if let Written::Appended(partition, records) = written
                && records.needs_disk
            {
                partition.begin_sync_up_to(records.end);
            }
        }
        let mut codes = Vec::with_capacity(written.len());
        for written in written {
            codes.push(match written {
                Written::Refused(code) => code,
                Written::Appended(partition, records) => partition.wait_for_isr_and_disk(records, deadline).await,
                // A group coordinator writes this marker. Its own commit timeout applies in place of `deadline`.
                Written::Asked(asked) => match asked.answer().await {
                    GroupAnswer::Done(code) => code,
                    _ => ErrorCode::UnknownServerError,
                },
            });
        }
        codes
    }

    /// Writes a marker to partitions that this node leads; [`MarkerWriter::finish`] must follow.
    pub fn begin(&self, marker: &Marker, places: &[Place]) -> Vec<Written> {
        let Marker { producer, committed, coordinator_epoch, transaction_version } = *marker;
        let control = EndTransactionMarker { committed, coordinator_epoch };
        let batch = BatchBuilder::end_transaction(producer.id, producer.epoch, self.clock.now_ms(), control).build();
        let Ok(batch) = batch else {
            return places.iter().map(|_| Written::Refused(ErrorCode::UnknownServerError)).collect();
        };
        let origin = Origin::Coordinator { transaction_version };
        let append = |(topic, number): &Place| {
            let found = self.partitions.topic(topic).and_then(|topic| topic.partition(*number));
            let Some(partition) = found else { return Written::Refused(ErrorCode::UnknownTopicOrPartition) };
            if topic.as_str() == CONSUMER_OFFSETS {
                return self.end_offsets(*number, marker);
            }
            // The two `None` mean that a marker may go into any term of the leadership, and needs no proof of an open
            // transaction.
            match partition.append_own(None, &batch, origin, None) {
                Ok(appended) => {
                    // `true` asks whether a write with `acks=all` must wait for an fsync.
                    let needs_disk = partition.awaits_disk(true, self.clock.now_ms());
                    let records =
                        Unacknowledged { term: appended.term, end: appended.end_offset, needs_isr: true, needs_disk };
                    Written::Appended(partition, records)
                }
                // The partition is a mirror's read-only copy. It has rejected the transaction's records too, so there
                // is nothing to end, and the marker counts as written.
                Err(replica_manager::partition::AppendError::Mirrored(_)) => Written::Refused(ErrorCode::None),
                Err(error) => Written::Refused(error.code()),
            }
        };
        places.iter().map(append).collect()
    }

    /// Commits or discards the pending offsets in this partition of the offsets topic.
    fn end_offsets(&self, number: i32, marker: &Marker) -> Written {
        let command = GroupCommand::EndTransaction {
            producer: groups::Producer { id: marker.producer.id, epoch: marker.producer.epoch },
            coordinator_epoch: marker.coordinator_epoch,
            committed: marker.committed,
        };
        // Only a transaction's first batch needs a `guard`, the proof that the transaction is open.
        let terms = Terms { guard: None, transaction_version: marker.transaction_version };
        match self.groups.ask_at(number, command, &terms) {
            Ok(asked) => Written::Asked(asked),
            Err(code) => Written::Refused(code),
        }
    }
}
