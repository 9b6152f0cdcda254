//! Cancelling the balancer's own moves. A reassignment of another client is never changed.
//!
//! The *balancer* runs in the active controller, and reassigns partitions by itself. A *move* is one such reassignment.
//! A broker is *drained* if the operator has requested that all its replicas move away.

use super::{Balancer, Context, PartitionState};
use crate::plan::Reason;

/// A copy to a broker whose disks are this full is cancelled.
const CANCEL_PERCENT: u64 = 90;

impl Balancer {
    /// Adds to the round each move that has a cause to be cancelled, unless that would endanger its partition.
    pub(super) fn cancel_moves(&self, context: &mut Context<'_>) {
        // Only the balancer's own reassignments have a `reason`. `own_move` describes such a reassignment as a `Move`.
        for partition in context.cluster.partitions.iter().filter(|partition| partition.reason.is_some()) {
            let cause = self.cause_to_cancel(context, partition).filter(|_| is_harmless_to_cancel(partition));
            context.round.cancels.extend(partition.own_move().zip(cause));
        }
    }

    /// Why the partition's move should be cancelled, as text for the operator; `None` if it should continue.
    fn cause_to_cancel(&self, context: &Context<'_>, partition: &PartitionState) -> Option<&'static str> {
        if !context.settings.is_enabled {
            return Some("the balancer is off");
        }
        // `report` is the broker's report of its disks, if that is current. `sum` treats its uncordoned disks as one.
        let is_full = |id| context.report(id).is_some_and(|report| report.disks.sum().used_percent() >= CANCEL_PERCENT);
        // `target` gives the replicas after the move. This loop visits the new ones among them, which the returned
        // texts call the move's targets.
        for id in partition.target().filter(|id| partition.adding.contains(id)) {
            // A replica is lost if it has been down or outside the ISR for too long.
            if self.is_lost(context, partition, id) {
                return Some("its target is lost");
            } else if context.is_draining(id) {
                return Some("its target is being drained");
            } else if is_full(id) && !partition.isr.contains(&id) {
                // A replica in the ISR has finished its copy, so this applies only to one that is still copying.
                return Some("its target's disk is nearly full");
            }
        }

        // A move is also pointless if the replicas that it removes can stay after all. `established` gives the replicas
        // from before the move.
        let mut leaving = partition.established().filter(|id| partition.removing.contains(id));
        // `reason` is why the balancer has started the move: `Lost` to replace a lost replica, and `Drain` to empty a
        // drained broker.
        match partition.reason? {
            Reason::Lost => {
                // A broker in a crash loop keeps restarting. An idle replica joins the ISR after each start, so that
                // does not prove a recovery.
                let may_stay = |id| !context.is_draining(id) && !self.absences.is_in_crash_loop(id);
                let is_back = leaving.all(|id| partition.isr.contains(&id) && may_stay(id));
                is_back.then_some("the lost replica is in the ISR again")
            }
            Reason::Drain => {
                let may_stay = leaving.all(|id| !context.is_draining(id) && !self.is_lost(context, partition, id));
                may_stay.then_some("the drain was cancelled")
            }
            // A move for another reason, such as a full disk or an uneven load, has no further cause to be cancelled.
            _ => None,
        }
    }
}

/// A cancellation deletes the new replicas. Those in the ISR or the ELR may be needed for the records, or for further
/// writes. Such a move continues, and `replace.rs` gives it another target if it has lost one.
fn is_harmless_to_cancel(partition: &PartitionState) -> bool {
    let remaining_isr = partition.established().filter(|id| partition.isr.contains(id)).count();
    let deletes_eligible = partition.adding.iter().any(|id| partition.elr.contains(id));
    // The ISR that remains must keep `min.insync.replicas`, or its present size if that is smaller, and must not be
    // empty.
    partition.leader.is_some()
        && !deletes_eligible
        && remaining_isr >= partition.min_isr.min(partition.isr.len()).max(1)
}
