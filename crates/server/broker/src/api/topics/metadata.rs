//! Metadata (3), versions 0–13: brokers, topics, partitions, leaders.
//!
//! Behaviour: `null` topics mean all (in version 0 an empty list does). Unknown topics may be created when the request
//! and `auto.create.topics.enable` allow it. The same response lists a created topic with its leaders, because it is
//! usable at once. A topic that is named twice is listed once, as in Kafka.
//! Version notes: from 4 the request says whether topics may be created; 8–10 cluster operations; 8+ topic operations;
//! 10+ topic ids; 12+ requests by id; 13 a top-level error.
//! Authorization: Describe on each topic; Create on the topic or the cluster to create it. An unauthorized topic gets
//! the same response whether it exists or not, and a request for all topics omits it.

use metadata::ClusterImage;
use metadata::image::Topic;
use remote_storage::catalog_topic::CATALOG_TOPIC;
use request_path::request::Mutations;
use request_path::request::{Context, Outcome};
use security::{Operation, Resource};
use types::{CONSUMER_OFFSETS, ErrorCode, Str};
use wire::metadata_request::Topic as Asked;
use wire::metadata_response as response;
use wire::{MetadataRequest, MetadataResponse};

use super::auto_create::auto_create;
use super::listed_brokers::listed_brokers;
use super::placement;
use crate::api::once::once;

/// The first version that can request topics by id.
const FIRST_BY_ID: i16 = 12;

pub(crate) async fn handle(context: Context, request: MetadataRequest) -> Outcome<MetadataResponse> {
    let version = context.version();
    let all = match &request.topics {
        None => true,
        Some(topics) => version == 0 && topics.is_empty(),
    };
    let may_create = request.allow_auto_topic_creation || version < 4;

    // If this broker has just lost its connection to another one, wait briefly until that is fenced, so that the
    // response does not name a dead leader. The request metrics leave this `delay` out.
    let delay = context.node.lost_brokers.await_failover().await;
    let mut topics = Vec::new();
    if all {
        let image = context.node.cluster.image();
        // Unlike `allows`, `would_allow` does not record a denial. It is for checks that reject nothing by themselves.
        let visible =
            image.topics().filter(|topic| context.would_allow(Operation::Describe, Resource::topic(&topic.name)));
        topics.extend(visible.map(|topic| describe(&context, &image, topic, &request)));
    } else {
        let asked = request.topics.as_deref().unwrap_or_default();
        // Each topic is listed once. For that comparison, the name of a topic that is requested by id is ignored.
        let goes_by_name = |topic: &Asked| topic.topic_id.is_zero() || version < FIRST_BY_ID;
        for asked in once(asked, |topic| (topic.topic_id, topic.name.as_deref().filter(|_| goes_by_name(topic)))) {
            topics.push(one(&context, asked, &request, may_create).await);
        }
    }

    // Every broker forwards to the active controller, so clients are given an active broker as the controller.
    // The listed brokers are the active ones. For librdkafka, a request for specific topics also lists those that have
    // just left.
    let response = MetadataResponse {
        brokers: listed_brokers(&context, &request),
        cluster_id: Some(context.node.cluster_id.clone()),
        controller_id: context.node.advertised_controller(),
        topics,
        cluster_authorized_operations: cluster_operations(&context, &request),
        ..MetadataResponse::default()
    };
    Outcome::RespondDelayed(response, delay)
}

/// Describes one requested topic, by id or by name. A topic that is missing by name is created if that is allowed.
async fn one(context: &Context, asked: &Asked, request: &MetadataRequest, may_create: bool) -> response::Topic {
    let image = context.node.cluster.image();
    // Java consumers with a pattern subscription request topics by id, and send an empty name instead of null.
    let Some(name) = asked.name.as_ref().filter(|_| asked.topic_id.is_zero()) else {
        if context.version() < FIRST_BY_ID {
            // These versions have the id field but do not support lookups by id, and the name in their responses is not
            // nullable.
            return rejected(Some(asked.name.clone().unwrap_or_default()), ErrorCode::InvalidRequest);
        }
        // Topic ids are not secret, but their names are.
        let code = match image.topic_by_id(asked.topic_id) {
            None => ErrorCode::UnknownTopicId,
            Some(topic) if context.allows(Operation::Describe, Resource::topic(&topic.name)) => {
                return describe(context, &image, topic, request);
            }
            Some(_) => ErrorCode::TopicAuthorizationFailed,
        };
        return response::Topic { topic_id: asked.topic_id, ..rejected(None, code) };
    };

    if !context.allows(Operation::Describe, Resource::topic(name)) {
        return rejected(Some(name.clone()), ErrorCode::TopicAuthorizationFailed);
    }
    if let Some(topic) = image.topic(name) {
        return describe(context, &image, topic, request);
    }

    // The topic does not exist. The rest decides whether this request creates it.
    if types::validate_topic_name(name).is_err() {
        return rejected(Some(name.clone()), ErrorCode::InvalidTopicException);
    }
    if !(may_create && context.node.settings.get_bool("auto.create.topics.enable")) {
        return rejected(Some(name.clone()), ErrorCode::UnknownTopicOrPartition);
    }
    // A missing permission on the cluster is no denial yet, so only the check of the topic records one.
    if !context.would_allow(Operation::Create, Resource::CLUSTER)
        && !context.allows(Operation::Create, Resource::topic(name))
    {
        return rejected(Some(name.clone()), ErrorCode::TopicAuthorizationFailed);
    }
    // Of the internal topics, a Metadata request creates only the offsets topic. The catalog topic, which lists the
    // segments in the object store, counts as internal.
    if types::is_internal(name) && name != CONSUMER_OFFSETS || name == CATALOG_TOPIC {
        return rejected(asked.name.clone(), ErrorCode::UnknownTopicOrPartition);
    }

    let partitions = context.node.settings.get_int("num.partitions").max(1) as usize;
    // The partitions are charged to the client's `controller_mutation_rate` quota. From version `strict_since` on, an
    // exceeded quota rejects the creation instead of only throttling the client, so here it always does.
    let strict_since = 0;
    let mut mutations = Mutations::of(context, strict_since);
    // Metadata has no error code for an exceeded quota, so the client gets a retriable one.
    if mutations.take(partitions).is_err() {
        return rejected(Some(name.clone()), ErrorCode::UnknownTopicOrPartition);
    }

    match auto_create(context, name).await {
        ErrorCode::None => {
            let image = context.node.cluster.image();
            match image.topic(name) {
                Some(topic) => describe(context, &image, topic, request),
                None => rejected(Some(name.clone()), ErrorCode::UnknownTopicOrPartition),
            }
        }
        code => {
            // This request has not created the topic, so the quota is refunded.
            mutations.give_back(partitions);
            rejected(Some(name.clone()), code)
        }
    }
}

/// A topic with an error. `i32::MIN` is the protocol's value for omitted authorized operations.
fn rejected(name: Option<Str>, code: ErrorCode) -> response::Topic {
    let is_internal = name.as_deref().is_some_and(types::is_internal);
    response::Topic {
        error_code: code.code(),
        name,
        is_internal,
        topic_authorized_operations: i32::MIN,
        ..response::Topic::default()
    }
}

/// Describes an existing topic. A partition whose leader the client cannot reach has an error and no leader.
fn describe(context: &Context, image: &ClusterImage, topic: &Topic, request: &MetadataRequest) -> response::Topic {
    let listener = context.session.listener();
    let operations = if request.include_topic_authorized_operations {
        context.allowed_bits(Resource::topic(&topic.name))
    } else {
        i32::MIN
    };
    let partitions = topic.partitions.iter().map(|(&number, partition)| {
        let error = match placement::leader_error(image, partition, listener) {
            // Clients before version 6 do not know the code.
            ErrorCode::ListenerNotFound if context.version() < 6 => ErrorCode::LeaderNotAvailable,
            error => error,
        };
        response::Partition {
            error_code: error.code(),
            partition_index: number,
            leader_id: if error.is_none() { partition.leader } else { types::NO_NODE },
            leader_epoch: partition.leader_epoch,
            replica_nodes: partition.replicas.clone(),
            isr_nodes: partition.isr.clone(),
            offline_replicas: placement::offline_replicas(image, partition),
            ..response::Partition::default()
        }
    });
    response::Topic {
        name: Some(topic.name.clone()),
        topic_id: topic.id,
        is_internal: types::is_internal(&topic.name),
        partitions: partitions.collect(),
        topic_authorized_operations: operations,
        ..response::Topic::default()
    }
}

/// The bit field of the caller's operations on the cluster: `i32::MIN` if it was not requested, and 0 without Describe.
fn cluster_operations(context: &Context, request: &MetadataRequest) -> i32 {
    if !request.include_cluster_authorized_operations {
        return i32::MIN;
    }
    if context.allows(Operation::Describe, Resource::CLUSTER) { context.allowed_bits(Resource::CLUSTER) } else { 0 }
}
