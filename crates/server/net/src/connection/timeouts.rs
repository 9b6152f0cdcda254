//! Closes a connection that is idle, does not authenticate, lingers, or stalls while it holds memory that others need.
//!
//! All these timeouts share one timer. Requests only record the time, and the deadlines are computed when the timer
//! expires, so a busy connection does not touch the timer.
//!
//! A connection lingers when it reads no more requests, but still has responses to send.

use std::pin::{Pin, pin};
use std::task::Context;
use std::time::Duration;

use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};

use super::Connection;
use super::files::READ_TIME;
use crate::Service;
use crate::end::End;

/// While other connections wait for memory, a client has this long to complete a frame, or to read some of its
/// responses.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The check interval while a connection has an incomplete frame, has many unread responses, or lingers.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A client that has closed its side has this long to read the remaining responses.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// Keeps the timer from spinning when the idle timeout has passed, but a request is still in flight.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The check interval for a connection without any deadline.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The timer, and the timestamps from which the deadlines are computed.
pub(super) struct Timeouts {
    timer: Pin<Box<Sleep>>,
    /// The timer has the connection's waker, which never changes.
    has_waker: bool,
    /// When the client last sent or read something.
    pub(super) last_active: Instant,
    /// `None` once the client has authenticated, or if it does not have to.
    pub(super) authentication_deadline: Option<Instant>,
    /// When the connection began to wait for the rest of the current frame.
    incomplete_since: Option<Instant>,
    /// While many responses are unsent: the total bytes sent on the connection, and when that total was first seen.
    last_read: Option<(u64, Instant)>,
}

impl Timeouts {
    /// `idle` and `authentication` are the timeouts that apply, if any.
    pub(super) fn new(now: Instant, idle: Option<Duration>, authentication: Option<Duration>) -> Timeouts {
        let first_check = idle.into_iter().chain(authentication).min().unwrap_or(STALL_CHECK_INTERVAL);
        Timeouts {
            timer: Box::pin(sleep_until(now + first_check)),
            has_waker: false,
            last_active: now,
            authentication_deadline: authentication.map(|timeout| now + timeout),
            incomplete_since: None,
            last_read: None,
        }
    }

    /// Returns true if the timer has expired. Otherwise it wakes the task when it does.
    #[inline]
    fn has_expired(&mut self, context: &mut Context<'_>) -> bool {
        // A poll would register the same waker again, which a connection would do twice for each request.
        if self.has_waker && !self.timer.is_elapsed() {
            return false;
        }

        // With tokio's budget used up, a constrained poll would return without registering the waker.
        let has_expired = pin!(unconstrained(self.timer.as_mut())).poll(context).is_ready();
        self.has_waker = !has_expired;
        has_expired
    }

    /// A timer that has expired has used up its waker, so the next check polls it again.
    fn reset_timer(&mut self, deadline: Instant) {
        self.timer.as_mut().reset(deadline);
        self.has_waker = false;
    }

    /// Starts or ends the timeout of the next frame. `is_new` means that a frame was completed since the last call.
    pub(super) fn track_frame(&mut self, is_incomplete: bool, is_new: bool, now: Instant) {
        if !is_incomplete {
            self.incomplete_since = None;
        } else if is_new || self.incomplete_since.is_none() {
            self.incomplete_since = Some(now);
            self.schedule_stall_check(now);
        }
    }

    /// Gives an incomplete frame its full timeout again.
    pub(super) fn restart_frame(&mut self, now: Instant) {
        if let Some(since) = &mut self.incomplete_since {
            *since = now;
        }
    }

    /// Starts or continues the timeout of a client that has many responses to read.
    pub(super) fn track_unread_responses(&mut self, total_sent: u64, now: Instant) {
        self.last_read.get_or_insert((total_sent, now));
        self.record_sent(total_sent, now);
        self.schedule_stall_check(now);
    }

    pub(super) fn clear_unread_responses(&mut self) {
        self.last_read = None;
    }

    /// Any byte that the client has read restarts the timeout of its unread responses.
    fn record_sent(&mut self, total_sent: u64, now: Instant) {
        if self.last_read.is_some_and(|(before, _)| before != total_sent) {
            self.last_read = Some((total_sent, now));
        }
    }

    fn unread_since(&self) -> Option<Instant> {
        self.last_read.map(|(_, since)| since)
    }

    fn schedule_stall_check(&mut self, now: Instant) {
        self.schedule_check_by(now + STALL_CHECK_INTERVAL);
    }

    pub(super) fn schedule_check_by(&mut self, latest: Instant) {
        if self.timer.deadline() > latest {
            self.reset_timer(latest);
        }
    }
}

impl<S: Service> Connection<'_, S> {
    /// Fails if a timeout has expired.
    #[inline]
    pub(super) fn check_timeouts(&mut self, context: &mut Context<'_>) -> Result<(), End> {
        // The check sets the timer again, and the next iteration polls it so that it wakes this task.
        while self.timeouts.has_expired(context) {
            self.check_deadlines()?;
        }
        Ok(())
    }

    /// Runs when the timer has expired. Fails with the reason to close the connection if a timeout has expired too, and
    /// otherwise sets the timer again.
    #[cold]
    fn check_deadlines(&mut self) -> Result<(), End> {
        let now = Instant::now();
        if self.frame_waits_for_broker() {
            self.timeouts.restart_frame(now);
        }
        // The client may have read responses since the last check.
        self.timeouts.record_sent(self.outbox.total_sent(), now);
        // Responses can keep segment files open. This reports those files to the node while the client does not read.
        self.report_unsent_files(now);
        // The client may have authenticated with its last request. This then clears the authentication deadline.
        self.update_limits();

        if let Some(end) = self.expired_timeout(now) {
            return Err(end);
        }
        let next_check = self.next_check(now);
        self.timeouts.reset_timer(next_check);
        Ok(())
    }

    /// Stops reading. The client still gets the responses to the requests in flight.
    /// The connection then ends with the reason `end`.
    pub(super) fn linger(&mut self, end: End, context: &mut Context<'_>) -> Result<(), End> {
        // `closed` reports that the peer has closed its side. After an invalid frame, the peer is still connected.
        if matches!(end, End::Peer) {
            self.service.closed(&self.session);
        }
        self.ending = Some(end);

        let now = Instant::now();
        self.timeouts.last_active = now;
        self.timeouts.reset_timer(now + LINGER_TIMEOUT);
        // The poll makes the timer wake this task.
        self.check_timeouts(context).map_err(|_| End::Peer)
    }

    /// A client that reads a response is not idle. Reading does not extend the linger time.
    pub(super) fn record_response_read(&mut self) {
        if self.ending.is_some() {
            return;
        }

        let now = Instant::now();
        self.timeouts.last_active = now;
        // The request may have given the session an idle timeout that expires before the timer does.
        if let Some(idle_timeout) = self.service.idle_timeout(&self.session) {
            self.timeouts.schedule_check_by(now + idle_timeout);
        }
    }

    /// Returns true if the broker has stopped reading. That time does not count towards the frame's timeout, unless the
    /// client caused the stop by not reading its responses while its frame holds a part of the memory budget.
    fn frame_waits_for_broker(&self) -> bool {
        let is_client_at_fault = self.outbox.bytes() > 0 && self.frames.holds_budget();
        self.memory_request.is_some() || (!self.can_start_request() && !is_client_at_fault)
    }

    /// The reason to close the connection, if a timeout has expired. A stall counts only while the memory budget is
    /// contended: more than half of it is in use, or another connection waits for it.
    fn expired_timeout(&self, now: Instant) -> Option<End> {
        let is_stalled = |since: Option<Instant>| since.is_some_and(|since| now - since > STALL_TIMEOUT);
        let inactive = now - self.timeouts.last_active;

        if self.is_half_closed() && inactive >= LINGER_TIMEOUT {
            Some(End::Peer)
        } else if is_stalled(self.timeouts.incomplete_since) && self.frames.budget().is_contended() {
            Some(End::Stalled)
        } else if is_stalled(self.timeouts.unread_since()) && self.bounds.response_budget.is_contended() {
            Some(End::UnreadResponses)
        } else if self.timeouts.authentication_deadline.is_some_and(|deadline| now >= deadline) {
            Some(End::AuthenticationTimeout)
        } else if self.in_flight.is_empty() && self.idle_timeout().is_some_and(|timeout| inactive >= timeout) {
            Some(End::Idle)
        } else {
            None
        }
    }

    /// The time of the next check: the earliest at which a timeout can expire, or open files must be reported.
    fn next_check(&self, now: Instant) -> Instant {
        let may_stall = self.timeouts.incomplete_since.is_some() || self.timeouts.last_read.is_some();
        let next = if may_stall || self.is_half_closed() {
            now + STALL_CHECK_INTERVAL
        } else if let Some(idle_timeout) = self.idle_timeout() {
            (self.timeouts.last_active + idle_timeout).max(now + MIN_CHECK_INTERVAL)
        } else {
            now + MAX_CHECK_INTERVAL
        };

        // `unsent_files` is set while unread responses keep files open (`files.rs`). Those are checked every
        // `READ_TIME`.
        let next_report = self.unsent_files.as_ref().map(|_| now + READ_TIME);
        self.timeouts.authentication_deadline.into_iter().chain(next_report).fold(next, Instant::min)
    }

    /// The shorter of the listener's and the session's idle timeouts.
    fn idle_timeout(&self) -> Option<Duration> {
        self.bounds.idle_timeout.into_iter().chain(self.service.idle_timeout(&self.session)).min()
    }

    fn is_half_closed(&self) -> bool {
        matches!(self.ending, Some(End::Peer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn any_read_restarts_the_timeout_of_unread_responses() {
        let first = Instant::now();
        let later = first + Duration::from_secs(1);
        let mut timeouts = Timeouts::new(first, None, None);

        timeouts.record_sent(7, first);
        assert_eq!(timeouts.unread_since(), None, "no responses are unread");
        timeouts.track_unread_responses(7, first);
        timeouts.record_sent(7, later);
        assert_eq!(timeouts.unread_since(), Some(first));
        timeouts.record_sent(8, later);
        assert_eq!(timeouts.unread_since(), Some(later));
        timeouts.clear_unread_responses();
        assert_eq!(timeouts.unread_since(), None);
    }
}
