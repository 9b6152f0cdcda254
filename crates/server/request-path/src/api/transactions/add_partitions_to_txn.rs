//! AddPartitionsToTxn (24), versions 0–5: adds partitions to a transaction, or lets a broker verify that it includes
//! them (KIP-890).
//!
//! Behaviour: if one partition cannot be added, the others of its transaction fail with OPERATION_NOT_ATTEMPTED.
//! Version notes: 0–3 come from clients, for one transaction; 2+ PRODUCER_FENCED; 4+ come from brokers, for several
//! transactions, and can verify without adding (`VerifyOnly`).
//! Authorization: Write on the transactional id and on each topic; from version 4 ClusterAction on the cluster.

use std::collections::HashSet;

use security::{Operation, Resource};
use transactions::{AddPartitions, Answer, Command, Partitions, Producer, VerifyPartitions};
use types::{ErrorCode, Str, is_internal};
use wire::add_partitions_to_txn_response::{
    ResultsByTopicV3AndBelow, ResultsByTopicV3AndBelowResultsByPartition, ResultsByTransaction, TopicResult,
    TopicResultResultsByPartition,
};
use wire::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use super::ask;
use crate::request::Context;

/// One transaction of a request.
struct Asked {
    transactional_id: Str,
    producer: Producer,
    verify_only: bool,
    topics: Vec<(Str, Vec<i32>)>,
}

/// The result of each partition of a transaction, by topic.
type Results = Vec<(Str, Vec<(i32, ErrorCode)>)>;

pub(crate) async fn handle(context: Context, request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
    if context.version() < 4 {
        let asked = Asked {
            transactional_id: request.v3_and_below_transactional_id,
            producer: Producer { id: request.v3_and_below_producer_id, epoch: request.v3_and_below_producer_epoch },
            verify_only: false,
            topics: request.v3_and_below_topics.into_iter().map(|topic| (topic.name, topic.partitions)).collect(),
        };
        let results_by_topic_v3_and_below = for_clients(transaction(&context, asked).await);
        return AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..AddPartitionsToTxnResponse::default() };
    }
    if !context.allows(Operation::ClusterAction, Resource::CLUSTER) {
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return AddPartitionsToTxnResponse { error_code, ..AddPartitionsToTxnResponse::default() };
    }
    let mut results_by_transaction = Vec::with_capacity(request.transactions.len());
    for asked in request.transactions {
        let transactional_id = asked.transactional_id.clone();
        let asked = Asked {
            transactional_id: asked.transactional_id,
            producer: Producer { id: asked.producer_id, epoch: asked.producer_epoch },
            verify_only: asked.verify_only,
            topics: asked.topics.into_iter().map(|topic| (topic.name, topic.partitions)).collect(),
        };
        let topic_results = for_brokers(transaction(&context, asked).await);
        results_by_transaction.push(ResultsByTransaction {
            transactional_id,
            topic_results,
            ..ResultsByTransaction::default()
        });
    }
    AddPartitionsToTxnResponse { results_by_transaction, ..AddPartitionsToTxnResponse::default() }
}

/// Checks one transaction of the request, and submits it to the coordinator on this broker.
async fn transaction(context: &Context, asked: Asked) -> Results {
    let from_client = context.version() < 4;
    let id = &asked.transactional_id;
    if from_client && !context.allows(Operation::Write, Resource::transactional_id(id)) {
        return results(&asked.topics, |_, _| ErrorCode::TransactionalIdAuthorizationFailed);
    }

    // A broker needs no permission for the topics, because it has authorized its client's write itself.
    let topics = asked.topics.iter().filter(|(name, numbers)| from_client && !may_write(context, name, numbers.len()));
    let denied: HashSet<&str> = topics.map(|(name, _)| name.as_str()).collect();
    let check = |topic: &str, number: i32| match denied.contains(topic) {
        true => ErrorCode::TopicAuthorizationFailed,
        false => exists(context, topic, number),
    };
    // The partitions are added all or not at all. `is_none` tests for the error code NONE.
    if asked.topics.iter().any(|(name, numbers)| numbers.iter().any(|&number| !check(name, number).is_none())) {
        return results(&asked.topics, |topic, number| match check(topic, number) {
            ErrorCode::None => ErrorCode::OperationNotAttempted,
            code => code,
        });
    }

    let mut partitions = Partitions::new();
    for (name, numbers) in asked.topics.iter().filter(|(_, numbers)| !numbers.is_empty()) {
        partitions.entry(name.clone()).or_default().extend(numbers);
    }
    let transactional_id = id.clone();
    let producer = asked.producer;
    let command = match asked.verify_only {
        true => Command::VerifyPartitions(VerifyPartitions { transactional_id, producer, partitions }),
        false => {
            // This is the client's `transaction.version` (KIP-890). A client that adds partitions itself uses the old
            // protocol, and a broker adds them only for clients that use version 2.
            let client_version = if from_client { 0 } else { 2 };
            Command::AddPartitions(AddPartitions { transactional_id, producer, client_version, partitions })
        }
    };

    // `ask` submits the command to the coordinator of this transactional id, and waits for its result.
    match ask::ask(&context.node, id, command).await {
        Ok(Answer::Verified(verified)) => results(&asked.topics, |topic, number| {
            let found = verified.iter().find(|result| result.topic.as_str() == topic && result.partition == number);
            // A partition without a result would be a bug in the coordinator, and gets UNKNOWN_SERVER_ERROR.
            found.map_or(ask::UNEXPECTED, |found| found.error)
        }),
        // The coordinator has added all partitions.
        Ok(_) => results(&asked.topics, |_, _| ErrorCode::None),
        // Before version 2, PRODUCER_FENCED becomes INVALID_PRODUCER_EPOCH.
        Err(code) => results(&asked.topics, |_, _| ask::known_since(code, context.version(), 2)),
    }
}

/// Returns true if the client may write to this topic in a transaction. `partitions` is the number that the request
/// names, which is the count for the audit log.
fn may_write(context: &Context, topic: &str, partitions: usize) -> bool {
    !is_internal(topic) && context.allows_partitions(Operation::Write, topic, partitions)
}

fn exists(context: &Context, topic: &str, number: i32) -> ErrorCode {
    let image = context.node.cluster.image();
    match image.topic(topic).is_some_and(|topic| topic.partitions.contains_key(&number)) {
        true => ErrorCode::None,
        false => ErrorCode::UnknownTopicOrPartition,
    }
}

/// Gives each partition of the request the error code that `code` returns for its topic and number.
fn results(topics: &[(Str, Vec<i32>)], code: impl Fn(&str, i32) -> ErrorCode) -> Results {
    let each = |name: &Str, numbers: &[i32]| numbers.iter().map(|&number| (number, code(name, number))).collect();
    topics.iter().map(|(name, numbers)| (name.clone(), each(name, numbers))).collect()
}

fn for_clients(results: Results) -> Vec<ResultsByTopicV3AndBelow> {
    let topics = results.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(number, code)| ResultsByTopicV3AndBelowResultsByPartition {
            partition_index: number,
            partition_error_code: code.code(),
            ..Default::default()
        });
        ResultsByTopicV3AndBelow { name, results_by_partition: partitions.collect(), ..Default::default() }
    });
    topics.collect()
}

fn for_brokers(results: Results) -> Vec<TopicResult> {
    let topics = results.into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(number, code)| TopicResultResultsByPartition {
            partition_index: number,
            partition_error_code: code.code(),
            ..Default::default()
        });
        TopicResult { name, results_by_partition: partitions.collect(), ..Default::default() }
    });
    topics.collect()
}
