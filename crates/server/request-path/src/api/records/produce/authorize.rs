//! A step of Produce: finds each topic, and checks that the client may write to it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use remote_storage::catalog_topic::{self, ADMIN_CLIENT_ID, CATALOG_TOPIC};
use replica_manager::partition::Topic;
use security::Operation;
use smallvec::SmallVec;
use types::ErrorCode;
use wire::ProduceRequest;
use wire::produce_request::TopicData;

use crate::request::{Context, TopicKey, Unavailable};

const TOPIC_IDS_SINCE: i16 = 13;

/// A topic that the client may write to, or the error of all its partitions.
pub(super) type AuthorizedTopic = Result<Arc<Topic>, ErrorCode>;

/// The topics of a request, in its order. Most requests have one.
pub(super) type AuthorizedTopics = SmallVec<[AuthorizedTopic; 1]>;

pub(super) fn authorize(context: &Context, request: &ProduceRequest) -> AuthorizedTopics {
    let mut topics = AuthorizedTopics::new();
    for topic in &request.topic_data {
        topics.push(authorize_topic(context, topic, request.acks));
    }
    topics
}

/// Finds one topic of the request among the local replicas, and checks that the client may write to it with `acks`.
/// The checks are in Kafka's order, because a request that fails several gets the first error.
fn authorize_topic(context: &Context, data: &TopicData, acks: i16) -> AuthorizedTopic {
    let has_id = context.version() >= TOPIC_IDS_SINCE;
    let key = if has_id { TopicKey::Id(data.topic_id) } else { TopicKey::Name(&data.name) };

    // The number of partitions is for the audit log.
    let topic = match context.allowed_topic(key, Operation::Write, data.partition_data.len()) {
        Ok(topic) => topic,
        Err(Unavailable::Denied) => return Err(ErrorCode::TopicAuthorizationFailed),
        // This broker has no replica of the topic, which may or may not exist elsewhere.
        Err(Unavailable::NotHere) => return Err(missing_topic_error(context, data, has_id)),
    };
    check_writable(context, topic.name())?;

    // The valid values are -1 (all), 0 and 1. The error is reported for each partition, hence the check here.
    if !matches!(acks, -1..=1) {
        return Err(ErrorCode::InvalidRequiredAcks);
    }
    Ok(topic)
}

/// The error for a topic of which this broker has no replica.
/// A client without the permission must not learn whether a name exists.
#[cold]
fn missing_topic_error(context: &Context, data: &TopicData, has_id: bool) -> ErrorCode {
    let unknown = if has_id { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition };

    // A request by id has an empty name, and gets the same error with or without the permission.
    if !context.allows_partitions(Operation::Write, &data.name, data.partition_data.len()) {
        return if has_id { unknown } else { ErrorCode::TopicAuthorizationFailed };
    }
    check_writable(context, &data.name).err().unwrap_or(unknown)
}

/// The rules that no ACL overrides.
fn check_writable(context: &Context, name: &str) -> Result<(), ErrorCode> {
    if types::is_internal(name) && !may_write_internal(context, name) {
        return Err(ErrorCode::InvalidTopicException);
    }
    // This topic lists the remote segments, so only brokers and Kafka's admin tools may write to it. The client id only
    // prevents mistakes: it takes ACLs to stop a client that imitates them.
    if name == CATALOG_TOPIC {
        let may_produce = catalog_topic::may_produce(context.client_id());
        return if may_produce { Ok(()) } else { Err(ErrorCode::InvalidTopicException) };
    }

    // A cluster that rehearses a restore only reads the bucket, and accepts no records.
    let is_rehearsing_restore = context.node.broker().partitions.store().is_read_only.load(Ordering::Relaxed);
    if is_rehearsing_restore { Err(ErrorCode::PolicyViolation) } else { Ok(()) }
}

/// Only nodes write the history of changes. The other internal topics accept the client id of Kafka's admin tools.
#[cold]
fn may_write_internal(context: &Context, name: &str) -> bool {
    if name == types::CHANGE_HISTORY { context.is_from_node() } else { context.client_id() == ADMIN_CLIENT_ID }
}
