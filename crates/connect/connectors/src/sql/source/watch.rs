//! Notices when the database does not respond to the SQL source, and when the worker does not take its batches.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connect_api::Warnings;

const TICK: Duration = Duration::from_secs(1);
/// The ticks after which a silent database is reported.
const SILENT_TICKS: u32 = 15;
/// The ticks for which a query may hold its table while the worker takes no batch.
const BLOCKED_TICKS: u32 = 5;

/// The state of the reader, which runs a table's query. It sets the flags, and `until_blocked` samples them.
#[derive(Default)]
pub(super) struct Watch {
    has_progressed: AtomicBool,
    is_sending: AtomicBool,
    is_finished: AtomicBool,
}

impl Watch {
    pub(super) fn note_progress(&self) {
        self.has_progressed.store(true, Ordering::Relaxed);
    }

    /// Notes that the reader starts or stops waiting for the worker to take a batch. Either counts as progress.
    pub(super) fn set_sending(&self, is_sending: bool) {
        self.is_sending.store(is_sending, Ordering::Relaxed);
        self.is_finished.store(false, Ordering::Relaxed);
        self.note_progress();
    }

    /// The reader waits for the worker, but has no open query.
    pub(super) fn set_finished(&self) {
        self.is_finished.store(true, Ordering::Relaxed);
    }

    /// Runs beside the reading of `subject`, a table's name or "the query", and reports a silent database. It returns
    /// if the worker has taken no batch for `BLOCKED_TICKS` while the query is open, as when the task is paused. The
    /// caller then closes the connection, because the query's lock would block DDL on the table.
    pub(super) async fn until_blocked(&self, subject: &str, warnings: &Warnings) {
        // The task's status shows this operation as failing from a call of `failed` until the next `succeeded`.
        let mut stall = warnings.retrying("read from the database");
        // The consecutive ticks without progress.
        let mut ticks = 0;
        loop {
            tokio::time::sleep(TICK).await;
            let has_progressed = self.has_progressed.swap(false, Ordering::Relaxed);
            // A reader that has finished its query holds no lock and waits for no database, so its wait does not count.
            ticks = if has_progressed || self.is_finished.load(Ordering::Relaxed) { 0 } else { ticks + 1 };
            match self.is_sending.load(Ordering::Relaxed) {
                true if ticks >= BLOCKED_TICKS => return,
                false if ticks >= SILENT_TICKS => stall.failed(format_args!(
                    "the database has sent nothing of {subject} for {ticks} s; look there for a lock or a missing index, \
                     or restart the task to reconnect"
                )),
                _ => stall.succeeded(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use connect_api::{Observer, RetryListener};

    use super::*;

    #[derive(Default)]
    struct Causes(Mutex<Vec<String>>);

    impl Observer for Causes {
        fn retrying(self: Arc<Self>, _: &'static str, _: bool) -> RetryListener {
            Box::new(move |cause| self.0.lock().unwrap().push(cause.to_owned()))
        }

        fn copy_differs(&self, _: &str, _: Option<&str>, _: &str) {}

        fn copied_again(&self, _: &str, _: i64) {}
    }

    #[tokio::test(start_paused = true)]
    async fn silent_query_is_reported_but_a_wait_for_the_worker_is_not() {
        for is_finished in [false, true] {
            let (watch, warnings, causes) = (Watch::default(), Warnings::default(), Arc::new(Causes::default()));
            warnings.observe(causes.clone());
            if is_finished {
                watch.set_finished();
            }
            assert!(tokio::time::timeout(TICK * 60, watch.until_blocked("t", &warnings)).await.is_err());
            assert_eq!(causes.0.lock().unwrap().iter().any(|cause| cause.contains("nothing of t")), !is_finished);
        }
    }
}
