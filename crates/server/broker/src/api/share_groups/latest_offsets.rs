//! The high watermarks of partitions on any broker, for the lag of share groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use replicas::partition::Isolation;
use types::{NO_EPOCH, NodeId, Offset, Str, Uuid};
use wire::ListOffsetsRequest;
use wire::list_offsets_request::{Partition, Topic};

use crate::node::Node;

const TIMEOUT: Duration = Duration::from_secs(5);
const LATEST: i64 = -1;
const CONSUMER: i32 = -1;

type Offsets = BTreeMap<(Uuid, i32), Offset>;
type Topics = BTreeMap<Str, (Uuid, Vec<i32>)>;

/// Partitions whose leader does not respond are left out.
pub(super) async fn latest_offsets(node: &Node, partitions: BTreeSet<(Uuid, i32)>) -> Offsets {
    let (mut offsets, mut remote) = (Offsets::new(), BTreeMap::<NodeId, Topics>::new());
    for (id, number) in partitions {
        let image = node.cluster.image();
        let Some(name) = image.topic_by_id(id).map(|topic| &topic.name) else { continue };
        match image.leader_of(name, number) {
            Some(leader) if leader == node.id => {
                offsets.extend(local(node, name, number).map(|end| ((id, number), end)))
            }
            Some(leader) => {
                remote.entry(leader).or_default().entry(name.clone()).or_insert((id, Vec::new())).1.push(number)
            }
            None => {}
        }
    }
    let requests: Vec<_> = remote.into_iter().map(|(leader, topics)| list_offsets(node, leader, topics)).collect();
    offsets.extend(tasks::join_all(requests).await.into_iter().flatten().flatten());
    offsets
}

fn local(node: &Node, topic: &str, number: i32) -> Option<Offset> {
    let topic = node.broker().partitions.topic(topic)?;
    let partition = topic.partition(number)?;
    partition.check_leader(NO_EPOCH).ok()?;
    partition.knows_high_watermark().then(|| partition.readable_end(Isolation::Uncommitted))
}

async fn list_offsets(node: &Node, leader: NodeId, topics: Topics) -> Option<Offsets> {
    let mut request = ListOffsetsRequest { replica_id: CONSUMER, ..Default::default() };
    for (name, (_, numbers)) in &topics {
        let partitions = numbers.iter().map(|&partition_index| Partition {
            partition_index,
            timestamp: LATEST,
            ..Default::default()
        });
        request.topics.push(Topic { name: name.clone(), partitions: partitions.collect(), ..Default::default() });
    }
    let response = tasks::timeout(TIMEOUT, node.broker().coordinators.ask(leader, &request)).await?.ok()?;
    let mut offsets = Offsets::new();
    for topic in response.topics {
        let id = topics.get(&topic.name)?.0;
        let found = topic.partitions.iter().filter(|it| it.error_code == 0);
        offsets.extend(found.map(|it| ((id, it.partition_index), it.offset)));
    }
    Some(offsets)
}
