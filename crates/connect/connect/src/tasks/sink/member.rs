//! A sink task's membership in its consumer group: the changes of its assignment, and its commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::{CommittedOffset, Error, Result, SinkOffsets, TopicPartition};
use tokio::sync::mpsc;
use vltava_client::{CommitError, Consumer, RebalanceListener};

use crate::stall::KAFKA_STALL_TIMEOUT;
use crate::tasks::control::Control;
use crate::tasks::host::CommitRequest;
use crate::tasks::monitor::PLUGIN_STALL_TIMEOUT;

/// A change of the assignment. The consumer reports a few of them per poll at most.
pub(super) enum Event {
    Assigned(Vec<TopicPartition>),
    Revoked(Vec<TopicPartition>),
    Lost(Vec<TopicPartition>),
}

pub(super) struct Listener(pub(super) mpsc::UnboundedSender<Event>);

impl RebalanceListener for Listener {
    fn assigned(&mut self, partitions: &[TopicPartition]) {
        let _ = self.0.send(Event::Assigned(partitions.to_vec()));
    }

    /// Returns no offsets to commit, because the sink's loop flushes and commits before it completes the revocation.
    fn revoked(&mut self, partitions: &[TopicPartition], _: &BTreeMap<TopicPartition, i64>) -> SinkOffsets {
        let _ = self.0.send(Event::Revoked(partitions.to_vec()));
        SinkOffsets::new()
    }

    fn defers_revocation(&self) -> bool {
        true
    }

    fn lost(&mut self, partitions: &[TopicPartition]) {
        let _ = self.0.send(Event::Lost(partitions.to_vec()));
    }
}

/// The consumer, and what the group knows of the task's progress.
pub(super) struct Member {
    pub(super) consumer: Consumer,
    /// The partitions that the task has opened, with their committed offsets.
    pub(super) open: BTreeMap<TopicPartition, Option<CommittedOffset>>,
    pub(super) requests: mpsc::Receiver<CommitRequest>,
    pub(super) control: Arc<Control>,
}

impl Member {
    /// Awaits `call`, a method of the task. The method may request a commit and wait for the outcome, so the commits
    /// are made meanwhile.
    ///
    /// While the method takes longer than `PLUGIN_STALL_TIMEOUT`, the task is reported as stalled, but the method is
    /// not cancelled. The "other system" in that report is the one to which the sink writes.
    pub(super) async fn serve<T>(&mut self, mut call: impl Future<Output = T> + Unpin) -> T {
        let control = self.control.clone();
        let serving = async {
            loop {
                tokio::select! {
                    biased;
                    outcome = &mut call => return outcome,
                    Some(request) = self.requests.recv() => self.respond(request).await,
                }
            }
        };
        control.monitor.watch(PLUGIN_STALL_TIMEOUT, "a call to the other system does not return", serving).await
    }

    /// Makes a commit that the task has requested, and sends it the outcome. All partitions must be assigned and open.
    pub(super) async fn respond(&mut self, (offsets, done): CommitRequest) {
        let assignment = self.consumer.assignment();
        let outcome = match offsets.keys().find(|key| !assignment.contains(key) || !self.open.contains_key(key)) {
            Some(partition) => Err(Error::failed(format!("{partition} is not assigned to this task"))),
            None => self.commit_requested(offsets).await,
        };
        let _ = done.send(outcome);
    }

    async fn commit_requested(&mut self, offsets: SinkOffsets) -> Result<()> {
        // The task may have reported that its copy differs from the source. That is stored first, because a restart
        // from the committed offsets would not find those differences again.
        self.control.monitor.store_differences().await?;
        // A `retriable` call is repeated. After a `failed` error, the worker restarts the task.
        self.commit(offsets).await.map_err(|error| match error {
            CommitError::Fenced(_) | CommitError::Refused(_) => Error::failed(error),
            _ => Error::retriable(error),
        })
    }

    /// Commits the offsets and remembers them. The task counts as stalled while the coordinator takes too long.
    pub(super) async fn commit(&mut self, offsets: SinkOffsets) -> Result<(), CommitError> {
        let committing = self.consumer.commit_offsets(offsets.clone());
        self.control
            .monitor
            .watch(KAFKA_STALL_TIMEOUT, "the group coordinator has not committed the offsets", committing)
            .await?;
        self.open.extend(offsets.into_iter().map(|(partition, offset)| (partition, Some(offset))));
        Ok(())
    }

    pub(super) fn is_committed(&self, partition: &TopicPartition, offset: &CommittedOffset) -> bool {
        let committed = self.open.get(partition).and_then(Option::as_ref);
        committed.is_some_and(|committed| committed.offset == offset.offset && committed.metadata == offset.metadata)
    }
}
