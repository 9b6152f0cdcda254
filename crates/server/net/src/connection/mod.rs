//! One connection: a single task that reads frames, starts their requests, and sends the responses in the order of the
//! requests. [`Connection::poll_serve`] lists the steps.
//!
//! ```text
//!  socket ──▶ Frames ──▶ Service::call ──▶ Pipeline ──▶ Outbox ──▶ socket
//!             └────── receive.rs ──────┘   └─────── send.rs ───────┘
//! ```
//!
//! `memory.rs` decides whether another request may start, and `timeouts.rs` closes a connection that takes too long.
//! `files.rs` reports the files that unread responses keep open.

mod files;
mod memory;
mod receive;
mod send;
mod timeouts;

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use runtime::{Account, Permit};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;

use self::files::UnsentFiles;
use self::timeouts::Timeouts;
use crate::end::End;
use crate::frames::Frames;
use crate::open_connections::Registration;
use crate::outbox::Outbox;
use crate::pipeline::Pipeline;
use crate::time_slice::TimeSlice;
use crate::transport::Transport;
use crate::unsent::Unsent;
use crate::wake_chain::{RestOfChain, WakeChain};
use crate::wake_filter::WakeFilter;
use crate::{Service, UnauthenticatedLimits};

/// The limits of one connection.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    pub(crate) frame_bytes: usize,
    /// The lower limits that apply until the client has authenticated.
    pub(crate) unauthenticated: UnauthenticatedLimits,
    pub(crate) in_flight_requests: usize,
    /// No request starts while this many bytes wait to be sent, which stops a client that does not read its responses.
    pub(crate) outbox_bytes: usize,
    pub(crate) idle_timeout: Option<Duration>,
    pub(crate) request_budget: Account,
    pub(crate) response_budget: Account,
}

pub(crate) struct Connection<'h, S: Service> {
    service: Arc<S>,
    session: Arc<S::Session>,
    stream: Transport,
    bounds: Bounds,

    frames: Frames,
    in_flight: Pipeline,
    outbox: Outbox,
    /// Measures how long responses wait for the socket.
    unsent: Unsent,
    unsent_files: Option<UnsentFiles>,
    /// The other connections that wait to run on this worker after the current poll (`wake_chain.rs`).
    rest_of_chain: RestOfChain,

    /// This connection's entry in the node's memory accounting.
    registration: &'h Registration,
    /// The permit for the unsent responses. It is smaller than they are if the response budget is exhausted.
    response_permit: Option<Permit>,
    /// The unsent responses exceed `response_permit`, so no request starts until they are sent.
    lacks_response_memory: bool,
    /// The pending request for the next frame's memory from the request budget.
    memory_request: Option<Pin<Box<dyn Future<Output = Permit> + Send>>>,
    /// The connection comes from another node, and uses the peer budgets.
    is_peer: bool,

    timeouts: Timeouts,
    /// The client has exceeded a quota. No request starts before this timer expires.
    throttle: Option<Pin<Box<Sleep>>>,
    /// Once set, no more requests are read, and the connection closes with this reason after its responses are sent.
    ending: Option<End>,
}

impl<'h, S: Service> Connection<'h, S> {
    /// Creates a connection. It has lower limits and a deadline until the client authenticates, unless the listener
    /// needs no authentication.
    pub(crate) fn new(
        service: Arc<S>,
        session: Arc<S::Session>,
        stream: Transport,
        bounds: Bounds,
        registration: &'h Registration,
    ) -> Connection<'h, S> {
        let is_authenticated = service.is_authenticated(&session);
        let frames = if is_authenticated {
            // The node stops counting the connection as unauthenticated.
            registration.admit();
            Frames::new(bounds.frame_bytes, bounds.request_budget.clone())
        } else {
            let frame_bytes = bounds.unauthenticated.frame_bytes.min(bounds.frame_bytes);
            Frames::unauthenticated(frame_bytes, bounds.unauthenticated.budget.clone())
        };

        let authentication_timeout = (!is_authenticated).then_some(bounds.unauthenticated.timeout);
        let timeouts = Timeouts::new(Instant::now(), bounds.idle_timeout, authentication_timeout);

        Connection {
            service,
            session,
            stream,
            bounds,
            frames,
            in_flight: Pipeline::default(),
            outbox: Outbox::default(),
            unsent: Unsent::default(),
            unsent_files: None,
            rest_of_chain: RestOfChain::default(),
            registration,
            response_permit: None,
            lacks_response_memory: false,
            memory_request: None,
            is_peer: false,
            timeouts,
            throttle: None,
            ending: None,
        }
    }

    /// Serves the connection until it ends, and returns the reason. After `stop`, it reads no more requests. After
    /// `abort`, it does not wait for those in flight either.
    pub(crate) async fn serve(mut self, stop: CancellationToken, abort: CancellationToken) -> End {
        let stopping = pin!(stop.cancelled());
        let aborting = pin!(abort.cancelled());
        // Each poll of a token takes a lock, so the filters poll one only after it has woken this task.
        let mut stopping = WakeFilter::new(stopping);
        let mut aborting = WakeFilter::new(aborting);

        let mut poll = |context: &mut Context<'_>, rest_of_chain: RestOfChain| {
            self.rest_of_chain = rest_of_chain;
            if aborting.is_ready(context) {
                return Poll::Ready(End::Stopping);
            }
            if self.ending.is_none() && stopping.is_ready(context) {
                self.ending = Some(End::Stopping);
                // This lets the service complete the requests that it has parked until the next one arrives.
                self.service.stopping(&self.session);
            }
            match self.poll_serve(context) {
                Ok(()) => Poll::Pending,
                Err(end) => Poll::Ready(end),
            }
        };

        // The chain wraps this task's waker, so that the few connections that one request wakes run in a row on one
        // worker. That costs less than waking other threads. `rest_of_chain` has those that wait behind this one. The
        // first `poll_fn` only obtains the waker.
        let chain = poll_fn(|context| Poll::Ready(WakeChain::new(context.waker().clone()))).await;
        let end = poll_fn(|_| chain.poll(&mut poll)).await;
        // Other connections must not wait for this one while it closes.
        drop(chain);

        // With TLS, closing sends `close_notify`, which a broken socket cannot carry.
        if !matches!(end, End::Io(_)) {
            tokio::select! {
                biased;
                () = self.stream.close() => {}
                // An abort does not wait for the close, because others may need this connection's memory.
                () = abort.cancelled() => {}
            }
        } else if self.ending.is_none() {
            // After an I/O error, `closed` reports the lost peer to the service. A connection that was already ending
            // has either reported that, or is being closed by this node.
            self.service.closed(&self.session);
        }

        // `End::Peer` means that the client has closed the connection. Every complete frame was started before that was
        // read, so any remaining bytes are an incomplete frame.
        if matches!(end, End::Peer) && self.frames.is_partial() { End::Truncated } else { end }
    }

    /// Does everything that is possible without waiting. `Ok` means that the task will be woken when there is more to
    /// do, and `Err` that the connection has ended.
    fn poll_serve(&mut self, context: &mut Context<'_>) -> Result<(), End> {
        self.check_timeouts(context)?;
        self.in_flight.poll(context);
        self.poll_throttle(context);

        // The time slice makes the task yield after it has received a certain amount, so other connections can run.
        let mut time_slice = TimeSlice::default();
        loop {
            let sent = self.send_responses(context)?;
            // An ending connection closes once all its responses are sent.
            if sent.is_ready()
                && self.in_flight.is_empty()
                && let Some(end) = self.ending.take()
            {
                return Err(end);
            }

            // A response may just have started throttling. Poll the timer, so that it wakes this task.
            self.poll_throttle(context);
            self.report_memory();

            if !self.may_receive(&time_slice, context) {
                return Ok(());
            }
            if self.receive_requests(&mut time_slice, context)?.is_pending() {
                return Ok(());
            }
        }
    }
}
