//! `Session`: what the node remembers of a connection.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use broker_state::activity::{ClientUsage, Connected, Registration, shortened};
use broker_state::authentication::{Authentication, Door};
use broker_state::node::Node;
use coordinators::share_partitions::ConnectionSessions;
use net::ConnectionInfo;
use parking_lot::Mutex;
use replicas::fetch_sessions::KeptConsumer;
use replicas::metrics::{Introduced, Software};
use replicas::partition::{Partition, Precedence};
use security::{DecisionCache, Principal};
use tasks::Alarm;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use wire::describe_activity_response::Client;

use super::peer::PeerState;
use super::rejected_batches::RejectedBatches;

/// About how much memory a group takes beside its name.
const GROUP_BYTES: usize = 64;

/// What the node remembers of a connection.
#[derive(Debug)]
pub struct Session {
    info: ConnectionInfo,
    /// The listener is for controllers and those who administer them.
    for_controllers: bool,
    door: Arc<Door>,
    authentication: Authentication,
    /// The principal with the groups of its latest token, if that has any. They can change with a re-authentication.
    member: ArcSwapOption<Principal>,
    /// About how much memory those groups take.
    group_bytes: AtomicUsize,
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
    fetches_released: Notify,
    /// For how many reasons a request has not begun yet, and so none behind it may.
    postponed: AtomicU8,
    /// The last response was throttled for produced bytes or request time.
    was_throttled: AtomicBool,
    /// The client may be in a wait that only a disconnect ends.
    may_hang: AtomicBool,
    peer: PeerState,
    consumer: Mutex<KeptConsumer>,
    alarm: Alarm,
    share_sessions: ConnectionSessions,
    rejected_batches: RejectedBatches,
    usage: ClientUsage,
    _registration: Registration,
}

/// A request that begins later than the connection has started it. Dropped when it has begun.
pub struct Postponed<'s>(&'s Session);

impl Drop for Postponed<'_> {
    fn drop(&mut self) {
        // The connection has settled what the requests before it had queued, and does not come by again.
        self.0.settle();
        self.0.postponed.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Session {
    pub fn new(node: &Node, info: ConnectionInfo, door: Arc<Door>, for_controllers: bool) -> Arc<Session> {
        Arc::new_cyclic(|session: &Weak<Session>| Session {
            authentication: Authentication::new(&door, info.certificate.as_deref(), node.clock.monotonic()),
            usage: ClientUsage::new(node.clock.now_ms()),
            _registration: node.activity.clients.register(info.id, session.clone()),
            info,
            for_controllers,
            door,
            member: ArcSwapOption::empty(),
            group_bytes: AtomicUsize::new(0),
            decisions: Mutex::default(),
            software: OnceLock::new(),
            queued: Mutex::default(),
            write_time: AtomicU64::new(0),
            readers: Precedence::default(),
            arrivals: AtomicU64::new(0),
            arrived: Notify::new(),
            fetches_released: Notify::new(),
            postponed: AtomicU8::new(0),
            was_throttled: AtomicBool::new(false),
            may_hang: AtomicBool::new(false),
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

    pub fn is_behind(&self) -> bool {
        self.postponed.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn was_throttled(&self) -> bool {
        self.was_throttled.load(Ordering::Relaxed)
    }

    pub(crate) fn note_throttled(&self, is_throttled: bool) {
        self.was_throttled.store(is_throttled, Ordering::Relaxed);
    }

    /// What its user may do, as far as requests have wanted it.
    pub fn decisions(&self) -> &Mutex<DecisionCache> {
        &self.decisions
    }

    /// The principal with its groups, or `None` if it has no groups.
    pub fn member(&self) -> Option<Arc<Principal>> {
        // Most connections have none, and every request asks.
        (self.group_bytes() > 0).then(|| self.member.load_full()).flatten()
    }

    pub(crate) fn group_bytes(&self) -> usize {
        self.group_bytes.load(Ordering::Acquire)
    }

    /// Replaces the principal's groups, and forgets what the earlier ones were allowed.
    pub fn set_groups(&self, names: &[String]) {
        let principal = self.authentication.principal().filter(|_| !names.is_empty());
        self.member.store(principal.map(|principal| Arc::new(principal.clone().with_groups(names))));
        self.group_bytes.store(names.iter().map(|name| GROUP_BYTES + name.len()).sum(), Ordering::Release);
        *self.decisions.lock() = DecisionCache::default();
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

    /// The name of the listener: answers carry the addresses of the same listener.
    pub fn listener(&self) -> &str {
        &self.info.listener
    }

    /// The client has said what it is; what it says first counts.
    pub fn introduce(&self, clients: &Software, name: &str, version: &str) {
        self.software.get_or_init(|| clients.introduce(&self.info.listener, name, version));
    }

    /// What the client is, if it has said so (ApiVersions 3 and later).
    pub fn software(&self) -> Option<&str> {
        self.software.get().map(Introduced::name)
    }

    pub fn software_version(&self) -> Option<&str> {
        self.software.get().map(|it| it.version().as_str())
    }

    /// True for librdkafka and its bindings.
    pub fn is_librdkafka(&self) -> bool {
        self.software().is_some_and(|name| name.contains("rdkafka") || name.starts_with("confluent-kafka-"))
    }

    pub(crate) fn may_hang(&self) -> bool {
        self.may_hang.load(Ordering::Relaxed)
    }

    pub fn set_may_hang(&self, may_hang: bool) {
        self.may_hang.store(may_hang, Ordering::Relaxed);
    }

    /// How many requests have arrived so far.
    pub fn arrivals(&self) -> u64 {
        self.arrivals.load(Ordering::SeqCst)
    }

    /// Returns whether this is the connection's first request.
    pub(crate) fn note_arrival(&self) -> bool {
        let earlier = self.arrivals.fetch_add(1, Ordering::SeqCst);
        self.arrived.notify_waiters();
        earlier == 0
    }

    /// Returns when more than `seen` requests have arrived.
    pub async fn another_after(&self, seen: u64) {
        // Listens before it looks, so that none is missed.
        let arrived = self.arrived.notified();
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

    /// A request has queued records on these partitions. It must wait for [`Session::settled`] before it looks at the result.
    pub(crate) fn has_queued_on<'p>(&self, partitions: impl Iterator<Item = &'p Arc<Partition>>) {
        let mut queued = self.queued.lock();
        // A pipelined request usually names the same partitions in the same order as the first one.
        for (index, partition) in partitions.enumerate() {
            if queued.get(index).is_none_or(|known| !Arc::ptr_eq(known, partition)) {
                queued.push(partition.clone());
            }
        }
    }

    /// Writes what the requests so far have queued.
    pub fn settle(&self) {
        let mut queued = std::mem::take(&mut *self.queued.lock());
        // Requests that arrive together mostly name the same partitions.
        let mut seen = foldhash::HashSet::default();
        if queued.len() > 1 {
            seen.reserve(queued.len());
            queued.retain(|partition| seen.insert(Arc::as_ptr(partition)));
        }
        // Followers and consumers wake up after all writes, and so get them in one response.
        queued.iter().for_each(|partition| partition.write_log());
        queued.iter().for_each(|partition| partition.log_has_grown(&self.readers));
    }

    /// Returns when what this request queued is written. The connection does that, and polls again, once it has started all
    /// requests that are at hand ([`net::Service::settle`]): nobody has to be woken.
    pub async fn settled(&self) {
        let mut started = false;
        poll_fn(|_| if std::mem::replace(&mut started, true) { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Those who wait for what this connection writes go before its answers.
    pub(crate) fn readers(&self) -> &Precedence {
        &self.readers
    }

    /// It took so long to write what was queued.
    pub(crate) fn add_write_time(&self, took: Duration) {
        self.write_time.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
    }

    /// How long it took to write what was queued, since this was asked last.
    pub(crate) fn take_write_time(&self) -> Duration {
        Duration::from_nanos(self.write_time.swap(0, Ordering::Relaxed))
    }

    /// What the listener asks of those who connect.
    pub fn door(&self) -> &Door {
        &self.door
    }

    /// How far the connection has come in showing who it is.
    pub fn authentication(&self) -> &Authentication {
        &self.authentication
    }

    /// Is the listener one for controllers?
    pub fn is_for_controllers(&self) -> bool {
        self.for_controllers
    }

    /// From where.
    pub fn host(&self) -> IpAddr {
        self.info.peer.ip()
    }

    /// The client's source port.
    pub fn port(&self) -> u16 {
        self.info.peer.port()
    }
}

impl Connected for Session {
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
}

impl Drop for Session {
    /// The connection ended in the middle of a request, by a panic: what was queued is in the way of others until it is written.
    fn drop(&mut self) {
        self.settle();
    }
}
