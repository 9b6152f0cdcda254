//! Facts about all partitions, which are counted once for each version of the metadata.

use std::sync::{Arc, Weak};

use metadata::ClusterImage;
use metadata::image::PartitionRegistration;
use parking_lot::Mutex;
use types::{NodeId, Str};

/// The partitions of one image, as one broker sees them.
#[derive(Debug, Default)]
pub struct Census {
    pub replicas: i32,
    pub leaders: i32,
    /// Counted over the whole cluster, whereas `replicas` and `leaders` are this broker's.
    pub non_preferred_leaders: i32,
    /// The topics with a partition that is offline, under-replicated or being reassigned, sorted by name.
    pub unhealthy_topics: Vec<Str>,
}

/// The census of the last image that a request has used.
#[derive(Debug, Default)]
pub struct LastCensus(Mutex<(Weak<ClusterImage>, Arc<Census>)>);

impl LastCensus {
    /// Returns the census of this image, and counts only if the last one is of another image.
    pub fn of(&self, image: &Arc<ClusterImage>, broker: NodeId) -> Arc<Census> {
        let (counted_image, census) = self.0.lock().clone();
        // The `Weak` keeps the old image's allocation, so no other image can have its address.
        if counted_image.as_ptr() == Arc::as_ptr(image) {
            return census;
        }
        let census = Arc::new(count(image, broker));
        *self.0.lock() = (Arc::downgrade(image), census.clone());
        census
    }
}

fn count(image: &ClusterImage, broker: NodeId) -> Census {
    let mut census = Census::default();
    // The image returns its topics in the order of their names.
    for topic in image.topics() {
        let mut is_unhealthy = false;
        for partition in topic.partitions.values() {
            let is_displaced = partition.has_leader() && partition.preferred_leader() != Some(partition.leader);
            census.non_preferred_leaders += i32::from(is_displaced);
            census.replicas += i32::from(partition.replicas.contains(&broker));
            census.leaders += i32::from(partition.leader == broker);
            is_unhealthy |= !partition.has_leader() || is_under_replicated(partition) || partition.is_reassigning();
        }
        if is_unhealthy {
            census.unhealthy_topics.push(topic.name.clone());
        }
    }
    census
}

/// Replicas that a reassignment is still copying do not count.
pub fn is_under_replicated(partition: &PartitionRegistration) -> bool {
    partition.replicas.iter().any(|id| !partition.isr.contains(id) && !partition.adding_replicas.contains(id))
}
