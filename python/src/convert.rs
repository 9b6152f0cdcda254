//! Converts values to and from Python objects. `_values.py` handles the rare types.

use std::sync::Arc;

use data::json::MAX_DEPTH;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyString, PyTuple};
use pyo3::{IntoPyObjectExt, intern};
use vltava_streams::{BoxError, Windowed};

use crate::value::{Name, Value};

/// Returns a member of `_values.py`.
pub fn helper<'py>(name: &Bound<'py, PyString>) -> PyResult<Bound<'py, PyAny>> {
    static MODULE: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
    let py = name.py();
    MODULE.get_or_try_init(py, || py.import("vltava_streams._values").map(Bound::unbind))?.bind(py).getattr(name)
}

#[cold]
pub fn too_deep() -> PyErr {
    PyValueError::new_err(format!("the value contains itself, or nests deeper than the limit of {MAX_DEPTH}"))
}

impl Value {
    pub fn from_python(object: &Bound<'_, PyAny>) -> PyResult<Value> {
        import(object, 0)
    }

    /// For code that does not change the result, which shares each [`Value::Object`].
    pub fn to_python<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.export(py, false)
    }

    /// A whole key or value for a user's function.
    #[inline]
    pub fn to_argument<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        match self {
            Value::Verbatim(text) if text.as_str() == "null" => Err(PyValueError::new_err(
                "a function cannot tell the JSON text null from a tombstone; before it, drop the record with \
                 filter(col().is_not_null()), or replace the value with map_values(col().fill_null(...))",
            )),
            _ => self.export(py, true),
        }
    }

    /// With `copies_objects`, user code may change the result.
    pub fn export<'py>(&self, py: Python<'py>, copies_objects: bool) -> PyResult<Bound<'py, PyAny>> {
        let export = |value: &Value| value.export(py, copies_objects);
        let all = |items: &[Value]| items.iter().map(export).collect::<PyResult<Vec<_>>>();
        match self {
            Value::Null => Ok(py.None().into_bound(py)),
            Value::Bool(flag) => flag.into_bound_py_any(py),
            Value::Int(int) => int.into_bound_py_any(py),
            Value::Float(float) => float.into_bound_py_any(py),
            Value::LongFloat(long) => long.0.into_bound_py_any(py),
            Value::Text(text) => Ok(PyString::new(py, text).into_any()),
            Value::Bytes(bytes) => Ok(PyBytes::new(py, bytes).into_any()),
            Value::List(items) => Ok(PyList::new(py, all(items)?)?.into_any()),
            Value::Tuple(items) => Ok(PyTuple::new(py, all(items)?)?.into_any()),
            Value::Map(fields) => {
                let dict = PyDict::new(py);
                for (name, value) in fields.iter() {
                    dict.set_item(name.to_python(py), export(value)?)?;
                }
                Ok(dict.into_any())
            }
            Value::Verbatim(text) => helper(intern!(py, "parse_exact"))?.call1((text.as_str(),)),
            Value::Window(it) => helper(intern!(py, "Windowed"))?.call1((export(&it.key)?, it.start, it.end)),
            Value::Object(object) if copies_objects => helper(intern!(py, "isolate"))?.call1((object.bind(py),)),
            Value::Object(object) => Ok(object.bind(py).clone()),
        }
    }

    /// Copies the objects in a result whose function keeps running, and so may change them.
    pub fn snapshot(self) -> PyResult<Value> {
        if crate::json::is_plain(&self, 0) {
            return Ok(self);
        }
        Python::attach(|py| Value::from_python(&self.export(py, true)?))
    }

    /// Python's `bool(value)`.
    #[inline]
    pub fn is_true(&self) -> Result<bool, BoxError> {
        Ok(match self {
            Value::Null => false,
            Value::Bool(flag) => *flag,
            Value::Int(int) => *int != 0,
            Value::Float(float) => *float != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(items) | Value::Tuple(items) => !items.is_empty(),
            Value::Map(fields) => !fields.is_empty(),
            _ => Python::attach(|py| self.to_python(py)?.is_truthy())?,
        })
    }

    /// Python's `list(value)`.
    pub fn items(&self) -> PyResult<Arc<Vec<Value>>> {
        match self {
            Value::List(items) | Value::Tuple(items) => Ok(items.clone()),
            _ => Python::attach(|py| {
                let items = self.to_python(py)?.try_iter()?.map(|item| Value::from_python(&item?)?.snapshot());
                items.collect::<PyResult<_>>().map(Arc::new)
            }),
        }
    }

    pub fn to_pair(&self) -> Result<(Value, Value), BoxError> {
        let is_sequence = matches!(self, Value::List(_) | Value::Tuple(_) | Value::Object(_));
        match is_sequence.then(|| self.items()).transpose()?.as_ref().map(|items| &items[..]) {
            Some([key, value]) => Ok((key.clone(), value.clone())),
            _ => Err(self.wrong_type("a (key, value) pair", "use map_values() to change only the value")),
        }
    }

    pub fn to_timestamp(&self) -> Result<i64, BoxError> {
        if let Value::Int(timestamp) = self {
            return Ok(*timestamp);
        }
        Ok(Python::attach(|py| helper(intern!(py, "to_timestamp"))?.call1((self.to_python(py)?,))?.extract::<i64>())?)
    }

    #[cold]
    pub fn wrong_type(&self, expected: &str, remedy: &str) -> BoxError {
        match Python::attach(|py| helper(intern!(py, "type_name"))?.call1((self.to_python(py)?,))?.extract::<String>())
        {
            Ok(found) => PyTypeError::new_err(format!("expected {expected}, not {found}; {remedy}")).into(),
            Err(error) => error.into(),
        }
    }
}

fn import(object: &Bound<'_, PyAny>, depth: usize) -> PyResult<Value> {
    if depth > MAX_DEPTH {
        return Err(too_deep());
    }
    let (py, opaque) = (object.py(), || Value::Object(Arc::new(object.clone().unbind())));
    let inner = |item: Bound<'_, PyAny>| import(&item, depth + 1);
    // A failed cast builds an error, so each type is tested first.
    Ok(if object.is_exact_instance_of::<PyString>() {
        Value::text(object.cast_exact::<PyString>()?.to_str()?)
    } else if object.is_exact_instance_of::<PyInt>() {
        match object.extract() {
            Ok(int) => Value::Int(int),
            Err(_) => Value::Verbatim(Arc::new(object.str()?.to_str()?.to_owned())),
        }
    } else if object.is_exact_instance_of::<PyBool>() {
        Value::Bool(object.is_truthy()?)
    } else if object.is_exact_instance_of::<PyFloat>() {
        Value::Float(object.extract()?)
    } else if object.is_none() {
        Value::Null
    } else if object.is_exact_instance_of::<PyDict>() {
        let dict = object.cast_exact::<PyDict>()?;
        let mut fields = Vec::with_capacity(dict.len());
        for (name, value) in dict {
            let Ok(name) = name.cast_exact::<PyString>() else { return Ok(opaque()) };
            fields.push((Name::new(name.to_str()?), inner(value)?));
        }
        Value::Map(Arc::new(fields))
    } else if let Ok(list) = object.cast_exact::<PyList>() {
        Value::List(Arc::new(list.iter().map(inner).collect::<PyResult<_>>()?))
    } else if let Ok(tuple) = object.cast_exact::<PyTuple>() {
        Value::Tuple(Arc::new(tuple.iter().map(inner).collect::<PyResult<_>>()?))
    } else if let Ok(bytes) = object.cast_exact::<PyBytes>() {
        Value::Bytes(Arc::new(bytes.as_bytes().to_vec()))
    } else if object.is_exact_instance(&helper(intern!(py, "Windowed"))?) {
        let (start, end) = (object.getattr("start")?.extract()?, object.getattr("end")?.extract()?);
        Value::Window(Arc::new(Windowed { key: inner(object.getattr("key")?)?, start, end }))
    } else {
        opaque()
    })
}

impl FromPyObject<'_, '_> for Value {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Value> {
        Value::from_python(&object)
    }
}

impl<'py> IntoPyObject<'py> for Value {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        self.to_python(py)
    }
}
