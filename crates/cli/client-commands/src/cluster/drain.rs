//! `vltava cluster drain ID...`: move all replicas off nodes, and remove them from the voters.
//!
//! The *balancer* is the part of the cluster that moves replicas by itself. Its list `draining` has the brokers that it
//! empties and keeps empty.

use std::time::Duration;

use clap::Args;
use health::remedies::{NODE_FILE, replacement};
use health::safe_to_stop::unknown_node;
use health::voters::{Voters, majority};
use metadata::features::KRAFT_VERSION;
use reassignment::plan::Goal;
use terminal::exit::Failure;
use tokio::time::{Instant, sleep};
use types::NodeId;
use vltava_client::{Admin, AdminError};

use super::findings::{Finding, Outcome, Severity, has_error, named, some_of};
use super::moving::{self, MoveFlags, Run, Status};
use super::snapshot::{Liveness, Parts, STYLE, Snapshot, read_snapshot};

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";

/// Move all replicas off a node and remove it from the voters, so that it can be shut down for good.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 done, 3 the plan is impossible, 130 interrupted, 1 failure, 2 usage error.

Examples:
  vltava cluster drain 4 5 --dry-run
  vltava cluster drain 4 --throttle 50M       repeat the command to resume after an interruption
  vltava cluster drain 4 --cancel")]
pub(super) struct Drain {
    /// The ids of the brokers or controllers. They may be down.
    #[arg(value_name = "ID", required = true)]
    ids: Vec<NodeId>,
    /// Move only the replicas, and leave the node in the controller quorum.
    #[arg(long)]
    keep_voter: bool,
    #[command(flatten)]
    flags: MoveFlags,
}

impl Drain {
    /// Checks the drain, moves the replicas, removes the nodes from the voters, and reports the steps that are left to
    /// the operator.
    pub(super) async fn run(mut self, admin: &Admin) -> Result<Outcome, Failure> {
        self.ids.sort_unstable();
        self.ids.dedup();
        let ids = &self.ids[..];

        // The snapshot has all that a plan needs: partitions, disks, broker configs, reassignments and traffic.
        let mut snapshot = moving::read(admin).await?;
        let leaves_quorum = !self.keep_voter && !self.flags.cancel;
        // This waits for a majority without the first node. `check_voters` then checks each removal. `STYLE` sets only
        // how errors and progress are shown.
        let voters =
            if leaves_quorum { await_majority(admin, ids[0]).await? } else { Voters::read(admin, STYLE).await? };
        // `offer_replacement` needs the voters, because the command that formats a new machine differs for a voter.
        snapshot.voters = Some(voters.clone());
        let removed_voters: Vec<NodeId> =
            ids.iter().copied().filter(|id| leaves_quorum && voters.contains(*id)).collect();

        // `Run::new` plans the moves. A finding is a problem with its cause and remedy. Any finding that is an error
        // rejects the run before it changes something.
        let mut run = Run::new(&self.flags, Goal::Drain(ids), &snapshot)?;
        // An id that the cluster does not know is an error. But the balancer's list may have a mistyped id, which a
        // cancellation must be able to remove.
        let must_exist = ids.iter().filter(|id| !(self.flags.cancel && snapshot.draining.contains(id)));
        run.findings.extend(must_exist.filter_map(|id| unknown_node(&snapshot, &voters, *id)));
        // Partitions that ACLs hide from the caller may have replicas on these nodes, so a drain needs to see all.
        if !self.flags.cancel {
            run.findings.extend(snapshot.incompleteness(Severity::Error));
        }
        run.findings.extend(check_voters(admin, &snapshot, &voters, &removed_voters).await?);
        if let [id] = ids {
            offer_replacement(&mut run.findings, &snapshot, *id);
        }

        // This fails if no broker responds: a balancer that is wrongly taken for off would refill the drained broker.
        let balancer = reassignment::balancer::status_for_drain(admin).await?;
        let has_balancer = balancer.is_working();
        let status = self.move_replicas(admin, &mut run, &snapshot, &balancer).await?;
        if status == Status::Done {
            ensure_empty(admin, ids, &run).await?;
            for id in &removed_voters {
                remove_voter(admin, *id).await?;
            }
        }

        let mut report = run.report(status);
        for id in ids.iter().filter(|id| status == Status::Cancelled && balancer.draining.contains(id)) {
            report.line(format!("broker {id} is no longer drained"));
        }

        // Only a drain that is done, or that a dry run has found possible, has next steps.
        let proceeds = matches!(status, Status::Done | Status::Planned) && !self.flags.cancel;
        let mut all_steps = Vec::new();
        for &id in ids.iter().filter(|_| proceeds) {
            if removed_voters.contains(&id) {
                let verb = if status == Status::Done { "removed" } else { "would remove" };
                report.line(format!("{verb} node {id} from the voters"));
            }
            let steps = self.next_steps(id, &snapshot, &voters, has_balancer);
            if status == Status::Done {
                report.line(format!("node {id} is drained; to finish its removal:"));
                for (step, number) in steps.iter().zip(1..) {
                    report.line(format!("  {number}. {step}"));
                }
            }
            all_steps.extend(steps);
        }

        // These are the fields of the JSON output.
        report.set("node", ids[0]);
        report.set("nodes", ids.to_vec());
        report.set("removes_voter", proceeds && !removed_voters.is_empty());
        report.set("next_steps", all_steps);
        Ok(status.outcome(report))
    }

    /// Lets the balancer move the replicas if it can. Otherwise the command runs its own plan.
    async fn move_replicas(
        &self,
        admin: &Admin,
        run: &mut Run<'_>,
        snapshot: &Snapshot,
        balancer: &reassignment::balancer::Status,
    ) -> Result<Status, Failure> {
        let already_draining: Vec<NodeId> =
            self.ids.iter().copied().filter(|id| balancer.draining.contains(id)).collect();
        if self.flags.cancel {
            // Also while the balancer is off: it would continue the drain when it is turned on.
            if !already_draining.is_empty() && !self.flags.dry_run && !has_error(&run.findings) {
                // `false` takes these brokers off the balancer's list.
                reassignment::balancer::set_draining(admin, &already_draining, false).await?;
            }
            return run.execute(admin).await;
        }

        if !balancer.is_working() {
            return run.execute(admin).await;
        }
        // `needs_own_run` is true with `--throttle`, `--exclude` or `--ignore-racks`.
        if !already_draining.is_empty() && self.flags.needs_own_run() {
            return Err(Failure::usage(format!(
                "the balancer drains {} already, and would ignore --throttle, --exclude and --ignore-racks; \
                 omit them, or first end that drain with --cancel",
                named("broker", &already_draining)
            )));
        }

        // The balancer drains only brokers. Without a registration, nothing would take the id out of its list again.
        // `Unlisted` means that partitions name the broker, but the cluster has no registration for it.
        let is_registered =
            |id: &NodeId| snapshot.brokers.get(id).is_some_and(|broker| broker.liveness != Liveness::Unlisted);
        let registered: Vec<NodeId> = self.ids.iter().copied().filter(is_registered).collect();
        if registered == self.ids && !self.flags.needs_own_run() {
            // The balancer performs the whole drain, which then continues even if the command ends.
            return run.delegate(admin).await;
        }
        // The command moves the replicas itself, and afterwards puts the registered brokers on the balancer's list.
        let status = run.execute(admin).await?;
        if status != Status::Done || registered.is_empty() {
            return Ok(status);
        }
        // The command waits until the balancer finds them empty. Without this, the balancer would fill them again, and
        // it may have begun to do so between two of the command's moves.
        run.hand_over(admin, &registered).await
    }

    /// What the operator must still do to remove a drained node, in order.
    fn next_steps(&self, id: NodeId, snapshot: &Snapshot, voters: &Voters, has_balancer: bool) -> Vec<String> {
        let liveness = snapshot.brokers.get(&id).map(|broker| &broker.liveness);
        let stop = match liveness {
            _ if voters.contains(id) && self.keep_voter => {
                "restart it with process.roles=controller and without broker listeners, because it is still a voter"
            }
            // A working balancer keeps a drained broker empty, so there is no hurry then.
            Some(Liveness::Alive) if !has_balancer => "stop it soon, because new partitions are still placed on it",
            _ => "stop it, and make sure that it does not start again",
        };
        let mut steps = vec![stop.to_owned()];
        if liveness.is_some_and(|liveness| *liveness != Liveness::Unlisted) {
            steps.push(format!("run `vltava cluster unregister {id}`"));
        }
        if voters.contains(id) && !self.keep_voter {
            steps.push("in the other nodes' files, replace its address in controller.quorum.bootstrap.servers with that of a voter".to_owned());
        }
        steps
    }
}

/// Checks each removal against the voters that the earlier ones leave.
async fn check_voters(
    admin: &Admin,
    snapshot: &Snapshot,
    voters: &Voters,
    removed: &[NodeId],
) -> Result<Vec<Finding>, Failure> {
    if removed.is_empty() {
        return Ok(Vec::new());
    }
    // The voters can be changed only from `kraft.version` 1 on (KIP-853). `None` queries any node.
    let level = admin.describe_features(None).await?.finalized.get(KRAFT_VERSION).copied();

    let mut voters = voters.clone();
    let mut findings = Vec::new();
    for &id in removed {
        findings.extend(needed_voter(&voters, id, level.is_some_and(|level| level > 0)));
        findings.extend(rejoining_voter(snapshot, id));
        voters.members.retain(|member| member.id != id);
    }
    Ok(findings)
}

/// A lost node whose replicas no broker can take needs a new machine instead of a drain.
fn offer_replacement(findings: &mut [Finding], snapshot: &Snapshot, id: NodeId) {
    let lacks_target =
        |finding: &&mut Finding| matches!(finding.check, "too-few-brokers" | "too-few-racks" | "no-space");
    if let Some(finding) = findings.iter_mut().find(lacks_target).filter(|_| !snapshot.is_alive(id)) {
        finding.remedy += &format!("; a lost machine is replaced without a drain: {}", replacement(snapshot, id));
    }
}

/// Reads the voters. A short stall leaves a voter behind, so this waits for the others until the command's timeout.
async fn await_majority(admin: &Admin, id: NodeId) -> Result<Voters, AdminError> {
    read_until_majority(id, admin.timeout(), || Voters::read(admin, STYLE)).await
}

/// Reads the voters until a majority of those other than `id` has caught up. It also returns them after the timeout, or
/// if waiting cannot make `id` removable, so the caller must check them.
async fn read_until_majority<F>(
    id: NodeId,
    timeout: Duration,
    mut read: impl FnMut() -> F,
) -> Result<Voters, AdminError>
where
    F: Future<Output = Result<Voters, AdminError>>,
{
    let began = Instant::now();
    loop {
        let voters = read().await?;
        let (others, caught_up) = voters.others(id);
        let is_removable = voters.is_dynamic() && voters.contains(id) && others > 0;
        if !is_removable || caught_up >= majority(others) || began.elapsed() >= timeout {
            return Ok(voters);
        }
        // `SILENCE` is how long a command waits before it says what it waits for.
        if began.elapsed() >= terminal::waiting::SILENCE {
            terminal::waiting::report(&format!("only {caught_up} of the {others} other voters have caught up"));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// An error if the quorum needs this voter, or a warning if it tolerates no failure without it.
/// `is_dynamic` is true if the quorum's members can be changed at run time.
fn needed_voter(voters: &Voters, id: NodeId, is_dynamic: bool) -> Option<Finding> {
    let (others, caught_up) = voters.others(id);
    let needed = Finding::error("needed-voter", format!("node {id} is a voter that cannot be removed")).nodes([id]);
    let add = format!("start a further controller and run `vltava quorum add {NODE_FILE}` on it");
    if !is_dynamic {
        // The upgrade is rejected while a voter is down.
        let remedy = match voters.behind().is_empty() {
            true => {
                "pass --keep-voter to move only its replicas, or run `vltava features upgrade kraft.version=1` first"
            }
            false => {
                "pass --keep-voter to move only its replicas; the quorum can become dynamic only while all voters run"
            }
        };
        Some(needed.cause("the quorum is static: controller.quorum.voters fixes its members").remedy(remedy))
    } else if others == 0 {
        Some(needed.cause("it is the only voter").remedy(format!("{add}, or pass --keep-voter")))
    } else if caught_up < majority(others) {
        let cause = format!("only {caught_up} of the {others} other voters are caught up, which is no majority");
        Some(needed.cause(cause).remedy("start the other controllers and wait until they are caught up"))
    } else {
        let problem = format!("without node {id} the quorum tolerates no failure");
        health::voters::few_voters(others, problem).map(|finding| finding.nodes([id]))
    }
}

/// An error if the node would make itself a voter again. Only a running broker shows its configuration.
fn rejoining_voter(snapshot: &Snapshot, id: NodeId) -> Option<Finding> {
    let configs = &snapshot.brokers.get(&id)?.configs;
    configs.iter().find(|config| config.name == AUTO_JOIN && config.value.as_deref() == Some("true"))?;
    let finding = Finding::error("auto-join", format!("node {id} would join the voters again")).nodes([id]);
    let remedy = format!("pass --keep-voter, then stop the node and run `vltava quorum remove {id}`");
    Some(finding.cause(format!("it runs with {AUTO_JOIN}=true")).remedy(remedy))
}

/// The controller places new partitions on the node while it runs, also during the drain.
/// So this fails if a partition outside the run's moves still has a replica on one of these nodes.
async fn ensure_empty(admin: &Admin, ids: &[NodeId], run: &Run<'_>) -> Result<(), Failure> {
    let moved = run.targets();
    // The default `Parts` omit the log directories, the brokers' configurations and the reassignments.
    let snapshot = read_snapshot(admin, Parts::default()).await?;
    for id in ids {
        let added = snapshot.select(|partition| {
            partition.replicas.contains(id) && partition.leader.is_some() && !moved.contains_key(&partition.key)
        });
        if !added.is_empty() {
            return Err(Failure::new(format!(
                "node {id} has received replicas during the drain: {}; repeat the command to move them",
                some_of(&added)
            )));
        }
    }

    // What is left has no leader, so its replicas could not be copied.
    let offline = snapshot.select(|partition| {
        partition.replicas.iter().any(|id| ids.contains(id)) && !moved.contains_key(&partition.key)
    });
    if offline.is_empty() { Ok(()) } else { Err(Failure::new(reassignment::placement::offline_text(&offline))) }
}

/// The moves may have taken hours, so this checks the other voters again.
async fn remove_voter(admin: &Admin, id: NodeId) -> Result<(), Failure> {
    let context = format!("node {id} has no replicas, but it is still a voter");
    let voters = await_majority(admin, id).await.map_err(|error| Failure::from(error).about(&context))?;
    // `check_voters` has established that the quorum is dynamic.
    let is_dynamic = true;
    if let Some(finding) = needed_voter(&voters, id, is_dynamic).filter(|finding| finding.severity == Severity::Error) {
        return Err(Failure::new(format!("{context}: {}; {}, then repeat the command", finding.cause, finding.remedy)));
    }
    // A voter is identified by its node id together with its directory id.
    for voter in voters.members.iter().filter(|voter| voter.id == id) {
        let removed = crate::quorum::voters::remove_voter(admin, id, voter.directory_id).await;
        removed.map_err(|error| Failure::from(error).about(&context))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_voter_with_auto_join_is_not_removed() {
        let mut snapshot = Snapshot::example(2, &[]);
        snapshot.set_config(1, AUTO_JOIN, "true");
        snapshot.set_config(2, AUTO_JOIN, "false");
        assert_eq!([1, 2].map(|id| rejoining_voter(&snapshot, id).map(|it| it.check)), [Some("auto-join"), None]);
    }

    #[test]
    fn a_voter_is_removed_only_if_the_others_form_a_majority() {
        let check = |caught_up: &[bool], id, is_dynamic| {
            needed_voter(&Voters::example(caught_up), id, is_dynamic).map(|finding| finding.check)
        };
        assert_eq!(check(&[true; 4], 1, true), None);
        assert_eq!(check(&[true; 4], 1, false), Some("needed-voter"));
        assert_eq!(check(&[true], 1, true), Some("needed-voter"));
        assert_eq!(check(&[true, true, false], 2, true), Some("needed-voter"));
        assert_eq!(check(&[true, true, false], 3, true), Some("few-voters"));
    }

    #[test]
    fn static_quorum_is_upgraded_only_while_all_voters_run() {
        let commands =
            |caught_up: &[bool]| needed_voter(&Voters::example(caught_up), 3, false).unwrap().commands().count();
        assert_eq!([commands(&[true; 3]), commands(&[true, true, false])], [1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn drain_waits_for_a_stalled_voter_until_its_timeout() {
        let timeout = Duration::from_secs(5);
        for (stall_seconds, caught_up) in [(3, 2), (60, 1)] {
            let stall_end = Instant::now() + Duration::from_secs(stall_seconds);
            let read = || {
                let mut voters = Voters::example(&[true, Instant::now() >= stall_end, true]);
                // Only the voters of a dynamic quorum have a directory id.
                voters.members[0].directory_id = types::Uuid::from_random([1; 16]);
                std::future::ready(Ok(voters))
            };
            assert_eq!(read_until_majority(3, timeout, read).await.unwrap().others(3), (2, caught_up));
        }
    }
}
