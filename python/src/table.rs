//! The operators of tables. A function that returns `None` deletes its row.

use pyo3::prelude::*;
use vltava_streams::{JoinKind, Suppress, Table};

use crate::aggregate::PyAggregator;
use crate::codec::PyCodec;
use crate::expr::PyExpr;
use crate::processor::{self, PyStore};
use crate::stream::PyStream;
use crate::topology::{StoreOptions, ms};
use crate::value::{NULL, Value};

pub fn join_kind(name: &str) -> JoinKind {
    match name {
        "left" => JoinKind::Left,
        "outer" => JoinKind::Outer,
        _ => JoinKind::Inner,
    }
}

#[pyclass(name = "Table", module = "vltava_streams._native", frozen)]
pub struct PyTable(pub Table<Value, Value>);

#[pymethods]
impl PyTable {
    fn filter(&self, keep: PyExpr) -> PyTable {
        PyTable(self.0.try_filter(move |key, value| keep.of_record(key, value)?.is_true()))
    }

    fn map_values(&self, map: PyExpr) -> PyTable {
        PyTable(self.0.try_filter_map(move |key, value| map.owned(&[key, value, &NULL]).map(Value::into_option)))
    }

    fn transform_values(&self, stores: Vec<PyStore>, transform: Py<PyAny>) -> PyTable {
        let stores: Vec<_> = stores.iter().map(PyStore::handle).collect();
        PyTable(self.0.transform_values(&stores, move |cx, key, value| {
            processor::transform(cx, &transform, key, value.unwrap_or(&NULL)).map(Value::into_option)
        }))
    }

    fn materialize(&self, store: StoreOptions, value: PyCodec) -> PyTable {
        PyTable(self.0.materialize(store, value))
    }

    fn join(&self, other: &PyTable, kind: &str, joiner: PyExpr) -> PyTable {
        PyTable(self.0.try_join(&other.0, join_kind(kind), move |a, b| joiner.of_join(a, b).map(Value::into_option)))
    }

    fn join_by_foreign_key(&self, other: &PyTable, kind: &str, name: &str, on: PyExpr, joiner: PyExpr) -> PyTable {
        PyTable(self.0.try_join_by_foreign_key(
            &other.0,
            name,
            join_kind(kind),
            move |key, value| on.owned(&[key, value, &NULL]).map(Value::into_option),
            move |left, right| joiner.of_join(Some(left), right).map(Value::into_option),
        ))
    }

    /// `codecs` are for the groups' keys and the rows.
    fn aggregate(
        &self,
        store: StoreOptions,
        group: PyExpr,
        codecs: (PyCodec, PyCodec),
        add: PyAggregator,
        subtract: PyAggregator,
    ) -> PyTable {
        let grouped = self.0.try_group_by::<Value, Value, _>(codecs.0, codecs.1, move |key, value| {
            Ok((group.owned(&[key, value, &NULL])?.into_option(), value.clone()))
        });
        PyTable(grouped.aggregate(store, add.codec.clone(), Value::default, add.function(), subtract.function()))
    }

    fn suppress(&self, store: &str, wait: u64, max_records: usize, max_bytes: usize, stop_when_full: bool) -> PyTable {
        let limits = Suppress::until_time_limit(ms(wait)).max_records(max_records).max_bytes(max_bytes);
        PyTable(self.0.suppress(store, if stop_when_full { limits.stop_when_full() } else { limits }))
    }

    fn suppress_until_window_closes(&self, store: &str) -> PyTable {
        PyTable(self.0.suppress_until_window_closes_by(store, |key| key.as_window().map_or(0, |window| window.end)))
    }

    fn to_stream(&self) -> PyStream {
        let stream = self.0.to_stream().operator(None, |key, value, next| {
            next.forward(key, value.as_ref().unwrap_or(&NULL));
            Ok(())
        });
        PyStream(stream.assume_partitioned())
    }

    fn updates(&self) -> PyStream {
        PyStream(self.0.updates())
    }

    fn to(&self, topic: &str, key: PyCodec, value: PyCodec) {
        self.0.to(topic, key, value);
    }
}
