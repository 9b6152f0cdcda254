//! `Work`: memory that a thread takes for a moment, to read a request, to unpack a batch, to make an answer.
//!
//! A quarter is divided among the threads, and what fits into a thread's part is simply done. Half is for one piece of large work: whoever
//! has such work takes the turn, and others wait for it. So a node with many processors and little memory serves requests as large
//! as one with two. What needs more than that half is refused. The last quarter is for what waits in the controller's queue, where it outlives
//! its connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::ReentrantMutex;
use runtime::Budget;
use tokio::sync::{Mutex, MutexGuard, OwnedMutexGuard};

/// About what one thing that a request names takes: decoded, in the work on it, and in the answer.
pub const NAMED_BYTES: usize = 512;
/// Each unpacked byte may be in the codec's window, and in two buffers that grow by doubling: the record's, and that of a batch written anew.
const UNPACKED_COPIES: usize = 6;

/// The memory for work, and whose turn it is.
#[derive(Debug)]
pub struct Work {
    usual: Room,
    large: Room,
    /// A large request may have a large batch.
    turn: ReentrantMutex<()>,
    turns: AtomicU64,
    /// One for clients and one for other nodes.
    queues: [Mutex<()>; 2],
    aside: Arc<Mutex<()>>,
    for_controller: Budget,
}

/// The bytes that one piece of work may take.
#[derive(Clone, Copy, Debug)]
pub struct Room(usize);

impl Room {
    pub fn bytes(self) -> usize {
        self.0
    }

    /// A request may name so many things.
    pub fn named(self) -> usize {
        self.0 / NAMED_BYTES
    }

    /// A batch may unpack to so many bytes.
    pub fn unpacked(self) -> u64 {
        (self.0 / UNPACKED_COPIES) as u64
    }
}

impl Work {
    pub(super) fn new(bytes: usize, threads: usize) -> Work {
        Work {
            usual: Room(bytes / 4 / threads.max(1)),
            large: Room(bytes / 2),
            turn: ReentrantMutex::new(()),
            turns: AtomicU64::new(0),
            queues: Default::default(),
            aside: Arc::default(),
            for_controller: Budget::new(bytes / 4),
        }
    }

    /// What every thread may take at any time.
    pub fn usual(&self) -> Room {
        self.usual
    }

    /// What may be taken in [`Work::in_turn`].
    pub fn large(&self) -> Room {
        self.large
    }

    /// Large requests come here before they take the turn: so they wait without their threads, and what the one before has left behind can
    /// be freed meanwhile.
    pub async fn queue_up(&self, is_peer: bool) -> MutexGuard<'_, ()> {
        self.queues[usize::from(is_peer)].lock().await
    }

    /// Does large work when no other thread does. The thread itself waits for that, and holds no lock when it comes here: were its other tasks
    /// handed to a new thread, a flood would make hundreds of them, each with memory of its own.
    pub fn in_turn<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.turn.lock();
        self.turns.fetch_add(1, Ordering::Relaxed);
        work()
    }

    /// The right to do slow work on a thread that does not serve. One has it at a time, and takes it along to that thread.
    pub async fn aside(&self) -> OwnedMutexGuard<()> {
        self.aside.clone().lock_owned().await
    }

    /// How often the turn was taken.
    pub(super) fn turns(&self) -> u64 {
        self.turns.load(Ordering::Relaxed)
    }

    /// For what clients ask the controller, until they have its answer.
    pub fn for_controller(&self) -> &Budget {
        &self.for_controller
    }
}
