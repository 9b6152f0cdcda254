//! Moves leadership and ISR membership from a broker that cannot work to fitter replicas.
//!
//! A replica is *fitter* if it has no comparable problem, and has passed its own test for each cause of the unfit one.
//! So a fault that all replicas share moves nothing. A broker that sends no reports, such as Apache Kafka, counts as
//! fit. A *denied store* means that the object store rejects a broker's writes.
//!
//! | cause | leadership moves | leaves the ISR |
//! |---|---|---|
//! | a hung disk, stale metadata | of all partitions | if `min.insync.replicas` fitter replicas remain |
//! | a full disk | of the partitions in that directory | by itself, when it stops fetching |
//! | a denied store | of tiered and diskless partitions | no, it fetches from the leader |
//!
//! No broker is fenced and every election is from the ISR, so a wrong report costs only an election or an ISR change.
//!
//! A problem is first suspected, then *confirmed*, and recovering once its cause has ended. It is *established* in the
//! last two stages. A hung disk and stale metadata *stop* a node, because they affect all of its replicas.

use std::sync::Arc;

use state_machine::Now;
use types::{NodeId, Str};
use wire::fitness::{Cause, Problem, Report, Reports, Stage};

use super::draft::Draft;
use super::soft::Soft;
use crate::image::{ClusterImage, ConfigResource, FeatureRange, PartitionRegistration, Topic};

/// The feature name with which a broker registers that it sends reports. It is never finalized, so its range includes
/// level 0.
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
    /// It is false if the node has no problem.
    pub fn has_fit_peer(&self, image: &ClusterImage, node: NodeId) -> bool {
        // The node need not be a broker, so its report is not matched with a broker registration as in `of`.
        let Some(report) = self.0.get(&node).filter(|report| !report.problems.is_empty()) else { return false };

        // Established problems are worse than the others, and among those the ones that stop the node.
        let has_established = report.established().next().is_some();
        let causes = || {
            let problems = report.problems.iter().filter(|problem| problem.is_established() == has_established);
            problems.map(|problem| problem.cause)
        };
        let is_stopped = causes().any(Cause::stops_node);
        let worst_causes = || causes().filter(|cause| cause.stops_node() == is_stopped);

        let mut peers = image.brokers().values().filter(|peer| peer.id != node && peer.is_active());
        peers.any(|peer| worst_causes().all(|cause| self.has_passed(image, peer.id, cause)))
    }

    /// The report of the broker's registered process.
    /// A report with another broker epoch is from an earlier process, and is ignored.
    fn of(&self, image: &ClusterImage, broker: NodeId) -> Option<&Report> {
        self.0
            .get(&broker)
            .filter(|report| image.broker(broker).is_some_and(|registered| registered.epoch == report.broker_epoch))
    }

    /// Whether the broker has passed its own test for this cause. One that sends no reports counts as fit.
    fn has_passed(&self, image: &ClusterImage, broker: NodeId, cause: Cause) -> bool {
        let sends_reports = image
            .broker(broker)
            .is_none_or(|registered| registered.features.iter().any(|feature| feature.name == FEATURE));
        !sends_reports || self.of(image, broker).is_some_and(|report| report.passed.contains(&cause))
    }

    /// Does the broker's disk hang, while no other broker is known to have a disk that works?
    pub(super) fn shares_hang(&self, image: &ClusterImage, broker: NodeId) -> bool {
        let hangs = |problem: &Problem| problem.cause == Cause::HungDisk && problem.stage != Stage::Recovering;
        let mut peers = image.brokers().values().filter(|peer| peer.id != broker && peer.is_active());
        self.of(image, broker).is_some_and(|report| report.problems.iter().any(hangs))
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
    /// It would if its broker has an established problem that stops the node.
    pub fn is_stopped(&self, replica: NodeId) -> bool {
        self.problems(replica).any(|problem| problem.is_established() && problem.cause.stops_node())
    }

    /// The problems of the replica's broker that affect this partition.
    fn problems(&self, replica: NodeId) -> impl Iterator<Item = &'d Problem> {
        let all = self.reports.of(self.image, replica).into_iter().flat_map(|report| &report.problems);
        all.filter(move |problem| match problem.cause {
            Cause::HungDisk | Cause::StaleMetadata => true,
            Cause::FullDisk => self.is_in_directory(replica, problem),
            Cause::DeniedStore => self.uses_store(),
        })
    }

    fn confirmed(&self, replica: NodeId) -> impl Iterator<Item = &'d Problem> {
        self.problems(replica).filter(|problem| problem.stage == Stage::Confirmed)
    }

    /// Whether the problem affects the replica's directory. A zero id stands for a directory that has all replicas.
    fn is_in_directory(&self, replica: NodeId, problem: &Problem) -> bool {
        problem.directory.is_zero() || self.partition.directory_of(replica) == Some(problem.directory)
    }

    /// Whether the topic's leader writes to the object store.
    fn uses_store(&self) -> bool {
        let resource = ConfigResource::topic(self.topic.name.clone());
        let is_true =
            |key| self.image.config(&resource, key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        is_true("diskless.enable") || is_true("remote.storage.enable")
    }

    /// The members of the ISR that have none of these causes, and no established problem that `matters`.
    /// Each must also be active, and have passed its own test for every one of the causes.
    fn fitter(&self, causes: &[Cause], matters: impl Fn(Cause) -> bool) -> Vec<NodeId> {
        let is_obstacle =
            |problem: &Problem| causes.contains(&problem.cause) || (problem.is_established() && matters(problem.cause));
        let is_fitter = |id: &NodeId| {
            self.image.is_active(*id)
                && causes.iter().all(|&cause| self.reports.has_passed(self.image, *id, cause))
                && !self.problems(*id).any(is_obstacle)
        };
        self.partition.isr.iter().copied().filter(is_fitter).collect()
    }

    /// The ISR without its stopped members, if enough fitter ones remain.
    /// `None` means that the ISR stays as it is.
    fn smaller_isr(&self, min_in_sync: usize) -> Option<Vec<NodeId>> {
        let stopping_causes =
            |id: NodeId| self.confirmed(id).map(|problem| problem.cause).filter(|cause| cause.stops_node());
        let causes: Vec<Cause> = self.partition.isr.iter().flat_map(|&id| stopping_causes(id)).collect();
        // A denied store does not keep a replica from following, so such a replica still counts toward the minimum.
        if causes.is_empty() || self.fitter(&causes, |cause| cause != Cause::DeniedStore).len() < min_in_sync {
            return None;
        }
        Some(self.partition.isr.iter().copied().filter(|&id| stopping_causes(id).next().is_none()).collect())
    }

    /// The replicas that should lead instead of the leader.
    /// It is empty if the leader should stay. `can_shrink` says whether the ISR can do without its stopped members.
    fn successors(&self, can_shrink: bool) -> Vec<NodeId> {
        let leader = self.partition.leader;
        // A leader whose own log works may still serve. As a follower that the ISR needs, it would stop all writes.
        let is_decisive = |problem: &Problem| match problem.cause {
            Cause::HungDisk => can_shrink || self.is_in_directory(leader, problem),
            Cause::StaleMetadata => can_shrink,
            Cause::FullDisk | Cause::DeniedStore => true,
        };
        if !self.confirmed(leader).any(is_decisive) {
            return Vec::new();
        }

        // A fault that the followers share with the leader must not keep them from replacing one that has stopped.
        let is_stopped = self.confirmed(leader).any(|problem| problem.cause.stops_node());
        let matters = |cause: Cause| cause.stops_node() || !is_stopped;
        let causes: Vec<Cause> =
            self.confirmed(leader).map(|problem| problem.cause).filter(|cause| matters(*cause)).collect();
        // Replicas without any established problem come first.
        let without_problems = self.fitter(&causes, |_| true);
        if without_problems.is_empty() { self.fitter(&causes, matters) } else { without_problems }
    }
}

/// Replaces the known reports, and moves what fitter replicas can take.
/// `draft` collects the records. It has its own copy of the reports, and `soft`, the in-memory state, keeps them for
/// later decisions.
pub(super) fn update(draft: &mut Draft<'_>, soft: &mut Soft, now: Now, reports: FitnessReports) {
    soft.hints.fitness = reports.clone();
    draft.fitness = reports.clone();

    // A hung disk can block a broker's heartbeats. Fencing the broker is useless while all disks hang, so its session
    // is renewed as if it had sent one.
    for broker in draft.image().brokers().values().filter(|broker| !broker.fenced) {
        if reports.shares_hang(draft.image(), broker.id) {
            soft.session(broker, now).last_heard = now.monotonic;
        }
    }

    let is_confirmed = |report: &Report| report.problems.iter().any(|problem| problem.stage == Stage::Confirmed);
    let unfit: Vec<NodeId> = reports.0.iter().filter(|(_, report)| is_confirmed(report)).map(|(id, _)| *id).collect();
    if unfit.is_empty() {
        return;
    }

    let is_concerned =
        |partition: &PartitionRegistration| partition.has_leader() && partition.isr.iter().any(|id| unfit.contains(id));
    for (topic_id, number) in draft.partitions_where(is_concerned) {
        let Some(topic) = draft.image().topic_by_id(topic_id).cloned() else { continue };
        let Some(partition) = topic.partitions.get(&number) else { continue };
        relieve_unfit_replicas(draft, &topic, number, partition);
    }
}

/// Moves the leadership to a fitter replica and removes stopped members from the ISR, as far as each is possible.
/// `number` is the partition's index. A resulting record is added to `draft`, which collects the records of a decision.
fn relieve_unfit_replicas(draft: &mut Draft<'_>, topic: &Topic, number: i32, partition: &PartitionRegistration) {
    let replicas = Replicas::of(draft, topic, partition);
    let smaller_isr = replicas.smaller_isr(draft.min_in_sync_replicas(topic, partition));
    let mut successors = replicas.successors(smaller_isr.is_some());
    // The leader leaves the ISR only if it has a successor.
    let smaller_isr = smaller_isr.filter(|isr| !successors.is_empty() || isr.contains(&partition.leader));
    if successors.is_empty() && smaller_isr.is_none() {
        return;
    }

    // `change` builds a PartitionChangeRecord, and starts from the partition's current state.
    let mut change = draft.change(topic, number, partition);
    // Building the record holds an election. It takes the replicas in `unreachable` last, such as those that followers
    // cannot connect to. A successor among them is used only if there is no other.
    if successors.iter().any(|id| !change.unreachable.contains(id)) {
        successors.retain(|id| !change.unreachable.contains(id));
    }
    if !successors.is_empty() {
        // The election then prefers a successor to every other member, including the leader.
        change.unreachable = partition.isr.iter().copied().filter(|id| !successors.contains(id)).collect();
    }
    if let Some(isr) = smaller_isr {
        change.isr = isr;
    }

    // The record is `None` if nothing changes, and then nothing is pushed.
    let record = change.into_record();
    draft.push_partition_change(record);
}
