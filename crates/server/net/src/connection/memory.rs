//! The memory accounting of a connection, and the limits that decide whether it may start another request.

use runtime::heap::Meter;
use tokio::time::Instant;

use super::Connection;
use crate::Service;
use crate::backlog::Backlog;

/// Replaces [`Bounds::outbox_bytes`](super::Bounds::outbox_bytes) while a connection handles one request at a time.
const REDUCED_OUTBOX_BYTES: usize = 64 * 1024;

impl<S: Service> Connection<'_, S> {
    /// This is all of the connection's backpressure: while it is false, the socket is not read.
    pub(super) fn can_start_request(&self) -> bool {
        if self.backlog.exceeds_budget() || self.service.is_behind(&self.session) {
            return false;
        }

        // A frame that holds a part of the request budget is read to its end even so, because others need that memory.
        let is_throttled = self.throttle.is_some() || self.in_flight.has_throttled_response();
        if is_throttled && !self.frames.holds_budget() {
            return false;
        }

        let unsent_bytes = self.outbox.bytes() + self.in_flight.completed_bytes();
        if self.is_authenticated() && !self.is_response_budget_exhausted() {
            self.in_flight.len() < self.bounds.in_flight_requests && unsent_bytes < self.bounds.outbox_bytes
        } else {
            self.in_flight.is_empty() && unsent_bytes < REDUCED_OUTBOX_BYTES
        }
    }

    fn is_authenticated(&self) -> bool {
        self.timeouts.authentication_deadline.is_none()
    }

    fn is_response_budget_exhausted(&self) -> bool {
        let budget = &self.bounds.response_budget;
        budget.is_above(budget.limit().saturating_sub(1))
    }

    /// Switches to the normal limits once the client has authenticated, and to the budgets of peers once it is known
    /// to be another node. Any request can change that, so this runs before each frame.
    pub(super) fn update_limits(&mut self) {
        if !self.is_authenticated() {
            if !self.service.is_admitted(&self.session) {
                return;
            }
            self.timeouts.authentication_deadline = None;
            self.holding.admit();
            self.frames.admit(self.bounds.frame_bytes, self.bounds.request_budget.clone());
        }

        if !self.is_peer
            && let Some(budgets) = self.service.peer_budgets(&self.session)
        {
            self.is_peer = true;
            self.holding.mark_as_peer();
            self.frames.admit(self.bounds.frame_bytes, budgets.requests.clone());
            self.backlog = Backlog::new(budgets.answers.clone());
            self.bounds.response_budget = budgets.answers.clone();
        }
    }

    /// Runs `receive`, and charges the requests that it leaves in flight with what it allocated: the decoded requests,
    /// and the buffers that they keep alive.
    pub(super) fn charging_new_requests<T>(&mut self, receive: impl FnOnce(&mut Self) -> T) -> T {
        let meter = Meter::start();
        let buffers_before = self.buffer_memory();
        let first_new = self.in_flight.len();

        let received = receive(self);

        // The connection's own buffers are reported separately.
        let allocated = meter.taken() - (self.buffer_memory() - buffers_before);
        self.in_flight.charge(first_new, usize::try_from(allocated).unwrap_or(0));
        received
    }

    fn buffer_memory(&self) -> isize {
        (self.frames.memory() + self.outbox.memory()).cast_signed()
    }

    /// Reports the connection's memory to the response budget, and to the node, which closes connections at its limit.
    pub(super) fn report_memory(&mut self) {
        let responses = self.outbox.memory() + self.in_flight.completed_memory();
        self.backlog.set_memory(responses);
        if self.backlog.is_large() {
            let now = Instant::now();
            self.backlog.note_sent(self.outbox.total_sent(), now);
            self.timeouts.watch_for_stall(now);
        }

        let state = self.stream.memory() + self.service.memory(&self.session);
        let requests = self.frames.memory() + self.in_flight.request_memory();
        self.holding.set(state + requests + responses);
    }
}
