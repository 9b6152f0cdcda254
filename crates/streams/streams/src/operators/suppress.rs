//! Holds back the updates of a table, and emits only the latest value of each key.
//!
//! A key's buffer time starts its wait. It is the timestamp of its first buffered update, or the end of its window.
//! Its prior value is the one that downstream operators last saw.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::table::NoStore;
use super::waiting_record::WaitingRecord;
use super::{Change, Need, TablePort, View};
use crate::data::millis;
use crate::error::Flow;
use crate::store::{ByteStore, Codecs, Layout, Row, StoreId};
use crate::task::{Clock, Context, Slot};
use crate::topology::Hook;
use crate::{Data, StoreError, Table, Windowed};

/// How long [`Table::suppress`] delays an update, and the limits of its buffer.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Suppress {
    wait: i64,
    max_records: usize,
    max_bytes: usize,
    stops_when_full: bool,
}

impl Suppress {
    /// Emits a key when the stream time is `wait` past its first buffered update. The buffer has no limit.
    pub fn until_time_limit(wait: Duration) -> Suppress {
        Suppress { wait: millis(wait), max_records: usize::MAX, max_bytes: usize::MAX, stops_when_full: false }
    }

    /// Emits the oldest keys early while the buffer holds more keys than this.
    pub fn max_records(self, max_records: usize) -> Suppress {
        Suppress { max_records, ..self }
    }

    /// Emits the oldest keys early while the buffer holds more bytes than this.
    pub fn max_bytes(self, max_bytes: usize) -> Suppress {
        Suppress { max_bytes, ..self }
    }

    /// Stops the application when the buffer is full, instead of emitting early.
    pub fn stop_when_full(self) -> Suppress {
        Suppress { stops_when_full: true, ..self }
    }
}

/// The keys in the buffer by buffer time, each with its size. It is rebuilt from the store when a task starts.
#[derive(Default)]
struct Index {
    keys: BTreeMap<(i64, Vec<u8>), usize>,
    bytes: usize,
}

impl Index {
    fn insert(&mut self, buffer_time: i64, key: Vec<u8>, value_bytes: usize) {
        let bytes = key.len() + value_bytes;
        // An update of a buffered key replaces that key's earlier size.
        self.bytes = self.bytes + bytes - self.keys.insert((buffer_time, key), bytes).unwrap_or(0);
    }
}

struct Buffer<K, V> {
    parent: Arc<dyn View<K, V>>,
    store: StoreId,
    codecs: Codecs<K, V>,
    index: Slot<Index>,
    stream_time: Clock,
    limits: Suppress,
    /// Returns the end of a key's window, if the buffer waits for windows to close.
    window_end: Option<fn(&K) -> i64>,
}

impl<K: Data, V: Data> Buffer<K, V> {
    fn decode<'a>(&self, cx: &mut Context, bytes: &'a [u8]) -> Flow<WaitingRecord<'a>> {
        match WaitingRecord::decode(cx, bytes) {
            Some(waiting) => Ok(waiting),
            None => Err(cx.store(self.store)?.info.corrupt().into()),
        }
    }

    /// The encoded `WaitingRecord` of a key, if it is buffered.
    fn read(&self, cx: &mut Context, key: &[u8]) -> Flow<Option<Vec<u8>>> {
        Ok(cx.store(self.store)?.get(key)?.map(|(_, bytes)| bytes.to_vec()))
    }

    /// Fills the index from all entries of the restored store.
    fn rebuild_index(&self, cx: &mut Context) -> Flow {
        let mut cursor = ByteStore::keys(&[], None);
        while let Some(page) = cx.store(self.store)?.next_entries(&mut cursor)? {
            for entry in page {
                let buffer_time = self.decode(cx, &entry.value)?.buffer_time;
                cx.state(self.index).insert(buffer_time, entry.key, entry.value.len());
            }
        }
        Ok(())
    }

    /// Buffers a change, in place of the key's earlier one.
    fn add(&self, cx: &mut Context, key: &K, change: Change<'_, V>) -> Flow {
        let Some(key_bytes) = self.codecs.key.to_vec(Some(key))? else { return cx.drop_record() };
        let encode = |value| self.codecs.value.to_vec(value).map_err(|error| error.of_key(&key_bytes));
        let new = encode(change.new)?;
        let old = encode(change.old)?;
        let new = new.as_deref();
        let old = old.as_deref();
        let stored = self.read(cx, &key_bytes)?;
        // A key that is already buffered keeps its prior value and its buffer time, so that updates cannot delay it
        // forever.
        let (prior, buffer_time) = match &stored {
            Some(stored) => self.decode(cx, stored).map(|waiting| (waiting.prior, waiting.buffer_time))?,
            None => (old, self.window_end.map_or(cx.timestamp(), |end| end(key))),
        };
        let value = WaitingRecord { record: cx.record.clone(), prior, old, new, buffer_time }.encode(cx);
        cx.put(self.store, &key_bytes, Some(&value))?;
        cx.state(self.index).insert(buffer_time, key_bytes, value.len());
        Ok(())
    }

    /// Emits the keys that are due, and the oldest keys while the buffer is full.
    fn release(&self, cx: &mut Context, next: &TablePort<K, V>) -> Flow {
        // `advance` moves the buffer's stream time up to the current record's timestamp, and returns it.
        let due = cx.advance(self.stream_time) - self.limits.wait;
        loop {
            let index = cx.state(self.index);
            let is_full = index.keys.len() > self.limits.max_records || index.bytes > self.limits.max_bytes;
            let Some(first) = index.keys.first_entry().filter(|first| is_full || first.key().0 <= due) else {
                return Ok(());
            };
            let ((buffer_time, key), bytes) = first.remove_entry();
            index.bytes -= bytes;
            // A key that is not due was selected only because the buffer is full.
            if buffer_time > due && self.limits.stops_when_full {
                return Err(StoreError::Full(cx.store(self.store)?.info.name.as_str().into()).into());
            }
            self.emit(cx, &key, next)?;
        }
    }

    /// Removes a key from the store, and emits its latest value with the timestamp and the headers of that update.
    fn emit(&self, cx: &mut Context, key: &[u8], next: &TablePort<K, V>) -> Flow {
        let stored = self.read(cx, key)?.unwrap_or_default();
        let mut waiting = self.decode(cx, &stored)?;
        cx.put(self.store, key, None)?;
        // Downstream operators have never seen a window that is deleted before it closes.
        if waiting.new.is_none() && self.window_end.is_some() {
            return Ok(());
        }
        let decode = |bytes| self.codecs.value.decode_option(key, bytes);
        let new = decode(waiting.new)?;
        let old = decode(waiting.prior)?;
        let key = self.codecs.key.decode(key)?;
        cx.with_record(&mut waiting.record, |cx| next.send(cx, &key, Change::latest(new.as_ref(), old.as_ref())))
    }
}

impl<K: Data, V: Data> View<K, V> for Buffer<K, V> {
    /// Returns the row as downstream operators last saw it, which for a buffered key is its prior value.
    fn get(&self, cx: &mut Context, key: &K, time: i64) -> Flow<Option<Row<V>>> {
        let Some(key_bytes) = self.codecs.key.to_vec(Some(key))? else { return Ok(None) };
        let Some(stored) = self.read(cx, &key_bytes)? else { return self.parent.get(cx, key, time) };
        let prior = self.codecs.value.decode_option(&key_bytes, self.decode(cx, &stored)?.prior)?;
        // The buffer does not keep the prior value's timestamp, hence -1.
        Ok(prior.map(|value| Row { value: Arc::new(value), timestamp: -1 }))
    }

    fn require(&self, need: Need) -> bool {
        // A look-up of a key that is not in the buffer reads the parent, which must not be ahead of the buffer. With
        // `EveryUpdate`, no cache of the parent holds changes back.
        self.parent.require(if need == Need::Lookups { Need::EveryUpdate } else { need })
    }
}

impl<K: Data, V: Data> Table<K, V> {
    /// Limits the rate of updates for each key. The buffered updates are in the store named `store`.
    pub fn suppress(&self, store: &str, limits: Suppress) -> Table<K, V> {
        let window_end = None;
        self.buffer(store, limits, window_end)
    }

    /// Adds the buffer with its store. With `window_end`, a key's wait starts at the end of its window.
    fn buffer(&self, name: &str, limits: Suppress, window_end: Option<fn(&K) -> i64>) -> Table<K, V> {
        let topology = &self.topology;
        let node = topology.add_node("suppress", &[self.node]);
        // Without a codec, `require_codec` has recorded a topology error, and the table is only a placeholder.
        let Some(value) = self.require_codec("`suppress`") else { return self.derive(node, Arc::new(NoStore), None) };
        // `view` serves the look-ups in this table. Only a versioned table has a history.
        if self.view.history().is_some() {
            topology.reject(format!(
                "suppression buffer {name} follows a versioned table; materialize it unversioned first"
            ));
        }
        // Each change must come with its old value, which becomes the key's prior value.
        self.require(Need::OldValues, "`suppress`");
        // The store has no retention, hence 0. The clock keeps the stream time, which each task saves with its commits.
        // The slot gives each task its own index in memory.
        let buffer = Arc::new(Buffer {
            parent: self.view.clone(),
            store: topology.add_internal_store(node, name, Layout::Suppress, 0),
            codecs: topology.store_codecs(name, self.key.codec.clone(), value.codec.clone()),
            index: topology.slot(),
            stream_time: topology.clock(node, format!("{name}.stream-time")),
            limits,
            window_end,
        });
        // The buffer serves the new table's look-ups. It gets this table's changes through `connect`, and emits through
        // the new table's `port` to the downstream operators.
        let table = self.derive(node, buffer.clone(), Some(value));
        let next = table.port.clone();
        let started = buffer.clone();
        topology.hook(node, Hook::Start, move |cx| started.rebuild_index(cx));
        self.connect(move |cx, key, change| buffer.add(cx, key, change).and_then(|()| buffer.release(cx, &next)));
        table
    }
}

impl<K: Data, V: Data> Table<Windowed<K>, V> {
    /// Emits only the final result of each window. The open windows are in the store named `store`.
    ///
    /// [`Windows::emit_on_close`](crate::Windows::emit_on_close) does the same without a second store.
    pub fn suppress_until_window_closes(&self, store: &str) -> Table<Windowed<K>, V> {
        self.suppress_until_window_closes_by(store, |key| key.end)
    }
}

impl<K: Data, V: Data> Table<K, V> {
    /// Like [`suppress_until_window_closes`](Table::suppress_until_window_closes), after
    /// [`wrap_keys`](Table::wrap_keys).
    pub fn suppress_until_window_closes_by(&self, store: &str, window_end: fn(&K) -> i64) -> Table<K, V> {
        // `close_delay` is how long after its end a window closes.
        if self.close_delay.is_none() {
            self.topology
                .reject(format!("suppression buffer {store} must follow a windowed aggregation whose windows close"));
        }
        let limits = Suppress { wait: self.close_delay.unwrap_or(0), ..Suppress::until_time_limit(Duration::ZERO) };
        self.buffer(store, limits, Some(window_end))
    }
}
