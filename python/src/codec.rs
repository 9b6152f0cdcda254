//! The codecs behind the package's serdes. [`PyCodec`] handles null for all of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};
use vltava_streams::codec::{Codec, CodecError, F64, Fetch, Field, I64, SessionWindowed, TimeWindowed};
use vltava_streams::{BoxError, Windowed};

use crate::convert::helper;
use crate::error::raise;
use crate::json::{Numbers, Writer, is_plain};
use crate::value::Value;

/// Starts a stored value with types that JSON lacks, in the format of `_typed.py`. No JSON text starts like this.
const TYPED_PREFIX: &[u8] = b"\x01py";

/// What a codec does with a type that it would read back as another one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OtherTypes {
    Convert,
    Reject,
    /// Values get a type tag. Keys are rejected.
    Tag,
}

#[derive(Clone)]
enum Kind {
    Text(OtherTypes),
    Bytes,
    /// The flag is set after a warning that the input looks like text.
    Long(Arc<AtomicBool>),
    Double,
    Json(OtherTypes, Numbers),
    /// JSON for mapped values of a text stream. It rejects text, which may or may not be meant to get quotes.
    JsonExceptText,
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
            (Kind::Text(_), Value::Text(_)) | (Kind::Long(_), Value::Int(_)) | (Kind::Double, Value::Float(_)) => {
                Ok(value)
            }
            (Kind::Json(..), _) if is_plain(&value, 0) => Ok(value),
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
            "str" => Kind::Text(OtherTypes::Convert),
            "stored-str" => Kind::Text(OtherTypes::Reject),
            "bytes" => Kind::Bytes,
            "int" => Kind::Long(Arc::default()),
            "float" => Kind::Double,
            "json" => Kind::Json(OtherTypes::Convert, Numbers::Printed),
            "stored-json" => Kind::Json(OtherTypes::Tag, Numbers::Printed),
            "exact-json" => Kind::Json(OtherTypes::Convert, Numbers::Exact),
            "stored-exact-json" => Kind::Json(OtherTypes::Tag, Numbers::Exact),
            "strict-json" => Kind::Json(OtherTypes::Reject, Numbers::Exact),
            "json-except-text" => Kind::JsonExceptText,
            _ => return Err(PyValueError::new_err(format!("unknown codec {name}"))),
        }))
    }

    #[staticmethod]
    fn python(load: Py<PyAny>, dump: Py<PyAny>, name: String) -> PyCodec {
        PyCodec::new(Functions { load, dump, name })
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

fn part(field: &Field) -> &'static str {
    if field.is_key { "key" } else { "value" }
}

#[cold]
fn mismatch(field: &Field, value: &Value, expected: &str) -> CodecError {
    let part = part(field);
    let remedy = format!("convert it, or pass its type or another serde, such as {part}=Json()");
    CodecError::Invalid(value.wrong_type(&format!("{expected} as the {part} of {}", field.topic), &remedy))
}

/// Adds the serde that would read the bytes to an error.
#[cold]
fn undecodable(field: &Field, bytes: &[u8], expected: &str, error: &dyn std::fmt::Display) -> CodecError {
    let serde = match (bytes, str::from_utf8(bytes)) {
        ([0, 0, _, _, _, ..], _) if bytes.len() != size_of::<i64>() => "Avro(...), Protobuf(...) or JsonSchema(...)",
        (_, Ok(text)) if text.parse::<i64>().is_ok() && expected != "JSON" => "Json(), which reads digits",
        (_, Ok(text)) if !text.contains('\0') => "str",
        _ if bytes.len() == size_of::<i64>() => "int, float or bytes",
        _ => "bytes",
    };
    CodecError::invalid(format!(
        "not {expected}: {error}; if the topic has another format, pass {}={serde}",
        part(field)
    ))
}

fn write_json(
    types: OtherTypes,
    numbers: Numbers,
    field: &Field,
    value: &Value,
    out: &mut Vec<u8>,
) -> Result<(), BoxError> {
    let keeps_types = types != OtherTypes::Convert;
    let writer = Writer { keeps_types, sorts_fields: field.is_key, reads_floats: numbers == Numbers::Printed };
    let start = out.len();
    let written = writer.write(value, out, 0);
    if written.is_ok() || types != OtherTypes::Tag || field.is_key {
        return written;
    }
    out.truncate(start);
    out.extend_from_slice(TYPED_PREFIX);
    Ok(Python::attach(|py| -> PyResult<()> {
        let bytes = helper(intern!(py, "dump_typed"))?.call1((value.to_python(py)?,))?;
        out.extend_from_slice(bytes.cast::<PyBytes>()?.as_bytes());
        Ok(())
    })?)
}

#[cold]
fn read_typed(bytes: &[u8]) -> Result<Value, CodecError> {
    Python::attach(|py| Value::from_python(&helper(intern!(py, "load_typed"))?.call1((bytes,))?))
        .map_err(CodecError::invalid)
}

impl PyCodec {
    /// Writes a scalar of numpy as Python's, and a UUID or a time as output text. Rejects other types.
    #[cold]
    fn encode_other(&self, field: &Field, value: &Value, expected: &str, out: &mut Vec<u8>) -> Result<(), CodecError> {
        let name = if matches!(self.0, Kind::Text(OtherTypes::Convert)) { "to_text" } else { "from_numpy" };
        let convert =
            |py: Python<'_>| Value::from_python(&helper(&PyString::new(py, name))?.call1((value.to_python(py)?,))?);
        match matches!(value, Value::Object(_)).then(|| Python::attach(convert)) {
            Some(Ok(scalar)) if is_plain(&scalar, 0) => self.encode(field, &scalar, out),
            _ => Err(mismatch(field, value, expected)),
        }
    }
}

impl Codec<Value> for PyCodec {
    fn encode(&self, field: &Field, value: &Value, out: &mut Vec<u8>) -> Result<(), CodecError> {
        match (&self.0, value) {
            (Kind::Text(_), Value::Text(text)) => out.extend_from_slice(text.as_bytes()),
            (Kind::Text(_), _) => self.encode_other(field, value, "str", out)?,
            (Kind::Bytes, Value::Bytes(bytes)) => out.extend_from_slice(bytes),
            (Kind::Bytes, _) => return Err(mismatch(field, value, "bytes")),
            (Kind::Long(_), Value::Int(int)) => I64.encode(field, int, out)?,
            (Kind::Long(_), _) => self.encode_other(field, value, "an int of 64 bits", out)?,
            (Kind::Double, _) => match value.as_float() {
                Some(float) => F64.encode(field, &float, out)?,
                None => self.encode_other(field, value, "float", out)?,
            },
            (Kind::Json(types, numbers), _) => {
                write_json(*types, *numbers, field, value, out).map_err(CodecError::Invalid)?;
            }
            (Kind::JsonExceptText, _) if value.as_text().is_some() => {
                let problem = format!(
                    "text would be written to {} as JSON, in quotes; pass value=str to to(), or keep_text=True to App, \
                     to write it plain, or value=Json() to keep the quotes",
                    field.topic
                );
                // The program is at fault, so `on_error` must not skip every record.
                return Err(CodecError::Unavailable(problem.into()));
            }
            (Kind::JsonExceptText, _) => Writer::default().write(value, out, 0).map_err(CodecError::Invalid)?,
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
            Kind::Text(_) => {
                target.set_text(str::from_utf8(bytes).map_err(|error| undecodable(field, bytes, "text", &error))?);
            }
            Kind::Bytes => *target = Value::Bytes(Arc::new(bytes.to_vec())),
            Kind::Long(has_warned) => {
                let int = I64.decode(field, bytes).map_err(|error| undecodable(field, bytes, "Java's Long", &error))?;
                if bytes.iter().all(u8::is_ascii_digit) && !has_warned.swap(true, Relaxed) {
                    let (topic, part) = (&field.topic, part(field));
                    tracing::warn!(
                        "a {part} of {topic} has eight digits, but {part}=int reads Java's Long; pass {part}=Json()"
                    );
                }
                *target = Value::Int(int);
            }
            Kind::Double => {
                let float =
                    F64.decode(field, bytes).map_err(|error| undecodable(field, bytes, "Java's Double", &error));
                *target = Value::Float(float?);
            }
            Kind::Json(OtherTypes::Tag, _) if bytes.starts_with(TYPED_PREFIX) => {
                *target = read_typed(&bytes[TYPED_PREFIX.len()..])?;
            }
            Kind::Json(_, numbers) => {
                target.read_json_as(bytes, *numbers).map_err(|error| undecodable(field, bytes, "JSON", &error))?;
            }
            Kind::JsonExceptText => target.read_json_as(bytes, Numbers::Printed).map_err(CodecError::Invalid)?,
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

    /// The names are those of the Rust library, which can take over the stores.
    fn format_name(&self) -> String {
        match &self.0 {
            Kind::Text(_) => "Str".to_owned(),
            Kind::Bytes => "Raw".to_owned(),
            Kind::Long(_) => "I64".to_owned(),
            Kind::Double => "F64".to_owned(),
            Kind::Json(..) | Kind::JsonExceptText => "Json".to_owned(),
            Kind::Window(codec) => codec.format_name(),
            Kind::First(codec) => codec.format_name(),
            Kind::Other(codec) => codec.format_name(),
        }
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
    name: String,
}

impl Codec<Value> for Functions {
    fn format_name(&self) -> String {
        self.name.clone()
    }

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
