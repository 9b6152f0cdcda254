//! `vltava store check [FILE | URL]`: whether a node could use its object store.

use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use config::{Scope, StoreConfig};
use serde_json::json;
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash};
use terminal::{config_file, pairs};

/// Check the object store of tiered and diskless topics.
#[derive(Debug, Args)]
pub struct Store {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Check(Check),
}

/// Check the credentials, permissions, conditional writes and latency of an object store.
///
/// It writes and deletes 8 MiB below vltava-check-*, and is safe while a cluster uses the store.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava store check server.properties           also with the keys of Aiven's plug-in
  vltava store check s3://bucket/prefix --set vltava.store.region=eu-central-1
  vltava store check                             in a container with KAFKA_VLTAVA_STORE_URL")]
struct Check {
    /// A node's configuration file, or the store's URL.
    #[arg(value_name = "FILE | URL")]
    source: Option<String>,
    /// Set a configuration key, overriding the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Read the KAFKA_* variables, as `vltava serve --from-env` does. This is the default without other arguments.
    #[arg(long)]
    from_env: bool,
    /// Print the result as one JSON document.
    #[arg(long)]
    json: bool,
}

impl Store {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Verb::Check(check) = self.verb;
        let store = store::Store::open(&check.config()?)?;
        let steps = tokio::runtime::Builder::new_current_thread().build()?.block_on(store.check());
        let (mut report, mut table, mut rows) = (Report::new(), Table::new(&["STEP", "RESULT", "TIME"]), Vec::new());
        for step in &steps {
            let (error, ms) = (step.result.as_ref().err(), step.result.as_ref().ok().map(|it| it.as_secs_f64() * 1e3));
            let result = if error.is_some() { "failed" } else { "ok" };
            table.row([step.name.to_owned(), result.to_owned(), dash(ms.map(|ms| format!("{ms:.1} ms")))]);
            rows.push(json!({
                "step": step.name, "ok": error.is_none(), "latency_ms": ms,
                "problem": error.map(|it| it.problem()), "remedy": error.and_then(|it| it.remedy()),
            }));
            if let Some(error) = error {
                report.refuse("step", step.name, error);
            }
        }
        let is_ready = steps.iter().all(|step| step.result.is_ok());
        report.table(&table, "");
        report.line(format!("{} is {}", store.url(), if is_ready { "ready" } else { "not ready" }));
        report.set("url", store.url());
        report.set("ready", is_ready);
        report.set("steps", rows);
        Ok(report.print(check.json)?)
    }
}

impl Check {
    fn config(&self) -> Result<StoreConfig, Failure> {
        let url = self.source.clone().filter(|source| source.contains("://"));
        let file = self.source.as_ref().filter(|_| url.is_none());
        let mut keys = file.map(|file| pairs::properties(Path::new(file))).transpose()?.unwrap_or_default();
        if self.from_env || (self.source.is_none() && self.set.is_empty()) {
            keys.extend(crate::serve::keys_of_environment()?);
        }
        keys.extend(url.map(|url| ("vltava.store.url".to_owned(), url)));
        keys.extend(config_file::arguments("--set", &self.set)?);
        let keys = pairs::resolved(keys)?;
        for (key, value) in &keys {
            if key.starts_with("vltava.store.") && !key.starts_with("vltava.store.option.") {
                config::validate(Scope::Broker, key, value)?;
            }
        }
        StoreConfig::from_pairs(&keys.into_iter().collect())?.ok_or_else(|| {
            Failure::usage("no object store is configured: name its URL, or a node's file that sets vltava.store.url")
        })
    }
}
