//! Lists, alters and deletes the committed offsets of groups.

use std::collections::BTreeMap;

use types::{ErrorCode, Offset, Str, TopicPartition};
use wire::offset_commit_request::{Partition as CommitPartition, Topic as CommitTopic};
use wire::offset_delete_request::{Partition as DeletePartition, Topic as DeleteTopic};
use wire::offset_fetch_request::{Group, GroupTopic, OffsetFetchRequestTopic};
use wire::{OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest};

use super::collect::CollectMap;
use super::rounds::{Call, Route, by_topic, is_coordinator_change, key, key_result};
use super::{Admin, AdminError, Each};
use crate::cluster::{CoordinatorKind, error_of};
use crate::group::{CommittedOffset, commit_parts};
use crate::join_all::Boxed;

/// The last versions of OffsetCommit and OffsetFetch that identify topics by name; later ones use topic ids.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 9;
/// The first version of OffsetFetch that supports several groups.
const GROUPS_SINCE: i16 = 8;
/// The first version of OffsetFetch with `require_stable`.
const STABLE_SINCE: i16 = 7;

impl Admin {
    /// Returns the committed offsets of a group for these partitions, or for all partitions with `None`. The result of
    /// a partition without a committed offset is `Ok(None)`.
    ///
    /// Java's equivalent is `Admin.listConsumerGroupOffsets`.
    pub async fn list_group_offsets(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Each<TopicPartition, Option<CommittedOffset>>, AdminError> {
        self.list_group_offsets_boxed(group, partitions, false).await
    }

    /// Like [`Admin::list_group_offsets`], but a partition whose offset is in an unfinished transaction fails with
    /// UNSTABLE_OFFSET_COMMIT (Kafka's `requireStable`).
    pub async fn list_stable_group_offsets(
        &self,
        group: &str,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Each<TopicPartition, Option<CommittedOffset>>, AdminError> {
        self.list_group_offsets_boxed(group, partitions, true).await
    }

    /// The body of both public methods, boxed so that it is compiled once, in this crate. `is_stable` sets
    /// `require_stable`.
    fn list_group_offsets_boxed<'a>(
        &'a self,
        group: &'a str,
        partitions: Option<&'a [TopicPartition]>,
        is_stable: bool,
    ) -> Boxed<'a, Result<Each<TopicPartition, Option<CommittedOffset>>, AdminError>> {
        Box::pin(async move {
            // The call retries the error codes of a coordinator change. Its keys are group ids, one in each request.
            // Its version is limited because the caller names topics, and has no ids for them.
            let call = Call::new("list_group_offsets", is_coordinator_change)
                .at_most(LAST_VERSION_WITH_TOPIC_NAMES)
                .keys_per_request(1);
            let build = |groups: &[String], version| {
                // `by_topic` maps each topic to its partition numbers. Null topics request the offsets of all
                // partitions.
                let topics = partitions.map(by_topic);
                let group_id: Str = groups.first().map(Into::into).unwrap_or_default();
                // A broker without this flag gets the request without it, instead of failing the call.
                let require_stable = is_stable && version >= STABLE_SINCE;
                if version >= GROUPS_SINCE {
                    let topics = topics.map(|topics| {
                        let topics = topics.into_iter();
                        topics
                            .map(|(name, partition_indexes)| GroupTopic {
                                name,
                                partition_indexes,
                                ..GroupTopic::default()
                            })
                            .collect()
                    });
                    let groups = vec![Group { group_id, topics, ..Group::default() }];
                    return Ok(OffsetFetchRequest { groups, require_stable, ..OffsetFetchRequest::default() });
                }

                let topics = topics.map(|topics| {
                    let topics = topics.into_iter();
                    topics
                        .map(|(name, partition_indexes)| OffsetFetchRequestTopic {
                            name,
                            partition_indexes,
                            ..Default::default()
                        })
                        .collect()
                });
                Ok(OffsetFetchRequest { group_id, topics, require_stable, ..OffsetFetchRequest::default() })
            };

            self.for_group(call, group, build, |response: wire::OffsetFetchResponse| {
                let mut found: Each<TopicPartition, Option<CommittedOffset>> = BTreeMap::new();
                // `error_of` and `key_result` turn a code other than 0 into an error. `None` is the error message,
                // which the offset APIs do not have.
                let mut group_error = error_of(response.error_code, None);
                // The broker returns -1 for an unknown leader epoch, and the offset -1 for a partition without a
                // commit.
                let mut add = |topic: &Str, partition, offset, epoch, metadata: Option<Str>, code| {
                    let committed = CommittedOffset {
                        offset,
                        leader_epoch: Some(epoch).filter(|epoch| *epoch >= 0),
                        metadata: metadata.map(Into::into).unwrap_or_default(),
                    };

                    let outcome = key_result(code, None, Some(committed).filter(|committed| committed.offset >= 0));
                    found.insert(key(topic, partition), outcome.map_err(response_error));
                };

                // Before version 8, the topics are at the top level of the response. From then on they are in `groups`.
                // Only one of the two lists is filled.
                for topic in &response.topics {
                    for partition in &topic.partitions {
                        let offset = partition.committed_offset;
                        let epoch = partition.committed_leader_epoch;
                        add(
                            &topic.name,
                            partition.partition_index,
                            offset,
                            epoch,
                            partition.metadata.clone(),
                            partition.error_code,
                        );
                    }
                }

                for group in &response.groups {
                    group_error = group_error.or(error_of(group.error_code, None));
                    for topic in &group.topics {
                        for partition in &topic.partitions {
                            let offset = partition.committed_offset;
                            let epoch = partition.committed_leader_epoch;
                            add(
                                &topic.name,
                                partition.partition_index,
                                offset,
                                epoch,
                                partition.metadata.clone(),
                                partition.error_code,
                            );
                        }
                    }
                }

                // An error of the group fails the call or causes a retry, whereas a partition's error affects only its
                // own entry.
                match group_error {
                    Some(rejection) => Err(rejection),
                    None => Ok(found),
                }
            })
            .await
        })
    }

    /// Returns all committed offsets of several groups, with one request for each coordinator. A partition that the
    /// broker reports with an error is omitted. Brokers before Apache Kafka 3.0 fail with UNSUPPORTED_VERSION.
    pub async fn list_offsets_of_groups(&self, groups: &[String]) -> Each<String, BTreeMap<TopicPartition, Offset>> {
        self.list_offsets_of_groups_boxed(groups).await
    }

    fn list_offsets_of_groups_boxed<'a>(
        &'a self,
        groups: &'a [String],
    ) -> Boxed<'a, Each<String, BTreeMap<TopicPartition, Offset>>> {
        Box::pin(async move {
            let call =
                Call::new("list_offsets_of_groups", is_coordinator_change).at_most(LAST_VERSION_WITH_TOPIC_NAMES);
            let build = |groups: &[String], version: i16| {
                if version < GROUPS_SINCE {
                    return Err(AdminError::refused(ErrorCode::UnsupportedVersion));
                }
                // `topics: None` requests all committed offsets of the group.
                let groups = groups.iter().map(|id| Group { group_id: id.into(), topics: None, ..Group::default() });
                Ok(OffsetFetchRequest { groups: groups.collect(), ..OffsetFetchRequest::default() })
            };

            let read = |_: &[String], response: wire::OffsetFetchResponse| {
                let mut found = Vec::new();
                for group in &response.groups {
                    let mut offsets: BTreeMap<TopicPartition, Offset> = BTreeMap::new();
                    for topic in &group.topics {
                        for partition in topic
                            .partitions
                            .iter()
                            .filter(|partition| partition.error_code == 0 && partition.committed_offset >= 0)
                        {
                            offsets.insert(key(&topic.name, partition.partition_index), partition.committed_offset);
                        }
                    }
                    found.push((group.group_id.as_str().to_owned(), key_result(group.error_code, None, offsets)));
                }
                found
            };

            // `rounds` sends one request to each group coordinator, retries after a coordinator change, and returns a
            // result for each group.
            self.rounds(call, Route::Coordinator(CoordinatorKind::Group, String::clone), groups.to_vec(), build, read)
                .await
        })
    }

    /// Commits offsets for a group. The group must be empty, because members would overwrite the offsets; otherwise the
    /// partitions fail with UNKNOWN_MEMBER_ID. A commit with thousands of offsets is split into several requests.
    ///
    /// Java's equivalent is `Admin.alterConsumerGroupOffsets`.
    pub async fn alter_group_offsets(
        &self,
        group: &str,
        offsets: impl IntoIterator<Item = (TopicPartition, CommittedOffset)>,
    ) -> Result<Each<TopicPartition, ()>, AdminError> {
        self.alter_group_offsets_boxed(group, offsets.into_iter().collect()).await
    }

    fn alter_group_offsets_boxed<'a>(
        &'a self,
        group: &'a str,
        offsets: Vec<(TopicPartition, CommittedOffset)>,
    ) -> Boxed<'a, Result<Each<TopicPartition, ()>, AdminError>> {
        Box::pin(async move {
            // The map sorts the partitions, and keeps only the last offset of a repeated one.
            let offsets: BTreeMap<TopicPartition, CommittedOffset> = offsets.into_iter().collect_map();
            let offsets: Vec<(TopicPartition, CommittedOffset)> = offsets.into_iter().collect();
            let mut outcomes = BTreeMap::new();
            // `commit_parts` splits the offsets so that the coordinator can write each part as one batch. The closure
            // returns an offset's partition and the size of its metadata.
            for part in commit_parts(group, &offsets, |(key, committed)| (key, committed.metadata.len())) {
                match self.commit_part(group, part.iter().cloned().collect_map()).await {
                    Ok(done) => outcomes.extend(done),
                    Err(error) => return fail_remaining(outcomes, offsets.iter().map(|(key, _)| key), error),
                }
            }
            Ok(outcomes)
        })
    }

    /// Commits these offsets with one OffsetCommit request.
    async fn commit_part(
        &self,
        group: &str,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<Each<TopicPartition, ()>, AdminError> {
        let call = Call::new("alter_group_offsets", is_coordinator_change)
            .at_most(LAST_VERSION_WITH_TOPIC_NAMES)
            .keys_per_request(1);
        let build = |groups: &[String], _| {
            let no_leader_epoch = -1;
            let topics = by_topic(offsets.keys()).into_iter().map(|(name, partitions)| {
                let partitions = partitions.into_iter().map(|partition_index| {
                    let committed = &offsets[&key(&name, partition_index)];
                    CommitPartition {
                        partition_index,
                        committed_offset: committed.offset,
                        committed_leader_epoch: committed.leader_epoch.unwrap_or(no_leader_epoch),
                        committed_metadata: Some((&committed.metadata).into()),
                        ..CommitPartition::default()
                    }
                });
                CommitTopic { partitions: partitions.collect(), name: name.clone(), ..CommitTopic::default() }
            });
            Ok(OffsetCommitRequest {
                group_id: groups.first().map(Into::into).unwrap_or_default(),
                // The coordinator accepts a commit without a generation only while the group is empty.
                generation_id_or_member_epoch: -1,
                topics: topics.collect(),
                ..OffsetCommitRequest::default()
            })
        };

        self.for_group(call, group, build, |response: wire::OffsetCommitResponse| {
            // After a coordinator change, the response has the same error for each partition. It is returned as the
            // group's error, so that the call finds the new coordinator and retries.
            let first = response.topics.iter().flat_map(|topic| &topic.partitions).next();
            let coordinator_error = first
                .and_then(|first| error_of(first.error_code, None))
                .filter(|(code, _)| is_coordinator_change(*code));
            if let Some(rejection) = coordinator_error {
                return Err(rejection);
            }
            let outcomes = response.topics.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(|partition| {
                    let outcome = key_result(partition.error_code, None, ()).map_err(response_error);
                    (key(&topic.name, partition.partition_index), outcome)
                })
            });
            Ok(outcomes.collect_map())
        })
        .await
    }

    /// Deletes committed offsets of a group. A partition fails with GROUP_SUBSCRIBED_TO_TOPIC if a member subscribes to
    /// its topic.
    ///
    /// Java's equivalent is `Admin.deleteConsumerGroupOffsets`.
    pub async fn delete_group_offsets(
        &self,
        group: &str,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<Each<TopicPartition, ()>, AdminError> {
        self.delete_group_offsets_boxed(group, partitions.into_iter().collect()).await
    }

    fn delete_group_offsets_boxed<'a>(
        &'a self,
        group: &'a str,
        partitions: Vec<TopicPartition>,
    ) -> Boxed<'a, Result<Each<TopicPartition, ()>, AdminError>> {
        Box::pin(async move {
            let partitions: Vec<TopicPartition> = partitions.into_iter().collect();
            let mut outcomes = BTreeMap::new();
            // Each deletion writes a tombstone, so deletions are split like commits. A tombstone has 0 bytes of
            // metadata.
            for part in commit_parts(group, &partitions, |key| (key, 0)) {
                match self.delete_part(group, part).await {
                    Ok(done) => outcomes.extend(done),
                    Err(error) => return fail_remaining(outcomes, partitions.iter(), error),
                }
            }
            Ok(outcomes)
        })
    }

    /// Deletes the offsets of these partitions with one OffsetDelete request.
    async fn delete_part(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Each<TopicPartition, ()>, AdminError> {
        let call = Call::new("delete_group_offsets", is_coordinator_change).keys_per_request(1);
        let build = |groups: &[String], _| {
            let topics = by_topic(partitions).into_iter().map(|(name, partitions)| DeleteTopic {
                name,
                partitions: partitions.into_iter().map(|partition_index| DeletePartition { partition_index }).collect(),
            });
            let group_id = groups.first().map(Into::into).unwrap_or_default();
            Ok(OffsetDeleteRequest { group_id, topics: topics.collect() })
        };

        self.for_group(call, group, build, |response: wire::OffsetDeleteResponse| {
            if let Some(rejection) = error_of(response.error_code, None) {
                return Err(rejection);
            }
            let outcomes = response.topics.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(|partition| {
                    let outcome = key_result(partition.error_code, None, ()).map_err(response_error);
                    (key(&topic.name, partition.partition_index), outcome)
                })
            });
            Ok(outcomes.collect_map())
        })
        .await
    }

    /// Runs a call for one group on its coordinator.
    /// `build` makes the request from a list with this one group and from the version. An error from `read` is retried
    /// if `call` selects its code.
    pub(super) async fn for_group<R: wire::Request, V: Send + Clone>(
        &self,
        call: Call,
        group: &str,
        build: impl Fn(&[String], i16) -> Result<R, AdminError> + Sync,
        read: impl Fn(R::Response) -> super::rounds::KeyResult<V> + Sync,
    ) -> Result<V, AdminError> {
        // The route takes a function from a key to its group id. Here the key is the group id.
        let route = Route::Coordinator(CoordinatorKind::Group, String::clone);
        let outcomes = self.rounds(call, route, [group.to_owned()], build, |groups, response| {
            let outcome = read(response);
            groups.iter().map(|group| (group.clone(), outcome.clone())).collect()
        });
        outcomes.await.into_values().next().unwrap_or(Err(AdminError::Unanswered(call.name)))
    }
}

/// Builds the result of a call after one of its requests has failed. The outcomes of earlier requests are kept, and the
/// remaining partitions get `error`. If there are no earlier outcomes, the whole call fails.
fn fail_remaining<'a>(
    mut outcomes: Each<TopicPartition, ()>,
    all: impl Iterator<Item = &'a TopicPartition>,
    error: AdminError,
) -> Result<Each<TopicPartition, ()>, AdminError> {
    if outcomes.is_empty() {
        return Err(error);
    }
    for key in all {
        outcomes.entry(key.clone()).or_insert_with(|| Err(error.clone()));
    }
    Ok(outcomes)
}

pub(super) fn response_error((code, message): (ErrorCode, Option<String>)) -> AdminError {
    AdminError::Refused { code, message }
}
