//! What `rebalance` and `drain` share: their flags, the steps from snapshot to report, resuming and cancelling.
//!
//! A run stores no state. The controller knows the reassignments in progress, and the next run plans from their targets.

use std::collections::BTreeMap;

use clap::Args;
use planner::placement::{Placement, explain, planner_input, stuck};
use planner::plan::{self, Goal, Move};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash, list, size};
use terminal::stop::Stop;
use types::{ErrorCode, NodeId, TopicPartition};
use vltava_client::Admin;

use super::findings::{self, Finding, Outcome, has_error};
use super::mover::{self, Mover};
use super::progress::counted;
use super::snapshot::{Parts, Snapshot, is_deleted, read_snapshot, require_brokers};
use super::throttle::{Throttle, parse_rate};

const RESUME: &str = "repeat the command to resume, or add --cancel to cancel the moves and remove the throttle";

#[derive(Debug, Args)]
pub(super) struct MoveFlags {
    /// Show the plan and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Limit each broker to this many bytes per second of copying, such as 50M. The limit is removed at the end.
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    throttle: Option<u64>,
    /// How many partitions are copied at a time.
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=500))]
    max_moves: u16,
    /// Cancel the moves of an interrupted run and remove its throttle. Finished moves stay.
    #[arg(long, conflicts_with = "throttle")]
    pub(super) cancel: bool,
    /// Brokers to leave as they are, separated by commas.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    exclude: Vec<NodeId>,
    /// Plan as if no broker had a rack.
    #[arg(long)]
    ignore_racks: bool,
}

/// How a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Rejected,
    Planned,
    Interrupted,
    Cancelled,
    Done,
}

/// A rebalance or a drain.
pub(super) struct Run<'a> {
    flags: &'a MoveFlags,
    goal: Goal,
    snapshot: &'a Snapshot,
    throttle: Throttle<'a>,
    /// The reassignments that were in progress at the start.
    resumed: Vec<Move>,
    moves: Vec<Move>,
    pub(super) findings: Vec<Finding>,
}

pub(super) async fn read(admin: &Admin) -> Result<Snapshot, Failure> {
    require_brokers(admin)?;
    let snapshot = read_snapshot(admin, Parts { disks: true, broker_configs: true, reassignments: true }).await;
    snapshot.map_err(|failure| match failure.to_string() {
        message if message.contains("list partition reassignments timed out") => {
            Failure::new(format!("{message}; this needs the controller quorum, so check `vltava cluster health`"))
        }
        _ => failure,
    })
}

impl<'a> Run<'a> {
    /// Makes the plan. An impossible plan becomes findings.
    pub(super) fn new(flags: &'a MoveFlags, goal: Goal, snapshot: &'a Snapshot) -> Result<Run<'a>, Failure> {
        if let Some(id) = flags.exclude.iter().find(|id| !snapshot.brokers.contains_key(id)) {
            return Err(Failure::usage(format!("--exclude: the cluster has no broker {id}")));
        }
        let resumed = snapshot.partitions.iter().filter(|it| it.reassignment.is_some());
        let resumed = resumed.map(|it| Move {
            key: it.key.clone(),
            from: it.origin(),
            to: it.target(),
            bytes: snapshot.size_of(it),
        });
        let throttle = Throttle::new(snapshot, flags.throttle);
        let findings = throttle.conflict().into_iter().collect();
        let mut run = Run { flags, goal, snapshot, throttle, resumed: resumed.collect(), moves: Vec::new(), findings };
        if !flags.cancel {
            run.findings.extend(stuck(snapshot));
            let placement = Placement { exclude: flags.exclude.clone(), ignore_racks: flags.ignore_racks };
            let (brokers, partitions) = planner_input(snapshot, &placement);
            match plan::plan(&brokers, &partitions, goal) {
                Ok(moves) => run.moves = moves,
                Err(obstacles) => run.findings.extend(explain(obstacles, &brokers, size::format)),
            }
        }
        Ok(run)
    }

    /// Rejects, cancels, shows or runs the plan.
    pub(super) async fn execute(&mut self, admin: &Admin) -> Result<Status, Failure> {
        if has_error(&self.findings) {
            self.moves.clear();
            return Ok(Status::Rejected);
        } else if self.flags.cancel {
            return self.cancel(admin).await;
        } else if self.flags.dry_run {
            return Ok(Status::Planned);
        }
        let mut stop = Stop::new()?;
        tokio::select! {
            moved = self.move_all(admin) => match moved {
                Ok(()) => Ok(Status::Done),
                Err(failure) => Err(Failure::new(format!("{failure}; {RESUME}"))),
            },
            () = stop.asked() => Ok(Status::Interrupted),
        }
    }

    async fn move_all(&mut self, admin: &Admin) -> Result<(), Failure> {
        let mover = Mover::new(admin, &self.resumed, &self.moves);
        mover.run(&mut self.throttle, usize::from(self.flags.max_moves)).await?;
        self.throttle.remove(admin).await?;
        let targets = self.targets();
        let displaced = self.snapshot.select(|it| {
            let is_preferred = it.leader == it.replicas.first().copied();
            targets.contains_key(&it.key) || (self.goal == Goal::Rebalance && !is_preferred)
        });
        mover::verify(admin, targets).await?;
        mover::elect(admin, &displaced).await
    }

    /// The final replicas of every partition that moves.
    pub(super) fn targets(&self) -> BTreeMap<TopicPartition, Vec<NodeId>> {
        self.resumed.iter().chain(&self.moves).map(|it| (it.key.clone(), it.to.clone())).collect()
    }

    /// Cancels the reassignments that serve the goal. They become the `moves` of the report, back to where they began.
    async fn cancel(&mut self, admin: &Admin) -> Result<Status, Failure> {
        let goal = self.goal;
        let (cancelled, others): (Vec<Move>, Vec<Move>) =
            std::mem::take(&mut self.resumed).into_iter().partition(|it| match goal {
                Goal::Rebalance => true,
                Goal::Drain(id) => it.from.contains(&id) && !it.to.contains(&id),
            });
        self.moves = cancelled.into_iter().map(|it| Move { from: it.to, to: it.from, ..it }).collect();
        if self.flags.dry_run {
            return Ok(Status::Planned);
        }
        for (key, outcome) in
            admin.alter_partition_reassignments(self.moves.iter().map(|it| (it.key.clone(), None))).await
        {
            match outcome {
                Err(error) if error.code() == Some(ErrorCode::NoReassignmentInProgress) || is_deleted(&error) => {
                    self.moves.retain(|it| it.key != key);
                }
                Err(error) => return Err(Failure::from(error).about(format!("cannot cancel the move of {key}"))),
                Ok(()) => {}
            }
        }
        if others.is_empty() {
            self.throttle.remove(admin).await?;
        } else if self.throttle.is_set() {
            terminal::end_progress();
            terminal::warn("the throttle stays, because other reassignments are in progress");
        }
        Ok(Status::Cancelled)
    }

    /// The report has the same fields for every status.
    pub(super) fn report(&self, status: Status) -> Report {
        let mut report = Report::new();
        findings::add(&mut report, &self.findings);
        if status == Status::Planned && !self.moves.is_empty() {
            report.table(&move_table(&self.moves), "");
            report.line("");
        }
        let loads = self.loads();
        if matches!(status, Status::Planned | Status::Done) && !self.flags.cancel {
            report.table(&self.load_table(&loads), "no brokers");
        }
        report.lines(self.summary(status));
        let brokers = loads.iter().map(|(id, [before, after])| {
            json!({ "id": id, "rack": self.rack(*id), "before": before.document(), "after": after.document() })
        });
        report.set("brokers", brokers.collect::<Vec<_>>());
        report.set("moves", self.moves.iter().map(move_document).collect::<Vec<_>>());
        report.set("resumed", self.resumed.iter().map(move_document).collect::<Vec<_>>());
        report.set("copied_bytes", self.copied_bytes());
        report.set("throttle", self.throttle.rate());
        report.set("dry_run", self.flags.dry_run);
        report.set("status", format!("{status:?}").to_lowercase());
        report
    }

    fn copied_bytes(&self) -> u64 {
        self.resumed.iter().chain(&self.moves).filter(|_| !self.flags.cancel).map(Move::copied_bytes).sum()
    }

    fn summary(&self, status: Status) -> String {
        let moved = self.targets().len();
        let (partitions, bytes) = (counted(moved, "partition"), size::format(self.copied_bytes()));
        match status {
            Status::Rejected => "the plan is impossible; nothing was changed".to_owned(),
            Status::Interrupted => format!("interrupted; the moves that have started continue\n{RESUME}"),
            Status::Cancelled => format!("cancelled {}", counted(moved, "move")),
            Status::Planned if self.flags.cancel => format!("would cancel {}", counted(moved, "move")),
            Status::Planned | Status::Done if moved == 0 => "no replica needs to move".to_owned(),
            Status::Planned => format!("would reassign {partitions} and copy {bytes}"),
            Status::Done => format!("reassigned {partitions} and copied {bytes}"),
        }
    }

    fn rack(&self, id: NodeId) -> Option<&String> {
        self.snapshot.brokers.get(&id)?.rack.as_ref()
    }

    /// Each broker's load before and after the run.
    fn loads(&self) -> BTreeMap<NodeId, [Load; 2]> {
        let mut loads: BTreeMap<NodeId, [Load; 2]> =
            self.snapshot.brokers.keys().map(|id| (*id, Default::default())).collect();
        let targets = self.targets();
        for partition in &self.snapshot.partitions {
            let (before, bytes) = (partition.origin(), self.snapshot.size_of(partition));
            for (time, replicas) in [&before, targets.get(&partition.key).unwrap_or(&before)].into_iter().enumerate() {
                for (position, id) in replicas.iter().enumerate() {
                    let load = &mut loads.entry(*id).or_default()[time];
                    load.replicas += 1;
                    load.leaders += u64::from(position == 0);
                    load.bytes += bytes;
                }
            }
        }
        loads
    }

    fn load_table(&self, loads: &BTreeMap<NodeId, [Load; 2]>) -> Table {
        let mut table = Table::new(&["BROKER", "RACK", "REPLICAS", "LEADERS", "SIZE"]);
        for (id, [before, after]) in loads {
            table.row([
                id.to_string(),
                dash(self.rack(*id)),
                format!("{} -> {}", before.replicas, after.replicas),
                format!("{} -> {}", before.leaders, after.leaders),
                format!("{} -> {}", size::format(before.bytes), size::format(after.bytes)),
            ]);
        }
        table
    }
}

impl Status {
    pub(super) fn outcome(self, report: Report) -> Outcome {
        match self {
            Status::Rejected => Outcome::rejected(report),
            Status::Interrupted => Outcome::interrupted(report),
            Status::Planned | Status::Cancelled | Status::Done => Outcome::success(report),
        }
    }
}

/// What a broker holds. `leaders` counts the partitions whose preferred leader it is.
#[derive(Default)]
struct Load {
    replicas: u64,
    leaders: u64,
    bytes: u64,
}

impl Load {
    fn document(&self) -> Value {
        json!({ "replicas": self.replicas, "leaders": self.leaders, "bytes": self.bytes })
    }
}

fn move_table(moves: &[Move]) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "FROM", "TO", "SIZE"]);
    for it in moves {
        table.row([
            it.key.topic.to_string(),
            it.key.partition.to_string(),
            list(&it.from),
            list(&it.to),
            size::format(it.bytes),
        ]);
    }
    table
}

fn move_document(it: &Move) -> Value {
    json!({ "topic": *it.key.topic, "partition": it.key.partition, "from": it.from, "to": it.to, "bytes": it.bytes })
}
