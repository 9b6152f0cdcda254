//! A member by JoinGroup, SyncGroup and Heartbeat. All partitions are given up before a member joins again (the eager protocol).
//!
//! An assignment is only the number of partitions, which is all that the benchmark needs.

use std::thread;
use std::time::{Duration, Instant};

use types::ErrorCode;
use wire::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest, join_group_request,
    sync_group_request,
};

use super::{Farewell, Group, PAUSE};
use crate::failure::Failure;
use crate::raw::connection::Connection;

const JOIN_VERSION: i16 = 5;
const SYNC_VERSION: i16 = 3;
const HEARTBEAT_VERSION: i16 = 3;
const LEAVE_VERSION: i16 = 2;
/// `heartbeat.interval.ms`, `session.timeout.ms` and `max.poll.interval.ms` of Java's client.
const INTERVAL: Duration = Duration::from_secs(3);
const SESSION_TIMEOUT_MS: i32 = 45_000;
const REBALANCE_TIMEOUT_MS: i32 = 300_000;

/// The only member of a group. Its caller decides when it sends a heartbeat.
pub struct SoleMember {
    connection: Connection,
    request: HeartbeatRequest,
}

impl SoleMember {
    /// Joins an empty group through a connection to its coordinator.
    pub fn join(mut connection: Connection, group: &Group) -> Result<SoleMember, Failure> {
        let joined = join(&mut connection, group, group.seat(), &mut String::new())?;
        sync(&mut connection, group, &joined)?.ok_or_else(|| Failure::new("the group has another member"))?;
        Ok(SoleMember { connection, request: heartbeat_request(group, &joined) })
    }

    /// Sends a heartbeat, which must succeed.
    pub fn heartbeat(&mut self) -> Result<(), Failure> {
        let response = self.connection.call(HEARTBEAT_VERSION, &self.request)?;
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => Ok(()),
            code => Err(Failure::new(format!("Heartbeat failed with {code}"))),
        }
    }
}

pub(super) fn serve(
    connection: &mut Connection,
    group: &Group,
    seat: usize,
    farewell: &Farewell,
) -> Result<(), Failure> {
    let mut member_id = String::new();
    while !farewell.is_said() {
        let joined = join(connection, group, seat, &mut member_id)?;
        let Some(count) = sync(connection, group, &joined)? else { continue };
        group.holds(seat, count);
        beat_until_news(connection, group, &joined, farewell)?;
        group.holds(seat, 0);
    }
    Ok(())
}

pub(super) fn leave(connection: &mut Connection, group: &Group, member_id: &str) -> Result<(), Failure> {
    let request =
        LeaveGroupRequest { group_id: group.id.as_str().into(), member_id: member_id.into(), ..Default::default() };
    connection.call(LEAVE_VERSION, &request).map(drop)
}

fn join(
    connection: &mut Connection,
    group: &Group,
    seat: usize,
    member_id: &mut String,
) -> Result<JoinGroupResponse, Failure> {
    loop {
        let protocol = join_group_request::Protocol { name: "count".into(), ..Default::default() };
        let request = JoinGroupRequest {
            group_id: group.id.as_str().into(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            member_id: member_id.as_str().into(),
            protocol_type: "bench".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        let answer = connection.call(JOIN_VERSION, &request)?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => return Ok(answer),
            ErrorCode::MemberIdRequired => {
                *member_id = answer.member_id.as_str().to_owned();
                group.is_called(seat, member_id);
            }
            code if code.is_retriable() => thread::sleep(PAUSE),
            code => return Err(Failure::new(format!("JoinGroup failed with {code}"))),
        }
    }
}

/// How many partitions the member gets; none where the group has moved on.
fn sync(connection: &mut Connection, group: &Group, joined: &JoinGroupResponse) -> Result<Option<usize>, Failure> {
    let count = joined.members.len().max(1);
    let share = |place: usize| group.partitions / count + usize::from(place < group.partitions % count);
    let assignments = joined.members.iter().enumerate().map(|(place, member)| sync_group_request::Assignment {
        member_id: member.member_id.clone(),
        assignment: (share(place) as u32).to_be_bytes().to_vec().into(),
        ..Default::default()
    });
    let request = SyncGroupRequest {
        group_id: group.id.as_str().into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: assignments.collect(),
        ..Default::default()
    };
    let answer = connection.call(SYNC_VERSION, &request)?;
    match ErrorCode::from_code(answer.error_code) {
        ErrorCode::None => {
            let bytes = answer.assignment.first_chunk::<4>();
            Ok(Some(bytes.map_or(0, |bytes| u32::from_be_bytes(*bytes) as usize)))
        }
        ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => Ok(None),
        code => Err(Failure::new(format!("SyncGroup failed with {code}"))),
    }
}

fn heartbeat_request(group: &Group, joined: &JoinGroupResponse) -> HeartbeatRequest {
    HeartbeatRequest {
        group_id: group.id.as_str().into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..Default::default()
    }
}

fn beat_until_news(
    connection: &mut Connection,
    group: &Group,
    joined: &JoinGroupResponse,
    farewell: &Farewell,
) -> Result<(), Failure> {
    let request = heartbeat_request(group, joined);
    // Java's client sends the first heartbeat one interval after it gets its assignment.
    let mut next = Instant::now() + INTERVAL;
    while !farewell.is_said() {
        farewell.rest(next);
        next = Instant::now() + INTERVAL;
        let answer = connection.call(HEARTBEAT_VERSION, &request)?;
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => {}
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => return Ok(()),
            code => return Err(Failure::new(format!("Heartbeat failed with {code}"))),
        }
    }
    Ok(())
}
