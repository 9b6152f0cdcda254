//! Finds and aborts hanging transactions (KIP-664).
//!
//! A transaction is open in a partition if its producer has a transaction start offset there. It is hanging if it has
//! been open for longer than the maximum transaction timeout and its coordinator does not track it. A hanging
//! transaction keeps the partition's last stable offset from advancing.

use std::collections::{BTreeMap, BTreeSet};

use types::{ErrorCode, TimestampMs, TopicPartition};
use wire::WriteTxnMarkersRequest;
use wire::write_txn_markers_request::{Marker, Topic};

use super::collect::CollectMap;
use super::rounds::{Call, Route, is_retriable, key, key_result};
use super::{ActiveProducer, Admin, AdminError, Each, TransactionFilter, only};
use crate::join_all::Boxed;

/// A transaction that is open in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The partition.
    pub partition: TopicPartition,
    /// The producer's state in the partition.
    pub producer: ActiveProducer,
}

/// Identifies the transaction that [`Admin::abort_transaction`] aborts, like Java's `AbortTransactionSpec`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbortTransaction {
    /// The partition.
    pub partition: TopicPartition,
    /// The producer's id.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// The coordinator epoch; −1 bypasses the epoch check.
    pub coordinator_epoch: i32,
}

/// The transactions that were found, and the partitions that could not be searched.
type Search = (Vec<OpenTransaction>, BTreeMap<TopicPartition, AdminError>);

impl Admin {
    /// Finds hanging transactions in these partitions, like `kafka-transactions.sh find-hanging`.
    ///
    /// Returns the open transactions that no coordinator tracks and whose producer last wrote more than
    /// `longer_than_ms` before `now_ms`. Also returns the error of each partition that could not be queried.
    pub async fn find_hanging_transactions(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
        now_ms: TimestampMs,
        longer_than_ms: i64,
    ) -> Result<(Vec<OpenTransaction>, BTreeMap<TopicPartition, AdminError>), AdminError> {
        self.find_hanging_transactions_boxed(partitions.into_iter().collect(), now_ms, longer_than_ms).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn find_hanging_transactions_boxed(
        &self,
        partitions: Vec<TopicPartition>,
        now_ms: TimestampMs,
        longer_than_ms: i64,
    ) -> Boxed<'_, Result<Search, AdminError>> {
        Box::pin(async move {
            // The candidates are the open transactions whose producer has been idle for too long.
            let mut failed = BTreeMap::new();
            let mut open = Vec::new();
            for (partition, outcome) in self.describe_producers(partitions).await {
                match outcome {
                    Err(error) => drop(failed.insert(partition, error)),
                    Ok(producers) => open.extend(
                        producers
                            .into_iter()
                            .filter(|producer| producer.transaction_start_offset.is_some())
                            .filter(|producer| now_ms - producer.last_timestamp_ms > longer_than_ms)
                            .map(|producer| OpenTransaction { partition: partition.clone(), producer }),
                    ),
                }
            }

            if open.is_empty() {
                return Ok((open, failed));
            }

            let tracked = self.tracked_by_coordinators(&open).await?;
            open.retain(|transaction| {
                !tracked.contains(&(transaction.producer.producer_id, transaction.partition.clone()))
            });
            Ok((open, failed))
        })
    }

    /// Returns the producer id and partition of the transactions that a coordinator tracks.
    async fn tracked_by_coordinators(
        &self,
        open: &[OpenTransaction],
    ) -> Result<BTreeSet<(i64, TopicPartition)>, AdminError> {
        let producers: BTreeSet<i64> = open.iter().map(|transaction| transaction.producer.producer_id).collect();
        let filter = TransactionFilter { producer_ids: producers.into_iter().collect(), ..Default::default() };
        let listed = self.list_transactions(&filter).await?;
        // An unreachable coordinator might track these transactions, so none can be reported as hanging.
        if let Some(error) = listed.failed.into_values().next() {
            return Err(error);
        }

        // A listing has no partitions, so each transaction is described too.
        let ids = listed.found.into_iter().map(|listing| listing.transactional_id);
        let mut known = BTreeSet::new();
        for outcome in self.describe_transactions(ids).await.into_values() {
            match outcome {
                Ok(described) => {
                    known.extend(described.partitions.into_iter().map(|partition| (described.producer_id, partition)))
                }
                // The transactional id has expired since the listing, so its coordinator tracks nothing for it.
                Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(known)
    }

    /// Aborts a transaction in one partition by writing an abort marker, without the coordinator. Use it only for a
    /// hanging transaction: a live transaction would lose its records in this partition.
    ///
    /// Java's equivalent is `Admin.abortTransaction`.
    pub async fn abort_transaction(&self, abort: &AbortTransaction) -> Result<(), AdminError> {
        self.abort_transaction_boxed(abort).await
    }

    /// The body of `abort_transaction`, boxed so that it is compiled once, in this crate.
    fn abort_transaction_boxed<'a>(&'a self, abort: &'a AbortTransaction) -> Boxed<'a, Result<(), AdminError>> {
        Box::pin(async move {
            const CALL: &str = "abort_transaction";
            // The second argument is the request version.
            let build = |keys: &[TopicPartition], _| {
                let topics = keys.iter().map(|key| Topic {
                    name: (&key.topic).into(),
                    partition_indexes: vec![key.partition],
                    ..Topic::default()
                });
                // `transaction_result: false` makes it an abort marker.
                let marker = Marker {
                    producer_id: abort.producer_id,
                    producer_epoch: abort.producer_epoch,
                    transaction_result: false,
                    topics: topics.collect(),
                    coordinator_epoch: abort.coordinator_epoch,
                    ..Marker::default()
                };
                Ok(WriteTxnMarkersRequest { markers: vec![marker], ..WriteTxnMarkersRequest::default() })
            };

            // `rounds` sends the request to the partition's leader, and retries retriable errors. `Route::Leader` takes
            // a function from the call's key to its partition, and here the key is the partition itself. The last
            // closure gives each partition's result, which has an error code but neither a message nor a value.
            let route = Route::Leader(TopicPartition::clone);
            let outcomes: Each<TopicPartition, ()> = self
                .rounds(Call::new(CALL, is_retriable), route, [abort.partition.clone()], build, |_, response| {
                    let topics = response.markers.into_iter().flat_map(|marker| marker.topics);
                    let results = topics.flat_map(|topic| {
                        let partitions = topic.partitions.into_iter();
                        partitions.map(move |result| {
                            (key(&topic.name, result.partition_index), key_result(result.error_code, None, ()))
                        })
                    });
                    results.collect()
                })
                .await;
            // `only` extracts the result of a call whose single key is `()`, so the partition is replaced by that key.
            only(CALL, outcomes.into_values().map(|outcome| ((), outcome)).collect_map())
        })
    }
}
