//! The operators of streams. The Python side tracks whether a stream needs repartitioning.

use std::sync::Arc;

use parking_lot::Mutex;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use tokio::sync::oneshot;
use vltava_streams::{BoxError, Downstream, JoinGrace, JoinKind, JoinWindows, Repartition, Stream, StreamJoin};

use crate::codec::PyCodec;
use crate::error::SharedError;
use crate::expr::PyExpr;
use crate::processor::{PyStore, PythonProcessor};
use crate::table::{PyTable, join_kind};
use crate::topology::{PyGlobalTable, StoreOptions, ms};
use crate::value::Value;

/// The names of steps in a description. A step with another name is part of its neighbour.
const STEPS: [&str; 9] =
    ["branch", "filter", "flat-map", "flat-map-values", "for-each", "map", "map-values", "peek", "select-key"];

/// What a joiner returns. The next operator passes an error to the error handler.
type Joined = Result<Value, SharedError>;

fn join(joiner: &PyExpr, left: Option<&Value>, right: Option<&Value>) -> Joined {
    joiner.of_join(left, right).map_err(Arc::from)
}

fn checked(joined: &Stream<Value, Joined>) -> PyStream {
    let stream = joined.operator(None, |key, joined, next| {
        next.forward(key, joined.as_ref().map_err(Arc::clone)?);
        Ok(())
    });
    PyStream(stream.assume_partitioned())
}

/// Takes the result of one asynchronous call.
#[pyclass(name = "Completion", module = "vltava_streams._native", frozen)]
pub struct PyCompletion(Mutex<Option<oneshot::Sender<PyResult<Value>>>>);

#[pymethods]
impl PyCompletion {
    /// `future` is a finished `concurrent.futures.Future`.
    fn finish(&self, future: &Bound<'_, PyAny>) {
        let result = future.call_method0("result").and_then(|result| Value::from_python(&result)?.snapshot());
        let sender = self.0.lock().take();
        // The task may have been closed meanwhile.
        drop(sender.map(|sender| sender.send(result)));
    }
}

#[pyclass(name = "Stream", module = "vltava_streams._native", frozen)]
pub struct PyStream(pub Stream<Value, Value>);

impl PyStream {
    fn step(
        &self,
        name: &str,
        run: impl Fn(&Value, &Value, &mut Downstream<'_, Value, Value>) -> Result<(), BoxError> + Send + Sync + 'static,
    ) -> PyStream {
        PyStream(self.0.operator(STEPS.into_iter().find(|step| *step == name), run).assume_partitioned())
    }
}

#[pymethods]
impl PyStream {
    fn filter(&self, name: &str, keep: PyExpr) -> PyStream {
        self.step(name, move |key, value, next| {
            if keep.of_record(key, value)?.is_true()? {
                next.forward(key, value);
            }
            Ok(())
        })
    }

    /// Like `filter`, and counts the other records as dropped for a null key or value.
    fn require(&self, keep: PyExpr) -> PyStream {
        self.step("", move |key, value, next| {
            if keep.of_record(key, value)?.is_true()? {
                next.forward(key, value)
            } else {
                next.drop_null()
            }
            Ok(())
        })
    }

    fn select(&self, name: &str, new_key: PyExpr, new_value: PyExpr) -> PyStream {
        self.step(name, move |key, value, next| {
            next.forward(&*new_key.of_record(key, value)?, &*new_value.of_record(key, value)?);
            Ok(())
        })
    }

    fn map(&self, pair: PyExpr) -> PyStream {
        self.step("map", move |key, value, next| {
            pair.of_record(key, value)?.to_pair().map(|(key, value)| next.forward(&key, &value))
        })
    }

    fn flat_map(&self, pairs: PyExpr) -> PyStream {
        self.step("flat-map", move |key, value, next| {
            let pairs: Result<Vec<_>, _> =
                pairs.of_record(key, value)?.into_owned().into_items()?.iter().map(Value::to_pair).collect();
            pairs?.iter().for_each(|(key, value)| next.forward(key, value));
            Ok(())
        })
    }

    fn flat_map_values(&self, values: PyExpr) -> PyStream {
        self.step("flat-map-values", move |key, value, next| {
            values.of_record(key, value)?.into_owned().into_items()?.iter().for_each(|value| next.forward(key, value));
            Ok(())
        })
    }

    /// Replaces each value with a tuple of it and the result of `start(key, value, completion)`.
    fn call_async(&self, concurrency: usize, start: Py<PyAny>) -> PyStream {
        let start = Arc::new(start);
        PyStream(self.0.map_values_async(concurrency, move |key, value| {
            let (start, key, value) = (start.clone(), key.clone(), value.clone());
            async move {
                let (sender, receiver) = oneshot::channel();
                let completion = PyCompletion(Mutex::new(Some(sender)));
                Python::attach(|py| start.call1(py, (key.to_argument(py)?, value.to_argument(py)?, completion)))?;
                let result = receiver.await.map_err(|_| PyRuntimeError::new_err("the event loop has closed"))??;
                PyResult::Ok(Value::Tuple(Arc::new(vec![value, result])))
            }
        }))
    }

    fn with_timestamps(&self, time: PyExpr) -> PyStream {
        PyStream(self.0.try_with_timestamps(move |key, value| time.of_record(key, value)?.to_timestamp()))
    }

    fn merge(&self, other: &PyStream) -> PyStream {
        PyStream(self.0.merge(&other.0))
    }

    fn repartition(&self, name: &str, partitions: Option<i32>, key: PyCodec, value: PyCodec) -> PyStream {
        let topic = partitions.into_iter().fold(Repartition::new(name), Repartition::partitions);
        PyStream(self.0.repartition(topic, key, value))
    }

    fn to(&self, topic: &str, key: PyCodec, value: PyCodec) {
        self.0.to(topic, key, value);
    }

    /// Each value is a tuple of the value and its partition.
    fn to_partitions(&self, topic: &str, key: PyCodec, value: PyCodec) {
        let partition = |value: &Value| if let Value::Int(it) = value.part(1) { u32::try_from(*it).ok() } else { None };
        let valid = self.step("", move |key, value, next| {
            partition(value).ok_or_else(|| value.part(1).wrong_type("a partition", "return 0 to 2**32 - 1"))?;
            next.forward(key, value);
            Ok(())
        });
        valid.0.to_partitions(topic, key, value, move |_, value| partition(value).unwrap_or_default());
    }

    /// Each value is a tuple of the value and its topic.
    fn to_topics(&self, key: PyCodec, value: PyCodec) {
        let valid = self.step("", |key, value, next| {
            value.part(1).as_text().ok_or_else(|| value.part(1).wrong_type("a topic", "return its name as str"))?;
            next.forward(key, value);
            Ok(())
        });
        valid.0.to_topics(key, value, |_, value| value.part(1).as_text().unwrap_or_default().to_owned());
    }

    fn to_table(&self, store: StoreOptions, key: PyCodec, value: PyCodec) -> PyTable {
        PyTable(self.0.to_table::<Value, Value>(store, key, value))
    }

    /// `window` is the time before, the time after, and the grace period. `codecs` are for keys and both values.
    fn join(
        &self,
        other: &PyStream,
        kind: &str,
        name: &str,
        window: (u64, u64, u64),
        codecs: (PyCodec, PyCodec, PyCodec),
        joiner: PyExpr,
    ) -> PyStream {
        let windows = JoinWindows::between(ms(window.0), ms(window.1)).grace(ms(window.2));
        let options = StreamJoin::new(name, windows, codecs.0, codecs.1, codecs.2);
        checked(&match join_kind(kind) {
            JoinKind::Inner => self.0.join(&other.0, options, move |a, b| join(&joiner, Some(a), Some(b))),
            JoinKind::Left => self.0.left_join(&other.0, options, move |a, b| join(&joiner, Some(a), b)),
            _ => self.0.outer_join(&other.0, options, move |a, b| join(&joiner, a, b)),
        })
    }

    fn join_table(
        &self,
        table: &PyTable,
        kind: &str,
        grace: Option<(String, u64, PyCodec, PyCodec)>,
        joiner: PyExpr,
    ) -> PyStream {
        let grace = grace.map(|(name, grace, key, value)| JoinGrace::new(&name, ms(grace), key, value));
        let left = move |value: &Value, row: Option<&Value>| join(&joiner, Some(value), row);
        checked(&match (join_kind(kind), grace) {
            (JoinKind::Inner, None) => self.0.join_table(&table.0, move |a, b| left(a, Some(b))),
            (JoinKind::Inner, Some(it)) => self.0.join_table_with_grace(&table.0, it, move |a, b| left(a, Some(b))),
            (_, None) => self.0.left_join_table(&table.0, left),
            (_, Some(grace)) => self.0.left_join_table_with_grace(&table.0, grace, left),
        })
    }

    /// Each value is a tuple of the value and the key of its row.
    fn join_global(&self, table: &PyGlobalTable, kind: &str, joiner: PyExpr) -> PyStream {
        let select = |_: &Value, value: &Value| value.part(1).clone().into_option();
        let left = move |value: &Value, row: Option<&Value>| join(&joiner, Some(value.part(0)), row);
        checked(&match join_kind(kind) {
            JoinKind::Inner => self.0.join_global(&table.0, select, move |a, b| left(a, Some(b))),
            _ => self.0.left_join_global(&table.0, select, left),
        })
    }

    fn process(&self, stores: Vec<PyStore>, create: Py<PyAny>) -> PyStream {
        let (stores, create): (Vec<_>, _) = (stores.iter().map(PyStore::handle).collect(), Arc::new(create));
        PyStream(self.0.process(&stores, move || PythonProcessor::new(create.clone())).assume_partitioned())
    }
}
