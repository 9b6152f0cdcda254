//! Removes the registration of a controller that left the cluster (UnregisterController, key 94).

use internal_records::{MetadataRecord, UnregisterControllerRecord};
use types::{ErrorCode, NodeId};

use super::draft::Draft;
use crate::Refusal;

/// Pushes the record that removes the registration to `draft`, which collects the metadata records of one request.
/// Returns false if the controller is not registered.
pub(super) fn unregister(draft: &mut Draft<'_>, controller_id: NodeId) -> Result<bool, Refusal> {
    // Only the active controller runs this, so `node_id` is its id.
    if controller_id == draft.options().node_id {
        let message = format!("Controller {controller_id} is the active controller: stop it first.");
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    if !draft.image().metadata_version().has_controller_unregistration() {
        let message = "Unregistering a controller requires metadata.version 4.4-IV2 or later.";
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
    }
    let is_registered = draft.image().controllers().contains_key(&controller_id);
    if is_registered {
        draft.push(MetadataRecord::UnregisterController(UnregisterControllerRecord {
            controller_id,
            ..Default::default()
        }));
    }
    Ok(is_registered)
}
