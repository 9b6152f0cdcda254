//! The defaults of the converters and transforms of a connector that must copy exactly.

use connect_api::{Config, Connector, ConnectorType, Properties};

use crate::converters::losses::{ACCEPTS_DEFAULTS, REJECTS_LOSSES};

const REPLACE_NULL: &str = "replace.null.with.default";
const IGNORE_DEFAULT: &str = "ignore.default.for.nullables";

/// Whether the connector has the key `inexact.copy.handling.mode`, with a value other than `warn`.
pub(super) fn is_required(connector: &dyn Connector, properties: &Properties) -> bool {
    let mut keys = connector.description().keys;
    keys.retain(|key| key.name == Config::INEXACT_MODE);
    !keys.is_empty() && Config::parse(&keys, properties).is_ok_and(|config| config.text(Config::INEXACT_MODE) != "warn")
}

/// Makes the converter that `key` names keep nulls and reject other changes. The user's own settings stay.
pub(super) fn configure_converter(properties: &mut Properties, key: &str, direction: ConnectorType) {
    let own = |name: &str| format!("{key}.{name}");
    let is =
        |name: &str, value: &str| properties.get(&own(name)).is_some_and(|set| set.trim().eq_ignore_ascii_case(value));
    let wants_defaults = is(REPLACE_NULL, "true") || is(IGNORE_DEFAULT, "false");

    // JSON whose schema comes from elsewhere may omit a field to mean its default, which these keys would turn into
    // null. So they stay unset there, and a null that a default would replace is a bad record.
    let is_json = properties.get(key).is_some_and(|class| class.to_lowercase().contains("json"));
    let has_external_schema =
        ["schema.content", "schema.registry.url"].iter().any(|name| properties.contains_key(&own(name)));
    if direction == ConnectorType::Source || !is_json || !has_external_schema {
        properties.entry(own(REPLACE_NULL)).or_insert_with(|| "false".to_owned());
        properties.entry(own(IGNORE_DEFAULT)).or_insert_with(|| "true".to_owned());
    }
    properties.insert(own(REJECTS_LOSSES), "true".to_owned());
    properties.insert(own(ACCEPTS_DEFAULTS), wants_defaults.to_string());
}

/// Makes the transforms keep nulls, unless the user has set their key.
pub(super) fn configure_transforms(properties: &mut Properties) {
    let aliases = properties.get("transforms").cloned().unwrap_or_default();
    for alias in aliases.split(',').map(str::trim).filter(|alias| !alias.is_empty()) {
        properties.entry(format!("transforms.{alias}.{REPLACE_NULL}")).or_insert_with(|| "false".to_owned());
    }
}
