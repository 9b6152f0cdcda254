//! `Watched`: a value that is built from files, and built again when their content changes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::store::MAX_STORE_BYTES;

/// Where the files come from. `http_client::OsFiles` is the operating system's.
pub trait FileSystem: Sync {
    /// Reads a regular file. Fails for a pipe or a device, without blocking.
    fn read_regular(&self, location: &str, max_bytes: usize) -> io::Result<Vec<u8>>;

    /// Reads a file or a pipe.
    fn read_any(&self, location: &str, max_bytes: usize) -> io::Result<Vec<u8>>;

    /// Makes sure that [`reload_now`](crate::reload_now) runs every [`RELOAD_INTERVAL`](crate::RELOAD_INTERVAL).
    fn start_reloading(&self) -> Result<(), String>;
}

/// Reads the files from which a TLS configuration is built, and records them so that they are watched.
pub struct Files {
    system: &'static dyn FileSystem,
    snapshots: RefCell<BTreeMap<String, Snapshot>>,
}

struct Snapshot {
    content: Result<Vec<u8>, String>,
    /// A pipe can be read only once.
    is_regular: bool,
}

impl Files {
    /// Has read no file yet.
    pub fn new(system: &'static dyn FileSystem) -> Files {
        Files { system, snapshots: RefCell::default() }
    }

    /// The content of a file, or why it cannot be read.
    /// Only the first call for a location reads it. Later calls return the recorded content.
    pub fn read(&self, location: &str) -> Result<Vec<u8>, String> {
        let mut snapshots = self.snapshots.borrow_mut();
        let snapshot = snapshots.entry(location.to_owned()).or_insert_with(|| {
            let content = self.system.read_regular(location, MAX_STORE_BYTES);
            let is_regular = content.is_ok();
            // The location may be a pipe. Its content is recorded, and never read again.
            let content = content.or_else(|_| self.system.read_any(location, MAX_STORE_BYTES));
            Snapshot { content: content.map_err(|error| error.to_string()), is_regular }
        });
        snapshot.content.clone()
    }

    /// Reads the regular files again, and returns true if one has changed.
    fn read_again(&mut self) -> bool {
        let mut has_changed = false;
        for (location, snapshot) in self.snapshots.get_mut().iter_mut().filter(|(_, snapshot)| snapshot.is_regular) {
            let content = self.system.read_regular(location, MAX_STORE_BYTES).map_err(|error| error.to_string());
            has_changed |= content != snapshot.content;
            snapshot.content = content;
        }
        has_changed
    }

    fn locations(&self) -> String {
        self.snapshots.borrow().keys().map(String::as_str).collect::<Vec<_>>().join(", ")
    }
}

type Build<T> = Box<dyn Fn(&Files) -> Result<T, String> + Send + Sync>;

/// A value, and the files from which it was built.
pub(crate) struct Watched<T> {
    /// What the log calls the value.
    name: &'static str,
    build: Build<T>,
    current: ArcSwap<T>,
    /// The last content that was seen, whether or not it was usable. The lock also serializes reloads.
    files: Mutex<Files>,
    /// Why that content is not in force.
    failure: Mutex<Option<String>>,
}

impl<T> Watched<T> {
    /// Builds the value for the first time.
    pub(crate) fn open(
        name: &'static str,
        system: &'static dyn FileSystem,
        build: impl Fn(&Files) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Watched<T>, String> {
        let files = Files::new(system);
        let current = ArcSwap::from_pointee(build(&files)?);
        // A value that was built without files cannot change.
        if !files.snapshots.borrow().is_empty() {
            system.start_reloading()?;
        }
        Ok(Watched { name, build: Box::new(build), current, files: Mutex::new(files), failure: Mutex::default() })
    }

    pub(crate) fn current(&self) -> Arc<T> {
        self.current.load_full()
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Builds the value again if a file has changed. Waits for the disk.
    pub(crate) fn reload(&self) {
        let mut files = self.files.lock();
        if files.read_again() {
            self.rebuild(&files);
        }
    }

    /// Also builds the value again after a failure. This is for a value that depends on more than its files.
    pub(crate) fn reload_or_retry(&self) {
        let mut files = self.files.lock();
        if files.read_again() || self.failure().is_some() {
            self.rebuild(&files);
        }
    }

    /// Builds the value from the recorded content. A failure keeps the current value, and is stored in `failure`.
    fn rebuild(&self, files: &Files) {
        let failure = match (self.build)(files) {
            Ok(value) => {
                self.current.store(Arc::new(value));
                tracing::info!(files = %files.locations(), "reloaded {}", self.name);
                None
            }
            // A retry that fails in the same way is not logged again.
            Err(error) if self.failure().as_ref() == Some(&error) => return,
            Err(error) => {
                tracing::warn!(%error, "cannot reload {}; keeping the current ones", self.name);
                Some(error)
            }
        };
        *self.failure.lock() = failure;
    }
}
