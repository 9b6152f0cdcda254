//! A topic's history of restores and mirrors, for the clients that depend on it. DescribeConfigs shows it as read-only
//! entries, and a mirror inherits those of its source.
//!
//! A restore creates a cluster from a backup. A mirror copies topics from another cluster, until a *promotion* makes
//! the complete copy writable, or a *failover* does so without waiting for the source.

use std::sync::OnceLock;

use types::Uuid;

use crate::image::mirror::MirroredTopic;
use crate::{ClusterImage, ConfigResource};

/// The topic's ids in the clusters from which it was mirrored, separated by commas. Dead letters refer to them.
pub const FORMER_IDS: &str = "vltava.former.topic.ids";
/// Changes with each restore and failover, which may have lost acknowledged records. A Schema Registry then skips the
/// schema ids that may be lost. Only the internal topics of Streams and topics that could be a registry's have it.
pub const LOSS_ID: &str = "vltava.loss.id";
/// Like [`LOSS_ID`], but without the failovers of unrelated topics. It is [`NO_LOSS`] if there were only such
/// failovers. Connect reads it from its config topic.
pub const OWN_LOSS_ID: &str = "vltava.own.loss.id";
/// See [`OWN_LOSS_ID`].
pub const NO_LOSS: &str = "none";
/// The inherited entries, which are also the keys of the source's values in a mirrored topic's state.
pub const KEYS: [&str; 2] = [FORMER_IDS, LOSS_ID];
/// The key of the failover's time in a mirrored topic's state.
pub const FAILED_OVER_MS: &str = "failed.over.ms";

/// A restore raises the next producer id to a multiple of this number, which no cluster reaches by itself.
pub(crate) const RESTORED_PRODUCER_IDS: i64 = 1 << 40;
const MAX_FORMER_IDS: usize = 32;

/// Describes the topics of one request, and searches for the last failover only once.
#[derive(Debug, Default)]
pub struct Lineage {
    failovers: OnceLock<Failovers>,
}

/// The times of a cluster's last failovers; -1 if there was none.
#[derive(Clone, Copy, Debug)]
struct Failovers {
    any_ms: i64,
    /// Of a topic whose source had copied it from here. Only such a topic can have lost records that were written here.
    returned_ms: i64,
}

impl Failovers {
    fn of(image: &ClusterImage) -> Failovers {
        let mut last = Failovers { any_ms: -1, returned_ms: -1 };
        for (topic, stored) in image.mirrored_topics() {
            let time_ms = stored.number(FAILED_OVER_MS);
            last.any_ms = last.any_ms.max(time_ms);
            // The topic's own id is among the former ids of its source, so the source had copied it from here.
            if stored.text(FORMER_IDS).split(',').any(|id| id.parse::<Uuid>().ok() == Some(topic.id)) {
                last.returned_ms = last.returned_ms.max(time_ms);
            }
        }
        last
    }

    /// The time of the last failover that concerns a topic, or -1. `stored` is its state if it is or was mirrored.
    fn concerning(self, stored: Option<&MirroredTopic>) -> i64 {
        // The time is -1 for a mirrored topic that has not failed over.
        match stored.map(|topic| topic.number(FAILED_OVER_MS)) {
            // The topic is a complete copy, so it may be ahead of any topic that fails over, even at a later time.
            Some(..0) => self.any_ms,
            Some(own_ms) => own_ms.max(self.returned_ms),
            // A topic that was never mirrored has always been written here.
            None => self.returned_ms,
        }
    }
}

impl Lineage {
    /// The read-only entries of this topic, as keys and values. Those without a value are omitted. A topic has both
    /// loss ids or neither.
    pub fn entries(&self, image: &ClusterImage, cluster_id: &str, topic: &str) -> Vec<(&'static str, String)> {
        let mut entries = vec![(FORMER_IDS, former_ids(image, topic))];
        if has_loss_id(image, topic) {
            let failovers = *self.failovers.get_or_init(|| Failovers::of(image));
            // A topic has this state if it is or was mirrored. `inherited` is the `LOSS_ID` that it had in the source
            // cluster.
            let stored = image.mirrored_topic(topic);
            let inherited = stored.as_ref().map_or("", |stored| stored.text(LOSS_ID));

            // For `LOSS_ID`, any topic's failover counts: this topic may have been created in the source cluster so
            // shortly before the failover that the mirror has never copied it.
            let any = loss_id(image, cluster_id, inherited, failovers.any_ms);
            let own = loss_id(image, cluster_id, inherited, failovers.concerning(stored.as_ref()));
            if !any.is_empty() {
                let own = if own.is_empty() { NO_LOSS.to_owned() } else { own };
                entries.push((LOSS_ID, any));
                entries.push((OWN_LOSS_ID, own));
            }
        }
        entries.retain(|(_, value)| !value.is_empty());
        entries
    }
}

/// The value of `FORMER_IDS`: the topic's id at the source, then the source's own former ids. It omits unknown ids,
/// repetitions and the topic's current id.
fn former_ids(image: &ClusterImage, topic: &str) -> String {
    let stored = image.mirrored_topic(topic).unwrap_or_default();
    let inherited = stored.text(FORMER_IDS).split(',').filter_map(|id| id.parse::<Uuid>().ok());
    let mut ids = Vec::new();
    // `source_topic_id` is zero for a topic that was never mirrored.
    for id in [stored.source_topic_id()].into_iter().chain(inherited).take(MAX_FORMER_IDS) {
        if !id.is_zero() && Some(id) != image.topic_id(topic) && !ids.contains(&id) {
            ids.push(id);
        }
    }
    ids.iter().map(Uuid::to_string).collect::<Vec<_>>().join(",")
}

/// Whether the topic could be a Schema Registry's log, which is compacted and has one partition, or is a Streams
/// changelog or repartition topic.
fn has_loss_id(image: &ClusterImage, topic: &str) -> bool {
    let policy = image.config(&ConfigResource::topic(topic), "cleanup.policy");
    let has_one_partition = image.topic(topic).is_some_and(|topic| topic.partitions.len() == 1);
    let may_hold_schemas = has_one_partition && policy.is_some_and(|policy| policy.contains("compact"));
    may_hold_schemas || super::StateTopic::named(topic).is_some_and(super::StateTopic::is_of_streams)
}

/// A hash of the possible losses in a topic's history: those of its source (`inherited`), a restore of this cluster,
/// and a failover. It is empty if there was none.
///
/// `failed_over_ms` is the time of the last failover that counts, or -1.
fn loss_id(image: &ClusterImage, cluster_id: &str, inherited: &str, failed_over_ms: i64) -> String {
    // Only a restore raises the next producer id this far. The new cluster's id tells one restore from another.
    let restored_as = if image.next_producer_id() >= RESTORED_PRODUCER_IDS { cluster_id } else { "" };
    if restored_as.is_empty() && failed_over_ms < 0 {
        return inherited.to_owned();
    }
    // FNV-1a. Registries store the result, so the function must not change.
    let text = format!("{inherited} {restored_as} {failed_over_ms}");
    let hash = text
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    format!("{hash:016x}")
}
