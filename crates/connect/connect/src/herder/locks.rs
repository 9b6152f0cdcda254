//! A lock for each connector. The leader holds it while it waits for that connector's cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// The locks that are held or waited for.
#[derive(Default)]
pub(super) struct ConnectorLocks(parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>>);

impl ConnectorLocks {
    /// Take it before the leader's permit to write.
    pub(super) async fn lock(&self, name: &str) -> OwnedMutexGuard<()> {
        self.find(name).lock_owned().await
    }

    /// The connector's lock. A new one is made if no request holds it or waits for it.
    fn find(&self, name: &str) -> Arc<Mutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(name).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(name.to_owned(), Arc::downgrade(&lock));
        lock
    }
}
