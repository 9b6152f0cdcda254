//! The cluster, its brokers and replica placement. A request that would change something names a missing resource.

use wire::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, DescribeLogDirsRequest, DescribeQuorumRequest,
    ElectLeadersRequest, ListPartitionReassignmentsRequest, UnregisterBrokerRequest, UpdateFeaturesRequest,
    alter_partition_reassignments_request, alter_replica_log_dirs_request, describe_quorum_request,
    elect_leaders_request, update_features_request,
};

use super::PARTITIONS;
use crate::rights::question::{Question, in_version};
use crate::rights::things::Things;

pub fn describe_log_dirs(_: &Things) -> Question {
    in_version(4, DescribeLogDirsRequest { topics: None, ..Default::default() })
}

pub fn alter_replica_log_dirs(it: &Things) -> Question {
    let topic = alter_replica_log_dirs_request::Topic {
        name: it.topic.clone(),
        partitions: PARTITIONS.into(),
        ..Default::default()
    };
    let dir = alter_replica_log_dirs_request::Dir {
        path: "/no-such-place".into(),
        topics: vec![topic],
        ..Default::default()
    };
    in_version(2, AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() })
}

pub fn elect_leaders(it: &Things) -> Question {
    let topic = elect_leaders_request::TopicPartition {
        topic: it.topic.clone(),
        partitions: PARTITIONS.into(),
        ..Default::default()
    };
    in_version(2, ElectLeadersRequest { topic_partitions: Some(vec![topic]), ..Default::default() })
}

/// Cancels a reassignment that was never started.
pub fn reassign(it: &Things) -> Question {
    let partitions = PARTITIONS.map(|partition_index| alter_partition_reassignments_request::Partition {
        partition_index,
        replicas: None,
        ..Default::default()
    });
    let topic = alter_partition_reassignments_request::Topic {
        name: it.topic.clone(),
        partitions: partitions.into(),
        ..Default::default()
    };
    in_version(0, AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() })
}

pub fn list_reassignments(_: &Things) -> Question {
    in_version(0, ListPartitionReassignmentsRequest { topics: None, ..Default::default() })
}

pub fn describe_quorum(_: &Things) -> Question {
    let partition = describe_quorum_request::Partition::default();
    let topic = describe_quorum_request::Topic {
        topic_name: types::CLUSTER_METADATA.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    in_version(0, DescribeQuorumRequest { topics: vec![topic], ..Default::default() })
}

pub fn update_features(_: &Things) -> Question {
    let update = update_features_request::FeatureUpdate {
        feature: "no.such.feature".into(),
        max_version_level: 1,
        ..Default::default()
    };
    in_version(2, UpdateFeaturesRequest { feature_updates: vec![update], validate_only: true, ..Default::default() })
}

pub fn unregister_broker(_: &Things) -> Question {
    in_version(0, UnregisterBrokerRequest { broker_id: 99, ..Default::default() })
}

pub fn unregister_controller(_: &Things) -> Question {
    in_version(0, wire::UnregisterControllerRequest { controller_id: 99, ..Default::default() })
}

pub fn add_voter(_: &Things) -> Question {
    in_version(0, wire::AddRaftVoterRequest { voter_id: 99, timeout_ms: 1_000, ..Default::default() })
}

pub fn remove_voter(_: &Things) -> Question {
    in_version(0, wire::RemoveRaftVoterRequest { voter_id: 99, ..Default::default() })
}
