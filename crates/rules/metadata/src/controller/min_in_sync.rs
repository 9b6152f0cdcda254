//! What the controller knows about the committed records when `min.insync.replicas` or the ELR feature changes.
//!
//! A change affects only the records that are committed after it. So no replica loses its eligibility, or its place
//! among the holders (`image/holders.rs`), until a leader can commit without it. A partition without a leader commits
//! nothing, and stays as it is. Apache Kafka instead clears the ELR at every change of the setting.
//!
//! A leader applies a raised minimum some time after the controller. If it shrank its ISR meanwhile, it would commit
//! without a replica that the controller keeps eligible. So a raise also increases the partition epoch, and the
//! controller rejects AlterPartition from a leader that has not seen it. That also holds for Kafka's brokers.
//!
//! The setting is safe only together with these changes of the partitions, so all are one metadata transaction.
//!
//! The ELR are the eligible leader replicas (KIP-966). The holders are all replicas that were given every committed
//! record, including those that may have lost some in an unclean shutdown.

use types::NodeId;

use super::balance::has_balancer;
use super::draft::{Draft, MIN_IN_SYNC_REPLICAS, Mark};
use crate::image::{ClusterImage, ConfigResource, ConfigResourceType, PartitionRegistration, Topic};

/// The size of the smallest ISR with which one of these replicas would commit records as the leader.
///
/// Without eligible leader replicas, each broker can have its own value. A value in a broker's properties file is
/// unknown here, so it counts as 1.
pub(super) fn smallest_committing_isr(image: &ClusterImage, topic: &Topic, replicas: &[NodeId]) -> usize {
    let value_of = |resource: ConfigResource| image.config(&resource, MIN_IN_SYNC_REPLICAS)?.trim().parse().ok();
    let of_broker = |id: &NodeId| value_of(ConfigResource::broker(*id)).or_else(|| value_of(ConfigResource::cluster()));
    let of_topic = value_of(ConfigResource::topic(topic.name.clone()));
    // The topic's own value wins. Otherwise any replica may lead, so the lowest value among their brokers counts.
    let configured = of_topic.or_else(|| replicas.iter().map(|id| of_broker(id).unwrap_or(1)).min());
    configured.unwrap_or(1).min(replicas.len())
}

/// Adds the partition changes that must accompany a change of `min.insync.replicas` on `resource`. For a change of the
/// ELR feature, `resource` is the cluster. `draft` has the records of the current decision and the image with them
/// applied, and `before` is its state before the change.
pub(super) fn follow_change(draft: &mut Draft<'_>, before: &Mark, resource: &ConfigResource) {
    let topics: Vec<_> = match resource.kind {
        ConfigResourceType::TOPIC => draft.image().topic(&resource.name).into_iter().cloned().collect(),
        // The cluster-wide default is a broker resource too, and any topic can inherit such a value.
        ConfigResourceType::BROKER => draft.image().topics().cloned().collect(),
        _ => Vec::new(),
    };

    // Only Vltava registers the feature flag of its partition balancer, so a controller without it is taken for Apache
    // Kafka.
    let has_kafka_controller = draft.image().controllers().values().any(|node| !has_balancer(&node.features));
    let mut has_changed_partitions = false;
    for topic in topics {
        if has_kafka_controller {
            has_changed_partitions |= limit_eligible_replicas(draft, &topic);
        }

        for (number, partition) in topic.partitions.iter().filter(|(_, partition)| partition.has_leader()) {
            let minimum = |image| smallest_committing_isr(image, &topic, &partition.replicas);
            // A canary is a deliberate bug that only tests turn on.
            let is_raised =
                minimum(draft.image()) > minimum(before.image()) && !types::canary::planted("raise-not-announced");
            // `into_record` drops the holders outside the ISR if the leader can commit without them under the new
            // minimum, and returns `None` if nothing changes. After a raise there is always a record, so that the
            // partition epoch increases.
            // It also ends a move of the balancer that has waited for a larger ISR.
            if is_raised || has_holders_outside_isr(partition) || partition.balancer_reason.is_some() {
                let mut change = draft.change(&topic, *number, partition);
                change.bumps_partition_epoch = is_raised;
                let record = change.into_record();
                has_changed_partitions |= draft.push_partition_change(record);
            }
        }
    }

    if has_changed_partitions {
        // This turns all records since `before` into one metadata transaction with this name.
        draft.make_atomic(before, "Change of min.insync.replicas or of the ELR feature");
    }
}

/// Leaves one eligible replica in each partition without a leader whose next leader can commit alone. Returns true if it
/// changed any.
///
/// Kafka's controller relies on its own clearing of the ELR. If it took over and elected one of several, it would keep
/// the others eligible, although they would miss the records that this leader commits.
fn limit_eligible_replicas(draft: &mut Draft<'_>, topic: &Topic) -> bool {
    let mut has_changed = false;
    for (number, partition) in topic.partitions.iter().filter(|(_, partition)| !partition.has_leader()) {
        if partition.eligible_leader_replicas.len() > 1 && draft.min_in_sync_replicas(topic, partition) <= 1 {
            let mut change = draft.change(topic, *number, partition);
            change.keep_one_eligible_replica();
            let record = change.into_record();
            has_changed |= draft.push_partition_change(record);
        }
    }
    has_changed
}

fn has_holders_outside_isr(partition: &PartitionRegistration) -> bool {
    partition.holders().any(|id| !partition.isr.contains(&id))
}
