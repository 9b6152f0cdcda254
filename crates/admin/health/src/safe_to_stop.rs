//! Whether every partition and the controller quorum keep working without a node.

use conditions::Listing;
use types::NodeId;
use vltava_client::Admin;

use crate::finding::{Finding, Severity};
use crate::snapshot::{DISKLESS, Partition, Parts, REMOTE_STORAGE, Snapshot};
use crate::voters::{self, Voters, majority};
use crate::{ReadError, Style};

/// Reads the cluster and finds what the stop of a node would break. Outages that no wait can avoid get the severity
/// `unavoidable`. A failed read gives the error [`unchecked`](crate::unchecked::finding), if there is no other.
pub async fn examine(
    admin: &Admin,
    id: NodeId,
    unavoidable: Severity,
    style: Style,
) -> Result<Vec<Finding>, ReadError> {
    // The verdict needs the list of failed reads. `unknowns` is the caller's list, or a new one if it keeps none.
    let admin = &admin.recording(&admin.unknowns());
    // Without a quorum, that finding alone is the verdict.
    let voters = match voters::read_or_finding(admin, style).await? {
        Ok(voters) => voters,
        Err(finding) => return Ok(vec![finding]),
    };
    // The default leaves out the optional parts: log directories, broker configs and reassignments.
    let snapshot = Snapshot::read(admin, Parts::default(), style).await?;

    let mut found = findings(&snapshot, &voters, id, unavoidable);
    if found.iter().all(|finding| finding.severity != Severity::Error) {
        found.extend(crate::unchecked::finding(admin, id, style));
    }
    Ok(found)
}

/// A mistyped id must not pass as safe or as drained.
pub fn unknown_node(snapshot: &Snapshot, voters: &Voters, id: NodeId) -> Option<Finding> {
    let is_known = snapshot.brokers.contains_key(&id) || voters.contains(id) || voters.observers.contains(&id);
    let finding = Finding::error("unknown-node", format!("the cluster has no node {id}"))
        .cause("no broker, controller or replica has this id")
        .remedy("`vltava cluster describe --fenced` and `vltava quorum describe` list the nodes");
    (!is_known).then(|| finding.nodes([id]))
}

/// What the stop of node `id` would break in a cluster that was read already. `voters` is the controller quorum.
/// Outages that no wait can avoid get the severity `unavoidable`.
pub fn findings(snapshot: &Snapshot, voters: &Voters, id: NodeId, unavoidable: Severity) -> Vec<Finding> {
    // An unfit node, such as one with a hung or full disk, cannot take over. But it counts as fit if the node to stop
    // is unfit too: a fault that all nodes share must not block the restart that may repair it.
    let is_unfit = |other: NodeId| snapshot.cannot_replicate(other) && !snapshot.cannot_replicate(id);
    let mut voters = voters.clone();
    // `stops_node` is true for a hung disk and for stale metadata, but not for a full disk. A voter with such a problem
    // does not count towards the majority, even if it is caught up.
    for voter in voters.members.iter_mut().filter(|member| is_unfit(member.id)) {
        voter.is_caught_up &=
            !snapshot.unfit.get(&voter.id).into_iter().flatten().any(|problem| problem.cause.stops_node());
    }

    let unreachable: Vec<NodeId> =
        voters.members.iter().map(|it| it.id).filter(|&it| voters.is_unreachable(it)).collect();
    for voter in voters.members.iter_mut().filter(|member| unreachable.contains(&member.id)) {
        voter.is_caught_up = false;
    }

    let stays = |other: NodeId| other != id && snapshot.is_alive(other) && !is_unfit(other);
    // The size of the ISR after the stop, for the partitions whose ISR it shrinks.
    let remaining = |partition: &Partition| {
        let others = partition.isr.iter().filter(|&&other| stays(other));
        (partition.leader.is_some() && partition.isr.contains(&id)).then(|| others.count())
    };
    let falls_below_min_isr =
        |partition: &Partition| remaining(partition).is_some_and(|count| count < partition.min_isr);
    // Waiting cannot help a partition that has no more replicas than `min.insync.replicas`, and has all the others in
    // sync already.
    let is_unavoidable = |partition: &Partition| {
        partition.needs_every_replica() && remaining(partition) == Some(partition.replicas.len() - 1)
    };

    // The partition keeps in-sync replicas, but only this node can write to the object store.
    let is_last_writer = |partition: &Partition| {
        remaining(partition).is_some_and(|count| count > 0)
            && !snapshot.is_denied_store(id)
            && partition.isr.iter().all(|&other| !stays(other) || snapshot.is_denied_store(other))
    };
    let no_writer = |severity, effect: &str, is_affected: &dyn Fn(&Partition) -> bool| {
        Finding::new(severity, "last-store-writer", effect.to_owned())
            .cause(format!("broker {id} has their only in-sync replica that can write to the object store"))
            .remedy("first restore the other brokers' access to the store; `vltava store check` tests it")
            .affecting(snapshot.select(|partition| is_last_writer(partition) && is_affected(partition)))
    };
    // Both kinds of topic write to the object store. A diskless topic uploads its new records, so losing the last
    // writer is an error. A tiered topic only offloads rolled segments, which can wait on the disks.
    let is_diskless = |partition: &Partition| snapshot.has_enabled(partition, DISKLESS);
    let is_only_tiered =
        |partition: &Partition| snapshot.has_enabled(partition, REMOTE_STORAGE) && !is_diskless(partition);

    let wait = match snapshot.brokers.keys().all(|&other| other == id || snapshot.is_alive(other)) {
        true => "wait until the other replicas are in sync, and any reassignment of these partitions has ended",
        false => "start the other brokers and wait until they are in sync; `vltava cluster health` names them",
    };
    // Each entry is `None` if it affects no partition. The first three exclude each other.
    let partitions = [
        Finding::error("offline", "partitions would have no leader")
            .cause(format!("broker {id} has their only running in-sync replica"))
            .remedy(wait)
            .affecting(snapshot.select(|partition| remaining(partition) == Some(0) && !is_unavoidable(partition))),
        Finding::error("under-min-isr", "partitions would reject acks=all writes")
            .cause(format!("without broker {id} their ISR is smaller than min.insync.replicas"))
            .remedy(wait)
            .affecting(snapshot.select(|partition| {
                falls_below_min_isr(partition) && remaining(partition) != Some(0) && !is_unavoidable(partition)
            })),
        Finding::new(unavoidable, "no-redundancy", "partitions would be offline or reject acks=all writes")
            .cause("their replication factor is not greater than min.insync.replicas, so waiting does not help")
            .remedy("add replicas, move them to other brokers, or pass --accept-unavoidable")
            .affecting(snapshot.select(is_unavoidable)),
        no_writer(Severity::Error, "diskless partitions could not upload their records", &is_diskless),
        no_writer(Severity::Warning, "tiered partitions would keep their segments on the disks", &is_only_tiered),
    ];

    let nodes = [
        unknown_node(snapshot, &voters, id),
        lost_majority(&voters, id, unavoidable),
        // Partitions that ACLs hide were not checked, so the stop cannot be called safe.
        snapshot.incompleteness(Severity::Error),
    ];
    // Each problem of an unfit node is also reported as a warning, whether or not it affects this stop.
    let unfit = crate::fitness::findings(&snapshot.unfit, Severity::Warning);
    // The leader's conditions are shown too, because they may be why a voter does not count.
    let of_leader = crate::conditions::findings(Listing { conditions: voters.conditions, ..Listing::default() });
    let of_leader = of_leader.into_iter().map(|finding| Finding { severity: Severity::Warning, ..finding });
    nodes.into_iter().chain(partitions).flatten().chain(unfit).chain(of_leader).collect()
}

/// The finding that too few voters are caught up without this one. It is unavoidable if the other voters are no
/// majority even when they are all caught up.
fn lost_majority(voters: &Voters, id: NodeId, unavoidable: Severity) -> Option<Finding> {
    let all = voters.members.len();
    // These are the number of the other voters, and how many of them are caught up.
    let (others, caught_up) = voters.others(id);
    if !voters.contains(id) || caught_up >= majority(all) {
        return None;
    }
    let (severity, remedy) = match others >= majority(all) {
        true if voters.members.iter().any(|member| member.id != id && voters.is_unreachable(member.id)) => {
            (Severity::Error, "first make the other controllers reachable, and wait until they are caught up")
        }
        true => (Severity::Error, "start the other controllers and wait until they are caught up"),
        false => (unavoidable, "run at least three voters, or pass --accept-unavoidable"),
    };
    let finding = Finding::new(severity, "quorum-majority", "the controller quorum would lose its majority")
        .cause(format!("it needs {} of {all} voters, and {caught_up} besides node {id} are caught up", majority(all)));
    Some(finding.remedy(remedy).nodes(voters.behind()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::Liveness;

    const ALL: &[NodeId] = &[1, 2, 3];

    fn errors(snapshot: &Snapshot, caught_up: &[bool], id: NodeId, unavoidable: Severity) -> Vec<&'static str> {
        let found = findings(snapshot, &Voters::example(caught_up), id, unavoidable);
        found.iter().filter(|it| it.severity == Severity::Error).map(|it| it.check).collect()
    }

    #[test]
    fn a_broker_is_needed_where_the_isr_has_no_spare_replica() {
        let snapshot = Snapshot::example(3, &[(ALL, ALL, 2), (ALL, &[1, 2], 2), (ALL, &[1], 1)]);
        let of = |id| errors(&snapshot, &[true; 3], id, Severity::Error);
        assert_eq!(of(1), ["offline", "under-min-isr"]);
        assert_eq!(of(2), ["under-min-isr"]);
        assert!(of(3).is_empty());
        assert_eq!(of(7), ["unknown-node"]);
    }

    #[test]
    fn an_unreachable_isr_member_does_not_count() {
        let mut snapshot = Snapshot::example(3, &[(ALL, ALL, 2)]);
        snapshot.brokers.get_mut(&3).unwrap().liveness = Liveness::Unreachable("refused".to_owned());
        assert_eq!(errors(&snapshot, &[true; 3], 1, Severity::Error), ["under-min-isr"]);
    }

    #[test]
    fn brokers_are_to_be_started_only_if_one_is_down() {
        let remedy = |snapshot: &Snapshot| {
            let found = findings(snapshot, &Voters::example(&[true; 3]), 1, Severity::Error);
            found.into_iter().find(|finding| finding.check == "offline").unwrap().remedy
        };
        let mut snapshot = Snapshot::example(3, &[(&[1, 2], &[1], 1)]);
        assert!(remedy(&snapshot).starts_with("wait until"));
        snapshot.brokers.get_mut(&2).unwrap().liveness = Liveness::Unreachable("refused".to_owned());
        assert!(remedy(&snapshot).starts_with("start the other brokers"));
    }

    #[test]
    fn an_unfit_node_is_named_and_counts_for_neither_isr_nor_quorum() {
        use wire::fitness::{Cause, Problem, Stage};
        let mut snapshot = Snapshot::example(3, &[(ALL, ALL, 2)]);
        let problem = |cause| Problem { cause, stage: Stage::Confirmed, directory: types::Uuid::ZERO, path: "".into() };
        snapshot.unfit.insert(3, vec![problem(Cause::StaleMetadata)]);
        assert_eq!(errors(&snapshot, &[true; 3], 1, Severity::Error), ["quorum-majority", "under-min-isr"]);
        let found = findings(&snapshot, &Voters::example(&[true; 3]), 3, Severity::Error);
        assert_eq!(
            found.iter().map(|it| (it.check, it.severity)).collect::<Vec<_>>(),
            [("stale-metadata", Severity::Warning)]
        );
        snapshot.unfit.insert(3, vec![problem(Cause::DeniedStore)]);
        assert!(errors(&snapshot, &[true; 3], 1, Severity::Error).is_empty());
    }

    #[test]
    fn the_last_replica_that_can_write_to_the_store_is_needed() {
        use wire::fitness::{Cause, Problem, Stage};
        let severity = |key: &str, denied: &[NodeId], id| {
            let mut snapshot = Snapshot::example(3, &[(ALL, ALL, 2)]);
            snapshot.topic_configs.insert("t".to_owned(), [(key.to_owned(), "true".to_owned())].into());
            let (cause, stage) = (Cause::DeniedStore, Stage::Confirmed);
            let problem = Problem { cause, stage, directory: types::Uuid::ZERO, path: "".into() };
            snapshot.unfit.extend(denied.iter().map(|&id| (id, vec![problem.clone()])));
            let found = findings(&snapshot, &Voters::example(&[true; 3]), id, Severity::Warning);
            found.iter().find(|it| it.check == "last-store-writer").map(|it| it.severity)
        };
        assert_eq!(severity(DISKLESS, &[1, 2], 3), Some(Severity::Error));
        assert_eq!(severity(REMOTE_STORAGE, &[1, 2], 3), Some(Severity::Warning));
        assert_eq!(severity("preallocate", &[1, 2], 3), None);
        assert_eq!(severity(DISKLESS, &[1, 2], 1), None);
        assert_eq!(severity(DISKLESS, &[1], 3), None);
        assert_eq!(severity(DISKLESS, ALL, 3), None);
    }

    #[test]
    fn a_voter_is_needed_while_another_is_behind() {
        let snapshot = Snapshot::example(0, &[]);
        assert_eq!(errors(&snapshot, &[true, true, false], 2, Severity::Warning), ["quorum-majority"]);
        assert!(errors(&snapshot, &[true, true, false], 3, Severity::Error).is_empty());
        assert!(errors(&snapshot, &[true, true, true, true, false], 1, Severity::Error).is_empty());
    }

    #[test]
    fn voter_that_the_leader_cannot_reach_does_not_count() {
        let mut voters = Voters::example(&[true; 3]);
        let condition = conditions::table::nodes::CONTROLLER_UNREACHABLE.because("refused").node(3);
        voters.conditions.push(condition.with("address", "c:9093").describe("controller 1", Some(1), 0));
        let checks = |id| {
            let found = findings(&Snapshot::example(0, &[]), &voters, id, Severity::Error);
            found.iter().map(|it| (it.check, it.severity)).collect::<Vec<_>>()
        };
        let warning = ("controller-unreachable", Severity::Warning);
        assert_eq!(checks(1), [("quorum-majority", Severity::Error), warning]);
        assert_eq!(checks(3), [warning]);
    }

    #[test]
    fn only_unavoidable_outages_can_be_accepted() {
        let snapshot = Snapshot::example(2, &[(&[1], &[1], 1), (&[1, 2], &[1, 2], 2)]);
        assert_eq!(errors(&snapshot, &[true], 1, Severity::Error), ["quorum-majority", "no-redundancy"]);
        assert!(errors(&snapshot, &[true], 1, Severity::Warning).is_empty());
        let degraded = Snapshot::example(2, &[(&[1, 2], &[1], 2)]);
        assert_eq!(errors(&degraded, &[true], 1, Severity::Warning), ["offline"]);
    }
}
