//! The names of the topic ids in a consumer's fetch session. As in Kafka, a session keeps a name after its topic is
//! deleted, so the response can tell a deleted or recreated topic from an id that this broker has never seen.

use std::collections::BTreeMap;

use metadata::ClusterImage;
use types::{ErrorCode, Str, Uuid};

use super::{FetchContext, FetchSession, FetchSessions, PartitionRef, TopicRef};

/// One entry for each topic id of the session; `None` until the metadata has had the id.
#[derive(Debug, Default)]
pub(super) struct TopicNames(BTreeMap<Uuid, Option<Str>>);

impl TopicNames {
    pub(super) fn add(&mut self, topic: &TopicRef) {
        if let TopicRef::Id(id) = topic {
            self.0.entry(*id).or_default();
        }
    }

    /// Drops the topics that have none of these partitions.
    pub(super) fn retain_those_of<T>(&mut self, partitions: &BTreeMap<PartitionRef, T>) {
        let of_topic = |id: Uuid| (TopicRef::Id(id), i32::MIN)..=(TopicRef::Id(id), i32::MAX);
        self.0.retain(|id, _| partitions.range(of_topic(*id)).next().is_some());
    }
}

impl FetchSession {
    /// Looks up the names that the session does not have yet.
    pub(crate) fn resolve_names(&self, image: &ClusterImage) {
        let mut state = self.state.lock();
        for (id, name) in state.names.0.iter_mut().filter(|(_, name)| name.is_none()) {
            *name = image.topic_by_id(*id).map(|topic| topic.name.clone());
        }
    }
}

impl FetchSessions {
    /// [`FetchSession::resolve_names`] for a session that has just started.
    pub(crate) fn resolve_names(&self, session_id: i32, image: &ClusterImage) {
        let session = self.sessions.lock().get(&session_id).map(|entry| entry.session.clone());
        if let Some(session) = session {
            session.resolve_names(image);
        }
    }
}

impl FetchContext {
    /// The error for a partition of a topic id that this broker does not have. `may_read` authorizes a topic name.
    pub(crate) fn missing_id_error(
        &self,
        id: Uuid,
        partition: i32,
        image: &ClusterImage,
        may_read: impl FnOnce(&str) -> bool,
    ) -> ErrorCode {
        let FetchContext::Incremental(session, _) = self else { return ErrorCode::UnknownTopicId };
        let Some(name) = session.state.lock().names.0.get(&id).cloned().flatten() else {
            return ErrorCode::UnknownTopicId;
        };
        if !may_read(&name) {
            return ErrorCode::TopicAuthorizationFailed;
        }
        match image.topic(&name) {
            Some(topic) if topic.id != id && topic.partitions.contains_key(&partition) => {
                ErrorCode::InconsistentTopicId
            }
            _ => ErrorCode::UnknownTopicOrPartition,
        }
    }
}
