//! Membership in a classic group: one task joins, receives the assignment, and sends heartbeats while the application
//! processes records.
//!
//! ```text
//!            Join                       assignment
//!   Idle ───────────▶ join, sync ─────────────────▶ Member: heartbeats ──▶ "rebalance": the consumer is notified
//!    ▲                    ▲                            │                            │
//!    │                    └──────────── Join ──────────┼────────────────────────────┘
//!    └──── left, fenced, or not polled for max.poll.interval.ms
//! ```
//!
//! The task never rejoins on its own. The consumer revokes partitions during a poll, and only then sends `Join`.
//! Heartbeats continue meanwhile, so the coordinator waits for up to the rebalance timeout, `max.poll.interval.ms`.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;
use types::{ErrorCode, TopicPartition};

use super::assignor::PartitionCounts;
use super::membership::{Command, LEAVE_TIMEOUT, Membership, Notice};
use crate::classic_member::{ClassicMember, MemberError};
use crate::cluster::Purpose;
use crate::connection::RequestError;

/// The membership task of the classic protocol.
pub(super) struct ClassicTask {
    /// The state that is shared with the consumer, and the channel for notices to it.
    pub(super) membership: Membership,
    /// Sends the requests of the group protocol.
    pub(super) member: ClassicMember,
    /// The last assignment and its generation, for the assignors' user data.
    pub(super) last: (Vec<TopicPartition>, i32),
}

/// Why the heartbeat loop ended.
enum LoopExit {
    Command(Command),
    Left,
}

impl ClassicTask {
    pub(super) fn new(membership: Membership) -> ClassicTask {
        let config = &membership.config;
        // `max.poll.interval.ms` is the rebalance timeout, because the consumer rejoins only during a poll.
        let mut member = membership.link().classic_member("consumer", config.session_timeout, config.max_poll_interval);
        // The offset committer shares the member id and generation. The task sends no heartbeat during a join, so
        // heartbeats can use the same connection as JoinGroup, which is that of `Purpose::Coordination`.
        member.identity = membership.shared.member.clone();
        member.heartbeats = Purpose::Coordination;
        let no_generation = -1;
        ClassicTask { membership, member, last: (Vec::new(), no_generation) }
    }

    /// Runs until the consumer is dropped.
    pub(super) async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let mut is_member = false;
        loop {
            // A member sends heartbeats while it waits for the next command.
            let command = if is_member {
                match self.heartbeat_loop(&mut commands).await {
                    Some(LoopExit::Command(command)) => command,
                    Some(LoopExit::Left) => {
                        is_member = false;
                        continue;
                    }
                    None => return,
                }
            } else {
                match commands.recv().await {
                    Some(command) => command,
                    None => return,
                }
            };

            let mut next = Some(command);
            while let Some(command) = next.take() {
                match command {
                    Command::Leave(done) => {
                        self.leave("the consumer is being closed").await;
                        is_member = false;
                        // The caller may have stopped waiting.
                        let _ = done.send(());
                    }
                    // The classic protocol does not acknowledge assignments.
                    Command::Applied(_) => {}
                    Command::Join(mut spec) => {
                        if !is_member {
                            // The consumer may have sent this command before it learned that it lost its partitions.
                            spec.owned.clear();
                        }
                        tokio::select! {
                            biased;
                            joined = self.join(spec) => is_member = joined,
                            // A newer command cancels this join, so leaving does not wait for the other members.
                            command = commands.recv() => match command {
                                Some(command) => next = Some(command),
                                None => return,
                            },
                        }
                    }
                }
            }
        }
    }

    /// Sends heartbeats until a command arrives or the membership ends. Returns `None` if the consumer was dropped.
    async fn heartbeat_loop(&mut self, commands: &mut mpsc::UnboundedReceiver<Command>) -> Option<LoopExit> {
        // Every heartbeat reports a rebalance until the member rejoins, but the consumer is notified only once.
        let mut has_notified_rebalance = false;
        // The first heartbeat is sent at once. A Vltava coordinator can delay its response until a rebalance begins,
        // and so reports that without waiting for the next heartbeat.
        let mut next = Instant::now();

        loop {
            tokio::select! {
                biased;
                command = commands.recv() => return command.map(LoopExit::Command),
                () = tokio::time::sleep_until(next) => {}
            }

            if self.membership.poll_interval_exceeded() {
                self.leave("the consumer was not polled within max.poll.interval.ms").await;
                self.membership
                    .notify(Notice::Lost("the consumer was not polled within `max.poll.interval.ms`".to_owned()));
                return Some(LoopExit::Left);
            }

            next = Instant::now() + self.membership.config.heartbeat_interval;
            let result = tokio::select! {
                biased;
                command = commands.recv() => return command.map(LoopExit::Command),
                result = self.member.heartbeat() => result,
            };

            match result {
                Ok(()) => {}
                Err(MemberError::Rebalance) => {
                    if !std::mem::replace(&mut has_notified_rebalance, true) {
                        self.membership.notify(Notice::Rebalance);
                    }
                }
                // The code is UNKNOWN_MEMBER_ID or ILLEGAL_GENERATION, so other members may have the partitions.
                Err(MemberError::Lost(code)) => {
                    // The heartbeat has already cleared the member id if the coordinator does not know it.
                    let reset_id = false;
                    self.reset_membership(reset_id);
                    self.membership.notify(Notice::Lost(code.to_string()));
                    return Some(LoopExit::Left);
                }
                // Another instance has taken over the static id, or an ACL is missing. Joining again would not help, so
                // `Failed` makes each poll return the error until the next subscription.
                Err(MemberError::Rejected(
                    code @ (ErrorCode::FencedInstanceId | ErrorCode::GroupAuthorizationFailed),
                )) => {
                    let reset_id = true;
                    self.reset_membership(reset_id);
                    self.membership.notify(Notice::Failed(self.membership.group_error(code, None)));
                    return Some(LoopExit::Left);
                }
                // Any other error is retried soon. Usually the coordinator has moved, is loading or is unreachable.
                Err(error) => {
                    // After a retriable error, `heartbeat` has already discarded the cached coordinator if that was
                    // needed. After any other rejection, it is discarded here and looked up again.
                    if matches!(error, MemberError::Rejected(_)) {
                        self.membership.invalidate_coordinator();
                    }
                    // The argument 1 selects the initial backoff, so the delay does not grow.
                    next = Instant::now()
                        + self.membership.cluster.retry_backoff(1).min(self.membership.config.heartbeat_interval);
                }
            }
        }
    }

    /// Clears the membership state, and the member id too if `reset_id` is set.
    pub(super) fn reset_membership(&mut self, reset_id: bool) {
        self.member.reset(reset_id);
        // Only the group leader watches the topics' partition counts, and this member is no longer the leader.
        *self.membership.shared.leader_counts.lock() = None;
        // The sticky assignor must not claim the lost partitions in the next join.
        self.last.0.clear();
    }

    /// Leaves the group. A static member sends no LeaveGroup, so that it keeps its assignment (KIP-345).
    async fn leave(&mut self, reason: &str) {
        let is_dynamic = self.membership.config.group_instance_id.is_none();
        if is_dynamic {
            // If the request fails, the coordinator removes the member at the session timeout.
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.member.leave(reason)).await;
        }
        // A static member is still in the group, so it keeps its member id.
        self.reset_membership(is_dynamic);
    }

    /// Returns the partition counts of the topics, refreshing the metadata if a topic is unknown.
    /// A topic that has an error, such as one that does not exist, is omitted.
    pub(super) async fn counts(&self, topics: &[Arc<str>]) -> Result<PartitionCounts, RequestError> {
        let deadline = Instant::now() + self.membership.cluster.config().request_timeout;
        // The topics include those of other members. Twice the maximum age keeps them in the metadata beyond the next
        // periodic refresh, after which the group leader registers them again.
        self.membership.cluster.want_topics(topics, Some(self.membership.cluster.config().metadata_max_age * 2));
        let mut metadata = self.membership.cluster.known_metadata(deadline).await?;
        if topics.iter().any(|topic| metadata.topic(topic).is_none()) {
            // This requests a refresh, and waits for metadata that is newer than this version.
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
