//! The console's keys. In a node they have the prefix `vltava.console.`.

use std::time::Duration;

use ::config::service::console::KEYS;
use http_server::access::{HttpSettings, Service};
use http_server::{ConfigError, Properties};
use security::sasl::Mechanism;
use vltava_client::{AdminConfig, ClientConfig, SecurityProtocol};

use super::oidc;
use crate::records::MaskingRules;

const DEFAULT_LISTENER: &str = "http://localhost:9080";
/// The port of a Connect worker that is named only by its host.
const CONNECT_PORT: u16 = 8083;
const DEFAULT_MECHANISMS: &str = "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN";
/// The default topics of tiered storage, the Schema Registry and Connect.
const SERVICE_TOPICS: [&str; 5] =
    ["__remote_log_metadata", "_schemas", "connect-configs", "connect-offsets", "connect-status"];

/// The settings of a console.
#[derive(Clone)]
pub struct ConsoleConfig {
    pub(crate) http: HttpSettings,
    /// The connection to the cluster, without credentials.
    pub(crate) client: ClientConfig,
    pub(crate) login: Login,
    pub(crate) is_read_only: bool,
    /// Empty, or a path with a leading slash and without a final one.
    pub(crate) prefix: String,
    pub(crate) idle_timeout: Duration,
    /// The time limit of one call that reads from the cluster.
    pub(crate) timeout: Duration,
    /// The workers of one cluster, separated by commas.
    pub(crate) connect_url: Option<String>,
    /// Where the console looks for a worker if it has no `connect_url`.
    pub(crate) default_connect_url: Option<String>,
    pub(crate) registry_url: Option<String>,
    /// The URL of Vltava's table service.
    pub(crate) tables_url: Option<String>,
    /// The `ssl.truststore.*` keys, for Connect and the registry. Key stores are left out, because a client certificate
    /// would give the console an identity of its own.
    pub(crate) trust: Properties,
    /// The names and URLs of further Connect clusters.
    pub(crate) connect_clusters: Vec<(String, String)>,
    /// The names and URLs of the consoles of other Kafka clusters.
    pub(super) clusters: Vec<(String, String)>,
    /// The topics that count as internal, besides Kafka's own.
    pub(crate) service_topics: Vec<String>,
    /// The fields of records that are hidden from chosen principals.
    pub(crate) masking: MaskingRules,
    /// The identity provider for single sign-on, if `oidc.issuer.url` is set.
    pub(super) oidc: Option<oidc::Settings>,
}

/// How users authenticate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Login {
    /// The listener has no authentication, so all users are `User:ANONYMOUS`.
    None,
    /// With one of these mechanisms.
    Sasl(Vec<Mechanism>),
    /// The cluster requires authentication that a browser cannot pass on, such as a client certificate.
    Impossible,
}

impl ConsoleConfig {
    /// The listeners, and who may call them.
    pub fn http(&self) -> &HttpSettings {
        &self.http
    }

    /// Whether users must log in.
    pub fn requires_authentication(&self) -> bool {
        self.login != Login::None
    }

    /// Whether Kafka or a service keeps its own state in the topic.
    pub(crate) fn is_internal(&self, topic: &str) -> bool {
        types::is_internal(topic) || self.service_topics.iter().any(|name| name == topic)
    }

    /// Without `connect.url`, uses the worker at this URL whenever one of the same cluster runs there. This has no effect
    /// with a login, whose credentials must go only where the operator has chosen, or on other addresses than loopback.
    pub fn look_for_connect_at(&mut self, url: &str) {
        if self.http.is_local() && self.login == Login::None && self.connect_url.is_none() {
            self.default_connect_url = Some(url.to_owned());
        }
    }

    /// Reads the keys that docs/reference/console.md lists. Also returns a warning for each key that has no effect.
    pub fn from_properties<K: Into<String>, V: Into<String>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(ConsoleConfig, Vec<String>), ConfigError> {
        read(&pairs.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
    }
}

/// The settings, and a warning for each key that has no effect.
fn read(keys: &Properties) -> Result<(ConsoleConfig, Vec<String>), ConfigError> {
    let client = client(keys)?;
    let mut http = HttpSettings::from_properties(Service::Console, keys, DEFAULT_LISTENER, &client)?;
    // No page of another site may call the console, whatever `access.control.allow.origin` says.
    http.server.allowed_origins.clear();
    // A page has a session's token beside text that others choose, and its compressed size would reveal the token.
    http.server.compresses = false;
    let config = ConsoleConfig {
        login: login(keys, &http),
        http,
        client,
        is_read_only: match get_or_default(keys, "read.only") {
            text if text.eq_ignore_ascii_case("true") => true,
            text if text.eq_ignore_ascii_case("false") => false,
            text => return Err(invalid("read.only", text, "true or false")),
        },
        prefix: prefix(get(keys, "path.prefix").unwrap_or_default())?,
        idle_timeout: duration(keys, "session.idle.timeout.ms")?,
        timeout: duration(keys, "page.timeout.ms")?,
        connect_url: service_url(keys, "connect.url")?,
        default_connect_url: None,
        registry_url: service_url(keys, "registry.url")?,
        tables_url: service_url(keys, "tables.url")?,
        trust: keys.clone().into_iter().filter(|(key, _)| key.starts_with("ssl.truststore.")).collect(),
        connect_clusters: named_urls(keys, "connect.NAME.url")?,
        clusters: named_urls(keys, "cluster.NAME.url")?,
        service_topics: SERVICE_TOPICS.into_iter().chain(list(keys, "internal.topics")).map(str::to_owned).collect(),
        masking: MaskingRules::read(keys)?,
        oidc: oidc::Settings::read(keys)?,
    };
    // The console connects with its users' credentials, which after single sign-on are their OAuth tokens.
    if config.oidc.is_some() && !matches!(&config.login, Login::Sasl(all) if all.contains(&Mechanism::OAuthBearer)) {
        return Err(ConfigError(
            "`oidc.issuer.url` needs a broker listener with the SASL mechanism OAUTHBEARER".into(),
        ));
    }
    Ok((config, keys.keys().filter_map(|key| warning(key)).collect()))
}

/// The warning for a key that neither the console nor its client uses.
fn warning(key: &str) -> Option<String> {
    if KEYS.contains(key) || key.starts_with("listener.name.https.ssl.") {
        None
    } else if key.starts_with("sasl.") {
        Some(format!("`{key}` has no effect: the console connects with the credentials of its users"))
    } else {
        (!vltava_client::config::is_known_key(key)).then(|| format!("the key `{key}` is unknown"))
    }
}

/// The client's settings, without anything that would give the console a principal of its own.
fn client(keys: &Properties) -> Result<ClientConfig, ConfigError> {
    let protocol = get(keys, "security.protocol").unwrap_or("PLAINTEXT").to_ascii_uppercase();
    // On a SASL listener the principal comes from SASL, so a certificate is no identity there.
    let is_identity = |key: &str| protocol != "SASL_SSL" && (key.starts_with("ssl.key") || key.starts_with("ssl.cert"));
    let passed = keys.iter().filter(|(key, _)| !key.starts_with("sasl.") && !is_identity(key));
    // The client checks its settings as a whole, and would miss the credentials that each session adds. So they are
    // parsed without SASL, and the real protocol is set afterwards.
    let without_sasl = protocol.trim_start_matches("SASL_");
    let passed = passed.map(|(key, value)| (key, if key == "security.protocol" { without_sasl } else { value }));
    let mut client = AdminConfig::from_properties(passed).map_err(|error| ConfigError(error.to_string()))?.0.client;
    match protocol.as_str() {
        "SASL_PLAINTEXT" => client.security_protocol = SecurityProtocol::SaslPlaintext,
        "SASL_SSL" => client.security_protocol = SecurityProtocol::SaslSsl,
        _ => {}
    }
    if client.client_id.is_empty() {
        client.client_id = activity_reports::CONSOLE_CLIENT_ID.to_owned();
    }
    Ok(client)
}

/// How users can authenticate, given the protocol and the mechanisms of the brokers' listener.
fn login(keys: &Properties, http: &HttpSettings) -> Login {
    // Without SASL, the console has no way to pass a user's identity on to the brokers.
    if matches!(http.cluster().security_protocol, SecurityProtocol::Plaintext | SecurityProtocol::Ssl) {
        return if http.requires_authentication() { Login::Impossible } else { Login::None };
    }
    let names = get(keys, "sasl.enabled.mechanisms").unwrap_or(DEFAULT_MECHANISMS);
    let mechanisms = names.split(',').filter_map(|name| Mechanism::parse(name.trim()));
    // A browser has no ticket to pass on.
    let mechanisms: Vec<Mechanism> = mechanisms.filter(|mechanism| *mechanism != Mechanism::Gssapi).collect();
    if mechanisms.is_empty() { Login::Impossible } else { Login::Sasl(mechanisms) }
}

/// Normalizes `path.prefix` to a leading slash and no final one. The root is the empty string.
fn prefix(text: &str) -> Result<String, ConfigError> {
    let segments = text.split('/').filter(|segment| !segment.is_empty());
    match text.chars().all(|char| char.is_ascii_alphanumeric() || "/-_".contains(char)) {
        true => Ok(segments.map(|segment| format!("/{segment}")).collect()),
        false => Err(invalid("path.prefix", text, "a path of letters, digits, `-` and `_`, such as /kafka")),
    }
}

/// The name and the URL of each key of a family such as `connect.NAME.url`.
fn named_urls(keys: &Properties, family: &str) -> Result<Vec<(String, String)>, ConfigError> {
    let mut urls = Vec::new();
    for (key, name) in keys.keys().filter_map(|key| Some((key, KEYS.row(family).name_in(key)?))) {
        urls.extend(service_url(keys, key)?.map(|url| (name.to_owned(), url)));
    }
    Ok(urls)
}

/// The items of a value with commas.
pub(crate) fn list<'a>(keys: &'a Properties, key: &str) -> Vec<&'a str> {
    get(keys, key).unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

/// The URL in a key, if that is set. A key of Connect may list several workers, each as a URL or as a host alone.
fn service_url(keys: &Properties, key: &str) -> Result<Option<String>, ConfigError> {
    let Some(text) = get(keys, key) else { return Ok(None) };
    // The value may hold a password, so the errors do not show it.
    if !key.starts_with("connect.") {
        let wrong = || ConfigError(format!("`{key}` must be one http or https URL without a user name and password"));
        return plain_url(text).map(Some).ok_or_else(wrong);
    }

    let workers = text.split(',').map(str::trim).map(|worker| match worker.contains([':', '/']) {
        true => plain_url(worker),
        false => plain_url(&format!("http://{worker}:{CONNECT_PORT}")),
    });
    let wrong = || ConfigError(format!("`{key}` must list http or https URLs without a user name and password"));
    Ok(Some(workers.collect::<Option<Vec<_>>>().ok_or_else(wrong)?.join(",")))
}

/// An http or https URL without its final slash. `None` if it has credentials (`@`), or is a list.
fn plain_url(text: &str) -> Option<String> {
    let is_valid = reqwest::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    (is_valid && !text.contains(['@', ','])).then(|| text.trim_end_matches('/').to_owned())
}

fn duration(keys: &Properties, key: &str) -> Result<Duration, ConfigError> {
    let text = get_or_default(keys, key);
    match text.parse::<u32>() {
        Ok(millis) if millis > 0 => Ok(Duration::from_millis(millis.into())),
        _ => Err(invalid(key, text, "a positive number of milliseconds")),
    }
}

/// A key's trimmed value. An empty one counts as absent.
pub(super) fn get<'a>(keys: &'a Properties, key: &str) -> Option<&'a str> {
    keys.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

pub(super) fn get_or_default<'a>(keys: &'a Properties, key: &str) -> &'a str {
    get(keys, key).or_else(|| KEYS.row(key).default_text()).unwrap_or_default()
}

pub(crate) fn invalid(key: &str, value: &str, expected: &str) -> ConfigError {
    ConfigError(format!("`{key}` cannot be `{value}`: expected {expected}"))
}

#[cfg(test)]
mod tests {
    use http_server::ServerConfig;

    use super::*;

    fn with(set: &[(&str, &str)]) -> Result<(ConsoleConfig, Vec<String>), ConfigError> {
        ConsoleConfig::from_properties([("bootstrap.servers", "localhost:9092")].iter().chain(set).copied())
    }

    #[test]
    fn configured_credentials_are_dropped() {
        let set = [("security.protocol", "SASL_PLAINTEXT"), ("sasl.username", "admin"), ("ssl.key.location", "key")];
        let (config, warnings) = with(&set).unwrap();
        assert_eq!((config.client.sasl_username, config.client.ssl_key_location), (None, None));
        assert!(matches!(config.login, Login::Sasl(_)) && warnings[0].contains("`sasl.username` has no effect"));
    }

    #[test]
    fn only_a_local_console_without_a_login_looks_for_a_worker() {
        let looks = |key| {
            let (mut config, _) = with(&[key]).unwrap();
            config.look_for_connect_at("http://localhost:1");
            config.default_connect_url.is_some()
        };
        assert!(looks(("read.only", "false")));
        assert!(!looks(("listeners", "http://0.0.0.0:0")) && !looks(("security.protocol", "SASL_PLAINTEXT")));
    }

    #[test]
    fn documented_http_limits_are_those_of_the_server() {
        let limits =
            |keys: &Properties| format!("{:?}", ServerConfig::from_properties(keys, DEFAULT_LISTENER).unwrap().limits);
        for table in [KEYS, ::config::service::http::KEYS] {
            let documented = table.defaults().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            assert_eq!(limits(&documented), limits(&Properties::new()));
        }
    }

    #[test]
    fn invalid_values_name_their_key() {
        let wrong = [("read.only", "yes"), ("path.prefix", "/{a}"), ("connect.url", "http://a:secret@host")];
        for (key, value) in wrong {
            let message = with(&[(key, value)]).err().unwrap().0;
            assert!(message.contains(key) && !message.contains("secret"), "{message}");
        }
    }
}
