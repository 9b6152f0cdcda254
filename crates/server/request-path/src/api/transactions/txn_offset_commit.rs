//! TxnOffsetCommit (28), versions 0–6: offsets are committed as part of a transaction (KIP-98, KIP-447, KIP-890).
//!
//! Behaviour: the offsets are pending until the transaction ends. The broker first checks with the transaction's
//! coordinator that it includes the group's partition of the offsets topic. Version notes: 2+ leader epochs, and
//! COORDINATOR_LOAD_IN_PROGRESS is understood; 3+ members; 4+ TRANSACTION_ABORTABLE; 5+ the commit adds the partition
//! by itself; 6+ topic ids, GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319).
//! Authorization: Write on the transactional id, Read on the group, Read on each topic.

use std::collections::BTreeMap;

use coordinators::coordinator::{Terms, partition_of};
use groups::{Answer, Command, CommitOffsets, CommitPartition, CommitTopic};
use mirrors::epoch_to_commit;
use security::{Operation, Resource};
use transactions::{Partitions, Producer};
use types::{CONSUMER_OFFSETS, ErrorCode, Str};
use wire::txn_offset_commit_response::{Partition, Topic};
use wire::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::ask::UNEXPECTED;
use super::inclusion::{Inclusion, include};
use crate::api::groups::offset_changes;
use crate::request::Context;

/// Offsets carry no sequence number.
const NO_SEQUENCE: i32 = -1;
/// The first version with topic ids instead of names.
const TOPIC_IDS_SINCE: i16 = 6;

/// The error code of each partition, by topic and number.
type Codes = BTreeMap<Str, BTreeMap<i32, ErrorCode>>;

pub(crate) async fn handle(context: Context, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    let is_member = request.generation_id >= 0;
    // A commit from outside the group may be an operator's offset reset, so it goes into the history of changes.
    let pending = if is_member { None } else { offset_changes::begin_transactional(&context, &request) };

    let response = authorize_and_commit(&context, request).await;
    // The response's error codes decide which of those changes are recorded.
    if let Some(mut pending) = pending {
        offset_changes::settle_transactional(&mut pending, &response);
    }
    response
}

async fn authorize_and_commit(context: &Context, mut request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
    let transactional = Resource::transactional_id(&request.transactional_id);
    let refusal = if !context.allows(Operation::Write, transactional) {
        Some(ErrorCode::TransactionalIdAuthorizationFailed)
    } else if !context.allows(Operation::Read, Resource::group(&request.group_id)) {
        Some(ErrorCode::GroupAuthorizationFailed)
    } else {
        None
    };
    if let Some(code) = refusal {
        return respond(context, &request, |_, _| code);
    }
    let mut rejected = Codes::new();
    let topics = commits(context, &mut request, &mut rejected);
    let outcome = match topics.is_empty() {
        true => Ok(Codes::new()),
        false => commit(context, &request, topics).await,
    };
    // A partition that was rejected here keeps its own error. The others get the coordinator's result. `UNEXPECTED` is
    // UNKNOWN_SERVER_ERROR, for a result that only a bug can cause.
    respond(context, &request, |topic, number| {
        let among = |codes: &Codes| codes.get(topic)?.get(&number).copied();
        match (among(&rejected), &outcome) {
            (Some(code), _) => code,
            (None, Ok(codes)) => among(codes).unwrap_or(UNEXPECTED),
            (None, Err(code)) => *code,
        }
    })
}

/// Returns the offsets that go to the coordinator, and records the errors of the others. Fills in the names of topic
/// ids.
fn commits(context: &Context, request: &mut TxnOffsetCommitRequest, rejected: &mut Codes) -> Vec<CommitTopic> {
    let image = context.node.cluster.image();
    let mut commits = Vec::with_capacity(request.topics.len());
    for asked in &mut request.topics {
        if context.version() >= TOPIC_IDS_SINCE {
            let Some(topic) = image.topic_by_id(asked.topic_id) else {
                // The topic's name stays empty, so `respond` looks its errors up under that name.
                let codes =
                    asked.partitions.iter().map(|partition| (partition.partition_index, ErrorCode::UnknownTopicId));
                rejected.entry(Str::EMPTY).or_default().extend(codes);
                continue;
            };
            asked.name = topic.name.clone();
        }

        let allowed = context.allows(Operation::Read, Resource::topic(&asked.name));
        let topic = image.topic(&asked.name);
        let rejected = rejected.entry(asked.name.clone()).or_default();
        let mut partitions = Vec::with_capacity(asked.partitions.len());
        for partition in &asked.partitions {
            let number = partition.partition_index;
            let code = match allowed {
                false => ErrorCode::TopicAuthorizationFailed,
                true if topic.is_some_and(|topic| topic.partitions.contains_key(&number)) => ErrorCode::None,
                true => ErrorCode::UnknownTopicOrPartition,
            };
            if !code.is_none() {
                rejected.insert(number, code);
                continue;
            }
            // On a topic that is mirrored from another cluster, an offset without a leader epoch would look like one
            // that the mirror has copied. So `epoch_to_commit` replaces a missing epoch by a flag: a member's commit,
            // or an operator's reset. A transactional commit always counts as a member's, whatever the request's
            // generation.
            let is_member = true;
            partitions.push(CommitPartition {
                partition: number,
                offset: partition.committed_offset,
                leader_epoch: epoch_to_commit(&image, &asked.name, partition.committed_leader_epoch, is_member),
                metadata: partition.committed_metadata.clone(),
            });
        }

        if let Some(topic) = topic.filter(|_| !partitions.is_empty()) {
            commits.push(CommitTopic { name: asked.name.clone(), topic_id: topic.id, partitions });
        }
    }
    commits
}

/// Submits the offsets to the group's coordinator on this broker. An error applies to all partitions.
async fn commit(
    context: &Context,
    request: &TxnOffsetCommitRequest,
    topics: Vec<CommitTopic>,
) -> Result<Codes, ErrorCode> {
    let node = &context.node;
    let partitions = node.cluster.image().topic(CONSUMER_OFFSETS).map(|topic| topic.partitions.len());
    let number = partition_of(&request.group_id, partitions.ok_or(ErrorCode::CoordinatorNotAvailable)?);
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
    let guard = open(context, &request.transactional_id, producer, number).await?;
    let command = Command::CommitOffsets(CommitOffsets {
        group_id: request.group_id.clone(),
        generation: request.generation_id,
        member_id: request.member_id.clone(),
        instance_id: request.group_instance_id.clone(),
        // The request has no retention time of its own.
        retention_ms: None,
        // The version with topic ids also introduces GROUP_ID_NOT_FOUND.
        reports_missing_group: context.version() >= TOPIC_IDS_SINCE,
        transaction: Some(groups::Producer { id: producer.id, epoch: producer.epoch }),
        topics,
    });
    // `Terms` are the parameters of the append to the offsets topic. The transaction version matters only for markers.
    let asked = node.broker().groups.ask_at(number, command, &Terms { guard, transaction_version: 0 })?;
    match asked.answer().await {
        Answer::CommitOffsets(topics) => {
            let mut codes = Codes::new();
            for topic in topics {
                codes
                    .entry(topic.name)
                    .or_default()
                    .extend(topic.partitions.iter().map(|partition| (partition.partition, partition.error)));
            }
            Ok(codes)
        }
        Answer::Done(code) => Err(code),
        _ => Err(UNEXPECTED),
    }
}

/// Makes sure that the partition of the offsets topic is part of the transaction.
/// Returns the guard that the log requires for the transaction's first batch, or `None` if it needs none.
async fn open(
    context: &Context,
    transactional_id: &Str,
    producer: Producer,
    number: i32,
) -> Result<Option<storage::VerificationGuard>, ErrorCode> {
    let inclusion = Inclusion::of_offset_commit(context.version());
    let found = context.node.broker().partitions.topic(CONSUMER_OFFSETS).and_then(|topic| topic.partition(number));
    let partition = found.ok_or(ErrorCode::NotCoordinator)?;
    let begin = || {
        let begun = partition.begin_verification((producer.id, producer.epoch), NO_SEQUENCE, inclusion.adds());
        // The partition's leader is the group's coordinator, so the client must look for the coordinator again.
        begun.map_err(|code| match code {
            ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
            code => code,
        })
    };
    let guard = begin()?;
    if guard.is_none() {
        return Ok(None);
    }
    let partitions = Partitions::from([(Str::from_static(CONSUMER_OFFSETS), [number].into())]);
    let included = include(&context.node, transactional_id, producer, partitions, inclusion).await;
    match included.code(CONSUMER_OFFSETS, number) {
        // The verification may have waited for the markers of the previous transaction, and a marker invalidates every
        // guard.
        ErrorCode::None if inclusion.adds() => begin(),
        ErrorCode::None => Ok(guard),
        // Clients that add partitions themselves do not expect this error here, so they get one that they retry.
        ErrorCode::ConcurrentTransactions if !inclusion.adds() => Err(ErrorCode::CoordinatorLoadInProgress),
        code => Err(code),
    }
}

fn respond(
    context: &Context,
    request: &TxnOffsetCommitRequest,
    code: impl Fn(&Str, i32) -> ErrorCode,
) -> TxnOffsetCommitResponse {
    let for_version = |code| match code {
        // Clients before Kafka 2.0 cannot recover from this error (KAFKA-7296).
        ErrorCode::CoordinatorLoadInProgress if context.version() < 2 => ErrorCode::CoordinatorNotAvailable,
        code => code,
    };
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| Partition {
            partition_index: partition.partition_index,
            error_code: for_version(code(&topic.name, partition.partition_index)).code(),
            ..Partition::default()
        });
        Topic {
            partitions: partitions.collect(),
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            ..Topic::default()
        }
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..TxnOffsetCommitResponse::default() }
}
