//! How each record changes the image.
//!
//! A record that contradicts the image, such as a duplicate topic or a partition of an unknown topic, returns an error
//! and leaves the image unchanged. This module never panics on one: the caller that replays the log decides how to
//! handle a corrupt log.
//!
//! Texts are stored `detached`: as copies that do not keep the log's buffer alive. The records of ACLs, credentials and
//! tokens are cloned as they are. Parts of the image are shared with earlier images, so `Arc::make_mut` copies one
//! before it changes.

use std::sync::Arc;

use internal_records::{
    BrokerRegistrationChangeRecord, ClearElrRecord, ClientQuotaRecord, ConfigRecord, DelegationTokenRecord,
    FeatureLevelRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, TopicRecord, UserScramCredentialRecord,
};
use state_machine::SharedMap;
use types::{NodeId, Str, Uuid};

use super::nodes::{BrokerRegistration, ControllerNode};
use super::topic::{PartitionRegistration, Topic};
use super::{
    ClusterImage, ConfigResource, ConfigResourceType, DelegationToken, QuotaEntity, ScramCredential, ScramKey, size,
    unified_name,
};
use crate::MetadataVersion;
use crate::features::METADATA_VERSION;
use crate::private_features;

/// A record that contradicts the records before it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecord {
    /// The metadata version is not supported.
    #[error("metadata.version {0} is not supported: the supported levels are {min} to {max}", min = MetadataVersion::MINIMUM.level(), max = MetadataVersion::LATEST.level())]
    MetadataVersion(i16),
    /// No broker with this id is registered.
    #[error("broker {0} is not registered")]
    UnknownBroker(NodeId),
    /// The broker is registered under another epoch.
    #[error("broker {broker} is registered with epoch {registered}, but the record has epoch {epoch}")]
    BrokerEpoch {
        /// The broker.
        broker: NodeId,
        /// Its epoch.
        registered: i64,
        /// The epoch in the record.
        epoch: i64,
    },
    /// A topic with this name or id exists.
    #[error("topic {0} already exists")]
    DuplicateTopic(Str),
    /// No topic has this id.
    #[error("there is no topic with id {0}")]
    UnknownTopic(Uuid),
    /// The topic has no partition with this number.
    #[error("topic {0} has no partition {1}")]
    UnknownPartition(Str, i32),
    /// A metadata transaction begins while one is open.
    #[error("a metadata transaction is already open")]
    TransactionOpen,
    /// A metadata transaction ends while none is open.
    #[error("no metadata transaction is open")]
    NoTransaction,
}

impl ClusterImage {
    /// Applies one record. Records must come in log order. One that contradicts the image changes nothing.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), InvalidRecord> {
        match record {
            MetadataRecord::FeatureLevel(record) => self.apply_feature(record)?,
            MetadataRecord::RegisterBroker(record) => {
                self.brokers.insert(record.broker_id, Arc::new(BrokerRegistration::from_record(record)));
            }
            MetadataRecord::UnregisterBroker(record) => {
                // The lookup only checks that the record has the registered epoch.
                self.registered(record.broker_id, record.broker_epoch)?;
                self.brokers.remove(&record.broker_id);
            }
            MetadataRecord::FenceBroker(record) => self.registered(record.id, record.epoch)?.fenced = true,
            MetadataRecord::UnfenceBroker(record) => self.registered(record.id, record.epoch)?.fenced = false,
            MetadataRecord::BrokerRegistrationChange(record) => self.apply_registration_change(record)?,
            MetadataRecord::RegisterController(record) => {
                self.controllers.insert(record.controller_id, Arc::new(ControllerNode::from_record(record)));
            }
            MetadataRecord::UnregisterController(record) => {
                self.controllers.remove(&record.controller_id);
            }
            MetadataRecord::Topic(record) => self.apply_topic(record)?,
            MetadataRecord::RemoveTopic(record) => self.apply_remove_topic(record.topic_id)?,
            MetadataRecord::Partition(record) => self.apply_partition(record)?,
            MetadataRecord::PartitionChange(record) => self.apply_partition_change(record)?,
            MetadataRecord::ClearElr(record) => self.apply_clear_elr(record),
            MetadataRecord::Config(record) => self.apply_config(record),
            MetadataRecord::ClientQuota(record) => self.apply_quota(record),
            // The record allocates a block of producer ids. The image keeps only where the next block starts.
            MetadataRecord::ProducerIds(record) => self.next_producer_id = Some(record.next_producer_id),
            MetadataRecord::AccessControlEntry(record) => {
                let replaced = self.acls.insert(record);
                self.count_entry(Some(size::of_acl(record)), replaced.map(|gone| size::of_acl(&gone)));
            }
            MetadataRecord::RemoveAccessControlEntry(record) => {
                let gone = self.acls.remove(record.id);
                self.count_entry(None, gone.map(|gone| size::of_acl(&gone)));
            }
            MetadataRecord::UserScramCredential(record) => self.apply_scram(record),
            MetadataRecord::RemoveUserScramCredential(record) => {
                let key = ScramKey { user: record.name.clone(), mechanism: record.mechanism };
                let gone = self.scram_credentials.remove(&key);
                self.count_entry(None, gone.map(|gone| size::of_scram(&gone.0)));
            }
            MetadataRecord::DelegationToken(record) => self.apply_token(record),
            MetadataRecord::RemoveDelegationToken(record) => self.remove_token(&record.token_id),
            MetadataRecord::BeginTransaction(_) => self.begin_transaction()?,
            MetadataRecord::EndTransaction(_) => {
                // The transaction's records are already applied, but readers see the image from before it for as long
                // as that is kept.
                self.before_transaction.take().ok_or(InvalidRecord::NoTransaction)?;
            }
            MetadataRecord::AbortTransaction(_) => {
                let before = self.before_transaction.take().ok_or(InvalidRecord::NoTransaction)?;
                *self = Arc::unwrap_or_clone(before);
            }
            // A cluster that migrated from ZooKeeper long ago still carries the state of the migration in its log.
            MetadataRecord::ZkMigrationState(_) | MetadataRecord::NoOp(_) => {}
        }
        Ok(())
    }

    /// Updates the memory total with the sizes of an added entry, a removed one, or both.
    /// The entries are configs, quotas, ACLs, credentials and delegation tokens.
    fn count_entry(&mut self, added: Option<usize>, removed: Option<usize>) {
        self.entry_bytes = self.entry_bytes + added.unwrap_or(0) - removed.unwrap_or(0);
    }

    /// Saves the current image. It stays the visible one until the transaction ends, and an abort restores it.
    fn begin_transaction(&mut self) -> Result<(), InvalidRecord> {
        if self.in_transaction() {
            return Err(InvalidRecord::TransactionOpen);
        }
        self.before_transaction = Some(Arc::new(self.clone()));
        Ok(())
    }

    fn apply_feature(&mut self, record: &FeatureLevelRecord) -> Result<(), InvalidRecord> {
        if record.name == METADATA_VERSION && MetadataVersion::from_level(record.feature_level).is_none() {
            return Err(InvalidRecord::MetadataVersion(record.feature_level));
        }
        // Level 0 means off, and such a feature has no entry.
        if record.feature_level == 0 {
            self.features.remove(&record.name);
        } else {
            self.features.insert(record.name.detached(), record.feature_level);
        }
        Ok(())
    }

    /// The registration with this id and this epoch, to be changed.
    fn registered(&mut self, broker: NodeId, epoch: i64) -> Result<&mut BrokerRegistration, InvalidRecord> {
        let registration = self.brokers.get_mut(&broker).ok_or(InvalidRecord::UnknownBroker(broker))?;
        if registration.epoch != epoch {
            return Err(InvalidRecord::BrokerEpoch { broker, registered: registration.epoch, epoch });
        }
        Ok(Arc::make_mut(registration))
    }

    fn apply_registration_change(&mut self, record: &BrokerRegistrationChangeRecord) -> Result<(), InvalidRecord> {
        self.registered(record.broker_id, record.broker_epoch)?.change(record);
        Ok(())
    }

    fn apply_topic(&mut self, record: &TopicRecord) -> Result<(), InvalidRecord> {
        if self.topic_ids.contains_key(&record.name) || self.topics.contains_key(&record.topic_id) {
            return Err(InvalidRecord::DuplicateTopic(record.name.clone()));
        }

        let name = record.name.detached();
        // Topic names must differ in more than '.' and '_'. This index finds a collision by the name with every '.'
        // replaced by '_'. A name without either character cannot collide, and has no entry.
        if let Some(unified) = unified_name(&name) {
            self.collision_names.insert((unified, name.clone()), ());
        }
        self.topic_ids.insert(name.clone(), record.topic_id);
        let topic = Topic { id: record.topic_id, name, partitions: SharedMap::new() };
        self.topics.insert(record.topic_id, Arc::new(topic));
        Ok(())
    }

    /// Removes a topic with its partitions, their history of unclean elections, and its configs.
    fn apply_remove_topic(&mut self, id: Uuid) -> Result<(), InvalidRecord> {
        let topic = self.topics.remove(&id).ok_or(InvalidRecord::UnknownTopic(id))?;
        self.topic_ids.remove(&topic.name);
        if let Some(unified) = unified_name(&topic.name) {
            self.collision_names.remove(&(unified, topic.name.clone()));
        }

        self.partition_count -= topic.partitions.len();
        for &number in topic.partitions.keys() {
            self.unclean_elections.remove(&(id, number));
        }

        let resource = ConfigResource::topic(&topic.name);
        let gone = self.configs.remove(&resource);
        self.count_entry(None, gone.map(|configs| size::of_configs(&resource, &configs)));
        Ok(())
    }

    /// Adds a partition, or replaces all of an existing one.
    fn apply_partition(&mut self, record: &PartitionRecord) -> Result<(), InvalidRecord> {
        let topic = self.topics.get_mut(&record.topic_id).ok_or(InvalidRecord::UnknownTopic(record.topic_id))?;
        let partition = Arc::new(PartitionRegistration::from_record(record));
        if Arc::make_mut(topic).partitions.insert(record.partition_id, partition).is_none() {
            self.partition_count += 1;
        }
        // In a snapshot, the record also carries the partition's last unclean elections.
        self.read_unclean_elections(record);
        Ok(())
    }

    fn apply_partition_change(&mut self, record: &PartitionChangeRecord) -> Result<(), InvalidRecord> {
        let topic = self.topics.get_mut(&record.topic_id).ok_or(InvalidRecord::UnknownTopic(record.topic_id))?;
        let topic = Arc::make_mut(topic);
        let Some(partition) = topic.partitions.get_mut(&record.partition_id) else {
            return Err(InvalidRecord::UnknownPartition(topic.name.clone(), record.partition_id));
        };
        let new = Arc::new(partition.changed(record));
        let old = std::mem::replace(partition, new.clone());
        // Remembers the election if the change was an unclean one.
        self.note_election(record.topic_id, record.partition_id, &old, &new);
        Ok(())
    }

    /// Forgets the eligible leader replicas of one topic, or, with an empty name, of all. A topic that is gone is no
    /// error.
    fn apply_clear_elr(&mut self, record: &ClearElrRecord) {
        let ids: Vec<Uuid> = if record.topic_name.is_empty() {
            self.topics.keys().copied().collect()
        } else {
            self.topic_id(&record.topic_name).into_iter().collect()
        };
        // `ineligible_holders` are the other replicas that were given every committed record. They are cleared with the
        // eligible ones.
        let has_replicas_to_clear = |partition: &PartitionRegistration| {
            !partition.eligible_leader_replicas.is_empty()
                || !partition.last_known_elr.is_empty()
                || !partition.ineligible_holders.is_empty()
        };

        // Kafka counts the clearing as a change of the partition, and a leader with another partition epoch than its
        // controller cannot change its ISR. Early builds of Vltava wrote this record too, and kept the epoch. A replay
        // of their logs must arrive at the same epochs as the nodes and the snapshots that have already applied them.
        let counts_as_change = !private_features::has_early_build(self);

        for id in ids {
            let Some(topic) = self.topics.get(&id) else { continue };
            let numbers: Vec<i32> = topic
                .partitions
                .iter()
                .filter(|(_, partition)| has_replicas_to_clear(partition))
                .map(|(number, _)| *number)
                .collect();
            if numbers.is_empty() {
                continue;
            }

            // Only a topic that changes is copied.
            let Some(topic) = self.topics.get_mut(&id) else { continue };
            let topic = Arc::make_mut(topic);
            for number in numbers {
                if let Some(partition) = topic.partitions.get_mut(&number) {
                    let partition = Arc::make_mut(partition);
                    // Kafka does not know `ineligible_holders`, so they alone change no epoch.
                    let changes_in_kafka =
                        !partition.eligible_leader_replicas.is_empty() || !partition.last_known_elr.is_empty();
                    if counts_as_change && changes_in_kafka {
                        partition.partition_epoch = partition.partition_epoch.wrapping_add(1);
                    }
                    partition.eligible_leader_replicas.clear();
                    partition.last_known_elr.clear();
                    partition.ineligible_holders.clear();
                }
            }
        }
    }

    /// Sets or removes one config, and updates the memory total. `size::ENTRY` is the overhead of a resource that has
    /// any config.
    fn apply_config(&mut self, record: &ConfigRecord) {
        let resource =
            ConfigResource { kind: ConfigResourceType(record.resource_type), name: record.resource_name.detached() };

        // The resource's entry leaves the image and the total, and returns below if it has configs left.
        let present = self.configs.remove(&resource);
        self.count_entry(None, present.as_ref().map(|_| size::ENTRY));
        let mut configs = present.unwrap_or_default();
        let replaced = match &record.value {
            Some(value) => Arc::make_mut(&mut configs).insert(record.name.detached(), value.detached()),
            None => Arc::make_mut(&mut configs).remove(&record.name),
        };
        let added = record.value.as_ref().map(|value| size::of_config(&resource, &record.name, value));
        self.count_entry(added, replaced.map(|value| size::of_config(&resource, &record.name, &value)));

        if !configs.is_empty() {
            self.count_entry(Some(size::ENTRY), None);
            self.configs.insert(resource, configs);
        }
    }

    /// Sets or removes one quota, and updates the memory total. `size::ENTRY` is the overhead of an entity that has any
    /// quota.
    fn apply_quota(&mut self, record: &ClientQuotaRecord) {
        let parts = record.entity.iter();
        let entity = QuotaEntity(
            parts.map(|part| (part.entity_type.detached(), part.entity_name.as_ref().map(Str::detached))).collect(),
        );

        // The entity's entry leaves the image and the total, and returns below if it has quotas left.
        let present = self.client_quotas.remove(&entity);
        self.count_entry(None, present.as_ref().map(|_| size::ENTRY));
        let mut quotas = present.unwrap_or_default();
        let replaced = if record.remove {
            Arc::make_mut(&mut quotas).remove(&record.key)
        } else {
            Arc::make_mut(&mut quotas).insert(record.key.detached(), record.value)
        };
        let bytes = size::of_quota(&entity, &record.key);
        self.count_entry((!record.remove).then_some(bytes), replaced.map(|_| bytes));

        if !quotas.is_empty() {
            self.count_entry(Some(size::ENTRY), None);
            self.client_quotas.insert(entity, quotas);
        }
    }

    /// Adds a delegation token, and counts it for its owner and for the cluster.
    fn apply_token(&mut self, record: &DelegationTokenRecord) {
        // A renewal writes the same token again, so its earlier version leaves the totals first.
        self.remove_token(&record.token_id);
        self.delegation_tokens.insert(record.token_id.detached(), Arc::new(DelegationToken(record.clone())));

        let size = size::of_token(record);
        let (count, bytes) = self.tokens_of(&record.owner);
        self.tokens_by_owner.insert(record.owner.detached(), (count + 1, bytes + size));
        self.token_bytes += size;
        self.count_entry(Some(size), None);
    }

    fn remove_token(&mut self, id: &str) {
        let Some(token) = self.delegation_tokens.remove(id) else { return };

        let size = size::of_token(&token.0);
        match self.tokens_of(&token.0.owner) {
            // This was the owner's last token.
            (..=1, _) => self.tokens_by_owner.remove(&token.0.owner),
            (count, bytes) => self.tokens_by_owner.insert(token.0.owner.clone(), (count - 1, bytes - size)),
        };
        self.token_bytes -= size;
        self.count_entry(None, Some(size));
    }

    fn apply_scram(&mut self, record: &UserScramCredentialRecord) {
        let key = ScramKey { user: record.name.detached(), mechanism: record.mechanism };
        let replaced = self.scram_credentials.insert(key, Arc::new(ScramCredential(record.clone())));
        self.count_entry(Some(size::of_scram(record)), replaced.map(|gone| size::of_scram(&gone.0)));
    }
}
