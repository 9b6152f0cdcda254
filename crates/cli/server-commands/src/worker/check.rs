//! `vltava connect check`: which configurations run in Vltava's worker, and which need Apache Kafka's.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};
use terminal::connect::block_on_workers;
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash};
use vltava_connect::{Assessment, Mode, assess_connectors};

use super::{connector_file, serve, trial};

/// The exit code if a configuration does not run natively, as for the checks of `vltava cluster`.
const CHECK_FAILED: u8 = 3;

/// Report which connector files run natively, and which need Apache Kafka's worker. It contacts nothing.
#[derive(Debug, Args)]
#[command(after_help = "The result is native, apache (a class or a feature exists only in Java) or invalid (a key must
change). The exit code is 3 unless all are native. `vltava connect try` also contacts a connector's system.

Examples:
  vltava connect check connectors/*.json
  vltava connect check sink.properties --worker worker.properties --json")]
pub(super) struct Check {
    /// Connector files: the JSON body of POST /connectors, a flat JSON object, or properties.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// A worker's properties, for its converters, subprocess connectors and exactly-once setting.
    #[arg(long, value_name = "FILE")]
    worker: Option<PathBuf>,
}

impl Check {
    pub(super) fn run(self, as_json: bool) -> Result<ExitCode, Failure> {
        // Without `--worker`, the worker has its defaults. The empty list means that no `KEY=VALUE` pair overrides them
        // or the file.
        let worker = serve::load(Mode::Distributed, self.worker, &[])?;

        let mut report = Report::new();
        let mut files = Vec::new();
        let mut configurations = Vec::new();
        for file in &self.files {
            match read(file) {
                Ok(properties) => {
                    files.push(file.display().to_string());
                    configurations.push(properties);
                }
                // The command goes on with the other files, and then ends with a failure.
                Err(failure) => report.refuse("file", file.display(), failure),
            }
        }

        // There is one assessment for each configuration, in the same order. It lists the keys that only Java supports,
        // the invalid ones, and warnings. `plugins` are the connectors of this build. The workers of `block_on_workers`
        // are Tokio's threads, not Connect's.
        let assessments =
            block_on_workers(async { Ok(assess_connectors(&worker, super::plugins(), &configurations).await?) })?;

        let mut table = Table::new(&["FILE", "RESULT", "CLASS"]);
        let mut documents = Vec::new();
        for ((file, properties), assessment) in files.iter().zip(&configurations).zip(&assessments) {
            let class = properties.get("connector.class");
            table.row([file.clone(), result(assessment).to_owned(), dash(class)]);
            documents.push(document(file, class, assessment));
        }
        report.table(&table, "no connectors");

        for (file, assessment) in files.iter().zip(&assessments) {
            for error in assessment.unsupported.iter().chain(&assessment.invalid) {
                report.line(format_args!("{file}: {error}"));
            }
            for (key, message) in &assessment.warnings {
                terminal::warn(&format!("{file}: `{key}`: {message}"));
            }
        }
        if assessments.iter().any(|assessment| !assessment.unsupported.is_empty()) {
            report.line("Apache Kafka's worker runs Java plug-ins against Vltava: see docs/how-to/apache-worker.md");
        }

        report.set("connectors", documents);
        // A file that cannot be read gives the exit code 1, which takes precedence.
        let has_failed_check =
            !report.has_failures() && assessments.iter().any(|assessment| result(assessment) != "native");
        let code = report.print(as_json)?;
        Ok(if has_failed_check { ExitCode::from(CHECK_FAILED) } else { code })
    }
}

fn read(file: &Path) -> Result<BTreeMap<String, String>, Failure> {
    if file.extension().is_some_and(|extension| extension == "yaml" || extension == "yml") {
        return Err(Failure::new("YAML is not read; convert the connector's keys to JSON or properties"));
    }
    trial::properties(&connector_file::read(file)?)
}

/// The word in the column RESULT. `apache` means that only Apache Kafka's worker can run the connector.
fn result(assessment: &Assessment) -> &'static str {
    match (assessment.unsupported.is_empty(), assessment.invalid.is_empty()) {
        (false, _) => "apache",
        (true, false) => "invalid",
        (true, true) => "native",
    }
}

fn document(file: &str, class: Option<&String>, assessment: &Assessment) -> Value {
    let [unsupported, invalid] = [&assessment.unsupported, &assessment.invalid].map(|errors| {
        errors.iter().map(|error| json!({ "key": error.key, "message": error.message })).collect::<Vec<_>>()
    });
    json!({
        "file": file, "class": class, "result": result(assessment), "unsupported": unsupported, "invalid": invalid,
        "warnings": assessment.warnings,
    })
}
