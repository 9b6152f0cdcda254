//! From a frame to its handler, and from a response to the segments that are sent.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use metadata::image::QuotaKey;
use net::{Answer, ConnectionInfo, Entrance, Reply, Segment, Service};
use observe::Seldom;
use parking_lot::Mutex;
use runtime::FileSlice;
use security::{DecisionCache, Operation, Principal, Resource, ResourceType};
use tokio::sync::Notify;
use wire::{ApiKey, Message, Piece, RequestHeader};

use crate::api;
use crate::audit::Audit;
use crate::authentication::{Authentication, Door, Heard};
use crate::authorization::{Asked, Question};
use crate::metrics::{Answered, Introduced, Software, Traffic};
use crate::node::Node;
use crate::partition::{Partition, Precedence};
use crate::quotas::{Charge, Place};

/// What the node remembers of a connection.
#[derive(Debug)]
pub(crate) struct Session {
    info: ConnectionInfo,
    /// The listener is for controllers and those who administer them.
    for_controllers: bool,
    door: Arc<Door>,
    authentication: Authentication,
    /// What its user may do, as far as requests have wanted it.
    decisions: Mutex<DecisionCache>,
    /// What the client says it is, from its ApiVersions request.
    software: OnceLock<Introduced>,
    /// Partitions with records that requests of this connection have queued: [`Session::settle`] writes them.
    queued: Mutex<Vec<Arc<Partition>>>,
    /// How long it took to write them, in nanoseconds, where somebody has a quota for it; the next answer pays.
    write_time: AtomicU64,
    /// Those who wait for what this connection writes go before its answers.
    readers: Precedence,
    /// Requests that have arrived, so that a held answer can give way to those behind it.
    arrivals: AtomicU64,
    arrived: Notify,
}

impl Session {
    pub(crate) fn id(&self) -> u64 {
        self.info.id
    }

    /// The name of the listener: answers carry the addresses of the same listener.
    pub(crate) fn listener(&self) -> &str {
        &self.info.listener
    }

    /// The client has said what it is; what it says first counts.
    pub(crate) fn introduce(&self, clients: &Software, name: &str, version: &str) {
        self.software.get_or_init(|| clients.introduce(&self.info.listener, name, version));
    }

    /// What the client is, if it has said so (ApiVersions 3 and later).
    pub(crate) fn software(&self) -> Option<&str> {
        self.software.get().map(Introduced::name)
    }

    /// How many requests have arrived so far.
    pub(crate) fn arrivals(&self) -> u64 {
        self.arrivals.load(Ordering::SeqCst)
    }

    fn note_arrival(&self) {
        self.arrivals.fetch_add(1, Ordering::SeqCst);
        self.arrived.notify_waiters();
    }

    /// Returns when more than `seen` requests have arrived.
    pub(crate) async fn another_after(&self, seen: u64) {
        // Listens before it looks, so that none is missed.
        let arrived = self.arrived.notified();
        if self.arrivals() <= seen {
            arrived.await;
        }
    }

    /// A request has queued records on this partition. It must wait for [`Session::settled`] before it looks at the result.
    pub(crate) fn has_queued_on(&self, partition: &Arc<Partition>) {
        let mut queued = self.queued.lock();
        if queued.last().is_none_or(|last| !Arc::ptr_eq(last, partition)) {
            queued.push(partition.clone());
        }
    }

    /// Writes what the requests so far have queued.
    fn settle(&self) {
        let mut queued = std::mem::take(&mut *self.queued.lock());
        // Requests that arrive together mostly name the same partitions.
        let mut seen = foldhash::HashSet::default();
        if queued.len() > 1 {
            seen.reserve(queued.len());
            queued.retain(|partition| seen.insert(Arc::as_ptr(partition)));
        }
        queued.iter().for_each(|partition| partition.write_queued(&self.readers));
    }

    /// Returns when what this request queued is written. The connection does that, and polls again, once it has started all
    /// requests that are at hand ([`Service::settle`]): nobody has to be woken.
    pub(crate) async fn settled(&self) {
        let mut started = false;
        poll_fn(|_| if std::mem::replace(&mut started, true) { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Those who wait for what this connection writes go before its answers.
    pub(crate) fn readers(&self) -> &Precedence {
        &self.readers
    }

    /// How long it took to write what was queued, since this was asked last.
    pub(crate) fn take_write_time(&self) -> Duration {
        Duration::from_nanos(self.write_time.swap(0, Ordering::Relaxed))
    }

    /// What the listener asks of those who connect.
    pub(crate) fn door(&self) -> &Door {
        &self.door
    }

    /// How far the connection has come in showing who it is.
    pub(crate) fn authentication(&self) -> &Authentication {
        &self.authentication
    }

    /// Is the listener one for controllers?
    pub(crate) fn is_for_controllers(&self) -> bool {
        self.for_controllers
    }

    /// From where.
    pub(crate) fn host(&self) -> IpAddr {
        self.info.peer.ip()
    }
}

impl Drop for Session {
    /// The connection ended in the middle of a request, by a panic: what was queued is in the way of others until it is written.
    fn drop(&mut self) {
        self.settle();
    }
}

/// A request on its way: where it came from, what it is.
pub(crate) struct Context {
    pub(crate) node: Arc<Node>,
    pub(crate) session: Arc<Session>,
    header: RequestHeader,
    api: ApiKey,
    bytes: usize,
    started: Duration,
    audit: Audit,
}

impl Context {
    /// The length of the request's frame.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The version of the request, and so of the answer.
    pub(crate) fn version(&self) -> i16 {
        self.header.request_api_version
    }

    /// The client's name for itself; empty when it has none.
    pub(crate) fn client_id(&self) -> &str {
        self.header.client_id.as_deref().unwrap_or("")
    }

    /// May the connection's user do this? A denial is worth a line in the audit log.
    pub(crate) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.ask(operation, resource, 1, Asked::ToDo)
    }

    /// The same for a topic of which the request names so many partitions.
    pub(crate) fn allows_partitions(&self, operation: Operation, topic: &str, partitions: usize) -> bool {
        self.ask(operation, Resource::topic(topic), partitions.max(1), Asked::ToDo)
    }

    /// The same where nothing is refused by it: to leave out what may not be seen, or because another right would do as well.
    pub(crate) fn would_allow(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.ask(operation, resource, 1, Asked::ToFilter)
    }

    fn ask(&self, operation: Operation, resource: Resource<'_>, times: usize, asked: Asked) -> bool {
        let Some(principal) = self.principal() else { return false };
        let question = Question { principal, host: self.session.host(), operation, resource, times, api: self.api };
        self.node.authorization.allows(&question, asked, &self.session.decisions, &self.audit)
    }

    /// May the connection's user do this to any resource of a kind?
    pub(crate) fn allows_any(&self, operation: Operation, kind: ResourceType) -> bool {
        let authorizer = self.node.authorization.now();
        self.principal().is_some_and(|it| authorizer.allows_any(it, self.session.host(), operation, kind))
    }

    /// What the connection's user may do, as the bits that answers carry.
    pub(crate) fn allowed_bits(&self, resource: Resource<'_>) -> i32 {
        let authorizer = self.node.authorization.now();
        self.principal().map_or(0, |it| authorizer.allowed_bits(it, self.session.host(), resource))
    }

    /// Who is on the connection; none before that is known.
    pub(crate) fn principal(&self) -> Option<&Principal> {
        self.session.authentication.principal()
    }

    /// What is needed to answer once the handler has taken the context.
    pub(crate) fn finish(&self) -> Finish {
        Finish {
            node: self.node.clone(),
            api: self.api,
            version: self.version(),
            correlation_id: self.header.correlation_id,
            bytes: self.bytes,
            started: self.started,
            writes_with_others: self.api == ApiKey::Produce,
            worked: None,
            charge: Charge::of(self),
        }
    }
}

/// What a handler returns.
pub(crate) enum Outcome<M> {
    /// The response.
    Respond(M),
    /// The response, and the file slices that its deferred records stand for.
    RespondWith(M, Vec<FileSlice>),
    /// The response in another version than the request's.
    RespondAs(M, i16),
    /// The response, and then the connection ends.
    RespondLast(M),
    /// This, and then the client pauses: it has used up a quota.
    Pause(Box<Outcome<M>>, Duration),
    /// The client does not want to hear anything.
    Nothing,
    /// The connection must end.
    Close,
}

impl<M> Outcome<M> {
    /// The same, and then the client pauses for so long, if it must.
    pub(crate) fn and_pause(self, pause: Duration) -> Outcome<M> {
        if pause.is_zero() { self } else { Outcome::Pause(Box::new(self), pause) }
    }
}

impl<M: Message> From<M> for Outcome<M> {
    fn from(response: M) -> Outcome<M> {
        Outcome::Respond(response)
    }
}

/// Turns an outcome into an answer.
pub(crate) struct Finish {
    node: Arc<Node>,
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    bytes: usize,
    started: Duration,
    /// Its first wait is for the write that it shares with others of its connection ([`Session::settled`]): that is work.
    writes_with_others: bool,
    /// How long it took until the request first waited, if it has.
    worked: Option<Duration>,
    charge: Option<Charge>,
}

impl Finish {
    /// Does a piece of the request's work, which ends where the request is done or waits.
    pub(crate) fn work<T>(&mut self, work: impl FnOnce() -> Poll<T>) -> Poll<T> {
        let done = match &mut self.charge {
            None => work(),
            Some(charge) => charge.work(&self.node, work),
        };
        if done.is_pending() && self.worked.is_none() && !std::mem::take(&mut self.writes_with_others) {
            self.worked = Some(self.node.clock.monotonic().saturating_sub(self.started));
        }
        done
    }

    pub(crate) fn answer<M: Message>(self, outcome: Outcome<M>) -> Answer {
        let (outcome, mut pause) = match outcome {
            Outcome::Pause(outcome, pause) => (*outcome, pause),
            outcome => (outcome, Duration::ZERO),
        };
        if let Some(charge) = &self.charge {
            pause = pause.max(charge.settle(&self.node, self.api, !matches!(outcome, Outcome::Nothing)));
        }
        match pause.is_zero() {
            true => self.encode(outcome, pause),
            false => Answer::Pause(Box::new(self.encode(outcome, pause)), pause),
        }
    }

    fn encode<M: Message>(self, outcome: Outcome<M>, pause: Duration) -> Answer {
        let is_last = matches!(outcome, Outcome::RespondLast(_));
        let (mut response, slices, version) = match outcome {
            Outcome::Respond(response) | Outcome::RespondLast(response) => (response, Vec::new(), self.version),
            Outcome::RespondWith(response, slices) => (response, slices, self.version),
            Outcome::RespondAs(response, version) => (response, Vec::new(), version),
            Outcome::Nothing => {
                self.measure(pause);
                return Answer::Nothing;
            }
            Outcome::Close | Outcome::Pause(..) => return Answer::Close,
        };
        if !pause.is_zero() {
            response.set_throttle_time_ms(pause.as_millis() as i32);
        }
        self.node.metrics.requests.count_errors(self.api, &response);
        match wire::frame::response_frame(self.correlation_id, self.api, version, &response) {
            Ok(encoded) => {
                self.measure(pause);
                let segments = encoded.pieces.into_iter().filter_map(|piece| segment(piece, &slices)).collect();
                if is_last { Answer::Last(segments) } else { Answer::Send(segments) }
            }
            Err(error) => {
                tracing::error!(api = %self.api, version, %error, "a response cannot be encoded");
                Answer::Close
            }
        }
    }

    fn measure(&self, pause: Duration) {
        let took = self.node.clock.monotonic().saturating_sub(self.started);
        let answered = Answered { version: self.version, bytes: self.bytes, took, worked: self.worked, pause };
        self.node.metrics.requests.answered(self.api, &answered);
    }
}

fn segment(piece: Piece, slices: &[FileSlice]) -> Option<Segment> {
    match piece {
        Piece::Bytes(bytes) => Some(Segment::Bytes(bytes)),
        Piece::Deferred(index) => slices.get(index as usize).cloned().map(Segment::File),
    }
}

/// Serves the connections of one listener.
pub(crate) struct Router {
    pub(crate) node: Arc<Node>,
    /// The listener is for controllers.
    pub(crate) for_controllers: bool,
    /// What the listener asks of those who connect.
    pub(crate) door: Arc<Door>,
    pub(crate) traffic: Traffic,
}

impl Service for Router {
    type Session = Session;
    type Place = Place;

    fn enter(&self, listener: &Arc<str>, address: IpAddr) -> Entrance<Place> {
        self.node.connections.enter(listener, self.for_controllers, address, self.node.clock.monotonic())
    }

    fn connected(&self, info: ConnectionInfo) -> Arc<Session> {
        Arc::new(Session {
            authentication: Authentication::new(&self.door, info.certificate.as_deref(), self.node.clock.monotonic()),
            info,
            for_controllers: self.for_controllers,
            door: self.door.clone(),
            decisions: Mutex::default(),
            software: OnceLock::new(),
            queued: Mutex::default(),
            write_time: AtomicU64::new(0),
            readers: Precedence::default(),
            arrivals: AtomicU64::new(0),
            arrived: Notify::new(),
        })
    }

    fn is_admitted(&self, session: &Session) -> bool {
        session.authentication.principal().is_some()
    }

    /// The number of the API, with which every request begins.
    fn kind(&self, frame: &[u8]) -> i16 {
        frame.first_chunk().map_or(-1, |number| i16::from_be_bytes(*number))
    }

    fn call(&self, session: &Arc<Session>, frame: Bytes) -> Reply {
        let started = self.node.clock.monotonic();
        session.note_arrival();
        if session.authentication.takes_bare_tokens() {
            return self.bare_token(session, &frame, started);
        }
        let bytes = frame.len();
        let (api, mut header, body) = match wire::frame::decode_request_header(frame) {
            Ok(decoded) => decoded,
            Err(error) => {
                static LINE: Seldom = Seldom::new();
                LINE.say(started, |left_out| {
                    let (connection, peer) = (session.id(), session.host());
                    tracing::info!(connection, %peer, %error, left_out, "closed a connection: not a request");
                });
                return Box::pin(std::future::ready(Answer::Close));
            }
        };
        let version = header.request_api_version;
        if let Some(reason) = not_now(&session.authentication, api, started) {
            if reason == SESSION_ENDED {
                self.node.metrics.expired_sessions.add(1);
            }
            static LINE: Seldom = Seldom::new();
            LINE.say(started, |left_out| {
                let (connection, peer) = (session.id(), session.host());
                tracing::info!(connection, %peer, %api, reason, left_out, "closed a connection");
            });
            return Box::pin(std::future::ready(Answer::Close));
        }
        // Nobody asks for them, and they may be as long as the frame.
        header.unknown_tags = Default::default();
        if api != ApiKey::Produce {
            // What was sent before must be visible to it.
            session.settle();
            // A request that waits must not hold the whole buffer that it came in.
            header.client_id = header.client_id.map(|client_id| client_id.detached());
        }
        let (node, session, audit) = (self.node.clone(), session.clone(), Audit::default());
        let context = Context { node, session, header, api, bytes, started, audit };
        match api::row(api).filter(|row| row.is_served_on(self.for_controllers)) {
            Some(row) if api.stable_versions().contains(&version) => row.call(context, body),
            // A client from the future must learn what we speak (KIP-511).
            Some(_) if api == ApiKey::ApiVersions => {
                let answer = context.finish().answer(api::cluster::api_versions::unsupported(&context));
                Box::pin(std::future::ready(answer))
            }
            _ => {
                static LINE: Seldom = Seldom::new();
                LINE.say(started, |left_out| {
                    let connection = context.session.id();
                    tracing::info!(connection, %api, version, left_out, "closed a connection: this API or version is not served");
                });
                Box::pin(std::future::ready(Answer::Close))
            }
        }
    }

    fn settle(&self, session: &Arc<Session>) {
        if !self.node.quotas.limit(QuotaKey::RequestPercentage) {
            return session.settle();
        }
        let began = self.node.clock.monotonic();
        session.settle();
        let took = self.node.clock.monotonic().saturating_sub(began);
        session.write_time.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
    }

    fn received(&self, bytes: usize) {
        self.traffic.incoming.add(bytes as u64);
    }

    fn sent(&self, bytes: usize) {
        self.traffic.outgoing.add(bytes as u64);
    }

    fn sent_late(&self, kind: i16, after: Duration) {
        self.node.metrics.requests.sent_late(kind, after);
    }

    fn stopping(&self, session: &Arc<Session>) {
        session.note_arrival();
    }
}

impl Router {
    /// A token without header, as it follows SaslHandshake 0: its answer is a token too, and there is no word for a failure.
    fn bare_token(&self, session: &Session, token: &[u8], now: Duration) -> Reply {
        let heard = api::security::sasl_authenticate::hear(&self.node, session, token, now, false);
        let answer = match heard {
            Heard::Challenge(token) | Heard::RefusedByMechanism { token, .. } | Heard::Done { token, .. } => {
                let mut frame = Vec::with_capacity(4 + token.len());
                frame.extend_from_slice(&(token.len() as u32).to_be_bytes());
                frame.extend_from_slice(&token);
                Answer::Send(vec![Segment::Bytes(frame.into())])
            }
            Heard::Refused { .. } => {
                let delay = session.door.failure_delay;
                return Box::pin(async move {
                    tokio::time::sleep(delay).await;
                    Answer::Close
                });
            }
            Heard::OutOfPlace | Heard::NotNow => Answer::Close,
        };
        Box::pin(std::future::ready(answer))
    }
}

/// A connection has to authenticate again and did not.
const SESSION_ENDED: &str = "the session has ended";

/// Why this API may not be asked for now, if it may not.
fn not_now(authentication: &Authentication, api: ApiKey, now: Duration) -> Option<&'static str> {
    let authenticates = matches!(api, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate | ApiKey::ApiVersions);
    if !authentication.is_open() {
        return (!authenticates).then_some("a request before authentication");
    }
    (api != ApiKey::SaslHandshake && authentication.has_expired(now)).then_some(SESSION_ENDED)
}
