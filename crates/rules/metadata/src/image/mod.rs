//! `ClusterImage`: the cluster as the metadata log describes it, up to some record.
//!
//! An image is a value. A clone costs a few reference counts, and changing it does not affect the original. So the
//! controller can try a request on a clone, and a broker can keep the image it last acted on beside the newest one.
//! `apply` (file `apply.rs`) is the only way in which an image changes.
//!
//! A metadata transaction (BeginTransaction … EndTransaction over several batches) becomes visible as a whole: while
//! one is open, `published` is the image from before it, and AbortTransaction goes back to that.
//!
//! The lookups that run for each request are `#[inline]`, so that they are optimized with the request path in every
//! profile.

pub(crate) mod acl;
mod apply;
mod changes;
pub(crate) mod clean_elections;
mod config;
pub(crate) mod holders;
pub mod mirror;
mod nodes;
pub mod quota;
pub(crate) mod size;
mod snapshot;
mod store_claim;
mod topic;
mod unclean;

use std::sync::Arc;

use internal_records::AccessControlEntryRecord;
use state_machine::SharedMap;
use types::{LeaderEpoch, NodeId, Str, Uuid};

pub use apply::InvalidRecord;
pub use changes::{Changes, TopicChange, TopicEvent};
pub use config::{
    ConfigResource, ConfigResourceType, Configs, DelegationToken, OldPassword, ScramCredential, ScramKey,
};
pub use nodes::{BrokerRegistration, ControllerNode, Endpoint, FeatureRange};
pub use quota::{QuotaEntity, QuotaKey};
pub use snapshot::feature_record;
pub use store_claim::StoreClaim;
pub(crate) use topic::NO_LEADER_CHANGE;
pub use topic::{LeaderRecoveryState, PartitionRegistration, Topic};

use crate::MetadataVersion;
use crate::features::METADATA_VERSION;

/// The cluster as the metadata log describes it, up to some record.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterImage {
    features: SharedMap<Str, i16>,
    brokers: SharedMap<NodeId, Arc<BrokerRegistration>>,
    controllers: SharedMap<NodeId, Arc<ControllerNode>>,
    topics: SharedMap<Uuid, Arc<Topic>>,
    topic_ids: SharedMap<Str, Uuid>,
    /// The topic names that contain '.' or '_', each keyed by its form with every '.' replaced by '_'. Two topics must
    /// not have the same form.
    collision_names: SharedMap<(Str, Str), ()>,
    partition_count: usize,
    /// By topic id and partition, the leader epochs of the last two unclean elections.
    unclean_elections: SharedMap<(Uuid, i32), [LeaderEpoch; 2]>,
    configs: SharedMap<ConfigResource, Arc<Configs>>,
    client_quotas: SharedMap<QuotaEntity, Arc<std::collections::BTreeMap<Str, f64>>>,
    next_producer_id: Option<i64>,
    acls: acl::Acls,
    scram_credentials: SharedMap<ScramKey, Arc<ScramCredential>>,
    delegation_tokens: SharedMap<Str, Arc<DelegationToken>>,
    /// The number and the bytes of each owner's tokens, and the bytes of all.
    tokens_by_owner: SharedMap<Str, (usize, usize)>,
    token_bytes: usize,
    /// The memory of configs, quotas, ACLs, credentials and tokens.
    entry_bytes: usize,
    /// The image from before the metadata transaction that is open.
    before_transaction: Option<Arc<ClusterImage>>,
}

impl ClusterImage {
    /// An empty image.
    pub fn new() -> ClusterImage {
        ClusterImage::default()
    }

    /// The visible state: this image or, while a metadata transaction is open, the image from before it.
    pub fn published(&self) -> &ClusterImage {
        self.before_transaction.as_deref().unwrap_or(self)
    }

    /// Is a metadata transaction open?
    pub fn in_transaction(&self) -> bool {
        self.before_transaction.is_some()
    }

    /// The metadata version that was finalized; none in a log that was never bootstrapped.
    pub fn finalized_metadata_version(&self) -> Option<MetadataVersion> {
        MetadataVersion::from_level(*self.features.get(METADATA_VERSION)?)
    }

    /// The metadata version in which records are written: the finalized one, or else the minimum.
    pub fn metadata_version(&self) -> MetadataVersion {
        self.finalized_metadata_version().unwrap_or(MetadataVersion::MINIMUM)
    }

    /// The finalized level of a feature; 0 where it is off.
    #[inline]
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Every finalized feature, by name.
    pub fn features(&self) -> &SharedMap<Str, i16> {
        &self.features
    }

    /// A broker's registration.
    #[inline]
    pub fn broker(&self, id: NodeId) -> Option<&Arc<BrokerRegistration>> {
        self.brokers.get(&id)
    }

    /// Every registered broker, by id.
    pub fn brokers(&self) -> &SharedMap<NodeId, Arc<BrokerRegistration>> {
        &self.brokers
    }

    /// Where a registered broker listens under this listener's name.
    pub fn broker_endpoint(&self, id: NodeId, listener: &str) -> Option<&Endpoint> {
        self.broker(id)?.endpoint(listener)
    }

    /// Whether this broker is registered, unfenced and not in controlled shutdown.
    #[inline]
    pub fn is_active(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| broker.is_active())
    }

    /// Every registered controller, by id.
    pub fn controllers(&self) -> &SharedMap<NodeId, Arc<ControllerNode>> {
        &self.controllers
    }

    /// The registered controllers among the `voters` of the metadata quorum, or all if the caller knows no voter.
    /// The registration of a removed controller can stay forever, so it must not decide what the cluster may do.
    pub fn voting_controllers<'i>(&'i self, voters: &'i [NodeId]) -> impl Iterator<Item = &'i Arc<ControllerNode>> {
        self.controllers.values().filter(|controller| voters.is_empty() || voters.contains(&controller.id))
    }

    /// Whether both images have the same topics and configs. That takes constant time if neither was changed.
    pub(crate) fn has_same_topics_and_configs(&self, other: &ClusterImage) -> bool {
        self.topic_ids == other.topic_ids && self.configs == other.configs
    }

    /// A topic by its name.
    #[inline]
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(self.topic_ids.get(name)?)
    }

    /// A topic by its id.
    #[inline]
    pub fn topic_by_id(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// The id of the topic with this name.
    pub fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.topic_ids.get(name).copied()
    }

    /// Every topic, in the order of the names.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topic_ids.values().filter_map(|id| self.topics.get(id))
    }

    /// Every topic's name, in order.
    pub fn topic_names(&self) -> impl Iterator<Item = &Str> {
        self.topic_ids.keys()
    }

    /// The same, from this name on.
    pub(crate) fn topic_names_from(&self, first: &Str) -> impl Iterator<Item = &Str> {
        self.topic_ids.iter_from(first).map(|(name, _)| name)
    }

    /// How many topics there are.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// How many partitions there are in all topics together.
    #[inline]
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// A partition by its topic's name and its number.
    pub fn partition(&self, topic: &str, number: i32) -> Option<&Arc<PartitionRegistration>> {
        self.topic(topic)?.partitions.get(&number)
    }

    /// The leader of a partition; `None` if it has no leader or does not exist.
    pub fn leader_of(&self, topic: &str, number: i32) -> Option<NodeId> {
        self.partition(topic, number).filter(|partition| partition.has_leader()).map(|partition| partition.leader)
    }

    /// An existing topic whose name differs from this one only in '.' and '_', other than this one itself.
    pub fn colliding_topic(&self, name: &str) -> Option<&Str> {
        let unified = unified_name(name)?;
        // The index is sorted by the unified name and then by the real one, so the empty name starts the matching
        // entries.
        let from = (unified.clone(), Str::EMPTY);
        let same_unified =
            self.collision_names.iter_from(&from).map(|(key, ())| key).take_while(|key| key.0 == unified);
        same_unified.map(|key| &key.1).find(|other| **other != *name)
    }

    /// One configured value of a resource.
    pub fn config(&self, resource: &ConfigResource, name: &str) -> Option<&Str> {
        self.configs.get(resource)?.get(name)
    }

    /// The groups that have settings of their own.
    pub fn configured_groups(&self) -> impl Iterator<Item = &Str> {
        // The resources are sorted by kind and then by name, so the empty name starts the groups.
        let following = self.configs.iter_from(&ConfigResource::group(Str::EMPTY)).map(|(resource, _)| resource);
        following.take_while(|resource| resource.kind == ConfigResourceType::GROUP).map(|resource| &resource.name)
    }

    /// All configs that are set for a resource; `None` if there are none.
    pub fn configs_of(&self, resource: &ConfigResource) -> Option<&Arc<Configs>> {
        self.configs.get(resource)
    }

    /// Every resource for which something is configured.
    pub fn configs(&self) -> &SharedMap<ConfigResource, Arc<Configs>> {
        &self.configs
    }

    /// The client quotas by entity.
    pub fn client_quotas(&self) -> &SharedMap<QuotaEntity, Arc<std::collections::BTreeMap<Str, f64>>> {
        &self.client_quotas
    }

    /// The first producer id not yet given to any broker.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id.unwrap_or(0)
    }

    /// ACLs by their id.
    pub fn acls(&self) -> &SharedMap<Uuid, Arc<AccessControlEntryRecord>> {
        &self.acls.by_id
    }

    /// SCRAM credentials by user and mechanism.
    pub fn scram_credentials(&self) -> &SharedMap<ScramKey, Arc<ScramCredential>> {
        &self.scram_credentials
    }

    /// Delegation tokens by their id.
    pub fn delegation_tokens(&self) -> &SharedMap<Str, Arc<DelegationToken>> {
        &self.delegation_tokens
    }

    /// The number and the bytes of an owner's delegation tokens.
    pub(crate) fn tokens_of(&self, owner: &str) -> (usize, usize) {
        self.tokens_by_owner.get(owner).copied().unwrap_or_default()
    }

    /// The bytes of all delegation tokens.
    pub(crate) fn token_bytes(&self) -> usize {
        self.token_bytes
    }

    /// The memory of configs, quotas, ACLs, SCRAM credentials and delegation tokens.
    pub fn entry_bytes(&self) -> usize {
        self.entry_bytes
    }
}

/// The name with every '.' replaced by '_'; `None` if it contains neither character.
fn unified_name(name: &str) -> Option<Str> {
    name.contains(['.', '_']).then(|| Str::from(name.replace('.', "_")))
}
