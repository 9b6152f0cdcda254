//! Deletions of groups and offsets, and the offsets of share groups. OffsetCommit is in `request-path`.

use request_path::api::groups::offset_changes::committed_offsets;
use request_path::request::{Context, PendingChanges, partition_key};
use traffic::changes::kind;
use wire::{AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest, OffsetDeleteRequest};

use super::Administrative;

impl Administrative for DeleteGroupsRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        for id in &self.groups_names {
            let Some(change) = pending.change(id, "delete", kind::GROUP, id) else { return };
            if !change.before.is_empty() {
                continue;
            }
            for ((topic, partition), offset) in committed_offsets(context, id) {
                change.set(&format!("{topic}:{partition}"), Some(offset.to_string()), None);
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
        let committed = committed_offsets(context, &self.group_id);
        for topic in &self.topics {
            let Some(change) = pending.change(&topic.name, "delete-offsets", kind::GROUP, &self.group_id) else { return };
            change.topic = Some(topic.name.to_string());
            for partition in &topic.partitions {
                let before = committed.get(&(topic.name.clone(), partition.partition_index));
                change.set(&partition_key(partition.partition_index), before.map(i64::to_string), None);
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        if response.error_code != 0 {
            return pending.settle_all(response.error_code);
        }
        for topic in &response.topics {
            let mut codes = topic.partitions.iter().map(|it| (it.partition_index, it.error_code));
            pending.settle_partitions(&topic.name, &mut codes);
        }
    }
}

/// The earlier offsets of a share group are on other brokers, and are not recorded.
impl Administrative for AlterShareGroupOffsetsRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        for topic in &self.topics {
            let Some(change) = pending.change(&topic.topic_name, "set-offsets", kind::GROUP, &self.group_id) else { return };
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
            let mut codes = topic.partitions.iter().map(|it| (it.partition_index, it.error_code));
            pending.settle_partitions(&topic.topic_name, &mut codes);
        }
    }
}

impl Administrative for DeleteShareGroupOffsetsRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        for topic in &self.topics {
            let Some(change) = pending.change(&topic.topic_name, "delete-offsets", kind::GROUP, &self.group_id) else { return };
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
