//! The log start offsets and the high watermarks of partitions on any broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use replica_manager::partition::Isolation;
use replica_manager::peers::BrokerClient;
use types::{NO_EPOCH, NodeId, Offset, Str, Uuid};
use wire::ListOffsetsRequest;
use wire::list_offsets_request::{Partition, Topic};

use super::{PartitionId, SharePartitions};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The `replica_id` of a consumer in ListOffsets.
const CONSUMER: i32 = -1;

type Offsets = BTreeMap<PartitionId, Offset>;
/// The topics of one request by name, each with its id and its partition numbers.
type Topics = BTreeMap<Str, (Uuid, Vec<i32>)>;

/// An end of a log, with its timestamp in ListOffsets.
#[derive(Clone, Copy, Debug)]
pub enum LogEnd {
    Earliest = -2,
    Latest = -1,
}

impl SharePartitions {
    /// The log start offset or the high watermark of each partition, from this broker if it is the leader, and
    /// otherwise with one ListOffsets request to each leader. A partition is left out if it is unknown or has no
    /// leader, or if its leader fails or does not respond.
    pub async fn log_offsets(
        &self,
        brokers: &BrokerClient,
        end: LogEnd,
        partitions: &BTreeSet<PartitionId>,
    ) -> Offsets {
        let mut offsets = Offsets::new();
        let mut remote = BTreeMap::<NodeId, Topics>::new();
        for &(id, number) in partitions {
            let image = self.parts.cluster.image();
            let Some(name) = image.topic_by_id(id).map(|topic| &topic.name) else { continue };
            match image.leader_of(name, number) {
                Some(leader) if leader == self.parts.client.node => {
                    offsets.extend(self.local_offset(end, (id, number)).map(|offset| ((id, number), offset)));
                }
                Some(leader) => {
                    remote.entry(leader).or_default().entry(name.clone()).or_insert((id, Vec::new())).1.push(number);
                }
                None => {}
            }
        }
        // A request as a replica needs only ClusterAction, and no ACL on the topics. But it would get the log end
        // offset in place of the high watermark, so the latest offset is requested as a consumer.
        let replica_id = if matches!(end, LogEnd::Earliest) { self.parts.client.node } else { CONSUMER };
        let requests: Vec<_> =
            remote.into_iter().map(|(leader, topics)| list(brokers, leader, replica_id, end, topics)).collect();
        offsets.extend(tasks::join_all(requests).await.into_iter().flatten().flatten());
        offsets
    }

    /// `None` unless this broker leads the partition and, for the latest offset, knows its high watermark.
    fn local_offset(&self, end: LogEnd, (id, number): PartitionId) -> Option<Offset> {
        let partition = self.parts.partitions.topic_by_id(id)?.partition(number)?;
        // `NO_EPOCH` accepts any leader epoch.
        partition.check_leader(NO_EPOCH).ok()?;
        match end {
            LogEnd::Earliest => Some(partition.log_start()),
            // With `Isolation::Uncommitted`, the readable end is the high watermark.
            LogEnd::Latest => partition.knows_high_watermark().then(|| partition.readable_end(Isolation::Uncommitted)),
        }
    }
}

/// One ListOffsets request. `None` if it fails; partitions with an error are left out.
async fn list(
    brokers: &BrokerClient,
    leader: NodeId,
    replica_id: NodeId,
    end: LogEnd,
    topics: Topics,
) -> Option<Offsets> {
    let mut request = ListOffsetsRequest { replica_id, ..Default::default() };
    for (name, (_, numbers)) in &topics {
        let partition = |&partition_index| Partition { partition_index, timestamp: end as i64, ..Default::default() };
        let partitions = numbers.iter().map(partition).collect();
        request.topics.push(Topic { name: name.clone(), partitions, ..Default::default() });
    }
    let response = tasks::timeout(TIMEOUT, brokers.ask(leader, &request)).await?.ok()?;
    let mut offsets = Offsets::new();
    for topic in response.topics {
        let id = topics.get(&topic.name)?.0;
        let found = topic.partitions.iter().filter(|partition| partition.error_code == 0);
        offsets.extend(found.map(|partition| ((id, partition.partition_index), partition.offset)));
    }
    Some(offsets)
}
