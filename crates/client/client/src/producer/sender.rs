//! The sender: one task that takes full batches to the leaders of their partitions and learns what became of them.
//!
//! ```text
//!  accumulator ──▶ window of a partition ──▶ node: one request, a batch of each partition ──▶ connection
//!                        ▲                                                                       │ answer
//!                        └── again, after a pause ◀── judge.rs: written, again, split, failed ◀──┘
//! ```
//!
//! The task owns everything about batches under way, so nothing here is locked. It sleeps until a batch is full, an answer
//! arrives, metadata changes, or the nearest time at which something is due.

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
use super::identity::{Identity, NoIdentity};
use super::request::InFlight;
use super::transaction::Permission;
use super::window::{Next, SentBatch, Window};
use crate::cluster::{Metadata, Purpose};
use crate::connection::{ConnectError, Connection, Outcome};
use crate::watch;
use availability::Availability;

/// Longest sleep without anything being due.
const LONG: Duration = Duration::from_hours(1);
/// A topic's metadata is kept again when this part of its time is over.
const RENEWALS: u32 = 5;

/// What others ask of the task.
pub(super) enum Command {
    /// Batches are sent under this identity from now on, in the transaction with this number.
    Identity(Identity, u64),
    /// Batches that have not been sent fail, and those that fail are not sent again; answered when that is so.
    Abort(oneshot::Sender<()>),
}

/// What the task hears from what it started.
pub(super) enum Event {
    Connected(NodeId, Result<Connection, ConnectError>),
    Identity(Result<Identity, NoIdentity>),
    Added(Vec<usize>, Result<(), TransactionError>),
}

/// A broker that leads partitions.
#[derive(Default)]
pub(super) struct Leader {
    /// Partitions with something to send, by their place in `windows`.
    pub(super) active: Vec<usize>,
    /// Where the next request begins, so that none is left behind.
    pub(super) turn: usize,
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
    places: HashMap<TopicPartition, usize>,
    pub(super) leaders: BTreeMap<NodeId, Leader>,
    /// Partitions with something to send and no leader.
    homeless: Vec<usize>,
    pub(super) requests: BTreeMap<u64, InFlight>,
    pub(super) next_tag: u64,
    pub(super) answers: mpsc::UnboundedSender<(u64, Outcome)>,
    events: mpsc::UnboundedSender<Event>,
    metadata: watch::Receiver<Arc<Metadata>>,
    /// The identity of new batches; nothing is sent before there is one.
    pub(super) identity: Option<Identity>,
    asking_for_identity: bool,
    /// Partitions whose batches get new numbers with the next epoch (KIP-360).
    pub(super) bump_for: Vec<usize>,
    /// Partitions that the coordinator is to be told of.
    to_tell: Vec<usize>,
    telling: bool,
    pub(super) aborting: bool,
    /// The number of the transaction that `in_transaction` of the windows is about.
    transaction: u64,
    /// Partitions with a batch whose fate is not known.
    pub(super) unresolved: Vec<usize>,
    timer: Pin<Box<Sleep>>,
    next_expiry: Option<Instant>,
    renewed: Instant,
}

impl Sender {
    /// Runs until it is aborted.
    pub(super) async fn run(shared: Arc<Shared>, mut commands: mpsc::UnboundedReceiver<Command>) {
        let (answers, mut answered) = mpsc::unbounded_channel();
        let (events, mut happened) = mpsc::unbounded_channel();
        let metadata = shared.cluster.metadata_changes();
        let idempotent = shared.config.idempotence;
        let mut sender = Sender {
            windows: Vec::new(),
            places: HashMap::default(),
            leaders: BTreeMap::new(),
            homeless: Vec::new(),
            requests: BTreeMap::new(),
            next_tag: 0,
            answers,
            events,
            metadata,
            identity: (!idempotent).then_some(Identity::NONE),
            asking_for_identity: false,
            bump_for: Vec::new(),
            to_tell: Vec::new(),
            telling: false,
            aborting: false,
            transaction: 0,
            unresolved: Vec::new(),
            timer: Box::pin(tokio::time::sleep(LONG)),
            next_expiry: None,
            renewed: Instant::now(),
            shared,
        };
        let accumulator = sender.shared.accumulator.clone();
        loop {
            while let Ok(command) = commands.try_recv() {
                sender.obey(command);
            }
            while let Ok((tag, outcome)) = answered.try_recv() {
                sender.answered(tag, outcome);
            }
            let next = sender.turn().await;
            if sender.timer.deadline() > next || sender.timer.is_elapsed() {
                sender.timer.as_mut().reset(next);
            }
            tokio::select! {
                biased;
                Some(command) = commands.recv() => sender.obey(command),
                Some((tag, outcome)) = answered.recv() => sender.answered(tag, outcome),
                Some(event) = happened.recv() => sender.happened(event),
                () = accumulator.woken() => {}
                Ok(()) = sender.metadata.changed() => sender.move_partitions(),
                () = sender.timer.as_mut() => {}
            }
        }
    }

    /// Partitions that have got records get a window, and a place with their leader.
    fn take_up_awakened(&mut self) {
        for queue in self.shared.accumulator.take_awakened() {
            let place = self.place(queue);
            self.list(place);
        }
    }

    /// Sends everything that can be sent; when is the next thing due?
    async fn turn(&mut self) -> Instant {
        let now = Instant::now();
        self.take_up_awakened();
        // Once an abort is obeyed, the next transaction may begin at any moment.
        if !self.aborting
            && let Some(failure) = self.shared.transactions.as_ref().and_then(|transactions| transactions.failure())
        {
            self.fail_waiting(&|_| failure.clone().into());
        }
        self.expire(now);
        self.resolve();
        self.bump();
        let mut next = self.next_expiry.unwrap_or(now + LONG).min(now + LONG);
        if self.identity.is_none() {
            self.ask_for_identity();
        }
        let leaders: Vec<NodeId> = self.leaders.keys().copied().collect();
        for node in leaders {
            let due = self.serve(node, now).await;
            next = next.min(due);
        }
        self.tell_coordinator();
        next
    }

    /// The place of a partition; a new one if it has none yet.
    fn place(&mut self, queue: Arc<PartitionQueue>) -> usize {
        if let Some(&place) = self.places.get(&queue.partition) {
            return place;
        }
        let place = self.windows.len();
        self.places.insert(queue.partition.clone(), place);
        self.windows.push(Window::new(queue));
        place
    }

    /// Puts a partition on the list of its leader.
    pub(super) fn list(&mut self, place: usize) {
        if std::mem::replace(&mut self.windows[place].listed, true) {
            return;
        }
        let partition = &self.windows[place].queue.partition;
        let leader = self.metadata.borrow().leader(&partition.topic, partition.partition);
        match leader {
            Some((node, epoch)) => {
                self.windows[place].leader_epoch = epoch;
                let leader = self.leaders.entry(node).or_default();
                leader.active.push(place);
                let full = leader.in_flight >= self.shared.config.max_in_flight;
                self.windows[place].queue.saturated.store(full, Ordering::Release);
            }
            None => {
                let queue = &self.windows[place].queue;
                queue.saturated.store(false, Ordering::SeqCst);
                // A topic that was not written to for long has been forgotten.
                self.shared.cluster.want_topics([&queue.partition.topic], Some(self.shared.config.metadata_max_idle));
                self.shared.cluster.refresh();
                self.homeless.push(place);
            }
        }
    }

    /// The metadata has changed: partitions go to the lists of their leaders of now, topics grow.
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
        let mut listed = std::mem::take(&mut self.homeless);
        for leader in self.leaders.values_mut() {
            listed.append(&mut leader.active);
        }
        for place in listed {
            self.windows[place].listed = false;
            self.list(place);
        }
        self.leaders.retain(|_, leader| leader.in_flight > 0 || !leader.active.is_empty());
        self.tell_availability();
    }

    /// Sends what is ready for one broker; when will more be?
    async fn serve(&mut self, node: NodeId, now: Instant) -> Instant {
        let far = now + LONG;
        let Some(leader) = self.leaders.get(&node) else { return far };
        if leader.active.is_empty() || self.identity.is_none() {
            self.watch(node, false, true, now);
            return far;
        }
        let mut due = far;
        let (mut sent, mut is_connected) = (false, true);
        while self.leaders.get(&node).is_some_and(|leader| leader.in_flight < self.shared.config.max_in_flight) {
            match self.ready(node, now) {
                Some(at) if at <= now => {}
                at => {
                    due = at.unwrap_or(far);
                    break;
                }
            }
            let Some(connection) = self.connected(node) else {
                is_connected = false;
                break;
            };
            if !self.send_request(node, connection, now).await {
                break;
            }
            sent = true;
        }
        self.tell_saturation(node);
        self.watch(node, sent, is_connected, now).map_or(due, |again| due.min(again))
    }

    /// When the first batch for this broker is due; partitions without any leave its list.
    fn ready(&mut self, node: NodeId, now: Instant) -> Option<Instant> {
        let active = std::mem::take(&mut self.leaders.get_mut(&node)?.active);
        let mut earliest: Option<Instant> = None;
        let mut kept = Vec::with_capacity(active.len());
        for place in active {
            // Before it is looked at: a record that comes in between then wakes this task again.
            self.windows[place].queue.saturated.store(false, Ordering::SeqCst);
            let due = match self.due(place, now) {
                Due::Nothing => {
                    self.windows[place].listed = false;
                    continue;
                }
                Due::Blocked => None,
                Due::At(at) => Some(at),
            };
            kept.push(place);
            if let Some(due) = due {
                earliest = Some(earliest.map_or(due, |earliest| earliest.min(due)));
            }
        }
        self.leaders.get_mut(&node)?.active = kept;
        earliest
    }

    fn due(&mut self, place: usize, now: Instant) -> Due {
        let config = &self.shared.config;
        let Some(identity) = self.identity else { return Due::Blocked };
        let window = &self.windows[place];
        match window.next(now, config.max_in_flight, identity) {
            Next::Again => Due::At(now),
            Next::Later(at) => Due::At(at),
            Next::Blocked => Due::Blocked,
            Next::New => match window.queue.readiness(now, config.linger, self.shared.accumulator.is_hurried()) {
                Readiness::Empty => Due::Nothing,
                Readiness::Ready => self.permitted(place, now),
                Readiness::At(at) => Due::At(at),
            },
        }
    }

    /// May a new batch of this partition be sent, as far as the transaction goes?
    fn permitted(&mut self, place: usize, now: Instant) -> Due {
        let Some(transactions) = &self.shared.transactions else { return Due::At(now) };
        match transactions.permission(self.windows[place].in_transaction, self.transaction) {
            Permission::Send => {
                self.windows[place].in_transaction = true;
                Due::At(now)
            }
            Permission::TellFirst => {
                if !self.to_tell.contains(&place) {
                    self.to_tell.push(place);
                }
                Due::Blocked
            }
            Permission::Wait => Due::Blocked,
        }
    }

    /// The connection to a broker; begins to make it if there is none.
    fn connected(&mut self, node: NodeId) -> Option<Connection> {
        let leader = self.leaders.get_mut(&node)?;
        match &leader.link {
            Link::Up(connection) if !connection.is_closed() => return Some(connection.clone()),
            Link::Connecting => return None,
            Link::Up(_) | Link::Down => {}
        }
        let broker = match self.shared.cluster.broker(node, Purpose::Data) {
            Ok(broker) => broker,
            Err(_) => {
                self.shared.cluster.refresh();
                return None;
            }
        };
        if let Some(connection) = broker.ready() {
            leader.link = Link::Up(connection.clone());
            return Some(connection);
        }
        leader.link = Link::Connecting;
        let events = self.events.clone();
        tokio::spawn(async move {
            let connected = broker.connection().await;
            // A sender that has ended does not need it.
            let _ = events.send(Event::Connected(node, connected));
        });
        None
    }

    /// Tells those who append whether waking this task is of use.
    pub(super) fn tell_saturation(&self, node: NodeId) {
        let Some(leader) = self.leaders.get(&node) else { return };
        let full = leader.in_flight >= self.shared.config.max_in_flight;
        for &place in &leader.active {
            self.windows[place].queue.saturated.store(full, Ordering::Release);
        }
    }

    fn tell_coordinator(&mut self) {
        if self.telling || self.to_tell.is_empty() {
            return;
        }
        let Some(transactions) = self.shared.transactions.clone() else { return };
        self.telling = true;
        let places = std::mem::take(&mut self.to_tell);
        let partitions: Vec<TopicPartition> =
            places.iter().map(|&place| self.windows[place].queue.partition.clone()).collect();
        let events = self.events.clone();
        tokio::spawn(async move {
            let outcome = transactions.add_partitions(&partitions).await;
            // A sender that has ended does not need it.
            let _ = events.send(Event::Added(places, outcome));
        });
    }

    /// The sequence number after a batch.
    pub(super) fn after(batch: &SentBatch) -> i32 {
        increment_sequence(batch.base_sequence, batch.count)
    }
}

/// When a partition has something to send.
#[derive(Debug, PartialEq, Eq)]
enum Due {
    /// It has nothing.
    Nothing,
    /// When something else has happened.
    Blocked,
    /// At this time.
    At(Instant),
}
