//! `LogManager`: the broker's replicas and their directories, for the background work on logs.

use std::sync::Arc;

use config::Settings;
use metadata::image::Partition as Registration;
use runtime::Clock;
use types::NodeId;

use crate::cluster::Cluster;
use crate::directories::Directories;
use crate::live_config::LiveConfig;
use crate::partition::{Durability, Partition, Partitions};

/// What compaction and the moves between directories work with. Clones share all parts.
#[derive(Clone, Debug)]
pub(crate) struct LogManager {
    pub(crate) node: NodeId,
    pub(crate) settings: Arc<Settings>,
    pub(crate) clock: Clock,
    pub(crate) durability: Durability,
    pub(crate) cluster: Cluster,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) directories: Arc<Directories>,
}

impl LogManager {
    /// A replica's partition in the current metadata.
    pub(crate) fn registration(&self, replica: &Partition) -> Option<Arc<Registration>> {
        self.cluster.image().topic_by_id(replica.topic_id())?.partitions.get(&replica.number()).cloned()
    }

    /// The settings with the dynamic ones on top.
    pub(crate) fn live_settings(&self) -> Arc<Settings> {
        LiveConfig::of(&self.cluster.image(), self.node).settings(&self.settings)
    }
}
