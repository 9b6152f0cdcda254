//! Step 2 of a consumer's Fetch: finds each topic of the session, and checks that the client may read it.
//!
//! Every request does this, also for the topics that it does not list. The connection's cache has the usual result.
//!
//! An *idle* partition is one that the consumer has read to its end. It is not read again until it changes.

use std::sync::{Arc, Weak};

use parking_lot::MutexGuard;
use replica_manager::fetch_sessions::{Access, Consumer, ConsumerPartitions, ConsumerTopic, TopicRef};
use replica_manager::partition::Topic;
use security::Operation;
use types::ErrorCode;

use super::session::ConsumerFetch;
use crate::request::{TopicKey, Unavailable};

const DENIED: Access = Access::Rejected(ErrorCode::TopicAuthorizationFailed);

/// A fetch whose session has this connection's access to each topic.
pub(super) struct Authorized<'f> {
    pub(super) fetch: &'f ConsumerFetch<'f>,
}

impl<'f> Authorized<'f> {
    /// Locks the session for a read.
    pub(super) fn lock(&self) -> MutexGuard<'f, Consumer> {
        let mut consumer = self.fetch.consumer.lock();
        // Another request can use the fetch session while this one waits, even that of another principal. So the topics
        // are authorized again if another connection has done so last. `context.session` is this request's connection.
        if consumer.partitions.authorized_for != self.fetch.context.session.id() {
            authorize_topics(self.fetch, &mut consumer.partitions);
        }
        consumer
    }
}

pub(super) fn authorize<'f>(fetch: &'f ConsumerFetch<'f>) -> Authorized<'f> {
    authorize_topics(fetch, &mut fetch.consumer.lock().partitions);
    Authorized { fetch }
}

/// Updates each topic of the fetch session with the client's access to it, and with `local`, this broker's replicas of
/// it. It records the connection for which that access holds. `context.session` is that connection.
fn authorize_topics(fetch: &ConsumerFetch<'_>, partitions: &mut ConsumerPartitions) {
    let mut has_changed = false;
    for topic in partitions.topics.values_mut() {
        let (access, local) = look_up(fetch, topic);
        // A topic that is fetched by id keeps its name, so that it can be recognized after its deletion.
        if topic.name.is_none() {
            topic.name = local.as_ref().map(|local| local.name().into());
        }

        // The reference is weak, so that a fetch session does not keep a deleted topic's replicas alive.
        let local = local.as_ref().map_or_else(Weak::new, Arc::downgrade);
        let stays_allowed = matches!(access, Access::Allowed) && local.ptr_eq(&topic.local);
        // Only the partitions of an allowed topic can be idle, so only the loss of access or of its replicas matters.
        has_changed |= matches!(topic.access, Access::Allowed) && !stays_allowed;
        topic.access = access;
        topic.local = local;
    }

    partitions.authorized_for = fetch.context.session.id();
    if has_changed {
        // The idle partitions must be read again, so that the response has their errors.
        partitions.activate_all();
    }
}

/// Returns the client's access to a topic, and this broker's replicas of it.
/// Returns a denied topic too, because its metrics count the failure.
fn look_up(fetch: &ConsumerFetch<'_>, topic: &ConsumerTopic) -> (Access, Option<Arc<Topic>>) {
    // The request has a replica id, but the client lacks ClusterAction.
    if fetch.claims_to_be_replica {
        return (DENIED, local_topic(fetch, &topic.reference));
    }

    let key = match &topic.reference {
        TopicRef::Id(id) => TopicKey::Id(*id),
        TopicRef::Name(name) => TopicKey::Name(name.as_str()),
    };
    // `topic.partitions` is their number, which the audit log records.
    match fetch.context.allowed_topic(key, Operation::Read, topic.partitions) {
        Ok(local) => (Access::Allowed, Some(local)),
        Err(Unavailable::Denied) => (DENIED, local_topic(fetch, &topic.reference)),
        Err(Unavailable::NotHere) => (missing_topic_access(fetch, topic), None),
    }
}

fn local_topic(fetch: &ConsumerFetch<'_>, reference: &TopicRef) -> Option<Arc<Topic>> {
    let local = &fetch.context.node.broker().partitions;
    match reference {
        TopicRef::Id(id) => local.topic_by_id(*id),
        TopicRef::Name(name) => local.topic(name),
    }
}

/// The access to a topic of which this broker has no replica.
/// A client without the permission must not learn whether a name exists.
#[cold]
fn missing_topic_access(fetch: &ConsumerFetch<'_>, topic: &ConsumerTopic) -> Access {
    let name = match (&topic.reference, &topic.name) {
        (TopicRef::Name(name), _) => name.as_str(),
        // The session knows the name from before the topic's deletion.
        (TopicRef::Id(_), Some(name)) if fetch.is_incremental() => name.as_str(),
        (TopicRef::Id(_), _) => return Access::Rejected(ErrorCode::UnknownTopicId),
    };
    if !fetch.context.allows_partitions(Operation::Read, name, topic.partitions) {
        return DENIED;
    }

    let image = fetch.context.node.cluster.image();
    match (&topic.reference, image.topic(name)) {
        // Another topic has the name now. The partitions that it has fail with INCONSISTENT_TOPIC_ID, and the others
        // with UNKNOWN_TOPIC_OR_PARTITION.
        (TopicRef::Id(id), Some(new)) if new.id != *id => Access::Recreated(new.partitions.len()),
        _ => Access::Rejected(ErrorCode::UnknownTopicOrPartition),
    }
}
