//! AlterConfigs (33), versions 0–2: replaces a resource's whole configuration. Old tools use it;
//! IncrementalAlterConfigs supersedes it. Authorization: AlterConfigs on the topic, the group or the cluster.

use metadata::controller::{AlterConfigs, ResourceConfigs};
use metadata::image::ConfigResourceType;
use metadata::{Answer, Command, ConfigResource};
use request_path::request::Context;
use security::Operation;
use types::ErrorCode;
use wire::alter_configs_response::Response;
use wire::{AlterConfigsRequest, AlterConfigsResponse};

use super::refusal::{
    Refused, as_broker_error, authorize, check_alterable, check_group_value, check_node, check_tiering,
};
use super::schema_validation::check_schema_validation;
use super::trial;

/// Checks each resource here, and passes the valid ones to the active controller.
pub(crate) async fn handle(mut context: Context, request: AlterConfigsRequest) -> AlterConfigsResponse {
    // The valid resources in two forms: as a command for this node's controller, and as a request for a remote one.
    let mut to_submit = Vec::new();
    let mut to_forward = Vec::new();
    // True if the request came to a broker listener, and the active controller is another node.
    let forwards = context.forwards();
    // The flag marks a response that the controller's result still has to replace.
    let mut responses: Vec<(Response, bool)> = Vec::with_capacity(request.resources.len());
    // The result of `trial` below. It is computed only once, even if the request names this node repeatedly, because
    // the controller rejects a repeated resource anyway.
    let mut node_check = None;

    for resource in request.resources {
        let copy = forwards.then(|| resource.clone());
        let kind = ConfigResourceType(resource.resource_type);
        let name = resource.resource_name;
        let configs = resource.configs.into_iter().map(|config| (config.name, config.value)).collect();
        let whole = ResourceConfigs { resource: ConfigResource { kind, name: name.clone() }, configs };

        // `check_alterable` rejects log levels and unknown resource types. With `check_node`, a broker rejects the
        // configs of another broker.
        let mut verdict = authorize(&context, Operation::AlterConfigs, kind, &name)
            .and_then(|()| check_alterable(kind))
            .and_then(|()| check_node(&context, kind, &name));
        for (key, value) in &whole.configs {
            // Of the values, only a group's dead letter topic and a topic's schema validation are checked before the
            // controller.
            verdict = verdict.and_then(|()| check_group_value(&context, &whole.resource, key, value.as_ref()));
            verdict =
                verdict.and_then(|()| check_schema_validation(&context.node, &whole.resource, key, value.as_ref()));
        }

        // If the resource is this node, `trial` checks the TLS settings and cordoned directories against the node's own
        // files. It skips a request that another broker has forwarded to this node's controller.
        if verdict.is_ok() && trial::is_due(&context, &whole.resource) {
            verdict = match node_check {
                Some(before) => before,
                None => trial::of_whole(&context, &whole).await,
            };
            node_check = Some(verdict.clone());
        }

        if verdict.is_ok() {
            // This rejects the end of a topic's tiered storage if records are only in the object store. The closure
            // turns the present configs into the requested ones, and this API replaces all of them.
            let given =
                whole.configs.iter().filter_map(|(key, value)| Some((key.to_string(), value.as_ref()?.to_string())));
            let given = given.collect();
            verdict = check_tiering(&context, &whole.resource, |set| *set = given).await;
        }

        let awaits_controller = verdict.is_ok();
        responses.push((to_response(kind, &name, verdict.err()), awaits_controller));
        to_forward.extend(copy.filter(|_| awaits_controller));
        if awaits_controller {
            to_submit.push(whole);
        }
    }

    // A remote controller responds for the valid resources, and the local rejections are appended. `forward` returns
    // `None` if this node handles the request itself, or if the forwarding has failed.
    let remote =
        AlterConfigsRequest { resources: to_forward, validate_only: request.validate_only, ..Default::default() };
    if !remote.resources.is_empty()
        && let Some(mut response) = context.forward(&remote).await
    {
        response.responses.extend(
            responses.into_iter().filter(|(_, awaits_controller)| !awaits_controller).map(|(response, _)| response),
        );
        return response;
    }

    // `ask_controller` submits to this node's controller, or returns the error of a failed forwarding. `failure` is the
    // error of each resource without a result.
    let mut results = Vec::new();
    let mut failure = ErrorCode::UnknownServerError;
    if !to_submit.is_empty() {
        let command =
            Command::AlterConfigs(AlterConfigs { resources: to_submit, validate_only: request.validate_only });
        match context.ask_controller(command).await {
            Ok(Answer::AlterConfigs(answers)) => results = answers,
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
            // For a node's config in a request that was sent to a broker, INVALID_CONFIG becomes INVALID_REQUEST.
            Some(Err(refusal)) => Some(as_broker_error(&context, ConfigResourceType(response.resource_type), refusal)),
            None => Some((failure, "the controller did not respond".into())),
        };
        to_response(ConfigResourceType(response.resource_type), &response.resource_name, rejection)
    });
    AlterConfigsResponse { responses: responses.collect(), ..AlterConfigsResponse::default() }
}

fn to_response(kind: ConfigResourceType, name: &types::Str, rejection: Option<Refused>) -> Response {
    let (code, message) = rejection.map_or((ErrorCode::None, None), |(code, message)| (code, Some(message)));
    Response {
        error_code: code.code(),
        error_message: message,
        resource_type: kind.0,
        resource_name: name.clone(),
        ..Response::default()
    }
}
