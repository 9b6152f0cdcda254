//! Log levels as configuration (resource type BROKER_LOGGER, KIP-412). They can be read and changed at run time, and a
//! restart resets them.
//!
//! A logger is a crate or module of Vltava (`broker`, `storage`, `broker::cluster` …); `root` applies to all loggers
//! without a level of their own.

use std::collections::BTreeMap;

use observe::{Level, ROOT};
use security::Operation;
use types::{ErrorCode, Str};
use wire::describe_configs_request::Resource as Described;
use wire::describe_configs_response::Config;
use wire::incremental_alter_configs_request::Resource as Altered;

use super::refusal::{Refused, authorize};
use metadata::controller::ConfigOperation;
use metadata::image::ConfigResourceType;
use request_path::request::Context;

/// The config source of a level in responses: a dynamic broker logger config.
const SOURCE: i8 = 6;

/// Returns the requested loggers with their levels. The caller has authorized the request.
pub(super) fn describe(context: &Context, asked: &Described) -> Result<Vec<Config>, Refused> {
    check_is_this_node(context, &asked.resource_name)?;
    let wanted = |name: &str| match asked.configuration_keys.as_deref() {
        None | Some([]) => true,
        Some(keys) => keys.iter().any(|key| key == name),
    };
    let levels = context.node.loggers.levels().into_iter().filter(|(name, _)| wanted(name));
    let described = levels.map(|(name, level)| Config {
        name: name.into(),
        value: Some(level.name().into()),
        config_source: SOURCE,
        ..Config::default()
    });
    Ok(described.collect())
}

/// Applies one resource of IncrementalAlterConfigs, whose name is the node's id and whose keys are loggers. If any
/// change is invalid, none is applied.
pub(super) fn alter(context: &Context, asked: &Altered, validate_only: bool) -> Result<(), Refused> {
    // For this type, the operation is checked on the cluster.
    authorize(context, Operation::AlterConfigs, ConfigResourceType::BROKER_LOGGER, &asked.resource_name)?;
    check_is_this_node(context, &asked.resource_name)?;

    // Validate all changes before any is applied. `None` removes a logger's own level, so that it follows the enclosing
    // module or `root` again. Of several changes to one logger, the last counts.
    let mut changes: BTreeMap<&str, Option<Level>> = BTreeMap::new();
    for config in &asked.configs {
        let name = config.name.as_str();
        let invalid = |message: String| Err((ErrorCode::InvalidConfig, message.into()));
        let level = match ConfigOperation::from_code(config.config_operation) {
            Some(ConfigOperation::Set) => match config.value.as_deref().unwrap_or_default().parse() {
                Ok(level) => Some(level),
                Err(error) => return invalid(format!("logger {name}: {error}")),
            },
            Some(ConfigOperation::Delete) if name == ROOT => {
                return Err((
                    ErrorCode::InvalidRequest,
                    "the level of the root logger cannot be deleted: use SET instead".into(),
                ));
            }
            Some(ConfigOperation::Delete) => None,
            _ => {
                return Err((
                    ErrorCode::InvalidRequest,
                    "log levels support only the SET and DELETE operations".into(),
                ));
            }
        };

        // Any module path within one of Vltava's crates counts as existing, although `levels` does not list them all.
        if !context.node.loggers.exists(name) {
            let known: Vec<_> = context.node.loggers.levels().into_keys().collect();
            return invalid(format!("logger {name} does not exist; the loggers are {}", known.join(", ")));
        }
        changes.insert(name, level);
    }

    // The number of loggers with their own level is limited, because each change rebuilds the log filter from all of
    // them.
    if !context.node.loggers.has_room_for(changes.iter().filter(|(_, level)| level.is_some()).map(|(name, _)| *name)) {
        return Err((
            ErrorCode::PolicyViolation,
            "too many loggers have an explicit level: delete some of the levels".into(),
        ));
    }

    if !validate_only {
        for (name, level) in changes {
            tracing::info!(logger = name, level = level.map_or("root's", Level::name), "log level changed");
            context.node.loggers.set(name, level);
        }
    }
    Ok(())
}

fn check_is_this_node(context: &Context, name: &str) -> Result<(), Refused> {
    // Reject `+1` and `01`. Otherwise many different names would each get the same long response.
    if name == context.node.id.to_string() {
        return Ok(());
    }
    let message = format!(
        "this is broker {}; log levels are per broker, so send the request to broker {name:?}",
        context.node.id
    );
    Err((ErrorCode::InvalidRequest, Str::from(message)))
}
