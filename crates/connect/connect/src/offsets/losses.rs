//! Notices that a restore or a failover may have lost records that the stored offsets have passed.
//!
//! Each topic of such a cluster ends at another time, and the offsets do not say which records they cover. So every
//! source that has offsets is affected. The worker stores what it remembers as the offsets of connectors that do not
//! exist.

use connect_api::{Result, SourceOffset, SourcePartition};

use super::topic_ids::TopicIds;
use super::{ConnectorOffsets, OffsetStore};

const NAME_PREFIX: &str = "__vltava.losses.";
const LAST_CLUSTER: &str = "__vltava.last-cluster";

/// How a worker recognizes a loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LossSignal {
    /// The id of the last loss that concerns the worker's topics. There is none before the first loss, and in Apache Kafka.
    LossId(Option<String>),
    /// Only other topics have failed over. They were read-only until then, so a source that has been writing to this cluster
    /// has lost nothing. A source that is new here may continue what it wrote to them in the other cluster.
    OtherTopics { loss_id: String, cluster_id: String },
    /// The cluster's id, for a worker that has no config topic or may not describe it. Each change of it counts as a loss,
    /// also a return to an earlier cluster.
    ClusterId(String),
}

impl LossSignal {
    /// Whether there has been a loss since the `earlier` signal. A change to `ClusterId` from another variant is none,
    /// because a change of the worker's ACLs alone can cause it.
    pub fn follows(&self, earlier: &LossSignal) -> bool {
        match (self, earlier) {
            (LossSignal::LossId(None) | LossSignal::OtherTopics { .. }, _)
            | (LossSignal::ClusterId(_), LossSignal::LossId(_) | LossSignal::OtherTopics { .. }) => false,
            _ => self != earlier,
        }
    }

    /// The id of the last loss, if there was one that concerns the source `connector` with these `offsets`. A loss is a
    /// restore or a failover that may have lost records. `store` is the worker's store of source offsets.
    pub async fn loss_id(
        &self,
        store: &OffsetStore,
        connector: &str,
        offsets: &ConnectorOffsets,
    ) -> Result<Option<String>> {
        let current_cluster = match self {
            LossSignal::LossId(id) => return Ok(id.clone()),
            LossSignal::OtherTopics { loss_id, cluster_id } => {
                // `refresh` reads the offset stores to their ends.
                offsets.refresh().await?;
                // `TopicIds` has the stored id of each topic that the source has written, with the id of the cluster in
                // which it did. A source that has offsets, and wrote all its topics in this cluster, has lost nothing.
                let written = TopicIds::of(store, connector).all();
                let has_written_here = !written.is_empty() && written.values().all(|id| id.cluster == *cluster_id);
                // A source without offsets gets the id too. The caller then adds it to `KnownLosses` without a warning,
                // so that the loss is not reported once the source has offsets.
                return Ok((!has_written_here || offsets.all().is_empty()).then(|| loss_id.clone()));
            }
            LossSignal::ClusterId(id) => id,
        };

        // Without the brokers' loss id, the worker counts the changes of the cluster id. The count in the result makes
        // a return to an earlier cluster a new loss. The last id and the count are one source offset, under the empty
        // source partition. `None` means that this entry is in the worker's store only, not in a connector's own.
        let stored = ConnectorOffsets::new(LAST_CLUSTER, None, store.clone());
        stored.refresh().await?;
        let last = stored.get(&SourcePartition::new())?;
        let is_same = last.as_ref().is_some_and(|last| last.get("cluster_id").is_some_and(|id| id == current_cluster));
        let known_changes = last.as_ref().and_then(|last| last.get("changes")?.as_u64());
        // The first cluster that the worker sees is no change, and so no loss.
        let changes = known_changes.map_or(0, |known| known.saturating_add(u64::from(!is_same)));

        // Tasks that start together write the same value.
        if !is_same {
            let fields =
                [("cluster_id".to_owned(), current_cluster.as_str().into()), ("changes".to_owned(), changes.into())];
            stored.write(&[(SourcePartition::new(), Some(SourceOffset::from_iter(fields)))]).await?;
        }
        Ok((changes > 0).then(|| format!("{changes}-{current_cluster}")))
    }
}

/// The losses that the worker has acted on for one connector.
/// They are stored as the source offsets of a connector that does not exist, with one partition for each loss.
pub(crate) struct KnownLosses(ConnectorOffsets);

fn partition(loss_id: &str) -> SourcePartition {
    SourcePartition::from_iter([("loss_id".to_owned(), loss_id.into())])
}

impl KnownLosses {
    pub fn of(store: &OffsetStore, connector: &str) -> KnownLosses {
        // `None`: the entries are in the worker's store only.
        KnownLosses(ConnectorOffsets::new(&format!("{NAME_PREFIX}{connector}"), None, store.clone()))
    }

    pub async fn contains(&self, loss_id: &str) -> Result<bool> {
        self.0.refresh().await?;
        Ok(self.0.get(&partition(loss_id))?.is_some())
    }

    pub async fn add(&self, loss_id: &str) -> Result<()> {
        let offset = SourceOffset::from_iter([("known".to_owned(), true.into())]);
        self.0.write(&[(partition(loss_id), Some(offset))]).await
    }
}
