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
        // Only the fetchers that have partitions divide the memory for responses.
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
            // The next fetch must not be a probe, which the leader does not park. A leader that does not know a new
            // epoch yet would fail it instead of waiting for its metadata.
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
        // `stuck` has the condition, a problem reported to operators, of each partition that keeps failing.
        self.stuck.remove(key);
        if self.partitions.is_empty() {
            // No partition needs the leader any more, so the backoff and the condition of an unreachable leader end.
            self.retry.succeeded();
        }
    }

    /// Builds the content of the next Fetch request to the leader, and chooses how long the leader may park it. Returns
    /// `Wait` if there is no partition, or if all of them back off after an error or are throttled.
    pub(super) fn plan_fetch(&mut self) -> Plan {
        // The leader keeps the fetch session with the connection, so a new connection needs a new session. A connection
        // whose SASL session is expiring is about to be replaced.
        if self.connection.as_ref().is_none_or(Connection::is_expiring) {
            self.session.reset();
        }

        let now = self.parts.clock.monotonic();
        // A partition is out of the session while the replication quota throttles it. This puts back those that may
        // resume, and returns when to check the others.
        let throttled_until = self.resume_throttled(now);
        let content = self.session.next_fetch(now);
        // For the metrics: the partitions that back off after an error.
        self.mailbox.failed.store(self.session.delayed_count(), Ordering::Relaxed);

        // The session's deadline is the earliest end of a backoff.
        let next_due = self.session.deadline().into_iter().chain(throttled_until).min();
        let next_retry = next_due.map(|due| due.saturating_sub(now));
        let Some(content) = content else { return Plan::Wait(next_retry) };

        // A parked fetch must not delay a partition that is due. The request truncates the time to milliseconds, so one
        // is added. Otherwise the fetch would return just before the partition is due.
        // The configured wait is `replica.fetch.wait.max.ms`.
        let max_wait = self.parts.options.max_wait;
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
