//! Records the clients' operations while they run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::{History, Moment, Operation, Outcome, Place, Step};

/// Collects the operations of all clients of a test. Clones share the history.
#[derive(Clone, Debug, Default)]
pub struct Recorder(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    now: AtomicU64,
    processes: AtomicUsize,
    values: AtomicU64,
    operations: Mutex<Vec<Operation>>,
    complaints: Mutex<Vec<String>>,
}

impl Recorder {
    /// Returns the number for a new client.
    pub fn process(&self) -> usize {
        self.0.processes.fetch_add(1, Ordering::SeqCst)
    }

    /// Returns a value that no client has written yet.
    pub fn value(&self) -> u64 {
        self.0.values.fetch_add(1, Ordering::SeqCst)
    }

    fn now(&self) -> Moment {
        self.0.now.fetch_add(1, Ordering::SeqCst)
    }

    /// A client begins an operation.
    pub fn begin(&self, process: usize) -> Recording {
        let began = self.now();
        let operation = Operation {
            process,
            began,
            ended: began,
            commit_began: None,
            steps: Vec::new(),
            outcome: Outcome::Unknown,
        };
        Recording { recorder: self.clone(), operation }
    }

    /// Records an unexpected event that no operation shows.
    pub fn complain(&self, what: String) {
        self.0.complaints.lock().push(what);
    }

    /// The unexpected events, in the order in which they were recorded.
    pub fn complaints(&self) -> Vec<String> {
        self.0.complaints.lock().clone()
    }

    /// The number of operations that have succeeded.
    pub fn done(&self) -> usize {
        self.0.operations.lock().iter().filter(|operation| operation.outcome == Outcome::Done).count()
    }

    /// All operations that have ended.
    pub fn history(&self) -> History {
        let mut operations = self.0.operations.lock().clone();
        operations.sort_by_key(|operation| operation.began);
        History(operations)
    }
}

/// An operation in progress. If it is dropped before it ends, its outcome is unknown.
#[derive(Debug)]
pub struct Recording {
    recorder: Recorder,
    operation: Operation,
}

impl Recording {
    /// Records a write to this partition. Returns the index of the step, for [`Recording::written`].
    pub fn send(&mut self, place: Place, value: u64) -> usize {
        self.operation.steps.push(Step::Send { place, value, offset: None });
        self.operation.steps.len() - 1
    }

    /// Records the offset that the broker has returned.
    pub fn written(&mut self, step: usize, at: Option<i64>) {
        if let Some(Step::Send { offset, .. }) = self.operation.steps.get_mut(step) {
            *offset = at;
        }
    }

    /// Records the result of a poll.
    pub fn polled(&mut self, records: Vec<(Place, i64, u64)>) {
        self.operation.steps.push(Step::Poll(records));
    }

    /// Records that the client's position may have changed.
    pub fn moved(&mut self) {
        self.operation.steps.push(Step::Moved);
    }

    /// Records that the client requests the commit now.
    pub fn commits(&mut self) {
        self.operation.commit_began = Some(self.recorder.now());
    }

    /// Ends the operation.
    pub fn end(mut self, outcome: Outcome) {
        self.operation.outcome = outcome;
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.operation.ended = self.recorder.now();
        self.recorder.0.operations.lock().push(self.operation.clone());
    }
}
