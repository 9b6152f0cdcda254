//! One store of one task, as bytes: uncommitted writes over the committed state in a backend.
//!
//! Reads see the uncommitted writes. The backend receives them only after the Kafka commit, and then the changelog
//! offset. After a crash, the store differs from its changelog only in keys that the tail after the saved offset has.
//!
//! The backend has *local* keys, which `layout.rs` derives from the changelog keys. A stored value is an 8-byte
//! timestamp followed by the value. A *timed* store, such as one of windows, has two local keys for each entry: the
//! entry key and a key in an index by time. Entries of one key and time differ in their *discriminator*, such as a
//! session's start.

use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use super::StoreInfo;
use super::backend::{Backend, Visitor, WriteBatch};
use super::layout::{INDEX, Layout, STORE_TIME_KEY, TimedKey, plain_key};
use crate::StoreError;
use crate::binary::Reader;
use crate::task::Position;

/// The number of entries that a paged scan holds in memory at once.
const PAGE_ENTRIES: usize = 1024;

/// The estimated memory of an uncommitted write, without its key and value.
const WRITE_OVERHEAD: usize = 96;

/// An entry of a key-value store.
pub(crate) struct Entry {
    pub key: Vec<u8>,
    pub timestamp: i64,
    pub value: Vec<u8>,
}

/// An entry of a store with a time. [`Layout`] says what the time and the discriminator are.
pub(crate) struct TimedEntry {
    pub time: i64,
    pub discriminator: i64,
    pub timestamp: i64,
    pub value: Vec<u8>,
}

/// The remaining local keys of a paged scan. The store may change between pages.
pub(crate) struct Cursor {
    from: Vec<u8>,
    to: Vec<u8>,
}

pub(crate) struct ByteStore {
    pub info: Arc<StoreInfo>,
    backend: Arc<dyn Backend>,
    /// A lower bound of the offset after the last record that the task has written to the changelog, or 0.
    pub written_end: i64,
    /// The offset that the backend has saved, or a lower one.
    pub saved_offset: i64,
    /// The position of the last commit that has written to the changelog.
    last_position: Option<Position>,
    uncommitted: WriteBatch,
    uncommitted_bytes: usize,
    /// The largest time that was put, or -1. Retention counts back from it.
    time: i64,
    /// The time index has no entries before this time.
    expired_before: i64,
    /// The backend has no entries after this time.
    committed_time: i64,
    /// The retention limit at the last call of [`ByteStore::discard_expired`].
    discarded_before: i64,
    /// The value that was last read from the backend.
    value: Vec<u8>,
}

impl ByteStore {
    /// Opens a store over its backend, and reads the time that a timed store has saved.
    pub fn open(info: Arc<StoreInfo>, backend: Arc<dyn Backend>) -> Result<ByteStore, StoreError> {
        let mut value = Vec::new();
        let has_time = info.layout.is_timed() && backend.get(STORE_TIME_KEY, &mut value)?;
        let time = if has_time { Reader(&value).i64().ok_or_else(|| info.corrupt())? } else { -1 };
        Ok(ByteStore {
            info,
            backend,
            written_end: 0,
            saved_offset: 0,
            last_position: None,
            uncommitted: WriteBatch::new(),
            uncommitted_bytes: 0,
            time,
            expired_before: 0,
            committed_time: time,
            discarded_before: 0,
            value,
        })
    }

    pub fn backend(&self) -> &Arc<dyn Backend> {
        &self.backend
    }

    /// Notes that the task has sent one more record to the changelog.
    pub fn count_changelog_record(&mut self) {
        self.written_end = self.written_end.max(self.saved_offset) + 1;
    }

    /// Where the changelog ends after the next commit, as a number of records after the saved offset. If the task has
    /// written none since the last commit, this repeats the position of that commit.
    pub fn position(&self) -> Position {
        let pending = Position { offset: self.saved_offset, records: (self.written_end - self.saved_offset).max(0) };
        self.last_position.filter(|_| pending.records == 0).unwrap_or(pending)
    }

    pub fn uncommitted_bytes(&self) -> usize {
        self.uncommitted_bytes
    }

    pub fn time(&self) -> i64 {
        self.time
    }

    /// Advances the store's time for a write that a cache holds back.
    pub fn observe(&mut self, time: i64) {
        self.time = self.time.max(time);
    }

    /// The earliest time that retention does not hide.
    pub fn first_visible(&self) -> i64 {
        self.time - self.info.retention + 1
    }

    /// Whether retention hides the window or the session that has this changelog key.
    pub fn is_expired_window(&self, key: &[u8]) -> bool {
        matches!(self.info.layout, Layout::Window { .. } | Layout::Session)
            // The timestamp 0 is unused, because these layouts have their time in the key.
            && self.info.layout.split(key, 0).is_some_and(|key| key.time < self.first_visible())
    }

    /// The earliest time that the store keeps.
    fn first_kept(&self) -> i64 {
        // Retention hides a session or a sliding window up to 2 ms before it closes. It must stay until it is emitted.
        self.first_visible() - 2
    }

    /// Applies a changelog record. Processing and restoring both write through this function.
    pub fn put(&mut self, key: &[u8], value: Option<&[u8]>, timestamp: i64) -> Result<(), StoreError> {
        let stored = || value.map(|value| [&timestamp.to_be_bytes(), value].concat());
        if !self.info.layout.is_timed() {
            self.put_local(plain_key(key), stored());
            return Ok(());
        }

        // `split` divides the changelog key into the key, the time and the discriminator. It uses `timestamp` only for
        // a layout that has no time in its key.
        let key = self.info.layout.split(key, timestamp).ok_or_else(|| self.info.corrupt())?;
        // The entry has already expired, and the backend has no entry at that time which it could replace.
        if self.committed_time < key.time && key.time < self.discarded_before {
            return Ok(());
        }

        let mut stored = stored();
        // A versioned store keeps a deletion as a version with empty bytes, which hides the earlier versions.
        if self.info.layout == Layout::Versioned {
            stored.get_or_insert_default();
        }
        self.observe(key.time);
        // The write may be older than what was expired so far, and the next expiry must find it.
        self.expired_before = self.expired_before.min(key.time);
        self.put_local(key.index_key(), stored.as_ref().map(|_| Vec::new()));
        self.put_local(key.entry_key(), stored);
        Ok(())
    }

    /// Applies a record of a rollback. The records that it undoes may have advanced the time, and expired this entry.
    /// So this sets the store's time back to `time`.
    pub fn put_and_rewind(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
        time: i64,
    ) -> Result<(), StoreError> {
        // With the limit at 0, `put` does not drop the entry as expired.
        self.discarded_before = 0;
        self.put(key, value, timestamp)?;
        self.time = time;
        Ok(())
    }

    /// Buffers a write or a deletion under a local key, and accounts for its memory.
    fn put_local(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        let key_bytes = key.len() + WRITE_OVERHEAD;
        self.uncommitted_bytes += key_bytes + value.as_ref().map_or(0, Vec::len);
        if let Some(replaced) = self.uncommitted.insert(key, value) {
            self.uncommitted_bytes -= key_bytes + replaced.map_or(0, |value| value.len());
        }
    }

    /// Drops the writes that have expired before their commit. While a task works off a backlog, most windows then
    /// reach only the changelog. Call it between records, when the windows that have closed are emitted.
    pub fn discard_expired(&mut self) {
        // An old version may still be the latest of its key, so a versioned store discards nothing.
        let expires = self.info.layout.is_timed() && self.info.layout != Layout::Versioned;
        if !expires || self.first_kept() <= self.discarded_before {
            return;
        }

        self.discarded_before = self.first_kept();
        // A write at an earlier time may replace or delete an entry of the backend, so only later ones are dropped.
        let Cursor { from, to } = ByteStore::times(self.committed_time + 1, self.discarded_before - 1);
        if from >= to {
            return;
        }

        // Remove the index keys in that range, and with each its entry.
        let index: Vec<_> = self.uncommitted.extract_if(from..to, |_, _| true).collect();
        for (local, _) in index {
            let entry =
                TimedKey::from_index_key(&local).and_then(|key| self.uncommitted.remove_entry(&key.entry_key()));
            let entry_bytes = entry.map_or(0, |(key, value)| key.len() + value.map_or(0, |value| value.len()));
            self.uncommitted_bytes -= local.len() + entry_bytes + 2 * WRITE_OVERHEAD;
        }
    }

    /// Returns the timestamp and the value under a changelog key. For a versioned store, this is the latest version.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<(i64, &[u8])>, StoreError> {
        match self.info.layout {
            Layout::Versioned => self.get_as_of(key, i64::MAX),
            layout if layout.is_timed() => {
                // The timestamp 0 is unused, because these layouts have their time in the key.
                let key = layout.split(key, 0).ok_or_else(|| self.info.corrupt())?;
                let local = key.entry_key();
                // The backend has no entry that is this new, so the read is skipped.
                if key.time > self.committed_time && !self.uncommitted.contains_key(&local) {
                    return Ok(None);
                }
                self.get_local(&local)
            }
            _ => self.get_local(&plain_key(key)),
        }
    }

    /// Returns the timestamp and the value under a local key. An uncommitted write or deletion hides the backend's
    /// entry.
    fn get_local(&mut self, key: &[u8]) -> Result<Option<(i64, &[u8])>, StoreError> {
        let stored = match self.uncommitted.get(key) {
            Some(value) => value.as_deref(),
            None => self.backend.get(key, &mut self.value)?.then_some(&self.value[..]),
        };
        stored.map(|stored| split_value(stored).ok_or_else(|| self.info.corrupt())).transpose()
    }

    /// Returns the version that was valid at `time`. Before the history, only the latest version can be found.
    pub fn get_as_of(&mut self, key: &[u8], time: i64) -> Result<Option<(i64, &[u8])>, StoreError> {
        let is_in_history = time >= self.time - self.info.retention;
        let version = self.last_version(key, if is_in_history { time } else { i64::MAX })?;
        // A deletion has empty bytes, for which `split_value` returns `None`.
        Ok(version.filter(|version| *version <= time).and_then(|_| split_value(&self.value)))
    }

    /// Returns the time of the last version or deletion at or before `time`, and leaves its bytes in `self.value`.
    pub fn last_version(&mut self, key: &[u8], time: i64) -> Result<Option<i64>, StoreError> {
        // `TimedKey::first` is the lowest position of a key at a time. A negative time counts as 0.
        let from = TimedKey::first(key, 0);
        let to = TimedKey::first(key, time.saturating_add(1));
        let mut value = std::mem::take(&mut self.value);
        let mut found = None;
        // Scan backwards, and stop at the first entry.
        let reverse = true;
        self.scan(&from.entry_key(), &to.entry_key(), reverse, &mut |local, stored| {
            found = TimedKey::from_entry_key(local).map(|key| key.time);
            stored.clone_into(&mut value);
            false
        })?;
        self.value = value;
        Ok(found)
    }

    /// Returns the visible entries of `key` with a time in `from..=to`, by time and discriminator.
    pub fn fetch(&self, key: &[u8], from: i64, to: i64) -> Result<Vec<TimedEntry>, StoreError> {
        let from = TimedKey::first(key, from.max(self.first_visible()));
        let to = TimedKey::first(key, to.saturating_add(1));
        let mut entries = Vec::new();
        let reverse = false;
        self.scan(&from.entry_key(), &to.entry_key(), reverse, &mut |local, stored| {
            entries.push(TimedKey::from_entry_key(local).zip(split_value(stored)).map(timed_entry));
            true
        })?;
        entries.into_iter().collect::<Option<_>>().ok_or_else(|| self.info.corrupt())
    }

    /// Starts a scan of the keys in `from..to` of a key-value store. `None` scans to the end.
    pub fn keys(from: &[u8], to: Option<&[u8]>) -> Cursor {
        // The keys of the time index sort directly after all entries, so their prefix is the end.
        Cursor { from: plain_key(from), to: to.map_or(vec![INDEX], plain_key) }
    }

    /// Starts a scan of the keys of a key-value store that start with `prefix`.
    pub fn with_prefix(prefix: &[u8]) -> Cursor {
        // The scan ends at the prefix with its last byte below 0xff incremented. Without such a byte, it runs to the
        // end.
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
        ByteStore::keys(prefix, last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat()).as_deref())
    }

    /// Starts a scan of the times in `from..=to` of a timed store, which ignores retention.
    pub fn times(from: i64, to: i64) -> Cursor {
        Cursor {
            from: TimedKey::first(&[], from).index_key(),
            to: TimedKey::first(&[], to.saturating_add(1)).index_key(),
        }
    }

    /// Returns the next entries of a scan from [`ByteStore::keys`], or `None` at its end.
    pub fn next_entries(&self, cursor: &mut Cursor) -> Result<Option<Vec<Entry>>, StoreError> {
        let entry = |(local, stored): (Vec<u8>, Vec<u8>)| {
            let (timestamp, value) = split_value(&stored).ok_or_else(|| self.info.corrupt())?;
            // The first byte of a local key is its kind, and not part of the key.
            Ok(Entry { key: local[1..].to_vec(), timestamp, value: value.to_vec() })
        };
        let page = self.next_page(cursor)?;
        (!page.is_empty()).then(|| page.into_iter().map(entry).collect()).transpose()
    }

    /// Returns the next keys and entries of a scan from [`ByteStore::times`], or `None` at its end.
    pub fn next_timed(&mut self, cursor: &mut Cursor) -> Result<Option<Vec<KeyedEntry>>, StoreError> {
        let page = self.next_page(cursor)?;
        let mut entries = Vec::with_capacity(page.len());
        for (local, _) in &page {
            let key = TimedKey::from_index_key(local).ok_or_else(|| self.info.corrupt())?;
            // A query can find an index entry whose entry the task has deleted since.
            if let Some(stored) = self.get_local(&key.entry_key())? {
                entries.push((key.key.to_vec(), timed_entry((key, stored))));
            }
        }
        Ok((!page.is_empty()).then_some(entries))
    }

    /// Returns the next entries of a scan of all [`ByteStore::keys`] as changelog records, for a store of any layout.
    /// Returns `None` at the end of the scan.
    pub fn next_changelog_records(&self, cursor: &mut Cursor) -> Result<Option<Vec<ChangelogRecord>>, StoreError> {
        let record = |(local, stored): &LocalEntry| {
            let row = split_value(stored);
            if !self.info.layout.is_timed() {
                return row.map(|(timestamp, value)| (local[1..].to_vec(), Some(value.to_vec()), timestamp));
            }
            let key = TimedKey::from_entry_key(local)?;
            // A deleted version has no stored timestamp or value. It becomes a tombstone with the version's time.
            let (timestamp, value) = row.unzip();
            // `join` is the inverse of `split`: it builds the changelog key.
            Some((self.info.layout.join(key), value.map(Vec::from), timestamp.unwrap_or(key.time)))
        };
        let page: Option<Vec<_>> = self.next_page(cursor)?.iter().map(record).collect();
        Ok(Some(page.ok_or_else(|| self.info.corrupt())?).filter(|page| !page.is_empty()))
    }

    /// Returns up to `PAGE_ENTRIES` local entries, and moves the cursor past them. An empty page ends the scan.
    fn next_page(&self, cursor: &mut Cursor) -> Result<Vec<LocalEntry>, StoreError> {
        let mut page = Vec::new();
        let reverse = false;
        self.scan(&cursor.from, &cursor.to, reverse, &mut |key, value| {
            page.push((key.to_vec(), value.to_vec()));
            page.len() < PAGE_ENTRIES
        })?;
        match page.get(PAGE_ENTRIES - 1) {
            // The page is full. Appending a zero byte gives the next possible key.
            Some((last, _)) => cursor.from = [last, &[0][..]].concat(),
            // The scan is complete. An empty upper bound makes every further page empty.
            None => cursor.to.clear(),
        }
        Ok(page)
    }

    /// Scans the local keys in `from..to`, in descending order with `reverse`, and merges the uncommitted writes into
    /// the backend's entries. An uncommitted value of `None` is a deletion. `visit` gets each key with its stored
    /// value, and returns whether the scan continues.
    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut Visitor<'_>) -> Result<(), StoreError> {
        if from >= to {
            return Ok(());
        }

        let mut range = self.uncommitted.range::<[u8], _>((Included(from), Excluded(to)));
        let mut writes = std::iter::from_fn(|| if reverse { range.next_back() } else { range.next() }).peekable();
        let mut continues = true;
        self.backend.scan(from, to, reverse, &mut |key, value| {
            // Visit the writes up to this key first. A deletion is skipped, and a write of the same key hides the
            // backend's entry.
            let is_due = |written: &[u8]| if reverse { written >= key } else { written <= key };
            while let Some((written, new_value)) = writes.next_if(|(written, _)| is_due(written)) {
                continues = new_value.as_ref().is_none_or(|value| visit(written, value));
                if !continues || written == key {
                    return continues;
                }
            }
            continues = visit(key, value);
            continues
        })?;

        // The writes after the backend's last key.
        while continues && let Some((key, value)) = writes.next() {
            continues = value.as_ref().is_none_or(|value| visit(key, value));
        }
        Ok(())
    }

    /// Writes the uncommitted changes and `offset` to the backend, and then deletes expired entries.
    /// `offset` is the changelog's partition and the next offset to read from it.
    pub fn commit(&mut self, offset: Option<(i32, i64)>) -> Result<(), StoreError> {
        if self.uncommitted.is_empty() && offset.is_none() {
            return Ok(());
        }

        self.last_position = Some(self.position()).filter(|position| position.records > 0);
        self.saved_offset = offset.map_or(self.saved_offset, |(_, offset)| offset);
        let is_timed = self.info.layout.is_timed();
        if is_timed {
            self.discard_expired();
            self.committed_time = self.time;
            self.put_local(STORE_TIME_KEY.to_vec(), Some(self.time.to_be_bytes().to_vec()));
        }

        let writes = std::mem::take(&mut self.uncommitted);
        let bytes = std::mem::take(&mut self.uncommitted_bytes);
        match offset {
            // A large commit is split only if it has an offset, from which the changelog can repair a partial write.
            Some(offset) if bytes > self.backend.preferred_write_bytes() => self.write_in_parts(writes, offset)?,
            _ => self.backend.write(writes, offset)?,
        }
        if is_timed { self.delete_expired() } else { Ok(()) }
    }

    /// Writes a large commit in several batches. The offset goes last, so a restore repeats the parts before a crash.
    fn write_in_parts(&self, mut writes: WriteBatch, offset: (i32, i64)) -> Result<(), StoreError> {
        // A store without a saved offset counts as empty, which it is not after a partial write. So the offset 0 is
        // saved first. The store is then rebuilt if its changelog no longer starts there.
        if self.backend.offset(offset.0)?.is_none() {
            self.backend.write(WriteBatch::new(), Some((offset.0, 0)))?;
        }
        // The store's time goes first, because the backend must have no window after it. In a versioned store it stays
        // last: a restore would otherwise expire a deletion early, and then keep an older version that follows it.
        let time = if self.info.layout == Layout::Versioned { None } else { writes.remove_entry(STORE_TIME_KEY) };
        let limit = self.backend.preferred_write_bytes();
        let mut part = Vec::new();
        let mut bytes = 0;
        for (key, value) in time.into_iter().chain(writes) {
            if bytes >= limit {
                self.backend.write(part.drain(..).collect(), None)?;
                bytes = 0;
            }
            bytes += key.len() + value.as_ref().map_or(0, Vec::len) + WRITE_OVERHEAD;
            part.push((key, value));
        }
        self.backend.write(part.into_iter().collect(), Some(offset))
    }

    /// Deletes the entries before `first_kept` from the backend, one page of the time index at a time.
    fn delete_expired(&mut self) -> Result<(), StoreError> {
        let limit = self.first_kept();
        let mut cursor = ByteStore::times(self.expired_before, limit - 1);
        loop {
            let mut batch = WriteBatch::new();
            for (local, _) in self.next_page(&mut cursor)? {
                let key = TimedKey::from_index_key(&local).ok_or_else(|| self.info.corrupt())?;
                self.expire(key, &mut batch)?;
                batch.insert(local, None);
            }
            if batch.is_empty() {
                self.expired_before = self.expired_before.max(limit);
                return Ok(());
            }
            self.backend.write(batch, None)?;
        }
    }

    /// Adds the deletions for one expired key of the time index to `batch`.
    fn expire(&self, key: TimedKey<'_>, batch: &mut WriteBatch) -> Result<(), StoreError> {
        let local = key.entry_key();
        if self.info.layout != Layout::Versioned {
            batch.insert(local, None);
            return Ok(());
        }
        // A version that leaves the history is still valid, unless it is a deletion. The versions before it are not.
        let from = TimedKey::first(key.key, 0);
        let to = TimedKey::first(key.key, key.time + 1);
        let reverse = false;
        self.scan(&from.entry_key(), &to.entry_key(), reverse, &mut |version, stored| {
            if version != local || stored.is_empty() {
                batch.insert(version.to_vec(), None);
            }
            true
        })
    }
}

/// A key, a value and a timestamp.
type ChangelogRecord = (Vec<u8>, Option<Vec<u8>>, i64);

type LocalEntry = (Vec<u8>, Vec<u8>);

/// An encoded key and one of its entries.
type KeyedEntry = (Vec<u8>, TimedEntry);

/// Splits stored bytes into the timestamp and the value. Returns `None` if they are too short, as for a deleted
/// version.
fn split_value(stored: &[u8]) -> Option<(i64, &[u8])> {
    stored.split_first_chunk().map(|(timestamp, value)| (i64::from_be_bytes(*timestamp), value))
}

fn timed_entry((key, (timestamp, value)): (TimedKey<'_>, (i64, &[u8]))) -> TimedEntry {
    TimedEntry { time: key.time, discriminator: key.discriminator, timestamp, value: value.to_vec() }
}

#[cfg(test)]
mod tests;
