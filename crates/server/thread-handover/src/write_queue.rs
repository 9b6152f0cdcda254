//! The write queue of a log (group commit). A request queues a batch and keeps a ticket. Whichever thread writes next
//! writes all queued batches, and each ticket then has the outcome of that write.
//!
//! Writes are numbered, so a successful one only raises a counter and allocates nothing. A failed one leaves its error
//! with the counter, and the queue continues with a new counter.

use std::sync::Arc;

use crate::primitives::{AtomicU64, OnceLock, Ordering, planted};

/// An empty queue keeps memory for this many batches. An idempotent producer has at most five in flight.
const RETAINED_BATCHES: usize = 8;

/// The batches of the next write. The log's writer lock protects it.
#[derive(Debug)]
pub struct WriteQueue<B, E> {
    batches: Vec<B>,
    /// The number of the next write among `writes`.
    next_write: u64,
    writes: Arc<Writes<E>>,
}

/// A series of successful writes, which the first failure ends.
#[derive(Debug)]
struct Writes<E> {
    /// The number of successful writes. Writes are numbered from 0, so those below this number have succeeded.
    succeeded: AtomicU64,
    failure: OnceLock<Outcome<E>>,
}

/// A *ticket* lets a request read the outcome of the [`WriteQueue`] write that includes its batch.
#[derive(Debug)]
pub struct WriteTicket<E> {
    write: u64,
    writes: Arc<Writes<E>>,
}

/// The outcome of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<E> {
    /// It has not ended.
    Pending,
    /// It has succeeded.
    Written,
    /// It has failed.
    Failed(E),
    /// The queue was dropped before it.
    Abandoned,
}

impl<E> Writes<E> {
    fn new() -> Arc<Writes<E>> {
        Arc::new(Writes { succeeded: AtomicU64::new(0), failure: OnceLock::new() })
    }
}

impl<B, E> Default for WriteQueue<B, E> {
    fn default() -> WriteQueue<B, E> {
        WriteQueue { batches: Vec::new(), next_write: 0, writes: Writes::new() }
    }
}

impl<B, E> WriteQueue<B, E> {
    /// The queued batches, oldest first.
    #[inline]
    pub fn batches(&self) -> &[B] {
        &self.batches
    }

    /// Is nothing queued?
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Adds a batch to the next write.
    #[inline]
    pub fn push(&mut self, batch: B) {
        // Most logs never queue two batches, and `push` would allocate for four.
        if self.batches.capacity() == 0 {
            self.batches.reserve_exact(1);
        }
        self.batches.push(batch);
    }

    /// A ticket for the next write.
    #[inline]
    pub fn ticket(&self) -> WriteTicket<E> {
        debug_assert!(!self.is_empty(), "no write would end this ticket");
        WriteTicket { write: self.next_write, writes: self.writes.clone() }
    }

    /// The queued batches are written.
    #[inline]
    pub fn succeed(&mut self) {
        self.batches.clear();
        self.batches.shrink_to(RETAINED_BATCHES);

        self.next_write += 1;
        // Pairs with the load in `outcome`, whose caller then sees all that the write has published.
        self.writes.succeeded.store(self.next_write, Ordering::Release);
    }

    /// The write has failed, or will not be tried. Returns its batches.
    #[cold]
    pub fn fail(&mut self, error: E) -> Vec<B> {
        // The series has no failure yet, because each failure starts a new one. So `set` succeeds.
        let _ = self.writes.failure.set(Outcome::Failed(error));
        self.writes = Writes::new();
        self.next_write = 0;
        std::mem::take(&mut self.batches)
    }
}

impl<B, E> Drop for WriteQueue<B, E> {
    fn drop(&mut self) {
        // Tickets of unwritten batches would otherwise stay pending forever.
        let _ = self.writes.failure.set(Outcome::Abandoned);
    }
}

impl<E: Clone> WriteTicket<E> {
    /// Is the outcome [`Outcome::Written`]? That is final.
    #[inline]
    pub fn is_written(&self) -> bool {
        self.write < self.writes.succeeded.load(Ordering::Acquire)
    }

    /// The current outcome of the write.
    #[inline]
    pub fn outcome(&self) -> Outcome<E> {
        // The failure is read first. Once there is one, the counter is final, and shows which write has failed.
        let failure = self.writes.failure.get();
        // `planted` enables a deliberate bug, to check that the tests detect it. It is always false in a release.
        if self.is_written() && !(planted("failure-hides-earlier-writes") && failure.is_some()) {
            return Outcome::Written;
        }
        failure.cloned().unwrap_or(Outcome::Pending)
    }
}

#[cfg(test)]
mod tests {
    use shuttle::thread;

    use super::*;
    use crate::checker::{Mutex, explore, finds};

    /// The first write succeeds, the second fails, and so on.
    #[derive(Default)]
    struct Log {
        queue: WriteQueue<u8, ()>,
        attempts: usize,
        file: Vec<u8>,
    }

    fn queue(log: &Mutex<Log>, batch: u8) -> WriteTicket<()> {
        let mut log = log.lock();
        log.queue.push(batch);
        log.queue.ticket()
    }

    fn write(log: &Mutex<Log>) {
        let log = &mut *log.lock();
        if log.queue.is_empty() {
            return;
        }
        log.attempts += 1;
        if log.attempts.is_multiple_of(2) {
            log.queue.fail(());
        } else {
            log.file.extend_from_slice(log.queue.batches());
            log.queue.succeed();
        }
    }

    fn produce(log: &Mutex<Log>, batch: u8) -> Outcome<()> {
        let ticket = queue(log, batch);
        write(log);
        ticket.outcome()
    }

    fn two_producers() {
        let log = Arc::new(Mutex::new(Log::default()));
        let shared = log.clone();
        let other = thread::spawn(move || produce(&shared, 1));
        let outcomes = [produce(&log, 0), other.join().expect("no panic")];

        let log = log.lock();
        for (batch, outcome) in (0..).zip(outcomes) {
            let expected = if log.file.contains(&batch) { Outcome::Written } else { Outcome::Failed(()) };
            assert_eq!(outcome, expected, "a ticket disagrees with the file");
        }
    }

    #[test]
    fn ticket_has_the_outcome_of_its_own_write() {
        explore(two_producers);
    }

    #[test]
    fn checker_finds_a_ticket_with_the_failure_of_a_later_write() {
        finds("failure-hides-earlier-writes", "a ticket disagrees", two_producers);
    }

    #[test]
    fn ticket_that_is_read_during_two_writes_has_no_failure_of_the_second() {
        explore(|| {
            let log = Mutex::new(Log::default());
            let ticket = queue(&log, 0);
            thread::spawn(move || {
                write(&log);
                produce(&log, 1);
            });
            assert!(matches!(ticket.outcome(), Outcome::Pending | Outcome::Written));
        });
    }

    #[test]
    fn tickets_outlive_a_failure_and_the_queue() {
        explore(|| {
            let log = Mutex::new(Log::default());
            let mut tickets = Vec::new();
            for batch in 0..3 {
                tickets.push(queue(&log, batch));
                write(&log);
            }
            tickets.push(queue(&log, 3));
            assert_eq!(tickets[3].outcome(), Outcome::Pending);

            drop(log);
            let outcomes: Vec<_> = tickets.iter().map(WriteTicket::outcome).collect();
            assert_eq!(outcomes, [Outcome::Written, Outcome::Failed(()), Outcome::Written, Outcome::Abandoned]);
        });
    }
}
