//! Says why a command waits. The client library reports the causes of its long retries here.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::screen;

/// A wait without a known cause is reported after this time. The library reports a known cause sooner.
pub const SILENCE: Duration = Duration::from_secs(6);
/// Several retry loops fail for one cause, and each of them many times.
const REPEAT_AFTER: Duration = Duration::from_mins(1);

/// When a wait was last reported, and whether that was with a cause.
static LAST: Mutex<Option<(Instant, bool)>> = Mutex::new(None);

/// Prints the cause of a wait, unless one was printed in the last minute.
pub fn report(cause: &str) {
    say(cause, true);
}

/// The same where only the awaited thing is known. A cause that is found later is still printed.
pub fn report_silence(what: &str) {
    say(what, false);
}

/// Prints a warning at most once in `REPEAT_AFTER`. A message with a cause may follow one without a cause at once.
fn say(message: &str, has_cause: bool) {
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if last.is_none_or(|(at, had_cause)| at.elapsed() >= REPEAT_AFTER || (has_cause && !had_cause)) {
        *last = Some((Instant::now(), has_cause));
        screen::end_progress();
        screen::warn(&format!("{} (still trying)", screen::visible(message)));
    }
}

/// Awaits `work`. If that takes longer than `SILENCE`, this warns with `what`, and keeps waiting.
pub async fn explained<T>(what: &str, work: impl Future<Output = T>) -> T {
    // The timeout only borrows the pinned future, so its expiry does not cancel the work.
    let mut work = std::pin::pin!(work);
    match tokio::time::timeout(SILENCE, &mut work).await {
        Ok(done) => done,
        Err(_) => {
            report_silence(what);
            work.await
        }
    }
}
