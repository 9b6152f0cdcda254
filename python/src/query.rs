//! Reads the committed state of a store, without the GIL.

use std::ops::Bound;
use std::sync::Arc;

use pyo3::{PyResult, Python, pyclass, pymethods};
use vltava_streams::{Stores, Windowed};

use crate::error::raise;
use crate::value::Value;

pub type Rows = Vec<(Value, Value)>;

/// From `start` to before `stop`. Null is no limit.
pub fn bounds(start: Value, stop: Value) -> (Bound<Value>, Bound<Value>) {
    let start = start.into_option().map_or(Bound::Unbounded, Bound::Included);
    (start, stop.into_option().map_or(Bound::Unbounded, Bound::Excluded))
}

pub fn window_rows(rows: Vec<(Windowed<Value>, Value)>) -> Rows {
    rows.into_iter().map(|(window, value)| (Value::Window(Arc::new(window)), value)).collect()
}

#[pyclass(name = "Query", module = "vltava_streams._native", frozen)]
pub struct PyQuery(pub Stores);

#[pymethods]
impl PyQuery {
    fn get(&self, py: Python<'_>, store: &str, key: Value, time: i64) -> PyResult<Option<Value>> {
        py.detach(|| self.0.key_value::<Value, Value>(store)?.get_as_of(&key, time)).map_err(raise)
    }

    fn range(&self, py: Python<'_>, store: &str, start: Value, stop: Value, limit: usize) -> PyResult<Rows> {
        py.detach(|| self.0.key_value::<Value, Value>(store)?.range(bounds(start, stop), limit)).map_err(raise)
    }

    fn fetch(&self, py: Python<'_>, store: &str, key: Value, start: i64, end: i64) -> PyResult<Rows> {
        let fetch = || match self.0.session::<Value, Value>(store) {
            Ok(sessions) => sessions.fetch(&key, start, end),
            Err(_) => self.0.window::<Value, Value>(store)?.fetch(&key, start, end),
        };
        py.detach(fetch).map(window_rows).map_err(raise)
    }

    fn fetch_all(&self, py: Python<'_>, store: &str, start: i64, end: i64) -> PyResult<Rows> {
        py.detach(|| self.0.window::<Value, Value>(store)?.fetch_all(start, end)).map(window_rows).map_err(raise)
    }
}
