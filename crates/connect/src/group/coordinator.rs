//! A member's requests to the group coordinator.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use vltava_client::{ConfigError, CoordinatorError, CoordinatorLink, ErrorCode};
use wire::{HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest};

use crate::WorkerConfig;

const PROTOCOL_TYPE: &str = "connect";
const PROTOCOL: &str = "sessioned";
/// The last version of LeaveGroup that names one member.
const LEAVE_VERSION: i16 = 2;
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a response may take beyond the rebalance timeout.
const JOIN_MARGIN: Duration = Duration::from_secs(5);

/// Why a step of the group protocol has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum GroupError {
    #[error(transparent)]
    Unreachable(#[from] CoordinatorError),
    #[error("the coordinator returned {}{}", .0, remedy(*.0))]
    Code(ErrorCode),
    #[error("a member sent malformed data; only workers may use this `group.id`")]
    Malformed,
    #[error(transparent)]
    Store(#[from] connect_api::Error),
}

fn remedy(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::InconsistentGroupProtocol => "; other clients use this `group.id`, so stop them or choose another",
        ErrorCode::InvalidSessionTimeout => "; set `session.timeout.ms` within the broker's limits",
        ErrorCode::GroupAuthorizationFailed => "; the worker's principal needs Read on the group",
        _ => "",
    }
}

pub(super) struct Coordinator {
    /// For JoinGroup and SyncGroup, which the coordinator delays.
    rebalances: CoordinatorLink,
    heartbeats: CoordinatorLink,
    group: String,
    member_id: Mutex<String>,
    session_timeout: Duration,
    rebalance_timeout: Duration,
}

impl Coordinator {
    pub(super) fn new(config: &WorkerConfig) -> Result<Coordinator, ConfigError> {
        Ok(Coordinator {
            rebalances: CoordinatorLink::new(config.client.clone(), config.group())?,
            heartbeats: CoordinatorLink::new(config.client.clone(), config.group())?,
            group: config.group().to_owned(),
            member_id: Mutex::default(),
            session_timeout: config.session_timeout(),
            rebalance_timeout: config.rebalance_timeout(),
        })
    }

    pub(super) async fn join(&self, metadata: Bytes) -> Result<JoinGroupResponse, GroupError> {
        let protocol = wire::join_group_request::Protocol { name: PROTOCOL.into(), metadata, ..Default::default() };
        let request = JoinGroupRequest {
            group_id: (&self.group).into(),
            session_timeout_ms: self.session_timeout.as_millis() as i32,
            rebalance_timeout_ms: self.rebalance_timeout.as_millis() as i32,
            member_id: self.member_id().into(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![protocol],
            ..JoinGroupRequest::default()
        };
        let response = self.rebalances.send(&request, i16::MAX, self.rebalance_timeout + JOIN_MARGIN).await?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None | ErrorCode::MemberIdRequired => {
                *self.member_id.lock() = response.member_id.as_str().into()
            }
            ErrorCode::UnknownMemberId => self.member_id.lock().clear(),
            _ => {}
        }
        check(&self.rebalances, response.error_code).map(|()| response)
    }

    /// Sends the leader's assignments by member id, and returns this member's.
    pub(super) async fn sync(
        &self,
        joined: &JoinGroupResponse,
        assignments: Vec<(String, Bytes)>,
    ) -> Result<Bytes, GroupError> {
        let assignments = assignments.into_iter().map(|(member, assignment)| wire::sync_group_request::Assignment {
            member_id: member.into(),
            assignment,
            ..Default::default()
        });
        let request = SyncGroupRequest {
            group_id: (&self.group).into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(PROTOCOL.into()),
            assignments: assignments.collect(),
            ..SyncGroupRequest::default()
        };
        let response = self.rebalances.send(&request, i16::MAX, self.rebalance_timeout + JOIN_MARGIN).await?;
        check(&self.rebalances, response.error_code).map(|()| response.assignment)
    }

    pub(super) async fn heartbeat(&self, generation_id: i32) -> Result<(), GroupError> {
        let (group_id, member_id) = ((&self.group).into(), self.member_id().into());
        let request = HeartbeatRequest { group_id, generation_id, member_id, ..HeartbeatRequest::default() };
        // Half the session leaves time to find a new coordinator.
        let response = self.heartbeats.send(&request, i16::MAX, self.session_timeout / 2).await?;
        check(&self.heartbeats, response.error_code)
    }

    /// If the request fails, the session's timeout removes the member.
    pub(super) async fn leave(&self) {
        let (group_id, member_id) = ((&self.group).into(), self.member_id());
        if !member_id.is_empty() {
            let request = LeaveGroupRequest { group_id, member_id: member_id.into(), ..LeaveGroupRequest::default() };
            let leaving = self.heartbeats.send(&request, LEAVE_VERSION, LEAVE_TIMEOUT);
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, leaving).await;
        }
    }

    fn member_id(&self) -> String {
        self.member_id.lock().clone()
    }
}

fn check(link: &CoordinatorLink, code: i16) -> Result<(), GroupError> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code @ (ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) => {
            link.forget();
            Err(GroupError::Code(code))
        }
        code => Err(GroupError::Code(code)),
    }
}
