//! The client's view of brokers, topics and leaders. Each change publishes a new snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use types::{ErrorCode, NO_EPOCH, NO_NODE, NodeId, Uuid};
use wire::metadata_response::{MetadataResponse, Topic};

/// A broker or controller, with its advertised address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node's id.
    pub id: NodeId,
    /// The host name or IP address.
    pub host: String,
    /// The port.
    pub port: i32,
    /// The node's rack (`broker.rack`), if it has one.
    pub rack: Option<String>,
}

impl Node {
    /// Returns `host:port`, with an IPv6 address in brackets.
    pub fn address(&self) -> String {
        if self.host.contains(':') && !self.host.starts_with('[') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionInfo {
    /// The partition's error code in the metadata.
    pub(crate) error: ErrorCode,
    /// The leader's id, or -1 if there is none.
    pub(crate) leader: NodeId,
    /// The leader epoch, or -1 if it is unknown.
    pub(crate) leader_epoch: i32,
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) isr: Vec<NodeId>,
    pub(crate) offline: Vec<NodeId>,
}

impl Default for PartitionInfo {
    fn default() -> PartitionInfo {
        PartitionInfo {
            error: ErrorCode::LeaderNotAvailable,
            leader: NO_NODE,
            leader_epoch: NO_EPOCH,
            replicas: Vec::new(),
            isr: Vec::new(),
            offline: Vec::new(),
        }
    }
}

/// A topic's metadata, or its error code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicInfo {
    pub(crate) error: ErrorCode,
    pub(crate) id: Uuid,
    pub(crate) is_internal: bool,
    /// Indexed by partition number.
    pub(crate) partitions: Vec<PartitionInfo>,
}

/// A snapshot of the cluster metadata.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    /// Increases with each metadata response and each leader update.
    pub(crate) version: u64,
    pub(crate) cluster_id: Option<Arc<str>>,
    pub(crate) controller: NodeId,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) topics: BTreeMap<Arc<str>, Arc<TopicInfo>>,
}

impl Metadata {
    /// Builds the next snapshot from a response. A leader with an older epoch than the known one is ignored.
    /// Nodes and topics that the response does not list are dropped.
    pub(crate) fn with_response(&self, response: &MetadataResponse) -> Metadata {
        let nodes = response.brokers.iter().map(|broker| {
            let rack = broker.rack.as_ref().map(|rack| rack.as_str().to_owned());
            let host = broker.host.as_str().to_owned();
            (broker.node_id, Node { id: broker.node_id, host, port: broker.port, rack })
        });

        let topics = response.topics.iter().filter_map(|topic| {
            let name = topic.name.as_ref()?.as_str();
            // Share the name with the previous snapshot, which saves an allocation.
            let (name, known) = match self.topics.get_key_value(name) {
                Some((name, known)) => (name.clone(), Some(known)),
                None => (Arc::from(name), None),
            };
            Some((name, Arc::new(topic_info(topic, known.map(|known| &**known)))))
        });

        Metadata {
            version: self.version + 1,
            cluster_id: response.cluster_id.as_ref().map(|id| id.as_str().into()),
            controller: response.controller_id,
            nodes: nodes.collect(),
            topics: topics.collect(),
        }
    }

    /// Clears the nodes and leaders before a rebootstrap. Leader epochs are kept, so that a former leader is not
    /// accepted again. The topic id ensures that they do not apply to another cluster, so the epochs of a topic without
    /// an id are dropped.
    pub(crate) fn clear_nodes(&mut self) {
        self.nodes.clear();
        for topic in self.topics.values_mut().map(Arc::make_mut) {
            for partition in &mut topic.partitions {
                let leader_epoch = if topic.id.is_zero() { NO_EPOCH } else { partition.leader_epoch };
                *partition = PartitionInfo { leader_epoch, ..PartitionInfo::default() };
            }
        }
    }

    /// True if the response names a leader that was ignored for its old epoch, and no newer leader is known.
    /// Call it on the snapshot that `with_response` has built from this response.
    pub(crate) fn has_stale_leader(&self, response: &MetadataResponse) -> bool {
        response.topics.iter().any(|topic| {
            let Some(name) = &topic.name else { return false };
            let mut with_leaders = topic.partitions.iter().filter(|partition| partition.leader_id >= 0);
            // The snapshot can lack such a leader only if it has kept an earlier entry with a higher epoch.
            with_leaders.any(|partition| self.leader(name, partition.partition_index).is_none())
        })
    }

    /// The topic, if it is known.
    pub(crate) fn topic(&self, name: &str) -> Option<&TopicInfo> {
        self.topics.get(name).map(|topic| &**topic)
    }

    /// The partition, if it is known.
    pub(crate) fn partition(&self, topic: &str, partition: i32) -> Option<&PartitionInfo> {
        self.topic(topic)?.partitions.get(usize::try_from(partition).ok()?)
    }

    /// The leader's id and epoch, if there is a leader.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Option<(NodeId, i32)> {
        let partition = self.partition(topic, partition)?;
        (partition.leader >= 0).then_some((partition.leader, partition.leader_epoch))
    }

    /// Applies a leader from a Produce or Fetch response (KIP-951). Returns `None` unless its epoch is newer and its
    /// node is known.
    pub(crate) fn with_leader(&self, topic: &str, partition: i32, leader: NodeId, epoch: i32) -> Option<Metadata> {
        let known = self.partition(topic, partition)?;
        if leader < 0 || epoch <= known.leader_epoch || !self.nodes.contains_key(&leader) {
            return None;
        }
        let mut changed = self.clone();
        let info = changed.topics.get_mut(topic)?;
        // Snapshots share their topics, so `make_mut` copies this one and leaves the old snapshot unchanged.
        let entry = Arc::make_mut(info).partitions.get_mut(usize::try_from(partition).ok()?)?;
        entry.leader = leader;
        entry.leader_epoch = epoch;
        entry.error = ErrorCode::None;
        changed.version += 1;
        Some(changed)
    }
}

/// Converts a topic of a response. `known` is its entry in the previous snapshot. A partition keeps its state from
/// there if the response has an older leader epoch, which means that the responding broker's metadata lags behind.
fn topic_info(topic: &Topic, known: Option<&TopicInfo>) -> TopicInfo {
    // The epochs of a deleted topic do not apply to a new topic with the same name.
    let known = known.filter(|known| known.id == topic.topic_id);
    let count = topic.partitions.len();
    let mut partitions = vec![PartitionInfo::default(); count];

    for partition in &topic.partitions {
        // The response lists the partitions in any order. One with an impossible index is ignored, so an entry keeps
        // its default, which has no leader.
        let Some(index) = usize::try_from(partition.partition_index).ok().filter(|index| *index < count) else {
            continue;
        };
        // A negative epoch means that the broker reports none, so it cannot be compared.
        let newer_known = known
            .and_then(|known| known.partitions.get(index))
            .filter(|known| partition.leader_epoch >= 0 && known.leader_epoch > partition.leader_epoch);
        partitions[index] = match newer_known {
            Some(newer) => newer.clone(),
            None => PartitionInfo {
                error: ErrorCode::from_code(partition.error_code),
                leader: partition.leader_id,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replica_nodes.clone(),
                isr: partition.isr_nodes.clone(),
                offline: partition.offline_replicas.clone(),
            },
        };
    }

    TopicInfo {
        error: ErrorCode::from_code(topic.error_code),
        id: topic.topic_id,
        is_internal: topic.is_internal,
        partitions,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::metadata_response::{Broker, Partition};

    fn response_with(leader: NodeId, epoch: i32) -> MetadataResponse {
        let broker = |node_id| Broker { node_id, host: "h".into(), port: 1, ..Broker::default() };
        let partition =
            Partition { leader_id: leader, leader_epoch: epoch, partition_index: 0, ..Partition::default() };
        let topic = Topic { name: Some("t".into()), partitions: vec![partition], ..Topic::default() };
        MetadataResponse { brokers: vec![broker(1), broker(2)], topics: vec![topic], ..MetadataResponse::default() }
    }

    #[test]
    fn leader_with_an_older_epoch_is_ignored() {
        let first = Metadata::default().with_response(&response_with(1, 5));
        assert_eq!(first.with_response(&response_with(2, 4)).leader("t", 0), Some((1, 5)));
        assert_eq!(first.with_response(&response_with(2, 6)).leader("t", 0), Some((2, 6)));
        assert!(first.with_leader("t", 0, 2, 5).is_none());
        assert_eq!(first.with_leader("t", 0, 2, 6).expect("newer").leader("t", 0), Some((2, 6)));
        assert!(first.with_leader("t", 0, 9, 6).is_none(), "a leader without a known address is ignored");
    }

    #[test]
    fn leader_epochs_survive_a_rebootstrap_of_the_same_cluster() {
        let of_topic = |id: u8, leader, epoch| {
            let mut response = response_with(leader, epoch);
            response.topics[0].topic_id = Uuid::from_bytes([id; 16]);
            response
        };
        let mut known = Metadata::default().with_response(&of_topic(1, 1, 5));
        known.clear_nodes();
        let stale = of_topic(1, 2, 4);
        assert_eq!(known.with_response(&stale).leader("t", 0), None);
        assert!(known.with_response(&stale).has_stale_leader(&stale));
        assert_eq!(known.with_response(&of_topic(1, 1, 5)).leader("t", 0), Some((1, 5)));
        assert_eq!(known.with_response(&of_topic(2, 2, 0)).leader("t", 0), Some((2, 0)), "another cluster's topic");
    }

    #[test]
    fn out_of_range_partition_indices_are_ignored() {
        let mut response = response_with(1, 0);
        response.topics[0].partitions[0].partition_index = 70_000;
        let metadata = Metadata::default().with_response(&response);
        assert_eq!(metadata.leader("t", 0), None);
    }
}
