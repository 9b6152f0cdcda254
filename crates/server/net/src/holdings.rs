//! `Holdings`: how much memory each connection holds, and who has to leave when together they hold too much.
//!
//! The budgets for requests and for answers make connections wait before they take more. They cannot know what a request becomes once it is
//! read, nor how long its answer is. So every connection also says afterwards what it holds, whatever for. Beyond the limit those that hold
//! most are closed, and nobody begins anything until they are gone: the limit is exceeded by one piece of work a thread.
//!
//! Those who have not shown who they are go first while they hold more than a quarter, so that no number of them drives out a client that has.
//! Nor do they keep one out: when the node has all the connections that it may have, those of them leave who came first from the
//! addresses that have most.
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

/// Memory is counted in such steps, and given back two at a time: an ordinary request changes nothing that connections share.
const STEP: usize = 4 * 1024;

/// The memory of all connections of a node. Clones are the same.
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
    /// How many were told to leave and are still there.
    leaving: AtomicUsize,
    evictions: AtomicU64,
    rejections: Rejections,
    /// How many have not shown who they are.
    strangers: AtomicUsize,
    /// By the ids of their connections, which grow; without those that were told to leave.
    holders: Mutex<HashMap<u64, Arc<Holder>>>,
}

#[derive(Debug)]
struct Holder {
    from: IpAddr,
    bytes: AtomicUsize,
    is_known: AtomicBool,
    is_peer: AtomicBool,
    leaves_for: OnceLock<Scarce>,
    cut: CancellationToken,
    socket: Interrupter,
}

/// For lack of what a connection is told to leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scarce {
    Memory,
    Places,
}

/// One connection's part. Must outlive the memory that it stands for.
#[derive(Debug)]
pub(crate) struct Holding {
    all: Holdings,
    id: u64,
    own: Arc<Holder>,
}

impl Holdings {
    /// Connections may hold so many bytes together.
    pub fn new(limit: usize) -> Holdings {
        let (held, pending, leaving, evictions, rejections, strangers, holders) = Default::default();
        let max_pending = limit / 4 / shard_count();
        Holdings(Arc::new(Shared {
            limit,
            held,
            pending,
            max_pending,
            leaving,
            evictions,
            rejections,
            strangers,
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

    /// Is too much held, by some who are about to leave? They are woken already, and only need their turn.
    pub fn is_crowded(&self) -> bool {
        self.0.leaving.load(Ordering::Relaxed) > 0 && self.is_over_limit()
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

    /// How many connections there are, without those that were told to leave.
    pub(crate) fn count(&self) -> usize {
        self.0.holders.lock().len()
    }

    /// A connection begins. `cut` is cancelled when it has to leave.
    pub(crate) fn enter(&self, id: u64, from: IpAddr, cut: CancellationToken, socket: Interrupter) -> Holding {
        let (bytes, is_known, is_peer, leaves_for) = Default::default();
        let own = Arc::new(Holder { from, bytes, is_known, is_peer, leaves_for, cut, socket });
        self.0.strangers.fetch_add(1, Ordering::SeqCst);
        self.0.holders.lock().insert(id, own.clone());
        Holding { all: self.clone(), id, own }
    }

    /// Tells so many to leave that an eighth is free afterwards, since choosing them looks at everybody. One round at a time: the last to leave
    /// looks again.
    fn make_room(&self) {
        let is_due = || self.is_over_limit() && self.0.leaving.load(Ordering::SeqCst) == 0;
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
            is_known: holder.is_known.load(Ordering::Relaxed),
            is_peer: holder.is_peer.load(Ordering::Relaxed),
        });
        for holder in choose(candidates.collect(), self.0.limit).iter().filter_map(|id| holders.remove(id)) {
            self.0.evictions.fetch_add(1, Ordering::Relaxed);
            self.0.rejections.note(&limits::CONNECTION_MEMORY);
            self.send_away(&holder, Scarce::Memory);
        }
    }

    /// Somebody has found no place: a quarter of the strangers leaves. Where they are few, they are not what is wrong, and not worth looking at
    /// everybody for.
    pub(crate) fn make_places(&self) {
        let mut holders = self.0.holders.lock();
        if self.0.leaving.load(Ordering::SeqCst) > 0 || self.0.strangers.load(Ordering::SeqCst) < holders.len() / 16 {
            return;
        }
        let unknown = holders.iter().filter(|(_, holder)| !holder.is_known.load(Ordering::Relaxed));
        let mut strangers: Vec<(u64, IpAddr)> = unknown.map(|(&id, holder)| (id, holder.from)).collect();
        let mut crowds: HashMap<IpAddr, usize> = HashMap::new();
        strangers.iter().for_each(|(_, from)| *crowds.entry(*from).or_default() += 1);
        // A login from far away takes longer than a flood needs to make it the oldest.
        strangers.sort_by_cached_key(|(id, from)| (Reverse(crowds[from]), *id));
        for holder in strangers[..strangers.len() / 4].iter().filter_map(|(id, _)| holders.remove(id)) {
            self.send_away(&holder, Scarce::Places);
        }
    }

    /// For one that was taken out of `holders`, under their lock.
    fn send_away(&self, holder: &Holder, scarce: Scarce) {
        self.0.leaving.fetch_add(1, Ordering::SeqCst);
        holder.leaves_for.get_or_init(|| scarce);
        holder.cut.cancel();
    }
}

#[derive(Clone, Copy)]
struct Candidate {
    id: u64,
    bytes: usize,
    is_known: bool,
    is_peer: bool,
}

/// The ids of those who leave.
fn choose(mut all: Vec<Candidate>, limit: usize) -> Vec<u64> {
    // Among equals a client stays that has been there for long, and a stranger that has just come: he may be about to log in.
    all.sort_unstable_by_key(|it| Reverse((it.bytes, if it.is_known { it.id } else { !it.id })));
    let mut held: usize = all.iter().map(|it| it.bytes).sum();
    let mut of_strangers: usize = all.iter().filter(|it| !it.is_known).map(|it| it.bytes).sum();
    let (enough, mut leaving) = (limit - limit / 8, Vec::new());
    all.retain(|it| {
        let leaves = !it.is_known && held > enough && of_strangers > limit / 4;
        if leaves {
            (held, of_strangers) = (held - it.bytes, of_strangers - it.bytes);
            leaving.push(it.id);
        }
        !leaves
    });
    // Where strangers have made room, nobody else leaves for the sake of the last eighth.
    let enough = if leaving.is_empty() { enough } else { limit };
    let mut of_peers: usize = all.iter().filter(|it| it.is_peer).map(|it| it.bytes).sum();
    for it in all {
        if held <= enough {
            break;
        }
        if it.is_peer {
            if of_peers <= limit / 4 {
                continue;
            }
            of_peers -= it.bytes;
        }
        held -= it.bytes;
        leaving.push(it.id);
    }
    leaving
}

impl Holding {
    /// The connection holds so many bytes now.
    pub(crate) fn set(&self, bytes: usize) {
        let counted = self.own.bytes.load(Ordering::Relaxed);
        if bytes <= counted && counted - bytes < 2 * STEP {
            return;
        }
        let bytes = bytes.next_multiple_of(STEP);
        self.own.bytes.store(bytes, Ordering::Relaxed);
        self.all.add(bytes.wrapping_sub(counted).cast_signed());
        self.all.make_room();
    }

    /// The program knows now who is there.
    pub(crate) fn admit(&self) {
        if !self.own.is_known.swap(true, Ordering::Relaxed) {
            self.all.0.strangers.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Whether the client has authenticated, or does not have to.
    pub(crate) fn is_admitted(&self) -> bool {
        self.own.is_known.load(Ordering::Relaxed)
    }

    /// As [`Holdings::rejections`].
    pub(crate) fn rejections(&self) -> &Rejections {
        self.all.rejections()
    }

    /// The connection comes from another node of the cluster.
    pub(crate) fn mark_as_peer(&self) {
        self.own.is_peer.store(true, Ordering::Relaxed);
    }

    /// Why it was told to leave, if it was.
    pub(crate) fn leaves_for(&self) -> Option<Scarce> {
        self.own.leaves_for.get().copied()
    }

    /// As [`Holdings::is_crowded`].
    pub(crate) fn is_crowded(&self) -> bool {
        self.all.is_crowded()
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        let shared = &self.all.0;
        shared.strangers.fetch_sub(usize::from(!self.own.is_known.load(Ordering::Relaxed)), Ordering::SeqCst);
        let mut holders = shared.holders.lock();
        self.all.add(-self.own.bytes.load(Ordering::Relaxed).cast_signed());
        if holders.remove(&self.id).is_none() {
            shared.leaving.fetch_sub(1, Ordering::SeqCst);
        }
        drop(holders);
        self.all.make_room();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Holding {
        fn is_evicted(&self) -> bool {
            self.leaves_for() == Some(Scarce::Memory)
        }
    }

    fn holder(all: &Holdings, id: u64, steps: usize, is_known: bool) -> Holding {
        let holding = all.enter(id, [10, 0, 0, 1].into(), CancellationToken::new(), Interrupter::default());
        if is_known {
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
    fn who_holds_most_leaves_and_nothing_begins_until_he_has() {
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
    fn what_was_taken_while_others_left_is_looked_at_by_the_last_of_them() {
        let all = Holdings::new(80 * STEP);
        let (first, second) = (holder(&all, 1, 90, true), holder(&all, 2, 90, true));
        assert!(first.is_evicted() && !second.is_evicted());
        drop(first);
        assert!(second.is_evicted());
    }

    #[test]
    fn no_number_of_strangers_drives_out_a_client_and_the_oldest_go_first() {
        let all = Holdings::new(80 * STEP);
        let client = holder(&all, 0, 55, true);
        let mut strangers = Vec::new();
        for id in 1..200 {
            strangers.push(holder(&all, id, 1, false));
            assert!(!client.is_evicted() && !strangers[strangers.len() - 1].is_evicted());
            strangers.retain(|stranger| !stranger.is_evicted());
            assert!(all.used() <= 80 * STEP);
        }
    }

    #[test]
    fn places_are_made_by_the_oldest_strangers_of_the_largest_crowd() {
        let all = Holdings::new(usize::MAX);
        let mut there: Vec<_> = (0..200).map(|id| holder(&all, id, 1, id >= 8)).collect();
        let leaving = |there: &[Holding]| -> Vec<u64> {
            all.make_places();
            there.iter().filter(|it| it.leaves_for() == Some(Scarce::Places)).map(|it| it.id).collect()
        };
        assert!(leaving(&there).is_empty());
        there.push(all.enter(200, [10, 0, 0, 2].into(), CancellationToken::new(), Interrupter::default()));
        there.extend((201..228).map(|id| holder(&all, id, 1, false)));
        let first = [0, 1, 2, 3, 4, 5, 6, 7, 201];
        assert_eq!(leaving(&there), first);
        assert_eq!(leaving(&there), first, "one round at a time");
        drop(there);
        assert_eq!((all.0.strangers.load(Ordering::SeqCst), all.0.leaving.load(Ordering::SeqCst)), (0, 0));
    }

    #[test]
    fn a_client_that_takes_everything_does_not_keep_others_from_logging_in() {
        let all = Holdings::new(80 * STEP);
        let (stranger, client) = (holder(&all, 1, 2, false), holder(&all, 2, 79, true));
        assert!(client.is_evicted() && !stranger.is_evicted());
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
