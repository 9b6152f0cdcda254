//! The open connections of a node, and which of them to close when memory or connection slots run out.
//!
//! The accounts for requests and responses make connections wait before they allocate. They cannot predict the size of
//! a decoded request or of its response, so each connection also charges its actual memory to their parent account.
//! Above its limit, the largest connections are closed, and no request starts until they have closed. The limit is
//! therefore exceeded by at most one unit of work per thread.
//!
//! Unauthenticated connections are evicted first while they hold more than a quarter of the limit, so they cannot
//! displace an authenticated client. They cannot lock one out either: at the node's connection limit, the oldest
//! unauthenticated connections from the addresses that have the most are closed.
//!
//! Connections from other nodes of the cluster are not evicted while they hold at most a quarter of the limit in total.

mod files;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use runtime::{Account, Charge, File, Interrupter};
use state_machine::limits::{self, Rejections};
use tokio_util::sync::CancellationToken;

/// Memory is counted in steps of this size, and released two steps at a time, so an ordinary request writes no shared
/// state.
const STEP: usize = 4 * 1024;

/// All connections of a node. Clones share them.
#[derive(Clone, Debug)]
pub struct OpenConnections(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    account: Account,
    /// The number of evicted connections that have not closed yet.
    evicting: AtomicUsize,
    evictions: AtomicU64,
    rejections: Rejections,
    /// The number of unauthenticated connections.
    unauthenticated: AtomicUsize,
    /// The connections that are not evicted, by id. Newer connections have higher ids.
    entries: Mutex<BTreeMap<u64, Arc<Entry>>>,
    /// The files of unread responses, by the id of their connection.
    unsent_files: Mutex<HashMap<u64, Arc<[File]>>>,
}

#[derive(Debug)]
struct Entry {
    from: IpAddr,
    memory: Charge,
    is_authenticated: AtomicBool,
    is_peer: AtomicBool,
    eviction_cause: OnceLock<EvictionCause>,
    abort: CancellationToken,
    socket: Interrupter,
}

/// The exhausted resource that caused an eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvictionCause {
    Memory,
    Slots,
    DiskSpace,
}

/// Keeps one connection in [`OpenConnections`]. It must outlive the memory that it accounts for.
#[derive(Debug)]
pub struct Registration {
    all: OpenConnections,
    id: u64,
    entry: Arc<Entry>,
}

impl OpenConnections {
    /// The connections charge their memory to this account, and are evicted at its limit.
    pub fn new(account: Account) -> OpenConnections {
        OpenConnections(Arc::new(Shared {
            account,
            evicting: AtomicUsize::new(0),
            evictions: AtomicU64::new(0),
            rejections: Rejections::default(),
            unauthenticated: AtomicUsize::new(0),
            entries: Mutex::default(),
            unsent_files: Mutex::default(),
        }))
    }

    /// Returns true if the limit is exceeded while evicted connections are closing. Their tasks are already woken, and
    /// only need to run.
    pub fn is_evicting(&self) -> bool {
        self.0.evicting.load(Ordering::Relaxed) > 0 && self.0.account.is_over_limit()
    }

    /// How many connections were evicted to free memory.
    pub fn evictions(&self) -> u64 {
        self.0.evictions.load(Ordering::Relaxed)
    }

    /// The connections that the listeners have closed because of a limit.
    pub fn rejections(&self) -> &Rejections {
        &self.0.rejections
    }

    /// Closes all connections except those from other nodes of the cluster.
    ///
    /// The calling thread shuts the sockets down, because a connection's task may be blocked on a disk.
    pub fn close_clients(&self) {
        let is_client = |entry: &&Arc<Entry>| !entry.is_peer.load(Ordering::Relaxed);
        let clients: Vec<Arc<Entry>> = self.0.entries.lock().values().filter(is_client).cloned().collect();

        for client in clients {
            client.abort.cancel();
            client.socket.shut_down();
        }
    }

    /// Closes this connection without sending its pending responses. Returns false if it is closed or closing already.
    pub fn close(&self, id: u64) -> bool {
        let entry = self.0.entries.lock().get(&id).cloned();
        let Some(entry) = entry.filter(|entry| !entry.abort.is_cancelled()) else { return false };
        entry.abort.cancel();
        entry.socket.shut_down();
        true
    }

    /// The number of connections, excluding evicted ones.
    pub(crate) fn count(&self) -> usize {
        self.0.entries.lock().len()
    }

    /// Registers a new connection. `abort` is cancelled when it must close.
    pub fn register(&self, id: u64, from: IpAddr, abort: CancellationToken, socket: Interrupter) -> Registration {
        let entry = Arc::new(Entry {
            from,
            memory: self.0.account.charge(0),
            is_authenticated: AtomicBool::new(false),
            is_peer: AtomicBool::new(false),
            eviction_cause: OnceLock::new(),
            abort,
            socket,
        });

        self.0.unauthenticated.fetch_add(1, Ordering::SeqCst);
        self.0.entries.lock().insert(id, entry.clone());
        Registration { all: self.clone(), id, entry }
    }

    /// If the limit is exceeded, evicts connections until 1/8 of it is free. The margin keeps rounds rare, because each
    /// one scans all connections. Only one round runs at a time: the last evicted connection to close checks the limit
    /// again.
    fn enforce_limit(&self) {
        let is_due = || self.0.account.is_over_limit() && self.0.evicting.load(Ordering::SeqCst) == 0;
        // The first check avoids the lock in the usual case. Another thread may start a round before the second one.
        if !is_due() {
            return;
        }
        let mut entries = self.0.entries.lock();
        if !is_due() {
            return;
        }

        let candidates = entries.iter().map(|(&id, entry)| Candidate {
            id,
            bytes: entry.memory.bytes(),
            is_authenticated: entry.is_authenticated.load(Ordering::Relaxed),
            is_peer: entry.is_peer.load(Ordering::Relaxed),
        });
        let chosen = choose_evictions(candidates.collect(), self.0.account.limit());

        for entry in chosen.iter().filter_map(|id| entries.remove(id)) {
            self.0.evictions.fetch_add(1, Ordering::Relaxed);
            self.0.rejections.note(&limits::CONNECTION_MEMORY);
            self.evict(&entry, EvictionCause::Memory);
        }
    }

    /// Evicts a quarter of the unauthenticated connections, after a new connection found no free slot. Does nothing if
    /// they are less than 1/16 of all connections: they are then not the cause, and not worth a full scan.
    pub(crate) fn free_connection_slots(&self) {
        let mut entries = self.0.entries.lock();
        // Evicted connections that are still closing are about to free their slots.
        if self.0.evicting.load(Ordering::SeqCst) > 0
            || self.0.unauthenticated.load(Ordering::SeqCst) < entries.len() / 16
        {
            return;
        }

        let candidates = entries.iter().filter(|(_, entry)| !entry.is_authenticated.load(Ordering::Relaxed));
        let mut unauthenticated: Vec<(u64, IpAddr)> = candidates.map(|(&id, entry)| (id, entry.from)).collect();
        let mut per_address: HashMap<IpAddr, usize> = HashMap::new();
        for (_, from) in unauthenticated.iter() {
            *per_address.entry(*from).or_default() += 1;
        }
        // The addresses with the most connections go first, and only then the oldest connections. By age alone, a flood
        // would evict a high-latency client before it can finish authenticating.
        unauthenticated.sort_by_cached_key(|(id, from)| (Reverse(per_address[from]), *id));

        for entry in unauthenticated[..unauthenticated.len() / 4].iter().filter_map(|(id, _)| entries.remove(id)) {
            self.evict(&entry, EvictionCause::Slots);
        }
    }

    /// Makes a connection's task close it.
    /// The caller has removed the connection from `entries`, and still holds that lock.
    fn evict(&self, entry: &Entry, cause: EvictionCause) {
        self.0.evicting.fetch_add(1, Ordering::SeqCst);
        entry.eviction_cause.get_or_init(|| cause);
        entry.abort.cancel();
    }
}

#[derive(Clone, Copy)]
struct Candidate {
    id: u64,
    bytes: usize,
    is_authenticated: bool,
    is_peer: bool,
}

/// Returns the ids of the connections to evict, so that the others use at most 7/8 of `limit` bytes, or at most
/// `limit` if unauthenticated connections have caused the excess. A peer is another node of the cluster.
fn choose_evictions(mut all: Vec<Candidate>, limit: usize) -> Vec<u64> {
    // The largest come first. At equal size, the older authenticated connection is kept, but the newer unauthenticated
    // one, which may be about to authenticate. `!id` reverses the order of the ids.
    all.sort_unstable_by_key(|connection| {
        Reverse((connection.bytes, if connection.is_authenticated { connection.id } else { !connection.id }))
    });

    let mut total_bytes: usize = all.iter().map(|connection| connection.bytes).sum();
    let mut unauthenticated_bytes: usize =
        all.iter().filter(|connection| !connection.is_authenticated).map(|connection| connection.bytes).sum();
    let target = limit - limit / 8;
    let mut evicting = Vec::new();

    // The first pass evicts only unauthenticated connections, down to their quarter of the limit.
    all.retain(|connection| {
        let should_evict = !connection.is_authenticated && total_bytes > target && unauthenticated_bytes > limit / 4;
        if should_evict {
            total_bytes -= connection.bytes;
            unauthenticated_bytes -= connection.bytes;
            evicting.push(connection.id);
        }
        !should_evict
    });

    // If unauthenticated connections were evicted, the second pass goes only down to the limit. Otherwise a flood of
    // them would cost an authenticated client its connection, merely to free the margin of 1/8.
    let target = if evicting.is_empty() { target } else { limit };
    let mut peer_bytes: usize =
        all.iter().filter(|connection| connection.is_peer).map(|connection| connection.bytes).sum();
    for connection in all {
        if total_bytes <= target {
            break;
        }
        // The cluster's other nodes are spared within their quarter of the limit.
        if connection.is_peer {
            if peer_bytes <= limit / 4 {
                continue;
            }
            peer_bytes -= connection.bytes;
        }
        total_bytes -= connection.bytes;
        evicting.push(connection.id);
    }
    evicting
}

impl Registration {
    /// Reports the connection's current memory in bytes.
    pub(crate) fn set_memory(&self, bytes: usize) {
        // Small changes are not written, because all connections share the account.
        let counted = self.entry.memory.bytes();
        if bytes <= counted && counted - bytes < 2 * STEP {
            return;
        }

        self.entry.memory.set(bytes.next_multiple_of(STEP));
        self.all.enforce_limit();
    }

    /// Marks the connection as authenticated.
    pub fn admit(&self) {
        if !self.entry.is_authenticated.swap(true, Ordering::Relaxed) {
            self.all.0.unauthenticated.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Whether the client has authenticated, or does not have to.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.entry.is_authenticated.load(Ordering::Relaxed)
    }

    /// See [`OpenConnections::rejections`].
    pub(crate) fn rejections(&self) -> &Rejections {
        self.all.rejections()
    }

    /// Marks the connection as coming from another node of the cluster.
    pub fn mark_as_peer(&self) {
        self.entry.is_peer.store(true, Ordering::Relaxed);
    }

    /// Why the connection was evicted, if it was.
    pub(crate) fn eviction_cause(&self) -> Option<EvictionCause> {
        self.entry.eviction_cause.get().copied()
    }

    /// See [`OpenConnections::is_evicting`].
    pub(crate) fn is_evicting(&self) -> bool {
        self.all.is_evicting()
    }
}

impl Drop for Registration {
    /// Releases the connection's memory and files, and starts the next round of evictions if one is due.
    fn drop(&mut self) {
        self.set_unsent_files(Vec::new());
        let shared = &self.all.0;
        shared
            .unauthenticated
            .fetch_sub(usize::from(!self.entry.is_authenticated.load(Ordering::Relaxed)), Ordering::SeqCst);
        let mut entries = shared.entries.lock();
        self.entry.memory.set(0);
        // A missing entry means that the connection was evicted, and was counted as closing.
        if entries.remove(&self.id).is_none() {
            shared.evicting.fetch_sub(1, Ordering::SeqCst);
        }
        drop(entries);
        self.all.enforce_limit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Registration {
        fn is_evicted(&self) -> bool {
            self.eviction_cause() == Some(EvictionCause::Memory)
        }
    }

    fn entry(all: &OpenConnections, id: u64, steps: usize, is_authenticated: bool) -> Registration {
        let registration = all.register(id, [10, 0, 0, 1].into(), CancellationToken::new(), Interrupter::default());
        if is_authenticated {
            registration.admit();
        }
        registration.set_memory(steps * STEP);
        registration
    }

    #[test]
    fn ordinary_requests_do_not_write_the_shared_total() {
        let all = OpenConnections::new(Account::new(1 << 30));
        let registration = entry(&all, 1, 2, true);
        registration.set_memory(400 * STEP);
        registration.set_memory(2 * STEP);

        let writes = all.0.account.shared_writes();
        for steps in [40, 2, 200, 2] {
            registration.set_memory(steps * STEP);
            assert_eq!((all.0.account.used(), all.0.account.shared_writes()), (steps * STEP, writes));
        }
    }

    #[test]
    fn largest_connection_is_evicted_and_requests_wait_until_it_closes() {
        let all = OpenConnections::new(Account::new(80 * STEP));
        let (heavy, light) = (entry(&all, 1, 60, true), entry(&all, 2, 20, true));
        assert!(!light.is_evicting());
        light.set_memory(21 * STEP);
        assert!(heavy.is_evicted() && heavy.entry.abort.is_cancelled() && !light.is_evicted() && light.is_evicting());
        drop(heavy);
        assert!(!light.is_evicting());
        drop(light);
        assert_eq!((all.0.account.used(), all.evictions()), (0, 1));
        assert_eq!(all.rejections().take()[0].limit, &limits::CONNECTION_MEMORY);
    }

    #[tokio::test]
    async fn client_is_disconnected_although_its_task_never_runs() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let all = OpenConnections::new(Account::new(usize::MAX));
        let listener = runtime::socket::listen(([127, 0, 0, 1], 0).into(), 1).unwrap();
        let connect = async |id| {
            let remote = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (local, address) = listener.accept().await.unwrap();
            let local = runtime::Interruptible::new(local);
            (remote, all.register(id, address.ip(), CancellationToken::new(), local.interrupter()), local)
        };
        // The next connection reuses this connection's descriptor while this one is still registered.
        let (_remote, _closed, local) = connect(0).await;
        let (mut client, _blocked, _open) = connect(1).await;
        drop(local);
        let (mut peer, peer_registration, mut to_peer) = connect(2).await;
        peer_registration.mark_as_peer();

        all.close_clients();
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        peer.write_u8(7).await.unwrap();
        assert_eq!(to_peer.read_u8().await.unwrap(), 7);
        to_peer.write_u8(8).await.unwrap();
        assert_eq!(peer.read_u8().await.unwrap(), 8);
    }

    #[test]
    fn last_evicted_connection_rechecks_the_limit() {
        let all = OpenConnections::new(Account::new(80 * STEP));
        let (first, second) = (entry(&all, 1, 90, true), entry(&all, 2, 90, true));
        assert!(first.is_evicted() && !second.is_evicted());
        drop(first);
        assert!(second.is_evicted());
    }

    #[test]
    fn unauthenticated_flood_evicts_its_oldest_and_never_a_client() {
        let all = OpenConnections::new(Account::new(80 * STEP));
        let client = entry(&all, 0, 55, true);
        let mut unauthenticated = Vec::new();
        for id in 1..200 {
            unauthenticated.push(entry(&all, id, 1, false));
            assert!(!client.is_evicted() && !unauthenticated[unauthenticated.len() - 1].is_evicted());
            unauthenticated.retain(|it| !it.is_evicted());
            assert!(all.0.account.used() <= 80 * STEP);
        }
    }

    #[test]
    fn slots_are_freed_from_the_oldest_unauthenticated_of_the_busiest_address() {
        let all = OpenConnections::new(Account::new(usize::MAX));
        let mut connections: Vec<_> = (0..200).map(|id| entry(&all, id, 1, id >= 8)).collect();
        let evicting = |connections: &[Registration]| -> Vec<u64> {
            all.free_connection_slots();
            connections.iter().filter(|it| it.eviction_cause() == Some(EvictionCause::Slots)).map(|it| it.id).collect()
        };
        assert!(evicting(&connections).is_empty());
        connections.push(all.register(200, [10, 0, 0, 2].into(), CancellationToken::new(), Interrupter::default()));
        connections.extend((201..228).map(|id| entry(&all, id, 1, false)));
        let first = [0, 1, 2, 3, 4, 5, 6, 7, 201];
        assert_eq!(evicting(&connections), first);
        assert_eq!(evicting(&connections), first, "one round at a time");
        drop(connections);
        assert_eq!((all.0.unauthenticated.load(Ordering::SeqCst), all.0.evicting.load(Ordering::SeqCst)), (0, 0));
    }

    #[test]
    fn large_client_does_not_prevent_authentication() {
        let all = OpenConnections::new(Account::new(80 * STEP));
        let (unauthenticated, client) = (entry(&all, 1, 2, false), entry(&all, 2, 79, true));
        assert!(client.is_evicted() && !unauthenticated.is_evicted());
    }

    #[test]
    fn peer_is_protected_only_while_peers_hold_at_most_a_quarter_of_the_limit() {
        for (steps, is_evicted) in [(20, false), (21, true)] {
            let all = OpenConnections::new(Account::new(80 * STEP));
            let peer = entry(&all, 0, steps, true);
            peer.mark_as_peer();
            let clients: Vec<_> = (1..8).map(|id| entry(&all, id, 9, true)).collect();
            assert_eq!(peer.is_evicted(), is_evicted);
            assert_eq!(clients.iter().any(Registration::is_evicted), !is_evicted);
        }
    }
}
