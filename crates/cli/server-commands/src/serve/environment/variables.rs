//! `Variables`: the environment, and the configuration key that each variable stands for.

use std::collections::BTreeMap;
use std::path::Path;

use config::{Elsewhere, Scope, Settings, Warning};
use terminal::exit::Failure;
use terminal::pairs;
use types::SharedSort;

use super::{Keys, bitnami, formatting, guard};

const PREFIX: &str = "KAFKA_";
const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// Variables for the JVM, for log4j and for the images' own scripts. `login_file` reads `KAFKA_OPTS`.
const NOT_KEYS: &[&str] = &[
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_HOME",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_VERSION",
];

/// The images treat these keys as not set when their variable is empty.
const UNSET_IF_EMPTY: [&str; 2] = ["listeners", "advertised.listeners"];

const SECRETS_DIRECTORY: &str = "/etc/kafka/secrets";

/// Variables that name a file in `SECRETS_DIRECTORY`. A location is set to its path, and a password to its content.
const SECRET_FILES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

/// `CLUSTER_ID` and the `KAFKA_*` variables. A value that is not UTF-8 is `None`.
pub(super) struct Variables(BTreeMap<String, Option<String>>);

impl Variables {
    pub(super) fn of_process() -> Variables {
        let all = std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into_owned(), value));
        let own = all.filter(|(name, _)| name.starts_with(PREFIX) || name == "CLUSTER_ID");
        Variables(own.map(|(name, value)| (name, value.into_string().ok())).collect())
    }

    /// The value of a variable that is set and not empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_deref().filter(|value| !value.trim().is_empty())
    }

    /// Whether the variables were written for Bitnami's image, which has other defaults.
    pub(super) fn is_bitnami(&self) -> bool {
        self.0.keys().any(|name| name.starts_with(BITNAMI_PREFIX))
    }

    /// Each variable that stands for a key: its name, the key and the raw value. `KAFKA_CFG_*` come last.
    pub(super) fn settings(&self) -> Vec<(&str, String, &str)> {
        let all = self.0.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_deref()?)));
        let own = all.filter(|(name, value)| !is_special(name) && !is_service_link(name, value));
        let mut settings: Vec<_> = own.map(|(name, value)| (name, key_of(name), value)).collect();
        settings.retain(|(_, key, value)| !(value.trim().is_empty() && UNSET_IF_EMPTY.contains(&key.as_str())));
        // The sort is stable. A later variable wins, so Bitnami's override the plain ones.
        settings.shared_sort_by_key(|(name, ..)| name.starts_with(BITNAMI_PREFIX));
        settings
    }

    /// The keys that the variables set.
    pub(super) fn pairs(&self, warnings: &mut Vec<Warning>) -> Result<Keys, Failure> {
        if let Some((name, _)) = self.0.iter().find(|(_, value)| value.is_none()) {
            return Err(Failure::new(format!("the environment variable {name} is not UTF-8 text")));
        }

        let mut keys = Keys::new();
        for (name, key, value) in self.settings() {
            let value = unescape(value);
            // Several variables can stand for one key, such as `KAFKA_NODE_ID` and `KAFKA_CFG_NODE_ID`.
            if keys.insert(key.clone(), value.clone()).is_some_and(|earlier| earlier != value) {
                warnings.push(Warning::Doubtful { key, advice: format!("two variables set it, and {name} is used") });
            }
        }

        for (name, key) in SECRET_FILES {
            let Some(file) = self.get(name) else { continue };
            let path = Path::new(SECRETS_DIRECTORY).join(file);
            let value = if key.ends_with(".location") { path.display().to_string() } else { password(name, &path)? };
            keys.insert(key.to_owned(), value);
        }
        Ok(keys)
    }

    /// The variables that `--from-env` would read and that `settings` does not agree with, for a warning to a node that
    /// runs without that flag. Variables for clients are left out.
    pub(super) fn without_effect_on(&self, settings: &Settings) -> Vec<&str> {
        // Any other `KAFKA_*` variable is probably meant for a client.
        let is_setting = |name: &str, key: &str, value: &str| {
            config::find(Scope::Broker, key).is_some()
                || name.starts_with(BITNAMI_PREFIX)
                || guard::asks_for_security(key, value)
        };
        let differing = self
            .settings()
            .into_iter()
            .filter(|(name, key, value)| is_setting(name, key, value) && settings.explicit(key) != Some(value.trim()));
        // The variables for users, formatting and secret files stand for no key to compare, so they always count.
        let special = self.0.keys().map(String::as_str).filter(|name| is_special(name) && !NOT_KEYS.contains(name));
        special.chain(differing.map(|(name, ..)| name)).collect()
    }
}

/// Whether a variable's name does not spell a key: it is for the JVM, Bitnami's users, formatting or a secret file.
fn is_special(name: &str) -> bool {
    [NOT_KEYS, bitnami::VARIABLES, formatting::VARIABLES].iter().any(|names| names.contains(&name))
        || SECRET_FILES.iter().any(|(secret, _)| *secret == name)
}

/// Kubernetes adds variables such as `KAFKA_PORT=tcp://…` for every Service whose name starts with `kafka`.
fn is_service_link(name: &str, value: &str) -> bool {
    (name.contains("_PORT") && (value.starts_with("tcp://") || name.contains("_TCP_")))
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
}

/// The key that a variable's name spells. One underscore is a dot, two are an underscore, and three are a hyphen.
fn key_of(name: &str) -> String {
    let bitnami = name.strip_prefix(BITNAMI_PREFIX);
    let rest = bitnami.or(name.strip_prefix(PREFIX)).unwrap_or(name);
    let key = rest.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_");
    match bitnami {
        // Bitnami's image restores the underscore in these two listener names.
        Some(_) => {
            key.replace("name.sasl.ssl.", "name.sasl_ssl.").replace("name.sasl.plaintext.", "name.sasl_plaintext.")
        }
        None => key,
    }
}

/// Resolves the escapes and line continuations of a Java properties file. Kafka's container images write each
/// variable's value into such a file, so a value that was written for them may rely on that.
fn unescape(value: &str) -> String {
    let mut text = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once('\\') {
        text.push_str(before);
        let mut characters = after.chars();
        let escaped = characters.next();
        rest = characters.as_str();
        // The character that the next four hexadecimal digits stand for. It is used only after `\u`.
        let code = rest.get(..4).and_then(|digits| char::from_u32(u32::from_str_radix(digits, 16).ok()?));
        match (escaped, code) {
            // A line continuation also drops the indentation of the next line.
            (Some('\n' | '\r'), _) => rest = rest.trim_start(),
            (Some('n'), _) => text.push('\n'),
            (Some('r'), _) => text.push('\r'),
            (Some('t'), _) => text.push('\t'),
            (Some('f'), _) => text.push('\x0c'),
            (Some('u'), Some(character)) => {
                text.push(character);
                rest = &rest[4..];
            }
            // Any other escaped character stands for itself, also the `u` of an invalid `\u`. A final backslash is
            // dropped.
            (other, _) => text.extend(other),
        }
    }
    text + rest
}

/// The password in a secret file, without surrounding white space. `name` is the variable, for error messages.
fn password(name: &str, path: &Path) -> Result<String, Failure> {
    let failed = |reason: String| Failure::new(format!("{name}: {reason}"));
    // `ask` reads the file, up to a size limit.
    let bytes = pairs::ask(Elsewhere::File(path)).map_err(failed)?;
    let text = config::text::decode(&bytes).map_err(|error| failed(format!("{}: {error}", path.display())))?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn underscores_become_dots_underscores_and_hyphens() {
        for (name, key) in [
            ("KAFKA_NODE_ID", "node.id"),
            ("KAFKA_CFG_NODE_ID", "node.id"),
            (
                "KAFKA_LISTENER_NAME_A__B_SCRAM___SHA___256_SASL_JAAS_CONFIG",
                "listener.name.a_b.scram-sha-256.sasl.jaas.config",
            ),
            ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH", "listener.name.sasl_ssl.ssl.client.auth"),
            ("KAFKA_KAFKA_METRICS_REPORTERS", "kafka.metrics.reporters"),
        ] {
            assert_eq!(key_of(name), key);
        }
    }

    #[test]
    fn values_are_unescaped_as_in_a_properties_file() {
        assert_eq!(unescape("Module required \\\n   user_a=\"é\";\n"), "Module required user_a=\"é\";\n");
        assert_eq!(unescape(r"RULE:^CN=(\\w+)\u00e9\n\uzz\"), "RULE:^CN=(\\w+)é\nuzz");
    }

    #[test]
    fn only_configuration_variables_become_keys() {
        let variables = [
            ("CLUSTER_ID", "a"),
            ("KAFKA_ADVERTISED_LISTENERS", ""),
            ("KAFKA_CFG_NODE_ID", "2"),
            ("KAFKA_HEAP_OPTS", "-Xmx1g"),
            ("KAFKA_NODE_ID", "1"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
            ("KAFKA_PORT_9092_TCP_ADDR", "10.0.0.1"),
            ("KAFKA_SSL_KEYSTORE_FILENAME", "node.jks"),
            ("KAFKA_TLS_SERVICE_HOST", "10.0.0.1"),
        ];
        let variables = Variables(variables.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into());
        let mut warnings = Vec::new();
        let keys = variables.pairs(&mut warnings).unwrap();
        let keys: Vec<_> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(keys, ["node.id=2", "ssl.keystore.location=/etc/kafka/secrets/node.jks"]);
        assert_eq!(warnings[0].to_string(), "node.id: two variables set it, and KAFKA_CFG_NODE_ID is used");
    }

    #[test]
    fn a_credentials_file_may_have_a_byte_order_mark() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("credentials");
        for content in [&b"\xef\xbb\xbfs\xc3\xa9\r\n"[..], b"\xff\xfes\0\xe9\0\r\0\n\0"] {
            runtime::Disk::os().write_replacing(&path, content).unwrap();
            assert_eq!(password("KAFKA_SSL_KEY_CREDENTIALS", &path).unwrap(), "sé", "{content:x?}");
        }
        runtime::Disk::os().write_replacing(&path, b"s\xe9\n").unwrap();
        assert!(password("KAFKA_SSL_KEY_CREDENTIALS", &path).is_err());
    }
}
