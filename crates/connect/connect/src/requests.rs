//! Reads connector configurations from JSON.

use connect_api::Properties;
use serde_json::Value;

use crate::error::{ApiError, ApiResult};
use crate::stores::config_state::TargetState;

/// The limit on transforms, predicates and topic creation groups. Checking each one reads the whole configuration.
const MAX_ALIASES: usize = 256;

/// Rejects a configuration whose check would keep a thread busy for minutes.
fn check_aliases(config: &Properties) -> ApiResult<()> {
    let is_too_long = |key: &&str| config.get(*key).is_some_and(|list| list.split(',').count() > MAX_ALIASES);
    match ["transforms", "predicates", "topic.creation.groups"].into_iter().find(is_too_long) {
        Some(key) => Err(ApiError::invalid(format!("`{key}` may list at most {MAX_ALIASES} aliases; remove some"))),
        None => Ok(()),
    }
}

/// The value of a key as text. Null gives `None`.
pub(crate) fn text(key: &str, value: &Value) -> ApiResult<Option<String>> {
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.clone())),
        Value::Bool(_) | Value::Number(_) => Ok(Some(value.to_string())),
        Value::Array(_) | Value::Object(_) => Err(ApiError::invalid(format!(
            "`{key}` must be a string, a number or a boolean. A configuration is a flat object, and a list is one \
             string with commas"
        ))),
    }
}

pub(crate) fn object(value: &Value) -> ApiResult<&serde_json::Map<String, Value>> {
    value.as_object().ok_or_else(|| ApiError::invalid("Expected a JSON object with the configuration's keys"))
}

/// A flat object. A key whose value is null is left out.
pub(crate) fn properties(value: &Value) -> ApiResult<Properties> {
    let mut properties = Properties::new();
    for (key, value) in object(value)? {
        properties.extend(text(key, value)?.map(|value| (key.clone(), value)));
    }
    check_aliases(&properties)?;
    Ok(properties)
}

/// A configuration that a user has sent.
pub(crate) struct NewConnector {
    pub(crate) name: String,
    pub(crate) config: Properties,
    pub(crate) initial_state: Option<TargetState>,
}

impl NewConnector {
    /// Reads `{name, config, initial_state}`.
    /// Without `name`, it takes the name in `config`. If both are missing, the name is empty, which validation rejects.
    pub(crate) fn parse(body: &Value) -> ApiResult<NewConnector> {
        if !body["config"].is_object() {
            return Err(ApiError::invalid(r#"Expected {"name": NAME, "config": {"connector.class": CLASS, ...}}"#));
        }
        let config = properties(&body["config"])?;
        let name = text("name", &body["name"])?.or_else(|| config.get("name").cloned()).unwrap_or_default();
        let initial_state =
            match text("initial_state", &body["initial_state"])?.map(|state| state.to_uppercase()).as_deref() {
                None => None,
                Some("RUNNING") => Some(TargetState::Started),
                Some("PAUSED") => Some(TargetState::Paused),
                Some("STOPPED") => Some(TargetState::Stopped),
                Some(_) => return Err(ApiError::invalid("`initial_state` must be RUNNING, PAUSED or STOPPED")),
            };
        Ok(NewConnector { initial_state, ..NewConnector::named(&name, config)? })
    }

    /// Adds the name to a configuration.
    /// It fails if the configuration has another name.
    pub(crate) fn named(name: &str, mut config: Properties) -> ApiResult<NewConnector> {
        check_aliases(&config)?;
        let name = name.trim().to_owned();
        match config.insert("name".to_owned(), name.clone()) {
            Some(other) if other.trim() != name => Err(ApiError::invalid(format!(
                "Connector name configuration ({other}) doesn't match connector name in the URL ({name})"
            ))),
            _ => Ok(NewConnector { name, config, initial_state: None }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_too_many_aliases_is_rejected() {
        let config = |count| serde_json::json!({"transforms": vec!["a"; count].join(",")});
        assert!(properties(&config(MAX_ALIASES)).is_ok());
        assert!(properties(&config(MAX_ALIASES + 1)).unwrap_err().message.contains("`transforms`"));
    }
}
