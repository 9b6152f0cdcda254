//! The ids of a connector's topics. Only these show a source, or a sink that was stopped, that its topic was recreated.
//! They are stored as source offsets under a connector name of their own, with one source partition for each topic.

use std::collections::BTreeMap;

use connect_api::{Result, SourceOffset, SourcePartition};

use super::{Change, ConnectorOffsets, OffsetStore};

const NAME_PREFIX: &str = "__vltava.topic-ids.";
/// Further topics of a connector get no entry.
pub(crate) const MAX_TOPICS: usize = 10_000;

/// A topic's id, with the id of its cluster. A mirror of the topic in another cluster has another id.
#[derive(PartialEq)]
pub(crate) struct TopicId {
    pub cluster: String,
    pub topic: String,
}

/// The ids of one connector's topics.
pub(crate) struct TopicIds(ConnectorOffsets);

fn partition(name: &str) -> SourcePartition {
    SourcePartition::from_iter([("topic".to_owned(), name.into())])
}

impl TopicIds {
    pub fn of(store: &OffsetStore, connector: &str) -> TopicIds {
        // With `None`, they go to the worker's offsets topic, even if the connector has its own.
        TopicIds(ConnectorOffsets::new(&format!("{NAME_PREFIX}{connector}"), None, store.clone()))
    }

    /// What this worker has read so far, by the topic's name. Malformed entries are skipped.
    pub fn all(&self) -> BTreeMap<String, TopicId> {
        let entries = self.0.all().into_iter().filter_map(|(partition, offset)| {
            let offset = offset.ok()?;
            let text = |key: &str| Some(offset.get(key)?.as_str()?.to_owned());
            let id = TopicId { cluster: text("cluster_id")?, topic: text("topic_id")? };
            Some((partition.get("topic")?.as_str()?.to_owned(), id))
        });
        entries.collect()
    }

    /// Stores ids by the topic's name. A known topic is always updated, and new ones are added up to `MAX_TOPICS`.
    pub async fn set(&self, ids: Vec<(String, TopicId)>) -> Result<()> {
        let known = self.all();
        let (replaced, mut added): (Vec<_>, Vec<_>) = ids.into_iter().partition(|(name, _)| known.contains_key(name));
        added.truncate(MAX_TOPICS.saturating_sub(known.len()));
        let changes = replaced.into_iter().chain(added).map(|(name, id)| {
            let fields = [("cluster_id".to_owned(), id.cluster.into()), ("topic_id".to_owned(), id.topic.into())];
            (partition(&name), Some(SourceOffset::from_iter(fields)))
        });
        self.write(changes.collect()).await
    }

    /// For a connector that starts again from nothing.
    pub async fn clear(&self) -> Result<()> {
        self.write(self.all().keys().map(|name| (partition(name), None)).collect()).await
    }

    async fn write(&self, changes: Vec<Change>) -> Result<()> {
        if changes.is_empty() { Ok(()) } else { self.0.write(&changes).await }
    }
}
