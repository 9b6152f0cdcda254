//! What both group protocols have in common: what a consumer and the task of its group say to each other, and how the task
//! reaches the coordinator.
//!
//! The task is that of `classic.rs` or of `reconciler.rs`. It sends heartbeats while the program works on its records, and never
//! changes what is read: that happens only while the program polls.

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

/// How long leaving may take: the session ends by itself afterwards.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// What the consumer asks of the task.
#[derive(Debug)]
pub(super) enum Order {
    /// Become a member, or one with another wish.
    Join(Wish),
    /// The consumer has what it was assigned with this number, and nothing else. Only the consumer protocol needs to know.
    Settled(u64),
    /// Leave; answered when that is done or given up.
    Leave(oneshot::Sender<()>),
}

/// With what a consumer joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Wish {
    /// The topics it wants.
    pub(super) topics: Vec<String>,
    /// The pattern that stands for them, where the coordinator may look for them itself.
    pub(super) pattern: Option<String>,
    /// The partitions it keeps meanwhile; a coordinator that assigns knows them.
    pub(super) owned: Vec<TopicPartition>,
}

/// What changes the assignment at the consumer's next poll. All but the first are told by the task.
#[derive(Debug)]
pub(super) enum Notice {
    /// The offsets of partitions that are given up were committed, or could not be, in the turn with this serial number.
    GivenUp(u64, Result<(), CommitError>),
    /// The group divides its partitions anew: prepare, then join.
    Rebalance,
    /// These partitions are this member's. With the number the consumer says that it has them.
    Assigned { number: u64, partitions: Vec<TopicPartition> },
    /// The group has gone on without this member.
    Lost(String),
    /// The group does not take this member.
    Failed(ConsumerError),
}

/// What task and consumer both know.
#[derive(Debug)]
pub(super) struct Shared {
    /// Who this is in the group.
    pub(super) member: Arc<Mutex<ConsumerGroupMetadata>>,
    /// How often it has ceased to be a member of a group of the consumer protocol.
    pub(super) departures: Arc<AtomicI32>,
    /// When the program polled last.
    last_poll: Mutex<Instant>,
    polling: AtomicBool,
    /// Where this member leads the group: what it divided. Changes of it are a reason to do so again.
    pub(super) divided: Mutex<Option<PartitionCounts>>,
}

impl Shared {
    pub(super) fn new(config: &ConsumerConfig, group: &str) -> Shared {
        let mut member = ConsumerGroupMetadata::new(group);
        member.group_instance_id.clone_from(&config.group_instance_id);
        Shared {
            member: Arc::new(Mutex::new(member)),
            departures: Arc::default(),
            last_poll: Mutex::new(Instant::now()),
            polling: AtomicBool::new(false),
            divided: Mutex::new(None),
        }
    }

    /// The program polls, until the guard is dropped.
    pub(super) fn polls(self: &Arc<Shared>) -> Polling {
        self.polling.store(true, Ordering::Release);
        Polling(self.clone())
    }

    fn idle(&self) -> Duration {
        if self.polling.load(Ordering::Acquire) { Duration::ZERO } else { self.last_poll.lock().elapsed() }
    }
}

/// The program is within a poll.
pub(super) struct Polling(Arc<Shared>);

impl Drop for Polling {
    fn drop(&mut self) {
        *self.0.last_poll.lock() = Instant::now();
        self.0.polling.store(false, Ordering::Release);
    }
}

/// A consumer's way to its coordinator and back. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Membership {
    pub(super) cluster: Cluster,
    pub(super) config: Arc<ConsumerConfig>,
    pub(super) group: Arc<str>,
    pub(super) shared: Arc<Shared>,
    pub(super) events: mpsc::UnboundedSender<Event>,
}

impl Membership {
    pub(super) fn tell(&self, notice: Notice) {
        // A consumer that was dropped does not need it.
        let _ = self.events.send(Event::Group(notice));
    }

    /// Who this is in the group now.
    pub(super) fn member(&self) -> ConsumerGroupMetadata {
        self.shared.member.lock().clone()
    }

    /// Has the program not polled for `max.poll.interval.ms`?
    pub(super) fn is_neglected(&self) -> bool {
        self.shared.idle() > self.config.max_poll_interval
    }

    pub(super) fn link(&self) -> CoordinatorLink {
        CoordinatorLink { cluster: self.cluster.clone(), group: self.group.clone() }
    }

    pub(super) fn forget_coordinator(&self) {
        self.cluster.forget_coordinator(CoordinatorKind::Group, &self.group);
    }

    pub(super) fn refused(&self, code: ErrorCode, message: Option<String>) -> ConsumerError {
        ConsumerError::Group { group: (*self.group).to_owned(), code, message }
    }
}
