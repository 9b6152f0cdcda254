//! `vltava export`: prints the cluster in the format that `vltava apply` reads.

use std::process::ExitCode;

use clap::Args;
use manifests::to_yaml;
use serde_json::json;
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::visible;

use super::{ConnectFlags, Labels};

/// Print the topics, users and connectors as files for `vltava apply`.
#[derive(Debug, Args)]
#[command(after_help = "The output has Strimzi's resources, without passwords. Connectors need --connect-url,
or connect.url in the profile.
The operator ignores a resource without the label that --cluster adds.

Examples:
  vltava export > cluster.yaml
  vltava export --cluster main --connect-url http://localhost:8083 > cluster.yaml")]
pub struct Export {
    #[command(flatten)]
    labels: Labels,
    #[command(flatten)]
    worker: ConnectFlags,
    #[command(flatten)]
    connect: Connect,
}

impl Export {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let export = block_on(async {
            // `cluster` has the clients for the brokers and, if one is configured, for a Connect worker.
            let cluster = super::open(&self.connect, &self.worker)?;
            terminal::progress("reading the cluster");
            let export = cluster.export().await;
            terminal::end_progress();
            export.map_err(|problem| Failure::new(visible(&problem.message)))
        })?;

        let mut resources = Vec::new();
        for mut document in export.documents {
            // This is the label `strimzi.io/cluster`: `--connect-cluster` for a connector, and otherwise `--cluster`.
            document.cluster = self.labels.of(&document).cloned();
            resources.push(document.to_json());
        }
        // `terminal::json` and `visible` escape the control characters that names from the cluster may contain.
        let text = match self.connect.json {
            true => {
                terminal::json(format!("{:#}\n", json!({ "apiVersion": "v1", "kind": "List", "items": resources })))
            }
            false => resources.iter().map(to_yaml).collect(),
        };
        terminal::print(&text)?;

        // An incomplete export still succeeds, with a warning for each thing that it lacks.
        for omitted in export.omitted {
            terminal::warn(&visible(&format!("the format cannot express {omitted}")));
        }
        // These messages name what the caller's ACLs have kept out of the export.
        for denied in export.denied {
            terminal::warn(&visible(&denied));
        }
        Ok(ExitCode::SUCCESS)
    }
}
