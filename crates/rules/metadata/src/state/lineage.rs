//! A topic's history of restores and mirrors, for the clients that depend on it. DescribeConfigs shows it as read-only
//! entries, and a mirror inherits those of its source.

use std::sync::OnceLock;

use types::Uuid;

use crate::{ClusterImage, ConfigResource};

/// The topic's ids in the clusters from which it was mirrored, separated by commas. Dead letters refer to them.
pub const FORMER_IDS: &str = "vltava.former.topic.ids";
/// Changes with each restore and failover, which may have lost acknowledged records. A Schema Registry then skips ids.
/// Only the internal topics of Streams and topics that could be a registry's have it.
pub const LOSS_ID: &str = "vltava.loss.id";
/// The entries, which are also the keys of the source's values in a mirrored topic's state.
pub const KEYS: [&str; 2] = [FORMER_IDS, LOSS_ID];
/// The key of the failover's time in a mirrored topic's state.
pub const FAILED_OVER_MS: &str = "failed.over.ms";

/// A restore raises the next producer id to a multiple of this number, which no cluster reaches by itself.
pub(crate) const RESTORED_PRODUCER_IDS: i64 = 1 << 40;
const MAX_FORMER_IDS: usize = 32;

/// Describes the topics of one request, and searches for the last failover only once.
#[derive(Debug, Default)]
pub struct Lineage {
    failed_over_ms: OnceLock<i64>,
}

impl Lineage {
    /// The entries that have a value.
    pub fn entries(&self, image: &ClusterImage, cluster_id: &str, topic: &str) -> Vec<(&'static str, String)> {
        let loss_id = loss_id(image, cluster_id, topic, &self.failed_over_ms);
        let mut entries = vec![(FORMER_IDS, former_ids(image, topic)), (LOSS_ID, loss_id)];
        entries.retain(|(_, value)| !value.is_empty());
        entries
    }
}

fn former_ids(image: &ClusterImage, topic: &str) -> String {
    let stored = image.mirrored_topic(topic).unwrap_or_default();
    let inherited = stored.text(FORMER_IDS).split(',').filter_map(|id| id.parse::<Uuid>().ok());
    let mut ids = Vec::new();
    for id in [stored.source_topic_id()].into_iter().chain(inherited).take(MAX_FORMER_IDS) {
        if !id.is_zero() && Some(id) != image.topic_id(topic) && !ids.contains(&id) {
            ids.push(id);
        }
    }
    ids.iter().map(Uuid::to_string).collect::<Vec<_>>().join(",")
}

fn loss_id(image: &ClusterImage, cluster_id: &str, topic: &str, failed_over_ms: &OnceLock<i64>) -> String {
    let policy = image.config(&ConfigResource::topic(topic), "cleanup.policy");
    let may_hold_schemas = image.topic(topic).is_some_and(|it| it.partitions.len() == 1)
        && policy.is_some_and(|it| it.contains("compact"));
    if !may_hold_schemas && !super::StateTopic::named(topic).is_some_and(super::StateTopic::is_of_streams) {
        return String::new();
    }
    let inherited = image.mirrored_topic(topic).unwrap_or_default().text(LOSS_ID).to_owned();
    let restored_as = if image.next_producer_id() >= RESTORED_PRODUCER_IDS { cluster_id } else { "" };
    // Any topic's failover counts, because this topic may have been too new for the mirror.
    let latest = || image.mirrored_topics().map(|(_, it)| it.number(FAILED_OVER_MS)).fold(-1, i64::max);
    let failed_over_ms = *failed_over_ms.get_or_init(latest);
    if restored_as.is_empty() && failed_over_ms < 0 {
        return inherited;
    }
    // FNV-1a. Registries store the result, so the function must not change.
    let text = format!("{inherited} {restored_as} {failed_over_ms}");
    let hash = text
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    format!("{hash:016x}")
}
