//! An event loop that may block on the disk: a thread in production, a task in the simulation.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

/// Wakes an event loop.
#[derive(Debug, Default)]
pub struct Wakeup {
    is_due: Mutex<bool>,
    condition: Condvar,
    /// The runtime is gone, so the loop ends without another step.
    is_orphaned: AtomicBool,
    #[cfg(feature = "simulation")]
    simulated: tokio::sync::Notify,
}

impl Wakeup {
    /// Makes the loop run another step.
    pub fn wake(&self) {
        *self.is_due.lock() = true;
        self.condition.notify_one();
        #[cfg(feature = "simulation")]
        self.simulated.notify_one();
    }

    /// Waits for a wake-up, at most for `longest`. Returns false if the loop must end.
    fn wait(&self, longest: Duration) -> bool {
        let mut is_due = self.is_due.lock();
        if !*is_due {
            self.condition.wait_for(&mut is_due, longest);
        }
        *is_due = false;
        !self.is_orphaned.load(Ordering::Acquire)
    }
}

/// Ends the loop when the runtime drops the task that holds this.
struct EndsWithRuntime(Arc<Wakeup>);

impl Drop for EndsWithRuntime {
    fn drop(&mut self) {
        self.0.is_orphaned.store(true, Ordering::Release);
        self.0.wake();
    }
}

/// One step of an event loop. Returns the longest time until the next step, or `None` to end the loop.
pub type Step = Box<dyn FnMut() -> Option<Duration> + Send>;

/// Starts an event loop. The receiver completes when the loop has ended and `step` is dropped.
/// `name` is the thread's name. `wakeup` ends the wait between two steps early.
pub fn spawn_loop(name: &str, wakeup: Arc<Wakeup>, mut step: Step) -> io::Result<oneshot::Receiver<()>> {
    // Nothing is ever sent. Dropping `running` completes the receiver.
    let (running, ended) = oneshot::channel::<()>();
    #[cfg(feature = "simulation")]
    // `here` is `Some` only on a thread that runs the simulation's executor.
    if let Some(here) = crate::executor::here() {
        let name = name.to_owned();
        super::spawn(async move {
            while let Some(wait) = step() {
                // Wait at least a microsecond, so that virtual time can advance. A timeout and a wake-up both lead to
                // the next step.
                super::timeout(wait.max(Duration::from_micros(1)), wakeup.simulated.notified()).await;
                // Simulate a thread that is busy or stalled before its next step.
                here.loop_delay(&name).await;
            }
            // `step` is dropped first, so its state is gone when the receiver completes.
            drop((step, running));
        });
        return Ok(ended);
    }

    // This task lives as long as the thread. If the runtime shuts down first, it drops the guard, which ends the loop.
    let (thread_running, thread_ended) = oneshot::channel::<()>();
    let guard = EndsWithRuntime(wakeup.clone());
    super::spawn(async move {
        let _guard = guard;
        let _ = thread_ended.await;
    });

    let runtime = tokio::runtime::Handle::current();
    runtime::spawn_thread(name, move || {
        // With the runtime's context, the steps can spawn tasks and set timers.
        let _inside = runtime.enter();
        while step().is_some_and(|wait| wakeup.wait(wait)) {}
        drop((step, running, thread_running));
    })?;
    Ok(ended)
}
