//! The topology with its sources and stores.

use std::collections::BTreeMap;
use std::time::Duration;

use pyo3::prelude::*;
use vltava_streams::{GlobalTable, Materialized, Topology};

use crate::codec::PyCodec;
use crate::expr::PyExpr;
use crate::processor::{PyStore, Store};
use crate::stream::PyStream;
use crate::table::PyTable;
use crate::value::Value;

pub fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The attributes of Python's `Materialized`.
#[derive(FromPyObject)]
pub struct StoreOptions {
    name: String,
    retention_ms: Option<u64>,
    versioned_ms: Option<u64>,
    expire_after_ms: Option<u64>,
    emit_every_update: bool,
    in_memory: bool,
    changelog: bool,
    changelog_config: BTreeMap<String, String>,
    built_for: BTreeMap<String, String>,
}

impl From<StoreOptions> for Materialized {
    fn from(options: StoreOptions) -> Materialized {
        let mut store = Materialized::new(options.name);
        store = options.retention_ms.map(ms).into_iter().fold(store, Materialized::retention);
        store = options.versioned_ms.map(ms).into_iter().fold(store, Materialized::versioned);
        store = options.expire_after_ms.map(ms).into_iter().fold(store, Materialized::expire_after);
        store = if options.emit_every_update { store.emit_every_update() } else { store };
        store = if options.in_memory { store.in_memory() } else { store };
        store = if options.changelog { store } else { store.without_changelog() };
        store = options.built_for.into_iter().fold(store, |store, (aspect, value)| store.built_for(aspect, value));
        options.changelog_config.into_iter().fold(store, |store, (key, value)| store.changelog_config(key, value))
    }
}

#[pyclass(name = "GlobalTable", module = "vltava_streams._native", frozen)]
pub struct PyGlobalTable(pub GlobalTable<Value, Value>);

#[pyclass(name = "Topology", module = "vltava_streams._native", frozen)]
pub struct PyTopology(pub Topology);

#[pymethods]
impl PyTopology {
    #[new]
    fn new(application_id: String) -> PyTopology {
        PyTopology(Topology::new(application_id))
    }

    fn trust_partitions(&self) {
        self.0.trust_partitions();
    }

    fn trust_timestamps(&self) {
        self.0.trust_timestamps();
    }

    fn has_state(&self) -> bool {
        self.0.has_state()
    }

    fn stream(&self, topics: Vec<String>, key: PyCodec, value: PyCodec) -> PyStream {
        PyStream(self.0.stream(topics, key, value))
    }

    fn table(&self, topic: &str, store: StoreOptions, key: PyCodec, value: PyCodec, time: Option<PyExpr>) -> PyTable {
        let Some(time) = time else { return PyTable(self.0.table(topic, store, key, value)) };
        let extract = move |key: &Value, value: &Value| time.of_record(key, value)?.to_timestamp();
        PyTable(self.0.table_with_timestamps(topic, store, key, value, extract))
    }

    fn global_table(&self, topic: &str, store: StoreOptions, key: PyCodec, value: PyCodec) -> PyGlobalTable {
        PyGlobalTable(self.0.global_table(topic, store, key, value))
    }

    fn key_value_store(&self, store: StoreOptions, key: PyCodec, value: PyCodec) -> PyStore {
        PyStore(Store::KeyValue(self.0.key_value_store(store, key, value)))
    }

    fn window_store(&self, store: StoreOptions, size: u64, key: PyCodec, value: PyCodec) -> PyStore {
        PyStore(Store::Window(self.0.window_store(store, ms(size), key, value)))
    }

    fn session_store(&self, store: StoreOptions, retention: u64, key: PyCodec, value: PyCodec) -> PyStore {
        PyStore(Store::Session(self.0.session_store(store, ms(retention), key, value)))
    }

    fn describe(&self) -> String {
        self.0.to_string()
    }

    fn to_mermaid(&self) -> String {
        self.0.to_mermaid()
    }
}
