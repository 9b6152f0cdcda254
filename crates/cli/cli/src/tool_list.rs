//! `vltava kafka-tools`: the page that lists Apache Kafka's tools.

use std::process::ExitCode;

use clap::Args;
use terminal::exit::Failure;
use terminal::output::Report;

/// List Apache Kafka's tools, which Vltava runs with the same flags and output.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  vltava kafka-tools")]
pub(crate) struct ToolList {
    /// Print the result as one JSON document.
    #[arg(long)]
    json: bool,
}

impl ToolList {
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        let mut names: Vec<&str> = kafka_tools::names().collect();
        names.sort_unstable();
        // `print` shows either the report's lines or, with `--json`, a document of the fields from `set`.
        let mut report = Report::new();
        report.line("Run one as `vltava NAME`, or through a link to vltava with its name:");
        for name in names.iter() {
            report.line(format!("  {name}"));
        }
        report.set("tools", names);
        Ok(report.print(self.json)?)
    }
}
