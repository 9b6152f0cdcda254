//! `Cache`: the schemas that the Schema Registry has confirmed for each subject. The broker validates the schema ids of
//! produced batches against it.
//!
//! Known ids pass for as long as the registry is down. An entry in use is confirmed again in the background, which
//! notices a permanent deletion. After a time without use, the next batch waits briefly for that confirmation.

use std::sync::atomic::{AtomicI64, Ordering};

use batch::SchemaRef;
use foldhash::HashMap;
use parking_lot::RwLock;
use types::TimestampMs;

use super::Subject;

/// The most pairs of a subject and a schema.
const MAX_ENTRIES: usize = 50_000;
/// The age at which an entry in use is confirmed again.
const REFRESH_MS: TimestampMs = 300_000;
/// The backoff before a refresh is attempted again.
const REFRESH_RETRY_MS: TimestampMs = 5_000;
/// An entry is overdue if no batch has used it for this long after its refresh was due.
const OVERDUE_MS: TimestampMs = 60_000;

#[derive(Debug, Default)]
pub(super) struct Cache(RwLock<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// When each entry is due for a refresh.
    subjects: HashMap<Subject, HashMap<SchemaRef, AtomicI64>>,
    count: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Cached {
    No,
    Yes,
    /// The caller should start a refresh. The other callers get `Yes` meanwhile.
    Stale,
    /// The caller should wait for a refresh, and then call [`Cache::postpone`].
    Overdue,
}

impl Cache {
    /// Whether the registry has confirmed this schema for the subject, and whether that confirmation must be repeated.
    #[inline]
    pub(super) fn get(&self, subject: &Subject, schema: SchemaRef, now_ms: TimestampMs) -> Cached {
        let entries = self.0.read();
        let Some(due_ms) = entries.subjects.get(subject).and_then(|schemas| schemas.get(&schema)) else {
            return Cached::No;
        };
        let late_ms = now_ms - due_ms.load(Ordering::Relaxed);
        if late_ms < 0 {
            return Cached::Yes;
        }
        // No batch has used the entry for a while, so its confirmation may be arbitrarily old.
        if late_ms > OVERDUE_MS {
            return Cached::Overdue;
        }
        // The next refresh is postponed, so that only this caller starts one.
        due_ms.store(now_ms + REFRESH_RETRY_MS, Ordering::Relaxed);
        Cached::Stale
    }

    /// Lets an overdue entry pass again, if its refresh has not removed it.
    pub(super) fn postpone(&self, subject: &Subject, schema: SchemaRef, now_ms: TimestampMs) {
        let entries = self.0.read();
        if let Some(due_ms) = entries.subjects.get(subject).and_then(|schemas| schemas.get(&schema)) {
            due_ms.fetch_max(now_ms + REFRESH_RETRY_MS, Ordering::Relaxed);
        }
    }

    pub(super) fn insert(&self, subject: &Subject, schema: SchemaRef, now_ms: TimestampMs) {
        let mut entries = self.0.write();
        if entries.count >= MAX_ENTRIES {
            entries.evict();
        }
        let schemas = entries.subjects.entry(subject.clone()).or_default();
        let is_new = schemas.insert(schema, AtomicI64::new(now_ms + REFRESH_MS)).is_none();
        entries.count += usize::from(is_new);
    }

    pub(super) fn remove(&self, subject: &Subject, schema: SchemaRef) {
        let mut entries = self.0.write();
        let Some(schemas) = entries.subjects.get_mut(subject) else { return };
        let was_cached = schemas.remove(&schema).is_some();
        if schemas.is_empty() {
            entries.subjects.remove(subject);
        }
        entries.count -= usize::from(was_cached);
    }
}

impl Entries {
    /// Removes the quarter of the entries whose refresh is due first. Only the use of an entry postpones that time, so
    /// these are the least recently used.
    fn evict(&mut self) {
        let all = self.subjects.values().flat_map(|schemas| schemas.values());
        let mut times: Vec<TimestampMs> = all.map(|due_ms| due_ms.load(Ordering::Relaxed)).collect();
        // The latest due time that is evicted.
        let (_, &mut last_ms, _) = times.select_nth_unstable(self.count / 4);

        self.subjects.retain(|_, schemas| {
            schemas.retain(|_, due_ms| *due_ms.get_mut() > last_ms);
            schemas.shrink_to_fit();
            !schemas.is_empty()
        });
        self.count = self.subjects.values().map(|schemas| schemas.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use batch::RecordPart;
    use config::SubjectNameStrategy;

    use super::*;

    #[test]
    fn full_cache_evicts_the_unused_entries() {
        let subject = Subject { topic: "t".into(), part: RecordPart::Value, strategy: SubjectNameStrategy::TopicName };
        let cache = Cache::default();
        let in_use = SchemaRef::Id(0);
        cache.insert(&subject, in_use, 0);

        for id in 1..2 * MAX_ENTRIES as i32 {
            let now_ms = i64::from(id) * 1_000;
            cache.insert(&subject, SchemaRef::Id(id), now_ms);
            assert_ne!(cache.get(&subject, in_use, now_ms), Cached::No);
            assert!(cache.0.read().count <= MAX_ENTRIES);
        }
        assert_eq!(cache.get(&subject, SchemaRef::Id(1), 0), Cached::No);
    }
}
