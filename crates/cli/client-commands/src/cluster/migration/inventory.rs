//! Reads what a cluster has accumulated: configs, ACLs, quotas, users, groups and transactional ids.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use internal_records::{
    AccessControlEntryRecord, ClientQuotaRecord, ConfigRecord, MetadataRecord, UserScramCredentialRecord,
};
use metadata::ClusterImage;
use types::{ErrorCode, Str, Uuid};
use vltava_client::{
    AclFilter, Admin, AdminError, ConfigEntry, ConfigResource, ConfigResourceKind, ConfigSource, DescribeConfigs,
    GroupDescription, GroupFilter, GroupState, QuotaEntity, QuotaFilter, TransactionFilter,
};

use super::sizes::{GroupSize, Usage, is_measurable};
use crate::cluster::findings::Finding;
use crate::cluster::snapshot::Snapshot;

/// Limits the size of a response.
const RESOURCES_PER_REQUEST: usize = 500;
/// How often the groups that rebalance are described again, and the pause before each time.
const REBALANCE_RETRIES: usize = 6;
const REBALANCE_BACKOFF: Duration = Duration::from_millis(500);

/// What was read.
#[derive(Default)]
pub(super) struct Inventory {
    /// The entries that are set for each topic and group.
    pub(super) configs: Vec<(ConfigResource, Vec<ConfigEntry>)>,
    /// The users, client ids and addresses that have a quota, for the check of `ip` quotas that name a host.
    pub(super) quotas: Vec<QuotaEntity>,
    pub(super) largest_group: Option<GroupSize>,
    /// The classic groups that were rebalancing at each attempt.
    pub(super) rebalancing: Vec<GroupDescription>,
    /// `max.message.bytes` of `__consumer_offsets`.
    pub(super) group_record_limit: Option<usize>,
    /// What the cluster would count against Vltava's limits.
    pub(super) usage: Usage,
    /// The first error for each part that could not be read in full.
    failed: BTreeMap<&'static str, String>,
}

impl Inventory {
    /// Reads all parts. One that cannot be read is recorded for `incompleteness`, and does not stop the others.
    pub(super) async fn read(admin: &Admin, snapshot: &Snapshot) -> Inventory {
        let mut inventory = Inventory::default();
        // The hidden partitions are those of topics that the caller may not describe.
        inventory.usage.partitions = snapshot.partitions.len() + snapshot.hidden_partitions;
        inventory.read_configs(admin, snapshot).await;
        inventory.read_access(admin).await;
        inventory.read_groups(admin).await;
        inventory.read_transactions(admin).await;
        inventory
    }

    /// The finding that the figures are too low.
    pub(super) fn incompleteness(&self) -> Option<Finding> {
        let (_, first) = self.failed.first_key_value()?;
        let parts = Vec::from_iter(self.failed.keys().copied()).join(", ");
        let finding = Finding::warning("unchecked-sizes", format!("the check did not cover all {parts}"))
            .cause(format!("{first}. The memory budget and the largest group may be too small"))
            .remedy("repeat it while all brokers run, with Describe and DescribeConfigs on all resources");
        Some(finding)
    }

    /// The value of a read. A feature that the cluster lacks, or a resource that has just gone, is no failure.
    fn take<T>(&mut self, part: &'static str, result: Result<T, AdminError>) -> Option<T> {
        use ErrorCode::{GroupIdNotFound, SecurityDisabled, UnknownTopicOrPartition, UnsupportedVersion};
        if let Err(error) = &result
            && !matches!(
                error.code(),
                Some(SecurityDisabled | UnsupportedVersion | GroupIdNotFound | UnknownTopicOrPartition)
            )
        {
            self.failed.entry(part).or_insert_with(|| error.to_string());
        }
        result.ok()
    }

    /// Adds what the controller would charge for these records.
    /// That is the memory that they take in the metadata image, which counts against `vltava.metadata.memory.bytes`.
    fn charge(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        let mut image = ClusterImage::new();
        for record in records {
            // `apply` rejects a record that contradicts the image, which these kinds of records cannot do.
            let _ = image.apply(&record);
        }
        self.usage.metadata_bytes += image.entry_bytes();
    }

    /// Reads and charges the configs that are set for topics and groups.
    async fn read_configs(&mut self, admin: &Admin, snapshot: &Snapshot) {
        let topics: BTreeSet<&str> = snapshot.partitions.iter().map(|partition| &*partition.key.topic).collect();
        let mut resources: Vec<ConfigResource> = topics.into_iter().map(ConfigResource::topic).collect();
        let groups = admin.list_config_resources([ConfigResourceKind::Group]).await;
        resources.extend(self.take("configs", groups).into_iter().flatten());

        for chunk in resources.chunks(RESOURCES_PER_REQUEST) {
            for (resource, entries) in admin.describe_configs(chunk.to_vec(), DescribeConfigs::default()).await {
                let Some(mut entries) = self.take("configs", entries) else { continue };
                if resource == ConfigResource::topic(types::CONSUMER_OFFSETS) {
                    let limit = entries.iter().find(|entry| entry.name == "max.message.bytes");
                    self.group_record_limit = limit.and_then(|limit| limit.value.as_ref()?.parse().ok());
                }

                // Only the resource's own overrides are stored in the metadata log.
                entries.retain(|entry| matches!(entry.source, ConfigSource::DynamicTopic | ConfigSource::Group));
                entries.shrink_to_fit();
                self.charge(entries.iter().map(|entry| {
                    MetadataRecord::Config(ConfigRecord {
                        resource_name: resource.name.as_str().into(),
                        name: entry.name.as_str().into(),
                        value: Some(entry.value.as_deref().unwrap_or_default().into()),
                        ..Default::default()
                    })
                }));
                self.configs.push((resource, entries));
            }
        }
    }

    /// Reads the ACLs, the client quotas and the SCRAM credentials, and adds the memory that they would take in
    /// Vltava's metadata image to `usage`. To measure it, this rebuilds their metadata records.
    async fn read_access(&mut self, admin: &Admin) {
        let acls = admin.describe_acls(&AclFilter::default()).await;
        for acl in self.take("ACLs", acls).into_iter().flatten() {
            // The records in this function are only measured, so fields of a fixed size get zero or their default.
            self.charge([MetadataRecord::AccessControlEntry(AccessControlEntryRecord {
                id: Uuid::ZERO,
                resource_name: acl.name,
                principal: acl.principal,
                host: acl.host,
                ..Default::default()
            })]);
        }

        let quotas = admin.describe_client_quotas(&QuotaFilter::default()).await;
        for (entity, limits) in self.take("quotas", quotas).into_iter().flatten() {
            // An entity maps each of its kinds (user, client id or IP address) to a name. `None` is the default entity.
            let parts = entity.0.iter().map(|(kind, name)| internal_records::client_quota_record::Entity {
                entity_type: kind.name().into(),
                entity_name: name.as_deref().map(Str::from),
                ..Default::default()
            });
            let quota = ClientQuotaRecord { entity: parts.collect(), ..Default::default() };
            // Each limit of an entity, such as `producer_byte_rate`, is a record of its own.
            let record = |key: String| ClientQuotaRecord { key: key.into(), ..quota.clone() };
            self.charge(limits.into_keys().map(record).map(MetadataRecord::ClientQuota));
            self.quotas.push(entity);
        }

        // An empty list selects all users.
        let users = admin.describe_scram_credentials(Vec::<String>::new()).await;
        for (name, mechanisms) in self.take("users", users).into_iter().flatten() {
            // The response has neither the salt nor the keys, so each gets the 64 bytes of a SCRAM-SHA-512 key.
            let key = || vec![0; 64].into();
            let credential = UserScramCredentialRecord {
                name: name.into(),
                salt: key(),
                stored_key: key(),
                server_key: key(),
                ..Default::default()
            };
            // A user has one record for each mechanism.
            for _ in self.take("users", mechanisms).into_iter().flatten() {
                self.charge([MetadataRecord::UserScramCredential(credential.clone())]);
            }
        }
    }

    /// Counts the members and the committed offsets of all groups.
    async fn read_groups(&mut self, admin: &Admin) {
        let listed = admin.list_groups(&GroupFilter::default()).await;
        let Some(listed) = self.take("groups", listed) else { return };
        // `take` is called only to record the error of each broker that did not list its groups.
        for error in listed.failed.into_values() {
            self.take::<()>("groups", Err(error));
        }

        for chunk in listed.found.chunks(RESOURCES_PER_REQUEST) {
            let with_members = chunk
                .iter()
                .filter(|group| group.state != GroupState::Empty.as_str())
                .map(|group| group.group_id.as_str());
            self.measure_groups(admin, with_members.collect()).await;

            let ids: Vec<String> = chunk.iter().map(|group| group.group_id.clone()).collect();
            for (id, offsets) in admin.list_offsets_of_groups(&ids).await {
                let offsets = self.take("groups", offsets).unwrap_or_default();
                self.usage.add_offsets(&id, offsets.keys());
            }
        }

        // DescribeGroups omits the subscriptions and assignments while a classic group rebalances, so retry those.
        for _ in 0..REBALANCE_RETRIES {
            if self.rebalancing.is_empty() {
                break;
            }
            tokio::time::sleep(REBALANCE_BACKOFF).await;
            let groups = std::mem::take(&mut self.rebalancing);
            for chunk in groups.chunks(RESOURCES_PER_REQUEST) {
                self.measure_groups(admin, chunk.iter().map(|group| group.group_id.as_str()).collect()).await;
            }
        }

        // The members of the groups that still rebalance are counted without their subscriptions.
        let unmeasured = std::mem::take(&mut self.rebalancing);
        for group in &unmeasured {
            self.add_group(group);
        }
        self.rebalancing = unmeasured;
    }

    /// Counts the groups that can be measured now, and adds the others to `rebalancing`.
    async fn measure_groups(&mut self, admin: &Admin, ids: Vec<&str>) {
        for described in admin.describe_groups(ids).await.into_values() {
            let Some(group) = self.take("groups", described) else { continue };
            if is_measurable(&group) {
                self.add_group(&group);
            } else {
                self.rebalancing.push(group);
            }
        }
    }

    fn add_group(&mut self, group: &GroupDescription) {
        self.usage.add_members(group);
        // A `GroupSize` is ordered by the size of the group's record, and then by the number of members.
        self.largest_group = self.largest_group.take().max(Some(GroupSize::of(group)));
    }

    async fn read_transactions(&mut self, admin: &Admin) {
        let listed = admin.list_transactions(&TransactionFilter::default()).await;
        let Some(listed) = self.take("transactional ids", listed) else { return };
        // `take` is called only to record the error of each broker that did not respond.
        for error in listed.failed.into_values() {
            self.take::<()>("transactional ids", Err(error));
        }
        for transaction in &listed.found {
            self.usage.add_transactional_id(&transaction.transactional_id);
        }
    }
}
