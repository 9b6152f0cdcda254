//! The sender task. It sends ready batches to the partition leaders and handles the responses.
//!
//! ```text
//!  accumulator ──▶ window of a partition ──▶ node: one request, a batch of each partition ──▶ connection
//!                        ▲                                                                       │ response
//!                        └── retry after backoff ◀─ response.rs: written, retry, split, failed ◀─┘
//! ```
//!
//! The task owns all state of in-flight batches, so that state needs no lock. It sleeps until a batch is full, a
//! response arrives, the metadata changes or the next deadline passes.
//!
//! A window holds one partition's sequence numbers and its batches that are in flight or await a retry. A partition
//! with something to send is listed: it is in the `active` list of its leader, or in `leaderless`.

mod availability;
mod drain;
mod epochs;
mod events;
mod expiry;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use batch::increment_sequence;
use foldhash::HashMap;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Duration, Instant, Sleep};
use types::{NodeId, TopicPartition};

use super::Shared;
use super::accumulator::{PartitionQueue, Readiness};
use super::error::TransactionError;
use super::identity::{Identity, InitProducerIdError};
use super::request::InFlight;
use super::transaction::Permission;
use super::window::{Next, SentBatch, Window};
use crate::cluster::{Metadata, Purpose};
use crate::connection::{ConnectError, Connection, Outcome};
use crate::watch;
use availability::Availability;

/// The maximum time that the task sleeps, which also applies when there is no deadline.
const MAX_SLEEP: Duration = Duration::from_hours(1);
/// The expiry time of an active topic's metadata is extended this many times per `metadata.max.idle.ms`.
const RENEWALS: u32 = 5;

/// A command from the producer to the sender task.
pub(super) enum Command {
    /// Sets the producer id and epoch, and the transaction number, for new batches.
    Identity(Identity, u64),
    /// Fails the unsent batches and disables retries, then signals the channel.
    Abort(oneshot::Sender<()>),
}

/// The result of a task that the sender spawned.
pub(super) enum Event {
    /// The outcome of connecting to this broker.
    Connected(NodeId, Result<Connection, ConnectError>),
    /// The outcome of InitProducerId.
    Identity(Result<Identity, InitProducerIdError>),
    /// The outcome of AddPartitionsToTxn for these windows.
    Added(Vec<usize>, Result<(), TransactionError>),
}

/// A broker that leads partitions.
#[derive(Default)]
pub(super) struct Leader {
    /// The partitions with batches to send, as indices into `windows`.
    pub(super) active: Vec<usize>,
    /// The position in `active` at which the next request starts, so that no partition starves.
    pub(super) drain_start: usize,
    pub(super) in_flight: usize,
    link: Link,
    availability: Availability,
}

#[derive(Default)]
enum Link {
    #[default]
    Down,
    Connecting,
    Up(Connection),
}

pub(super) struct Sender {
    pub(super) shared: Arc<Shared>,
    pub(super) windows: Vec<Window>,
    window_ids: HashMap<TopicPartition, usize>,
    pub(super) leaders: BTreeMap<NodeId, Leader>,
    /// The partitions that have batches to send but no leader.
    leaderless: Vec<usize>,
    /// The Produce requests in flight, by the tag with which their response arrives.
    pub(super) requests: BTreeMap<u64, InFlight>,
    pub(super) next_tag: u64,
    pub(super) response_sender: mpsc::UnboundedSender<(u64, Outcome)>,
    events: mpsc::UnboundedSender<Event>,
    metadata: watch::Receiver<Arc<Metadata>>,
    /// The identity of new batches; nothing is sent before there is one.
    pub(super) identity: Option<Identity>,
    is_requesting_identity: bool,
    /// The partitions whose batches get new sequence numbers at the next epoch bump (KIP-360).
    pub(super) pending_bumps: Vec<usize>,
    /// The partitions for the next AddPartitionsToTxn request.
    pending_adds: Vec<usize>,
    is_adding_partitions: bool,
    /// True from an abort until the next transaction's identity arrives. No batch is retried meanwhile.
    pub(super) aborting: bool,
    /// The number of the transaction that the windows' `in_transaction` flags refer to.
    transaction: u64,
    /// The partitions with a failed batch that the broker may have written.
    pub(super) unresolved: Vec<usize>,
    timer: Pin<Box<Sleep>>,
    /// When to check next for batches that have exceeded `delivery.timeout.ms`.
    next_expiry: Option<Instant>,
    /// When the metadata expiry of the active topics was last extended.
    renewed: Instant,
}

impl Sender {
    /// Runs until the last clone of the producer is dropped, which aborts this task.
    pub(super) async fn run(shared: Arc<Shared>, mut commands: mpsc::UnboundedReceiver<Command>) {
        let (response_sender, mut response_receiver) = mpsc::unbounded_channel();
        let (events, mut event_receiver) = mpsc::unbounded_channel();
        let metadata = shared.cluster.metadata_changes();
        let idempotent = shared.config.idempotence;

        let mut sender = Sender {
            windows: Vec::new(),
            window_ids: HashMap::default(),
            leaders: BTreeMap::new(),
            leaderless: Vec::new(),
            requests: BTreeMap::new(),
            next_tag: 0,
            response_sender,
            events,
            metadata,
            // A producer without idempotence needs no id. All others wait for one.
            identity: (!idempotent).then_some(Identity::NONE),
            is_requesting_identity: false,
            pending_bumps: Vec::new(),
            pending_adds: Vec::new(),
            is_adding_partitions: false,
            aborting: false,
            transaction: 0,
            unresolved: Vec::new(),
            timer: Box::pin(tokio::time::sleep(MAX_SLEEP)),
            next_expiry: None,
            renewed: Instant::now(),
            shared,
        };

        let accumulator = sender.shared.accumulator.clone();
        loop {
            // Handle the waiting commands and responses before sending, so that the requests reflect them.
            while let Ok(command) = commands.try_recv() {
                sender.handle_command(command);
            }
            while let Ok((tag, outcome)) = response_receiver.try_recv() {
                sender.handle_response(tag, outcome);
            }

            let next = sender.send_ready().await;
            // A timer that fires too early only causes another round, so it is reset only for an earlier deadline or
            // after it has fired.
            if sender.timer.deadline() > next || sender.timer.is_elapsed() {
                sender.timer.as_mut().reset(next);
            }

            // The accumulator queues the application's records. It wakes this task if there may be a batch to send.
            tokio::select! {
                biased;
                Some(command) = commands.recv() => sender.handle_command(command),
                Some((tag, outcome)) = response_receiver.recv() => sender.handle_response(tag, outcome),
                Some(event) = event_receiver.recv() => sender.handle_event(event),
                () = accumulator.woken() => {}
                Ok(()) = sender.metadata.changed() => sender.move_partitions(),
                () = sender.timer.as_mut() => {}
            }
        }
    }

    /// Gives each newly active partition a window, and adds it to its leader's list.
    fn register_newly_active(&mut self) {
        for queue in self.shared.accumulator.take_newly_active() {
            let window_id = self.window_id_of(queue);
            self.list(window_id);
        }
    }

    /// Sends all ready batches and returns the next deadline.
    async fn send_ready(&mut self) -> Instant {
        let now = Instant::now();
        self.register_newly_active();
        // A failed transaction fails all waiting batches. This is skipped once an abort has been handled, because the
        // next transaction may then begin at any moment, and the old failure must not hit its batches.
        if !self.aborting
            && let Some(failure) = self.shared.transactions.as_ref().and_then(|transactions| transactions.failure())
        {
            self.fail_waiting(&|_| failure.clone().into());
        }

        // An expired or failed batch can leave a gap in the sequence numbers. `resolve` finds such gaps, and `bump`
        // closes them with a new epoch before anything else is sent.
        self.expire(now);
        self.resolve();
        self.bump();
        let mut next = self.next_expiry.unwrap_or(now + MAX_SLEEP).min(now + MAX_SLEEP);
        if self.identity.is_none() {
            self.request_identity();
        }

        let leaders: Vec<NodeId> = self.leaders.keys().copied().collect();
        for node in leaders {
            let due = self.send_to_leader(node, now).await;
            next = next.min(due);
        }

        self.add_pending_partitions();
        next
    }

    /// Returns the index of a partition's window, and creates the window if needed.
    fn window_id_of(&mut self, queue: Arc<PartitionQueue>) -> usize {
        if let Some(&window_id) = self.window_ids.get(&queue.partition) {
            return window_id;
        }
        let window_id = self.windows.len();
        self.window_ids.insert(queue.partition.clone(), window_id);
        self.windows.push(Window::new(queue));
        window_id
    }

    /// Puts a partition on the list of its leader.
    pub(super) fn list(&mut self, window_id: usize) {
        if std::mem::replace(&mut self.windows[window_id].listed, true) {
            return;
        }
        let partition = &self.windows[window_id].queue.partition;
        let leader = self.metadata.borrow().leader(&partition.topic, partition.partition);

        match leader {
            Some((node, epoch)) => {
                self.windows[window_id].leader_epoch = epoch;
                let leader = self.leaders.entry(node).or_default();
                leader.active.push(window_id);
                let full = leader.in_flight >= self.shared.config.max_in_flight;
                // While `saturated` is set, appends to the partition do not wake this task.
                self.windows[window_id].queue.saturated.store(full, Ordering::Release);
            }
            None => {
                let queue = &self.windows[window_id].queue;
                // No response will wake this task for the partition, so its appends must.
                queue.saturated.store(false, Ordering::SeqCst);
                // The metadata of an idle topic may have expired.
                self.shared.cluster.want_topics([&queue.partition.topic], Some(self.shared.config.metadata_max_idle));
                self.shared.cluster.refresh();
                self.leaderless.push(window_id);
            }
        }
    }

    /// Applies new metadata: updates the partition counts, and moves partitions to the lists of their current leaders.
    fn move_partitions(&mut self) {
        let metadata = self.metadata.borrow_and_update().clone();

        for topic in self.shared.accumulator.all_topics() {
            if let Some(info) = metadata.topic(&topic.name) {
                topic.resize(info.partitions.len());
                for (number, partition) in info.partitions.iter().enumerate() {
                    if let Some(queue) = topic.partition(number as i32) {
                        queue.has_leader.store(partition.leader >= 0, Ordering::Relaxed);
                    }
                }
            }
        }

        // Take all partitions off their lists, and list each again under its current leader.
        let mut listed = std::mem::take(&mut self.leaderless);
        for leader in self.leaders.values_mut() {
            listed.append(&mut leader.active);
        }

        for window_id in listed {
            self.windows[window_id].listed = false;
            self.list(window_id);
        }

        self.leaders.retain(|_, leader| leader.in_flight > 0 || !leader.active.is_empty());
        // The partitioner avoids the partitions of unresponsive brokers, and these may now be other partitions.
        self.publish_availability();
    }

    /// Sends the ready batches of one broker, and returns when to check it again.
    async fn send_to_leader(&mut self, node: NodeId, now: Instant) -> Instant {
        let idle_deadline = now + MAX_SLEEP;
        let Some(leader) = self.leaders.get(&node) else { return idle_deadline };
        if leader.active.is_empty() || self.identity.is_none() {
            // Nothing is sent (`false`), but not for lack of a connection (`true`), so the broker is not to blame.
            self.update_availability(node, false, true, now);
            return idle_deadline;
        }

        let mut due = idle_deadline;
        let mut sent = false;
        let mut is_connected = true;
        // Send requests until the broker is at its in-flight limit, no batch is due, or there is no connection.
        while self.leaders.get(&node).is_some_and(|leader| leader.in_flight < self.shared.config.max_in_flight) {
            match self.ready(node, now) {
                Some(at) if at <= now => {}
                at => {
                    due = at.unwrap_or(idle_deadline);
                    break;
                }
            }
            let Some(connection) = self.connected(node) else {
                is_connected = false;
                break;
            };
            // This returns false if there was no batch to send.
            if !self.send_request(node, connection, now).await {
                break;
            }
            sent = true;
        }

        self.publish_saturation(node);
        // A broker that accepts no request for too long is avoided by the partitioner. That timeout is a deadline too.
        self.update_availability(node, sent, is_connected, now).map_or(due, |again| due.min(again))
    }

    /// Returns when this broker's first batch is due. Removes the partitions without batches from its list.
    /// Returns `None` if all partitions are empty or wait for an event.
    fn ready(&mut self, node: NodeId, now: Instant) -> Option<Instant> {
        let active = std::mem::take(&mut self.leaders.get_mut(&node)?.active);
        let mut earliest: Option<Instant> = None;
        let mut kept = Vec::with_capacity(active.len());
        for window_id in active {
            // Clear the flag before the check, so that a record appended in between wakes this task again.
            self.windows[window_id].queue.saturated.store(false, Ordering::SeqCst);
            let due = match self.due(window_id, now) {
                Due::Nothing => {
                    self.windows[window_id].listed = false;
                    continue;
                }
                Due::Blocked => None,
                Due::At(at) => Some(at),
            };
            kept.push(window_id);
            if let Some(due) = due {
                earliest = Some(earliest.map_or(due, |earliest| earliest.min(due)));
            }
        }

        self.leaders.get_mut(&node)?.active = kept;
        earliest
    }

    /// Decides when a partition can send next. A retry comes before any new batch.
    fn due(&mut self, window_id: usize, now: Instant) -> Due {
        let config = &self.shared.config;
        let Some(identity) = self.identity else { return Due::Blocked };
        let window = &self.windows[window_id];
        match window.next(now, config.max_in_flight, identity) {
            Next::RetryFront => Due::At(now),
            Next::Later(at) => Due::At(at),
            Next::Blocked => Due::Blocked,
            Next::New => {
                // While the linger is skipped, as during a flush, no batch waits for more records.
                match window.queue.readiness(now, config.linger, self.shared.accumulator.is_linger_skipped()) {
                    Readiness::Empty => Due::Nothing,
                    Readiness::Ready => self.permitted(window_id, now),
                    Readiness::At(at) => Due::At(at),
                }
            }
        }
    }

    /// Checks whether the transaction state allows a new batch for this partition.
    /// A partition that the transaction lacks is queued for AddPartitionsToTxn.
    fn permitted(&mut self, window_id: usize, now: Instant) -> Due {
        let Some(transactions) = &self.shared.transactions else { return Due::At(now) };
        match transactions.permission(self.windows[window_id].in_transaction, self.transaction) {
            Permission::Send => {
                self.windows[window_id].in_transaction = true;
                Due::At(now)
            }
            Permission::AddPartitionFirst => {
                if !self.pending_adds.contains(&window_id) {
                    self.pending_adds.push(window_id);
                }
                Due::Blocked
            }
            Permission::Wait => Due::Blocked,
        }
    }

    /// Returns the connection to a broker, or starts connecting if there is none.
    fn connected(&mut self, node: NodeId) -> Option<Connection> {
        let leader = self.leaders.get_mut(&node)?;
        match &leader.link {
            Link::Up(connection) if !connection.is_closed() => return Some(connection.clone()),
            Link::Connecting => return None,
            Link::Up(_) | Link::Down => {}
        }

        let broker = match self.shared.cluster.broker(node, Purpose::Data) {
            Ok(broker) => broker,
            // The metadata does not list this broker.
            Err(_) => {
                self.shared.cluster.refresh();
                return None;
            }
        };

        // The cluster handle may already have an open connection to it.
        if let Some(connection) = broker.ready() {
            leader.link = Link::Up(connection.clone());
            return Some(connection);
        }

        leader.link = Link::Connecting;
        let events = self.events.clone();
        tokio::spawn(async move {
            let connected = broker.connection().await;
            // The result is not needed if the sender has stopped.
            let _ = events.send(Event::Connected(node, connected));
        });
        None
    }

    /// Updates the `saturated` flags, so that appends do not wake this task while it cannot send to the broker.
    pub(super) fn publish_saturation(&self, node: NodeId) {
        let Some(leader) = self.leaders.get(&node) else { return };
        let full = leader.in_flight >= self.shared.config.max_in_flight;
        for &window_id in &leader.active {
            self.windows[window_id].queue.saturated.store(full, Ordering::Release);
        }
    }

    /// Adds the pending partitions to the transaction in a background task, with one request at a time. The result
    /// arrives as `Event::Added`.
    fn add_pending_partitions(&mut self) {
        if self.is_adding_partitions || self.pending_adds.is_empty() {
            return;
        }
        let Some(transactions) = self.shared.transactions.clone() else { return };
        self.is_adding_partitions = true;
        let window_ids = std::mem::take(&mut self.pending_adds);
        let partitions: Vec<TopicPartition> =
            window_ids.iter().map(|&window_id| self.windows[window_id].queue.partition.clone()).collect();
        let events = self.events.clone();
        tokio::spawn(async move {
            let outcome = transactions.add_partitions(&partitions).await;
            // The result is not needed if the sender has stopped.
            let _ = events.send(Event::Added(window_ids, outcome));
        });
    }

    /// The sequence number after a batch.
    pub(super) fn sequence_after(batch: &SentBatch) -> i32 {
        increment_sequence(batch.base_sequence, batch.count)
    }
}

/// When a partition has something to send.
#[derive(Debug, PartialEq, Eq)]
enum Due {
    /// The partition has no batches.
    Nothing,
    /// The partition waits for an event, such as a response.
    Blocked,
    /// At this time.
    At(Instant),
}
