//! The test driver, with records as bytes.

use parking_lot::{Mutex, MutexGuard};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use vltava_streams::testing::{RawRecord, TestDriver, TestOptions};

use crate::error::{handler, raise};
use crate::interpreter::block_on;
use crate::processor::HeaderList;
use crate::query::PyQuery;
use crate::topology::{PyTopology, ms};

/// The key, the value, the timestamp, the headers, the topic, the partition and the offset.
type RecordRow = (Option<Vec<u8>>, Option<Vec<u8>>, i64, HeaderList, String, i32, i64);

fn rows(records: Vec<RawRecord>) -> Vec<RecordRow> {
    let row = |it: RawRecord| (it.key, it.value, it.timestamp, it.headers, it.topic, it.partition, it.offset);
    records.into_iter().map(row).collect()
}

#[pyclass(name = "Driver", module = "vltava_streams._native", frozen)]
pub struct PyDriver(Mutex<TestDriver>);

impl PyDriver {
    fn lock(&self) -> PyResult<MutexGuard<'_, TestDriver>> {
        let problem = "the test driver is in use; do not call it from an operator or from two threads";
        self.0.try_lock().ok_or_else(|| PyRuntimeError::new_err(problem))
    }
}

#[pymethods]
impl PyDriver {
    #[new]
    fn new(
        topology: &PyTopology,
        partitions: u16,
        wall_clock: i64,
        cache_bytes: usize,
        on_error: Py<PyAny>,
    ) -> PyResult<PyDriver> {
        let options = TestOptions::default().partitions(partitions).wall_clock(wall_clock).cache_bytes(cache_bytes);
        let driver = TestDriver::with_options(&topology.0, options.error_handler(handler(on_error)));
        Ok(PyDriver(Mutex::new(driver.map_err(raise)?)))
    }

    fn send(
        &self,
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        timestamp: i64,
        headers: HeaderList,
    ) -> PyResult<()> {
        let mut record = RawRecord::new(topic, key, value, timestamp);
        record.headers = headers;
        self.lock()?.send_raw(record).map_err(raise)
    }

    fn settle(&self, py: Python<'_>) -> PyResult<()> {
        block_on(py, self.lock()?.settle(), || Ok(()))?.map_err(raise)
    }

    fn advance(&self, duration: u64) -> PyResult<()> {
        self.lock()?.advance_wall_clock(ms(duration)).map_err(raise)
    }

    fn restart(&self) -> PyResult<()> {
        self.lock()?.restart().map_err(raise)
    }

    fn read(&self) -> PyResult<Vec<RecordRow>> {
        Ok(rows(self.lock()?.read_raw()))
    }

    fn records(&self, topic: &str) -> PyResult<Vec<RecordRow>> {
        Ok(rows(self.lock()?.records(topic)))
    }

    fn query(&self) -> PyResult<PyQuery> {
        Ok(PyQuery(self.lock()?.stores().clone()))
    }

    fn counts(&self) -> PyResult<(u64, u64, u64, u64)> {
        let counts = self.lock()?.counts();
        Ok((counts.processed, counts.dropped, counts.late, counts.failed))
    }
}
