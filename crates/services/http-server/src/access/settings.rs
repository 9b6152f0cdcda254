//! The keys that every service with an HTTP API shares.

use std::sync::Arc;
use std::time::Duration;

use crate::{Access, ConfigError, Credentials, Listener, OpenAccess, Properties, ServerConfig};
use config::service::http::KEYS;
use security::sasl::Mechanism;
use vltava_client::{Admin, AdminConfig, ClientConfig, SecurityProtocol};

use crate::access::acls::{Acls, BrokerSettings};
use crate::access::login::Login;
use crate::access::verifier::Verifier;
use crate::access::{ClusterAccess, LoginCheck, Service, restrictions};

pub(super) const AUTHENTICATION: &str = "http.authentication";
pub(super) const LOGIN_SERVERS: &str = "http.authentication.bootstrap.servers";
pub(super) const LOGIN_PROTOCOL: &str = "http.authentication.security.protocol";
pub(super) const LOGIN_MECHANISM: &str = "http.authentication.sasl.mechanism";
const LOGIN_CACHE: &str = "http.authentication.cache.ms";
const ACL_REFRESH: &str = "http.authorization.refresh.ms";
/// The prefix of the `ssl.*` keys for forwarding.
pub(super) const PEER_PREFIX: &str = "http.peer.";

const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether [`HttpSettings`] reads this key. A service uses it to report unknown keys.
pub fn is_http_key(key: &str) -> bool {
    KEYS.contains(key) || restrictions::is_known(key)
}

/// The HTTP server of a service, its access control and its client for peers.
#[derive(Clone)]
pub struct HttpSettings {
    /// Listeners, TLS and limits.
    pub server: ServerConfig,
    service: Service,
    cluster: ClientConfig,
    /// The service's other clients that have connection keys of their own.
    further_clients: Vec<LoginCheck>,
    group: String,
    requires_authentication: bool,
    /// Whether `http.authentication=none` says that the service is meant to be open.
    is_declared_open: bool,
    /// The result of `accidental_listener` for the service's second server, if it has one.
    second_accidental: Option<Listener>,
    /// `None` for an open service, and for the console, whose sessions authenticate its users.
    authentication: Option<Authentication>,
    /// The TLS keys for calls to peers, which hold passwords.
    tls_keys: Properties,
}

#[derive(Clone, Debug)]
struct Authentication {
    /// The SASL listener at which passwords and tokens are verified.
    login: Option<Login>,
    /// Present if the service's own login does not show that `login` works.
    check: Option<LoginCheck>,
    login_cache: Duration,
    acl_refresh: Duration,
    /// The service's own values for the authorizer settings that the brokers do not reveal.
    fallback: BrokerSettings,
}

impl std::fmt::Debug for HttpSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpSettings").field("listeners", &self.server.listeners).finish_non_exhaustive()
    }
}

impl HttpSettings {
    /// Reads a service's keys. `default_listener` applies if they name no listener. `cluster` is the service's own
    /// connection to Kafka. If that authenticates, callers must too, unless `http.authentication` is `none`.
    pub fn from_properties(
        service: Service,
        properties: &Properties,
        default_listener: &str,
        cluster: &ClientConfig,
    ) -> Result<HttpSettings, ConfigError> {
        // `restrictions` handles the keys with which Connect and Confluent's services restrict access. `check` fails
        // for one that would have no effect here. `with_tls_restrictions` makes the `ssl.*` keys that exclude callers
        // apply even if the listeners have keys under `listeners.https.`.
        restrictions::check(service, properties)?;
        let mut tls_keys = restrictions::with_tls_restrictions(service, properties);
        let server = ServerConfig::from_properties(&tls_keys, default_listener)?;
        // Peers are the service's other instances, to which it forwards requests. Those calls use the listeners' TLS
        // keys, unless any key has the prefix `http.peer.`.
        tls_keys.retain(|key, _| {
            ["ssl.", "listeners.https.", "listener.name.https."].iter().any(|prefix| key.starts_with(prefix))
        });
        let peer_keys = properties.iter().filter_map(|(key, value)| Some((key.strip_prefix(PEER_PREFIX)?, value)));
        let peer_keys = Properties::from_iter(peer_keys.map(|(key, value)| (key.to_owned(), value.clone())));

        let requires_authentication = requires_authentication(service, properties, cluster)?;
        // The console's sessions authenticate its users themselves.
        let verifies = requires_authentication && service != Service::Console;
        let authentication = verifies.then(|| authentication(properties, cluster, &server)).transpose()?;
        // The service reports its problems to the cluster in the name of this group.
        let (group_key, default_group) = service.group();
        Ok(HttpSettings {
            server,
            service,
            cluster: cluster.clone(),
            further_clients: Vec::new(),
            group: get(properties, group_key).unwrap_or(default_group).to_owned(),
            requires_authentication,
            is_declared_open: get_or_default(properties, AUTHENTICATION).eq_ignore_ascii_case("none"),
            second_accidental: None,
            authentication,
            tls_keys: if peer_keys.is_empty() { tls_keys } else { peer_keys },
        })
    }

    /// The service that has these settings.
    pub fn service(&self) -> Service {
        self.service
    }

    /// The settings of the service's own connection.
    pub fn cluster(&self) -> &ClientConfig {
        &self.cluster
    }

    /// Adds a client to [`login_checks`](HttpSettings::login_checks) if `properties` has keys for its connection.
    pub fn include_client(&mut self, properties: &Properties, prefix: &str, client: &ClientConfig) {
        let is_about_connection =
            |name: &str| ["bootstrap.", "security.", "ssl.", "sasl."].iter().any(|start| name.starts_with(start));
        if properties.keys().filter_map(|key| key.strip_prefix(prefix)).any(is_about_connection) {
            self.further_clients.push(LoginCheck::new(&format!("the `{prefix}*` login"), client.clone()));
        }
    }

    /// The connections that the service needs.
    pub fn login_checks(&self) -> Vec<LoginCheck> {
        let mut checks = vec![LoginCheck::new("the login", self.cluster.clone())];
        checks.extend(self.authentication.as_ref().and_then(|authentication| authentication.check.clone()));
        checks.extend_from_slice(&self.further_clients);
        checks
    }

    /// The group in whose name the service reports conditions.
    pub fn group(&self) -> &str {
        &self.group
    }

    /// Whether callers must authenticate.
    pub fn requires_authentication(&self) -> bool {
        self.requires_authentication
    }

    /// Whether only this machine can reach the listeners.
    pub fn is_local(&self) -> bool {
        self.server.listeners.iter().all(Listener::is_local)
    }

    /// A listener on which anyone on the network acts with the service's permissions, although no key says so.
    /// Returns the first such listener. It is neither on loopback nor protected by a login or a client certificate.
    pub fn accidental_listener(&self) -> Option<&Listener> {
        let checks_certificates = self.server.tls.as_ref().is_some_and(|tls| tls.requires_certificates());
        let is_closed = |listener: &&Listener| listener.is_local() || (listener.is_https && checks_certificates);
        let open = self.server.listeners.iter().find(|listener| !is_closed(listener));
        open.filter(|_| !self.requires_authentication && !self.is_declared_open).or(self.second_accidental.as_ref())
    }

    /// Makes [`accidental_listener`](HttpSettings::accidental_listener) cover a second server of the same service.
    pub fn include_exposure_of(&mut self, second: &HttpSettings) {
        self.second_accidental = second.accidental_listener().cloned();
    }

    /// Creates the access control. It connects to the cluster for the first request. Call this within a tokio runtime.
    pub fn access(&self) -> Result<Arc<dyn Access>, ConfigError> {
        let Some(settings) = self.authentication.clone() else { return Ok(Arc::new(OpenAccess::default())) };
        let admin =
            Admin::new(AdminConfig::new(self.cluster.clone())).map_err(|error| ConfigError(error.to_string()))?;
        Ok(Arc::new(ClusterAccess {
            verifier: Verifier::new(settings.login, settings.login_cache),
            acls: Acls::new(admin, settings.acl_refresh, settings.fallback),
        }))
    }

    /// The settings of a Kafka client that acts as the caller. `None` unless the credentials are a password or a token.
    pub fn client_of(&self, credentials: Credentials) -> Option<ClientConfig> {
        self.authentication.as_ref()?.login.as_ref()?.client_of(credentials)
    }

    /// Creates the client with which the service calls its peers. It uses `http.peer.ssl.*`, or else the stores of
    /// the service's listeners. It follows neither proxies nor redirects. Set a timeout on each request.
    pub fn peer_client(&self) -> Result<reqwest::Client, ConfigError> {
        self.peer_client_within(PEER_CONNECT_TIMEOUT)
    }

    /// Like [`HttpSettings::peer_client`], with another limit on the time to connect.
    pub fn peer_client_within(&self, connect_timeout: Duration) -> Result<reqwest::Client, ConfigError> {
        let tls = self.server.tls.as_ref().map(|_| crate::peer_tls(&self.tls_keys, http_client::system_roots));
        let builder = http_client::Builder::new(tls.transpose()?).connect_timeout(connect_timeout);
        builder.build().map_err(|error| ConfigError(format!("cannot create the client for peers: {error}")))
    }
}

pub(crate) fn get<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    properties.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

fn get_or_default<'a>(properties: &'a Properties, key: &str) -> &'a str {
    get(properties, key).or_else(|| KEYS.row(key).default_text()).unwrap_or_default()
}

fn invalid(key: &str, value: &str, expected: &str) -> ConfigError {
    ConfigError(format!("`{key}` cannot be `{value}`: expected {expected}"))
}

/// Decides by `http.authentication`. With `auto`, callers must authenticate if the service's own connection does, or if
/// a key asks for credentials.
fn requires_authentication(
    service: Service,
    properties: &Properties,
    cluster: &ClientConfig,
) -> Result<bool, ConfigError> {
    let uses_sasl = matches!(cluster.security_protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl);
    match get_or_default(properties, AUTHENTICATION).to_ascii_lowercase().as_str() {
        "required" => return Ok(true),
        // The console has no credentials that it could use for its users, so on a SASL listener they must log in.
        "none" => return Ok(service == Service::Console && uses_sasl),
        "auto" => {}
        other => return Err(invalid(AUTHENTICATION, other, "auto, required or none")),
    }
    let has_certificate = cluster.ssl_keystore_location.is_some()
        || cluster.ssl_keystore_key.is_some()
        || cluster.ssl_key_location.is_some();
    Ok(restrictions::asks_for_credentials(properties)
        || get(properties, LOGIN_SERVERS).is_some()
        || uses_sasl
        || (cluster.security_protocol == SecurityProtocol::Ssl && has_certificate))
}

/// Reads how callers are verified: at a SASL listener, by their certificates, or both. Fails if neither is possible.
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
        check: login.as_ref().and_then(|login| check_of(login, properties, server)),
        login,
        login_cache: duration(LOGIN_CACHE)?,
        acl_refresh: duration(ACL_REFRESH)?,
        fallback: BrokerSettings::default().overlaid(&|key| get(properties, key)).map_err(ConfigError)?,
    })
}

/// The check of the listener that verifies callers, for `--check`. It is not needed if that is the service's own
/// listener, and callers can use a password or a certificate.
fn check_of(login: &Login, properties: &Properties, server: &ServerConfig) -> Option<LoginCheck> {
    let has_own_keys =
        [LOGIN_SERVERS, LOGIN_PROTOCOL, LOGIN_MECHANISM].iter().any(|key| get(properties, key).is_some());
    let takes_certificates = server.tls.as_ref().is_some_and(|tls| tls.requests_certificates());
    if !has_own_keys && (login.password_mechanism.is_some() || takes_certificates) {
        return None;
    }

    // A listener with tokens alone is enough, unless the file names a mechanism for passwords.
    let mut mechanisms = Vec::from_iter(login.password_mechanism);
    if mechanisms.is_empty() || get(properties, LOGIN_MECHANISM).is_none() {
        mechanisms.push(Mechanism::OAuthBearer);
    }
    Some(LoginCheck { mechanisms, ..LoginCheck::new("the verification of callers", login.client_without_sasl()) })
}

/// The SASL listener that verifies callers, if there is one.
fn login(properties: &Properties, cluster: &ClientConfig) -> Result<Option<Login>, ConfigError> {
    let uses_tls = match (get(properties, LOGIN_PROTOCOL), cluster.security_protocol) {
        (Some(name), _) if name.eq_ignore_ascii_case("SASL_SSL") => true,
        (Some(name), _) if name.eq_ignore_ascii_case("SASL_PLAINTEXT") => false,
        (Some(name), _) => return Err(invalid(LOGIN_PROTOCOL, name, "SASL_PLAINTEXT or SASL_SSL")),
        (None, SecurityProtocol::SaslSsl) => true,
        (None, SecurityProtocol::SaslPlaintext) => false,
        // The service's own connection has no SASL, and no key names another protocol.
        (None, _) => return Ok(None),
    };
    let mechanism = match get(properties, LOGIN_MECHANISM) {
        Some(name) => Some(
            Mechanism::parse(name)
                .filter(|mechanism| *mechanism != Mechanism::Gssapi)
                .ok_or_else(|| invalid(LOGIN_MECHANISM, name, "PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512"))?,
        ),
        None => Mechanism::parse(&cluster.sasl_mechanism),
    };
    let mut client = cluster.clone();
    if let Some(servers) = get(properties, LOGIN_SERVERS) {
        client.bootstrap_servers = ClientConfig::new(servers).bootstrap_servers;
    }
    // With a mechanism that takes no password, callers can use only tokens.
    Ok(Some(Login::new(client, uses_tls, mechanism.filter(|mechanism| mechanism.takes_password()))))
}
