//! Stops a start in which a variable asks for security and would have no effect.

use config::{SecurityProtocol, Settings, Warning};
use terminal::exit::Failure;

use super::variables::Variables;
use super::{Keys, bitnami};

/// A key is about security if one of its words starts with one of these.
const SECURITY_WORDS: &[&str] = &[
    "acl",
    "auth",
    "cert",
    "credential",
    "encrypt",
    "jaas",
    "kerberos",
    "keystore",
    "ldap",
    "mtls",
    "oauth",
    "passw",
    "principal",
    "rbac",
    "sasl",
    "scram",
    "secret",
    "secur",
    "ssl",
    "super",
    "tls",
    "truststore",
    "user",
];

/// Whether a key or its value names a security feature. An empty value, `none` and `PLAINTEXT` ask for nothing.
pub(super) fn asks_for_security(key: &str, value: &str) -> bool {
    let mut words = key.split(['.', '_', '-']);
    let value = value.trim().to_uppercase();
    let in_value = ["SASL_", "SSL:", ":SSL", "AUTHORIZER"].iter().any(|word| value.contains(word));
    !["", "NONE", "PLAINTEXT"].contains(&value.as_str())
        && (in_value || words.any(|word| SECURITY_WORDS.iter().any(|start| word.starts_with(start))))
}

/// Fails if an environment variable looks like a security setting, but stands for an unknown key or listener. Ignoring
/// it would start the node without that protection. Also warns of SASL or TLS settings if no listener uses that
/// feature.
///
/// `settings` is the parsed configuration, and `chosen` has the keys and values that the operator has set. `warnings`
/// has the configuration's warnings, which name its unknown keys. This function adds to them and removes some.
pub(super) fn check(
    variables: &Variables,
    settings: &Settings,
    chosen: &Keys,
    warnings: &mut Vec<Warning>,
) -> Result<(), Failure> {
    let mut errors = Vec::new();
    // Each environment variable comes with the configuration key that its name stands for.
    for (name, key, value) in variables.settings() {
        // The operator's values may refer to the variable through a config provider, as in
        // `${env:KAFKA_ADMIN_PASSWORD}`.
        if chosen.values().any(|value| value.contains(&format!(":{name}}}"))) {
            // Such a variable only holds a value, so the warning that its name is no known key is dropped.
            warnings.retain(|warning| warning.key() != key);
        } else if asks_for_security(&key, value) {
            errors.extend(unknown_listener(&key, settings).or_else(|| unknown_key(&key, warnings)).map(|cause| {
                format!(
                    "{name} looks like a security setting, but {cause}. The node does not start without it: correct \
                     or remove the variable (see docs/how-to/containers.md)"
                )
            }));
        }
    }
    if !errors.is_empty() {
        return Err(Failure::all(errors));
    }

    // Each warning names one variable or key that is meant for the unused feature.
    let first_key = |word: &str| chosen.keys().map(String::as_str).find(|key| key.split('.').any(|part| part == word));
    // The variables of Bitnami's Kafka image, such as `KAFKA_CLIENT_USERS`, configure SASL but have no `sasl` key.
    let login = bitnami::VARIABLES.iter().copied().find(|name| variables.get(name).is_some());
    warnings.extend(unused(settings, login.or(first_key("sasl")), "SASL", SecurityProtocol::has_sasl));
    warnings.extend(unused(settings, first_key("ssl"), "TLS", SecurityProtocol::has_tls));
    Ok(())
}

/// The cause for an error message if the configuration's warnings report `key` as unknown.
fn unknown_key(key: &str, warnings: &[Warning]) -> Option<String> {
    warnings.iter().find_map(|warning| match warning {
        Warning::Unknown { key: unknown, nearest } if unknown == key => {
            let hint = nearest.map(|nearest| format!(" (did you mean {nearest}?)")).unwrap_or_default();
            Some(format!("{key} is not a configuration key{hint}"))
        }
        _ => None,
    })
}

/// The cause for an error message if `key` has the prefix of a listener that does not exist.
fn unknown_listener(key: &str, settings: &Settings) -> Option<String> {
    let rest = key.strip_prefix("listener.name.")?;
    let listeners = settings.listeners();
    // A single underscore in a variable becomes a dot, which splits a listener name such as `SASL_SSL` in two.
    let is_split = |name: &str| {
        name.contains(['_', '-']) && rest.starts_with(&format!("{}.", name.to_lowercase().replace(['_', '-'], ".")))
    };
    if let Some(listener) = listeners.all.iter().find(|listener| is_split(&listener.name)) {
        let spelled = listener.name.replace('_', "__").replace('-', "___");
        return Some(format!("the listener {} must be written as {spelled} in a variable's name", listener.name));
    }

    let name = rest.split('.').next()?.to_uppercase();
    // The protocol map counts only if the operator has set it. The default map has the four protocols as names, whether
    // or not the node listens on them.
    let is_mapped =
        settings.explicit("listener.security.protocol.map").is_some() && listeners.protocol_of(&name).is_some();
    let is_known =
        is_mapped || listeners.is_controller(&name) || listeners.all.iter().any(|listener| listener.name == name);
    (!is_known).then(|| format!("there is no listener {name}"))
}

/// A warning about `key`, which configures `feature`, if `has` is true for no listener's security protocol.
fn unused(settings: &Settings, key: Option<&str>, feature: &str, has: fn(SecurityProtocol) -> bool) -> Option<Warning> {
    let listeners = settings.listeners();
    let names = listeners.all.iter().map(|listener| &listener.name).chain(&listeners.controller_names);
    let is_used = names.filter_map(|name| listeners.protocol_of(name)).any(has);
    let advice =
        format!("no listener uses {feature}, so clients connect without it; check listener.security.protocol.map");
    key.filter(|_| !is_used).map(|key| Warning::Doubtful { key: key.to_owned(), advice })
}
