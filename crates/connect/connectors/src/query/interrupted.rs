//! Stops the query of a paused task. A task is not told why its poll is interrupted, but only a pause lasts.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use topic_sql::Run;

/// How long a run continues without a poll.
const MAX_INTERRUPTION: Duration = Duration::from_secs(3);

/// A run between an interrupted poll and the next one. Dropping it cancels the query. The connector repeats its SQL
/// query every `every.ms`. Each such interval is a step, and a run is the execution for one step.
pub(super) struct InterruptedRun {
    wanted: oneshot::Sender<()>,
    holder: JoinHandle<Option<Run>>,
}

impl InterruptedRun {
    /// Keeps the running query in a background task, which stops it unless it is taken back within `MAX_INTERRUPTION`.
    pub(super) fn new(run: Run) -> InterruptedRun {
        let (wanted, is_wanted) = oneshot::channel();
        let holder = tokio::spawn(async move {
            // Nothing is ever sent. Dropping `wanted` completes the receiver, which ends the wait before the timeout.
            if tokio::time::timeout(MAX_INTERRUPTION, is_wanted).await.is_ok() {
                return Some(run);
            }
            run.stop().await;
            None
        });
        InterruptedRun { wanted, holder }
    }

    /// `None` if the run was stopped. A new one repeats its step.
    pub(super) async fn take(self) -> Option<Run> {
        drop(self.wanted);
        self.holder.await.ok()?
    }
}
