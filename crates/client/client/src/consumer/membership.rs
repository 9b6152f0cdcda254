//! The parts common to both group protocols: the messages between a consumer and its membership task, and the task's
//! access to the coordinator.
//!
//! The task is in `classic.rs` or `reconciler.rs`. It sends heartbeats while the application processes records. It
//! never changes the assignment: only a poll does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use types::{ErrorCode, TopicPartition};

use super::Event;
use super::assignor::PartitionCounts;
use super::error::{CommitError, ConsumerError};
use crate::cluster::{Cluster, CoordinatorKind};
use crate::config::ConsumerConfig;
use crate::coordinator_link::CoordinatorLink;
use crate::group::ConsumerGroupMetadata;

/// The timeout for leaving the group. If it elapses, the coordinator removes the member at the session timeout.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A command from the consumer to the membership task.
#[derive(Debug)]
pub(super) enum Command {
    /// Join the group, or update the subscription.
    Join(JoinSpec),
    /// The consumer has applied the assignment with this number. Only the consumer protocol uses this.
    Applied(u64),
    /// Leave the group. The sender completes when the request has finished or timed out.
    Leave(oneshot::Sender<()>),
}

/// The subscription that a consumer sends when it joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct JoinSpec {
    /// The subscribed topics.
    pub(super) topics: Vec<String>,
    /// The subscription pattern, if the coordinator may resolve it.
    pub(super) pattern: Option<String>,
    /// The partitions that the member keeps during the rebalance. Classic protocol only.
    pub(super) owned: Vec<TopicPartition>,
}

/// An event that changes the assignment at the next poll. All variants except `Revoked` come from the membership task.
#[derive(Debug)]
pub(super) enum Notice {
    /// The commit for the revocation with this serial number has finished.
    Revoked(u64, Result<(), CommitError>),
    /// The group is rebalancing: revoke partitions, then rejoin.
    Rebalance,
    /// A new assignment. The consumer acknowledges it with `number`.
    Assigned { number: u64, partitions: Vec<TopicPartition> },
    /// The group has removed this member.
    Lost(String),
    /// The coordinator has rejected this member.
    Failed(ConsumerError),
}

/// The state that the consumer and its membership task share.
#[derive(Debug)]
pub(super) struct Shared {
    /// The member's id and generation.
    pub(super) member: Arc<Mutex<ConsumerGroupMetadata>>,
    /// How often the membership has ended. A change fails the commits that were queued before it. Consumer protocol
    /// only.
    pub(super) ended_memberships: Arc<AtomicI32>,
    /// When the last poll ended.
    last_poll: Mutex<Instant>,
    polling: AtomicBool,
    /// On the group leader, the partition counts that the assignment used. A change triggers a rebalance.
    pub(super) leader_counts: Mutex<Option<PartitionCounts>>,
}

impl Shared {
    pub(super) fn new(config: &ConsumerConfig, group: &str) -> Shared {
        let mut member = ConsumerGroupMetadata::new(group);
        member.group_instance_id.clone_from(&config.group_instance_id);
        Shared {
            member: Arc::new(Mutex::new(member)),
            ended_memberships: Arc::default(),
            last_poll: Mutex::new(Instant::now()),
            polling: AtomicBool::new(false),
            leader_counts: Mutex::new(None),
        }
    }

    /// Marks the application as polling until the guard is dropped.
    pub(super) fn start_polling(self: &Arc<Shared>) -> Polling {
        self.polling.store(true, Ordering::Release);
        Polling(self.clone())
    }

    /// How long the application has not polled. It is zero during a poll, however long that waits.
    fn idle(&self) -> Duration {
        if self.polling.load(Ordering::Acquire) { Duration::ZERO } else { self.last_poll.lock().elapsed() }
    }
}

/// A guard that exists while the application polls.
pub(super) struct Polling(Arc<Shared>);

impl Drop for Polling {
    fn drop(&mut self) {
        // The time is stored before the flag is cleared, so that `idle` never sees the end of the previous poll.
        *self.0.last_poll.lock() = Instant::now();
        self.0.polling.store(false, Ordering::Release);
    }
}

/// The membership task's access to the coordinator and to the consumer. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    pub(super) cluster: Cluster,
    pub(super) config: Arc<ConsumerConfig>,
    pub(super) group: Arc<str>,
    pub(super) shared: Arc<Shared>,
    pub(super) events: mpsc::UnboundedSender<Event>,
}

impl Membership {
    /// Sends a notice to the consumer, which acts on it during a poll.
    pub(super) fn notify(&self, notice: Notice) {
        // The consumer may have been dropped.
        let _ = self.events.send(Event::Group(notice));
    }

    /// The member's current id and generation.
    pub(super) fn member(&self) -> ConsumerGroupMetadata {
        self.shared.member.lock().clone()
    }

    /// Whether the application has not polled for `max.poll.interval.ms`.
    pub(super) fn poll_interval_exceeded(&self) -> bool {
        self.shared.idle() > self.config.max_poll_interval
    }

    /// Returns a handle that finds the group's coordinator and sends requests to it.
    pub(super) fn link(&self) -> CoordinatorLink {
        CoordinatorLink { cluster: self.cluster.clone(), group: self.group.clone() }
    }

    pub(super) fn invalidate_coordinator(&self) {
        self.cluster.invalidate_coordinator(CoordinatorKind::Group, &self.group);
    }

    pub(super) fn group_error(&self, code: ErrorCode, message: Option<String>) -> ConsumerError {
        ConsumerError::Group { group: (*self.group).to_owned(), code, message }
    }
}
