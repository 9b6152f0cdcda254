//! Membership of a classic group: one task that joins, hears of the assignment, and sends heartbeats while the program works on
//! its records.
//!
//! ```text
//!            Join                       assignment
//!   Idle ───────────▶ join, sync ─────────────────▶ Member: heartbeats ──▶ "rebalance": asks the consumer to prepare
//!    ▲                    ▲                            │                            │
//!    │                    └──────────── Join ──────────┼────────────────────────────┘
//!    └──── left, fenced, or not polled for max.poll.interval.ms
//! ```
//!
//! The task never joins by itself: partitions are given up while the program polls, and only then does the consumer say `Join`. In
//! between the heartbeats go on, so that the coordinator waits (for `max.poll.interval.ms`, which is the rebalance timeout).

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;
use types::{ErrorCode, TopicPartition};

use super::assignor::PartitionCounts;
use super::membership::{LEAVE_TIMEOUT, Membership, Notice, Order};
use crate::classic_member::{ClassicMember, MemberError};
use crate::cluster::Purpose;
use crate::connection::RequestError;

/// The task.
pub(super) struct ClassicTask {
    pub(super) membership: Membership,
    pub(super) member: ClassicMember,
    /// What this member had last, and since which generation: for the assignors' words.
    pub(super) last: (Vec<TopicPartition>, i32),
}

/// How a stay in the group ended.
enum Stay {
    Ordered(Order),
    Left,
}

impl ClassicTask {
    pub(super) fn new(membership: Membership) -> ClassicTask {
        let config = &membership.config;
        let mut member = membership.link().classic_member("consumer", config.session_timeout, config.max_poll_interval);
        // Commits read the identity. The task sends no heartbeat during a join, so one connection is enough.
        (member.identity, member.heartbeats) = (membership.shared.member.clone(), Purpose::Coordination);
        ClassicTask { membership, member, last: (Vec::new(), -1) }
    }

    /// Runs until the consumer is dropped.
    pub(super) async fn run(mut self, mut orders: mpsc::UnboundedReceiver<Order>) {
        let mut is_member = false;
        loop {
            let order = if is_member {
                match self.stay(&mut orders).await {
                    Some(Stay::Ordered(order)) => order,
                    Some(Stay::Left) => {
                        is_member = false;
                        continue;
                    }
                    None => return,
                }
            } else {
                match orders.recv().await {
                    Some(order) => order,
                    None => return,
                }
            };
            let mut next = Some(order);
            while let Some(order) = next.take() {
                match order {
                    Order::Leave(done) => {
                        self.leave("the consumer is being closed").await;
                        is_member = false;
                        // Who asked and has stopped waiting does not need the answer.
                        let _ = done.send(());
                    }
                    // It was the leader of the group that assigned: the coordinator need not know.
                    Order::Settled(_) => {}
                    Order::Join(mut wish) => {
                        if !is_member {
                            // It was ordered before the consumer heard that it has lost everything.
                            wish.owned.clear();
                        }
                        tokio::select! {
                            biased;
                            joined = self.join(wish) => is_member = joined,
                            // A newer wish takes the place of this one; to leave need not wait for the others.
                            order = orders.recv() => match order {
                                Some(order) => next = Some(order),
                                None => return,
                            },
                        }
                    }
                }
            }
        }
    }

    /// Sends heartbeats until there is something else to do; `None` where the consumer was dropped.
    async fn stay(&mut self, orders: &mut mpsc::UnboundedReceiver<Order>) -> Option<Stay> {
        let mut told = false;
        // The first one goes out at once: a coordinator that keeps its answer back can say at any moment that the group changes.
        let mut next = Instant::now();
        loop {
            tokio::select! {
                biased;
                order = orders.recv() => return order.map(Stay::Ordered),
                () = tokio::time::sleep_until(next) => {}
            }
            if self.membership.is_neglected() {
                self.leave("the consumer was not polled within max.poll.interval.ms").await;
                self.membership
                    .tell(Notice::Lost("the consumer was not polled within `max.poll.interval.ms`".to_owned()));
                return Some(Stay::Left);
            }
            next = Instant::now() + self.membership.config.heartbeat_interval;
            let result = tokio::select! {
                biased;
                order = orders.recv() => return order.map(Stay::Ordered),
                result = self.member.heartbeat() => result,
            };
            match result {
                Ok(()) => {}
                Err(MemberError::Rebalance) => {
                    if !std::mem::replace(&mut told, true) {
                        self.membership.tell(Notice::Rebalance);
                    }
                }
                Err(MemberError::Lost(code)) => {
                    self.forget_membership(false);
                    self.membership.tell(Notice::Lost(code.to_string()));
                    return Some(Stay::Left);
                }
                Err(MemberError::Rejected(
                    code @ (ErrorCode::FencedInstanceId | ErrorCode::GroupAuthorizationFailed),
                )) => {
                    self.forget_membership(true);
                    self.membership.tell(Notice::Failed(self.membership.refused(code, None)));
                    return Some(Stay::Left);
                }
                // The coordinator has moved, loads, or cannot be reached: it is found again and asked soon.
                Err(error) => {
                    if matches!(error, MemberError::Rejected(_)) {
                        self.membership.forget_coordinator();
                    }
                    next = Instant::now()
                        + self.membership.cluster.retry_pause(1).min(self.membership.config.heartbeat_interval);
                }
            }
        }
    }

    /// Is no member any more; `id_too`: the coordinator does not know the id either.
    pub(super) fn forget_membership(&mut self, id_too: bool) {
        self.member.reset(id_too);
        *self.membership.shared.divided.lock() = None;
        self.last.0.clear();
    }

    /// Leaves the group, if it is a member that others should not wait for. A static one keeps its place (KIP-345).
    async fn leave(&mut self, reason: &str) {
        let is_dynamic = self.membership.config.group_instance_id.is_none();
        if is_dynamic {
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.member.leave(reason)).await;
        }
        self.forget_membership(is_dynamic);
    }

    /// The partition counts of topics, as fresh as need be for those that are not known.
    pub(super) async fn counts(&self, topics: &[Arc<str>]) -> Result<PartitionCounts, RequestError> {
        let deadline = Instant::now() + self.membership.cluster.config().request_timeout;
        self.membership.cluster.want_topics(topics, Some(self.membership.cluster.config().metadata_max_age * 2));
        let mut metadata = self.membership.cluster.known_metadata(deadline).await?;
        if topics.iter().any(|topic| metadata.topic(topic).is_none()) {
            metadata = self.membership.cluster.metadata_after(metadata.version, deadline).await?;
        }
        let mut counts = BTreeMap::new();
        for topic in topics {
            if let Some(info) = metadata.topic(topic).filter(|info| info.error == ErrorCode::None) {
                counts.insert(topic.clone(), info.partitions.len());
            }
        }
        Ok(counts)
    }
}
