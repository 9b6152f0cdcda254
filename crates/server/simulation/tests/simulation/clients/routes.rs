//! How a client finds the broker for a request: by Metadata, FindCoordinator and leader hints (KIP-951).

use std::collections::BTreeMap;

use types::{LeaderEpoch, NodeId};
use wire::{FindCoordinatorRequest, MetadataRequest, Request};

use super::{Client, code, is_passing};
use crate::connection::Broken;
use crate::history::NamedPartition;

/// Which broker a request is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    Any,
    Leader(NamedPartition),
    Group(String),
    Transaction(String),
}

/// The broker of each target, with the leader epoch if it is a leader.
#[derive(Default)]
pub(super) struct Routes(BTreeMap<Target, (NodeId, LeaderEpoch)>);

impl Routes {
    pub(super) fn forget(&mut self, broker: NodeId) {
        self.0.retain(|_, route| route.0 != broker);
    }
}

/// A request that clients send.
pub(crate) trait Routed: Request {
    fn target(&self) -> Target;

    /// The error code that says whether the broker was the right one.
    fn error(response: &Self::Response) -> i16;

    /// The new leader that a response names.
    fn hint(_: &Self::Response) -> Option<(NodeId, LeaderEpoch)> {
        None
    }

    /// Can a group coordinator respond without a write?
    fn reads_group() -> bool {
        false
    }
}

impl Client {
    /// The broker for a target, from the cache or from any broker.
    pub(super) async fn route(&mut self, target: &Target) -> Result<NodeId, Broken> {
        if !self.routes.0.contains_key(target) {
            let brokers = self.network.brokers();
            let any = brokers[self.below(brokers.len() as u64) as usize];
            let found = match target {
                Target::Any => Some((any, -1)),
                Target::Leader(place) => self.find_leader(any, place).await,
                Target::Group(key) => self.find_coordinator(any, 0, key).await,
                Target::Transaction(key) => self.find_coordinator(any, 1, key).await,
            };
            self.routes.0.insert(target.clone(), found.filter(|route| route.0 >= 0).ok_or(Broken)?);
        }
        Ok(self.routes.0[target].0)
    }

    /// The epoch of the leader to which the next request for a partition goes.
    pub(super) async fn leader_epoch(&mut self, place: &NamedPartition) -> Option<LeaderEpoch> {
        let target = Target::Leader(place.clone());
        self.route(&target).await.ok()?;
        Some(self.routes.0[&target].1)
    }

    async fn find_leader(&mut self, broker: NodeId, place: &NamedPartition) -> Option<(NodeId, LeaderEpoch)> {
        let topic = wire::metadata_request::Topic { name: Some(place.0.as_str().into()), ..Default::default() };
        let request =
            MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..Default::default() };
        let response = self.exchange(broker, 8, &[request]).await.pop()?;
        let partition = response.topics.first()?.partitions.iter().find(|it| it.partition_index == place.1)?;
        Some((partition.leader_id, partition.leader_epoch))
    }

    async fn find_coordinator(&mut self, broker: NodeId, key_type: i8, key: &str) -> Option<(NodeId, LeaderEpoch)> {
        let request = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
        let response = self.exchange(broker, 3, &[request]).await.pop()?;
        (response.error_code == 0).then_some((response.node_id, -1))
    }

    /// After a retriable error, follows the leader hint or forgets the route.
    pub(super) fn follow<R: Routed>(&mut self, target: &Target, response: &R::Response) {
        if !is_passing(code(R::error(response))) {
            return;
        }
        let Some((_, epoch)) = self.routes.0.remove(target) else { return };
        if let Some(hint) = R::hint(response).filter(|hint| hint.0 >= 0 && hint.1 > epoch) {
            self.history.lock().sometimes("a producer followed a leader hint");
            self.routes.0.insert(target.clone(), hint);
        }
    }
}

/// One row for each request: its target, and the error code of its response.
macro_rules! routed {
    ($($request:ident: |$it:pat_param| $target:expr, |$response:pat_param| $error:expr $(, $more:item)?;)*) => {$(
        impl Routed for wire::$request {
            fn target(&self) -> Target {
                let $it = self;
                $target
            }

            fn error($response: &Self::Response) -> i16 {
                $error
            }

            $($more)?
        }
    )*};
}

fn leader(topic: &str, partition: i32) -> Target {
    Target::Leader((topic.to_owned(), partition))
}

fn group(id: &str) -> Target {
    Target::Group(id.to_owned())
}

fn transaction(id: &str) -> Target {
    Target::Transaction(id.to_owned())
}

routed! {
    ProduceRequest: |it| leader(&it.topic_data[0].name, it.topic_data[0].partition_data[0].index),
        |it| it.responses[0].partition_responses[0].error_code,
        fn hint(response: &Self::Response) -> Option<(NodeId, LeaderEpoch)> {
            let hint = &response.responses[0].partition_responses[0].current_leader;
            Some((hint.leader_id, hint.leader_epoch))
        };
    FetchRequest: |it| leader(&it.topics[0].topic, it.topics[0].partitions[0].partition),
        |it| it.responses.first().map_or(it.error_code, |topic| topic.partitions[0].error_code);
    ListOffsetsRequest: |it| leader(&it.topics[0].name, it.topics[0].partitions[0].partition_index),
        |it| it.topics[0].partitions[0].error_code;
    DeleteRecordsRequest: |it| leader(&it.topics[0].name, it.topics[0].partitions[0].partition_index),
        |it| it.topics[0].partitions[0].error_code;
    OffsetForLeaderEpochRequest: |it| leader(&it.topics[0].topic, it.topics[0].partitions[0].partition),
        |it| it.topics[0].partitions[0].error_code;

    InitProducerIdRequest: |it| it.transactional_id.as_deref().map_or(Target::Any, transaction), |it| it.error_code;
    AddPartitionsToTxnRequest: |it| transaction(&it.v3_and_below_transactional_id),
        |it| it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code;
    AddOffsetsToTxnRequest: |it| transaction(&it.transactional_id), |it| it.error_code;
    EndTxnRequest: |it| transaction(&it.transactional_id), |it| it.error_code;

    TxnOffsetCommitRequest: |it| group(&it.group_id), |it| it.topics[0].partitions[0].error_code;
    OffsetCommitRequest: |it| group(&it.group_id), |it| it.topics[0].partitions[0].error_code;
    ShareGroupHeartbeatRequest: |it| group(&it.group_id), |it| it.error_code;
    AlterShareGroupOffsetsRequest: |it| group(&it.group_id), |it| it.error_code;
    LeaveGroupRequest: |it| group(&it.group_id), |it| it.error_code;
    OffsetFetchRequest: |it| group(&it.group_id), |it| it.error_code, fn reads_group() -> bool { true };
    JoinGroupRequest: |it| group(&it.group_id), |it| it.error_code, fn reads_group() -> bool { true };
    SyncGroupRequest: |it| group(&it.group_id), |it| it.error_code, fn reads_group() -> bool { true };
    HeartbeatRequest: |it| group(&it.group_id), |it| it.error_code, fn reads_group() -> bool { true };
    ConsumerGroupHeartbeatRequest: |it| group(&it.group_id), |it| it.error_code, fn reads_group() -> bool { true };

    MetadataRequest: |_| Target::Any, |_| 0;
    FindCoordinatorRequest: |_| Target::Any, |it| it.error_code;
    CreateTopicsRequest: |_| Target::Any, |it| it.topics[0].error_code;
    DeleteTopicsRequest: |_| Target::Any, |it| it.responses[0].error_code;
    CreateAclsRequest: |_| Target::Any, |it| it.results[0].error_code;
    AlterPartitionReassignmentsRequest: |_| Target::Any, |it| it.error_code;
    ElectLeadersRequest: |_| Target::Any, |it| it.error_code;
    IncrementalAlterConfigsRequest: |_| Target::Any, |it| it.responses[0].error_code;
    UpdateFeaturesRequest: |_| Target::Any, |it| it.error_code;
    DescribeQuorumRequest: |_| Target::Any, |it| it.error_code;
    AddRaftVoterRequest: |_| Target::Any, |it| it.error_code;
    RemoveRaftVoterRequest: |_| Target::Any, |it| it.error_code;
}
