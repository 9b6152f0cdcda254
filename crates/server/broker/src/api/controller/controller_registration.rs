//! ControllerRegistration (70), version 0: a controller process registers its listeners and features (KIP-919).

use metadata::controller::RegisterController;
use metadata::image::{Endpoint, FeatureRange};
use metadata::{Answer, Command};
use request_path::request::Context;
use types::ErrorCode;
use wire::{ControllerRegistrationRequest, ControllerRegistrationResponse};

use super::broker_registration::MAX_ENTRIES;

pub(crate) async fn handle(context: Context, request: ControllerRegistrationRequest) -> ControllerRegistrationResponse {
    // The metadata log stores the listeners and features permanently, so their number is limited.
    if request.controller_id < 0 || request.listeners.len().max(request.features.len()) > MAX_ENTRIES {
        // An unauthorized caller gets the authorization error first. For a valid request, `submit` checks the ACL.
        let code = context.require_cluster_action().err().unwrap_or(ErrorCode::InvalidRegistration);
        return ControllerRegistrationResponse { error_code: code.code(), ..Default::default() };
    }

    // The metadata keeps these strings, so `detached` copies them out of the request's buffer.
    let endpoints = request.listeners.iter().map(|listener| Endpoint {
        listener: listener.name.detached(),
        host: listener.host.detached(),
        port: listener.port,
        security_protocol: listener.security_protocol,
    });
    let features = request.features.iter().map(|feature| FeatureRange {
        name: feature.name.detached(),
        minimum: feature.min_supported_version,
        maximum: feature.max_supported_version,
    });
    let command = RegisterController {
        controller_id: request.controller_id,
        incarnation_id: request.incarnation_id,
        endpoints: endpoints.collect(),
        features: features.collect(),
    };

    // `submit` passes the command to this node's controller, and extracts the result from its response with `pick`.
    let pick = |answer| if let Answer::RegisterController(result) = answer { Some(result) } else { None };
    let result = super::submit(&context, Command::RegisterController(command), pick).await;
    ControllerRegistrationResponse {
        error_code: super::code_of(&result),
        error_message: result.err().map(|refusal| refusal.message),
        ..Default::default()
    }
}
