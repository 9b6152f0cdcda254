//! From a frame to its handler, and from a response to the segments that are sent.

use std::net::IpAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use metadata::Command;
use metadata::image::QuotaKey;
use net::{Answer, ConnectionInfo, Entrance, Reply, Segment, Service};
use observe::Seldom;
use runtime::FileSlice;
use security::{Operation, Principal, Resource, ResourceType};
use types::{ErrorCode, Str};
use wire::{ApiKey, Message, Piece, RequestHeader};

use crate::api;
use crate::audit::Audit;
use crate::authentication::{Authentication, Door, Heard};
use crate::authorization::{Asked, Question};
use crate::metrics::{Answered, Traffic};
use crate::node::Node;
use crate::quotas::{Charge, Place};
use crate::session::Session;

/// A request on its way: where it came from, what it is.
pub(crate) struct Context {
    pub(crate) node: Arc<Node>,
    pub(crate) session: Arc<Session>,
    header: RequestHeader,
    api: ApiKey,
    bytes: usize,
    /// About how much memory the request and its answer may take; known once it is read.
    pub(crate) memory: usize,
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

    /// Lets go of the buffer that the request came in.
    pub(crate) fn detach(&mut self) {
        self.header.client_id = self.header.client_id.as_ref().map(Str::detached);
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
        self.node.authorization.allows(&question, asked, self.session.decisions(), &self.audit)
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
        self.session.authentication().principal()
    }

    /// Asks the controller, in the order of coming, as soon as there is memory for the question and its answer.
    pub(crate) async fn ask_controller(&self, command: Command) -> Result<metadata::Answer, ErrorCode> {
        let memory = Arc::new(self.node.memory.work.for_controller().acquire(self.memory).await);
        self.node.cluster.ask_holding(command, Some(memory.clone())).await
    }

    /// What is needed to answer once the handler has taken the context.
    pub(crate) fn finish(&self) -> Finish {
        Finish {
            node: self.node.clone(),
            api: self.api,
            version: self.version(),
            correlation_id: self.header.correlation_id,
            bytes: self.bytes,
            longest: self.node.memory.longest_answer.max(self.memory),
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
    /// The most bytes of its answer.
    longest: usize,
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
        match wire::frame::response_frame_within(self.longest, self.correlation_id, self.api, version, &response) {
            Ok(encoded) => {
                self.measure(pause);
                let segments = encoded.pieces.into_iter().filter_map(|piece| segment(piece, &slices)).collect();
                if is_last { Answer::Last(segments) } else { Answer::Send(segments) }
            }
            Err(error) => {
                static LINE: Seldom = Seldom::new();
                LINE.say(self.node.clock.monotonic(), |left_out| {
                    tracing::error!(api = %self.api, version, %error, left_out, "a response cannot be encoded");
                });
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

/// What a login may keep between two messages: SCRAM has the client's nonce three times.
const LOGIN_BYTES: usize = 28 * 1024;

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
        Arc::new(Session::new(info, self.door.clone(), self.for_controllers, self.node.clock.monotonic()))
    }

    fn is_admitted(&self, session: &Session) -> bool {
        session.authentication().principal().is_some()
    }

    fn memory(&self, session: &Session) -> usize {
        let login = if session.authentication().is_open() { 0 } else { LOGIN_BYTES };
        login + session.decisions().lock().bytes()
    }

    /// The number of the API, with which every request begins.
    fn kind(&self, frame: &[u8]) -> i16 {
        frame.first_chunk().map_or(-1, |number| i16::from_be_bytes(*number))
    }

    fn call(&self, session: &Arc<Session>, frame: Bytes) -> Reply {
        let started = self.node.clock.monotonic();
        session.note_arrival();
        if session.authentication().takes_bare_tokens() {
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
        if let Some(reason) = not_now(session.authentication(), api, started) {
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
        let (node, audit) = (self.node.clone(), Audit::default());
        let mut context = Context { node, session: session.clone(), header, api, bytes, memory: bytes, started, audit };
        if api != ApiKey::Produce {
            // What was sent before must be visible to it.
            session.settle();
            // A request that waits must not hold the whole buffer that it came in.
            context.detach();
        }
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

    fn is_behind(&self, session: &Session) -> bool {
        session.is_behind()
    }

    fn settle(&self, session: &Arc<Session>) {
        if !self.node.quotas.limit(QuotaKey::RequestPercentage) {
            return session.settle();
        }
        let began = self.node.clock.monotonic();
        session.settle();
        let took = self.node.clock.monotonic().saturating_sub(began);
        session.add_write_time(took);
    }

    fn received(&self, bytes: usize) {
        self.traffic.incoming.add(bytes as u64);
        self.node.memory.ceiling.keep();
    }

    fn sent(&self, bytes: usize) {
        self.traffic.outgoing.add(bytes as u64);
        self.node.memory.ceiling.keep();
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
                let delay = session.door().failure_delay;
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
