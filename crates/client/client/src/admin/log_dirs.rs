//! Describes log directories and moves replicas between them.

use std::collections::BTreeMap;

use types::{NodeId, Str, TopicPartition};
use wire::alter_replica_log_dirs_request::{Dir, Topic as MovedTopic};
use wire::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};

use super::collect::CollectMap;
use super::rounds::{Call, KeyResult, Route, by_topic, key, key_result};
use super::{Admin, AdminError, Each};
use crate::cluster::error_of;
use crate::join_all::Boxed;

/// A log directory of a broker, like Java's `LogDirDescription`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDir {
    /// The replicas in the directory.
    pub replicas: BTreeMap<TopicPartition, LogDirReplica>,
    /// The size of the file system in bytes; `None` if the broker does not report it.
    pub total_bytes: Option<u64>,
    /// The usable space of the file system in bytes; `None` if the broker does not report it.
    pub usable_bytes: Option<u64>,
    /// Whether the directory is cordoned, so that it gets no new replicas (KIP-1066).
    pub is_cordoned: bool,
}

/// A replica in a log directory, like Java's `ReplicaInfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirReplica {
    /// The size of the log in bytes.
    pub size: i64,
    /// The lag of the log end offset behind the high watermark or, for a future replica, behind the current replica.
    pub offset_lag: i64,
    /// Whether this is a future replica, which will replace the current replica in another directory.
    pub is_future: bool,
}

/// A replica: a partition on a broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicPartitionReplica {
    /// The partition.
    pub partition: TopicPartition,
    /// The broker.
    pub broker: NodeId,
}

impl Admin {
    /// Returns the log directories of each broker, by path. A directory that is offline has an error.
    ///
    /// Java's equivalent is `Admin.describeLogDirs`.
    pub async fn describe_log_dirs(
        &self,
        brokers: impl IntoIterator<Item = NodeId>,
    ) -> Each<NodeId, Each<String, LogDir>> {
        self.describe_log_dirs_boxed(brokers.into_iter().collect()).await
    }

    fn describe_log_dirs_boxed(&self, brokers: Vec<NodeId>) -> Boxed<'_, Each<NodeId, Each<String, LogDir>>> {
        let all_partitions = None;
        Box::pin(async move { self.describe_log_dirs_of(brokers.into_iter().collect(), all_partitions).await })
    }

    /// Like [`Admin::describe_log_dirs`], but lists only the replicas of these partitions, or all replicas for `None`.
    pub async fn describe_log_dirs_of(
        &self,
        brokers: Vec<NodeId>,
        partitions: Option<&[TopicPartition]>,
    ) -> Each<NodeId, Each<String, LogDir>> {
        self.describe_log_dirs_of_boxed(brokers, partitions).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn describe_log_dirs_of_boxed<'a>(
        &'a self,
        brokers: Vec<NodeId>,
        partitions: Option<&'a [TopicPartition]>,
    ) -> Boxed<'a, Each<NodeId, Each<String, LogDir>>> {
        Box::pin(async move {
            let topics: Option<Vec<_>> = partitions.map(|partitions| {
                let topics = by_topic(partitions).into_iter();
                topics
                    .map(|(topic, partitions)| wire::describe_log_dirs_request::Topic {
                        topic,
                        partitions,
                        ..Default::default()
                    })
                    .collect()
            });
            // The closure selects the error codes that are retried.
            let call = Call::new("describe_log_dirs", |code| code.is_retriable()).keys_per_request(1);
            let build = |_: &[NodeId], _| {
                Ok(DescribeLogDirsRequest { topics: topics.clone(), ..DescribeLogDirsRequest::default() })
            };

            // The keys are the brokers' ids, so `rounds` sends one request to each broker and returns a result for
            // each.
            self.rounds(call, Route::Node(|node| Some(*node)), brokers, build, |nodes, response| {
                // `None` is the error message, which this API does not have.
                let broker_error = error_of(response.error_code, None);
                let outcome: KeyResult<Each<String, LogDir>> = match broker_error {
                    Some(rejection) => Err(rejection),
                    None => Ok(response.results.into_iter().map(directory).collect_map()),
                };
                nodes.iter().map(|node| (*node, outcome.clone())).collect()
            })
            .await
        })
    }

    /// Moves each replica to the log directory with the given path on the same broker (KIP-113).
    ///
    /// Java's equivalent is `Admin.alterReplicaLogDirs`.
    pub async fn alter_replica_log_dirs(
        &self,
        moves: impl IntoIterator<Item = (TopicPartitionReplica, String)>,
    ) -> Each<TopicPartitionReplica, ()> {
        self.alter_replica_log_dirs_boxed(moves.into_iter().collect()).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate. The result is a map with the
    /// outcome for each replica.
    fn alter_replica_log_dirs_boxed(
        &self,
        moves: Vec<(TopicPartitionReplica, String)>,
    ) -> Boxed<'_, Each<TopicPartitionReplica, ()>> {
        Box::pin(async move {
            // `collect_map` is a `collect` that compiles to less code. If a replica is listed twice, its last path
            // wins.
            let moves: BTreeMap<TopicPartitionReplica, String> = moves.into_iter().collect_map();
            // This builds the request for the replicas of one broker. The unused argument is the request's version.
            let build = |replicas: &[TopicPartitionReplica], _| {
                // The request lists its partitions by target directory, and then by topic.
                let mut by_path: BTreeMap<&str, Vec<&TopicPartition>> = BTreeMap::new();
                for replica in replicas {
                    by_path.entry(&moves[replica]).or_default().push(&replica.partition);
                }
                let dirs = by_path.into_iter().map(|(path, partitions)| Dir {
                    path: path.into(),
                    topics: by_topic(partitions)
                        .into_iter()
                        .map(|(name, partitions)| MovedTopic { name, partitions, ..MovedTopic::default() })
                        .collect(),
                    ..Dir::default()
                });
                Ok(AlterReplicaLogDirsRequest { dirs: dirs.collect(), ..AlterReplicaLogDirsRequest::default() })
            };

            // `|_| false` means that no error code is retried.
            let call = Call::new("alter_replica_log_dirs", |_| false);
            // `rounds` groups the replicas by the broker that the route returns, and sends one request to each broker.
            let route = Route::Node(|replica: &TopicPartitionReplica| Some(replica.broker));
            self.rounds(call, route, moves.keys().cloned(), build, |replicas, response| {
                // The response does not name the broker, but all replicas of one request are on the same one.
                let broker = replicas.first().map_or(types::NO_NODE, |replica| replica.broker);
                let moved = response.results.into_iter().flat_map(|topic| {
                    topic.partitions.into_iter().map(move |result| {
                        let partition = key(&topic.topic_name, result.partition_index);
                        // The result is `Ok(())` for the error code 0. `None` is the error message, which this API does
                        // not have.
                        (TopicPartitionReplica { partition, broker }, key_result(result.error_code, None, ()))
                    })
                });
                moved.collect()
            })
            .await
        })
    }
}

/// Converts one directory of a response to its path and its description or error.
fn directory(result: wire::describe_log_dirs_response::Result) -> (String, Result<LogDir, AdminError>) {
    // A broker that does not report a size sends -1, which becomes `None`.
    let bytes = |count: i64| u64::try_from(count).ok();
    let replicas = result.topics.iter().flat_map(|topic| {
        let name: &Str = &topic.name;
        topic.partitions.iter().map(move |replica| {
            let size = replica.partition_size;
            let offset_lag = replica.offset_lag;
            (key(name, replica.partition_index), LogDirReplica { size, offset_lag, is_future: replica.is_future_key })
        })
    });
    let directory = LogDir {
        replicas: replicas.collect_map(),
        total_bytes: bytes(result.total_bytes),
        usable_bytes: bytes(result.usable_bytes),
        is_cordoned: result.is_cordoned,
    };
    let rejection = |(code, message)| AdminError::Refused { code, message };
    (result.log_dir.into(), key_result(result.error_code, None, directory).map_err(rejection))
}
