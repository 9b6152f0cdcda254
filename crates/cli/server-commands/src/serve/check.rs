//! `vltava serve --check`: what a start would do, or why it would fail.

use std::path::Path;

use broker::{DirectoryPreview, Preview, ServerOptions, StartError, preview_beside};
use config::Warning;
use serde_json::{Value, json};
use storage::DirectoryError;
use terminal::exit::Failure;
use terminal::output::Report;

use super::{logins, ownership, roles, services};
use crate::service::attempts::{Attempts, Findings};
use crate::service::{exposure, java_warnings, store_access};

const ONLY_IN_USE: &str = "the node cannot start until these ports and directories are free; all other checks passed";

/// The flags that change the check.
#[derive(Clone, Copy)]
pub(super) struct Flags {
    /// No server is contacted.
    pub(super) is_offline: bool,
    /// A running node's ports and directories are no errors.
    pub(super) may_be_running: bool,
}

/// Exit code 0 means that a start would succeed as things are now, provided that the controller quorum accepts the
/// node, that each service would start and none is open by accident, and that no server has rejected a request.
pub(super) fn run(
    options: &ServerOptions,
    file: Option<&Path>,
    warnings: &[Warning],
    flags: Flags,
) -> Result<Report, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let report = runtime.block_on(check(options, file, warnings, flags));
    // A host name that is still being looked up must not keep the program.
    runtime.shutdown_background();
    report
}

/// Runs the checks and builds the report. Warnings go to standard error at once, and into the JSON document.
/// `file` is the configuration file, if there is one, and `warnings` are those about the configuration.
async fn check(
    options: &ServerOptions,
    file: Option<&Path>,
    warnings: &[Warning],
    flags: Flags,
) -> Result<Report, Failure> {
    let settings = &options.settings;
    // This reads the keys of the services that the node would run, such as the console, and starts none of them.
    let checked = services::check(settings, file);
    let mut printed_warnings: Vec<String> = warnings.iter().map(Warning::to_string).collect();
    // These name the Java security options in the environment, as set for Apache Kafka, that have no effect here.
    printed_warnings.extend(java_warnings(settings.store().as_ref()));
    printed_warnings.extend(checked.warnings);
    // These name the files in the log directories that another user owns and this one cannot read or write.
    printed_warnings.extend(ownership::problems(settings));
    for warning in printed_warnings.iter() {
        terminal::warn(warning);
    }
    // Opening the object store only validates its configuration, so the client is dropped.
    settings.store().as_ref().map(bucket_client::Store::open).transpose()?;

    // The preview is what a start would do. `preview_beside` can run beside a running node: it adds the ports and
    // directories that another process holds to `in_use`, and continues with the other checks.
    let mut in_use = Vec::new();
    let preview = preview_beside(options, &mut in_use).await;
    let preview = preview.map_err(|error| Failure::all(in_use.iter().chain([&error])))?;
    for warning in preview.warnings.iter() {
        terminal::warn(warning);
    }
    printed_warnings.extend(preview.warnings.iter().cloned());

    // Some settings, such as credentials, only a server can judge, so the check makes trial logins and requests. The
    // last argument says that the node seems to be running, so that it can be contacted too.
    let attempts = if flags.is_offline {
        Attempts::default()
    } else {
        logins::attempts(settings, &preview, &checked.services, !in_use.is_empty())
    };
    let mut findings = attempts.run().await;

    let mut failures = checked.failures;
    // A running node holds its services' ports too, so they are tried only if nothing is in use. A node without a
    // configuration file starts without the registry, the console or the proxy if that default port is taken, so those
    // ports count only with a file.
    if in_use.is_empty() {
        failures.extend(services::port_failures(&checked.services, file.is_some()));
    }
    // A service may have a local directory, which it must be able to write or to create.
    for service in &checked.services {
        let problem = service.directory.as_deref().and_then(store_access::unwritable);
        failures.extend(problem.map(|problem| (service.http.service().name(), problem)));
    }
    for (name, cause) in failures {
        findings.add_error(format!("the {name} service"), format!("it would not start: {cause}"));
    }

    // A service must not be open to anyone on the network while the node restricts its own clients.
    for service in &checked.services {
        if let Some(problem) = exposure::in_node(&service.http, settings) {
            findings.add_error(format!("the {} service", service.http.service().name()), problem);
        }
    }
    for warning in findings.warnings.iter() {
        terminal::warn(warning);
    }

    // A running node locks its directories. If none is locked, the ports in use belong to some other process.
    let is_running = in_use.iter().any(|error| matches!(error, StartError::Directory(DirectoryError::Locked(_))));
    let is_expected = flags.may_be_running && is_running;
    // The node could not start now, so there is no report. What was found goes to standard error with the failure.
    if !in_use.is_empty() && !is_expected {
        for line in findings.lines() {
            terminal::note(line.trim());
        }
        let errors = findings.errors.iter().map(|(subject, message)| format!("{subject}: {message}"));
        let conclusion = findings.is_valid().then(|| ONLY_IN_USE.to_owned());
        return Err(Failure::all(in_use.iter().map(ToString::to_string).chain(errors).chain(conclusion)));
    }

    let mut report = Report::new();
    describe(&preview, options, &findings, &mut report);
    if is_expected {
        report.line("  running      the node holds its directories, so ports that are in use were not tried");
    }
    report.set("running", is_expected);
    findings.add_to(&mut report, printed_warnings);
    Ok(report)
}

/// Adds what a start would do to the report: its listeners, directories, store, cluster, roles and limits.
fn describe(preview: &Preview, options: &ServerOptions, findings: &Findings, report: &mut Report) {
    let settings = &options.settings;
    report.line(format!("{} `vltava serve` would", findings.summary()));

    let mut listeners = Vec::new();
    for (name, address) in &preview.listeners {
        report.line(format!("  listen       {address} ({name})"));
        listeners.push(json!({ "name": name, "address": address.to_string() }));
    }
    if let Some(metrics) = preview.metrics {
        report.line(format!("  metrics      http://{metrics}/metrics"));
    }

    let mut directories = Vec::new();
    for (path, found) in &preview.directories {
        let (state, space, failure) = match found {
            DirectoryPreview::There(Some(space)) => {
                // The shifts convert bytes to GiB.
                (format!("{} GiB free of {}", space.available >> 30, space.total >> 30), Some(space), None)
            }
            DirectoryPreview::There(None) => ("free space unknown".to_owned(), None, None),
            DirectoryPreview::Missing => ("would be created".to_owned(), None, None),
            DirectoryPreview::Offline(reason) => ("would be offline".to_owned(), None, Some(reason)),
        };
        report.line(format!("  data         {} ({state})", path.display()));
        directories.push(json!({
            "path": path.display().to_string(),
            "available_bytes": space.map(|space| space.available),
            "total_bytes": space.map(|space| space.total),
            "offline": failure,
        }));
    }

    if let Some(store) = settings.store() {
        report.line(format!("  store        {}; `vltava store check` tests it in depth", store.url));
        report.set("store", store.url);
    }

    let node = settings.node_id();
    // Without a stored cluster id, a start formats the directories: with the id that `--from-env` gives, or a new one.
    match (&preview.cluster_id, &options.initial_format) {
        (Some(cluster), _) => report.line(format!("  cluster      {cluster} (node {node})")),
        (None, Some(format)) => {
            report.line(format!(
                "  cluster      {} (node {node}): the directories would be formatted",
                format.cluster_id
            ));
        }
        (None, None) => report.line(format!("  cluster      new: the directories would be formatted (node {node})")),
    }
    report.line(format!("  roles        {}", roles::names(settings).join(",")));
    if let Some(quorum) = roles::quorum(settings) {
        report.line(format!("  quorum       {quorum}"));
    }
    report.line(format!("  memory       {}", super::start_page::memory(settings)));
    let mode = settings.get_str("vltava.durability");
    if settings.is_broker() {
        report.line(format!("  durability   {mode}: {}", super::start_page::durability(mode)));
    }

    report.set("listeners", Value::Array(listeners));
    report.set("metrics", preview.metrics.map(|metrics| metrics.to_string()));
    report.set("directories", Value::Array(directories));
    report.set("cluster_id", preview.cluster_id.clone());
    report.set("node_id", node);
    report.set("roles", roles::names(settings));
    report.set("controllers", roles::controllers(settings));
    report.set("memory_bytes", settings.get_long("vltava.memory.bytes"));
    report.set("durability", mode);
}
