//! DescribeConfigs (32), versions 1–4: the configs of topics, brokers and groups, with the source of each value.
//!
//! Behaviour: no keys, or an empty list of them, means all; passwords are never shown. A resource that is named twice
//! is described once. A broker is named by its id; the empty name selects only the cluster-wide defaults. Log levels
//! are configuration too (`loggers.rs`).
//! Version notes: 1+ synonyms; 3+ types and documentation.
//! Authorization: DescribeConfigs on the topic, the group or the cluster.

use broker_state::telemetry::Subscription;
use config::{Resolved, Scope, Settings};
use controller_client::live_config::{LiveConfig, set_for};
use metadata::ConfigResource;
use metadata::image::ConfigResourceType;
use metadata::state::lineage::Lineage;
use replica_manager::memory::ELEMENT_BYTES;
use request_path::request::Context;
use security::Operation;
use types::{ErrorCode, Str};
use wire::describe_configs_request::Resource as Asked;
use wire::describe_configs_response::{Config, Result as ResourceResult, Synonym};
use wire::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::loggers;
use super::refusal::{Refused, authorize};
use crate::api::once::once;

/// The approximate number of groups without configs of their own that one request can describe. Any name is a valid
/// group id, and its description is much longer than the name.
const MAX_UNCONFIGURED_GROUPS: usize = 10_000;

pub(crate) async fn handle(context: Context, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let mut unset_groups = 0;
    // The response may take as much memory as one large piece of work (see `vltava.work.memory.bytes`). Once that is
    // used up, the remaining resources fail.
    let mut bytes_left = context.node.memory.work.large_limit().bytes();
    // A topic's lineage is its history of restores and mirrors, which is shown as read-only entries.
    let lineage = Lineage::default();
    let resources = once(&request.resources, |resource| (resource.resource_type, resource.resource_name.as_str()));
    let results = resources.into_iter().map(|asked| {
        let described = match bytes_left {
            0 => {
                // This counts the rejection, so that the broker can report the limit as a problem.
                context.node.surveyed.rejections.note(&state_machine::limits::WORK_MEMORY);
                Err((ErrorCode::PolicyViolation, "too many resources in one request (vltava.work.memory.bytes)".into()))
            }
            _ => describe(&context, asked, &request, &mut unset_groups, &lineage),
        };
        let (code, message, configs) = match described {
            Ok(configs) => (ErrorCode::None, None, configs),
            Err((code, message)) => (code, Some(message), Vec::new()),
        };
        bytes_left = bytes_left.saturating_sub(configs.iter().map(memory).sum());
        // A success has an empty message instead of null.
        ResourceResult {
            error_code: code.code(),
            error_message: message.or_else(|| Some(Str::EMPTY).filter(|_| code.is_none())),
            resource_type: asked.resource_type,
            resource_name: asked.resource_name.clone(),
            configs,
            ..ResourceResult::default()
        }
    });
    DescribeConfigsResponse { results: results.collect(), ..DescribeConfigsResponse::default() }
}

/// The approximate memory of one config in the response, as a struct and encoded.
fn memory(config: &Config) -> usize {
    let length = |text: &Option<Str>| text.as_ref().map_or(0, |text| text.len());
    // Each synonym is assumed to be as long as the value.
    let texts = length(&config.documentation) + length(&config.value) * (1 + config.synonyms.len());
    ELEMENT_BYTES + 2 * texts
}

/// Describes one resource, or fails with an error code and a message. `unset_groups` counts the request's groups that
/// have no configs of their own. `lineage` supplies the read-only entries about a topic's restores and mirrors.
fn describe(
    context: &Context,
    asked: &Asked,
    request: &DescribeConfigsRequest,
    unset_groups: &mut usize,
    lineage: &Lineage,
) -> Result<Vec<Config>, Refused> {
    let kind = ConfigResourceType(asked.resource_type);
    authorize(context, Operation::DescribeConfigs, kind, &asked.resource_name)?;
    if kind == ConfigResourceType::BROKER_LOGGER {
        return loggers::describe(context, asked);
    }

    let node = &context.node;
    let image = node.cluster.image();
    // The layers are the sources of a broker's value: its dynamic configs, the cluster-wide defaults and its file.
    let live = LiveConfig::of(&image, node.id);
    let layers = live.layers(&node.settings);
    let resource = ConfigResource { kind, name: asked.resource_name.clone() };

    let wanted = |name: &str| match asked.configuration_keys.as_deref() {
        None | Some([]) => true,
        Some(keys) => keys.iter().any(|key| key == name),
    };
    // Internal keys are listed only if the request names them.
    let names = |scope: Scope| {
        let asked_for_all = matches!(asked.configuration_keys.as_deref(), None | Some([]));
        config::keys(scope)
            .filter(move |key| !asked_for_all || key.importance != config::Importance::Internal)
            .map(|key| key.name)
            .filter(|name| wanted(name))
    };

    // A `Resolved` is a key's effective value with its source and synonyms. `set_for` gives a resource's dynamic
    // configs.
    let resolved: Vec<Resolved> = match kind {
        ConfigResourceType::TOPIC => {
            if types::validate_topic_name(&asked.resource_name).is_err() {
                return Err((ErrorCode::InvalidTopicException, "invalid topic name".into()));
            }
            image.topic(&asked.resource_name).ok_or((ErrorCode::UnknownTopicOrPartition, Str::EMPTY))?;
            // `diskless.enable` can imply `remote.storage.enable`. That value is shown as a default, so that tools
            // which reconcile configs do not keep removing it.
            let set = remote_storage::topic_rules::without_implied(set_for(&image, &resource));
            // `lists` is false for Confluent's keys, which tools take as a sign of Confluent's server. Without an
            // object store it is also false for the diskless keys, so that the list equals Kafka's.
            let is_listed = |name: &&str| {
                set.contains_key(*name) || config::find(Scope::Topic, name).is_some_and(|key| node.settings.lists(key))
            };
            let lineage = lineage.entries(&image, &node.cluster_id, &asked.resource_name);
            names(Scope::Topic)
                .filter(is_listed)
                .filter_map(|name| config::resolve_topic(name, &set, &layers))
                .chain(lineage.into_iter().filter(|(name, _)| wanted(name)).map(read_only))
                .collect()
        }
        // The empty name selects the cluster-wide defaults.
        ConfigResourceType::BROKER if asked.resource_name.is_empty() => {
            let set = live.for_all().keys().filter(|name| wanted(name));
            set.filter_map(|name| config::resolve_broker(name, &layers)).map(as_set_for_all).collect()
        }
        ConfigResourceType::BROKER => {
            // The name is compared as text, which rejects `+1` and `01`. Otherwise one request could get the same long
            // response under many different names.
            if asked.resource_name.as_str() != node.id.to_string() {
                let message = format!("this is broker {}; send the request to broker {}", node.id, asked.resource_name);
                return Err((ErrorCode::InvalidRequest, message.into()));
            }
            // The keys that are set with a listener's prefix.
            let of_listeners = layers.of_listeners().into_iter().filter(|name| wanted(name));
            let is_listed = |name: &&str| config::find(Scope::Broker, name).is_some_and(|key| node.settings.lists(key));
            let resolved =
                names(Scope::Broker).filter(is_listed).filter_map(|name| config::resolve_broker(name, &layers));
            let resolved = resolved.chain(of_listeners.filter_map(|name| config::resolve_broker(name, &layers)));
            resolved.map(|resolved| as_in_force(resolved, &node.settings)).collect()
        }
        ConfigResourceType::GROUP => {
            let set = set_for(&image, &resource);
            *unset_groups += usize::from(set.is_empty());
            if *unset_groups > MAX_UNCONFIGURED_GROUPS {
                return Err((ErrorCode::PolicyViolation, "too many groups in one request".into()));
            }
            names(Scope::Group).filter_map(|name| config::resolve_group(name, &set, &layers)).collect()
        }
        ConfigResourceType::CLIENT_METRICS if asked.resource_name.is_empty() => {
            return Err((ErrorCode::InvalidRequest, "a client metrics subscription needs a name".into()));
        }
        ConfigResourceType::CLIENT_METRICS => Subscription::describe(&set_for(&image, &resource))
            .into_iter()
            .filter(|entry| wanted(&entry.name))
            .collect(),
        _ => return Err((ErrorCode::InvalidRequest, "this config resource type is not supported".into())),
    };

    Ok(resolved.into_iter().map(|resolved| to_config(context, resolved, request)).collect())
}

/// An entry that is not a topic config. Tools copy neither defaults nor read-only entries.
fn read_only((name, value): (&str, String)) -> Resolved {
    Resolved {
        name: name.to_owned(),
        value: Some(value),
        source: config::Source::Default,
        synonyms: Vec::new(),
        read_only: true,
        sensitive: false,
        kind: config::Kind::Str,
        words: "What the topic has been through in restores and switches of clusters.",
    }
}

/// Shows a memory limit as capped by the node's budget. Its synonyms show the configured value.
fn as_in_force(mut resolved: Resolved, settings: &Settings) -> Resolved {
    let request_memory = config::key!("vltava.request.memory.bytes");
    if resolved.name == request_memory && resolved.source == config::Source::Default {
        // Its default also follows the limit for connections.
        resolved.value = Some(settings.get_long(request_memory).to_string());
    // `in_force` has a value only for a key that the budget affects.
    } else if let Some(held) = resolved.value.as_deref().and_then(|value| settings.in_force(&resolved.name, value)) {
        resolved.value = Some(held.to_string());
    }
    resolved
}

/// Shows only the cluster-wide default layer of a config.
fn as_set_for_all(mut resolved: Resolved) -> Resolved {
    resolved.synonyms.retain(|synonym| synonym.source == config::Source::DynamicDefaultBroker);
    if let Some(synonym) = resolved.synonyms.first() {
        resolved.value = synonym.value.clone();
        resolved.source = synonym.source;
    }
    resolved
}

/// Converts a resolved config for the response. Its type and its documentation (`words`) exist from version 3 on.
fn to_config(context: &Context, resolved: Resolved, request: &DescribeConfigsRequest) -> Config {
    let synonyms = resolved.synonyms.into_iter().map(|synonym| Synonym {
        name: synonym.name.into(),
        value: synonym.value.map(Str::from),
        source: synonym.source.code(),
        ..Synonym::default()
    });
    let since_3 = context.version() >= 3;
    Config {
        name: Str::from(resolved.name),
        value: resolved.value.map(Str::from),
        read_only: resolved.read_only,
        config_source: resolved.source.code(),
        is_sensitive: resolved.sensitive,
        synonyms: if request.include_synonyms { synonyms.collect() } else { Vec::new() },
        config_type: if since_3 { resolved.kind.code() } else { 0 },
        documentation: (since_3 && request.include_documentation).then(|| Str::from(resolved.words)),
        ..Config::default()
    }
}
