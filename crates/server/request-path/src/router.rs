//! From a frame to its handler: the service behind each listener.

use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use broker_state::activity::{Connected, shortened};
use broker_state::authentication::{Authentication, ListenerSecurity};
use bytes::Bytes;
use metadata::image::QuotaKey;
use net::{AcceptDecision, Answer, ConnectionInfo, Listener, PeerBudgets, Reply, Service, Stops};
use observe::RateLimitedLog;
use replica_manager::metrics::Traffic;
use replica_manager::peers::SOFTWARE_NAME;
use replica_manager::quotas::ConnectionSlot;
use security::{Operation, Resource};
use tokio_util::task::TaskTracker;
use types::ErrorCode;
use wire::{Api, ApiVersionsResponse, DecodeError, api_versions_response};

use crate::api::serve::Row;
use crate::removed_versions;
use crate::request::incompatible::{Fault, Incompatible};
use crate::request::{Context, NodeRef, NodeRefs, Outcome, Session};

/// How long a node that closed a connection has to open another before it counts as gone. Vltava dials again at once.
const GRACE: Duration = Duration::from_millis(50);
/// Apache Kafka backs off first: up to 500 ms for the metadata fetch, and 1 s for a replica fetch.
const APACHE_GRACE: Duration = Duration::from_millis(1_500);

/// The idle timeout of a librdkafka connection between AddOffsetsToTxn and EndTxn. See `add_offsets_to_txn.rs`.
const HANG_TIMEOUT: Duration = Duration::from_secs(5);

/// What a login may keep between two messages: SCRAM has the client's nonce three times.
const LOGIN_BYTES: usize = 28 * 1024;

/// Serves the connections of one listener.
pub struct Router {
    pub node: NodeRefs,
    /// The listener is for controllers.
    pub for_controllers: bool,
    /// The listener's security settings.
    pub security: Arc<ListenerSecurity>,
    pub traffic: Traffic,
    /// The APIs that the listener supports.
    pub rows: Vec<&'static Row>,
    /// Handles a SASL token without a request header, given the time of its arrival.
    pub bare_token: fn(NodeRef, Arc<Session>, Bytes, Duration) -> Reply,
}

impl Service for Router {
    type Session = Session;
    type Slot = ConnectionSlot;

    fn accept(&self, listener: &Arc<str>, address: IpAddr) -> AcceptDecision<ConnectionSlot> {
        self.node.connections.enter(listener, self.for_controllers, address, self.node.clock.monotonic())
    }

    /// Whether the listener is only for the cluster's nodes, and so has file descriptors that clients cannot take.
    fn is_protected(&self, listener: &str) -> bool {
        self.for_controllers || self.node.connections.is_protected(listener)
    }

    fn connected(&self, info: ConnectionInfo) -> Arc<Session> {
        Session::new(&self.node, info, self.security.clone(), self.for_controllers)
    }

    fn is_authenticated(&self, session: &Session) -> bool {
        session.authentication().principal().is_some()
    }

    /// Returns the memory budgets for connections from other nodes, or `None` for a client.
    /// A Vltava node is recognized before its first large request, and an Apache Kafka node by its first request that
    /// needs ClusterAction.
    fn peer_budgets(&self, session: &Session) -> Option<&PeerBudgets> {
        // Any client can claim Vltava's software name, so the permission decides.
        if !session.peer().is_peer() && session.software() == Some(SOFTWARE_NAME) {
            // `member` is the principal with its groups, or `None` if it has no groups.
            let member = session.member();
            let principal = member.as_deref().or(session.authentication().principal())?;
            let authorizer = self.node.authorization.now();
            if authorizer.allows(principal, session.host(), Operation::ClusterAction, Resource::CLUSTER) {
                session.peer().mark_as_peer();
            }
        }
        session.peer().is_peer().then_some(&self.node.memory.peers)
    }

    fn memory(&self, session: &Session) -> usize {
        // `is_open` means that the connection has authenticated.
        let login = if session.authentication().is_open() { 0 } else { LOGIN_BYTES };
        login + session.cached_bytes() + session.peer().memory()
    }

    /// The API key, with which every request starts.
    /// Returns -1 for a frame that is too short to have one.
    fn api_key(&self, frame: &[u8]) -> i16 {
        frame.first_chunk().map_or(-1, |number| i16::from_be_bytes(*number))
    }

    fn is_api_key(&self, key: i16) -> bool {
        Api::from_code(key).is_some()
    }

    /// Decodes a frame's header, checks the authentication, and starts the handler of its API and version.
    fn call(&self, session: &Arc<Session>, frame: Bytes) -> Reply {
        let started = self.node.clock.monotonic();
        // Responses keep their order, so a delayed request, such as a held heartbeat, could block this one. Counting
        // the arrival ends such a wait.
        let is_first = session.note_arrival();
        if is_bare_token(session, &frame, is_first, started) {
            return (self.bare_token)(self.node.local(), session.clone(), frame, started);
        }

        let bytes = frame.len();
        // The first four bytes are kept for the report of an invalid header, because decoding consumes the frame.
        let key_and_version = frame.first_chunk().copied();
        let (api, header, body) = match wire::frame::split_request(frame) {
            Ok(decoded) => decoded,
            Err(error) => return self.close_invalid_header(session, key_and_version, error, started),
        };
        if is_first {
            session.usage().set_client_id(header.client_id.as_deref().unwrap_or(""));
        }
        if let Err(reason) = check_authentication(session.authentication(), api, started) {
            return self.close_unauthenticated(session, api, reason, started);
        }

        let version = header.request_api_version;
        let mut context = Context::new(self.node.local(), session.clone(), api, header, bytes, started);
        if api != Api::Produce {
            // Produce requests queue their batches to write them together. This request must see those sent before it.
            session.flush_appends();
            // This copies the client id, so that a request that waits does not hold the whole buffer that it came in.
            context.detach();
        }

        // A row is the entry of one API that this listener supports.
        match self.rows.iter().find(|row| row.api == api) {
            Some(row) if api.stable_versions().contains(&version) => {
                session.usage().note_request(api, version);
                row.call(context, body)
            }
            // A newer client must learn which versions this node supports (KIP-511).
            Some(_) if api == Api::ApiVersions => Box::pin(ready(context.finish().answer(unsupported_api_versions()))),
            // Vltava still serves some versions that Apache Kafka 4 has removed. A controller's Fetch is left out: it
            // reads the metadata log, which no old client does.
            Some(row) if removed_versions::is_served(api, version) && !(self.for_controllers && api == Api::Fetch) => {
                note_removed_version(&context, started);
                // This gives the handler the request in a current version.
                row.call_removed(context, body)
            }
            Some(_) => close_unsupported(&context, Fault::Version),
            None => close_unsupported(&context, Fault::Api),
        }
    }

    fn blocks_later_requests(&self, session: &Session) -> bool {
        session.blocks_later_requests()
    }

    fn idle_timeout(&self, session: &Session) -> Option<Duration> {
        session.may_hang().then_some(HANG_TIMEOUT)
    }

    /// Writes the batches that the connection's requests have queued. The write is timed only if a quota on request
    /// time exists, which is then charged for it.
    fn flush_appends(&self, session: &Arc<Session>) {
        if !self.node.quotas.limit(QuotaKey::RequestPercentage) {
            return session.flush_appends();
        }
        let began = self.node.clock.monotonic();
        session.flush_appends();
        let took = self.node.clock.monotonic().saturating_sub(began);
        session.add_write_time(took);
    }

    fn received(&self, bytes: usize) {
        self.traffic.incoming.add(bytes as u64);
        // This returns freed memory to the operating system if that is due. It usually costs one comparison.
        self.node.memory.trim_heap();
    }

    fn sent(&self, bytes: usize) {
        self.traffic.outgoing.add(bytes as u64);
        self.node.memory.trim_heap();
    }

    /// Records how long a response waited because the socket was full. `kind` is its API key.
    fn sent_late(&self, kind: i16, after: Duration) {
        self.node.metrics.requests.sent_late(kind, after);
    }

    fn stopping(&self, session: &Arc<Session>) {
        // Counting an arrival completes the requests that are parked until the next one.
        session.note_arrival();
    }

    fn closed(&self, session: &Arc<Session>) {
        session.share_sessions().end();
        let grace = if session.software() == Some(SOFTWARE_NAME) { GRACE } else { APACHE_GRACE };
        // On a controller, the connection has shown that a broker is alive. The broker has the grace period to open
        // another.
        if let Some(presence) = session.peer().take_presence() {
            presence.closed(grace);
        }
        if let Some((follower, broker)) = session.peer().follower().zip(self.node.broker.as_ref()) {
            // Ends its parked fetch.
            session.note_arrival();
            // The follower leaves the ISRs unless it fetches again within the grace period.
            broker.isr.clone().follower_closed(follower, session.id(), grace);
        }
    }
}

impl Router {
    /// Serves a listener's connections on new tasks.
    ///
    /// It is neither generic nor `async`, so the code of a connection is compiled in this crate, and optimized with it.
    pub fn spawn(self, listener: Listener, stops: Stops, connections: &TaskTracker) {
        connections.spawn(listener.serve(Arc::new(self), stops, connections.clone()));
    }

    #[cold]
    fn close_invalid_header(
        &self,
        session: &Session,
        key_and_version: Option<[u8; 4]>,
        error: DecodeError,
        now: Duration,
    ) -> Reply {
        // Without a known API key, this is most likely no Kafka client at all.
        if let Some([key @ .., version_high, version_low]) = key_and_version
            && let Some(api) = Api::from_code(i16::from_be_bytes(key))
        {
            let client_id = session.client().unwrap_or_default().client_id;
            let version = i16::from_be_bytes([version_high, version_low]);
            let fault = Fault::Malformed { error, field: Some("the header".to_owned()) };
            Incompatible { api, version, client_id: &client_id, fault }.report(&self.node, session);
            return Box::pin(ready(Answer::Close));
        }

        static LINE: RateLimitedLog = RateLimitedLog::new();
        // `left_out` is the number of lines that the rate limit has suppressed.
        LINE.log(now, |left_out| {
            let peer = session.host();
            tracing::info!(connection = session.id(), %peer, %error, left_out, "closed a connection: invalid request");
        });
        Box::pin(ready(Answer::Close))
    }

    #[cold]
    fn close_unauthenticated(&self, session: &Session, api: Api, reason: &'static str, now: Duration) -> Reply {
        if reason == SESSION_ENDED {
            self.node.metrics.expired_sessions.add(1);
        }

        static LINE: RateLimitedLog = RateLimitedLog::new();
        LINE.log(now, |left_out| {
            let peer = session.host();
            tracing::info!(connection = session.id(), %peer, %api, reason, left_out, "closed a connection");
        });
        Box::pin(ready(Answer::Close))
    }
}

/// Is the frame a SASL token without a request header?
fn is_bare_token(session: &Session, frame: &[u8], is_first: bool, now: Duration) -> bool {
    // Older versions of sarama start with a GSSAPI token instead of a handshake. Kafka accepts that before 4.0.
    if is_first && frame.first() == Some(&GSSAPI_TOKEN_TAG) && session.security().has_gssapi() {
        // The token stands in for a handshake of version 0, after which all tokens come without a header.
        session.authentication().shake_hands(session.security(), "GSSAPI", 0, now);
    }
    session.authentication().takes_bare_tokens()
}

#[cold]
fn close_unsupported(context: &Context, fault: Fault) -> Reply {
    context.report_incompatible(fault);
    Box::pin(ready(Answer::Close))
}

/// The operator should know of such a client, because it cannot move to Apache Kafka 4.
#[cold]
fn note_removed_version(context: &Context, now: Duration) {
    let usage = context.session.usage();
    // The line is logged only for the connection's first request of this API.
    if !usage.has_used(context.api()) {
        static LINE: RateLimitedLog = RateLimitedLog::new();
        LINE.log(now, |left_out| {
            tracing::info!(
                peer = %context.host(),
                client_id = shortened(context.client_id()),
                api = %context.api(),
                version = context.version(),
                left_out,
                "serving an API version that Apache Kafka 4 has removed"
            );
        });
    }
    usage.note_request(context.api(), context.version());

    if let Some(client) = context.session.client() {
        context.node.activity.removed_versions.add(client.into(), context.api(), context.version(), now);
    }
}

/// The response to an ApiVersions request of a version that the node does not know: version 0, with the supported
/// range.
fn unsupported_api_versions() -> Outcome<ApiVersionsResponse> {
    let versions = Api::ApiVersions.stable_versions();
    let own = api_versions_response::ApiKey {
        api_key: Api::ApiVersions.code(),
        min_version: *versions.start(),
        max_version: *versions.end(),
        ..Default::default()
    };
    let error_code = ErrorCode::UnsupportedVersion.code();
    Outcome::RespondAs(ApiVersionsResponse { error_code, api_keys: vec![own], ..Default::default() }, 0)
}

/// The first byte of a client's first GSSAPI token. No API key starts with it.
const GSSAPI_TOKEN_TAG: u8 = 0x60;

/// A connection has to authenticate again and did not.
const SESSION_ENDED: &str = "the SASL session has expired";

/// Fails with the reason if the connection must authenticate before it uses this API.
fn check_authentication(authentication: &Authentication, api: Api, now: Duration) -> Result<(), &'static str> {
    if !authentication.is_open() {
        let is_part_of_login = matches!(api, Api::SaslHandshake | Api::SaslAuthenticate | Api::ApiVersions);
        return if is_part_of_login { Ok(()) } else { Err("request received before authentication") };
    }
    // An expired session may still begin a re-authentication.
    if api != Api::SaslHandshake && authentication.has_expired(now) { Err(SESSION_ENDED) } else { Ok(()) }
}
