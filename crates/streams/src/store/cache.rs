//! The decoded rows of one store in one task. An update of a cached aggregate is a hash look-up and a function call.

use std::sync::Arc;

use crate::task::RecordContext;

/// The estimated memory of an entry in the map and in the allocator.
const ENTRY_OVERHEAD: usize = 80;

pub(super) struct Cache<V> {
    positions: foldhash::HashMap<Arc<[u8]>, usize>,
    pub entries: Vec<CacheEntry<V>>,
    /// The positions of the entries that the store has not received.
    pub dirty: Vec<usize>,
    /// The number of updates so far.
    pub sequence: u64,
}

pub(super) struct CacheEntry<V> {
    /// The changelog key.
    pub key: Arc<[u8]>,
    /// `None` caches the absence of a row.
    pub value: Option<Arc<V>>,
    /// The value that downstream operators last saw, if they need it and the entry is dirty.
    pub old: Option<Arc<V>>,
    /// The row's timestamp, and the origin of its last update.
    pub record: RecordContext,
    /// The number of updates that the store has not received.
    pub pending_updates: u64,
    /// The cache's sequence number at the last update.
    pub sequence: u64,
    /// The size of the value when it was last encoded or decoded.
    pub encoded_bytes: usize,
}

impl<V> Default for Cache<V> {
    fn default() -> Self {
        Cache { positions: foldhash::HashMap::default(), entries: Vec::new(), dirty: Vec::new(), sequence: 0 }
    }
}

impl<V> Cache<V> {
    pub fn find(&self, key: &[u8]) -> Option<usize> {
        self.positions.get(key).copied()
    }

    /// Adds an entry without a value. Returns its position and its estimated memory.
    pub fn insert(&mut self, key: &[u8]) -> (usize, usize) {
        let (key, position) = (Arc::<[u8]>::from(key), self.entries.len());
        let bytes = key.len() + size_of::<CacheEntry<V>>() + size_of::<V>() + ENTRY_OVERHEAD;
        self.positions.insert(key.clone(), position);
        let record = RecordContext::default();
        self.entries.push(CacheEntry {
            key,
            value: None,
            old: None,
            record,
            pending_updates: 0,
            sequence: 0,
            encoded_bytes: 0,
        });
        (position, bytes)
    }

    /// Returns the dirty entries in the order of their last updates. Downstream windows and buffers rely on that
    /// order: they must see a window's last update before any update that closes the window.
    pub fn take_dirty(&mut self) -> Vec<usize> {
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty.sort_unstable_by_key(|position| self.entries[*position].sequence);
        dirty
    }
}

impl<V> CacheEntry<V> {
    /// Records the value's encoded size. Returns by how much it grew.
    pub fn resize(&mut self, encoded_bytes: usize) -> usize {
        let growth = encoded_bytes.saturating_sub(self.encoded_bytes);
        self.encoded_bytes += growth;
        growth
    }
}
