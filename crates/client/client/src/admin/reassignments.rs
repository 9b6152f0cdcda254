//! Partition reassignments and leader elections.

use std::collections::BTreeMap;

use types::{ErrorCode, NodeId, TopicPartition};
use wire::alter_partition_reassignments_request::{Partition, Topic};
use wire::elect_leaders_request::TopicPartition as ElectedTopic;
use wire::list_partition_reassignments_request::Topic as ListedTopic;
use wire::{AlterPartitionReassignmentsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest};

use super::collect::CollectMap;
use super::rounds::{Call, Route, by_topic, is_controller_retry, key, key_result};
use super::{Admin, AdminError, Each, only};
use crate::cluster::error_of;
use crate::join_all::Boxed;

/// The first version of AlterPartitionReassignments that can forbid a change of the replication factor.
const FACTOR_CHECK_SINCE: i16 = 1;

/// A reassignment in progress, like Java's `PartitionReassignment`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// All replicas, including those being added or removed.
    pub replicas: Vec<NodeId>,
    /// The replicas being added.
    pub adding: Vec<NodeId>,
    /// The replicas being removed.
    pub removing: Vec<NodeId>,
}

/// The type of a leader election. The discriminants are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(i8)]
pub enum ElectionType {
    /// Elects the first replica of the assignment, if it is in the ISR.
    Preferred = 0,
    /// Elects any live replica if no in-sync replica is available. Records may be lost.
    Unclean = 1,
}

/// The name of [`Admin::list_partition_reassignments`] in errors.
const LIST_CALL: &str = "list_partition_reassignments";

impl AdminError {
    /// Returns true if [`Admin::list_partition_reassignments`] timed out.
    #[doc(hidden)]
    pub fn is_list_reassignments_timeout(&self) -> bool {
        matches!(self, AdminError::TimedOut { call: LIST_CALL, .. })
    }
}

impl Admin {
    /// Starts reassigning partitions to these replicas, with the preferred leader first (KIP-455). `None` cancels a
    /// reassignment in progress.
    ///
    /// Java's equivalent is `Admin.alterPartitionReassignments`.
    pub async fn alter_partition_reassignments(
        &self,
        targets: impl IntoIterator<Item = (TopicPartition, Option<Vec<NodeId>>)>,
    ) -> Each<TopicPartition, ()> {
        self.alter_partition_reassignments_boxed(targets.into_iter().collect()).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn alter_partition_reassignments_boxed(
        &self,
        targets: Vec<(TopicPartition, Option<Vec<NodeId>>)>,
    ) -> Boxed<'_, Each<TopicPartition, ()>> {
        let may_change_factor = true;
        Box::pin(async move { self.reassign(targets.into_iter().collect_map(), may_change_factor).await })
    }

    /// Reassigns partitions without changing their replication factor. The controller rejects a target with a different
    /// replica count with INVALID_REPLICATION_FACTOR (KIP-860). Apache Kafka before 4.1 does not check this.
    pub async fn move_partitions(
        &self,
        targets: impl IntoIterator<Item = (TopicPartition, Vec<NodeId>)>,
    ) -> Each<TopicPartition, ()> {
        self.move_partitions_boxed(targets.into_iter().collect()).await
    }

    fn move_partitions_boxed(
        &self,
        targets: Vec<(TopicPartition, Vec<NodeId>)>,
    ) -> Boxed<'_, Each<TopicPartition, ()>> {
        Box::pin(async move {
            let may_change_factor = false;
            self.reassign(
                targets.into_iter().map(|(key, replicas)| (key, Some(replicas))).collect_map(),
                may_change_factor,
            )
            .await
        })
    }

    /// Sends AlterPartitionReassignments. The target `None` cancels a reassignment. Unless `may_change_factor` is set,
    /// the controller rejects a target with another number of replicas.
    async fn reassign(
        &self,
        targets: BTreeMap<TopicPartition, Option<Vec<NodeId>>>,
        may_change_factor: bool,
    ) -> Each<TopicPartition, ()> {
        let timeout_ms = self.broker_timeout_ms();
        let build = |keys: &[TopicPartition], version| {
            let topics = by_topic(keys).into_iter().map(|(name, partitions)| {
                let partitions = partitions.into_iter().map(|partition_index| Partition {
                    partition_index,
                    replicas: targets[&key(&name, partition_index)].clone(),
                    ..Partition::default()
                });
                Topic { partitions: partitions.collect(), name: name.clone(), ..Topic::default() }
            });
            // Version 0 lacks the flag and always allows a change, so the flag keeps its default, true.
            Ok(AlterPartitionReassignmentsRequest {
                timeout_ms,
                allow_replication_factor_change: may_change_factor || version < FACTOR_CHECK_SINCE,
                topics: topics.collect(),
                ..Default::default()
            })
        };

        // `rounds` sends the request, retries after a controller change or throttling, and returns a result for each
        // partition.
        let call = Call::new("alter_partition_reassignments", is_controller_retry);
        self.rounds(call, Route::Controller, targets.keys().cloned(), build, |keys, response| {
            // An error of the whole request applies to each of its partitions.
            if let Some(rejection) = error_of(response.error_code, response.error_message.as_ref()) {
                return keys.iter().map(|key| (key.clone(), Err(rejection.clone()))).collect();
            }
            let outcomes = response.responses.iter().flat_map(|topic| {
                topic.partitions.iter().map(|partition| {
                    let outcome = key_result(partition.error_code, partition.error_message.as_ref(), ());
                    (key(&topic.name, partition.partition_index), outcome)
                })
            });
            outcomes.collect()
        })
        .await
    }

    /// Lists the reassignments in progress for these partitions, or for all partitions with `None`. A partition that is
    /// not being reassigned is omitted.
    ///
    /// Java's equivalent is `Admin.listPartitionReassignments`.
    pub async fn list_partition_reassignments(
        &self,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, Reassignment>, AdminError> {
        self.list_partition_reassignments_boxed(partitions).await
    }

    fn list_partition_reassignments_boxed<'a>(
        &'a self,
        partitions: Option<&'a [TopicPartition]>,
    ) -> Boxed<'a, Result<BTreeMap<TopicPartition, Reassignment>, AdminError>> {
        Box::pin(async move {
            let timeout_ms = self.broker_timeout_ms();
            // `build` gets the keys of one request and the request's version. This call has no keys of its own, so it
            // uses the single key `()`, whose result `only` extracts.
            let build = |_: &[()], _| {
                let topics = partitions.map(|partitions| {
                    let topics = by_topic(partitions).into_iter();
                    topics
                        .map(|(name, partition_indexes)| ListedTopic {
                            name,
                            partition_indexes,
                            ..ListedTopic::default()
                        })
                        .collect()
                });
                Ok(ListPartitionReassignmentsRequest { timeout_ms, topics, ..Default::default() })
            };

            let call = Call::new(LIST_CALL, is_controller_retry);
            let outcome = self.rounds(call, Route::Controller, [()], build, |_, response| {
                let moving = response.topics.iter().flat_map(|topic| {
                    topic.partitions.iter().map(|partition| {
                        let reassignment = Reassignment {
                            replicas: partition.replicas.clone(),
                            adding: partition.adding_replicas.clone(),
                            removing: partition.removing_replicas.clone(),
                        };
                        (key(&topic.name, partition.partition_index), reassignment)
                    })
                });
                vec![((), key_result(response.error_code, response.error_message.as_ref(), moving.collect_map()))]
            });
            only(LIST_CALL, outcome.await)
        })
    }

    /// Elects leaders for these partitions, or for all partitions with `None` (KIP-183, KIP-460).
    ///
    /// A listed partition that already has the right leader fails with ELECTION_NOT_NEEDED. With `None`, the result has
    /// only the partitions whose leader changed or whose election failed.
    ///
    /// Java's equivalent is `Admin.electLeaders`.
    pub async fn elect_leaders(
        &self,
        election: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Each<TopicPartition, ()>, AdminError> {
        self.elect_leaders_boxed(election, partitions).await
    }

    fn elect_leaders_boxed<'a>(
        &'a self,
        election: ElectionType,
        partitions: Option<&'a [TopicPartition]>,
    ) -> Boxed<'a, Result<Each<TopicPartition, ()>, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "elect_leaders";
            // The request carries the call's timeout, capped at `request.timeout.ms`.
            let timeout_ms = self.broker_timeout_ms();
            // All partitions go in one request, under the single key `()`, whose result `only` extracts.
            let build = |_: &[()], version| {
                // Version 0 has no election type, and always elects the preferred leader. So an unclean election fails
                // without a request.
                if version == 0 && election == ElectionType::Unclean {
                    return Err(AdminError::refused(ErrorCode::UnsupportedVersion));
                }
                let topic_partitions = partitions.map(|partitions| {
                    let topics = by_topic(partitions).into_iter();
                    topics
                        .map(|(topic, partitions)| ElectedTopic { topic, partitions, ..ElectedTopic::default() })
                        .collect()
                });
                let election_type = election as i8;
                Ok(ElectLeadersRequest {
                    election_type,
                    topic_partitions,
                    timeout_ms,
                    ..ElectLeadersRequest::default()
                })
            };

            // `rounds` sends the request to the controller, and retries after a controller change or throttling.
            let call = Call::new(CALL, is_controller_retry);
            let outcome = self.rounds(call, Route::Controller, [()], build, |_, response| {
                let elected = response.replica_election_results.iter().flat_map(|topic| {
                    topic.partition_result.iter().map(|result| {
                        // `key_result` returns its last argument for the code 0, and otherwise the code and the
                        // message. `rounds` converts only the outer error into an `AdminError`, so a partition's is
                        // converted here.
                        let rejection = |(code, message)| AdminError::Refused { code, message };
                        let outcome =
                            key_result(result.error_code, result.error_message.as_ref(), ()).map_err(rejection);
                        (key(&topic.topic, result.partition_id), outcome)
                    })
                });
                // An error of the whole request, which has no message, fails the call. Otherwise each partition has its
                // own result.
                vec![((), key_result(response.error_code, None, elected.collect_map()))]
            });
            only(CALL, outcome.await)
        })
    }
}
