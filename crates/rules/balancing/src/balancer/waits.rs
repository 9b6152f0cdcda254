//! What the balancer reports when it cannot act.

use std::collections::{BTreeMap, BTreeSet};

use types::{NodeId, TopicPartition};

use super::Context;
use super::absences::Absences;
use crate::plan::{Obstacle, Reason};

/// Limits the size of the status.
const MAX_NAMED_PARTITIONS: usize = 100;

/// Something that keeps the balancer from acting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The purpose of the moves that are held up.
    pub reason: Reason,
    /// The brokers that it would move them from; empty if it can concern any.
    pub brokers: Vec<NodeId>,
    /// The explanation for the operator. It names no topic, so reading it needs no permission on one.
    pub text: String,
    /// Whether it is unlikely to end unless an operator acts. The other waits end when a timer does.
    pub is_blocking: bool,
    /// The partitions that it holds up, at most `MAX_NAMED_PARTITIONS`.
    pub partitions: Vec<TopicPartition>,
}

/// A partition that cannot move.
pub(super) struct Blocked {
    pub(super) reason: Reason,
    pub(super) obstacle: Obstacle,
    /// `None` if the obstacle concerns a broker and no particular partition.
    pub(super) key: Option<TopicPartition>,
    /// The brokers that it should leave, if they are known.
    pub(super) leaving: Vec<NodeId>,
    /// The broker whose replica has no target.
    pub(super) stranded: Option<NodeId>,
    /// It has a leader, and is below `min.insync.replicas`.
    pub(super) rejects_writes: bool,
}

impl Blocked {
    pub(super) fn new(reason: Reason, obstacle: Obstacle, key: Option<TopicPartition>) -> Blocked {
        Blocked { reason, obstacle, key, leaving: Vec::new(), stranded: None, rejects_writes: false }
    }
}

/// Why a running move does not end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stall {
    NoLeader,
    TargetDown(NodeId),
    NoProgress(NodeId),
    /// The copy is complete, but the ISR is too small to end the move without this replica, which stays.
    KeptReplicaAbsent(NodeId),
    NotCancelled,
}

impl Context<'_> {
    /// Reports a wait that ends by itself, and concerns no particular broker.
    pub(super) fn wait(&mut self, reason: Reason, text: String) {
        self.wait_at([], reason, text);
    }

    /// A wait that holds up only the moves off these brokers.
    pub(super) fn wait_at(&mut self, brokers: impl IntoIterator<Item = NodeId>, reason: Reason, text: String) {
        let brokers = brokers.into_iter().collect();
        self.round.waits.push(Wait { reason, brokers, text, is_blocking: false, partitions: Vec::new() });
    }

    /// A wait that is unlikely to end unless an operator acts.
    pub(super) fn block(&mut self, reason: Reason, text: String) {
        self.block_at([], reason, text, []);
    }

    /// Reports a wait that needs an operator, and holds up the moves of these partitions off these brokers.
    pub(super) fn block_at(
        &mut self,
        brokers: impl IntoIterator<Item = NodeId>,
        reason: Reason,
        text: String,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) {
        let sorted: BTreeSet<TopicPartition> = partitions.into_iter().collect();
        let partitions = sorted.into_iter().take(MAX_NAMED_PARTITIONS).collect();
        let brokers = brokers.into_iter().collect();
        self.round.waits.push(Wait { reason, brokers, text, is_blocking: true, partitions });
    }

    /// Reports the balancer's running moves that cannot end, with one wait for each pair of `Reason` and `Stall`.
    /// `absences` knows which copies have stopped making progress.
    pub(super) fn wait_for_stalled_moves(&mut self, absences: &Absences) {
        // A move that this round cancels needs no report.
        let cancelled: BTreeSet<_> = self.round.cancels.iter().map(|(moving, _)| &moving.key).collect();
        // For each group of stalled moves: the brokers that they leave, and their partitions.
        let mut stalled: BTreeMap<(Reason, Stall), (BTreeSet<NodeId>, Vec<TopicPartition>)> = BTreeMap::new();
        for partition in &self.cluster.partitions {
            // `own_move` is the partition's running reassignment, if the balancer has started it.
            let Some(moving) = partition.own_move().filter(|moving| !cancelled.contains(&moving.key)) else { continue };
            // `added` are the brokers that get a new replica, and `target` is the whole replica set after the move. A
            // broker is active if it is unfenced and not shutting down.
            let stall = if partition.leader.is_none() {
                Stall::NoLeader
            } else if !self.settings.is_enabled {
                // A balancer that is off cancels every move that it safely can, so this one could not be cancelled.
                Stall::NotCancelled
            } else if let Some(id) = moving.added().find(|id| !self.is_active(*id)) {
                Stall::TargetDown(id)
            } else if let Some(id) = moving.added().find(|id| absences.is_copy_stalled(&moving.key, *id)) {
                Stall::NoProgress(id)
            } else if let Some(id) = partition.target().find(|id| !partition.isr.contains(id))
                && moving.added().all(|id| partition.isr.contains(&id))
            {
                Stall::KeptReplicaAbsent(id)
            } else {
                continue;
            };
            let leaving = moving.from.iter().filter(|id| !moving.to.contains(id));
            let (brokers, keys) = stalled.entry((moving.reason, stall)).or_default();
            brokers.extend(leaving);
            keys.push(partition.key.clone());
        }

        for ((reason, stall), (leaving, keys)) in stalled {
            let text = match stall {
                Stall::NoLeader => {
                    "moves have lost their leader and are stuck; start its broker, or if that is lost for good, \
                     `vltava partitions elect --unclean TOPIC:PARTITION` elects the incomplete copy"
                        .to_owned()
                }
                Stall::TargetDown(id) => format!("the copies to broker {id} wait until it returns or counts as lost"),
                Stall::NoProgress(id) => format!(
                    "the copies to broker {id} make no progress, although it runs; read its log, check that \
                     vltava.balancer.bytes.per.second is not tiny, or give them other targets with \
                     `vltava cluster drain {id}`"
                ),
                Stall::KeptReplicaAbsent(id) => format!(
                    "moves cannot end until broker {id}, which keeps its replicas, joins their ISR or counts as lost"
                ),
                Stall::NotCancelled => "moves continue, because the ISR or the ELR needs their new replicas".to_owned(),
            };
            // These two need an operator. The others end by themselves, when a broker returns, catches up or times out,
            // or the copy ends.
            if matches!(stall, Stall::NoLeader | Stall::NoProgress(_)) {
                self.block_at(leaving, reason, text, keys);
            } else {
                self.wait_at(leaving, reason, text);
            }
        }
    }

    /// One wait for each kind of obstacle.
    pub(super) fn wait_for_obstacles(&mut self, blocked: impl IntoIterator<Item = Blocked>) {
        let mut kinds: BTreeMap<(Reason, Obstacle), Vec<Blocked>> = BTreeMap::new();
        for partition in blocked {
            kinds.entry((partition.reason, partition.obstacle)).or_default().push(partition);
        }
        let lacks_report =
            self.cluster.brokers.iter().any(|broker| broker.is_active && self.report(broker.id).is_none());

        for ((reason, obstacle), all) in kinds {
            let leaving: BTreeSet<NodeId> =
                all.iter().flat_map(|partition| partition.leaving.iter().copied()).collect();
            let cause = match obstacle {
                // The broker without a disk report may be able to take the replicas, and another wait names it.
                Obstacle::TooFewBrokers | Obstacle::TooFewRacks if lacks_report => continue,
                Obstacle::BrokerDown(id) | Obstacle::KeepsLostReplica(id) => {
                    format!("a replica on broker {id} is down too; start that broker, or drain it")
                }
                Obstacle::KeepsCordonedReplica(id) => format!("broker {id} is cordoned"),
                Obstacle::MissingRack(id) => format!("broker {id} has no broker.rack"),
                Obstacle::NoLeader => "there is no leader to copy from".to_owned(),
                Obstacle::TooFewBrokers => match self.stopped_target(&leaving) {
                    Some(id) => format!("no other running broker can take a replica; start broker {id}, or add one"),
                    None => "no other broker can take a replica; add one".to_owned(),
                },
                Obstacle::TooFewRacks => {
                    format!("a move would leave fewer racks; {}", self.rack_remedy(&all, &leaving))
                }
                Obstacle::NoSpace(id) => format!("broker {id} has too little disk space"),
            };

            let subject = if all.len() == 1 { "1 partition".to_owned() } else { format!("{} partitions", all.len()) };
            let mut text = format!("{subject} cannot move: {cause}");
            let rejecting = all.iter().filter(|partition| partition.rejects_writes).count();
            if rejecting > 0 {
                text += &format!("; until then, acks=all writes fail in {rejecting} of them");
            }
            self.block_at(leaving, reason, text, all.into_iter().filter_map(|blocked| blocked.key));
        }
    }

    /// A broker that is down, and that could otherwise take the replicas of the `leaving` ones.
    fn stopped_target(&self, leaving: &BTreeSet<NodeId>) -> Option<NodeId> {
        let stopped = self.cluster.brokers.iter().filter(|broker| !broker.is_active && !broker.is_cordoned);
        stopped.map(|broker| broker.id).find(|id| !leaving.contains(id) && !self.is_draining(*id))
    }

    /// Advises where to add brokers so that the partitions keep their number of racks. If the `leaving` brokers are
    /// down or being drained, it also offers a drain that ignores racks.
    fn rack_remedy(&self, blocked: &[Blocked], leaving: &BTreeSet<NodeId>) -> String {
        let rack_of = |partition: &Blocked| self.brokers.get(&partition.stranded?)?.rack.as_deref();
        let racks = Vec::from_iter(blocked.iter().filter_map(rack_of).collect::<BTreeSet<&str>>());
        let remedy = format!("add a broker in rack {}", racks.join(" and one in rack "));

        // A drain would also empty a broker that has only lost a directory, so it is not offered then.
        if leaving.iter().any(|id| self.is_active(*id) && !self.is_draining(*id)) {
            return remedy;
        }
        let ids = leaving.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
        // With --ignore-racks the command moves the replicas itself, so the balancer's rate would not apply. The advice
        // therefore passes that rate as --throttle.
        let command =
            format!("`vltava cluster drain {ids} --ignore-racks --throttle {}`", self.settings.bytes_per_second);
        if leaving.iter().any(|id| self.is_draining(*id)) {
            format!("{remedy}, or cancel the drain and run {command}")
        } else {
            format!("{remedy}, or run {command}")
        }
    }
}
