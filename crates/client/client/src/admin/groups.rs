//! Groups: list, describe, delete. Classic groups and those of KIP-848 look the same to the caller.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{ErrorCode, NodeId, SharedSort, Str, TopicPartition};
use wire::consumer_group_describe_response as new_protocol;
use wire::describe_groups_response as classic_protocol;
use wire::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DeleteGroupsRequest, DescribeGroupsRequest,
    ListGroupsRequest, Message,
};

use super::rounds::{Answer, Call, Route, answer, coordinator_moves, key};
use super::{Admin, AdminError, Each, Gathered};
use crate::cluster::CoordinatorKind;
use crate::together::Boxed;

/// The protocol type of groups of consumers.
const CONSUMER_PROTOCOL: &str = "consumer";
/// The first version of ListGroups that filters by state, and the first that filters by type.
const STATES_SINCE: i16 = 4;
const TYPES_SINCE: i16 = 5;

/// Which protocol a group speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum GroupKind {
    /// Members elect a leader, who assigns.
    Classic,
    /// The broker assigns (KIP-848).
    Consumer,
    /// Members share partitions (KIP-932).
    Share,
    /// Kafka Streams with the broker's assignment (KIP-1071).
    Streams,
    /// The broker did not say.
    Unknown,
}

impl GroupKind {
    /// Kafka's name.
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

/// Which groups are listed; empty lists let everything pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFilter {
    /// In one of these states: "Stable", "Empty", ….
    pub states: Vec<String>,
    /// Of one of these kinds.
    pub kinds: Vec<GroupKind>,
    /// With one of these protocol types: "consumer", "connect", …; filtered by this client.
    pub protocol_types: Vec<String>,
}

/// A group in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    /// Its id.
    pub group_id: String,
    /// What its members are: "consumer", "connect", or nothing for one that only has offsets.
    pub protocol_type: String,
    /// Its state; nothing where the broker is too old to say.
    pub state: String,
    /// Which protocol it speaks.
    pub kind: GroupKind,
}

/// A group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    /// Its id.
    pub group_id: String,
    /// Which protocol it speaks.
    pub kind: GroupKind,
    /// Its state in Kafka's words: "Stable", "Empty", "PreparingRebalance", ….
    pub state: String,
    /// What its members are: "consumer", "connect", ….
    pub protocol_type: String,
    /// Who divides the partitions: "range", "uniform", ….
    pub assignor: String,
    /// The broker that coordinates it; `None` where that moved while it was described.
    pub coordinator: Option<NodeId>,
    /// Its members.
    pub members: Vec<GroupMember>,
    /// How often the group has changed (KIP-848).
    pub epoch: Option<i32>,
    /// For which epoch the present assignment was made (KIP-848).
    pub assignment_epoch: Option<i32>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// The id that the coordinator gave it.
    pub member_id: String,
    /// The id that it gave itself, if it is a static member.
    pub instance_id: Option<String>,
    /// `client.id` of the member.
    pub client_id: String,
    /// The host it is connected from.
    pub host: String,
    /// The partitions it has. Empty where its protocol is not that of consumers.
    pub assignment: Vec<TopicPartition>,
    /// The partitions it shall have (KIP-848).
    pub target: Option<Vec<TopicPartition>>,
    /// How far it has followed the group (KIP-848).
    pub epoch: Option<i32>,
    /// Does it speak the group's own protocol? A member that still speaks the classic one has `false` (KIP-848).
    pub upgraded: Option<bool>,
    /// The topics it has subscribed to (KIP-848).
    pub subscription: Vec<String>,
    /// What it told about itself when it joined, as it stands (classic).
    pub metadata: Bytes,
}

impl Admin {
    /// The groups that all brokers together know of. Each broker lists those it coordinates.
    pub async fn list_groups(&self, filter: &GroupFilter) -> Result<Gathered<GroupListing>, AdminError> {
        self.list_groups_boxed(filter).await
    }

    fn list_groups_boxed<'a>(
        &'a self,
        filter: &'a GroupFilter,
    ) -> Boxed<'a, Result<Gathered<GroupListing>, AdminError>> {
        Box::pin(async move {
            let call = Call::new("list_groups", |code| code.is_retriable());
            let build = |_: &[NodeId], version| {
                let refused = (version < STATES_SINCE && !filter.states.is_empty())
                    || (version < TYPES_SINCE && !filter.kinds.is_empty());
                if refused {
                    return Err(AdminError::refused(ErrorCode::UnsupportedVersion));
                }
                Ok(ListGroupsRequest {
                    states_filter: filter.states.iter().map(Into::into).collect(),
                    types_filter: filter.kinds.iter().map(|kind| Str::from_static(kind.name())).collect(),
                    ..ListGroupsRequest::default()
                })
            };
            let nodes = self.nodes().await?.into_iter().map(|node| node.id);
            let outcomes = self.rounds(call, Route::Node(|node| Some(*node)), nodes, build, |nodes, response| {
                let listed = response.groups.into_iter().map(|group| GroupListing {
                    group_id: group.group_id.into(),
                    protocol_type: group.protocol_type.into(),
                    state: group.group_state.into(),
                    kind: GroupKind::from_name(&group.group_type),
                });
                let listed: Vec<GroupListing> = listed.collect();
                nodes.iter().map(|node| (*node, answer(response.error_code, None, listed.clone()))).collect()
            });
            let mut gathered = Gathered::of(outcomes.await);
            if !filter.protocol_types.is_empty() {
                gathered.found.retain(|group| filter.protocol_types.contains(&group.protocol_type));
            }
            gathered.found.shared_sort_by(|a, b| a.group_id.cmp(&b.group_id));
            Ok(gathered)
        })
    }

    /// Describes groups, whichever protocol they use. A group that does not exist is GROUP_ID_NOT_FOUND.
    pub async fn describe_groups<N: Into<String>>(
        &self,
        groups: impl IntoIterator<Item = N>,
    ) -> Each<String, GroupDescription> {
        self.describe_groups_boxed(groups.into_iter().map(Into::into).collect()).await
    }

    fn describe_groups_boxed(&self, groups: Vec<String>) -> Boxed<'_, Each<String, GroupDescription>> {
        Box::pin(async move {
            let groups: Vec<String> = groups;
            let mut described = self.describe_new_groups(groups).await;
            let classic = missing(&described);
            if !classic.is_empty() {
                described.extend(self.describe_classic_groups(classic).await);
            }
            let streams = missing(&described);
            if !streams.is_empty() {
                described.extend(
                    self.describe_streams_as_groups(streams).await.into_iter().filter(|(_, it)| !is_missing(it)),
                );
            }
            let shares = missing(&described);
            if !shares.is_empty() {
                described
                    .extend(self.describe_share_groups(&shares).await.into_iter().filter(|(_, it)| !is_missing(it)));
            }
            for (group, outcome) in &mut described {
                if let Ok(description) = outcome {
                    description.coordinator = self.cluster().known_coordinator(CoordinatorKind::Group, group);
                }
            }
            described
        })
    }

    async fn describe_new_groups(&self, groups: Vec<String>) -> Each<String, GroupDescription> {
        let call = Call::new("describe_groups", coordinator_moves);
        let build = |groups: &[String], _| {
            let group_ids = groups.iter().map(Into::into).collect();
            Ok(ConsumerGroupDescribeRequest { group_ids, ..ConsumerGroupDescribeRequest::default() })
        };
        self.rounds(call, Route::Coordinator(CoordinatorKind::Group, String::clone), groups, build, |_, response| {
            response.groups.into_iter().map(new_group).collect()
        })
        .await
    }

    async fn describe_classic_groups(&self, groups: Vec<String>) -> Each<String, GroupDescription> {
        let call = Call::new("describe_groups", coordinator_moves);
        let build = |groups: &[String], _| {
            let groups = groups.iter().map(Into::into).collect();
            Ok(DescribeGroupsRequest { groups, ..DescribeGroupsRequest::default() })
        };
        self.rounds(call, Route::Coordinator(CoordinatorKind::Group, String::clone), groups, build, |_, response| {
            response.groups.into_iter().map(classic_group).collect()
        })
        .await
    }

    /// Deletes groups and their offsets. One that has members is NON_EMPTY_GROUP.
    pub async fn delete_groups<N: Into<String>>(&self, groups: impl IntoIterator<Item = N>) -> Each<String, ()> {
        self.delete_groups_boxed(groups.into_iter().map(Into::into).collect()).await
    }

    fn delete_groups_boxed(&self, groups: Vec<String>) -> Boxed<'_, Each<String, ()>> {
        Box::pin(async move {
            let call = Call::new("delete_groups", coordinator_moves);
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
                    deleted.map(|it| (it.group_id.into(), answer(it.error_code, None, ()))).collect()
                },
            )
            .await
        })
    }
}

impl<T> Gathered<T> {
    /// What brokers told, each for itself.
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

/// Whether the group may still exist with another protocol.
fn is_missing(outcome: &Result<GroupDescription, AdminError>) -> bool {
    let code = outcome.as_ref().err().and_then(AdminError::code);
    matches!(code, Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion))
}

fn missing(described: &Each<String, GroupDescription>) -> Vec<String> {
    described.iter().filter(|(_, outcome)| is_missing(outcome)).map(|(group, _)| group.clone()).collect()
}

fn new_group(group: new_protocol::Group) -> (String, Answer<GroupDescription>) {
    let members = group.members.into_iter().map(|member| {
        let current = member.assignment.topic_partitions;
        let target = member.target_assignment.topic_partitions;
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
    (group_id, answer(group.error_code, group.error_message.as_ref(), description))
}

/// Brokers before 3.9 describe a group that does not exist as one that is dead.
const DEAD: &str = "Dead";

fn classic_group(group: classic_protocol::Group) -> (String, Answer<GroupDescription>) {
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
    if group.error_code == 0 && group.group_state == DEAD {
        return (group_id, Err((ErrorCode::GroupIdNotFound, None)));
    }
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
    (group_id, answer(group.error_code, group.error_message.as_ref(), description))
}

/// The partitions in a classic member's assignment. Its first two bytes are the version; the fields that are known stand in front
/// in every version.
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
