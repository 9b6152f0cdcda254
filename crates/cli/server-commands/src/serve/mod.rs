//! `vltava serve [FILE] [--set KEY=VALUE]…`: a node, until Ctrl-C or SIGTERM.

mod addresses;
mod bridge;
#[cfg(feature = "registry")]
mod broker_registry;
mod check;
#[cfg(feature = "console")]
mod console;
mod environment;
mod identity;
mod local;
mod logins;
mod ownership;
mod parent;
pub(crate) mod ports;
pub(crate) mod roles;
pub(crate) mod services;
mod start_page;
mod store_keys;
mod temporary;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use broker::{Server, ServerOptions, StartError};
use clap::Args;
use config::{Settings, Warning};
use observe::Loggers;
use terminal::config_file;
use terminal::exit::Failure;

use self::local::Local;
use self::temporary::TemporaryDirectory;
use crate::service::{StopSignals, java_warnings, log_filter};
pub(crate) use environment::{keys_of_environment, load as load_environment};

/// How long a node that gets a stop signal during its start may take to start and then stop cleanly.
const LONGEST_START: Duration = Duration::from_secs(5);

/// Start a node: a broker, a controller, or both.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:
  vltava serve                                   a node on localhost:9092, data in ./vltava-data
  vltava serve server.properties                 a node with Apache Kafka's configuration file
  vltava serve --from-env                        a node with the KAFKA_* variables of Kafka's images
  vltava serve --set log.dirs=/data --set num.partitions=8
  vltava serve --port 19092                      another node, with its console on localhost:19080
  vltava serve --temporary                       a node for a test, on free ports
  vltava serve --container-host host.docker.internal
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
    /// Log level: error, warn, info, debug, trace, or a filter such as `info,broker=debug` [default: info, or warn with
    /// --temporary and on a terminal without a file].
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Check the configuration, ports and log directories, try the logins and the object store, report what a start would
    /// do, and exit. No data is changed.
    #[arg(long)]
    check: bool,
    /// With --check: contact no server.
    #[arg(long, requires = "check")]
    offline: bool,
    /// With --check: the node may be running, as before a restart, so its own ports and directories are no errors.
    #[arg(long, requires = "check")]
    running: bool,
    /// Print the node's addresses as one line of JSON when it is ready, or the result of --check as one JSON document.
    #[arg(long)]
    json: bool,
    /// Stop as on SIGTERM when standard input ends. `vltava dev cluster` starts its nodes with this.
    #[arg(long, hide = true)]
    stop_on_eof: bool,
    #[command(flatten)]
    local: Local,
    /// The log directory of --temporary, once it exists.
    #[arg(skip)]
    temporary_data: Option<PathBuf>,
}

impl Serve {
    /// A node with this file and these pairs on top, for `kafka-server-start`.
    pub fn of(file: PathBuf, set: Vec<String>) -> Serve {
        Serve {
            file: Some(file),
            set,
            from_env: false,
            default: Vec::new(),
            log: None,
            check: false,
            offline: false,
            running: false,
            json: false,
            stop_on_eof: false,
            local: Local::default(),
            temporary_data: None,
        }
    }

    /// The node's options from the variables, the file or the flags, and the warnings about them.
    fn options(&self) -> Result<(ServerOptions, Vec<Warning>), Failure> {
        if self.from_env {
            return environment::load(self.file.as_deref(), &self.set, &self.default);
        }
        let (settings, mut warnings) = match &self.file {
            Some(file) => config_file::load(Some(file), &self.set)?,
            None => self.settings_without_file()?,
        };
        // Without `--from-env`, the `KAFKA_*` variables have no effect, so a warning names them.
        warnings.extend(environment::ignored(&settings));

        let file = self.file.as_deref().map(|file| std::path::absolute(file).unwrap_or_else(|_| file.to_owned()));
        let mut options = ServerOptions::new(settings);
        // Remedies in messages quote this argument, so its path must work from any directory.
        options.config_argument = file.map(|file| file.display().to_string()).unwrap_or_default();
        // A node without a file formats its empty directories for a new cluster of its own.
        options.formats_itself = !self.has_file();
        // The node starts without metrics if their port is in use, unless the operator has chosen that port.
        options.metrics_port_is_default |= !self.is_requested("vltava.metrics.listener");
        Ok((options, warnings))
    }

    /// The settings of a node without a file: the keys that its flags stand for, `--set`, and the default services.
    fn settings_without_file(&self) -> Result<(Settings, Vec<Warning>), Failure> {
        let load = |keys: &[(String, String)]| {
            config_file::load(None, &keys.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>())
        };
        let set = config_file::arguments("--set", &self.set)?;
        self.local.check(&set)?;

        // Which services are on depends on the node's other settings.
        let mut keys = self.local.keys(&set, self.temporary_data.as_deref());
        keys.extend(self.local.service_keys(&load(&keys)?.0));
        let (settings, mut warnings) = load(&keys)?;
        warnings.retain(|warning| self.is_requested(warning.key()));
        Ok((settings, warnings))
    }

    /// The environment's keys count as a file.
    fn has_file(&self) -> bool {
        self.file.is_some() || self.from_env
    }

    /// False if the key has a value only because a node without a file sets it itself.
    fn is_requested(&self, key: &str) -> bool {
        self.has_file() || self.set.iter().any(|pair| pair.split('=').next().map(str::trim) == Some(key))
    }

    fn explain(&self, error: StartError, settings: &Settings) -> Failure {
        if self.has_file() { error.into() } else { local::explain(error, settings, self.is_requested("listeners")) }
    }

    /// Prints the start page, or its line of JSON.
    fn announce(&self, server: &Server, settings: &Settings, warnings: &[Warning], services: &[(&str, String)]) {
        let container_host = self.local.container_host.as_deref();
        start_page::warn(server, settings, warnings);
        if !self.json && !self.local.temporary {
            return start_page::print(server, settings, services, container_host);
        }

        let line = addresses::json(server, settings, services, container_host);
        // A closed pipe means that the parent has ended, perhaps before `run` noted its process id, which
        // `parent::stop_without` would miss. `parent::stop` stops the node as SIGTERM does.
        if writeln!(std::io::stdout(), "{line}").is_err() && self.local.temporary {
            parent::stop();
        }
    }

    /// Runs the command.
    pub fn run(mut self) -> Result<ExitCode, Failure> {
        // A temporary node stops when this parent ends. Dropping `temporary` at the end deletes its directory.
        let parent = rustix::process::getppid();
        let temporary = self.local.temporary.then(TemporaryDirectory::create).transpose()?;
        self.temporary_data = temporary.as_ref().map(TemporaryDirectory::data);

        let (mut options, mut warnings) = self.options()?;
        // The certificates in `vltava.identity.dir` imply further keys, which this adds to the settings and returns.
        // `--check` prints these inherited keys.
        let inherited = identity::add_to_node(&mut options.settings)?;
        let settings = options.settings.clone();
        // A service, such as the Schema Registry or the console, runs inside the node as its client. This rejects the
        // keys of services that this build lacks.
        services::check_features(&settings)?;
        // The broker gets a client of the Schema Registry. The callback runs once the node's own registry listens.
        #[cfg(feature = "registry")]
        let on_registry_start = broker_registry::add_to_node(&mut options, &mut warnings);
        #[cfg(not(feature = "registry"))]
        let on_registry_start = None;

        // `held_down` warns of the limits that were lowered to fit the memory budget.
        warnings.extend(settings.held_down());
        warnings.extend(settings.internal_topics_warning());
        // A single node cannot create topics with a `default.replication.factor` above 1, so that gets a warning.
        let broker_count = 1;
        warnings.extend(
            roles::replication_warning(&settings, broker_count).filter(|_| !self.has_file() && is_alone(&settings)),
        );

        if self.check {
            let inherited = identity::inherited_keys(inherited, &settings, self.file.as_deref());
            let flags = check::Flags { is_offline: self.offline, may_be_running: self.running };
            let report = check::run(&options, self.file.as_deref(), &warnings, flags);
            // A check that fails has no report, so the inherited keys are printed directly.
            let mut report = report.inspect_err(|_| crate::service::identity::note(&inherited))?;
            crate::service::identity::describe(&inherited, &mut report);
            return Ok(report.print(self.json)?);
        }

        // Doubtful values are in force, but probably not what the operator meant. They may explain a start that fails
        // or never ends, so their warnings do not wait for the start page.
        let doubts = warnings.extract_if(.., |warning| matches!(warning, Warning::Doubtful { .. }));
        for warning in doubts {
            terminal::warn(&warning.to_string());
        }
        // These are about the JVM options in `KAFKA_OPTS` and similar variables that have no effect here.
        for warning in java_warnings(settings.store().as_ref()).iter() {
            terminal::warn(warning);
        }

        let filter = self.log.as_deref().or(self.local.temporary.then_some("warn"));
        // Without a filter, the level is `info`, or `warn` for a node without a file that logs to a terminal.
        let loggers = Loggers::start(log_filter::choose(filter, self.has_file()))?;
        // An idle worker thread busy-polls for at most `busy_poll`. The workers are divided among tokio runtimes, with
        // one runtime for every `workers_per_runtime` of them.
        let busy_poll = Duration::from_micros(settings.get_long("vltava.idle.poll.us").unsigned_abs());
        let workers_per_runtime = settings.get_long("vltava.runtime.min.workers").unsigned_abs() as usize;
        let runtimes = runtime::Runtimes::start("vltava", settings.most_threads(), workers_per_runtime, busy_poll)?;

        let result = runtimes.block_on(async {
            let options = ServerOptions { loggers, ..options };
            // Listen before the node reports that it is up, because a caller may send a signal right after that.
            let mut signals = StopSignals::listen()?;
            if self.stop_on_eof {
                parent::stop_on_eof()?;
            }
            if self.local.temporary {
                tokio::spawn(parent::stop_without(parent));
            }

            // On a task of its own, because a long recovery must not keep a signal waiting.
            // Dropping `cancel` stops a node that still waits for its cluster. The start then returns `None`.
            let (cancel, cancelled) = tokio::sync::oneshot::channel::<()>();
            let mut starting = tokio::spawn(Server::start_unless(options, async { drop(cancelled.await) }));
            let server = tokio::select! {
                server = &mut starting => server?.map_err(|error| self.explain(error, &settings))?,
                () = signals.any() => {
                    drop(cancel);
                    // The node may have served clients already, so it stops cleanly, unless that takes long or a second
                    // signal arrives.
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
                // Testcontainers waits for this line of Apache Kafka's log.
                terminal::tell(environment::STARTED_LINE);
            }
            // This reports expiring certificates of the node's services and clients.
            crate::service::certificates::watch_in_node(&server);
            let is_requested = |key: &str| self.is_requested(key);
            let services =
                services::Services::start(&server, &settings, self.file.as_deref(), is_requested, on_registry_start);
            self.announce(&server, &settings, &warnings, &services.addresses);
            // The task rereads the configuration at intervals, and gives changed credentials to the object store's
            // client. That cannot renew credentials that come from the environment.
            if let Some(store) =
                server.store().filter(|_| settings.store().is_some_and(|config| !config.uses_environment))
            {
                tokio::spawn(store_keys::keep_renewed(self.clone(), store.clone()));
            }

            let stopped = until_stopped(&server, &mut signals, self.local.temporary).await;
            services.stop().await;
            // After a fatal error the logs often cannot be closed either, which must not hide the cause.
            match (stopped, server.stop().await) {
                (Err(failure), Err(error)) => Err(Failure::all([failure.to_string(), error])),
                (stopped, closed) => stopped.and(closed.map_err(Failure::new)),
            }
        });

        runtimes.shutdown_timeout(Duration::from_secs(2));
        result.map(|()| ExitCode::SUCCESS).map_err(|failure| {
            // The failure names only the first unusable file, so list those that another user owns.
            let problems = ownership::problems(&settings);
            if problems.is_empty() {
                failure
            } else {
                Failure::all(std::iter::once(failure.to_string()).chain(problems))
            }
        })
    }
}

/// Whether the node is both broker and controller, and its configuration names no quorum.
fn is_alone(settings: &Settings) -> bool {
    settings.is_broker() && settings.is_controller() && roles::controllers(settings).is_empty()
}

/// Waits for a signal, which is a success, or for the node's failure.
async fn until_stopped(server: &Server, signals: &mut StopSignals, is_quiet: bool) -> Result<(), Failure> {
    tokio::select! {
        biased;
        () = signals.any() => {}
        reason = server.failed() => return Err(Failure::new(format!("the node stopped after a fatal error: {reason}"))),
    }
    if !is_quiet {
        terminal::note("stopping…");
    }
    Ok(())
}
