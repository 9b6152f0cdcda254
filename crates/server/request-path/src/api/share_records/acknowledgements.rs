//! The acknowledgements of a ShareFetch or ShareAcknowledge request. They are applied before the request first waits,
//! and confirmed when the share coordinator has stored them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinators::share_partitions::{LedPartition, PartitionId, ShareSession};
use shares::partition::{AcknowledgeError, Acknowledgements};
use types::{ErrorCode, Offset};

use super::access::{self, Failure};
use crate::request::Context;

/// How long a response waits for the share coordinator. The write can still succeed later.
const STORE_TIMEOUT: Duration = Duration::from_secs(15);

/// The first offset, last offset and types of each batch, by partition.
pub(super) type Batches<'r> = BTreeMap<PartitionId, Vec<(Offset, Offset, &'r [i8])>>;

/// A share partition that this broker leads, and the serial number of the write to the share coordinator that stores
/// the acknowledgements.
type Write = (Arc<LedPartition>, u64);

/// Acknowledgements that are applied or rejected.
pub(super) struct Applied(Vec<(PartitionId, Result<Write, Failure>)>);

impl From<AcknowledgeError> for Failure {
    fn from(error: AcknowledgeError) -> Failure {
        Failure(error.code(), Some(error.to_string().into()))
    }
}

/// Applies the acknowledgements to the partitions' state in memory. `Applied::failures` waits until they are stored.
/// `may_renew` is the request's `IsRenewAck`, which allows acknowledgements that extend a lock.
pub(super) fn apply(context: &Context, session: &ShareSession, batches: Batches<'_>, may_renew: bool) -> Applied {
    let apply = |id: PartitionId, batches| -> Result<Write, Failure> {
        // Only the checks matter here: the client may read the partition, and this broker leads it.
        access::leader(context, id)?;
        // This lists the client among the topic's readers, without any bytes. `id.0` is the topic id.
        context.count_empty_fetch(id.0);
        let batches = Acknowledgements::new(batches, may_renew)?;
        let not_loaded = || {
            Failure::new(ErrorCode::UnknownTopicOrPartition, "this leader has not delivered the records; fetch again")
        };
        // `led` is the group's delivery state for this partition. It is absent unless a fetch has loaded it on this
        // broker.
        let led = session.led(id).ok_or_else(not_loaded)?;
        // The owner is the holder of the acquisition locks. The outer error means that the state is not loaded, and the
        // inner one that it has rejected the acknowledgements.
        let write = led.acknowledge(session.owner, &batches).ok_or_else(not_loaded)??;
        Ok((led, write))
    };
    Applied(
        batches
            .into_iter()
            .filter(|(_, listed)| !listed.is_empty())
            .map(|(id, batches)| (id, apply(id, batches)))
            .collect(),
    )
}

impl Applied {
    /// Waits for the share coordinator, and returns the partitions that have failed.
    pub(super) async fn failures(self, context: &Context) -> BTreeMap<PartitionId, Failure> {
        let shares = &context.node.broker().share_partitions;
        for (id, _) in self.0.iter() {
            shares.count(id.0, |counts| &counts.acknowledgements);
        }
        let deadline = tasks::now() + STORE_TIMEOUT;
        let mut failures = BTreeMap::new();
        for (id, applied) in self.0 {
            let result = match applied {
                Ok((led, write)) => {
                    tasks::timeout_at(deadline, led.stored(write)).await.unwrap_or(ErrorCode::RequestTimedOut).into()
                }
                Err(failure) => failure,
            };
            let Failure(code, _) = result;
            if !code.is_none() {
                shares.count(id.0, |counts| &counts.failed_acknowledgements);
                failures.insert(id, result);
            }
        }
        failures
    }
}
