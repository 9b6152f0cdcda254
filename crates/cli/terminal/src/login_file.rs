//! Reads logins from a JAAS file, which is named as for Kafka's scripts:
//! `KAFKA_OPTS=-Djava.security.auth.login.config=FILE`.
//!
//! As in Kafka, the file applies only without `sasl.jaas.config`. A node uses the section `<listener>.KafkaServer` or
//! else `KafkaServer`, and a client uses `KafkaClient`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use config::{Settings, text};
use runtime::Disk;
use security::jaas::{LoginModule, sections};
use security::sasl::Mechanism;

use crate::exit::Failure;
use crate::java_options::{JavaOptions, variable};

/// The property that names the file.
const PROPERTY: &str = "java.security.auth.login.config";

/// What the file adds to a node's settings: a `sasl.jaas.config` for each SASL listener and mechanism that has none.
/// A key stays unset if no file is named, or if the file has no login for that listener and mechanism.
pub fn of_node(settings: &Settings) -> Result<Vec<(String, String)>, Failure> {
    let mut missing = Vec::new();
    let listeners = settings.listeners();
    // Each pair of a listener's name and a SASL mechanism that needs a login.
    let mut used = Vec::new();
    for listener in listeners.all.iter().filter(|listener| listener.security_protocol.has_sasl()) {
        // The listener's own key takes precedence over the plain one. `None` means that no mechanism's prefix applies.
        let enabled = settings.listener_value(&listener.name, None, "sasl.enabled.mechanisms");
        used.extend(enabled.items().iter().filter_map(|name| Some((&listener.name, Mechanism::parse(name)?))));
    }

    // A broker connects to the controllers through the first name in `controller.listener.names`. So it needs a login
    // for that listener, although it is not among the broker's own `listeners`.
    let of_controllers = listeners.controller_names.first();
    let of_controllers =
        of_controllers.filter(|name| listeners.protocol_of(name).is_some_and(|protocol| protocol.has_sasl()));
    let to_controllers = of_controllers.zip(Mechanism::parse(settings.get_str("sasl.mechanism.controller.protocol")));
    used.extend(to_controllers.filter(|controller| !used.contains(controller)));
    if used.iter().any(|(_, mechanism)| *mechanism == Mechanism::Gssapi) {
        check_realm()?;
    }

    for (listener, mechanism) in used {
        let listener = listener.to_lowercase();
        let key = format!("listener.name.{listener}.{}.sasl.jaas.config", mechanism.name().to_lowercase());
        if settings.explicit(&key).is_none() {
            // The key to set, the listener's own section in the file, and the mechanism whose login module it needs.
            missing.push((key, format!("{listener}.KafkaServer"), mechanism));
        }
    }

    if missing.is_empty() {
        return Ok(Vec::new());
    }
    let Some(file) = LoginFile::named()? else { return Ok(Vec::new()) };
    let found = missing.into_iter().filter_map(|(key, own, mechanism)| {
        let text = file.login(&[&own, "KafkaServer"], mechanism)?;
        Some(text.map(|text| (key, text)))
    });
    found.collect()
}

/// Fails if `java.security.krb5.realm` differs from the default realm in krb5.conf. In Java, this property overrides
/// the default realm, which decides whom the name rule DEFAULT accepts.
fn check_realm() -> Result<(), Failure> {
    let options = JavaOptions::of_process();
    let Some((source, realm)) = options.find("java.security.krb5.realm") else { return Ok(()) };
    match runtime::gss::default_realm().map_err(|error| Failure::new(error.text))? {
        Some(default) if default == realm => Ok(()),
        _ => Err(Failure::new(format!(
            "-Djava.security.krb5.realm in {source} is not supported: set default_realm = {realm} and the realm's KDC \
             in krb5.conf"
        ))),
    }
}

/// Adds the login of a client whose settings have none. Callers repeat this after they have added the command line's
/// settings to those of a properties file.
pub fn add_to_client(pairs: &mut Vec<(String, String)>) -> Result<(), Failure> {
    add_from_file(pairs)?;
    // Strimzi's OAuth classes also take options from the environment.
    crate::strimzi_options::add(pairs);
    Ok(())
}

/// Appends `sasl.jaas.config` from the file's section `KafkaClient`, if the client uses SASL and has no login.
fn add_from_file(pairs: &mut Vec<(String, String)>) -> Result<(), Failure> {
    let value = |key: &str| pairs.iter().rfind(|(name, _)| name == key).map(|(_, value)| value.trim());
    let has_sasl = value("security.protocol").is_some_and(|protocol| protocol.to_uppercase().starts_with("SASL_"));
    // GSSAPI is Kafka's default mechanism.
    let mechanism = value("sasl.mechanism").map_or(Some(Mechanism::Gssapi), Mechanism::parse_for_client);
    let own = value("sasl.jaas.config").or(value("sasl.username")).or(value("sasl.kerberos.keytab"));
    let (true, None, Some(mechanism)) = (has_sasl, own, mechanism) else { return Ok(()) };
    let login = LoginFile::named()?.and_then(|file| file.login(&["KafkaClient"], mechanism)).transpose()?;
    pairs.extend(login.map(|login| ("sasl.jaas.config".to_owned(), login)));
    Ok(())
}

/// The same for the client whose keys start with `prefix`. With `inherits`, the keys without a prefix are its defaults.
pub fn add_to_prefixed_client(pairs: &mut Vec<(String, String)>, prefix: &str, inherits: bool) -> Result<(), Failure> {
    let mut own = if inherits { pairs.clone() } else { Vec::new() };
    own.extend(pairs.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))));
    // `add_from_file` only appends, so the entries from this index on are new.
    let given = own.len();
    add_from_file(&mut own)?;
    pairs.extend(own.drain(given..).map(|(key, value)| (format!("{prefix}{key}"), value)));
    Ok(())
}

/// The JAAS file that the environment names, if it names one.
pub fn path() -> Option<PathBuf> {
    path_in(&JavaOptions::of_process()).map(PathBuf::from)
}

/// The JAAS file, and the Java options that define its variables.
struct LoginFile {
    sections: BTreeMap<String, Vec<LoginModule>>,
    options: JavaOptions,
}

impl LoginFile {
    /// The file that the environment names, if it names one.
    fn named() -> Result<Option<LoginFile>, Failure> {
        let options = JavaOptions::of_process();
        let Some(path) = path_in(&options) else { return Ok(None) };
        let failed = |reason: &dyn std::fmt::Display| unusable(&options, reason);
        let bytes = Disk::os().read_bounded(Path::new(path), config::MAX_FILE_BYTES);
        let bytes = bytes.map_err(|error| failed(&format!("cannot read {path}: {error}")))?;
        let text = text::unix_line_ends(&text::decode(&bytes).map_err(|error| failed(&error))?);
        Ok(Some(LoginFile { sections: sections(&text).map_err(|error| failed(&error))?, options: options.clone() }))
    }

    /// The login for a mechanism in the first of these sections that exists, in the form of `sasl.jaas.config`.
    /// `None` if there is no such section, or if it lacks the mechanism's login module.
    fn login(&self, names: &[&str], mechanism: Mechanism) -> Option<Result<String, Failure>> {
        let modules = names.iter().find_map(|name| self.sections.get(*name))?;
        let mut module = modules.iter().find(|module| module.class == mechanism.login_module())?.clone();
        for (name, value) in &mut module.options {
            let Some(expanded) = expand(value, &self.options) else {
                // The name of the property is not shown: it may be part of a password.
                let reason = format!("the option {name} uses a ${{property}} that is not set; add -Dproperty=VALUE");
                return Some(Err(unusable(&self.options, &reason)));
            };
            *value = expanded;
        }
        Some(Ok(module.to_text()))
    }
}

fn unusable(options: &JavaOptions, reason: &dyn std::fmt::Display) -> Failure {
    let (source, path) = options.find(PROPERTY).unwrap_or_default();
    Failure::new(format!("cannot use the JAAS file {path}, set in {source}: {reason}"))
}

/// Replaces each `${name}` by the value of `-Dname=`, as Java does. `None` if a property is not set.
fn expand(value: &str, options: &JavaOptions) -> Option<String> {
    let mut expanded = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("${")
        && let Some((name, after)) = after.split_once('}')
    {
        expanded.push_str(before);
        // Java leaves `${{…}}` as it is.
        expanded.push_str(&if name.starts_with('{') { format!("${{{name}}}") } else { property(name, options)? });
        rest = after;
    }
    Some(expanded + rest)
}

/// A Java system property: from the options, or one that Java itself defines.
fn property(name: &str, options: &JavaOptions) -> Option<String> {
    options.get(name).map(str::to_owned).or_else(|| match name {
        "/" | "file.separator" => Some("/".to_owned()),
        "user.home" => variable("HOME"),
        "user.name" => variable("USER"),
        "user.dir" => variable("PWD"),
        _ => None,
    })
}

/// The path of the JAAS file in the options. Java accepts `==FILE`, which leaves out its own file, and a `file:` URL.
fn path_in(options: &JavaOptions) -> Option<&str> {
    let value = options.get(PROPERTY)?;
    let value = value.strip_prefix('=').unwrap_or(value);
    Some(value.strip_prefix("file:").unwrap_or(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> JavaOptions {
        JavaOptions::read(&|name| (name == "KAFKA_OPTS").then(|| text.to_owned()))
    }

    #[test]
    fn the_file_is_found_among_the_options() {
        assert_eq!(path_in(&options("-Xmx1g -Djava.security.auth.login.config=/a.conf -Dx=y")), Some("/a.conf"));
        assert_eq!(
            path_in(&options("-Djava.security.auth.login.config=/a -Djava.security.auth.login.config==file:/b")),
            Some("/b")
        );
        assert_eq!(path_in(&options("-Djava.security.krb5.conf=/etc/krb5.conf")), None);
    }

    #[test]
    fn a_login_is_that_of_the_mechanism_in_the_narrowest_section() {
        let text = r#"KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_a="1";
                                    org.apache.kafka.common.security.scram.ScramLoginModule required; };
                      inside.KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_a="2"; };"#;
        let file = LoginFile { sections: sections(text).unwrap(), options: JavaOptions::default() };
        let login = |listener: &str, mechanism| file.login(&[listener, "KafkaServer"], mechanism).map(Result::unwrap);
        let scram = Mechanism::parse("SCRAM-SHA-512").unwrap();
        assert!(login("inside.KafkaServer", Mechanism::Plain).unwrap().contains("\"2\""));
        assert!(login("outside.KafkaServer", Mechanism::Plain).unwrap().contains("\"1\""));
        assert!(login("outside.KafkaServer", scram).unwrap().contains("ScramLoginModule"));
        assert_eq!(login("inside.KafkaServer", scram), None);
    }

    #[test]
    fn properties_are_replaced_as_in_java() {
        let expand = |value| expand(value, &options("-Da.b=old -Xmx1g -Da.b=x=y"));
        assert_eq!(expand("<${a.b}>${/}${{kept}}${open").as_deref(), Some("<x=y>/${{kept}}${open"));
        assert_eq!(expand("${absent}"), None);
    }
}
