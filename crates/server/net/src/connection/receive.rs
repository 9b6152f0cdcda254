//! From the socket to the handlers: reads frames, and starts their requests in order.

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use runtime::heap::Meter;
use tokio::time::Instant;

use super::Connection;
use crate::Service;
use crate::end::End;
use crate::frames::NextFrame;
use crate::time_slice::TimeSlice;

/// When requests that arrived together have allocated this much, their memory is reported before another one starts.
const MAX_UNREPORTED_BYTES: isize = 1024 * 1024;

impl<S: Service> Connection<'_, S> {
    /// Returns true if the connection may read and start more requests now. Otherwise the task is woken when it may.
    pub(super) fn may_receive(&mut self, time_slice: &TimeSlice, context: &mut Context<'_>) -> bool {
        // `ending` is set once the connection reads no more requests, and will close after its responses are sent.
        if self.ending.is_some() || !self.can_start_request() {
            // This connection could not use the memory now, and would block the connections that are queued behind it.
            self.memory_request = None;
            return false;
        }
        if self.registration.is_evicting() {
            // The node is closing connections to free memory. Their tasks run first.
            context.waker().wake_by_ref();
            return false;
        }
        // The task yields if it has received a lot since it was woken.
        time_slice.poll_continue(context).is_ready()
    }

    /// Reads once, and starts the requests that are complete. `Pending` means that the connection waits for more bytes,
    /// or for the memory of a frame.
    pub(super) fn receive_requests(
        &mut self,
        time_slice: &mut TimeSlice,
        context: &mut Context<'_>,
    ) -> Result<Poll<()>, End> {
        // What the call allocates, such as the decoded requests, counts as the memory of the new requests.
        let received = self.charging_new_requests(|connection| connection.poll_receive(time_slice, context));

        match received {
            Poll::Ready(Ok(())) => Ok(Poll::Ready(())),
            // No response can reach the client any more.
            Poll::Ready(Err(end @ End::Io(_))) => Err(end),
            Poll::Ready(Err(end)) => {
                // The client has closed its side or sent an invalid frame. It still gets the responses to its earlier
                // requests.
                self.linger(end, context)?;
                Ok(Poll::Ready(()))
            }
            Poll::Pending => {
                // Even without a new request, TLS may have its own messages to send, and a buffer may have grown.
                // The result is unused, because a full socket wakes this task when it has space again.
                if self.stream.plain().is_none() || self.frames.is_partial() {
                    let _ = self.send_responses(context)?;
                    self.report_memory();
                }
                Ok(Poll::Pending)
            }
        }
    }

    /// Starts the buffered requests or, if there are none, reads once and starts those that have arrived.
    /// `Ready(Ok(()))` means that the caller should call again.
    fn poll_receive(&mut self, time_slice: &mut TimeSlice, context: &mut Context<'_>) -> Poll<Result<(), End>> {
        if let Some(memory_request) = &mut self.memory_request {
            let permit = ready!(memory_request.as_mut().poll(context));
            self.memory_request = None;
            self.frames.grant(permit);
        }

        // Frames that were read while the pipeline was full come first. `is_partial` is true for any buffered bytes.
        if self.frames.is_partial() && self.start_requests(context)? > 0 {
            self.frames.release_if_empty();
            // The next frame's timeout starts now: so far it has waited for the broker, not for the client.
            let is_new_frame = true;
            self.timeouts.track_frame(self.frames.is_partial(), is_new_frame, Instant::now());
            return Poll::Ready(Ok(()));
        }
        if self.memory_request.is_some() {
            // The memory request was just created, and the next iteration polls it.
            return Poll::Ready(Ok(()));
        }

        let bytes = ready!(self.poll_read(context))?;
        let now = Instant::now();
        self.timeouts.last_active = now;
        time_slice.record_read(bytes);
        self.service.received(bytes);

        let started = self.start_requests(context)?;
        self.frames.release_if_empty();
        self.timeouts.track_frame(self.frames.is_partial(), started > 0, now);
        Poll::Ready(Ok(()))
    }

    /// Reads at least one byte.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Result<usize, End>> {
        // An idle connection must not get a buffer.
        ready!(self.stream.poll_read_ready(context))?;

        match self.frames.read_with(|buffer| self.stream.poll_read(context, buffer)) {
            Poll::Ready(Ok(0)) => Poll::Ready(Err(End::Peer)),
            Poll::Ready(Ok(bytes)) => Poll::Ready(Ok(bytes)),
            Poll::Ready(Err(error)) => Poll::Ready(Err(End::Io(error))),
            Poll::Pending => {
                self.frames.release_if_empty();
                Poll::Pending
            }
        }
    }

    /// Starts the requests whose frames are complete, within the connection's limits, and returns their number.
    fn start_requests(&mut self, context: &mut Context<'_>) -> Result<usize, End> {
        let first_new = self.in_flight.len();
        // The meter measures what this thread allocates, minus what it frees. The caller reports the requests' memory
        // to the node only after this returns, so the loop limits how much of it is unaccounted for.
        let meter = Meter::start();
        let mut started = 0;
        let mut invalid_frame = None;

        while self.can_start_request() && meter.net_allocated() < MAX_UNREPORTED_BYTES {
            // The previous request may have authenticated the client, which changes the limits of this frame.
            self.update_limits();
            match self.frames.next_frame() {
                Ok(NextFrame::Frame(frame)) => {
                    // Connections that one request has woken run one after the other on the same tokio worker. This
                    // request may block on the disk, so those that wait behind this one move to another worker.
                    self.rest_of_chain.release();
                    started += 1;
                    self.start_request(frame, context);
                    // The request has ended the connection, so the later frames are not started.
                    if self.ending.is_some() {
                        break;
                    }
                }
                Ok(NextFrame::NeedsMemory(bytes)) => {
                    // The rest of the frame is read only when the memory budget has granted its bytes. `poll_receive`
                    // polls this future.
                    let budget = self.frames.budget().clone();
                    self.memory_request = Some(Box::pin(async move { budget.acquire(bytes).await }));
                    break;
                }
                Ok(NextFrame::Incomplete) => break,
                Err(error) => {
                    invalid_frame = Some(error);
                    break;
                }
            }
        }

        // Produce requests have only queued their batches so far. They are written together, even if an invalid frame
        // follows. `poll_new` then polls the requests from `first_new` on a second time, to collect the results.
        if started > 0 {
            self.service.flush_appends(&self.session);
            self.in_flight.poll_new(first_new, context);
        }

        match invalid_frame {
            Some(error) => Err(End::Frame(error)),
            None => Ok(started),
        }
    }

    /// Runs a request until it first waits. The work before the first wait therefore runs in request order.
    fn start_request(&mut self, frame: Bytes, context: &mut Context<'_>) {
        let api_key = self.service.api_key(&frame);
        let mut reply = self.service.call(&self.session, frame);

        match reply.as_mut().poll(context) {
            // Responses are sent in request order, so a finished one waits in `in_flight` behind the earlier requests.
            Poll::Ready(response) if self.in_flight.is_empty() => self.queue_response(api_key, response),
            Poll::Ready(response) => self.in_flight.push_completed(api_key, response),
            Poll::Pending => self.in_flight.push_running(api_key, reply),
        }
    }
}
