//! The balancer: it decides when replicas move by themselves. The active controller runs it in rounds.
//!
//! Each round plans from the state after the running moves, and starts only the first phase that has work. As an
//! exception, the first three can start moves in the same round:
//!
//! | Phase | Starts when | Ends when | File |
//! |---|---|---|---|
//! | Lost replicas, the smallest ISR first | `absences.rs` finds one lost | all are replaced | `replace.rs` |
//! | Drains | at once | the broker is empty | `replace.rs` |
//! | Disks | a broker has been 80 % full for five minutes | 75 % | `even.rs` |
//! | Racks | a partition could use more | none could | `even.rs` |
//! | Counts | a broker is 10 % and two replicas or leaders off its share | within one | `even.rs` |
//! | Traffic | a broker is 15 % above the mean for an hour | no swap of leaders gains enough | `even.rs` |
//!
//! No plan is stored. What it remembers are timers, which start again in a new controller and then only delay it.

mod absences;
mod cancel;
mod cluster;
mod crash_loops;
mod disks;
mod even;
mod figures;
mod replace;
#[cfg(test)]
mod tests;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{NodeId, TopicPartition};

use self::absences::Absences;
pub use self::cluster::{BrokerState, Cluster, DiskReport, PartitionState, Settings};
use self::disks::DiskHistory;
pub use self::figures::Figures;
pub use self::waits::Wait;
use crate::plan::{self, Move, Obstacle, Reason};
use crate::space::REPLACING_PERCENT;

/// The replicas that one broker copies at a time.
pub const MAX_COPIES: usize = 5;
/// Limits the size of one batch of metadata records.
const MAX_MOVES_PER_ROUND: usize = 1_000;

/// What a round has decided.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// Moves to start. One for a partition that is moving already replaces that move.
    pub starts: Vec<Move>,
    /// Running moves to cancel, each with its cause.
    pub cancels: Vec<(Move, &'static str)>,
    /// Partitions whose move has ended, and whose preferred leader does not lead yet.
    pub elections: Vec<TopicPartition>,
    /// The balancer's moves that were running before this round.
    pub running: Vec<Move>,
    /// The number of planned moves that wait for others to end.
    pub queued: usize,
    /// The bytes that those moves will copy.
    pub queued_bytes: u64,
    /// What keeps the balancer from acting. A wait is blocking if it is unlikely to end unless an operator acts.
    pub waits: Vec<Wait>,
    /// A node of the cluster does not support the balancer, so no move starts.
    pub is_resting: bool,
    /// Each round of the last five minutes has had a blocking wait.
    pub is_blocked: bool,
    /// The figures of each registered broker. There are none while it is off or resting.
    pub figures: BTreeMap<NodeId, Figures>,
}

/// The balancer's timers.
#[derive(Clone, Debug, Default)]
pub struct Balancer {
    /// Since when each broker has been inactive or unregistered.
    down_since: BTreeMap<NodeId, Duration>,
    absences: Absences,
    /// The first round since the balancer was turned on, or since this controller became active.
    working_since: Option<Duration>,
    /// When over a third of the brokers were last seen down.
    large_outage_at: Option<Duration>,
    /// Since when all established replicas have been in sync, apart from those of partitions that are lost.
    calm_since: Option<Duration>,
    /// Each partition's target replicas in the last round.
    targets: BTreeMap<TopicPartition, Vec<NodeId>>,
    /// When another client was last seen moving a partition.
    others_moved_at: Option<Duration>,
    /// When each partition was last seen moving. It stays here for the cooldown, in which it does not move for traffic.
    moved_at: BTreeMap<TopicPartition, Duration>,
    /// The moves whose leaders may still need an election.
    unelected: BTreeSet<TopicPartition>,
    disks: DiskHistory,
    /// Since when each round has had a blocking wait.
    blocked_since: Option<Duration>,
    /// The replica or leader counts have been far apart, and are balanced until they are even.
    is_evening_counts: bool,
    traffic: even::TrafficPhase,
}

/// What the phases of one round share.
struct Context<'a> {
    now: Duration,
    settings: &'a Settings,
    cluster: &'a Cluster,
    brokers: BTreeMap<NodeId, &'a BrokerState>,
    /// The replicas that each broker is copying.
    copies: BTreeMap<NodeId, usize>,
    /// The size of the copies to each broker that start in this round.
    started_bytes: BTreeMap<NodeId, u64>,
    round: Round,
}

impl Balancer {
    /// Notes which brokers are down now. A standby controller calls this, so that a failover does not delay healing.
    pub fn observe_outages(&mut self, now: Duration, down: &BTreeSet<NodeId>) {
        self.down_since.retain(|id, _| down.contains(id));
        for id in down {
            self.down_since.entry(*id).or_insert(now);
        }
    }

    /// Forgets everything but the outages: another controller is active, or the balancer is off.
    pub fn stand_by(&mut self) {
        *self = Balancer { down_since: std::mem::take(&mut self.down_since), ..Balancer::default() };
    }

    /// Runs one round. `now` is monotonic.
    pub fn step(&mut self, now: Duration, settings: &Settings, cluster: &Cluster) -> Round {
        let mut round = self.decide(now, settings, cluster);
        let has_obstacle = settings.is_enabled && round.waits.iter().any(|wait| wait.is_blocking);
        self.blocked_since = has_obstacle.then(|| self.blocked_since.unwrap_or(now));
        round.is_blocked = self.blocked_since.is_some_and(|since| now >= since + settings.blocked_delay());
        round
    }

    /// Cancels moves, requests elections, and then runs the phases that start moves.
    fn decide(&mut self, now: Duration, settings: &Settings, cluster: &Cluster) -> Round {
        let mut context = Context::new(now, settings, cluster);
        self.observe(&context);
        // This comes before the check of `is_enabled`, because a balancer that is off cancels its moves.
        self.cancel_moves(&mut context);
        for (cancelled, _) in &context.round.cancels {
            // A cancellation deletes the new replicas, whose files stay on the disks for a while. Until then, no
            // further replica leaves those brokers for lack of space, or too many would.
            self.disks.note_deletions(cancelled.added());
        }
        // This changes no move. It adds those that cannot end to the round's `waits`, which are shown to the operator.
        context.wait_for_stalled_moves(&self.absences);

        if !settings.is_enabled {
            self.working_since = None;
            return context.round;
        }

        self.working_since.get_or_insert(now);
        if let Some(id) = self.foreign_node(&context) {
            // `block` adds a blocking wait with this text. `Reason::Requested` says that it belongs to no particular
            // phase.
            context.block(Reason::Requested, foreign_node_text(id));
            context.round.is_resting = true;
            return context.round;
        }

        self.elect_leaders(&mut context);
        // These are the planner's input. The partitions are as they will be when the running reassignments are
        // complete. `planned_brokers` also adds a wait for a broker that cannot receive replicas.
        let mut brokers = self.planned_brokers(&mut context);
        let mut partitions = self.planned_partitions(&context);
        context.round.figures = figures::measure(&context, &brokers, &partitions);

        // This runs the phases for lost replicas and drains. `even_out` runs the other four.
        self.replace_replicas(&mut context, &brokers, &partitions);
        // Replacements can take hours, so they do not hold up the relief of a full disk. But the plan counts a running
        // move as finished, which is wrong for one that this round cancels.
        if context.round.cancels.is_empty() {
            // The planner's input lacks the replacements that this round has started, so their space is deducted here.
            for broker in &mut brokers {
                let started_bytes = context.started_bytes.get(&broker.id).copied().unwrap_or(0);
                broker.free_bytes = broker.free_bytes.saturating_sub(started_bytes);
                broker.is_busy = context.copies.get(&broker.id).is_some_and(|copies| *copies >= MAX_COPIES);
            }
            // The remaining phases leave a pinned partition in place: one whose topic has `vltava.balancer.pinned`,
            // that is already moving, or whose move might not complete. Replacements ignore that, so pinning follows
            // them.
            self.pin(&context, &mut partitions);
            self.even_out(&mut context, &brokers, &partitions);
        }

        for started in &context.round.starts {
            debug_assert_eq!(started.from.len(), started.to.len(), "the balancer changes no replication factor");
            self.note_moving(started, now);
        }
        context.round
    }

    /// Updates all timers from the cluster's state.
    fn observe(&mut self, context: &Context<'_>) {
        let now = context.now;
        let partitions = &context.cluster.partitions;
        // A broker that has replicas but is not registered counts as down too.
        let named = partitions.iter().flat_map(|partition| &partition.replicas).chain(context.brokers.keys());
        self.observe_outages(now, &named.copied().filter(|id| !context.is_active(*id)).collect());
        self.absences.observe(context);
        self.disks.observe(context);

        // A partition that has lost all its replicas waits for the operator, which must not hold up the others.
        // `established` gives the replicas apart from those that a reassignment is adding.
        let is_gone = |partition: &PartitionState| {
            partition.leader.is_none()
                && partition
                    .established()
                    .all(|id| partition.offline.contains(&id) || self.is_lost(context, partition, id))
        };
        let is_calm = partitions.iter().all(|partition| partition.is_in_sync() || is_gone(partition));
        self.calm_since = is_calm.then(|| self.calm_since.unwrap_or(now));

        for moving in context.round.running.iter() {
            self.note_moving(moving, now);
        }
        self.observe_other_clients(context);
        self.moved_at.retain(|_, at| now < *at + context.settings.cooldown());
    }

    /// Notes the time if another client is reassigning a partition, or has changed one since the last round.
    /// A client runs its plan in batches, and a whole batch can begin and end between two rounds.
    fn observe_other_clients(&mut self, context: &Context<'_>) {
        let partitions = &context.cluster.partitions;
        let is_moved_by_others = |partition: &PartitionState| {
            // `target` gives the replicas as they will be after the running reassignment, if any.
            let has_changed =
                self.targets.get(&partition.key).is_some_and(|before| !partition.target().eq(before.iter().copied()));
            // Only the balancer's own reassignments have a `reason`.
            (partition.is_reassigning() && partition.reason.is_none())
                // `unelected` has the balancer's own recent moves, which explain a change.
                || (has_changed && !self.unelected.contains(&partition.key))
        };
        if partitions.iter().any(is_moved_by_others) {
            self.others_moved_at = Some(context.now);
        }
        self.targets =
            partitions.iter().map(|partition| (partition.key.clone(), partition.target().collect())).collect();
    }

    /// Restarts the partition's cooldown, marks it for a leader election, and expects the deletion of its old replicas.
    fn note_moving(&mut self, moving: &Move, now: Duration) {
        self.moved_at.insert(moving.key.clone(), now);
        self.unelected.insert(moving.key.clone());
        self.disks.note_deletions(moving.from.iter().copied().filter(|id| !moving.to.contains(id)));
    }

    /// Whether this replica has been outside the ISR for too long. A broker's outage may have begun before this
    /// controller became active, or while the partition had no leader, so it has a timer of its own.
    fn is_lost(&self, context: &Context<'_>, partition: &PartitionState, id: NodeId) -> bool {
        self.down_since.get(&id).is_some_and(|since| context.has_timed_out(*since))
            || self.absences.is_lost(context, partition, id)
    }

    /// A node that runs Apache Kafka or an earlier version. Such a broker would not throttle the balancer's moves, and
    /// such a controller would not supervise them. A broker that has been down for the broker timeout is ignored.
    fn foreign_node(&self, context: &Context<'_>) -> Option<NodeId> {
        let is_lost = |id: NodeId| self.down_since.get(&id).is_some_and(|since| context.has_timed_out(*since));
        let broker = context.cluster.brokers.iter().find(|broker| broker.is_foreign && !is_lost(broker.id));
        broker.map(|broker| broker.id).or(context.cluster.foreign_controller)
    }

    /// Requests a preferred leader election for each partition whose move has ended, once that replica is in the ISR.
    fn elect_leaders(&mut self, context: &mut Context<'_>) {
        let unelected = std::mem::take(&mut self.unelected);
        for partition in context.cluster.partitions.iter().filter(|partition| unelected.contains(&partition.key)) {
            let preferred = partition.replicas.first().copied();
            // The controller rejects an election if the partition has changed, so each round requests it until it has
            // happened. The attempts end with the cooldown, when the partition leaves `moved_at`.
            let is_due = partition.leader != preferred && self.moved_at.contains_key(&partition.key);
            if partition.is_reassigning() || is_due {
                self.unelected.insert(partition.key.clone());
            }

            let can_lead = partition.leader.is_some() && preferred.is_some_and(|id| partition.isr.contains(&id));
            if is_due && can_lead && !partition.is_reassigning() {
                context.round.elections.push(partition.key.clone());
            }
        }
    }
}

impl<'a> Context<'a> {
    fn new(now: Duration, settings: &'a Settings, cluster: &'a Cluster) -> Context<'a> {
        let mut copies: BTreeMap<NodeId, usize> = BTreeMap::new();
        // Without a leader nothing is copied, perhaps for ever.
        for partition in cluster.partitions.iter().filter(|partition| partition.leader.is_some()) {
            let copying = partition.adding.iter().filter(|id| !partition.isr.contains(id));
            for id in copying {
                *copies.entry(*id).or_default() += 1;
            }
        }
        // `own_move` gives the partition's running reassignment, if the balancer has started it.
        let running = cluster.partitions.iter().filter_map(PartitionState::own_move).collect();
        let brokers = cluster.brokers.iter().map(|broker| (broker.id, broker)).collect();
        Context {
            now,
            settings,
            cluster,
            brokers,
            copies,
            started_bytes: BTreeMap::new(),
            round: Round { running, ..Round::default() },
        }
    }

    fn is_active(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.is_active)
    }

    fn is_draining(&self, id: NodeId) -> bool {
        self.settings.draining.contains(&id)
    }

    /// Whether this replica can be in the ISR.
    fn is_online(&self, partition: &PartitionState, id: NodeId) -> bool {
        self.is_active(id) && !partition.offline.contains(&id)
    }

    /// Whether the broker timeout has passed since this time.
    fn has_timed_out(&self, since: Duration) -> bool {
        self.now.saturating_sub(since) >= self.settings.broker_timeout
    }

    /// The broker's report of its disks, unless it is out of date.
    fn report(&self, id: NodeId) -> Option<&'a DiskReport> {
        self.brokers.get(&id)?.report.as_ref().filter(|report| report.age <= self.settings.report_lifetime())
    }

    /// Whether no phase has found work in this round.
    fn is_idle(&self) -> bool {
        self.round.starts.is_empty() && self.round.queued == 0
    }

    /// Starts the moves whose targets are not busy with other copies, in this order.
    /// The others are only counted as queued. A later round plans them again.
    fn admit(&mut self, moves: Vec<Move>) {
        for planned in moves {
            let is_busy = |id: NodeId| self.is_busy(id, planned.bytes);
            if planned.added().any(is_busy) || self.round.starts.len() >= MAX_MOVES_PER_ROUND {
                self.round.queued += 1;
                self.round.queued_bytes += planned.bytes * planned.added().count() as u64;
                continue;
            }
            for id in planned.added() {
                *self.copies.entry(id).or_default() += 1;
                *self.started_bytes.entry(id).or_default() += planned.bytes;
            }
            self.round.starts.push(planned);
        }
    }

    /// Whether a further copy of this size must wait for the broker's running ones.
    fn is_busy(&self, id: NodeId, bytes: u64) -> bool {
        let copies = self.copies.get(&id).copied().unwrap_or(0);
        if copies >= MAX_COPIES {
            return true;
        }
        // The first copy never waits. Without a report of the disks, only the number of copies limits them.
        let Some(report) = self.report(id).filter(|_| copies > 0) else { return false };

        // A broker puts each new copy on its emptiest disk, and does not know how large the running ones will get. So
        // they must fit that disk together. With one disk, the plan has checked that. `most_free_up_to` is the space on
        // the emptiest disk until it is `REPLACING_PERCENT` full, and `free_up_to` is the sum over all disks.
        let on_one_disk = report.disks.most_free_up_to(REPLACING_PERCENT);
        let has_several_disks = on_one_disk < report.disks.free_up_to(REPLACING_PERCENT);
        // `incoming_bytes` covers the copies of earlier rounds.
        let incoming = report.incoming_bytes.saturating_add(self.started_bytes.get(&id).copied().unwrap_or(0));
        has_several_disks && incoming.saturating_add(bytes) > on_one_disk
    }
}

/// Why the balancer rests while this node is registered.
pub fn foreign_node_text(id: NodeId) -> String {
    let remedy = "if it is gone, unregister the broker or remove the voter";
    format!("node {id} runs Apache Kafka or an earlier version of Vltava; {remedy}")
}

/// A time that has yet to pass. It is rounded up to whole seconds, so that it never reads "0 s".
fn remaining(time: Duration) -> String {
    let seconds = time.as_millis().div_ceil(1_000);
    config::units::format_duration(i64::try_from(seconds * 1_000).unwrap_or(i64::MAX))
}

/// The brokers that have no rack although others have one. Nothing says which replicas would fail together with theirs.
fn lacking_racks(brokers: &[plan::Broker]) -> Vec<NodeId> {
    // The empty list means that no broker is exempt for being drained.
    let missing = plan::missing_racks(brokers, &[]).into_iter();
    missing.filter_map(|(obstacle, _)| if let Obstacle::MissingRack(id) = obstacle { Some(id) } else { None }).collect()
}
