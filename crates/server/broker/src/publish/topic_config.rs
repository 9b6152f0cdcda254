//! A topic's configuration in the form that its logs and partitions use.
//!
//! A *mirror* copies topics from another cluster, and its *switch* makes them writable. The *store* is the object
//! store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use batch::ProduceRules;
use config::{SchemaOptions, Settings, TimestampType, TopicOptions, key};
use controller_client::live_config::{LiveConfig, set_for};
use metadata::state::StateTopic;
use metadata::{ClusterImage, ConfigResource};
use remote_storage::catalog_topic::{self, CATALOG_TOPIC};
use replica_manager::partition::{Mirrored, Partition, TierRules, TopicRules};
use replica_manager::schemas::{SchemaRules, SchemaValidator};
use storage::{LogAccounts, LogOptions};
use types::NodeId;

/// A topic's configuration, as logs and partitions need it.
#[derive(Clone)]
pub(super) struct TopicConfig {
    pub(super) options: Arc<LogOptions>,
    pub(super) rules: Arc<TopicRules>,
    pub(super) tier: TierRules,
    allows_unclean_election: bool,
    throttled_as_leader: Throttled,
    throttled_as_follower: Throttled,
    /// The retention limits that a mirror has copied from the source.
    copied_retention: Option<Arc<LogOptions>>,
    pub(super) mirrored: Option<metadata::image::mirror::MirroredTopic>,
}

/// The partitions of a topic whose replicas on this broker are throttled.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Throttled {
    All,
    Only(BTreeSet<i32>),
}

impl Throttled {
    /// Reads `*`, or a list of `partition:broker`.
    fn of(entries: &[String], node: NodeId) -> Throttled {
        if entries.iter().any(|entry| entry == "*") {
            return Throttled::All;
        }
        let own =
            entries.iter().filter_map(|entry| entry.split_once(':')).filter(|(_, broker)| broker.parse() == Ok(node));
        Throttled::Only(own.filter_map(|(partition, _)| partition.parse().ok()).collect())
    }

    fn includes(&self, partition: i32) -> bool {
        match self {
            Throttled::All => true,
            Throttled::Only(partitions) => partitions.contains(&partition),
        }
    }
}

impl TopicConfig {
    /// Resolves a topic's configuration from its own configs, the dynamic broker configs `live`, and the node's
    /// settings, in this order of precedence. `memory` counts the memory of the node's logs. `validator` checks records
    /// against the Schema Registry, for a topic that requires schemas.
    pub(super) fn of(
        topic: &str,
        live: &LiveConfig,
        image: &ClusterImage,
        settings: &Settings,
        memory: &LogAccounts,
        validator: &Arc<SchemaValidator>,
    ) -> TopicConfig {
        // `layers` looks up a broker config, and `set` has the configs that are set on the topic itself.
        let layers = live.layers(settings);
        let mut set: BTreeMap<String, String> = set_for(image, &ConfigResource::topic(topic));
        // This is `__remote_log_metadata`, for which another release's controller may have stored unsuitable values.
        if topic == CATALOG_TOPIC {
            catalog_topic::override_configs(&mut set, settings);
        }
        let options = TopicOptions::resolve(&set, |name| layers.value(name));

        // Trim the values and convert them to lower case, as the validation of configs does before it parses them.
        let plain = |name| layers.value(name).map(|value| value.trim().to_ascii_lowercase());
        let producers = ProducerRules {
            expiration_ms: plain(key!("producer.id.expiration.ms")).and_then(|value| value.parse().ok()),
            verifies: plain(key!("transaction.partition.verification.enable")).and_then(|value| value.parse().ok()),
        };

        let mut options_of_log = log_options(&options, &producers, settings, &memory.for_topic(topic));
        // The retention limits that a mirror has copied are taken out of the log's options. They apply only to the
        // records that the source has deleted, so that the copy keeps all that the source still has.
        let copied_retention = mirrors::defer_retention(image, topic, &mut options_of_log);

        let mut remote = config::RemoteOptions::resolve(&set, |name| layers.value(name));
        // A diskless topic acknowledges records only once they are in the store. A cluster that was restored as
        // read-only uploads nothing, so its high watermarks must not wait for uploads.
        remote.diskless = remote.diskless && !image.store_claim().is_some_and(|claim| claim.is_read_only);
        // A diskless topic's uploads need this cluster's leader epochs. So a mirrored topic, which is read-only until
        // its switch, uses only tiered storage until then.
        remote.diskless = remote.diskless && image.read_only_topic(topic).is_none();

        // This is `None` if the topic validates neither keys nor values.
        let schemas = SchemaRules::of(topic, SchemaOptions::resolve(&set), validator);
        let schemas = schemas.filter(|_| !is_exempt_from_schemas(topic, settings));

        TopicConfig {
            options: Arc::new(options_of_log),
            rules: Arc::new(TopicRules { schemas, ..rules(&options) }),
            tier: tier_rules(topic, &set, &options, remote),
            allows_unclean_election: options.unclean_leader_election_enable,
            copied_retention,
            mirrored: image.mirrored_topic(topic),
            throttled_as_leader: Throttled::of(&options.leader_replication_throttled_replicas, settings.node_id()),
            throttled_as_follower: Throttled::of(&options.follower_replication_throttled_replicas, settings.node_id()),
        }
    }

    /// Marks a replica as throttled or not, and as open to unclean elections or not. Sets a mirror's retention.
    pub(super) fn apply_throttles(&self, partition: &Partition) {
        partition.set_allows_unclean_election(self.allows_unclean_election);
        Mirrored::of(partition).set_retention(self.copied_retention.clone());
        let number = partition.number();
        partition.set_throttled(self.throttled_as_leader.includes(number), self.throttled_as_follower.includes(number));
    }
}

/// The cluster and the registry must be able to write their own topics, whose records have no schema ids.
fn is_exempt_from_schemas(topic: &str, settings: &Settings) -> bool {
    let of_own_registry = settings.explicit("vltava.registry.kafkastore.topic").map(str::trim);
    types::is_internal(topic) || [CATALOG_TOPIC, "_schemas"].contains(&topic) || of_own_registry == Some(topic)
}

/// The rules for tiered storage. A state topic holds the state of a service, as a changelog of Streams does. A
/// compacted one that sets a local retention of -2, which means the same as `retention.*`, keeps all its records on the
/// disks. Its `retention.*`, which a mirror copies from the source, deletes nothing, so it must not make reads depend
/// on the store either.
fn tier_rules(
    topic: &str,
    set: &BTreeMap<String, String>,
    options: &TopicOptions,
    remote: config::RemoteOptions,
) -> TierRules {
    let mut rules = TierRules::of(options, remote);
    let keys = [key!(Topic, "local.retention.ms"), key!(Topic, "local.retention.bytes")];
    let keeps_all = keys.iter().all(|key| set.get(*key).is_some_and(|value| value == "-2"));
    if keeps_all && !options.cleanup_policy.delete && StateTopic::named(topic).is_some() {
        // -1 is no limit.
        rules.local_retention_ms = -1;
        rules.local_retention_bytes = -1;
    }
    rules
}

/// The producer rules from dynamic broker configs. A value that is missing or cannot be parsed is `None`.
struct ProducerRules {
    expiration_ms: Option<i64>,
    verifies: Option<bool>,
}

fn log_options(
    options: &TopicOptions,
    producers: &ProducerRules,
    settings: &Settings,
    memory: &LogAccounts,
) -> LogOptions {
    // Only closed segments are compacted, so the active one must roll before its records exceed the maximum compaction
    // lag.
    let segment_ms = match options.cleanup_policy.compact {
        true if options.max_compaction_lag_ms > 0 => options.segment_ms.min(options.max_compaction_lag_ms),
        _ => options.segment_ms,
    };
    // A `vltava.log.padding.writes.per.second` of -1 becomes `None`, which disables the padding.
    LogOptions {
        segment_bytes: options.effective_segment_bytes() as u32,
        segment_ms,
        segment_jitter_ms: options.segment_jitter_ms.min(segment_ms),
        segment_index_bytes: options.segment_index_bytes as u32,
        index_interval_bytes: options.index_interval_bytes as u32,
        delete: options.cleanup_policy.delete,
        compact: options.cleanup_policy.compact,
        min_cleanable_dirty_ratio: options.min_cleanable_dirty_ratio,
        min_compaction_lag_ms: options.min_compaction_lag_ms,
        max_compaction_lag_ms: options.max_compaction_lag_ms,
        delete_retention_ms: options.delete_retention_ms,
        retention_ms: options.retention_ms,
        retention_bytes: options.retention_bytes,
        file_delete_delay_ms: options.file_delete_delay_ms,
        flush_messages: options.flush_messages,
        flush_ms: options.flush_ms,
        preallocate: options.preallocate,
        padding_writes_per_second: u32::try_from(settings.get_int(key!("vltava.log.padding.writes.per.second"))).ok(),
        producer_id_expiration_ms: producers.expiration_ms.unwrap_or(LogOptions::DEFAULT_PRODUCER_ID_EXPIRATION_MS),
        transaction_verification: producers.verifies.unwrap_or(true),
        max_producers: settings.get_long(key!("vltava.max.producers.per.partition")) as usize,
        memory: memory.clone(),
    }
}

fn rules(options: &TopicOptions) -> TopicRules {
    TopicRules {
        produce: ProduceRules {
            max_message_bytes: options.max_message_bytes as usize,
            max_record_bytes: options.max_decompressed_message_bytes as u32,
            compacted: options.cleanup_policy.compact,
            timestamp_type: match options.message_timestamp_type {
                TimestampType::CreateTime => batch::TimestampType::CreateTime,
                TimestampType::LogAppendTime => batch::TimestampType::LogAppendTime,
            },
            timestamp_before_max_ms: options.message_timestamp_before_max_ms,
            timestamp_after_max_ms: options.message_timestamp_after_max_ms,
            compression: TopicRules::compression(options),
            ..ProduceRules::default()
        },
        min_in_sync: options.min_insync_replicas.max(1) as usize,
        // This allows DeleteRecords. It works without any policy too, which keeps everything until a client deletes it.
        deletes: options.cleanup_policy.delete || !options.cleanup_policy.compact,
        schemas: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_replicas_are_those_of_this_broker() {
        let of = |entries: &[&str]| Throttled::of(&entries.iter().map(|&it| it.to_owned()).collect::<Vec<_>>(), 2);
        assert_eq!(of(&["0:1", "1:2", "2:22", "3:2", "99999999999:2"]), Throttled::Only(BTreeSet::from([1, 3])));
        assert!(of(&["*"]).includes(7) && !of(&[]).includes(0));
    }

    #[test]
    fn records_are_deleted_by_request_unless_the_topic_is_only_compacted() {
        let deletes = |policy: &str| {
            let set = BTreeMap::from([("cleanup.policy".to_owned(), policy.to_owned())]);
            rules(&TopicOptions::resolve(&set, |_| None)).deletes
        };
        assert!(deletes("delete") && deletes("compact,delete") && deletes("") && !deletes("compact"));
    }
}
