//! What a fetcher does after an error: of the connection, which delays all partitions, or of one partition.

use conditions::table::logs::{LEADER_UNREACHABLE, REPLICA_STUCK};
use storage::StorageError;
use types::{ErrorCode, Offset};

use super::Fetcher;
use crate::fetchers::{Followed, Key};
use crate::partition::AppendError;
use crate::peers::PeerError;

/// Errors of one partition in a row after which its condition is raised. Fewer are normal during a change of leader.
const ERRORS_BEFORE_CONDITION: u32 = 5;

/// Why one partition of a response was not applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum PartitionError {
    #[error("the leader returned {0}")]
    Leader(ErrorCode),
    #[error(transparent)]
    Local(AppendError),
    #[error("the fetched records do not start at this replica's log end offset")]
    NoProgress,
    #[error("the fetched records lack offsets {first} to {last}, where the leader's log cannot have a gap")]
    Gap { first: Offset, last: Offset },
}

impl From<AppendError> for PartitionError {
    fn from(error: AppendError) -> PartitionError {
        match error {
            // A batch with a plausible range of offsets starts after the log end, so the offsets in between are
            // missing.
            AppendError::Storage(StorageError::UnexpectedOffset { first, last, log_end })
                if log_end < first && (first..Offset::MAX - 1).contains(&last) =>
            {
                PartitionError::Gap { first: log_end, last: first - 1 }
            }
            error => PartitionError::Local(error),
        }
    }
}

impl Fetcher {
    /// Reports an error of the connection, and waits before the next attempt.
    pub(super) async fn back_off(&mut self, error: &PeerError) {
        // The failure detector probes the leader until it responds.
        self.parts.detector.check(self.leader);
        if *error == PeerError::TimedOut {
            // The leader may only be slow, so it gets longer for the next response.
            self.max_silence = (self.max_silence * 2).min(self.parts.options.socket_timeout);
        }
        if matches!(error, PeerError::Closed | PeerError::Refused) {
            // The leader's process may have ended. Metadata responses then wait briefly for the failover. The flag says
            // that no process listens on its port.
            self.parts.lost.lost(self.leader, *error == PeerError::Refused);
        }

        let condition = LEADER_UNREACHABLE.because(error).node(self.leader);
        // A lasting failure needs an operator and is reported at once. A passing one is reported only if it persists.
        let delay = match error {
            PeerError::Misconfigured(_) | PeerError::Unsupported(_) => self.retry.lasting(condition),
            _ => self.retry.passing(condition),
        };
        // The first failure is retried at once, and a change of the partitions ends the wait.
        if self.retry.failures() > 1 {
            tasks::timeout(delay, self.mailbox.changed.notified()).await;
        }
    }

    /// Leaves a partition out of the next fetches, and raises its condition (a problem that is reported to operators)
    /// if it keeps failing. `key` is its topic id and number, and `epoch` is the leader epoch that it follows.
    #[cold]
    pub(super) fn delay_partition(&mut self, key: Key, (partition, epoch): &Followed, error: &PartitionError) {
        let now = self.parts.clock.monotonic();
        // `delay` returns the number of this partition's errors in a row, with which its back-off grows. After that
        // time, the fetch session resumes it at `position`, the end of this replica's log.
        let errors = self.session.delay(&key, partition.position(*epoch), self.parts.options.max_backoff, now);
        // A gap may mean lost records, so it is logged even while there are too few errors for the condition.
        if errors < ERRORS_BEFORE_CONDITION && matches!(error, PartitionError::Gap { .. }) {
            tracing::warn!(target: "replication", %partition, leader = self.leader, %error, "fetching records again");
        }
        if errors < ERRORS_BEFORE_CONDITION {
            return;
        }

        let hint = match error {
            PartitionError::Leader(ErrorCode::TopicAuthorizationFailed) => {
                "; this broker's principal needs ClusterAction"
            }
            PartitionError::Leader(ErrorCode::OffsetMovedToTieredStorage) => "; run `vltava store check` here",
            PartitionError::Gap { .. } => {
                "; run `vltava log verify` on the leader's log. If Apache Kafka leads a formerly compacted topic, lower \
                 min.insync.replicas until its high watermark has passed the gap"
            }
            _ => "",
        };
        let condition = REPLICA_STUCK.because(format_args!("fetching from broker {}: {error}{hint}", self.leader));
        // The condition lasts until the partition's entry is removed from `stuck`.
        let raiser = self.stuck.entry(key).or_insert_with(|| self.parts.conditions.raiser());
        raiser.raise(condition.partition(partition.topic_name(), partition.number()));
    }
}
