//! Logs a retry loop that has failed for a long time: once with its cause, and once when it succeeds again.
//!
//! A command-line tool has no log and its user is waiting, so it can install a reporter that gets the causes sooner.

use std::fmt::Display;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

/// How long an operation must fail before it is logged. A leader election or a broker restart takes less time.
const LOG_AFTER: Duration = Duration::from_secs(10);
/// The maximum time between the failures of one series. A longer gap means that the loop was idle.
const MAX_GAP: Duration = Duration::from_secs(600);

/// The reporter gets each failure of an operation that has waited this long.
const REPORT_AFTER: Duration = Duration::from_secs(4);
/// The delay before an operation without a response is reported. It exceeds `REPORT_AFTER`, so that a known cause is
/// reported first.
const REPORT_SILENCE_AFTER: Duration = Duration::from_secs(6);

static REPORTER: OnceLock<fn(&str)> = OnceLock::new();

/// Passes a failure to the reporter if the operation began at least `REPORT_AFTER` ago. `operation` follows "cannot" in
/// the message.
pub(crate) fn report(began: Instant, operation: &str, cause: &dyn Display) {
    if let Some(reporter) = REPORTER.get().filter(|_| began.elapsed() >= REPORT_AFTER) {
        reporter(&format!("cannot {operation}: {cause}"));
    }
}

/// Awaits a call, and informs the reporter if the call is slow.
pub(crate) async fn report_if_slow<T>(call: &str, mut work: impl Future<Output = T> + Unpin) -> T {
    if let Some(reporter) = REPORTER.get() {
        // The timeout only borrows `work`, so the call continues below after the report.
        match tokio::time::timeout(REPORT_SILENCE_AFTER, &mut work).await {
            Ok(done) => return done,
            Err(_) => reporter(&format!("the cluster has not responded to {call} for {REPORT_SILENCE_AFTER:?}")),
        }
    }
    work.await
}

/// The failures of one operation since its last success. Vltava's other libraries use it too; it is not a stable API.
#[derive(Debug, Default)]
pub struct LongWait(Option<Series>);

/// Consecutive failures, with the times of the first and the last.
#[derive(Debug)]
struct Series {
    first: Instant,
    last: Instant,
    /// The operation, once it has been logged.
    logged: Option<&'static str>,
}

impl LongWait {
    /// Installs the reporter for all clients of this process. The reporter is called again for each further failure.
    pub fn report_to(reporter: fn(&str)) {
        REPORTER.get_or_init(|| reporter);
    }

    /// Records a failure, and passes it to the reporter if that is due. Returns true if this call has logged the
    /// warning, which happens once in a series. `operation` follows "cannot" in the log line.
    pub fn failed(&mut self, operation: &'static str, cause: &dyn Display) -> bool {
        let now = Instant::now();
        // After a long gap, a new series begins. One that was logged is kept, so that its recovery is logged too.
        self.0.take_if(|series| series.logged.is_none() && now - series.last > MAX_GAP);
        let series = self.0.get_or_insert(Series { first: now, last: now, logged: None });
        series.last = now;
        report(series.first, operation, cause);
        let waited = now - series.first;
        let is_due = series.logged.is_none() && waited >= LOG_AFTER;
        if is_due {
            series.logged = Some(operation);
            tracing::warn!(%cause, seconds = waited.as_secs(), "cannot {operation}; still retrying");
        }
        is_due
    }

    /// Ends the series.
    pub fn succeeded(&mut self) {
        if let Some(Series { first, logged: Some(operation), .. }) = self.0.take() {
            tracing::info!(seconds = first.elapsed().as_secs(), "can {operation} again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_long_series_is_logged_and_only_once() {
        let mut wait = LongWait::default();
        for _ in 0..2 {
            let mut logged = Vec::new();
            for gap in [Duration::ZERO, MAX_GAP * 2, LOG_AFTER / 2, LOG_AFTER / 2, LOG_AFTER] {
                tokio::time::advance(gap).await;
                logged.push(wait.failed("connect", &"refused"));
            }
            assert_eq!(logged, [false, false, false, true, false]);
            wait.succeeded();
        }
    }
}
