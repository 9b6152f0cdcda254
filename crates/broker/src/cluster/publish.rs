//! This node acts on what the metadata log says: partitions come and go, leaders change, configurations change.

use std::collections::BTreeMap;
use std::sync::Arc;

use batch::ProduceRules;
use config::{Settings, TimestampType, TopicOptions};
use groups::DeletedTopic;
use metadata::features::TRANSACTION_VERSION;
use metadata::image::{Partition as PartitionImage, ResourceType, Topic as TopicImage};
use metadata::image::{TopicChange, TopicEvent};
use metadata::{Changes, ClusterImage, ConfigResource};
use replication::LeaderView;
use runtime::Clock;
use storage::{LogMemory, LogOptions};
use types::{CONSUMER_OFFSETS, NodeId, TRANSACTION_STATE, TopicPartition, Uuid};

use crate::authentication::{Door, Tokens};
use crate::authorization::Authorization;
use crate::coordinator::{GroupCoordinators, TransactionCoordinators};
use crate::directories::{Directories, Place};
use crate::live_config::{LiveConfig, set_for};
use crate::partition::{Partition, Partitions, TopicRules};
use crate::quotas::{Connections, Quotas};

/// Carries what is published into the node.
pub(crate) struct Publisher {
    pub(crate) node: NodeId,
    pub(crate) settings: Arc<Settings>,
    pub(crate) clock: Clock,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) directories: Arc<Directories>,
    pub(crate) groups: Arc<GroupCoordinators>,
    pub(crate) transactions: Arc<TransactionCoordinators>,
    pub(crate) authorization: Authorization,
    pub(crate) doors: Arc<[Arc<Door>]>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) connections: Connections,
    pub(crate) log_memory: LogMemory,
}

/// A topic's configuration, as logs and partitions need it.
#[derive(Clone)]
struct TopicConfig {
    options: Arc<LogOptions>,
    rules: Arc<TopicRules>,
}

impl Publisher {
    /// Acts on the difference between two images. In a replay that is everything there was when the node started.
    pub(crate) fn publish(&self, changes: &Changes, before: &ClusterImage, image: &Arc<ClusterImage>, is_replay: bool) {
        self.groups.show(image.clone());
        self.authorization.follow(changes, image);
        self.tokens.follow(changes, image);
        self.quotas.follow(changes, image);
        let live = LiveConfig::of(image, self.node);
        let deleted = changes.topics.iter().filter(|change| change.event == TopicEvent::Deleted);
        let partitions: Vec<_> = deleted.flat_map(|change| self.delete_topic(change.id)).collect();
        self.directories.delete(&partitions);
        // Closing large files takes a while: not here, where the whole cluster waits.
        self.directories.drop_later(partitions);
        for change in changes.topics.iter().filter(|change| change.event != TopicEvent::Deleted) {
            if let Some(topic) = image.topic_by_id(change.id) {
                let config = self.topic_config(&topic.name, &live, image);
                let before = before.topic_by_id(change.id).map(Arc::as_ref);
                self.update_topic(topic, &change.partitions, before, is_replay, &config);
            }
        }
        let brokers_changed = self.update_configs(changes, before, image, &live);
        // At a start every partition was opened a moment ago, with what holds for it.
        if !is_replay {
            self.update_topic_configs(changes, brokers_changed, image, &live);
        }
    }

    /// Groups hear of topics that have changed, once the image is published. The offsets committed for deleted ones go.
    pub(crate) fn tell_groups(&self, changes: &Changes, before: &ClusterImage, image: &ClusterImage) {
        let changed = changes.topics.iter().filter(|change| concerns_groups(change, before, image));
        let changed: Vec<types::Str> = changed.map(|change| change.name.clone()).collect();
        if !changed.is_empty() {
            self.groups.topics_changed(&changed);
        }
        let deleted = changes.topics.iter().filter(|change| change.event == TopicEvent::Deleted);
        let deleted: Vec<DeletedTopic> =
            deleted.map(|change| DeletedTopic { name: change.name.clone(), topic_id: change.id }).collect();
        if !deleted.is_empty() {
            self.groups.topics_deleted(&deleted);
        }
    }

    fn delete_topic(&self, id: Uuid) -> Vec<Arc<Partition>> {
        let Some(topic) = self.partitions.remove(id) else { return Vec::new() };
        let partitions = topic.partitions();
        for partition in &partitions {
            partition.follow(types::NO_NODE, partition.leader_epoch());
            self.resign(partition);
        }
        tracing::info!(topic = topic.name(), %id, "topic deleted");
        partitions
    }

    fn update_topic(
        &self,
        topic: &TopicImage,
        numbers: &[i32],
        before: Option<&TopicImage>,
        is_replay: bool,
        config: &TopicConfig,
    ) {
        let was_here = |number: i32| {
            let earlier = before.and_then(|topic| topic.partitions.get(&number));
            earlier.is_some_and(|earlier| earlier.replicas.contains(&self.node))
        };
        let known = self.partitions.topic_by_id(topic.id);
        let mut fresh = Vec::new();
        let mut changed: Vec<(Arc<Partition>, &PartitionImage)> = Vec::new();
        for (number, partition) in numbers.iter().filter_map(|number| Some((*number, topic.partitions.get(number)?))) {
            if !partition.replicas.contains(&self.node) {
                continue;
            }
            let here = known.as_ref().and_then(|topic| topic.partition(number)).or_else(|| {
                // What could not be opened once stays offline until the next start.
                if was_here(number) {
                    return None;
                }
                let name = TopicPartition::new(topic.name.as_str(), number);
                let assigned = partition.directory_of(self.node).unwrap_or(Uuid::DIRECTORY_UNASSIGNED);
                let made = self.open(name, topic.id, Place { assigned, is_new: !is_replay }, config)?;
                fresh.push(made.clone());
                Some(made)
            });
            changed.extend(here.map(|here| (here, &**partition)));
        }
        if !fresh.is_empty() || known.is_none() {
            self.partitions.enter(&topic.name, topic.id, fresh);
        }
        for (partition, facts) in changed {
            self.change_role(&partition, facts, config.rules.min_in_sync);
        }
    }

    fn open(&self, name: TopicPartition, topic_id: Uuid, place: Place, config: &TopicConfig) -> Option<Arc<Partition>> {
        match self.directories.open(&name, topic_id, place, config.options.clone()) {
            Ok((log, directory)) => {
                let (rules, clock, turns) = (config.rules.clone(), self.clock.clone(), self.directories.sync_turns());
                Some(Arc::new(Partition::new(topic_id, log, directory, rules, clock, turns)))
            }
            Err(error) => {
                tracing::error!(partition = %name, %error, "a partition is offline: nobody can read or write it");
                None
            }
        }
    }

    fn change_role(&self, partition: &Arc<Partition>, facts: &PartitionImage, min_in_sync: usize) {
        let led = partition.is_leader();
        if facts.leader == self.node {
            let view = LeaderView {
                node: self.node,
                epoch: facts.leader_epoch,
                replicas: facts.replicas.clone(),
                in_sync: facts.isr.clone(),
                partition_epoch: facts.partition_epoch,
            };
            partition.become_leader(view, min_in_sync);
            if !led {
                match partition.topic_name() {
                    CONSUMER_OFFSETS => self.groups.lead(partition.clone()),
                    TRANSACTION_STATE => self.transactions.lead(partition.clone()),
                    _ => {}
                }
            }
        } else {
            partition.follow(facts.leader, facts.leader_epoch);
            if led {
                self.resign(partition);
            }
        }
    }

    /// This node leads a partition no more: a coordinator that lived in it goes.
    fn resign(&self, partition: &Partition) {
        match partition.topic_name() {
            CONSUMER_OFFSETS => self.groups.resign(partition.number()),
            TRANSACTION_STATE => self.transactions.resign(partition.number()),
            _ => {}
        }
    }

    /// True where settings of this broker have changed.
    fn update_configs(
        &self,
        changes: &Changes,
        before: &ClusterImage,
        image: &ClusterImage,
        live: &LiveConfig,
    ) -> bool {
        let brokers_changed = changes.configs.iter().any(|it| it.kind == ResourceType::BROKER)
            && LiveConfig::of(before, self.node) != *live;
        let groups_changed = changes.configs.iter().any(|it| it.kind == ResourceType::GROUP);
        if brokers_changed || groups_changed {
            let settings = live.settings(&self.settings);
            self.groups.set_options(crate::node::group_options(&settings, live, image));
        }
        let leveled = changes.features.iter().any(|name| name == TRANSACTION_VERSION);
        if brokers_changed || leveled {
            let settings = live.settings(&self.settings);
            let level = image.feature_level(TRANSACTION_VERSION);
            self.transactions.set_options(crate::node::transaction_options(&settings, level));
            self.connections.take_up(&settings);
            self.doors.iter().for_each(|door| door.take_up(&settings));
        }
        brokers_changed
    }

    /// Topics follow their own settings, and all of them the broker's.
    fn update_topic_configs(&self, changes: &Changes, all: bool, image: &ClusterImage, live: &LiveConfig) {
        let own = changes.configs.iter().filter(|it| it.kind == ResourceType::TOPIC);
        let topics = match all {
            true => self.partitions.topics(),
            false => own.filter_map(|it| self.partitions.topic(&it.name)).collect(),
        };
        for topic in topics {
            let config = self.topic_config(topic.name(), live, image);
            for partition in topic.partitions() {
                partition.set_rules(config.rules.clone());
                partition.log().update_options(config.options.clone());
            }
        }
    }

    fn topic_config(&self, topic: &str, live: &LiveConfig, image: &ClusterImage) -> TopicConfig {
        let layers = live.layers(&self.settings);
        let set: BTreeMap<String, String> = set_for(image, &ConfigResource::topic(topic));
        let options = TopicOptions::resolve(&set, |name| layers.value(name));
        // As the table of keys has checked them.
        let plain = |name| layers.value(name).map(|value| value.trim().to_ascii_lowercase());
        let producers = ProducerRules {
            expiration_ms: plain("producer.id.expiration.ms").and_then(|value| value.parse().ok()),
            verifies: plain("transaction.partition.verification.enable").and_then(|value| value.parse().ok()),
        };
        let options_of_log = log_options(&options, &producers, &self.settings, &self.log_memory);
        TopicConfig { options: Arc::new(options_of_log), rules: Arc::new(rules(&options)) }
    }
}

/// Has the topic other partitions, or have these other replicas? New leaders are nothing to groups.
fn concerns_groups(change: &TopicChange, before: &ClusterImage, image: &ClusterImage) -> bool {
    let (Some(old), Some(new)) = (before.topic_by_id(change.id), image.topic_by_id(change.id)) else { return true };
    let replicas = |topic: &TopicImage, number: &i32| topic.partitions.get(number).map(|it| it.replicas.clone());
    old.partitions.len() != new.partitions.len()
        || change.partitions.iter().any(|number| replicas(old, number) != replicas(new, number))
}

/// What broker keys that change at run time say about producers; `None` for what the table of keys would not let through.
struct ProducerRules {
    expiration_ms: Option<i64>,
    verifies: Option<bool>,
}

fn log_options(
    options: &TopicOptions,
    producers: &ProducerRules,
    settings: &Settings,
    memory: &LogMemory,
) -> LogOptions {
    let defaults = LogOptions::default();
    // Only what is in a closed segment is compacted: the active one is closed before its records have waited for too long.
    let segment_ms = match options.cleanup_policy.compact {
        true if options.max_compaction_lag_ms > 0 => options.segment_ms.min(options.max_compaction_lag_ms),
        _ => options.segment_ms,
    };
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
        padding_writes_per_second: u32::try_from(settings.get_int("vltava.log.padding.writes.per.second")).ok(),
        producer_id_expiration_ms: producers.expiration_ms.unwrap_or(defaults.producer_id_expiration_ms),
        transaction_verification: producers.verifies.unwrap_or(defaults.transaction_verification),
        max_producers: settings.get_long("vltava.max.producers.per.partition") as usize,
        memory: memory.clone(),
    }
}

fn rules(options: &TopicOptions) -> TopicRules {
    TopicRules {
        produce: ProduceRules {
            max_message_bytes: options.max_message_bytes as usize,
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
        // Without any policy everything is kept until somebody asks for its removal.
        deletes: options.cleanup_policy.delete || !options.cleanup_policy.compact,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_deleted_by_request_unless_the_topic_is_only_compacted() {
        let deletes = |policy: &str| {
            let set = BTreeMap::from([("cleanup.policy".to_owned(), policy.to_owned())]);
            rules(&TopicOptions::resolve(&set, |_| None)).deletes
        };
        assert!(deletes("delete") && deletes("compact,delete") && deletes("") && !deletes("compact"));
    }
}
