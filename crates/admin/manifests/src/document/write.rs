//! Writes documents as resources, and resources as YAML that both this crate and Kubernetes read back unchanged.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::connector::OWN_FIELDS;
use super::resource::{CLUSTER_LABEL, GROUP, PRINCIPAL_ANNOTATION};
use super::user::{AUTHENTICATIONS, QUOTAS};
use super::{Authentication, Connector, ConnectorState, Document, Kind, Mode, ObjectId, Spec, Topic, User, acl};
use crate::Origin;

/// Kubernetes allows 253 characters. The rest is for a hash.
const MAX_STEM_CHARS: usize = 240;

impl Document {
    /// The document for an object, with a name that Kubernetes accepts if the format has a field for the real one.
    pub(crate) fn of(id: ObjectId, mut spec: Spec) -> Document {
        // `user_name` is a principal's name without `User:`. The format has a field for the real name of a topic or of
        // another kind of principal, but not for that of a connector or a user.
        let mut name = match (id.kind, id.user_name()) {
            (Kind::Connector, _) => id.name.clone(),
            (_, Some(user)) => user.to_owned(),
            _ => resource_name(&id.name),
        };
        // Strimzi writes the principal `User:CN=a` as the user `a` with the authentication `tls-external`. That needs a
        // common name that is a valid name in Kubernetes.
        if let Spec::User(user @ User { authentication: None, .. }) = &mut spec
            && let Some(common_name) = name.strip_prefix("CN=").filter(|name| resource_name(name) == *name)
        {
            user.authentication = Some(Authentication::TlsExternal);
            name = common_name.to_owned();
        }

        // `origin`, `notes` and `lines` describe the text from which a document was read, and this one has none.
        let origin = Origin::default();
        let mode = Mode::Managed;
        Document { id, name, namespace: None, cluster: None, mode, origin, spec, notes: Vec::new(), lines: Vec::new() }
    }

    /// Renames a TLS user's document from `a` to `CN=a`, for the case that another user is named `a`.
    pub(crate) fn name_in_full(&mut self) {
        if let (Spec::User(user), Some(name)) = (&mut self.spec, self.id.user_name()) {
            // With a TLS authentication, a reader would put `CN=` before the name again.
            user.authentication = None;
            name.clone_into(&mut self.name);
        }
    }

    /// The resource with the fields that describe the cluster's state. It never has a password.
    pub fn to_json(&self) -> Value {
        let mut metadata = json!({ "name": self.name });
        if let Some(cluster) = &self.cluster {
            metadata["labels"][CLUSTER_LABEL] = cluster.as_str().into();
        }
        // Strimzi has no field for a principal that is not a user, such as `Group:billing`.
        if self.id.kind == Kind::User && self.id.user_name().is_none() {
            metadata["annotations"][PRINCIPAL_ANNOTATION] = self.id.name.as_str().into();
        }

        let mut spec = json!({});
        match &self.spec {
            Spec::Topic(topic) => write_topic(topic, Some(&self.id.name).filter(|name| **name != self.name), &mut spec),
            Spec::User(user) => write_user(user, &mut spec),
            Spec::Connector(connector) => write_connector(connector, &mut spec),
        }

        let mut resource = json!({ "apiVersion": format!("{GROUP}/v1"), "kind": self.id.kind.resource_kind() });
        resource["metadata"] = metadata;
        resource["spec"] = spec;
        resource
    }
}

/// The name itself if it is a DNS subdomain, or else a similar name with a hash.
fn resource_name(name: &str) -> String {
    let is_simple = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_label = |label: &str| {
        label.starts_with(is_simple) && label.ends_with(is_simple) && label.replace('-', "").chars().all(is_simple)
    };
    if name.split('.').all(is_label) {
        return name.to_owned();
    }

    let lower = name.to_ascii_lowercase();
    let stem: String =
        lower.chars().take(MAX_STEM_CHARS).map(|letter| if is_simple(letter) { letter } else { '-' }).collect();
    // The FNV-1a hash of the original name keeps names with the same stem apart.
    let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{}-{hash:08x}", stem.trim_end_matches('-')).trim_start_matches('-').to_owned()
}

/// `topic_name` is set if the topic's name differs from that of its resource.
fn write_topic(topic: &Topic, topic_name: Option<&String>, spec: &mut Value) {
    if let Some(name) = topic_name {
        spec["topicName"] = name.as_str().into();
    }
    for (field, number) in [("partitions", topic.partitions), ("replicas", topic.replicas.map(i32::from))] {
        if let Some(number) = number {
            spec[field] = number.into();
        }
    }
    write_config(&topic.config, spec);
}

fn write_config(config: &BTreeMap<String, String>, spec: &mut Value) {
    for (key, value) in config {
        spec["config"][key] = value.as_str().into();
    }
}

fn write_user(user: &User, spec: &mut Value) {
    if let Some(authentication) = user.authentication {
        // The names are in the order of the variants of `Authentication`.
        spec["authentication"]["type"] = AUTHENTICATIONS[authentication as usize].into();
    }
    if !user.acls.is_empty() {
        spec["authorization"]["type"] = "simple".into();
        spec["authorization"]["acls"] = acl::write(&user.acls).into();
    }
    // Each entry has the resource's field and Kafka's name for the quota.
    for (field, key) in QUOTAS {
        let Some(&value) = user.quotas.get(key) else { continue };
        // A whole number is written without a fraction.
        let whole = value as i64;
        spec["quotas"][field] = if whole as f64 == value { whole.into() } else { value.into() };
    }
}

/// Moves the keys that have a field of their own, such as `tasks.max`, out of `config`. The name is in `metadata`.
fn write_connector(connector: &Connector, spec: &mut Value) {
    let mut config = connector.config.clone();
    config.remove("name");
    for (key, field) in OWN_FIELDS {
        let Some(text) = config.remove(key) else { continue };
        let number = text.trim().parse::<i32>().ok().filter(|_| field == "tasksMax");
        spec[field] = number.map_or(text.into(), Value::from);
    }
    if connector.state != ConnectorState::Running {
        spec["state"] = connector.state.name().into();
    }
    write_config(&config, spec);
}

/// One YAML document, with its `---`.
pub fn to_yaml(resource: &Value) -> String {
    let mut yaml = "---".to_owned();
    write_value(resource, 0, &mut yaml);
    yaml + "\n"
}

/// Appends `value` to `yaml`, which ends with a key's colon or with `---`, or is empty for a list's item. Entries and
/// items that need lines of their own get `indent` spaces.
fn write_value(value: &Value, indent: usize, yaml: &mut String) {
    let margin = " ".repeat(indent);
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (key, value) in map {
                *yaml += &format!("\n{margin}{}:", scalar(key));
                write_value(value, indent + 2, yaml);
            }
        }
        // A list of mappings has one `- ` for each item. Any other list stays on one line.
        Value::Array(items) if items.iter().any(Value::is_object) => {
            for item in items {
                let mut lines = String::new();
                write_value(item, indent + 2, &mut lines);
                // Without its line break and indentation, the mapping's first key follows the `- `, and aligns with the
                // other keys.
                *yaml += &format!("\n{margin}- {}", lines.trim_start());
            }
        }
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(|item| item.as_str().map_or(item.to_string(), scalar)).collect();
            *yaml += &format!(" [{}]", items.join(", "));
        }
        Value::String(text) => *yaml += &format!(" {}", scalar(text)),
        // A number, a boolean, null and an empty mapping are the same in YAML as in JSON.
        _ => *yaml += &format!(" {value}"),
    }
}

/// Quotes all text that a YAML 1.1 reader could take for something else.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["true", "false", "yes", "no", "on", "off", "y", "n", "null"];
    let is_word = text.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && text.chars().all(|char| char.is_ascii_alphanumeric() || "-_./".contains(char));
    if is_word && !KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(text)) {
        return text.to_owned();
    }

    let mut quoted = "\"".to_owned();
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\n' => quoted += "\\n",
            // YAML 1.1 reads the first two as line breaks, and the others are a byte order mark and noncharacters.
            _ if character.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(character) => {
                quoted += &format!("\\u{:04x}", u32::from(character));
            }
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}
