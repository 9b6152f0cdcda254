//! CreatePartitions (37), versions 0–3: adds partitions to topics.
//!
//! Behaviour: every topic of the request gets a result, also one that is named twice (INVALID_REQUEST).
//! Version notes: 3+ THROTTLING_QUOTA_EXCEEDED (KIP-599), while older clients are only throttled. Authorization: Alter
//! on each topic.

use std::collections::HashMap;

use metadata::controller::{CreatePartitions, MAX_PARTITIONS_PER_REQUEST, MorePartitions};
use metadata::{Answer, Command};
use remote_storage::catalog_topic::CATALOG_TOPIC;
use request_path::request::Mutations;
use request_path::request::{Context, Outcome};
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::create_partitions_response::Result as TopicResult;
use wire::{CreatePartitionsRequest, CreatePartitionsResponse};

/// The first version that fails with THROTTLING_QUOTA_EXCEEDED when it exceeds the quota.
const STRICT_SINCE: i16 = 3;

pub(crate) async fn handle(context: Context, request: CreatePartitionsRequest) -> Outcome<CreatePartitionsResponse> {
    let mut occurrences: HashMap<Str, usize> = HashMap::new();
    for topic in request.topics.iter() {
        *occurrences.entry(topic.name.clone()).or_default() += 1;
    }

    // Each new partition is charged to the client's quota for partition mutations.
    let mut mutations = Mutations::of(&context, STRICT_SINCE);
    let image = context.node.cluster.image();
    // The request has the new total, and only the difference is charged.
    let more = |topic: &wire::create_partitions_request::Topic| {
        let present = image.topic(&topic.name).map(|known| known.partitions.len());
        let more = present.map_or(0, |present| usize::try_from(topic.count).unwrap_or(0).saturating_sub(present));
        // The controller rejects such a topic anyway, as it does an unknown one, so neither is charged.
        if more > MAX_PARTITIONS_PER_REQUEST { 0 } else { more }
    };
    let counts: Vec<usize> = request.topics.iter().map(more).collect();

    // The error with which this node rejects each topic, if any. The catalog topic, which lists the segments in the
    // object store, counts as internal. `may_administer_topic` is true for all topics but the one that records the
    // cluster's administrative changes, which also needs Alter or ClusterAction on the cluster. A topic that passes is
    // charged, which can fail with THROTTLING_QUOTA_EXCEEDED.
    let refusals: Vec<_> = request
        .topics
        .iter()
        .zip(&counts)
        .map(|(topic, &additional)| {
            if occurrences[&topic.name] > 1 {
                Some((ErrorCode::InvalidRequest, "the topic appears more than once in the request"))
            } else if types::is_internal(&topic.name) || topic.name == CATALOG_TOPIC {
                Some((
                    ErrorCode::InvalidTopicException,
                    "the partition count of an internal topic cannot change, because it determines which partition \
                     holds each key",
                ))
            } else if !context.allows(Operation::Alter, Resource::topic(&topic.name))
                || !context.may_administer_topic(&topic.name)
            {
                Some((ErrorCode::TopicAuthorizationFailed, "not authorized to alter the topic"))
            } else {
                mutations.take(additional).err()
            }
        })
        .collect();

    let names: Vec<Str> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let wanted = request.topics.into_iter().zip(&refusals).filter(|(_, refusal)| refusal.is_none());
    let topics: Vec<MorePartitions> = wanted
        .map(|(topic, _)| MorePartitions {
            name: topic.name,
            count: topic.count,
            assignments: topic.assignments.map(|each| each.into_iter().map(|one| one.broker_ids).collect()),
        })
        .collect();

    // `failure` is the error of each topic for which the controller returns no result.
    let mut failure = ErrorCode::UnknownServerError;
    let mut results = Vec::new();
    if !topics.is_empty() {
        // The controller derives the placement of the replicas from the seed.
        let seed = u128::from_le_bytes(context.node.random.next_16());
        let command =
            Command::CreatePartitions(CreatePartitions { topics, validate_only: request.validate_only, seed });
        match context.ask_controller(command).await {
            Ok(Answer::CreatePartitions(answers)) => results = answers,
            // Only a bug can make the controller return the result of another command.
            Ok(_) => {}
            Err(code) => failure = code,
        }
    }

    // The controller's results are in the order of the accepted topics. One that has failed is refunded to the quota.
    let mut results = results.into_iter();
    let results = names.into_iter().zip(refusals).zip(counts).map(|((name, refusal), count)| match refusal {
        Some((code, message)) => topic_result(name, code, Some(message.into())),
        None => {
            let result = results.next().map(|result| result.result);
            if !matches!(result, Some(Ok(()))) {
                mutations.give_back(count);
            }
            match result {
                Some(Ok(())) => topic_result(name, ErrorCode::None, None),
                Some(Err(refusal)) => topic_result(name, refusal.code, Some(refusal.message)),
                None => topic_result(name, failure, Some("the controller did not respond".into())),
            }
        }
    });
    let results = results.collect();
    // `answer` wraps the response in an `Outcome` with the time for which the quota throttles the client.
    mutations.answer(CreatePartitionsResponse { results, ..CreatePartitionsResponse::default() })
}

fn topic_result(name: Str, code: ErrorCode, message: Option<Str>) -> TopicResult {
    TopicResult { name, error_code: code.code(), error_message: message, ..TopicResult::default() }
}
