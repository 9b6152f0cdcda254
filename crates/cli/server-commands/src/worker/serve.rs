//! Runs a worker: `vltava connect serve`, Kafka's `connect-distributed` and `connect-standalone`, and the worker in a node.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use http_server::access::Expansion;
use observe::Loggers;
use serde_json::{Value, json};
use terminal::config_file;
use terminal::exit::Failure;
use terminal::pairs::{Pairs, default, properties, set, value};
use vltava_connect::{Mode, Worker, WorkerConfig};

use super::connector_file;
use super::rest::without_validation_route;
use crate::service::exposure::NO_PREFIX;
use crate::service::{self, Configured, Link, Listening, READY_LINE, Running, Setup, StopSignals, exposure};

/// The most threads that run tasks.
pub(super) const MAX_THREADS: usize = 16;

/// Start a Connect worker.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect serve                           a worker for localhost:9092, with its REST API on localhost:8083
  vltava connect serve worker.properties         a worker with Apache Kafka's configuration file
  vltava connect serve --set bootstrap.servers=kafka:9092 --set listeners=http://localhost:8084
  vltava connect serve --standalone --connector source.json")]
pub struct Serve {
    /// An unmodified properties file of Apache Kafka's worker.
    file: Option<PathBuf>,
    /// Set a configuration key, overriding the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Keep connectors in memory and source offsets in a file, instead of in Kafka topics.
    #[arg(long)]
    standalone: bool,
    /// Create or replace the connector in this JSON or properties file at the start; may be repeated.
    #[arg(long = "connector", value_name = "FILE")]
    connectors: Vec<PathBuf>,
    /// Log level: error, warn, info, debug, trace, or a filter such as `info,vltava_connect=debug` [default: info, or
    /// warn on a terminal without a file].
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Check the configuration, try its login to the cluster, and exit. Nothing is changed.
    #[arg(long)]
    check: bool,
}

impl Serve {
    /// A worker for one of Kafka's scripts.
    pub fn of(file: PathBuf, standalone: bool, connectors: Vec<PathBuf>) -> Serve {
        Serve { file: Some(file), set: Vec::new(), standalone, connectors, log: None, check: false }
    }

    /// Runs the command.
    pub fn run(self, as_json: bool) -> Result<ExitCode, Failure> {
        let mode = if self.standalone { Mode::Standalone } else { Mode::Distributed };
        let mut config = load(mode, self.file.clone(), &self.set)?;
        let connectors = self.connectors.iter().map(|file| Ok((file.as_path(), connector_file::read(file)?)));
        let connectors = connectors.collect::<Result<Vec<_>, Failure>>()?;
        // These warnings are about Java's options in the environment. Other services share these two functions, and
        // `None` tells both that a worker has no object store.
        let warnings = service::java_warnings(None);
        for warning in warnings.iter() {
            terminal::warn(warning);
        }
        if self.check {
            // The expansion has the settings that the worker inherits from `vltava.identity.dir`.
            return Ok(service::check(config.http(), config.expansion(), None, warnings)?.print(as_json)?);
        }

        // Connectors must not read the connector files of the command line, which may contain secrets.
        config.denied_paths.extend(self.connectors.iter().cloned());
        config.trusted_connectors = connectors.iter().map(|(_, connector)| connector.to_string()).collect();
        // Without `--log` and without a file, a worker on a terminal logs only warnings.
        config.loggers = Loggers::start(service::log_filter::choose(self.log.as_deref(), self.file.is_some()))?;
        let no_busy_polling = Duration::ZERO;
        let runtime = runtime::serving_threads("connect", MAX_THREADS, no_busy_polling)?;
        let outcome = runtime.block_on(async {
            let mut signals = StopSignals::listen()?;
            let http = config.http().clone();
            // `None` attributes the certificates that expire to the worker's group.
            service::certificates::watch_alone(&http, None);
            let start = async {
                exposure::require_harmless(&http, NO_PREFIX).await?;
                Ok::<_, Failure>(Worker::start(config, super::plugins()).await?)
            };
            let worker = tokio::select! {
                worker = start => worker?,
                () = signals.any() => return Ok(()),
            };

            announce(&worker, self.standalone, as_json);
            let outcome = tokio::select! {
                failure = create_and_watch(&worker, connectors) => Err(failure),
                failure = exposure::until_harmful(&http, NO_PREFIX) => Err(failure),
                () = signals.any() => Ok(()),
            };

            terminal::note("stopping…");
            // A second signal ends the wait for the worker.
            tokio::select! {
                () = worker.stop() => outcome,
                () = signals.any() => Err(Failure::new("the worker was stopped before it had committed its offsets")),
            }
        });
        // This does not wait for blocking tasks that still run, as dropping the runtime would.
        runtime.shutdown_background();
        outcome.map(|()| ExitCode::SUCCESS)
    }
}

/// The configuration in the file of a distributed worker.
pub fn distributed_config(file: PathBuf) -> Result<WorkerConfig, Failure> {
    load(Mode::Distributed, Some(file), &[])
}

/// The configuration in a worker's file, with `KEY=VALUE` pairs on top.
pub(super) fn load(mode: Mode, file: Option<PathBuf>, overrides: &[String]) -> Result<WorkerConfig, Failure> {
    let mut pairs = file.as_deref().map(properties).transpose()?.unwrap_or_default();
    for (key, value) in config_file::arguments("--set", overrides)? {
        set(&mut pairs, &key, &value);
    }
    // Each client without a login gets one from the JAAS file. Only the admin client inherits the worker's unprefixed
    // keys.
    for (prefix, inherits) in [("producer.", false), ("consumer.", false), ("admin.", true)] {
        terminal::login_file::add_to_prefixed_client(&mut pairs, prefix, inherits)?;
    }
    terminal::login_file::add_to_client(&mut pairs)?;
    let mut config = parse(mode, pairs)?;
    // Connectors must not read the JAAS file, which has passwords.
    config.denied_paths.extend(terminal::login_file::path());
    config.properties_file = file;
    Ok(config)
}

pub(super) fn parse(mode: Mode, pairs: Pairs) -> Result<WorkerConfig, Failure> {
    // `all_plain` converts values with a unit, such as `10s`, to plain numbers.
    let (config, warnings) = WorkerConfig::from_properties(mode, config::units::all_plain(pairs))?;
    for warning in warnings.iter() {
        terminal::warn(warning);
    }
    Ok(config)
}

/// Prints the start page, or its line of JSON.
fn announce(worker: &Worker, standalone: bool, as_json: bool) {
    terminal::quick_build::note_unoptimized(&["Connect"]);
    let url = worker.url();
    let version = env!("CARGO_PKG_VERSION");
    let mode = if standalone { "standalone" } else { "distributed" };
    if as_json {
        return terminal::tell(&format!("{}\n", json!({ "url": url, "mode": mode, "version": version })));
    }
    // The example needs no `--url` if the worker is at the commands' default URL.
    let flag = if worker.address().port() == 8083 && url.starts_with("http:") {
        String::new()
    } else {
        format!(" --url {url}")
    };
    terminal::tell(&format!(
        "Vltava Connect {version}\n  rest  {url}\n  mode  {mode}\n\nCreate a connector:\n  vltava connect create \
         connector.json{flag}\n\n{READY_LINE}\n"
    ));
}

/// Creates the connectors of the command line. It returns only if one is rejected or the worker fails.
async fn create_and_watch(worker: &Worker, connectors: Vec<(&Path, Value)>) -> Failure {
    for (file, connector) in connectors {
        if let Err(error) = worker.create_connector(connector).await {
            // The error's last part names a REST route with the same list of errors, and is left out.
            return Failure::new(without_validation_route(&error.to_string())).about(file.display());
        }
    }
    worker.failed().await.into()
}

/// Configures the worker of a node that has `vltava.connect.listener`.
pub(crate) fn in_node(setup: Setup) -> Result<Configured, Failure> {
    // Connectors run in the node's process, and must not read its data or its secrets.
    let denied = files_of_node(&setup);
    let mut pairs = with_task_security(setup.properties);
    // The worker names its metrics as the node does, unless it has a key of its own.
    let naming = config::key!("vltava.metrics.naming");
    default(&mut pairs, naming, setup.node.get_str(naming));
    let pairs = config::units::all_plain(pairs);
    let (mut config, warnings) = WorkerConfig::from_properties(Mode::Distributed, pairs)?;
    config.denied_paths = denied;
    // The terminal stops a background process that reads from it, and that would stop the broker.
    config.allows_standard_streams = false;
    let http = config.http().clone();
    let run = Box::new(move |link| -> Running { Box::pin(run_in_node(config, link)) });
    let warnings = warnings.iter().map(|warning| format!("Connect: {warning}")).collect();
    Ok(Configured { warnings, http, store: None, directory: None, expansion: Expansion::default(), run })
}

/// Runs the node's worker until it fails or the node stops it through `link`.
async fn run_in_node(config: WorkerConfig, link: Link) -> Result<(), Failure> {
    let requires_authentication = config.requires_authentication();
    let worker = Worker::start(config, super::plugins()).await?;
    // The node may have stopped waiting for the URL.
    let _ = link.listening.send(Listening { urls: worker.url().to_owned(), requires_authentication });
    let outcome = tokio::select! {
        error = worker.failed() => Err(error.into()),
        _ = link.stop => Ok(()),
    };
    worker.stop().await;
    outcome
}

/// In a node, the tasks' clients connect as the worker does, unless they have a `security.protocol` of their own.
fn with_task_security(mut pairs: Pairs) -> Pairs {
    let is_security_key = |key: &str| ["security.", "ssl.", "sasl."].iter().any(|prefix| key.starts_with(prefix));
    let security: Pairs = pairs.iter().filter(|(key, _)| is_security_key(key)).cloned().collect();
    for client in ["producer", "consumer"] {
        if value(&pairs, &format!("{client}.security.protocol")).is_none() {
            for (key, value) in security.iter() {
                default(&mut pairs, &format!("{client}.{key}"), value);
            }
        }
    }
    pairs
}

/// The files from which the node gets its OAuth tokens without a key that ends in `.location` or `.file`.
fn token_files(node: &config::Settings) -> Vec<PathBuf> {
    let mut files = Vec::new();
    // The empty prefix selects all keys. Those of the worker itself name no file of the node.
    for (key, value) in node.with_prefix("").into_iter().filter(|(key, _)| !key.starts_with("vltava.connect.")) {
        if key.ends_with("sasl.jaas.config") {
            let options =
                security::jaas::LoginModule::parse(&value).into_iter().flatten().flat_map(|module| module.options);
            // A trust store is no secret.
            let own = options.filter(|(name, _)| name.ends_with(".location") && !name.contains("truststore"));
            files.extend(own.map(|(_, file)| PathBuf::from(file)));
        } else if key.ends_with("token.endpoint.url")
            && let Ok(oauth::Location::File(file)) = oauth::Location::parse(&value)
        {
            files.push(file);
        }
    }
    files
}

/// The node's keytabs and ticket caches.
fn kerberos_files(node: &config::Settings) -> impl Iterator<Item = PathBuf> {
    let logins = node.with_prefix("").into_iter().filter(|(key, _)| key.ends_with("sasl.jaas.config"));
    let logins = logins.filter(|(key, _)| !key.starts_with("vltava.connect."));
    let modules = logins.flat_map(|(_, text)| security::jaas::LoginModule::parse(&text).unwrap_or_default());
    let options = modules.flat_map(|module| module.options);
    options.filter_map(|(name, value)| vltava_client::config::kerberos_file(&name, &value).map(PathBuf::from))
}

/// The node's log directories, its identity, its configuration, and the files that the configuration names.
fn files_of_node(setup: &Setup) -> Vec<PathBuf> {
    let node = &setup.node;
    let mut files: Vec<PathBuf> = node.log_dirs().iter().map(PathBuf::from).collect();
    files.push(node.metadata_log_dir().into());
    files.push(node.get_str(config::key!("vltava.identity.dir")).trim().into());

    let is_file_key = |key: &str| key.ends_with(".location") || key.ends_with(".file");
    let named =
        node.with_prefix("").into_iter().filter(|(key, _)| is_file_key(key) && !key.starts_with("vltava.connect."));
    files.extend(named.map(|(_, file)| file.into()));
    files.extend(token_files(node));
    files.extend(kerberos_files(node));
    files.extend(terminal::login_file::path());

    // The settings have the providers' variables replaced already, so the file is read again to find the files they
    // name.
    if let Some(file) = &setup.file {
        files.push(file.clone());
        let written = terminal::pairs::with_warnings(file).map(|(pairs, _)| pairs).unwrap_or_default();
        let own = written.iter().filter(|(key, _)| !key.starts_with("vltava.connect."));
        files.extend(own.flat_map(|(_, value)| provided_files(value)));
    }

    // A key that is not set has added an empty path.
    files.retain(|file| !file.as_os_str().is_empty());
    files
}

/// The paths in the placeholders `${provider:path:key}` of a value. The key names a file if the path is a directory.
fn provided_files(value: &str) -> impl Iterator<Item = PathBuf> {
    value.split("${").skip(1).filter_map(|rest| {
        let (path, key) = rest.split_once('}')?.0.split_once(':')?.1.split_once(':')?;
        Some(if Path::new(path).is_dir() { Path::new(path).join(key) } else { path.into() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_in_a_node_use_the_workers_login_unless_they_have_their_own() {
        let given =
            [("security.protocol", "SASL_SSL"), ("sasl.mechanism", "PLAIN"), ("consumer.security.protocol", "SSL")];
        let pairs = with_task_security(given.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
        assert_eq!(value(&pairs, "producer.sasl.mechanism"), Some("PLAIN"));
        assert_eq!(value(&pairs, "consumer.sasl.mechanism"), None);
    }

    #[test]
    fn files_of_config_providers_are_found() {
        let found: Vec<PathBuf> = provided_files("a ${env:X} ${file:secret.properties:key} ${dir:/:key}").collect();
        assert_eq!(found, ["secret.properties", "/key"].map(PathBuf::from));
    }
}
