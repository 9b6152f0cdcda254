//! Joining: JoinGroup, for the leader the division of the partitions, SyncGroup.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;
use types::ErrorCode;
use wire::join_group_request::Protocol;
use wire::sync_group_request::Assignment;
use wire::{JoinGroupRequest, JoinGroupResponse, SyncGroupRequest};

use super::assignor::Member;
use super::classic::ClassicMember;
use super::membership::{Notice, Wish};
use super::protocol::{Subscription, assignment_from_bytes, assignment_to_bytes};
use crate::cluster::Purpose;
use crate::config::AssignmentStrategy;
use crate::connection::{Connection, RequestError};

/// The protocol type of groups of consumers.
const CONSUMER: &str = "consumer";

/// Why an attempt to join came to nothing.
enum Refusal {
    /// At once: the coordinator has given an id, or wants everybody again.
    Now,
    /// After a pause.
    Later,
    /// As somebody new.
    Anew,
    /// Never.
    Never(ErrorCode, Option<String>),
}

impl ClassicMember {
    /// Joins, whatever it takes; `false` where the group does not take this member.
    pub(super) async fn join(&mut self, mut wish: Wish) -> bool {
        let mut failures = 0;
        loop {
            let refusal = match self.attempt(&wish).await {
                Ok(()) => return true,
                Err(refusal) => refusal,
            };
            match refusal {
                Refusal::Now => {}
                Refusal::Anew => {
                    self.forget_membership(true);
                    if !std::mem::take(&mut wish.owned).is_empty() {
                        // What it kept belongs to others now.
                        self.membership.tell(Notice::Lost("the coordinator does not know this member".to_owned()));
                    }
                }
                Refusal::Later => {
                    failures += 1;
                    tokio::time::sleep(self.membership.cluster.retry_pause(failures)).await;
                }
                Refusal::Never(code, message) => {
                    self.forget_membership(true);
                    self.membership.tell(Notice::Failed(self.membership.refused(code, message)));
                    return false;
                }
            }
        }
    }

    async fn attempt(&mut self, wish: &Wish) -> Result<(), Refusal> {
        let deadline = Instant::now() + self.membership.cluster.config().request_timeout;
        let connection = match self.membership.coordinator(Purpose::Coordination, deadline).await {
            Ok(connection) => connection,
            Err(Err((code, message))) if !code.is_retriable() => return Err(Refusal::Never(code, message)),
            Err(Ok(error)) => return Err(self.lost(&error)),
            Err(_) => return Err(Refusal::Later),
        };
        let joined = self.join_group(&connection, wish).await?;
        let strategy = joined.protocol_name.as_ref().and_then(|name| AssignmentStrategy::from_name(name));
        let Some(strategy) = strategy else {
            return Err(Refusal::Never(ErrorCode::InconsistentGroupProtocol, None));
        };
        let assignments = self.divide(&joined, strategy).await?;
        let assigned = self.sync_group(&connection, &joined, assignments).await?;
        let Some(partitions) = assignment_from_bytes(&assigned) else {
            return Err(Refusal::Never(ErrorCode::InconsistentGroupProtocol, None));
        };
        self.last = (partitions.clone(), joined.generation_id);
        self.membership.tell(Notice::Assigned { number: 0, partitions });
        Ok(())
    }

    async fn join_group(&mut self, connection: &Connection, wish: &Wish) -> Result<JoinGroupResponse, Refusal> {
        let member = self.membership.member();
        let milliseconds = |time: std::time::Duration| i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        let request = JoinGroupRequest {
            group_id: (&self.membership.group).into(),
            session_timeout_ms: milliseconds(self.membership.config.session_timeout),
            rebalance_timeout_ms: milliseconds(self.membership.config.max_poll_interval),
            member_id: (&member.member_id).into(),
            group_instance_id: member.group_instance_id.as_ref().map(Into::into),
            protocol_type: CONSUMER.into(),
            protocols: self.membership.config.assignment_strategies.iter().map(|it| self.protocol(*it, wish)).collect(),
            ..JoinGroupRequest::default()
        };
        let answer = connection.ask_within(&request, self.join_patience()).await;
        let answer = answer.map_err(|error| self.lost(&error))?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {
                let mut member = self.membership.shared.member.lock();
                member.member_id = answer.member_id.as_str().to_owned();
                member.generation_id = answer.generation_id;
                Ok(answer)
            }
            ErrorCode::MemberIdRequired => {
                self.membership.shared.member.lock().member_id = answer.member_id.as_str().to_owned();
                Err(Refusal::Now)
            }
            code => Err(self.refusal(code)),
        }
    }

    fn protocol(&self, strategy: AssignmentStrategy, wish: &Wish) -> Protocol {
        let (had, generation) = &self.last;
        let subscription = Subscription {
            topics: wish.topics.clone(),
            owned: wish.owned.clone(),
            generation: *generation,
            user_data: strategy.user_data(had, *generation),
            rack: Some(self.membership.config.client_rack.clone()).filter(|rack| !rack.is_empty()),
        };
        Protocol { name: strategy.name().into(), metadata: subscription.to_bytes(), ..Protocol::default() }
    }

    /// The leader's work: who gets what. Everybody else has nothing to say.
    async fn divide(
        &mut self,
        joined: &JoinGroupResponse,
        strategy: AssignmentStrategy,
    ) -> Result<Vec<Assignment>, Refusal> {
        *self.membership.shared.divided.lock() = None;
        if joined.leader != joined.member_id {
            return Ok(Vec::new());
        }
        let mut members = Vec::with_capacity(joined.members.len());
        for member in &joined.members {
            let Some(subscription) = Subscription::from_bytes(&member.metadata) else {
                return Err(Refusal::Never(ErrorCode::InconsistentGroupProtocol, None));
            };
            members.push(Member {
                id: member.member_id.as_str().to_owned(),
                instance_id: member.group_instance_id.as_ref().map(|id| id.as_str().to_owned()),
                subscription,
            });
        }
        let topics: BTreeSet<&str> =
            members.iter().flat_map(|member| &member.subscription.topics).map(String::as_str).collect();
        let topics: Vec<Arc<str>> = topics.into_iter().map(Arc::from).collect();
        let counts = self.counts(&topics).await.map_err(|error| self.lost(&error))?;
        let assigned = if joined.skip_assignment { Default::default() } else { strategy.assign(&members, &counts) };
        let watched = topics.iter().map(|topic| (topic.clone(), counts.get(topic).copied().unwrap_or(0)));
        *self.membership.shared.divided.lock() = Some(watched.collect());
        let assignments = assigned.into_iter().map(|(member, partitions)| Assignment {
            member_id: member.into(),
            assignment: assignment_to_bytes(&partitions),
            ..Assignment::default()
        });
        Ok(assignments.collect())
    }

    async fn sync_group(
        &mut self,
        connection: &Connection,
        joined: &JoinGroupResponse,
        assignments: Vec<Assignment>,
    ) -> Result<Bytes, Refusal> {
        let instance = self.membership.shared.member.lock().group_instance_id.clone();
        let request = SyncGroupRequest {
            group_id: (&self.membership.group).into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            group_instance_id: instance.map(Into::into),
            protocol_type: Some(CONSUMER.into()),
            protocol_name: joined.protocol_name.clone(),
            assignments,
            ..SyncGroupRequest::default()
        };
        let answer = connection.ask_within(&request, self.join_patience()).await;
        let answer = answer.map_err(|error| self.lost(&error))?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => Ok(answer.assignment),
            code => Err(self.refusal(code)),
        }
    }

    fn refusal(&self, code: ErrorCode) -> Refusal {
        use ErrorCode::{
            CoordinatorLoadInProgress, CoordinatorNotAvailable, IllegalGeneration, NotCoordinator, RebalanceInProgress,
            UnknownMemberId,
        };
        match code {
            RebalanceInProgress => Refusal::Now,
            UnknownMemberId | IllegalGeneration => Refusal::Anew,
            NotCoordinator | CoordinatorNotAvailable => {
                self.membership.forget_coordinator();
                Refusal::Later
            }
            CoordinatorLoadInProgress => Refusal::Later,
            code if code.is_retriable() => Refusal::Later,
            code => Refusal::Never(code, None),
        }
    }

    fn lost(&self, error: &RequestError) -> Refusal {
        tracing::debug!(group = %self.membership.group, %error, "could not join the group");
        self.membership.forget_coordinator();
        if error.is_retriable() {
            return Refusal::Later;
        }
        Refusal::Never(error.code().unwrap_or(ErrorCode::UnknownServerError), Some(error.to_string()))
    }
}
