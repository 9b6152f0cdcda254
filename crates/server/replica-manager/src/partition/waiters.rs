//! A fetch session's watch on a partition. The waiters themselves are in the crate `thread-handover`.

use std::sync::{Arc, Weak};

use thread_handover::{Waiter, WatchKey};

use super::Partition;

/// Reports the next change of a partition to a waiter, once.
#[derive(Debug)]
pub struct Watch {
    partition: Weak<Partition>,
    waiter: Waiter,
    key: WatchKey,
}

impl Partition {
    /// Watches the high watermark, the log start offset and the role.
    pub fn watch(self: &Arc<Partition>, waiter: &Waiter, key: WatchKey) -> Watch {
        self.waiters.watch(waiter, key);
        Watch { partition: Arc::downgrade(self), waiter: waiter.clone(), key }
    }
}

impl Watch {
    pub fn is_of(&self, partition: &Arc<Partition>) -> bool {
        self.partition.as_ptr() == Arc::as_ptr(partition)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(partition) = self.partition.upgrade() {
            partition.waiters.unwatch(&self.waiter, self.key);
        }
    }
}
