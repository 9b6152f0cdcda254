//! UnregisterBroker (64), version 0: removes the registration of a broker that will not return. Authorization: Alter on
//! the cluster.

use metadata::{Answer, Command};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::{UnregisterBrokerRequest, UnregisterBrokerResponse};

pub(crate) async fn handle(context: Context, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
    let (code, message) = if !context.allows(Operation::Alter, Resource::CLUSTER) {
        (ErrorCode::ClusterAuthorizationFailed, None)
    } else if request.broker_id == context.node.id {
        (ErrorCode::InvalidRequest, Some(Str::from("this broker is running: stop it first")))
    } else {
        // The command goes to this node's own controller. `Err` means that no decision is known, for example because
        // forwarding has failed or this is not the active controller. A refusal is the controller's rejection.
        match context.ask_controller(Command::UnregisterBroker(request.broker_id)).await {
            Ok(Answer::UnregisterBroker(Ok(()))) => (ErrorCode::None, None),
            Ok(Answer::UnregisterBroker(Err(refusal))) => (refusal.code, Some(refusal.message)),
            // Only a bug can make the controller return the result of another command.
            Ok(_) => (ErrorCode::UnknownServerError, None),
            Err(code) => (code, None),
        }
    };
    UnregisterBrokerResponse { error_code: code.code(), error_message: message, ..UnregisterBrokerResponse::default() }
}
