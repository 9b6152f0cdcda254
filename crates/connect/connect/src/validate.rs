//! Checks a connector's configuration before it is stored, and describes its keys for user interfaces.

use std::collections::BTreeSet;
use std::time::Duration;

use connect_api::{Config, ConfigError, Connector, ConnectorContext, ConnectorType, Error, Key, KeyType, Properties};
use serde_json::{Value, json};

use crate::catalog::{CLASS_KEY, Catalog, stages};
use crate::error::{ApiError, ApiResult};
use crate::plugins::PluginType;
use crate::tasks::{catch_panic, check_pipeline, common_keys};

/// A name must fit into the names of groups, transactional ids and the group protocol's strings.
const MAX_NAME_BYTES: usize = 512;
/// A configuration must fit into one record of the config topic, with a task's keys.
const MAX_CONFIG_BYTES: usize = 512 << 10;
/// Each task has a copy of the configuration. All copies must fit into one request to the leader.
const MAX_TASK_CONFIGS_BYTES: usize = 8 << 20;
/// How long a connector may take to check its configuration with the other system.
const CONNECTOR_TIMEOUT: Duration = Duration::from_secs(60);

/// The bytes of a configuration as an item of a JSON list.
pub(crate) fn json_bytes(config: &Properties) -> usize {
    // The extra byte is the comma.
    json!(config).to_string().len() + 1
}

/// Checks the total of [`json_bytes`] over a connector's tasks.
pub(crate) fn check_task_bytes(bytes: usize) -> Result<(), ConfigError> {
    if bytes < MAX_TASK_CONFIGS_BYTES {
        return Ok(());
    }
    let problem =
        format!("the tasks' configurations have {bytes} bytes together, and the limit is {MAX_TASK_CONFIGS_BYTES}");
    Err(ConfigError::new("tasks.max", format!("{problem}; use fewer tasks or a shorter configuration")))
}

/// The outcome of a validation. It contains no secret.
pub(crate) struct Report {
    class: String,
    /// The definitions, each with its group.
    keys: Vec<(Option<String>, Key)>,
    values: Properties,
    errors: Vec<ConfigError>,
}

impl Catalog {
    /// Replaces the masks in `config` with the secrets from `stored`, the configuration of the existing connector, and
    /// finds the errors. A mask is the text that the REST API shows instead of a secret, which a client may send back
    /// unchanged. An unknown class or an oversized configuration fails with 400. Other errors are in the report.
    pub(crate) async fn validate(&self, config: &mut Properties, stored: &Properties) -> ApiResult<Report> {
        if config.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_CONFIG_BYTES {
            let remedy = "move long values into files, and refer to them through a config provider";
            return Err(ApiError::invalid(format!("A configuration may have {MAX_CONFIG_BYTES} bytes; {remedy}")));
        }

        let connector = self.connector(config).map_err(ApiError::invalid)?;
        let masker = self.masker(config);
        // A mask without a stored value is an error.
        let mut errors = masker.unmask(config, stored);
        let mut secrets = masker.secrets(config);
        // This replaces the placeholders of config providers, and adds their values to `secrets`. With a secret
        // missing, further checks would mislead.
        match self.providers.resolve(config, &mut secrets).await {
            Ok(resolved) if errors.is_empty() => errors = self.check(&*connector, &resolved).await,
            Ok(_) => {}
            Err(unresolved) => errors.extend(unresolved),
        }

        // A sink gets `tasks.max` copies of the configuration. A source may run fewer tasks, so their total size is
        // checked only when it has generated them.
        if errors.is_empty() && connector.connector_type() == ConnectorType::Sink {
            let tasks = config.get("tasks.max").and_then(|count| count.trim().parse().ok()).unwrap_or(1);
            errors.extend(check_task_bytes(json_bytes(config).saturating_mul(tasks)).err());
        }

        // Messages may quote secrets, so `scrub` masks those. Several checks may find the same error.
        let mut unique: Vec<ConfigError> = Vec::new();
        for error in errors.into_iter().map(|error| ConfigError::new(error.key, secrets.scrub(&error.message))) {
            if !unique.contains(&error) {
                unique.push(error);
            }
        }

        let keys = self.all_keys(&*connector, config);
        Ok(Report { class: connector.description().class, keys, values: masker.mask(config), errors: unique })
    }

    /// The connector's own check may contact the other system, so it runs only if its keys are valid.
    async fn check(&self, connector: &dyn Connector, resolved: &Properties) -> Vec<ConfigError> {
        let name = resolved.get("name").map_or("", String::as_str);
        // The pipeline is the connector's converters, transforms and predicates.
        let mut errors = check_pipeline(&self.settings, &self.plugins, &*self.files, connector, resolved);
        let keys = [common_keys(connector.connector_type()), connector.description().keys].concat();
        let config = match Config::parse(&keys, resolved) {
            Ok(config) => config,
            Err(invalid) => return [invalid, errors].concat(),
        };

        if matches!(name, "" | "." | "..") || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
            let rule = format!("a name has 1 to {MAX_NAME_BYTES} bytes and no control characters, and is not . or ..");
            errors.push(ConfigError::new("name", rule));
        }

        let context = ConnectorContext::new(name, config, self.files.clone());
        let checking = catch_panic(async { Ok(connector.validate(&context).await) });
        let timed_out = |_| Err(Error::failed("the connector's check has timed out; check the address of its system"));
        match tokio::time::timeout(CONNECTOR_TIMEOUT, checking).await.unwrap_or_else(timed_out) {
            Ok(found) => errors.extend(found),
            // A panic or a timeout concerns no single key, so it is reported under the class.
            Err(error) => errors.push(ConfigError::new(CLASS_KEY, error)),
        }
        errors
    }

    fn classes(&self, kind: PluginType) -> Vec<&str> {
        let plugins = self.plugins.list().into_iter().filter(|plugin| plugin.0 == kind);
        plugins.map(|(_, description)| description.class.as_str()).collect()
    }

    /// Gives a converter's key the worker's class as its default, and the classes that a form can offer.
    fn with_converters(&self, key: Key) -> Key {
        let kind = match key.name.as_str() {
            "key.converter" | "value.converter" => PluginType::Converter,
            "header.converter" => PluginType::HeaderConverter,
            _ => return key,
        };
        let default = self.settings.converter(&key.name);
        key.default(default).one_of(&self.classes(kind))
    }

    /// The definitions of a plug-in's keys. A connector's own keys are followed by those that all connectors have.
    /// It is `None` if no plug-in has this name.
    pub(crate) fn definitions(&self, name: &str) -> Option<Vec<Value>> {
        let own = &self.plugins.any_description(name)?.keys;
        // A plug-in's own keys belong to no group.
        let mut keys: Vec<_> = own.iter().map(|key| (None, under_class(key, name))).collect();
        let common =
            self.plugins.connector(name).map(|connector| common_keys(connector.connector_type())).unwrap_or_default();
        let common = common.into_iter().filter(|key| own.iter().all(|other| other.name != key.name));
        keys.extend(common.map(|key| (Some(common_group(&key.name).to_owned()), key)));
        Some(definitions(&keys).0)
    }

    /// All keys that apply to `config`, each with the group under which a form shows it.
    fn all_keys(&self, connector: &dyn Connector, config: &Properties) -> Vec<(Option<String>, Key)> {
        let common = common_keys(connector.connector_type()).into_iter().map(|key| self.with_converters(key));
        let mut keys: Vec<_> = common.map(|key| (Some(common_group(&key.name).to_owned()), key)).collect();
        // A stage is a transform or a predicate that the configuration lists.
        for (group, kind, prefix) in stages(config) {
            let key = |name: &str, kind, doc| Key::new(&format!("{prefix}.{name}"), kind, doc);
            let classes = self.classes(kind);
            let mut own = vec![key("type", KeyType::Class, "The class of the plug-in.").required().one_of(&classes)];
            if kind == PluginType::Transformation {
                own.push(key("predicate", KeyType::String, "The predicate that selects the records to transform."));
                own.push(key("negate", KeyType::Boolean, "Whether the predicate is inverted.").default("false"));
            }
            keys.extend(own.into_iter().map(|key| (Some(group.clone()), key)));
        }
        // These are the keys that the classes of the converters and the stages define.
        keys.extend(self.stage_keys(config).into_iter().map(|(group, key)| (Some(group), key)));
        // A connector's own definition replaces a common one with the same name.
        for key in connector.description().keys {
            keys.retain(|(_, common)| common.name != key.name);
            keys.push((None, under_class(&key, config.get(CLASS_KEY).map_or("", String::as_str))));
        }
        keys
    }
}

/// The key with the default that it has under this name of its connector.
fn under_class(key: &Key, class: &str) -> Key {
    key.default_for(class).map_or_else(|| key.clone(), |default| key.clone().default(default))
}

/// The group under which Apache's worker shows a common key.
fn common_group(name: &str) -> &'static str {
    match name {
        "transforms" => "Transforms",
        "predicates" => "Predicates",
        "offsets.storage.topic" => "offsets.topic",
        _ if name.starts_with("errors.") => "Error Handling",
        _ if name.starts_with("topic.creation.") => "Topic Creation",
        _ if name.starts_with("transaction.") || name.starts_with("exactly.once.") => "Exactly Once Support",
        _ => "Common",
    }
}

/// The definitions of these keys, and their groups in the order of their first keys.
fn definitions(keys: &[(Option<String>, Key)]) -> (Vec<Value>, Vec<&str>) {
    let mut definitions = Vec::new();
    // Each group, with the number of its keys so far.
    let mut groups = Vec::<(&str, i64)>::new();
    for (group, key) in keys {
        let order = group.as_deref().map_or(-1, |group| {
            let index = groups.iter().position(|known| known.0 == group).unwrap_or_else(|| {
                groups.push((group, 0));
                groups.len() - 1
            });
            groups[index].1 += 1;
            groups[index].1
        });
        definitions.push(definition(key, group.as_deref(), order));
    }
    (definitions, groups.into_iter().map(|group| group.0).collect())
}

/// A key's definition as the REST API has it. `order` counts from 1 within the group, and is -1 without one.
fn definition(key: &Key, group: Option<&str>, order: i64) -> Value {
    json!({
        "name": key.name,
        "type": format!("{:?}", key.kind).to_uppercase(),
        "required": key.required,
        "default_value": key.default,
        "importance": format!("{:?}", key.importance).to_uppercase(),
        "documentation": key.doc,
        "group": group,
        "width": "NONE",
        "display_name": key.name,
        "dependents": [],
        "order": order,
        "order_in_group": order,
    })
}

impl Report {
    pub(crate) fn into_result(self) -> ApiResult<()> {
        if self.errors.is_empty() {
            return Ok(());
        }
        let lines: Vec<String> = self.errors.iter().map(ToString::to_string).collect();
        Err(ApiError::invalid(format!(
            "Connector configuration is invalid and contains the following {} error(s):\n{}\nYou can also find the \
             above list of errors at the endpoint `/connector-plugins/{}/config/validate`",
            lines.len(),
            lines.join("\n"),
            self.class
        )))
    }

    /// The response of the `config/validate` endpoint.
    pub(crate) fn to_json(&self) -> Value {
        let value = |name: &str, key: Option<&Key>| {
            let errors: Vec<&String> =
                self.errors.iter().filter(|error| error.key == name).map(|error| &error.message).collect();
            let value = self.values.get(name).or(key.and_then(|key| key.default.as_ref()));
            let choices = key.map_or(&[][..], |key| &key.choices);
            json!({"name": name, "value": value, "recommended_values": choices, "errors": errors, "visible": true})
        };

        let (definitions, groups) = definitions(&self.keys);
        let entry = |(definition, (_, key)): (Value, &(_, Key))| json!({"definition": definition, "value": value(&key.name, Some(key))});
        let mut configs: Vec<Value> = definitions.into_iter().zip(&self.keys).map(entry).collect();

        // An error may name a key that has no definition. It gets an entry too, so that the response shows every error.
        let mut undefined: BTreeSet<&str> = self.errors.iter().map(|error| error.key.as_str()).collect();
        for (_, key) in self.keys.iter() {
            undefined.remove(key.name.as_str());
        }
        configs.extend(undefined.into_iter().map(|name| json!({"definition": null, "value": value(name, None)})));
        json!({"name": self.class, "error_count": self.errors.len(), "groups": groups, "configs": configs})
    }
}
