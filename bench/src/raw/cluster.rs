//! Queries about the state of a cluster: its brokers, its active controller, and the leader and ISR of a partition.

use std::thread;
use std::time::{Duration, Instant};

use types::ErrorCode;
use wire::{AlterPartitionReassignmentsRequest, DescribeQuorumRequest, MetadataRequest};
use wire::{alter_partition_reassignments_request as reassignments, describe_quorum_request, metadata_request};

use super::connection::Connection;
use crate::failure::{Failure, Within};

const METADATA_VERSION: i16 = 7;
const DESCRIBE_QUORUM_VERSION: i16 = 0;
const REASSIGNMENT_VERSION: i16 = 0;
const TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between polls is a twentieth of the time waited, within these bounds.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of a partition, as one broker sees it.
pub struct Partition {
    /// The leader, or -1.
    pub leader: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The ISR.
    pub isr: Vec<i32>,
    /// The number of replicas.
    pub replicas: usize,
}

/// Polls a condition until it holds. `what` describes it for the error after the timeout.
pub fn wait_until(what: &str, mut holds: impl FnMut() -> Result<bool, Failure>) -> Result<(), Failure> {
    let begin = Instant::now();
    while !holds().within(format!("waiting until {what}"))? {
        if begin.elapsed() > TIMEOUT {
            return Err(Failure::new(format!("timed out after {} s waiting until {what}", TIMEOUT.as_secs())));
        }
        thread::sleep((begin.elapsed() / 20).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL));
    }
    Ok(())
}

/// The number of unfenced brokers.
pub fn broker_count(connection: &mut Connection) -> Result<usize, Failure> {
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    Ok(connection.call(METADATA_VERSION, &request)?.brokers.len())
}

/// The partition of a topic that has only one; `None` while the broker does not know the topic.
pub fn partition(connection: &mut Connection, topic: &str) -> Result<Option<Partition>, Failure> {
    Ok(partitions(connection, topic)?.pop())
}

/// The partitions of a topic; none while the broker does not know the topic.
pub fn partitions(connection: &mut Connection, topic: &str) -> Result<Vec<Partition>, Failure> {
    let topic = metadata_request::Topic { name: Some(topic.into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..Default::default() };
    let response = connection.call(METADATA_VERSION, &request)?;
    let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
    Ok(partitions
        .map(|it| Partition {
            leader: it.leader_id,
            leader_epoch: it.leader_epoch,
            isr: it.isr_nodes,
            replicas: it.replica_nodes.len(),
        })
        .collect())
}

/// Starts a reassignment of a topic's first partition.
pub fn reassign(connection: &mut Connection, topic: &str, replicas: &[i32]) -> Result<(), Failure> {
    let partitions = vec![reassignments::Partition { replicas: Some(replicas.to_vec()), ..Default::default() }];
    let topics = vec![reassignments::Topic { name: topic.into(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let response = connection.call(REASSIGNMENT_VERSION, &request)?;
    let mut codes = response.responses.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
    match ErrorCode::from_code(codes.find(|&code| code != 0).unwrap_or(response.error_code)) {
        ErrorCode::None => Ok(()),
        code => Err(Failure::new(format!("AlterPartitionReassignments failed with {code}"))),
    }
}

/// Waits until the quorum has a leader and returns its id. The controller id in Metadata is only a random broker.
pub fn active_controller(connection: &mut Connection) -> Result<i32, Failure> {
    Ok(quorum_leader(connection)?.0)
}

/// The active controller and its epoch.
pub fn quorum_leader(connection: &mut Connection) -> Result<(i32, i32), Failure> {
    let topic = describe_quorum_request::Topic {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![describe_quorum_request::Partition::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let mut leader = (-1, -1);
    wait_until("the quorum has a leader", || {
        let response = connection.call(DESCRIBE_QUORUM_VERSION, &request)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        leader = partitions
            .find(|partition| partition.error_code == 0)
            .map_or((-1, -1), |it| (it.leader_id, it.leader_epoch));
        Ok(leader.0 >= 0)
    })?;
    Ok(leader)
}
