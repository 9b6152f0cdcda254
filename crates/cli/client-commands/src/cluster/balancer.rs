//! `vltava cluster balancer`, and a drain that the balancer performs.

use clap::Args;
use reassignment::balancer::{self, Status};
use reassignment::plan::Reason;
use reassignment::run::Observer;
use serde_json::json;
use terminal::exit::Failure;
use terminal::output::{Report, Table, explain, list, size};
use types::NodeId;
use vltava_client::Admin;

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
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        require_brokers(admin)?;
        let Some(status) = balancer::status(admin).await? else {
            let mut causes = admin.unknowns().sentences(&[], explain);
            if causes.is_empty() {
                causes.push("that needs this version of Vltava, and Describe on the cluster".to_owned());
            }
            return Err(Failure::new(format!("no broker reports on a balancer: {}", causes.join("; "))));
        };

        let mut report = Report::new();
        report.line(format!("the balancer is {}", status.state()));
        if !status.is_enabled {
            report
                .line(format!("to turn it on: vltava configs alter --broker-defaults --set {}=true", balancer::ENABLE));
        }
        if !status.draining.is_empty() {
            let label = if status.is_enabled { "draining" } else { "it would then drain" };
            report.line(format!("{label}: {}", list(&status.draining)));
        }
        status.waits.iter().for_each(|wait| report.line(format!("  {}", wait.text)));

        let brokers: Vec<NodeId> = admin.nodes().await?.iter().map(|it| it.id).collect();
        super::print_load(&mut report, admin, &brokers).await;
        activity::stopped::note(admin, "its load is unknown").await;
        print_moves(&mut report, &status);
        report.set("state", status.state());
        report.set("draining", status.draining);
        report.set("waits", json!(status.waits));
        Ok(report)
    }
}

fn print_moves(report: &mut Report, status: &Status) {
    let mut table = Table::new(&["TOPIC", "PARTITION", "FROM", "TO", "SIZE", "REASON"]);
    for it in &status.moves {
        let (from, to) = (list(&it.from), list(&it.to));
        table.row([it.topic.clone(), it.partition.to_string(), from, to, size::format(it.bytes), it.reason.clone()]);
    }
    for it in &status.directory_moves {
        let [from, to] = [&it.from, &it.to].map(|path| format!("{}:{path}", it.broker));
        let reason = Reason::Disk.name().to_owned();
        table.row([it.topic.clone(), it.partition.to_string(), from, to, size::format(it.bytes), reason]);
    }
    if !table.is_empty() {
        report.line("");
        report.table(&table, "");
    }
    if status.queued > 0 {
        report.line(format!("{} will follow", counted(status.queued, "more move")));
    }
    report.set("moves", json!(status.moves));
    report.set("directory_moves", json!(status.directory_moves));
    report.set("queued", status.queued);
}

/// Asks the balancer to drain these brokers, and waits until they have no replicas.
pub(super) async fn drain(admin: &Admin, ids: &[NodeId]) -> Result<(), Failure> {
    let show = |done: usize, total: usize| {
        progress::show(done as u64, total as u64, &format!("{} left", counted(total - done, "partition")));
    };
    let warn = |text: &str| Screen.warn(text);
    let is_empty = balancer::drain(admin, ids, &show, &warn).await?;
    if is_empty { Ok(()) } else { Err(Failure::new(balancer::DRAIN_ENDED)) }
}
