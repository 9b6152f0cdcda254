//! `vltava tables serve`, and the same service inside a node.

use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitCode;
use std::time::Duration;

use ::tables::{Tables, TablesConfig};
use clap::Args;
use observe::Loggers;
use terminal::exit::Failure;
use terminal::{config_file, pairs};

use crate::service::{Listening, READY_LINE, Service, StopSignals};

/// One thread reads records, and the others encode files.
const MAX_THREADS: usize = 4;
const PANICKED: &str = "a task has panicked; see the log";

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
}

impl Serve {
    pub(super) fn run(self) -> Result<ExitCode, Failure> {
        let (mut pairs, mut warnings) = self.file.as_deref().map(pairs::with_warnings).transpose()?.unwrap_or_default();
        for (key, value) in config_file::arguments("--set", &self.set)? {
            pairs::set(&mut pairs, &key, &value);
        }
        warnings.extend(config::comments_behind_values(&pairs));
        warnings.extend(pairs::look_up(&mut pairs)?);
        warnings.iter().for_each(|warning| terminal::warn(&warning.to_string()));
        pairs.retain(|(key, _)| !config::is_about_providers(key));
        let config = read_config(config::units::all_plain(pairs), Vec::new())?;
        let _loggers = Loggers::start(&self.log)?;
        let runtime = runtime::serving_threads("tables", MAX_THREADS, Duration::ZERO)?;
        let result = runtime.block_on(serve_alone(config.in_own_process()));
        runtime.shutdown_background();
        result.map(|()| ExitCode::SUCCESS)
    }
}

fn read_config(pairs: Vec<(String, String)>, cluster_store: Vec<(String, String)>) -> Result<TablesConfig, Failure> {
    let (config, warnings) = TablesConfig::from_properties(pairs, cluster_store).map_err(Failure::new)?;
    warnings.iter().for_each(|warning| terminal::warn(&format!("tables: {warning}")));
    Ok(config)
}

async fn serve_alone(config: TablesConfig) -> Result<(), Failure> {
    let mut signals = StopSignals::listen()?;
    let mut tables = Tables::start(config).await.map_err(Failure::new)?;
    let listeners: String = tables.urls().iter().map(|url| format!("  listener {url}\n")).collect();
    terminal::tell(&format!("Vltava {} Iceberg tables\n{listeners}\n{READY_LINE}\n", env!("CARGO_PKG_VERSION")));
    tokio::select! {
        () = tables.failed() => return Err(Failure::new(PANICKED)),
        () = signals.any() => terminal::note("stopping…"),
    }
    tables.stop().await;
    Ok(())
}

pub(crate) fn in_node(service: Service) -> Pin<Box<dyn Future<Output = Result<(), Failure>>>> {
    Box::pin(async move {
        let registry = service.started.iter().find(|(name, _)| *name == "registry");
        let registry = registry.map(|(_, listening)| listening.urls.replace("//0.0.0.0:", "//localhost:"));
        let registry = registry.map(|urls| ("schema.registry.url".to_owned(), urls));
        let pairs = registry.into_iter().chain(service.properties).collect();
        let config = read_config(pairs, service.node.with_prefix("vltava.store."))?;
        let requires_authentication = config.requires_authentication();
        let mut tables = Tables::start(config).await.map_err(Failure::new)?;
        // The node may have stopped waiting for the URL.
        let _ = service.listening.send(Listening { urls: tables.urls().join(", "), requires_authentication });
        tokio::select! {
            () = tables.failed() => return Err(Failure::new(PANICKED)),
            // The node drops the sender to stop the service.
            _ = service.stop => {}
        }
        tables.stop().await;
        Ok(())
    })
}
