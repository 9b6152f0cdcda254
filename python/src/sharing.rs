//! Copies the objects in a function's result if other Python code can still reach them, and so could change them.

use std::sync::Arc;

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PySet};

use crate::convert::helper;
use crate::value::Value;

/// An object that nests deeper counts as shared.
const MAX_DEPTH: usize = 32;

impl Value {
    /// Like [`Value::snapshot`], but most results are new objects and need no copy.
    #[inline]
    pub fn unshared(self) -> PyResult<Value> {
        if is_shared(&self) { self.snapshot() } else { Ok(self) }
    }

    /// The unshared items of a result. [`Value::items`] copies those of an iterator.
    pub fn into_items(self) -> PyResult<Arc<Vec<Value>>> {
        if matches!(self, Value::Object(_)) { self.items() } else { self.unshared()?.items() }
    }
}

fn is_shared(value: &Value) -> bool {
    match value {
        Value::List(items) | Value::Tuple(items) => items.iter().any(is_shared),
        Value::Map(fields) => fields.iter().any(|(_, value)| is_shared(value)),
        Value::Window(window) => is_shared(&window.key),
        Value::Object(object) => Python::attach(|py| Search::new(py)?.is_shared(object.bind(py), 0)).unwrap_or(true),
        _ => false,
    }
}

struct Search<'py> {
    immutable: Bound<'py, PyAny>,
    singletons: Bound<'py, PyAny>,
    count_references: Bound<'py, PyAny>,
    referents: Bound<'py, PyAny>,
    /// What `count_references` returns for an object with one owner.
    single: usize,
}

impl<'py> Search<'py> {
    fn new(py: Python<'py>) -> PyResult<Search<'py>> {
        let [immutable, singletons, count_references, referents]: [Bound<'py, PyAny>; 4] =
            helper(intern!(py, "SHARING"))?.extract()?;
        let single = count_references.call1((PyList::empty(py).as_any(),))?.extract()?;
        Ok(Search { immutable, singletons, count_references, referents, single })
    }

    fn is_shared(&self, object: &Bound<'py, PyAny>, depth: usize) -> PyResult<bool> {
        if self.immutable.contains(object.get_type())? || object.is_instance(&self.singletons)? {
            return Ok(false);
        }
        // The loop below holds two more references to a part: the list's and the iterator's.
        let expected = self.single + if depth == 0 { 0 } else { 2 };
        if depth > MAX_DEPTH || self.count_references.call1((object,))?.extract::<usize>()? > expected {
            return Ok(true);
        }
        let parts = self.referents.call1((object,))?;
        let parts = parts.cast::<PyList>()?;
        for part in parts {
            if self.is_shared(&part, depth + 1)? {
                return Ok(true);
            }
        }
        // An extension type, such as a view of an array, may hide its parts.
        Ok(parts.is_empty()
            && !object.is_exact_instance_of::<PyList>()
            && !object.is_exact_instance_of::<PyDict>()
            && !object.is_exact_instance_of::<PySet>())
    }
}
