//! Checks with the coordinator that a transaction includes the partition to which its client writes (KIP-890).
//!
//! With version 1 of transactions, clients add their partitions beforehand, and the broker only verifies that they did.
//! Otherwise a record that arrives after its transaction has ended would open a hanging transaction. With version 2,
//! the first write adds the partition.

use std::collections::{BTreeMap, BTreeSet};

use broker_state::node::Node;
use coordinators::coordinator::partition_of;
use transactions::{AddPartitions, Answer, Command, Partitions, Producer, VerifyPartitions};
use types::{ErrorCode, NodeId, Str, TRANSACTION_STATE};
use wire::AddPartitionsToTxnRequest;
use wire::add_partitions_to_txn_request::{Topic, Transaction};

use super::ask;

/// How a client adds partitions to its transaction, which follows from the version of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Inclusion {
    /// It adds partitions by itself, and does not know TRANSACTION_ABORTABLE.
    VerifiedOld,
    /// It adds partitions by itself.
    Verified,
    /// Writing to a partition adds it.
    Added,
}

impl Inclusion {
    /// From the version of a Produce request.
    pub(crate) fn of_produce(version: i16) -> Inclusion {
        match version {
            12.. => Inclusion::Added,
            11 => Inclusion::Verified,
            _ => Inclusion::VerifiedOld,
        }
    }

    /// From the version of a TxnOffsetCommit request.
    pub(crate) fn of_offset_commit(version: i16) -> Inclusion {
        match version {
            5.. => Inclusion::Added,
            4 => Inclusion::Verified,
            _ => Inclusion::VerifiedOld,
        }
    }

    pub(crate) fn adds(self) -> bool {
        self == Inclusion::Added
    }
}

/// The coordinator's result.
#[derive(Debug)]
pub(crate) enum Included {
    /// One error code for all partitions.
    All(ErrorCode),
    /// An error code for each partition.
    Each(BTreeMap<(Str, i32), ErrorCode>),
}

impl Included {
    /// The error code of one partition. `ErrorCode::None` means that the transaction includes it.
    /// A partition that the coordinator has left out gets UNKNOWN_SERVER_ERROR.
    pub(crate) fn code(&self, topic: &str, partition: i32) -> ErrorCode {
        match self {
            Included::All(code) => *code,
            Included::Each(codes) => codes.get(&(Str::from(topic), partition)).copied().unwrap_or(ask::UNEXPECTED),
        }
    }

    /// How many of the request's `partitions` have failed.
    fn failures(&self, partitions: usize) -> usize {
        match self {
            Included::All(ErrorCode::None) => 0,
            Included::All(_) => partitions,
            Included::Each(codes) => codes.values().filter(|code| !code.is_none()).count(),
        }
    }
}

/// Queries the coordinator, on this broker or on another.
pub(crate) async fn include(
    node: &Node,
    transactional_id: &Str,
    producer: Producer,
    partitions: Partitions,
    inclusion: Inclusion,
) -> Included {
    let began = node.clock.monotonic();
    let count: usize = partitions.values().map(BTreeSet::len).sum();
    // Without a known leader, the local call supplies the error code.
    let included = match coordinator_of(node, transactional_id).filter(|&leader| leader != node.id) {
        Some(leader) => ask_remote(node, leader, transactional_id, producer, partitions, inclusion).await,
        None => ask_local(node, transactional_id, producer, partitions, inclusion).await,
    };
    let took = node.clock.monotonic().saturating_sub(began);
    node.metrics.verifications.record(took, included.failures(count));
    included
}

/// The leader of the id's partition of the transaction state topic. `None` if the topic or the leader is missing.
fn coordinator_of(node: &Node, transactional_id: &str) -> Option<NodeId> {
    let image = node.cluster.image();
    let partitions = image.topic(TRANSACTION_STATE)?.partitions.len();
    image.leader_of(TRANSACTION_STATE, partition_of(transactional_id, partitions)).filter(|&leader| leader >= 0)
}

/// Submits the command to the coordinator on this broker.
async fn ask_local(
    node: &Node,
    id: &Str,
    producer: Producer,
    partitions: Partitions,
    inclusion: Inclusion,
) -> Included {
    let transactional_id = id.clone();
    let command = match inclusion {
        // Only clients with version 2 of transactions let the broker add partitions.
        Inclusion::Added => {
            Command::AddPartitions(AddPartitions { transactional_id, producer, client_version: 2, partitions })
        }
        _ => Command::VerifyPartitions(VerifyPartitions { transactional_id, producer, partitions }),
    };
    match ask::ask(node, id, command).await {
        Ok(Answer::Verified(verified)) => Included::Each(
            verified
                .into_iter()
                .map(|result| ((result.topic, result.partition), for_producer(result.error, inclusion)))
                .collect(),
        ),
        // The coordinator has added all partitions. An error code would have arrived as `Err`.
        Ok(Answer::Done(_)) => Included::All(ErrorCode::None),
        // Only a bug gives a result of another type, so this is UNKNOWN_SERVER_ERROR.
        Ok(_) => Included::All(ask::UNEXPECTED),
        Err(code) => Included::All(for_producer(code, inclusion)),
    }
}

/// Sends AddPartitionsToTxn to the coordinator on the broker `leader`. With `verify_only`, that only checks that the
/// transaction has the partitions.
async fn ask_remote(
    node: &Node,
    leader: NodeId,
    id: &Str,
    producer: Producer,
    partitions: Partitions,
    inclusion: Inclusion,
) -> Included {
    let topics = partitions.into_iter().map(|(name, numbers)| Topic {
        name,
        partitions: numbers.into_iter().collect(),
        ..Default::default()
    });
    let transaction = Transaction {
        transactional_id: id.clone(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        verify_only: !inclusion.adds(),
        topics: topics.collect(),
        ..Default::default()
    };
    let request = AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
    // Without a response, the producer gets an error that makes it retry.
    let Ok(response) = node.broker().coordinators.ask(leader, &request).await else {
        return Included::All(ErrorCode::CoordinatorNotAvailable);
    };
    if response.error_code != ErrorCode::None.code() {
        return Included::All(for_producer(ErrorCode::from_code(response.error_code), inclusion));
    }
    let mut codes = BTreeMap::new();
    for topic in response.results_by_transaction.iter().flat_map(|transaction| &transaction.topic_results) {
        for result in &topic.results_by_partition {
            let code = for_producer(ErrorCode::from_code(result.partition_error_code), inclusion);
            // `detached` copies the name, so that it does not keep the response's buffer allocated.
            codes.insert((topic.name.detached(), result.partition_index), code);
        }
    }
    Included::Each(codes)
}

/// A coordinator's error as producers expect it in the response to a write.
fn for_producer(code: ErrorCode, inclusion: Inclusion) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if inclusion == Inclusion::VerifiedOld => ErrorCode::InvalidTxnState,
        // This broker's principal lacks ClusterAction, which is no error of the producer's principal.
        ErrorCode::ClusterAuthorizationFailed => ErrorCode::InvalidTxnState,
        // The coordinator's metadata is behind this broker's, so the producer gets an error that makes it retry.
        ErrorCode::UnknownTopicOrPartition | ErrorCode::OperationNotAttempted => ErrorCode::CoordinatorNotAvailable,
        code => code,
    }
}
