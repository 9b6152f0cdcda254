//! A controller registers its endpoints and supported features (ControllerRegistration, key 70).

use internal_records::MetadataRecord;
use types::{ErrorCode, NodeId, Uuid};

use super::draft::Draft;
use crate::Refusal;
use crate::image::{ControllerNode, Endpoint, FeatureRange};

/// A controller registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterController {
    /// Its node id.
    pub controller_id: NodeId,
    /// Chosen at random when the process started.
    pub incarnation_id: Uuid,
    /// Its listeners.
    pub endpoints: Vec<Endpoint>,
    /// The features that it supports.
    pub features: Vec<FeatureRange>,
}

/// The most controllers that may be registered.
const MAX_CONTROLLERS: usize = 1_000;

/// Writes the registration to `draft`, which collects the records. It replaces an earlier one with this id.
pub(super) fn register(draft: &mut Draft<'_>, command: RegisterController) -> Result<(), Refusal> {
    if !draft.image().metadata_version().has_controller_registration() {
        return Err(Refusal::new(
            ErrorCode::UnsupportedVersion,
            format!(
                "Controller registration is not supported at metadata.version {}.",
                draft.image().metadata_version()
            ),
        ));
    }
    let controllers = draft.image().controllers();
    if controllers.len() >= MAX_CONTROLLERS && !controllers.contains_key(&command.controller_id) {
        return Err(Refusal::new(
            ErrorCode::InvalidRegistration,
            format!("The limit of {MAX_CONTROLLERS} registered controllers is reached."),
        ));
    }

    let controller = ControllerNode {
        id: command.controller_id,
        incarnation_id: command.incarnation_id,
        endpoints: command.endpoints,
        features: command.features,
    };
    draft.push(MetadataRecord::RegisterController(controller.to_record()));
    Ok(())
}
