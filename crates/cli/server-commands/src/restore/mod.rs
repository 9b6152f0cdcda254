//! `vltava restore`: formats a node of a new cluster from the bucket of an old one.

mod rehearsal;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use broker::Restored;
use bucket_client::Store;
use clap::Args;
use runtime::{Clock, Disk};
use serde_json::{Value, json};
use terminal::config_file;
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted, list, time};
use types::{NodeId, Uuid};

/// Format empty log directories for a new cluster with the topics, records, users and offsets in a bucket.
#[derive(Debug, Args)]
#[command(
    after_help = "Run it in place of `vltava format` on every node, and then start the nodes. The old cluster must have stopped.

Examples:
  vltava restore s3://bucket/prefix --dry-run      lists each partition's offsets and gaps, and changes nothing
  vltava restore --rehearse -c server.properties   runs a temporary read-only node, while the old cluster keeps running
  vltava restore s3://bucket/prefix                one node, with its data in ./vltava-data
  vltava restore s3://bucket/prefix -c server.properties -t MkU3OEVBNTcwNTJENDM2Qg"
)]
pub struct Restore {
    /// The old cluster's vltava.store.url. With --rehearse, the default is the one in the file.
    #[arg(required_unless_present = "rehearse")]
    url: Option<String>,
    /// Restore into a temporary read-only node on a loopback port, and run it until Ctrl-C. It takes a production node's
    /// file as it is, and changes neither the bucket nor that node.
    #[arg(long, conflicts_with_all = [
        "dry_run", "take_over", "cluster_id", "brokers", "standalone", "initial_controllers", "no_initial_controllers",
        "from_env",
    ])]
    rehearse: bool,
    /// With --rehearse: a new directory for the node's files, which is deleted at the end. The default is
    /// ./vltava-rehearsal.
    #[arg(long, value_name = "DIRECTORY", requires = "rehearse")]
    dir: Option<PathBuf>,
    /// Report what the bucket holds, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// For a rehearsal on nodes that you configure: the new cluster only reads the bucket and rejects producers, and
    /// the old one can keep running.
    #[arg(long, conflicts_with = "take_over")]
    read_only: bool,
    /// Take the bucket although its cluster still runs. `vltava store claim` gives it back.
    #[arg(long)]
    take_over: bool,
    /// The node's server.properties. Without it, the node is the one that `vltava serve` starts without a file.
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set a configuration key, overriding the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// A new cluster id, the same on all nodes. Without it, this node becomes a cluster of one.
    #[arg(short = 't', long, value_name = "CLUSTER_ID")]
    cluster_id: Option<String>,
    /// Spread the replicas over these brokers instead of their old ones.
    #[arg(long, value_name = "IDS", value_delimiter = ',', requires = "cluster_id", value_parser = clap::value_parser!(i32).range(0..))]
    brokers: Vec<NodeId>,
    /// Make this node the only initial voter; more controllers can join later.
    #[arg(short = 's', long, conflicts_with_all = ["initial_controllers", "no_initial_controllers"])]
    standalone: bool,
    /// The initial voters: `id@host:port:directory-id`, separated by commas.
    #[arg(
        short = 'I',
        long,
        value_name = "VOTERS",
        conflicts_with = "no_initial_controllers",
        requires = "cluster_id"
    )]
    initial_controllers: Option<String>,
    /// Format without initial voters: this node discovers the quorum when it starts.
    #[arg(short = 'N', long, requires = "cluster_id")]
    no_initial_controllers: bool,
    /// For a container's start script: read the KAFKA_* variables, as `vltava serve --from-env` does. On a node that
    /// is only a broker, it is then no error if the restored cluster has run and is down.
    #[arg(long, requires = "cluster_id")]
    from_env: bool,
    /// Restore although objects are missing or corrupt.
    #[arg(long)]
    accept_loss: bool,
    /// Download and check at most this many GiB of tiered segments, newest first. The default is 16.
    #[arg(long, value_name = "GIB")]
    verify_gib: Option<u32>,
    /// Print the result as one JSON document.
    #[arg(long)]
    json: bool,
}

impl Restore {
    /// Runs the command.
    pub fn run(mut self) -> Result<ExitCode, Failure> {
        if self.rehearse {
            return rehearsal::run(&self);
        }

        // This is the store that the configuration names by itself. An error is ignored, because the configuration may
        // be valid only with the URL that is added next.
        let configured = self.settings().ok().and_then(|settings| settings.store());
        self.set.push(format!("vltava.store.url={}", self.url.as_deref().unwrap_or_default()));
        let settings = self.settings()?;
        let store = Store::open(&settings.store().ok_or_else(|| Failure::usage("the URL is empty"))?)?;
        // Different URLs can name one store, so `location`, in which a directory's path is absolute, decides.
        if let Some(other) = configured.filter(|other| !self.dry_run && other.url != store.url())
            && Store::open(&other)?.location() != store.location()
        {
            return Err(Failure::usage(format!(
                "the configuration has vltava.store.url={}, but the records stay in {}; set that URL on every node. To \
                 use another prefix, copy the objects there first and restore from the copy",
                other.url,
                store.url()
            )));
        }

        // `names_other_controllers` looks for another node in `controller.quorum.bootstrap.servers`.
        let has_peers = settings.quorum_voters().len() > 1
            || !(settings.is_broker() && settings.is_controller())
            || broker::names_other_controllers(&settings);
        // Without `--cluster-id`, this node becomes a cluster of one, with a random id and all replicas.
        let is_alone = self.cluster_id.is_none() && !self.dry_run;
        if is_alone && has_peers {
            return Err(Failure::usage(
                "the configuration is for a cluster of several nodes: add --cluster-id with the same new id on each; `vltava kafka-storage random-uuid` prints one",
            ));
        }

        let mut restore = broker::Restore::default();
        restore.dry_run = self.dry_run;
        restore.accept_loss = self.accept_loss;
        restore.read_only = self.read_only;
        restore.take_over = self.take_over;
        restore.verify_bytes = self.verify_bytes();
        restore.brokers = if is_alone { vec![settings.node_id()] } else { self.brokers };
        restore.format = broker::Format {
            cluster_id: self.cluster_id.unwrap_or_else(|| Uuid::from_random(runtime::random_bytes()).to_string()),
            // A static quorum in `controller.quorum.voters` needs no initial voter.
            standalone: self.standalone || is_alone && settings.quorum_voters().is_empty(),
            initial_controllers: self.initial_controllers,
            no_initial_controllers: self.no_initial_controllers,
            ..broker::Format::default()
        };

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        // Two clusters must not write to one bucket. A dry run and a read-only cluster write nothing, and `--take-over`
        // skips the check on purpose.
        if !(self.dry_run || self.read_only || self.take_over) {
            runtime.block_on(crate::silent_owner::check_stopped(&store, &restore.format.cluster_id))?;
        }
        // This reads the backup from the bucket, and formats the node's directories. It formats nothing in a dry run,
        // or if objects are lost and `--accept-loss` is not given.
        let restored = match runtime.block_on(restore.run(&store, &Disk::os(), &settings, &Clock::system())) {
            // A container's start script runs this command for each new broker, also after the restored cluster has
            // started. `UsedClusterId` means that a cluster with this id has already run on the bucket.
            Err(broker::RestoreError::UsedClusterId(id)) if self.from_env && !settings.is_controller() => {
                let mut report = Report::new();
                report.line(format!("cluster {id} was already restored, so this broker joins it when it starts"));
                report.set("formatted", false);
                return Ok(report.print(self.json)?);
            }
            result => result?,
        };

        let is_rehearsal = false;
        let mut report = describe(&restored, is_rehearsal);
        let cluster_id = restore.format.cluster_id;
        if restored.is_formatted {
            report.line(format!(
                "formatted for cluster {cluster_id}; start the node with vltava.store.url={}",
                store.url()
            ));
            if self.read_only {
                report.line("the cluster is read-only: it changes nothing in the bucket, and rejects producers");
            }
            report.set("read_only", self.read_only);
            report.set("cluster_id", cluster_id);
        } else if restored.has_loss() && !self.accept_loss {
            refuse_loss(&mut report, &store);
        }
        Ok(report.print(self.json)?)
    }

    /// `--verify-gib` in bytes. `None` leaves the restore's default.
    fn verify_bytes(&self) -> Option<u64> {
        self.verify_gib.map(|gib| u64::from(gib) << 30)
    }

    /// The node's settings from the file, `--set` and, with `--from-env`, the variables. Their warnings are dropped.
    fn settings(&self) -> Result<config::Settings, Failure> {
        Ok(match self.from_env {
            // The empty list stands for the `--default` arguments, which this command does not have.
            true => crate::serve::load_environment(self.config.as_deref(), &self.set, &[])?.0.settings,
            false => config_file::load(self.config.as_deref(), &self.set)?.0,
        })
    }
}

/// Records a failure in the report, which is still printed.
fn refuse_loss(report: &mut Report, store: &Store) {
    let remedy =
        "objects are missing or corrupt, so the node was not formatted; put the objects back, or add --accept-loss";
    report.refuse("bucket", store.url(), remedy);
}

/// The report of what the bucket holds, and of what a restore cannot bring back. `report.line` adds text, and
/// `report.set` adds a field for `--json`.
///
/// A partition's kind is `diskless` (its records are written directly to the bucket), `tiered` (its rolled segments are
/// uploaded) or `classic` (its records are only on the brokers). A gap is a range of committed records that cannot be
/// restored. A rehearsal is a restore into a temporary read-only node.
fn describe(restored: &Restored, is_rehearsal: bool) -> Report {
    let mut report = Report::new();
    let mut partitions = Vec::new();
    let mut table = Table::new(&["TOPIC", "PARTITION", "KIND", "START", "END", "GAPS"]);
    // Connect's offset and status partitions get a row only if they have gaps. The others are counted by topic and
    // kind.
    let mut of_connect: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for partition in &restored.partitions {
        let start = partition.offsets.start;
        let end = partition.offsets.end;
        // A gap's end is exclusive. The table shows its last offset, and the JSON its end.
        let gaps: Vec<String> = partition.gaps.iter().map(|gap| format!("{}-{}", gap.start, gap.end - 1)).collect();
        if gaps.is_empty() && is_connect_bookkeeping(&partition.topic) {
            *of_connect.entry((partition.topic.as_str(), partition.kind)).or_default() += 1;
        } else {
            table.row([
                partition.topic.clone(),
                partition.partition.to_string(),
                partition.kind.to_owned(),
                start.to_string(),
                end.to_string(),
                list(&gaps),
            ]);
        }
        let gaps: Vec<Value> = partition.gaps.iter().map(|gap| json!({ "start": gap.start, "end": gap.end })).collect();
        partitions.push(json!({ "topic": partition.topic, "partition": partition.partition, "kind": partition.kind, "start": start, "end": end, "gaps": gaps }));
    }

    // The command runs on each node of the new cluster. Only the first run reads the partitions and the groups'
    // offsets, so the others have none to show.
    if !restored.partitions.is_empty() {
        report.table(&table, "");
        for ((topic, kind), count) in of_connect {
            report.line(format!("{topic}: {} without gaps, {kind}", counted(count, "partition")));
        }
        report.line(counted(restored.group_offsets, "group offset"));
        if restored.share_offsets > 0 {
            let offsets = counted(restored.share_offsets, "start offset");
            report.line(format!("{offsets} of share groups; records from there on are delivered again"));
        }
    }

    let brokers: Vec<NodeId> = restored.brokers.iter().copied().collect();
    // The restored metadata is as of this time, at which the old cluster uploaded it.
    let at = time::format(restored.metadata_ms);
    report.line(match restored.joins {
        true => "the restored cluster already runs, so this node joins it".to_owned(),
        false => format!("metadata of {at}, replicas on brokers {}", list(&brokers)),
    });
    report.set("joins", restored.joins);
    describe_replicas(restored, &mut report);
    // A rehearsal has one temporary node, so there is no broker for further replicas.
    if !is_rehearsal {
        advise_on_replicas(restored, &mut report);
    }

    // A receipt is an object in which a broker of the old cluster lists its uploads. `until` is the time of its last
    // one. No receipt lists the uploads after that time, so the loss of one of them can go unnoticed.
    let mut verified = Vec::new();
    for (broker, until) in &restored.verified_until_ms {
        report.line(match until.map(time::format) {
            Some(at) => {
                format!("broker {broker}: uploads until {at} were checked; a deleted later one can go unnoticed")
            }
            None => {
                format!("broker {broker}: no dated receipt; if it has uploaded objects, a deleted one can go unnoticed")
            }
        });
        verified.push(json!({ "broker": broker, "timestamp": until }));
    }
    report.set("verified_until", verified);

    if restored.partitions.iter().any(|partition| partition.kind == "classic") {
        report.line("classic topics have no records in the bucket, so they return empty");
    }

    // Each entry of `not_carried` names state that a restore does not bring back, and the effect on applications.
    for line in restored.not_carried.iter() {
        report.line(format!("not carried: {line}"));
    }
    report.set("not_carried", restored.not_carried.clone());
    describe_sources(restored, &mut report);
    report.set("share_group_offsets", restored.share_offsets);
    for name in restored.unreadable.iter() {
        report.line(format!("corrupt or missing: {name}"));
    }

    if restored.partitions.iter().any(|partition| !partition.gaps.is_empty()) {
        report.line("an accepted gap is final; in a compacted topic, the values that it replaced or deleted return");
    }
    // An object whose name ends in `.log` is a tiered segment. `--verify-gib` limits how much of these is downloaded
    // and checked, so with 0 the restore does not notice corruption within one.
    if restored.unreadable.iter().any(|name| name.ends_with(".log")) {
        report.line(
            "a corrupt segment is dropped as a whole; with --verify-gib 0, one of full length stays, and only fetches \
             of its corrupt 4 MiB fail",
        );
    }

    if restored.unverified_segments > 0 {
        let segments = counted(restored.unverified_segments, "tiered segment");
        report.line(format!("the content of {segments} was not checked; raise --verify-gib to check more"));
    }

    report.set("unverified_segments", restored.unverified_segments);
    report.set("partitions", partitions);
    report.set("metadata_timestamp", restored.metadata_ms);
    report.set("group_offsets", restored.group_offsets);
    report.set("brokers", brokers);
    report.set("unreadable_objects", restored.unreadable.clone());
    report.set("formatted", restored.is_formatted);
    report
}

/// Connect's offsets and statuses have 30 partitions by default, whose offsets tell an operator nothing.
fn is_connect_bookkeeping(topic: &str) -> bool {
    let has = |wanted: &[&str]| topic.split(['-', '_', '.']).any(|word| wanted.contains(&word));
    has(&["connect"]) && has(&["offset", "offsets", "status", "statuses"])
}

/// Reports the source connectors, whose stored offsets may be ahead of their restored topics.
fn describe_sources(restored: &Restored, report: &mut Report) {
    let mut sources = Vec::new();
    for name in &restored.source_connectors {
        report.line(format!(
            "source connector {name}: its topics may lack its last records; unless `auto.repair` reads its tables \
             again, `vltava cluster health` shows the remedy"
        ));
        sources.push(json!({ "name": name }));
    }
    report.set("source_connectors", sources);
}

/// A restore adds no replicas. So a topic can have fewer than the brokers allow, as after a restore on one node.
fn describe_replicas(restored: &Restored, report: &mut Report) {
    let mut by_factor: BTreeMap<usize, Vec<&str>> = BTreeMap::new();
    for (topic, factor) in &restored.replication_factors {
        by_factor.entry(*factor).or_default().push(topic);
    }
    for (factor, topics) in by_factor.iter().rev() {
        report.line(format!("replication factor {factor}: {}", first_names(topics)));
    }
    report.set("replication_factors", json!(restored.replication_factors));

    let mut by_drop: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    let mut fewer = Vec::new();
    for (topic, (before, after)) in &restored.fewer_replicas {
        by_drop.entry((before, after)).or_default().push(topic);
        fewer.push(json!({ "topic": topic, "before": before, "after": after }));
    }
    for ((before, after), topics) in by_drop {
        report.line(format!("the replication factor drops from {before} to {after}: {}", first_names(&topics)));
    }
    report.set("fewer_replicas", fewer);
}

/// The first few names, followed by the number of the others.
fn first_names(topics: &[&str]) -> String {
    const MAX_NAMES: usize = 10;

    let shown = topics[..topics.len().min(MAX_NAMES)].join(", ");
    match topics.len().saturating_sub(MAX_NAMES) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Says how to add replicas if a topic has fewer than it had, or fewer than usual for this many brokers.
fn advise_on_replicas(restored: &Restored, report: &mut Report) {
    const USUAL_FACTOR: usize = 3;

    let possible = restored.brokers.len().min(USUAL_FACTOR);
    if !restored.fewer_replicas.is_empty() {
        report.line("name more --brokers, or add replicas later with `vltava partitions reassign`");
    } else if restored.replication_factors.values().any(|factor| *factor < possible) {
        report
            .line("a topic keeps the replication factor of the backup; add replicas with `vltava partitions reassign`");
    }
}
