//! Applies a node's `vltava.identity.dir` to its listeners and to its services.
//!
//! That directory, the identity, has a certificate for each service of the node. The node and its services inherit keys
//! from it, with which they connect to the cluster and serve TLS. An `Expansion` holds a service's inherited keys.

use std::net::SocketAddr;
use std::path::Path;

use config::Settings;
use http_server::access::{Expansion, HostNode, IDENTITY_KEY, Identity, Service};
use http_server::{Listener, Properties};
use terminal::exit::Failure;
use terminal::pairs;

use super::services;
use crate::service::{Setup, exposure};

pub(super) fn identity_of(node: &Settings) -> Option<Identity> {
    Identity::at(node.get_str(config::key!("vltava.identity.dir")))
}

/// Adds the keys that the node itself inherits, and returns them.
pub(super) fn add_to_node(node: &mut Settings) -> Result<Properties, Failure> {
    let Some(identity) = identity_of(node) else { return Ok(Properties::new()) };
    let (added, warning) = identity.expand_for_node(node);
    if let Some(warning) = &warning {
        terminal::warn(warning);
    }
    // `overlaid` applies two layers of keys, and one is enough here.
    *node = node.overlaid(&added, &Properties::new()).map_err(Failure::all)?;
    Ok(added)
}

/// Adds the keys that a service inherits to its configuration, `setup.properties`, and returns them. The Kafka Connect
/// worker inherits none, because its connectors would run in the process that has the node's private keys.
pub(super) fn add_to_service(service: Service, setup: &mut Setup) -> Result<Expansion, Failure> {
    // `own` has the keys that the operator has set for this service in the node's file, without their prefix.
    let prefix = format!("vltava.{}.", service.name());
    let mut own = Properties::from_iter(setup.node.with_prefix(&prefix));
    // `IDENTITY_KEY` is `vltava.identity.dir`. All services of a node share the node's identity.
    if own.contains_key(IDENTITY_KEY) {
        return Err(Failure::new(format!(
            "`{prefix}{IDENTITY_KEY}` is not supported: set `{IDENTITY_KEY}` for the node, and run a worker with an \
             identity as its own process"
        )));
    }
    let Some(identity) = identity_of(&setup.node).filter(|_| service != Service::Connect) else {
        return Ok(Expansion::default());
    };

    // In the node's file the key is `listener`, and the expansion reads it as `listeners`.
    let listener = own.remove("listener").unwrap_or_default();
    own.entry("listeners".to_owned()).or_insert(listener);
    let address_of = |name: &str| address_of(&setup.node, &setup.addresses, name);
    // `HostNode` gives the service the node's settings, its listeners' addresses, and the host name in its
    // certificates.
    let node = HostNode { settings: &setup.node, address_of: &address_of };
    let expansion = identity.expand(service, &own, Some(node)).map_err(Failure::new)?;

    // This service verifies the certificates of the services that started before it, so their URLs must have the host
    // name of those certificates. `host` is `None` if the node has no listener named `CLIENT` or `SERVICES`.
    if let Some(host) = node.host() {
        for (_, listening) in &mut setup.started {
            listening.urls = under_host(&listening.urls, &host);
        }
    }
    if expansion.has_login() {
        // `has_login` means that the service connects to the brokers with a certificate of the identity. The defaults
        // of these two keys in `setup.properties` name the node's first listener instead, so they are removed.
        let is_default = |key: &str| matches!(key, "bootstrap.servers" | "security.protocol") && !own.contains_key(key);
        setup.properties.retain(|(key, _)| !is_default(key));
    }
    for (key, value) in expansion.keys.iter() {
        pairs::set(&mut setup.properties, key, value);
    }
    Ok(expansion)
}

/// The URLs under which the node itself reaches one of its services.
pub(super) fn own_urls(node: &Settings, addresses: &[(String, SocketAddr)], urls: &str) -> String {
    let address_of = |name: &str| address_of(node, addresses, name);
    let host = identity_of(node).and_then(|_| HostNode { settings: node, address_of: &address_of }.host());
    let urls = host.map_or_else(|| urls.to_owned(), |host| under_host(urls, &host));
    urls.replace("//0.0.0.0:", "//localhost:")
}

/// Gives the https URLs on all interfaces the host that their certificate names.
fn under_host(urls: &str, host: &str) -> String {
    let renamed = urls.split(',').map(str::trim).map(|url| match Listener::parse(url) {
        Ok(listener) if listener.is_https && listener.is_wildcard() => listener.advertised(Some(host)).url(),
        _ => url.to_owned(),
    });
    Vec::from_iter(renamed).join(", ")
}

/// The keys that the node and its services inherit, under their names in the node's file.
/// `keys` are the node's own inherited keys. The services' secrets are left out.
pub(super) fn inherited_keys(mut keys: Properties, node: &Settings, file: Option<&Path>) -> Properties {
    if identity_of(node).is_some() {
        for service in services::check(node, file).services {
            // The prefix is `vltava.SERVICE.`.
            let prefix = exposure::prefix_in_node(&service.http);
            keys.extend(service.expansion.shown().into_iter().map(|(key, value)| (format!("{prefix}{key}"), value)));
        }
    }
    keys
}

/// The advertised address of a listener, which its certificate names, or else the bound one.
pub(super) fn address_of(settings: &Settings, addresses: &[(String, SocketAddr)], name: &str) -> Option<String> {
    let (_, bound) = addresses.iter().find(|(listener, _)| listener == name)?;
    let advertised = settings.listeners().advertised.iter().find(|listener| listener.name == name);
    // An empty host or port 0 is no address that a client could use. An IPv6 host needs brackets.
    Some(match advertised.filter(|listener| !listener.host.is_empty() && listener.port != 0) {
        Some(listener) if listener.host.contains(':') => format!("[{}]:{}", listener.host, listener.port),
        Some(listener) => format!("{}:{}", listener.host, listener.port),
        None if bound.ip().is_unspecified() => format!("localhost:{}", bound.port()),
        None => bound.to_string(),
    })
}
