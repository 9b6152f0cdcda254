//! Changes of topics, their partitions and their records, as entries for the cluster's history of changes.
//!
//! Before a request is handled, `describe` adds the changes that it wants to `pending`, with their values before and
//! after. `settle` then records the outcome of each from the response.

use activity_reports::changes::{Change, action, kind};
use metadata::ConfigResource;
use request_path::request::{Context, PendingChanges, partition_key};
use security::{Operation, Resource};
use wire::create_topics_request::Topic as NewTopic;
use wire::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, ElectLeadersRequest,
};

use super::configs::set_config;
use super::{Administrative, list};

const PARTITIONS: &str = "partitions";
const REPLICATION_FACTOR: &str = "replication factor";
const DEFAULT: &str = "default";
const UNCLEAN_ELECTION: i8 = 1;

/// Starts the history entry for a topic that a client's request creates as a side effect. Returns `None` if the history
/// is off, or if this node does not record the request.
pub(crate) fn begin_auto_creation(context: &Context, topic: &NewTopic) -> Option<PendingChanges> {
    let mut pending = context.keeps_history().then(|| context.begin_changes())??;
    describe_creation(pending.change(&topic.name, "auto-create", kind::TOPIC, &topic.name)?, topic);
    Some(pending)
}

/// Replaces the defaults with the numbers that the controller has chosen, if this node's metadata has them.
/// It then records the creation with the outcome that `code` stands for.
pub(crate) fn settle_creation(pending: &mut PendingChanges, name: &str, code: i16) {
    let image = pending.node().cluster.image();
    if let Some((topic, change)) = image.topic(name).filter(|_| code == 0).zip(pending.get(name)) {
        for (key, count) in [(PARTITIONS, topic.partitions.len()), (REPLICATION_FACTOR, topic.replication_factor())] {
            change.after.entry(key.to_owned()).and_modify(|value| {
                if value == DEFAULT {
                    *value = count.to_string();
                }
            });
        }
    }
    pending.settle(name, code);
}

fn describe_creation(change: &mut Change, topic: &NewTopic) {
    // With -1 the controller chooses the number. A manual assignment gives both numbers by its shape.
    let chosen = |count: i32| if count < 0 { DEFAULT.to_owned() } else { count.to_string() };
    let (partitions, replicas) = match topic.assignments.first() {
        Some(first) => (topic.assignments.len() as i32, first.broker_ids.len() as i32),
        None => (topic.num_partitions, i32::from(topic.replication_factor)),
    };

    // `set` takes a key with its values before and after the change. `set_config` also hides secrets.
    change.set(PARTITIONS, None, Some(chosen(partitions)));
    change.set(REPLICATION_FACTOR, None, Some(chosen(replicas)));
    for config in &topic.configs {
        set_config(change, &config.name, None, config.value.as_deref());
    }
}

impl Administrative for CreateTopicsRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        for topic in self.topics.iter().filter(|_| !self.validate_only) {
            // The first argument is the key under which `settle` finds the change. `None` means that the request has
            // more changes than the history records.
            let Some(change) = pending.change(&topic.name, action::CREATE, kind::TOPIC, &topic.name) else { return };
            describe_creation(change, topic);
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for topic in &response.topics {
            settle_creation(pending, &topic.name, topic.error_code);
        }
    }
}

impl Administrative for DeleteTopicsRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let image = context.node.cluster.image();
        let mut add = |key: &str, name: &str| {
            let Some(change) = pending.change(key, action::DELETE, kind::TOPIC, name) else { return };
            // A topic that is named twice has its values already.
            let Some(topic) = image.topic(name).filter(|_| change.before.is_empty()) else { return };

            change.set(PARTITIONS, Some(topic.partitions.len().to_string()), None);
            change.set(REPLICATION_FACTOR, Some(topic.replication_factor().to_string()), None);
            for (key, value) in
                image.configs_of(&ConfigResource::topic(name)).into_iter().flat_map(|configs| configs.iter())
            {
                set_config(change, key, Some(value), None);
            }
        };

        // Before version 6 the request has only names. Later versions name each topic by its name or by its id.
        for name in &self.topic_names {
            add(name, name);
        }
        for topic in &self.topics {
            match (&topic.name, image.topic_by_id(topic.topic_id)) {
                (Some(name), _) => add(name, name),
                (None, Some(found)) => add(&id_key(topic.topic_id), &found.name),
                (None, None) => add(&id_key(topic.topic_id), &topic.topic_id.to_string()),
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        // A response can have both the name and the id, whichever the request had.
        for topic in &response.responses {
            pending.settle(&id_key(topic.topic_id), topic.error_code);
            if let Some(name) = &topic.name {
                pending.settle(name, topic.error_code);
            }
        }
    }
}

/// The key of a topic that the request names by its id. It cannot collide with a name, which never has a space.
fn id_key(id: types::Uuid) -> String {
    format!("id {id}")
}

impl Administrative for CreatePartitionsRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let image = context.node.cluster.image();
        for topic in self.topics.iter().filter(|_| !self.validate_only) {
            let Some(change) = pending.change(&topic.name, "add-partitions", kind::TOPIC, &topic.name) else { return };
            let before = image.topic(&topic.name).map(|stored| stored.partitions.len().to_string());
            // Unlike `set`, `set_requested` keeps equal values, because this node's metadata may be stale.
            change.set_requested(PARTITIONS, before, Some(topic.count.to_string()));
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for topic in &response.results {
            pending.settle(&topic.name, topic.error_code);
        }
    }
}

/// The values are log start offsets.
impl Administrative for DeleteRecordsRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        for topic in &self.topics {
            // Kafka Streams deletes what it has read from these topics every 30 seconds, and never all records.
            let is_purge =
                topic.name.ends_with("-repartition") && topic.partitions.iter().all(|partition| partition.offset >= 0);
            // So that such purges do not flood the history, they are only counted, for one entry an hour for each user.
            // `is_routine` is false for the connection's first for the topic, and for a tool's. A denied purge gets an
            // entry too.
            let is_routine = is_purge && context.is_routine(kind::TOPIC, &topic.name);
            if is_routine && context.would_allow(Operation::Delete, Resource::topic(&topic.name)) {
                context.count_routine(action::DELETE_RECORDS, kind::TOPIC, &topic.name);
                continue;
            }
            // `None` means that the request has more changes than the history records.
            let Some(change) = pending.change(&topic.name, action::DELETE_RECORDS, kind::TOPIC, &topic.name) else {
                return;
            };
            // The offsets are known only for partitions that have a replica on this broker.
            let local = context.node.broker().partitions.topic(&topic.name);

            for requested in &topic.partitions {
                let partition = local.as_ref().and_then(|local| local.partition(requested.partition_index));
                let before = partition.as_ref().map(|partition| partition.log_start());
                let after = match &partition {
                    // An offset of -1 means the high watermark. The log start offset never decreases.
                    Some(partition) if requested.offset == -1 => partition.high_watermark(),
                    _ => before.map_or(requested.offset, |before| before.max(requested.offset)),
                };
                // This keeps the partition even if both values are equal. `settle` corrects them from the response.
                change.set_requested(
                    &partition_key(requested.partition_index),
                    before.map(|offset| offset.to_string()),
                    Some(after.to_string()),
                );
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for topic in &response.topics {
            let Some(change) = pending.get(&topic.name) else { continue };
            // Only the leader succeeds, and it knows both values.
            for partition in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
                let key = partition_key(partition.partition_index);
                let before = change.before.remove(&key);
                change.after.remove(&key);
                // Unlike `set_requested`, `set` omits a partition whose start offset has not changed.
                change.set(&key, before, Some(partition.low_watermark.to_string()));
            }
            let mut codes = topic.partitions.iter().map(|partition| (partition.partition_index, partition.error_code));
            // This records one entry for each error code, with the partitions that got it.
            pending.settle_partitions(&topic.name, &mut codes);
        }
    }
}

impl Administrative for AlterPartitionReassignmentsRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let image = context.node.cluster.image();
        for topic in &self.topics {
            let Some(change) = pending.change(&topic.name, action::REASSIGN, kind::TOPIC, &topic.name) else { return };
            for requested in &topic.partitions {
                let before = image.partition(&topic.name, requested.partition_index).map(|state| list(&state.replicas));
                // A null list of replicas cancels the reassignment.
                let after = requested.replicas.as_deref().map_or_else(|| "cancelled".to_owned(), list);
                change.set_requested(&partition_key(requested.partition_index), before, Some(after));
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        if response.error_code != 0 {
            return pending.settle_all(response.error_code);
        }
        for topic in &response.responses {
            let mut codes = topic.partitions.iter().map(|partition| (partition.partition_index, partition.error_code));
            pending.settle_partitions(&topic.name, &mut codes);
        }
    }
}

impl Administrative for AlterReplicaLogDirsRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let node = &context.node;
        for directory in &self.dirs {
            for topic in &directory.topics {
                let Some(change) = pending.change(&topic.name, "move-replicas", kind::TOPIC, &topic.name) else {
                    return;
                };
                let local = node.broker().partitions.topic(&topic.name);

                for &number in &topic.partitions {
                    let partition = local.as_ref().and_then(|local| local.partition(number));
                    let current_directory = partition.and_then(|partition| node.directories.at(partition.directory()));
                    let before = current_directory.map(|directory| directory.path().display().to_string());
                    // The client chooses the path, so only its start is kept.
                    let after = broker_state::activity::shortened(&directory.path).to_owned();
                    change.set_requested(&partition_key(number), before, Some(after));
                }
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for topic in &response.results {
            let mut codes = topic.partitions.iter().map(|partition| (partition.partition_index, partition.error_code));
            pending.settle_partitions(&topic.topic_name, &mut codes);
        }
    }
}

/// One change for the request, because it need not name partitions. Its values are the elected partitions of each
/// topic.
impl Administrative for ElectLeadersRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        let action =
            if self.election_type == UNCLEAN_ELECTION { action::ELECT_UNCLEAN } else { action::ELECT_PREFERRED };
        pending.change("", action, kind::CLUSTER, "leaders");
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        // This finds the change that `describe` has added, which keeps its own action.
        let Some(change) = pending.change("", action::ELECT, kind::CLUSTER, "leaders") else { return };
        let mut code = response.error_code;

        for topic in &response.replica_election_results {
            let elected = topic.partition_result.iter().filter(|result| result.error_code == 0);
            let elected: Vec<i32> = elected.map(|result| result.partition_id).collect();
            change.set(&topic.topic, None, (!elected.is_empty()).then(|| list(&elected)));
        }
        // Without any elected leader, the outcome is the first real error. If no election was needed, that code keeps
        // the request out of the history, unless an earlier attempt may have reached a controller.
        if code == 0 && change.after.is_empty() {
            let not_needed = types::ErrorCode::ElectionNotNeeded.code();
            let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
            code = results.map(|result| result.error_code).find(|code| *code != not_needed).unwrap_or(not_needed);
        }
        pending.settle_all(code);
    }
}
