//! Replacing lost replicas, and those on brokers that are drained.
//!
//! The *balancer* runs in rounds on the active controller, and starts reassignments, called *moves*, by itself. A
//! replica is *lost* once its broker has been down, or it has been outside the ISR, for too long. An operator *drains*
//! a broker to have all its replicas moved away. A `Layout` is a working copy of the assignments, in which moves are
//! planned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{NodeId, SharedSort, TopicPartition};

use super::absences::{Absences, Cause};
use super::waits::Blocked;
use super::{Balancer, Context, PartitionState, remaining};
use crate::plan::layout::Layout;
use crate::plan::replicas::replacement;
use crate::plan::{self, Obstacle, Reason};

impl Balancer {
    /// Starts the moves that replace lost and drained replicas, and reports the partitions for which that is not
    /// possible. `brokers` and `partitions` are the cluster in the planner's form, the latter in the cluster's order.
    pub(super) fn replace_replicas(
        &mut self,
        context: &mut Context<'_>,
        brokers: &[plan::Broker],
        partitions: &[plan::Partition],
    ) {
        let states = &context.cluster.partitions;
        let may_heal = self.may_heal(context);
        // During a large outage no replica counts as lost, but drains continue. A partition's `target` is the replicas
        // that it has once any reassignment is complete.
        let is_lost = |state: &PartitionState, id: NodeId| may_heal && self.is_lost(context, state, id);
        let is_leaving = |state: &PartitionState, id: NodeId| is_lost(state, id) || context.is_draining(id);
        if !states.iter().any(|state| state.target().any(|id| is_leaving(state, id))) {
            return;
        }

        // Each entry of `brokers` says whether that broker may take replicas, so the layout needs no list of leaving
        // ones.
        let no_leaving_brokers = &[];
        let mut layout = Layout::new(brokers, partitions, no_leaving_brokers);
        let mut due = Vec::new();
        // The layout has its own order of partitions. `origin` is a partition's index in the input.
        for (partition, &origin) in layout.origins.iter().enumerate() {
            let state = &states[origin];
            if state.target().any(|id| is_leaving(state, id)) {
                let reason = if state.target().any(|id| is_lost(state, id)) { Reason::Lost } else { Reason::Drain };
                due.push((reason, state, partition));
            }
        }
        // `Reason::Lost` sorts before `Reason::Drain`. Within each, the partitions with the smallest ISR are the most
        // endangered, so their moves start first.
        due.shared_sort_by_key(|(reason, state, _)| (*reason, state.isr.len()));

        // A partition whose move this round cancels is planned again in a later round.
        let cancelled: BTreeSet<_> = context.round.cancels.iter().map(|(moving, _)| &moving.key).collect();
        let mut moves = Vec::new();
        let mut obstacles = Vec::new();
        // The partitions that another client is reassigning, and the brokers that they should leave.
        let mut of_others: BTreeMap<Reason, (BTreeSet<NodeId>, Vec<TopicPartition>)> = BTreeMap::new();
        for (reason, state, partition) in due.into_iter().filter(|(_, state, _)| !cancelled.contains(&state.key)) {
            let leaving: Vec<NodeId> = state.target().filter(|id| is_leaving(state, *id)).collect();
            // Only the balancer's own moves have a `state.reason`. It never changes another client's reassignment.
            if state.is_reassigning() && state.reason.is_none() {
                let (brokers, keys) = of_others.entry(reason).or_default();
                brokers.extend(leaving);
                keys.push(state.key.clone());
                continue;
            }

            // The layout records this reason in the moves that it makes next.
            layout.reason = reason;
            if let Err((obstacle, stranded)) = replace(context, &mut layout, partition, state, leaving.clone()) {
                // The report says whether the partition rejects writes. As in Kafka, `min.insync.replicas` is capped at
                // the number of replicas, without those that are being added.
                let min_isr = state.min_isr.min(state.established().count());
                let rejects_writes = state.leader.is_some() && state.isr.len() < min_isr;
                let key = Some(state.key.clone());
                obstacles.push(Blocked { reason, obstacle, key, leaving, stranded, rejects_writes });
            }
            // `move_of` returns the planned change, if any. After an obstacle, it may still replace some replicas.
            moves.extend(layout.move_of(partition));
        }

        // `admit` starts the moves in this order. One whose targets are busy with other copies is left to a later
        // round. The other calls report why partitions cannot move: a `wait` ends by itself, and a `block` needs an
        // operator.
        context.admit(moves);
        context.wait_for_obstacles(obstacles);
        for (reason, (leaving, keys)) in of_others {
            let text = "another client's reassignments hold partitions; `vltava cluster rebalance --cancel` ends them";
            context.block_at(leaving, reason, text.to_owned(), keys);
        }
    }

    /// Whether lost replicas may be replaced in this round. It also reports the brokers that will soon count as lost.
    /// If over a third of the brokers are down, the cause is likely to be the network or a zone, and copying would
    /// overload the rest.
    fn may_heal(&mut self, context: &mut Context<'_>) -> bool {
        let partitions = &context.cluster.partitions;
        self.wait_for_catching_up(context);
        // `first_losses` gives, for each broker, the time when its first replica that is absent for this cause counts
        // as lost.
        let failed_directories = self.absences.first_losses(context, Cause::FailedDirectory);
        if self.down_since.is_empty() && failed_directories.is_empty() {
            return true;
        }

        // Only the brokers that have replicas count toward the third.
        let mut holders: BTreeSet<NodeId> = BTreeSet::new();
        for partition in partitions.iter() {
            holders.extend(&partition.replicas);
        }
        let down = self.down_since.iter().filter(|(id, _)| holders.contains(id));

        let count = down.clone().count();
        let all = holders.len();
        if 3 * count > all {
            let text = format!(
                "{count} of the {all} brokers with replicas are down, which is over a third; drain those that are gone for good"
            );
            context.block(Reason::Lost, text);
            self.large_outage_at = Some(context.now);
            // The brokers that return will need time to catch up, so the replicas' timers start again.
            self.absences = Absences::default();
            return false;
        }

        // After a long outage the brokers return one by one, and the last ones have passed the timeout already.
        // So they get a grace period, which is five minutes by default.
        let resumes_at = self.large_outage_at.map_or(Duration::ZERO, |at| at + context.settings.calm());
        if context.now < resumes_at {
            let left = remaining(resumes_at - context.now);
            context
                .wait(Reason::Lost, format!("over a third of the brokers were down; the rest have {left} to return"));
            return false;
        }

        let absent = self.absences.first_losses(context, Cause::BrokerDown);
        // A broker's outage and each replica's absence have separate timers, and the one that ends first decides.
        for (&id, &since) in down {
            let timed_out_at = since + context.settings.broker_timeout;
            let lost_at = absent.get(&id).map_or(timed_out_at, |lost_at| timed_out_at.min(*lost_at));
            self.wait_for_loss(context, id, lost_at, "is down, and counts");
        }
        for (id, lost_at) in failed_directories {
            let state = "has a replica whose log directory has failed or was replaced; it counts";
            self.wait_for_loss(context, id, lost_at, state);
        }
        true
    }

    /// Reports the running brokers whose replicas have been behind for a broker timeout. A shorter time is normal.
    fn wait_for_catching_up(&self, context: &mut Context<'_>) {
        if self.absences.is_lag_widespread() {
            let text =
                "over a third of the brokers run but have replicas that do not catch up, so these are not replaced";
            return context.block(Reason::Lost, text.to_owned());
        }
        for (id, lost_at) in self.absences.first_losses(context, Cause::Behind) {
            // Subtracting the catch-up timeout gives the time at which the replica was first seen behind.
            if context.has_timed_out(lost_at.saturating_sub(context.settings.catch_up_timeout())) {
                self.wait_for_loss(context, id, lost_at, "runs, but has a replica that does not catch up; it counts");
            }
        }
    }

    /// Reports the time until a broker's replicas count as lost, unless they are being replaced anyway, as those of a
    /// broker that is drained or keeps restarting are. `state` is the middle of that sentence.
    fn wait_for_loss(&self, context: &mut Context<'_>, id: NodeId, lost_at: Duration, state: &str) {
        let left = lost_at.saturating_sub(context.now);
        if !left.is_zero() && !context.is_draining(id) && !self.absences.is_in_crash_loop(id) {
            context.wait_at([id], Reason::Lost, format!("broker {id} {state} as lost in {}", remaining(left)));
        }
    }
}

/// Replaces these replicas in one move. After an error, the layout has what can be done nevertheless. The error
/// names the broker whose replica has no target, if that is the obstacle.
fn replace(
    context: &Context<'_>,
    layout: &mut Layout<'_>,
    partition: usize,
    state: &PartitionState,
    mut leaving: Vec<NodeId>,
) -> Result<(), (Obstacle, Option<NodeId>)> {
    if state.leader.is_none() {
        return Err((Obstacle::NoLeader, None));
    }
    // A move may not complete while a replica that stays is offline.
    if let Some(id) = state.target().find(|id| !leaving.contains(id) && !context.is_online(state, *id)) {
        return Err((Obstacle::KeepsLostReplica(id), None));
    }
    // The offline replicas are replaced first.
    leaving.shared_sort_by_key(|id| context.is_online(state, *id));

    // A broker that has the partition already is no target, or a lost replica could be chosen in place of another. The
    // exception is a replica in the ISR that a running move was going to remove. It can stay, which copies nothing.
    let may_stay = |id: &NodeId| state.leaving_in_isr().any(|leaving| leaving == *id);
    let unsuitable: Vec<NodeId> = state.replicas.iter().copied().filter(|id| !may_stay(id)).collect();

    let before = layout.replicas[partition].clone();
    for id in leaving {
        let Some(&from) = before.iter().find(|&&broker| layout.brokers[broker].id == id) else { continue };
        match replacement(layout, partition, from, &unsuitable) {
            Ok(to) => layout.relocate(partition, from, to),
            // The offline replicas have their replacements by now, so the move is useful although this replica stays.
            Err(obstacle) if context.is_online(state, id) => return Err((obstacle, Some(id))),
            // The move would keep an offline replica and might never complete, so all its changes are taken back.
            Err(obstacle) => {
                layout.assign(partition, before);
                return Err((obstacle, Some(id)));
            }
        }
    }
    Ok(())
}
