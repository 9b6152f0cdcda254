//! Notices that a restore or a failover may have lost records that the stored offsets have passed.
//!
//! Each topic of such a cluster ends at another time, and the offsets do not say which records they cover. So every source
//! that has offsets is affected. What the worker remembers is stored like the [differences](super::differences).

use connect_api::{Result, SourceOffset, SourcePartition};

use super::{ConnectorOffsets, OffsetStore};

const NAME_PREFIX: &str = "__vltava.losses.";
const FIRST_CLUSTER: &str = "__vltava.first-cluster";

/// How a worker recognizes a loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LossSignal {
    /// The config topic's `vltava.loss.id`. It has none before the first loss, and in Apache Kafka.
    LossId(Option<String>),
    /// The cluster's id, for a worker that has no config topic or may not describe it. Any other cluster than the first
    /// one counts as a loss.
    ClusterId(String),
}

impl LossSignal {
    /// Whether there has been a loss since the `earlier` signal. A change of the worker's ACLs alone is none.
    pub fn follows(&self, earlier: &LossSignal) -> bool {
        match (self, earlier) {
            (LossSignal::LossId(None), _) | (LossSignal::ClusterId(_), LossSignal::LossId(_)) => false,
            _ => self != earlier,
        }
    }

    /// The id of the last loss, if there was one.
    pub async fn loss_id(&self, store: &OffsetStore) -> Result<Option<String>> {
        let current = match self {
            LossSignal::LossId(id) => return Ok(id.clone()),
            LossSignal::ClusterId(id) => id,
        };
        let stored = ConnectorOffsets::new(FIRST_CLUSTER, None, store.clone());
        stored.refresh().await?;
        let own = SourceOffset::from_iter([("cluster_id".to_owned(), current.as_str().into())]);
        match stored.get(&SourcePartition::new())? {
            Some(first) => Ok((first != own).then(|| current.clone())),
            None => stored.write(&[(SourcePartition::new(), Some(own))]).await.map(|()| None),
        }
    }
}

/// The losses that the worker has acted on for one connector.
pub(crate) struct KnownLosses(ConnectorOffsets);

fn partition(loss_id: &str) -> SourcePartition {
    SourcePartition::from_iter([("loss_id".to_owned(), loss_id.into())])
}

impl KnownLosses {
    pub fn of(store: &OffsetStore, connector: &str) -> KnownLosses {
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
