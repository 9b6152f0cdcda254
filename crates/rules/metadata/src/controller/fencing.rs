//! Fencing: a broker whose session has expired loses its leaderships and leaves the ISRs until it returns.
//!
//! The controller fences stale brokers one at a time, starting with the one that has been silent longest, so that each
//! decision sees the effect of the previous one. `hints.rs` fences a broker before its session expires.
//!
//! A `Draft` has the metadata records of the current decision, and an image with them applied. `Soft` is the
//! controller's state that is only in memory.

use internal_records::{BrokerRegistrationChangeRecord, MetadataRecord};
use state_machine::Now;
use types::NodeId;

use super::broker_heartbeat::change_of;
use super::draft::Draft;
use super::elections::{Departure, remove_from_isrs};
use super::soft::Soft;

/// A hint that a broker is down before its session expires. It may be false, and never causes an unclean election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FenceBroker {
    /// Its node id.
    pub broker_id: NodeId,
    /// The incarnation that seems to be down.
    pub broker_epoch: i64,
}

/// Fences the broker that has been silent longest, if its session has expired.
pub(super) fn fence_one_stale_broker(draft: &mut Draft<'_>, soft: &mut Soft, now: Now) {
    if let Some(stale) = soft.stale_broker(draft.image(), draft.options(), now) {
        // `silent` are the brokers that are probably down, as they have sent no heartbeat for half a session. No ISR
        // shrinks to these alone, so that all replicas stay eligible if they failed together.
        draft.silent = soft.silent_brokers(draft.options(), now);
        fence(draft, stale);
        // Drops the broker's session and log report from the controller's in-memory state.
        soft.forget(stale);
    }
}

/// Removes a registered broker from its ISRs, elects new leaders for its partitions, and marks it as fenced.
pub(super) fn fence(draft: &mut Draft<'_>, broker: NodeId) {
    let Some(registered) = draft.image().broker(broker).cloned() else { return };
    // Fencing loses no records, so the departure is clean and the broker may stay an eligible leader replica (ELR).
    remove_from_isrs(draft, broker, Departure::Clean);
    if registered.fenced {
        return;
    }
    // In this field, 1 fences and -1 unfences. `change_of` is an empty change of this registration.
    let record = BrokerRegistrationChangeRecord { fenced: 1, ..change_of(&registered) };
    draft.push(MetadataRecord::BrokerRegistrationChange(record));
}
