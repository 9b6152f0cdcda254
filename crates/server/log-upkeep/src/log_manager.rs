//! `LogManager`: the broker's replicas and their directories, for the background work on logs.

use std::sync::Arc;

use conditions::Conditions;
use config::{Settings, key};
use controller_client::live_config::{self, LiveConfig};
use metadata::image::PartitionRegistration;
use replica_manager::cluster::MetadataCache;
use replica_manager::directories::Directories;
use replica_manager::partition::{Durability, Partition, Partitions};
use runtime::{Clock, Random};
use types::NodeId;

/// What compaction and the moves between directories work with. Clones share all parts.
#[derive(Clone, Debug)]
pub struct LogManager {
    pub node: NodeId,
    pub settings: Arc<Settings>,
    pub clock: Clock,
    pub random: Random,
    pub conditions: Conditions,
    pub durability: Durability,
    pub cluster: MetadataCache,
    pub partitions: Arc<Partitions>,
    pub directories: Arc<Directories>,
}

impl LogManager {
    /// A replica's partition in the current metadata.
    pub fn registration(&self, replica: &Partition) -> Option<Arc<PartitionRegistration>> {
        self.cluster.image().topic_by_id(replica.topic_id())?.partitions.get(&replica.number()).cloned()
    }

    /// Whether the node may do what an operator would do about a condition.
    pub fn may_repair(&self) -> bool {
        self.is_on(key!("vltava.auto.repair.enable"))
    }

    /// The present value of a boolean key.
    pub fn is_on(&self, key: &str) -> bool {
        live_config::is_on(&self.cluster.image(), &self.settings, key)
    }

    /// The settings with the dynamic ones on top.
    pub fn live_settings(&self) -> Arc<Settings> {
        LiveConfig::of(&self.cluster.image(), self.node).settings(&self.settings)
    }
}
