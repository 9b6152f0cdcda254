//! Where clients and containers find a node and its services, as the line of JSON that a node can print at its start
//! instead of the text for people.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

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

/// The address to which the listener for clients in containers is bound, or `None` if the node has none.
pub(super) fn bound_for_containers(server: &Server) -> Option<SocketAddr> {
    server.addresses().iter().find(|(name, _)| name == CONTAINERS).map(|(_, bound)| *bound)
}

/// That listener under this name.
pub(super) fn for_containers(server: &Server, host: &str) -> Option<String> {
    Some(format!("{host}:{}", bound_for_containers(server)?.port()))
}

/// The first of a service's `urls` that containers reach, under this name.
pub(super) fn with_host(server: &Server, urls: &str, host: &str) -> Option<String> {
    let reached = bound_for_containers(server)?.ip();
    urls.split(", ").find_map(|url| {
        let (scheme, rest) = url.split_once("//")?;
        let (bound, port_and_path) = rest.split_once(':')?;
        let bound: IpAddr = if bound == "localhost" { Ipv4Addr::LOCALHOST.into() } else { bound.parse().ok()? };
        (bound == reached || bound.is_unspecified()).then(|| format!("{scheme}//{host}:{port_and_path}"))
    })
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

    // A client on this machine takes a service's first listener, and reaches one on all interfaces as `localhost`.
    let local = |urls: &str| Some(urls.split(", ").next()?.replace("//0.0.0.0:", "//localhost:"));
    // The advertised address is that of the first listener for clients. Without one, `bootstrap_servers` is null.
    let mut all = members(server.advertised_address(), &services, &local);
    if let Some(host) = container_host {
        let inner = members(for_containers(server, host), &services, &|urls| with_host(server, urls, host));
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
