//! Logins in a file of Java's, named as Kafka's scripts take it: `KAFKA_OPTS=-Djava.security.auth.login.config=FILE`.
//!
//! As with Kafka it counts where no `sasl.jaas.config` does: for a node its section `<listener>.KafkaServer`, else `KafkaServer`, for a client
//! `KafkaClient`.

use std::collections::BTreeMap;
use std::path::Path;

use config::{Elsewhere, Settings};
use security::jaas::{LoginModule, sections};
use security::sasl::Mechanism;

use crate::config_file::ask;
use crate::exit::Failure;

/// The variable that Kafka's scripts take options for Java from.
const VARIABLE: &str = "KAFKA_OPTS";
/// The option that names the file.
const OPTION: &str = "-Djava.security.auth.login.config=";

/// What the file adds to a node's settings.
pub(crate) fn of_node(settings: &Settings) -> Result<Vec<(String, String)>, Failure> {
    let mut missing = Vec::new();
    for listener in settings.listeners().all.iter().filter(|listener| listener.security_protocol.has_sasl()) {
        let listener = listener.name.to_lowercase();
        let enabled = settings.listener_value(&listener, None, "sasl.enabled.mechanisms");
        for mechanism in enabled.items().iter().filter_map(|name| Mechanism::parse(name)) {
            let key = format!("listener.name.{listener}.{}.sasl.jaas.config", mechanism.name().to_lowercase());
            if settings.explicit(&key).is_none() {
                missing.push((key, format!("{listener}.KafkaServer"), mechanism));
            }
        }
    }
    if missing.is_empty() {
        return Ok(Vec::new());
    }
    let Some(file) = LoginFile::named()? else { return Ok(Vec::new()) };
    let found = missing.into_iter().filter_map(|(key, own, mechanism)| {
        let text = file.login(&[&own, "KafkaServer"], mechanism)?;
        Some((key, text))
    });
    Ok(found.collect())
}

/// Adds the login of a client that has none in its settings. Where the command line adds settings to those of a file, that is looked at
/// once more.
pub(crate) fn add_to_client(pairs: &mut Vec<(String, String)>) -> Result<(), Failure> {
    let value = |key: &str| pairs.iter().rfind(|(name, _)| name == key).map(|(_, value)| value.trim());
    let has_sasl = value("security.protocol").is_some_and(|protocol| protocol.to_uppercase().starts_with("SASL_"));
    let mechanism = value("sasl.mechanism").and_then(Mechanism::parse);
    let (true, None, Some(mechanism)) = (has_sasl, value("sasl.jaas.config"), mechanism) else { return Ok(()) };
    let login = LoginFile::named()?.and_then(|file| file.login(&["KafkaClient"], mechanism));
    pairs.extend(login.map(|login| ("sasl.jaas.config".to_owned(), login)));
    Ok(())
}

/// The sections of the file.
struct LoginFile(BTreeMap<String, Vec<LoginModule>>);

impl LoginFile {
    /// The file that the environment names, if it names one.
    fn named() -> Result<Option<LoginFile>, Failure> {
        let Ok(options) = ask(Elsewhere::Variable(VARIABLE)) else { return Ok(None) };
        let options = String::from_utf8_lossy(&options);
        let Some(path) = path_in(&options) else { return Ok(None) };
        let failed =
            |reason: String| Failure::new(format!("cannot use the JAAS file {path}, set in {VARIABLE}: {reason}"));
        let text = ask(Elsewhere::File(Path::new(path))).map_err(failed)?;
        let text = String::from_utf8(text).map_err(|_| failed("the file is not UTF-8 text".to_owned()))?;
        sections(&text).map(|sections| Some(LoginFile(sections))).map_err(|error| failed(error.to_string()))
    }

    /// The login for a mechanism in the first of these sections that is there, as `sasl.jaas.config` has it.
    fn login(&self, names: &[&str], mechanism: Mechanism) -> Option<String> {
        let modules = names.iter().find_map(|name| self.0.get(*name))?;
        modules.iter().find(|module| module.class == mechanism.login_module()).map(LoginModule::to_text)
    }
}

/// The last one counts, as in Java. A second equals sign leaves out Java's own file, and the name may be an address.
fn path_in(options: &str) -> Option<&str> {
    let value = options.split_whitespace().rev().find_map(|option| option.strip_prefix(OPTION))?;
    let value = value.strip_prefix('=').unwrap_or(value);
    Some(value.strip_prefix("file:").unwrap_or(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_found_among_the_options() {
        assert_eq!(path_in("-Xmx1g -Djava.security.auth.login.config=/a.conf -Dx=y"), Some("/a.conf"));
        assert_eq!(
            path_in("-Djava.security.auth.login.config=/a -Djava.security.auth.login.config==file:/b"),
            Some("/b")
        );
        assert_eq!(path_in("-Djava.security.krb5.conf=/etc/krb5.conf"), None);
    }

    #[test]
    fn a_login_is_that_of_the_mechanism_in_the_narrowest_section() {
        let text = r#"KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_a="1";
                                    org.apache.kafka.common.security.scram.ScramLoginModule required; };
                      inside.KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_a="2"; };"#;
        let file = LoginFile(sections(text).unwrap());
        let login = |listener: &str, mechanism| file.login(&[listener, "KafkaServer"], mechanism);
        let scram = Mechanism::parse("SCRAM-SHA-512").unwrap();
        assert!(login("inside.KafkaServer", Mechanism::Plain).unwrap().contains("\"2\""));
        assert!(login("outside.KafkaServer", Mechanism::Plain).unwrap().contains("\"1\""));
        assert!(login("outside.KafkaServer", scram).unwrap().contains("ScramLoginModule"));
        assert_eq!(login("inside.KafkaServer", scram), None);
    }
}
