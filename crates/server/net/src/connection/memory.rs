//! The memory accounting of a connection, and the limits that decide whether it may start another request.
//!
//! A budget is a memory limit that all connections of the node share, and a permit is a reserved part of one.
//! Connections from other nodes of the cluster, the peers, have separate budgets.

use runtime::heap::Meter;
use tokio::time::Instant;

use super::Connection;
use crate::Service;

/// Replaces [`Bounds::outbox_bytes`](super::Bounds::outbox_bytes) while a connection handles one request at a time.
const REDUCED_OUTBOX_BYTES: usize = 64 * 1024;
/// Unsent responses up to this size need no permit. File slices take no memory, so most connections never need one.
const FREE_RESPONSE_BYTES: usize = 128 * 1024;

impl<S: Service> Connection<'_, S> {
    /// Returns true if another request may start. This is the connection's only backpressure: while it returns false,
    /// the socket is not read.
    pub(super) fn can_start_request(&self) -> bool {
        // `lacks_response_memory` means that the response budget could not cover the unsent responses. The service can
        // also hold back later requests behind one that is in flight, such as a Produce request that it expects to
        // throttle.
        if self.lacks_response_memory || self.service.blocks_later_requests(&self.session) {
            return false;
        }

        // A client over its quota is throttled while the timer `throttle` runs, and while the response that will start
        // it waits behind earlier ones. An incomplete frame that holds a permit of the request budget is still read to
        // its end, because other connections need that memory.
        let is_throttled = self.throttle.is_some() || self.in_flight.has_throttled_response();
        if is_throttled && !self.frames.holds_budget() {
            return false;
        }

        // The outbox has the responses that are being sent. Completed ones stay in `in_flight` until all earlier ones
        // are complete.
        let unsent_bytes = self.outbox.bytes() + self.in_flight.completed_bytes();
        // An unauthenticated client, and every client while the response budget is full, gets one request at a time.
        if self.is_authenticated() && !self.bounds.response_budget.is_full() {
            self.in_flight.len() < self.bounds.in_flight_requests && unsent_bytes < self.bounds.outbox_bytes
        } else {
            self.in_flight.is_empty() && unsent_bytes < REDUCED_OUTBOX_BYTES
        }
    }

    fn is_authenticated(&self) -> bool {
        self.timeouts.authentication_deadline.is_none()
    }

    /// Switches to the normal limits once the client has authenticated, and to the peer budgets once the client is
    /// known to be another node. Any request can change either condition, so this runs before each frame.
    pub(super) fn update_limits(&mut self) {
        if !self.is_authenticated() {
            if !self.service.is_authenticated(&self.session) {
                return;
            }
            self.timeouts.authentication_deadline = None;
            // The node stops counting the connection as unauthenticated, and its frames get the normal size limit.
            self.registration.admit();
            self.frames.admit(self.bounds.frame_bytes, self.bounds.request_budget.clone());
        }

        if !self.is_peer
            && let Some(budgets) = self.service.peer_budgets(&self.session)
        {
            self.is_peer = true;
            self.registration.mark_as_peer();
            self.frames.admit(self.bounds.frame_bytes, budgets.requests.clone());
            self.bounds.response_budget = budgets.responses.clone();
            // The permit belongs to the clients' budget. The next report takes one from the peer budget.
            self.release_response_memory();
        }
    }

    /// Runs `receive`, and charges its allocations to the new requests that are still in flight. These are the decoded
    /// requests, and the buffers that they keep alive.
    pub(super) fn charging_new_requests<T>(&mut self, receive: impl FnOnce(&mut Self) -> T) -> T {
        // The meter measures what this thread allocates, minus what it frees.
        let meter = Meter::start();
        let buffers_before = self.buffer_memory();
        let first_new = self.in_flight.len();

        let received = receive(self);

        // The connection's own buffers are reported separately.
        let allocated = meter.net_allocated() - (self.buffer_memory() - buffers_before);
        // A negative result means that more was freed than allocated, and charges nothing.
        self.in_flight.charge(first_new, usize::try_from(allocated).unwrap_or(0));
        received
    }

    fn buffer_memory(&self) -> isize {
        (self.frames.memory() + self.outbox.memory()).cast_signed()
    }

    /// Reports the connection's memory to the response budget, and to the node, which closes connections at its limit.
    pub(super) fn report_memory(&mut self) {
        let responses = self.outbox.memory() + self.in_flight.completed_memory();
        if responses > FREE_RESPONSE_BYTES {
            // The responses already exist, so a permit that cannot grow only stops further requests. A client that then
            // reads nothing can time out.
            self.lacks_response_memory = !self.bounds.response_budget.try_resize(&mut self.response_permit, responses);
            self.timeouts.track_unread_responses(self.outbox.total_sent(), Instant::now());
        } else {
            self.release_response_memory();
        }

        let state = self.stream.memory() + self.service.memory(&self.session);
        let requests = self.frames.memory() + self.in_flight.request_memory();
        self.registration.set_memory(state + requests + responses);
    }

    fn release_response_memory(&mut self) {
        self.response_permit = None;
        self.lacks_response_memory = false;
        self.timeouts.clear_unread_responses();
    }
}
