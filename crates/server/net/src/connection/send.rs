//! From the handlers to the socket: sends responses in the order of their requests, and applies their throttle time.

use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::Connection;
use crate::end::End;
use crate::pipeline::Pipeline;
use crate::{Answer, Segments, Service};

/// The wake chain has the connections that wait to run after this one on its worker. Sending more than this takes
/// longer than waking another worker for them.
const MAX_CHAINED_BYTES: usize = 256 * 1024;

impl<S: Service> Connection<'_, S> {
    /// Moves the completed responses that are next in order to the outbox, the queue of bytes for the socket, and sends
    /// until the socket is full. `Ready` means that all of them were sent. An error is the reason to end the
    /// connection.
    pub(super) fn send_responses(&mut self, context: &mut Context<'_>) -> Result<Poll<()>, End> {
        while let Some((api_key, response)) = self.in_flight.pop_completed() {
            self.queue_response(api_key, response);
        }

        let queued_bytes = self.outbox.bytes();
        if queued_bytes == 0 {
            // TLS may still hold encrypted bytes.
            return Ok(self.stream.poll_flush(context)?);
        }

        // Other connections may wait to run after this one on its worker thread. Before a long send, another worker is
        // woken to run them.
        if queued_bytes > MAX_CHAINED_BYTES {
            self.rest_of_chain.release();
        }

        // A send can fail after it has written some bytes, so its error is returned only after those are counted.
        let sent = self.outbox.poll_send(&mut self.stream, context);
        let unsent_bytes = self.outbox.bytes();
        if unsent_bytes < queued_bytes {
            self.service.sent(queued_bytes - unsent_bytes);
            // The socket has accepted bytes, so the client does not count as idle.
            self.record_response_read();
        }
        // This reports the responses that had to wait for the socket, for the metric of the send time.
        self.unsent.sent(unsent_bytes, Instant::now, |api_key, delay| self.service.sent_late(api_key, delay));
        // An unsent fetch response keeps its segment files open, even deleted ones. The node tracks this, so that it
        // can close the connection when it needs the disk space.
        self.track_unsent_files();
        Ok(sent?)
    }

    /// Moves a response to the outbox. The responses to all earlier requests are already queued.
    pub(super) fn queue_response(&mut self, api_key: i16, response: Answer) {
        match response {
            Answer::Send(segments) => self.queue_segments(api_key, segments),
            Answer::Nothing => {}
            // `Last` and `Close` both end the connection after the earlier responses, with and without a final
            // response.
            Answer::Last(segments) => {
                self.queue_segments(api_key, segments);
                self.reject_later_requests();
            }
            Answer::Close => self.reject_later_requests(),
            Answer::Throttle(response, throttle_time) => {
                self.queue_response(api_key, *response);
                self.start_throttle(throttle_time);
            }
        }
    }

    fn queue_segments(&mut self, api_key: i16, segments: Segments) {
        let bytes_before = self.outbox.bytes();
        for segment in segments {
            self.outbox.push(segment);
        }
        self.unsent.push(api_key, self.outbox.bytes() - bytes_before);
    }

    /// Drops the requests in flight. The connection ends when the outbox is empty.
    fn reject_later_requests(&mut self) {
        self.in_flight = Pipeline::default();
        self.ending = Some(End::Rejected);
    }

    /// Starts throttling, which delays the next request but not the response (KIP-219).
    fn start_throttle(&mut self, throttle_time: Duration) {
        let deadline = Instant::now() + throttle_time;
        if self.throttle.as_ref().is_none_or(|current| current.deadline() < deadline) {
            self.throttle = Some(Box::pin(sleep_until(deadline)));
        }
    }

    /// Stops throttling if the throttle time has passed.
    pub(super) fn poll_throttle(&mut self, context: &mut Context<'_>) {
        if let Some(throttle) = &mut self.throttle
            && throttle.as_mut().poll(context).is_ready()
        {
            self.throttle = None;
            // The client could not complete its frame while it was throttled.
            self.timeouts.restart_frame(Instant::now());
        }
    }
}
