//! The balancer's view of the cluster, and its conversion to the planner's input.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{NodeId, TopicPartition};

use super::{Balancer, Context, lacking_racks, remaining};
use crate::plan::{self, Move, Reason, State, Traffic};
use crate::space::Disks;

/// The keys `vltava.balancer.*`. The methods derive further durations from the two here.
/// The figure in each method's description is its result with the default settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `enable`.
    pub is_enabled: bool,
    /// `broker.timeout.ms`.
    pub broker_timeout: Duration,
    /// `window.ms`.
    pub window: Duration,
    /// `bytes.per.second`. The brokers enforce it; the balancer only quotes it in advice to the operator.
    pub bytes_per_second: i64,
    /// `drain`.
    pub draining: Vec<NodeId>,
}

impl Settings {
    /// The longest time between two rounds, the balancer's passes over the cluster: ten seconds.
    pub fn round_interval(&self) -> Duration {
        // With the default broker timeout of 30 minutes, this fraction is ten seconds.
        (self.broker_timeout / 180).clamp(Duration::from_millis(500), Duration::from_secs(10))
    }

    /// The time between two reports of a broker: a minute.
    pub fn report_interval(&self) -> Duration {
        6 * self.round_interval()
    }

    /// An older report is not used.
    pub fn report_lifetime(&self) -> Duration {
        3 * self.report_interval()
    }

    /// For how long all replicas must have been in sync before any move that can wait: five minutes.
    pub fn calm(&self) -> Duration {
        (self.broker_timeout / 6).min(Duration::from_secs(300))
    }

    /// For how long a disk must look full before replicas leave it: five minutes. A broker that has just started does
    /// not know yet which of its segments are evictable.
    pub fn full_disk_delay(&self) -> Duration {
        self.calm().max(self.report_lifetime())
    }

    /// For how long a replica may stay outside the ISR although its broker runs: 90 minutes.
    pub fn catch_up_timeout(&self) -> Duration {
        3 * self.broker_timeout
    }

    /// For how long a new replica may keep its size before its copy counts as stalled: 30 minutes.
    pub fn stalled_copy_delay(&self) -> Duration {
        self.broker_timeout.max(self.report_lifetime())
    }

    /// For how long an obstacle must last before the balancer counts as blocked: five minutes.
    pub fn blocked_delay(&self) -> Duration {
        self.calm().max(self.report_lifetime())
    }

    /// For how long the traffic must be uneven: an hour.
    pub fn uneven_traffic_delay(&self) -> Duration {
        self.window / 24
    }

    /// For how long a partition that has moved stays in place, whatever its traffic is: six hours.
    pub fn cooldown(&self) -> Duration {
        self.window / 4
    }
}

/// The cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The registered brokers.
    pub brokers: Vec<BrokerState>,
    /// All partitions.
    pub partitions: Vec<PartitionState>,
    /// A controller that does not support the balancer.
    pub foreign_controller: Option<NodeId>,
    /// Whether a broker cannot write to the object store.
    pub is_store_failing: bool,
}

/// A registered broker.
#[derive(Clone, Debug, Default)]
pub struct BrokerState {
    /// Its `node.id`.
    pub id: NodeId,
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// It is unfenced and not shutting down.
    pub is_active: bool,
    /// All its log directories are cordoned.
    pub is_cordoned: bool,
    /// Its disk hangs or is full, or its metadata is stale.
    pub is_unfit: bool,
    /// It runs Apache Kafka or an earlier version of Vltava, which does not support the balancer.
    pub is_foreign: bool,
    /// The bytes per second that consumers fetch from it because of its rack, which no change of leaders moves.
    pub rack_reads: u64,
    /// Its last report.
    pub report: Option<DiskReport>,
}

/// What a broker has reported about its online log directories.
#[derive(Clone, Debug, Default)]
pub struct DiskReport {
    /// The time since it arrived.
    pub age: Duration,
    /// The disks at that time.
    pub disks: Disks,
    /// The bytes that the broker's new replicas have copied since, or must still copy.
    pub incoming_bytes: u64,
    /// For how long the files of a replica that has left stay on its disk.
    pub delete_delay: Duration,
}

/// A partition.
#[derive(Clone, Debug)]
pub struct PartitionState {
    /// The topic and the partition number.
    pub key: TopicPartition,
    /// All replicas, also those that a reassignment adds or removes.
    pub replicas: Vec<NodeId>,
    /// Those that it adds.
    pub adding: Vec<NodeId>,
    /// The reported size of each replica that it adds.
    pub copied_bytes: BTreeMap<NodeId, u64>,
    /// The replicas that it removes.
    pub removing: Vec<NodeId>,
    /// Those in a log directory that has failed.
    pub offline: Vec<NodeId>,
    /// The ISR.
    pub isr: Vec<NodeId>,
    /// The eligible leader replicas (KIP-966).
    pub elr: Vec<NodeId>,
    /// `min.insync.replicas`.
    pub min_isr: usize,
    /// The leader.
    pub leader: Option<NodeId>,
    /// Present if the reassignment is the balancer's.
    pub reason: Option<Reason>,
    /// The size of one replica.
    pub bytes: u64,
    /// Its mean traffic.
    pub traffic: Traffic,
    /// `vltava.balancer.pinned`.
    pub is_pinned: bool,
    /// It is tiered or diskless.
    pub uses_store: bool,
}

impl PartitionState {
    pub(super) fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas without those that a reassignment is adding.
    pub(super) fn established(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|id| !self.adding.contains(id))
    }

    /// The replicas when the reassignment, if any, is complete.
    pub(super) fn target(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id))
    }

    /// The replicas that a reassignment will remove, and that are still in the ISR.
    pub(super) fn leaving_in_isr(&self) -> impl Iterator<Item = NodeId> {
        self.removing.iter().copied().filter(|id| self.isr.contains(id))
    }

    pub(super) fn is_in_sync(&self) -> bool {
        self.leader.is_some() && self.established().all(|id| self.isr.contains(&id))
    }

    /// The running reassignment as a move, if the balancer has started it.
    pub(super) fn own_move(&self) -> Option<Move> {
        let reason = self.reason.filter(|_| self.is_reassigning())?;
        let from = self.established().collect();
        let to = self.target().collect();
        Some(Move { key: self.key.clone(), from, to, bytes: self.bytes, reason })
    }
}

impl Balancer {
    /// Converts the brokers to the planner's input, and reports why any of them cannot receive replicas.
    pub(super) fn planned_brokers(&mut self, context: &mut Context<'_>) -> Vec<plan::Broker> {
        let cluster = context.cluster;
        let mut brokers: Vec<plan::Broker> =
            cluster.brokers.iter().map(|broker| self.planned_broker(context, broker)).collect();
        // These brokers have no rack although others have one, so it is unknown which replicas would fail together with
        // theirs.
        for id in lacking_racks(&brokers) {
            // `block` reports a wait that an operator must end. `Reason::Requested` marks a wait that belongs to no
            // particular phase of the balancer.
            context.block(Reason::Requested, format!("broker {id} gets no replicas, because it has no broker.rack"));
            for broker in brokers.iter_mut().filter(|broker| broker.id == id) {
                broker.state = State::Excluded;
            }
        }
        brokers
    }

    /// A broker is `Down` unless it is active. An active one is `Available` if it may receive replicas, and otherwise
    /// `Excluded`. Only a broker with a current report of its disks gets space to plan with.
    fn planned_broker(&mut self, context: &mut Context<'_>, broker: &BrokerState) -> plan::Broker {
        let id = broker.id;
        let mut planned = plan::Broker {
            id,
            rack: broker.rack.clone(),
            state: State::Down,
            rack_reads: broker.rack_reads,
            ..plan::Broker::default()
        };
        // A broker is in a crash loop if it keeps restarting. It then counts as lost, which means that its replicas are
        // replaced. `remaining` only formats the duration.
        let is_in_crash_loop = self.absences.is_in_crash_loop(id);
        if is_in_crash_loop {
            let timeout = remaining(context.settings.broker_timeout);
            let text = format!("broker {id} keeps restarting, and counts as lost until it has run for {timeout}");
            // This reports a wait that needs no operator, and that delays only the moves off this broker.
            context.wait_at([id], Reason::Lost, text);
        }

        if !broker.is_active {
            return planned;
        }

        planned.state = State::Excluded;
        let Some(report) = context.report(id) else {
            // The broker has sent no report, or its last one is too old. `working_since` is the time of the balancer's
            // first round. The first reports follow within seconds, so the remedy would only confuse until they are
            // overdue.
            let lifetime = context.settings.report_lifetime();
            let is_overdue = self.working_since.is_some_and(|since| context.now >= since + lifetime);
            let text = if is_overdue {
                // A broker reports only if it sees that the balancer may be on, and a value stored in the cluster
                // overrides the files of all nodes.
                let remedy = "if that lasts, read its log, or store vltava.balancer.enable=true in the cluster";
                format!("broker {id} has not reported its disks; {remedy}")
            } else {
                format!("broker {id} has not reported its disks yet")
            };
            // `block` reports a wait that an operator may have to end. `Reason::Requested` marks one that belongs to no
            // particular kind of move.
            context.block(Reason::Requested, text);
            return planned;
        };

        // In a stalled copy, a new replica has stopped growing although its broker runs. Such a broker gets no further
        // copies, and neither does one that `vltava.balancer.drain` lists.
        let is_failing = broker.is_unfit || is_in_crash_loop || self.absences.has_stalled_copy(id);
        if !broker.is_cordoned && !context.is_draining(id) && !is_failing {
            planned.state = State::Available;
        }
        // This sets the space that moves to the broker may use, and the bytes that must leave it.
        self.disks.plan_space(context, report, &mut planned);
        planned
    }

    /// Converts the partitions to the planner's input, as they will be when the running reassignments are complete.
    /// In the order of the cluster's partitions.
    pub(super) fn planned_partitions(&self, context: &Context<'_>) -> Vec<plan::Partition> {
        let partitions = context.cluster.partitions.iter().map(|partition| plan::Partition {
            has_leader: partition.leader.is_some(),
            traffic: partition.traffic,
            // A replica that leaves a full disk should still leave it if another broker has space.
            may_stay: if partition.reason == Some(Reason::Disk) {
                Vec::new()
            } else {
                partition.leaving_in_isr().collect()
            },
            ..plan::Partition::new(partition.key.clone(), partition.target().collect(), partition.bytes)
        });
        partitions.collect()
    }

    /// Marks the partitions that only the replacement of a lost or drained replica may move.
    pub(super) fn pin(&self, context: &Context<'_>, partitions: &mut [plan::Partition]) {
        let started: BTreeSet<_> = context.round.starts.iter().map(|started| &started.key).collect();
        for (planned, state) in partitions.iter_mut().zip(&context.cluster.partitions) {
            // A move needs a leader to copy from, and may not complete while a replica that stays is offline.
            let can_complete = state.leader.is_some() && state.replicas.iter().all(|id| context.is_online(state, *id));
            let lacks_store = state.uses_store && context.cluster.is_store_failing;
            let is_moving = state.is_reassigning() || started.contains(&state.key);
            planned.is_pinned = state.is_pinned || is_moving || !can_complete || lacks_store;
            // `moved_at` has the partitions that have moved within the cooldown.
            planned.is_pinned_for_traffic = self.moved_at.contains_key(&state.key);
        }
    }
}
