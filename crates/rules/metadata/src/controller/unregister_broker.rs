//! Removes a broker's registration permanently (UnregisterBroker, key 64).
//!
//! The broker stays in the replica lists of its partitions until a reassignment moves those replicas.

use internal_records::{MetadataRecord, UnregisterBrokerRecord};
use types::{ErrorCode, NodeId};

use super::draft::Draft;
use super::elections::{Departure, remove_from_isrs};
use super::soft::Soft;
use crate::Refusal;

/// Removes the broker from its leaderships and ISRs, and then its registration. `draft` collects the records, and
/// `soft` is the controller's in-memory state.
pub(super) fn unregister(draft: &mut Draft<'_>, soft: &mut Soft, broker_id: NodeId) -> Result<(), Refusal> {
    let Some(broker) = draft.image().broker(broker_id).cloned() else {
        return Err(Refusal::new(ErrorCode::BrokerIdNotRegistered, format!("Broker {broker_id} is not registered.")));
    };
    // A hint is a report that a broker is down before its session has expired. It delays the unclean elections of the
    // partitions that the broker could lead. `release` ends that delay.
    soft.hints.release(draft, broker_id);
    // The broker is not expected to return with its records, so it also leaves the eligible leader replicas.
    remove_from_isrs(draft, broker_id, Departure::Unclean);
    let record = UnregisterBrokerRecord { broker_id, broker_epoch: broker.epoch, ..Default::default() };
    draft.push(MetadataRecord::UnregisterBroker(record));
    // `vltava.balancer.drain` lists the brokers from which all replicas are to be moved away. This takes the id out, so
    // that a later broker with this id gets replicas.
    super::balance::forget_drain(draft, broker_id);
    // Drops the broker's session and its report about its logs.
    soft.forget(broker_id);
    Ok(())
}
