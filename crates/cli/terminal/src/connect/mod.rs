//! The flags that all cluster subcommands share: which cluster to connect to, and the output format.

pub mod settings;

use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tokio::runtime::Builder;
use vltava_client::{Admin, AdminConfig, ClientConfig, ConfigError, LongWait, Unknowns};

use crate::connect::settings::Settings;
use crate::exit::Failure;
use crate::output::Report;
use crate::pairs::{Pairs, default, value};
use crate::{login_file, parse, profiles, waiting};

/// A command that keeps waiting for an unreachable cluster reports the cause after this time.
const REPORT_AFTER: Duration = Duration::from_millis(500);
/// Shorter than Kafka's default of a minute, because a person is waiting.
pub const DEFAULT_TIMEOUT_MS: u64 = 15_000;

/// Connection and output options.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Cluster and output")]
pub struct Connect {
    /// Bootstrap brokers, separated by commas [default: localhost:9092].
    #[arg(short = 'b', long, visible_alias = "brokers", global = true, value_name = "HOST:PORT")]
    pub bootstrap_server: Option<String>,
    /// Bootstrap controllers to connect to instead of brokers, separated by commas.
    #[arg(long, global = true, value_name = "HOST:PORT", conflicts_with = "bootstrap_server")]
    pub bootstrap_controller: Option<String>,
    /// A file with Kafka client properties.
    #[arg(long, global = true, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// A client setting, by its Java or librdkafka name; may be repeated.
    #[arg(short = 'X', value_name = "KEY=VALUE", global = true, value_parser = parse::setting)]
    pub setting: Vec<(String, String)>,
    /// Use this saved profile; see `vltava profile`.
    #[arg(long, global = true, value_name = "NAME", value_parser = profiles::name)]
    pub profile: Option<String>,
    /// Timeout for requests to the cluster, in milliseconds or with a unit [default: 15s].
    #[arg(long, global = true, value_name = "MS", value_parser = parse::millis_from::<100>)]
    pub timeout_ms: Option<u64>,
    /// Print the result as one JSON document.
    #[arg(long, global = true)]
    pub json: bool,
    /// Kafka's tools use neither profiles nor `VLTAVA_*` variables.
    #[arg(skip)]
    pub is_kafka_tool: bool,
    /// True if the command deletes or overwrites something. It then names a cluster that the current profile chose.
    #[arg(skip)]
    pub is_destructive: bool,
}

impl Connect {
    /// Runs a subcommand against the cluster and prints its report, which names every read that has failed.
    pub fn run(&self, verb: impl AsyncFnOnce(Admin) -> Result<Report, Failure>) -> Result<ExitCode, Failure> {
        let report = block_on(async {
            // A recording client collects its failed reads, and `read_by` hands them to the report.
            let admin = self.admin()?.recording(&Unknowns::default());
            Ok(verb(admin.clone()).await?.read_by(&admin))
        })?;
        Ok(report.print(self.json)?)
    }

    /// An admin of the cluster. Must be called within a runtime.
    pub fn admin(&self) -> Result<Admin, Failure> {
        let mut settings = self.settings(&[])?;
        default(&mut settings.pairs, "default.api.timeout.ms", &DEFAULT_TIMEOUT_MS.to_string());
        let (config, warnings) =
            AdminConfig::from_properties(settings.pairs.clone()).map_err(|error| self.explain(&error))?;
        settings.warn(&warnings);
        settings.start_admin(config)
    }

    /// The library's errors name keys. If a key came from a flag, this names the flag instead.
    pub fn explain(&self, error: &ConfigError) -> Failure {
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
    pub fn settings(&self, more: &[(String, String)]) -> Result<Settings, Failure> {
        let mut settings = Settings::of(self, more)?;
        // A SASL client without a login gets the one from the section `KafkaClient` of the JAAS file.
        login_file::add_to_client(&mut settings.pairs)?;
        // If the command is denied something, the advice at its end connects with these settings to find the principal.
        crate::denials::set_connection(&settings.pairs);
        // The client library then prints the causes of its long retries.
        LongWait::report_to(waiting::report);
        Ok(settings)
    }

    /// The keys and values of [`Connect::settings`].
    pub fn pairs(&self) -> Result<Pairs, Failure> {
        Ok(self.settings(&[])?.pairs)
    }
}

impl Settings {
    /// An admin beside a producer or a consumer, whose configuration was read from these settings.
    pub fn admin(&self, client: ClientConfig) -> Result<Admin, Failure> {
        let configured = value(&self.pairs, "default.api.timeout.ms").and_then(|text| text.parse().ok());
        let timeout = Duration::from_millis(configured.unwrap_or(DEFAULT_TIMEOUT_MS));
        self.start_admin(AdminConfig::new(client).api_timeout(timeout))
    }

    /// Creates the admin client, and applies `--timeout-ms` to its calls. Must be called within a runtime.
    fn start_admin(&self, config: AdminConfig) -> Result<Admin, Failure> {
        let admin = Admin::new(config)?;
        // `is_patient` means that the user has set a timeout, either `timeout_ms` or a client property such as
        // `default.api.timeout.ms`. The command then retries a closed port for that long, and should say why it waits.
        // Otherwise it gives up after half a second, and its error has the cause.
        if self.is_patient {
            warn_while_unreachable(&admin);
        }
        Ok(match self.timeout_ms {
            Some(timeout_ms) => admin.within(Duration::from_millis(timeout_ms)),
            None => admin,
        })
    }
}

/// Prints the cause once if no bootstrap address accepts connections. Must be called within a runtime.
pub fn warn_while_unreachable(admin: &Admin) {
    let failure = admin.bootstrap_failure();
    tokio::spawn(async move {
        tokio::time::sleep(REPORT_AFTER).await;
        if let Some(cause) = failure.await {
            waiting::report(&cause.to_string());
        }
    });
}

/// Runs a future on a runtime of this thread alone.
pub fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    run_on(&mut Builder::new_current_thread(), Box::pin(work))
}

/// Runs a future on a runtime with workers, so that a producer's or consumer's tasks continue while it waits for a pipe
/// or a terminal.
pub fn block_on_workers<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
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
