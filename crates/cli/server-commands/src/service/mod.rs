//! How a service starts and stops, in a node or as its own process.
//!
//! In a node, reading a service's keys is a step of its own, which `vltava serve --check` runs too.
//!
//! An identity is the directory of certificates in `vltava.identity.dir`, and an `Expansion` holds the keys that a
//! service inherits from it. A condition is a named problem that is reported to the operator.

pub(crate) mod attempts;
pub(crate) mod certificates;
pub(crate) mod exposure;
pub(crate) mod identity;
pub(crate) mod log_filter;
pub(crate) mod store_access;

use std::fmt::Display;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::Duration;

use bucket_client::StoreConfig;
use config::Settings;
use http_server::access::{Expansion, HttpSettings, Service};
use observe::Loggers;
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::pairs::Pairs;
use terminal::{config_file, java_options, login_file, pairs};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use self::attempts::Attempts;
use self::exposure::NO_PREFIX;

/// The last line of a start page. `vltava dev cluster` waits for it.
pub(crate) const READY_LINE: &str = "Stop with Ctrl-C.";

/// What a service reports when its port is bound.
#[derive(Clone)]
pub(crate) struct Listening {
    /// Separated by commas.
    pub(crate) urls: String,
    pub(crate) requires_authentication: bool,
}

/// What a service in a node is configured from.
#[derive(Clone)]
pub(crate) struct Setup {
    /// The node's keys that begin with `vltava.NAME.`, without that prefix. `listeners` is the service's own listener.
    /// `bootstrap.servers` and `security.protocol` default to a listener of this node.
    pub(crate) properties: Pairs,
    /// The node's settings.
    pub(crate) node: Settings,
    /// The name and the bound address of each of the node's listeners.
    pub(crate) addresses: Vec<(String, SocketAddr)>,
    /// The services that have started before this one, by name.
    pub(crate) started: Vec<(&'static str, Listening)>,
    /// The file that the node's settings were read from.
    pub(crate) file: Option<PathBuf>,
}

impl Setup {
    /// The key that makes a service use this node's Schema Registry, if there is one.
    pub(crate) fn registry_url(&self) -> Option<(String, String)> {
        let (_, registry) = self.started.iter().find(|(name, _)| *name == "registry")?;
        Some(("schema.registry.url".to_owned(), registry.urls.replace("//0.0.0.0:", "//localhost:")))
    }
}

/// Connects a running service to its node.
pub(crate) struct Link {
    /// Takes the service's URLs, for the start page. Send them as soon as the port is bound.
    pub(crate) listening: mpsc::Sender<Listening>,
    /// Completes when the node stops.
    pub(crate) stop: oneshot::Receiver<()>,
}

/// Runs a service until `Link::stop` completes.
pub(crate) type Running = Pin<Box<dyn Future<Output = Result<(), Failure>>>>;

/// A service in a node whose keys are valid. It has bound no port, and has made no connection.
pub(crate) struct Configured {
    pub(crate) warnings: Vec<String>,
    pub(crate) http: HttpSettings,
    /// The object store that it uses.
    pub(crate) store: Option<StoreConfig>,
    /// See [`HttpService::directory`].
    pub(crate) directory: Option<PathBuf>,
    /// What it has inherited from the node's identity.
    pub(crate) expansion: Expansion,
    pub(crate) run: Box<dyn FnOnce(Link) -> Running>,
}

/// A service with an HTTP listener.
pub(crate) trait HttpService: Sized + 'static {
    type Config: 'static;
    /// Its name on the start page.
    const TITLE: &str;
    /// What its warnings begin with.
    const LABEL: &str = Self::TITLE;

    fn http(config: &Self::Config) -> &HttpSettings;
    fn store(_: &Self::Config) -> Option<StoreConfig> {
        None
    }
    /// A local directory that it must be able to write, or to create.
    fn directory(_: &Self::Config) -> Option<PathBuf> {
        None
    }
    /// The resource in whose name it reports conditions, if that is not its group.
    fn owner(_: &Self::Config) -> Option<conditions::Owner> {
        None
    }
    async fn start(config: Self::Config) -> Result<Self, Failure>;
    fn urls(&self) -> Vec<String>;
    /// What its own process does before it prints the start page. In a node, the first request does that.
    async fn load(&self) -> Result<(), Failure> {
        Ok(())
    }
    /// Completes if the service cannot continue.
    async fn failed(&mut self) -> Failure {
        std::future::pending().await
    }
    async fn stop(self);
}

fn labeled<S: HttpService>(warnings: &[impl Display]) -> Vec<String> {
    warnings.iter().map(|warning| format!("{}: {warning}", S::LABEL)).collect()
}

impl Configured {
    /// Wraps the configuration of a service of type `S`. Its `run` starts the service, reports its URLs, and waits
    /// until it fails or the node stops it.
    pub(crate) fn of<S: HttpService>(config: S::Config, warnings: &[impl Display]) -> Configured {
        let http = S::http(&config).clone();
        let store = S::store(&config);
        let directory = S::directory(&config);
        let requires_authentication = http.requires_authentication();
        let run = async move |link: Link| {
            let mut service = S::start(config).await?;
            // The node may have stopped waiting for the URLs.
            let _ = link.listening.send(Listening { urls: service.urls().join(", "), requires_authentication });
            tokio::select! {
                failure = service.failed() => return Err(failure),
                // The node drops the sender to stop the service.
                _ = link.stop => {}
            }
            service.stop().await;
            Ok(())
        };

        // Boxing hides the service's type, so that the node can treat all services alike.
        let run = Box::new(move |link| -> Running { Box::pin(run(link)) });
        Configured { warnings: labeled::<S>(warnings), http, store, directory, expansion: Expansion::default(), run }
    }
}

/// The keys of a service's own process. `variables` override the file, and the arguments of `--set` override both.
/// The expansion has those of the keys that are inherited from an identity.
pub(crate) fn read_properties(
    service: Service,
    file: Option<&Path>,
    variables: Pairs,
    set: &[String],
) -> Result<(Pairs, Expansion), Failure> {
    let (mut pairs, mut warnings) = file.map(pairs::with_warnings).transpose()?.unwrap_or_default();
    for (key, value) in variables.into_iter().chain(config_file::arguments("--set", set)?) {
        pairs::set(&mut pairs, &key, &value);
    }

    warnings.extend(config::comments_behind_values(&pairs));
    // This replaces the `${…}` variables of config providers, whose own keys are then removed.
    warnings.extend(pairs::look_up(&mut pairs)?);
    for warning in warnings.iter() {
        terminal::warn(&warning.to_string());
    }

    pairs.retain(|(key, _)| !config::is_about_providers(key));
    // The service's Kafka client gets its login from the JAAS file if the keys with its prefix have none.
    let inherits_unprefixed_keys = false;
    login_file::add_to_prefixed_client(&mut pairs, service.client_prefix(), inherits_unprefixed_keys)?;
    // Sizes and durations with units become plain numbers.
    let mut pairs = config::units::all_plain(pairs);
    let expansion = identity::expand(service, &mut pairs)?;
    Ok((pairs, expansion))
}

/// Runs `--check` for a service's own process, after its keys have been validated. The caller has printed
/// `warnings`, so they go only into the report's JSON. An error among the findings makes the report's exit code 1.
pub(crate) fn check(
    http: &HttpSettings,
    expansion: &Expansion,
    store: Option<StoreConfig>,
    warnings: Vec<String>,
) -> Result<Report, Failure> {
    // The attempts are the checks that contact other systems: the login at the cluster, whether the service is open
    // although the brokers restrict their clients, whether its identity is a super user, and access to the store.
    let mut attempts = Attempts::default();
    attempts.add_login(http, http.cluster().bootstrap_servers.clone());
    attempts.add_exposure(http, NO_PREFIX.to_owned());
    identity::add_attempt(&mut attempts, expansion);
    if let Some(store) = store {
        attempts.add_store(&store);
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let findings = runtime.block_on(attempts.run());
    // Dropping the runtime would wait for any DNS lookup that is still running on a blocking thread.
    runtime.shutdown_background();

    for warning in findings.warnings.iter() {
        terminal::warn(warning);
    }
    let mut report = Report::new();
    report.line(findings.summary());
    findings.add_to(&mut report, warnings);
    // This lists the keys that the service inherits from its identity. `shown` hides the secret among them.
    identity::describe(&expansion.shown(), &mut report);
    Ok(report)
}

/// The warnings about Java's options, for a process with this store.
pub(crate) fn java_warnings(store: Option<&StoreConfig>) -> Vec<String> {
    // Java's trust store does not apply to the store's client, which matters only if that uses the network.
    let is_remote = store.is_some_and(|store| !store.url.starts_with("file:"));
    java_options::warnings().into_iter().chain(java_options::store_warning().filter(|_| is_remote)).collect()
}

/// The threads and the log filter of a service's own process.
pub(crate) struct OwnProcess<'a> {
    pub(crate) thread_name: &'static str,
    pub(crate) max_threads: usize,
    pub(crate) log: &'a str,
    /// `--check`.
    pub(crate) only_checks: bool,
    pub(crate) expansion: Expansion,
}

impl OwnProcess<'_> {
    /// Runs a service until the process gets a signal.
    pub(crate) fn run<S: HttpService>(self, config: S::Config, warnings: &[impl Display]) -> Result<ExitCode, Failure> {
        let store = S::store(&config);
        let warnings = [labeled::<S>(warnings), java_warnings(store.as_ref())].concat();
        for warning in warnings.iter() {
            terminal::warn(warning);
        }
        if self.only_checks {
            if let Some(problem) = S::directory(&config).as_deref().and_then(store_access::unwritable) {
                return Err(Failure::new(problem));
            }
            let as_json = false;
            return Ok(check(S::http(&config), &self.expansion, store, warnings)?.print(as_json)?);
        }

        terminal::quick_build::note_unoptimized(&[S::TITLE]);
        let _loggers = Loggers::start(self.log)?;
        let no_busy_polling = Duration::ZERO;
        let runtime = runtime::serving_threads(self.thread_name, self.max_threads, no_busy_polling)?;
        let result = runtime.block_on(serve_alone::<S>(config, &self.expansion));
        runtime.shutdown_background();
        result.map(|()| ExitCode::SUCCESS)
    }
}

/// Starts a service in its own process, prints its start page, and runs it until it fails or a signal arrives.
async fn serve_alone<S: HttpService>(config: S::Config, expansion: &Expansion) -> Result<(), Failure> {
    let mut signals = StopSignals::listen()?;
    let http = S::http(&config).clone();
    // A service lends its permissions to its callers, so it must be neither a super user nor open by accident.
    let checks = async {
        identity::require_no_super_user(expansion).await?;
        exposure::require_harmless(&http, NO_PREFIX).await
    };
    // The steps that wait for the cluster can take any time, so a signal ends them.
    tokio::select! {
        biased;
        checked = checks => checked?,
        () = signals.any() => return Ok(()),
    }

    certificates::watch_alone(&http, S::owner(&config));
    let mut service = S::start(config).await?;
    tokio::select! {
        biased;
        loaded = service.load() => loaded?,
        () = signals.any() => return Ok(()),
    }

    let listeners: String = service.urls().iter().map(|url| format!("  listener {url}\n")).collect();
    terminal::tell(&format!("Vltava {} {}\n{listeners}\n{READY_LINE}\n", env!("CARGO_PKG_VERSION"), S::TITLE));
    let outcome = tokio::select! {
        failure = service.failed() => return Err(failure),
        failure = exposure::until_harmful(&http, NO_PREFIX) => Err(failure),
        () = signals.any() => Ok(()),
    };
    terminal::note("stopping…");
    service.stop().await;
    outcome
}

/// The signals that ask for a clean stop.
pub(crate) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    /// SIGHUP stops a process that writes to a terminal. Under `nohup` or a service manager it is ignored.
    stops_on_hangup: bool,
}

impl StopSignals {
    pub(crate) fn listen() -> std::io::Result<StopSignals> {
        Ok(StopSignals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            stops_on_hangup: std::io::stdout().is_terminal() || std::io::stderr().is_terminal(),
        })
    }

    /// Waits for the next signal that asks for a stop.
    pub(crate) async fn any(&mut self) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => break,
                _ = self.interrupt.recv() => break,
                Some(()) = self.hangup.recv() => match self.stops_on_hangup {
                    true => break,
                    false => terminal::note("SIGHUP is ignored; send SIGTERM to stop the process"),
                },
            }
        }
        // A terminal that closes can send SIGHUP twice, which must not cut the shutdown short.
        self.stops_on_hangup = false;
    }
}
