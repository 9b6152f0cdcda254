//! The rows of a materialized table: [`Rows`] reads them, and [`RowWriter`] changes them and emits the changes.
//!
//! All keys here are changelog keys. Aggregates are written back: they stay decoded in the cache, and are encoded when
//! the task flushes. Other tables are written through, and use the cache for look-ups.
//!
//! A table's operator can send the *old* value of a row with each change, if an operator downstream needs it. A store
//! has a *history* if it is versioned: the time for which it keeps earlier versions.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use super::cache::Cache;
use super::{Layout, Materialized, Row, StoreId, StoreInfo};
use crate::Data;
use crate::codec::{Codec, Serde};
use crate::error::Flow;
use crate::operators::{Change, Need, TablePort, View};
use crate::task::{Context, Slot};
use crate::topology::{Hook, NodeId, Topology};

/// Applies one record to an aggregate. `None` is an absent row, before and after. Returns false if the aggregator has
/// failed, and the row is unchanged.
pub(crate) type Fold<'a, V> = &'a dyn Fn(&mut Option<Arc<V>>) -> bool;

pub(crate) struct Rows<K, V> {
    pub store: StoreId,
    pub key: Serde<K>,
    pub value: Serde<V>,
    history: Option<i64>,
    is_cacheable: bool,
    cache: Slot<Cache<V>>,
    sends_old_values: AtomicBool,
    emits_every_update: AtomicBool,
}

impl<K: Data, V: Data> Rows<K, V> {
    /// Creates the rows of `store`. Stores that are scanned for every record, and global stores, are not cacheable.
    pub fn new(
        topology: &Topology,
        store: &StoreInfo,
        key: Serde<K>,
        value: Serde<V>,
        is_cacheable: bool,
    ) -> Arc<Self> {
        let history = (store.layout == Layout::Versioned).then_some(store.retention);
        Arc::new(Rows {
            store: store.id,
            key,
            value,
            history,
            // The cache has one value for each key, so it cannot serve a versioned store.
            is_cacheable: is_cacheable && history.is_none(),
            // A slot is a value of which each task has its own.
            cache: topology.slot(),
            sends_old_values: AtomicBool::new(false),
            emits_every_update: AtomicBool::new(false),
        })
    }

    fn is_cached(&self, cx: &Context) -> bool {
        self.is_cacheable && cx.config.cache_bytes > 0
    }

    pub fn sends_old_values(&self) -> bool {
        self.sends_old_values.load(Relaxed)
    }

    /// Returns the row under `key`. A versioned store returns the version that was valid at `time`.
    fn read(&self, cx: &mut Context, key: &[u8], time: i64) -> Flow<Option<Row<V>>> {
        if self.is_cached(cx) {
            let position = self.load(cx, key)?;
            let entry = &cx.state(self.cache).entries[position];
            return Ok(entry.value.clone().map(|value| Row { value, timestamp: entry.record.timestamp }));
        }
        let store = cx.store(self.store)?;
        let stored = if self.history.is_some() { store.get_as_of(key, time)? } else { store.get(key)? };
        let Some((timestamp, bytes)) = stored else { return Ok(None) };
        Ok(Some(Row { value: Arc::new(self.value.decode_row(key, bytes)?), timestamp }))
    }

    /// Returns the position of `key` in the cache, and reads the row from the store on a miss.
    fn load(&self, cx: &mut Context, key: &[u8]) -> Flow<usize> {
        if let Some(position) = cx.state(self.cache).find(key) {
            return Ok(position);
        }
        let stored = cx.store(self.store)?.get(key)?;
        // An absent row is cached too, with the timestamp -1.
        let (timestamp, encoded_bytes) = stored.map_or((-1, 0), |(timestamp, bytes)| (timestamp, bytes.len()));
        let value = self.value.decode_option(key, stored.map(|(_, bytes)| bytes))?;

        let cache = cx.state(self.cache);
        let (position, bytes) = cache.insert(key);
        let entry = &mut cache.entries[position];
        entry.value = value.map(Arc::new);
        entry.record.timestamp = timestamp;
        // `resize` records the value's encoded size, and returns by how much it has grown.
        cx.cache_bytes += bytes + entry.resize(encoded_bytes);
        Ok(position)
    }
}

impl<K: Data, V: Data> View<K, V> for Rows<K, V> {
    fn get(&self, cx: &mut Context, key: &K, time: i64) -> Flow<Option<Row<V>>> {
        cx.with_buffer(|cx, buffer| match self.key.encode(key, buffer)? {
            Some(key) => self.read(cx, key, time),
            None => Ok(None),
        })
    }

    /// Notes what an operator downstream needs of this table. Returns true, because a table with a store meets every
    /// need.
    fn require(&self, need: Need) -> bool {
        match need {
            Need::Lookups => {}
            Need::OldValues => self.sends_old_values.store(true, Relaxed),
            Need::EveryUpdate => self.emits_every_update.store(true, Relaxed),
        }
        true
    }

    fn history(&self) -> Option<i64> {
        self.history
    }
}

pub(crate) struct RowWriter<K, V> {
    pub rows: Arc<Rows<K, V>>,
    /// Receives the changes. It is `None` if only final results are emitted.
    port: Option<TablePort<K, V>>,
    /// Measures cached values.
    measure: Serde<V>,
    time_to_live: Option<i64>,
    /// The keys of the rows that expire as soon as the current record is processed.
    pub expiring: Slot<Vec<Vec<u8>>>,
}

impl<K: Data, V: Data> RowWriter<K, V> {
    /// Creates the writer for the operator `node`, and registers the flush and the eviction of its cache.
    pub fn new(
        topology: &Topology,
        node: NodeId,
        options: &Materialized,
        rows: Arc<Rows<K, V>>,
        port: Option<TablePort<K, V>>,
    ) -> Arc<Self> {
        rows.emits_every_update.store(options.emits_every_update, Relaxed);
        let cache = rows.cache;
        // Measuring needs only the size, so this codec skips the check that stored bytes can be read back.
        let measure = rows.value.unstored();
        let time_to_live = options.time_to_live;
        let writer = Arc::new(RowWriter { rows, port, measure, time_to_live, expiring: topology.slot() });
        let flushed = writer.clone();
        topology.hook(node, Hook::Flush, move |cx| flushed.flush(cx));
        topology.hook(node, Hook::Evict, move |cx| {
            *cx.state(cache) = Cache::default();
            Ok(())
        });
        writer
    }

    /// Applies `fold` to the row under `key`. The row's timestamp becomes the larger of its own and the record's.
    /// `decoded_key` saves decoding `key`, if the caller has it. An error in the `Flow` stops the task.
    ///
    /// With a cache, the update stays pending until `flush` writes the row. It emits one change for all pending
    /// updates, unless the table emits every update.
    pub fn update(&self, cx: &mut Context, key: &[u8], decoded_key: Option<&K>, fold: Fold<'_, V>) -> Flow {
        let rows = &*self.rows;
        // Without a cache, the row is read, folded and written at once. `i64::MAX` selects the latest version.
        if !rows.is_cached(cx) {
            let row = rows.read(cx, key, i64::MAX)?;
            let timestamp = cx.timestamp().max(row.as_ref().map_or(-1, |row| row.timestamp));
            let mut new = row.map(|row| row.value);
            let old = new.as_ref().filter(|_| rows.sends_old_values()).cloned();
            if !fold(&mut new) {
                return Ok(());
            }
            // `at` makes this the current timestamp for the write and for the operators downstream.
            return cx.at(timestamp, |cx| self.write(cx, key, decoded_key, new.as_deref(), old.as_deref()));
        }

        let position = rows.load(cx, key)?;
        let emits_now = self.port.is_some() && rows.emits_every_update.load(Relaxed);
        // `record` has the timestamp, the headers and the input position of the record that is being processed.
        let (cache, record) = cx.state_and_record(rows.cache);
        let entry = &mut cache.entries[position];
        // The old value is the one that was last emitted: that before the first pending update, or before each one if
        // all are emitted.
        if (entry.pending_updates == 0 || emits_now) && rows.sends_old_values() {
            entry.old.clone_from(&entry.value);
        }

        let timestamp = record.timestamp.max(if entry.value.is_some() { entry.record.timestamp } else { -1 });
        if !fold(&mut entry.value) {
            return Ok(());
        }
        if entry.pending_updates == 0 {
            cache.dirty.push(position);
        }

        // The store would not keep an aggregate that is written as null, so the cache must not either.
        entry.value.take_if(|value| rows.value.codec.is_null(value));
        // `flush` writes the row as if this record were still the current one.
        entry.record.copy_from(record, timestamp);
        // The flush writes the rows in the order of these numbers, which is that of their last updates.
        cache.sequence += 1;
        entry.sequence = cache.sequence;
        entry.pending_updates += 1;
        // An aggregate that owns memory can grow in place. Measuring it at doubling intervals costs little.
        // That keeps the estimate of the cache's memory up to date.
        if std::mem::needs_drop::<V>() && entry.pending_updates.is_power_of_two() {
            // The flush reports a value that cannot be encoded.
            let encoded = self.measure.to_vec(entry.value.as_deref()).unwrap_or_default();
            cx.cache_bytes += entry.resize(encoded.map_or(0, |bytes| bytes.len()));
        }

        // The flag makes the task run its flush hooks, which call `flush`.
        cx.has_dirty_cache = true;
        self.note_age(cx, key, timestamp);
        if !emits_now {
            return Ok(());
        }

        // The change is emitted now, but the store still receives the row only at the flush.
        let entry = &mut cx.state(rows.cache).entries[position];
        let new = entry.value.clone();
        let old = entry.old.take();
        cx.at(timestamp, |cx| self.emit(cx, key, decoded_key, Change::latest(new.as_deref(), old.as_deref())))
    }

    /// Queues a row for deletion if it is older than the table's time to live. A late record can write such a row, and
    /// it must not wait for the next sweep.
    #[inline]
    fn note_age(&self, cx: &mut Context, key: &[u8], timestamp: i64) {
        if self.time_to_live.is_some_and(|time_to_live| timestamp <= cx.stream_time - time_to_live) {
            cx.state(self.expiring).push(key.to_vec());
            // The flag makes the task run its flush hooks, which also delete the queued rows.
            cx.has_dirty_cache = true;
        }
    }

    /// Writes the dirty rows to the store, and emits those that were held back.
    pub fn flush(&self, cx: &mut Context) -> Flow {
        let rows = &*self.rows;
        let was_emitted = rows.emits_every_update.load(Relaxed);
        let mut buffer = Vec::new();
        for position in cx.state(rows.cache).take_dirty() {
            let entry = &mut cx.state(rows.cache).entries[position];
            entry.pending_updates = 0;
            let key = entry.key.clone();
            let new = entry.value.clone();
            let old = entry.old.take();
            let mut record = entry.record.clone();
            // The entry stays cached, but its headers are needed only for this write.
            entry.record.headers = Vec::new();

            // The write and the change take the timestamp, the headers and the input position of the row's last update.
            cx.with_record(&mut record, |cx| {
                let encoded = rows.value.encode_row(&key, new.as_deref(), &mut buffer)?;
                cx.put(rows.store, &key, encoded)?;
                // A value that is encoded as null counts as a deletion.
                let change = Change::latest(encoded.and(new.as_deref()), old.as_deref());
                if was_emitted { Ok(()) } else { self.emit(cx, &key, None, change) }
            })?;
        }
        Ok(())
    }

    /// Replaces the row under `key` with `new`, whose bytes are `encoded`. The row must not be dirty.
    pub fn replace(
        &self,
        cx: &mut Context,
        key: &[u8],
        decoded_key: &K,
        new: Option<&V>,
        encoded: Option<&[u8]>,
    ) -> Flow {
        let rows = &*self.rows;
        // `i64::MAX` selects the latest version.
        let old = if rows.sends_old_values() { rows.read(cx, key, i64::MAX)? } else { None };
        let timestamp = cx.timestamp();
        let cache = cx.state(rows.cache);
        // The write goes through to the store, so a cached row is only kept up to date, and none is added.
        if let Some(position) = cache.find(key) {
            let entry = &mut cache.entries[position];
            entry.value = new.cloned().map(Arc::new);
            entry.record.timestamp = timestamp;
            cx.cache_bytes += entry.resize(encoded.map_or(0, <[u8]>::len));
        }
        self.write_encoded(
            cx,
            key,
            Some(decoded_key),
            Change::latest(new, old.as_ref().map(|row| &*row.value)),
            encoded,
        )
    }

    /// Encodes a row, replaces it and emits the change. A null key is dropped.
    pub fn put(&self, cx: &mut Context, key: &K, new: Option<&V>) -> Flow {
        cx.with_buffers(|cx, key_buffer, value_buffer| {
            match (self.rows.key.encode(key, key_buffer), self.rows.value.encode_option(new, value_buffer)) {
                (Ok(None), _) => cx.drop_record(),
                // A value that is encoded as null counts as a deletion.
                (Ok(Some(key_bytes)), Ok(encoded)) => self.replace(cx, key_bytes, key, encoded.and(new), encoded),
                // The error handler decides whether a record that cannot be encoded is skipped.
                (Ok(Some(key_bytes)), Err(error)) => cx.fail_encoding(error.of_key(key_bytes)),
                (Err(error), _) => cx.fail_encoding(error),
            }
        })
    }

    /// Writes a row that is not cached, and emits the change.
    pub fn write(
        &self,
        cx: &mut Context,
        key: &[u8],
        decoded_key: Option<&K>,
        new: Option<&V>,
        old: Option<&V>,
    ) -> Flow {
        cx.with_buffer(|cx, buffer| {
            let encoded = self.rows.value.encode_row(key, new, buffer)?;
            self.write_encoded(cx, key, decoded_key, Change::latest(encoded.and(new), old), encoded)
        })
    }

    /// Writes an encoded row to the store and its changelog, and emits `change`. A versioned store drops a write that
    /// is older than its history.
    fn write_encoded(
        &self,
        cx: &mut Context,
        key: &[u8],
        decoded_key: Option<&K>,
        mut change: Change<'_, V>,
        encoded: Option<&[u8]>,
    ) -> Flow {
        if let Some(history) = self.rows.history {
            let timestamp = cx.timestamp();
            let store = cx.store(self.rows.store)?;
            // The store's time is the largest timestamp that it has received.
            if timestamp < store.time() - history {
                return cx.drop_late_record();
            }
            // Operators downstream must know if this version is older than the key's latest one.
            change.is_latest = store.last_version(key, i64::MAX)?.is_none_or(|latest| latest <= timestamp);
        }
        cx.put(self.rows.store, key, encoded)?;
        if encoded.is_some() {
            self.note_age(cx, key, cx.timestamp());
        }
        self.emit(cx, key, decoded_key, change)
    }

    /// Sends a change to the operators downstream. The key is decoded only if there are any, and if the caller lacks
    /// it.
    fn emit(&self, cx: &mut Context, key: &[u8], decoded_key: Option<&K>, change: Change<'_, V>) -> Flow {
        match (self.port.as_ref().filter(|port| port.is_connected()), decoded_key) {
            (None, _) => Ok(()),
            (Some(port), Some(key)) => port.send(cx, key, change),
            (Some(port), None) => port.send(cx, &self.rows.key.decode(key)?, change),
        }
    }
}
