//! `vltava registry serve`, and the Schema Registry inside a node.

use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitCode;
use std::time::Duration;

use ::registry::RegistryConfig;
use clap::{Args, Subcommand};
use observe::Loggers;
use terminal::exit::Failure;
use terminal::{config_file, pairs};

use crate::service::{Listening, READY_LINE, Service, StopSignals};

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
  vltava registry serve --set listeners=http://0.0.0.0:8081 --set kafkastore.bootstrap.servers=kafka:9092")]
struct Serve {
    /// An unmodified schema-registry.properties file.
    file: Option<PathBuf>,
    /// Set a configuration key, overriding the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Log level: error, warn, info, debug, trace, or a filter such as `info,registry=debug`.
    #[arg(long, default_value = "info", value_name = "FILTER")]
    log: String,
}

impl Registry {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Verb::Serve(serve) = self.verb;
        let (mut pairs, mut warnings) =
            serve.file.as_deref().map(pairs::with_warnings).transpose()?.unwrap_or_default();
        for (key, value) in config_file::arguments("--set", &serve.set)? {
            pairs::set(&mut pairs, &key, &value);
        }
        warnings.extend(config::comments_behind_values(&pairs));
        warnings.extend(pairs::look_up(&mut pairs)?);
        warnings.iter().for_each(|warning| terminal::warn(&warning.to_string()));
        pairs.retain(|(key, _)| !config::is_about_providers(key));
        let config = read_config(config::units::all_plain(pairs))?;
        let _loggers = Loggers::start(&serve.log)?;
        let runtime = runtime::serving_threads("registry", MAX_THREADS, Duration::ZERO)?;
        let result = runtime.block_on(serve_alone(config));
        runtime.shutdown_background();
        result.map(|()| ExitCode::SUCCESS)
    }
}

fn read_config(pairs: Vec<(String, String)>) -> Result<RegistryConfig, Failure> {
    let (config, warnings) = RegistryConfig::from_properties(pairs).map_err(Failure::new)?;
    warnings.iter().for_each(|warning| terminal::warn(&format!("Schema Registry: {warning}")));
    Ok(config)
}

async fn serve_alone(config: RegistryConfig) -> Result<(), Failure> {
    let mut signals = StopSignals::listen()?;
    let registry = ::registry::Registry::start(config).await.map_err(Failure::new)?;
    tokio::select! {
        loaded = registry.load() => loaded.map_err(Failure::new)?,
        () = signals.any() => return Ok(()),
    }
    let listeners: String = registry.urls().iter().map(|url| format!("  listener {url}\n")).collect();
    terminal::tell(&format!("Vltava {} Schema Registry\n{listeners}\n{READY_LINE}\n", env!("CARGO_PKG_VERSION")));
    signals.any().await;
    terminal::note("stopping…");
    registry.stop().await;
    Ok(())
}

/// Runs the registry inside a node. It connects to the node when it gets its first request.
pub(crate) fn in_node(service: Service) -> Pin<Box<dyn Future<Output = Result<(), Failure>>>> {
    Box::pin(async move {
        let pairs = service.properties.into_iter().map(|(key, value)| match key.as_str() {
            "bootstrap.servers" | "security.protocol" => (format!("kafkastore.{key}"), value),
            _ => (key, value),
        });
        let config = read_config(pairs.collect())?;
        let requires_authentication = config.requires_authentication();
        let registry = ::registry::Registry::start(config).await.map_err(Failure::new)?;
        // The node may have stopped waiting for the URL.
        let _ = service.listening.send(Listening { urls: registry.urls().join(", "), requires_authentication });
        // The node drops the sender to stop the service.
        let _ = service.stop.await;
        registry.stop().await;
        Ok(())
    })
}
