//! The commit queue. Commits run one at a time, in order, so that an earlier one never overwrites a later one.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::commit::{Committer, Offsets, TopicIds};
use super::error::CommitError;

/// The maximum number of queued commits.
const MAX_PENDING_COMMITS: usize = 1_000;

#[derive(Debug)]
struct Job {
    offsets: Offsets,
    ids: TopicIds,
    ownership_epoch: Option<i32>,
    timeout: Duration,
    done: oneshot::Sender<Result<(), CommitError>>,
}

/// The queue of commits. Dropping it ends its task once the queue is empty.
#[derive(Debug)]
pub(super) struct Commits(mpsc::Sender<Job>);

impl Commits {
    /// Spawns the task that runs the queued commits with `committer`.
    pub(super) fn start(committer: Committer) -> Commits {
        let (sender, mut jobs) = mpsc::channel::<Job>(MAX_PENDING_COMMITS);
        tokio::spawn(async move {
            while let Some(Job { offsets, ids, ownership_epoch, timeout, done }) = jobs.recv().await {
                // The caller may have stopped waiting.
                let _ = done.send(committer.commit((&offsets, &ids), ownership_epoch, timeout).await);
            }
        });
        Commits(sender)
    }

    /// Queues a commit. `ownership_epoch` is the current value of `Committer::ownership_epoch`, which is `None` if the
    /// consumer is not a member of the group. That number changes when the member may have lost its partitions, and the
    /// commit then fails. `ids` has the topic id for each offset, if known, because newer versions of OffsetCommit
    /// identify topics by id. `timeout` starts when the commit leaves the queue.
    pub(super) fn push(
        &self,
        offsets: Offsets,
        ids: TopicIds,
        ownership_epoch: Option<i32>,
        timeout: Duration,
    ) -> Result<PendingCommit, CommitError> {
        let (done, outcome) = oneshot::channel();
        // A full queue is reported as a timeout that has expired at once.
        let full = |_| CommitError::TimedOut {
            after: Duration::ZERO,
            last: format!("{MAX_PENDING_COMMITS} commits are already pending"),
        };
        self.0.try_send(Job { offsets, ids, ownership_epoch, timeout, done }).map_err(full)?;
        Ok(PendingCommit(outcome))
    }
}

/// A commit in progress. Await it for the result. Dropping it does not cancel the commit.
#[derive(Debug)]
pub struct PendingCommit(oneshot::Receiver<Result<(), CommitError>>);

impl Future for PendingCommit {
    type Output = Result<(), CommitError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // The channel closes without a result if the task was dropped.
        Pin::new(&mut self.0).poll(context).map(|done| done.unwrap_or(Err(CommitError::Dropped)))
    }
}
