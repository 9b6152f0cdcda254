//! Commits one after the other, in the order in which they were asked for: a later one must not be overwritten by an earlier one.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::commit::{Committer, Offsets, TopicIds};
use super::error::CommitError;

/// Commits that may wait for those before them.
const MAX_WAITING: usize = 1_000;

#[derive(Debug)]
struct Job {
    offsets: Offsets,
    ids: TopicIds,
    tenure: Option<i32>,
    timeout: Duration,
    done: oneshot::Sender<Result<(), CommitError>>,
}

/// The queue of commits. Its task ends with it.
#[derive(Debug)]
pub(super) struct Commits(mpsc::Sender<Job>);

impl Commits {
    pub(super) fn start(committer: Committer) -> Commits {
        let (sender, mut jobs) = mpsc::channel::<Job>(MAX_WAITING);
        tokio::spawn(async move {
            while let Some(Job { offsets, ids, tenure, timeout, done }) = jobs.recv().await {
                // Who asked may have stopped waiting.
                let _ = done.send(committer.commit((&offsets, &ids), tenure, timeout).await);
            }
        });
        Commits(sender)
    }

    /// Puts a commit into the queue, for the tenure of now.
    pub(super) fn push(
        &self,
        offsets: Offsets,
        ids: TopicIds,
        tenure: Option<i32>,
        timeout: Duration,
    ) -> Result<PendingCommit, CommitError> {
        let (done, outcome) = oneshot::channel();
        let full = |_| CommitError::TimedOut {
            after: Duration::ZERO,
            last: format!("{MAX_WAITING} commits are already pending"),
        };
        self.0.try_send(Job { offsets, ids, tenure, timeout, done }).map_err(full)?;
        Ok(PendingCommit(outcome))
    }
}

/// A commit under way. Dropping it changes nothing for the commit.
#[derive(Debug)]
pub struct PendingCommit(oneshot::Receiver<Result<(), CommitError>>);

impl Future for PendingCommit {
    type Output = Result<(), CommitError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|done| done.unwrap_or(Err(CommitError::Dropped)))
    }
}
