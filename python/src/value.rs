//! The one type of all keys and values.

use std::cell::RefCell;
use std::hash::BuildHasher;
use std::sync::{Arc, OnceLock};

use pyo3::prelude::*;
use pyo3::types::PyString;
use vltava_streams::Windowed;

/// The number of field names that each thread remembers, and the length of the longest.
const MAX_CACHED_NAMES: usize = 1024;
const MAX_CACHED_NAME_BYTES: usize = 64;

/// A Python value that cannot change. A function gets its own copy, so it cannot affect branches, caches or stores.
#[derive(Clone, Default)]
pub enum Value {
    /// `None`. As a whole key or value, it is Kafka's null.
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    /// A float that JSON input had with more digits than it needs. It keeps that text until a function takes it.
    LongFloat(Arc<(f64, String)>),
    Text(Arc<String>),
    Bytes(Arc<Vec<u8>>),
    List(Arc<Vec<Value>>),
    Tuple(Arc<Vec<Value>>),
    /// A `dict` with text keys, in order and without duplicates.
    Map(Arc<Vec<(Name, Value)>>),
    /// JSON text that another variant would change: a long number, or `null` as a whole value.
    Verbatim(Arc<String>),
    Window(Arc<Windowed<Value>>),
    /// Any other Python object, including instances of subclasses of the types above.
    Object(Arc<Py<PyAny>>),
}

pub static NULL: Value = Value::Null;

impl Value {
    pub fn text(text: impl Into<String>) -> Value {
        Value::Text(Arc::new(text.into()))
    }

    /// Reuses the memory of the previous text, unless it is shared.
    #[inline]
    pub fn set_text(&mut self, text: &str) {
        if let Value::Text(previous) = self
            && let Some(previous) = Arc::get_mut(previous)
        {
            text.clone_into(previous);
        } else {
            *self = Value::text(text);
        }
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    pub fn into_option(self) -> Option<Value> {
        (!self.is_null()).then_some(self)
    }

    pub fn as_text(&self) -> Option<&str> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }

    pub fn as_window(&self) -> Option<&Windowed<Value>> {
        if let Value::Window(window) = self { Some(window) } else { None }
    }

    /// Returns a float, or an integer that a float holds exactly.
    pub fn as_float(&self) -> Option<f64> {
        match self {
            Value::Float(float) => Some(*float),
            Value::LongFloat(long) => Some(long.0),
            Value::Int(int) if int.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS => Some(*int as f64),
            _ => None,
        }
    }

    /// Returns a part of a tuple that the package has built to carry a result beside a value.
    pub fn part(&self, index: usize) -> &Value {
        if let Value::Tuple(parts) = self { parts.get(index).unwrap_or(&NULL) } else { &NULL }
    }
}

/// The name of a field. It keeps its Python string, which saves an allocation and a hash in each conversion.
#[derive(Clone)]
pub struct Name(Arc<(Box<str>, OnceLock<Py<PyString>>)>);

impl Name {
    pub fn new(text: &str) -> Name {
        thread_local!(static NAMES: RefCell<Vec<Option<Name>>> = RefCell::new(vec![None; MAX_CACHED_NAMES]));
        let create = || Name(Arc::new((text.into(), OnceLock::new())));
        if text.len() > MAX_CACHED_NAME_BYTES {
            return create();
        }
        let slot = foldhash::fast::FixedState::default().hash_one(text) as usize % MAX_CACHED_NAMES;
        NAMES.with_borrow_mut(|names| match &mut names[slot] {
            Some(name) if name.as_str() == text => name.clone(),
            other => other.insert(create()).clone(),
        })
    }

    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0.0
    }

    pub fn to_python(&self, py: Python<'_>) -> &Py<PyString> {
        // Creating a string never releases the GIL, so the lock cannot deadlock with it.
        self.0.1.get_or_init(|| PyString::new(py, self.as_str()).unbind())
    }
}

/// Returns the value of a field.
#[inline]
pub fn field<'a>(fields: &'a [(Name, Value)], name: &str) -> Option<&'a Value> {
    fields.iter().find(|(known, _)| known.as_str() == name).map(|(_, value)| value)
}
