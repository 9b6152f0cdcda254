//! A bounded cache that threads share. It evicts the oldest entry, so that a hit needs only a read lock.

use std::hash::Hash;
use std::time::Duration;

use indexmap::{Equivalent, IndexMap};
use parking_lot::RwLock;
use tokio::time::Instant;

const MAX_ENTRIES: usize = 1000;
/// The total size of the cached schemas' texts, references included.
const MAX_TEXT_BYTES: usize = 16 << 20;

#[derive(Debug)]
pub(crate) struct Cache<K, V>(RwLock<IndexMap<K, Entry<V>, foldhash::fast::RandomState>>);

#[derive(Debug)]
struct Entry<V> {
    value: V,
    text_bytes: usize,
    expires: Option<Instant>,
}

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    pub fn new() -> Self {
        Self(RwLock::default())
    }

    pub fn get(&self, key: &(impl Hash + Equivalent<K>)) -> Option<V> {
        let entries = self.0.read();
        let entry = entries.get(key).filter(|entry| entry.expires.is_none_or(|expires| Instant::now() < expires))?;
        Some(entry.value.clone())
    }

    /// Adds or replaces an entry, and evicts others to stay within the limits. `text_bytes` is the size of its schema's
    /// text, and 0 for a cached failure. Without a `lifetime`, the entry does not expire.
    pub fn insert(&self, key: K, value: V, text_bytes: usize, lifetime: Option<Duration>) {
        let mut entries = self.0.write();
        // `shift_remove` keeps the order of the other entries, so a replaced entry becomes the newest.
        entries.shift_remove(&key);
        let mut total = text_bytes + entries.values().map(|entry| entry.text_bytes).sum::<usize>();
        while entries.len() >= MAX_ENTRIES || total > MAX_TEXT_BYTES {
            // Cached failures, which expire and have no text, go first, so that a run of unknown ids does not evict the
            // schemas. Without any, the oldest entry is at index 0.
            let index =
                entries.values().position(|entry| entry.expires.is_some() && entry.text_bytes == 0).unwrap_or(0);
            // An entry that exceeds the limit on its own is still cached.
            let Some((_, evicted)) = entries.shift_remove_index(index) else { break };
            total -= evicted.text_bytes;
        }
        let expires = lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime));
        entries.insert(key, Entry { value, text_bytes, expires });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_is_bounded_by_count_and_by_size() {
        let cache = Cache::new();
        (0..=MAX_ENTRIES).for_each(|key| cache.insert(key, (), 1, None));
        assert_eq!((cache.get(&0), cache.get(&1)), (None, Some(())));
        cache.insert(0, (), MAX_TEXT_BYTES - 1, None);
        assert_eq!(cache.0.read().keys().collect::<Vec<_>>(), [&MAX_ENTRIES, &0]);
        cache.insert(0, (), 1, Some(Duration::ZERO));
        assert_eq!(cache.get(&0), None);
    }
}
