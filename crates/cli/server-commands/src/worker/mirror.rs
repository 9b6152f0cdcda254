//! Runs a dedicated MirrorMaker process: one worker for each flow of an `mm2.properties`.
//!
//! A flow is the replication from one cluster to another.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use connectors::MirrorWorker;
use http_server::access::HttpSettings;
use observe::Loggers;
use serde_json::json;
use terminal::exit::Failure;
use terminal::pairs::properties;
use tokio::sync::watch;
use tokio::task::JoinSet;
use vltava_connect::{Mode, Worker, WorkerConfig, WorkerError};

use super::serve::{MAX_THREADS, parse};
use crate::service::exposure::NO_PREFIX;
use crate::service::{READY_LINE, StopSignals, exposure, java_warnings};

/// Runs the flows into `targets`, or all flows, until a signal arrives or a worker fails.
pub fn run(file: &Path, targets: &[String]) -> Result<ExitCode, Failure> {
    let mut pairs = properties(file)?;
    let clusters = pairs.iter().rfind(|(key, _)| key == "clusters").map(|(_, list)| list.clone()).unwrap_or_default();
    // Each cluster's client gets its login from the JAAS file, unless its own keys or those without a prefix have one.
    let inherits_unprefixed_keys = true;
    for alias in clusters.split(',') {
        terminal::login_file::add_to_prefixed_client(
            &mut pairs,
            &format!("{}.", alias.trim()),
            inherits_unprefixed_keys,
        )?;
    }

    let flows = connectors::mirror_workers(&pairs.into_iter().collect(), targets)?;
    if flows.is_empty() {
        return Err(Failure::new(format!("no flow writes to {}; change --clusters", targets.join(" or "))));
    }
    // These warnings are about JVM options in `KAFKA_OPTS` and similar variables. `None` means that the process uses no
    // object store.
    for warning in java_warnings(None).iter() {
        terminal::warn(warning);
    }

    let loggers = Loggers::start("info")?;
    let flows = flows.into_iter().map(|flow| Ok((configure(file, &flow, &loggers)?, flow)));
    let flows = flows.collect::<Result<Vec<_>, Failure>>()?;
    let no_busy_polling = Duration::ZERO;
    let runtime = runtime::serving_threads("connect", MAX_THREADS, no_busy_polling)?;
    let outcome = runtime.block_on(run_flows(flows));
    runtime.shutdown_background();
    outcome.map(|()| ExitCode::SUCCESS)
}

/// The configuration of a flow's worker.
fn configure(file: &Path, flow: &MirrorWorker, loggers: &Loggers) -> Result<WorkerConfig, Failure> {
    let pairs = flow.worker.clone().into_iter().collect();
    let mut config = parse(Mode::Distributed, pairs).map_err(|failure| failure.about(&flow.name))?;
    config.properties_file = Some(file.to_owned());
    config.loggers = loggers.clone();
    // A worker keeps connectors away from its key files and Kerberos credentials. MirrorMaker's connectors share them
    // with their worker, so they are allowed.
    config.connector_key_files = flow.key_files();
    let logins = flow.connectors.iter().flatten().filter(|(key, _)| key.ends_with("sasl.jaas.config"));
    config.connector_logins = logins.map(|(_, text)| text.clone()).collect();
    config.trusted_connectors = flow.connectors.iter().map(|connector| json!(connector).to_string()).collect();
    Ok(config)
}

/// Starts all workers, prints the start page, and stops them all at a signal or at the first failure.
async fn run_flows(flows: Vec<(WorkerConfig, MirrorWorker)>) -> Result<(), Failure> {
    let mut signals = StopSignals::listen()?;
    let mut started = Vec::new();
    let mut lines = String::new();
    // All flows share the certificates of the process, so one task reports their expiry. With `None`, it reports in
    // the name of the first worker's group.
    if let Some((config, _)) = flows.first() {
        crate::service::certificates::watch_alone(config.http(), None);
    }
    for (config, flow) in flows {
        let http = config.http().clone();
        tokio::select! {
            biased;
            checked = exposure::require_harmless(&http, NO_PREFIX) => checked.map_err(|it| it.about(&flow.name))?,
            () = signals.any() => return Ok(()),
        }
        let worker = Worker::start(config, super::plugins()).await;
        let worker = worker.map_err(|error| Failure::new(error).about(&flow.name))?;
        lines += &format!("  {}  {}\n", flow.name, worker.url());
        started.push((worker, flow, http));
    }
    // This prints a note only in a build with the Cargo profile `quick`, which leaves MirrorMaker unoptimized.
    terminal::quick_build::note_unoptimized(&["MirrorMaker"]);
    // The start page has each flow's REST URL, and ends with the line "Stop with Ctrl-C.".
    terminal::tell(&format!("Vltava MirrorMaker {}\n{lines}\n{READY_LINE}\n", env!("CARGO_PKG_VERSION")));

    let stop = watch::Sender::new(false);
    let mut running = JoinSet::new();
    for (worker, flow, http) in started {
        running.spawn(run_flow(worker, flow, http, stop.subscribe()));
    }
    // Before `stop` is set, `run_flow` ends only with a failure.
    let outcome = tokio::select! {
        Some(ended) = running.join_next() => Err(Failure::new(match ended {
            Ok(failure) => failure.unwrap_or_default(),
            Err(panic) => panic.to_string(),
        })),
        () = signals.any() => Ok(()),
    };
    terminal::note("stopping…");
    stop.send_replace(true);
    // A second signal ends the wait for the workers.
    tokio::select! {
        () = async { while running.join_next().await.is_some() {} } => outcome,
        () = signals.any() => Err(Failure::new("MirrorMaker was stopped before it had committed its offsets")),
    }
}

/// Runs one worker until `stop`. Returns its failure if it ends before that.
async fn run_flow(
    worker: Worker,
    flow: MirrorWorker,
    http: HttpSettings,
    mut stop: watch::Receiver<bool>,
) -> Option<String> {
    let failure = tokio::select! {
        error = create_and_watch(&worker, &flow) => Some(format!("{}: {error}", flow.name)),
        failure = exposure::until_harmful(&http, NO_PREFIX) => Some(format!("{}: {failure}", flow.name)),
        _ = stop.changed() => None,
    };
    worker.stop().await;
    failure
}

/// Creates the flow's connectors. It returns only if one is rejected or the worker fails.
async fn create_and_watch(worker: &Worker, flow: &MirrorWorker) -> WorkerError {
    for connector in &flow.connectors {
        if let Err(error) = worker.create_connector(json!(connector)).await {
            return error;
        }
    }
    worker.failed().await
}
