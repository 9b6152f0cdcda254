//! Reloads key stores, trust stores and revocation lists when their files change.
//!
//! A failed reload changes nothing, because a broken file must not close a port or stop a client.

mod client;
mod server;
mod watched;

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

pub use self::client::{ReloadingKeys, may_reuse_connections};
pub use self::server::ReloadingServer;
pub(crate) use self::watched::Watched;
pub use self::watched::{FileSystem, Files};
use crate::{Expiry, revocation};

/// The interval between checks of the files.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Reloads the files that have changed, and closes the connections of revoked peers. Waits for the disk.
pub fn reload_now() {
    // The revocation lists come first, because decrypting a key store can take seconds.
    revocation::reload();
    server::reload();
    client::reload();
}

/// The certificates that the [`ReloadingServer`]s and the reloading clients of this process present, without duplicates.
pub fn presented_certificates() -> Vec<Expiry> {
    let mut all = [server::certificates(), client::certificates()].concat();
    all.sort();
    all.dedup();
    all
}

/// The values of one type that are in use in this process. It keeps none of them alive.
pub(crate) struct InUse<T>(Mutex<Vec<Weak<T>>>);

impl<T> InUse<T> {
    pub(crate) const fn new() -> InUse<T> {
        InUse(Mutex::new(Vec::new()))
    }

    /// Registers a value, so that `all` returns it until the returned `Arc` and its clones are dropped.
    pub(crate) fn add(&self, value: T) -> Arc<T> {
        let value = Arc::new(value);
        let mut all = self.0.lock();
        // The entries of dropped values are removed only before the vector would grow, so the cost is amortized.
        if all.len() == all.capacity() {
            all.retain(|known| known.strong_count() > 0);
            // Spare capacity for as many values again keeps the next scan far enough away.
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
