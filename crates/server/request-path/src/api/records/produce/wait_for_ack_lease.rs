//! The last wait of a Produce response: for the leader's acknowledgement lease.
//!
//! While the lease holds, the controller cannot have elected another leader (`replica-manager/partition/ack_lease.rs`).
//! Without it, a leader that is cut off would keep acknowledging records that its successor lacks.
//!
//! All partitions of a request pass in one check just before the response, so that a wait for one does not outdate the
//! result of another.

use std::time::Duration;

use types::{Backoff, ErrorCode};

use super::results::Results;
use super::wait_for_acks::Pending;
use crate::request::Context;

/// The pauses between checks. They double.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(50);
/// Apache Kafka ignores the request's timeout with `acks=1`, so a client may have set none.
pub(super) const MIN_TIMEOUT_MS: i32 = 10_000;
/// A write fails when the leader has been rejecting new ones for this many checks. They are counted instead of timed,
/// so that a broker that wakes from a pause can renew its lease first.
const MAX_REJECTING_CHECKS: u32 = 12;

/// Returns true if no batch must wait. Batches that fail get their error, and leave the list.
pub(super) fn check_ack_lease(context: &Context, batches: &mut Vec<Pending>, results: &mut Results) -> bool {
    // This first check gives up on no batch.
    batches.is_empty() || first_undecided(context, batches, results, |_| None).is_none()
}

/// Waits until each batch has passed or failed.
pub(super) async fn wait_for_ack_lease(context: &Context, batches: &mut Vec<Pending>, results: &mut Results) {
    context.node.detector.lease.acks.delayed_responses.add(1);
    let deadline = context.node.deadline_in(results.timeout_ms().max(MIN_TIMEOUT_MS));
    let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE);
    let mut rejecting_checks = 0;

    loop {
        // The pauses must have grown to their maximum too, so that a batch gets several checks even if the deadline has
        // passed at once.
        let is_late = tasks::now() >= deadline && backoff.is_at_max();
        let give_up = |batch: &Pending| {
            // Another broker may be the leader by now, and this error sends the producer to fresh metadata.
            if rejecting_checks >= MAX_REJECTING_CHECKS && is_rejecting_writes(batch) {
                return Some(ErrorCode::NotLeaderOrFollower);
            }
            is_late.then_some(ErrorCode::RequestTimedOut)
        };
        let Some(index) = first_undecided(context, batches, results, give_up) else { return };

        let undecided = &batches[index];
        rejecting_checks = if is_rejecting_writes(undecided) { rejecting_checks + 1 } else { 0 };
        let pause = backoff.next_delay(context.node.random.next_u64());
        // Replication or the end of this broker's leadership ends the wait early. Nothing signals a renewal of the
        // lease, so the pause limits the wait. Either way, the next check decides.
        tasks::timeout(pause, undecided.partition.wait_for_ack_lease_state(undecided.records)).await;
    }
}

/// Whether the partition would reject a new `acks=1` write, because this broker does not lead it or may have been
/// replaced.
fn is_rejecting_writes(batch: &Pending) -> bool {
    // These are the arguments of a producer's `acks=1` write: it is not tied to one period of leadership, and does not
    // need `min.insync.replicas`.
    let any_term = None;
    let needs_isr = false;
    batch.partition.term_to_append(any_term, needs_isr).is_err()
}

/// Checks all batches once. Removes those that fail, and returns the index of the first that must wait. `give_up` may
/// end a batch's wait with an error.
fn first_undecided(
    context: &Context,
    batches: &mut Vec<Pending>,
    results: &mut Results,
    give_up: impl Fn(&Pending) -> Option<ErrorCode>,
) -> Option<usize> {
    let now = context.node.clock.monotonic();
    let mut kept = 0;
    let mut undecided = None;

    batches.retain(|batch| {
        // `Some` is the batch's final error code, and `None` means that it must wait. `ErrorCode::None` means that no
        // other leader can lack its records, for example because the lease holds. `batch.records` has the batch's end
        // offset, and the period of leadership in which it was appended.
        match batch.partition.ack_lease_state(batch.records, now).or_else(|| give_up(batch)) {
            // A batch that passes stays in the list, so that the final check covers all batches at one moment.
            Some(ErrorCode::None) => {}
            Some(code) => {
                // The batch stays in the log, but the error replaces its result at `slot`, its position in the
                // response.
                results.revoke(context, batch.slot, &batch.partition, code);
                return false;
            }
            // `kept` is the batch's index after the removals.
            None => undecided = undecided.or(Some(kept)),
        }
        kept += 1;
        true
    });
    undecided
}
