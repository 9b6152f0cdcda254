//! A thread that does one kind of slow disk work for the driver, the loop that runs the quorum, so that votes, fetches
//! and heartbeats do not wait.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tasks::Wakeup;

/// The longest wait of an idle worker.
const MAX_WAIT: Duration = Duration::from_secs(3_600);

struct Slot<T> {
    job: Option<Box<dyn FnOnce() -> T + Send>>,
    result: Option<T>,
}

/// Runs one job at a time. The thread starts with the first job, and ends when this is dropped.
pub(super) struct Worker<T> {
    name: &'static str,
    slot: Arc<Mutex<Slot<T>>>,
    /// Declared after `slot`, so that the woken thread finds the slot gone.
    thread: Option<WakesOnDrop>,
    driver: Arc<Wakeup>,
    busy_since: Option<Duration>,
}

struct WakesOnDrop(Arc<Wakeup>);

impl Drop for WakesOnDrop {
    fn drop(&mut self) {
        self.0.wake();
    }
}

impl<T: Send + 'static> Worker<T> {
    /// `driver` is woken after each job.
    pub(super) fn new(name: &'static str, driver: Arc<Wakeup>) -> Worker<T> {
        let slot = Arc::new(Mutex::new(Slot { job: None, result: None }));
        Worker { name, slot, thread: None, driver, busy_since: None }
    }

    /// When the job started whose result has not been taken yet.
    pub(super) fn busy_since(&self) -> Option<Duration> {
        self.busy_since
    }

    /// Starts a job, and records `now` for `busy_since`. The worker must not be busy. Fails if its thread cannot start.
    pub(super) fn start(&mut self, now: Duration, job: impl FnOnce() -> T + Send + 'static) -> Result<(), String> {
        self.slot.lock().job = Some(Box::new(job));
        self.busy_since = Some(now);
        if let Some(thread) = &self.thread {
            thread.0.wake();
            return Ok(());
        }

        // `spawn_loop` calls `step` repeatedly on a new thread, and between calls waits for `wakeup` or for the
        // returned time. The thread holds the slot weakly. Once the worker is dropped, `step` returns `None`, which
        // ends the loop.
        let slot = Arc::downgrade(&self.slot);
        let driver = self.driver.clone();
        let wakeup = Arc::<Wakeup>::default();
        let step = move || {
            let slot = slot.upgrade()?;
            let job = slot.lock().job.take();
            if let Some(result) = job.map(|job| job()) {
                slot.lock().result = Some(result);
                driver.wake();
            }
            // The thread sleeps until `start` wakes it.
            Some(MAX_WAIT)
        };

        self.thread = Some(WakesOnDrop(wakeup.clone()));
        let spawned = tasks::spawn_loop(self.name, wakeup, Box::new(step));
        spawned.map(drop).map_err(|error| format!("cannot start the thread {}: {error}", self.name))
    }

    /// The result of the job, once it has finished.
    pub(super) fn take_result(&mut self) -> Option<T> {
        let result = self.slot.lock().result.take()?;
        self.busy_since = None;
        Some(result)
    }
}
