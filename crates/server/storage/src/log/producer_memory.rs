//! Divides the memory for producer state among topics, so that a flood of producer ids affects only its own topic.
//!
//! A topic may use two thirds of what the other topics leave (a dynamic threshold, as in the shared buffer of a
//! switch). So some memory is always free, and a topic reaches its limit only if it is at least as large as the
//! smallest one that already has.
//!
//! A topic can exceed its limit: a follower keeps every producer that its leader accepted, a log loads all that it had
//! before a restart, and tables grow by doubling. The excess is not charged, so it never lowers another topic's limit.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};
use std::time::Duration;

use foldhash::HashMap;
use parking_lot::Mutex;
use runtime::{Account, Charge};

/// A topic is reported for this long after one of its partitions evicted producers.
const EVICTION_REPORT_PERIOD: Duration = Duration::from_secs(5 * 60);

/// How close a topic's producer state is to its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProducerPressure {
    /// Up to three quarters of the limit.
    Normal,
    /// Above three quarters.
    High,
    /// At the limit: new producers are rejected.
    Full,
}

/// A topic with too many producer ids.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FloodedTopic {
    /// Its name.
    pub name: String,
    /// The topic rejects new producers. Otherwise a partition evicts idle ones at `vltava.max.producers.per.partition`.
    pub is_rejecting: bool,
}

/// The producer state of one topic on this node.
#[derive(Debug, Default)]
pub(super) struct TopicAccount {
    name: String,
    bytes: AtomicUsize,
    /// The part of `bytes` that was within the topic's limit.
    charged: AtomicUsize,
    /// Until this time, in seconds of the monotonic clock, the topic is reported as evicting producers.
    evicting_until: AtomicU64,
}

/// The producer state of all topics on this node.
#[derive(Debug)]
pub(super) struct ProducerMemory {
    limit: usize,
    /// The sum of all topics' bytes.
    bytes: Charge,
    /// The part of `bytes` that was within the topics' limits.
    charged: AtomicUsize,
    /// The maximum of the topics' `evicting_until`.
    evicting_until: AtomicU64,
    /// The lock also serializes changes of the counts. Those are rare, because tables grow by doubling.
    topics: Mutex<HashMap<String, Weak<TopicAccount>>>,
}

impl ProducerMemory {
    pub(super) fn new(account: Account) -> ProducerMemory {
        ProducerMemory {
            limit: account.limit(),
            bytes: account.charge(0),
            charged: AtomicUsize::new(0),
            evicting_until: AtomicU64::new(0),
            topics: Mutex::default(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.bytes()
    }

    /// The account that all logs of this topic share.
    pub(super) fn account(&self, name: &str) -> Arc<TopicAccount> {
        let mut topics = self.topics.lock();
        if let Some(account) = topics.get(name).and_then(Weak::upgrade) {
            return account;
        }
        // Before the table grows, remove the topics that have no log any more.
        if topics.len() == topics.capacity() {
            topics.retain(|_, account| account.strong_count() > 0);
            // Without this spare capacity, a nearly full table could be scanned again for every insertion.
            let count = topics.len();
            topics.reserve(count);
        }

        let account = Arc::new(TopicAccount { name: name.to_owned(), ..TopicAccount::default() });
        topics.insert(name.to_owned(), Arc::downgrade(&account));
        account
    }

    /// The topic's current limit in bytes: two thirds of the memory that is not charged to other topics.
    pub(super) fn limit_of(&self, topic: &TopicAccount) -> usize {
        let others = self.charged.load(Relaxed).saturating_sub(topic.charged.load(Relaxed));
        let left = self.limit.saturating_sub(others);
        left - left / 3
    }

    pub(super) fn pressure(&self, topic: &TopicAccount) -> ProducerPressure {
        let bytes = topic.bytes.load(Relaxed);
        let limit = self.limit_of(topic);
        if bytes >= limit {
            ProducerPressure::Full
        } else if bytes > limit / 4 * 3 {
            ProducerPressure::High
        } else {
            ProducerPressure::Normal
        }
    }

    /// Records that one log of this topic now uses `after` bytes instead of `before`.
    pub(super) fn resize(&self, topic: &TopicAccount, before: usize, after: usize) {
        let _serialized = self.topics.lock();
        let bytes = topic.bytes.load(Relaxed) - before + after;
        let was_charged = topic.charged.load(Relaxed);
        // The charge can grow only up to the topic's limit. A limit that has fallen since does not reduce it.
        let charged = bytes.min(was_charged.max(self.limit_of(topic)));
        topic.bytes.store(bytes, Relaxed);
        topic.charged.store(charged, Relaxed);
        self.bytes.set(self.bytes() - before + after);
        self.charged.store(self.charged.load(Relaxed) - was_charged + charged, Relaxed);
    }

    /// Records that a partition of this topic evicts idle producers, so that `flooded_topics` reports it for a while.
    pub(super) fn record_eviction(&self, topic: &TopicAccount, now: Duration) {
        let until = (now + EVICTION_REPORT_PERIOD).as_secs();
        topic.evicting_until.store(until, Relaxed);
        self.evicting_until.store(until, Relaxed);
    }

    /// With less than half of the memory in use, every topic's pressure is normal.
    pub(super) fn is_ample(&self) -> bool {
        self.bytes() < self.limit / 2
    }

    /// Returns true if the topics with normal pressure together use over three quarters of the memory that the other
    /// topics leave.
    pub(super) fn is_low_overall(&self) -> bool {
        let accounts = self.accounts().into_iter().filter(|account| self.pressure(account) == ProducerPressure::Normal);
        let bytes: usize = accounts.map(|account| account.bytes.load(Relaxed)).sum();
        // These topics have more than three quarters if they use more than three times the free memory.
        bytes / 3 > self.limit.saturating_sub(self.charged.load(Relaxed))
    }

    /// The topics that reject new producers or have recently evicted some, sorted by name.
    pub(super) fn flooded_topics(&self, now: Duration) -> Vec<FloodedTopic> {
        let is_evicting = |until: &AtomicU64| now.as_secs() < until.load(Relaxed);
        // The usual case needs no scan of the topics.
        if self.is_ample() && !is_evicting(&self.evicting_until) {
            return Vec::new();
        }

        let flooded = self.accounts().into_iter().filter_map(|account| {
            let is_rejecting = self.pressure(&account) == ProducerPressure::Full;
            let is_flooded = is_rejecting || is_evicting(&account.evicting_until);
            is_flooded.then(|| FloodedTopic { name: account.name.clone(), is_rejecting })
        });
        let mut flooded: Vec<_> = flooded.collect();
        flooded.sort_unstable();
        flooded
    }

    fn accounts(&self) -> Vec<Arc<TopicAccount>> {
        self.topics.lock().values().filter_map(Weak::upgrade).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 90_000;

    /// Grows a topic for as long as it accepts producers. Returns its size.
    fn flood(memory: &ProducerMemory, topic: &TopicAccount) -> usize {
        while memory.pressure(topic) != ProducerPressure::Full {
            memory.resize(topic, 0, 100);
        }
        topic.bytes.load(Relaxed)
    }

    fn flooded(memory: &ProducerMemory, seconds: u64) -> Vec<String> {
        memory.flooded_topics(Duration::from_secs(seconds)).into_iter().map(|it| it.name).collect()
    }

    #[test]
    fn each_flood_leaves_a_third_to_the_other_topics() {
        let memory = ProducerMemory::new(Account::new(LIMIT));
        let [first, second, quiet] = ["first", "second", "quiet"].map(|name| memory.account(name));
        assert_eq!([flood(&memory, &first), flood(&memory, &second)], [60_000, 20_000]);
        memory.resize(&quiet, 0, 4_000);
        assert_eq!(memory.pressure(&quiet), ProducerPressure::Normal);
        assert_eq!(flooded(&memory, 0), ["first", "second"]);
        assert!(!memory.is_low_overall());
        memory.resize(&first, 60_000, 0);
        assert_eq!((flooded(&memory, 0).len(), memory.bytes()), (0, 24_000));
    }

    #[test]
    fn replicated_or_loaded_excess_does_not_lower_the_limits_of_other_topics() {
        let memory = ProducerMemory::new(Account::new(LIMIT));
        let [first, second, quiet] = ["first", "second", "quiet"].map(|name| memory.account(name));
        memory.resize(&first, 0, 2 * LIMIT);
        memory.resize(&second, 0, 2 * LIMIT);
        assert_eq!(flood(&memory, &quiet), 6_700);
    }

    #[test]
    fn many_small_topics_together_cause_low_memory() {
        let memory = ProducerMemory::new(Account::new(LIMIT));
        let topics: Vec<_> = (0..70).map(|number| memory.account(&number.to_string())).collect();
        topics.iter().for_each(|topic| memory.resize(topic, 0, 1_000));
        assert!(memory.is_low_overall() && flooded(&memory, 0).is_empty());
    }

    #[test]
    fn eviction_is_reported_for_a_while_and_deleted_topics_are_dropped() {
        let memory = ProducerMemory::new(Account::new(LIMIT));
        let topic = memory.account("t");
        memory.record_eviction(&topic, Duration::ZERO);
        (0..1_000).for_each(|number| drop(memory.account(&number.to_string())));
        assert_eq!([flooded(&memory, 299), flooded(&memory, 300)], [vec!["t"], vec![]]);
        assert!(memory.topics.lock().len() < 10);
    }
}
