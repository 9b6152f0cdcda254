//! `vltava tables serve`, and the same service inside a node.

use std::path::PathBuf;
use std::process::ExitCode;

use bucket_client::StoreConfig;
use clap::Args;
use http_server::access::{HttpSettings, Service};
use iceberg_tables::{Tables, TablesConfig};
use terminal::exit::Failure;

use crate::service::{Configured, HttpService, OwnProcess, Setup, read_properties};

/// One thread reads records, and the others encode files.
const MAX_THREADS: usize = 4;
/// The ends of the node's keys that name a topic of Connect or of the registry.
const TOPIC_KEY_ENDS: [&str; 2] = [".storage.topic", ".kafkastore.topic"];

/// Start the table writer and its catalog as their own process, for a Vltava or Apache Kafka cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava tables serve tables.properties
  vltava tables serve --set store.url=s3://lake/tables --set 'topics=orders|payments'")]
pub(super) struct Serve {
    /// A properties file.
    file: Option<PathBuf>,
    /// Set a configuration key, overriding the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Log level: error, warn, info, debug, trace, or a filter such as `info,tables=debug`.
    #[arg(long, default_value = "info", value_name = "FILTER")]
    log: String,
    /// Check the configuration, try its login to the cluster and its store, and exit. No data is changed.
    #[arg(long)]
    check: bool,
}

impl Serve {
    /// Runs the service until a stop signal or a failure. With `--check`, it only prints the results of the checks.
    pub(super) fn run(self) -> Result<ExitCode, Failure> {
        // No environment variable overrides the file.
        let no_variables = Vec::new();
        // `pairs` has all keys. `expansion` has those among them that the service inherits from the certificates in
        // `vltava.identity.dir`. `--check` shows them, and a start uses them to verify that the service is no super
        // user.
        let (pairs, expansion) = read_properties(Service::Tables, self.file.as_deref(), no_variables, &self.set)?;
        // Inside a node, the node's keys `vltava.store.*` are the defaults for the object store. Here there is no node.
        let no_node_store = Vec::new();
        let (config, warnings) = TablesConfig::from_properties(pairs, no_node_store).map_err(Failure::new)?;
        let process = OwnProcess {
            thread_name: "tables",
            max_threads: MAX_THREADS,
            log: &self.log,
            only_checks: self.check,
            expansion,
        };
        // `in_own_process` makes the service return freed memory at once when its buffers are nearly full.
        process.run::<Tables>(config.in_own_process(), &warnings)
    }
}

impl HttpService for Tables {
    type Config = TablesConfig;
    const TITLE: &str = "Iceberg tables";
    const LABEL: &str = "tables";

    fn store(config: &TablesConfig) -> Option<StoreConfig> {
        config.store()
    }

    fn directory(config: &TablesConfig) -> Option<PathBuf> {
        Some(config.state_dir().to_owned())
    }

    fn http(config: &TablesConfig) -> &HttpSettings {
        config.http()
    }

    async fn start(config: TablesConfig) -> Result<Self, Failure> {
        Tables::start(config).await.map_err(Failure::new)
    }

    fn urls(&self) -> Vec<String> {
        Tables::urls(self)
    }

    async fn failed(&mut self) -> Failure {
        Tables::failed(self).await;
        Failure::new("a task has panicked; see the log")
    }

    async fn stop(self) {
        Tables::stop(self).await;
    }
}

/// Configures the table service inside a node, with the node's Schema Registry and object store as its defaults.
pub(crate) fn in_node(setup: Setup) -> Result<Configured, Failure> {
    // Of several pairs with one key the last counts, so the service's own `schema.registry.url` overrides the node's.
    let pairs = setup.registry_url().into_iter().chain(setup.properties).collect();
    let (config, warnings) =
        TablesConfig::from_properties(pairs, setup.node.with_prefix("vltava.store.")).map_err(Failure::new)?;
    // The pattern `topics` must leave out the topics in which the node's other services keep their state.
    let keys = setup.node.with_prefix("vltava.").into_iter();
    let topics = keys.filter(|(key, _)| TOPIC_KEY_ENDS.iter().any(|end| key.ends_with(end)));
    let config = config.beside_services(topics.map(|(_, topic)| topic.trim().to_owned()).collect());
    Ok(Configured::of::<Tables>(config, &warnings))
}
