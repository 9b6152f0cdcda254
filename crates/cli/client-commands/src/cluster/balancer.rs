//! `vltava cluster balancer`, and a drain that the balancer performs.

use activity::denial::Denial;
use clap::Args;
use config::units::format_duration;
use reassignment::balancer::{self, Status};
use reassignment::plan::Reason;
use reassignment::run::Observer;
use serde_json::json;
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash, explain, list, size};
use types::NodeId;
use vltava_client::{AclOperation, AclResourceType, Admin};

use super::progress::{self, Screen, counted};
use super::snapshot::require_brokers;

/// Show the brokers' load, what the balancer moves, and what it waits for.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava cluster balancer
  vltava configs alter --broker-defaults --set vltava.balancer.enable=true
  vltava configs alter --broker-defaults --set vltava.balancer.enable=false      also cancels its moves")]
pub(super) struct Balancer {}

impl Balancer {
    /// Reports the balancer's state, the brokers' load and the moves. `report.line` adds text, and `report.set` adds a
    /// field for `--json`.
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        // This rejects `--bootstrap-controller`.
        require_brokers(admin)?;
        // The balancer is the part of Vltava that moves replicas by itself, and drains (empties) the brokers that it is
        // told to. The status is `None` if no broker reports one, as when the caller lacks Describe on the cluster.
        let Some(status) = balancer::status(admin).await? else {
            // `unknowns` has the reads that have failed in this command. `sentences` omits the failures that the lines
            // in its first argument already name, and there are no such lines here.
            let mut causes = admin.unknowns().sentences(&[], explain);
            if causes.is_empty() {
                // No read has failed, so the error suggests the missing ACL. `grant` is the command that adds it.
                let denial = Denial::new(AclOperation::Describe, AclResourceType::Cluster, "");
                let grant = denial.grant(activity::principal(admin).await.as_deref());
                causes.push(format!("that needs this version of Vltava, and Describe on the cluster (`{grant}`)"));
            }
            return Err(Failure::new(format!("no broker reports on a balancer: {}", causes.join("; "))));
        };

        let mut report = Report::new();
        report.line(format!("the balancer is {}", status.state()));
        if !status.is_enabled {
            report
                .line(format!("to turn it on: vltava configs alter --broker-defaults --set {}=true", balancer::ENABLE));
        }
        print_drains(&mut report, &status);
        // Each wait is a reason why the balancer does not move something yet.
        for wait in status.waits.iter() {
            let mark = if status.is_blocked && wait.is_blocking { "blocked: " } else { "" };
            report.line(format!("  {mark}{}", balancer::describe_wait(wait)));
        }

        let brokers: Vec<NodeId> = admin.nodes().await?.iter().map(|node| node.id).collect();
        super::print_load(&mut report, admin, &brokers).await;
        // For each broker that is down, this adds the note "broker 2 is down, so its load is unknown" to `unknowns`.
        activity::stopped::note(admin, "its load is unknown").await;
        print_figures(&mut report, &status);
        print_moves(&mut report, &status);
        if status.hidden_moves > 0 {
            report.line(format!("{} of topics that you may not describe", counted(status.hidden_moves, "more move")));
        }
        report.set("hidden_moves", status.hidden_moves);
        report.set("state", status.state());
        // The balancer is blocked if, for the last five minutes by default, it has always had a wait that is unlikely
        // to end without an operator.
        report.set("is_blocked", status.is_blocked);
        report.set("drained", status.drained());
        // `draining` has all brokers that the balancer is told to drain, including those that are `drained` already.
        report.set("draining", status.draining);
        report.set("waits", json!(status.waits));
        Ok(report)
    }
}

fn print_drains(report: &mut Report, status: &Status) {
    // The list of brokers to drain has no effect while the balancer is off.
    let lines = match status.is_enabled {
        true => vec![("draining", status.being_drained()), ("drained, and kept empty", status.drained())],
        false => vec![("it would then drain", status.draining.clone())],
    };
    for (label, ids) in lines.into_iter().filter(|(_, ids)| !ids.is_empty()) {
        report.line(format!("{label}: {}", list(&ids)));
    }
}

/// Adds the figures of each broker on which the balancer bases its decisions.
fn print_figures(report: &mut Report, status: &Status) {
    let percent = |value: Option<u64>| dash(value.map(|value| format!("{value}%")));
    let mut table = Table::new(&["BROKER", "REPLICAS", "PREFERRED LEADERS", "TRAFFIC/S", "OF MEAN", "ALL DISKS USED"]);
    for broker in &status.figures {
        table.row([
            broker.id.to_string(),
            broker.replicas.to_string(),
            broker.preferred_leaders.to_string(),
            size::format(broker.traffic),
            percent(broker.traffic_percent),
            percent(broker.disk_used_percent),
        ]);
    }
    if !table.is_empty() {
        report.line("");
        report.line("it decides from these figures; the traffic is a mean, and includes replication:");
        report.table(&table, "");
    }
    report.set("figures", json!(status.figures));
}

/// Adds the moves in progress, between brokers and between log directories, and the number of queued ones.
fn print_moves(report: &mut Report, status: &Status) {
    let time_left = |ms: Option<u64>| dash(ms.map(|ms| format_duration(i64::try_from(ms).unwrap_or(i64::MAX))));
    let mut table =
        Table::new(&["TOPIC", "PARTITION", "FROM", "TO", "SIZE", "REASON", "COPIED", "RATE/S", "TIME LEFT"]);
    for running in &status.moves {
        table.row([
            running.topic.clone(),
            running.partition.to_string(),
            list(&running.from),
            list(&running.to),
            size::format(running.bytes),
            running.reason.clone(),
            dash(running.copied_bytes.map(size::format)),
            dash(running.bytes_per_second.map(size::format)),
            time_left(running.remaining_ms),
        ]);
    }
    for running in &status.directory_moves {
        table.row([
            running.topic.clone(),
            running.partition.to_string(),
            format!("{}:{}", running.broker, running.from),
            format!("{}:{}", running.broker, running.to),
            size::format(running.bytes),
            Reason::Disk.name().to_owned(),
            dash(running.copied_bytes.map(size::format)),
            dash(running.bytes_per_second.map(size::format)),
            time_left(running.remaining_ms),
        ]);
    }
    if !table.is_empty() {
        report.line("");
        report.table(&table, "");
    }
    if status.queued > 0 {
        let moves = counted(status.queued, "more move");
        report.line(format!("{moves} will follow, with {} to copy", size::format(status.queued_bytes)));
    }
    report.set("moves", json!(status.moves));
    report.set("directory_moves", json!(status.directory_moves));
    report.set("queued", status.queued);
    report.set("queued_bytes", status.queued_bytes);
}

/// Asks the balancer to drain these brokers, and waits until they have no replicas.
pub(super) async fn drain(admin: &Admin, ids: &[NodeId]) -> Result<(), Failure> {
    let show = |done: usize, total: usize| {
        progress::show(done as u64, total as u64, &format!("{} left", counted(total - done, "partition")));
    };
    let warn = |text: &str| Screen.warn(text);
    // False means that the balancer was turned off or the drain was cancelled before the brokers were empty.
    let is_empty = balancer::drain(admin, ids, &show, &warn).await?;
    if is_empty { Ok(()) } else { Err(Failure::new(balancer::DRAIN_ENDED)) }
}
