//! What follows when a topic becomes diskless, tiered or classic, beyond the rules between its keys.

use std::collections::BTreeMap;

use config::{Settings, TopicOptions};
use metadata::image::Partition;
use metadata::{ClusterImage, ConfigResource};
use replicas::live_config::{LiveConfig, set_for};
use types::{ErrorCode, NodeId, Offset, Str, TimestampMs};
use wire::list_offsets_request;

use crate::remote::Remote;

const DISKLESS: &str = "diskless.enable";
const REMOTE: &str = "remote.storage.enable";
const LOCAL_RETENTION: &str = "local.retention.ms";
/// The stored value of `remote.storage.enable` if only `diskless.enable` implies it. Every broker reads it as true.
const IMPLIED: &str = "TRUE";
const EARLIEST: TimestampMs = -2;
const EARLIEST_LOCAL: TimestampMs = -4;
/// With this replica id, a follower also responds to ListOffsets.
const DEBUGGING_REPLICA_ID: NodeId = -2;

type Overrides = BTreeMap<String, String>;

fn is_true(set: &Overrides, key: &str) -> bool {
    set.get(key).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

/// The values to store with a change of a topic's configuration.
pub fn implied(before: &Overrides, after: &Overrides, default: impl Fn(&str) -> Option<String>) -> Vec<(Str, Str)> {
    let mut implied = Vec::new();
    if is_true(after, DISKLESS) {
        implied.extend((!after.contains_key(REMOTE)).then(|| (REMOTE.into(), IMPLIED.into())));
    } else if is_true(before, DISKLESS) && is_true(after, REMOTE) {
        implied.push((REMOTE.into(), "true".into()));
        // The disks were sized for the tail, so the local retention of a diskless topic stays.
        let mut diskless = after.clone();
        diskless.insert(DISKLESS.to_owned(), "true".to_owned());
        let [kept, options] = [&diskless, after].map(|it| TopicOptions::resolve(it, &default));
        if kept.local_retention_ms != options.local_retention_ms && !options.remote_log_copy_disable {
            implied.push((LOCAL_RETENTION.into(), kept.local_retention_ms.to_string().into()));
        }
    }
    implied
}

/// Makes an implied value look like a default, so that a tool which reconciles configurations does not keep removing it.
pub fn without_implied(mut set: Overrides) -> Overrides {
    if is_true(&set, DISKLESS) && set.get(REMOTE).is_some_and(|it| it == IMPLIED) {
        set.remove(REMOTE);
    }
    set
}

/// Would this change make a compacted topic classic, and delete its remote segments?
pub fn ends_compacted_tiering(
    image: &ClusterImage,
    (node, settings): (NodeId, &Settings),
    name: &Str,
    change: impl FnOnce(&mut Overrides),
) -> bool {
    let before = set_for(image, &ConfigResource::topic(name.clone()));
    let mut after = before.clone();
    change(&mut after);
    let is_tiered = |set: &Overrides| is_true(set, DISKLESS) || is_true(set, REMOTE);
    // The controller rejects the change without this key.
    if !is_tiered(&before) || is_tiered(&after) || !is_true(&after, "remote.log.delete.on.disable") {
        return false;
    }
    let live = LiveConfig::of(image, node);
    TopicOptions::resolve(&before, |key| live.layers(settings).value(key)).cleanup_policy.compact
}

impl Remote {
    /// Fails if a replica that can be elected has some keys of a compacted topic only in the store. Other replicas must
    /// fetch those before they join the ISR.
    pub async fn check_all_keys_local(&self, name: &Str) -> Result<(), String> {
        let image = self.logs.cluster.announced().1;
        let Some(topic) = image.topic(name) else { return Ok(()) };
        for (&number, partition) in topic.partitions.iter() {
            let Err(problem) = self.check_replicas(name, number, partition).await else { continue };
            return Err(format!(
                "partition {number} of the compacted topic {name} {problem}; run `vltava configs alter --topic {name} \
                 --set retention.ms=-1 --set retention.bytes=-1 --set local.retention.ms=-1 --set \
                 local.retention.bytes=-1`, which makes the brokers download them, and try again. To lose these keys, \
                 set cleanup.policy=delete first"
            ));
        }
        Ok(())
    }

    async fn check_replicas(&self, topic: &Str, number: i32, partition: &Partition) -> Result<(), String> {
        let followers = partition.isr.iter().chain(&partition.eligible_leader_replicas).copied();
        for broker in [partition.leader].into_iter().chain(followers.filter(|it| *it != partition.leader)) {
            let unknown = |code| format!("may have keys that are only in the object store (broker {broker}: {code})");
            if self.has_remote_only_records(topic, number, broker).await.map_err(unknown)? {
                return Err(format!("has keys that are only in the object store, and not on broker {broker}"));
            }
        }
        Ok(())
    }

    async fn has_remote_only_records(&self, topic: &Str, number: i32, broker: NodeId) -> Result<bool, ErrorCode> {
        if broker == self.logs.node {
            let partition = self.logs.partitions.topic(topic).and_then(|it| it.partition(number));
            return Ok(partition.ok_or(ErrorCode::NotLeaderOrFollower)?.log().has_remote_only_records());
        }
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
