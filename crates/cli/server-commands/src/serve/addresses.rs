//! Where clients and containers find a node and its services, as the line of JSON that a node can print at its start
//! instead of the text for people.

use broker::Server;
use config::Settings;
use serde_json::{Map, Value};

use super::local::CONTAINERS;

/// The JSON member of each service's URL.
const MEMBERS: [(&str, &str); 6] = [
    ("registry", "schema_registry_url"),
    ("proxy", "rest_proxy_url"),
    ("console", "console_url"),
    ("connect", "connect_url"),
    ("tables", "tables_url"),
    ("metrics", "metrics_url"),
];

/// The address of the listener for clients in containers, or `None` if the node has none.
pub(super) fn for_containers(server: &Server, host: &str) -> Option<String> {
    let (_, bound) = server.addresses().iter().find(|(name, _)| name == CONTAINERS)?;
    Some(format!("{host}:{}", bound.port()))
}

/// A service's URL under this name. `None` unless it listens on all interfaces.
pub(super) fn with_host(url: &str, host: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("//0.0.0.0:")?;
    Some(format!("{scheme}//{host}:{rest}"))
}

/// The addresses of the node and of its `services`, which are names with URLs. With `container_host`, the member
/// `containers` has the same addresses as a container reaches them.
/// `container_host` is the name under which a container reaches this machine.
pub(super) fn json(
    server: &Server,
    settings: &Settings,
    services: &[(&str, String)],
    container_host: Option<&str>,
) -> Value {
    let mut services = services.to_vec();
    services.extend(server.metrics_address().map(|address| ("metrics", format!("http://{address}/metrics"))));

    // A client on this machine reaches a service on all interfaces as `localhost`.
    let local = |url: &str| Some(with_host(url, "localhost").unwrap_or_else(|| url.to_owned()));
    // The advertised address is that of the first listener for clients. Without one, `bootstrap_servers` is null.
    let mut all = members(server.advertised_address(), &services, &local);
    if let Some(host) = container_host {
        let inner = members(for_containers(server, host), &services, &|url| with_host(url, host));
        all.insert("containers".to_owned(), inner.into());
    }

    all.insert("cluster_id".to_owned(), server.cluster_id().into());
    all.insert("directory".to_owned(), settings.metadata_log_dir().into());
    all.insert("pid".to_owned(), std::process::id().into());
    all.into()
}

/// The bootstrap servers and the services' URLs as JSON members. `adapt` rewrites a URL for the client that will use
/// it. A service that is off, or for which `adapt` returns `None`, has no member.
fn members(
    servers: Option<String>,
    services: &[(&str, String)],
    adapt: &dyn Fn(&str) -> Option<String>,
) -> Map<String, Value> {
    let mut members = Map::new();
    members.insert("bootstrap_servers".to_owned(), servers.into());
    for (name, member) in MEMBERS {
        let url = services.iter().find(|(service, _)| *service == name).and_then(|(_, url)| adapt(url));
        members.extend(url.map(|url| (member.to_owned(), Value::from(url))));
    }
    members
}
