//! Queries about the state of a cluster: its brokers, its active controller, and the leader and ISR of a partition.

use std::thread;
use std::time::{Duration, Instant};

use wire::{DescribeQuorumRequest, MetadataRequest, describe_quorum_request, metadata_request};

use super::connection::Connection;
use crate::failure::{Failure, Within};

const METADATA_VERSION: i16 = 7;
const DESCRIBE_QUORUM_VERSION: i16 = 0;
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of a partition, as one broker sees it.
pub struct Partition {
    /// The leader, or -1.
    pub leader: i32,
    /// The ISR.
    pub isr: Vec<i32>,
}

/// Polls a condition until it holds. `what` describes it for the error after the timeout.
pub fn wait_until(what: &str, mut holds: impl FnMut() -> Result<bool, Failure>) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().within(format!("waiting until {what}"))? {
        if Instant::now() > deadline {
            return Err(Failure::new(format!("timed out after {} s waiting until {what}", TIMEOUT.as_secs())));
        }
        thread::sleep(POLL_INTERVAL);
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
    let topic = metadata_request::Topic { name: Some(topic.into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..Default::default() };
    let response = connection.call(METADATA_VERSION, &request)?;
    let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
    Ok(partition.map(|partition| Partition { leader: partition.leader_id, isr: partition.isr_nodes }))
}

/// Waits until the quorum has a leader and returns its id. The controller id in Metadata is only a random broker.
pub fn active_controller(connection: &mut Connection) -> Result<i32, Failure> {
    let topic = describe_quorum_request::Topic {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![describe_quorum_request::Partition::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let mut leader = -1;
    wait_until("the quorum has a leader", || {
        let response = connection.call(DESCRIBE_QUORUM_VERSION, &request)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        leader = partitions.find(|partition| partition.error_code == 0).map_or(-1, |partition| partition.leader_id);
        Ok(leader >= 0)
    })?;
    Ok(leader)
}
