//! Moves partitions between the fetchers of a leader when their number changes, with the load or with
//! `num.replica.fetchers`. The shared `table` assigns each partition to a fetcher. A fetcher is represented by its
//! `mailbox`, through which the others and the metadata publisher send it changes.
//!
//! The leader must not mistake a move for a failure, or it would remove the follower from the ISR:
//!
//! - A fetcher gives partitions away itself, between two fetches. So no acknowledgement of it arrives after those of
//!   the new fetcher, and the two never write to a log at once.
//! - The new fetcher connects first. Until it has, the partitions stay where they are.
//! - The old fetcher starts a new fetch session, because the leader takes a forgotten partition for a withdrawn one.
//! - A fetcher that is left without partitions closes its connection only when the new one has had time to fetch.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Fetcher;
use super::exchange::has_new_partitions;

/// A fetcher without partitions keeps its connection for this much longer than another fetcher's fetch can be parked.
const LINGER: Duration = Duration::from_secs(5);

impl Fetcher {
    /// Gives away the partitions that belong to other fetchers, as far as those are connected.
    pub(super) fn hand_over(&mut self) {
        // The pool's version rises whenever a fetcher may have partitions to hand over.
        let version = self.pool.version();
        if version != self.pool_version && self.try_hand_over() {
            self.pool_version = version;
        }
    }

    /// Does the work of `hand_over`. It does not wait for the table's lock, because the metadata publisher may hold
    /// that while it waits for a stalled write. It then returns false, so that the next call tries again. Otherwise it
    /// returns true, also if a partition has stayed because its target is not connected.
    #[cold]
    fn try_hand_over(&mut self) -> bool {
        let shared = self.table.clone();
        let Some(mut guard) = shared.try_lock() else { return false };
        let table = &mut *guard;
        // Set while the load is low, and one fetcher copies all partitions of the leader.
        let only_fetcher = table.only_fetcher(self.leader);

        let mut moved = 0;
        for (key, assigned) in &mut table.assigned {
            if !Arc::ptr_eq(&assigned.mailbox, &self.mailbox) {
                continue;
            }
            // A partition belongs to `only_fetcher` if there is one, and otherwise to its home: its own fetcher under
            // high load. A home that is for diskless topics always keeps its partitions.
            let target = assigned.home.or_merged(only_fetcher.as_ref());
            if Arc::ptr_eq(&target, &self.mailbox) {
                continue;
            }
            if !target.is_connected.load(Ordering::SeqCst) {
                // The target sees the flag and connects. It then raises the pool's version, so this check runs again.
                target.is_awaited.store(true, Ordering::SeqCst);
                target.changed.notify_one();
                continue;
            }

            // A change that still waits in this mailbox can be dropped: the target gets `assigned.followed` from the
            // table, which has the partition's latest leader epoch.
            self.mailbox.changes.lock().remove(key);
            self.remove(key);
            target.post(*key, Some(assigned.followed.clone()));
            assigned.mailbox = target;
            moved += 1;
        }

        if moved > 0 {
            table.handovers += moved;
            // A new session drops the moved partitions without listing them as forgotten.
            self.session.reset();
            self.note_handover();
        }
        true
    }

    /// Publishes whether this fetcher can take over partitions, and notifies the fetchers that wait for that.
    pub(super) fn announce_connection(&mut self) {
        let is_connected = self.connection.is_some();
        if self.mailbox.is_connected.load(Ordering::Relaxed) != is_connected {
            self.mailbox.is_connected.store(is_connected, Ordering::SeqCst);
        }

        if is_connected && self.mailbox.is_awaited.load(Ordering::SeqCst) {
            self.mailbox.is_awaited.store(false, Ordering::SeqCst);
            self.pool.request_handovers();
            self.note_handover();
        }
        // If these partitions fail, the leader must see the connection close at once.
        if !self.partitions.is_empty() {
            self.linger_until = Duration::ZERO;
        }
    }

    /// Keeps the next fetch from being parked, and the connection open until the other fetcher has had time to fetch.
    fn note_handover(&mut self) {
        self.is_after_handover = true;
        self.linger_until = self.parts.clock.monotonic() + self.parts.options.max_wait + LINGER;
    }

    /// Whether another fetcher has partitions for this one, which would not connect without any.
    pub(super) fn must_connect_for_handover(&self) -> bool {
        self.partitions.is_empty() && self.connection.is_none() && self.mailbox.is_awaited.load(Ordering::SeqCst)
    }

    /// Connects so that another fetcher can hand over partitions. A failure is not reported to the failure detector,
    /// because the fetcher that has the partitions still reaches the leader.
    pub(super) async fn connect_for_handover(&mut self) {
        let Err(error) = self.connect().await else {
            self.has_warned_of_handover = false;
            return;
        };
        if !std::mem::replace(&mut self.has_warned_of_handover, true) {
            tracing::warn!(
                target: "replication", leader = self.leader, %error,
                "cannot connect a further replica fetcher; its partitions stay with another one"
            );
        }

        // Other fetchers notify the mailbox whenever they check their partitions, which must not end the backoff.
        tasks::timeout(self.parts.options.max_backoff, has_new_partitions(&self.mailbox)).await;
        // Those that still need this fetcher set the flag again.
        self.mailbox.is_awaited.store(false, Ordering::SeqCst);
        self.pool.request_handovers();
    }
}
