//! `vltava api-versions`: the API versions that each node supports.

use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash};
use vltava_client::{Admin, NodeApiVersions};

/// Show the APIs and versions that each node supports.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava api-versions
  vltava api-versions --node 1 --json")]
pub struct ApiVersions {
    #[command(flatten)]
    connect: Connect,
    /// Only this node; may be repeated.
    #[arg(long, value_name = "ID")]
    node: Vec<i32>,
}

impl ApiVersions {
    /// Prints a table of APIs for each node. A node that cannot be queried is reported as a failure, after which the
    /// others are still listed.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let ApiVersions { connect, node: wanted } = self;
        connect.run(async |admin: Admin| {
            let mut report = Report::new();
            // The report has two forms: `line` and `table` add to the text, and `set` adds to the output of `--json`.
            let mut nodes = Vec::new();
            let versions_by_node = admin.api_versions().await?;
            let known: Vec<i32> = versions_by_node.keys().copied().collect();

            for (id, outcome) in versions_by_node {
                if !wanted.is_empty() && !wanted.contains(&id) {
                    continue;
                }
                match outcome {
                    Ok(supported) => {
                        if !nodes.is_empty() {
                            report.line("");
                        }
                        report.line(format!("node {id} at {}", supported.address));
                        // The second argument is printed instead of a table without rows.
                        report.table(&table(&supported), "nothing");
                        nodes.push(document(id, &supported));
                    }
                    Err(error) => report.fail("node", id, &error),
                }
            }

            // `refuse` records a failure like `fail`, but with the command's own message instead of an error from the
            // cluster.
            for id in wanted.iter().filter(|id| !known.contains(id)) {
                report.refuse(
                    "node",
                    id,
                    "the node is down or does not exist: `vltava cluster describe` lists the nodes",
                );
            }
            // The nodes come from the cluster's metadata, which omits fenced brokers. A list of all nodes therefore
            // gets a note for each of these: "broker N is down, so", and this text.
            if wanted.is_empty() {
                activity::stopped::note(&admin, "its APIs are unknown").await;
            }

            report.set("nodes", Value::Array(nodes));
            Ok(report)
        })
    }
}

/// One node's APIs. "USED HERE" is the version that this client would send to it.
fn table(supported: &NodeApiVersions) -> Table {
    let mut table = Table::new(&["KEY", "API", "LOWEST", "HIGHEST", "USED HERE"]);
    for (api, versions) in &supported.versions {
        table.row([
            api.to_string(),
            NodeApiVersions::api_name(*api).unwrap_or("(unknown)").to_owned(),
            versions.start().to_string(),
            versions.end().to_string(),
            dash(supported.usable(*api)),
        ]);
    }
    table
}

fn document(id: i32, supported: &NodeApiVersions) -> Value {
    let apis = supported.versions.iter().map(|(api, versions)| {
        json!({
            "key": api, "name": NodeApiVersions::api_name(*api), "lowest": versions.start(), "highest": versions.end(),
            "usable": supported.usable(*api),
        })
    });
    json!({ "id": id, "address": supported.address, "apis": apis.collect::<Vec<_>>() })
}
