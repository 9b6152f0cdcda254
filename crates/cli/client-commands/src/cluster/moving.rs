//! What `rebalance` and `drain` share: their flags, the steps from snapshot to report, resuming and cancelling.

use std::collections::BTreeMap;

use clap::Args;
use reassignment::placement::{Placement, drained, explain, planner_input, skip_offline, stuck, too_full_for_balancer};
use reassignment::plan::{self, Goal, Move};
use reassignment::run::{self, Load, Throttle};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash, list, size, warn_of_unknowns};
use terminal::stop::Stop;
use types::{NodeId, TopicPartition};
use vltava_client::Admin;

use super::findings::{self, Finding, Outcome, has_error};
use super::progress::{Screen, counted};
use super::snapshot::{Parts, STYLE, Snapshot, failure, require_brokers};

const MIN_RATE: u64 = 1024;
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

impl MoveFlags {
    /// Whether a flag asks for something that the balancer would ignore.
    /// The balancer is the part of Vltava that moves replicas by itself.
    pub(super) fn needs_own_run(&self) -> bool {
        self.throttle.is_some() || !self.exclude.is_empty() || self.ignore_racks
    }
}

/// How a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// A finding is an error, so nothing was changed.
    Rejected,
    /// A dry run.
    Planned,
    Interrupted,
    Cancelled,
    Done,
}

/// A rebalance or a drain.
pub(super) struct Run<'a> {
    flags: &'a MoveFlags,
    goal: Goal<'a>,
    snapshot: &'a Snapshot,
    throttle: Throttle<'a>,
    /// The reassignments that were in progress at the start.
    resumed: Vec<Move>,
    moves: Vec<Move>,
    /// Whether the balancer moves the replicas, instead of this command.
    is_delegated: bool,
    pub(super) findings: Vec<Finding>,
}

/// Reads all that a plan needs: partitions, disks, broker configs, reassignments in progress and traffic.
pub(super) async fn read(admin: &Admin) -> Result<Snapshot, Failure> {
    require_brokers(admin)?;
    let parts = Parts { disks: true, broker_configs: true, reassignments: true };
    let mut snapshot = Snapshot::read(admin, parts, STYLE).await.map_err(|read| {
        if read.error.is_list_reassignments_timeout() {
            let cause = failure(read);
            Failure::new(format!("{cause}; this needs the controller quorum, so check `vltava cluster health`"))
        } else {
            failure(read)
        }
    })?;
    // This also adds the brokers that the balancer drains, which the plan must not fill.
    reassignment::rates::read(admin, &mut snapshot, runtime::Clock::system().now_ms()).await;
    Ok(snapshot)
}

impl<'a> Run<'a> {
    /// Plans the moves for `goal`, unless `--cancel` is set. Only an unknown broker in `--exclude` fails the call.
    /// Other problems become findings: the warnings and errors of the report. `execute` rejects a run with an error.
    pub(super) fn new(flags: &'a MoveFlags, goal: Goal<'a>, snapshot: &'a Snapshot) -> Result<Run<'a>, Failure> {
        if let Some(id) = flags.exclude.iter().find(|id| !snapshot.brokers.contains_key(id)) {
            return Err(Failure::usage(format!("--exclude: the cluster has no broker {id}")));
        }
        let throttle = Throttle::new(snapshot, flags.throttle);
        // The run must not overwrite a throttle rate that the operator has set on a broker.
        let findings = throttle.conflict().into_iter().collect();
        let mut run = Run {
            flags,
            goal,
            snapshot,
            throttle,
            resumed: run::in_progress(snapshot),
            moves: Vec::new(),
            is_delegated: false,
            findings,
        };
        if !flags.cancel {
            // The run waits for the reassignments in progress, so one that can never finish is an error.
            run.findings.extend(stuck(snapshot));
            let placement = Placement { exclude: flags.exclude.clone(), ignore_racks: flags.ignore_racks };
            // The plan starts from the cluster as it will be when the reassignments in progress are complete.
            let (brokers, mut partitions) = planner_input(snapshot, &placement);
            // Partitions without a leader are left out of the plan, so that they do not hold up the others.
            run.findings.extend(skip_offline(snapshot, goal, &mut partitions));
            // A rebalance puts no replica on a broker that the balancer drains, and warns of that.
            run.findings.extend(drained(snapshot).filter(|_| goal == Goal::Rebalance));
            match plan::plan(&brokers, &partitions, goal) {
                Ok(moves) => run.moves = moves,
                Err(obstacles) => run.findings.extend(explain(obstacles, &brokers, size::format)),
            }
        }
        Ok(run)
    }

    /// Lets the balancer perform a drain, so that it continues when the command ends. The plan shows only that it is
    /// possible; the balancer may choose other brokers.
    pub(super) async fn delegate(&mut self, admin: &Admin) -> Result<Status, Failure> {
        // The balancer replaces a lost target of its own moves, and may keep a replica on a cordoned broker.
        self.findings.retain(|finding| !matches!(finding.check, "stuck-reassignment" | "cordoned"));
        if !has_error(&self.findings) {
            // The balancer fills disks only up to a limit. If the replicas do not fit below it, its drain would never
            // end.
            self.findings.extend(too_full_for_balancer(self.snapshot, self.goal.leaving()));
        }
        if has_error(&self.findings) || self.flags.dry_run {
            // In these two cases, `execute` only reports and moves nothing.
            return self.execute(admin).await;
        }
        self.is_delegated = true;
        let ids = self.goal.leaving().to_vec();
        self.hand_over(admin, &ids).await
    }

    /// Adds these brokers to those that the balancer drains, and waits until they are empty.
    pub(super) async fn hand_over(&mut self, admin: &Admin, ids: &[NodeId]) -> Result<Status, Failure> {
        // A poll that fails is repeated, so this client does not list it among the failed reads of the report.
        let admin = &admin.unrecorded();
        // `Stop` listens for stop signals, such as Ctrl-C.
        let mut stop = Stop::new()?;
        let status = tokio::select! {
            drained = super::balancer::drain(admin, ids) => drained.map(|()| Status::Done)?,
            () = stop.asked() => Status::Interrupted,
        };
        // The balancer continues after an interruption, and the summary must say so, even if this command has made the
        // moves itself.
        self.is_delegated |= status == Status::Interrupted;
        Ok(status)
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

        // The moves can take hours, so the operator learns now which reads for the plan have failed (`unknowns`). The
        // polls during the moves are repeated until they succeed, so their failures are not recorded.
        terminal::end_progress();
        // The empty list means that no failed read has been reported yet.
        warn_of_unknowns(&admin.unknowns(), &[]);
        let admin = &admin.unrecorded();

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
        let max_moves = self.flags.max_moves.into();
        // A rebalance ends with a preferred leader election in all partitions, and a drain only in those that it has
        // moved.
        let elects_all = self.goal == Goal::Rebalance;
        // `Screen` shows the progress on the terminal.
        run::execute(admin, &Screen, &mut self.throttle, &self.moves, max_moves, elects_all).await.map_err(failure)
    }

    /// The final replicas of every partition that moves.
    pub(super) fn targets(&self) -> BTreeMap<TopicPartition, Vec<NodeId>> {
        run::targets(&self.resumed, &self.moves)
    }

    /// Cancels the reassignments in progress: all for a rebalance, and for a drain those that leave a drained broker.
    /// They become the `moves` of the report, back to where they began.
    async fn cancel(&mut self, admin: &Admin) -> Result<Status, Failure> {
        let goal = self.goal;
        let (cancelled, others): (Vec<Move>, Vec<Move>) =
            std::mem::take(&mut self.resumed).into_iter().partition(|running| match goal {
                Goal::Rebalance => true,
                Goal::Drain(ids) => ids.iter().any(|id| running.from.contains(id) && !running.to.contains(id)),
            });
        self.moves =
            cancelled.into_iter().map(|running| Move { from: running.to, to: running.from, ..running }).collect();
        // A cancellation deletes the new replicas. In a partition without a leader, those may have the only records, so
        // its move is kept.
        let spared = run::spare_leaderless(self.snapshot, &mut self.moves);
        if let Some(warning) = &spared {
            terminal::warn(warning);
        }
        if self.flags.dry_run {
            return Ok(Status::Planned);
        }
        run::cancel(admin, &mut self.moves).await.map_err(failure)?;
        if others.is_empty() && spared.is_none() {
            self.throttle.remove(admin, &Screen).await.map_err(failure)?;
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

        let loads = run::loads(self.snapshot, &self.targets());
        // The balancer may choose other brokers than the plan, so the planned loads would mislead.
        if matches!(status, Status::Planned | Status::Done) && !self.flags.cancel && !self.is_delegated {
            report.table(&self.load_table(&loads), "no brokers");
        }
        report.lines(self.summary(status));

        let brokers = loads.iter().map(|(id, [before, after])| {
            json!({ "id": id, "rack": self.rack(*id), "before": load_document(before), "after": load_document(after) })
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

    /// The bytes that the moves copy. A cancellation copies nothing.
    fn copied_bytes(&self) -> u64 {
        self.resumed.iter().chain(&self.moves).filter(|_| !self.flags.cancel).map(Move::copied_bytes).sum()
    }

    fn summary(&self, status: Status) -> String {
        let moved = self.targets().len();
        let partitions = counted(moved, "partition");
        let bytes = size::format(self.copied_bytes());
        match status {
            Status::Rejected => "the plan is impossible; nothing was changed".to_owned(),
            Status::Interrupted if self.is_delegated => {
                "interrupted; the balancer continues\nrepeat the command to wait for it, or add --cancel to end the drain".to_owned()
            }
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

    fn load_table(&self, loads: &BTreeMap<NodeId, [Load; 2]>) -> Table {
        let mut table = Table::new(&["BROKER", "RACK", "REPLICAS", "LEADERS", "SIZE", "TRAFFIC/S"]);
        for (id, [before, after]) in loads {
            table.row([
                id.to_string(),
                dash(self.rack(*id)),
                format!("{} -> {}", before.replicas, after.replicas),
                format!("{} -> {}", before.leaders, after.leaders),
                format!("{} -> {}", size::format(before.bytes), size::format(after.bytes)),
                format!("{} -> {}", size::format(before.traffic), size::format(after.traffic)),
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

/// Parses bytes per second, such as `50M`.
fn parse_rate(text: &str) -> Result<u64, String> {
    size::parse(text)
        .filter(|rate| (MIN_RATE..=i64::MAX as u64).contains(rate))
        .ok_or_else(|| format!("expected bytes per second, at least {MIN_RATE}, such as 1000000, 500K, 50M or 1G"))
}

fn load_document(load: &Load) -> Value {
    json!({ "replicas": load.replicas, "leaders": load.leaders, "bytes": load.bytes, "traffic": load.traffic })
}

fn move_table(moves: &[Move]) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "FROM", "TO", "SIZE", "REASON"]);
    for planned in moves {
        table.row([
            planned.key.topic.to_string(),
            planned.key.partition.to_string(),
            list(&planned.from),
            list(&planned.to),
            size::format(planned.bytes),
            planned.reason.name().to_owned(),
        ]);
    }
    table
}

fn move_document(planned: &Move) -> Value {
    json!({
        "topic": *planned.key.topic, "partition": planned.key.partition, "from": planned.from, "to": planned.to, "bytes": planned.bytes,
        "reason": planned.reason.name(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_have_units_and_bounds() {
        assert_eq!(["1024", "2k", "50M", "1GiB"].map(parse_rate), [Ok(1024), Ok(2048), Ok(50 << 20), Ok(1 << 30)]);
        for wrong in ["", "0", "1023", "-5", "M", "5MB/s", "9999999999G", "18446744073709551616", "5é"] {
            assert!(parse_rate(wrong).is_err(), "{wrong}");
        }
    }
}
