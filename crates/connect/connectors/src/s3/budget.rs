//! The memory budget that all tasks of a connector in this process share.
//!
//! A window holds the buffered records of one Kafka partition. Uploading it releases its memory.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The usage of each task, by connector and account number.
type Ledger = BTreeMap<String, BTreeMap<u64, Usage>>;

fn ledger() -> MutexGuard<'static, Ledger> {
    static LEDGER: Mutex<Ledger> = Mutex::new(BTreeMap::new());
    LEDGER.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    /// The bytes that a task has buffered.
    pub total: usize,
    /// The bytes of its largest window that it can upload now.
    pub largest: usize,
}

/// A task's entry in the budget. Dropping it releases the task's bytes.
pub(super) struct Account {
    connector: String,
    number: u64,
    limit: usize,
}

impl Account {
    /// Opens an account with a number that is unique in this process. It appears in the ledger at its first report.
    pub(super) fn open(connector: &str, limit: usize) -> Account {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Account { connector: connector.to_owned(), number: NEXT.fetch_add(1, Ordering::Relaxed), limit }
    }

    /// The bytes that a task may add between two reports.
    pub(super) fn report_interval(&self) -> usize {
        // A report takes a global lock, so a task reports only after a small fraction of the limit.
        self.limit / 64
    }

    /// Records the task's usage, and returns whether the task must upload its largest window.
    ///
    /// Above three quarters of the limit, the task with the largest window uploads it. That task may be busy, so above
    /// the limit every task uploads.
    pub(super) fn report(&self, usage: Usage) -> bool {
        let mut ledger = ledger();
        let tasks = ledger.entry(self.connector.clone()).or_default();
        tasks.insert(self.number, usage);
        let total: usize = tasks.values().map(|task| task.total).sum();
        let has_largest = tasks.values().all(|task| task.largest <= usage.largest);
        // A task without a window that it can upload cannot release anything.
        usage.largest > 0 && (total > self.limit || (has_largest && total > self.limit / 4 * 3))
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        ledger().retain(|_, tasks| {
            tasks.remove(&self.number);
            !tasks.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_with_the_largest_window_uploads_first() {
        let [first, second, unrelated] = ["shared", "shared", "other"].map(|name| Account::open(name, 100));
        let usage = |bytes| Usage { total: bytes, largest: bytes };
        assert!(!first.report(usage(60)));
        assert!(!second.report(usage(20)));
        assert!(!unrelated.report(usage(70)));
        assert!(first.report(usage(60)));
        assert!(second.report(usage(41)));
        drop(first);
        assert!(!second.report(usage(41)));
    }
}
