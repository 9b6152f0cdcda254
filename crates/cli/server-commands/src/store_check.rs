//! `vltava store`: checks an object store, claims it for a cluster, and lists the objects that nothing needs.
//!
//! A store's owner is the one cluster that may write to it. Its incarnation is a number that rises with each restore or
//! claim of the store.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use config::{Scope, StoreConfig};
use serde_json::json;
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted, dash, list};
use terminal::{config_file, pairs};

/// Check and repair the object store of tiered and diskless topics.
#[derive(Debug, Args)]
pub struct Store {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Check(Check),
    Claim(Claim),
    Orphans(Orphans),
    Dismiss(Dismiss),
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
    #[command(flatten)]
    target: Target,
}

/// Make a running or stopped cluster the owner of a store that was taken from it, lost or moved.
///
/// The conditions store-taken, store-lost and store-wrong-url print this command with its arguments. The brokers
/// continue without a restart, and upload again what their disks hold.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava store claim server.properties --cluster-id MkU3OEVBNTcwNTJENDM2Qg --incarnation 0
  vltava store claim server.properties --cluster-id MkU3OEVBNTcwNTJENDM2Qg --incarnation 0 --accept-loss")]
struct Claim {
    #[command(flatten)]
    target: Target,
    /// The cluster that continues.
    #[arg(long, value_name = "CLUSTER_ID", allow_hyphen_values = true)]
    cluster_id: String,
    /// The incarnation in which that cluster last used its store. It is 0 before the first restore or claim.
    #[arg(long, value_name = "NUMBER")]
    incarnation: u32,
    /// Give up the records that are neither in the store nor on a disk, and those that a restored cluster has added.
    /// The command lists their offsets.
    #[arg(long)]
    accept_loss: bool,
    /// Take the store although another cluster runs on it.
    #[arg(long)]
    take_over: bool,
}

/// List the objects that no broker and no restore would read. It changes nothing.
///
/// Beside a running cluster, uploads in progress and topics of the last ten seconds can appear. Delete only objects
/// that a second run lists too.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava store orphans server.properties")]
struct Orphans {
    #[command(flatten)]
    target: Target,
}

/// End the condition store-records-lost for a topic, and let the brokers delete the WAL objects that were kept for it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava store dismiss server.properties --topic-id MkU3OEVBNTcwNTJENDM2Qg")]
struct Dismiss {
    #[command(flatten)]
    target: Target,
    /// The topic's id, which the condition names.
    #[arg(long, value_name = "ID")]
    topic_id: types::Uuid,
}

/// The store, and the form of the output.
#[derive(Debug, Args)]
struct Target {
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
        let (Verb::Check(Check { target })
        | Verb::Claim(Claim { target, .. })
        | Verb::Orphans(Orphans { target })
        | Verb::Dismiss(Dismiss { target, .. })) = &self.verb;
        let keys = target.keys()?;
        let store = bucket_client::Store::open(&store_config(&keys)?)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let work = async {
            match &self.verb {
                Verb::Check(_) => Ok(Check::run(&store, &keys).await),
                Verb::Claim(claim) => claim.run(&store).await,
                Verb::Orphans(_) => Orphans::run(&store).await,
                Verb::Dismiss(dismiss) => dismiss.run(&store).await,
            }
        };
        // `explained` prints this text if the work takes long.
        let report = runtime.block_on(terminal::waiting::explained("waiting for the object store", work))?;
        Ok(report.print(target.json)?)
    }
}

impl Claim {
    async fn run(&self, store: &bucket_client::Store) -> Result<Report, Failure> {
        let mut claim = broker::Claim::default();
        claim.cluster_id.clone_from(&self.cluster_id);
        claim.incarnation = self.incarnation.into();
        claim.accept_loss = self.accept_loss;
        claim.take_over = self.take_over;
        // The claim cannot see from the store whether an idle owner of release 0.1.0 runs, so its listeners are probed.
        if !self.take_over {
            crate::silent_owner::check_stopped(store, &self.cluster_id).await?;
        }

        let claimed = claim.run(store).await?;
        let mut report = Report::new();
        report.line(format!("cluster {} owns {} in incarnation {}", self.cluster_id, store.url(), claimed.incarnation));
        if !claimed.abandoned.is_empty() {
            let numbers = list(&claimed.abandoned);
            report.line(format!(
                "the objects of incarnation {numbers} were set aside; `vltava store orphans` lists them"
            ));
        }
        if self.accept_loss {
            describe_losses(store, &claimed, &mut report).await;
        }
        report.line("brokers with this URL continue within seconds; `vltava cluster health` shows what remains");

        report.set("url", store.url());
        report.set("cluster_id", self.cluster_id.clone());
        report.set("incarnation", claimed.incarnation);
        report.set("abandoned_incarnations", claimed.abandoned);
        Ok(report)
    }
}

/// Lists the offsets that a claim has given up: those of the objects that it set aside, and those that the partitions'
/// leaders report as missing from the store.
async fn describe_losses(store: &bucket_client::Store, claimed: &broker::Claimed, report: &mut Report) {
    // The claim has succeeded, whatever happens to these reads.
    let reported = broker::reported_losses(store, claimed.incarnation).await.unwrap_or_default();
    let mut table = Table::new(&["TOPIC", "PARTITION", "LOST", "CAUSE"]);
    let mut rows = Vec::new();
    for loss in claimed.lost.iter().chain(&reported.lost) {
        let start = loss.offsets.start;
        let end = loss.offsets.end;
        table.row([
            loss.topic.clone(),
            loss.partition.to_string(),
            format!("{start}-{}", end - 1),
            loss.cause.to_owned(),
        ]);
        rows.push(
            json!({ "topic": loss.topic, "partition": loss.partition, "start": start, "end": end, "cause": loss.cause }),
        );
    }
    // An empty table says that no record was lost, which is known only when all leaders have reported.
    if reported.is_complete || !table.is_empty() {
        report.table(&table, "no record was lost");
    }
    if !reported.is_complete {
        report.line(
            "some leaders have not reported which records the store lacks; when they run, each logs `the claim gives up \
             records` with the offsets",
        );
    }
    report.set("lost", rows);
    report.set("lost_is_complete", reported.is_complete);
}

impl Orphans {
    async fn run(store: &bucket_client::Store) -> Result<Report, Failure> {
        let orphans = broker::orphans(store).await?;
        let mut table = Table::new(&["OBJECT", "BYTES", "REASON"]);
        let mut rows = Vec::new();
        for orphan in &orphans {
            table.row([orphan.name.clone(), orphan.size.to_string(), orphan.reason.to_owned()]);
            rows.push(json!({ "name": orphan.name, "bytes": orphan.size, "reason": orphan.reason }));
        }
        let mut report = Report::new();
        report.table(&table, "every object is in use");
        report.set("url", store.url());
        report.set("objects", rows);
        Ok(report)
    }
}

impl Dismiss {
    async fn run(&self, store: &bucket_client::Store) -> Result<Report, Failure> {
        let count = broker::dismiss_loss(store, self.topic_id).await?;
        let mut report = Report::new();
        report.line(format!("dismissed {}", counted(count, "report")));
        report.set("dismissed", count);
        Ok(report)
    }
}

impl Check {
    /// Runs the store's test requests and reports each. The store is ready if all succeed and it does not belong to
    /// another cluster than the node with these `keys`.
    async fn run(store: &bucket_client::Store, keys: &BTreeMap<String, String>) -> Report {
        let steps = store.check().await;
        let mut report = Report::new();
        let mut table = Table::new(&["STEP", "RESULT", "TIME"]);
        let mut rows = Vec::new();
        for step in &steps {
            let error = step.result.as_ref().err();
            let ms = step.result.as_ref().ok().map(|elapsed| elapsed.as_secs_f64() * 1e3);
            let result = if error.is_some() { "failed" } else { "ok" };
            table.row([step.name.to_owned(), result.to_owned(), dash(ms.map(|ms| format!("{ms:.1} ms")))]);
            rows.push(json!({
                "step": step.name, "ok": error.is_none(), "latency_ms": ms,
                "problem": error.map(|error| error.problem()), "remedy": error.and_then(|error| error.remedy()),
            }));
            if let Some(error) = error {
                // `refuse` records a failure in the report, with the kind and the name of what has failed. `set`,
                // below, adds a member to the report's JSON form.
                report.refuse("step", step.name, error);
            }
        }

        let mut is_ready = steps.iter().all(|step| step.result.is_ok());
        // The second argument is the text for a table without rows.
        report.table(&table, "");
        // These are settings of the bucket or the client that cost money without need.
        let warnings = if is_ready { store.cost_warnings().await } else { Vec::new() };
        for warning in warnings.iter() {
            report.line(format!("warning: {warning}"));
        }
        report.set("warnings", warnings);

        // The owner is `None` if the store has none yet. It is read only from a store that works.
        let owner = if is_ready { broker::owning_cluster(store).await } else { Ok(None) };
        // An owner that cannot be read may be another cluster.
        if let Err(error) = &owner {
            report.refuse("owner", store.url(), error);
            is_ready = false;
        }
        let owner = owner.ok().flatten();
        if let Some(owner) = &owner {
            report.line(format!("it belongs to cluster {owner}"));
            if let Some(own) = formatted_cluster(keys).filter(|own| own != owner) {
                let problem = format!(
                    "this node belongs to cluster {own}; correct vltava.store.url, or see `vltava store claim --help`"
                );
                report.refuse("owner", owner, problem);
                is_ready = false;
            }
        }

        report.line(format!("{} is {}", store.url(), if is_ready { "ready" } else { "not ready" }));
        report.set("url", store.url());
        report.set("owner", owner);
        report.set("ready", is_ready);
        report.set("steps", rows);
        report
    }
}

/// The cluster for which the node with these keys was formatted, if its directory is on this machine.
fn formatted_cluster(keys: &BTreeMap<String, String>) -> Option<String> {
    let directories = ["metadata.log.dir", "log.dirs", "log.dir"].into_iter().find_map(|key| keys.get(key))?;
    let file = Path::new(directories.split(',').next()?.trim()).join("meta.properties");
    pairs::properties(&file).ok()?.into_iter().find(|(key, _)| key == "cluster.id").map(|(_, id)| id)
}

fn store_config(keys: &BTreeMap<String, String>) -> Result<StoreConfig, Failure> {
    StoreConfig::from_pairs(keys)?.ok_or_else(|| {
        Failure::usage("no object store is configured: name its URL, or a node's file that sets vltava.store.url")
    })
}

impl Target {
    /// The keys that configure the store. Later sources win: the file, the variables, the URL, and `--set`.
    fn keys(&self) -> Result<BTreeMap<String, String>, Failure> {
        let url = self.source.clone().filter(|source| source.contains("://"));
        let file = self.source.as_ref().filter(|_| url.is_none());
        let mut keys = file.map(|file| pairs::properties(Path::new(file))).transpose()?.unwrap_or_default();
        if self.from_env || (self.source.is_none() && self.set.is_empty()) {
            keys.extend(crate::serve::keys_of_environment()?);
        }
        keys.extend(url.map(|url| ("vltava.store.url".to_owned(), url)));
        keys.extend(config_file::arguments("--set", &self.set)?);

        // This replaces the variables of config providers, and converts values with units to plain numbers.
        let keys = config::units::all_plain(pairs::resolved(keys)?);
        // Only the store's keys are validated. The names below `vltava.store.option.` are free, so they have no
        // definitions.
        for (key, value) in &keys {
            if key.starts_with("vltava.store.") && !key.starts_with("vltava.store.option.") {
                config::validate(Scope::Broker, key, value)?;
            }
        }
        Ok(keys.into_iter().collect())
    }
}
