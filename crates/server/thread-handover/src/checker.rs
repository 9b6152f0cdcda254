//! Runs a scenario under the model checker. A lost wake-up shows as a deadlock.
//!
//! shuttle switches threads at every lock and atomic. It treats all atomics as `SeqCst`, so it does not check weaker
//! orderings. A comment at each of those gives the reason why it is enough.

use std::cell::Cell;
use std::panic::catch_unwind;
use std::sync::PoisonError;

use shuttle::scheduler::{DfsScheduler, Schedule, Scheduler, Task, TaskId};
use shuttle::sync::atomic::{AtomicBool, Ordering};
use shuttle::sync::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};
use shuttle::{Config, FailurePersistence, Runner};

/// How often one run may switch away from a thread that could continue. Without a bound, the number of interleavings
/// is exponential in the length of the scenario.
const MAX_PREEMPTIONS: usize = 3;
/// A scenario with more interleavings takes too long, and must be split.
const MAX_INTERLEAVINGS: usize = 20_000;

thread_local! {
    /// All threads of a scenario run on the thread of its test.
    static PLANTED: Cell<&'static str> = const { Cell::new("") };
}

/// Returns true if the running check has enabled this deliberate bug.
pub(crate) fn planted(bug: &str) -> bool {
    PLANTED.get() == bug
}

/// Runs the scenario in every interleaving of its threads that has at most [`MAX_PREEMPTIONS`].
pub(crate) fn explore(scenario: fn()) {
    let mut config = Config::new();
    config.failure_persistence = FailurePersistence::Print;
    config.silence_warnings = true;

    let allow_random_data = false;
    let scheduler = Bounded { search: DfsScheduler::new(Some(MAX_INTERLEAVINGS), allow_random_data), preemptions: 0 };
    let interleavings = Runner::new(scheduler, config).run(scenario);
    assert!(interleavings < MAX_INTERLEAVINGS, "the exploration is incomplete");
}

/// Proves that the scenario detects a deliberate bug: with `bug` enabled, some interleaving must panic with a message
/// that contains `symptom`. The code under test misbehaves wherever `planted` returns true for that name.
pub(crate) fn finds(bug: &'static str, symptom: &str, scenario: fn()) {
    PLANTED.set(bug);
    let result = catch_unwind(|| explore(scenario));
    PLANTED.set("");

    let panic = result.expect_err("no interleaving shows the planted bug");
    // A panic's payload is a `String` if its message was formatted, and otherwise a `&str`.
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
    assert!(message.contains(symptom), "{bug} failed for another reason: {message}");
}

/// A depth-first search that leaves out the interleavings with too many preemptions.
struct Bounded {
    search: DfsScheduler,
    preemptions: usize,
}

impl Scheduler for Bounded {
    fn new_execution(&mut self) -> Option<Schedule> {
        self.preemptions = 0;
        self.search.new_execution()
    }

    fn next_task(&mut self, runnable: &[&Task], current: Option<TaskId>, is_yielding: bool) -> Option<TaskId> {
        // A switch counts as a preemption only if the current thread could have continued.
        let can_continue = runnable.iter().any(|task| Some(task.id()) == current);
        if can_continue && self.preemptions == MAX_PREEMPTIONS {
            return current;
        }

        let next = self.search.next_task(runnable, current, is_yielding);
        self.preemptions += usize::from(can_continue && next != current);
        next
    }

    fn next_u64(&mut self) -> u64 {
        self.search.next_u64()
    }
}

/// The standard `OnceLock`, with an atomic at which shuttle can switch threads.
#[derive(Debug)]
pub(crate) struct OnceLock<T>(std::sync::OnceLock<T>, AtomicBool);

impl<T> OnceLock<T> {
    pub(crate) fn new() -> OnceLock<T> {
        OnceLock(std::sync::OnceLock::new(), AtomicBool::new(false))
    }

    pub(crate) fn get(&self) -> Option<&T> {
        if self.1.load(Ordering::SeqCst) { self.0.get() } else { None }
    }

    pub(crate) fn set(&self, value: T) -> Result<(), T> {
        let result = self.0.set(value);
        self.1.store(true, Ordering::SeqCst);
        result
    }
}

/// shuttle's mutex with the interface of parking_lot's.
#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(shuttle::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Mutex<T> {
        Mutex(shuttle::sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// shuttle's read-write lock with the interface of parking_lot's.
#[derive(Debug)]
pub(crate) struct RwLock<T>(shuttle::sync::RwLock<T>);

impl<T> RwLock<T> {
    pub(crate) fn new(value: T) -> RwLock<T> {
        RwLock(shuttle::sync::RwLock::new(value))
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}
