//! Ties a stored offset to the topic that it was read from, by the ids of the topic and of its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use connect_api::{Error, Result, SourceOffset, Warnings};
use tokio::time::Instant;
use vltava_client::{Admin, Uuid};

const TOPIC_ID: &str = "topic_id";
const CLUSTER_ID: &str = "cluster_id";
/// The time between checks, and the limit on one.
const INTERVAL: Duration = Duration::from_secs(5);

/// Where a stored offset is from.
#[derive(PartialEq)]
pub(super) enum Origin {
    /// This topic, as far as is known. Apache's MirrorMaker stores no ids.
    Same,
    /// An earlier topic with this name.
    Recreated,
    /// A topic of another cluster. The present one may be its mirror, with the same offsets.
    OtherCluster,
}

/// The ids that the source topics and their cluster had when the task started.
pub(super) struct Origins {
    admin: Admin,
    cluster_id: String,
    /// Brokers before Kafka 2.8 have no topic ids.
    topic_ids: BTreeMap<String, Uuid>,
    /// When `check` should run next.
    pub due: Instant,
}

impl Origins {
    /// Reads the ids from the source cluster. Fails if a topic cannot be described.
    pub(super) async fn new(admin: Admin, topics: impl Iterator<Item = String>) -> Result<Origins> {
        let mut topic_ids = BTreeMap::new();
        for (name, described) in admin.describe_topics(topics.collect::<Vec<_>>()).await {
            let id = described.map_err(|error| Error::failed(error).context(&name))?.id;
            // A broker without topic ids gives the id zero, and the topic then gets no entry.
            topic_ids.extend((!id.is_zero()).then_some((name, id)));
        }
        let mut cluster_id = String::new();
        // The cluster id is stored only beside a topic id. `false` leaves out fenced brokers, which do not matter here.
        if !topic_ids.is_empty() {
            cluster_id = admin.describe_cluster(false).await.map_err(Error::failed)?.cluster_id;
        }
        Ok(Origins { admin, cluster_id, topic_ids, due: Instant::now() + INTERVAL })
    }

    /// Compares the ids in a stored offset with the current ones.
    pub(super) fn of(&self, topic: &str, offset: &SourceOffset) -> Origin {
        let stored = |key: &str| offset.get(key).and_then(serde_json::Value::as_str);
        match self.topic_ids.get(topic).zip(stored(TOPIC_ID)) {
            Some((id, stored_id)) if id.to_string() != stored_id => {
                if stored(CLUSTER_ID) == Some(&self.cluster_id) {
                    Origin::Recreated
                } else {
                    Origin::OtherCluster
                }
            }
            _ => Origin::Same,
        }
    }

    /// The offset to store after a record.
    pub(super) fn offset(&self, topic: &str, last: i64) -> SourceOffset {
        let mut offset = SourceOffset::from_iter([("offset".to_owned(), last.into())]);
        if let Some(id) = self.topic_ids.get(topic) {
            offset.insert(TOPIC_ID.to_owned(), id.to_string().into());
            offset.insert(CLUSTER_ID.to_owned(), self.cluster_id.as_str().into());
        }
        offset
    }

    /// Whether a stored offset lacks the topic's present id.
    pub(super) fn is_outdated(&self, topic: &str, offset: &SourceOffset) -> bool {
        let stored = offset.get(TOPIC_ID).and_then(serde_json::Value::as_str);
        self.topic_ids.get(topic).is_some_and(|id| stored != Some(&id.to_string()))
    }

    /// Fails if a topic has another id now. The restart then compares it with the stored offsets.
    pub(super) async fn check(&mut self) -> Result<()> {
        // A topic that cannot be described within the time limit counts as unchanged.
        let described = self.admin.within(INTERVAL).describe_topics(self.topic_ids.keys()).await;
        self.due = Instant::now() + INTERVAL;
        let is_replaced =
            |(name, id): &(&String, &Uuid)| matches!(described.get(*name), Some(Ok(topic)) if topic.id != **id);
        match self.topic_ids.iter().find(is_replaced) {
            Some((name, _)) => {
                Err(Error::failed(format!("{name} was recreated; the task restarts to copy the new topic")))
            }
            None => Ok(()),
        }
    }
}

/// Reports the copies that are deleted while the task runs. The producer or the broker creates them again, empty.
pub(super) async fn watch_copies(target: Admin, names: BTreeSet<String>, warnings: Warnings) {
    let mut ids = BTreeMap::new();
    loop {
        for (name, described) in target.within(INTERVAL).describe_topics(&names).await {
            let Ok(described) = described else { continue };
            if ids.insert(name.clone(), described.id).is_some_and(|known| known != described.id) {
                report_deleted_copy(&warnings, &name);
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

pub(super) fn report_deleted_copy(warnings: &Warnings, name: &str) {
    let message = "the copy was deleted, and the new one lacks the records before the stored offsets; to copy them \
        again, stop the connector, delete the copy and reset the offsets of its source";
    warnings.stop_at_difference(&format!("{name} (deleted)"), message);
}
