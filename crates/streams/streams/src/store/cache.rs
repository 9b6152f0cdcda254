//! The decoded rows of one store in one task. An update of a cached aggregate is a hash look-up and a function call.

use std::borrow::Borrow;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use crate::task::RecordContext;

/// The estimated memory of an entry in the map and in the allocator.
const ENTRY_OVERHEAD: usize = 80;

/// The longest key that fits into a [`CacheKey`] of 24 bytes.
const INLINE_KEY_BYTES: usize = 22;

/// A short key is inside the map, which saves an allocation, and a miss of the CPU's cache in each look-up.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum CacheKey {
    Inline(u8, [u8; INLINE_KEY_BYTES]),
    Shared(Arc<[u8]>),
}

impl CacheKey {
    fn new(key: &[u8]) -> CacheKey {
        let mut bytes = [0; INLINE_KEY_BYTES];
        let Some(start) = bytes.get_mut(..key.len()) else { return CacheKey::Shared(key.into()) };
        start.copy_from_slice(key);
        CacheKey::Inline(key.len() as u8, bytes)
    }
}

impl Deref for CacheKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            CacheKey::Inline(length, bytes) => &bytes[..usize::from(*length)],
            CacheKey::Shared(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for CacheKey {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Hash for CacheKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self[..].hash(state);
    }
}

pub(super) struct Cache<V> {
    positions: foldhash::HashMap<CacheKey, usize>,
    pub entries: Vec<CacheEntry<V>>,
    /// The positions of the entries that the store has not received.
    pub dirty: Vec<usize>,
    /// The number of updates so far.
    pub sequence: u64,
}

pub(super) struct CacheEntry<V> {
    /// The changelog key.
    pub key: CacheKey,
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
    /// The largest size that the value has had when it was encoded or decoded.
    pub encoded_bytes: usize,
}

impl<V> Default for Cache<V> {
    fn default() -> Self {
        Cache { positions: foldhash::HashMap::default(), entries: Vec::new(), dirty: Vec::new(), sequence: 0 }
    }
}

impl<V> Cache<V> {
    /// The position of a key's entry in `entries`.
    #[inline]
    pub fn find(&self, key: &[u8]) -> Option<usize> {
        self.positions.get(key).copied()
    }

    /// Adds an entry without a value, for a key that has none yet. Returns its position and its estimated memory.
    pub fn insert(&mut self, key: &[u8]) -> (usize, usize) {
        let key = CacheKey::new(key);
        let position = self.entries.len();
        // The estimate includes the fixed size of the value that the caller will store. `resize` accounts for its
        // encoded size.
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
        dirty.sort_by_cached_key(|position| self.entries[*position].sequence);
        dirty
    }
}

impl<V> CacheEntry<V> {
    /// Records the value's encoded size. Returns by how much it grew.
    /// The recorded size never shrinks, because the task's estimate only rises until the cache is evicted.
    pub fn resize(&mut self, encoded_bytes: usize) -> usize {
        let growth = encoded_bytes.saturating_sub(self.encoded_bytes);
        self.encoded_bytes += growth;
        growth
    }
}
