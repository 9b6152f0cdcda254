//! The keys that every service with an HTTP API shares.

use std::sync::Arc;
use std::time::Duration;

use config::service::http::KEYS;
use security::sasl::Mechanism;
use vltava_client::{Admin, AdminConfig, ClientConfig, SecurityProtocol};
use vltava_http::{Access, ConfigError, Credentials, OpenAccess, Properties, ServerConfig};

use crate::ClusterAccess;
use crate::acls::{Acls, BrokerSettings};
use crate::login::Login;
use crate::verifier::Verifier;

const AUTHENTICATION: &str = "http.authentication";
const LOGIN_SERVERS: &str = "http.authentication.bootstrap.servers";
const LOGIN_PROTOCOL: &str = "http.authentication.security.protocol";
const LOGIN_MECHANISM: &str = "http.authentication.sasl.mechanism";
const LOGIN_CACHE: &str = "http.authentication.cache.ms";
const ACL_REFRESH: &str = "http.authorization.refresh.ms";

const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether [`HttpSettings`] reads this key. A service uses it to report unknown keys.
pub fn is_http_key(key: &str) -> bool {
    KEYS.contains(key)
}

/// The HTTP server of a service, its access control and its client for peers.
#[derive(Clone)]
pub struct HttpSettings {
    /// Listeners, TLS and limits.
    pub server: ServerConfig,
    authentication: Option<Authentication>,
    /// The TLS keys, which hold passwords.
    tls_keys: Properties,
}

#[derive(Clone, Debug)]
struct Authentication {
    cluster: ClientConfig,
    login: Option<Login>,
    login_cache: Duration,
    acl_refresh: Duration,
    fallback: BrokerSettings,
}

impl std::fmt::Debug for HttpSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpSettings").field("listeners", &self.server.listeners).finish_non_exhaustive()
    }
}

impl HttpSettings {
    /// Reads a service's keys. `cluster` is the service's own connection. If that authenticates, callers must too,
    /// unless `http.authentication` is `none`.
    pub fn from_properties(
        properties: &Properties,
        default_listener: &str,
        cluster: &ClientConfig,
    ) -> Result<HttpSettings, ConfigError> {
        let server = ServerConfig::from_properties(properties, default_listener)?;
        let authentication = match requires_authentication(properties, cluster)? {
            true => Some(authentication(properties, cluster, &server)?),
            false => None,
        };
        let mut tls_keys = properties.clone();
        tls_keys.retain(|key, _| key.starts_with("ssl.") || key.starts_with("listeners.https."));
        Ok(HttpSettings { server, authentication, tls_keys })
    }

    /// Whether callers must authenticate.
    pub fn requires_authentication(&self) -> bool {
        self.authentication.is_some()
    }

    /// Creates the access control. It connects to the cluster for the first request. Call this within a tokio runtime.
    pub fn access(&self) -> Result<Arc<dyn Access>, ConfigError> {
        let Some(settings) = self.authentication.clone() else { return Ok(Arc::new(OpenAccess::default())) };
        let admin = Admin::new(AdminConfig::new(settings.cluster)).map_err(|error| ConfigError(error.to_string()))?;
        Ok(Arc::new(ClusterAccess {
            verifier: Verifier::new(settings.login, settings.login_cache),
            acls: Acls::new(admin, settings.acl_refresh, settings.fallback),
        }))
    }

    /// The settings of a Kafka client that acts as the caller. `None` unless the credentials are a password or a token.
    pub fn client_of(&self, credentials: Credentials) -> Option<ClientConfig> {
        self.authentication.as_ref()?.login.as_ref()?.client_of(credentials)
    }

    /// Creates the client with which the service calls its peers. It uses the stores of the service's listeners, and
    /// follows neither proxies nor redirects. Set a timeout on each request.
    pub fn peer_client(&self) -> Result<reqwest::Client, ConfigError> {
        let tls = self.server.tls.as_ref().map(|_| vltava_http::peer_tls(&self.tls_keys, http_client::system_roots));
        let builder = http_client::Builder::new(tls.transpose()?).connect_timeout(PEER_CONNECT_TIMEOUT);
        builder.build().map_err(|error| ConfigError(format!("cannot create the client for peers: {error}")))
    }
}

fn get<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    properties.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

fn get_or_default<'a>(properties: &'a Properties, key: &str) -> &'a str {
    get(properties, key).or_else(|| KEYS.row(key).default_text()).unwrap_or_default()
}

fn invalid(key: &str, value: &str, expected: &str) -> ConfigError {
    ConfigError(format!("`{key}` cannot be `{value}`: expected {expected}"))
}

fn requires_authentication(properties: &Properties, cluster: &ClientConfig) -> Result<bool, ConfigError> {
    match get_or_default(properties, AUTHENTICATION).to_ascii_lowercase().as_str() {
        "required" => return Ok(true),
        "none" => return Ok(false),
        "auto" => {}
        other => return Err(invalid(AUTHENTICATION, other, "auto, required or none")),
    }
    // A file that protected Confluent's registry or Kafka Connect must not start an open service.
    let was_protected = get(properties, "authentication.method").is_some_and(|it| !it.eq_ignore_ascii_case("none"))
        || get(properties, "rest.extension.classes").is_some_and(|it| it.contains("BasicAuth"));
    let has_certificate = cluster.ssl_keystore_location.is_some()
        || cluster.ssl_keystore_key.is_some()
        || cluster.ssl_key_location.is_some();
    Ok(was_protected
        || get(properties, LOGIN_SERVERS).is_some()
        || match cluster.security_protocol {
            SecurityProtocol::Plaintext => false,
            SecurityProtocol::Ssl => has_certificate,
            SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => true,
        })
}

fn authentication(
    properties: &Properties,
    cluster: &ClientConfig,
    server: &ServerConfig,
) -> Result<Authentication, ConfigError> {
    let login = login(properties, cluster)?;
    if login.is_none() && !server.tls.as_ref().is_some_and(|tls| tls.requests_certificates()) {
        return Err(ConfigError(format!(
            "HTTP callers must authenticate but have no way to: set `{LOGIN_SERVERS}` and `{LOGIN_PROTOCOL}` to a SASL \
             listener, use an https listener with `ssl.client.auth`, or set `{AUTHENTICATION}=none`"
        )));
    }
    let duration = |key| {
        let text = get_or_default(properties, key);
        let millis: u32 = text.parse().map_err(|_| invalid(key, text, "a number of milliseconds"))?;
        Ok::<_, ConfigError>(Duration::from_millis(millis.into()))
    };
    Ok(Authentication {
        cluster: cluster.clone(),
        login,
        login_cache: duration(LOGIN_CACHE)?,
        acl_refresh: duration(ACL_REFRESH)?,
        fallback: BrokerSettings::default().overlaid(&|key| get(properties, key)).map_err(ConfigError)?,
    })
}

/// The SASL listener that verifies callers, if there is one.
fn login(properties: &Properties, cluster: &ClientConfig) -> Result<Option<Login>, ConfigError> {
    let uses_tls = match (get(properties, LOGIN_PROTOCOL), cluster.security_protocol) {
        (Some(name), _) if name.eq_ignore_ascii_case("SASL_SSL") => true,
        (Some(name), _) if name.eq_ignore_ascii_case("SASL_PLAINTEXT") => false,
        (Some(name), _) => return Err(invalid(LOGIN_PROTOCOL, name, "SASL_PLAINTEXT or SASL_SSL")),
        (None, SecurityProtocol::SaslSsl) => true,
        (None, SecurityProtocol::SaslPlaintext) => false,
        (None, _) => return Ok(None),
    };
    let mechanism = match get(properties, LOGIN_MECHANISM) {
        Some(name) => Some(
            Mechanism::parse(name)
                .filter(|it| *it != Mechanism::Gssapi)
                .ok_or_else(|| invalid(LOGIN_MECHANISM, name, "PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512"))?,
        ),
        None => Mechanism::parse(&cluster.sasl_mechanism),
    };
    let mut client = cluster.clone();
    if let Some(servers) = get(properties, LOGIN_SERVERS) {
        client.bootstrap_servers = ClientConfig::new(servers).bootstrap_servers;
    }
    Ok(Some(Login::new(client, uses_tls, mechanism.filter(|it| it.takes_password()))))
}
