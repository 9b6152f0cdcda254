//! Interactive queries: typed reads of the committed state of local stores, from any thread.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

use parking_lot::RwLock;

use super::{Backend, ByteStore, Codecs, Layout, StoreId, StoreInfo};
use crate::codec::{Codec, Serde};
use crate::task::Route;
use crate::{Data, TaskError, Windowed};

/// Why a query failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The topology has no such store, or the store is internal to an operator.
    #[error("the topology has no queryable store named {0}")]
    UnknownStore(String),
    /// The store is of another kind, or has other key or value types.
    #[error("store {store} is not a {expected}; use the kind and the types that the topology gives it")]
    WrongType {
        /// The store's name.
        store: String,
        /// The kind of store and the types that the query requested.
        expected: String,
    },
    /// This instance has no partition of the store at present.
    #[error("this instance has no partition of store {0}; retry after the rebalance, or query another instance")]
    NotAvailable(String),
    /// The key belongs in a partition that this instance does not have at present.
    #[error(
        "this instance does not have partition {partition} of store {store}, which the key belongs in; query the \
         instance that `locate_key` returns, or retry after the rebalance; if murmur2 has not placed the keys, query \
         every instance"
    )]
    NotLocal {
        /// The store's name.
        store: String,
        /// The key's partition.
        partition: i32,
    },
    /// The store or one of its codecs failed.
    #[error(transparent)]
    Read(#[from] TaskError),
}

type Backends = BTreeMap<(StoreId, i32), Arc<dyn Backend>>;

/// The stores of one instance. Queries see committed state only, and cover the partitions that the instance has.
#[derive(Clone)]
pub struct Stores {
    infos: Arc<[Arc<StoreInfo>]>,
    backends: Arc<RwLock<Backends>>,
    /// It has only the stores whose partitions may be on other instances.
    partition_counts: Arc<RwLock<BTreeMap<StoreId, i32>>>,
}

impl Stores {
    pub(crate) fn new(infos: &[Arc<StoreInfo>]) -> Stores {
        Stores { infos: infos.into(), backends: Arc::default(), partition_counts: Arc::default() }
    }

    pub(crate) fn set_partition_count(&self, store: StoreId, count: i32) {
        self.partition_counts.write().insert(store, count);
    }

    /// Makes a partition of a store available to queries, or withdraws it. A global store has the partition 0.
    pub(crate) fn set(&self, store: StoreId, partition: i32, backend: Option<Arc<dyn Backend>>) {
        match backend {
            Some(backend) => self.backends.write().insert((store, partition), backend),
            None => self.backends.write().remove(&(store, partition)),
        };
    }

    pub(crate) fn has(&self, store: StoreId, partition: i32) -> bool {
        self.backends.read().contains_key(&(store, partition))
    }

    /// Opens a table, a global table, an aggregate without windows, or a processor's key-value store.
    pub fn key_value<K: Data, V: Data>(&self, name: &str) -> Result<KeyValueQuery<K, V>, QueryError> {
        self.open(name, "key-value", |layout| matches!(layout, Layout::KeyValue | Layout::Versioned)).map(KeyValueQuery)
    }

    /// Opens a store of tumbling, hopping or sliding windows. `K` is the key without the window.
    pub fn window<K: Data, V: Data>(&self, name: &str) -> Result<WindowQuery<K, V>, QueryError> {
        self.open(name, "window", |layout| matches!(layout, Layout::Window { .. })).map(WindowQuery)
    }

    /// Opens a store of sessions. `K` is the key without the window.
    pub fn session<K: Data, V: Data>(&self, name: &str) -> Result<SessionQuery<K, V>, QueryError> {
        self.open(name, "session", |layout| layout == Layout::Session).map(SessionQuery)
    }

    /// Finds a queryable store, and checks its key and value types and its layout. `kind` names the expected layout in
    /// the error.
    fn open<K: Data, V: Data>(
        &self,
        name: &str,
        kind: &str,
        fits: fn(Layout) -> bool,
    ) -> Result<Query<K, V>, QueryError> {
        // A store without codecs is internal to an operator. `both` holds the `Codecs` with their types erased.
        let info = self.infos.iter().find(|info| info.name == name && info.codecs.is_some());
        let info = info.ok_or_else(|| QueryError::UnknownStore(name.to_owned()))?;
        let codecs = info.codecs.as_ref().and_then(|codecs| codecs.both.downcast_ref::<Codecs<K, V>>());
        let codecs = codecs.filter(|_| fits(info.layout)).ok_or_else(|| QueryError::WrongType {
            store: name.to_owned(),
            expected: format!("{kind} store from {} to {}", std::any::type_name::<K>(), std::any::type_name::<V>()),
        })?;
        Ok(Query { stores: self.clone(), info: info.clone(), codecs: codecs.clone() })
    }

    /// Opens a view of the committed state of each local partition of a store. Fails if the instance has none.
    fn partitions(&self, info: &Arc<StoreInfo>) -> Result<Vec<ByteStore>, QueryError> {
        let backends: Vec<_> =
            self.backends.read().range((info.id, 0)..=(info.id, i32::MAX)).map(|(_, b)| b.clone()).collect();
        if backends.is_empty() {
            return Err(QueryError::NotAvailable(info.name.clone()));
        }
        let open = |backend| ByteStore::open(info.clone(), backend).map_err(|error| QueryError::Read(error.into()));
        backends.into_iter().map(open).collect()
    }
}

#[derive(Clone)]
struct Query<K, V> {
    stores: Stores,
    info: Arc<StoreInfo>,
    codecs: Codecs<K, V>,
}

impl<K: Data, V: Data> Query<K, V> {
    /// Concatenates what `read` returns for each local partition.
    fn collect<T>(&self, read: &dyn Fn(&mut ByteStore) -> Result<Vec<T>, TaskError>) -> Result<Vec<T>, QueryError> {
        let mut found = Vec::new();
        for mut store in self.stores.partitions(&self.info)? {
            found.append(&mut read(&mut store)?);
        }
        Ok(found)
    }

    /// Like `collect`, for the rows of one key. It fails instead of finding nothing if another instance may have them.
    fn collect_key<T>(
        &self,
        key: &K,
        read: &dyn Fn(&mut ByteStore) -> Result<Vec<T>, TaskError>,
    ) -> Result<Vec<T>, QueryError> {
        let count = self.stores.partition_counts.read().get(&self.info.id).copied();
        let Some(count) = count else { return self.collect(read) };
        let Some(partition) = key_route(&self.codecs.key, key)?.partition(count) else { return self.collect(read) };
        // A task can open or close during the read.
        let was_local = self.stores.has(self.info.id, partition);
        let found = self.collect(read)?;
        if !found.is_empty() || (was_local && self.stores.has(self.info.id, partition)) {
            return Ok(found);
        }
        Err(QueryError::NotLocal { store: self.info.name.clone(), partition })
    }
}

/// Encodes a key and hashes it as Kafka's default partitioner does. The codec may leave out a part, such as the window.
pub(crate) fn key_route<K: Data>(serde: &Serde<K>, key: &K) -> Result<Route, TaskError> {
    let encoded = serde.to_vec(Some(key))?;
    Ok(Route::of_key(encoded.as_ref().map(|key| serde.codec.partition_key(key))))
}

/// Reads a key-value store.
#[derive(Clone)]
pub struct KeyValueQuery<K, V>(Query<K, V>);

impl<K: Data, V: Data> KeyValueQuery<K, V> {
    /// Returns the value of `key`. It fails with [`QueryError::NotLocal`] if another instance has the key; see
    /// [`Streams::locate_key`](crate::Streams::locate_key).
    pub fn get(&self, key: &K) -> Result<Option<V>, QueryError> {
        self.get_as_of(key, i64::MAX)
    }

    /// Returns the value that `key` had at `timestamp`. A store that is not versioned returns the current value.
    pub fn get_as_of(&self, key: &K, timestamp: i64) -> Result<Option<V>, QueryError> {
        // Every local partition is read, because the input may use another partitioner than murmur2.
        Ok(self.0.collect_key(key, &|store| self.0.codecs.get(store, key, timestamp).map(Vec::from_iter))?.pop())
    }

    /// Returns the first `limit` rows in `range`, in the order of their encoded keys.
    pub fn range(&self, range: impl RangeBounds<K>, limit: usize) -> Result<Vec<(K, V)>, QueryError> {
        let bounds = [range.start_bound(), range.end_bound()];
        // Each partition returns its first rows with their encoded keys, by which they are merged.
        let mut rows = self.0.collect(&|store| self.0.codecs.range(store, bounds, limit))?;
        rows.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(rows.into_iter().take(limit).map(|(_, key, value)| (key, value)).collect())
    }

    /// Returns all rows, in the order of their encoded keys.
    pub fn all(&self) -> Result<Vec<(K, V)>, QueryError> {
        self.range(.., usize::MAX)
    }
}

/// Reads a store of tumbling, hopping or sliding windows.
#[derive(Clone)]
pub struct WindowQuery<K, V>(Query<K, V>);

impl<K: Data, V: Data> WindowQuery<K, V> {
    /// Returns the windows of `key` that start in `from..=to`, earliest first.
    pub fn fetch(&self, key: &K, from: i64, to: i64) -> Result<Vec<(Windowed<K>, V)>, QueryError> {
        self.0.collect_key(key, &|store| self.0.codecs.fetch(store, key, from, to))
    }

    /// Returns the windows of all keys that start in `from..=to`, earliest first. The times are in milliseconds.
    pub fn fetch_all(&self, from: i64, to: i64) -> Result<Vec<(Windowed<K>, V)>, QueryError> {
        let Codecs { key, value } = &self.0.codecs;
        let mut windows = self.0.collect(&|store| {
            // A scan of the time index ignores retention, so it starts at the first time that retention does not hide.
            let mut cursor = ByteStore::times(from.max(store.first_visible()), to);
            let mut windows = Vec::new();
            while let Some(page) = store.next_timed(&mut cursor)? {
                // `encoded` is the key. The entry has the window's start, and the layout its size. `decode_row` takes
                // the key only to name it in an error.
                for (encoded, entry) in page {
                    windows.push((
                        entry.window(store.info.layout, key.decode(&encoded)?),
                        value.decode_row(&encoded, &entry.value)?,
                    ));
                }
            }
            Ok(windows)
        })?;
        // Each local partition was scanned separately, so the results must be merged.
        windows.sort_by_key(|(window, _)| window.start);
        Ok(windows)
    }
}

/// Reads a store of sessions.
#[derive(Clone)]
pub struct SessionQuery<K, V>(Query<K, V>);

impl<K: Data, V: Data> SessionQuery<K, V> {
    /// Returns the sessions of `key` that overlap `from..=to`, in the order of their ends.
    pub fn fetch(&self, key: &K, from: i64, to: i64) -> Result<Vec<(Windowed<K>, V)>, QueryError> {
        self.0.collect_key(key, &|store| self.0.codecs.fetch(store, key, from, to))
    }
}
