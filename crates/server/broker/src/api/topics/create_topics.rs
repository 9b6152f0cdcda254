//! CreateTopics (19), versions 2–7: creates topics.
//!
//! Behaviour: every topic of the request gets a result, also one that is named twice (INVALID_REQUEST). After a
//! successful response, the topic is committed and usable on this node. Version notes: 4+ −1 for the defaults; 5+ the
//! response has the partitions, replicas and configuration; 6+ THROTTLING_QUOTA_EXCEEDED (KIP-599), while older clients
//! are only throttled; 7+ topic ids.
//! Authorization: Create on the cluster or on each topic; DescribeConfigs on the topic to see its configuration.

use std::collections::HashMap;

use metadata::controller::{CreateTopics, CreateTopicsResult, MAX_PARTITIONS_PER_REQUEST, NewTopic, ReplicaAssignment};
use metadata::{Answer, Command, ConfigResource};
use request_path::request::Mutations;
use request_path::request::{Context, Outcome};
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::create_topics_request::Topic as Asked;
use wire::create_topics_response::{Config, Topic};
use wire::{CreateTopicsRequest, CreateTopicsResponse};

use crate::api::configs::schema_validation::check_schema_validation;

/// The first version that fails with THROTTLING_QUOTA_EXCEEDED when it exceeds the quota.
const STRICT_SINCE: i16 = 6;

pub(crate) async fn handle(context: Context, request: CreateTopicsRequest) -> Outcome<CreateTopicsResponse> {
    let mut occurrences: HashMap<Str, usize> = HashMap::new();
    for topic in request.topics.iter() {
        *occurrences.entry(topic.name.clone()).or_default() += 1;
    }

    // Unlike `allows`, `would_allow` does not record a denial, because Create on each topic also suffices.
    let cluster_allows = context.would_allow(Operation::Create, Resource::CLUSTER);
    let refusal = |topic: &Asked| {
        if occurrences[&topic.name] > 1 {
            Some((ErrorCode::InvalidRequest, "the topic appears more than once in the request"))
        } else if !cluster_allows && !context.allows(Operation::Create, Resource::topic(&topic.name)) {
            Some((ErrorCode::TopicAuthorizationFailed, "not authorized to create the topic"))
        } else if !context.may_administer_topic(&topic.name) {
            // Only `__vltava_history`, the log of administrative changes, can fail this check.
            Some((ErrorCode::TopicAuthorizationFailed, "creating the history's topic needs Alter on the cluster"))
        } else if topic.name == types::CLUSTER_METADATA {
            Some((ErrorCode::TopicAuthorizationFailed, "the name is reserved for the metadata log"))
        } else {
            None
        }
    };

    // Each topic that passes this broker's checks is charged to the client's `controller_mutation_rate` quota. Above
    // the quota, `take` rejects the topic from version `STRICT_SINCE` on, and otherwise only adds throttle time.
    let mut mutations = Mutations::of(&context, STRICT_SINCE);
    let counts: Vec<usize> = request.topics.iter().map(|topic| new_partitions(&context, topic)).collect();
    let asked = request.topics.iter().zip(&counts);
    let owned = |(code, message): (ErrorCode, &str)| (code, Str::from(message));
    let refusals = asked.map(|(topic, count)| {
        let refusal = refusal(topic).map(owned).or_else(|| unenforced_validation(&context, topic));
        refusal.or_else(|| mutations.take(*count).err().map(owned))
    });
    let refusals: Vec<_> = refusals.collect();

    let names: Vec<Str> = request.topics.iter().map(|topic| topic.name.clone()).collect();
    let wanted = request.topics.into_iter().zip(&refusals).filter(|(_, refusal)| refusal.is_none());
    let topics: Vec<NewTopic> = wanted.map(|(topic, _)| new_topic(topic)).collect();
    let mut results = Vec::new();
    // The error of each topic for which the controller returns no result.
    let mut failure = ErrorCode::UnknownServerError;
    if !topics.is_empty() {
        // The controller derives the topic ids and the placement of the replicas from the seed.
        let seed = u128::from_le_bytes(context.node.random.next_16());
        let command = Command::CreateTopics(CreateTopics { topics, validate_only: request.validate_only, seed });
        match context.ask_controller(command).await {
            Ok(Answer::CreateTopics(answers)) => results = answers,
            // Only a bug can make the controller return the result of another command.
            Ok(_) => {}
            Err(code) => failure = code,
        }
    }

    // The controller's results are in the order of the accepted topics. One that has failed is refunded to the quota.
    let mut results = results.into_iter();
    let answers = names.into_iter().zip(refusals).zip(counts).map(|((name, refusal), count)| match refusal {
        Some((code, message)) => rejected(name, code, message),
        None => {
            let result = results.next();
            if result.as_ref().is_none_or(|result| result.result.is_err()) {
                mutations.give_back(count);
            }
            match result {
                Some(result) => to_topic(&context, result),
                None => rejected(name, failure, "the controller did not respond".into()),
            }
        }
    });
    let topics = answers.collect();
    // This adds the quota's throttle time.
    mutations.answer(CreateTopicsResponse { topics, ..CreateTopicsResponse::default() })
}

/// The error for a topic whose configs make brokers validate records against schemas, if some node would not do so.
fn unenforced_validation(context: &Context, topic: &Asked) -> Option<(ErrorCode, Str)> {
    let resource = ConfigResource::topic(&topic.name);
    let mut configs = topic.configs.iter();
    configs
        .find_map(|config| check_schema_validation(&context.node, &resource, &config.name, config.value.as_ref()).err())
}

/// The number of partitions that creating this topic would add.
fn new_partitions(context: &Context, topic: &Asked) -> usize {
    match topic.assignments.len() {
        _ if context.node.cluster.image().topic(&topic.name).is_some() => 0,
        // Without assignments, the count is `num_partitions`, where a negative value selects the default.
        0 if topic.num_partitions < 0 => context.node.settings.get_int("num.partitions").max(1) as usize,
        // The controller rejects this many anyway.
        0 if topic.num_partitions as usize > MAX_PARTITIONS_PER_REQUEST => 0,
        0 => topic.num_partitions as usize,
        assigned => assigned,
    }
}

pub(super) fn new_topic(topic: Asked) -> NewTopic {
    let assignments = topic.assignments.into_iter();
    NewTopic {
        name: topic.name,
        num_partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: assignments
            .map(|each| ReplicaAssignment { partition: each.partition_index, broker_ids: each.broker_ids })
            .collect(),
        configs: topic.configs.into_iter().map(|config| (config.name, config.value)).collect(),
    }
}

/// Converts the controller's result. Without DescribeConfigs, the client learns only the created topic's name and id.
fn to_topic(context: &Context, result: CreateTopicsResult) -> Topic {
    let created = match result.result {
        Ok(created) => created,
        Err(refusal) => return rejected(result.name, refusal.code, refusal.message),
    };
    if !context.would_allow(Operation::DescribeConfigs, Resource::topic(&result.name)) {
        return Topic {
            name: result.name,
            topic_id: created.topic_id,
            error_message: None,
            topic_config_error_code: ErrorCode::TopicAuthorizationFailed.code(),
            ..Topic::default()
        };
    }
    let configs = created.configs.into_iter().map(|config| Config {
        name: config.name,
        value: config.value,
        read_only: config.read_only,
        config_source: config.source,
        is_sensitive: config.is_sensitive,
        ..Config::default()
    });
    Topic {
        name: result.name,
        topic_id: created.topic_id,
        error_message: None,
        num_partitions: created.num_partitions,
        replication_factor: created.replication_factor,
        configs: Some(configs.collect()),
        ..Topic::default()
    }
}

fn rejected(name: Str, code: ErrorCode, message: Str) -> Topic {
    Topic { name, error_code: code.code(), error_message: Some(message), ..Topic::default() }
}
