//! `vltava connect try`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use terminal::connect::block_on_workers;
use terminal::exit::Failure;
use terminal::output::Report;
use vltava_connect::{Mode, TrialStep, assess_connectors, try_connector};

use super::connector_file::ConnectorFile;
use super::show::cell;

/// Check a connector and show sample records after each transform. It needs no worker and writes nothing.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect try connector.json
  vltava connect try connector.json --records 10 --set transforms=mask
  vltava connect try sink.properties --worker worker.properties")]
pub(super) struct Try {
    #[command(flatten)]
    connector: ConnectorFile,
    /// The most records to show.
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=1000))]
    records: u16,
    /// A worker's properties, for its converters, config providers, allowed directories and client settings.
    #[arg(long, value_name = "FILE")]
    worker: Option<PathBuf>,
    /// The brokers that a sink reads from [default: the worker's, or localhost:9092].
    #[arg(short = 'b', long, visible_alias = "brokers", value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// How long to wait for records, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = terminal::parse::millis::<u32>)]
    timeout_ms: u32,
}

impl Try {
    /// Runs the connector in this process, and reports each sample record after each stage.
    pub(super) fn run(self) -> Result<Report, Failure> {
        let properties = properties(&self.connector.read()?)?;
        let servers = self.bootstrap_server.map(|servers| format!("bootstrap.servers={servers}"));
        // No worker starts. This only builds a worker's configuration from the file, if there is one, with `servers` as
        // an override.
        let worker = super::serve::load(Mode::Distributed, self.worker, servers.as_slice())?;
        let wait = Duration::from_millis(self.timeout_ms.into());
        // The future does nothing until it is awaited, after the configuration's warnings are printed.
        let trying = try_connector(&worker, super::plugins(), &properties, self.records.into(), wait);
        // `block_on_workers` runs this on a tokio runtime with a worker thread. Each sample is the list of one record's
        // steps.
        let samples = block_on_workers(async {
            // Only the warnings are used. `try_connector` validates the configuration itself, and fails if it is
            // invalid.
            let assessments = assess_connectors(&worker, super::plugins(), std::slice::from_ref(&properties)).await?;
            for (key, message) in assessments.iter().flat_map(|assessment| &assessment.warnings) {
                terminal::warn(&format!("`{key}`: {message}"));
            }
            Ok(trying.await?)
        })?;

        let mut report = Report::new();
        if samples.is_empty() {
            report.line(format_args!("The configuration is valid. No record arrived within {} ms.", self.timeout_ms));
        }
        let records: Vec<Value> =
            (1..).zip(&samples).map(|(number, steps)| describe(&mut report, number, steps)).collect();
        report.set("records", records);
        Ok(report)
    }
}

/// The keys of a connector from a file, with its name, as text. A key whose value is null is omitted.
pub(super) fn properties(connector: &Value) -> Result<BTreeMap<String, String>, Failure> {
    let name = ("name".to_owned(), connector["name"].clone());
    // The connector's own name comes last, so that it overrides a `name` in the configuration.
    let keys = connector["config"].as_object().into_iter().flatten().chain([(&name.0, &name.1)]);
    let text = |(key, value): (&String, &Value)| match value {
        Value::Array(_) | Value::Object(_) => {
            Err(Failure::new(format!("`{key}` must be a string, a number or a boolean")))
        }
        value => Ok((key.clone(), cell(value))),
    };
    keys.filter(|(_, value)| !value.is_null()).map(text).collect()
}

/// Adds a record's steps to the text, and returns them as JSON.
/// A step is the record after one stage: the source or the topic, the converters, or a transform.
fn describe(report: &mut Report, number: u32, steps: &[TrialStep]) -> Value {
    report.line(format_args!("Record {number}"));
    let width = steps.iter().map(|step| step.stage.len()).max().unwrap_or(0);
    let described = steps.iter().map(|TrialStep { stage, outcome, .. }| {
        let text = match outcome {
            // A record is bytes when a sink has read it from its topic, and after a source's converters.
            Ok(Some(record)) => line(record, stage == "topic" || is_encoded(steps, stage)),
            Ok(None) => "dropped".to_owned(),
            Err(error) => {
                report.refuse("record", number, format_args!("{stage} failed: {error}"));
                "failed".to_owned()
            }
        };
        report.line(format_args!("  {stage:<width$}  {text}"));
        let record = outcome.as_ref().ok();
        let error = outcome.as_ref().err().map(ToString::to_string);
        json!({ "stage": stage, "record": record, "error": error })
    });
    json!({ "steps": described.collect::<Vec<_>>() })
}

/// Whether the stage is a source's converters, whose output is bytes.
fn is_encoded(steps: &[TrialStep], stage: &str) -> bool {
    stage == "converters" && steps.first().is_some_and(|step| step.stage == "source")
}

/// A record on one line. Bytes are shown without quotes.
fn line(record: &Value, is_bytes: bool) -> String {
    // `cell` prints a string without quotes, and null as `-`.
    let part = |value: &Value| if is_bytes && value.is_string() { cell(value) } else { value.to_string() };
    let headers = Some(&record["headers"]).filter(|headers| **headers != json!([]));
    let headers = headers.map(|headers| format!(" headers={headers}")).unwrap_or_default();
    format!("topic={} key={} value={}{headers}", cell(&record["topic"]), part(&record["key"]), part(&record["value"]))
}
