//! Moves leadership and ISR membership from a broker that cannot work to fitter replicas.
//!
//! A replica is *fitter* if it has no problem itself, and has passed its own test for each cause of the unfit one. So
//! a fault that all replicas share moves nothing. A broker that sends no reports, such as Apache Kafka, counts as fit.
//!
//! | cause | leadership moves | leaves the ISR |
//! |---|---|---|
//! | a hung disk, stale metadata | of all partitions | if `min.insync.replicas` fitter replicas remain |
//! | a full disk | of the partitions in that directory | by itself, when it stops fetching |
//! | a denied store | of tiered and diskless partitions | no, it fetches from the leader |
//!
//! No broker is fenced and every election is from the ISR, so a wrong report costs only an election or an ISR change.

use std::sync::Arc;

use state_machine::Now;
use types::{NodeId, Str};
use wire::fitness::{Cause, Problem, Report, Reports, Stage};

use super::draft::Draft;
use super::soft::Soft;
use crate::image::{ClusterImage, ConfigResource, FeatureRange, PartitionRegistration, Topic};

const FEATURE: &str = "vltava.fitness";

/// The recent reports of all nodes. It is empty while no node has a problem.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FitnessReports(pub Arc<Reports>);

impl FitnessReports {
    /// The entry for the registration of a broker that sends reports.
    pub fn feature() -> FeatureRange {
        FeatureRange { name: Str::from_static(FEATURE), minimum: 0, maximum: 1 }
    }

    /// Whether another active broker is free of this node's worst problem.
    pub fn has_fit_peer(&self, image: &ClusterImage, node: NodeId) -> bool {
        let Some(report) = self.0.get(&node).filter(|it| !it.problems.is_empty()) else { return false };
        let is_decided = report.established().next().is_some();
        let all = || report.problems.iter().filter(|it| it.is_established() == is_decided).map(|it| it.cause);
        let is_stopped = all().any(Cause::stops_node);
        let causes = || all().filter(|it| it.stops_node() == is_stopped);
        let mut peers = image.brokers().values().filter(|it| it.id != node && it.is_active());
        peers.any(|peer| causes().all(|cause| self.has_passed(image, peer.id, cause)))
    }

    /// The report of the broker's registered process.
    fn of(&self, image: &ClusterImage, broker: NodeId) -> Option<&Report> {
        self.0.get(&broker).filter(|report| image.broker(broker).is_some_and(|it| it.epoch == report.broker_epoch))
    }

    fn has_passed(&self, image: &ClusterImage, broker: NodeId, cause: Cause) -> bool {
        let reports = image.broker(broker).is_none_or(|it| it.features.iter().any(|it| it.name == FEATURE));
        !reports || self.of(image, broker).is_some_and(|it| it.passed.contains(&cause))
    }

    /// Does the broker's disk hang, while no other broker is known to have a disk that works?
    pub(super) fn shares_hang(&self, image: &ClusterImage, broker: NodeId) -> bool {
        let hangs = |it: &Problem| it.cause == Cause::HungDisk && it.stage != Stage::Recovering;
        let mut peers = image.brokers().values().filter(|it| it.id != broker && it.is_active());
        self.of(image, broker).is_some_and(|it| it.problems.iter().any(hangs))
            && !peers.any(|peer| self.has_passed(image, peer.id, Cause::HungDisk))
    }
}

/// The reports as they concern one partition.
pub(super) struct Replicas<'d> {
    reports: &'d FitnessReports,
    image: &'d ClusterImage,
    topic: &'d Topic,
    partition: &'d PartitionRegistration,
}

impl<'d> Replicas<'d> {
    pub fn of(draft: &'d Draft<'_>, topic: &'d Topic, partition: &'d PartitionRegistration) -> Replicas<'d> {
        Replicas { reports: &draft.fitness, image: draft.image(), topic, partition }
    }

    /// The followers that an election takes only if there is no other clean choice.
    pub fn unfit_followers(&self) -> impl Iterator<Item = NodeId> {
        let followers = self.partition.replicas.iter().copied().filter(|&id| id != self.partition.leader);
        followers.filter(|&id| self.problems(id).any(Problem::is_established))
    }

    /// Would this replica hold up the ISR?
    pub fn is_stopped(&self, replica: NodeId) -> bool {
        self.problems(replica).any(|it| it.is_established() && it.cause.stops_node())
    }

    fn problems(&self, replica: NodeId) -> impl Iterator<Item = &'d Problem> {
        let all = self.reports.of(self.image, replica).into_iter().flat_map(|it| &it.problems);
        all.filter(move |it| match it.cause {
            Cause::HungDisk | Cause::StaleMetadata => true,
            Cause::FullDisk => self.is_in_directory(replica, it),
            Cause::DeniedStore => self.uses_store(),
        })
    }

    fn confirmed(&self, replica: NodeId) -> impl Iterator<Item = &'d Problem> {
        self.problems(replica).filter(|it| it.stage == Stage::Confirmed)
    }

    fn is_in_directory(&self, replica: NodeId, problem: &Problem) -> bool {
        problem.directory.is_zero() || self.partition.directory_of(replica) == Some(problem.directory)
    }

    fn uses_store(&self) -> bool {
        let resource = ConfigResource::topic(self.topic.name.clone());
        let is_true = |key| self.image.config(&resource, key).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
        is_true("diskless.enable") || is_true("remote.storage.enable")
    }

    /// The members of the ISR that have none of these causes, and no established problem that `matters`.
    fn fitter(&self, causes: &[Cause], matters: impl Fn(Cause) -> bool) -> Vec<NodeId> {
        let is_obstacle = |it: &Problem| causes.contains(&it.cause) || it.is_established() && matters(it.cause);
        let is_fitter = |id: &NodeId| {
            self.image.is_active(*id)
                && causes.iter().all(|&cause| self.reports.has_passed(self.image, *id, cause))
                && !self.problems(*id).any(is_obstacle)
        };
        self.partition.isr.iter().copied().filter(is_fitter).collect()
    }

    /// The ISR without its stopped members, if enough fitter ones remain.
    fn smaller_isr(&self, min_in_sync: usize) -> Option<Vec<NodeId>> {
        let stops = |id: NodeId| self.confirmed(id).map(|it| it.cause).filter(|it| it.stops_node());
        let causes: Vec<Cause> = self.partition.isr.iter().flat_map(|&id| stops(id)).collect();
        let has_enough = !causes.is_empty() && self.fitter(&causes, |it| it != Cause::DeniedStore).len() >= min_in_sync;
        has_enough.then(|| self.partition.isr.iter().copied().filter(|&id| stops(id).next().is_none()).collect())
    }

    /// The replicas that should lead instead of the leader.
    fn successors(&self, can_shrink: bool) -> Vec<NodeId> {
        let leader = self.partition.leader;
        // A leader whose own log works may still serve. As a follower that the ISR needs, it would stop all writes.
        let is_decisive = |it: &Problem| match it.cause {
            Cause::HungDisk => can_shrink || self.is_in_directory(leader, it),
            Cause::StaleMetadata => can_shrink,
            Cause::FullDisk | Cause::DeniedStore => true,
        };
        if !self.confirmed(leader).any(is_decisive) {
            return Vec::new();
        }
        // A fault that the followers share with the leader must not keep them from replacing one that has stopped.
        let is_stopped = self.confirmed(leader).any(|it| it.cause.stops_node());
        let matters = |cause: Cause| cause.stops_node() || !is_stopped;
        let causes: Vec<Cause> = self.confirmed(leader).map(|it| it.cause).filter(|it| matters(*it)).collect();
        let without_problems = self.fitter(&causes, |_| true);
        if without_problems.is_empty() { self.fitter(&causes, matters) } else { without_problems }
    }
}

/// Replaces the known reports, and moves what fitter replicas can take.
pub(super) fn update(draft: &mut Draft<'_>, soft: &mut Soft, now: Now, reports: FitnessReports) {
    soft.hints.fitness = reports.clone();
    draft.fitness = reports.clone();
    // A hung disk can block a broker's heartbeats. Fencing the broker is useless while all disks hang.
    for broker in draft.image().brokers().values().filter(|it| !it.fenced) {
        if reports.shares_hang(draft.image(), broker.id) {
            soft.session(broker, now).last_heard = now.monotonic;
        }
    }
    let is_confirmed = |report: &Report| report.problems.iter().any(|it| it.stage == Stage::Confirmed);
    let unfit: Vec<NodeId> = reports.0.iter().filter(|(_, it)| is_confirmed(it)).map(|(id, _)| *id).collect();
    if unfit.is_empty() {
        return;
    }
    let is_concerned = |it: &PartitionRegistration| it.has_leader() && it.isr.iter().any(|id| unfit.contains(id));
    for (topic_id, number) in draft.partitions_where(is_concerned) {
        let Some(topic) = draft.image().topic_by_id(topic_id).cloned() else { continue };
        let Some(partition) = topic.partitions.get(&number) else { continue };
        let replicas = Replicas::of(draft, &topic, partition);
        let smaller_isr = replicas.smaller_isr(draft.min_in_sync_replicas(&topic, partition));
        let mut successors = replicas.successors(smaller_isr.is_some());
        let smaller_isr = smaller_isr.filter(|isr| !successors.is_empty() || isr.contains(&partition.leader));
        if successors.is_empty() && smaller_isr.is_none() {
            continue;
        }
        let mut change = draft.change(&topic, number, partition);
        if successors.iter().any(|id| !change.unreachable.contains(id)) {
            successors.retain(|id| !change.unreachable.contains(id));
        }
        if !successors.is_empty() {
            change.unreachable = partition.isr.iter().copied().filter(|id| !successors.contains(id)).collect();
        }
        if let Some(isr) = smaller_isr {
            change.isr = isr;
        }
        let record = change.into_record();
        draft.push_partition_change(record);
    }
}
