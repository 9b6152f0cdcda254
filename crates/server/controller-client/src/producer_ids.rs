//! Producer ids, taken one at a time from blocks that the controller allocates, so that no id is assigned twice.

use std::sync::Arc;

use metadata::controller::{AllocateProducerIds, PRODUCER_ID_RANGE_LENGTH};
use metadata::{Answer, Command};
use replica_manager::cluster::MetadataCache;
use tasks::BoxFuture;
use tokio::sync::Mutex;
use types::{ErrorCode, NodeId};

use crate::controller_link::ControllerLink;

/// The remaining ids of the current block.
#[derive(Debug)]
pub struct ProducerIds {
    node: NodeId,
    controller: Arc<ControllerLink>,
    /// Locked while a new block is fetched, so that other callers wait for it and do not request their own.
    block: Mutex<std::ops::Range<i64>>,
}

impl ProducerIds {
    pub fn new(node: NodeId, controller: Arc<ControllerLink>) -> ProducerIds {
        ProducerIds { node, controller, block: Mutex::new(0..0) }
    }

    /// The next id. The future is boxed, so that the request path does not compile the requests to the controller
    /// again.
    pub fn next<'a>(&'a self, cluster: &'a MetadataCache) -> BoxFuture<'a, Result<i64, ErrorCode>> {
        Box::pin(self.take_next(cluster))
    }

    /// Takes an id from the block, and first requests a new block if it is used up or retired.
    async fn take_next(&self, cluster: &MetadataCache) -> Result<i64, ErrorCode> {
        let mut block = self.block.lock().await;
        // For a mirror, the controller leaves the range of ids that the source uses too. So does this broker.
        let is_retired = cluster.image().next_producer_id() - block.end >= PRODUCER_ID_RANGE_LENGTH;
        if block.is_empty() || is_retired {
            // The controller gives a block only to the broker's current registration, which the epoch identifies.
            let broker_epoch = cluster.broker_epoch();
            let command = AllocateProducerIds { broker_id: self.node, broker_epoch };
            match self.controller.ask(Command::AllocateProducerIds(command)).await {
                Ok(Answer::AllocateProducerIds(Ok(fresh))) => {
                    *block = fresh.first..fresh.first + i64::from(fresh.length)
                }
                // Any failure becomes this error, because clients retry after it, but give up after most others.
                _ => return Err(ErrorCode::CoordinatorLoadInProgress),
            }
        }
        let id = block.start;
        block.start += 1;
        Ok(id)
    }
}
