//! `Holdings`: per-connection memory accounting, and eviction of connections when their total exceeds the limit.
//!
//! The request and response budgets make connections wait before they allocate. They cannot predict the size of a
//! decoded request or of its response, so each connection also reports its actual memory afterwards. Above the limit,
//! the largest connections are closed, and no request starts until they are gone. The limit is therefore exceeded by at
//! most one unit of work per thread.
//!
//! Unauthenticated connections are evicted first while they hold more than a quarter of the limit, so they cannot
//! displace an authenticated client. They cannot lock one out either: at the node's connection limit, the oldest
//! unauthenticated connections from the addresses that have the most are closed.
//!
//! Connections from other nodes of the cluster stay as long as together they hold at most a quarter.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use machine::limits::{self, Rejections};
use parking_lot::Mutex;
use runtime::Interrupter;
use runtime::per_thread::{PerThread, shard_count};
use tokio_util::sync::CancellationToken;

/// Memory is counted in steps of this size, and released two steps at a time, so an ordinary request writes no shared
/// state.
const STEP: usize = 4 * 1024;

/// The memory accounting of all connections of a node. Clones share it.
#[derive(Clone, Debug)]
pub struct Holdings(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    limit: usize,
    /// The total, without the threads' pending changes.
    held: AtomicIsize,
    /// A thread adds its changes to `held` only beyond `max_pending`. Together they are at most a quarter of the limit.
    pending: PerThread<AtomicIsize>,
    max_pending: usize,
    /// The number of evicted connections that have not closed yet.
    evicting: AtomicUsize,
    evictions: AtomicU64,
    rejections: Rejections,
    /// The number of unauthenticated connections.
    unauthenticated: AtomicUsize,
    /// The connections that are not evicted, by id. Newer connections have higher ids.
    holders: Mutex<HashMap<u64, Arc<Holder>>>,
}

#[derive(Debug)]
struct Holder {
    from: IpAddr,
    bytes: AtomicUsize,
    is_authenticated: AtomicBool,
    is_peer: AtomicBool,
    eviction_cause: OnceLock<Shortage>,
    cut: CancellationToken,
    socket: Interrupter,
}

/// The resource whose shortage caused an eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    Memory,
    Slots,
}

/// One connection's entry. It must outlive the memory that it accounts for.
#[derive(Debug)]
pub(crate) struct Holding {
    all: Holdings,
    id: u64,
    own: Arc<Holder>,
}

impl Holdings {
    /// Limits the total memory of all connections to `limit` bytes.
    pub fn new(limit: usize) -> Holdings {
        let (held, pending, evicting, evictions, rejections, unauthenticated, holders) = Default::default();
        let max_pending = limit / 4 / shard_count();
        Holdings(Arc::new(Shared {
            limit,
            held,
            pending,
            max_pending,
            evicting,
            evictions,
            rejections,
            unauthenticated,
            holders,
        }))
    }

    /// Bytes held now.
    pub fn used(&self) -> usize {
        let counts = std::iter::once(&self.0.held).chain(self.0.pending.iter());
        usize::try_from(counts.map(|count| count.load(Ordering::SeqCst)).sum::<isize>()).unwrap_or(0)
    }

    fn is_over_limit(&self) -> bool {
        let held = usize::try_from(self.0.held.load(Ordering::SeqCst)).unwrap_or(0);
        held > self.0.limit - self.0.limit / 4 && self.used() > self.0.limit
    }

    fn add(&self, change: isize) {
        let pending = self.0.pending.get_or(AtomicIsize::default);
        if (pending.fetch_add(change, Ordering::SeqCst) + change).unsigned_abs() > self.0.max_pending {
            self.0.held.fetch_add(pending.swap(0, Ordering::SeqCst), Ordering::SeqCst);
        }
    }

    /// Returns true if the limit is exceeded while evicted connections are closing. Their tasks are already woken, and
    /// only need to run.
    pub fn is_crowded(&self) -> bool {
        self.0.evicting.load(Ordering::Relaxed) > 0 && self.is_over_limit()
    }

    /// How many connections were closed for their memory.
    pub fn evictions(&self) -> u64 {
        self.0.evictions.load(Ordering::Relaxed)
    }

    /// The connections that the listeners have closed at a limit.
    pub fn rejections(&self) -> &Rejections {
        &self.0.rejections
    }

    /// Closes all connections except those from other nodes of the cluster.
    ///
    /// The calling thread shuts the sockets down, because a connection's task may be blocked on a disk.
    pub fn close_clients(&self) {
        let is_client = |holder: &&Arc<Holder>| !holder.is_peer.load(Ordering::Relaxed);
        let clients: Vec<Arc<Holder>> = self.0.holders.lock().values().filter(is_client).cloned().collect();

        for client in clients {
            client.cut.cancel();
            client.socket.shut_down();
        }
    }

    /// Closes this connection without sending its pending responses. Returns false if it is closed or closing already.
    pub fn close(&self, id: u64) -> bool {
        let holder = self.0.holders.lock().get(&id).cloned();
        let Some(holder) = holder.filter(|holder| !holder.cut.is_cancelled()) else { return false };
        holder.cut.cancel();
        holder.socket.shut_down();
        true
    }

    /// The number of connections, excluding evicted ones.
    pub(crate) fn count(&self) -> usize {
        self.0.holders.lock().len()
    }

    /// Registers a new connection. `cut` is cancelled when it must close.
    pub(crate) fn enter(&self, id: u64, from: IpAddr, cut: CancellationToken, socket: Interrupter) -> Holding {
        let (bytes, is_authenticated, is_peer, eviction_cause) = Default::default();
        let own = Arc::new(Holder { from, bytes, is_authenticated, is_peer, eviction_cause, cut, socket });
        self.0.unauthenticated.fetch_add(1, Ordering::SeqCst);
        self.0.holders.lock().insert(id, own.clone());
        Holding { all: self.clone(), id, own }
    }

    /// If the limit is exceeded, evicts connections until 1/8 of it is free, because each round scans all connections.
    /// Only one round runs at a time: the last evicted connection to close checks the limit again.
    fn enforce_limit(&self) {
        let is_due = || self.is_over_limit() && self.0.evicting.load(Ordering::SeqCst) == 0;
        if !is_due() {
            return;
        }
        let mut holders = self.0.holders.lock();
        if !is_due() {
            return;
        }

        let candidates = holders.iter().map(|(&id, holder)| Candidate {
            id,
            bytes: holder.bytes.load(Ordering::Relaxed),
            is_authenticated: holder.is_authenticated.load(Ordering::Relaxed),
            is_peer: holder.is_peer.load(Ordering::Relaxed),
        });
        for holder in choose_evictions(candidates.collect(), self.0.limit).iter().filter_map(|id| holders.remove(id)) {
            self.0.evictions.fetch_add(1, Ordering::Relaxed);
            self.0.rejections.note(&limits::CONNECTION_MEMORY);
            self.evict(&holder, Shortage::Memory);
        }
    }

    /// Evicts a quarter of the unauthenticated connections, after a new connection found no free slot. Does nothing if
    /// they are less than 1/16 of all connections: they are then not the cause, and not worth a full scan.
    pub(crate) fn free_connection_slots(&self) {
        let mut holders = self.0.holders.lock();
        if self.0.evicting.load(Ordering::SeqCst) > 0
            || self.0.unauthenticated.load(Ordering::SeqCst) < holders.len() / 16
        {
            return;
        }

        let unknown = holders.iter().filter(|(_, holder)| !holder.is_authenticated.load(Ordering::Relaxed));
        let mut unauthenticated: Vec<(u64, IpAddr)> = unknown.map(|(&id, holder)| (id, holder.from)).collect();
        let mut per_address: HashMap<IpAddr, usize> = HashMap::new();
        unauthenticated.iter().for_each(|(_, from)| *per_address.entry(*from).or_default() += 1);
        // Sort by address first: during a flood, a distant client becomes the oldest before it can finish
        // authenticating.
        unauthenticated.sort_by_cached_key(|(id, from)| (Reverse(per_address[from]), *id));

        for holder in unauthenticated[..unauthenticated.len() / 4].iter().filter_map(|(id, _)| holders.remove(id)) {
            self.evict(&holder, Shortage::Slots);
        }
    }

    /// The caller has removed the connection from `holders`, and still holds that lock.
    fn evict(&self, holder: &Holder, shortage: Shortage) {
        self.0.evicting.fetch_add(1, Ordering::SeqCst);
        holder.eviction_cause.get_or_init(|| shortage);
        holder.cut.cancel();
    }
}

#[derive(Clone, Copy)]
struct Candidate {
    id: u64,
    bytes: usize,
    is_authenticated: bool,
    is_peer: bool,
}

/// Returns the ids of the connections to evict.
fn choose_evictions(mut all: Vec<Candidate>, limit: usize) -> Vec<u64> {
    // At equal size, keep the older authenticated connection, but the newer unauthenticated one, which may be about to
    // authenticate.
    all.sort_unstable_by_key(|it| Reverse((it.bytes, if it.is_authenticated { it.id } else { !it.id })));

    let mut held: usize = all.iter().map(|it| it.bytes).sum();
    let mut unauthenticated_bytes: usize = all.iter().filter(|it| !it.is_authenticated).map(|it| it.bytes).sum();
    let target = limit - limit / 8;
    let mut evicting = Vec::new();

    all.retain(|it| {
        let should_evict = !it.is_authenticated && held > target && unauthenticated_bytes > limit / 4;
        if should_evict {
            held -= it.bytes;
            unauthenticated_bytes -= it.bytes;
            evicting.push(it.id);
        }
        !should_evict
    });

    // If unauthenticated connections were evicted, evict others only down to the limit, and not to free the last 1/8.
    let target = if evicting.is_empty() { target } else { limit };
    let mut peer_bytes: usize = all.iter().filter(|it| it.is_peer).map(|it| it.bytes).sum();
    for it in all {
        if held <= target {
            break;
        }
        if it.is_peer {
            if peer_bytes <= limit / 4 {
                continue;
            }
            peer_bytes -= it.bytes;
        }
        held -= it.bytes;
        evicting.push(it.id);
    }
    evicting
}

impl Holding {
    /// Reports the connection's current memory in bytes.
    pub(crate) fn set(&self, bytes: usize) {
        let counted = self.own.bytes.load(Ordering::Relaxed);
        if bytes <= counted && counted - bytes < 2 * STEP {
            return;
        }

        let bytes = bytes.next_multiple_of(STEP);
        self.own.bytes.store(bytes, Ordering::Relaxed);
        self.all.add(bytes.wrapping_sub(counted).cast_signed());
        self.all.enforce_limit();
    }

    /// Marks the connection as authenticated.
    pub(crate) fn admit(&self) {
        if !self.own.is_authenticated.swap(true, Ordering::Relaxed) {
            self.all.0.unauthenticated.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Whether the client has authenticated, or does not have to.
    pub(crate) fn is_admitted(&self) -> bool {
        self.own.is_authenticated.load(Ordering::Relaxed)
    }

    /// As [`Holdings::rejections`].
    pub(crate) fn rejections(&self) -> &Rejections {
        self.all.rejections()
    }

    /// The connection comes from another node of the cluster.
    pub(crate) fn mark_as_peer(&self) {
        self.own.is_peer.store(true, Ordering::Relaxed);
    }

    /// Why the connection was evicted, if it was.
    pub(crate) fn eviction_cause(&self) -> Option<Shortage> {
        self.own.eviction_cause.get().copied()
    }

    /// As [`Holdings::is_crowded`].
    pub(crate) fn is_crowded(&self) -> bool {
        self.all.is_crowded()
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        let shared = &self.all.0;
        shared
            .unauthenticated
            .fetch_sub(usize::from(!self.own.is_authenticated.load(Ordering::Relaxed)), Ordering::SeqCst);
        let mut holders = shared.holders.lock();
        self.all.add(-self.own.bytes.load(Ordering::Relaxed).cast_signed());
        if holders.remove(&self.id).is_none() {
            shared.evicting.fetch_sub(1, Ordering::SeqCst);
        }
        drop(holders);
        self.all.enforce_limit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Holding {
        fn is_evicted(&self) -> bool {
            self.eviction_cause() == Some(Shortage::Memory)
        }
    }

    fn holder(all: &Holdings, id: u64, steps: usize, is_authenticated: bool) -> Holding {
        let holding = all.enter(id, [10, 0, 0, 1].into(), CancellationToken::new(), Interrupter::default());
        if is_authenticated {
            holding.admit();
        }
        holding.set(steps * STEP);
        holding
    }

    #[test]
    fn ordinary_requests_do_not_write_the_shared_total() {
        let all = Holdings::new(1 << 30);
        let holding = holder(&all, 1, 2, true);
        for steps in [40, 2, 200, 2] {
            holding.set(steps * STEP);
            assert_eq!((all.used(), all.0.held.load(Ordering::SeqCst)), (steps * STEP, 0));
        }
    }

    #[test]
    fn largest_connection_is_evicted_and_requests_wait_until_it_closes() {
        let all = Holdings::new(80 * STEP);
        let (heavy, light) = (holder(&all, 1, 60, true), holder(&all, 2, 20, true));
        assert!(!light.is_crowded());
        light.set(21 * STEP);
        assert!(heavy.is_evicted() && heavy.own.cut.is_cancelled() && !light.is_evicted() && light.is_crowded());
        drop(heavy);
        assert!(!light.is_crowded());
        drop(light);
        assert_eq!((all.used(), all.evictions()), (0, 1));
        assert_eq!(all.rejections().take()[0].limit, &limits::CONNECTION_MEMORY);
    }

    #[tokio::test]
    async fn client_is_disconnected_although_its_task_never_runs() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let all = Holdings::new(usize::MAX);
        let listener = runtime::socket::listen(([127, 0, 0, 1], 0).into(), 1).unwrap();
        let connect = async |id| {
            let remote = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (local, address) = listener.accept().await.unwrap();
            let local = runtime::Interruptible::new(local);
            (remote, all.enter(id, address.ip(), CancellationToken::new(), local.interrupter()), local)
        };
        // The next connection reuses a descriptor of this one, whose holding is still there.
        let (_remote, _closed, local) = connect(0).await;
        let (mut client, _blocked, _open) = connect(1).await;
        drop(local);
        let (mut peer, of_peer, mut to_peer) = connect(2).await;
        of_peer.mark_as_peer();

        all.close_clients();
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        peer.write_u8(7).await.unwrap();
        assert_eq!(to_peer.read_u8().await.unwrap(), 7);
        to_peer.write_u8(8).await.unwrap();
        assert_eq!(peer.read_u8().await.unwrap(), 8);
    }

    #[test]
    fn last_evicted_connection_rechecks_the_limit() {
        let all = Holdings::new(80 * STEP);
        let (first, second) = (holder(&all, 1, 90, true), holder(&all, 2, 90, true));
        assert!(first.is_evicted() && !second.is_evicted());
        drop(first);
        assert!(second.is_evicted());
    }

    #[test]
    fn unauthenticated_flood_evicts_its_oldest_and_never_a_client() {
        let all = Holdings::new(80 * STEP);
        let client = holder(&all, 0, 55, true);
        let mut unauthenticated = Vec::new();
        for id in 1..200 {
            unauthenticated.push(holder(&all, id, 1, false));
            assert!(!client.is_evicted() && !unauthenticated[unauthenticated.len() - 1].is_evicted());
            unauthenticated.retain(|newcomer| !newcomer.is_evicted());
            assert!(all.used() <= 80 * STEP);
        }
    }

    #[test]
    fn slots_are_freed_from_the_oldest_unauthenticated_of_the_busiest_address() {
        let all = Holdings::new(usize::MAX);
        let mut connections: Vec<_> = (0..200).map(|id| holder(&all, id, 1, id >= 8)).collect();
        let evicting = |connections: &[Holding]| -> Vec<u64> {
            all.free_connection_slots();
            connections.iter().filter(|it| it.eviction_cause() == Some(Shortage::Slots)).map(|it| it.id).collect()
        };
        assert!(evicting(&connections).is_empty());
        connections.push(all.enter(200, [10, 0, 0, 2].into(), CancellationToken::new(), Interrupter::default()));
        connections.extend((201..228).map(|id| holder(&all, id, 1, false)));
        let first = [0, 1, 2, 3, 4, 5, 6, 7, 201];
        assert_eq!(evicting(&connections), first);
        assert_eq!(evicting(&connections), first, "one round at a time");
        drop(connections);
        assert_eq!((all.0.unauthenticated.load(Ordering::SeqCst), all.0.evicting.load(Ordering::SeqCst)), (0, 0));
    }

    #[test]
    fn large_client_does_not_prevent_authentication() {
        let all = Holdings::new(80 * STEP);
        let (newcomer, client) = (holder(&all, 1, 2, false), holder(&all, 2, 79, true));
        assert!(client.is_evicted() && !newcomer.is_evicted());
    }

    #[test]
    fn peer_outlasts_smaller_clients_only_within_the_quarter_of_peers() {
        for (steps, is_evicted) in [(20, false), (21, true)] {
            let all = Holdings::new(80 * STEP);
            let peer = holder(&all, 0, steps, true);
            peer.mark_as_peer();
            let clients: Vec<_> = (1..8).map(|id| holder(&all, id, 9, true)).collect();
            assert_eq!(peer.is_evicted(), is_evicted);
            assert_eq!(clients.iter().any(Holding::is_evicted), !is_evicted);
        }
    }
}
