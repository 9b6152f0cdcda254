//! A member of a classic group (Kafka's `AbstractCoordinator`), for the consumer, Connect and Streams.
//!
//! It sends JoinGroup, SyncGroup, Heartbeat and LeaveGroup, keeps the member id and the generation, and classifies
//! errors. The caller supplies subscriptions and assignments as bytes, and decides when to join and to send a
//! heartbeat.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use types::ErrorCode;
use wire::join_group_request::Protocol;
use wire::sync_group_request::Assignment;
use wire::{HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest};

use crate::cluster::Purpose;
use crate::coordinator_link::{CoordinatorError, CoordinatorLink};
use crate::group::ConsumerGroupMetadata;

/// The time added to the rebalance timeout when waiting for a JoinGroup or SyncGroup response.
const JOIN_MARGIN: Duration = Duration::from_secs(5);
/// Vltava's coordinator delays a heartbeat for up to half of this time, regardless of `request.timeout.ms`.
pub(crate) const MIN_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// No upper limit on a request's version: the newest one that both sides support is used.
const NO_VERSION_LIMIT: i16 = i16::MAX;
/// The first version of LeaveGroup that has a list of members.
const LEAVE_LIST_VERSION: i16 = 3;

/// The error of a member's request, classified by the action that the caller must take.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MemberError {
    /// Join again without a delay. The member keeps its assignment until then.
    #[error("the group is rebalancing")]
    Rebalance,
    /// `UNKNOWN_MEMBER_ID` or `ILLEGAL_GENERATION`: other members may have the assignment. Drop it and join again.
    #[error("the coordinator returned {0}")]
    Lost(ErrorCode),
    /// The coordinator has moved, is loading or cannot be reached. Retry after a delay; after SyncGroup, join again.
    #[error("{0}")]
    Retriable(String),
    /// The coordinator rejects the member, and a retry does not help.
    #[error("the coordinator returned {}{}", .0, remedy(*.0))]
    Rejected(ErrorCode),
    /// The request cannot be sent, and a retry does not help.
    #[error(transparent)]
    Failed(CoordinatorError),
}

/// The advice that is appended to the message for this error code, or an empty string.
fn remedy(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::InconsistentGroupProtocol => {
            "; the group's members use another protocol, so stop them or choose another group id"
        }
        ErrorCode::InvalidSessionTimeout => "; set `session.timeout.ms` within the broker's limits",
        ErrorCode::GroupAuthorizationFailed => "; the principal needs Read on the group",
        _ => "",
    }
}

impl From<CoordinatorError> for MemberError {
    fn from(error: CoordinatorError) -> MemberError {
        match &error {
            CoordinatorError::Request(cause) if !cause.is_retriable() => MemberError::Failed(error),
            CoordinatorError::NotFound { code, .. } if !code.is_retriable() => MemberError::Failed(error),
            _ => MemberError::Retriable(error.to_string()),
        }
    }
}

/// A member of a classic group, from [`CoordinatorLink::classic_member`]. Clones are the same member.
#[derive(Clone, Debug)]
pub struct ClassicMember {
    /// Finds the group's coordinator and sends requests to it, without retries.
    link: CoordinatorLink,
    protocol_type: &'static str,
    session_timeout: Duration,
    rebalance_timeout: Duration,
    pub(crate) identity: Arc<Mutex<ConsumerGroupMetadata>>,
    /// The connection for heartbeats. On a separate connection, heartbeats continue while the coordinator delays a
    /// JoinGroup.
    pub(crate) heartbeats: Purpose,
}

impl CoordinatorLink {
    /// Creates a member of this group. It sends nothing before [`ClassicMember::join`].
    pub fn classic_member(
        &self,
        protocol_type: &'static str,
        session_timeout: Duration,
        rebalance_timeout: Duration,
    ) -> ClassicMember {
        let link = self.clone();
        let identity = Arc::new(Mutex::new(ConsumerGroupMetadata::new(&*self.group)));
        ClassicMember {
            link,
            protocol_type,
            session_timeout,
            rebalance_timeout,
            identity,
            heartbeats: Purpose::Heartbeat,
        }
    }
}

impl ClassicMember {
    /// Sets `group.instance.id`, which makes this a static member (KIP-345).
    pub fn with_instance_id(self, id: impl Into<String>) -> ClassicMember {
        self.identity.lock().group_instance_id = Some(id.into());
        self
    }

    /// The current member id and generation.
    pub fn identity(&self) -> ConsumerGroupMetadata {
        self.identity.lock().clone()
    }

    /// Joins with these protocol names and subscriptions, in order of preference. Call [`sync`](Self::sync) next.
    pub async fn join(&self, protocols: Vec<(&str, Bytes)>) -> Result<JoinGroupResponse, MemberError> {
        let millis = |time: Duration| i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        let protocol = |(name, metadata): (&str, Bytes)| Protocol { name: name.into(), metadata, ..Default::default() };
        let member = self.identity();
        let request = JoinGroupRequest {
            group_id: member.group_id.into(),
            session_timeout_ms: millis(self.session_timeout),
            rebalance_timeout_ms: millis(self.rebalance_timeout),
            member_id: member.member_id.into(),
            group_instance_id: member.group_instance_id.map(Into::into),
            protocol_type: self.protocol_type.into(),
            protocols: protocols.into_iter().map(protocol).collect(),
            ..Default::default()
        };

        let response = self.link.send(&request, NO_VERSION_LIMIT, self.join_timeout()).await?;
        // MEMBER_ID_REQUIRED delivers the id with which a new member must join again (KIP-394).
        if matches!(ErrorCode::from_code(response.error_code), ErrorCode::None | ErrorCode::MemberIdRequired) {
            let mut member = self.identity.lock();
            member.member_id = response.member_id.to_string();
            member.generation_id = response.generation_id;
        }
        self.check(response.error_code).map(|()| response)
    }

    /// Sends the leader's assignments by member id, and returns this member's. A follower passes an empty list.
    pub async fn sync(
        &self,
        joined: &JoinGroupResponse,
        assignments: Vec<(String, Bytes)>,
    ) -> Result<Bytes, MemberError> {
        let entry =
            |(id, assignment): (String, _)| Assignment { member_id: id.into(), assignment, ..Default::default() };
        let member = self.identity();
        let request = SyncGroupRequest {
            group_id: member.group_id.into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            group_instance_id: member.group_instance_id.map(Into::into),
            protocol_type: Some(self.protocol_type.into()),
            protocol_name: joined.protocol_name.clone(),
            assignments: assignments.into_iter().map(entry).collect(),
            ..Default::default()
        };

        let response = self.link.send(&request, NO_VERSION_LIMIT, self.join_timeout()).await?;
        self.check(response.error_code).map(|()| response.assignment)
    }

    /// Sends one heartbeat. It may run concurrently with a join; a response about an earlier generation is ignored.
    pub async fn heartbeat(&self) -> Result<(), MemberError> {
        let member = self.identity();
        let request = HeartbeatRequest {
            group_id: (&member.group_id).into(),
            generation_id: member.generation_id,
            member_id: (&member.member_id).into(),
            group_instance_id: member.group_instance_id.as_ref().map(Into::into),
            ..Default::default()
        };
        // Waiting at most half the session timeout leaves time to find a new coordinator.
        let timeout = self.link.request_timeout().max(MIN_HEARTBEAT_TIMEOUT).min(self.session_timeout / 2);
        let response = self.link.send_on(self.heartbeats, &request, NO_VERSION_LIMIT, timeout).await?;
        let current = self.identity();
        // If a join has completed meanwhile, the response is about the earlier generation. A negative generation means
        // that the member was reset instead, and then the response still counts.
        if current != member && current.generation_id >= 0 { Ok(()) } else { self.check(response.error_code) }
    }

    /// Leaves the group, even if this is a static member. If this fails, the session timeout removes the member.
    pub async fn leave(&self, reason: &str) -> Result<(), MemberError> {
        let member = self.identity();
        // Without a member id, the member has never joined or has already left. A static member can still be removed
        // by its instance id.
        if member.member_id.is_empty() && member.group_instance_id.is_none() {
            return Ok(());
        }

        let mut request = LeaveGroupRequest { group_id: member.group_id.into(), ..Default::default() };
        let version = self.link.version::<LeaveGroupRequest>(NO_VERSION_LIMIT).await?;
        if version < LEAVE_LIST_VERSION {
            request.member_id = member.member_id.into();
        } else {
            request.members.push(wire::leave_group_request::Member {
                // If another process has joined with the same instance id, this member id no longer matches, which
                // keeps the request from removing that process.
                member_id: member.member_id.into(),
                group_instance_id: member.group_instance_id.map(Into::into),
                reason: Some(reason.into()),
                ..Default::default()
            });
        }

        // A delayed JoinGroup may block the connection that `send` uses, so this takes the one for ordinary requests.
        let response = self.link.send_on(Purpose::Data, &request, version, self.link.request_timeout()).await?;
        // Only the top-level error is checked, and not the one that the response has for each listed member.
        let clears_member_id = true;
        self.check(response.error_code).map(|()| self.reset(clears_member_id))
    }

    /// Marks this member as being outside the group, which generation -1 stands for. Without its member id, it joins
    /// next as a new member.
    pub(crate) fn reset(&self, clears_member_id: bool) {
        let mut member = self.identity.lock();
        member.generation_id = -1;
        if clears_member_id {
            member.member_id.clear();
        }
    }

    /// The timeout for JoinGroup and SyncGroup, which the coordinator delays for up to the rebalance timeout.
    fn join_timeout(&self) -> Duration {
        self.link.request_timeout().max(self.rebalance_timeout.saturating_add(JOIN_MARGIN))
    }

    /// Classifies the error code of a response. It also resets a member that the group has dropped, and discards a
    /// cached coordinator that may have moved.
    fn check(&self, code: i16) -> Result<(), MemberError> {
        match ErrorCode::from_code(code) {
            ErrorCode::None => Ok(()),
            ErrorCode::RebalanceInProgress | ErrorCode::MemberIdRequired => Err(MemberError::Rebalance),
            code @ (ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration) => {
                // After ILLEGAL_GENERATION the id is still in the group, and a rebalance would wait for it.
                self.reset(code == ErrorCode::UnknownMemberId);
                Err(MemberError::Lost(code))
            }
            code if code.is_retriable() => {
                // A coordinator that is loading is the right one. After any other error, look it up again.
                if code != ErrorCode::CoordinatorLoadInProgress {
                    self.link.forget();
                }
                Err(MemberError::Retriable(format!("the coordinator returned {code}")))
            }
            code => Err(MemberError::Rejected(code)),
        }
    }
}
