//! `kafka-client-metrics`: lists, describes, alters and deletes client metrics subscriptions.

use clap::{ArgAction, Parser};
use config::units::plain;
use terminal::exit::Failure;
use types::Uuid;
use vltava_client::{Admin, AdminError, ConfigChange, ConfigResource, ConfigResourceKind, DescribeConfigs, Execution};

use super::arguments::Bootstrap;
use super::java;
use super::printed::{Printed, message};

const KIND: ConfigResourceKind = ConfigResourceKind::ClientMetrics;
const KEYS: [&str; 3] = ["interval.ms", "match", "metrics"];

/// Manage the subscriptions to client metrics.
#[derive(Debug, Parser)]
pub(crate) struct ClientMetrics {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Create or alter a subscription.
    #[arg(long)]
    alter: bool,
    /// Delete a subscription.
    #[arg(long)]
    delete: bool,
    /// Describe one subscription, or all.
    #[arg(long)]
    describe: bool,
    /// List the subscriptions.
    #[arg(long)]
    list: bool,
    /// The name of the subscription.
    #[arg(long, value_name = "NAME", conflicts_with = "list")]
    name: Option<String>,
    /// Use a random UUID as the name.
    #[arg(long, conflicts_with_all = ["delete", "describe", "list"])]
    generate_name: bool,
    /// The push interval. An empty value resets it.
    #[arg(long, value_name = "MS", conflicts_with_all = ["delete", "describe", "list"])]
    interval: Option<String>,
    /// Patterns for client_id, client_instance_id, client_software_name, client_software_version,
    /// client_source_address or client_source_port.
    #[arg(
        long = "match", value_name = "SELECTOR=PATTERN,…", action = ArgAction::Append,
        conflicts_with_all = ["delete", "describe", "list"]
    )]
    patterns: Vec<String>,
    /// Prefixes of metric names, or * for all.
    #[arg(long, value_name = "PREFIX,…", action = ArgAction::Append, conflicts_with_all = ["delete", "describe", "list"])]
    metrics: Vec<String>,
}

impl ClientMetrics {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        self.check().map_err(Failure::new)?;
        let admin = self.bootstrap.connect().admin()?;
        let mut printed = Printed::new();
        let result = match self.alter || self.delete {
            true => self.change(&admin, &mut printed).await,
            false => self.show(&admin, &mut printed).await,
        };
        if let Err(error) = result {
            printed.line(format!("Error while executing client metrics command : {}", message(&error)));
            printed.fail();
        }
        Ok(printed)
    }

    /// Checks which flags go together.
    fn check(&self) -> Result<(), &'static str> {
        if [self.alter, self.delete, self.describe, self.list].into_iter().filter(|is_given| *is_given).count() != 1 {
            Err("Command must include exactly one action: --alter, --delete, --describe or --list.")
        } else if self.alter && self.name.is_some() == self.generate_name {
            Err("--alter needs either --name or --generate-name.")
        } else if self.delete && self.name.is_none() {
            Err("--delete needs --name.")
        // `plain` turns a duration with a unit into the milliseconds of `interval.ms`.
        } else if self
            .interval
            .as_ref()
            .is_some_and(|interval| !interval.is_empty() && plain(KEYS[0], interval).parse::<i32>().is_err())
        {
            Err("--interval must be a number of milliseconds, or empty for the default.")
        } else {
            Ok(())
        }
    }

    /// The changes for the keys whose flags are given. An empty value resets its key, and `--delete` resets all three.
    fn changes(&self) -> Vec<ConfigChange> {
        let values = [self.interval.as_slice(), self.patterns.as_slice(), self.metrics.as_slice()];
        let named = KEYS.into_iter().zip(values).filter(|(_, values)| self.delete || !values.is_empty());
        let changes = named.map(|(key, values)| match values.join(",") {
            value if value.is_empty() => ConfigChange::delete(key),
            value => ConfigChange::set(key, plain(key, &value)),
        });
        changes.collect()
    }

    /// Alters or deletes a subscription. Only `--generate-name` comes without a name.
    async fn change(&self, admin: &Admin, printed: &mut Printed) -> Result<(), AdminError> {
        let name = self.name.clone().unwrap_or_else(|| Uuid::from_random(runtime::random_bytes()).to_string());
        let resource = ConfigResource::new(KIND, name.as_str());
        for outcome in admin.alter_configs([(resource, self.changes())], Execution::Apply).await.into_values() {
            outcome?;
        }
        printed.line(format!("{} client metrics config for {name}.", if self.delete { "Deleted" } else { "Altered" }));
        Ok(())
    }

    /// Lists the subscriptions' names, or describes them.
    async fn show(&self, admin: &Admin, printed: &mut Printed) -> Result<(), AdminError> {
        let mut resources = admin.list_config_resources([KIND]).await?;
        if self.list {
            // Kafka's tool joins the names into one text and prints that as a line, so an empty list gives an empty
            // line.
            if resources.is_empty() {
                printed.line(String::new());
            }
            for resource in resources {
                printed.line(resource.name);
            }
            return Ok(());
        }

        if let Some(name) = &self.name {
            resources.retain(|resource| resource.name == *name);
            if resources.is_empty() {
                printed
                    .line(format!("The client metric resource {name} doesn't exist and doesn't have dynamic config."));
            }
        }

        for resource in resources {
            printed.line(format!("Client metrics configs for {} are:", resource.name));
            let options = DescribeConfigs { synonyms: false, documentation: false };
            // The result has one entry for each requested resource, so this loop runs once.
            for outcome in admin.describe_configs([resource], options).await.into_values() {
                // Kafka's tool prints the keys in the order of a Java hash map with the default capacity.
                let entries = java::in_hash_order(outcome?, java::ANY_SIZE, |entry| java::string_hash(&entry.name));
                for entry in entries {
                    printed.line(format!("  {}={}", entry.name, entry.value.as_deref().unwrap_or("null")));
                }
            }
        }
        Ok(())
    }
}
