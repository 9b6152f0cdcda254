//! What a node says when it is up: where it is, where its data is, and how to send a first record.

use std::fmt::Display;

use broker::Server;
use config::{SecurityProtocol, Settings, Warning};

use crate::output::terminal;

/// Warnings that are printed one by one; the rest is counted.
const MAX_WARNINGS: usize = 20;

pub(crate) fn print(server: &Server, settings: &Settings, warnings: &[Warning]) {
    for warning in warnings.iter().take(MAX_WARNINGS) {
        terminal::warn(&warning.to_string());
    }
    if warnings.len() > MAX_WARNINGS {
        terminal::warn(&format!("and {} more settings without effect", warnings.len() - MAX_WARNINGS));
    }
    for (path, reason) in server.offline_directories() {
        terminal::warn(&format!("log directory {} is offline, and so are its partitions: {reason}", path.display()));
    }
    for feature in server.unserved_features() {
        terminal::warn(&format!("the cluster has finalised {feature}, which this version does not serve yet"));
    }
    let row = |name: &str, value: &dyn Display| format!("  {name:<10} {value}");
    let mut page = vec![format!("Vltava {}", env!("CARGO_PKG_VERSION"))];
    page.extend(server.addresses().iter().map(|(name, address)| row(&name.to_lowercase(), address)));
    if let Some(metrics) = server.metrics_address() {
        page.push(row("metrics", &format!("http://{metrics}/metrics")));
    }
    page.push(row("data", &settings.log_dirs().join(", ")));
    page.push(row("cluster", &format!("{} (node {})", server.cluster_id(), server.node_id())));
    page.push(row("memory", &memory(settings)));
    page.push(row("durability", &durability(settings.get_str("vltava.durability"))));
    page.push(String::new());
    if let Some(lines) = first_record(server, settings) {
        page.extend(["Send a first record:".to_owned(), lines]);
    }
    page.push("Stop with Ctrl-C.\n".to_owned());
    terminal::tell(&page.join("\n"));
}

/// The budget of the node.
pub(super) fn memory(settings: &Settings) -> String {
    format!("{} MiB at the most (vltava.memory.bytes)", settings.get_long("vltava.memory.bytes") >> 20)
}

/// What an acknowledgement is worth.
pub(super) fn durability(mode: &str) -> &'static str {
    match mode {
        "kafka" => "acks=all is answered from memory: it survives a kill; a kernel crash or a power cut can take it",
        "synced" => "acks=all is answered when synced: it survives a kill, a kernel crash and a power cut",
        _ => "acks=all is answered when synced or on two nodes: it survives a node's kill, kernel crash or power cut",
    }
}

/// How to write and read a record over the first listener for clients.
fn first_record(server: &Server, settings: &Settings) -> Option<String> {
    let address = server.address()?;
    let (name, _) = server.addresses().iter().find(|(_, it)| *it == address)?;
    let protocol = settings.listeners().all.iter().find(|it| it.name == *name)?.security_protocol;
    // Where the node listens may be no address to connect to, such as [::].
    Some(example(&server.advertised_address().unwrap_or_else(|| address.to_string()), protocol))
}

fn example(address: &str, protocol: SecurityProtocol) -> String {
    if protocol == SecurityProtocol::Plaintext {
        return format!("  echo hello | kcat -P -b {address} -t first && kcat -C -b {address} -t first -e");
    }
    // The program of this very node needs no further installation; the file holds what a Java client would be given.
    format!(
        "  echo hello | vltava produce first --bootstrap-server {address} --command-config client.properties\n\
         Here client.properties says security.protocol={protocol} and what goes with it: see docs/security.md."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_that_asks_who_is_there_gets_an_example_with_a_file() {
        assert!(example("localhost:9092", SecurityProtocol::Plaintext).contains("kcat -P -b localhost:9092"));
        let secured = example("localhost:9093", SecurityProtocol::SaslSsl);
        assert!(secured.contains("--command-config") && secured.contains("security.protocol=SASL_SSL"), "{secured}");
    }
}
