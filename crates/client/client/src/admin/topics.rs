//! Creates and deletes topics, and adds partitions. `topics/describe.rs` lists and describes topics.

mod describe;

use std::collections::BTreeMap;

use types::{ErrorCode, NodeId, Str, Uuid};
use wire::create_partitions_request::{Assignment as PartitionsAssignment, Topic as PartitionsTopic};
use wire::create_topics_request::{Assignment, Config, Topic};
use wire::delete_topics_request::Topic as DeletedTopic;
use wire::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};

pub use self::describe::{PartitionDescription, TopicDescription, TopicListing};
use super::collect::CollectMap;
use super::rounds::{Call, Route, is_controller_retry, key_result};
use super::{Admin, AdminError, Each, Execution};
use crate::join_all::Boxed;

/// The first version of DeleteTopics that takes ids.
const DELETE_BY_ID_SINCE: i16 = 6;

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// The name.
    pub name: String,
    /// Number of partitions; `None` is the broker's `num.partitions`.
    pub partitions: Option<i32>,
    /// Replicas of each partition; `None` is the broker's `default.replication.factor`.
    pub replication_factor: Option<i16>,
    /// The replicas of each partition, with the preferred leader first. If it is empty, the controller assigns them.
    /// Otherwise `partitions` and `replication_factor` are ignored.
    pub assignments: BTreeMap<i32, Vec<NodeId>>,
    /// Configuration of the topic.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// A topic with this partition count and replication factor.
    pub fn new(name: impl Into<String>, partitions: i32, replication_factor: i16) -> NewTopic {
        let partitions = Some(partitions);
        let replication_factor = Some(replication_factor);
        NewTopic { partitions, replication_factor, ..NewTopic::with_defaults(name) }
    }

    /// A topic with the broker's default partition count and replication factor.
    pub fn with_defaults(name: impl Into<String>) -> NewTopic {
        NewTopic {
            name: name.into(),
            partitions: None,
            replication_factor: None,
            assignments: BTreeMap::new(),
            configs: BTreeMap::new(),
        }
    }

    /// A topic with an explicit replica assignment for each partition.
    pub fn assigned(name: impl Into<String>, assignments: BTreeMap<i32, Vec<NodeId>>) -> NewTopic {
        NewTopic { assignments, ..NewTopic::with_defaults(name) }
    }

    /// Sets a key of the topic's configuration.
    #[must_use]
    pub fn config(mut self, key: impl Into<String>, value: impl Into<String>) -> NewTopic {
        self.configs.insert(key.into(), value.into());
        self
    }
}

/// A topic that was created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic id; zero if the broker does not support topic ids.
    pub id: Uuid,
    /// The partition count; `None` if the broker does not report it.
    pub partitions: Option<i32>,
    /// The replication factor; `None` if the broker does not report it.
    pub replication_factor: Option<i16>,
    /// The topic's configuration; `None` if the caller is not authorized to describe it.
    pub configs: Option<BTreeMap<String, Option<String>>>,
}

/// The new partition count of a topic, for [`Admin::create_partitions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewPartitions {
    /// The total partition count, including the existing partitions.
    pub total: i32,
    /// The replicas of each new partition. With `None`, the controller assigns them.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

impl Admin {
    /// Creates topics. Each topic can fail separately, for example with TOPIC_ALREADY_EXISTS or
    /// INVALID_REPLICATION_FACTOR.
    ///
    /// Java's equivalent is `Admin.createTopics`.
    pub async fn create_topics(
        &self,
        topics: impl IntoIterator<Item = NewTopic>,
        execution: Execution,
    ) -> Each<String, CreatedTopic> {
        self.create_topics_boxed(topics.into_iter().collect(), execution).await
    }

    /// The body of `create_topics`. Like the other `_boxed` methods, it is boxed so that it is compiled once, and not
    /// in each crate that awaits it.
    fn create_topics_boxed(
        &self,
        topics: Vec<NewTopic>,
        execution: Execution,
    ) -> Boxed<'_, Each<String, CreatedTopic>> {
        Box::pin(async move {
            // If a name appears twice, the last topic wins. `collect_map` is `collect` for a `BTreeMap`.
            let topics: BTreeMap<String, NewTopic> =
                topics.into_iter().map(|topic| (topic.name.clone(), topic)).collect_map();
            // How long the controller may take: this call's timeout, capped at `request.timeout.ms`.
            let timeout_ms = self.broker_timeout_ms();
            let build = |names: &[String], _| {
                Ok(CreateTopicsRequest {
                    topics: names.iter().filter_map(|name| topics.get(name)).map(new_topic).collect(),
                    timeout_ms,
                    validate_only: execution == Execution::ValidateOnly,
                    ..CreateTopicsRequest::default()
                })
            };

            let call = Call::new("create_topics", is_controller_retry);
            // `rounds` sends the request from `build`, reads a result for each topic with the closure, and repeats this
            // for the topics that failed because the controller has changed or has throttled the request. `build` gets
            // the topics to send and the request's version, and the closure gets those topics and the response.
            self.rounds(call, Route::Controller, topics.keys().cloned(), build, |_, response| {
                let created = response.topics.into_iter().map(|topic| {
                    let configs = topic.configs.map(|configs| {
                        configs.into_iter().map(|entry| (entry.name.into(), entry.value.map(Into::into))).collect_map()
                    });
                    // The response uses -1 for a count that it does not report.
                    let created = CreatedTopic {
                        id: topic.topic_id,
                        partitions: Some(topic.num_partitions).filter(|count| *count >= 0),
                        replication_factor: Some(topic.replication_factor).filter(|factor| *factor >= 0),
                        configs,
                    };
                    // `key_result` returns `created` if the error code is 0, and otherwise the code and the message.
                    (topic.name.into(), key_result(topic.error_code, topic.error_message.as_ref(), created))
                });
                created.collect()
            })
            .await
        })
    }

    /// Deletes topics by name.
    ///
    /// Java's equivalent is `Admin.deleteTopics`.
    pub async fn delete_topics<N: Into<String>>(&self, names: impl IntoIterator<Item = N>) -> Each<String, ()> {
        self.delete_topics_boxed(names.into_iter().map(Into::into).collect()).await
    }

    fn delete_topics_boxed(&self, names: Vec<String>) -> Boxed<'_, Each<String, ()>> {
        Box::pin(async move {
            let timeout_ms = self.broker_timeout_ms();
            let build = |names: &[String], version| {
                let names = names.iter().map(Str::from);
                // The versions that take ids have a list of entries with a name or an id. Older ones have a list of
                // names.
                let (topics, topic_names) = if version >= DELETE_BY_ID_SINCE {
                    let named = names.map(|name| DeletedTopic { name: Some(name), ..DeletedTopic::default() });
                    (named.collect(), Vec::new())
                } else {
                    (Vec::new(), names.collect())
                };
                Ok(DeleteTopicsRequest { topics, topic_names, timeout_ms, ..DeleteTopicsRequest::default() })
            };

            let call = Call::new("delete_topics", is_controller_retry);
            self.rounds(call, Route::Controller, names, build, |_, response| {
                let deleted = response.responses.into_iter().filter_map(|response| {
                    Some((response.name?.into(), key_result(response.error_code, response.error_message.as_ref(), ())))
                });
                deleted.collect()
            })
            .await
        })
    }

    /// Deletes topics by their ids (KIP-516).
    pub async fn delete_topics_by_id(&self, ids: impl IntoIterator<Item = Uuid>) -> Each<Uuid, ()> {
        self.delete_topics_by_id_boxed(ids.into_iter().collect()).await
    }

    fn delete_topics_by_id_boxed(&self, ids: Vec<Uuid>) -> Boxed<'_, Each<Uuid, ()>> {
        Box::pin(async move {
            let timeout_ms = self.broker_timeout_ms();
            let build = |ids: &[Uuid], version| {
                if version < DELETE_BY_ID_SINCE {
                    return Err(AdminError::refused(ErrorCode::UnsupportedVersion));
                }
                let topics = ids
                    .iter()
                    .map(|&topic_id| DeletedTopic { topic_id, name: None, ..DeletedTopic::default() })
                    .collect();
                Ok(DeleteTopicsRequest { topics, timeout_ms, ..DeleteTopicsRequest::default() })
            };

            let call = Call::new("delete_topics_by_id", is_controller_retry);
            self.rounds(call, Route::Controller, ids, build, |_, response| {
                let deleted = response.responses.into_iter();
                deleted
                    .map(|result| (result.topic_id, key_result(result.error_code, result.error_message.as_ref(), ())))
                    .collect()
            })
            .await
        })
    }

    /// Increases the partition count of topics. A lower count fails with INVALID_PARTITIONS.
    ///
    /// Java's equivalent is `Admin.createPartitions`.
    pub async fn create_partitions(
        &self,
        topics: BTreeMap<String, NewPartitions>,
        execution: Execution,
    ) -> Each<String, ()> {
        self.create_partitions_boxed(topics, execution).await
    }

    fn create_partitions_boxed(
        &self,
        topics: BTreeMap<String, NewPartitions>,
        execution: Execution,
    ) -> Boxed<'_, Each<String, ()>> {
        Box::pin(async move {
            let timeout_ms = self.broker_timeout_ms();
            let build = |names: &[String], _| {
                let entries = names.iter().filter_map(|name| Some((name, topics.get(name)?)));
                let entries = entries.map(|(name, new)| PartitionsTopic {
                    name: name.into(),
                    count: new.total,
                    assignments: new.assignments.as_ref().map(|assignments| {
                        let nodes = assignments.iter();
                        nodes
                            .map(|ids| PartitionsAssignment {
                                broker_ids: ids.clone(),
                                ..PartitionsAssignment::default()
                            })
                            .collect()
                    }),
                    ..PartitionsTopic::default()
                });
                Ok(CreatePartitionsRequest {
                    topics: entries.collect(),
                    timeout_ms,
                    validate_only: execution == Execution::ValidateOnly,
                    ..CreatePartitionsRequest::default()
                })
            };

            let call = Call::new("create_partitions", is_controller_retry);
            self.rounds(call, Route::Controller, topics.keys().cloned(), build, |_, response| {
                let entries = response.results.into_iter();
                entries
                    .map(|entry| (entry.name.into(), key_result(entry.error_code, entry.error_message.as_ref(), ())))
                    .collect()
            })
            .await
        })
    }
}

/// Converts a topic to its entry in a CreateTopics request.
fn new_topic(new: &NewTopic) -> Topic {
    let assigned = !new.assignments.is_empty();
    // −1 selects the broker's default, and is required with an explicit assignment.
    let partitions = if assigned { None } else { new.partitions };
    let replication_factor = if assigned { None } else { new.replication_factor };
    let assignments = new.assignments.iter().map(|(&partition_index, nodes)| Assignment {
        partition_index,
        broker_ids: nodes.clone(),
        ..Assignment::default()
    });
    let configs = new.configs.iter().map(|(key, value)| Config {
        name: key.into(),
        value: Some(value.into()),
        ..Config::default()
    });
    Topic {
        name: (&new.name).into(),
        num_partitions: partitions.unwrap_or(-1),
        replication_factor: replication_factor.unwrap_or(-1),
        assignments: assignments.collect(),
        configs: configs.collect(),
        ..Topic::default()
    }
}
