//! The metadata quorum on this node (KRaft): its replica of the metadata log, and the controller while it leads.
//!
//! ```text
//!  votes, fetches, responses ─┐                          ┌─▶ network: requests to the other voters
//!  heartbeats ────────────────┼─▶ driver (one thread) ───┼─▶ log: append, fsync, snapshots
//!  administrative commands ───┘   quorum + controller    └─▶ the committed image, for the publisher
//! ```
//!
//! The driver takes its three queues in that order, so that administrative load cannot cause an election or a fencing.

pub mod bootstrap;
mod controller;
#[cfg(test)]
mod crash_tests;
mod driver;
mod events;
mod fetched;
mod foreign;
mod identity;
mod inspect;
mod liveness;
mod log;
mod network;
mod new_epoch;
#[cfg(test)]
mod new_epoch_tests;
mod peer_logs;
mod recent_events;
mod roles;
mod slow_fsyncs;
mod snapshots;
mod status;
mod stored;
mod tagged;
mod topic_ids;
mod worker;

pub use driver::{Driver, DriverParts};
pub use inspect::{inspect, inspect_configs};
pub use liveness::{Liveness, Presence};
pub use log::damaged;
pub use network::Contact;
pub(crate) use network::api_versions_request;
pub use new_epoch::NewEpoch;
pub use stored::StoredLog;
pub use tagged::Tagged;
pub use topic_ids::LastRegistration;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use controller_client::controller_link::LocalQuorum;
use metadata::{ClusterImage, Command};
use parking_lot::Mutex;
use quorum::Input;
use quorum::message::{LogSummary, Request, Response};
use runtime::{Clock, Permit};
use tasks::{BoxFuture, Wakeup, Watched};
use tokio::sync::oneshot;
use types::{ErrorCode, NodeId, Offset, Str, Uuid};

pub use controller_client::controller_link::ActiveController;
pub(crate) use controller_client::controller_link::Decided;
use slow_fsyncs::SlowFsyncs;
use status::Status;

/// The length of each of the driver's queues. Further requests fail with an error that clients retry.
const MAX_QUEUED: usize = 10_000;

/// A command that waits for the controller.
#[derive(Debug)]
struct QueuedCommand {
    command: Box<Command>,
    queued_at: Duration,
    /// The memory of a client's request, held until the controller has decided.
    _memory: Option<Arc<Permit>>,
    reply: oneshot::Sender<Decided>,
}

#[derive(Debug)]
enum QuorumMessage {
    /// A request, with the listener on which it arrived and its sender's summary.
    Request(Str, Request, Option<LogSummary>, oneshot::Sender<Result<Response, ErrorCode>>),
    /// An `Input::Response`, with its sender's summary.
    Response(Input, Option<LogSummary>),
    /// An upgrade of `kraft.version`.
    Upgrade {
        level: i16,
        validate_only: bool,
        reply: oneshot::Sender<Result<Response, ErrorCode>>,
    },
    /// A request for this replica's report, with the logs of its peers.
    Report(Vec<quorum::LogOutline>, oneshot::Sender<wire::QuorumReplicaReport>),
    Input(Input),
}

#[derive(Debug, Default)]
struct Inbox {
    quorum: VecDeque<QuorumMessage>,
    /// Commands on which the liveness of brokers and partitions depends.
    urgent: VecDeque<QueuedCommand>,
    ordinary: VecDeque<QueuedCommand>,
    /// Set when the driver has ended.
    is_closed: bool,
}

/// The latest committed metadata that the publisher has not taken yet.
#[derive(Debug)]
pub struct Committed {
    pub image: Arc<ClusterImage>,
    /// The offset of the last record in it.
    pub offset: Offset,
    pub kraft_version: i16,
    /// The checksum of the log's first batch, if it is known.
    pub origin: Option<u64>,
    /// The topics that records deleted since the previous one.
    pub deleted_topics: Vec<Uuid>,
}

/// The handle of the driver. Clones are the same handle.
#[derive(Clone, Debug)]
pub struct Kraft(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    clock: Clock,
    inbox: Mutex<Inbox>,
    driver: Arc<Wakeup>,
    active: Watched<ActiveController>,
    committed: Mutex<Option<Committed>>,
    publisher: Arc<Wakeup>,
    /// The result of the last request to each voter or bootstrap server.
    contacts: Mutex<BTreeMap<NodeId, Contact>>,
    /// The summary of this node's metadata log, by which other nodes recognize an unrelated log.
    summary: Mutex<LogSummary>,
    /// Why this node has no leader, as of the driver's last round.
    stall: Mutex<Option<quorum::Stall>>,
    peer_logs: peer_logs::PeerLogs,
    slow_fsyncs: SlowFsyncs,
    status: Status,
}

impl Kraft {
    pub fn new(clock: Clock) -> Kraft {
        Kraft(Arc::new(Shared {
            clock,
            inbox: Mutex::default(),
            driver: Arc::default(),
            active: Watched::default(),
            committed: Mutex::default(),
            publisher: Arc::default(),
            contacts: Mutex::default(),
            summary: Mutex::default(),
            stall: Mutex::default(),
            peer_logs: peer_logs::PeerLogs::default(),
            slow_fsyncs: SlowFsyncs::default(),
            status: Status::default(),
        }))
    }

    /// The driver's state and counters.
    pub fn status(&self) -> &Status {
        &self.0.status
    }

    /// The summary of its metadata log that this node sends to other nodes.
    /// It also names a voter with slow fsyncs: this node, or else, on the active controller, a follower that has
    /// reported them.
    pub fn log_summary(&self) -> LogSummary {
        let now = self.0.clock.monotonic();
        let summary = self.0.summary.lock().clone();
        let own = self.0.slow_fsyncs.own(now).map(|took| (summary.node_id(), took));
        let of_follower = self.0.slow_fsyncs.of_other_voter(now).filter(|_| self.is_active_here());
        summary.with_slow_fsync(own.or(of_follower))
    }

    /// A voter whose fsyncs of the metadata log are slow, and how long one took. A voter reports itself, whose id is
    /// `local`. An observer repeats its leader's report, because `cluster health` reads no controller's conditions.
    pub fn slow_fsync(&self, local: NodeId) -> Option<(NodeId, Duration)> {
        let now = self.0.clock.monotonic();
        if self.0.status.report().is_voter {
            self.0.slow_fsyncs.own(now).map(|took| (local, took))
        } else {
            self.0.slow_fsyncs.of_other_voter(now)
        }
    }

    /// Where the active controller is.
    pub fn active(&self) -> &Watched<ActiveController> {
        &self.0.active
    }

    /// Is this node the active controller?
    pub fn is_active_here(&self) -> bool {
        matches!(self.0.active.get(), ActiveController::Here(_))
    }

    /// Is this node the active controller, or did the active controller respond to its last request? One that has had
    /// no request yet counts as reachable.
    pub fn reaches_controller(&self) -> bool {
        match self.0.active.get() {
            ActiveController::Here(_) => true,
            ActiveController::At { id, .. } => {
                self.0.contacts.lock().get(&id).is_none_or(|contact| contact.problem.is_none())
            }
            ActiveController::Unknown | ActiveController::Stopped => false,
        }
    }

    /// The result of the last request to each voter or bootstrap server.
    pub fn contacts(&self) -> Vec<Contact> {
        self.0.contacts.lock().values().cloned().collect()
    }

    /// Why this node has no leader: each voter's answer, and whether this node stands for election.
    pub fn stall(&self) -> Option<String> {
        let stall = self.0.stall.lock().clone()?;
        let contacts = self.contacts();
        let problem = |voter: &quorum::Destination| {
            let is_there =
                |contact: &&Contact| contact.address.host == voter.host && contact.address.port == voter.port;
            contacts.iter().filter(is_there).find_map(|contact| contact.problem.as_ref()).map(ToString::to_string)
        };
        // Without voters in its log, a node knows only its bootstrap servers.
        let servers = contacts.iter().filter(|contact| contact.id < 0 && stall.voters.is_empty());
        let parts = servers.map(Contact::to_string).chain([stall.explain(problem)]);
        Some(parts.collect::<Vec<_>>().join("; "))
    }

    /// Woken when [`Kraft::take_committed`] has something.
    pub fn publisher_wakeup(&self) -> Arc<Wakeup> {
        self.0.publisher.clone()
    }

    /// Takes the latest committed metadata. There is none until this node has caught up with the leader once.
    pub fn take_committed(&self) -> Option<Committed> {
        self.0.committed.lock().take()
    }

    /// Submits a command to this node's controller, and waits until its records are committed. Fails with
    /// NOT_CONTROLLER if the controller is not active or resigns first; the records may still commit in that case.
    /// `memory` is the request's part of the memory budget, which is held until the controller has decided.
    pub async fn ask_controller(&self, command: Command, memory: Option<Arc<Permit>>) -> Decided {
        let (reply, decided) = oneshot::channel();
        self.enqueue(QueuedCommand {
            command: Box::new(command),
            queued_at: self.0.clock.monotonic(),
            _memory: memory,
            reply,
        })?;
        // The driver drops the sender if it is not, or stops being, the active controller.
        decided.await.unwrap_or(Err(ErrorCode::NotController))
    }

    /// Queues a command for the driver. A full queue fails with REQUEST_TIMED_OUT, which clients retry.
    fn enqueue(&self, queued: QueuedCommand) -> Result<(), ErrorCode> {
        let mut inbox = self.0.inbox.lock();
        if inbox.is_closed {
            return Err(ErrorCode::NotController);
        }
        // Heartbeats and the commands that take failed brokers or replicas out of service go first. `FenceBroker`
        // reports a broker that is down before its session has expired, and `SetFitness` has the nodes' own problems,
        // such as a hung disk.
        let is_heartbeat = matches!(*queued.command, Command::BrokerHeartbeat(_) | Command::HeartbeatWithLogs(..));
        let is_urgent = is_heartbeat
            || matches!(*queued.command, Command::FenceBroker(_) | Command::SetFitness(_) | Command::AlterPartition(_));
        let queue = if is_urgent { &mut inbox.urgent } else { &mut inbox.ordinary };
        if queue.len() >= MAX_QUEUED {
            // These counters count the rejected commands, and the heartbeats among them.
            self.0.status.refused.add(1);
            self.0.status.lost_heartbeats.add(is_heartbeat.into());
            return Err(ErrorCode::RequestTimedOut);
        }
        queue.push_back(queued);
        self.0.driver.wake();
        Ok(())
    }

    /// Passes a request to the quorum. A response with records or snapshot bytes holds them as `Received`.
    /// BROKER_NOT_AVAILABLE means that the driver has ended or is overloaded.
    pub async fn ask_quorum(&self, listener: &str, request: Request) -> Result<Response, ErrorCode> {
        self.ask_quorum_from(listener, request, None).await
    }

    /// The same for a request that may have come with its sender's summary.
    pub async fn ask_quorum_from(
        &self,
        listener: &str,
        request: Request,
        sender: Option<LogSummary>,
    ) -> Result<Response, ErrorCode> {
        self.note_request(&request, sender.as_ref());
        let (reply, response) = oneshot::channel();
        self.post(QuorumMessage::Request(listener.into(), request, sender, reply));
        response.await.unwrap_or(Err(ErrorCode::BrokerNotAvailable))
    }

    /// Makes the leader of the quorum append a new level of `kraft.version`. Returns before that is committed.
    pub async fn upgrade(&self, level: i16, validate_only: bool) -> Result<(), ErrorCode> {
        let (reply, response) = oneshot::channel();
        self.post(QuorumMessage::Upgrade { level, validate_only, reply });
        response.await.unwrap_or(Err(ErrorCode::NotController)).map(drop)
    }

    /// Makes the driver hand over its leadership, if it has it, and end.
    pub fn shut_down(&self) {
        self.post(QuorumMessage::Input(Input::Shutdown));
    }

    /// Queues a message for the quorum. A message that is dropped fails the caller that waits for its response.
    fn post(&self, message: QuorumMessage) {
        let mut inbox = self.0.inbox.lock();
        // Inputs and responses are exempt from the limit: they come from this node, and their number follows its own
        // requests.
        if !inbox.is_closed
            && (inbox.quorum.len() < MAX_QUEUED
                || matches!(message, QuorumMessage::Input(_) | QuorumMessage::Response(..)))
        {
            inbox.quorum.push_back(message);
            self.0.driver.wake();
        }
    }
}

impl LocalQuorum for Kraft {
    fn active(&self) -> &Watched<ActiveController> {
        Kraft::active(self)
    }

    fn ask_controller(&self, command: Command, memory: Option<Arc<Permit>>) -> BoxFuture<'_, Decided> {
        Box::pin(Kraft::ask_controller(self, command, memory))
    }
}
