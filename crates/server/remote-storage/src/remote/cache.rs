//! The cache of chunks and indexes, in memory. All readers share one download, which outlives the fetch that began it.
//!
//! A chunk is the part of a remote segment that is downloaded at once. A layout has a segment's indexes.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use storage::{RemoteIndex, StartState};
use tiering::{Chunks, INDEXES_SUFFIX, LOG_SUFFIX, PartitionId, RemoteSegment};
use tokio::sync::Notify;
use tokio::time::Instant;
use types::{Offset, Uuid};

use super::objects::download;
use super::{Remote, RemoteError};

/// An eviction scans the entries, so their number is limited: each counts for at least the capacity divided by this.
const MAX_ENTRIES: usize = 4_096;
/// A failed download is not repeated for this long.
const FAILURE_LIFETIME: Duration = Duration::from_millis(250);
/// After this time, an entry that was read ahead and not used no longer limits further read-ahead.
const READ_AHEAD_LIFETIME: Duration = Duration::from_secs(3);

/// What a reader needs to find batches in a segment.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) id: Uuid,
    /// The name of the `.log` object.
    pub(super) name: String,
    pub(super) chunks: Chunks,
    pub(super) index: RemoteIndex,
    /// The transactions before this offset have their markers in this segment or an earlier one.
    pub(super) stable_end: Offset,
}

/// Something to download.
#[derive(Clone, Debug)]
pub(super) enum Wanted {
    Layout(PartitionId, Arc<RemoteSegment>),
    Chunk(Arc<Layout>, u32),
}

#[derive(Clone, Debug)]
pub(super) enum Value {
    Layout(Arc<Layout>),
    Chunk(Bytes),
}

/// The segment's id, with the number of a chunk or `None` for the layout.
type Key = (Uuid, Option<u32>);
/// The result of a download. It is empty while that runs.
type Slot = Arc<OnceLock<Result<Value, RemoteError>>>;

impl Wanted {
    fn key(&self) -> Key {
        match self {
            Wanted::Layout(_, segment) => (segment.id, None),
            Wanted::Chunk(layout, chunk) => (layout.id, Some(*chunk)),
        }
    }

    /// The size that is reserved until the download shows the real one.
    fn expected_bytes(&self) -> usize {
        match self {
            // Kafka's indexes take 20 bytes for each 4 KiB, which is about 1/200 of the segment.
            Wanted::Layout(_, segment) => segment.size as usize / 200,
            Wanted::Chunk(layout, chunk) => layout.chunks.positions(*chunk).len(),
        }
    }
}

#[derive(Debug)]
struct Entry {
    slot: Slot,
    bytes: usize,
    used: Instant,
    is_read_ahead: bool,
}

impl Entry {
    fn awaits_reader(&self, now: Instant) -> bool {
        self.is_read_ahead && now < self.used + READ_AHEAD_LIFETIME
    }
}

#[derive(Debug)]
pub(super) struct Cache {
    pub(super) capacity: usize,
    entries: Mutex<BTreeMap<Key, Entry>>,
    downloaded: Notify,
}

impl Cache {
    pub(super) fn new(capacity: usize) -> Cache {
        Cache { capacity, entries: Mutex::default(), downloaded: Notify::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.lock().values().map(|entry| entry.bytes).sum()
    }

    /// The bytes that were read ahead and still wait for their readers.
    pub(super) fn read_ahead_bytes(&self) -> usize {
        let now = tasks::now();
        self.entries.lock().values().filter(|entry| entry.awaits_reader(now)).map(|entry| entry.bytes).sum()
    }

    /// Drops a segment in which a reader has found corruption, so that it is downloaded again.
    pub(super) fn forget(&self, segment: Uuid) {
        // Running and failed downloads stay, because readers wait for the former, and the latter delay a retry.
        self.entries.lock().retain(|key, entry| key.0 != segment || !matches!(entry.slot.get(), Some(Ok(_))));
    }

    /// Looks up an entry, and marks it as used. `None` means that a download is needed.
    fn find(entries: &mut BTreeMap<Key, Entry>, key: Key, is_read_ahead: bool) -> Option<Slot> {
        let entry = entries.get_mut(&key)?;
        let now = tasks::now();
        match entry.slot.get() {
            // A failure keeps its time, so that it expires even while readers keep requesting it.
            Some(Err(_)) if now >= entry.used + FAILURE_LIFETIME => return entries.remove(&key).and(None),
            Some(Err(_)) => {}
            // An entry stops counting as read-ahead once a reader has used it.
            _ => (entry.used, entry.is_read_ahead) = (now, entry.is_read_ahead && is_read_ahead),
        }
        Some(entry.slot.clone())
    }

    /// Evicts the least recently used entries until these bytes fit. Read-ahead may fill 3/5 of the cache.
    /// Returns false, and evicts nothing, if they cannot fit.
    fn make_space(&self, entries: &mut BTreeMap<Key, Entry>, bytes: usize, is_read_ahead: bool) -> bool {
        let now = tasks::now();
        // A running download is never evicted, and read-ahead does not evict other read-ahead that is still unused.
        let is_kept = |entry: &Entry| entry.slot.get().is_none() || is_read_ahead && entry.awaits_reader(now);
        let kept: usize = entries.values().filter(|entry| is_kept(entry)).map(|entry| entry.bytes).sum();
        // A reader's value that is larger than the whole cache is admitted when nothing else must be kept.
        if kept + bytes > if is_read_ahead { self.capacity / 5 * 3 } else { self.capacity.max(bytes) } {
            return false;
        }
        let mut total = bytes + entries.values().map(|entry| entry.bytes).sum::<usize>();
        if total > self.capacity {
            let mut oldest: Vec<_> =
                entries.iter().filter(|(_, entry)| !is_kept(entry)).map(|(key, entry)| (entry.used, *key)).collect();
            // The oldest entry is last, so that `pop` returns it.
            oldest.sort_unstable_by(|one, other| other.cmp(one));
            while let Some((_, key)) = oldest.pop().filter(|_| total > self.capacity) {
                total -= entries.remove(&key).map_or(0, |entry| entry.bytes);
            }
        }
        true
    }
}

impl Remote {
    /// Returns a value. With `waits`, it starts the download if needed, and waits for it. Otherwise it starts none, and
    /// fails with [`RemoteError::NotCached`] if the value is not there yet.
    pub(super) async fn load(self: &Arc<Self>, wanted: Wanted, waits: bool) -> Result<Value, RemoteError> {
        let is_read_ahead = false;
        let mut slot = Cache::find(&mut self.cache.entries.lock(), wanted.key(), is_read_ahead);
        loop {
            // The notification is requested before the check, so that none is missed. If the cache has no space, the
            // end of any download is a reason to try again.
            let downloaded = self.cache.downloaded.notified();
            if waits && slot.is_none() {
                slot = self.request(&wanted, is_read_ahead);
            }
            match slot.as_ref().and_then(|slot| slot.get()) {
                Some(result) => return result.clone(),
                None if waits => downloaded.await,
                None => return Err(RemoteError::NotCached),
            }
        }
    }

    /// Starts a download unless it has begun, and returns the slot that gets its result. `None` if the cache has no
    /// space for it now. `is_read_ahead` means that no reader needs the value yet, which limits what it may evict.
    pub(super) fn request(self: &Arc<Self>, wanted: &Wanted, is_read_ahead: bool) -> Option<Slot> {
        let mut entries = self.cache.entries.lock();
        let key = wanted.key();
        let min_bytes = self.cache.capacity / MAX_ENTRIES;
        if let Some(slot) = Cache::find(&mut entries, key, is_read_ahead) {
            return Some(slot);
        }

        let slot = Slot::default();
        let bytes = wanted.expected_bytes().max(min_bytes);
        if !self.cache.make_space(&mut entries, bytes, is_read_ahead) {
            return None;
        }
        entries.insert(key, Entry { slot: slot.clone(), bytes, used: tasks::now(), is_read_ahead });
        drop(entries);

        let remote = self.clone();
        let wanted = wanted.clone();
        self.tasks.spawn(async move {
            // `download` repeats an attempt whose content is corrupt.
            let result = download(|| remote.download_once(&wanted)).await;
            // The entry is still there, because a running download is never evicted.
            if let Some(entry) = remote.cache.entries.lock().get_mut(&key) {
                // The real size replaces the estimate. If it is larger, the next `make_space` evicts the excess.
                let bytes = match &result {
                    Ok(Value::Layout(layout)) => layout.index.bytes(),
                    Ok(Value::Chunk(bytes)) => bytes.len(),
                    Err(_) => 0,
                };
                entry.bytes = bytes.max(min_bytes);
                entry.used = tasks::now();
                entry.slot.get_or_init(|| result);
            }
            remote.cache.downloaded.notify_waiters();
        });
        Some(slot)
    }

    /// Downloads and decodes a layout or a chunk. The decoding runs on a blocking thread.
    async fn download_once(&self, wanted: &Wanted) -> Result<Value, RemoteError> {
        match wanted {
            Wanted::Layout(partition, segment) => {
                let path = self.path(partition, segment)?;
                let (manifest, sections) = self.read_indexes(&path, segment).await?;
                let start = segment.start;
                // The third section is the producer snapshot at the segment's end, which shows the open transactions.
                // If it is corrupt, the stable end is 0, so no transaction counts as ended.
                let end = StartState { offset: segment.end, epochs: Vec::new(), producers: sections[2].to_vec() };
                let decode = move || Ok((RemoteIndex::decode(start, &sections), end.last_stable_offset().unwrap_or(0)));
                let (index, stable_end) = self.blocking(decode).await?;
                let index = index.map_err(|reason| RemoteError::corrupt(&format!("{path}{INDEXES_SUFFIX}"), reason))?;
                Ok(Value::Layout(Arc::new(Layout {
                    id: segment.id,
                    name: path + LOG_SUFFIX,
                    chunks: manifest.chunks,
                    stable_end,
                    index,
                })))
            }
            Wanted::Chunk(layout, chunk) => {
                let shared = layout.clone();
                let chunk = *chunk;
                // `stored` is the chunk's byte range in the object.
                let stored = self.store.get_range(&layout.name, layout.chunks.stored(chunk)).await?;
                let bytes = self.blocking(move || Ok(shared.chunks.decode(chunk, stored))).await?;
                bytes.map(Value::Chunk).map_err(|error| RemoteError::corrupt(&layout.name, error))
            }
        }
    }
}
