//! Allocates the next block of producer ids to a broker (AllocateProducerIds, key 67). No block is allocated twice.

use internal_records::{MetadataRecord, ProducerIdsRecord};
use types::{ErrorCode, NO_NODE, NodeId};

use super::draft::Draft;
use super::random::Random;
use crate::Refusal;
use crate::state::lineage::RESTORED_PRODUCER_IDS;

/// How many ids a broker gets at once.
pub const PRODUCER_ID_BLOCK_LENGTH: i32 = 1_000;
/// No cluster allocates this many producer ids. The ids below it are the common range, in which every cluster starts.
pub const PRODUCER_ID_RANGE_LENGTH: i64 = 1 << 32;

/// Allocates a block of producer ids to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllocateProducerIds {
    /// Its node id.
    pub broker_id: NodeId,
    /// The broker epoch from its registration.
    pub broker_epoch: i64,
}

/// Producer ids that belong to one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first id.
    pub first: i64,
    /// The number of ids.
    pub length: i32,
}

pub(super) fn allocate(draft: &mut Draft<'_>, command: AllocateProducerIds) -> Result<ProducerIdBlock, Refusal> {
    // Rejects a broker that is not registered with this epoch.
    draft.broker_with_epoch(command.broker_id, command.broker_epoch)?;
    let first = draft.image().next_producer_id();
    let Some(next_producer_id) = first.checked_add(i64::from(PRODUCER_ID_BLOCK_LENGTH)) else {
        return Err(Refusal::new(ErrorCode::UnknownServerError, "All producer ids have been allocated."));
    };
    draft.push(MetadataRecord::ProducerIds(ProducerIdsRecord {
        broker_id: command.broker_id,
        broker_epoch: command.broker_epoch,
        next_producer_id,
        ..Default::default()
    }));
    Ok(ProducerIdBlock { first, length: PRODUCER_ID_BLOCK_LENGTH })
}

/// Moves the next producer id to a random one, which other clusters are unlikely to use. A second call changes nothing.
/// It runs from the creation of a mirror on, before any producer can have moved here from the mirror's source.
///
/// Mirrored batches keep the source's producer ids. When a mirrored topic becomes writable, a control batch resets its
/// producer state. Apache Kafka ignores that batch, so it would take the batches of a local producer with the same id
/// for duplicates.
pub(super) fn leave_common_range(draft: &mut Draft<'_>, random: &mut Random) {
    let next = draft.image().next_producer_id();
    // A restore from a backup raises the next id to a multiple of `RESTORED_PRODUCER_IDS` (2^40), so each restore
    // starts a new common range. An id beyond that range shows that the jump has been made.
    let since_restore = next % RESTORED_PRODUCER_IDS;
    if since_restore >= PRODUCER_ID_RANGE_LENGTH {
        return;
    }
    // The ids stay far below the next multiple, which would mean a restore.
    let distance = PRODUCER_ID_RANGE_LENGTH + random.below(RESTORED_PRODUCER_IDS as usize / 2) as i64;
    // No broker gets the skipped ids, so the record names no broker and no epoch.
    draft.push(MetadataRecord::ProducerIds(ProducerIdsRecord {
        broker_id: NO_NODE,
        broker_epoch: -1,
        next_producer_id: next.saturating_add(distance),
        ..Default::default()
    }));
}
