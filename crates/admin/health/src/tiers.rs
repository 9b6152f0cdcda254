//! Where the records of tiered and diskless topics are, and whether all brokers use the same object store.

use std::collections::BTreeMap;

use types::{NodeId, Offset, TopicPartition};
use vltava_client::{Admin, ConfigEntry, ConfigResource, DescribeConfigs, IsolationLevel, OffsetSpec};

use crate::finding::{Finding, named};
use crate::snapshot::{REMOTE_STORAGE, Snapshot};

/// `diskless` or `tiered` for a topic with this configuration, and `None` for a local one.
pub fn kind(configs: &[ConfigEntry]) -> Option<&'static str> {
    let kinds = [("diskless.enable", "diskless"), (REMOTE_STORAGE, "tiered")];
    kinds.into_iter().find(|(key, _)| value(configs, key) == Some("true")).map(|(_, kind)| kind)
}

/// The two tiers of a partition. They overlap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tiers {
    /// The first offset on the leader's disk, if the leader has responded.
    pub local_start: Option<Offset>,
    /// The last offset in a remote segment, if there is one.
    pub last_tiered: Option<Offset>,
}

/// Queries the leaders of these partitions. An offset whose query fails is `None`.
/// A partition without a leader would delay the result until the timeout.
pub async fn read(admin: &Admin, topic: &str, partitions: &[i32]) -> BTreeMap<i32, Tiers> {
    let mut tiers: BTreeMap<i32, Tiers> = BTreeMap::new();
    for spec in [OffsetSpec::EarliestLocal, OffsetSpec::LatestTiered] {
        let queries: Vec<_> = partitions.iter().map(|number| (TopicPartition::new(topic, *number), spec)).collect();
        for (key, listed) in admin.list_offsets(queries, IsolationLevel::ReadUncommitted).await {
            let entry = tiers.entry(key.partition).or_default();
            let field = if spec == OffsetSpec::LatestTiered { &mut entry.last_tiered } else { &mut entry.local_start };
            *field = listed.ok().and_then(|listed| listed.offset);
        }
    }
    tiers
}

/// Returns an error finding if a topic needs the object store and the brokers have different URLs for it. It skips
/// brokers that have no URL, or whose configuration cannot be read.
pub(crate) async fn differing_stores(admin: &Admin, snapshot: &Snapshot) -> Option<Finding> {
    // Only tiered and diskless topics use the store, and a diskless topic has `REMOTE_STORAGE` set too.
    snapshot
        .topic_configs
        .values()
        .find(|configs| configs.get(REMOTE_STORAGE).is_some_and(|config| config == "true"))?;
    let brokers: Vec<_> = snapshot.alive().into_iter().map(ConfigResource::broker).collect();
    let mut urls: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    for (broker, configs) in admin.describe_configs(brokers, DescribeConfigs::default()).await {
        if let Some(url) = value(&configs.unwrap_or_default(), "vltava.store.url").filter(|url| !url.is_empty()) {
            urls.entry(url.trim_end_matches('/').to_owned()).or_default().extend(broker.name.parse::<NodeId>().ok());
        }
    }
    let uses: Vec<String> = urls.iter().map(|(url, ids)| format!("{url} on {}", named("broker", ids))).collect();
    let finding = Finding::error("store-mismatch", "the brokers use different object stores")
        .cause(format!("vltava.store.url is {}", uses.join(", and ")))
        .remedy(
            "set the same URL on all nodes, and copy the topics' objects there; that needs restarts, which can take \
             partitions offline, so follow docs/how-to/resize-and-restart.md",
        );
    (urls.len() > 1).then(|| finding.nodes(urls.into_values().flatten()))
}

fn value<'a>(configs: &'a [ConfigEntry], key: &str) -> Option<&'a str> {
    configs.iter().find(|entry| entry.name == key)?.value.as_deref()
}
