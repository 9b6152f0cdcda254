//! The requests that create, change and delete topics.

use std::collections::BTreeMap;

use health::snapshot::is_deleted;
use vltava_client::{ConfigResource, Execution, NewPartitions, NewTopic};

use super::{BATCH, Cluster, Observer};
use crate::{Kind, ObjectId, Ownership, Plan};

/// The partitions in one request. A broker creates them well within the request's timeout.
const BATCH_PARTITIONS: i64 = 500;

/// How many of the leading items fit into one request. A large item gets a request of its own.
/// Each item is the partition count of one topic.
fn batch_length(partitions: &mut dyn Iterator<Item = i32>) -> usize {
    let mut sum = 0;
    let fitting = partitions.take_while(|count| {
        sum += i64::from(*count);
        sum <= BATCH_PARTITIONS
    });
    fitting.count().max(1)
}

impl Cluster {
    pub(super) async fn validate_topics(&self, plan: &mut Plan) {
        self.create_topics(plan, Execution::ValidateOnly, None).await;
        self.alter_configs(plan, Execution::ValidateOnly).await;
        self.add_partitions(plan, Execution::ValidateOnly).await;
    }

    /// Creates the plan's new topics in batches, or only validates them. A topic that is rejected fails its step.
    /// A validation has no `observer`, and so reports no progress.
    pub(super) async fn create_topics(&self, plan: &mut Plan, execution: Execution, observer: Option<&dyn Observer>) {
        // `runnable` returns the plan's steps, one for each object, that have not failed so far.
        let mut left: Vec<NewTopic> =
            plan.runnable().iter().filter_map(|(_, step)| step.change.topic.create.clone()).collect();
        let total = left.len();
        while !left.is_empty() {
            observer
                .inspect(|observer| observer.progress((total - left.len()) as u64, total as u64, "creating topics"));
            // A topic with the brokers' default partition count is counted as one partition.
            let rest = left.split_off(batch_length(&mut left.iter().map(|topic| topic.partitions.unwrap_or(1))));
            for (name, outcome) in self.admin.create_topics(std::mem::replace(&mut left, rest), execution).await {
                let Some(step) = plan.steps.get_mut(&ObjectId::new(Kind::Topic, &name)) else { continue };
                match outcome {
                    // `problem` marks an error as stale if the topic has changed since the plan was made, for example
                    // if another client has created it. A new plan may then succeed.
                    Err(error) => step.fail(self.problem(&error)),
                    Ok(_) if execution == Execution::ValidateOnly => {}
                    Ok(created) => {
                        // A claim is the stored record of which owner (`vltava apply --owner`) manages the topic. It
                        // was written before the topic had an id, so `Phase::RecordTopicIds` writes it again with the
                        // id.
                        step.topic_id = Some(created.id);
                        if let Ownership::Claim(claim) = &mut step.ownership {
                            claim.identity = created.id.to_string();
                        }
                    }
                }
            }
        }
    }

    pub(super) async fn alter_configs(&self, plan: &mut Plan, execution: Execution) {
        let mut changes = Vec::new();
        for (id, step) in plan.runnable().into_iter().filter(|(_, step)| !step.change.topic.config.is_empty()) {
            changes.push((ConfigResource::topic(id.name.as_str()), step.change.topic.config.clone()));
        }
        for batch in changes.chunks(BATCH) {
            for (resource, outcome) in self.admin.alter_configs(batch.to_vec(), execution).await {
                if let Err(error) = outcome {
                    self.fail(plan, Kind::Topic, &resource.name, &error);
                }
            }
        }
    }

    /// Raises the partition counts. The controller chooses the brokers of the new partitions.
    pub(super) async fn add_partitions(&self, plan: &mut Plan, execution: Execution) {
        let mut totals = Vec::new();
        for (id, step) in plan.runnable() {
            totals.extend(step.change.topic.partitions.map(|total| (id.name.clone(), total)));
        }
        while !totals.is_empty() {
            let length = batch_length(&mut totals.iter().map(|(_, total)| *total));
            let mut batch = BTreeMap::new();
            for (name, total) in totals.drain(..length) {
                batch.insert(name, NewPartitions { total, assignments: None });
            }
            for (name, outcome) in self.admin.create_partitions(batch, execution).await {
                if let Err(error) = outcome {
                    self.fail(plan, Kind::Topic, &name, &error);
                }
            }
        }
    }

    /// Deletes by id, so that a topic that was created again since the snapshot stays.
    pub(super) async fn delete_topics(&self, plan: &mut Plan, observer: &dyn Observer) {
        let mut deleted = Vec::new();
        for (id, step) in plan.runnable() {
            deleted.extend(step.change.topic.delete.map(|topic_id| (id.name.clone(), topic_id)));
        }
        for (index, batch) in deleted.chunks(BATCH).enumerate() {
            observer.progress((index * BATCH) as u64, deleted.len() as u64, "deleting topics");
            let outcomes = self.admin.delete_topics_by_id(batch.iter().map(|(_, topic_id)| *topic_id)).await;
            for (name, topic_id) in batch {
                match outcomes.get(topic_id) {
                    // A topic that is gone already is no failure.
                    Some(Err(error)) if !is_deleted(error) => self.fail(plan, Kind::Topic, name, error),
                    _ => {}
                }
            }
        }
    }
}
