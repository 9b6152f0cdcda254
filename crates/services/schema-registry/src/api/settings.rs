//! `/config`, `/mode` and `/contexts`.
//!
//! A context is a namespace for subjects. A scope is a subject, a context, or `GLOBAL`, which is above all contexts.
//! The empty scope is the default context.

use serde::Deserialize;
use serde_json::json;

use super::call::Call;
use crate::decide::Command;
use crate::error::{Code, Result};
use crate::model::{Config, Level, Mode};
use crate::permissions::may_describe;
use crate::records::to_json;
use crate::state::State;
use crate::subject::{self, DEFAULT_CONTEXT, GLOBAL};

/// Whether a scope without a setting of its own reports the one that applies to it, instead of an error.
fn inherits(call: &Call, scope: &str) -> bool {
    scope.is_empty() || scope == GLOBAL || call.path.parameters.is_empty() || call.query.flag("defaultToGlobal")
}

/// Returns the configuration that applies to the scope, with the registry's default level if it has none.
pub(super) fn config(call: &Call, state: &State) -> Result<Vec<u8>> {
    let scope = call.scope();
    if state.own_config(&scope).is_none() && !inherits(call, &scope) {
        let message = format!("Subject '{scope}' does not have subject-level compatibility configured");
        return Err(Code::NoSubjectConfig.with(message));
    }
    Ok(to_json(&state.config(&scope).or_level(call.config.defaults.level)))
}

/// Builds the command that updates a scope's configuration. A command is a write, which is checked against the
/// registry's state only when it runs.
///
/// A request calls the level `compatibility`, which overrides the `compatibilityLevel` of a response's form.
pub(super) fn set_config(call: &Call, _: &State) -> Result<Command> {
    #[derive(Deserialize)]
    struct Request {
        compatibility: Option<String>,
        #[serde(flatten)]
        config: Config,
    }
    let Request { compatibility, mut config } = call.json()?;
    if let Some(name) = compatibility {
        config.compatibility_level = Some(Level::parse(&name).ok_or_else(|| {
            Code::InvalidLevel.with(
                "Invalid compatibility level. Valid values are NONE, BACKWARD, FORWARD, FULL, BACKWARD_TRANSITIVE, \
                 FORWARD_TRANSITIVE and FULL_TRANSITIVE.",
            )
        })?);
    }
    // The policy is STRICT or LENIENT, in any case. The command rejects other values.
    config.compatibility_policy = config.compatibility_policy.map(|policy| policy.to_ascii_uppercase());
    Ok(Command::SetConfig { scope: call.scope(), config: config.into() })
}

pub(super) fn delete_config(call: &Call, _: &State) -> Result<Command> {
    Ok(Command::DeleteConfig { scope: call.scope() })
}

pub(super) fn mode(call: &Call, state: &State) -> Result<Vec<u8>> {
    let scope = call.scope();
    let mode = match inherits(call, &scope) {
        true => Some(state.mode(&scope)),
        false => state.own_mode(&scope),
    };
    let unset = || Code::NoSubjectMode.with(format!("Subject '{scope}' does not have subject-level mode configured"));
    Ok(to_json(&json!({"mode": mode.ok_or_else(unset)?})))
}

pub(super) fn set_mode(call: &Call, _: &State) -> Result<Command> {
    let mode = call.body.json()?["mode"].as_str().and_then(Mode::parse).ok_or_else(|| {
        Code::InvalidMode
            .with("Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE, IMPORT and FORWARD.")
    })?;
    // With `force`, a scope can enter the mode IMPORT although it has schemas.
    Ok(Command::SetMode { scope: call.scope(), mode, force: call.query.flag("force") })
}

pub(super) fn delete_mode(call: &Call, _: &State) -> Result<Command> {
    Ok(Command::DeleteMode { scope: call.scope() })
}

/// A caller sees the contexts in which it may see a subject, or all with DESCRIBE on the cluster.
pub(super) fn contexts(call: &Call, state: &State) -> Result<Vec<u8>> {
    let is_visible = |context: &&str| {
        // A context's scope is its prefix without a name, such as `:.prod:`. Its ACLs are those of the cluster.
        let scope = subject::join(context, "");
        may_describe(&call.caller, &scope) || state.subjects(&scope).any(|name| may_describe(&call.caller, name))
    };
    // The default context is always listed, and comes first.
    let named = state.contexts().filter(|context| *context != DEFAULT_CONTEXT).filter(is_visible);
    call.list([DEFAULT_CONTEXT].into_iter().chain(named))
}

pub(super) fn delete_context(call: &Call, _: &State) -> Result<Command> {
    Ok(Command::DeleteContext { context: subject::context_name(call.path.parameter(0)) })
}
