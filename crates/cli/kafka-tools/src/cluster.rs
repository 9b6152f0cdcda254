//! `kafka-cluster`.

use clap::{Parser, Subcommand};
use terminal::exit::Failure;
use types::ErrorCode;
use vltava_client::Admin;

use super::arguments::EitherBootstrap;
use super::printed::{Printed, failure};

/// Show the cluster id, list endpoints and unregister brokers.
#[derive(Debug, Parser)]
pub(crate) struct Cluster {
    #[command(flatten)]
    bootstrap: EitherBootstrap,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show the cluster's id.
    ClusterId,
    /// Unregister a broker.
    Unregister {
        /// The broker's id.
        #[arg(long, short = 'i', value_name = "ID")]
        id: i32,
    },
    /// Unregister a controller.
    UnregisterController {
        /// The controller's id.
        #[arg(long, short = 'i', value_name = "ID")]
        id: i32,
    },
    /// Show the API versions that each broker or controller supports.
    ApiVersions,
    /// List the nodes and their endpoints.
    ListEndpoints {
        /// Include fenced brokers (registered, but not active).
        #[arg(long)]
        include_fenced_brokers: bool,
    },
}

impl Cluster {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let admin = self.bootstrap.connect()?.admin()?;
        let mut printed = Printed::new();
        match self.verb {
            Verb::ClusterId => {
                let include_fenced = false;
                let id = admin.describe_cluster(include_fenced).await?.cluster_id;
                printed.line(format!("Cluster ID: {id}"));
            }
            Verb::Unregister { id } => match admin.unregister_broker(id).await {
                Ok(()) => printed.line(format!("Broker {id} is no longer registered.")),
                Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => {
                    printed.line("The target cluster does not support the broker unregistration API.");
                }
                Err(error) => return Err(failure(error)),
            },
            Verb::UnregisterController { id } => {
                unregister_controller(&admin, id).await?;
                printed.line(format!("Controller {id} is no longer registered."));
            }
            Verb::ApiVersions => return super::broker_api_versions::describe(&admin).await,
            Verb::ListEndpoints { include_fenced_brokers } => {
                endpoints(&admin, include_fenced_brokers, &mut printed).await?;
            }
        }
        Ok(printed)
    }
}

/// Removes a controller's registration. Fails if it has none.
pub(super) async fn unregister_controller(admin: &Admin, id: i32) -> Result<(), Failure> {
    match admin.unregister_controller(id).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::new(format!("Controller ID {id} is not currently registered."))),
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => Err(Failure::new(
            "The target cluster does not support the controller unregistration API. It needs metadata.version 4.4-IV2.",
        )),
        Err(error) => Err(failure(error)),
    }
}

/// Prints the brokers, or with `--bootstrap-controller` the controllers, in the columns of Kafka's tool.
async fn endpoints(admin: &Admin, include_fenced: bool, printed: &mut Printed) -> Result<(), Failure> {
    let controllers = admin.is_for_controllers();
    if controllers && include_fenced {
        let words = "The option --include-fenced-brokers is only supported with --bootstrap-server option";
        return Err(Failure::new(words));
    }

    let nodes = admin.describe_cluster(include_fenced).await?.nodes;
    // These two columns are as wide as their longest value, or have a fixed width if they have no value.
    let host_width = nodes.iter().map(|node| node.node.host.len()).max().unwrap_or(100);
    let rack_width = nodes.iter().filter_map(|node| node.node.rack.as_ref()).map(String::len).max().unwrap_or(10);
    let mut line = |cells: [&str; 6]| {
        let [id, host, port, rack, state, kind] = cells;
        // Only brokers can be fenced, so controllers have no column STATE.
        let state = if controllers { String::new() } else { format!("{state:<10} ") };
        printed.line(format!("{id:<10} {host:<host_width$} {port:<10} {rack:<rack_width$} {state}{kind:<15}"));
    };
    line(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"]);
    for listed in &nodes {
        line([
            &listed.node.id.to_string(),
            &listed.node.host,
            &listed.node.port.to_string(),
            listed.node.rack.as_deref().unwrap_or("null"),
            if listed.is_fenced { "fenced" } else { "unfenced" },
            if controllers { "controller" } else { "broker" },
        ]);
    }
    Ok(())
}
