//! Step 1 of a fetcher: takes over the changes of its partitions, and decides what the next fetch contains.

use std::sync::atomic::Ordering;
use std::time::Duration;

use replication::SessionFetch;

use super::Fetcher;
use crate::fetchers::Key;
use crate::peers::Connection;

/// A fetcher whose partitions all back off for longer closes its connection, so that the leader stops waiting for it.
const MAX_CONNECTED_BACKOFF: Duration = Duration::from_millis(200);

pub(super) enum Plan {
    Fetch(PlannedFetch),
    /// No partition can be fetched now. One that backs off or is throttled is due after this time.
    Wait(Option<Duration>),
}

pub(super) struct PlannedFetch {
    pub(super) content: SessionFetch<Key>,
    pub(super) max_wait: Duration,
}

impl Fetcher {
    pub(super) fn apply_changes(&mut self) {
        let has_changes = !self.mailbox.changes.lock().is_empty();
        if has_changes {
            self.take_changes();
        }
        self.receiver.set_active(!self.partitions.is_empty());
    }

    /// Applies the changes in the mailbox. Each has a partition with the leader epoch to follow, or `None` to remove
    /// it.
    #[cold]
    fn take_changes(&mut self) {
        let changes = std::mem::take(&mut *self.mailbox.changes.lock());
        for (key, change) in changes {
            // A partition starts without its backoff under a new epoch.
            self.remove(&key);
            // The leader may not know a new epoch yet. It would fail a probe instead of waiting for its metadata.
            self.is_probe = false;
            if let Some((partition, epoch)) = change {
                self.session.set(key, partition.position(epoch));
                self.partitions.insert(key, (partition, epoch));
            }
        }
    }

    /// Drops all that this fetcher knows about a partition.
    pub(super) fn remove(&mut self, key: &Key) {
        self.session.remove(key);
        self.partitions.remove(key);
        self.throttled.remove(key);
        self.stuck.remove(key);
        if self.partitions.is_empty() {
            // No partition needs the leader any more, so the backoff and the condition of an unreachable leader end.
            self.retry.succeeded();
        }
    }

    pub(super) fn plan_fetch(&mut self) -> Plan {
        // The leader keeps the session with the connection.
        if self.connection.as_ref().is_none_or(Connection::is_expiring) {
            self.session.reset();
        }

        let now = self.parts.clock.monotonic();
        let throttled_until = self.resume_throttled(now);
        let content = self.session.next_fetch(now);
        // For the metrics: the partitions that back off after an error.
        self.mailbox.failed.store(self.session.delayed_count(), Ordering::Relaxed);

        let next_due = self.session.deadline().into_iter().chain(throttled_until).min();
        let next_retry = next_due.map(|due| due.saturating_sub(now));
        let Some(content) = content else { return Plan::Wait(next_retry) };

        // A parked fetch must not delay a partition that is due. The request truncates the time to milliseconds.
        let max_wait = self.parts.options.max_wait;
        // So one is added, or the fetch would return just before the partition is due.
        let max_wait = next_retry.map_or(max_wait, |due| max_wait.min(due + Duration::from_millis(1)));
        Plan::Fetch(PlannedFetch { content, max_wait })
    }

    /// Sleeps until the partitions change, or until `next_retry` has passed.
    pub(super) async fn wait_for_partitions(&mut self, next_retry: Option<Duration>) {
        // After a handover of partitions between fetchers, the connection stays open for this long. The leader would
        // take an early close for a failure.
        let linger = self.linger_until.checked_sub(self.parts.clock.monotonic()).filter(|left| !left.is_zero());
        // Throttled partitions are still behind and resume soon, so they keep their lag and the connection.
        if self.throttled.is_empty() {
            self.mailbox.max_lag.store(0, Ordering::Relaxed);
            if linger.is_none() && next_retry.is_none_or(|wait| wait > MAX_CONNECTED_BACKOFF) {
                self.connection = None;
                self.announce_connection();
            }
        }
        self.receiver.free_buffer(self.connection.as_mut());

        match next_retry.or(linger) {
            Some(wait) => drop(tasks::timeout(wait, self.mailbox.changed.notified()).await),
            None => self.mailbox.changed.notified().await,
        }
    }
}
