//! Share groups (KIP-932): describes them, and lists, sets and deletes their start offsets.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{Offset, Str, TopicPartition};
use wire::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest, alter_share_group_offsets_request as alter,
    delete_share_group_offsets_request as delete, describe_share_group_offsets_request as list,
    describe_share_group_offsets_response as listed, share_group_describe_response as described,
};

use super::group_offsets::response_error;
use super::rounds::{Call, KeyResult, Route, by_topic, is_coordinator_change, key, key_result};
use super::{Admin, AdminError, Each, GroupDescription, GroupKind, GroupMember, OffsetTarget, PlannedOffset};
use crate::cluster::CoordinatorKind;
use crate::join_all::Boxed;

/// Routes the request for a group id to that group's coordinator.
const COORDINATOR: Route<String> = Route::Coordinator(CoordinatorKind::Group, String::clone);

/// The progress of a share group in one partition. The values are unknown until the group's first fetch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareOffset {
    /// The share-partition start offset. Delivery is complete for all records before it, and possibly for some later
    /// ones.
    pub start_offset: Option<Offset>,
    /// The epoch of the leader that last stored the state.
    pub leader_epoch: Option<i32>,
    /// The number of offsets for which delivery is not complete (KIP-1226).
    pub lag: Option<i64>,
}

impl Admin {
    /// Describes share groups. A group that does not exist, or has a different type, fails with GROUP_ID_NOT_FOUND.
    pub async fn describe_share_groups(&self, groups: &[String]) -> Each<String, GroupDescription> {
        self.describe_share_groups_boxed(groups).await
    }

    /// The body of `describe_share_groups`. Like the other `_boxed` methods, it is boxed so that it is compiled once,
    /// and not in each crate that awaits it.
    fn describe_share_groups_boxed<'a>(&'a self, groups: &'a [String]) -> Boxed<'a, Each<String, GroupDescription>> {
        Box::pin(async move {
            let call = Call::new("describe_share_groups", is_coordinator_change);
            let build = |groups: &[String], _| {
                Ok(ShareGroupDescribeRequest {
                    group_ids: groups.iter().map(Into::into).collect(),
                    ..Default::default()
                })
            };

            // `rounds` sends the request from `build` to each coordinator, reads the response with the closure, and
            // retries the groups whose coordinator has changed.
            let found = self.rounds(call, COORDINATOR, groups.to_vec(), build, |_, response| {
                response.groups.into_iter().map(description).collect()
            });
            let mut found = found.await;
            // The response does not name the coordinator, but the routing has just cached it. `flatten` skips the
            // groups that failed.
            for group in found.values_mut().flatten() {
                group.coordinator = self.cluster().cached_coordinator(CoordinatorKind::Group, &group.group_id);
            }
            found
        })
    }

    /// Returns the start offset and lag of a share group in each of its partitions.
    pub async fn list_share_group_offsets(&self, group: &str) -> Result<Each<TopicPartition, ShareOffset>, AdminError> {
        self.list_share_group_offsets_boxed(group).await
    }

    fn list_share_group_offsets_boxed<'a>(
        &'a self,
        group: &'a str,
    ) -> Boxed<'a, Result<Each<TopicPartition, ShareOffset>, AdminError>> {
        Box::pin(async move {
            let mut found = self.list_offsets_of_share_groups(&[group.to_owned()]).await;
            // `Unanswered` means that the response has no result for the group.
            found.remove(group).unwrap_or(Err(AdminError::Unanswered("list_share_group_offsets")))
        })
    }

    /// Like [`Admin::list_share_group_offsets`] for several groups, with one request for each coordinator.
    pub async fn list_offsets_of_share_groups(
        &self,
        groups: &[String],
    ) -> Each<String, Each<TopicPartition, ShareOffset>> {
        self.list_offsets_of_share_groups_boxed(groups).await
    }

    fn list_offsets_of_share_groups_boxed<'a>(
        &'a self,
        groups: &'a [String],
    ) -> Boxed<'a, Each<String, Each<TopicPartition, ShareOffset>>> {
        Box::pin(async move {
            let call = Call::new("list_share_group_offsets", is_coordinator_change);
            let build = |groups: &[String], _| {
                // A null topic list requests all partitions of the group.
                let groups =
                    groups.iter().map(|id| list::Group { group_id: id.into(), topics: None, ..Default::default() });
                Ok(DescribeShareGroupOffsetsRequest { groups: groups.collect(), ..Default::default() })
            };

            self.rounds(call, COORDINATOR, groups.to_vec(), build, |_, response| {
                response.groups.iter().map(offsets).collect()
            })
            .await
        })
    }

    /// Like [`Admin::plan_group_offsets`], with relative targets counted from the start offsets of a share group.
    pub async fn plan_share_group_offsets(
        &self,
        group: &str,
        targets: BTreeMap<TopicPartition, OffsetTarget>,
    ) -> Result<Each<TopicPartition, PlannedOffset>, AdminError> {
        self.plan_share_group_offsets_boxed(group, targets).await
    }

    fn plan_share_group_offsets_boxed<'a>(
        &'a self,
        group: &'a str,
        mut targets: BTreeMap<TopicPartition, OffsetTarget>,
    ) -> Boxed<'a, Result<Each<TopicPartition, PlannedOffset>, AdminError>> {
        Box::pin(async move {
            // `plan_group_offsets` resolves targets to offsets without changing anything, but would count a relative
            // target from a consumer group's committed offset. So relative targets are made absolute here first.
            let is_relative =
                targets.values().any(|target| matches!(target, OffsetTarget::Current | OffsetTarget::ShiftBy(_)));
            // `Each` is a map with a result or an error for each key. `current` has the group's start offsets.
            let mut current = if is_relative { self.list_share_group_offsets(group).await? } else { Each::new() };
            let mut planned = Each::new();

            // A target that cannot be made absolute leaves `targets`, and its error goes straight into the result.
            targets.retain(|partition, target| {
                let start = current.remove(partition).map_or(Ok(None), |found| found.map(|offset| offset.start_offset));
                let absolute = match *target {
                    // Without a start offset, the current position is taken to be the end of the log.
                    OffsetTarget::Current => {
                        start.map(|offset| offset.map_or(OffsetTarget::Latest, OffsetTarget::Offset))
                    }
                    OffsetTarget::ShiftBy(by) => start.and_then(|start| match start {
                        Some(start) => Ok(OffsetTarget::Offset(start.saturating_add(by))),
                        None => Err(AdminError::Invalid("the group has no start offset to shift from".to_owned())),
                    }),
                    other => Ok(other),
                };
                match &absolute {
                    Ok(absolute) => *target = *absolute,
                    Err(error) => drop(planned.insert(partition.clone(), Err(error.clone()))),
                }
                absolute.is_ok()
            });

            planned.extend(self.plan_group_offsets(group, targets).await?);
            Ok(planned)
        })
    }

    /// Sets start offsets and discards the partitions' acknowledgements and delivery counts. A missing group is
    /// created. A group with members fails with NON_EMPTY_GROUP.
    pub async fn alter_share_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Each<TopicPartition, ()>, AdminError> {
        self.alter_share_group_offsets_boxed(group, offsets).await
    }

    fn alter_share_group_offsets_boxed<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a BTreeMap<TopicPartition, Offset>,
    ) -> Boxed<'a, Result<Each<TopicPartition, ()>, AdminError>> {
        Box::pin(async move {
            let call = Call::new("alter_share_group_offsets", is_coordinator_change);
            let build = |_: &[String], _| {
                let topics = by_topic(offsets.keys()).into_iter().map(|(topic_name, partitions)| {
                    let partitions = partitions.into_iter().map(|partition_index| alter::Partition {
                        partition_index,
                        start_offset: offsets[&key(&topic_name, partition_index)],
                        ..Default::default()
                    });
                    alter::Topic { partitions: partitions.collect(), topic_name, ..Default::default() }
                });
                Ok(AlterShareGroupOffsetsRequest {
                    group_id: group.into(),
                    topics: topics.collect(),
                    ..Default::default()
                })
            };

            // `for_group` sends the request to the group's coordinator, and retries it if the closure returns an error
            // that indicates a coordinator change.
            self.for_group(call, group, build, |response: wire::AlterShareGroupOffsetsResponse| {
                let mut results = initial_results(call, offsets.keys());
                for topic in &response.responses {
                    for partition in &topic.partitions {
                        let result = partition_result(partition.error_code, partition.error_message.as_ref(), ())?;
                        results.insert(key(&topic.topic_name, partition.partition_index), result);
                    }
                }
                key_result(response.error_code, response.error_message.as_ref(), results)
            })
            .await
        })
    }

    /// Deletes the state of a share group for whole topics. A group with members fails with NON_EMPTY_GROUP.
    pub async fn delete_share_group_offsets(
        &self,
        group: &str,
        topics: &[String],
    ) -> Result<Each<String, ()>, AdminError> {
        self.delete_share_group_offsets_boxed(group, topics).await
    }

    fn delete_share_group_offsets_boxed<'a>(
        &'a self,
        group: &'a str,
        topics: &'a [String],
    ) -> Boxed<'a, Result<Each<String, ()>, AdminError>> {
        Box::pin(async move {
            let call = Call::new("delete_share_group_offsets", is_coordinator_change);
            let build = |_: &[String], _| {
                let topics = topics.iter().map(|name| delete::Topic { topic_name: name.into(), ..Default::default() });
                Ok(DeleteShareGroupOffsetsRequest {
                    group_id: group.into(),
                    topics: topics.collect(),
                    ..Default::default()
                })
            };

            self.for_group(call, group, build, |response: wire::DeleteShareGroupOffsetsResponse| {
                let mut results = initial_results(call, topics.iter());
                for deleted in &response.responses {
                    let result =
                        key_result(deleted.error_code, deleted.error_message.as_ref(), ()).map_err(response_error);
                    results.insert(deleted.topic_name.to_string(), result);
                }
                key_result(response.error_code, response.error_message.as_ref(), results)
            })
            .await
        })
    }
}

/// Marks each key as missing from the response. The caller overwrites the keys for which the response has a result.
fn initial_results<'a, K: Clone + Ord + 'a>(call: Call, keys: impl Iterator<Item = &'a K>) -> Each<K, ()> {
    keys.map(|key| (key.clone(), Err(AdminError::Unanswered(call.name)))).collect()
}

/// Converts the result of one partition. A share coordinator change becomes the outer error, so that the call retries.
fn partition_result<V>(code: i16, message: Option<&Str>, value: V) -> KeyResult<Result<V, AdminError>> {
    match key_result(code, message, value) {
        Err(error) if is_coordinator_change(error.0) => Err(error),
        result => Ok(result.map_err(response_error)),
    }
}

/// Converts one group of a DescribeShareGroupOffsets response to its id and result. The group and each of its
/// partitions can fail separately.
fn offsets(group: &listed::Group) -> (String, KeyResult<Each<TopicPartition, ShareOffset>>) {
    let mut found = Each::new();
    for topic in &group.topics {
        for partition in &topic.partitions {
            // The response uses -1 for an unknown value.
            let offset = ShareOffset {
                start_offset: (partition.start_offset >= 0).then_some(partition.start_offset),
                leader_epoch: (partition.leader_epoch >= 0).then_some(partition.leader_epoch),
                lag: (partition.lag >= 0).then_some(partition.lag),
            };
            let result =
                key_result(partition.error_code, partition.error_message.as_ref(), offset).map_err(response_error);
            found.insert(key(&topic.topic_name, partition.partition_index), result);
        }
    }
    (group.group_id.to_string(), key_result(group.error_code, group.error_message.as_ref(), found))
}

/// Converts one group of a ShareGroupDescribe response to its id and result.
fn description(group: described::Group) -> (String, KeyResult<GroupDescription>) {
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        // Consumer groups use this type too. The response has no instance id, target assignment, member type
        // (`upgraded`) or classic protocol metadata, so those fields stay empty.
        GroupMember {
            assignment: topics
                .flat_map(|topic| topic.partitions.iter().map(|&index| key(&topic.topic_name, index)))
                .collect(),
            member_id: member.member_id.into(),
            instance_id: None,
            client_id: member.client_id.into(),
            host: member.client_host.into(),
            target: None,
            epoch: Some(member.member_epoch),
            upgraded: None,
            subscription: member.subscribed_topic_names.into_iter().map(Into::into).collect(),
            metadata: Bytes::new(),
        }
    });
    let description = GroupDescription {
        group_id: group.group_id.into(),
        kind: GroupKind::Share,
        state: group.group_state.into(),
        protocol_type: "share".to_owned(),
        assignor: group.assignor_name.into(),
        // The caller fills this in.
        coordinator: None,
        members: members.collect(),
        epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
    };
    (description.group_id.clone(), key_result(group.error_code, group.error_message.as_ref(), description))
}
