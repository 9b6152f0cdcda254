//! `vltava registry serve`, and the Schema Registry inside a node.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use http_server::access::{HttpSettings, Service};
use schema_registry::RegistryConfig;
use terminal::exit::Failure;

use crate::service::{Configured, HttpService, OwnProcess, Setup, read_properties};

/// The most threads that serve requests. Schemas are parsed on others.
const MAX_THREADS: usize = 8;

/// Run a Schema Registry.
#[derive(Debug, Args)]
pub struct Registry {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Serve(Serve),
}

/// Start a Schema Registry as its own process, for a Vltava or Apache Kafka cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava registry serve                               a registry on localhost:8081 for localhost:9092
  vltava registry serve schema-registry.properties    a registry with Confluent's configuration file
  vltava registry serve --set listeners=http://localhost:8085 --set kafkastore.bootstrap.servers=kafka:9092")]
struct Serve {
    /// An unmodified schema-registry.properties file.
    file: Option<PathBuf>,
    /// Set a configuration key, overriding the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Log level: error, warn, info, debug, trace, or a filter such as `info,registry=debug`.
    #[arg(long, default_value = "info", value_name = "FILTER")]
    log: String,
    /// Check the configuration, try its login to the cluster, and exit. Nothing is changed.
    #[arg(long)]
    check: bool,
}

impl Registry {
    /// Runs a Schema Registry until the process gets a signal. With `--check`, it only checks the configuration.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Verb::Serve(serve) = self.verb;
        // `read_properties` merges the file, keys from environment variables, and `--set`. This command reads no keys
        // from the environment.
        let no_variables = Vec::new();
        // `expansion` records the keys, such as the TLS login, that were derived from the certificates in
        // `vltava.identity.dir`. The process needs it to check that this login is not a super user.
        let (pairs, expansion) = read_properties(Service::Registry, serve.file.as_deref(), no_variables, &serve.set)?;
        let (config, warnings) = RegistryConfig::from_properties(pairs).map_err(Failure::new)?;
        let process = OwnProcess {
            thread_name: "registry",
            max_threads: MAX_THREADS,
            log: &serve.log,
            only_checks: serve.check,
            expansion,
        };
        process.run::<schema_registry::Registry>(config, &warnings)
    }
}

impl HttpService for schema_registry::Registry {
    type Config = RegistryConfig;
    const TITLE: &str = "Schema Registry";

    fn http(config: &RegistryConfig) -> &HttpSettings {
        config.http()
    }

    /// The registry reports its conditions, the problems that an operator must see, in the name of its schemas topic.
    fn owner(config: &RegistryConfig) -> Option<conditions::Owner> {
        Some(conditions::Owner::Topic(config.topic().to_owned()))
    }

    async fn start(config: RegistryConfig) -> Result<Self, Failure> {
        schema_registry::Registry::start(config).await.map_err(Failure::new)
    }

    fn urls(&self) -> Vec<String> {
        schema_registry::Registry::urls(self)
    }

    async fn load(&self) -> Result<(), Failure> {
        schema_registry::Registry::load(self).await.map_err(Failure::new)
    }

    async fn stop(self) {
        schema_registry::Registry::stop(self).await;
    }
}

/// Configures the registry inside a node. It connects to the node when it gets its first request.
pub(crate) fn in_node(setup: Setup) -> Result<Configured, Failure> {
    // The node supplies its address and protocol without a prefix, and the registry reads them under `kafkastore.`.
    let pairs = setup.properties.into_iter().map(|(key, value)| match key.as_str() {
        "bootstrap.servers" | "security.protocol" => (format!("kafkastore.{key}"), value),
        _ => (key, value),
    });
    let (config, warnings) = RegistryConfig::from_properties(pairs).map_err(Failure::new)?;
    Ok(Configured::of::<schema_registry::Registry>(config, &warnings))
}
