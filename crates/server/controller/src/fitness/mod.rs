//! A node that cannot work reports why, and the controller moves its leaderships and ISR memberships to fitter
//! replicas.
//!
//! ```text
//!  lifecycle/self_check ─▶ judge ─▶ own report ── link ──▶ the active controller's table ─▶ elections, ISR changes
//!          ▲                                                        │
//!          └──── the other nodes' problems: test for the same ◀─────┘
//! ```
//!
//! All of this runs on a thread of its own, and takes no lock that is held during disk I/O. BrokerHeartbeat cannot
//! carry the report, because it needs the worker threads and the metadata thread, which a hung disk blocks.

mod judge;
mod link;
mod listeners;
mod table;

pub use judge::{Judge, Symptom};
pub use listeners::UnreachableController;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use config::Settings;
use parking_lot::Mutex;
use replica_manager::cluster::MetadataCache;
use replica_manager::peers::Peers;
use runtime::Clock;
use tokio::sync::Notify;
use types::{LeaderEpoch, NO_OFFSET, NodeId, Offset, Str};
use wire::FitnessData;
use wire::fitness::{Cause, Problem, Report, Reports, Stage};

use crate::kraft::Kraft;

/// A report, and the controller's response to it, count for this long.
const LIFETIME: Duration = Duration::from_millis(2_500);

/// What this node knows about its own fitness and that of the others.
#[derive(Debug)]
pub struct Fitness {
    /// `vltava.fitness.timeout.ms`. Zero disables all of this.
    pub timeout: Duration,
    id: NodeId,
    settings: Arc<Settings>,
    cluster_id: Str,
    clock: Clock,
    cluster: MetadataCache,
    /// The handle of this node's member of the metadata quorum.
    kraft: Kraft,
    /// Connects to the other nodes.
    peers: Peers,
    /// This node's report from its last self-check.
    own: ArcSwap<Report>,
    verdict: ArcSwap<Verdict>,
    /// On a controller, the latest report of each node.
    table: table::Table,
    /// The controllers that run, but whose listeners do not respond.
    unreachable: Mutex<Vec<UnreachableController>>,
    /// Signals that a self-check has ended, so this node's report is due.
    checked: Notify,
}

/// The last response of the active controller.
#[derive(Debug, Default)]
struct Verdict {
    /// The sender, its epoch, and when the response arrived.
    source: Option<(NodeId, LeaderEpoch, Duration)>,
    /// The other nodes that have problems.
    others: Reports,
    has_fit_peer: bool,
    committed_offset: Option<Offset>,
}

impl Verdict {
    /// Whether a response has arrived, and less than `age` ago.
    fn is_younger(&self, age: Duration, now: Duration) -> bool {
        self.source.is_some_and(|(.., at)| now < at + age)
    }
}

impl Fitness {
    pub fn new(
        settings: &Arc<Settings>,
        cluster_id: &str,
        clock: &Clock,
        cluster: &MetadataCache,
        kraft: &Kraft,
        peers: &Peers,
    ) -> Fitness {
        Fitness {
            timeout: tasks::millis(settings.get_int("vltava.fitness.timeout.ms")),
            id: settings.node_id(),
            settings: settings.clone(),
            cluster_id: cluster_id.into(),
            clock: clock.clone(),
            cluster: cluster.clone(),
            kraft: kraft.clone(),
            peers: peers.clone(),
            own: ArcSwap::default(),
            verdict: ArcSwap::default(),
            table: table::Table::default(),
            unreachable: Mutex::default(),
            checked: Notify::new(),
        }
    }

    pub fn is_enabled(&self) -> bool {
        !self.timeout.is_zero()
    }

    /// Sends the reports, and acts on those of all nodes while this one is the active controller.
    /// The active controller also tests whether it reaches the other controllers' listeners.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(biased; self.clone().report_forever(), self.inform_controller(), self.test_listeners());
    }

    /// Stores the result of a self-check, and wakes the tasks that send it. `passed` are the causes of other nodes'
    /// problems for which this node has tested itself with success. `metadata_disk_hangs` keeps this node's controller
    /// from acting on reports, because its write would block.
    pub fn publish(&self, problems: Vec<Problem>, passed: Vec<Cause>, metadata_disk_hangs: bool) {
        self.own.store(Arc::new(Report { broker_epoch: self.cluster.broker_epoch(), problems, passed }));
        self.table.set_metadata_disk_hangs(metadata_disk_hangs);
        self.checked.notify_waiters();
    }

    /// This node's problems that are more than a suspicion.
    pub fn problems(&self) -> Vec<Problem> {
        self.own.load().established().cloned().collect()
    }

    /// Is another broker free of this node's problems?
    pub fn has_fit_peer(&self) -> bool {
        self.verdict.load().has_fit_peer
    }

    /// The last metadata offset that the active controller has reported as committed.
    pub fn committed_offset(&self) -> Offset {
        self.verdict.load().committed_offset.unwrap_or(NO_OFFSET)
    }

    /// Have other brokers taken over, while this one's metadata still sends clients here?
    /// That needs a confirmed problem that stops all of its replicas, a broker that can take over, and committed
    /// metadata that this one has not applied.
    pub fn misleads_clients(&self) -> bool {
        self.own.load().problems.iter().any(|problem| problem.stage == Stage::Confirmed && problem.cause.stops_node())
            && self.has_fit_peer()
            && self.cluster.published_offset() < self.committed_offset()
    }

    /// Does another broker have a problem that stops all of its replicas, such as a hung disk? It would then hold up an
    /// ISR that it joined.
    #[inline]
    pub fn is_stopped(&self, broker: NodeId) -> bool {
        let verdict = self.verdict.load();
        verdict.others.get(&broker).is_some_and(|report| report.established().any(|problem| problem.cause.stops_node()))
            && verdict.is_younger(LIFETIME, self.clock.monotonic())
    }

    /// Must this node test itself, because another one has or suspects this cause?
    /// The controller moves work only to nodes that do not share the cause.
    pub fn is_in_question(&self, cause: Cause) -> bool {
        // A `FullDisk` problem without a path is a disk that is only nearly full. A node reports that as the result of
        // its own test, so it starts no further tests.
        let counts =
            |problem: &Problem| problem.cause == cause && !(cause == Cause::FullDisk && problem.path.is_empty());
        let verdict = self.verdict.load();
        verdict.others.values().flat_map(|other| &other.problems).any(counts)
            && verdict.is_younger(LIFETIME, self.clock.monotonic())
    }

    /// The problems of all nodes, for `cluster health`. A node whose threads are blocked cannot respond itself.
    pub fn describe(&self) -> FitnessData {
        let own = self.own.load();
        let verdict = self.verdict.load();
        let others = verdict.others.iter().filter(|_| verdict.is_younger(LIFETIME, self.clock.monotonic()));
        FitnessData::of(others.chain([(&self.id, &**own)]))
    }
}
