//! `vltava connect create|pause|resume|stop|delete|restart|dismiss|offsets`.

use std::path::PathBuf;

use clap::Args;
use reqwest::Method;
use serde_json::json;
use terminal::exit::Failure;
use terminal::input;
use terminal::output::{Report, Table};

use super::connector_file::ConnectorFile;
use super::ownership;
use super::rest::Endpoint;
use super::show::cell;

/// Create a connector.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect create connector.json
  vltava connect create connector.properties --replace      creates it, or replaces its configuration
  vltava connect create --set name=lines --set connector.class=FileStreamSource --set file=in.txt --set topic=lines")]
pub(super) struct Create {
    #[command(flatten)]
    connector: ConnectorFile,
    /// Replace the configuration if the connector exists.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    endpoint: Endpoint,
}

impl Create {
    /// Creates the connector through a worker's REST API. With `--replace`, an existing one gets the new configuration.
    pub(super) fn run(self) -> Result<Report, Failure> {
        // `read` combines the file and the `--set` flags into `{"name": …, "config": {…}}`.
        let connector = self.connector.read()?;
        let name = connector["name"].as_str().map(str::trim).filter(|name| !name.is_empty());
        let name = name
            .ok_or_else(|| Failure::usage("the connector has no name; add the key `name`, or use --set name=NAME"))?;
        // `run` gives the closure a REST client and an empty report, and returns that report.
        self.endpoint.run(async |rest, report| {
            // The `""` of each request is its query string.
            let exists = self.replace
                && rest.get(&["connectors"], "").await?.as_array().is_some_and(|names| names.contains(&name.into()));
            let info = match exists {
                true => rest.call(Method::PUT, &["connectors", name, "config"], "", Some(&connector["config"])).await?,
                false => rest.call(Method::POST, &["connectors"], "", Some(&connector)).await?,
            };
            // The worker warns of each key that is unknown, has no effect, or will probably make a task fail. `cell`
            // prints a JSON string without its quotes.
            for (key, message) in info["warnings"].as_object().into_iter().flatten() {
                terminal::warn(&format!("{key}: {}", cell(message)));
            }
            // This warns if `vltava apply` or the Kubernetes operator manages the connector, and would restore its old
            // configuration.
            if exists {
                ownership::warn(rest, &[name]).await;
            }
            report.line(format_args!("{} connector {name}.", if exists { "Updated" } else { "Created" }));
            report.set("connector", info);
            Ok(())
        })
    }
}

/// The connectors that a subcommand changes.
#[derive(Debug, Args)]
pub(super) struct Names {
    /// The connectors.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    endpoint: Endpoint,
}

impl Names {
    /// Calls `PUT /connectors/NAME/ACTION` for each connector, or deletes it if there is no action.
    /// `done` is the verb of the success message, such as `Paused`.
    pub(super) fn change(self, action: Option<&str>, done: &str) -> Result<Report, Failure> {
        self.endpoint.run(async |rest, report| {
            let mut changed = Vec::new();
            for name in &self.names {
                let outcome = match action {
                    Some(action) => rest.call(Method::PUT, &["connectors", name, action], "", None).await,
                    None => rest.call(Method::DELETE, &["connectors", name], "", None).await,
                };
                match outcome {
                    Ok(_) => {
                        report.line(format_args!("{done} connector {name}."));
                        changed.push(name.as_str());
                    }
                    Err(failure) => report.refuse("connector", name, failure),
                }
            }
            // A connector that `vltava apply` or the operator manages may have this change undone.
            ownership::warn(rest, &changed).await;
            report.set("connectors", changed);
            Ok(())
        })
    }
}

/// Restart a connector and its tasks.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect restart orders-to-s3
  vltava connect restart orders-to-s3 --only-failed
  vltava connect restart orders-to-s3 --task 2")]
pub(super) struct Restart {
    /// The connector.
    name: String,
    /// Restart only what has failed.
    #[arg(long)]
    only_failed: bool,
    /// Restart only this task.
    #[arg(long, value_name = "NUMBER", conflicts_with = "only_failed")]
    task: Option<u32>,
    #[command(flatten)]
    endpoint: Endpoint,
}

impl Restart {
    pub(super) fn run(self) -> Result<Report, Failure> {
        let name = self.name.as_str();
        self.endpoint.run(async |rest, report| {
            if let Some(task) = self.task {
                rest.call(Method::POST, &["connectors", name, "tasks", &task.to_string(), "restart"], "", None).await?;
                report.line(format_args!("Restarting task {task} of connector {name}."));
            } else {
                let query = format!("includeTasks=true&onlyFailed={}", self.only_failed);
                rest.call(Method::POST, &["connectors", name, "restart"], &query, None).await?;
                let part = if self.only_failed { "the failed parts of " } else { "" };
                report.line(format_args!("Restarting {part}connector {name}."));
            }
            report.set("connector", name);
            report.set("task", self.task);
            Ok(())
        })
    }
}

/// Accept that a connector's copy differs from its source, which ends the warning and its condition.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect dismiss shop 'public.orders (truncate)'
  vltava connect dismiss shop                               all differences of the connector")]
pub(super) struct Dismiss {
    /// The connector.
    name: String,
    /// The key of one warning, as `vltava connect status` shows it.
    key: Option<String>,
    #[command(flatten)]
    endpoint: Endpoint,
}

impl Dismiss {
    pub(super) fn run(self) -> Result<Report, Failure> {
        let query = self.key.as_deref().map(|key| format!("key={}", http_server::encode_segment(key)));
        let path = ["connectors", &self.name, "differences"];
        self.endpoint.run(async |rest, report| {
            let response = rest.call(Method::DELETE, &path, &query.unwrap_or_default(), None).await?;
            let keys = response["dismissed"].as_array().cloned().unwrap_or_default();
            for key in keys.iter() {
                report.line(format_args!("Dismissed {}.", cell(key)));
            }
            if keys.is_empty() {
                report.line(format_args!("Connector {} has no stored differences.", self.name));
            }
            report.set("connector", self.name.as_str());
            report.set("dismissed", keys);
            Ok(())
        })
    }
}

/// Show a connector's offsets, or change those of a stopped connector.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect offsets orders-to-s3
  vltava connect offsets orders-to-s3 --json > offsets.json
  vltava connect offsets orders-to-s3 --alter offsets.json
  vltava connect offsets orders-to-s3 --reset")]
pub(super) struct Offsets {
    /// The connector.
    name: String,
    /// Store the offsets in this JSON file, which has the form that --json prints. A null offset removes one.
    #[arg(long, value_name = "FILE")]
    alter: Option<PathBuf>,
    /// Remove all offsets, so that the connector starts from the beginning.
    #[arg(long, conflicts_with = "alter")]
    reset: bool,
    #[command(flatten)]
    endpoint: Endpoint,
}

impl Offsets {
    pub(super) fn run(self) -> Result<Report, Failure> {
        let altered = self.alter.as_deref().map(|file| input::parsed(file, input::json)).transpose()?;
        let path = ["connectors", &self.name, "offsets"];
        self.endpoint.run(async |rest, report| {
            if let Some(altered) = altered {
                rest.call(Method::PATCH, &path, "", Some(&json!({ "offsets": altered["offsets"] }))).await?;
            } else if self.reset {
                rest.call(Method::DELETE, &path, "", None).await?;
            }
            // The offsets are read in every case, so that a change shows its result.
            let offsets = rest.get(&path, "").await?["offsets"].clone();
            let mut table = Table::new(&["PARTITION", "OFFSET"]);
            for entry in offsets.as_array().into_iter().flatten() {
                table.row([cell(&entry["partition"]), cell(&entry["offset"])]);
            }
            report.table(&table, "The connector has no offsets.");
            report.set("offsets", offsets);
            Ok(())
        })
    }
}
