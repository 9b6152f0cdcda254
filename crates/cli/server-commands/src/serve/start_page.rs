//! The page that a node prints once it is up: its addresses, its directories, and how to send a first record.

use std::fmt::Display;

use broker::Server;
use config::{SecurityProtocol, Settings, Warning};

use super::{addresses, ownership, roles};
use crate::service::READY_LINE;

/// Warnings that are printed one by one; the rest is counted.
const MAX_WARNINGS: usize = 20;

/// Prints the warnings that precede the page.
pub(super) fn warn(server: &Server, settings: &Settings, warnings: &[Warning]) {
    for warning in warnings.iter().take(MAX_WARNINGS) {
        terminal::warn(&warning.to_string());
    }
    if warnings.len() > MAX_WARNINGS {
        terminal::warn(&format!("and {} more settings that have no effect", warnings.len() - MAX_WARNINGS));
    }
    for (path, reason) in server.offline_directories() {
        terminal::warn(&format!("log directory {} is offline, and so are its partitions: {reason}", path.display()));
    }
    // Files of another user can be the reason why a directory is offline.
    if !server.offline_directories().is_empty() {
        for problem in ownership::problems(settings).iter() {
            terminal::warn(problem);
        }
    }
    // These are keys of the file that a dynamic config overrides.
    for warning in server.overridden_keys().iter() {
        terminal::warn(warning);
    }
    for feature in server.unserved_features() {
        terminal::warn(&format!("the cluster has finalized {feature}, which this version does not support yet"));
    }
}

/// Prints the page. `services` are the names and URLs of those that run, and `container_host` is the name under which
/// containers reach this machine.
pub(super) fn print(server: &Server, settings: &Settings, services: &[(&str, String)], container_host: Option<&str>) {
    // The labels are padded to the longest listener name, or to the longest fixed label.
    let width = server.addresses().iter().map(|(name, _)| name.len()).fold("durability".len(), usize::max);
    let row = |name: &str, value: &dyn Display| format!("  {name:<width$} {value}");

    let mut page = vec![format!("Vltava {}", env!("CARGO_PKG_VERSION"))];
    page.extend(server.addresses().iter().map(|(name, address)| row(&name.to_lowercase(), address)));
    if let Some(metrics) = server.metrics_address() {
        page.push(row("metrics", &format!("http://{metrics}/metrics")));
    }
    page.extend(services.iter().map(|(name, url)| row(name, url)));
    page.push(row("data", &roles::directories(settings).join(", ")));
    // The row `store` has the object store, if the node has one.
    page.extend(settings.store().map(|store| row("store", &store.url)));
    page.push(row("cluster", &format!("{} (node {})", server.cluster_id(), server.node_id())));
    page.push(row("roles", &roles::names(settings).join(",")));
    // A combined broker and controller that names no other controller has no row `quorum`.
    page.extend(roles::quorum(settings).map(|quorum| row("quorum", &quorum)));
    page.push(row("memory", &memory(settings)));
    if settings.is_broker() {
        page.push(row("durability", &durability(settings.get_str("vltava.durability"))));
    }

    page.push(String::new());
    if let Some(host) = container_host {
        page.push("From a container:".to_owned());
        page.extend(addresses::for_containers(server, host).map(|address| row("brokers", &address)));
        let reached =
            services.iter().filter_map(|(name, urls)| Some(row(name, &addresses::with_host(server, urls, host)?)));
        page.extend(reached);
        if cfg!(target_os = "linux") && addresses::bound_for_containers(server).is_some_and(|it| it.ip().is_loopback())
        {
            page.push(
                "This machine has no bridge docker0 or podman0, so only Docker Desktop's containers reach the node. For \
                 others, give --container-host the address at which they reach this machine."
                    .to_owned(),
            );
        }
        page.push(String::new());
    }

    // Only a broker has a listener for clients.
    if let Some(lines) = first_record(server, settings) {
        page.extend(["Send a first record:".to_owned(), lines]);
    } else if let Some(line) = describe_quorum(server, settings) {
        page.extend([
            "This node is a controller only: clients connect to a broker. Describe the quorum:".to_owned(),
            line,
        ]);
    }
    // `vltava dev cluster` waits for `READY_LINE`. `tell` ignores write errors, so a closed output does not stop the
    // node.
    page.push(format!("{READY_LINE}\n"));
    terminal::tell(&page.join("\n"));
}

/// The memory budget of the node.
pub(super) fn memory(settings: &Settings) -> String {
    format!("up to {} MiB (vltava.memory.bytes)", settings.get_long("vltava.memory.bytes") >> 20)
}

/// Describes what an acknowledgement guarantees.
pub(super) fn durability(mode: &str) -> &'static str {
    match mode {
        "kafka" => {
            "acks=all does not wait for fsync: records survive a process kill, but a kernel crash or power loss can \
             lose them"
        }
        "synced" => "acks=all waits for fsync: records survive a process kill, a kernel crash and power loss",
        _ => "acks=all waits for fsync or a second node: records survive one node's kill, kernel crash or power loss",
    }
}

/// How to write and read a record over the first listener for clients.
fn first_record(server: &Server, settings: &Settings) -> Option<String> {
    let address = server.address()?;
    let (name, _) = server.addresses().iter().find(|(_, bound)| *bound == address)?;
    let protocol = settings.listeners().all.iter().find(|listener| listener.name == *name)?.security_protocol;
    // The bound address may be one that clients cannot connect to, such as [::].
    Some(example(&server.advertised_address().unwrap_or_else(|| address.to_string()), protocol))
}

/// How to query a controller-only node.
fn describe_quorum(server: &Server, settings: &Settings) -> Option<String> {
    let (name, address) = server.addresses().first()?;
    let listener = settings.listeners().all.iter().find(|listener| listener.name == *name)?;
    let address =
        if address.ip().is_unspecified() { format!("localhost:{}", address.port()) } else { address.to_string() };
    let is_plain = listener.security_protocol == SecurityProtocol::Plaintext;
    let config = if is_plain { "" } else { " --command-config FILE" };
    Some(format!("  vltava quorum describe --bootstrap-controller {address}{config}"))
}

/// The commands that send a first record to a listener with this address and protocol.
fn example(address: &str, protocol: SecurityProtocol) -> String {
    if protocol == SecurityProtocol::Plaintext {
        // The flag keeps a saved profile from sending the record to another cluster.
        return format!("  echo hello | vltava produce first -b {address} && vltava consume first -b {address}");
    }
    // The example uses this node's own binary, so it needs no installation. The file has a Java client's properties.
    format!(
        "  echo hello | vltava produce first --bootstrap-server {address} --command-config FILE\nWrite that file first, \
         with security.protocol={protocol} and a client's credentials: see docs/tutorials/secure-node.md."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authenticating_listener_gets_an_example_with_a_file() {
        assert!(example("localhost:9092", SecurityProtocol::Plaintext).contains("produce first -b localhost:9092"));
        let secured = example("localhost:9093", SecurityProtocol::SaslSsl);
        assert!(secured.contains("--command-config") && secured.contains("security.protocol=SASL_SSL"), "{secured}");
    }
}
