//! Which cluster a verb talks to, and how it answers: the flags that all verbs of the cluster share.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use config::{Properties, is_about_providers};
use tokio::runtime::Builder;
use vltava_client::config::with_java_names;
use vltava_client::{Admin, AdminConfig, ConfigError};

use crate::config_file::look_up;
use crate::exit::Failure;
use crate::output::{Report, terminal};
use crate::settings::{Pairs, Settings};
use crate::{input, login_file, parse, profile};

/// A command that keeps waiting for an unreachable cluster reports the cause after this time.
const REPORT_AFTER: Duration = Duration::from_millis(500);
/// A person waits; Kafka's default of a minute is for programs.
pub(crate) const DEFAULT_TIMEOUT_MS: u64 = 15_000;

/// Connection and output options.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Cluster and output")]
pub(crate) struct Connect {
    /// Bootstrap brokers, separated by commas [default: localhost:9092].
    #[arg(short = 'b', long, visible_alias = "brokers", global = true, value_name = "HOST:PORT")]
    pub(crate) bootstrap_server: Option<String>,
    /// Bootstrap controllers to connect to instead of brokers, separated by commas.
    #[arg(long, global = true, value_name = "HOST:PORT", conflicts_with = "bootstrap_server")]
    pub(crate) bootstrap_controller: Option<String>,
    /// A file with Kafka client properties.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) command_config: Option<PathBuf>,
    /// A client setting, by its Java or librdkafka name; may be repeated.
    #[arg(short = 'X', value_name = "KEY=VALUE", global = true, value_parser = parse::setting)]
    pub(crate) setting: Vec<(String, String)>,
    /// Use this saved profile; see `vltava profile`.
    #[arg(long, global = true, value_name = "NAME", value_parser = profile::store::name)]
    pub(crate) profile: Option<String>,
    /// Timeout for requests to the cluster, in milliseconds [default: 15000].
    #[arg(long, global = true, value_name = "MS")]
    pub(crate) timeout_ms: Option<u64>,
    /// Print the result as one JSON document.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Kafka's tools use neither profiles nor `VLTAVA_*` variables.
    #[arg(skip)]
    pub(crate) is_kafka_tool: bool,
}

impl Connect {
    /// Runs a verb against the cluster and prints its report.
    pub(crate) fn run(&self, verb: impl AsyncFnOnce(Admin) -> Result<Report, Failure>) -> Result<ExitCode, Failure> {
        let report = block_on(async { verb(self.admin()?).await })?;
        Ok(report.print(self.json)?)
    }

    /// An admin of the cluster. Must be called within a runtime.
    pub(crate) fn admin(&self) -> Result<Admin, Failure> {
        let mut settings = self.settings(&[])?;
        default(&mut settings.pairs, "default.api.timeout.ms", &DEFAULT_TIMEOUT_MS.to_string());
        let (config, warnings) =
            AdminConfig::from_properties(settings.pairs.clone()).map_err(|error| self.explain(&error))?;
        settings.warn(&warnings);
        let admin = Admin::new(config)?;
        if settings.is_patient {
            warn_while_unreachable(&admin);
        }
        Ok(match settings.timeout_ms {
            Some(timeout_ms) => admin.within(Duration::from_millis(timeout_ms)),
            None => admin,
        })
    }

    /// The library speaks of keys; what came from a flag is called by the flag's name.
    pub(crate) fn explain(&self, error: &ConfigError) -> Failure {
        let mut words = error.to_string();
        if self.bootstrap_server.is_some() {
            words = words.replace("`bootstrap.servers`", "--bootstrap-server");
        }
        if self.bootstrap_controller.is_some() {
            words = words.replace("`bootstrap.controllers`", "--bootstrap-controller");
        }
        Failure::usage(words)
    }

    /// The client's settings from all sources, with `more` on top.
    pub(crate) fn settings(&self, more: &[(String, String)]) -> Result<Settings, Failure> {
        let mut settings = Settings::of(self, more)?;
        login_file::add_to_client(&mut settings.pairs)?;
        Ok(settings)
    }

    /// The keys and values of [`Connect::settings`].
    pub(crate) fn pairs(&self) -> Result<Pairs, Failure> {
        Ok(self.settings(&[])?.pairs)
    }
}

/// Prints the cause once if no bootstrap address accepts connections. Must be called within a runtime.
pub(crate) fn warn_while_unreachable(admin: &Admin) {
    let failure = admin.bootstrap_failure();
    tokio::spawn(async move {
        tokio::time::sleep(REPORT_AFTER).await;
        if let Some(cause) = failure.await {
            terminal::warn(&format!("{cause} (still trying)"));
        }
    });
}

/// The settings of a client in a properties file, with what stands elsewhere.
pub(crate) fn client_properties(file: &Path) -> Result<Vec<(String, String)>, Failure> {
    let mut pairs = with_java_names(resolved(properties(file)?)?);
    login_file::add_to_client(&mut pairs)?;
    Ok(pairs)
}

/// Replaces the variables of config providers, and removes the providers' own keys.
pub(crate) fn resolved(mut pairs: Pairs) -> Result<Pairs, Failure> {
    look_up(&mut pairs)?.iter().for_each(|warning| terminal::warn(&warning.to_string()));
    pairs.retain(|(key, _)| !is_about_providers(key));
    Ok(pairs)
}

/// The settings in a properties file, as they are written there.
pub(crate) fn properties(file: &Path) -> Result<Vec<(String, String)>, Failure> {
    let bytes = read(file)?;
    let (pairs, warnings) = Properties::parse(&file.display().to_string(), &bytes)?.configuration();
    warnings.iter().for_each(|warning| terminal::warn(&warning.to_string()));
    Ok(pairs)
}

/// The bytes of a properties file, or of another small file that was named on the command line.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    input::bytes(file, config::MAX_FILE_BYTES)
}

/// Sets a key, whatever it was before.
pub(crate) fn set(pairs: &mut Vec<(String, String)>, key: &str, value: &str) {
    pairs.retain(|(name, _)| name != key);
    pairs.push((key.to_owned(), value.to_owned()));
}

/// Sets a key that was not set before.
pub(crate) fn default(pairs: &mut Vec<(String, String)>, key: &str, value: &str) {
    if !pairs.iter().any(|(name, _)| name == key) {
        set(pairs, key, value);
    }
}

/// Runs a future on a runtime of this thread alone.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    run_on(&mut Builder::new_current_thread(), Box::pin(work))
}

/// Runs a future where tasks go on while it waits for a pipe or a terminal: producers and consumers have some.
pub(crate) fn block_on_workers<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    run_on(Builder::new_multi_thread().worker_threads(1), Box::pin(work))
}

/// A subcommand's future. It is boxed so that tokio's scheduler is compiled once per result type, not per subcommand.
type Work<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + 'a>>;

fn run_on<T>(builder: &mut Builder, work: Work<'_, T>) -> Result<T, Failure> {
    let runtime = builder.enable_all().build()?;
    let outcome = runtime.block_on(work);
    // A host name that is still being looked up must not keep the program.
    runtime.shutdown_background();
    outcome
}
