//! Expands `vltava.identity.dir` into the keys of a service's clients and listeners. A *service* is Connect, the Schema
//! Registry, the REST proxy, the table service or the console. It runs in a node or in a process of its own.
//!
//! A client or a listener with a `security.*`, `ssl.*` or `sasl.*` key of its own inherits nothing, and neither does a
//! client that names other brokers than its process. No key of the file is replaced.
//!
//! | question | file |
//! |---|---|
//! | What does a connector inherit? | `connectors.rs` |
//! | Why can no service be a super user? | `privileges.rs` |

mod connectors;
mod privileges;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use config::{SecurityProtocol, Settings};
use runtime::Disk;
use security::sasl::Mechanism;
use vltava_client::config::with_java_names;

pub use self::connectors::ConnectorIdentity;
pub use self::privileges::PrivilegeError;
use crate::access::Service;
use crate::access::settings::{AUTHENTICATION, LOGIN_MECHANISM, LOGIN_PROTOCOL, LOGIN_SERVERS, PEER_PREFIX, get};
use crate::config::split_list;
use crate::{ConfigError, Listener, Properties};

/// The key that names the directory.
pub const IDENTITY_KEY: &str = "vltava.identity.dir";
/// The listener to which the services of a node connect.
const SERVICES_LISTENER: &str = "SERVICES";
/// The listener at which they verify their callers.
const CLIENT_LISTENER: &str = "CLIENT";

const CRL_KEY: &str = "vltava.ssl.crl.location";
const MAPPING_KEY: &str = "ssl.principal.mapping.rules";
const SECRET_KEY: &str = "peer.secret";
const SERVERS_KEY: &str = "bootstrap.servers";
const REGISTRY_PREFIX: &str = "schema.registry.";
const HTTPS_PREFIX: &str = "listeners.https.";

/// The CAs that verify servers.
const TRUST_FILE: &str = "trust.pem";
/// The CA that verifies clients.
const CA_FILE: &str = "ca.pem";
const PUBLIC_FILE: &str = "public.pem";
const CRL_FILE: &str = "crl.pem";
/// The record that `vltava setup install` keeps in the directories that it writes.
const INSTALLED_FILE: &str = ".installed";
const SECRET_FILE: &str = "proxy.secret";
const MAX_SECRET_BYTES: usize = 4096;
const DEFAULT_MECHANISM: &str = "SCRAM-SHA-512";

/// The directory with the certificates of a process's services.
#[derive(Clone, Debug)]
pub struct Identity {
    directory: PathBuf,
}

/// The node in which a service runs.
#[derive(Clone, Copy)]
pub struct HostNode<'a> {
    /// Its settings.
    pub settings: &'a Settings,
    /// The address under which clients reach the listener with a name.
    pub address_of: &'a dyn Fn(&str) -> Option<String>,
}

/// What a service inherits. The default is nothing.
#[derive(Clone, Default)]
pub struct Expansion {
    /// The keys to add. Only `listeners` can also be among the given ones, whose entries then get a scheme.
    pub keys: Properties,
    /// The keys of a client for each certificate with which the service connects to its cluster.
    logins: Vec<Properties>,
}

impl Expansion {
    /// Whether a client of the service connects with a certificate of the directory.
    pub fn has_login(&self) -> bool {
        !self.logins.is_empty()
    }

    /// The keys for printing, without the secret.
    pub fn shown(&self) -> Properties {
        let mut keys = self.keys.clone();
        keys.entry(SECRET_KEY.to_owned()).and_modify(|secret| *secret = format!("[the text of {SECRET_FILE}]"));
        keys
    }

    fn add(&mut self, prefix: &str, keys: Properties) {
        self.keys.extend(keys.into_iter().map(|(key, value)| (format!("{prefix}{key}"), value)));
    }

    fn set(&mut self, key: &str, value: impl Into<String>) {
        self.keys.insert(key.to_owned(), value.into());
    }
}

impl Identity {
    /// The identity that a value of [`IDENTITY_KEY`] names. An empty value names none.
    pub fn at(value: &str) -> Option<Identity> {
        let directory = Path::new(Some(value.trim()).filter(|text| !text.is_empty())?);
        Some(Identity { directory: std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned()) })
    }

    /// The identity of a process with these keys.
    pub fn of(properties: &Properties) -> Option<Identity> {
        Identity::at(properties.get(IDENTITY_KEY)?)
    }

    /// The absolute path of the directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The keys that a node's own listeners inherit, and a warning if `public.pem` is left unused.
    /// `public.pem` is an optional certificate for the listener `CLIENT`. The node also inherits the revocation list.
    pub fn expand_for_node(&self, node: &Settings) -> (Properties, Option<String>) {
        let mut added = Expansion::default();
        if node.explicit(CRL_KEY).is_none() && self.needs_list() {
            added.set(CRL_KEY, self.path(CRL_FILE));
        }
        let has_tls = listener_protocol(node, CLIENT_LISTENER).is_some_and(SecurityProtocol::has_tls);
        if !has_tls || !self.has(PUBLIC_FILE) {
            return (added.keys, None);
        }

        let prefix = format!("listener.name.{}.", CLIENT_LISTENER.to_lowercase());
        let listener_keys = Vec::from_iter(node.with_prefix(&prefix).into_iter().map(|(key, _)| key));
        // A listener with a security key of its own inherits nothing. The name of a SASL mechanism may come first.
        let Some(key) = listener_keys.iter().find(|key| is_security_key(key) || key.contains(".sasl.")) else {
            added.add(&prefix, self.key_store(PUBLIC_FILE));
            return (added.keys, None);
        };
        // A listener with its own key store is not meant to present the file, and needs no warning.
        let has_key_store = listener_keys.iter().any(|key| key.starts_with("ssl.keystore."));
        let warning = format!(
            "the listener {CLIENT_LISTENER} does not present {}, because it has `{prefix}{key}`: set \
             `{prefix}ssl.keystore.location` to that file",
            self.path(PUBLIC_FILE)
        );
        (added.keys, Some(warning).filter(|_| !has_key_store))
    }

    /// The `ssl.*` keys with which a broker looks up schema ids. It presents the node's own certificate, but only
    /// reads, and lends its permissions to no caller.
    pub fn broker_registry_client(&self) -> Properties {
        self.stores(privileges::NODE_FILE)
    }

    /// The configuration keys that a service inherits from the directory. `given` has those of its own file. `node` is
    /// `None` in a process of its own.
    pub fn expand(
        &self,
        service: Service,
        given: &Properties,
        node: Option<HostNode<'_>>,
    ) -> Result<Expansion, ConfigError> {
        if !Disk::os().exists(&self.directory) {
            return Err(ConfigError(format!(
                "`{IDENTITY_KEY}`: {} does not exist, or this user may not reach it",
                self.directory.display()
            )));
        }

        let mut added = Expansion::default();
        let servers = process_servers(service, given, node);
        // The directory's certificates are for the cluster at `servers`. A service whose Kafka clients name other
        // brokers gets no keys for its connection to them or to the registry.
        let uses_other_brokers = client_keys(service, given).any(|client| names_other_brokers(&client, &servers));
        let inherits = !uses_other_brokers && !client_keys(service, given).any(|client| has_security_keys(&client));
        if inherits {
            self.add_connection(&mut added, service, given, node, &servers)?;
        }
        if !uses_other_brokers {
            self.add_registry_client(&mut added, service, given);
        }
        self.add_https(&mut added, service, given, node);
        // A worker also gets the keys that its connectors inherit. Proxies get the shared secret with which they
        // protect the requests that they forward to each other.
        match service {
            Service::Connect => self.add_connectors(&mut added, given, &servers)?,
            Service::Proxy if !uses_other_brokers => added.keys.extend(self.proxy_secret(given)?),
            _ => {}
        }
        // The revocation list applies to the whole process, so a service in a node has the node's.
        if node.is_none() && self.needs_list() {
            added.set(CRL_KEY, self.path(CRL_FILE));
        }
        // The given keys stay as they are, except that `listeners` may get a scheme.
        added.keys.retain(|key, _| key == "listeners" || !given.contains_key(key));

        // No certificate of the service may be that of a node or of another super user, because any missed check
        // would lend those permissions to a caller.
        if inherits || added.has_login() {
            privileges::check_key_stores(given, &added.keys, node)?;
        }
        Ok(added)
    }

    /// The connection to `SERVICES`, and the verification of callers at `CLIENT`.
    fn add_connection(
        &self,
        added: &mut Expansion,
        service: Service,
        given: &Properties,
        node: Option<HostNode<'_>>,
        servers: &str,
    ) -> Result<(), ConfigError> {
        // The console's sessions connect with the logins of their users, so it only needs to trust the brokers.
        if service == Service::Console {
            added.add("", self.trust_store(TRUST_FILE));
            return Ok(());
        }

        let prefix = service.client_prefix();
        if let Some(node) = node {
            let has_tls = listener_protocol(node.settings, SERVICES_LISTENER) == Some(SecurityProtocol::Ssl);
            if !has_tls || node.services_value("ssl.client.auth").eq_ignore_ascii_case("none") {
                return Err(ConfigError(format!(
                    "with `{IDENTITY_KEY}`, a service connects to the listener {SERVICES_LISTENER}: add one with the \
                     protocol SSL and `listener.name.services.ssl.client.auth=required`"
                )));
            }
            added.set(&format!("{prefix}{SERVERS_KEY}"), servers);
        }
        let client = self.kafka_client(&certificate_file(service.name()));
        added.logins.push(with_servers(client.clone(), servers));
        added.add(prefix, client);

        if !get(given, AUTHENTICATION).is_some_and(|value| value.eq_ignore_ascii_case("none")) {
            add_verification(added, given, node);
        }
        Ok(())
    }

    /// Adds the stores of the service's own client of the Schema Registry.
    /// The proxy presents no certificate to the registry, because it uses the login of its caller.
    fn add_registry_client(&self, added: &mut Expansion, service: Service, given: &Properties) {
        if has_security_keys(&with_prefix(given, REGISTRY_PREFIX)) {
            return;
        }
        match service {
            Service::Tables => added.add(REGISTRY_PREFIX, self.stores(&certificate_file(service.name()))),
            Service::Proxy => added.add(REGISTRY_PREFIX, self.trust_store(TRUST_FILE)),
            Service::Connect | Service::Registry | Service::Console => {}
        }
    }

    /// Makes listeners without a scheme use HTTPS, and adds their stores. A service with any TLS key of its own gets
    /// nothing.
    fn add_https(&self, added: &mut Expansion, service: Service, given: &Properties, node: Option<HostNode<'_>>) {
        let prefixes = ["ssl.", HTTPS_PREFIX, "listener.name.https."];
        if given.keys().any(|key| prefixes.iter().any(|prefix| key.starts_with(prefix))) {
            return;
        }

        let default = format!("localhost:{}", service.default_port());
        let written = split_list(get(given, "listeners").unwrap_or(&default));
        let with_scheme = |url: &String| if url.contains("://") { url.clone() } else { format!("https://{url}") };
        let urls = Vec::from_iter(written.iter().map(with_scheme));
        if urls != written {
            added.set("listeners", urls.join(","));
        }
        let admin_urls = split_list(get(given, "admin.listeners").unwrap_or_default());
        let mut listeners = urls.iter().chain(&admin_urls).filter_map(|url| Listener::parse(url).ok());
        let Some(listener) = listeners.find(|listener| listener.is_https) else { return };

        let own_certificate = certificate_file(service.name());
        added.add(HTTPS_PREFIX, self.key_store(if self.has(PUBLIC_FILE) { PUBLIC_FILE } else { &own_certificate }));
        if service == Service::Registry {
            // The company's CA may vouch for a server, but never for a caller or a forwarding peer.
            added.add(HTTPS_PREFIX, self.trust_store(CA_FILE));
            added.set(&format!("{HTTPS_PREFIX}ssl.client.auth"), "requested");
            // The ACLs name the principals that the brokers derive from these certificates.
            if let Some(rules) = node.map(|node| node.services_value(MAPPING_KEY)).filter(|rules| rules != "DEFAULT") {
                added.set(&format!("{HTTPS_PREFIX}{MAPPING_KEY}"), rules);
            }
            // These are the stores with which an instance forwards requests to its peers.
            if !has_security_keys(&with_prefix(given, PEER_PREFIX)) {
                added.add(PEER_PREFIX, self.stores(&own_certificate));
            }
        } else if service != Service::Console {
            // The service verifies the peers that it calls with its listeners' trust store.
            added.add(HTTPS_PREFIX, self.trust_store(TRUST_FILE));
        }

        // Peers verify the host that an instance advertises, which would otherwise be the machine's name.
        if listener.is_wildcard() && matches!(service, Service::Registry | Service::Proxy) {
            added.keys.extend(node.and_then(HostNode::host).map(|host| ("host.name".to_owned(), host)));
        }
    }

    /// The key `peer.secret` with the text of the directory's secret file. `None` if the key is given, or there is no
    /// file.
    fn proxy_secret(&self, given: &Properties) -> Result<Option<(String, String)>, ConfigError> {
        if given.contains_key(SECRET_KEY) || !self.has(SECRET_FILE) {
            return Ok(None);
        }
        let path = self.path(SECRET_FILE);
        let bytes = Disk::os().read_bounded(Path::new(&path), MAX_SECRET_BYTES);
        let bytes = bytes.map_err(|error| ConfigError(format!("cannot read {path}: {error}")))?;
        let text = String::from_utf8(bytes).ok().filter(|text| !text.trim().is_empty());
        let text = text.ok_or_else(|| ConfigError(format!("{path} must contain a line of random text")))?;
        Ok(Some((SECRET_KEY.to_owned(), text.trim().to_owned())))
    }

    /// The keys of a Kafka client that authenticates with this certificate file.
    fn kafka_client(&self, certificate: &str) -> Properties {
        let mut keys = self.stores(certificate);
        keys.insert("security.protocol".to_owned(), "SSL".to_owned());
        keys
    }

    /// The stores of a client that presents a certificate.
    fn stores(&self, certificate: &str) -> Properties {
        self.key_store(certificate).into_iter().chain(self.trust_store(TRUST_FILE)).collect()
    }

    fn key_store(&self, file: &str) -> Properties {
        self.store("ssl.keystore", file)
    }

    fn trust_store(&self, file: &str) -> Properties {
        self.store("ssl.truststore", file)
    }

    fn store(&self, name: &str, file: &str) -> Properties {
        Properties::from([(format!("{name}.type"), "PEM".to_owned()), (format!("{name}.location"), self.path(file))])
    }

    fn path(&self, file: &str) -> String {
        self.directory.join(file).display().to_string()
    }

    /// Whether the process must load the certificate revocation list.
    /// `vltava setup` always installs a revocation list. If that is gone, the start must fail, because the process would
    /// otherwise accept the revoked keys again.
    fn needs_list(&self) -> bool {
        self.has(CRL_FILE) || self.has(INSTALLED_FILE)
    }

    fn has(&self, file: &str) -> bool {
        Disk::os().exists(&self.directory.join(file))
    }
}

impl HostNode<'_> {
    /// The node's host name, which its certificates have.
    pub fn host(self) -> Option<String> {
        let address = (self.address_of)(CLIENT_LISTENER).or_else(|| (self.address_of)(SERVICES_LISTENER))?;
        Some(Listener::parse(&address).ok()?.host)
    }

    /// The value of a broker key for the listener `SERVICES`, for no particular SASL mechanism.
    fn services_value(self, key: &str) -> String {
        self.settings.listener_value(SERVICES_LISTENER, None, key).text().unwrap_or_default().to_owned()
    }
}

/// Adds the keys of the SASL listener that verifies callers, if there is one.
fn add_verification(added: &mut Expansion, given: &Properties, node: Option<HostNode<'_>>) {
    // The file names the servers. These defaults are dropped later if it has the keys too.
    if get(given, LOGIN_SERVERS).is_some() {
        added.set(LOGIN_PROTOCOL, "SASL_SSL");
        added.set(LOGIN_MECHANISM, DEFAULT_MECHANISM);
        return;
    }

    let Some(node) = node else { return };
    let protocol = listener_protocol(node.settings, CLIENT_LISTENER).filter(|protocol| protocol.has_sasl());
    let Some((protocol, address)) = protocol.zip((node.address_of)(CLIENT_LISTENER)) else { return };
    added.set(LOGIN_SERVERS, address);
    added.set(LOGIN_PROTOCOL, protocol.to_string());

    let enabled = node.settings.listener_value(CLIENT_LISTENER, None, "sasl.enabled.mechanisms");
    let mechanisms = enabled.items().iter().filter_map(|name| Mechanism::parse(name));
    let with_password = mechanisms.filter(|mechanism| mechanism.takes_password());
    // The default mechanism is preferred, and otherwise the first that takes a password.
    if let Some(mechanism) = with_password.min_by_key(|mechanism| mechanism.name() != DEFAULT_MECHANISM) {
        added.set(LOGIN_MECHANISM, mechanism.name());
    }
}

fn certificate_file(name: &str) -> String {
    format!("{name}.pem")
}

/// The protocol of a listener on which the node listens.
fn listener_protocol(node: &Settings, name: &str) -> Option<SecurityProtocol> {
    node.listeners().all.iter().find(|listener| listener.name == name).map(|listener| listener.security_protocol)
}

/// The brokers of the process in which a service runs.
fn process_servers(service: Service, given: &Properties, node: Option<HostNode<'_>>) -> String {
    if let Some(node) = node {
        // A console that names brokers needs its own security keys too. With an empty list, any broker is another one.
        return (node.address_of)(SERVICES_LISTENER).filter(|_| service != Service::Console).unwrap_or_default();
    }
    let prefixed = get(given, &format!("{}{SERVERS_KEY}", service.client_prefix()));
    prefixed.or_else(|| get(given, SERVERS_KEY)).unwrap_or("localhost:9092").to_owned()
}

/// The keys of each client that shares the service's own connection.
fn client_keys(service: Service, given: &Properties) -> impl Iterator<Item = Properties> {
    let prefixes: &[&str] = match service {
        Service::Registry => &["kafkastore."],
        Service::Proxy => &["client.", "producer.", "consumer."],
        Service::Connect | Service::Tables | Service::Console => &[""],
    };
    let mut clients = Vec::from_iter(prefixes.iter().map(|prefix| with_prefix(given, prefix)));
    // In a node, these two keys need no prefix.
    for key in [SERVERS_KEY, "security.protocol"] {
        if let Some(value) = given.get(key) {
            clients[0].entry(key.to_owned()).or_insert_with(|| value.clone());
        }
    }
    // This key describes the tokens of callers, so it does not count as a security key of the client.
    clients[0].remove("sasl.oauthbearer.sub.claim.name");
    clients.into_iter()
}

fn is_security_key(key: &str) -> bool {
    ["security.", "ssl.", "sasl."].iter().any(|prefix| key.trim_start().starts_with(prefix))
}

fn has_security_keys(client: &Properties) -> bool {
    client.keys().any(|key| is_security_key(key))
}

/// Whether a client's keys name a server that is not among the comma-separated `own`.
fn names_other_brokers(client: &Properties, own: &str) -> bool {
    // librdkafka's names for the keys count too.
    with_java_names(client).iter().any(|(key, value)| match key.trim() {
        SERVERS_KEY => !is_within(value, own),
        "bootstrap.controllers" => !value.trim().is_empty(),
        _ => false,
    })
}

/// Whether a comma-separated list has entries, and `known` has each of them.
fn is_within(list: &str, known: &str) -> bool {
    let list = split_list(list);
    let known = split_list(known);
    let is_known = |entry: &String| known.iter().any(|url| url.trim_end_matches('/') == entry.trim_end_matches('/'));
    !list.is_empty() && list.iter().all(is_known)
}

fn with_prefix(properties: &Properties, prefix: &str) -> Properties {
    properties.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
}

fn with_servers(mut client: Properties, servers: &str) -> Properties {
    client.insert(SERVERS_KEY.to_owned(), servers.to_owned());
    client
}
