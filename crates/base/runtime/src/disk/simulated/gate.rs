//! A gate at which reads or writes wait, as they do on a slow disk.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Condvar, Mutex};

/// Blocks reads or writes until it is opened.
#[derive(Debug, Default)]
pub(super) struct Gate {
    /// Operations on paths that contain this string block.
    closed_to: Mutex<Option<String>>,
    opened: Condvar,
    waiting: AtomicUsize,
}

impl Gate {
    pub(super) fn close_to(&self, part: &str) {
        *self.closed_to.lock() = Some(part.to_owned());
    }

    pub(super) fn open(&self) {
        *self.closed_to.lock() = None;
        self.opened.notify_all();
    }

    /// Blocks while the gate is closed for this path.
    pub(super) fn pass(&self, path: &Path) {
        let mut closed_to = self.closed_to.lock();
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.opened.wait_while(&mut closed_to, |part| contains(path, part.as_deref()));
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn is_closed_to(&self, path: &Path) -> bool {
        contains(path, self.closed_to.lock().as_deref())
    }

    /// The number of threads that the gate blocks.
    pub(super) fn waiting(&self) -> usize {
        let closed_to = self.closed_to.lock();
        if closed_to.is_some() { self.waiting.load(Ordering::Relaxed) } else { 0 }
    }
}

fn contains(path: &Path, part: Option<&str>) -> bool {
    part.is_some_and(|part| path.to_str().is_some_and(|path| path.contains(part)))
}
