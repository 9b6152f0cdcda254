//! The part of a Produce response that waits for the leader's acknowledgement lease (`partition/ack_lease.rs`).
//!
//! Behaviour: all partitions of a request pass in one check just before the response, so that a wait for one does not
//! outdate the result for another.

use std::time::Duration;

use types::{Backoff, ErrorCode};

use super::produce::Waiting;
use crate::request::Context;

/// The pauses between checks. They double.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(50);
/// Apache Kafka ignores the request's timeout with `acks=1`, so a client may have set none.
const MIN_TIMEOUT_MS: i32 = 10_000;
/// A write fails when the leader has been rejecting new ones for this many checks. They are counted instead of timed,
/// so that a broker that wakes from a pause can renew its lease first.
const MAX_REJECTING_CHECKS: u32 = 12;

/// Removes the partitions that fail, and returns the index of one that must wait.
pub(super) fn check(
    context: &Context,
    leased: &mut Vec<Waiting>,
    mut fail: impl FnMut(&Waiting, ErrorCode),
    gives_up: impl Fn(&Waiting) -> Option<ErrorCode>,
) -> Option<usize> {
    let now = context.node.clock.monotonic();
    let (mut kept, mut undecided) = (0, None);
    leased.retain(|it| {
        match it.on.lease_state(it.records, now).or_else(|| gives_up(it)) {
            Some(ErrorCode::None) => {}
            Some(code) => {
                fail(it, code);
                return false;
            }
            None => undecided = undecided.or(Some(kept)),
        }
        kept += 1;
        true
    });
    undecided
}

/// Waits until no partition is undecided.
pub(super) async fn wait(
    context: &Context,
    mut leased: Vec<Waiting>,
    timeout_ms: i32,
    mut fail: impl FnMut(&Waiting, ErrorCode),
) {
    let deadline = context.node.deadline_in(timeout_ms.max(MIN_TIMEOUT_MS));
    context.node.detector.lease.acks.delayed_responses.add(1);
    let is_rejecting = |it: &Waiting| it.on.term_to_append(None, false).is_err();
    let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE);
    let mut rejecting_checks = 0;
    loop {
        let is_late = tasks::now() >= deadline && backoff.is_at_max();
        let gives_up = |it: &Waiting| {
            let is_rejected = rejecting_checks >= MAX_REJECTING_CHECKS && is_rejecting(it);
            is_rejected.then_some(ErrorCode::NotLeaderOrFollower).or(is_late.then_some(ErrorCode::RequestTimedOut))
        };
        let Some(index) = check(context, &mut leased, &mut fail, gives_up) else { return };
        let undecided = &leased[index];
        rejecting_checks = if is_rejecting(undecided) { rejecting_checks + 1 } else { 0 };
        let pause = backoff.next_delay(context.node.random.next_u64());
        tasks::timeout(pause, undecided.on.lease_decided(undecided.records)).await;
    }
}
