//! `vltava quorum repair`: shows what the nodes' metadata logs have, and gives a stopped controller new voters.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use broker::repair::{LogSource, RepairOptions, RepairPlan, Survey};
use clap::{Arg, Args, Command};
use config::Settings;
use runtime::{Clock, Disk};
use serde_json::{Value, json};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{Report, Table, list};
use terminal::{config_file, parse, question};
use types::NodeId;

/// Set the voters of a quorum that cannot elect a leader. Run this on a stopped controller, while all other nodes run.
#[derive(Debug, Args)]
#[command(
    args = hidden_client_flags(),
    after_help = "It compares the metadata logs of all nodes, and continues the best one. The new voters are this node \
and the controllers that respond. It connects as the node does, and changes nothing before you have confirmed its \
preview.

Examples:
  vltava quorum repair node.properties
  vltava quorum repair node.properties --without 3       node 3 is lost for good
  vltava quorum repair node.properties --copy 4=/tmp/4   node 4 has the best log"
)]
pub struct Repair {
    /// The controller's configuration file.
    #[arg(required_unless_present = "from_env")]
    file: Option<PathBuf>,
    /// Read the KAFKA_* variables, as `vltava serve --from-env` does.
    #[arg(long)]
    from_env: bool,
    /// Continue although these nodes do not respond, and give up the changes that only they have.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    without: Vec<String>,
    /// A copy of a stopped node's directory __cluster_metadata-0; may be repeated.
    #[arg(long, value_name = "ID=DIRECTORY", value_parser = copy)]
    copy: Vec<(NodeId, PathBuf)>,
    /// Repair without asking. Otherwise a script gets only the preview.
    #[arg(short, long)]
    yes: bool,
}

impl Repair {
    /// Runs the command. Of the shared flags, it takes further controllers, the timeout and the output format.
    pub fn run(self, connect: &Connect) -> Result<ExitCode, Failure> {
        let has_client_flags = connect.bootstrap_server.is_some()
            || connect.command_config.is_some()
            || connect.profile.is_some()
            || !connect.setting.is_empty();
        if has_client_flags {
            return Err(Failure::usage("the repair connects with the node's own settings, and takes no client's"));
        }
        let settings = match self.from_env {
            true => crate::serve::load_environment(self.file.as_deref(), &[], &[])?.0.settings,
            false => config_file::load(self.file.as_deref(), &[])?.0,
        };
        check_user(&settings)?;

        let controllers = connect.bootstrap_controller.iter().flat_map(|list| list.split(','));
        let options = RepairOptions {
            copies: self.copy,
            without: self.without,
            controllers: controllers.map(|address| address.trim().to_owned()).collect(),
            timeout: connect.timeout_ms.map_or(RepairOptions::default().timeout, Duration::from_millis),
        };
        let repair = broker::repair::Repair::open(&Disk::os(), settings, Clock::system(), options)?;
        let survey = block_on(async { Ok(repair.survey().await) })?;

        let mut report = describe_survey(&survey);
        report.set("repaired", false);
        let plan = match repair.plan(&survey) {
            Ok(plan) => plan,
            Err(error) => return refuse(report, error, connect.json),
        };
        describe_plan(&mut report, &plan);
        if !self.yes {
            if connect.json || !question::can_ask() {
                return refuse(report, "nothing was changed; pass --yes to repair it", connect.json);
            }
            std::mem::take(&mut report).print(connect.json)?;
            question::confirm("Repair the quorum?", "nothing was changed")?;
            // A node may have started, or a leader been elected, while the question was open.
            if repair.plan(&block_on(async { Ok(repair.survey().await) })?)? != plan {
                return Err(Failure::new("the nodes have changed since the preview; repeat the command"));
            }
        }

        repair.apply(&plan)?;
        report.line("repaired; start this node now. The replaced files are in");
        report.line(format!("  {}", plan.kept.display()));
        report.set("repaired", true);
        Ok(report.print(connect.json)?)
    }
}

/// The shared flags that the repair rejects. A subcommand's own flag takes the place of the inherited one in the help.
fn hidden_client_flags() -> Vec<Arg> {
    const IDS: [&str; 4] = ["bootstrap_server", "command_config", "profile", "setting"];
    let shared = Connect::augment_args(Command::new("shared"));
    let rejected = shared.get_arguments().filter(|flag| IDS.contains(&flag.get_id().as_str()));
    rejected.map(|flag| flag.clone().hide(true)).collect()
}

fn refuse(mut report: Report, reason: impl std::fmt::Display, as_json: bool) -> Result<ExitCode, Failure> {
    report.refuse("quorum", "repair", reason);
    Ok(report.print(as_json)?)
}

/// `ID=DIRECTORY`.
fn copy(text: &str) -> Result<(NodeId, PathBuf), String> {
    let (id, directory) = parse::pair(text)?;
    Ok((id.parse().map_err(|_| format!("'{id}' is not a node id"))?, directory.into()))
}

/// Fails for root in another user's directory, because the node could not write the new files.
#[expect(clippy::disallowed_methods, reason = "runtime::Disk does not know who owns a file")]
fn check_user(settings: &Settings) -> Result<(), Failure> {
    let file = Path::new(settings.metadata_log_dir()).join("meta.properties");
    // The repair itself reports a missing file.
    match std::fs::metadata(&file).map(|metadata| metadata.uid()) {
        Ok(owner) if owner != 0 && rustix::process::geteuid().is_root() => Err(Failure::new(format!(
            "{} belongs to the user {owner}: run the repair as that user, as with `runuser -u vltava -- vltava ...`",
            file.display()
        ))),
        _ => Ok(()),
    }
}

/// A row for each log, and a line for each node that could not be asked.
fn describe_survey(survey: &Survey) -> Report {
    let mut report = Report::new();
    let mut table = Table::new(&["NODE", "LAST EPOCH", "LOG END", "COMMITTED", "SOURCE"]);
    let mut logs = Vec::new();
    for log in &survey.logs {
        let source = match &log.source {
            LogSource::Directory(path) => path.display().to_string(),
            LogSource::Node(address) => address.clone(),
            LogSource::FetchFrom(id) => format!("its fetch from controller {id}"),
        };
        let id = log.outline.node_id;
        let end = log.outline.end;
        let committed = log.outline.committed.end_offset;
        logs.push(json!({
            "id": id, "last_epoch": end.epoch, "log_end_offset": end.end_offset, "committed_offset": committed,
            "source": source,
        }));
        table.row([id.to_string(), end.epoch.to_string(), end.end_offset.to_string(), committed.to_string(), source]);
    }
    report.table(&table, "no logs");
    report.set("logs", logs);

    for node in &survey.unasked {
        report.line(format!("could not ask node {}: {}", node.name, node.reason));
    }
    let unasked = survey.unasked.iter().map(|node| json!({ "node": node.name, "reason": node.reason }));
    report.set("unasked", unasked.collect::<Vec<_>>());
    report
}

fn describe_plan(report: &mut Report, plan: &RepairPlan) {
    report.line("");
    report.line(format!(
        "the quorum continues the log of node {} in epoch {}, with these voters:",
        plan.source, plan.epoch
    ));
    let mut voters = Vec::new();
    for (id, directory, address) in &plan.voters {
        let with_directory = if directory.is_zero() { String::new() } else { format!(", directory {directory}") };
        report.line(format!("  node {id} at {address}{with_directory}"));
        voters.push(json!({ "id": id, "directory_id": directory.to_string(), "address": address }));
    }
    if !plan.removed.is_empty() {
        report.line(format!("no longer voters: {}", list(&plan.removed)));
        report.line("  start them only once the quorum has a leader, and use `vltava quorum add`");
    }
    if plan.becomes_dynamic {
        report.line("the quorum becomes dynamic for good (kraft.version=1)");
        report.line("  controller.quorum.voters no longer sets the voters");
    }
    if let Some((id, position)) = plan.lost {
        report.line(format!("node {id} once had committed records up to {position}"));
        report.line("  no log has them any more");
    }

    report.set("source", plan.source);
    report.set("epoch", plan.epoch);
    report.set("voters", voters);
    report.set("removed_voters", plan.removed.clone());
    report.set("becomes_dynamic", plan.becomes_dynamic);
    report.set("lost_up_to_offset", Value::from(plan.lost.map(|(_, position)| position.end_offset)));
    report.set("kept_directory", plan.kept.display().to_string());
}
