//! Reads the `spec` of a `KafkaConnector`.

use super::fields::{Field, Numbers};
use super::{AutoRestart, Connector, ConnectorState};
use crate::Problem;

/// The configuration keys that have a field of their own. Strimzi ignores them in `config`.
pub(super) const OWN_FIELDS: [(&str, &str); 3] =
    [("connector.class", "class"), ("tasks.max", "tasksMax"), ("connector.plugin.version", "version")];
/// The annotations by which Strimzi starts an action.
const ACTIONS: [&str; 3] = ["strimzi.io/restart", "strimzi.io/restart-task", "strimzi.io/connector-offsets"];

/// Reads a connector's whole configuration and its state. `notes` gets a remark for each part that has no effect.
pub(super) fn read(spec: &Field<'_>, metadata: &Field<'_>, notes: &mut Vec<String>) -> Result<Connector, Problem> {
    // `allow` rejects all other fields. `listOffsets` and `alterOffsets` are accepted and ignored.
    let fields =
        ["class", "tasksMax", "version", "config", "state", "pause", "autoRestart", "listOffsets", "alterOffsets"];
    spec.allow(&fields)?;

    let name = metadata.require("name")?;
    let text = name.name()?;
    // Connect would trim the name. The name is also a segment of its REST URLs, where `.` and `..` are resolved.
    if text != text.trim() || text.contains(char::is_control) || matches!(text, "." | "..") {
        return Err(name.problem("is not a valid connector name"));
    }

    let class = spec.require("class")?.name()?.to_owned();
    let tasks = spec.integer("tasksMax", 1..=i32::MAX as u32)?.map(|count| count.to_string());
    let version = spec.get("version").map(|field| field.name().map(str::to_owned)).transpose()?;
    // Helm prints large numbers as `6.048e+08`, and only that notation is rewritten as digits. Other values keep their
    // text, because `1.0` or `007` may be a version or a password.
    let mut config = spec.config(Numbers::FromHelm)?;
    for ((key, field), value) in OWN_FIELDS.into_iter().zip([Some(class), tasks, version]) {
        if config.remove(key).is_some_and(|ignored| Some(ignored) != value) {
            notes.push(format!("`{key}` in spec.config is ignored, as in Strimzi; set spec.{field}"));
        }
        config.extend(value.map(|value| (key.to_owned(), value)));
    }
    if config.insert("name".to_owned(), text.to_owned()).is_some_and(|ignored| ignored != text) {
        notes.push("`name` in spec.config is ignored, as in Strimzi; set metadata.name".to_owned());
    }
    for key in ACTIONS
        .into_iter()
        .filter(|key| metadata.get("annotations").is_some_and(|annotations| annotations.get(key).is_some()))
    {
        notes.push(format!("the annotation {key} has no effect; use `vltava connect`, and remove it"));
    }

    Ok(Connector { config, state: read_state(spec)?, auto_restart: read_auto_restart(spec)? })
}

/// Reads the target state. `state` takes precedence over the older field `pause`.
fn read_state(spec: &Field<'_>) -> Result<ConnectorState, Problem> {
    Ok(match (spec.get("state"), spec.flag("pause")?) {
        (Some(state), _) => ConnectorState::ALL[state.choice(&ConnectorState::NAMES)?],
        (None, Some(true)) => ConnectorState::Paused,
        (None, _) => ConnectorState::Running,
    })
}

/// `None` if `autoRestart` is absent or disabled. Without `enabled`, it is on.
fn read_auto_restart(spec: &Field<'_>) -> Result<Option<AutoRestart>, Problem> {
    let Some(field) = spec.get("autoRestart") else { return Ok(None) };
    field.allow(&["enabled", "maxRestarts"])?;
    let max_restarts = field.integer("maxRestarts", 0..=i32::MAX as u32)?;
    Ok(field.flag("enabled")?.unwrap_or(true).then_some(AutoRestart { max_restarts }))
}
