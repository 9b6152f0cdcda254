//! Records deletions of groups and offsets, and changes of share groups' offsets, in the history. `describe` adds the
//! requested changes before a request is handled, and `settle` records their outcome. OffsetCommit is in
//! `request-path`.

use activity_reports::changes::{Change, action, kind};
use request_path::api::groups::offset_changes::committed_offset;
use request_path::request::{Context, PendingChanges, partition_key};
use security::{Operation, Resource};
use types::CONSUMER_OFFSETS;
use wire::{AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest, OffsetDeleteRequest};

use super::Administrative;

/// The offsets that one request's deleted groups keep in the history.
const MAX_OFFSETS: usize = 10_000;

/// Adds at most `limit` of a group's offsets to `change`, the history entry of its deletion, and returns their number.
/// Returns `None` if the group's coordinator is not loaded on this node.
fn add_offsets(context: &Context, id: &str, change: &mut Change, limit: usize) -> Option<usize> {
    let partition_count = context.node.cluster.image().topic(CONSUMER_OFFSETS)?.partitions.len();
    // `ledger` is the coordinator's durable state, and `soft` what it keeps only in memory.
    context.node.broker().groups.look_at(id, partition_count, |ledger, soft| {
        for (topic, partition, committed) in ledger.committed_offsets(soft, id).take(limit) {
            // The offset is the value before, and `None` means that it has none afterwards. So `before` counts the
            // offsets.
            change.set(&format!("{topic}:{partition}"), Some(committed.offset.to_string()), None);
        }
        Some(change.before.len())
    })
}

impl Administrative for DeleteGroupsRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let mut offsets_left = MAX_OFFSETS;
        for id in &self.groups_names {
            // The first argument is the key under which `settle` finds the change. `None` means that the request has
            // more changes than the history records.
            let Some(change) = pending.change(id, action::DELETE, kind::GROUP, id) else { return };
            // A group that is named twice has its offsets already. A request that will be denied deletes none.
            if change.before.is_empty() && context.would_allow(Operation::Delete, Resource::group(id)) {
                offsets_left -= add_offsets(context, id, change, offsets_left).unwrap_or(0);
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for result in &response.results {
            pending.settle(&result.group_id, result.error_code);
        }
    }
}

impl Administrative for OffsetDeleteRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        for topic in &self.topics {
            // Each topic gets one entry. Its name is the key under which `settle` finds it. `None` means that the
            // request has more changes than the history records.
            let Some(change) = pending.change(&topic.name, "delete-offsets", kind::GROUP, &self.group_id) else {
                return;
            };
            change.topic = Some(topic.name.to_string());
            for partition in &topic.partitions {
                // This is `None` if the partition has no committed offset, or if this broker is not the group's
                // coordinator.
                let before = committed_offset(context, &self.group_id, &topic.name, partition.partition_index);
                let before = before.map(|offset| offset.to_string());
                // The offset has no value afterwards. `set_requested` records the key even if no offset was known.
                change.set_requested(&partition_key(partition.partition_index), before, None);
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        if response.error_code != 0 {
            return pending.settle_all(response.error_code);
        }
        for topic in &response.topics {
            let mut codes = topic.partitions.iter().map(|partition| (partition.partition_index, partition.error_code));
            // This records one entry for each error code, with the partitions that got it.
            pending.settle_partitions(&topic.name, &mut codes);
        }
    }
}

/// The earlier offsets of a share group are on other brokers, and are not recorded.
impl Administrative for AlterShareGroupOffsetsRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        for topic in &self.topics {
            let Some(change) = pending.change(&topic.topic_name, action::SET_OFFSETS, kind::GROUP, &self.group_id)
            else {
                return;
            };
            change.topic = Some(topic.topic_name.to_string());
            for partition in &topic.partitions {
                change.set(&partition_key(partition.partition_index), None, Some(partition.start_offset.to_string()));
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        if response.error_code != 0 {
            return pending.settle_all(response.error_code);
        }
        for topic in &response.responses {
            let mut codes = topic.partitions.iter().map(|partition| (partition.partition_index, partition.error_code));
            pending.settle_partitions(&topic.topic_name, &mut codes);
        }
    }
}

impl Administrative for DeleteShareGroupOffsetsRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        for topic in &self.topics {
            let Some(change) = pending.change(&topic.topic_name, "delete-offsets", kind::GROUP, &self.group_id) else {
                return;
            };
            change.topic = Some(topic.topic_name.to_string());
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        if response.error_code != 0 {
            return pending.settle_all(response.error_code);
        }
        for topic in &response.responses {
            pending.settle(&topic.topic_name, topic.error_code);
        }
    }
}
