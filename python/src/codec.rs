//! The codecs behind the package's serdes. [`PyCodec`] handles null for all of them.

use std::sync::Arc;
use std::time::Duration;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use vltava_streams::codec::{Codec, CodecError, F64, Fetch, Field, I64, SessionWindowed, TimeWindowed};
use vltava_streams::{BoxError, Windowed};

use crate::error::raise;
use crate::json::{Writer, is_plain};
use crate::value::Value;

#[derive(Clone)]
enum Kind {
    Text,
    Bytes,
    Long,
    Double,
    Json {
        keeps_types: bool,
    },
    Window(Arc<dyn Codec<Windowed<Value>>>),
    /// Writes the first [part](Value::part).
    First(Arc<PyCodec>),
    Other(Arc<dyn Codec<Value>>),
}

#[derive(Clone)]
#[pyclass(name = "Codec", module = "vltava_streams._native", frozen, from_py_object)]
pub struct PyCodec(Kind);

impl PyCodec {
    pub fn new(codec: impl Codec<Value>) -> PyCodec {
        PyCodec(Kind::Other(Arc::new(codec)))
    }

    /// Returns the value as a store would return it, so that a cache never changes results or delays an error.
    #[inline]
    pub fn as_stored(&self, field: &Field, value: Value) -> Result<Value, BoxError> {
        match (&self.0, &value) {
            (Kind::Text, Value::Text(_)) | (Kind::Long, Value::Int(_)) | (Kind::Double, Value::Float(_)) => Ok(value),
            (Kind::Json { .. }, _) if is_plain(&value, 0) => Ok(value),
            _ => {
                let mut bytes = Vec::new();
                self.encode(field, &value, &mut bytes)?;
                Ok(self.decode(field, &bytes)?)
            }
        }
    }
}

#[pymethods]
impl PyCodec {
    #[staticmethod]
    fn named(name: &str) -> PyResult<PyCodec> {
        Ok(PyCodec(match name {
            "str" => Kind::Text,
            "bytes" => Kind::Bytes,
            "int" => Kind::Long,
            "float" => Kind::Double,
            "json" => Kind::Json { keeps_types: false },
            "stored-json" => Kind::Json { keeps_types: true },
            _ => return Err(PyValueError::new_err(format!("unknown codec {name}"))),
        }))
    }

    #[staticmethod]
    fn python(load: Py<PyAny>, dump: Py<PyAny>) -> PyCodec {
        PyCodec::new(Functions { load, dump })
    }

    /// Without a size, the windows are sessions.
    fn windowed(&self, size: Option<u64>) -> PyCodec {
        PyCodec(match size {
            Some(size) => Kind::Window(Arc::new(TimeWindowed::new(self.clone(), Duration::from_millis(size)))),
            None => Kind::Window(Arc::new(SessionWindowed(self.clone()))),
        })
    }

    fn first(&self) -> PyCodec {
        PyCodec(Kind::First(Arc::new(self.clone())))
    }

    fn dump(&self, topic: &str, is_key: bool, value: Value) -> PyResult<Option<Vec<u8>>> {
        if self.is_null(&value) {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        self.encode(&field(topic, is_key).written(), &value, &mut bytes).map_err(raise)?;
        Ok(Some(bytes))
    }

    fn load(&self, topic: &str, is_key: bool, data: Option<&[u8]>) -> PyResult<Value> {
        data.map_or(Ok(Value::Null), |bytes| self.decode(&field(topic, is_key), bytes).map_err(raise))
    }
}

fn field(topic: &str, is_key: bool) -> Field {
    if is_key { Field::key(topic) } else { Field::value(topic) }
}

#[cold]
fn mismatch(field: &Field, value: &Value, expected: &str) -> CodecError {
    let part = if field.is_key { "key" } else { "value" };
    let remedy = format!("convert it, or pass another serde, such as {part}=Json()");
    CodecError::Invalid(value.wrong_type(&format!("{expected} as the {part} of {}", field.topic), &remedy))
}

impl Codec<Value> for PyCodec {
    fn encode(&self, field: &Field, value: &Value, out: &mut Vec<u8>) -> Result<(), CodecError> {
        match (&self.0, value) {
            (Kind::Text, Value::Text(text)) => out.extend_from_slice(text.as_bytes()),
            (Kind::Text, _) => return Err(mismatch(field, value, "str")),
            (Kind::Bytes, Value::Bytes(bytes)) => out.extend_from_slice(bytes),
            (Kind::Bytes, _) => return Err(mismatch(field, value, "bytes")),
            (Kind::Long, Value::Int(int)) => I64.encode(field, int, out)?,
            (Kind::Long, _) => return Err(mismatch(field, value, "an int of 64 bits")),
            (Kind::Double, _) => {
                F64.encode(field, &value.as_float().ok_or_else(|| mismatch(field, value, "float"))?, out)?;
            }
            (Kind::Json { keeps_types }, _) => {
                let writer = Writer { keeps_types: *keeps_types, sorts_fields: field.is_key };
                writer.write(value, out, 0).map_err(CodecError::Invalid)?;
            }
            (Kind::Window(codec), Value::Window(window)) => codec.encode(field, window, out)?,
            (Kind::Window(_), _) => return Err(mismatch(field, value, "Windowed")),
            (Kind::First(codec), _) => codec.encode(field, value.part(0), out)?,
            (Kind::Other(codec), _) => codec.encode(field, value, out)?,
        }
        Ok(())
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<Value, CodecError> {
        let mut value = Value::Null;
        self.decode_into(field, bytes, &mut value).map(|()| value)
    }

    fn decode_into(&self, field: &Field, bytes: &[u8], target: &mut Value) -> Result<(), CodecError> {
        match &self.0 {
            Kind::Text => target.set_text(str::from_utf8(bytes).map_err(CodecError::invalid)?),
            Kind::Bytes => *target = Value::Bytes(Arc::new(bytes.to_vec())),
            Kind::Long => *target = Value::Int(I64.decode(field, bytes)?),
            Kind::Double => *target = Value::Float(F64.decode(field, bytes)?),
            Kind::Json { .. } => target.read_json(bytes).map_err(CodecError::Invalid)?,
            Kind::Window(codec) => *target = Value::Window(Arc::new(codec.decode(field, bytes)?)),
            Kind::First(codec) => codec.decode_into(field, bytes, target)?,
            Kind::Other(codec) => codec.decode_into(field, bytes, target)?,
        }
        Ok(())
    }

    fn null(&self) -> Option<Value> {
        Some(Value::Null)
    }

    fn is_null(&self, value: &Value) -> bool {
        if let Kind::First(_) = self.0 { value.part(0).is_null() } else { value.is_null() }
    }

    fn reads_back(&self) -> bool {
        if let Kind::Other(codec) = &self.0 { codec.reads_back() } else { true }
    }

    fn partition_key<'a>(&self, encoded: &'a [u8]) -> &'a [u8] {
        if let Kind::Window(codec) = &self.0 { codec.partition_key(encoded) } else { encoded }
    }

    fn prepare(&self, field: &Field) -> Option<Fetch> {
        match &self.0 {
            Kind::Window(codec) => codec.prepare(field),
            Kind::First(codec) => codec.prepare(field),
            Kind::Other(codec) => codec.prepare(field),
            _ => None,
        }
    }
}

/// A serde in Python. Both functions take the topic, whether the data is a key, and the data.
struct Functions {
    load: Py<PyAny>,
    dump: Py<PyAny>,
}

impl Codec<Value> for Functions {
    fn encode(&self, field: &Field, value: &Value, out: &mut Vec<u8>) -> Result<(), CodecError> {
        let encode = |py: Python<'_>| -> PyResult<()> {
            let bytes = self.dump.bind(py).call1((&*field.topic, field.is_key, value.to_python(py)?))?;
            out.extend_from_slice(bytes.cast::<PyBytes>()?.as_bytes());
            Ok(())
        };
        Python::attach(encode).map_err(CodecError::invalid)
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<Value, CodecError> {
        Python::attach(|py| Value::from_python(&self.load.bind(py).call1((&*field.topic, field.is_key, bytes))?))
            .map_err(CodecError::invalid)
    }
}
