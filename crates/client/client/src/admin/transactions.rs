//! Describes producers and transactions (KIP-664), and fences producers.

use types::{ErrorCode, NodeId, Offset, SharedSort, TimestampMs, TopicPartition};
use wire::describe_producers_request::Topic;
use wire::{DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest};

use super::rounds::{Call, Route, by_topic, is_coordinator_change, is_retriable, key, key_result};
use super::{Admin, AdminError, Each, Gathered};
use crate::cluster::CoordinatorKind;
use crate::join_all::Boxed;

/// The first version of ListTransactions that filters by duration, and the first that filters by a pattern.
const DURATION_SINCE: i16 = 1;
const PATTERN_SINCE: i16 = 2;

/// The state of a producer in a partition, like Java's `ProducerState`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i32,
    /// The sequence number of its last record; −1 after a marker.
    pub last_sequence: i32,
    /// The timestamp of the producer's last write.
    pub last_timestamp_ms: TimestampMs,
    /// The epoch of the coordinator that wrote the producer's last marker; `None` if there is no marker.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of the producer's open transaction in this partition, if there is one.
    pub transaction_start_offset: Option<Offset>,
}

/// A transaction as [`Admin::list_transactions`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionListing {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer's id.
    pub producer_id: i64,
    /// The transaction state, such as "Ongoing" or "CompleteCommit".
    pub state: String,
}

/// Selects the transactions that [`Admin::list_transactions`] returns. An empty field matches all transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// The transaction states, such as "Ongoing".
    pub states: Vec<String>,
    /// The producer ids.
    pub producer_ids: Vec<i64>,
    /// Selects transactions that have been open for longer than this many milliseconds (KIP-994).
    pub open_longer_than_ms: Option<i64>,
    /// A regular expression that the transactional id must match. The broker evaluates it (KIP-1152).
    pub transactional_id_pattern: Option<String>,
}

/// A transactional id and its transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The transactional id.
    pub transactional_id: String,
    /// The transaction state, such as "Ongoing" or "CompleteCommit".
    pub state: String,
    /// The transaction coordinator, if known.
    pub coordinator: Option<NodeId>,
    /// The producer's id.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// The transaction timeout in milliseconds, after which the coordinator aborts the transaction.
    pub timeout_ms: i32,
    /// The start time of the transaction; `None` if no transaction is open.
    pub start_time_ms: Option<TimestampMs>,
    /// The partitions in the transaction.
    pub partitions: Vec<TopicPartition>,
}

impl Admin {
    /// Returns the active producers of each partition, from the partition's leader.
    ///
    /// Java's equivalent is `Admin.describeProducers`.
    pub async fn describe_producers(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Each<TopicPartition, Vec<ActiveProducer>> {
        self.describe_producers_boxed(partitions.into_iter().collect()).await
    }

    /// The body of `describe_producers`. Like the other `_boxed` methods, it is boxed so that it is compiled once, and
    /// not in each crate that awaits it.
    fn describe_producers_boxed(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Boxed<'_, Each<TopicPartition, Vec<ActiveProducer>>> {
        Box::pin(async move {
            let call = Call::new("describe_producers", is_retriable);
            let build = |keys: &[TopicPartition], _| {
                let topics = by_topic(keys).into_iter();
                let topics =
                    topics.map(|(name, partition_indexes)| Topic { name, partition_indexes, ..Topic::default() });
                Ok(DescribeProducersRequest { topics: topics.collect(), ..DescribeProducersRequest::default() })
            };

            // `rounds` sends the request from `build` to each leader, reads the response with the closure, and repeats
            // this for the partitions that failed with a retriable error. The route's function maps a key to its
            // partition, which here is the key itself.
            self.rounds(call, Route::Leader(TopicPartition::clone), partitions, build, |_, response| {
                let described = response.topics.into_iter().flat_map(|topic| {
                    topic.partitions.into_iter().map(move |result| {
                        // The response uses -1 for a missing epoch or offset.
                        let producers = result.active_producers.iter().map(|producer| ActiveProducer {
                            producer_id: producer.producer_id,
                            producer_epoch: producer.producer_epoch,
                            last_sequence: producer.last_sequence,
                            last_timestamp_ms: producer.last_timestamp,
                            coordinator_epoch: Some(producer.coordinator_epoch).filter(|epoch| *epoch >= 0),
                            transaction_start_offset: Some(producer.current_txn_start_offset)
                                .filter(|offset| *offset >= 0),
                        });
                        let outcome = key_result(result.error_code, result.error_message.as_ref(), producers.collect());
                        (key(&topic.name, result.partition_index), outcome)
                    })
                });
                described.collect()
            })
            .await
        })
    }

    /// Lists the transactions that match the filter, sorted by transactional id. Each broker lists the transactions
    /// that it coordinates, so the list is incomplete if [`Gathered::failed`] is not empty.
    ///
    /// Java's equivalent is `Admin.listTransactions`.
    pub async fn list_transactions(
        &self,
        filter: &TransactionFilter,
    ) -> Result<Gathered<TransactionListing>, AdminError> {
        self.list_transactions_boxed(filter).await
    }

    fn list_transactions_boxed<'a>(
        &'a self,
        filter: &'a TransactionFilter,
    ) -> Boxed<'a, Result<Gathered<TransactionListing>, AdminError>> {
        Box::pin(async move {
            let call = Call::new("list_transactions", |code| code.is_retriable());
            let build = |_: &[NodeId], version| {
                // An older version cannot express the filter, and would list transactions that do not match it.
                let is_unsupported = (version < DURATION_SINCE && filter.open_longer_than_ms.is_some())
                    || (version < PATTERN_SINCE && filter.transactional_id_pattern.is_some());
                if is_unsupported {
                    return Err(AdminError::refused(ErrorCode::UnsupportedVersion));
                }
                Ok(ListTransactionsRequest {
                    state_filters: filter.states.iter().map(Into::into).collect(),
                    producer_id_filters: filter.producer_ids.clone(),
                    // -1 disables the filter.
                    duration_filter: filter.open_longer_than_ms.unwrap_or(-1),
                    transactional_id_pattern: filter.transactional_id_pattern.as_ref().map(Into::into),
                    ..ListTransactionsRequest::default()
                })
            };

            // `rounds` sends the requests, reads each response with the closure, and retries retriable errors. The keys
            // of this call are the broker ids, so each broker gets one request and has its own result.
            let nodes = self.nodes().await?.into_iter().map(|node| node.id);
            let outcomes = self.rounds(call, Route::Node(|node| Some(*node)), nodes, build, |nodes, response| {
                let listed = response.transaction_states.into_iter().map(|state| TransactionListing {
                    transactional_id: state.transactional_id.into(),
                    producer_id: state.producer_id,
                    state: state.transaction_state.into(),
                });
                let listed: Vec<TransactionListing> = listed.collect();
                // `nodes` has only the broker that responded. ListTransactions has no error message.
                nodes.iter().map(|node| (*node, key_result(response.error_code, None, listed.clone()))).collect()
            });
            // Merge the brokers' lists, and keep the error of each broker that failed.
            let mut gathered = Gathered::of(outcomes.await);
            // `shared_sort_by` gives the result of `sort_by` with less generated code.
            gathered.found.shared_sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
            Ok(gathered)
        })
    }

    /// Fences the producers with these transactional ids, and aborts their open transactions (KIP-618). Returns the new
    /// producer id and epoch of each transactional id.
    ///
    /// Java's equivalent is `Admin.fenceProducers`.
    pub async fn fence_producers<N: Into<String>>(
        &self,
        transactional_ids: impl IntoIterator<Item = N>,
    ) -> Each<String, (i64, i16)> {
        self.fence_producers_boxed(transactional_ids.into_iter().map(Into::into).collect()).await
    }

    fn fence_producers_boxed(&self, transactional_ids: Vec<String>) -> Boxed<'_, Each<String, (i64, i16)>> {
        Box::pin(async move {
            // CONCURRENT_TRANSACTIONS means that the coordinator is still completing the open transaction.
            let retries = |code| is_coordinator_change(code) || code == ErrorCode::ConcurrentTransactions;
            // InitProducerId increases the producer epoch, which fences the old producer. It takes only one
            // transactional id.
            let call = Call::new("fence_producers", retries).keys_per_request(1);
            let build = |ids: &[String], _| {
                Ok(InitProducerIdRequest {
                    transactional_id: ids.first().map(Into::into),
                    // No transaction follows, but Kafka uses this timeout for the coordinator's own write
                    // (KAFKA-16047).
                    transaction_timeout_ms: self.cluster().config().request_timeout.as_millis() as i32,
                    ..InitProducerIdRequest::default()
                })
            };

            // Each request goes to the transaction coordinator of its key, which is the transactional id itself.
            let route = Route::Coordinator(CoordinatorKind::Transaction, String::clone);
            self.rounds(call, route, transactional_ids, build, |ids, response| {
                let producer = (response.producer_id, response.producer_epoch);
                ids.iter().map(|id| (id.clone(), key_result(response.error_code, None, producer))).collect()
            })
            .await
        })
    }

    /// Describes the transactions with these ids. An unknown id fails with TRANSACTIONAL_ID_NOT_FOUND.
    ///
    /// Java's equivalent is `Admin.describeTransactions`.
    pub async fn describe_transactions<N: Into<String>>(
        &self,
        transactional_ids: impl IntoIterator<Item = N>,
    ) -> Each<String, TransactionDescription> {
        self.describe_transactions_boxed(transactional_ids.into_iter().map(Into::into).collect()).await
    }

    fn describe_transactions_boxed(
        &self,
        transactional_ids: Vec<String>,
    ) -> Boxed<'_, Each<String, TransactionDescription>> {
        Box::pin(async move {
            let call = Call::new("describe_transactions", is_coordinator_change);
            let build = |ids: &[String], _| {
                let transactional_ids = ids.iter().map(Into::into).collect();
                Ok(DescribeTransactionsRequest { transactional_ids, ..DescribeTransactionsRequest::default() })
            };
            let ids = transactional_ids;
            let route = Route::Coordinator(CoordinatorKind::Transaction, String::clone);
            self.rounds(call, route, ids, build, |_, response| {
                let described = response.transaction_states.into_iter().map(|state| {
                    let transactional_id: String = state.transactional_id.into();
                    let partitions = state
                        .topics
                        .iter()
                        .flat_map(|topic| topic.partitions.iter().map(|partition| key(&topic.topic, *partition)));
                    let description = TransactionDescription {
                        transactional_id: transactional_id.clone(),
                        state: state.transaction_state.into(),
                        // The response does not name the coordinator, but the routing has just cached it.
                        coordinator: self.cluster().cached_coordinator(CoordinatorKind::Transaction, &transactional_id),
                        producer_id: state.producer_id,
                        producer_epoch: state.producer_epoch,
                        timeout_ms: state.transaction_timeout_ms,
                        // The response has -1 if no transaction is open.
                        start_time_ms: Some(state.transaction_start_time_ms).filter(|start| *start >= 0),
                        partitions: partitions.collect(),
                    };
                    (transactional_id, key_result(state.error_code, None, description))
                });
                described.collect()
            })
            .await
        })
    }
}
