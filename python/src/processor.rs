//! Runs processors that are written in Python.
//!
//! During a call, Python reads stores through a [`PyContext`]. Its writes and results wait there, and are applied only
//! if the call returns without an exception.

use std::convert::Infallible;
use std::ptr::NonNull;
use std::sync::Arc;

use parking_lot::Mutex;
use pyo3::exceptions::PyRuntimeError;
use pyo3::intern;
use pyo3::prelude::*;
use vltava_streams::{
    BoxError, KeyValueStore, Processor, ProcessorContext, Schedule, SessionStore, StateStore, TaskError, Timer,
    WindowStore, Windowed,
};

use crate::error::raise_ref;
use crate::query::{Rows, bounds, window_rows};
use crate::topology::{PyGlobalTable, ms};
use crate::value::Value;

pub type HeaderList = Vec<(String, Option<Vec<u8>>)>;

#[derive(Clone)]
pub enum Store {
    KeyValue(KeyValueStore<Value, Value>),
    Window(WindowStore<Value, Value>),
    Session(SessionStore<Value, Value>),
}

#[derive(Clone)]
#[pyclass(name = "Store", module = "vltava_streams._native", frozen, from_py_object)]
pub struct PyStore(pub Store);

impl PyStore {
    pub fn handle(&self) -> &dyn StateStore {
        match &self.0 {
            Store::KeyValue(store) => store,
            Store::Window(store) => store,
            Store::Session(store) => store,
        }
    }
}

/// Identifies a timer of one processor.
#[derive(PartialEq, Hash)]
#[pyclass(name = "Timer", module = "vltava_streams._native", frozen, eq, hash)]
pub struct PyTimer(Timer);

/// The library's context, with its lifetime erased.
#[derive(Clone, Copy)]
enum Lent {
    Stream(NonNull<ProcessorContext<'static, Value, Value>>),
    Table(NonNull<ProcessorContext<'static, Infallible, Infallible>>),
}

// SAFETY: It stands for a mutable reference to a context, which `lend` requires to be `Send`.
#[allow(unsafe_code, reason = "a Python object cannot have a lifetime")]
unsafe impl Send for Lent {}

struct Call {
    cx: Lent,
    /// A failed read stops the task, even if Python catches its exception.
    failure: Option<TaskError>,
    writes: Vec<(Store, Windowed<Value>, Value)>,
    results: Vec<Forwarded>,
}

struct Forwarded {
    key: Value,
    value: Value,
    timestamp: Option<i64>,
    headers: Option<HeaderList>,
}

/// It is empty after its call.
#[pyclass(name = "Context", module = "vltava_streams._native", frozen)]
pub struct PyContext(Mutex<Option<Call>>);

/// Empties a context, also after a panic.
struct Loan<'py>(Bound<'py, PyContext>);

impl Loan<'_> {
    fn end(&self) -> Option<Call> {
        let call = &self.0.get().0;
        // A thread that still uses the context needs the GIL to finish.
        call.try_lock().map_or_else(|| self.0.py().detach(|| call.lock().take()), |mut call| call.take())
    }
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        self.end();
    }
}

/// Calls Python with a context, and then applies the writes.
fn lend<'a, A: 'static>(
    cx: &mut ProcessorContext<'a, A, A>,
    erase: fn(NonNull<ProcessorContext<'static, A, A>>) -> Lent,
    run: impl for<'py> FnOnce(Python<'py>, &Bound<'py, PyContext>) -> PyResult<Bound<'py, PyAny>>,
) -> Result<(Value, Vec<Forwarded>), BoxError>
where
    ProcessorContext<'a, A, A>: Send,
{
    let call = Call { cx: erase(NonNull::from(&mut *cx).cast()), failure: None, writes: vec![], results: vec![] };
    let (returned, call) = Python::attach(|py| {
        let loan = Loan(Bound::new(py, PyContext(Mutex::new(Some(call))))?);
        let returned = run(py, &loan.0).and_then(|returned| Value::from_python(&returned));
        PyResult::Ok((returned, loan.end().ok_or_else(expired)?))
    })?;
    call.failure.map_or(Ok(()), Err)?;
    let returned = returned?;
    for (store, window, value) in call.writes {
        match (store, value.is_null()) {
            (Store::KeyValue(store), true) => store.delete(cx, &window.key),
            (Store::KeyValue(store), false) => store.put(cx, &window.key, &value),
            (Store::Window(store), true) => store.delete(cx, &window.key, window.start),
            (Store::Window(store), false) => store.put(cx, &window.key, window.start, &value),
            (Store::Session(store), true) => store.delete(cx, &window),
            (Store::Session(store), false) => store.put(cx, &window, &value),
        }?;
    }
    Ok((returned, call.results))
}

fn expired() -> PyErr {
    PyRuntimeError::new_err("a context is valid only during the call that received it, and in one thread at a time")
}

impl PyContext {
    fn with<T>(&self, run: impl FnOnce(&mut Call) -> Result<T, TaskError>) -> PyResult<T> {
        let mut call = self.0.try_lock().ok_or_else(expired)?;
        let call = call.as_mut().ok_or_else(expired)?;
        run(call).map_err(|error| raise_ref(&*call.failure.insert(error)))
    }
}

/// Evaluates `$body` with the library's context, whichever type it has.
macro_rules! with_context {
    ($context:expr, |$cx:ident| $body:expr) => {
        $context.with(|call| {
            // SAFETY: `lend` does not use its reference until it has taken the call out from under the lock, which is
            // held here. The bodies return owned data and put no reference into the context.
            #[allow(unsafe_code, reason = "a Python object cannot have a lifetime")]
            match call.cx {
                Lent::Stream(mut pointer) => {
                    let $cx = unsafe { pointer.as_mut() };
                    $body
                }
                Lent::Table(mut pointer) => {
                    let $cx = unsafe { pointer.as_mut() };
                    $body
                }
            }
        })
    };
}

#[pymethods]
impl PyContext {
    /// The topic, the partition, the offset and the timestamp.
    fn position(&self) -> PyResult<(Option<String>, i32, i64, i64)> {
        with_context!(self, |cx| {
            let (topic, offset) = cx.position().unzip();
            Ok((topic.map(str::to_owned), cx.partition(), offset.unwrap_or(-1), cx.timestamp()))
        })
    }

    /// The stream time and the wall-clock time.
    fn clocks(&self) -> PyResult<(i64, i64)> {
        with_context!(self, |cx| Ok((cx.stream_time(), cx.wall_clock())))
    }

    fn headers(&self) -> PyResult<HeaderList> {
        with_context!(self, |cx| Ok(headers(cx)))
    }

    fn schedule(&self, interval: u64, wall_clock: bool, start: Option<i64>) -> PyResult<PyTimer> {
        let schedule =
            if wall_clock { Schedule::wall_clock(ms(interval)) } else { Schedule::stream_time(ms(interval)) };
        let schedule = start.into_iter().fold(schedule, Schedule::starting_at);
        with_context!(self, |cx| Ok(PyTimer(cx.schedule(schedule))))
    }

    fn cancel(&self, timer: &PyTimer) -> PyResult<()> {
        with_context!(self, |cx| {
            cx.cancel(timer.0);
            Ok(())
        })
    }

    fn look_up(&self, table: &PyGlobalTable, key: Value) -> PyResult<Option<Value>> {
        with_context!(self, |cx| table.0.get(cx, &key))
    }

    fn get(&self, store: &PyStore, key: Value, time: i64) -> PyResult<Option<Value>> {
        let Store::KeyValue(store) = &store.0 else { return Ok(None) };
        with_context!(self, |cx| store.get_as_of(cx, &key, time))
    }

    fn range(&self, store: &PyStore, start: Value, stop: Value, limit: usize) -> PyResult<Rows> {
        let Store::KeyValue(store) = &store.0 else { return Ok(Rows::new()) };
        with_context!(self, |cx| store.range(cx, bounds(start, stop), limit))
    }

    fn fetch(&self, store: &PyStore, key: Value, start: i64, end: i64) -> PyResult<Rows> {
        with_context!(self, |cx| match &store.0 {
            Store::KeyValue(_) => Ok(Rows::new()),
            Store::Window(store) => store.fetch(cx, &key, start, end).map(window_rows),
            Store::Session(store) => store.fetch(cx, &key, start, end).map(window_rows),
        })
    }

    fn put(&self, store: PyStore, key: Value, start: i64, end: i64, value: Value) -> PyResult<()> {
        self.with(|call| {
            call.writes.push((store.0, Windowed { key, start, end }, value));
            Ok(())
        })
    }

    fn forward(&self, key: Value, value: Value, timestamp: Option<i64>, headers: Option<HeaderList>) -> PyResult<()> {
        let (key, value) = (key.snapshot()?, value.snapshot()?);
        self.with(|call| {
            call.results.push(Forwarded { key, value, timestamp, headers });
            Ok(())
        })
    }
}

fn headers<A>(cx: &ProcessorContext<'_, A, A>) -> HeaderList {
    cx.headers().map(|(key, value)| (String::from_utf8_lossy(key).into_owned(), value.map(Vec::from))).collect()
}

fn replace_headers(cx: &mut ProcessorContext<'_, Value, Value>, new: &HeaderList) -> HeaderList {
    let old = headers(cx);
    cx.clear_headers();
    new.iter().for_each(|(key, value)| cx.add_header(key, value.as_deref()));
    old
}

pub fn transform(
    cx: &mut ProcessorContext<'_, Infallible, Infallible>,
    function: &Py<PyAny>,
    key: &Value,
    value: &Value,
) -> Result<Value, BoxError> {
    let (returned, _) = lend(cx, Lent::Table, |py, context| {
        function.bind(py).call1((context, key.to_argument(py)?, value.to_argument(py)?))
    })?;
    Ok(returned.unshared()?)
}

/// The factory of `_processor.Runner` until `init`, and then the task's runner.
pub struct PythonProcessor(Arc<Py<PyAny>>, Stage);

#[derive(PartialEq)]
enum Stage {
    Factory,
    Runner,
}

impl PythonProcessor {
    pub fn new(create: Arc<Py<PyAny>>) -> PythonProcessor {
        PythonProcessor(create, Stage::Factory)
    }
}

fn run(
    cx: &mut ProcessorContext<'_, Value, Value>,
    method: impl for<'py> FnOnce(Python<'py>, &Bound<'py, PyContext>) -> PyResult<Bound<'py, PyAny>>,
) -> Result<(), BoxError> {
    for Forwarded { key, value, timestamp, headers } in lend(cx, Lent::Stream, method)?.1 {
        let replaced = headers.map(|headers| replace_headers(cx, &headers));
        cx.forward_at(timestamp.unwrap_or(cx.timestamp()), &key, &value);
        if let Some(replaced) = replaced {
            replace_headers(cx, &replaced);
        }
    }
    Ok(())
}

impl Processor<Value, Value> for PythonProcessor {
    type Key = Value;
    type Value = Value;

    fn init(&mut self, cx: &mut ProcessorContext<'_, Value, Value>) -> Result<(), BoxError> {
        self.0 = Arc::new(Python::attach(|py| self.0.call0(py))?);
        self.1 = Stage::Runner;
        run(cx, |py, context| self.0.bind(py).call_method1("init", (context,)))
    }

    fn process(
        &mut self,
        cx: &mut ProcessorContext<'_, Value, Value>,
        key: &Value,
        value: &Value,
    ) -> Result<(), BoxError> {
        run(cx, |py, context| {
            let arguments = (context, key.to_argument(py)?, value.to_argument(py)?);
            self.0.bind(py).call_method1(intern!(py, "process"), arguments)
        })
    }

    fn punctuate(&mut self, cx: &mut ProcessorContext<'_, Value, Value>, timer: Timer) -> Result<(), BoxError> {
        run(cx, |py, context| self.0.bind(py).call_method1("punctuate", (context, PyTimer(timer))))
    }

    fn before_commit(&mut self, cx: &mut ProcessorContext<'_, Value, Value>) -> Result<(), BoxError> {
        run(cx, |py, context| self.0.bind(py).call_method1(intern!(py, "before_commit"), (context,)))
    }

    fn close(&mut self) -> Result<(), BoxError> {
        if self.1 == Stage::Runner {
            Python::attach(|py| self.0.call_method0(py, "close"))?;
        }
        Ok(())
    }
}
