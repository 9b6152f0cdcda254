//! `kafka-broker-api-versions`.

use std::collections::BTreeMap;

use clap::Parser;
use terminal::exit::Failure;
use vltava_client::{Admin, Node, NodeApiVersions};
use wire::Api;

use super::arguments::Bootstrap;
use super::printed::{Printed, message};

/// Show the API versions that each broker supports.
#[derive(Debug, Parser)]
pub(crate) struct BrokerApiVersions {
    #[command(flatten)]
    bootstrap: Bootstrap,
}

impl BrokerApiVersions {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        describe(&self.bootstrap.connect().admin()?).await
    }
}

/// Prints each node with the versions of its APIs, or with the error of its ApiVersions request.
pub(super) async fn describe(admin: &Admin) -> Result<Printed, Failure> {
    let nodes = admin.nodes().await?;
    let mut versions = admin.api_versions().await?;
    let mut printed = Printed::new();
    for node in nodes {
        let title = title(&node);
        match versions.remove(&node.id) {
            Some(Ok(supported)) => printed.line(format!("{title} -> {}", apis(&supported))),
            Some(Err(error)) => printed.line(format!("{title} -> ERROR: {}", message(&error))),
            // `api_versions` lists the nodes again, and this one has left the cluster in between.
            None => {}
        }
    }
    Ok(printed)
}

/// A node as the Java client writes it.
fn title(node: &Node) -> String {
    let rack = node.rack.as_deref().unwrap_or("null");
    format!("{} (id: {} rack: {rack} isFenced: false)", node.address(), node.id)
}

/// A node's APIs in the format of Kafka's tool, ordered by their keys.
fn apis(supported: &NodeApiVersions) -> String {
    // Each of Kafka's broker APIs starts as unsupported, and the node's own versions replace its line.
    let broker_apis = Api::ALL.iter().filter(|api| api.on_broker() && !api.is_vltava_only());
    let mut lines: BTreeMap<i16, String> =
        broker_apis.map(|api| (api.code(), format!("{}({}): UNSUPPORTED", api.name(), api.code()))).collect();
    for (&api, versions) in &supported.versions {
        let range = match (versions.start(), versions.end()) {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first} to {last}"),
        };
        let name = NodeApiVersions::api_name(api).unwrap_or("UNKNOWN");
        // The usable version is the highest that both the node and this client support.
        let line = match (Api::from_code(api), supported.usable(api)) {
            // A broker advertises Vltava's own APIs only to Vltava's client. They are left out, so that the output
            // matches that of Apache Kafka's tool.
            (Some(key), _) if key.is_vltava_only() => continue,
            // This client does not know the API key, so it cannot name a usable version.
            (None, _) => format!("{name}({api}): {range}"),
            (Some(_), Some(usable)) => format!("{name}({api}): {range} [usable: {usable}]"),
            (Some(key), None) if versions.start() > key.versions().end() => {
                format!("{name}({api}): {range} [unusable: node too new]")
            }
            (Some(_), None) => format!("{name}({api}): {range} [unusable: node too old]"),
        };
        lines.insert(api, line);
    }
    let lines: Vec<String> = lines.into_values().collect();
    format!("(\n\t{}\n)", lines.join(",\n\t"))
}
