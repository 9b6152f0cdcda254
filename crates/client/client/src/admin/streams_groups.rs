//! Describes streams groups (KIP-1071): their topology, their members and the members' tasks.

use std::collections::BTreeSet;

use bytes::Bytes;
use types::{NodeId, Str, TopicPartition};
use wire::StreamsGroupDescribeRequest;
use wire::streams_group_describe_response as response;

use super::rounds::{Call, KeyResult, Route, is_coordinator_change, key_result};
use super::{Admin, Each, GroupDescription, GroupKind, GroupMember};
use crate::cluster::CoordinatorKind;
use crate::join_all::Boxed;

/// The protocol type of streams groups in ListGroups responses.
const PROTOCOL_TYPE: &str = "streams";
/// The default for brokers that report no assignor. They support only this one.
const ASSIGNOR: &str = "sticky";

/// A streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsGroupDescription {
    /// The group id, which is the application id.
    pub group_id: String,
    /// "Empty", "NotReady", "Assigning", "Reconciling" or "Stable".
    pub state: String,
    /// The group coordinator, if known.
    pub coordinator: Option<NodeId>,
    /// The group epoch.
    pub epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The task assignor.
    pub assignor: String,
    /// The epoch of the topology.
    pub topology_epoch: i32,
    /// The subtopologies of the topology.
    pub subtopologies: Vec<StreamsSubtopology>,
    /// The members.
    pub members: Vec<StreamsGroupMember>,
}

/// The topics of one subtopology.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsSubtopology {
    /// The subtopology id.
    pub id: String,
    /// The user topics that the subtopology reads.
    pub source_topics: Vec<String>,
    /// The repartition topics that the subtopology reads.
    pub repartition_source_topics: Vec<String>,
    /// The repartition topics that the subtopology writes.
    pub repartition_sink_topics: Vec<String>,
    /// The changelog topics of the subtopology's state stores.
    pub changelog_topics: Vec<String>,
}

/// A member of a streams group, usually one thread of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsGroupMember {
    /// The member id.
    pub member_id: String,
    /// The member epoch.
    pub epoch: i32,
    /// The `client.id`.
    pub client_id: String,
    /// The host that the member connects from.
    pub host: String,
    /// The process id of the member's instance.
    pub process_id: String,
    /// The host and port at which the instance serves interactive queries.
    pub endpoint: Option<(String, u16)>,
    /// The current tasks.
    pub assignment: StreamsTasks,
    /// The tasks in the target assignment.
    pub target: StreamsTasks,
}

/// Tasks by role, each as a subtopology id with partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsTasks {
    /// The tasks that the member runs.
    pub active: Vec<(String, Vec<i32>)>,
    /// The standby tasks, whose state the member replicates from the changelogs.
    pub standby: Vec<(String, Vec<i32>)>,
}

impl Admin {
    /// Describes streams groups. A group that does not exist, or has a different type, fails with GROUP_ID_NOT_FOUND.
    pub async fn describe_streams_groups<N: Into<String>>(
        &self,
        groups: impl IntoIterator<Item = N>,
    ) -> Each<String, StreamsGroupDescription> {
        self.describe_streams_groups_boxed(groups.into_iter().map(Into::into).collect()).await
    }

    /// The body of `describe_streams_groups`. It is boxed so that it is compiled once, and not in each crate that
    /// awaits it.
    fn describe_streams_groups_boxed(&self, groups: Vec<String>) -> Boxed<'_, Each<String, StreamsGroupDescription>> {
        Box::pin(async move { self.request_streams_groups(groups).await })
    }

    /// Sends StreamsGroupDescribe to the groups' coordinators, and retries the groups whose coordinator has changed.
    async fn request_streams_groups(&self, groups: Vec<String>) -> Each<String, StreamsGroupDescription> {
        let call = Call::new("describe_streams_groups", is_coordinator_change);
        let build = |groups: &[String], _| {
            Ok(StreamsGroupDescribeRequest { group_ids: groups.iter().map(Into::into).collect(), ..Default::default() })
        };

        // `rounds` routes each key to its coordinator. `String::clone` maps a key to the group id, which it already is.
        let route = Route::Coordinator(CoordinatorKind::Group, String::clone);
        let described =
            self.rounds(call, route, groups, build, |_, response| response.groups.into_iter().map(group).collect());
        let mut described = described.await;
        // The response does not name the coordinator, but the routing has just cached it. `flatten` skips the groups
        // that failed.
        for description in described.values_mut().flatten() {
            description.coordinator = self.cluster().cached_coordinator(CoordinatorKind::Group, &description.group_id);
        }
        described
    }

    /// Describes streams groups as consumer groups. A member's assignment consists of the input partitions of its
    /// active tasks.
    pub(super) async fn describe_streams_as_groups(&self, groups: Vec<String>) -> Each<String, GroupDescription> {
        let described = self.request_streams_groups(groups).await;
        // Only a group with members has tasks, so only its topics need to be described.
        let running = described.values().flatten().filter(|group| !group.members.is_empty());
        let topics: BTreeSet<&String> =
            running.flat_map(|description| &description.subtopologies).flat_map(StreamsSubtopology::inputs).collect();
        // A subtopology's task count is the highest partition count of its input topics, so a task's partition may not
        // exist in every input topic.
        let topics = self.describe_topics(topics).await;
        let exists = |topic: &str, partition: i32| match topics.get(topic) {
            Some(Ok(topic)) => usize::try_from(partition).is_ok_and(|partition| partition < topic.partitions.len()),
            // The topic could not be described, so the partition is assumed to exist.
            _ => true,
        };
        described.into_iter().map(|(id, group)| (id, group.map(|group| group.to_group(&exists)))).collect()
    }
}

impl StreamsSubtopology {
    /// The topics that the subtopology reads.
    fn inputs(&self) -> impl Iterator<Item = &String> {
        self.source_topics.iter().chain(&self.repartition_source_topics)
    }
}

impl StreamsGroupDescription {
    /// Converts the group to the description that all group types share. `exists` returns whether a topic has a
    /// partition. The input topics of a subtopology may differ in size, so a task's partition can be missing in some.
    fn to_group(&self, exists: &dyn Fn(&str, i32) -> bool) -> GroupDescription {
        // A task reads the partition with its number in each input topic of its subtopology.
        let partitions = |tasks: &StreamsTasks| {
            let mut found = Vec::new();
            for (id, partitions) in &tasks.active {
                for topic in self
                    .subtopologies
                    .iter()
                    .filter(|subtopology| subtopology.id == *id)
                    .flat_map(StreamsSubtopology::inputs)
                {
                    let existing = partitions.iter().filter(|&&partition| exists(topic, partition));
                    found.extend(existing.map(|&partition| TopicPartition::new(topic.as_str(), partition)));
                }
            }
            found
        };

        // The protocol metadata and `upgraded`, which says whether a member uses the consumer protocol (KIP-848), exist
        // only in consumer and classic groups. All members run the same topology, so each subscribes to all its inputs.
        let members = self.members.iter().map(|member| GroupMember {
            member_id: member.member_id.clone(),
            instance_id: None,
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            assignment: partitions(&member.assignment),
            target: Some(partitions(&member.target)),
            epoch: Some(member.epoch),
            upgraded: None,
            subscription: self.subtopologies.iter().flat_map(StreamsSubtopology::inputs).cloned().collect(),
            metadata: Bytes::new(),
        });

        GroupDescription {
            group_id: self.group_id.clone(),
            kind: GroupKind::Streams,
            state: self.state.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            assignor: self.assignor.clone(),
            coordinator: self.coordinator,
            members: members.collect(),
            epoch: Some(self.epoch),
            assignment_epoch: Some(self.assignment_epoch),
        }
    }
}

/// Reads a current or a target assignment. The generated types differ only in name.
macro_rules! tasks {
    ($assignment:expr) => {
        StreamsTasks {
            active: $assignment
                .active_tasks
                .into_iter()
                .map(|task| (task.subtopology_id.into(), task.partitions))
                .collect(),
            standby: $assignment
                .standby_tasks
                .into_iter()
                .map(|task| (task.subtopology_id.into(), task.partitions))
                .collect(),
        }
    };
}

/// Converts one group of a StreamsGroupDescribe response to its id and result.
fn group(group: response::Group) -> (String, KeyResult<StreamsGroupDescription>) {
    let names = |names: Vec<Str>| names.into_iter().map(Into::into).collect();
    // A group without a topology gets an empty list of subtopologies.
    let topology = group.topology.unwrap_or_default();
    let subtopologies = topology.subtopologies.into_iter().flatten().map(|subtopology| StreamsSubtopology {
        id: subtopology.subtopology_id.into(),
        source_topics: names(subtopology.source_topics),
        repartition_source_topics: subtopology
            .repartition_source_topics
            .into_iter()
            .map(|topic| topic.name.into())
            .collect(),
        repartition_sink_topics: names(subtopology.repartition_sink_topics),
        changelog_topics: subtopology.state_changelog_topics.into_iter().map(|topic| topic.name.into()).collect(),
    });

    let members = group.members.into_iter().map(|member| StreamsGroupMember {
        member_id: member.member_id.into(),
        epoch: member.member_epoch,
        client_id: member.client_id.into(),
        host: member.client_host.into(),
        process_id: member.process_id.into(),
        endpoint: member.user_endpoint.map(|endpoint| (endpoint.host.into(), endpoint.port)),
        assignment: tasks!(member.assignment),
        target: tasks!(member.target_assignment),
    });

    let description = StreamsGroupDescription {
        group_id: group.group_id.into(),
        state: group.group_state.into(),
        // The caller fills this in.
        coordinator: None,
        epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        assignor: group.assignor_name.as_deref().unwrap_or(ASSIGNOR).to_owned(),
        topology_epoch: topology.epoch,
        subtopologies: subtopologies.collect(),
        members: members.collect(),
    };
    (description.group_id.clone(), key_result(group.error_code, group.error_message.as_ref(), description))
}
