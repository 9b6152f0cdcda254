//! The groups' view of the node: the topics of the last published image, and the memory use of all groups.

use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use groups::{TopicFacts, TopicView, Usage};
use metadata::ClusterImage;
use shares::coordinator::PartitionView;
use types::{LeaderEpoch, Str, Uuid};

use super::Persister;

/// A view of the cluster's topics.
#[derive(Debug)]
pub struct ClusterTopics {
    image: ArcSwap<ClusterImage>,
    usage: Usage,
    /// Carries out the orders of share groups.
    pub(super) persister: OnceLock<Weak<Persister>>,
}

impl Default for ClusterTopics {
    fn default() -> ClusterTopics {
        ClusterTopics::new()
    }
}

impl ClusterTopics {
    /// A view without an image.
    pub fn new() -> ClusterTopics {
        ClusterTopics {
            image: ArcSwap::from_pointee(ClusterImage::new()),
            usage: Usage::default(),
            persister: OnceLock::new(),
        }
    }

    /// The total memory use of the node's groups.
    pub(super) fn usage(&self) -> &Usage {
        &self.usage
    }

    /// Replaces the image.
    pub fn show(&self, image: Arc<ClusterImage>) {
        self.image.store(image);
    }
}

impl PartitionView for ClusterTopics {
    fn leader_epoch(&self, topic_id: Uuid, partition: i32) -> Option<LeaderEpoch> {
        let image = self.image.load();
        image.topic_by_id(topic_id)?.partitions.get(&partition).map(|partition| partition.leader_epoch)
    }
}

impl TopicView for ClusterTopics {
    fn topic(&self, name: &str) -> Option<TopicFacts> {
        let image = self.image.load();
        let topic = image.topic(name)?;
        Some(TopicFacts { id: topic.id, name: topic.name.clone(), partitions: topic.partitions.len() as i32 })
    }

    fn name(&self, id: Uuid) -> Option<Str> {
        self.image.load().topic_by_id(id).map(|topic| topic.name.clone())
    }

    fn racks(&self, id: Uuid, partition: i32) -> Vec<Str> {
        let image = self.image.load();
        let replicas = image.topic_by_id(id).and_then(|topic| topic.partitions.get(&partition));
        let nodes = replicas.into_iter().flat_map(|partition| &partition.replicas);
        nodes.filter_map(|node| image.broker(*node)?.rack.clone()).collect()
    }

    fn each_name(&self, show: &mut dyn FnMut(&Str)) {
        self.image.load().topic_names().for_each(show);
    }
}
