//! When threads hold the GIL, and how Python's threads wait without it.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, JoinHandle, Thread};
use std::time::Duration;

use pyo3::prelude::*;
use vltava_streams::Host;

/// Python's recursion limits assume a stack of several megabytes.
const STACK_BYTES: usize = 16 << 20;
const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Interpreter {
    /// Whether the topology calls Python for most records. If not, each rare call takes the GIL itself.
    pub holds_gil: bool,
}

impl Host for Interpreter {
    fn spawn(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
        // The outer `attach` keeps the thread state, which is slow to create and holds `threading.local` values.
        let thread = thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || Python::attach(|py| py.detach(work)))
    }

    fn process(&self, work: &mut dyn FnMut()) {
        if self.holds_gil { Python::attach(|_| work()) } else { work() }
    }

    fn wait(&self, work: &mut (dyn FnMut() + Send)) {
        if self.holds_gil { Python::attach(|py| py.detach(work)) } else { work() }
    }
}

/// Whether this thread belongs to an instance, and so cannot wait for one to stop.
#[pyfunction]
pub fn in_stream_thread() -> bool {
    thread::current().name().is_some_and(|name| name.starts_with("streams-"))
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Polls a future without the GIL. If it is pending, this waits for its progress or for `timeout`.
pub fn poll<T: Send>(
    py: Python<'_>,
    future: Pin<&mut (impl Future<Output = T> + Send)>,
    timeout: Duration,
) -> Option<T> {
    py.detach(|| match future.poll(&mut Context::from_waker(&Waker::from(Arc::new(Unpark(thread::current()))))) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => {
            thread::park_timeout(timeout);
            None
        }
    })
}

/// Waits for a future. It is cancelled if `check` or a signal handler raises an exception.
pub fn block_on<T: Send>(
    py: Python<'_>,
    future: impl Future<Output = T> + Send,
    check: impl Fn() -> PyResult<()>,
) -> PyResult<T> {
    let mut future = pin!(future);
    loop {
        if let Some(output) = poll(py, future.as_mut(), SIGNAL_CHECK_INTERVAL) {
            return Ok(output);
        }
        py.check_signals()?;
        check()?;
    }
}
