//! A running instance of an application.

use std::pin::pin;
use std::time::Duration;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use vltava_streams::{Streams, StreamsConfig};

use crate::error::{handler, raise};
use crate::interpreter::{Interpreter, block_on, poll};
use crate::query::PyQuery;
use crate::topology::{PyTopology, ms};
use crate::value::Value;

/// The sub-topology, the partition, the state, the lag and the stream time.
type TaskRow = (usize, i32, String, Option<i64>, i64);

#[pyclass(name = "Instance", module = "vltava_streams._native", frozen)]
pub struct PyInstance {
    streams: Streams,
    process: u32,
}

#[pymethods]
impl PyInstance {
    /// `check` is called regularly, and can cancel the start with an exception.
    #[new]
    fn new(
        topology: &PyTopology,
        properties: Vec<(String, String)>,
        on_error: Py<PyAny>,
        holds_gil: bool,
        check: &Bound<'_, PyAny>,
    ) -> PyResult<PyInstance> {
        let (config, _) =
            StreamsConfig::from_properties(properties).map_err(|error| PyValueError::new_err(error.to_string()))?;
        let config = config.error_handler(handler(on_error));
        let start = Streams::start(topology.0.clone(), config.host(Interpreter { holds_gil }));
        let streams = block_on(check.py(), start, || check.call0().map(drop))?.map_err(raise)?;
        Ok(PyInstance { streams, process: std::process::id() })
    }

    fn state(&self) -> String {
        format!("{:?}", self.streams.state()).to_lowercase()
    }

    /// Waits for a change of the state.
    fn wait(&self, py: Python<'_>, timeout: u64) {
        poll(py, pin!(self.streams.stopped()), ms(timeout));
    }

    /// Raises the error that has stopped the instance.
    fn check(&self, py: Python<'_>) -> PyResult<()> {
        poll(py, pin!(self.streams.stopped()), Duration::ZERO).unwrap_or(Ok(())).map_err(raise)
    }

    /// Only sends the signal.
    fn close(&self, py: Python<'_>) {
        poll(py, pin!(self.streams.close()), Duration::ZERO);
    }

    /// Only sends the signal.
    fn abort(&self, py: Python<'_>) {
        poll(py, pin!(self.streams.abort()), Duration::ZERO);
    }

    fn query(&self) -> PyQuery {
        PyQuery(self.streams.stores().clone())
    }

    fn locate_key(&self, store: &str, key: Value) -> PyResult<(i32, bool, Option<String>, Vec<String>)> {
        let found = self.streams.locate_key(store, &key).map_err(raise)?;
        Ok((found.partition, found.is_local, found.active, found.standbys))
    }

    fn hosts(&self, store: &str) -> PyResult<Vec<String>> {
        self.streams.hosts(store).map_err(raise)
    }

    /// The tasks, Prometheus' text, and the counters in the order of Python's `Metrics`.
    fn metrics(&self) -> (Vec<TaskRow>, String, [u64; 9]) {
        let it = self.streams.metrics();
        let tasks = it.tasks.iter().map(|task| {
            (task.subtopology, task.partition, format!("{:?}", task.state).to_lowercase(), task.lag, task.stream_time)
        });
        let counters = [
            it.processed,
            it.dropped,
            it.late,
            it.failed,
            it.missed,
            it.produced,
            it.restored,
            it.commits,
            it.recoveries,
        ];
        (tasks.collect(), it.to_string(), counters)
    }
}

impl Drop for PyInstance {
    fn drop(&mut self) {
        // After a fork, the locks of the instance may belong to threads that do not exist.
        if self.process != std::process::id() {
            std::mem::forget(self.streams.clone());
        }
    }
}
