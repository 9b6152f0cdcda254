//! What happens to every request: it is decoded and handled, and its response is encoded. A request that may take much
//! memory runs as *large work*, of which only one piece runs at a time on the whole node. A piece lasts from one wait
//! of the request to the next.
//!
//! Only [`Undecoded::start`] has a copy for each API. Everything else is compiled once.

use std::any::Any;
use std::future::{poll_fn, ready};
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use broker_state::activity::shortened;
use broker_state::node::Node;
use net::{Answer, Reply};
use observe::RateLimitedLog;
use pin_project_lite::pin_project;
use replica_manager::memory::ELEMENT_BYTES;
use state_machine::limits;
use wire::{Api, DecodeError, Message, Reader};

use crate::layout::Layout;
use crate::removed_versions;
use crate::request::incompatible::Fault;
use crate::request::{Context, Finish, Outcome, Session};

/// The limit on the elements of all arrays of a request. An element takes a few bytes on the wire, and many times as
/// much in its handler and in the response. The largest valid CreateTopics request has this many.
const MAX_ELEMENTS: usize = 500_000;
/// Added to that limit for each partition of the cluster, so that a request can list them all with their replicas.
const MAX_ELEMENTS_PER_PARTITION: usize = 8;

/// Calls [`Undecoded::start`] with the handler of one API.
pub type Start = fn(Undecoded) -> Result<Reply, Box<NotStarted>>;

/// Estimates the memory of a response beyond what its request suggests, from the request and the number of its
/// elements.
pub type ResponseBytes = fn(&Node, Api, &dyn Any, usize) -> usize;

/// One supported API.
pub struct Row {
    pub api: Api,
    is_pipelined: bool,
    start: Start,
    response_bytes: Option<ResponseBytes>,
}

impl Row {
    /// No later request of the connection starts before this one is complete.
    pub const fn local(api: Api, start: Start) -> Row {
        Row { api, is_pipelined: false, start, response_bytes: None }
    }

    /// Later requests of the connection start while this one waits.
    pub const fn pipelined(api: Api, start: Start) -> Row {
        Row { api, is_pipelined: true, start, response_bytes: None }
    }

    /// For an API whose response can be much larger than its request.
    pub const fn with_response_bytes(self, estimate: ResponseBytes) -> Row {
        Row { response_bytes: Some(estimate), ..self }
    }

    /// The versions in ApiVersions. Produce is advertised from 0 as in Kafka (KAFKA-18659), because librdkafka derives
    /// features from the range. Versions below 3 are not supported.
    /// `for_controllers` means that the listener is a controller listener.
    pub fn advertised(&self, for_controllers: bool) -> RangeInclusive<i16> {
        let served = self.api.stable_versions();
        let first = match self.api {
            Api::Produce => 0,
            // ApiVersions also advertises some of the versions that Kafka 4 has removed.
            api => removed_versions::first_advertised(api, for_controllers).unwrap_or(*served.start()),
        };
        first..=*served.end()
    }

    /// Like [`Row::call`], for a version that Kafka 4 has removed and Vltava still supports. The handler sees the
    /// request in a current version.
    #[cold]
    pub fn call_removed(&'static self, context: Context, body: Reader) -> Reply {
        self.call(context.in_handled_version(), body)
    }

    /// Decodes the request and starts its handler.
    pub fn call(&'static self, context: Context, body: Reader) -> Reply {
        let exclusive_on = (!self.is_pipelined).then(|| context.session.clone());
        exclusive(exclusive_on, self.start_usual(context, body))
    }

    /// Starts the request at once, unless it turns out to be large.
    fn start_usual(&'static self, context: Context, body: Reader) -> Reply {
        let usual = context.node.memory.work.small_limit();
        let max_elements = usual.elements().min(MAX_ELEMENTS);
        let max_bytes = usual.bytes();

        match self.start_within(context, body.clone(), max_elements, max_bytes) {
            Ok(reply) => reply,
            Err(rejected) => match rejected.error {
                // The request exceeds the memory or the elements that any thread may take at any time.
                None | Some(DecodeError::TooManyElements(_)) => self.start_large(rejected.context, body),
                Some(error) => Box::pin(ready(close_invalid_body(&rejected.context, error, body))),
            },
        }
    }

    /// Queues a request that has exceeded the usual limits as large work. It waits undecoded, which takes less memory,
    /// and is decoded again in its turn, with a higher limit on its array elements. If it exceeds that limit too, or is
    /// malformed, the connection is closed.
    fn start_large(&'static self, context: Context, body: Reader) -> Reply {
        let node = context.node.clone();
        let session = context.session.clone();
        let max_elements = MAX_ELEMENTS + MAX_ELEMENTS_PER_PARTITION * node.cluster.image().partition_count();
        // The number of elements that fit into the memory for large work.
        let by_memory = node.memory.work.large_limit().elements();
        // This is the limit that the operator sees as the cause if the request has too many elements.
        let limit = if by_memory < max_elements { &limits::WORK_MEMORY } else { &limits::REQUEST_ENTRIES };
        let max_elements = max_elements.min(by_memory);

        let large = Box::pin(async move {
            // The limit on elements already bounds the decoded request, so its estimated memory is not checked again.
            let unlimited_bytes = usize::MAX;
            match self.start_within(context, body.clone(), max_elements, unlimited_bytes) {
                Ok(reply) => {
                    // A request that waits must not hold the buffer that it came in.
                    drop(body);
                    reply.await
                }
                Err(rejected) => {
                    let error = rejected.error.expect("its memory has no limit");
                    if matches!(error, DecodeError::TooManyElements(_)) {
                        // The node counts the rejections of each limit, to report them to the operator.
                        rejected.context.node.surveyed.rejections.note(limit);
                    }
                    close_invalid_body(&rejected.context, error, body)
                }
            }
        });
        Box::pin(in_turns(node, session, large))
    }

    /// Starts the handler if the request stays within these limits. An error returns the context for another attempt.
    fn start_within(
        &'static self,
        context: Context,
        mut body: Reader,
        max_elements: usize,
        max_bytes: usize,
    ) -> Result<Reply, Box<NotStarted>> {
        body.limit_elements(max_elements);
        // The client has sent a version that Kafka 4 has removed, and the handler reads the oldest current one.
        if context.sent_version() != context.version() {
            // The translation copies the request, so a long one waits for its turn as large work first.
            if context.bytes() > max_bytes {
                return Err(Box::new(NotStarted { context, error: None }));
            }
            body = match removed_versions::translate_request(self.api, context.sent_version(), body) {
                Ok(translated) => translated,
                Err(error) => return Err(Box::new(NotStarted { context, error: Some(error) })),
            };
        }
        (self.start)(Undecoded { row: self, context, body, max_elements, max_bytes })
    }
}

/// A request whose header is decoded, and the limits within which its handler may start now.
pub struct Undecoded {
    row: &'static Row,
    context: Context,
    body: Reader,
    max_elements: usize,
    max_bytes: usize,
}

/// A request that did not reach its handler.
pub struct NotStarted {
    context: Context,
    /// `None` if the body is valid, but the request may take more memory than its limit.
    error: Option<DecodeError>,
}

impl Undecoded {
    /// Whether the client has sent a version that Kafka 4 has removed.
    pub fn is_removed_version(&self) -> bool {
        self.context.sent_version() < *self.row.api.versions().start()
    }

    /// Decodes the body and passes it to the handler. The body is dropped, because a request that waits must not hold
    /// the buffer that it came in. Bytes behind it are skipped, as in Kafka: librdkafka 2.16 sends some behind a
    /// request for all topics.
    ///
    /// It is not an `async fn`, which would hold the context and the request twice, and copy the handler's future
    /// twice.
    pub fn start<R, O, F>(mut self, handler: impl FnOnce(Context, R) -> F) -> Result<Reply, Box<NotStarted>>
    where
        R: wire::Request,
        O: Into<Outcome<R::Response>>,
        F: Future<Output = O> + Send + 'static,
    {
        let request = match R::decode(&mut self.body, self.context.version()) {
            Ok(request) => request,
            Err(error) => return Err(self.not_started(Some(error))),
        };
        if self.note_memory(&request) > self.max_bytes {
            return Err(self.not_started(None));
        }

        // `finish` has what the response needs, because the handler takes the context. A write that is likely to be
        // throttled blocks later requests, which would otherwise start before its throttle time.
        let finish = self.context.finish();
        let exclusive_on = finish.blocks_later_requests().then(|| self.context.session.clone());
        let reply =
            Handling { handler: handler(self.context, request), finish, response: PhantomData::<fn() -> R::Response> };
        Ok(exclusive(exclusive_on, Box::pin(reply)))
    }

    /// Estimates how much memory the decoded request and its response may take, and stores that in the context.
    fn note_memory(&mut self, request: &dyn Any) -> usize {
        let context = &mut self.context;
        // The reader's limit has counted down while the request was decoded.
        let elements = self.max_elements - self.body.elements_left();
        let estimate = self.row.response_bytes;
        let response_bytes = estimate.map_or(0, |estimate| estimate(&context.node, self.row.api, request, elements));
        context.memory = context.bytes() + elements * ELEMENT_BYTES + response_bytes;
        context.memory
    }

    fn not_started(self, error: Option<DecodeError>) -> Box<NotStarted> {
        Box::new(NotStarted { context: self.context, error })
    }
}

pin_project! {
    /// A request in its handler. It measures the handler's work, and encodes the response.
    struct Handling<F, M> {
        #[pin]
        handler: F,
        finish: Finish,
        response: PhantomData<fn() -> M>,
    }
}

impl<F: Future<Output: Into<Outcome<M>>>, M: Message> Future for Handling<F, M> {
    type Output = Answer;

    fn poll(self: Pin<&mut Self>, task: &mut std::task::Context<'_>) -> Poll<Answer> {
        let this = self.project();
        // The time of each poll counts against the client's request quota, if it has one.
        let began = this.finish.begin_work();
        let polled = this.handler.poll(task);
        this.finish.end_work(began, polled.is_pending());

        match polled {
            Poll::Ready(outcome) => Poll::Ready(this.finish.answer::<M>(outcome.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

/// With a session, no later request of that connection starts before the reply is complete.
fn exclusive(session: Option<Arc<Session>>, reply: Reply) -> Reply {
    let Some(session) = session else { return reply };
    Box::pin(async move {
        let _postponed = session.postpone();
        reply.await
    })
}

/// Does each piece of a request's work, from one wait to the next, while no other large work runs.
async fn in_turns(node: Arc<Node>, session: Arc<Session>, mut request: Reply) -> Answer {
    // The connection starts no later request until this one has run its first piece, so that requests keep their order.
    let postponed = session.postpone();
    // Large requests wait here without blocking their threads. Those of other nodes have a queue of their own.
    let first_in_queue = node.memory.work.queue_large(session.peer().is_peer()).await;
    // The node is closing connections to free memory. Their tasks run first.
    while node.memory.connections.is_evicting() {
        tokio::task::yield_now().await;
    }

    let mut step = |task: &mut std::task::Context<'_>| node.memory.work.run_large(|| request.as_mut().poll(task));
    // This polls the request exactly once.
    let begun = poll_fn(|task| Poll::Ready(step(task))).await;
    drop(first_in_queue);
    drop(postponed);

    match begun {
        Poll::Ready(response) => response,
        // Dropping `postponed` has written the appends that the request has queued. That wakes no task, so the request
        // is polled again at once.
        Poll::Pending => poll_fn(step).await,
    }
}

/// An invalid body closes the connection, as in Kafka, because the bytes after it cannot be trusted.
#[cold]
fn close_invalid_body(context: &Context, error: DecodeError, mut body: Reader) -> Answer {
    // These requests are well-formed, and exceed a limit of the node.
    if matches!(error, DecodeError::TooManyElements(_) | DecodeError::CountBeyondMemory(_)) {
        static LINE: RateLimitedLog = RateLimitedLog::new();
        // `left_out` is the number of lines that the rate limit has suppressed.
        LINE.log(context.node.clock.monotonic(), |left_out| {
            tracing::info!(
                connection = context.session.id(),
                peer = %context.host(),
                client_id = shortened(context.client_id()),
                api = %context.api(),
                %error,
                left_out,
                "closed a connection: cannot parse the request"
            );
        });
        return Answer::Close;
    }

    // The body is walked once more, to name the malformed field in the report.
    body.limit_elements(MAX_ELEMENTS);
    let field = Layout::of_request(context.api()).malformed_field(body, context.sent_version());
    context.report_incompatible(Fault::Malformed { error, field });
    Answer::Close
}
