//! The stores of the processor API, and the typed reads that they share with interactive queries.

use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Duration;

use super::{ByteStore, ErasedCodecs, Layout, Materialized, StoreId, TimedEntry};
use crate::codec::{Codec, Serde, SharedCodec, put_session_suffix, put_window_suffix};
use crate::data::millis;
use crate::error::Flow;
use crate::task::Context;
use crate::{Data, ProcessorContext, TaskError, Topology, Windowed};

/// The codecs of a store. For a windowed store, `K` is the inner key.
#[derive(Clone)]
pub(crate) struct Codecs<K, V> {
    pub key: Serde<K>,
    pub value: Serde<V>,
}

impl<K: Data, V: Data> Codecs<K, V> {
    pub(crate) fn erased(&self) -> ErasedCodecs {
        ErasedCodecs { both: Box::new(self.clone()), key: Box::new(self.key.clone()) }
    }

    /// Reads a row. `time` selects the version in a versioned store. The stored timestamp is discarded.
    /// A key that is encoded as null has no row.
    pub(crate) fn get(&self, store: &mut ByteStore, key: &K, time: i64) -> Flow<Option<V>> {
        let Some(key) = self.key.to_vec(Some(key))? else { return Ok(None) };
        let stored =
            if store.info.layout == Layout::Versioned { store.get_as_of(&key, time)? } else { store.get(&key)? };
        Ok(self.value.decode_option(&key, stored.map(|(_, value)| value))?)
    }

    /// Reads the first `limit` rows from the start to the end in `range`, in the order of their encoded keys. Each row
    /// comes with its encoded key. A bound whose key is encoded as null counts as unbounded.
    pub(super) fn range(&self, store: &ByteStore, range: [Bound<&K>; 2], limit: usize) -> Flow<Vec<(Vec<u8>, K, V)>> {
        if store.info.layout == Layout::Versioned {
            let problem = format!("versioned store {} has no range scans; use `get`", store.info.name);
            return Err(crate::TopologyError(vec![problem]).into());
        }
        // The scan includes its start and excludes its end. So an excluded start and an included end become the key's
        // successor, which is the key with a zero byte appended.
        let encode = |bound: Bound<&K>, is_end: bool| match bound {
            Bound::Unbounded => Ok(None),
            Bound::Included(key) | Bound::Excluded(key) => self.key.to_vec(Some(key)).map(|key| {
                let is_successor = matches!(bound, Bound::Included(_)) == is_end;
                key.map(|key| [&key, &[0][..usize::from(is_successor)]].concat())
            }),
        };
        // `keys` starts the scan. The empty key is the lowest start, and `None` scans to the end.
        let mut cursor =
            ByteStore::keys(&encode(range[0], false)?.unwrap_or_default(), encode(range[1], true)?.as_deref());
        let mut rows = Vec::new();
        while rows.len() < limit
            && let Some(page) = store.next_entries(&mut cursor)?
        {
            for entry in page.into_iter().take(limit - rows.len()) {
                let key = self.key.decode(&entry.key)?;
                // `decode_row` takes the key only to name the row in an error.
                let value = self.value.decode_row(&entry.key, &entry.value)?;
                rows.push((entry.key, key, value));
            }
        }
        Ok(rows)
    }

    /// Reads the windows of `key` that start in `from..=to`, or its sessions that overlap that range.
    pub(super) fn fetch(&self, store: &ByteStore, key: &K, from: i64, to: i64) -> Flow<Vec<(Windowed<K>, V)>> {
        let Some(encoded) = self.key.to_vec(Some(key))? else { return Ok(Vec::new()) };
        let layout = store.info.layout;
        // A session is stored under its end, so one that ends after `to` can still overlap. The filter below checks the
        // start.
        let entries = store.fetch(&encoded, from, if layout == Layout::Session { i64::MAX } else { to })?;
        let windows = entries.iter().map(|entry| (entry.window(layout, key.clone()), entry));
        windows
            .filter(|(key, _)| key.start <= to)
            .map(|(key, entry)| Ok((key, self.value.decode_row(&encoded, &entry.value)?)))
            .collect()
    }

    /// Writes or deletes the entry whose changelog key is `key` followed by what `suffix` appends.
    /// A record with a null key, or one that is older than the store's retention, is dropped and counted.
    fn put(&self, cx: &mut Context, store: StoreId, key: &K, suffix: &dyn Fn(&mut Vec<u8>), value: Option<&V>) -> Flow {
        cx.with_buffers(|cx, key_buffer, value_buffer| {
            if self.key.encode(key, key_buffer)?.is_none() {
                return cx.drop_record();
            }
            let timestamp = cx.timestamp();
            let byte_store = cx.store(store)?;
            if byte_store.info.layout == Layout::Versioned && timestamp < byte_store.time() - byte_store.info.retention
            {
                return cx.drop_late_record();
            }
            suffix(key_buffer);
            // An expired window can still be deleted.
            if value.is_some() && byte_store.is_expired_window(key_buffer) {
                return cx.drop_late_record();
            }
            cx.put(store, key_buffer, self.value.encode_row(key_buffer, value, value_buffer)?)
        })
    }
}

impl TimedEntry {
    /// Returns the window of an entry of a window or session store.
    pub(crate) fn window<K>(&self, layout: Layout, key: K) -> Windowed<K> {
        match layout {
            Layout::Window { size } => Windowed { key, start: self.time, end: self.time.saturating_add(size) },
            // A session is stored under its end, and the discriminator is its start.
            _ => Windowed { key, start: self.discriminator, end: self.time },
        }
    }
}

/// Identifies a store. It is public only because [`StateStore`] returns it.
#[derive(Clone, Copy, Debug)]
pub struct StoreHandle(pub(crate) StoreId);

/// A store that can be connected to a processor with [`Stream::process`](crate::Stream::process).
pub trait StateStore {
    #[doc(hidden)]
    fn handle(&self) -> StoreHandle;
}

macro_rules! stores {
    ($($(#[$doc:meta])* $store:ident,)*) => {$(
        $(#[$doc])*
        ///
        /// This is a handle that is cheap to clone. The context selects the copy of the current task.
        #[derive(Clone)]
        pub struct $store<K, V> {
            id: StoreId,
            codecs: Arc<Codecs<K, V>>,
        }

        impl<K, V> StateStore for $store<K, V> {
            fn handle(&self) -> StoreHandle {
                StoreHandle(self.id)
            }
        }
    )*};
}

stores! {
    /// A processor's store with one value for each key, or with timestamped versions if it is versioned.
    KeyValueStore,
    /// A processor's store with one value for each key and window start.
    WindowStore,
    /// A processor's store with one value for each key and session.
    SessionStore,
}

impl Topology {
    /// Adds a key-value store for processors.
    pub fn key_value_store<K: Data, V: Data>(
        &self,
        store: impl Into<Materialized>,
        key: impl Codec<K>,
        value: impl Codec<V>,
    ) -> KeyValueStore<K, V> {
        let options = store.into();
        let (layout, retention) = options.key_value_layout();
        let (id, codecs) =
            self.processor_store(&options, layout, retention, SharedCodec::new(key), SharedCodec::new(value));
        KeyValueStore { id, codecs }
    }

    /// Adds a store for processors whose windows have the given `size`. The default retention is the size.
    pub fn window_store<K: Data, V: Data>(
        &self,
        store: impl Into<Materialized>,
        size: Duration,
        key: impl Codec<K>,
        value: impl Codec<V>,
    ) -> WindowStore<K, V> {
        let options = store.into();
        let size = millis(size);
        // Commits save this aspect of the store, so that a later start notices a changed window size.
        self.define(&options.name, "windows", &format!("{size} ms"));
        let layout = Layout::Window { size };
        let retention = self.window_retention(&options, size);
        let (id, codecs) =
            self.processor_store(&options, layout, retention, SharedCodec::new(key), SharedCodec::new(value));
        WindowStore { id, codecs }
    }

    /// Adds a store for processors that keeps sessions for `retention` after their end.
    pub fn session_store<K: Data, V: Data>(
        &self,
        store: impl Into<Materialized>,
        retention: Duration,
        key: impl Codec<K>,
        value: impl Codec<V>,
    ) -> SessionStore<K, V> {
        let options = store.into();
        let layout = Layout::Session;
        let retention = self.window_retention(&options, millis(retention));
        let (id, codecs) =
            self.processor_store(&options, layout, retention, SharedCodec::new(key), SharedCodec::new(value));
        SessionStore { id, codecs }
    }

    /// Adds a store that belongs to no operator yet. `Stream::process` connects it later.
    fn processor_store<K: Data, V: Data>(
        &self,
        options: &Materialized,
        layout: Layout,
        retention: i64,
        key: SharedCodec<K>,
        value: SharedCodec<V>,
    ) -> (StoreId, Arc<Codecs<K, V>>) {
        if options.time_to_live.is_some() {
            // `reject` records a mistake, which the validation of the topology reports.
            self.reject(format!(
                "store {} belongs to a processor, so its rows cannot expire; use a timer",
                options.name
            ));
        }
        // Commits save what each store is built for, so that a later start notices a changed operator.
        self.define(&options.name, "operator", "process");
        let codecs = self.store_codecs(&options.name, key, value);
        let no_node = None;
        (self.add_store(no_node, options, layout, retention, Some(codecs.erased())).id, Arc::new(codecs))
    }
}

impl<K: Data, V: Data> KeyValueStore<K, V> {
    /// Returns the value of `key`.
    pub fn get<A, B>(&self, cx: &mut ProcessorContext<'_, A, B>, key: &K) -> Result<Option<V>, TaskError> {
        self.get_as_of(cx, key, i64::MAX)
    }

    /// Returns the value that `key` had at `timestamp`. A store that is not versioned returns the current value.
    pub fn get_as_of<A, B>(
        &self,
        cx: &mut ProcessorContext<'_, A, B>,
        key: &K,
        timestamp: i64,
    ) -> Result<Option<V>, TaskError> {
        // `connected` fails unless the store was given to this processor.
        self.codecs.get(cx.connected(self.id)?.store(self.id)?, key, timestamp)
    }

    /// Sets the value of `key`, with the current timestamp.
    pub fn put<A, B>(&self, cx: &mut ProcessorContext<'_, A, B>, key: &K, value: &V) -> Result<(), TaskError> {
        // The changelog key of a key-value store has no suffix.
        self.codecs.put(cx.connected(self.id)?, self.id, key, &|_| (), Some(value))
    }

    /// Deletes `key`.
    pub fn delete<A, B>(&self, cx: &mut ProcessorContext<'_, A, B>, key: &K) -> Result<(), TaskError> {
        self.codecs.put(cx.connected(self.id)?, self.id, key, &|_| (), None)
    }

    /// Returns the first `limit` rows in `range`, in the order of their encoded keys.
    pub fn range<A, B>(
        &self,
        cx: &mut ProcessorContext<'_, A, B>,
        range: impl RangeBounds<K>,
        limit: usize,
    ) -> Result<Vec<(K, V)>, TaskError> {
        let store = cx.connected(self.id)?.store(self.id)?;
        let rows = self.codecs.range(store, [range.start_bound(), range.end_bound()], limit)?;
        Ok(rows.into_iter().map(|(_, key, value)| (key, value)).collect())
    }

    /// Returns all rows, in the order of their encoded keys.
    pub fn all<A, B>(&self, cx: &mut ProcessorContext<'_, A, B>) -> Result<Vec<(K, V)>, TaskError> {
        self.range(cx, .., usize::MAX)
    }
}

impl<K: Data, V: Data> WindowStore<K, V> {
    /// Returns the value of `key` in the window that starts at `start`.
    pub fn get<A, B>(&self, cx: &mut ProcessorContext<'_, A, B>, key: &K, start: i64) -> Result<Option<V>, TaskError> {
        Ok(self.fetch(cx, key, start, start)?.pop().map(|(_, value)| value))
    }

    /// Returns the windows of `key` that start in `from..=to`, earliest first.
    pub fn fetch<A, B>(
        &self,
        cx: &mut ProcessorContext<'_, A, B>,
        key: &K,
        from: i64,
        to: i64,
    ) -> Result<Vec<(Windowed<K>, V)>, TaskError> {
        self.codecs.fetch(cx.connected(self.id)?.store(self.id)?, key, from, to)
    }

    /// Sets the value of `key` in the window that starts at `start`. A negative start counts as 0.
    pub fn put<A, B>(
        &self,
        cx: &mut ProcessorContext<'_, A, B>,
        key: &K,
        start: i64,
        value: &V,
    ) -> Result<(), TaskError> {
        // The suffix is the window's start and a sequence number, which only the stores of joins use.
        self.codecs.put(
            cx.connected(self.id)?,
            self.id,
            key,
            &|key| put_window_suffix(key, start.max(0), 0),
            Some(value),
        )
    }

    /// Deletes the window of `key` that starts at `start`.
    pub fn delete<A, B>(&self, cx: &mut ProcessorContext<'_, A, B>, key: &K, start: i64) -> Result<(), TaskError> {
        self.codecs.put(cx.connected(self.id)?, self.id, key, &|key| put_window_suffix(key, start.max(0), 0), None)
    }
}

impl<K: Data, V: Data> SessionStore<K, V> {
    /// Returns the sessions of `key` that overlap `from..=to`, in the order of their ends.
    pub fn fetch<A, B>(
        &self,
        cx: &mut ProcessorContext<'_, A, B>,
        key: &K,
        from: i64,
        to: i64,
    ) -> Result<Vec<(Windowed<K>, V)>, TaskError> {
        self.codecs.fetch(cx.connected(self.id)?.store(self.id)?, key, from, to)
    }

    /// Sets the value of a session. Negative bounds count as 0.
    pub fn put<A, B>(
        &self,
        cx: &mut ProcessorContext<'_, A, B>,
        session: &Windowed<K>,
        value: &V,
    ) -> Result<(), TaskError> {
        self.write(cx.connected(self.id)?, session, Some(value))
    }

    /// Deletes a session.
    pub fn delete<A, B>(&self, cx: &mut ProcessorContext<'_, A, B>, session: &Windowed<K>) -> Result<(), TaskError> {
        self.write(cx.connected(self.id)?, session, None)
    }

    fn write(&self, cx: &mut Context, session: &Windowed<K>, value: Option<&V>) -> Flow {
        let suffix = |key: &mut Vec<u8>| put_session_suffix(key, session.start.max(0), session.end.max(0));
        self.codecs.put(cx, self.id, &session.key, &suffix, value)
    }
}
