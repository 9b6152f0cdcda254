//! Reloads key stores, trust stores and revocation lists when their files change.
//!
//! One thread serves the whole process. It starts with the first file to watch. A failed reload changes nothing,
//! because a broken file must not close a port or stop a client.

mod client;
mod server;
mod watched;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;

pub use self::client::{ReloadingKeys, may_reuse_connections};
pub use self::server::ReloadingServer;
pub use self::watched::Files;
pub(crate) use self::watched::Watched;
use crate::{Expiry, revocation};

/// The interval between checks of the files.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Reloads the files that have changed, and closes the connections of revoked peers. Waits for the disk.
///
/// A thread calls this every [`RELOAD_INTERVAL`].
pub fn reload_now() {
    server::reload();
    client::reload();
    revocation::reload();
}

/// The certificates that the [`ReloadingServer`]s and the reloading clients of this process present, without duplicates.
pub fn presented_certificates() -> Vec<Expiry> {
    let mut all = [server::certificates(), client::certificates()].concat();
    all.sort();
    all.dedup();
    all
}

/// Starts the thread, unless it runs.
fn start_thread() -> Result<(), String> {
    static STARTED: OnceLock<Result<(), String>> = OnceLock::new();
    let started = STARTED.get_or_init(|| {
        let thread = runtime::spawn_thread("tls-reload", || {
            loop {
                // An early wake-up only causes an early check.
                std::thread::park_timeout(RELOAD_INTERVAL);
                reload_now();
            }
        });
        thread.map(drop).map_err(|error| format!("cannot start the thread that reloads certificates: {error}"))
    });
    started.clone()
}

/// The values of one type that are in use in this process. It keeps none of them alive.
pub(crate) struct InUse<T>(Mutex<Vec<Weak<T>>>);

impl<T> InUse<T> {
    pub(crate) const fn new() -> InUse<T> {
        InUse(Mutex::new(Vec::new()))
    }

    pub(crate) fn add(&self, value: T) -> Arc<T> {
        let value = Arc::new(value);
        let mut all = self.0.lock();
        // The scan happens only before the vector would grow, so its cost is amortized.
        if all.len() == all.capacity() {
            all.retain(|known| known.strong_count() > 0);
            let live = all.len();
            all.reserve(live);
        }
        all.push(Arc::downgrade(&value));
        value
    }

    pub(crate) fn all(&self) -> Vec<Arc<T>> {
        let mut all = self.0.lock();
        all.retain(|known| known.strong_count() > 0);
        all.iter().filter_map(Weak::upgrade).collect()
    }
}
