//! The web console inside a node.

use std::net::SocketAddr;

use ::console::{Console, ConsoleConfig};
use config::{SecurityProtocol, Settings};
use http_server::Listener;
use http_server::access::HttpSettings;
use terminal::exit::Failure;
use terminal::pairs::{self, set};

use super::identity::address_of;
use crate::service::{Configured, HttpService, Setup};

const TRUST_LOCATION: &str = "ssl.truststore.location";
const TRUST_KEYS: [&str; 4] =
    ["ssl.truststore.type", TRUST_LOCATION, "ssl.truststore.password", "ssl.truststore.certificates"];

/// The keys that name the topics of this node's services.
const TOPIC_KEYS: [&str; 4] = [
    "vltava.registry.kafkastore.topic",
    "vltava.connect.config.storage.topic",
    "vltava.connect.offset.storage.topic",
    "vltava.connect.status.storage.topic",
];

/// Where `vltava connect serve` listens by default.
const DEFAULT_CONNECT_URL: &str = "http://localhost:8083";

type Pairs = Vec<(String, String)>;

impl HttpService for Console {
    type Config = ConsoleConfig;
    const TITLE: &str = "console";

    fn http(config: &ConsoleConfig) -> &HttpSettings {
        config.http()
    }

    async fn start(config: ConsoleConfig) -> Result<Self, Failure> {
        Console::start(config).await.map_err(Failure::new)
    }

    fn urls(&self) -> Vec<String> {
        Console::urls(self)
    }

    async fn stop(self) {
        Console::stop(self).await;
    }
}

/// Configures the console. It connects to the node when it gets its first request.
pub(super) fn in_node(setup: Setup) -> Result<Configured, Failure> {
    // `own` has only the console's keys that the node's configuration sets, without their prefix. `pairs` also has the
    // defaults that the node supplies.
    let own = setup.node.with_prefix("vltava.console.");
    let mut pairs = setup.properties;
    let is_unset = |key: &str| own.iter().all(|(own, _)| own != key);
    if is_unset("bootstrap.servers") {
        // The console connects to this node, and `connection` gives it the listener's trust store. That one is meant to
        // verify clients, so the trust store of the node's TLS identity (`vltava.identity.dir`) takes precedence. A
        // location that is in `pairs` but not in `own` can only come from there.
        let has_identity = is_unset(TRUST_LOCATION) && pairs::value(&pairs, TRUST_LOCATION).is_some();
        let applies = |key: &str| is_unset(key) && !(has_identity && TRUST_KEYS.contains(&key));
        for (key, value) in connection(&setup.node, &setup.addresses).iter().filter(|(key, _)| applies(key)) {
            set(&mut pairs, key, value);
        }
    } else if is_unset("http.authentication") && needs_certificate(&setup.node, &pairs) {
        // The configured servers require a client certificate, which the console lacks. With this key it shows no data,
        // and does not count as open to everyone.
        set(&mut pairs, "http.authentication", "required");
    }

    // The console leaves internal topics out of its lists. The topics with the state of this node's services count as
    // such, in addition to those that the configuration names.
    let topics = TOPIC_KEYS.iter().chain(&["vltava.console.internal.topics"]);
    let topics: Vec<&str> = topics.filter_map(|key| setup.node.explicit(key)).collect();
    set(&mut pairs, "internal.topics", &topics.join(","));

    // The keys are parsed twice, because whether users must authenticate decides which services the console may use.
    let (config, _) = ConsoleConfig::from_properties(pairs.clone()).map_err(Failure::new)?;
    let requires_authentication = config.requires_authentication();
    let mut warnings = Vec::new();
    // `started` has the node's services that have started before the console, such as the Schema Registry.
    for (name, listening) in &setup.started {
        let Some((key, url)) = url_of(name, &listening.urls).filter(|(key, _)| is_unset(key)) else { continue };
        // A service that authenticates no caller cannot apply the permissions of the console's users.
        if requires_authentication && !listening.requires_authentication {
            warnings.push(format!(
                "it does not use the {name} service, which would give every user all permissions. Connect \
                 that service to a SASL listener, or set `vltava.console.{key}={url}` to accept this"
            ));
        } else {
            set(&mut pairs, &key, &url);
        }
    }

    let (mut config, key_warnings) = ConsoleConfig::from_properties(pairs).map_err(Failure::new)?;
    // On a node without a configuration file, the console looks for a Connect worker of this cluster on the default
    // port. That has no effect unless the console listens on loopback and has no login.
    if setup.file.is_none() && is_unset("connect.url") {
        config.look_for_connect_at(DEFAULT_CONNECT_URL);
    }
    warnings.extend(key_warnings.iter().map(ToString::to_string));
    Ok(Configured::of::<Console>(config, &warnings))
}

/// Whether the console's own `bootstrap.servers` have the port of this node's listener that requires certificates.
fn needs_certificate(settings: &Settings, keys: &Pairs) -> bool {
    let uses_tls =
        pairs::value(keys, "security.protocol").is_some_and(|protocol| protocol.trim().eq_ignore_ascii_case("SSL"));
    let servers = pairs::value(keys, "bootstrap.servers").unwrap_or_default();
    let is_target =
        |listener: &&config::Listener| servers.split(',').all(|to| to.trim().ends_with(&format!(":{}", listener.port)));
    let requires_certificate = |listener: &config::Listener| {
        listener.security_protocol == SecurityProtocol::Ssl
            && settings.listener_value(&listener.name, None, "ssl.client.auth").text() == Some("required")
    };
    uses_tls && settings.listeners().all.iter().filter(is_target).any(requires_certificate)
}

/// The key `NAME.url` for a service of this node, and the first of the service's `urls` as its value.
fn url_of(name: &str, urls: &str) -> Option<(String, String)> {
    let mut listener = Listener::parse(urls.split(',').next()?).ok()?;
    if listener.is_wildcard() {
        listener.host = "localhost".to_owned();
    }
    Some((format!("{name}.url"), listener.url()))
}

/// The keys with which the console connects to this node. If any listener authenticates its clients, the console must
/// too: an open listener beside it may be one that only other nodes can reach.
fn connection(settings: &Settings, addresses: &[(String, SocketAddr)]) -> Pairs {
    let listeners = settings.listeners();
    let of_brokers = || listeners.all.iter().filter(|listener| !listeners.is_controller(&listener.name));
    let any_mechanism = None;
    let value = |listener: &config::Listener, key| settings.listener_value(&listener.name, any_mechanism, key);
    let with_sasl = of_brokers().filter(|listener| listener.security_protocol.has_sasl());
    // `false` sorts first, so this prefers a SASL listener that is not the inter-broker one.
    let with_sasl = with_sasl.min_by_key(|listener| listener.name == listeners.inter_broker_name);
    let Some(listener) = with_sasl.or(of_brokers().next()) else { return Vec::new() };

    let mut pairs = Vec::new();
    set(&mut pairs, "security.protocol", &listener.security_protocol.to_string());
    if with_sasl.is_some() {
        set(&mut pairs, "sasl.enabled.mechanisms", &value(listener, "sasl.enabled.mechanisms").items().join(","));
    }

    // A listener that requests client certificates authenticates too. Without SASL, no login is then possible, and the
    // console shows no data.
    let wants_certificate = |listener: &config::Listener| {
        listener.security_protocol == SecurityProtocol::Ssl && value(listener, "ssl.client.auth").text() != Some("none")
    };
    if of_brokers().any(wants_certificate) {
        set(&mut pairs, "http.authentication", "required");
    }

    // The console verifies the node with the listener's own trust store.
    if listener.security_protocol.has_tls() {
        let prefix = format!("listener.name.{}.", listener.name.to_lowercase());
        for key in TRUST_KEYS {
            if let Some(text) = settings.explicit(&format!("{prefix}{key}")).or(settings.explicit(key)) {
                set(&mut pairs, key, text);
            }
        }
    }
    // The default of `bootstrap.servers` is the first listener.
    if of_brokers().next().is_some_and(|first| first.name != listener.name) {
        set(&mut pairs, "bootstrap.servers", &address_of(settings, addresses, &listener.name).unwrap_or_default());
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection_with(second: &str, further: &str) -> String {
        let listeners = format!("listeners=PLAINTEXT://localhost:1,{second}://localhost:2,CONTROLLER://localhost:3");
        let (settings, _) = terminal::config_file::load(None, &[listeners, further.to_owned()]).unwrap();
        let pairs = connection(&settings, &[(second.to_owned(), SocketAddr::from(([127, 0, 0, 1], 2)))]);
        pairs.iter().map(|(key, value)| format!("{key}={value} ")).collect()
    }

    #[test]
    fn listener_that_requires_certificates_is_found_by_its_port() {
        let listeners = "listeners=SSL://localhost:2,CONTROLLER://localhost:3";
        let keys = [listeners, "inter.broker.listener.name=SSL", "ssl.client.auth=required"];
        let (settings, _) = terminal::config_file::load(None, &keys.map(str::to_owned)).unwrap();
        for (servers, expected) in [("a:2,b:2", true), ("a:12", false)] {
            let own = [("bootstrap.servers", servers), ("security.protocol", "SSL")];
            let own = own.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            assert_eq!(needs_certificate(&settings, &own), expected);
        }
    }

    #[test]
    fn an_open_listener_beside_an_authenticating_one_does_not_open_the_console() {
        let sasl = connection_with("SASL_PLAINTEXT", "sasl.enabled.mechanisms=SCRAM-SHA-256");
        assert!(sasl.contains("security.protocol=SASL_PLAINTEXT ") && sasl.contains(":2 "), "{sasl}");
        assert!(connection_with("SSL", "ssl.client.auth=required").contains("http.authentication=required"));
        assert_eq!(connection_with("SSL", "ssl.client.auth=none"), "security.protocol=PLAINTEXT ");
    }
}
