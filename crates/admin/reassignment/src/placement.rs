//! Turns a snapshot into the planner's input, and the planner's obstacles into findings.
//!
//! A *finding* is a problem with its cause and its remedy. The *balancer* runs in the active controller, and moves
//! replicas by itself. A *cordoned* log directory takes no new replicas.

use std::collections::{BTreeMap, BTreeSet};

use balancing::space::{Disk, Disks, FULL_PERCENT, RELIEVED_PERCENT, REPLACING_PERCENT};
use health::finding::{Finding, named_are, some_of};
use health::remedies::empty_start;
use health::snapshot::{Broker, Partition, Snapshot};
use health::voters::majority;
use types::{NodeId, TopicPartition};

use crate::plan::{self, Goal, Obstacle, Obstacles, State, Traffic};

/// A plan leaves this percentage of each disk free.
const RESERVE_PERCENT: u64 = 5;
const BRING_ONLINE: &str = "bring them online first; `vltava cluster health` shows how";

/// Where replicas may go.
#[derive(Debug, Default)]
pub struct Placement {
    /// Brokers to leave as they are.
    pub exclude: Vec<NodeId>,
    /// Plan as if no broker had a rack.
    pub ignore_racks: bool,
}

/// The cluster as it will be when the reassignments in progress are complete.
pub fn planner_input(snapshot: &Snapshot, placement: &Placement) -> (Vec<plan::Broker>, Vec<plan::Partition>) {
    let partitions = snapshot.partitions.iter().map(|partition| plan::Partition {
        has_leader: partition.leader.is_some(),
        traffic: traffic_of(snapshot, &partition.key),
        ..plan::Partition::new(partition.key.clone(), partition.target(), snapshot.size_of(partition))
    });
    (brokers(snapshot, placement), partitions.collect())
}

/// Each broker with its state and the disk space that a plan may use. One that reports no disks has no limit.
fn brokers(snapshot: &Snapshot, placement: &Placement) -> Vec<plan::Broker> {
    let described = snapshot.brokers.iter().map(|(&id, broker)| {
        // `flatten` skips the directories that were described with an error.
        let is_cordoned = !broker.directories.is_empty()
            && broker.directories.values().flatten().all(|directory| directory.is_cordoned);
        let state = match snapshot.is_alive(id) {
            false => State::Down,
            true if is_cordoned => State::Cordoned,
            true if placement.exclude.contains(&id) || snapshot.draining.contains(&id) => State::Excluded,
            true => State::Available,
        };
        let rack = broker.rack.clone().filter(|_| !placement.ignore_racks);
        let rack_reads = snapshot.rack_reads.get(&id).copied().unwrap_or(0);
        let unlimited = plan::Broker {
            id,
            rack,
            state,
            rack_reads,
            free_bytes: u64::MAX,
            disk_bytes: u64::MAX,
            ..Default::default()
        };
        (unlimited, disks_of(snapshot, id, broker))
    });
    let described: Vec<(plan::Broker, Option<Disks>)> = described.collect();

    // A broker counts as full from `relieved + margin` percent on, and then gives replicas away down to `relieved`.
    // If all disks are nearly full, both limits rise, so that only a broker that is fuller than the others does so.
    let available = described.iter().filter(|(broker, _)| broker.state == State::Available);
    let emptiest = available.filter_map(|(_, disks)| Some(disks.as_ref()?.sum().used_percent())).min().unwrap_or(0);
    let margin = FULL_PERCENT - RELIEVED_PERCENT;
    let relieved = RELIEVED_PERCENT.max(emptiest + margin);

    let incoming = incoming_bytes(snapshot);
    let limited = described.into_iter().map(|(broker, disks)| {
        let Some(disks) = disks else { return broker };
        let usable = disks.free_up_to(100 - RESERVE_PERCENT);
        let is_full = broker.state == State::Available && disks.sum().used_percent() >= relieved + margin;
        // Only a move that must happen may use the reserved bytes, not one that evens out the load. The broker must
        // lose the excess bytes. `disk_bytes` is the space on its best disk, which limits the size of one replica.
        plan::Broker {
            free_bytes: usable.saturating_sub(incoming.get(&broker.id).copied().unwrap_or(0)),
            disk_bytes: disks.most_free_up_to(100 - RESERVE_PERCENT),
            reserved_bytes: usable.saturating_sub(disks.free_up_to(relieved)),
            excess_bytes: if is_full { disks.sum().used_above(relieved) } else { 0 },
            ..broker
        }
    });
    limited.collect()
}

/// By broker, the bytes that the reassignments in progress have yet to copy.
fn incoming_bytes(snapshot: &Snapshot) -> BTreeMap<NodeId, u64> {
    let mut incoming = BTreeMap::new();
    for partition in &snapshot.partitions {
        for id in adding(partition) {
            let copied = snapshot.brokers.get(id).map_or(0, |broker| broker.size_of(&partition.key));
            *incoming.entry(*id).or_default() += snapshot.size_of(partition).saturating_sub(copied);
        }
    }
    incoming
}

/// The brokers that the partition's reassignment in progress adds.
fn adding(partition: &Partition) -> impl Iterator<Item = &NodeId> {
    partition.reassignment.iter().flat_map(|moving| &moving.adding)
}

/// The disks that take new replicas. `None` if the broker reports no directories, or not the size of one of these.
fn disks_of(snapshot: &Snapshot, id: NodeId, broker: &Broker) -> Option<Disks> {
    let mut disks = Vec::new();
    for (path, directory) in &broker.directories {
        let Some(directory) = directory.as_ref().ok().filter(|directory| !directory.is_cordoned) else { continue };
        let reported = snapshot.disk_use(id, path);
        // Directories on one file system share its space. Evictable bytes are local copies of what the object store
        // has.
        disks.push(Disk {
            total_bytes: directory.total_bytes?,
            file_system_id: reported.and_then(|reported| reported.file_system_id),
            free_bytes: directory.usable_bytes?,
            evictable_bytes: reported.map_or(0, |disk| disk.evictable_bytes()),
            is_cordoned: false,
        });
    }
    (!broker.directories.is_empty()).then(|| Disks::new(disks))
}

/// The traffic of a partition; zero if it is unknown.
pub fn traffic_of(snapshot: &Snapshot, key: &TopicPartition) -> Traffic {
    let [written, served] = snapshot.rates.get(key).copied().unwrap_or_default();
    Traffic { written, served }
}

/// A run waits for the reassignments in progress, so it cannot start while one of them can never finish.
pub fn stuck(snapshot: &Snapshot) -> Option<Finding> {
    Finding::error("stuck-reassignment", "reassignments in progress cannot finish")
        .cause("they add a replica on a broker that is down")
        .remedy("start that broker, or cancel them with `vltava cluster rebalance --cancel`")
        .affecting(snapshot.select(|partition| adding(partition).any(|id| !snapshot.is_alive(*id))))
}

/// Takes the partitions without a leader out of the planner's input, so that they do not hold up the others. The
/// finding names them. It is an error if a drain has nothing else to move.
pub fn skip_offline(snapshot: &Snapshot, goal: Goal<'_>, partitions: &mut Vec<plan::Partition>) -> Option<Finding> {
    // A rebalance with a replica on a broker that is down is rejected by the planner, so such a partition stays in.
    let is_concerned = |partition: &Partition| match goal {
        Goal::Rebalance => partition.replicas.iter().all(|id| snapshot.is_alive(*id)),
        Goal::Drain(ids) => partition.replicas.iter().any(|id| ids.contains(id)),
    };
    // A run would wait for a reassignment in progress anyway, so its partition is not skipped.
    let is_skipped = |partition: &Partition| {
        partition.leader.is_none() && partition.reassignment.is_none() && is_concerned(partition)
    };
    let skipped: BTreeSet<TopicPartition> = snapshot.select(is_skipped).into_iter().collect();
    partitions.retain(|partition| !skipped.contains(&partition.key));

    let has_others = snapshot.partitions.iter().any(|partition| partition.leader.is_some() && is_concerned(partition));
    let finding = match has_others || goal == Goal::Rebalance {
        true => Finding::warning("offline", "partitions have no leader, and stay where they are"),
        false => Finding::error("offline", "partitions have no leader"),
    };
    let mut remedy = BRING_ONLINE.to_owned();
    let has_no_broker =
        |partition: &Partition| is_skipped(partition) && !partition.replicas.iter().any(|id| snapshot.is_alive(*id));
    // These commands give the partitions a leader with an empty log, and so give up their records.
    if let Some(commands) = empty_start(snapshot, has_no_broker) {
        remedy += &format!("; only if their brokers are lost for good, {commands}");
    }
    finding.cause("a new replica copies from the leader").remedy(remedy).affecting(skipped)
}

/// Why a drain has not finished, although all its other partitions have moved.
pub fn offline_text(partitions: &[TopicPartition]) -> String {
    let names = some_of(partitions);
    format!(
        "all partitions have moved, apart from those without a leader: {names}; bring them online as `vltava cluster health` \
         says, and drain again; a further drain also shows how to give up their records"
    )
}

/// A warning that a rebalance leaves running brokers empty, because the balancer drains them.
pub fn drained(snapshot: &Snapshot) -> Option<Finding> {
    let ids: Vec<NodeId> = snapshot.alive().into_iter().filter(|id| snapshot.draining.contains(id)).collect();
    let finding = Finding::warning("drained", format!("{} drained", named_are("broker", &ids)))
        .cause("a drained broker gets no replicas, also after a restart or on a new machine")
        .remedy(crate::balancer::end_of_drain(&ids));
    (!ids.is_empty()).then(|| finding.nodes(ids))
}

/// An error if the replicas of these brokers do not fit below the balancer's limit, so that its drain would never end.
pub fn too_full_for_balancer(snapshot: &Snapshot, ids: &[NodeId]) -> Option<Finding> {
    let (mut brokers, partitions) = planner_input(snapshot, &Placement::default());
    let incoming = incoming_bytes(snapshot);
    for broker in &mut brokers {
        let Some(disks) = disks_of(snapshot, broker.id, &snapshot.brokers[&broker.id]) else { continue };
        let incoming = incoming.get(&broker.id).copied().unwrap_or(0);
        broker.free_bytes = disks.free_up_to(REPLACING_PERCENT).saturating_sub(incoming);
        broker.disk_bytes = disks.most_free_up_to(REPLACING_PERCENT);
    }

    // The drain is planned only to see whether it fails for lack of space.
    let obstacles = plan::plan(&brokers, &partitions, Goal::Drain(ids)).err()?;
    let id = obstacles
        .into_iter()
        .find_map(|(obstacle, _)| if let Obstacle::NoSpace(id) = obstacle { Some(id) } else { None })?;
    let limit = 100 - RESERVE_PERCENT;
    let finding = Finding::error("no-space", format!("broker {id} has too little disk space for the balancer"))
        .cause(format!("the balancer fills a disk to at most {REPLACING_PERCENT}%"))
        .remedy(format!(
            "enlarge its disk, lower the retention, or add a broker; a drain with its own throttle fills disks to {limit}%"
        ));
    Some(finding.nodes([id]))
}

/// Adds a drain to the remedy of each broker that is down, if the drain would be accepted now. `snapshot` has all
/// partitions and their sizes.
pub fn offer_drains(findings: &mut [Finding], snapshot: &Snapshot) {
    for finding in findings.iter_mut().filter(|finding| finding.check == "broker-down") {
        if let Some(command) = finding.nodes.first().and_then(|id| drain_command(snapshot, *id)) {
            finding.remedy += &format!("; without a new machine, `{command}` moves its replicas to the other brokers");
        }
    }
}

/// The command that drains a broker, or `None` if it would be rejected or would move nothing.
fn drain_command(snapshot: &Snapshot, id: NodeId) -> Option<String> {
    // Without a description of the quorum, no command is offered, because its flag depends on the voters.
    let voters = snapshot.voters.as_ref()?;
    // Hidden partitions are those that the caller may not describe. A drain would leave them behind.
    if snapshot.hidden_partitions > 0 || stuck(snapshot).is_some() {
        return None;
    }
    let (brokers, mut partitions) = planner_input(snapshot, &Placement::default());
    // The finding about the skipped partitions is not needed here.
    skip_offline(snapshot, Goal::Drain(&[id]), &mut partitions);
    plan::plan(&brokers, &partitions, Goal::Drain(&[id])).ok().filter(|moves| !moves.is_empty())?;

    // A drain also removes the node from the KRaft voters. That needs a dynamic quorum in which a majority of the other
    // voters is caught up.
    let (others, caught_up) = voters.others(id);
    let can_leave = voters.is_dynamic() && caught_up >= majority(others);
    let flag = if voters.contains(id) && !can_leave { " --keep-voter" } else { "" };
    Some(format!("vltava cluster drain {id}{flag}"))
}

/// One finding for each kind of obstacle. `size` formats a number of bytes.
pub fn explain(obstacles: Obstacles, brokers: &[plan::Broker], size: fn(u64) -> String) -> Vec<Finding> {
    let mut kinds: BTreeMap<Obstacle, Vec<TopicPartition>> = BTreeMap::new();
    for (obstacle, partition) in obstacles {
        kinds.entry(obstacle).or_default().extend(partition);
    }
    kinds
        .into_iter()
        .map(|(obstacle, partitions)| Finding { partitions, ..describe(obstacle, brokers, size) })
        .collect()
}

/// The finding for one reason why no plan exists. `brokers` is the planner's input, and `size` formats bytes.
fn describe(obstacle: Obstacle, brokers: &[plan::Broker], size: fn(u64) -> String) -> Finding {
    match obstacle {
        // Only a rebalance has this obstacle. A drain can move replicas off a broker that is down.
        Obstacle::BrokerDown(id) => Finding::error("broker-down", format!("broker {id} is down"))
            .cause("a rebalance needs every broker that holds a replica")
            .remedy("start it; if it is lost for good, `vltava cluster health` shows how to replace it")
            .nodes([id]),
        // The plan would keep a replica on a broker that is down, for example one that the drain does not name.
        Obstacle::KeepsLostReplica(id) => Finding::error("broker-down", format!("broker {id} is down too"))
            .cause("a move completes only when all the partition's replicas are in the ISR")
            .remedy("start it; if it is lost for good, name both brokers in one drain")
            .nodes([id]),
        Obstacle::KeepsCordonedReplica(id) => Finding::error("cordoned", format!("broker {id} is cordoned"))
            .cause("the controller rejects every assignment that keeps a replica on it")
            .remedy(format!("drain it first, or clear its cordoned.log.dirs and pass --exclude {id}"))
            .nodes([id]),
        Obstacle::MissingRack(id) => Finding::error("missing-rack", format!("broker {id} has no rack"))
            .cause("other brokers have one, so the plan cannot tell which replicas fail together")
            .remedy("set its broker.rack, or pass --ignore-racks")
            .nodes([id]),
        Obstacle::NoLeader => Finding::error("offline", "partitions have no leader")
            .cause("a new replica copies from the leader")
            .remedy(BRING_ONLINE),
        Obstacle::TooFewBrokers => Finding::error("too-few-brokers", "too few brokers remain")
            .cause("every other broker has a replica of these partitions already, or is down, excluded or cordoned")
            .remedy("add a broker first, or reassign these partitions to fewer replicas"),
        Obstacle::TooFewRacks => Finding::error("too-few-racks", "too few racks remain")
            .cause("only brokers in racks that have a replica already could take these partitions")
            .remedy("add a broker in this node's rack or in a new one, or pass --ignore-racks"),
        Obstacle::NoSpace(id) => {
            // `free` is what the plan may use on all the broker's disks together, and `disk` on the best one. The
            // broker's "share" in the message is the replicas that the plan would give it.
            let (free, disk) = brokers
                .iter()
                .find(|broker| broker.id == id)
                .map_or((0, 0), |broker| (broker.free_bytes, broker.disk_bytes));
            let one_disk =
                if disk < free { format!(", or more than {} on one disk", size(disk)) } else { String::new() };
            Finding::error("no-space", format!("broker {id} has too little disk space"))
                .cause(format!(
                    "its share needs more than the {} above its reserve of {RESERVE_PERCENT}%{one_disk}",
                    size(free)
                ))
                .remedy(format!("enlarge its disk, lower the retention, add a broker, or pass --exclude {id}"))
                .nodes([id])
        }
    }
}

#[cfg(test)]
mod tests {
    use health::snapshot::Liveness;
    use health::voters::Voters;
    use vltava_client::{LogDirReplica, Reassignment};

    use super::*;

    /// Broker 1 has a partition of 20 GiB, and broker 2 has two log directories with this many GiB free.
    fn cluster(free: [u64; 2]) -> Snapshot {
        let mut snapshot = Snapshot::example(2, &[(&[1], &[1], 1)]);
        snapshot.add_disk(1, "/a", 50);
        snapshot.add_disk(2, "/a", free[0]);
        snapshot.add_disk(2, "/b", free[1]);
        let replica = LogDirReplica { size: 20 << 30, offset_lag: 0, is_future: false };
        let directory = snapshot.brokers.get_mut(&1).unwrap().directories.get_mut("/a").unwrap().as_mut().unwrap();
        directory.replicas.insert(TopicPartition::new("t", 0), replica);
        snapshot
    }

    fn drain_findings(snapshot: &Snapshot) -> Vec<Finding> {
        let (brokers, partitions) = planner_input(snapshot, &Placement::default());
        plan::plan(&brokers, &partitions, Goal::Drain(&[1]))
            .err()
            .map(|it| explain(it, &brokers, |bytes| format!("{} GiB", bytes >> 30)))
            .unwrap_or_default()
    }

    #[test]
    fn free_space_excludes_the_reserve_and_counts_a_shared_disk_once() {
        assert!(drain_findings(&cluster([26, 0])).is_empty());
        let found = drain_findings(&cluster([24, 24]));
        assert_eq!((found[0].check, found[0].partitions.len()), ("no-space", 1));
        assert!(found[0].cause.contains("19 GiB"), "{found:?}");
    }

    #[test]
    fn equal_disks_count_separately_if_the_broker_reports_their_file_systems() {
        use health::conditions::DiskUse;
        let free_gib = |ids: [u64; 2]| {
            let mut snapshot = cluster([55, 55]);
            let disk = |path: &str, id| DiskUse { path: path.into(), file_system_id: Some(id), ..DiskUse::default() };
            snapshot.disks.insert(2, vec![disk("/a", ids[0]), disk("/b", ids[1])]);
            brokers(&snapshot, &Placement::default())[1].free_bytes >> 30
        };
        assert_eq!([free_gib([7, 8]), free_gib([7, 7])], [100, 50]);
    }

    #[test]
    fn drain_by_the_balancer_needs_more_free_space() {
        let check = |free| too_full_for_balancer(&cluster([free, 0]), &[1]).map(|it| it.check);
        assert_eq!([26, 34, 36].map(check), [Some("no-space"), Some("no-space"), None]);
    }

    #[test]
    fn evictable_segments_count_as_free_space() {
        use health::conditions::{DiskUse, Eviction};
        let mut snapshot = cluster([3, 0]);
        let disk =
            DiskUse { path: "/a".into(), eviction: Eviction::Working, stored_bytes: 23 << 30, ..DiskUse::default() };
        snapshot.disks.insert(2, vec![disk]);
        assert!(drain_findings(&snapshot).is_empty());
    }

    #[test]
    fn only_a_disk_that_is_fuller_than_the_others_is_relieved() {
        let excess = |free: [u64; 2]| {
            let mut snapshot = Snapshot::example(2, &[]);
            (1..).zip(free).for_each(|(id, free)| snapshot.add_disk(id, "/a", free));
            brokers(&snapshot, &Placement::default()).iter().map(|it| it.excess_bytes >> 30).collect::<Vec<_>>()
        };
        assert_eq!([[15, 50], [21, 50], [15, 16], [8, 20]].map(excess), [[10, 0], [0, 0], [0, 0], [7, 0]]);
    }

    #[test]
    fn a_partition_must_fit_on_one_disk() {
        let found = drain_findings(&cluster([20, 22]));
        assert!(found[0].cause.contains("17 GiB on one disk"), "{found:?}");
    }

    #[test]
    fn a_drain_is_rejected_if_another_replica_is_lost_or_cordoned() {
        let mut snapshot = Snapshot::example(4, &[(&[1, 2, 3], &[3], 3)]);
        snapshot.add_disk(2, "/a", 50);
        assert!(drain_findings(&snapshot).is_empty());
        snapshot.brokers.get_mut(&2).unwrap().directories.values_mut().flatten().for_each(|it| it.is_cordoned = true);
        assert_eq!(drain_findings(&snapshot)[0].check, "cordoned");
        snapshot.brokers.get_mut(&2).unwrap().liveness = Liveness::Fenced;
        assert_eq!(drain_findings(&snapshot)[0].check, "broker-down");
        snapshot.brokers.remove(&2);
        assert_eq!(drain_findings(&snapshot)[0].check, "broker-down");
    }

    #[test]
    fn a_cordoned_broker_receives_nothing() {
        let mut snapshot = cluster([90, 80]);
        snapshot.brokers.get_mut(&2).unwrap().directories.values_mut().flatten().for_each(|it| it.is_cordoned = true);
        assert_eq!(drain_findings(&snapshot)[0].check, "too-few-brokers");
    }

    #[test]
    fn a_reassignment_in_progress_claims_space_and_needs_its_target() {
        let mut snapshot = cluster([35, 0]);
        let reassignment = Reassignment { replicas: vec![2, 1], adding: vec![2], removing: vec![1] };
        snapshot.partitions[0].reassignment = Some(reassignment);
        let (brokers, partitions) = planner_input(&snapshot, &Placement::default());
        assert_eq!((brokers[1].free_bytes, &partitions[0].replicas), (10 << 30, &vec![2]));
        assert!(stuck(&snapshot).is_none());
        snapshot.brokers.get_mut(&2).unwrap().liveness = Liveness::Fenced;
        assert!(stuck(&snapshot).is_some());
    }

    #[test]
    fn partition_without_a_leader_does_not_hold_up_the_others() {
        let skip = |snapshot: &Snapshot, goal| {
            let (brokers, mut partitions) = planner_input(snapshot, &Placement::default());
            let finding = skip_offline(snapshot, goal, &mut partitions).unwrap();
            (plan::plan(&brokers, &partitions, goal).unwrap().len(), finding)
        };
        let mut snapshot = Snapshot::example(3, &[(&[3], &[], 1), (&[1, 3], &[1], 1)]);
        assert_eq!(skip(&snapshot, Goal::Rebalance).1.partitions, [TopicPartition::new("t", 0)]);

        snapshot.brokers.get_mut(&3).unwrap().liveness = Liveness::Fenced;
        let (moves, finding) = skip(&snapshot, Goal::Drain(&[3]));
        assert_eq!((moves, finding.severity.name()), (1, "warning"));
        assert!(finding.commands().any(|it| it == "vltava partitions reassign t:0=1"), "{finding:?}");

        snapshot.partitions.pop();
        assert_eq!(skip(&snapshot, Goal::Drain(&[3])).1.severity.name(), "error");
    }

    #[test]
    fn rebalance_names_the_drained_brokers_that_run() {
        let mut snapshot = Snapshot { draining: vec![2, 3, 2], ..Snapshot::example(3, &[]) };
        snapshot.brokers.get_mut(&3).unwrap().liveness = Liveness::Fenced;
        assert_eq!(Vec::from_iter(drained(&snapshot).unwrap().commands()), ["vltava cluster drain 2 --cancel"]);
    }

    #[test]
    fn drain_is_offered_only_where_it_is_accepted() {
        let offer = |brokers| {
            let mut snapshot = Snapshot::example(brokers, &[(&[1, 2, 3], &[1, 2], 2)]);
            snapshot.brokers.get_mut(&3).unwrap().liveness = Liveness::Fenced;
            snapshot.voters = Some(Voters::example(&[true, true, false]));
            let mut findings = [Finding::error("broker-down", "").nodes([3])];
            offer_drains(&mut findings, &snapshot);
            findings[0].commands().map(str::to_owned).collect::<Vec<_>>()
        };
        assert!(offer(3).is_empty());
        assert_eq!(offer(4), ["vltava cluster drain 3 --keep-voter"]);
    }
}
