//! Each client's usage of one kind of quota, in bounded memory.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::rate::{Bucket, Rate, Windows};

/// The maximum number of clients with their own entry. Further clients share one, as if they were a single client.
pub(super) const MAX_CLIENTS: usize = 10_000;
/// An entry expires after this idle time. It expires earlier if the table is full and its windows are empty.
pub(super) const IDLE: Duration = Duration::from_secs(3_600);
/// The interval between searches for idle entries while the table is full.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// Clients are spread over this many locks.
const SHARDS: usize = 64;

/// The usage of one client.
#[derive(Debug, Default)]
pub(super) struct Used {
    pub(super) rate: Rate,
    /// For quotas that use a token bucket instead of a rate.
    pub(super) bucket: Bucket,
    pauses: Rate,
    paused_ms: Rate,
    /// The time of the client's last use, or the end of its throttle time.
    pub(super) last: Duration,
}

impl Used {
    /// Records a throttle time for the metrics, and keeps the entry until it has passed. Zero is ignored.
    pub(super) fn paused(&mut self, pause: Duration, now: Duration, windows: Windows) {
        if !pause.is_zero() {
            self.last = self.last.max(now.saturating_add(pause));
            self.pauses.record(1.0, now, windows);
            self.paused_ms.record(pause.as_secs_f64() * 1_000.0, now, windows);
        }
    }

    /// The average throttle time in the last windows, in milliseconds.
    pub(super) fn average_pause_ms(&mut self, now: Duration, windows: Windows) -> f64 {
        self.paused_ms.sum(now, windows) / self.pauses.sum(now, windows).max(1.0)
    }
}

/// Each client's usage of one kind of quota. `K` identifies a client.
#[derive(Debug)]
pub(super) struct Usage<K> {
    windows: Windows,
    /// Returns the shared key for a client that gets no entry of its own.
    others: fn(&K) -> K,
    shards: Box<[Shard<K>]>,
    /// The number of clients in all shards.
    count: AtomicUsize,
    swept: Mutex<Option<Duration>>,
}

#[derive(Debug)]
#[repr(align(64))]
struct Shard<K>(Mutex<HashMap<K, Used>>);

impl<K: Clone + Eq + Hash> Usage<K> {
    pub(super) fn new(windows: Windows, others: fn(&K) -> K) -> Usage<K> {
        let shards = (0..SHARDS).map(|_| Shard(Mutex::default())).collect();
        Usage { windows, others, shards, count: AtomicUsize::new(0), swept: Mutex::new(None) }
    }

    pub(super) fn windows(&self) -> Windows {
        self.windows
    }

    /// Runs `work` on a client's usage, and gives it the time windows over which rates are averaged. A new client gets
    /// an entry, or uses the shared one if the table is full.
    pub(super) fn of<T>(&self, client: &K, now: Duration, work: impl FnOnce(&mut Used, Windows) -> T) -> T {
        let work = |used: &mut Used| {
            // `last` can be in the future, at the end of a throttle time, and must not move back.
            used.last = used.last.max(now);
            work(used, self.windows)
        };
        if let Some(used) = self.shard(client).lock().get_mut(client) {
            return work(used);
        }
        // The shard is unlocked here, because `has_room` may lock all of them.
        let key = if self.has_room(now) { client.clone() } else { (self.others)(client) };
        let mut shard = self.shard(&key).lock();
        work(shard.entry(key).or_insert_with(|| {
            self.count.fetch_add(1, Ordering::Relaxed);
            Used::default()
        }))
    }

    /// Visits each client's usage, and removes the idle entries.
    pub(super) fn each(&self, now: Duration, mut show: impl FnMut(&K, &mut Used, Windows)) {
        self.forget_idle(now, IDLE);
        for shard in &self.shards {
            for (client, used) in shard.0.lock().iter_mut() {
                show(client, used, self.windows);
            }
        }
    }

    fn shard(&self, client: &K) -> &Mutex<HashMap<K, Used>> {
        &self.shards[foldhash::quality::FixedState::default().hash_one(client) as usize % SHARDS].0
    }

    fn forget_idle(&self, now: Duration, idle: Duration) {
        for shard in &self.shards {
            let removed = shard.0.lock().extract_if(|_, used| now.saturating_sub(used.last) >= idle).count();
            self.count.fetch_sub(removed, Ordering::Relaxed);
        }
    }

    /// Whether a further client may have its own entry. If the table is full, this first removes idle entries.
    /// Concurrent callers can exceed the limit by one client each.
    fn has_room(&self, now: Duration) -> bool {
        let is_full = || self.count.load(Ordering::Relaxed) >= MAX_CLIENTS;
        if is_full()
            && let Some(mut swept) = self.swept.try_lock()
            && swept.is_none_or(|swept| now.saturating_sub(swept) >= SWEEP_EVERY)
        {
            *swept = Some(now);
            // Removing these entries loses nothing: their usage is outside all windows, and their buckets are full
            // again.
            self.forget_idle(now, self.windows.all());
        }
        !is_full()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHERS: usize = usize::MAX;

    fn record(usage: &Usage<usize>, client: usize, now: Duration) -> f64 {
        usage.of(&client, now, |used, windows| {
            used.rate.record(1.0, now, windows);
            used.rate.sum(now, windows)
        })
    }

    #[test]
    fn one_client_does_not_lock_the_others_out() {
        let usage = Usage::new(Windows::new(11, 1), |_| OTHERS);
        let locked = usage.of(&0, Duration::ZERO, |_, _| (1..=1_000).filter(|it| usage.shard(it).is_locked()).count());
        assert!(locked < 50, "{locked} of 1,000");
    }

    #[test]
    fn clients_beyond_the_limit_share_an_entry_until_others_are_idle() {
        let usage = Usage::new(Windows::new(11, 1), |_| OTHERS);
        let start = Duration::from_secs(100);
        for number in 0..MAX_CLIENTS {
            assert_eq!(record(&usage, number, start), 1.0);
        }
        assert_eq!(record(&usage, MAX_CLIENTS, start), 1.0);
        assert_eq!(record(&usage, MAX_CLIENTS + 1, start), 2.0, "the second stranger counts with the first");
        assert!(usage.count.load(Ordering::Relaxed) <= MAX_CLIENTS + 1);
        let later = start + Duration::from_secs(11);
        assert_eq!(record(&usage, MAX_CLIENTS + 1, later), 1.0);
        assert_eq!(usage.count.load(Ordering::Relaxed), 1, "the idle ones have made room");
    }

    #[test]
    fn idle_client_expires() {
        let usage = Usage::new(Windows::new(11, 1), |_| OTHERS);
        record(&usage, 1, Duration::ZERO);
        let mut shown = 0;
        usage.each(IDLE - Duration::from_secs(1), |_, _, _| shown += 1);
        usage.each(IDLE, |_, _, _| shown += 1);
        assert_eq!(shown, 1);
    }
}
