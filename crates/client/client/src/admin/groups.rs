//! Lists, describes and deletes groups. All group types use the same result types.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{ErrorCode, NodeId, SharedSort, Str, TopicPartition};
use wire::consumer_group_describe_response as consumer_protocol;
use wire::describe_groups_response as classic_protocol;
use wire::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DeleteGroupsRequest, DescribeGroupsRequest,
    ListGroupsRequest, Message,
};

use super::rounds::{Call, KeyResult, Route, is_coordinator_change, key, key_result};
use super::{Admin, AdminError, Each, Gathered, GroupState};
use crate::cluster::CoordinatorKind;
use crate::join_all::Boxed;

/// The protocol type of consumer groups.
const CONSUMER_PROTOCOL: &str = "consumer";
/// The first version of ListGroups that filters by state, and the first that filters by type.
const STATES_SINCE: i16 = 4;
const TYPES_SINCE: i16 = 5;

/// The type of a group, like Java's `GroupType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum GroupKind {
    /// A classic group, in which one member, the leader, computes the assignment.
    Classic,
    /// A consumer group, in which the coordinator computes the assignment (KIP-848).
    Consumer,
    /// A share group, whose members consume the same partitions together (KIP-932).
    Share,
    /// A streams group, in which the coordinator assigns tasks (KIP-1071).
    Streams,
    /// The broker reported no type, or one that this client does not know.
    Unknown,
}

impl GroupKind {
    /// Returns Kafka's name for the type.
    pub fn name(self) -> &'static str {
        match self {
            GroupKind::Classic => "Classic",
            GroupKind::Consumer => "Consumer",
            GroupKind::Share => "Share",
            GroupKind::Streams => "Streams",
            GroupKind::Unknown => "Unknown",
        }
    }

    fn from_name(name: &str) -> GroupKind {
        use GroupKind::*;
        [Classic, Consumer, Share, Streams]
            .into_iter()
            .find(|kind| kind.name().eq_ignore_ascii_case(name))
            .unwrap_or(Unknown)
    }
}

/// Selects the groups that [`Admin::list_groups`] returns. An empty list matches all groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFilter {
    /// The group states, such as "Stable" or "Empty".
    pub states: Vec<String>,
    /// The group types.
    pub kinds: Vec<GroupKind>,
    /// The protocol types, such as "consumer" or "connect". The client applies this filter.
    pub protocol_types: Vec<String>,
}

/// A group as [`Admin::list_groups`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// The group id.
    pub group_id: String,
    /// The protocol type, such as "consumer" or "connect"; empty for a group that only stores offsets.
    pub protocol_type: String,
    /// The group state; empty if the broker is too old to report it.
    pub state: String,
    /// The group type.
    pub kind: GroupKind,
}

/// A group as [`Admin::describe_groups`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group id.
    pub group_id: String,
    /// The group type.
    pub kind: GroupKind,
    /// The group state, such as "Stable", "Empty" or "PreparingRebalance".
    pub state: String,
    /// The protocol type, such as "consumer" or "connect".
    pub protocol_type: String,
    /// The partition assignor, such as "range" or "uniform".
    pub assignor: String,
    /// The group coordinator; `None` if it changed during the call.
    pub coordinator: Option<NodeId>,
    /// The members.
    pub members: Vec<GroupMember>,
    /// The group epoch (KIP-848); `None` for a classic group.
    pub epoch: Option<i32>,
    /// The epoch of the target assignment (KIP-848); `None` for a classic group.
    pub assignment_epoch: Option<i32>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The member id.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's `client.id`.
    pub client_id: String,
    /// The host that the member connects from.
    pub host: String,
    /// The assigned partitions; empty if the member does not use a consumer protocol, as in a Connect group.
    pub assignment: Vec<TopicPartition>,
    /// The target assignment (KIP-848); `None` in a classic or share group.
    pub target: Option<Vec<TopicPartition>>,
    /// The member epoch (KIP-848); `None` in a classic group.
    pub epoch: Option<i32>,
    /// Whether a member of a consumer group uses the consumer protocol (KIP-848) instead of the classic one; `None` if
    /// the broker does not report it, and in other group types.
    pub upgraded: Option<bool>,
    /// The subscribed topics (KIP-848); empty in a classic group.
    pub subscription: Vec<String>,
    /// The raw metadata from the member's JoinGroup request; empty unless the group is classic.
    pub metadata: Bytes,
}

impl Admin {
    /// Lists the groups that match the filter, sorted by id. Each broker lists the groups that it coordinates, so the
    /// list is incomplete if [`Gathered::failed`] is not empty.
    ///
    /// Java's equivalent is `Admin.listGroups`.
    pub async fn list_groups(&self, filter: &GroupFilter) -> Result<Gathered<GroupListing>, AdminError> {
        self.list_groups_boxed(filter).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn list_groups_boxed<'a>(
        &'a self,
        filter: &'a GroupFilter,
    ) -> Boxed<'a, Result<Gathered<GroupListing>, AdminError>> {
        Box::pin(async move {
            // The closure selects the error codes after which the request is retried.
            let call = Call::new("list_groups", |code| code.is_retriable());
            let build = |_: &[NodeId], version| {
                // `version` is the one that this broker will get. If it lacks a filter's field, the broker would list
                // all groups, so the call fails for that broker instead.
                let is_unsupported = (version < STATES_SINCE && !filter.states.is_empty())
                    || (version < TYPES_SINCE && !filter.kinds.is_empty());
                if is_unsupported {
                    return Err(AdminError::refused(ErrorCode::UnsupportedVersion));
                }
                Ok(ListGroupsRequest {
                    states_filter: filter.states.iter().map(Into::into).collect(),
                    types_filter: filter.kinds.iter().map(|kind| Str::from_static(kind.name())).collect(),
                    ..ListGroupsRequest::default()
                })
            };

            let nodes = self.nodes().await?.into_iter().map(|node| node.id);
            // The keys are the brokers' ids, so `rounds` sends one request to each broker and returns a result for
            // each.
            let outcomes = self.rounds(call, Route::Node(|node| Some(*node)), nodes, build, |nodes, response| {
                let listed = response.groups.into_iter().map(|group| GroupListing {
                    group_id: group.group_id.into(),
                    protocol_type: group.protocol_type.into(),
                    state: group.group_state.into(),
                    kind: GroupKind::from_name(&group.group_type),
                });
                let listed: Vec<GroupListing> = listed.collect();
                // `nodes` has only the broker that has responded. `key_result` is `Err` unless the code is 0, and its
                // `None` stands for the error message, which ListGroups lacks.
                nodes.iter().map(|node| (*node, key_result(response.error_code, None, listed.clone()))).collect()
            });

            let mut gathered = Gathered::of(outcomes.await);
            if !filter.protocol_types.is_empty() {
                gathered.found.retain(|group| filter.protocol_types.contains(&group.protocol_type));
            }
            // This is `sort_by` with less generated code.
            gathered.found.shared_sort_by(|a, b| a.group_id.cmp(&b.group_id));
            Ok(gathered)
        })
    }

    /// Describes groups of any type. A group that does not exist fails with GROUP_ID_NOT_FOUND.
    ///
    /// Java has one method for each type, such as `Admin.describeConsumerGroups`.
    pub async fn describe_groups<N: Into<String>>(
        &self,
        groups: impl IntoIterator<Item = N>,
    ) -> Each<String, GroupDescription> {
        self.describe_groups_boxed(groups.into_iter().map(Into::into).collect()).await
    }

    fn describe_groups_boxed(&self, groups: Vec<String>) -> Boxed<'_, Each<String, GroupDescription>> {
        Box::pin(async move {
            let groups: Vec<String> = groups;
            // Each group type has its own API, and the types are unknown. So each API in turn gets the groups that the
            // earlier ones did not find.
            let mut described = self.describe_consumer_protocol_groups(groups).await;
            let classic = missing(&described);
            if !classic.is_empty() {
                described.extend(self.describe_classic_groups(classic).await);
            }

            // If the streams or the share API does not find a group either, the earlier error stays. A broker without
            // these APIs would otherwise replace GROUP_ID_NOT_FOUND with UNSUPPORTED_VERSION.
            let streams = missing(&described);
            if !streams.is_empty() {
                described.extend(
                    self.describe_streams_as_groups(streams)
                        .await
                        .into_iter()
                        .filter(|(_, result)| !is_missing(result)),
                );
            }
            let shares = missing(&described);
            if !shares.is_empty() {
                described.extend(
                    self.describe_share_groups(&shares).await.into_iter().filter(|(_, result)| !is_missing(result)),
                );
            }

            // The responses do not name the coordinator, but routing the requests has cached it.
            for (group, outcome) in &mut described {
                if let Ok(description) = outcome {
                    description.coordinator = self.cluster().cached_coordinator(CoordinatorKind::Group, group);
                }
            }
            described
        })
    }

    /// Describes groups with ConsumerGroupDescribe, which finds only those of the consumer protocol (KIP-848).
    async fn describe_consumer_protocol_groups(&self, groups: Vec<String>) -> Each<String, GroupDescription> {
        let call = Call::new("describe_groups", is_coordinator_change);
        let build = |groups: &[String], _| {
            let group_ids = groups.iter().map(Into::into).collect();
            Ok(ConsumerGroupDescribeRequest { group_ids, ..ConsumerGroupDescribeRequest::default() })
        };

        // `rounds` sends each group id to its coordinator, and retries after the errors that `call` names.
        // `String::clone` maps a key to its group id.
        self.rounds(call, Route::Coordinator(CoordinatorKind::Group, String::clone), groups, build, |_, response| {
            response.groups.into_iter().map(consumer_group).collect()
        })
        .await
    }

    /// Describes groups with DescribeGroups, which finds only classic groups.
    async fn describe_classic_groups(&self, groups: Vec<String>) -> Each<String, GroupDescription> {
        let call = Call::new("describe_groups", is_coordinator_change);
        let build = |groups: &[String], _| {
            let groups = groups.iter().map(Into::into).collect();
            Ok(DescribeGroupsRequest { groups, ..DescribeGroupsRequest::default() })
        };

        self.rounds(call, Route::Coordinator(CoordinatorKind::Group, String::clone), groups, build, |_, response| {
            response.groups.into_iter().map(classic_group).collect()
        })
        .await
    }

    /// Deletes groups and their offsets. A group with members fails with NON_EMPTY_GROUP.
    ///
    /// Java's equivalent is `Admin.deleteConsumerGroups`.
    pub async fn delete_groups<N: Into<String>>(&self, groups: impl IntoIterator<Item = N>) -> Each<String, ()> {
        self.delete_groups_boxed(groups.into_iter().map(Into::into).collect()).await
    }

    fn delete_groups_boxed(&self, groups: Vec<String>) -> Boxed<'_, Each<String, ()>> {
        Box::pin(async move {
            let call = Call::new("delete_groups", is_coordinator_change);
            let build = |groups: &[String], _| {
                let groups_names = groups.iter().map(Into::into).collect();
                Ok(DeleteGroupsRequest { groups_names, ..DeleteGroupsRequest::default() })
            };
            let groups = groups;
            self.rounds(
                call,
                Route::Coordinator(CoordinatorKind::Group, String::clone),
                groups,
                build,
                |_, response| {
                    let deleted = response.results.into_iter();
                    deleted.map(|result| (result.group_id.into(), key_result(result.error_code, None, ()))).collect()
                },
            )
            .await
        })
    }
}

impl<T> Gathered<T> {
    /// Merges the results of the brokers.
    pub(super) fn of(outcomes: Each<NodeId, Vec<T>>) -> Gathered<T> {
        let mut gathered = Gathered { found: Vec::new(), failed: BTreeMap::new() };
        for (node, outcome) in outcomes {
            match outcome {
                Ok(found) => gathered.found.extend(found),
                Err(error) => drop(gathered.failed.insert(node, error)),
            }
        }
        gathered
    }
}

/// Returns true if the group was not found or its type is not supported, so it may exist as another group type.
fn is_missing(outcome: &Result<GroupDescription, AdminError>) -> bool {
    let code = outcome.as_ref().err().and_then(AdminError::code);
    matches!(code, Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
}

fn missing(described: &Each<String, GroupDescription>) -> Vec<String> {
    described.iter().filter(|(_, outcome)| is_missing(outcome)).map(|(group, _)| group.clone()).collect()
}

/// Converts one group of a ConsumerGroupDescribe response to its id and its result.
fn consumer_group(group: consumer_protocol::Group) -> (String, KeyResult<GroupDescription>) {
    let members = group.members.into_iter().map(|member| {
        let current = member.assignment.topic_partitions;
        let target = member.target_assignment.topic_partitions;
        // `member_type` is -1 if it is unknown, 0 for the classic protocol, and 1 for the consumer protocol.
        GroupMember {
            member_id: member.member_id.into(),
            instance_id: member.instance_id.map(Into::into),
            client_id: member.client_id.into(),
            host: member.client_host.into(),
            assignment: current.iter().flat_map(|topic| keys(&topic.topic_name, &topic.partitions)).collect(),
            target: Some(target.iter().flat_map(|topic| keys(&topic.topic_name, &topic.partitions)).collect()),
            epoch: Some(member.member_epoch),
            upgraded: (member.member_type >= 0).then_some(member.member_type > 0),
            subscription: member.subscribed_topic_names.into_iter().map(Into::into).collect(),
            metadata: Bytes::new(),
        }
    });
    let group_id: String = group.group_id.into();
    let description = GroupDescription {
        group_id: group_id.clone(),
        kind: GroupKind::Consumer,
        state: group.group_state.into(),
        protocol_type: CONSUMER_PROTOCOL.to_owned(),
        assignor: group.assignor_name.into(),
        coordinator: None,
        members: members.collect(),
        epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
    };
    (group_id, key_result(group.error_code, group.error_message.as_ref(), description))
}

/// Converts one group of a DescribeGroups response to its id and its result.
fn classic_group(group: classic_protocol::Group) -> (String, KeyResult<GroupDescription>) {
    // The assignment of another protocol, such as Connect's, has another format and is not decoded.
    let is_consumer = group.protocol_type == CONSUMER_PROTOCOL || group.protocol_type.is_empty();
    let members = group.members.into_iter().map(|member| GroupMember {
        member_id: member.member_id.into(),
        instance_id: member.group_instance_id.map(Into::into),
        client_id: member.client_id.into(),
        host: member.client_host.into(),
        assignment: if is_consumer { assigned(&member.member_assignment) } else { Vec::new() },
        target: None,
        epoch: None,
        upgraded: None,
        subscription: Vec::new(),
        metadata: member.member_metadata,
    });
    let group_id: String = group.group_id.into();
    // Before version 6, DescribeGroups reports this state and no error for a group that does not exist (KIP-1043).
    if group.error_code == 0 && group.group_state == GroupState::Dead.as_str() {
        return (group_id, Err((ErrorCode::GroupIdNotFound, None)));
    }
    // `protocol_data` is the name of the selected protocol, which for consumers is the assignor.
    let description = GroupDescription {
        group_id: group_id.clone(),
        kind: GroupKind::Classic,
        state: group.group_state.into(),
        protocol_type: group.protocol_type.into(),
        assignor: group.protocol_data.into(),
        coordinator: None,
        members: members.collect(),
        epoch: None,
        assignment_epoch: None,
    };
    (group_id, key_result(group.error_code, group.error_message.as_ref(), description))
}

/// Decodes the partitions in a classic member's assignment. The first two bytes are the version. Newer versions only
/// append fields, so they decode as the latest known version.
/// An empty or malformed assignment has no partitions.
fn assigned(assignment: &Bytes) -> Vec<TopicPartition> {
    let Some((version, body)) = assignment.split_first_chunk::<2>() else {
        return Vec::new();
    };
    let version = i16::from_be_bytes(*version).clamp(0, *ConsumerProtocolAssignment::VERSIONS.end());
    let mut reader = wire::Reader::new(assignment.slice_ref(body));
    let decoded = ConsumerProtocolAssignment::decode(&mut reader, version).unwrap_or_default();
    let topics = decoded.assigned_partitions.iter();
    topics.flat_map(|topic| keys(&topic.topic, &topic.partitions)).collect()
}

fn keys(topic: &Str, partitions: &[i32]) -> Vec<TopicPartition> {
    partitions.iter().map(|partition| key(topic, *partition)).collect()
}
