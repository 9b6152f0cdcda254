//! `vltava serve [FILE] [--set KEY=VALUE]…`: a node, until Ctrl-C or SIGTERM.

mod check;
#[cfg(feature = "console")]
mod console;
mod environment;
mod logins;
mod ownership;
mod parent;
mod roles;
pub(crate) mod services;
mod start_page;
mod store_keys;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use broker::{Server, ServerOptions};
use clap::Args;
use config::Warning;
use observe::Loggers;
use terminal::config_file;
use terminal::exit::Failure;

use crate::service::{StopSignals, java_warnings};
pub(crate) use environment::{keys_of_environment, load as load_environment};

/// A node that is told to stop before it is up may take so long to be up and stop cleanly.
const LONGEST_START: Duration = Duration::from_secs(5);

/// Start a node: a broker, a controller, or both.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:
  vltava serve                                   a node on localhost:9092, data in ./vltava-data
  vltava serve server.properties                 a node with Apache Kafka's configuration file
  vltava serve --from-env                        a node with the KAFKA_* variables of Kafka's images
  vltava serve --set log.dirs=/data --set num.partitions=8
  vltava serve --set listeners=PLAINTEXT://localhost:9192,CONTROLLER://localhost:9193
  vltava serve server.properties --check         checks the configuration and changes nothing")]
pub struct Serve {
    /// An unmodified Apache Kafka server.properties file. Without it, a single node runs on localhost:9092 with its
    /// data in ./vltava-data.
    file: Option<PathBuf>,
    /// Set a configuration key, overriding the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Read KAFKA_*, KAFKA_CFG_* and CLUSTER_ID as Kafka's container images do, and format empty log directories. The
    /// variables override the file.
    #[arg(long)]
    from_env: bool,
    /// With --from-env: the value of a key that neither the file nor a variable sets.
    #[arg(long, value_name = "KEY=VALUE", requires = "from_env")]
    default: Vec<String>,
    /// Log level: error, warn, info, debug, trace, or a filter such as `info,broker=debug`.
    #[arg(long, default_value = "info", value_name = "FILTER")]
    log: String,
    /// Check the configuration, ports and log directories, try the logins and the object store, report what a start would
    /// do, and exit. Nothing is changed.
    #[arg(long)]
    check: bool,
    /// With --check: contact no server.
    #[arg(long, requires = "check")]
    offline: bool,
    /// With --check: print the result as one JSON document.
    #[arg(long, requires = "check")]
    json: bool,
    /// Stop as on SIGTERM when standard input ends. `vltava dev cluster` starts its nodes with this.
    #[arg(long, hide = true)]
    stop_on_eof: bool,
}

impl Serve {
    /// A node with this file and these pairs on top, for `kafka-server-start`.
    pub fn of(file: PathBuf, set: Vec<String>) -> Serve {
        Serve {
            file: Some(file),
            set,
            from_env: false,
            default: Vec::new(),
            log: "info".to_owned(),
            check: false,
            offline: false,
            json: false,
            stop_on_eof: false,
        }
    }

    fn options(&self) -> Result<(ServerOptions, Vec<Warning>), Failure> {
        if self.from_env {
            return environment::load(self.file.as_deref(), &self.set, &self.default);
        }
        let (mut settings, mut warnings) = config_file::load(self.file.as_deref(), &self.set)?;
        if self.file.is_none() {
            let defaults = services::default_listeners(&settings);
            (settings, _) = config_file::load(None, &self.set.iter().cloned().chain(defaults).collect::<Vec<_>>())?;
        }
        warnings.extend(environment::ignored(&settings));
        let file = self.file.as_deref().map(|file| std::path::absolute(file).unwrap_or_else(|_| file.to_owned()));
        let config_argument = file.map(|file| file.display().to_string()).unwrap_or_default();
        let formats_itself = self.file.is_none();
        Ok((ServerOptions { formats_itself, config_argument, ..ServerOptions::new(settings) }, warnings))
    }

    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let (options, mut warnings) = self.options()?;
        let settings = options.settings.clone();
        services::check_features(&settings)?;
        warnings.extend(settings.held_down());
        warnings.extend(settings.internal_topics_warning());
        if self.check {
            return Ok(check::run(&options, self.file.as_deref(), &warnings, self.offline)?.print(self.json)?);
        }
        // These may explain a start that fails or never ends, so they do not wait for the start page.
        let doubts = warnings.extract_if(.., |warning| matches!(warning, Warning::Doubtful { .. }));
        doubts.for_each(|warning| terminal::warn(&warning.to_string()));
        java_warnings(settings.store().as_ref()).iter().for_each(|warning| terminal::warn(warning));
        let loggers = Loggers::start(&self.log)?;
        let poll = Duration::from_micros(settings.get_long("vltava.idle.poll.us").unsigned_abs());
        let runtime = runtime::serving_threads("vltava", settings.most_threads(), poll)?;
        let result = runtime.block_on(async {
            let options = ServerOptions { loggers, ..options };
            // Before the node says that it is up: whoever has heard that may stop it.
            let mut signals = StopSignals::listen()?;
            if self.stop_on_eof {
                parent::stop_on_eof()?;
            }
            // On a task of its own, because a long recovery must not keep a signal waiting.
            let (cancel, cancelled) = tokio::sync::oneshot::channel::<()>();
            let mut starting = tokio::spawn(Server::start_unless(options, async { drop(cancelled.await) }));
            let server = tokio::select! {
                server = &mut starting => server??,
                () = signals.any() => {
                    drop(cancel);
                    // It may have served somebody already, and stops cleanly then; unless that takes long, or somebody insists.
                    tokio::select! {
                        server = &mut starting => {
                            if let Some(server) = server?? {
                                server.stop().await.map_err(Failure::new)?;
                            }
                        }
                        () = signals.any() => {}
                        () = tokio::time::sleep(LONGEST_START) => {}
                    }
                    return Ok(());
                }
            };
            let Some(server) = server else { return Ok(()) };
            if self.from_env {
                terminal::tell(environment::STARTED_LINE);
            }
            // Only a node without a file and without the environment's keys turns services on by itself.
            let is_set = |key: &str| self.set.iter().any(|pair| pair.split('=').next().map(str::trim) == Some(key));
            let is_requested = |key: &str| self.file.is_some() || self.from_env || is_set(key);
            let services = services::Services::start(&server, &settings, self.file.as_deref(), is_requested);
            start_page::print(&server, &settings, &warnings, &services.addresses);
            if let Some(store) = server.store().filter(|_| settings.store().is_some_and(|it| !it.uses_environment)) {
                tokio::spawn(store_keys::keep_renewed(self.clone(), store.clone()));
            }
            let stopped = until_stopped(&server, &mut signals).await;
            services.stop().await;
            server.stop().await.map_err(Failure::new)?;
            stopped
        });
        runtime.shutdown_timeout(Duration::from_secs(2));
        result.map(|()| ExitCode::SUCCESS).map_err(|failure| {
            // The failure names only the first file that the node could not use.
            let problems = ownership::problems(&settings);
            if problems.is_empty() {
                failure
            } else {
                Failure::all(std::iter::once(failure.to_string()).chain(problems))
            }
        })
    }
}

/// Waits for a signal (fine) or for the node's failure (not fine).
async fn until_stopped(server: &Server, signals: &mut StopSignals) -> Result<(), Failure> {
    tokio::select! {
        biased;
        () = signals.any() => {}
        reason = server.failed() => return Err(Failure::new(format!("the node stopped after a fatal error: {reason}"))),
    }
    terminal::note("stopping…");
    Ok(())
}
