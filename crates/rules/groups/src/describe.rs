//! DescribeGroups (15), versions 0-6: the state of groups and their members.
//!
//! A group that is not there is "Dead"; from version 6 on it is also an error, GROUP_ID_NOT_FOUND.

use bytes::Bytes;
use state_machine::Ticket;
use types::{ErrorCode, Str};

use crate::Answer;
use crate::classic::{ClassicGroup, GroupState};
use crate::coordinator::DecisionContext;

/// A request to describe groups.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeGroups {
    /// The group ids.
    pub group_ids: Vec<Str>,
    /// Version 6 and later: a group that is not there is an error.
    pub reports_missing_group: bool,
}

/// The description of a group.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedGroup {
    /// The group.
    pub group_id: Str,
    /// The error code.
    pub error: ErrorCode,
    /// The error message.
    pub error_message: Option<Str>,
    /// Its state. With an error other than GROUP_ID_NOT_FOUND, the response has "".
    pub state: GroupState,
    /// The group's protocol type.
    pub protocol_type: Str,
    /// The selected protocol, if the group is stable.
    pub protocol_name: Str,
    /// Its members.
    pub members: Vec<DescribedMember>,
}

/// The description of a member.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedMember {
    /// Its id.
    pub member_id: Str,
    /// Its instance id, if it is static.
    pub instance_id: Option<Str>,
    /// The client id of the request that made it a member.
    pub client_id: Str,
    /// The client address of that request.
    pub client_host: Str,
    /// Its metadata for the selected protocol, if the group is stable.
    pub metadata: Bytes,
    /// The member's assignment.
    pub assignment: Bytes,
}

impl DescribedGroup {
    pub(crate) fn failed(group_id: Str, error: ErrorCode) -> DescribedGroup {
        DescribedGroup {
            group_id,
            error,
            error_message: None,
            state: GroupState::Dead,
            protocol_type: Str::EMPTY,
            protocol_name: Str::EMPTY,
            members: Vec::new(),
        }
    }

    /// For DescribeGroups, groups of other types count as missing too.
    fn missing(group_id: Str, is_error: bool, is_other_type: bool) -> DescribedGroup {
        let reason = if is_other_type { "is not a classic group" } else { "not found" };
        let message = is_error.then(|| Str::from(format!("Group {group_id} {reason}.")));
        let error = if is_error { ErrorCode::GroupIdNotFound } else { ErrorCode::None };
        DescribedGroup { error_message: message, ..DescribedGroup::failed(group_id, error) }
    }

    /// Describes a group from its in-memory state.
    fn live(group: &ClassicGroup) -> DescribedGroup {
        // During a rebalance the protocol may change, so only a stable group reports it and its members' metadata.
        let stable_protocol = match group.state() {
            GroupState::Stable => group.protocol_name.clone(),
            _ => None,
        };
        let members = group.members.iter().map(|member| DescribedMember {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: stable_protocol.as_ref().map(|protocol_name| member.metadata(protocol_name)).unwrap_or_default(),
            assignment: member.assignment.clone(),
        });
        DescribedGroup {
            group_id: group.id.clone(),
            error: ErrorCode::None,
            error_message: None,
            state: group.state(),
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            members: members.collect(),
            protocol_name: stable_protocol.unwrap_or_default(),
        }
    }
}

impl DecisionContext<'_> {
    pub(crate) fn describe(&mut self, ticket: Ticket, command: DescribeGroups) {
        let is_error = command.reports_missing_group;
        let groups = command.group_ids.into_iter().map(|group_id| self.describe_group(group_id, is_error)).collect();
        self.answer(ticket, Answer::Describe(groups));
    }

    fn describe_group(&self, group_id: Str, missing_is_error: bool) -> DescribedGroup {
        if let Some(group) = self.soft.groups.get(group_id.as_str()) {
            return DescribedGroup::live(group);
        }
        // A classic group without in-memory state has no members. `failed` only supplies the empty fields.
        match self.durable.groups.get(group_id.as_str()) {
            Some(stored) => DescribedGroup {
                state: GroupState::Empty,
                protocol_type: stored.protocol_type.clone().unwrap_or_default(),
                ..DescribedGroup::failed(group_id, ErrorCode::None)
            },
            None => {
                let is_other_type = self.has_group(&group_id);
                DescribedGroup::missing(group_id, missing_is_error, is_other_type)
            }
        }
    }
}
