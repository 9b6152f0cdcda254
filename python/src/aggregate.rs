//! Groups, windows and aggregates streams. Counts, reductions and named aggregations are expressions.

use std::sync::Arc;

use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use vltava_streams::codec::Field;
use vltava_streams::{
    BoxError, FixedSize, GroupedStream, RowAction, Sessions, Table, Windowed, WindowedStream, Windows,
};

use crate::codec::PyCodec;
use crate::convert::helper;
use crate::expr::PyExpr;
use crate::stream::PyStream;
use crate::table::PyTable;
use crate::topology::{StoreOptions, ms};
use crate::value::Value;

/// Computes a new aggregate. The row is replaced only if that succeeds.
#[derive(Clone)]
#[pyclass(name = "Aggregator", module = "vltava_streams._native", frozen, from_py_object)]
pub struct PyAggregator {
    /// Without it, the first value is the aggregate.
    initial: Option<PyExpr>,
    step: PyExpr,
    pub codec: PyCodec,
    changelog: Field,
}

#[pymethods]
impl PyAggregator {
    #[new]
    fn new(initial: Option<PyExpr>, step: PyExpr, codec: PyCodec, changelog: &str) -> PyAggregator {
        PyAggregator { initial, step, codec, changelog: Field::value(changelog).written() }
    }
}

impl PyAggregator {
    /// The library must start each row as null, because the real initial value can fail.
    pub fn function(self) -> impl Fn(&mut Value, &Value, &Value) -> Result<RowAction, BoxError> + Send + Sync {
        move |row, key, value| {
            let new = match (&*row, &self.initial) {
                (Value::Null, None) if value.is_null() => return Ok(RowAction::Delete),
                (Value::Null, None) => value.clone(),
                (Value::Null, Some(initial)) => self.step.owned(&[key, value, &*initial.of_record(key, value)?])?,
                (row, _) => self.step.owned(&[key, value, row])?,
            };
            match &new {
                Value::Null => {
                    return Err(new.wrong_type("the new aggregate", "return it, or DELETE to delete the row"));
                }
                Value::Object(object) if is_delete(object)? => return Ok(RowAction::Delete),
                _ => *row = self.codec.as_stored(&self.changelog, new)?,
            }
            Ok(RowAction::Keep)
        }
    }
}

fn is_delete(object: &Py<PyAny>) -> PyResult<bool> {
    Python::attach(|py| Ok(helper(intern!(py, "DELETE"))?.is(object)))
}

/// The attributes of Python's `Windows`.
#[derive(FromPyObject)]
struct WindowOptions {
    kind: String,
    /// The size, the gap, or the start of an unlimited window.
    size_ms: u64,
    advance_ms: u64,
    grace_ms: u64,
    final_results: bool,
    idle_ms: Option<u64>,
}

impl WindowOptions {
    fn apply<W>(&self, windows: Windows<W>) -> Windows<W> {
        let windows = windows.grace(ms(self.grace_ms));
        let windows = if self.final_results { windows.emit_on_close() } else { windows };
        self.idle_ms.map(ms).into_iter().fold(windows, Windows::close_when_idle)
    }
}

enum Shape {
    Keys,
    Fixed(Windows<FixedSize>, WindowedStream<Value, Value, FixedSize>),
    Sessions(Windows<Sessions>, WindowedStream<Value, Value, Sessions>),
}

#[pyclass(name = "Grouped", module = "vltava_streams._native", frozen)]
pub struct PyGrouped(GroupedStream<Value, Value>, Shape);

#[pymethods]
impl PyGrouped {
    #[new]
    fn new(stream: &PyStream, is_rekeyed: bool, key: PyCodec, value: PyCodec) -> PyGrouped {
        if !is_rekeyed {
            return PyGrouped(stream.0.group_by_key(key, value), Shape::Keys);
        }
        let rekeyed = stream.0.operator(None, |key, value, next| {
            next.forward(key, value);
            Ok(())
        });
        PyGrouped(rekeyed.group_by_key(key, value), Shape::Keys)
    }

    fn windowed_by(&self, windows: WindowOptions) -> PyGrouped {
        let size = ms(windows.size_ms);
        let fixed = |plain| Shape::Fixed(windows.apply(plain), self.0.windowed_by(windows.apply(plain)));
        let shape = match &*windows.kind {
            "session" => {
                let sessions = windows.apply(Windows::session(size));
                Shape::Sessions(sessions, self.0.windowed_by(sessions))
            }
            "sliding" => fixed(Windows::sliding(size)),
            "unlimited" => fixed(Windows::unlimited(windows.size_ms.cast_signed())),
            _ => fixed(Windows::hopping(size, ms(windows.advance_ms))),
        };
        PyGrouped(self.0.clone(), shape)
    }

    fn late_records(&self) -> PyResult<PyStream> {
        match &self.1 {
            Shape::Keys => Err(PyValueError::new_err("only windows have late records")),
            Shape::Fixed(_, windowed) => Ok(PyStream(windowed.late_records())),
            Shape::Sessions(_, windowed) => Ok(PyStream(windowed.late_records())),
        }
    }

    /// `key` is the codec of the result's keys. Only sessions use `merge`. With `others`, this is a cogroup.
    fn aggregate(
        &self,
        store: StoreOptions,
        key: PyCodec,
        add: PyAggregator,
        merge: PyAggregator,
        others: Vec<(Py<PyGrouped>, PyAggregator)>,
    ) -> PyTable {
        let (codec, add, merge) = (add.codec.clone(), add.function(), merge.function());
        let cogroup = |add| {
            let first = self.0.cogroup(Value::default, add);
            others.iter().fold(first, |all, (other, add)| all.with(&other.get().0, add.clone().function()))
        };
        let table: Table<Windowed<Value>, Value> = match (&self.1, others.is_empty()) {
            (Shape::Keys, _) => return PyTable(cogroup(add).aggregate(store, codec)),
            (Shape::Fixed(_, stream), true) => stream.aggregate(store, codec, Value::default, add),
            (Shape::Fixed(windows, _), false) => cogroup(add).windowed_by(*windows).aggregate(store, codec),
            (Shape::Sessions(_, stream), true) => stream.aggregate(store, codec, Value::default, add, merge),
            (Shape::Sessions(windows, _), false) => cogroup(add).windowed_by(*windows).aggregate(store, codec, merge),
        };
        PyTable(table.wrap_keys(key, |window| Value::Window(Arc::new(window.clone())), Value::as_window))
    }
}
