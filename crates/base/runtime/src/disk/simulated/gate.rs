//! A gate that blocks reads or writes, to simulate a slow disk.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Condvar, Mutex};

/// Blocks reads or writes until it is opened.
#[derive(Debug, Default)]
pub(super) struct Gate {
    /// The gate blocks an operation if its path contains this string.
    pattern: Mutex<Option<String>>,
    opened: Condvar,
    waiting: AtomicUsize,
}

impl Gate {
    /// Blocks the operations whose path contains `part`, instead of any earlier pattern.
    pub(super) fn close_for(&self, part: &str) {
        *self.pattern.lock() = Some(part.to_owned());
    }

    pub(super) fn open(&self) {
        *self.pattern.lock() = None;
        self.opened.notify_all();
    }

    /// Blocks while the gate is closed for this path.
    pub(super) fn wait_until_open(&self, path: &Path) {
        let mut pattern = self.pattern.lock();
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.opened.wait_while(&mut pattern, |part| contains(path, part.as_deref()));
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn is_closed_for(&self, path: &Path) -> bool {
        contains(path, self.pattern.lock().as_deref())
    }

    /// The number of threads that the gate blocks.
    pub(super) fn waiting(&self) -> usize {
        // Threads that `open` has woken may still be counted, but are not blocked.
        let pattern = self.pattern.lock();
        if pattern.is_some() { self.waiting.load(Ordering::Relaxed) } else { 0 }
    }
}

fn contains(path: &Path, part: Option<&str>) -> bool {
    part.is_some_and(|part| path.to_str().is_some_and(|path| path.contains(part)))
}
