//! The controller's settings for its cluster and its own node.

use std::sync::Arc;

use types::{NO_NODE, NodeId, Str, Uuid};

use super::config_rules::{AnyConfig, ConfigRules};
use crate::MetadataVersion;
use crate::features::{FEATURES, METADATA_VERSION};
use crate::image::FeatureRange;

/// The controller's settings for its cluster and its own node.
#[derive(Clone)]
pub struct ControllerOptions {
    /// The cluster's id. Brokers of another cluster are rejected.
    pub cluster_id: Str,
    /// The id of the node this controller runs on.
    pub node_id: NodeId,
    /// The incarnation id of the broker in this controller's own process, if there is one. That broker replaces an
    /// earlier registration of `node_id` without waiting for its session to expire.
    pub own_incarnation_id: Option<Uuid>,
    /// A log directory of this node ignores case, so no new topic may differ from another only in case.
    pub ignores_case: bool,
    /// `num.partitions`: the partition count of a topic that requests -1.
    pub default_partitions: i32,
    /// `default.replication.factor`: the replication factor of a topic that requests -1.
    pub default_replication_factor: i16,
    /// `min.insync.replicas` where neither topic nor cluster sets it.
    pub min_in_sync_replicas: i32,
    /// `unclean.leader.election.enable` where neither topic nor cluster sets it.
    pub unclean_leader_election: bool,
    /// `broker.session.timeout.ms`: a broker that sends no heartbeat for this long is fenced.
    pub session_timeout_ms: i64,
    /// `leader.imbalance.check.interval.seconds`: the interval of preferred leader elections, and of unclean elections
    /// where they are allowed.
    pub election_interval_ms: i64,
    /// `auto.leader.rebalance.enable`: whether periodic preferred leader elections run.
    pub leader_rebalance: bool,
    /// Whether topics may be deleted: `delete.topic.enable`.
    pub delete_topics: bool,
    /// The most partitions that the cluster may have; more are rejected with POLICY_VIOLATION.
    pub max_partitions: usize,
    /// The memory limit for configs, quotas, ACLs, credentials and tokens together. A request that would exceed it
    /// fails with POLICY_VIOLATION.
    pub max_entry_bytes: usize,
    /// How long a delegation token can be renewed: `delegation.token.max.lifetime.ms`.
    pub token_max_lifetime_ms: i64,
    /// How long one is valid until it is renewed: `delegation.token.expiry.time.ms`.
    pub token_expiry_ms: i64,
    /// How often expired tokens are removed: `delegation.token.expiry.check.interval.ms`.
    pub token_check_interval_ms: i64,
    /// The supported levels of every feature.
    pub supported_features: Vec<FeatureRange>,
    /// The rules that validate configs.
    pub configs: Arc<dyn ConfigRules>,
}

impl ControllerOptions {
    /// The supported range of a feature. An unknown feature must be off.
    pub fn supported(&self, feature: &str) -> FeatureRange {
        let known = self.supported_features.iter().find(|range| range.name == *feature);
        known.cloned().unwrap_or(FeatureRange { name: Str::from(feature), minimum: 0, maximum: 0 })
    }
}

impl Default for ControllerOptions {
    /// Kafka's defaults for its keys, without a cluster id or a node id. `AnyConfig` accepts every config.
    fn default() -> Self {
        let mut supported_features = vec![FeatureRange {
            name: Str::from_static(METADATA_VERSION),
            minimum: MetadataVersion::MINIMUM.level(),
            maximum: MetadataVersion::LATEST.level(),
        }];
        // `FEATURES` has all other features. Their level 0 means off.
        supported_features.extend(FEATURES.iter().map(|feature| FeatureRange {
            name: Str::from_static(feature.name),
            minimum: 0,
            maximum: feature.maximum,
        }));
        ControllerOptions {
            cluster_id: Str::EMPTY,
            node_id: NO_NODE,
            own_incarnation_id: None,
            ignores_case: false,
            default_partitions: 1,
            default_replication_factor: 1,
            min_in_sync_replicas: 1,
            unclean_leader_election: false,
            session_timeout_ms: 9_000,
            election_interval_ms: 300_000,
            leader_rebalance: true,
            delete_topics: true,
            max_partitions: 4_000_000,
            max_entry_bytes: 512 * 1024 * 1024,
            token_max_lifetime_ms: 604_800_000,
            token_expiry_ms: 86_400_000,
            token_check_interval_ms: 3_600_000,
            supported_features,
            configs: Arc::new(AnyConfig),
        }
    }
}
