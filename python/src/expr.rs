//! Evaluates expressions. A call of a user's function is an expression too.
//!
//! Each operation is defined by a Python function. [`operations`] computes the common cases, and all others go to that
//! function, so results and exceptions are Python's.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use vltava_streams::BoxError;

use crate::error::raise_ref;
use crate::operations::{self, Operation};
use crate::value::{NULL, Name, Value, field};

/// The key, the value, and the aggregate or the right value of a join.
pub type Inputs<'a> = [&'a Value; 3];

pub enum Expr {
    Input(usize),
    Literal(Value),
    /// A field or an item, which is borrowed if possible.
    Item(PyExpr, Value, Py<PyAny>),
    When([PyExpr; 3]),
    Tuple(Vec<PyExpr>),
    Fields(Vec<(Name, PyExpr)>),
    Operation(Operation, Vec<PyExpr>, Py<PyAny>),
    /// A user's function. `wait` returns the result of an awaitable.
    Call {
        function: Py<PyAny>,
        arguments: Vec<PyExpr>,
        wait: Py<PyAny>,
        /// Whether the result becomes a key or a value as it is.
        keeps_result: bool,
    },
    /// A function's result as a new value, in which `delete` stands for null.
    NewValue {
        result: PyExpr,
        input: PyExpr,
        delete: Py<PyAny>,
        /// Is called for the result `None` of an input that is not null, until it returns without an exception.
        report: Py<PyAny>,
        is_reported: AtomicBool,
    },
}

#[derive(Clone)]
#[pyclass(name = "Expr", module = "vltava_streams._native", frozen, from_py_object)]
pub struct PyExpr(Arc<Expr>);

impl PyExpr {
    #[inline]
    pub fn of_record<'a>(&'a self, key: &'a Value, value: &'a Value) -> Result<Cow<'a, Value>, BoxError> {
        self.eval(&[key, value, &NULL])
    }

    pub fn of_join(&self, left: Option<&Value>, right: Option<&Value>) -> Result<Value, BoxError> {
        self.owned(&[&NULL, left.unwrap_or(&NULL), right.unwrap_or(&NULL)])
    }

    #[inline]
    pub fn owned(&self, inputs: &Inputs<'_>) -> Result<Value, BoxError> {
        self.eval(inputs).map(Cow::into_owned)
    }

    #[inline(always)]
    fn eval<'a>(&'a self, inputs: &Inputs<'a>) -> Result<Cow<'a, Value>, BoxError> {
        match &*self.0 {
            Expr::Input(index) => Ok(Cow::Borrowed(inputs[*index])),
            Expr::Literal(value) => Ok(Cow::Borrowed(value)),
            _ => self.compute(inputs),
        }
    }

    fn compute<'a>(&'a self, inputs: &Inputs<'a>) -> Result<Cow<'a, Value>, BoxError> {
        Ok(Cow::Owned(match &*self.0 {
            Expr::Input(_) | Expr::Literal(_) => return self.eval(inputs),
            Expr::Item(parent, index, function) => {
                let parent = parent.eval(inputs)?;
                let found = match &parent {
                    Cow::Borrowed(parent) => item(parent, index),
                    Cow::Owned(parent) => item(parent, index).map(|found| Cow::Owned(found.into_owned())),
                };
                match found {
                    Some(found) => return Ok(found),
                    None => call(function, &[&parent, index], None)?,
                }
            }
            Expr::When([condition, then, otherwise]) => {
                return if condition.eval(inputs)?.is_true()? { then } else { otherwise }.eval(inputs);
            }
            Expr::Tuple(items) => {
                Value::Tuple(Arc::new(items.iter().map(|item| item.owned(inputs)).collect::<Result<_, _>>()?))
            }
            Expr::Fields(fields) => {
                let mut values = Vec::with_capacity(fields.len());
                for (name, expr) in fields {
                    values.push((name.clone(), expr.owned(inputs)?));
                }
                Value::Map(Arc::new(values))
            }
            Expr::Operation(operation, arguments, function) => with_values(arguments, inputs, |values| {
                operation(values).map_or_else(|| call(function, values, None), Ok)
            })?,
            Expr::Call { function, arguments, wait, keeps_result } => {
                let result = with_values(arguments, inputs, |values| call(function, values, Some(wait)))?;
                if *keeps_result { result.unshared()? } else { result }
            }
            Expr::NewValue { result, input, delete, report, is_reported } => {
                let value = result.eval(inputs)?;
                match &*value {
                    Value::Null if !is_reported.load(Relaxed) && !input.eval(inputs)?.is_null() => {
                        Python::attach(|py| report.call0(py))?;
                        is_reported.store(true, Relaxed);
                        Value::Null
                    }
                    Value::Object(object) if object.as_ptr() == delete.as_ptr() => Value::Null,
                    _ => return Ok(value),
                }
            }
        }))
    }
}

#[inline]
fn with_values(
    arguments: &[PyExpr],
    inputs: &Inputs<'_>,
    run: impl FnOnce(&[&Value]) -> Result<Value, BoxError>,
) -> Result<Value, BoxError> {
    match arguments {
        [a] => run(&[&*a.eval(inputs)?]),
        [a, b] => run(&[&*a.eval(inputs)?, &*b.eval(inputs)?]),
        [a, b, c] => run(&[&*a.eval(inputs)?, &*b.eval(inputs)?, &*c.eval(inputs)?]),
        _ => {
            let values = arguments.iter().map(|it| it.owned(inputs)).collect::<Result<Vec<_>, _>>()?;
            run(&values.iter().collect::<Vec<_>>())
        }
    }
}

#[inline]
fn item<'a>(parent: &'a Value, index: &Value) -> Option<Cow<'a, Value>> {
    match (parent, index) {
        (Value::Map(fields), Value::Text(name)) => field(fields, name).map(Cow::Borrowed),
        (Value::List(items) | Value::Tuple(items), Value::Int(index)) => {
            operations::at(items, *index).map(Cow::Borrowed)
        }
        (Value::Window(window), Value::Text(name)) => match name.as_str() {
            "key" => Some(Cow::Borrowed(&window.key)),
            "start" => Some(Cow::Owned(Value::Int(window.start))),
            "end" => Some(Cow::Owned(Value::Int(window.end))),
            _ => None,
        },
        _ => None,
    }
}

/// Only a user's function has `wait`, and only it may change its arguments.
#[inline(never)]
fn call(function: &Py<PyAny>, arguments: &[&Value], wait: Option<&Py<PyAny>>) -> Result<Value, BoxError> {
    Ok(Python::attach(|py| {
        let (function, export) =
            (
                function.bind(py),
                |value: &&Value| if wait.is_some() { value.to_argument(py) } else { value.to_python(py) },
            );
        let result = match arguments {
            [a] => function.call1((export(a)?,)),
            [a, b] => function.call1((export(a)?, export(b)?)),
            all => {
                let all = all.iter().map(export).collect::<PyResult<Vec<_>>>()?;
                function.call1(pyo3::types::PyTuple::new(py, all)?)
            }
        }?;
        match (Value::from_python(&result)?, wait) {
            (Value::Object(_), Some(wait)) if result.get_type().hasattr(intern!(py, "__await__"))? => {
                Value::from_python(&wait.bind(py).call1((result,))?)
            }
            (value, _) => Ok(value),
        }
    })?)
}

#[pymethods]
impl PyExpr {
    #[staticmethod]
    fn input(index: usize) -> PyResult<PyExpr> {
        (index < 3).then(|| PyExpr(Expr::Input(index).into())).ok_or_else(|| PyValueError::new_err("unknown input"))
    }

    #[staticmethod]
    fn literal(value: Value) -> PyExpr {
        PyExpr(Expr::Literal(value).into())
    }

    fn item(&self, index: Value, function: Py<PyAny>) -> PyExpr {
        PyExpr(Expr::Item(self.clone(), index, function).into())
    }

    fn choose(&self, then: PyExpr, otherwise: PyExpr) -> PyExpr {
        PyExpr(Expr::When([self.clone(), then, otherwise]).into())
    }

    #[staticmethod]
    fn pack(items: Vec<PyExpr>) -> PyExpr {
        PyExpr(Expr::Tuple(items).into())
    }

    #[staticmethod]
    fn fields(names: Vec<String>, values: Vec<PyExpr>) -> PyExpr {
        PyExpr(Expr::Fields(names.iter().map(|name| Name::new(name)).zip(values).collect()).into())
    }

    #[staticmethod]
    fn operation(name: &str, function: Py<PyAny>, arguments: Vec<PyExpr>) -> PyResult<PyExpr> {
        let operation = operations::named(name).ok_or_else(|| PyValueError::new_err("unknown operation"))?;
        Ok(PyExpr(Expr::Operation(operation, arguments, function).into()))
    }

    #[staticmethod]
    fn call(function: Py<PyAny>, arguments: Vec<PyExpr>, wait: Py<PyAny>, keeps_result: bool) -> PyExpr {
        PyExpr(Expr::Call { function, arguments, wait, keeps_result }.into())
    }

    fn new_value(&self, input: PyExpr, delete: Py<PyAny>, report: Py<PyAny>) -> PyExpr {
        PyExpr(Expr::NewValue { result: self.clone(), input, delete, report, is_reported: false.into() }.into())
    }

    fn evaluate(&self, key: Value, value: Value) -> PyResult<Value> {
        self.owned(&[&key, &value, &NULL]).map_err(|error| raise_ref(&*error))
    }
}
