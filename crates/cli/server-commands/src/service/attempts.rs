//! The logins and object store accesses that `--check` tries out when it validates a configuration, because only a
//! server can judge them. An unreachable server is a warning: it may be started later. A rejection is an error.

use std::fmt::Display;
use std::pin::Pin;
use std::time::Duration;

use bucket_client::{Store, StoreConfig};
use http_server::access::HttpSettings;
use serde_json::{Value, json};
use terminal::output::Report;
use vltava_client::{ConnectError, ConnectFailure};

use super::exposure;
use super::store_access::{self, Writes};

/// The timeout of each attempt. They all run at once.
const TIMEOUT: Duration = Duration::from_secs(8);
pub(crate) const SOFTWARE_NAME: &str = "vltava-check";

/// The outcome of one attempt. A variant's text is the cause.
pub(crate) enum Verdict {
    Passed,
    Unreachable(String),
    Rejected(String),
    /// The attempt has not written to an object store, because that belongs to another cluster.
    Skipped(String),
}

impl Verdict {
    pub(crate) fn failure(cause: impl Display, is_retriable: bool) -> Verdict {
        if is_retriable { Verdict::Unreachable(cause.to_string()) } else { Verdict::Rejected(cause.to_string()) }
    }

    /// The verdict for a login. An error that a retry could resolve counts as unreachable, and any other as a
    /// rejection.
    pub(crate) fn of_login<T>(result: Result<T, ConnectError>) -> Verdict {
        let Err(error) = result else { return Verdict::Passed };
        // `is_final` marks the failures that a retry cannot resolve. It includes a peer that does not speak the Kafka
        // protocol, but that is only a warning here. So is a server that closes the connection at once, which may be
        // overloaded.
        Verdict::failure(&error, !error.reason.is_final() || matches!(error.reason, ConnectFailure::NotKafka(_)))
    }
}

type Work = Pin<Box<dyn Future<Output = Verdict> + Send>>;

/// The attempts to make, each with what it tries.
#[derive(Default)]
pub(crate) struct Attempts(Vec<(String, Work)>);

impl Attempts {
    /// Adds an attempt, unless there is already one with this subject, which is its name in the report.
    pub(crate) fn add(&mut self, subject: String, work: impl Future<Output = Verdict> + Send + 'static) {
        if self.0.iter().all(|(known, _)| *known != subject) {
            self.0.push((subject, Box::pin(work)));
        }
    }

    /// Adds a login for each connection that a service needs. `servers` take the place of its `bootstrap.servers`.
    pub(crate) fn add_login(&mut self, http: &HttpSettings, servers: Vec<String>) {
        for mut check in http.login_checks() {
            // A connection to other brokers than the service's own keeps its servers.
            if check.client.bootstrap_servers == http.cluster().bootstrap_servers {
                check.client.bootstrap_servers.clone_from(&servers);
            }
            let address = check.client.bootstrap_servers.join(",");
            let subject = format!("{} of the {} service at {address}", check.purpose, http.service().name());
            self.add(subject, async move { Verdict::of_login(check.run(SOFTWARE_NAME).await) });
        }
    }

    /// Asks the cluster whether a service that admits anyone on the network may do so: it may not if the brokers
    /// restrict their clients. `prefix` is the start of the service's keys, for the remedy.
    pub(crate) fn add_exposure(&mut self, http: &HttpSettings, prefix: String) {
        // A listener is accidental if it is reachable from the network without authentication, and no key declares it
        // open.
        let Some(listener) = http.accidental_listener() else { return };
        let subject = format!("whether {} may be open", listener.url());
        let http = http.clone();
        self.add(subject, async move {
            match exposure::in_cluster(&http, &prefix).await {
                Ok(problem) => problem.map_or(Verdict::Passed, Verdict::Rejected),
                // A failed request proves nothing, so it counts as unreachable.
                Err(error) => Verdict::failure(error, true),
            }
        });
    }

    /// Tries to read and to write the store of a service's own process.
    pub(crate) fn add_store(&mut self, config: &StoreConfig) {
        self.add_store_that(config, Writes::Always);
    }

    /// Tries to read a store, and to write it if `writes` says that the process would.
    pub(crate) fn add_store_that(&mut self, config: &StoreConfig, writes: Writes) {
        let store = match Store::open(config) {
            Ok(store) => store,
            Err(error) => {
                // A URL that cannot be read may contain a secret, so the subject omits it.
                let verdict = Verdict::Rejected(error.to_string());
                return self.add("the keys of an object store".to_owned(), std::future::ready(verdict));
            }
        };
        self.add(format!("the object store {}", store.url()), store_access::try_out(store, writes));
    }

    /// Runs all attempts at once, and collects their verdicts in the order in which they were added.
    pub(crate) async fn run(self) -> Findings {
        let spawn = |(subject, work)| (subject, tokio::spawn(tokio::time::timeout(TIMEOUT, work)));
        let mut findings = Findings::default();
        // Collecting spawns every task before the first one is awaited.
        for (subject, running) in Vec::from_iter(self.0.into_iter().map(spawn)) {
            // `None` stands for a timeout or a panic.
            let verdict = running.await.ok().and_then(Result::ok);
            let verdict = verdict.unwrap_or_else(|| Verdict::Unreachable(format!("no response within {TIMEOUT:?}")));
            let result = match verdict {
                Verdict::Passed => "ok",
                Verdict::Unreachable(cause) => {
                    findings.warnings.push(format!("cannot try {subject}: {cause}"));
                    "unreachable"
                }
                Verdict::Skipped(cause) => {
                    findings.warnings.push(format!("did not try to write to {subject}: {cause}"));
                    "skipped"
                }
                Verdict::Rejected(cause) => {
                    findings.add_error(subject.clone(), cause);
                    "rejected"
                }
            };
            findings.results.push((subject, result));
        }
        findings
    }
}

/// The results of the checks whose failure would not keep the process from starting.
#[derive(Default)]
pub(crate) struct Findings {
    results: Vec<(String, &'static str)>,
    pub(crate) warnings: Vec<String>,
    /// Each with its subject.
    pub(crate) errors: Vec<(String, String)>,
    /// Whether an error is among the warnings.
    has_downgraded_error: bool,
}

/// Whether systemd has started this very process. Other processes inherit its variables, such as those in a terminal.
fn is_child_of_systemd() -> bool {
    let parent = std::os::unix::process::parent_id();
    // Only `systemd --user` sets this.
    let is_user_manager = std::env::var_os("MANAGERPID").is_some_and(|id| id == *parent.to_string());
    // systemd sets `INVOCATION_ID` for a unit, and the system's manager is process 1.
    std::env::var_os("INVOCATION_ID").is_some() && (parent == 1 || is_user_manager)
}

impl Findings {
    /// Records an error, or under systemd a warning. The systemd unit runs the check before each start, and there it
    /// must not stop a node that would start.
    pub(crate) fn add_error(&mut self, subject: String, message: String) {
        if is_child_of_systemd() {
            self.has_downgraded_error = true;
            self.warnings.push(format!("{subject}: {message}"));
        } else {
            self.errors.push((subject, message));
        }
    }

    /// One line for each attempt.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        self.results.iter().map(|(subject, result)| format!("  tried        {subject}: {result}"))
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.errors.is_empty() && !self.has_downgraded_error
    }

    /// The first words of a report.
    pub(crate) fn summary(&self) -> &'static str {
        if self.is_valid() { "The configuration is valid." } else { "The configuration has errors." }
    }

    /// Adds the attempts, warnings and errors to the report. An error makes its exit code 1. `warnings` are those of
    /// the rest of the check.
    pub(crate) fn add_to(self, report: &mut Report, warnings: Vec<String>) {
        for line in self.lines() {
            report.line(line);
        }
        let attempts = self.results.iter().map(|(subject, result)| json!({ "name": subject, "result": result }));
        report.set("attempts", attempts.collect::<Value>());
        report.set("warnings", [warnings, self.warnings].concat());
        for (subject, message) in self.errors {
            report.refuse("check", subject, message);
        }
    }
}
