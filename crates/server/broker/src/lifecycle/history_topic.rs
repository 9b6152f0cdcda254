//! Creates `__vltava_history`, and updates its configuration if an earlier version has created it.

use broker_state::node::Node;
use controller_client::controller_link::Routed;
use metadata::controller::{ConfigChange, ConfigOperation, IncrementalAlterConfigs, PROTECTION, ResourceChanges};
use metadata::{Answer, Command, ConfigResource};
use types::{CHANGE_HISTORY, ErrorCode, Str};
use wire::incremental_alter_configs_request::{Config, Resource};
use wire::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use crate::api::topics::auto_create;

/// The `retention.bytes` that earlier versions have set. With this limit, one user could push out the entries of all.
const EARLIER_RETENTION_BYTES: &str = "268435456";

/// Creates the topic unless it exists, and returns when this node's metadata has it.
pub(super) async fn create(node: &Node) -> Result<(), String> {
    let mut topic = auto_create::topic(&node.settings, CHANGE_HISTORY);
    let mut created = auto_create::create_internal(node, topic.clone()).await;
    // A controller that runs Apache Kafka does not know the key for deletion protection, so the topic does without it.
    if matches!(created, Ok((ErrorCode::InvalidConfig, _))) {
        topic.configs.retain(|config| config.name != PROTECTION);
        created = auto_create::create_internal(node, topic).await;
    }

    let (code, reason) = created.unwrap_or_else(|code| (code, None));
    if !matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
        return Err(format!("cannot create {CHANGE_HISTORY}: {}", reason.as_deref().unwrap_or(code.name())));
    }
    node.cluster.wait_for(|image| image.topic(CHANGE_HISTORY).is_some()).await;
    Ok(())
}

/// Removes the earlier limit on the size and protects the topic, unless an operator has set either key. Returns false
/// if it should be called again.
pub(super) async fn upgrade(node: &Node) -> bool {
    let image = node.cluster.image();
    let resource = ConfigResource::topic(CHANGE_HISTORY);
    let has_earlier_limit =
        image.config(&resource, "retention.bytes").is_some_and(|bytes| bytes.as_str() == EARLIER_RETENTION_BYTES);
    if !has_earlier_limit || image.config(&resource, PROTECTION).is_some() {
        return true;
    }

    let configs = [("retention.bytes", "-1"), (PROTECTION, "true")];
    let mut result = set_configs(node, &configs).await;
    // A controller that runs Apache Kafka does not know the second key.
    if result == Err(ErrorCode::InvalidConfig) {
        result = set_configs(node, &configs[..1]).await;
    }

    match result {
        Ok(()) => tracing::info!(topic = CHANGE_HISTORY, "removed the history's limit of 256 MiB"),
        Err(ErrorCode::RequestTimedOut | ErrorCode::NotController) => return false,
        Err(code) => tracing::warn!(
            %code,
            "cannot remove the history's limit of 256 MiB; run `vltava configs alter --topic {CHANGE_HISTORY} \
             --set retention.bytes=-1 --set {PROTECTION}=true`"
        ),
    }
    true
}

/// Sets configs of the history's topic through the active controller.
async fn set_configs(node: &Node, configs: &[(&str, &str)]) -> Result<(), ErrorCode> {
    let resource = ConfigResource::topic(CHANGE_HISTORY);
    // The default operation of a `Config` is SET.
    let config =
        |&(name, value): &(&str, &str)| Config { name: name.into(), value: Some(value.into()), ..Config::default() };
    let altered = Resource {
        resource_type: resource.kind.0,
        resource_name: resource.name.clone(),
        configs: configs.iter().map(config).collect(),
        ..Resource::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![altered], ..Default::default() };
    let is_not_controller = |response: &IncrementalAlterConfigsResponse| code_of(response) == ErrorCode::NotController;
    // `send` returns a response only if the active controller is another node. The closure tells it which responses
    // come from a controller that is not the active one.
    if let Routed::Response(response) = node.controller.send(&request, is_not_controller).await? {
        return Some(code_of(&response)).filter(|code| !code.is_none()).map_or(Ok(()), Err);
    }

    // This node is the active controller, so it submits the command itself.
    let change = |&(name, value): &(&str, &str)| ConfigChange {
        name: name.into(),
        operation: ConfigOperation::Set,
        value: Some(Str::from(value)),
    };
    let resources = vec![ResourceChanges { resource, changes: configs.iter().map(change).collect() }];
    let command = Command::IncrementalAlterConfigs(IncrementalAlterConfigs { resources, validate_only: false });
    // The command comes from no client's request, so it holds no part of the memory budget for requests.
    let no_memory_permit = None;
    // The ignored value is the metadata offset at which the change has taken effect.
    let (Answer::IncrementalAlterConfigs(mut results), _) = node.controller.ask_here(command, no_memory_permit).await?
    else {
        return Err(ErrorCode::UnknownServerError);
    };
    results.pop().ok_or(ErrorCode::UnknownServerError)?.result.map_err(|error| error.code)
}

fn code_of(response: &IncrementalAlterConfigsResponse) -> ErrorCode {
    response.responses.first().map_or(ErrorCode::UnknownServerError, |result| ErrorCode::from_code(result.error_code))
}
