//! `Session`: the node's state for one connection.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use activity_reports::changes::Caller;
use arc_swap::ArcSwapOption;
use broker_state::activity::{ClientUsage, Connected, Registration, shortened};
use broker_state::authentication::{Authentication, ListenerSecurity};
use broker_state::node::Node;
use coordinators::share_partitions::ConnectionSessions;
use metadata::ClusterImage;
use net::ConnectionInfo;
use parking_lot::Mutex;
use replica_manager::fetch_sessions::KeptConsumer;
use replica_manager::metrics::{Introduced, Software};
use replica_manager::partition::{Partition, Precedence};
use security::{DecisionCache, Principal};
use tasks::Alarm;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use wire::describe_activity_response::Client;

use super::cache::ConnectionCache;
use super::changes::Routines;
use super::peer::PeerState;
use super::pending_writes::PendingWrites;
use super::rejected_batches::RejectedBatches;

/// About how much memory a group takes beside its name.
const GROUP_BYTES: usize = 64;
/// The limit on a caller's JSON, which a connection can send before it authenticates.
const MAX_CALLER_BYTES: usize = 2_048;

/// The node's state for one connection.
#[derive(Debug)]
pub struct Session {
    info: ConnectionInfo,
    /// The listener is a controller listener.
    for_controllers: bool,
    security: Arc<ListenerSecurity>,
    authentication: Authentication,
    /// The principal with the groups of its latest token, if that has any. They can change with a re-authentication.
    member: ArcSwapOption<Principal>,
    /// About how much memory those groups take.
    group_bytes: AtomicUsize,
    decisions: Mutex<DecisionCache>,
    /// The topics that the connection may read or write, and the client's quotas.
    cache: Mutex<ConnectionCache>,
    /// The client's software name and version, from its ApiVersions request.
    software: OnceLock<Introduced>,
    /// The caller on whose behalf a service claims to have opened the connection, from the same request.
    caller: OnceLock<Box<Caller>>,
    /// The requests that may have reached a controller more than once.
    repeated_requests: AtomicUsize,
    /// The partitions with queued batches, which [`Session::flush_appends`] writes.
    pending_writes: Mutex<PendingWrites>,
    /// The nanoseconds that those writes took, if a request quota exists. The next response is charged with them.
    write_time: AtomicU64,
    /// The consumers and followers that this connection's writes have woken. They run before its responses.
    readers: Precedence,
    /// The number of requests so far. A parked request completes early when another arrives behind it.
    arrivals: AtomicU64,
    arrived: Notify,
    /// A request has waited for `arrived`. None does on a producer's connection, which saves a lock for each request.
    watches_arrivals: AtomicBool,
    fetches_released: Notify,
    /// The number of [`Postponed`] guards.
    postponed: AtomicU8,
    /// The last response was throttled for produced bytes or request time.
    was_throttled: AtomicBool,
    /// The client may be in a wait that only a disconnect ends.
    may_hang: AtomicBool,
    /// The resources for which the connection has sent a routine request, which the history of changes only counts.
    routines: Routines,
    /// The state of a connection that has sent a request with ClusterAction, as other nodes do.
    peer: PeerState,
    /// What a consumer's last Fetch has left for its next one.
    consumer: Mutex<KeptConsumer>,
    alarm: Alarm,
    share_sessions: ConnectionSessions,
    /// The idempotent batches that have failed with a retriable error.
    rejected_batches: RejectedBatches,
    usage: ClientUsage,
    /// Keeps the connection in the node's list of clients until the session is dropped.
    _registration: Registration,
}

/// While this guard lives, the connection starts no further request.
pub struct Postponed<'s>(&'s Session);

impl Drop for Postponed<'_> {
    fn drop(&mut self) {
        // The connection's own flush may be over, so the batches that were queued since are written here.
        self.0.flush_appends();
        self.0.postponed.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Session {
    /// Creates the session, and registers it in the node's list of clients. `security` has the listener's settings, and
    /// `info` the connection's id, its peer, and the client's TLS certificate, if it has presented one.
    pub fn new(
        node: &Node,
        info: ConnectionInfo,
        security: Arc<ListenerSecurity>,
        for_controllers: bool,
    ) -> Arc<Session> {
        // The list of clients needs a weak reference to the session, which in turn owns the registration.
        Arc::new_cyclic(|session: &Weak<Session>| Session {
            authentication: Authentication::new(&security, info.certificate.as_deref(), node.clock.monotonic()),
            usage: ClientUsage::new(node.clock.now_ms()),
            _registration: node.activity.clients.register(info.id, session.clone()),
            info,
            for_controllers,
            security,
            member: ArcSwapOption::empty(),
            group_bytes: AtomicUsize::new(0),
            decisions: Mutex::default(),
            cache: Mutex::default(),
            software: OnceLock::new(),
            caller: OnceLock::new(),
            repeated_requests: AtomicUsize::new(0),
            pending_writes: Mutex::default(),
            write_time: AtomicU64::new(0),
            readers: Precedence::default(),
            arrivals: AtomicU64::new(0),
            arrived: Notify::new(),
            watches_arrivals: AtomicBool::new(false),
            fetches_released: Notify::new(),
            postponed: AtomicU8::new(0),
            was_throttled: AtomicBool::new(false),
            may_hang: AtomicBool::new(false),
            routines: Routines::default(),
            peer: PeerState::default(),
            consumer: Mutex::default(),
            alarm: Alarm::default(),
            share_sessions: ConnectionSessions::default(),
            rejected_batches: RejectedBatches::default(),
        })
    }

    /// No further request of this connection is started while this lives.
    pub(crate) fn postpone(&self) -> Postponed<'_> {
        self.postponed.fetch_add(1, Ordering::Relaxed);
        Postponed(self)
    }

    pub fn blocks_later_requests(&self) -> bool {
        self.postponed.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn was_throttled(&self) -> bool {
        self.was_throttled.load(Ordering::Relaxed)
    }

    pub(crate) fn note_throttled(&self, is_throttled: bool) {
        self.was_throttled.store(is_throttled, Ordering::Relaxed);
    }

    /// The cached authorization decisions of the connection's principal.
    pub fn decisions(&self) -> &Mutex<DecisionCache> {
        &self.decisions
    }

    pub(super) fn cache(&self) -> &Mutex<ConnectionCache> {
        &self.cache
    }

    /// The memory of the connection's groups and caches.
    pub(crate) fn cached_bytes(&self) -> usize {
        let decisions = self.decisions.lock().bytes();
        let cache = self.cache.lock().bytes();
        self.group_bytes() + decisions + cache
    }

    /// The principal with its groups, or `None` if it has no groups.
    pub fn member(&self) -> Option<Arc<Principal>> {
        // Most connections have none, and every request checks.
        (self.group_bytes() > 0).then(|| self.member.load_full()).flatten()
    }

    fn group_bytes(&self) -> usize {
        self.group_bytes.load(Ordering::Acquire)
    }

    /// Replaces the principal's groups, and forgets what the earlier ones were allowed.
    pub fn set_groups(&self, names: &[String]) {
        // Without groups, `member` stays empty and requests use the authenticated principal.
        let principal = self.authentication.principal().filter(|_| !names.is_empty());
        self.member.store(principal.map(|principal| Arc::new(principal.clone().with_groups(names))));
        self.group_bytes.store(names.iter().map(|name| GROUP_BYTES + name.len()).sum(), Ordering::Release);
        *self.decisions.lock() = DecisionCache::default();
        *self.cache.lock() = ConnectionCache::default();
    }

    /// The timer for requests that wait in the connection's task.
    pub(crate) fn alarm(&self) -> &Alarm {
        &self.alarm
    }

    pub fn consumer(&self) -> &Mutex<KeptConsumer> {
        &self.consumer
    }

    pub fn peer(&self) -> &PeerState {
        &self.peer
    }

    pub fn rejected_batches(&self) -> &RejectedBatches {
        &self.rejected_batches
    }

    pub(crate) fn share_sessions(&self) -> &ConnectionSessions {
        &self.share_sessions
    }

    pub fn usage(&self) -> &ClientUsage {
        &self.usage
    }

    pub fn id(&self) -> u64 {
        self.info.id
    }

    /// The name of the listener: responses carry the addresses of the same listener.
    pub fn listener(&self) -> &str {
        &self.info.listener
    }

    /// Records the client's software name and version. Only the first call counts.
    pub fn introduce(&self, clients: &Software, name: &str, version: &str) {
        self.software.get_or_init(|| clients.introduce(&self.info.listener, name, version));
    }

    /// Records the caller on whose behalf a service has opened the connection. Only the first valid call counts.
    pub fn set_caller(&self, json: &str) {
        if let Some(caller) = Some(json).filter(|json| json.len() <= MAX_CALLER_BYTES).and_then(Caller::from_json) {
            self.caller.get_or_init(|| Box::new(caller));
        }
    }

    /// A claim of the client, which nothing has verified.
    pub(super) fn caller(&self) -> Option<&Caller> {
        self.caller.get().map(Box::as_ref)
    }

    pub(super) fn note_repeated_request(&self) {
        self.repeated_requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn repeated_requests(&self) -> usize {
        self.repeated_requests.load(Ordering::Relaxed)
    }

    /// The client's software name, if it has reported one (ApiVersions 3 and later).
    pub fn software(&self) -> Option<&str> {
        self.software.get().map(Introduced::name)
    }

    pub fn software_version(&self) -> Option<&str> {
        self.software.get().map(|software| software.version().as_str())
    }

    /// True for `vltava-client`.
    pub fn is_own_client(&self) -> bool {
        self.software() == Some(replica_manager::peers::CLIENT_SOFTWARE_NAME)
    }

    /// True for librdkafka and its bindings.
    pub fn is_librdkafka(&self) -> bool {
        self.software().is_some_and(|name| name.contains("rdkafka") || name.starts_with("confluent-kafka-"))
    }

    /// True for librdkafka between AddOffsetsToTxn and EndTxn. The connection then has a short idle timeout.
    pub(crate) fn may_hang(&self) -> bool {
        self.may_hang.load(Ordering::Relaxed)
    }

    pub fn set_may_hang(&self, may_hang: bool) {
        self.may_hang.store(may_hang, Ordering::Relaxed);
    }

    pub(super) fn routines(&self) -> &Routines {
        &self.routines
    }

    /// How many requests have arrived so far.
    pub fn arrivals(&self) -> u64 {
        self.arrivals.load(Ordering::SeqCst)
    }

    /// Counts a request, which ends the wait of a parked one before it. Returns whether it is the connection's first.
    pub(crate) fn note_arrival(&self) -> bool {
        let earlier = self.arrivals.fetch_add(1, Ordering::SeqCst);
        if self.watches_arrivals.load(Ordering::SeqCst) {
            self.arrived.notify_waiters();
        }
        earlier == 0
    }

    /// Returns when more than `seen` requests have arrived.
    pub async fn another_after(&self, seen: u64) {
        // Both come before the check, so an arrival that the check misses sees the flag and notifies this waiter.
        let arrived = self.arrived.notified();
        self.watches_arrivals.store(true, Ordering::SeqCst);

        if self.arrivals() <= seen {
            arrived.await;
        }
    }

    /// Ends the wait of the consumer fetches that this connection has started so far.
    pub fn release_fetches(&self) {
        self.fetches_released.notify_waiters();
    }

    /// Completes at the first [`Session::release_fetches`] after this call, even if it is polled only later.
    pub(crate) fn fetches_released(&self) -> Notified<'_> {
        self.fetches_released.notified()
    }

    /// A request has queued batches on these partitions. The next [`Session::flush_appends`] writes them.
    pub(crate) fn add_pending_writes<'p>(&self, partitions: impl Iterator<Item = &'p Arc<Partition>>) {
        self.pending_writes.lock().add(partitions);
    }

    /// Writes the batches that the connection's requests have queued.
    pub fn flush_appends(&self) {
        // A write can wait for the disk, so the list leaves its lock meanwhile. Only this connection's task adds to it.
        let mut writes = match &mut *self.pending_writes.lock() {
            writes if writes.is_empty() => return,
            writes => std::mem::take(writes),
        };
        writes.write(&self.readers);

        // The emptied list goes back, so that its allocation is reused.
        let added_meanwhile = std::mem::replace(&mut *self.pending_writes.lock(), writes);
        debug_assert!(added_meanwhile.is_empty(), "no request starts during the write");
    }

    /// The consumers and followers that this connection's writes have woken.
    pub(crate) fn readers(&self) -> &Precedence {
        &self.readers
    }

    /// Adds the time of a `flush_appends`, which writes for several requests at once.
    pub(crate) fn add_write_time(&self, took: Duration) {
        self.write_time.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
    }

    /// The time that was added since the last call.
    pub(crate) fn take_write_time(&self) -> Duration {
        Duration::from_nanos(self.write_time.swap(0, Ordering::Relaxed))
    }

    /// The listener's security settings.
    pub fn security(&self) -> &ListenerSecurity {
        &self.security
    }

    /// The connection's authentication state.
    pub fn authentication(&self) -> &Authentication {
        &self.authentication
    }

    /// Is the listener one for controllers?
    pub fn is_for_controllers(&self) -> bool {
        self.for_controllers
    }

    /// The client's address.
    pub fn host(&self) -> IpAddr {
        self.info.peer.ip()
    }

    /// The client's source port.
    pub fn port(&self) -> u16 {
        self.info.peer.port()
    }
}

impl Connected for Session {
    fn is_of(&self, principal: &str) -> bool {
        self.authentication.principal().is_some_and(|own| own.to_string() == principal)
    }

    /// The connection as the list of clients shows it. `None` before it has authenticated.
    fn client(&self) -> Option<Client> {
        Some(Client {
            principal: shortened(&self.authentication.principal()?.to_string()).into(),
            host: self.host().to_canonical().to_string().into(),
            listener: self.listener().into(),
            software_name: shortened(self.software().unwrap_or("")).into(),
            software_version: self.software.get().map(Introduced::version).cloned().unwrap_or_default(),
            is_node: self.peer.is_peer(),
            requests: self.arrivals() as i64,
            ..self.usage.to_client()
        })
    }

    fn usage(&self) -> &ClientUsage {
        &self.usage
    }

    fn password_id(&self) -> Option<u64> {
        self.authentication.password().map(|password| password.id)
    }

    fn has_lost_credential(&self, image: &ClusterImage) -> bool {
        self.authentication.has_lost_credential(&self.security, image)
    }

    fn end_session(&self) {
        self.authentication.end_session();
    }
}

impl Drop for Session {
    /// After a panic in a request, batches may still be queued. They block other producers until they are written.
    fn drop(&mut self) {
        self.flush_appends();
    }
}
