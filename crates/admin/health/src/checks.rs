//! What is wrong with a cluster, why, and what to do.
//!
//! An *unfit* node has reported that it cannot work, as with a hung or full disk, and gives up its work once the
//! problem is confirmed. A *condition* is a problem that a node raises about itself.

use std::collections::BTreeSet;

use conditions::table::cluster::TOO_FEW_BROKERS;
use conditions::table::logs::LEADER_UNREACHABLE;
use conditions::table::nodes::UNRELATED_LOG;
use conditions::{ClientImpact, Listing};
use types::{NodeId, SharedSort, TopicPartition};
use vltava_client::{Admin, AdminError, LogDir};
use wire::fitness::{Cause, Problem, Stage};

use crate::finding::{Finding, Severity, named, named_are, some_of};
use crate::snapshot::{Liveness, Partition, Parts, Snapshot, throttled_topics};
use crate::voters::{self, Voters, majority, replacement_steps};
use crate::{ReadError, Style, cut_off, remedies};

/// A disk with less free space than this, in percent, is a warning or an error.
const LOW_DISK_PERCENT: u64 = 10;
const FULL_DISK_PERCENT: u64 = 2;
/// The default `segment.bytes`. A large disk with more free space than that still takes writes.
const FULL_DISK_BYTES: u64 = 1 << 30;

/// Reads the whole cluster and runs all checks. Returns also what was read.
/// `style` formats the errors and sizes in the findings, and shows the progress.
pub async fn examine(admin: &Admin, style: Style) -> Result<(Vec<Finding>, Snapshot), ReadError> {
    // `voters` is the finding `no-quorum` if the quorum does not respond. Listing reassignments needs an active
    // controller, so they are left out then.
    let voters = voters::read_or_finding(admin, style).await?;
    let parts = Parts { disks: true, reassignments: voters.is_ok(), ..Parts::default() };
    let mut snapshot = Snapshot::read(admin, parts, style).await?;

    let alive = snapshot.alive();
    // `alerts` has the conditions that the running brokers raise. `cut_off` has the fenced brokers that still run, and
    // do not know that they are fenced.
    let (mut alerts, cut_off) =
        tokio::join!(crate::alerts::read(admin, &alive, style), cut_off::read(admin, &snapshot));
    // This warns if tiered storage is in use and the brokers are configured with different object stores.
    alerts.extend(crate::tiers::differing_stores(admin, &snapshot).await);
    // Older brokers do not raise the problems of mirrors as conditions. This adds those that `alerts` lacks.
    alerts.extend(crate::mirrors::read(admin, &snapshot.alive(), &alerts).await);
    // This condition names a broker from which another one cannot fetch. The controller avoids such brokers as leaders,
    // so the check of preferred leaders must not recommend them.
    let unreached = alerts.iter().filter(|alert| alert.check == LEADER_UNREACHABLE.name);
    snapshot.avoided = unreached.flat_map(|alert| alert.nodes.iter().copied()).collect();

    let quorum = match voters {
        Ok(voters) => {
            // A leader that is a broker has reported its conditions above.
            if !alive.contains(&voters.leader) {
                let conditions = voters.conditions.clone();
                alerts.extend(crate::conditions::findings(Listing { conditions, ..Listing::default() }));
            }
            snapshot.voters = Some(voters);
            quorum_findings(&snapshot)
        }
        // If the finding can name the voters that are down, its remedy says to start them.
        Err(finding) => vec![voters::with_stopped_voters(admin, &snapshot, finding).await],
    };

    let all = quorum.into_iter().chain(findings(&snapshot, style)).chain(alerts).collect();
    // A check and a node's condition can report the same problem, which is then kept once.
    let mut all = crate::conditions::without_duplicates(all);
    // No election is possible without a quorum, so the advice to elect the preferred leaders is dropped.
    all.retain(|finding| snapshot.voters.is_some() || finding.check != "not-preferred-leader");
    // The name of every check must be in the table that lists all kinds of findings.
    debug_assert!(
        all.iter().all(|finding| conditions::table::kind(finding.check).is_some()),
        "a check has no row: {all:?}"
    );

    for finding in &mut all {
        note_leaderships(&snapshot, finding);
        // A broker in `cut_off` has been reported as down. This corrects that finding's cause, remedy and client
        // impact.
        cut_off::explain(&cut_off, finding);
    }

    forbid_deletions_if_logs_differ(&mut all);

    // An unfit node is the cause of the other findings, such as a voter that is behind, so its findings come first.
    // `Cause` lists the reasons for being unfit. The sort is a stable `sort_by_key` that compiles to less code.
    all.shared_sort_by_key(|finding| !Cause::ALL.iter().any(|cause| cause.name() == finding.check));
    Ok((all, snapshot))
}

/// While two metadata logs differ, the active controller may have the wrong one. A log that it does not know, or takes
/// for outdated, can then be the only copy of a partition.
fn forbid_deletions_if_logs_differ(findings: &mut [Finding]) {
    const REMEDY: &str = "delete nothing while the nodes' metadata logs have different histories, because these \
                          records may exist nowhere else";
    if findings.iter().all(|finding| finding.check != UNRELATED_LOG.name) {
        return;
    }
    for finding in findings.iter_mut().filter(|finding| finding.remedy.contains("`rm -r ")) {
        finding.remedy = REMEDY.to_owned();
        for condition in &mut finding.conditions {
            condition.remedy = REMEDY.to_owned();
            condition.command = "vltava cluster health".to_owned();
        }
    }
}

/// Sets the client impact in a finding about one unfit node, which affects clients as long as it leads partitions. The
/// snapshot must have all topics.
fn note_leaderships(snapshot: &Snapshot, finding: &mut Finding) {
    let causes = [Cause::HungDisk, Cause::FullDisk, Cause::StaleMetadata];
    let [id] = finding.nodes[..] else { return };
    let is_confirmed = |problem: &Problem| problem.cause.name() == finding.check && problem.stage == Stage::Confirmed;
    let Some(problems) = snapshot.unfit.get(&id).filter(|_| causes.iter().any(|cause| cause.name() == finding.check))
    else {
        return;
    };
    // A problem that is not confirmed is one from which the node is recovering.
    let Some(problem) = problems.iter().find(|problem| is_confirmed(problem)) else {
        finding.clients = ClientImpact::Unaffected;
        return;
    };

    let leads = snapshot.partitions.iter().any(|partition| partition.leader == Some(id));
    let Some(broker) = snapshot.brokers.get(&id) else {
        // It is only a controller.
        finding.clients = ClientImpact::Unaffected;
        return;
    };
    if !leads {
        // `stops_node` is true for the causes that stop all of its replicas, such as a hung disk. Such a node applies
        // no metadata and does not learn that its leaderships have moved, so it affects the consumers that still fetch
        // from it.
        finding.clients = if problem.cause.stops_node() { cut_off::STALE_LEADER } else { ClientImpact::Unaffected };
    } else if broker.directories.len() <= 1 {
        // With several log directories, the partitions that it leads may be on the others.
        finding.clients = ClientImpact::Affected;
    }
}

/// The finding that fewer brokers run than the operator expects. The cluster knows none that has never registered.
pub fn too_few_brokers(snapshot: &Snapshot, expected: usize) -> Option<Finding> {
    let running = snapshot.alive();
    let registered = snapshot.brokers.len();
    let finding = Finding::error(TOO_FEW_BROKERS.name, format!("{} of {expected} expected brokers run", running.len()))
        .cause(format!("{registered} have registered, and {} running", named_are("broker", &running)))
        .remedy(TOO_FEW_BROKERS.general_remedy());
    // If enough have registered, those that are down explain it.
    let down = snapshot.brokers.keys().copied().filter(|id| registered >= expected && !running.contains(id));
    (running.len() < expected).then(|| finding.nodes(down))
}

/// The findings that follow from the snapshot alone, the faults first.
fn findings(snapshot: &Snapshot, style: Style) -> Vec<Finding> {
    let checks = [no_redundancy, shared_racks, displaced_leaders, reassignments];
    // `incompleteness` is the finding that ACLs hide some partitions from this principal.
    let warnings = checks.iter().filter_map(|check| check(snapshot)).chain(snapshot.incompleteness(Severity::Warning));
    faults(snapshot, style).into_iter().chain(blocked_by_full_followers(snapshot)).chain(warnings).collect()
}

/// The partitions whose ISR has its minimum only with followers that have a full disk. Such a follower rejoins whenever
/// it has the last record, so the ISR looks large enough most of the time.
fn blocked_by_full_followers(snapshot: &Snapshot) -> Option<Finding> {
    // The directory id is zero if the full directory has all of the node's replicas.
    let has_only_full_disk = |problem: &Problem| {
        problem.cause == Cause::FullDisk && problem.stage == Stage::Confirmed && problem.directory == types::Uuid::ZERO
    };
    let is_full = |id: &NodeId| snapshot.unfit.get(id).into_iter().flatten().any(has_only_full_disk);
    let is_blocked = |partition: &&Partition| {
        let writable = partition.isr.iter().filter(|id| !is_full(id)).count();
        let has_fit_leader = partition.leader.is_some_and(|leader| !is_full(&leader));
        has_fit_leader && writable < partition.min_isr && partition.min_isr <= partition.isr.len()
    };
    let blocked = || snapshot.partitions.iter().filter(is_blocked);
    let full: BTreeSet<NodeId> = blocked().flat_map(|partition| &partition.replicas).copied().filter(is_full).collect();
    // `affecting` gives no finding if there are no such partitions.
    Finding::error("under-min-isr", "partitions need a replica on a full disk, so acks=all writes wait or fail")
        .cause("without those replicas, the ISR is smaller than min.insync.replicas")
        .remedy("free disk space on these brokers")
        .nodes(full)
        .affecting(blocked().map(|partition| partition.key.clone()))
}

/// Brokers, disks and replicas that do not work. The snapshot may omit the topics whose replicas are all in sync.
pub fn faults(snapshot: &Snapshot, style: Style) -> Vec<Finding> {
    let mut found: Vec<Finding> = crate::fitness::findings(&snapshot.unfit, Severity::Error).collect();
    // A broker that cannot replicate has a finding above, which names the cause.
    let unexplained = snapshot.brokers.keys().filter(|id| !snapshot.cannot_replicate(**id));
    found.extend(unexplained.filter_map(|id| stopped_broker(snapshot, *id)));
    for (id, broker) in &snapshot.brokers {
        let directories = broker.directories.iter();
        found.extend(directories.filter_map(|(path, directory)| disk(snapshot, *id, path, directory.as_ref(), style)));
    }
    found.extend(replication(snapshot));
    found
}

/// The [`voter_findings`] of a snapshot. A controller-only node has no `broker-down` finding, so the remedy here says
/// how to replace it.
pub fn quorum_findings(snapshot: &Snapshot) -> Vec<Finding> {
    let Some(voters) = &snapshot.voters else { return Vec::new() };
    let mut findings = voter_findings(voters);
    for finding in &mut findings {
        let [id] = finding.nodes[..] else { continue };
        // A replaced voter already runs with a new disk.
        if !voters.replaced().contains(&id) && !snapshot.brokers.contains_key(&id) {
            finding.remedy += &format!("; if it is lost for good, {}", remedies::replacement(snapshot, id));
        }
    }
    findings.extend(too_few_voters(snapshot, voters));
    findings
}

/// The warning for a quorum that tolerates no failure. A single controller is a deliberate choice.
fn too_few_voters(snapshot: &Snapshot, voters: &Voters) -> Option<Finding> {
    let count = voters.members.len();
    let spare = &voters.spare_controllers;
    if count < 2 && spare.is_empty() {
        return None;
    }
    let mut finding = voters::few_voters(count, "the controller quorum tolerates no failure".to_owned())?;
    if let Some(&id) = spare.first() {
        finding.cause += &format!("; {} running without a vote", named_are("controller", spare));
        finding.remedy = format!("run `vltava quorum add {}` on node {id}", remedies::node_file(snapshot, id));
    }
    if !voters.is_dynamic() {
        finding.remedy.insert_str(0, "make the quorum dynamic with `vltava features upgrade kraft.version=1`; then ");
    }
    Some(finding.nodes(spare.iter().copied()))
}

/// Voters that are behind.
pub fn voter_findings(voters: &Voters) -> Vec<Finding> {
    let replaced = voters.replaced();
    let behind = voters.behind().into_iter().filter(|id| !replaced.contains(id)).collect();
    let findings = replaced.into_iter().map(|id| {
        Finding::error("voter-behind", format!("voter {id} is not caught up"))
            .cause("its directory id has changed, as after a disk replacement, so it runs as an observer")
            .remedy(replacement_steps(id))
            .nodes([id])
    });
    findings.chain(lagging_voters(voters, behind)).collect()
}

fn lagging_voters(voters: &Voters, behind: Vec<NodeId>) -> Option<Finding> {
    let all = voters.members.len();
    let leader = voters.leader;
    let needed = majority(all);
    let finding = Finding::error("voter-behind", format!("{} not caught up", named_are("voter", &behind)))
        .cause(format!("the leader, controller {leader}, is ahead; the quorum needs {needed} of its {all} voters"))
        .remedy(format!("start {}, or read in the log why fetching fails", named("controller", &behind)));
    (!behind.is_empty()).then(|| finding.nodes(behind))
}

/// The finding for a broker that does not run or cannot be reached. One that is down is only a warning if it has no
/// replica.
fn stopped_broker(snapshot: &Snapshot, id: NodeId) -> Option<Finding> {
    let cause = match &snapshot.brokers.get(&id)?.liveness {
        Liveness::Alive => return None,
        Liveness::Unreachable(reason) => {
            let finding = Finding::error("broker-unreachable", format!("broker {id} is unreachable")).nodes([id]);
            return Some(finding.cause(reason).remedy("check that it runs, and check its advertised.listeners"));
        }
        Liveness::Fenced => "the controller has fenced it: it is stopped, still starting, or cut off from the quorum",
        Liveness::Unlisted => "partitions are assigned to it, but it is not among the active brokers",
    };
    let finding = match snapshot.partitions.iter().any(|partition| partition.replicas.contains(&id)) {
        true => Finding::error("broker-down", format!("broker {id} is down")),
        false => Finding::warning("broker-down", format!("broker {id} is down and holds no replica")),
    };
    Some(finding.cause(cause).remedy(remedies::stopped_broker(snapshot, id)).nodes([id]))
}

/// The finding for a log directory that is offline, full or nearly full.
fn disk(
    snapshot: &Snapshot,
    id: NodeId,
    path: &str,
    directory: Result<&LogDir, &AdminError>,
    style: Style,
) -> Option<Finding> {
    let directory = match directory {
        Ok(directory) => directory,
        Err(error) => {
            let finding = Finding::error("disk-failed", format!("log directory {path} of broker {id} is offline"));
            return Some(finding.cause((style.error)(error)).remedy(remedies::failed_disk(snapshot, id)).nodes([id]));
        }
    };
    let free = directory.usable_bytes?;
    let total = directory.total_bytes?;
    let disk_use = snapshot.disk_use(id, path);
    // The broker can free this space by itself, so it counts as free.
    let evictable = disk_use.map_or(0, |disk| disk.evictable_bytes());
    // The quotient is the free space in percent.
    let (severity, check, state) = match free.saturating_add(evictable).checked_div(total / 100)? {
        ..FULL_DISK_PERCENT if free < FULL_DISK_BYTES => (Severity::Error, "disk-full", "full"),
        ..LOW_DISK_PERCENT => (Severity::Warning, "disk-low", "nearly full"),
        _ => return None,
    };
    let cause = format!("{} of {} are free", (style.size)(free), (style.size)(total));
    let finding = Finding::new(severity, check, format!("log directory {path} of broker {id} is {state}"))
        .cause(disk_use.map(|disk| disk.explain(&cause)).unwrap_or(cause))
        .remedy(remedies::full_disk(snapshot, id, path));
    Some(finding.nodes([id]))
}

/// The state of a partition with missing replicas, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Damage {
    Offline,
    BelowMinIsr,
    UnderReplicated,
}

/// The replicas outside the ISR. `origin` leaves out those that a reassignment is adding.
fn missing(partition: &Partition) -> impl Iterator<Item = NodeId> + '_ {
    partition.origin().into_iter().filter(|id| !partition.isr.contains(id))
}

/// The partition's worst state, or `None` if it is healthy.
/// `canary::planted` is a deliberate bug that only tests turn on.
fn damage(partition: &Partition) -> Option<Damage> {
    if partition.leader.is_none() {
        Some(Damage::Offline)
    } else if partition.isr.len() < partition.min_isr && !types::canary::planted("health-ignores-min-isr") {
        Some(Damage::BelowMinIsr)
    } else {
        missing(partition).next().map(|_| Damage::UnderReplicated)
    }
}

/// One finding for each kind of damage, with its partitions and the brokers that they wait for.
fn replication(snapshot: &Snapshot) -> Vec<Finding> {
    let kinds = [
        (Damage::Offline, "offline", "partitions have no leader and cannot be read or written"),
        (Damage::BelowMinIsr, "under-min-isr", "partitions are below min.insync.replicas and reject acks=all writes"),
        (Damage::UnderReplicated, "under-replicated", "partitions are under-replicated"),
    ];
    let findings = kinds.into_iter().filter_map(|(kind, check, problem)| {
        let affected = || snapshot.partitions.iter().filter(move |partition| damage(partition) == Some(kind));
        // Any replica of an offline partition may be the one that it needs, also one in its ISR.
        let absent: BTreeSet<NodeId> = match kind {
            Damage::Offline => affected().flat_map(Partition::origin).collect(),
            _ => affected().flat_map(missing).collect(),
        };
        let (cause, remedy) = explain_absence(snapshot, kind, &absent);
        let finding = Finding::error(check, problem).cause(cause).remedy(remedy).nodes(absent);
        finding.affecting(affected().map(|partition| partition.key.clone()))
    });
    findings.collect()
}

/// The cause and the remedy for partitions with this damage, which lack the replicas on the `absent` brokers.
fn explain_absence(snapshot: &Snapshot, damage: Damage, absent: &BTreeSet<NodeId>) -> (String, String) {
    let (running, down): (Vec<NodeId>, Vec<NodeId>) = absent.iter().partition(|id| snapshot.is_alive(**id));
    if damage == Damage::Offline && !running.is_empty() {
        let can_elect = |partition: &Partition| {
            partition.leader.is_none() && partition.replicas.iter().any(|id| snapshot.is_alive(*id))
        };
        let (cause, mut remedy) = explain_waiting_election(&running, &down, &snapshot.select(can_elect));
        // If no running broker has the log, even an unclean election fails, and the partition can only start empty.
        if let Some(commands) = remedies::empty_start(snapshot, |partition| {
            can_elect(partition) && remedies::lacks_log(snapshot, partition)
        }) {
            remedy += &format!("; if it finds no replica, as on a new disk, {commands}");
        }
        return (cause, remedy);
    }

    let mut causes = Vec::new();
    let mut remedies = Vec::new();
    // An unfit broker is named only as that, whether it runs or not.
    let unfit: Vec<NodeId> = absent.iter().copied().filter(|id| snapshot.cannot_replicate(*id)).collect();
    let [running, down] =
        [running, down].map(|ids| ids.into_iter().filter(|id| !unfit.contains(id)).collect::<Vec<_>>());
    if !unfit.is_empty() {
        causes.push(format!("{} unfit", named_are("broker", &unfit)));
        remedies.push("remove the cause that makes them unfit");
    }
    if !down.is_empty() {
        causes.push(format!("{} down", named_are("broker", &down)));
        remedies.push("start the brokers that are down");
    }
    if !running.is_empty() {
        causes.push(format!("{} running but not in sync", named_are("broker", &running)));
        remedies.push(
            "wait if they have just started; otherwise check their disks, their logs and the replication throttles",
        );
    }

    (causes.join("; "), remedies.join("; "))
}

/// Why the controller elects none of the replicas that run.
/// Returns the cause and the remedy. With no broker down, the awaited replica is one that its running broker cannot
/// use.
fn explain_waiting_election(running: &[NodeId], down: &[NodeId], partitions: &[TopicPartition]) -> (String, String) {
    let (awaited, remedy) = match down {
        [] => (
            "a replica that is corrupt, lacks segments, is on a failed or replaced disk, or diverges from the others"
                .to_owned(),
            "read the brokers' logs, repair the replica or mount its old disk, and restart its broker; `corrupt-log` \
             lists the offsets that a replica without some segments has; to accept any other log as it is, stop its \
             broker and delete vltava-missing-segments and vltava-replaced-logs, which lie beside meta.properties in \
             the log directory; if \
             `vltava log dump` shows diverging logs, stop the brokers with the wrong one before an election; stopping \
             a node can take further partitions offline, so check each first, as in docs/how-to/resize-and-restart.md"
                .to_owned(),
        ),
        _ => (named("broker", down), format!("start {}", named("broker", down))),
    };
    let cause = format!(
        "the election waits for {awaited}, which may hold more records; {} running but not known to have all",
        named_are("broker", running)
    );
    (cause, format!("{remedy}; as a last resort, {}", remedies::unclean_election(partitions)))
}

/// Partitions that are interrupted by every restart of one of their brokers.
pub fn no_redundancy(snapshot: &Snapshot) -> Option<Finding> {
    // A cluster of one broker cannot have redundancy, so it gets no warning.
    let is_affected = |partition: &Partition| snapshot.brokers.len() > 1 && partition.needs_every_replica();
    let mut affected: Vec<&Partition> = snapshot.partitions.iter().filter(|partition| is_affected(partition)).collect();
    // The remedy takes its example from the first partitions, so internal topics come last.
    affected.shared_sort_by_key(|partition| partition.key.topic.starts_with('_'));
    Finding::warning("no-redundancy", "partitions do not tolerate the stop of one broker")
        .cause("their replication factor is not greater than min.insync.replicas")
        .remedy(remedies::redundancy(snapshot, &affected))
        .affecting(snapshot.select(is_affected))
}

/// Partitions whose replicas, after any reassignment, could be in more racks. It is skipped if a running broker has no
/// rack.
fn shared_racks(snapshot: &Snapshot) -> Option<Finding> {
    let racks_of = |ids: &[NodeId]| {
        let racks: Option<BTreeSet<&String>> = ids.iter().map(|id| snapshot.brokers.get(id)?.rack.as_ref()).collect();
        racks.map(|racks| racks.len())
    };
    let rack_count = racks_of(&snapshot.alive())?;
    let is_crowded = |ids: Vec<NodeId>| racks_of(&ids).is_some_and(|racks| racks < rack_count.min(ids.len()));
    Finding::warning("shared-rack", "partitions use fewer racks than they could")
        .cause("several of their replicas are in one rack, and another rack has none")
        .remedy(remedies::rebalance(snapshot))
        .affecting(snapshot.select(|partition| is_crowded(partition.target())))
}

/// Partitions whose preferred leader is in sync and able to lead, but does not.
fn displaced_leaders(snapshot: &Snapshot) -> Option<Finding> {
    let may_lead = |id: &NodeId| !snapshot.unfit.contains_key(id) && !snapshot.avoided.contains(id);
    let is_displaced = |partition: &Partition| {
        let preferred = partition.replicas.first().copied().filter(|id| partition.isr.contains(id) && may_lead(id));
        partition.reassignment.is_none()
            && partition.leader.is_some()
            && preferred.is_some()
            && preferred != partition.leader
    };
    let finding = Finding::warning("not-preferred-leader", "partitions are not led by their preferred leader")
        .cause("a restart or a reassignment has left them with another leader")
        .affecting(snapshot.select(is_displaced))?;

    // An election in all partitions would fail in those whose preferred leader cannot lead. If there are such, the
    // remedy names the displaced ones.
    let would_fail =
        |partition: &Partition| partition.leader != partition.replicas.first().copied() && !is_displaced(partition);
    let only = snapshot.partitions.iter().any(would_fail).then_some(&finding.partitions[..]);
    let remedy = remedies::preferred_election(only);
    Some(finding.remedy(remedy))
}

/// The warning about reassignments in progress. Without any, it warns of throttles that one has left behind.
fn reassignments(snapshot: &Snapshot) -> Option<Finding> {
    let moving = Finding::warning("reassigning", "reassignments are in progress")
        .cause("a rebalance, a drain or another tool has started them")
        .remedy("wait, or cancel them with `vltava cluster rebalance --cancel`")
        .affecting(snapshot.select(|partition| partition.reassignment.is_some()));
    let topics: Vec<String> = throttled_topics(snapshot).into_iter().collect();
    let throttled =
        Finding::warning("throttle-left", format!("topics have replication throttles: {}", some_of(&topics)))
            .cause("a reassignment was interrupted, or a broker was down at its end; throttles slow down recovery")
            .remedy("repeat the interrupted command, or run `vltava cluster rebalance --cancel` when all brokers run");
    moving.or((!topics.is_empty()).then_some(throttled))
}

#[cfg(test)]
mod tests {
    use vltava_client::{ErrorCode, Reassignment};

    use super::*;

    fn findings(snapshot: &Snapshot) -> Vec<Finding> {
        let style = Style { error: AdminError::to_string, size: |bytes| bytes.to_string(), progress: |_, _, _| () };
        super::findings(snapshot, style)
    }

    fn checks(snapshot: &Snapshot) -> Vec<&'static str> {
        findings(snapshot).iter().map(|it| it.check).collect()
    }

    #[test]
    fn each_partition_is_reported_once_with_the_brokers_that_cause_it() {
        let all: &[NodeId] = &[1, 2, 3];
        let mut snapshot = Snapshot::example(3, &[(all, &[], 2), (all, &[1], 2), (all, &[1, 2], 2), (all, all, 2)]);
        snapshot.brokers.get_mut(&3).unwrap().liveness = Liveness::Fenced;
        assert_eq!(checks(&snapshot), ["broker-down", "offline", "under-min-isr", "under-replicated"]);
        let found = findings(&snapshot);
        assert!(found[1..].iter().all(|it| it.partitions.len() == 1));
        assert!(found[1].cause.starts_with("the election waits for broker 3, which may hold more records"));
        assert!(found[1].remedy.contains("vltava partitions elect --unclean t:0`"));
        assert_eq!(found[2].cause, "broker 3 is down; broker 2 is running but not in sync");
    }

    #[test]
    fn partition_whose_only_log_is_gone_gets_an_empty_replica_as_the_very_last_resort() {
        let mut snapshot = Snapshot::example(2, &[(&[2], &[], 1)]);
        snapshot.add_disk(2, "/new", 90);
        let elect = "vltava partitions elect --unclean t:0";
        let last_commands = |snapshot: &Snapshot| {
            let found = findings(snapshot);
            found[0].commands().skip_while(|it| *it != elect).map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(last_commands(&snapshot), [elect, "vltava partitions reassign t:0=1", elect]);

        snapshot.topic_configs.insert("t".to_owned(), [("diskless.enable".to_owned(), "true".to_owned())].into());
        assert_eq!(last_commands(&snapshot), [elect]);
    }

    #[test]
    fn a_replica_that_is_being_added_is_not_under_replication() {
        let mut snapshot = Snapshot::example(3, &[(&[1, 3, 2], &[1, 2], 1)]);
        let reassignment = Reassignment { replicas: vec![1, 3, 2], adding: vec![3], removing: vec![2] };
        snapshot.partitions[0].reassignment = Some(reassignment);
        assert_eq!(checks(&snapshot), ["reassigning"]);
    }

    #[test]
    fn failed_and_full_disks_are_reported() {
        let mut snapshot = Snapshot::example(1, &[]);
        for (path, free) in [("/a", 0), ("/a-with-room", 1), ("/b", 9), ("/c", 10)] {
            snapshot.add_disk(1, path, free);
        }
        let failed = AdminError::Refused { code: ErrorCode::KafkaStorageError, message: None };
        snapshot.brokers.get_mut(&1).unwrap().directories.insert("/d".to_owned(), Err(failed));
        assert_eq!(checks(&snapshot), ["disk-full", "disk-low", "disk-low", "disk-failed"]);
    }

    #[test]
    fn remedy_of_a_failed_disk_checks_before_it_stops_the_broker() {
        let mut snapshot = Snapshot::example(2, &[(&[2], &[2], 1)]);
        let failed = AdminError::Refused { code: ErrorCode::KafkaStorageError, message: None };
        snapshot.brokers.get_mut(&2).unwrap().directories.insert("/a".to_owned(), Err(failed));
        assert!(findings(&snapshot)[0].commands().any(|command| command == "vltava cluster safe-to-stop 2"));
    }

    #[test]
    fn evictable_segments_count_as_free_while_the_store_works() {
        use conditions::{DiskUse, Eviction};
        let mut snapshot = Snapshot::example(1, &[]);
        snapshot.add_disk(1, "/a", 3);
        let mut remedies = |eviction, stored_bytes| {
            let disk = DiskUse { path: "/a".to_owned(), eviction, stored_bytes, ..DiskUse::default() };
            snapshot.disks.insert(1, vec![disk]);
            findings(&snapshot).into_iter().map(|it| it.remedy.contains("retention")).collect::<Vec<_>>()
        };
        assert!(remedies(Eviction::Working, 7 << 30).is_empty());
        assert_eq!(remedies(Eviction::Working, 6 << 30), [false]);
        assert_eq!(remedies(Eviction::Failing, 7 << 30), [true]);
    }

    #[test]
    fn missing_broker_is_a_problem_of_its_own_only_if_it_has_never_registered() {
        let mut snapshot = Snapshot::example(3, &[]);
        assert_eq!(too_few_brokers(&snapshot, 3), None);
        assert_eq!(too_few_brokers(&snapshot, 4).unwrap().problem, "3 of 4 expected brokers run");
        snapshot.brokers.get_mut(&2).unwrap().liveness = Liveness::Fenced;
        let nodes = [3, 4].map(|expected| too_few_brokers(&snapshot, expected).unwrap().nodes);
        assert_eq!(nodes, [vec![2], vec![]]);
    }

    #[test]
    fn poor_placement_gives_warnings() {
        let mut snapshot = Snapshot::example(3, &[(&[1, 2], &[2, 1], 2)]);
        for (id, rack) in [(1, "a"), (2, "a"), (3, "b")] {
            snapshot.brokers.get_mut(&id).unwrap().rack = Some(rack.to_owned());
        }
        assert_eq!(checks(&snapshot), ["no-redundancy", "shared-rack", "not-preferred-leader"]);
        assert!(findings(&snapshot).iter().all(|it| it.severity == Severity::Warning));
    }

    #[test]
    fn election_of_preferred_leaders_leaves_out_those_that_cannot_lead() {
        let mut snapshot = Snapshot::example(3, &[(&[1, 2], &[2, 1], 1), (&[3, 2], &[2, 3], 1)]);
        let command = |snapshot: &Snapshot| displaced_leaders(snapshot).unwrap().commands().collect::<String>();
        assert_eq!(command(&snapshot), "vltava partitions elect --all");
        snapshot.unfit.insert(3, Vec::new());
        assert_eq!(command(&snapshot), "vltava partitions elect t:0");
        snapshot.avoided.insert(1);
        assert_eq!(displaced_leaders(&snapshot), None);
    }

    #[test]
    fn partition_that_needs_more_brokers_does_not_hide_the_command_for_another() {
        let mut snapshot = Snapshot::example(3, &[(&[1, 2, 3], &[1, 2, 3], 3), (&[2], &[2], 1)]);
        snapshot.partitions[0].key = TopicPartition::new("strict", 0);
        let remedy = no_redundancy(&snapshot).unwrap().remedy;
        assert!(remedy.contains("`vltava partitions reassign t:1=2,1"), "{remedy}");
        assert!(remedy.contains("for topic strict, add replicas when 4 brokers run"), "{remedy}");
    }

    #[test]
    fn full_disks_affect_clients_if_the_minimum_isr_needs_one_of_them() {
        let mut snapshot = Snapshot::example(3, &[(&[1, 2, 3], &[1, 3], 2)]);
        let mut clients_with_full = |id: NodeId| {
            let directory = types::Uuid::ZERO;
            let full = Problem { cause: Cause::FullDisk, stage: Stage::Confirmed, directory, path: "/data".into() };
            snapshot.unfit.insert(id, vec![full]);
            let mut found = findings(&snapshot);
            found.iter_mut().for_each(|finding| note_leaderships(&snapshot, finding));
            crate::problems::group(&found).iter().map(|problem| problem.clients).collect::<Vec<_>>()
        };
        assert_eq!(clients_with_full(2), [ClientImpact::Unaffected]);
        assert_eq!(clients_with_full(3), [ClientImpact::Affected; 2]);
    }

    #[test]
    fn quorum_that_tolerates_no_failure_is_a_warning_unless_it_is_the_only_controller() {
        let remedy = |count, spare: &[NodeId]| {
            let mut voters = Voters { spare_controllers: spare.to_vec(), ..Voters::example(&vec![true; count]) };
            voters.members[0].directory_id = types::Uuid::METADATA_TOPIC;
            too_few_voters(&Snapshot::example(3, &[]), &voters).map(|finding| finding.remedy)
        };
        assert_eq!([remedy(1, &[]), remedy(3, &[4])], [None, None]);
        assert!(remedy(2, &[]).unwrap().starts_with("start a further controller"));
        assert_eq!(remedy(1, &[2]).unwrap(), "run `vltava quorum add /etc/vltava/server.properties` on node 2");
    }

    #[test]
    fn no_log_is_to_be_deleted_while_metadata_logs_differ() {
        let stray = conditions::table::logs::STRAY_LOG.because("unknown").partition("t", 0).path("/d/t-0-stray");
        let mismatch = UNRELATED_LOG.because("another origin").node(2).with("path", "/d/__cluster_metadata-0");
        let advises_deletion = |raised: &[&conditions::Condition]| {
            let conditions = raised.iter().map(|it| it.describe("broker 1", Some(1), 0)).collect();
            let mut found = crate::conditions::findings(Listing { conditions, ..Listing::default() });
            forbid_deletions_if_logs_differ(&mut found);
            format!("{found:?}").contains("rm -r")
        };
        assert!(advises_deletion(&[&stray]));
        assert!(!advises_deletion(&[&stray, &mismatch]));
    }
}
