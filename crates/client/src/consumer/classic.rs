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
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use types::{ErrorCode, TopicPartition};
use wire::leave_group_request::Member as LeavingMember;
use wire::{HeartbeatRequest, LeaveGroupRequest};

use super::assignor::PartitionCounts;
use super::membership::{Membership, Notice, Order};
use crate::cluster::Purpose;
use crate::connection::RequestError;
use crate::group::ConsumerGroupMetadata;

/// The first version of LeaveGroup that names members in a list.
const MEMBERS_SINCE: i16 = 3;

/// The task.
pub(super) struct ClassicMember {
    pub(super) membership: Membership,
    /// What this member had last, and since which generation: for the assignors' words.
    pub(super) last: (Vec<TopicPartition>, i32),
}

/// How a stay in the group ended.
enum Stay {
    Ordered(Order),
    Left,
}

impl ClassicMember {
    pub(super) fn new(membership: Membership) -> ClassicMember {
        ClassicMember { membership, last: (Vec::new(), -1) }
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
            let code = tokio::select! {
                order = orders.recv() => return order.map(Stay::Ordered),
                code = self.heartbeat() => code,
            };
            match code {
                Ok(ErrorCode::None) => {}
                Ok(ErrorCode::RebalanceInProgress) => {
                    if !std::mem::replace(&mut told, true) {
                        self.membership.tell(Notice::Rebalance);
                    }
                }
                Ok(code @ (ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration)) => {
                    self.forget_membership(code == ErrorCode::UnknownMemberId);
                    self.membership.tell(Notice::Lost(code.to_string()));
                    return Some(Stay::Left);
                }
                Ok(code @ (ErrorCode::FencedInstanceId | ErrorCode::GroupAuthorizationFailed)) => {
                    self.forget_membership(true);
                    self.membership.tell(Notice::Failed(self.membership.refused(code, None)));
                    return Some(Stay::Left);
                }
                // The coordinator has moved, loads, or cannot be reached: it is found again and asked soon.
                Ok(_) | Err(_) => {
                    self.membership.forget_coordinator();
                    next = Instant::now()
                        + self.membership.cluster.retry_pause(1).min(self.membership.config.heartbeat_interval);
                }
            }
        }
    }

    async fn heartbeat(&self) -> Result<ErrorCode, String> {
        let deadline = Instant::now() + self.membership.cluster.config().request_timeout;
        let connection =
            self.membership.coordinator(Purpose::Coordination, deadline).await.map_err(|error| match error {
                Ok(error) => error.to_string(),
                Err((code, _)) => code.to_string(),
            })?;
        let member = self.membership.member();
        let request = HeartbeatRequest {
            group_id: (&self.membership.group).into(),
            generation_id: member.generation_id,
            member_id: (&member.member_id).into(),
            group_instance_id: member.group_instance_id.as_ref().map(Into::into),
            ..HeartbeatRequest::default()
        };
        let timeout = self.membership.config.session_timeout.min(self.membership.cluster.config().request_timeout);
        let answer = connection.ask_within(&request, timeout).await.map_err(|error| error.to_string())?;
        Ok(ErrorCode::from_code(answer.error_code))
    }

    /// Is no member any more; `id_too`: the coordinator does not know the id either.
    pub(super) fn forget_membership(&mut self, id_too: bool) {
        let mut member = self.membership.shared.member.lock();
        member.generation_id = -1;
        if id_too {
            member.member_id.clear();
        }
        *self.membership.shared.divided.lock() = None;
        self.last.0.clear();
    }

    /// Leaves the group, if it is a member that others should not wait for. A static one keeps its place (KIP-345).
    async fn leave(&mut self, reason: &str) {
        let member = self.membership.member();
        if member.member_id.is_empty() || member.group_instance_id.is_some() {
            self.forget_membership(false);
            return;
        }
        // A join that waits for others would keep it back on its own connection.
        let request = |version| leave_request(&member, version, reason);
        self.membership.take_leave(Purpose::Data, request).await;
        self.forget_membership(true);
    }

    /// How long a join may take: the others have `max.poll.interval.ms` to take part.
    pub(super) fn join_patience(&self) -> Duration {
        let with_others = self.membership.config.max_poll_interval + Duration::from_secs(5);
        with_others.max(self.membership.cluster.config().request_timeout)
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

fn leave_request(member: &ConsumerGroupMetadata, version: i16, reason: &str) -> LeaveGroupRequest {
    let group_id = (&member.group_id).into();
    if version < MEMBERS_SINCE {
        return LeaveGroupRequest { group_id, member_id: (&member.member_id).into(), ..LeaveGroupRequest::default() };
    }
    let leaving = LeavingMember {
        member_id: (&member.member_id).into(),
        group_instance_id: None,
        reason: Some(reason.into()),
        ..LeavingMember::default()
    };
    LeaveGroupRequest { group_id, members: vec![leaving], ..LeaveGroupRequest::default() }
}
