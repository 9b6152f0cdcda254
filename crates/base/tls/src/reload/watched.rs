//! `Watched`: a value that is built from files, and built again when their content changes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use runtime::Disk;

use crate::store::MAX_STORE_BYTES;

/// Reads the files from which a TLS configuration is built, and records them so that they are watched.
#[derive(Default)]
pub struct Files(RefCell<BTreeMap<String, Snapshot>>);

struct Snapshot {
    content: Result<Vec<u8>, String>,
    /// A pipe can be read only once.
    is_regular: bool,
}

impl Files {
    /// The content of a file, or why it cannot be read.
    pub fn read(&self, location: &str) -> Result<Vec<u8>, String> {
        let mut snapshots = self.0.borrow_mut();
        let snapshot = snapshots.entry(location.to_owned()).or_insert_with(|| {
            let content = read_regular(location);
            let is_regular = content.is_ok();
            let read_any = || Disk::os().read_bounded(Path::new(location), MAX_STORE_BYTES);
            Snapshot { content: content.or_else(|_| read_any().map_err(|error| error.to_string())), is_regular }
        });
        snapshot.content.clone()
    }

    /// Reads the regular files again, and returns true if one has changed.
    fn read_again(&mut self) -> bool {
        let mut has_changed = false;
        for (location, snapshot) in self.0.get_mut().iter_mut().filter(|(_, snapshot)| snapshot.is_regular) {
            let content = read_regular(location);
            has_changed |= content != snapshot.content;
            snapshot.content = content;
        }
        has_changed
    }

    fn locations(&self) -> String {
        self.0.borrow().keys().map(String::as_str).collect::<Vec<_>>().join(", ")
    }
}

fn read_regular(location: &str) -> Result<Vec<u8>, String> {
    Disk::os().read_at_most(Path::new(location), MAX_STORE_BYTES).map_err(|error| error.to_string())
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
        build: impl Fn(&Files) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Watched<T>, String> {
        let files = Files::default();
        let current = ArcSwap::from_pointee(build(&files)?);
        if !files.0.borrow().is_empty() {
            super::start_thread()?;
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
        // A failure is tried again, because a revocation list also depends on the trust stores.
        let previous_failure = self.failure();
        if !files.read_again() && previous_failure.is_none() {
            return;
        }

        let failure = match (self.build)(&files) {
            Ok(value) => {
                self.current.store(Arc::new(value));
                tracing::info!(files = %files.locations(), "reloaded {}", self.name);
                None
            }
            Err(error) if previous_failure.as_ref() == Some(&error) => return,
            Err(error) => {
                tracing::warn!(%error, "cannot reload {}; keeping the current ones", self.name);
                Some(error)
            }
        };
        *self.failure.lock() = failure;
    }
}
