//! The balancer's safety rules, as far as two images show them. The model in the crate `balancing` asserts those that
//! depend on its timers and on the brokers' reports.

use std::collections::BTreeSet;

use metadata::controller::{BALANCER_DRAIN, BALANCER_ENABLE, drained_ids};
use metadata::image::PartitionRegistration;
use metadata::{ClusterImage, ConfigResource};
use types::NodeId;

use crate::history::violated;

/// The stored codes of reasons. Those from `RACKS` on are moves that can wait.
const LOST: i8 = 1;
const RACKS: i8 = 4;

/// Checks each partition that exactly one record has changed between these images.
pub(super) fn check(before: &ClusterImage, after: &ClusterImage) {
    for topic in after.topics() {
        let Some(earlier) = before.topic_by_id(topic.id) else { continue };
        for (number, new) in topic.partitions.iter() {
            let Some(old) = earlier.partitions.get(number) else { continue };
            if old.partition_epoch + 1 != new.partition_epoch {
                continue;
            }
            if let Some(rule) = broken_by_end(old, new).or_else(|| broken_by_start([before, after], old, new)) {
                violated(format!("{rule}: {}-{number} went from {old:?} to {new:?}", topic.name));
            }
        }
    }
}

fn without(replicas: &[NodeId], others: &[NodeId]) -> BTreeSet<NodeId> {
    replicas.iter().copied().filter(|id| !others.contains(id)).collect()
}

fn broken_by_end(old: &PartitionRegistration, new: &PartitionRegistration) -> Option<&'static str> {
    let has_ended = old.balancer_reason.is_some() && !new.is_reassigning();
    let absent = without(&new.replicas, &new.isr);
    let lacks_only_old_replicas =
        absent.iter().all(|id| old.replicas.contains(id) && !old.adding_replicas.contains(id));
    let is_complete = absent.is_empty() || (lacks_only_old_replicas && new.isr.len() >= 2);
    let is_cancelled = without(&new.replicas, &[]) == without(&old.replicas, &old.adding_replicas);
    (has_ended && !is_complete && !is_cancelled).then_some("B2")
}

/// Other records lie between the images, so a fact about a broker or a key counts only if both have it.
fn broken_by_start(
    images: [&ClusterImage; 2],
    old: &PartitionRegistration,
    new: &PartitionRegistration,
) -> Option<&'static str> {
    let reason = new.balancer_reason?;
    let from = without(&old.replicas, &old.removing_replicas);
    let to = without(&new.replicas, &new.removing_replicas);
    if from == to {
        return None;
    }

    let cluster = ConfigResource::cluster();
    let is_off = images.iter().all(|image| image.config(&cluster, BALANCER_ENABLE).is_some_and(|it| *it == "false"));
    if is_off || !old.has_leader() || (old.is_reassigning() && old.balancer_reason.is_none()) {
        return Some("B3");
    }

    let racks = |ids: &BTreeSet<NodeId>| {
        let racks: Option<BTreeSet<String>> =
            ids.iter().map(|id| images[1].broker(*id)?.rack.as_ref().map(|it| it.to_string())).collect();
        racks.map(|it| it.len())
    };
    if racks(&from).zip(racks(&to)).is_some_and(|(before, after)| after < before) {
        return Some("B4");
    }

    let takes_replicas = |image: &ClusterImage, id: NodeId| {
        let is_drained = image.config(&cluster, BALANCER_DRAIN).is_some_and(|it| drained_ids(it).contains(&id));
        !is_drained && image.broker(id).is_some_and(|it| it.is_active() && it.takes_new_replicas())
    };
    let added = without(&new.replicas, &old.replicas);
    if added.iter().any(|&id| images.into_iter().all(|image| !takes_replicas(image, id))) {
        return Some("B5");
    }

    let is_working = |id: &NodeId| old.isr.contains(id) && images.iter().all(|image| image.is_active(*id));
    if reason == LOST && from.difference(&to).all(is_working) {
        return Some("B6");
    }
    let is_in_sync = without(&old.replicas, &old.adding_replicas).iter().all(|id| old.isr.contains(id));
    (reason >= RACKS && !is_in_sync).then_some("B7")
}
