//! `Activity`: what has happened in any partition since a periodic task last checked. An idle broker skips those tasks,
//! so it does no work per partition.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// The reasons for which periodic tasks must visit the partitions.
#[derive(Debug, Default)]
pub struct Activity {
    /// A follower of this broker may be behind.
    pub lag: Flag,
    /// A high watermark may have moved.
    pub high_watermarks: Flag,
    /// The publisher has applied metadata to a replica.
    pub roles: Flag,
    /// Other brokers have taken over this one's partitions, but its own metadata still sends clients here.
    pub is_replaced: AtomicBool,
    /// A topic may have `flush.ms` or `flush.messages`.
    pub flush_rules: Flag,
    /// The controller may have the wrong log directory for a replica.
    pub directories: Notify,
    /// A corrupt segment has been found.
    pub corruption: Notify,
    /// A follower's log starts later than its leader's.
    pub later_starts: Notify,
    /// Since the start, a replica has been corrupt, has waited for another to compact, or has lacked the object store.
    pub has_had_alerts: AtomicBool,
}

/// Raised after a change, and taken before the scan that handles it.
#[derive(Debug, Default)]
pub struct Flag(AtomicBool);

impl Flag {
    pub fn raise(&self) {
        // All appending threads share the flag, so they write it only if it is down.
        if !self.0.load(Ordering::SeqCst) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    /// Was it raised since the last call?
    pub fn take(&self) -> bool {
        self.0.swap(false, Ordering::SeqCst)
    }
}
