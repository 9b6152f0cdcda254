//! UnregisterController (94), version 0: removes the registration of a controller that left the cluster.
//! Authorization: Alter on the cluster.

use metadata::{Answer, Command};
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::{UnregisterControllerRequest, UnregisterControllerResponse};

pub(crate) async fn handle(context: Context, request: UnregisterControllerRequest) -> UnregisterControllerResponse {
    let id = request.controller_id;
    let (error_code, error_message) = if !context.allows(Operation::Alter, Resource::CLUSTER) {
        (ErrorCode::ClusterAuthorizationFailed.code(), None)
    } else {
        // A broker forwards the request before this handler runs. `ask_controller` submits the command to this node's
        // controller and waits for its commit, or returns the error of a failed forwarding.
        match context.ask_controller(Command::UnregisterController(id)).await {
            // The flag says whether the controller was registered.
            Ok(Answer::UnregisterController(Ok(true))) => (ErrorCode::None.code(), None),
            Ok(Answer::UnregisterController(Ok(false))) => {
                let message = format!("Controller {id} is not registered.");
                (UnregisterControllerResponse::CONTROLLER_ID_NOT_REGISTERED, Some(message.into()))
            }
            Ok(Answer::UnregisterController(Err(refusal))) => (refusal.code.code(), Some(refusal.message)),
            // Only a bug can make the controller return the result of another command.
            Ok(_) => (ErrorCode::UnknownServerError.code(), None),
            // The controller has returned no decision, for example because it is not the active one (NOT_CONTROLLER).
            Err(code) => (code.code(), None),
        }
    };
    UnregisterControllerResponse { error_code, error_message, ..Default::default() }
}
