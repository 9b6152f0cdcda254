//! ConsumerGroupDescribe (69), versions 0-1: describes groups of the consumer protocol and their members.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::group::ConsumerGroup;
use super::member::{ConsumerMember, partitions_of};
use super::partitions::Partitions;
use super::state::ConsumerGroupState;
use crate::Answer;
use crate::coordinator::DecisionContext;

/// A request to describe groups.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeConsumerGroups {
    /// The group ids.
    pub group_ids: Vec<Str>,
}

/// The description of a group.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerGroupDescription {
    /// The group.
    pub group_id: Str,
    /// The error code.
    pub error: ErrorCode,
    /// The error message.
    pub error_message: Option<Str>,
    /// Its state; `Dead` if the description has an error.
    pub state: ConsumerGroupState,
    /// Its epoch.
    pub epoch: i32,
    /// The group epoch for which its target assignment was computed.
    pub target_epoch: i32,
    /// The assignor that it uses.
    pub assignor: Str,
    /// Its members.
    pub members: Vec<ConsumerMemberDescription>,
}

/// The description of a member.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerMemberDescription {
    /// Its id.
    pub member_id: Str,
    /// Its metadata and state.
    pub member: ConsumerMember,
    /// Its partitions, including those that it has not revoked yet.
    pub assigned: Partitions,
    /// Its target assignment.
    pub target: Partitions,
}

impl ConsumerGroupDescription {
    pub(crate) fn failed(group_id: Str, error: ErrorCode, error_message: Option<Str>) -> ConsumerGroupDescription {
        ConsumerGroupDescription {
            group_id,
            error,
            error_message,
            state: ConsumerGroupState::Dead,
            epoch: 0,
            target_epoch: 0,
            assignor: Str::EMPTY,
            members: Vec::new(),
        }
    }
}

impl DecisionContext<'_> {
    pub(crate) fn describe_consumers(&mut self, ticket: Ticket, command: DescribeConsumerGroups) {
        let described = command.group_ids.into_iter().map(|group_id| match self.consumer_group(&group_id) {
            Some(group) => self.describe_consumer_group(group_id, group),
            None => {
                // `has_group` also finds groups of the other types.
                let known = self.has_group(&group_id);
                let message = if known {
                    format!("Group {group_id} is not a consumer group.")
                } else {
                    format!("Group {group_id} not found.")
                };
                ConsumerGroupDescription::failed(group_id, ErrorCode::GroupIdNotFound, Some(Str::from(message)))
            }
        });
        let described = described.collect();
        self.answer(ticket, Answer::DescribeConsumers(described));
    }

    fn describe_consumer_group(&self, group_id: Str, group: &ConsumerGroup) -> ConsumerGroupDescription {
        // The configured default applies only if no member prefers an assignor. Otherwise the one that most members
        // prefer does. `soft` is the state that the coordinator keeps only in memory, including the groups' configs.
        let default_assignor = self.soft.options.of_group(&group_id).default_assignor().name();
        let members = group.members().map(|(id, member)| ConsumerMemberDescription {
            member_id: id.clone(),
            member: member.clone(),
            assigned: owned_partitions(member),
            target: group.target(id).cloned().unwrap_or_default(),
        });
        ConsumerGroupDescription {
            group_id,
            error: ErrorCode::None,
            error_message: None,
            state: group.state(),
            epoch: group.epoch,
            target_epoch: group.target_epoch,
            assignor: group.preferred_assignor().cloned().unwrap_or_else(|| Str::from_static(default_assignor)),
            members: members.collect(),
        }
    }
}

/// A member is responsible for a partition until it has confirmed the revocation.
fn owned_partitions(member: &ConsumerMember) -> Partitions {
    let mut owned = partitions_of(&member.assigned);
    for (topic, numbers) in &member.revoking {
        owned.entry(*topic).or_default().extend(numbers.keys());
    }
    owned
}
