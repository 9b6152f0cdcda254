//! What follows when a topic becomes diskless, tiered or classic, beyond the rules between its keys.
//!
//! A *tiered* topic has its closed segments in the object store. A *diskless* topic is a tiered one whose newest
//! records are uploaded too. A *classic* topic is only on the disks.

use std::collections::{BTreeMap, BTreeSet};

use config::{RemoteOptions, Settings, TopicOptions};
use controller_client::live_config::{LiveConfig, set_for};
use metadata::image::{ConfigResourceType, PartitionRegistration};
use metadata::{ClusterImage, ConfigResource};
use replica_manager::partition::TierRules;
use types::{ErrorCode, NodeId, Offset, Str, TimestampMs};
use wire::{DescribeConfigsRequest, describe_configs_request, list_offsets_request};

use crate::remote::Remote;

const DISKLESS: &str = "diskless.enable";
const REMOTE: &str = "remote.storage.enable";
const LOCAL_RETENTION: &str = "local.retention.ms";
/// The stored value of `remote.storage.enable` if only `diskless.enable` implies it. Every broker reads it as true.
const IMPLIED: &str = "TRUE";
/// The timestamps with which ListOffsets requests the log start offset, and the first offset on the disk.
const EARLIEST: TimestampMs = -2;
const EARLIEST_LOCAL: TimestampMs = -4;
/// With this replica id, a follower also responds to ListOffsets.
const DEBUGGING_REPLICA_ID: NodeId = -2;
/// Each limit of the local retention, with the key that its value -2 stands for.
const RETENTION_KEYS: [[&str; 2]; 2] =
    [[LOCAL_RETENTION, "retention.ms"], ["local.retention.bytes", "retention.bytes"]];

/// The configs that are set on a topic itself.
type Overrides = BTreeMap<String, String>;

fn is_true(set: &Overrides, key: &str) -> bool {
    set.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The values to store with a change of a topic's configuration.
/// `before` and `after` are the topic's own configs, and `default` gives the broker's value of a key.
pub fn implied(before: &Overrides, after: &Overrides, default: impl Fn(&str) -> Option<String>) -> Vec<(Str, Str)> {
    let mut implied = Vec::new();
    if is_true(after, DISKLESS) {
        implied.extend((!after.contains_key(REMOTE)).then(|| (REMOTE.into(), IMPLIED.into())));
    } else if is_true(before, DISKLESS) && is_true(after, REMOTE) {
        // The topic stops being diskless and stays tiered, so an implied value becomes an explicit one.
        implied.push((REMOTE.into(), "true".into()));
        // The disks were sized for the newest records only, so the local retention of a diskless topic stays.
        let mut diskless = after.clone();
        diskless.insert(DISKLESS.to_owned(), "true".to_owned());
        // `kept` is what the topic would have if it stayed diskless, and `options` what it has now. They can differ,
        // because a diskless topic has a default local retention of its own.
        let [kept, options] = [&diskless, after].map(|configs| TopicOptions::resolve(configs, &default));
        // A topic that has stopped copying must keep everything on the disks, so it gets no local retention.
        if kept.local_retention_ms != options.local_retention_ms && !options.remote_log_copy_disable {
            implied.push((LOCAL_RETENTION.into(), kept.local_retention_ms.to_string().into()));
        }
    }
    implied
}

/// Makes an implied value look like a default, so that a tool which reconciles configurations does not keep removing
/// it.
pub fn without_implied(mut set: Overrides) -> Overrides {
    if is_true(&set, DISKLESS) && set.get(REMOTE).is_some_and(|value| value == IMPLIED) {
        set.remove(REMOTE);
    }
    set
}

/// What a topic would lose without its remote segments, although its settings keep it on the disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtStake {
    /// The keys of a compacted topic.
    Keys,
    /// The records that a full disk or an earlier local retention has removed from the disks.
    Records,
}

/// `None` unless this change makes a topic classic, deletes its remote segments, and needs a check of the replicas.
/// `change` applies the requested change to the topic's configs.
pub fn ends_tiering(
    image: &ClusterImage,
    (node, settings): (NodeId, &Settings),
    name: &Str,
    change: impl FnOnce(&mut Overrides),
) -> Option<AtStake> {
    let before = set_for(image, &ConfigResource::topic(name.clone()));
    let mut after = before.clone();
    change(&mut after);
    let is_tiered = |set: &Overrides| is_true(set, DISKLESS) || is_true(set, REMOTE);
    // The controller rejects the end of tiering without `remote.log.delete.on.disable`, so that needs no check here.
    if !is_tiered(&before) || is_tiered(&after) || !is_true(&after, "remote.log.delete.on.disable") {
        return None;
    }

    let live = LiveConfig::of(image, node);
    let options = TopicOptions::resolve(&before, |key| live.layers(settings).value(key));
    let rules = TierRules::of(&options, RemoteOptions::default());
    // If the local retention equals the total one, the operator expects every record on the disks. A topic that has
    // stopped copying always has equal retentions.
    let keeps_all =
        (rules.local_retention_ms, rules.local_retention_bytes) == (options.retention_ms, options.retention_bytes);
    if options.cleanup_policy.compact { Some(AtStake::Keys) } else { keeps_all.then_some(AtStake::Records) }
}

/// The ISR, which includes the leader, and the eligible leader replicas.
fn electable(partition: &PartitionRegistration) -> impl Iterator<Item = NodeId> {
    partition.isr.iter().chain(&partition.eligible_leader_replicas).copied()
}

impl Remote {
    /// Checks a compacted topic before a change makes it classic and deletes its remote segments. Fails if a replica
    /// that can be elected has some keys only in the store, or may still delete a local segment. Other replicas need no
    /// check, because they must fetch those keys before they join the ISR.
    pub async fn check_all_keys_local(&self, name: &Str) -> Result<(), String> {
        // `announced` returns the published metadata offset and its image.
        let image = self.logs.cluster.announced().1;
        let Some(topic) = image.topic(name) else { return Ok(()) };

        let rejection = |problem: String| {
            format!(
                "{problem}; run `vltava configs alter --topic {name} --set retention.ms=-1 --set retention.bytes=-1 \
                 --set local.retention.ms=-1 --set local.retention.bytes=-1`, which makes the brokers download and \
                 keep all keys, and try again. To lose these keys, set cleanup.policy=delete first"
            )
        };

        // The retention is checked first. Once it is unlimited, no local segment is deleted between the check of the
        // offsets below and the change.
        for broker in topic.partitions.values().flat_map(|partition| electable(partition)).collect::<BTreeSet<_>>() {
            let problem = match self.has_unlimited_local_retention(name, broker).await {
                Ok(true) => continue,
                Ok(false) => format!("broker {broker} applies a local retention to it"),
                Err(code) => format!("DescribeConfigs on broker {broker}: {code}"),
            };
            return Err(rejection(format!(
                "the compacted topic {name} may have keys that are only in the object store ({problem})"
            )));
        }

        for (&number, partition) in topic.partitions.iter() {
            let Err(problem) = self.check_replicas(name, number, partition, "keys").await else { continue };
            return Err(rejection(format!("partition {number} of the compacted topic {name} {problem}")));
        }
        Ok(())
    }

    /// Fails if a replica that can be elected has some records only in the store. As the leader, it would make the
    /// others delete them too.
    pub async fn check_all_records_local(&self, name: &Str) -> Result<(), String> {
        let image = self.logs.cluster.announced().1;
        let Some(topic) = image.topic(name) else { return Ok(()) };
        for (&number, partition) in topic.partitions.iter() {
            let Err(problem) = self.check_replicas(name, number, partition, "records").await else { continue };
            let mut local_start = None;
            for broker in electable(partition) {
                local_start = local_start.max(self.offset_at(broker, name, number, EARLIEST_LOCAL).await.ok());
            }
            let discard = local_start.map(|offset| {
                format!(". To lose them, run `vltava topics delete-records -- {name}:{number}={offset}` first")
            });
            return Err(format!(
                "partition {number} of {name} {problem}; keep the remote segments with `vltava configs alter \
                 --topic={name} --set remote.log.copy.disable=true` until retention has deleted those records{}",
                discard.unwrap_or_default()
            ));
        }
        Ok(())
    }

    /// Whether both limits of the topic's local retention are off on a broker.
    /// Queries that broker, because its metadata can be behind, and its defaults can differ.
    async fn has_unlimited_local_retention(&self, topic: &Str, broker: NodeId) -> Result<bool, ErrorCode> {
        let resource = describe_configs_request::Resource {
            resource_type: ConfigResourceType::TOPIC.0,
            resource_name: topic.clone(),
            configuration_keys: Some(RETENTION_KEYS.into_iter().flatten().map(Str::from_static).collect()),
            ..Default::default()
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };

        let response =
            Box::pin(self.client.brokers.ask(broker, &request)).await.map_err(|_| ErrorCode::BrokerNotAvailable)?;
        let described = response.results.first().ok_or(ErrorCode::UnknownServerError)?;
        let code = ErrorCode::from_code(described.error_code);
        if !code.is_none() {
            return Err(code);
        }

        let value = |key: &str| -> Option<i64> {
            described.configs.iter().find(|config| config.name.as_str() == key)?.value.as_ref()?.trim().parse().ok()
        };
        // A local limit of -2 stands for the total one, and a negative total means no limit.
        Ok(RETENTION_KEYS.into_iter().all(|[local, total]| {
            value(local).filter(|limit| *limit != -2).or_else(|| value(total)).is_some_and(|limit| limit < 0)
        }))
    }

    /// Fails if an electable replica has records only in the store, or if that is unknown. The error continues a
    /// sentence about the partition, in which `what` names the records.
    async fn check_replicas(
        &self,
        topic: &Str,
        number: i32,
        partition: &PartitionRegistration,
        what: &str,
    ) -> Result<(), String> {
        if partition.leader < 0 {
            return Err(format!("may have {what} that are only in the object store (it has no leader)"));
        }
        for broker in electable(partition) {
            let unknown = |code| format!("may have {what} that are only in the object store (broker {broker}: {code})");
            if self.has_remote_only_records(topic, number, broker).await.map_err(unknown)? {
                return Err(format!("has {what} that are only in the object store, and not on broker {broker}"));
            }
        }
        Ok(())
    }

    async fn has_remote_only_records(&self, topic: &Str, number: i32, broker: NodeId) -> Result<bool, ErrorCode> {
        if broker == self.logs.node {
            let partition = self.logs.partitions.topic(topic).and_then(|local| local.partition(number));
            return Ok(partition.ok_or(ErrorCode::NotLeaderOrFollower)?.log().has_remote_only_records());
        }
        // The local start is read first. The log start offset only rises, so an expiry in between cannot look like
        // remote records.
        let local_start = self.offset_at(broker, topic, number, EARLIEST_LOCAL).await?;
        Ok(self.offset_at(broker, topic, number, EARLIEST).await? < local_start)
    }

    async fn offset_at(
        &self,
        broker: NodeId,
        topic: &str,
        number: i32,
        timestamp: TimestampMs,
    ) -> Result<Offset, ErrorCode> {
        let wanted = list_offsets_request::Partition { partition_index: number, timestamp, ..Default::default() };
        Ok(self.list_offset(broker, DEBUGGING_REPLICA_ID, topic, wanted).await?.offset)
    }
}
