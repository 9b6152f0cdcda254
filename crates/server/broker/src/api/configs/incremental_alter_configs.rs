//! IncrementalAlterConfigs (44), versions 0–1: sets, removes, appends to and subtracts from single keys (KIP-339).
//!
//! Behaviour: each resource gets its own result. A resource that is named twice fails with INVALID_REQUEST in both
//! entries. Log levels are local to this node and never reach the controller (`loggers.rs`). The node validates changes
//! of its own TLS settings first (`trial.rs`).
//! Authorization: AlterConfigs on the topic, the group or the cluster.

use std::collections::HashMap;

use metadata::controller::{ConfigChange, ConfigOperation, IncrementalAlterConfigs, ResourceChanges};
use metadata::image::ConfigResourceType;
use metadata::{Answer, Command, ConfigResource};
use request_path::request::Context;
use security::Operation;
use types::{ErrorCode, Str};
use wire::incremental_alter_configs_request::Resource as Asked;
use wire::incremental_alter_configs_response::Response;
use wire::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::refusal::{
    Refused, as_broker_error, authorize, check_alterable, check_group_value, check_node, check_tiering,
};
use super::schema_validation::check_schema_validation;
use super::{loggers, trial};

pub(crate) async fn handle(
    mut context: Context,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut occurrences: HashMap<(i8, Str), usize> = HashMap::new();
    for resource in &request.resources {
        *occurrences.entry((resource.resource_type, resource.resource_name.clone())).or_default() += 1;
    }

    // The valid resources in two forms: as a command for this node's controller, and as a request for a remote one.
    let mut to_submit = Vec::new();
    let mut to_forward = Vec::new();
    // True if the active controller is another node.
    let forwards = context.forwards();
    // The flag marks a response that the controller's result still has to replace.
    let mut responses: Vec<(Response, bool)> = Vec::with_capacity(request.resources.len());
    for resource in request.resources {
        let kind = resource.resource_type;
        let name = resource.resource_name.clone();
        // `changes` consumes the resource, but a forwarded request needs it in its original form.
        let copy = forwards.then(|| resource.clone());
        let is_repeated = occurrences[&(kind, name.clone())] > 1;
        // `Ok(Some(_))` has changes for the controller, and `Ok(None)` means that this node has handled the resource.
        let result = if is_repeated {
            Err((ErrorCode::InvalidRequest, "the resource appears more than once in the request".into()))
        } else if kind == ConfigResourceType::BROKER_LOGGER.0 {
            loggers::alter(&context, &resource, request.validate_only).map(|()| None)
        } else {
            changes(&context, resource).await.map(Some)
        };

        match result {
            Ok(changes) => {
                responses.push((to_response(kind, &name, None), changes.is_some()));
                to_forward.extend(copy.filter(|_| changes.is_some()));
                to_submit.extend(changes);
            }
            Err(rejection) => responses.push((to_response(kind, &name, Some(rejection)), false)),
        }
    }

    // The active controller's response covers the valid resources, and the results that this node has decided are
    // appended. `forward` returns `None` if this node is the active controller, or if forwarding has failed.
    let remote = IncrementalAlterConfigsRequest {
        resources: to_forward,
        validate_only: request.validate_only,
        ..Default::default()
    };
    if !remote.resources.is_empty()
        && let Some(mut response) = context.forward(&remote).await
    {
        response.responses.extend(
            responses.into_iter().filter(|(_, awaits_controller)| !awaits_controller).map(|(response, _)| response),
        );
        return response;
    }

    // `ask_controller` submits the changes to this node's controller. After a failed forwarding, it returns that error
    // instead. `failure` is the error of each resource without a result.
    let mut results = Vec::new();
    let mut failure = ErrorCode::UnknownServerError;
    if !to_submit.is_empty() {
        let changes = IncrementalAlterConfigs { resources: to_submit, validate_only: request.validate_only };
        match context.ask_controller(Command::IncrementalAlterConfigs(changes)).await {
            Ok(Answer::IncrementalAlterConfigs(answers)) => results = answers,
            // Only a bug can make the controller return the result of another command.
            Ok(_) => {}
            Err(code) => failure = code,
        }
    }

    // The controller's results are in the order of the submitted resources.
    let mut results = results.into_iter();
    let responses = responses.into_iter().map(|(response, awaits_controller)| {
        if !awaits_controller {
            return response;
        }
        let rejection = match results.next().map(|result| result.result) {
            Some(Ok(())) => None,
            // If the client has sent a change of broker configs to a broker, INVALID_CONFIG becomes INVALID_REQUEST.
            Some(Err(refusal)) => Some(as_broker_error(&context, ConfigResourceType(response.resource_type), refusal)),
            None => Some((failure, "the controller did not respond".into())),
        };
        to_response(response.resource_type, &response.resource_name, rejection)
    });
    IncrementalAlterConfigsResponse { responses: responses.collect(), ..IncrementalAlterConfigsResponse::default() }
}

/// Authorizes one resource, converts its changes for the controller, and runs the checks that the controller cannot.
async fn changes(context: &Context, asked: Asked) -> Result<ResourceChanges, Refused> {
    let kind = ConfigResourceType(asked.resource_type);
    authorize(context, Operation::AlterConfigs, kind, &asked.resource_name)?;
    check_alterable(kind)?;
    // A broker rejects a change of another broker's configs. A controller listener accepts it.
    check_node(context, kind, &asked.resource_name)?;

    let changes = asked.configs.into_iter().map(|config| {
        let operation = ConfigOperation::from_code(config.config_operation).ok_or((
            ErrorCode::InvalidRequest,
            Str::from("unknown config operation: expected SET, DELETE, APPEND or SUBTRACT"),
        ))?;
        Ok(ConfigChange { name: config.name, operation, value: config.value })
    });
    let changes: Result<Vec<_>, Refused> = changes.collect();
    let changes = ResourceChanges { resource: ConfigResource { kind, name: asked.resource_name }, changes: changes? };

    // A group's dead letter topic must be writable, and every node must be able to enforce a topic's schema validation.
    for change in changes.changes.iter().filter(|change| change.operation == ConfigOperation::Set) {
        check_group_value(context, &changes.resource, &change.name, change.value.as_ref())?;
        check_schema_validation(&context.node, &changes.resource, &change.name, change.value.as_ref())?;
    }

    // Reject a change that would lose records which are only in the object store. The closure applies the changes to
    // the topic's present configs.
    check_tiering(context, &changes.resource, |set| {
        for change in &changes.changes {
            let present = set.remove(change.name.as_str()).unwrap_or_default();
            let value = change.operation.applied(&present, change.value.as_deref().unwrap_or_default());
            set.extend(value.map(|value| (change.name.to_string(), value)));
        }
    })
    .await?;

    // If the resource is this node, it checks the TLS settings and cordoned directories against its own files.
    if trial::is_due(context, &changes.resource) {
        trial::of_changes(context, &changes).await?;
    }
    Ok(changes)
}

fn to_response(kind: i8, name: &Str, rejection: Option<Refused>) -> Response {
    let (code, message) = rejection.map_or((ErrorCode::None, None), |(code, message)| (code, Some(message)));
    Response {
        error_code: code.code(),
        error_message: message,
        resource_type: kind,
        resource_name: name.clone(),
        ..Response::default()
    }
}
