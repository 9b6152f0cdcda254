//! Decides whether the records that a replica lacked at the start are lost, and reports those until a dismissal.
//!
//! A *dismissal* is a time in the configuration, with which the operator acknowledges all losses until then.

use std::collections::BTreeMap;

use broker_state::node::Node;
use conditions::Condition;
use conditions::table::logs::RECORDS_LOST;
use metadata::{ClusterImage, ConfigResource};
use storage::{Loss, LossState};
use types::{NO_NODE, TimestampMs, TopicPartition};

use crate::config_rules::{DISMISSED_LOSSES_KEY, dismissal_time};

/// One condition for each partition. Waits for the disk if a loss is decided or dismissed.
pub(super) fn conditions(node: &Node, image: &ClusterImage) -> Vec<Condition> {
    let mut by_partition: BTreeMap<TopicPartition, Vec<(Loss, TimestampMs)>> = BTreeMap::new();
    // These are the log directories and the metadata log's directory. Each stores its losses, which are ranges of
    // offsets from `first` to before `end`, in the file `vltava-lost-offsets`.
    for directory in node.directories.with_metadata() {
        // A loss can be decided only once the metadata has determined which logs are in use.
        if node.directories.are_claimed()
            && directory.failure().is_none()
            && let Err(error) = directory.update_losses(|loss| review(node, image, loss))
        {
            tracing::debug!(directory = %directory.path().display(), %error, "cannot update vltava-lost-offsets");
        }
        for loss in directory.losses() {
            if let LossState::Lost(time_ms) = loss.state {
                by_partition.entry(loss.partition.clone()).or_default().push((loss, time_ms));
            }
        }
    }

    // The remedy's command dismisses the losses until this time. With the current time, any broker's command also
    // dismisses what the others report.
    let latest_ms = by_partition.values().flatten().map(|(_, time_ms)| *time_ms).max();
    let time_ms = latest_ms.unwrap_or(0).max(node.clock.now_ms());
    let conditions = by_partition.into_iter().map(|(name, losses)| {
        let ranges: Vec<String> = losses.iter().map(|(loss, _)| format!("{} to {}", loss.first, loss.end - 1)).collect();
        let cause = format!(
            "{name} came back without the offsets {}; later offsets may be lost too, and new records may have reused them",
            ranges.join(", ")
        );
        let since_ms = losses.iter().map(|(_, time_ms)| *time_ms).min().unwrap_or(time_ms);
        RECORDS_LOST.because(cause).partition(&name.topic, name.partition).with("time", time_ms).since(since_ms)
    });
    conditions.collect()
}

/// Decides a loss if that is possible yet, and then marks it as `Lost`. Returns false if the loss needs no report, or
/// none any more, so that its entry is removed.
/// An undecided loss has a state that says where the records were missing: at the start, in the middle or at the end.
fn review(node: &Node, image: &ClusterImage, loss: &mut Loss) -> bool {
    let TopicPartition { topic, partition } = &loss.partition;
    // The topic has been deleted. A loss without a topic id belongs to the topic with its name.
    let Some(topic) = image.topic(topic).filter(|known| known.id == loss.topic_id || loss.topic_id.is_zero()) else {
        return false;
    };
    let dismissed_ms = dismissed_ms(node, image);
    if let LossState::Lost(time_ms) = loss.state {
        return time_ms > dismissed_ms;
    }

    // This broker no longer has the replica. The other replicas had all committed records, or the reassignment would
    // not have ended.
    if !topic.partitions.get(partition).is_some_and(|partition| partition.replicas.contains(&node.id)) {
        return false;
    }
    // The loss stays undecided while the replica is offline.
    let Some(replica) = node.broker().partitions.topic_by_id(topic.id).and_then(|local| local.partition(*partition))
    else {
        return true;
    };

    // A replica with a foreign source belongs to a mirror, which copies the records from the other cluster again, so
    // nothing is lost. The entry stays only until there is a leader, because the election needs it.
    let (leader, epoch) = replica.current_leader();
    if replica.has_foreign_source() {
        return leader == NO_NODE;
    }
    // Only in the ISR of a live leader does the replica have all that the partition has.
    if leader == NO_NODE || !replica.is_in_isr() {
        return true;
    }

    // `first_lost` returns the first offset of the range that the partition lacks. On the leader it also needs the
    // leader epoch: that epoch began after the startup, so its records cannot be the missing ones.
    match loss.first_lost(replica.log(), (leader == node.id).then_some(epoch)) {
        Ok(Some(first)) => {
            loss.topic_id = topic.id;
            loss.first = first;
            if loss.state == LossState::Start {
                // The records were in the first segments. The leader may have supplied some of them, so the loss ends
                // where the log starts now, but keeps at least the offset `first`.
                loss.end = loss.end.min(replica.log_start()).max(first + 1);
            }
            // An earlier dismissal must not cover it, whatever the clocks say.
            loss.state = LossState::Lost(node.clock.now_ms().max(dismissed_ms.saturating_add(1)));
            true
        }
        // The replica has got all the records back.
        Ok(None) => false,
        // The next survey tries again.
        Err(_) => true,
    }
}

/// The latest dismissal for the cluster, for this broker, or in its file.
fn dismissed_ms(node: &Node, image: &ClusterImage) -> TimestampMs {
    let dynamic = [ConfigResource::cluster(), ConfigResource::broker(node.id)];
    let times =
        dynamic.iter().filter_map(|resource| image.config(resource, DISMISSED_LOSSES_KEY)?.trim().parse::<i64>().ok());
    // `dismissal_time` drops a time so large that no later loss could follow it.
    times.chain([node.settings.get_long(DISMISSED_LOSSES_KEY)]).filter_map(dismissal_time).max().unwrap_or(0)
}
