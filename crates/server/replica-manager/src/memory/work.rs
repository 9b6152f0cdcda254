//! Schedules work by the memory that it takes for a moment: to decode a request, decompress a batch or build a
//! response.
//!
//! The threads divide a quarter of `vltava.work.memory.bytes`, and work that fits into a thread's part runs at once.
//! Larger work runs one piece at a time, and may use half. So a node with many cores and little memory serves requests
//! as large as one with two. Work that needs more is rejected. The last quarter is the account `controller`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::ReentrantMutex;
use runtime::Account;
use tokio::sync::{Mutex, MutexGuard, OwnedMutexGuard};

/// About the memory of one element of a request: decoded, in its handler, and in the response.
pub const ELEMENT_BYTES: usize = 512;
/// Each decompressed byte may be in the codec's window, and in two buffers that grow by doubling: the record's, and
/// that of a rewritten batch.
const DECOMPRESSED_COPIES: usize = 6;

/// The limits for small and large work, and the locks that run large work one piece at a time.
#[derive(Debug)]
pub struct WorkScheduler {
    small: WorkLimit,
    large: Account,
    /// The *turn*: the exclusive right to run large work. It is reentrant, because a large request may have a large
    /// batch.
    turn: ReentrantMutex<()>,
    turns: AtomicU64,
    /// One for clients and one for other nodes.
    queues: [Mutex<()>; 2],
    blocking_thread: Arc<Mutex<()>>,
}

/// The memory that one piece of work may take.
#[derive(Clone, Copy, Debug)]
pub struct WorkLimit(usize);

impl WorkLimit {
    pub fn bytes(self) -> usize {
        self.0
    }

    /// The most elements in all arrays of a request.
    pub fn elements(self) -> usize {
        self.0 / ELEMENT_BYTES
    }

    /// The most bytes to which a batch may decompress.
    pub fn decompressed_bytes(self) -> u64 {
        (self.0 / DECOMPRESSED_COPIES) as u64
    }
}

impl WorkScheduler {
    pub(super) fn new(bytes_per_thread: usize, large: Account) -> WorkScheduler {
        WorkScheduler {
            small: WorkLimit(bytes_per_thread),
            large,
            turn: ReentrantMutex::new(()),
            turns: AtomicU64::new(0),
            queues: Default::default(),
            blocking_thread: Arc::default(),
        }
    }

    /// What every thread may take at any time.
    pub fn small_limit(&self) -> WorkLimit {
        self.small
    }

    /// What the work in [`WorkScheduler::run_large`] may take.
    pub fn large_limit(&self) -> WorkLimit {
        WorkLimit(self.large.limit())
    }

    /// Large requests queue here before they take the turn. They then wait without blocking their threads, and the
    /// memory that the previous one has left can be freed meanwhile. Other nodes (`is_peer`) have their own queue.
    pub async fn queue_large(&self, is_peer: bool) -> MutexGuard<'_, ()> {
        self.queues[usize::from(is_peer)].lock().await
    }

    /// Runs large work when no other thread does. The caller must hold no lock. Its thread blocks: if a new thread took
    /// over its other tasks, a flood of large requests would create hundreds, each with memory of its own.
    pub fn run_large<T>(&self, work: impl FnOnce() -> T) -> T {
        // A task that this thread has just woken moves to another worker, or it would wait until the work ends.
        runtime::share_woken_task();
        let _turn = self.turn.lock();
        // Only the holder of the turn uses the account. A nested call gets no permit, and uses that of its caller.
        let _memory = self.large.try_acquire(self.large.limit());
        self.turns.fetch_add(1, Ordering::Relaxed);
        work()
    }

    /// The right to do slow work on a thread that serves no connections. One task has it at a time, and moves it to
    /// that thread.
    pub async fn reserve_blocking_thread(&self) -> OwnedMutexGuard<()> {
        self.blocking_thread.clone().lock_owned().await
    }

    /// How often large work has run.
    pub(super) fn turns(&self) -> u64 {
        self.turns.load(Ordering::Relaxed)
    }
}
