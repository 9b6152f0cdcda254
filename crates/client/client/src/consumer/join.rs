//! Joining a classic group: JoinGroup, the leader's assignment, then SyncGroup.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use types::ErrorCode;
use wire::JoinGroupResponse;

use super::assignor::Member;
use super::classic::ClassicTask;
use super::membership::{JoinSpec, Notice};
use super::protocol::{Subscription, assignment_from_bytes, assignment_to_bytes};
use crate::classic_member::MemberError;
use crate::config::AssignmentStrategy;
use crate::coordinator_link::CoordinatorError;
use crate::long_wait::LongWait;

/// The error for group data that is not in the consumer protocol's format.
const MALFORMED: MemberError = MemberError::Rejected(ErrorCode::InconsistentGroupProtocol);

impl ClassicTask {
    /// Joins the group with the topics and the owned partitions in `spec`, retrying as needed. Returns false after an
    /// error that a retry cannot cure. Each outcome reaches the consumer as a `Notice`, at its next poll.
    pub(super) async fn join(&mut self, mut spec: JoinSpec) -> bool {
        let mut failures = 0;
        // Logs a warning once the attempts have failed for a long time.
        let mut wait = LongWait::default();
        // The loop ends with the code and the message of an error that a retry cannot cure.
        let (code, message) = loop {
            match self.attempt(&spec).await {
                Ok(()) => {
                    wait.succeeded();
                    return true;
                }
                // Another rebalance has begun, or the member has just received its id. It joins again at once.
                Err(MemberError::Rebalance) => {}
                // The member has lost its membership, and joins again without the partitions that it owned.
                Err(MemberError::Lost(code)) => {
                    // This clears the member's generation and its last assignment. The member has already cleared its
                    // id if the coordinator does not know it.
                    let reset_id = false;
                    self.reset_membership(reset_id);
                    if !std::mem::take(&mut spec.owned).is_empty() {
                        // Other members own the partitions that this member kept.
                        self.membership.notify(Notice::Lost(code.to_string()));
                    }
                }
                Err(MemberError::Retriable(error)) => {
                    tracing::debug!(group = %self.membership.group, %error, "could not join the group");
                    wait.failed("join the group", &format_args!("{}: {error}", self.membership.group));
                    failures += 1;
                    tokio::time::sleep(self.membership.cluster.retry_backoff(failures)).await;
                }
                Err(MemberError::Rejected(code)) => break (code, None),
                Err(MemberError::Failed(CoordinatorError::NotFound { code, message, .. })) => break (code, message),
                Err(MemberError::Failed(CoordinatorError::Request(error))) => {
                    break (error.code().unwrap_or(ErrorCode::UnknownServerError), Some(error.to_string()));
                }
            }
        };

        let reset_id = true;
        self.reset_membership(reset_id);
        self.membership.notify(Notice::Failed(self.membership.group_error(code, message)));
        false
    }

    /// Runs JoinGroup and SyncGroup once, and passes the assignment to the consumer.
    async fn attempt(&mut self, spec: &JoinSpec) -> Result<(), MemberError> {
        let protocols = self
            .membership
            .config
            .assignment_strategies
            .iter()
            .map(|strategy| self.protocol(*strategy, spec))
            .collect();
        let joined = self.member.join(protocols).await?;

        // The coordinator has chosen one of the assignors that all members support.
        let strategy = joined.protocol_name.as_ref().and_then(|name| AssignmentStrategy::from_name(name));
        let assignments = self.compute_assignment(&joined, strategy.ok_or(MALFORMED)?).await?;
        let partitions = assignment_from_bytes(&self.member.sync(&joined, assignments).await?).ok_or(MALFORMED)?;

        // The sticky assignors claim these partitions in the next join.
        self.last = (partitions.clone(), joined.generation_id);
        // Only the consumer protocol acknowledges assignments by number, so the number is unused here.
        self.membership.notify(Notice::Assigned { number: 0, partitions });
        Ok(())
    }

    /// Returns an assignor's name and the encoded subscription for it: one protocol entry of JoinGroup.
    fn protocol(&self, strategy: AssignmentStrategy, spec: &JoinSpec) -> (&'static str, Bytes) {
        let (previous, generation) = &self.last;
        let subscription = Subscription {
            topics: spec.topics.clone(),
            owned: spec.owned.clone(),
            generation: *generation,
            user_data: strategy.user_data(previous, *generation),
            rack: Some(self.membership.config.client_rack.clone()).filter(|rack| !rack.is_empty()),
        };
        (strategy.name(), subscription.to_bytes())
    }

    /// Computes the assignment if this member is the group leader. Other members return an empty list.
    /// Each entry has a member id and that member's encoded assignment.
    async fn compute_assignment(
        &mut self,
        joined: &JoinGroupResponse,
        strategy: AssignmentStrategy,
    ) -> Result<Vec<(String, Bytes)>, MemberError> {
        // `leader_counts` has the partition counts that the assignment is based on. The consumer starts a rebalance
        // when one changes, but only while it is the group leader.
        *self.membership.shared.leader_counts.lock() = None;
        if joined.leader != joined.member_id {
            return Ok(Vec::new());
        }

        let mut members = Vec::with_capacity(joined.members.len());
        for member in &joined.members {
            members.push(Member {
                id: member.member_id.as_str().to_owned(),
                instance_id: member.group_instance_id.as_ref().map(|id| id.as_str().to_owned()),
                subscription: Subscription::from_bytes(&member.metadata).ok_or(MALFORMED)?,
            });
        }

        let topics: BTreeSet<&str> =
            members.iter().flat_map(|member| &member.subscription.topics).map(String::as_str).collect();
        let topics: Vec<Arc<str>> = topics.into_iter().map(Arc::from).collect();
        // `counts` returns the number of partitions of each topic, and omits the topics that have an error.
        let counts = self.counts(&topics).await.map_err(CoordinatorError::Request)?;
        // A static leader that has restarted must keep the existing assignment (KIP-814), but still watches the topics.
        let assigned = if joined.skip_assignment { Default::default() } else { strategy.assign(&members, &counts) };
        // A missing topic counts as 0 partitions, so that its creation starts a rebalance.
        let watched = topics.iter().map(|topic| (topic.clone(), counts.get(topic).copied().unwrap_or(0)));
        *self.membership.shared.leader_counts.lock() = Some(watched.collect());
        Ok(assigned.into_iter().map(|(member, partitions)| (member, assignment_to_bytes(&partitions))).collect())
    }
}
