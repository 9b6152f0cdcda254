//! A log's state as its readers see it. The lock is held while a few offsets move or a small write is copied to or from
//! the tail cache, and never across I/O.
//!
//! An `ArcSwap` would need no lock, but would visit a slot of every thread of the process at each append.

use crate::Offset;
use crate::primitives::{AtomicI64, Ordering, RwLock, planted};

/// The offsets of a log, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offsets {
    /// The log start offset.
    pub log_start: Offset,
    /// The last stable offset.
    pub last_stable: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The log end offset.
    pub log_end: Offset,
}

/// A state, and copies of its offsets that can be read without the lock.
///
/// Unless the log is truncated meanwhile, a reader that loads two offsets in ascending order finds them in that order.
#[derive(Debug)]
#[repr(C)]
pub struct Published<S> {
    log_end: AtomicI64,
    high_watermark: AtomicI64,
    last_stable: AtomicI64,
    log_start: AtomicI64,
    state: RwLock<S>,
}

impl<S> Published<S> {
    /// Publishes the first state.
    pub fn new(state: S, offsets: Offsets) -> Published<S> {
        Published {
            log_end: AtomicI64::new(offsets.log_end),
            high_watermark: AtomicI64::new(offsets.high_watermark),
            last_stable: AtomicI64::new(offsets.last_stable),
            log_start: AtomicI64::new(offsets.log_start),
            state: RwLock::new(state),
        }
    }

    /// Reads the state. `read` must not wait.
    #[inline]
    pub fn read<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        read(&self.state.read())
    }

    /// Changes the state. `change` must not wait, and returns the new offsets with its result.
    #[inline]
    pub fn change<T>(&self, change: impl FnOnce(&mut S) -> (Offsets, T)) -> T {
        let mut state = self.state.write();
        let (offsets, result) = change(&mut state);
        debug_assert!(offsets.log_start <= offsets.last_stable, "log start above last stable offset: {offsets:?}");
        debug_assert!(offsets.last_stable <= offsets.high_watermark, "uncommitted records are stable: {offsets:?}");
        debug_assert!(offsets.high_watermark <= offsets.log_end, "high watermark above log end: {offsets:?}");

        // A planted bug is a deliberate one that only tests enable. With this one, a reader can see a high watermark
        // above the log end.
        if planted("high-watermark-before-log-end") {
            self.high_watermark.store(offsets.high_watermark, Ordering::Release);
        }

        // The highest first: a reader that sees one offset rise also sees those that must not be below it.
        // The lock is still held, so the copies of two changes cannot mix.
        self.log_end.store(offsets.log_end, Ordering::Release);
        self.high_watermark.store(offsets.high_watermark, Ordering::Release);
        self.last_stable.store(offsets.last_stable, Ordering::Release);
        self.log_start.store(offsets.log_start, Ordering::Release);
        result
    }

    /// The log start offset.
    #[inline]
    pub fn log_start(&self) -> Offset {
        self.log_start.load(Ordering::SeqCst)
    }

    /// The last stable offset.
    #[inline]
    pub fn last_stable(&self) -> Offset {
        self.last_stable.load(Ordering::SeqCst)
    }

    /// The high watermark.
    #[inline]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark.load(Ordering::SeqCst)
    }

    /// The log end offset.
    #[inline]
    pub fn log_end(&self) -> Offset {
        self.log_end.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use shuttle::thread;

    use super::*;
    use crate::checker::{explore, finds};

    fn all_at(offset: Offset) -> Offsets {
        Offsets { log_start: offset, last_stable: offset, high_watermark: offset, log_end: offset }
    }

    fn advance(log: &Published<Offset>) {
        log.change(|end| {
            *end += 1;
            (all_at(*end), ())
        });
    }

    fn with_writer(run: fn(&Published<Offset>)) -> Arc<Published<Offset>> {
        let log = Arc::new(Published::new(0, all_at(0)));
        let shared = log.clone();
        let writer = thread::spawn(move || advance(&shared));
        run(&log);
        writer.join().expect("no panic");
        log
    }

    fn writer_and_reader() {
        with_writer(|log| {
            let seen = [log.log_start(), log.last_stable(), log.high_watermark(), log.log_end(), log.read(|end| *end)];
            assert!(seen.is_sorted(), "offsets out of order: {seen:?}");
        });
    }

    #[test]
    fn reader_sees_the_offsets_in_order() {
        explore(writer_and_reader);
    }

    #[test]
    fn checker_finds_a_high_watermark_above_the_log_end() {
        finds("high-watermark-before-log-end", "offsets out of order", writer_and_reader);
    }

    #[test]
    fn copies_are_those_of_the_last_change() {
        explore(|| {
            let log = with_writer(advance);
            assert_eq!([log.log_start(), log.last_stable(), log.high_watermark(), log.log_end()], [2; 4]);
        });
    }
}
