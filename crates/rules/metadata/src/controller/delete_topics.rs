//! Deletes topics and their configs, by name or by id (DeleteTopics, key 20).
//!
//! A topic with `vltava.deletion.protection.enable=true` is rejected here, so that no client and no broker can delete
//! it.

use std::collections::BTreeMap;

use internal_records::{MetadataRecord, RemoveTopicRecord};
use types::{ErrorCode, Str, Uuid};

use super::draft::Draft;
use crate::Refusal;
use crate::image::ConfigResource;

/// The topic config that makes the controller reject a deletion. An AlterConfigs request that omits it keeps it.
pub const PROTECTION: &str = "vltava.deletion.protection.enable";

/// Deletes topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteTopics {
    /// The topics.
    pub topics: Vec<TopicSelector>,
}

/// Names a topic by its name or by its id, never by both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSelector {
    /// The name.
    pub name: Option<Str>,
    /// The id; zero where the name is given.
    pub topic_id: Uuid,
}

/// The result for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteTopicsResult {
    /// Its name, if it is known.
    pub name: Option<Str>,
    /// Its id, if it is known, otherwise zero.
    pub topic_id: Uuid,
    /// Success, or the error.
    pub result: Result<(), Refusal>,
}

/// Returns one result for each entry. `draft` collects the records.
pub(super) fn delete(draft: &mut Draft<'_>, command: DeleteTopics) -> Vec<DeleteTopicsResult> {
    // All entries are resolved to ids first, so that a topic that is named once by name and once by id counts as a
    // duplicate.
    let resolved: Vec<_> = command.topics.into_iter().map(|selector| resolve(draft, selector)).collect();
    let mut occurrences: BTreeMap<Uuid, usize> = BTreeMap::new();
    for topic in resolved.iter().filter(|topic| topic.result.is_ok()) {
        *occurrences.entry(topic.topic_id).or_default() += 1;
    }

    let mut results = Vec::with_capacity(resolved.len());
    for mut topic in resolved {
        if topic.result.is_ok() {
            topic.result = if occurrences.get(&topic.topic_id).is_some_and(|count| *count > 1) {
                Err(Refusal::new(ErrorCode::InvalidRequest, "The topic appears more than once in the request."))
            } else {
                delete_one(draft, topic.name.as_ref(), topic.topic_id)
            };
        }
        results.push(topic);
    }
    results
}

fn delete_one(draft: &mut Draft<'_>, name: Option<&Str>, topic_id: Uuid) -> Result<(), Refusal> {
    if let Some(name) = name
        && is_protected(draft, name)
    {
        let remedy = format!("vltava configs alter --topic {name} --delete {PROTECTION}");
        let message = format!("Topic {name} is protected from deletion. To delete it, first run `{remedy}`.");
        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
    }

    draft.push(MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id, ..Default::default() }));
    if let Some(name) = name {
        // Removes the state that a mirror, which copies topics from another cluster, has stored for this topic.
        super::mirrors::forget_topic(draft, name);
    }
    Ok(())
}

fn is_protected(draft: &Draft<'_>, name: &Str) -> bool {
    let value = draft.image().config(&ConfigResource::topic(name.clone()), PROTECTION);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Finds the name and the id of the selected topic in the draft's metadata. An `Ok` result here means only that the
/// topic exists and that `delete.topic.enable` is true.
fn resolve(draft: &Draft<'_>, selector: TopicSelector) -> DeleteTopicsResult {
    let TopicSelector { name, topic_id } = selector;
    let refused = |name, topic_id, code, message: &str| DeleteTopicsResult {
        name,
        topic_id,
        result: Err(Refusal::new(code, message)),
    };
    if !draft.options().delete_topics {
        return refused(name, topic_id, ErrorCode::TopicDeletionDisabled, "Topic deletion is disabled.");
    }
    match name {
        None if topic_id.is_zero() => {
            refused(None, topic_id, ErrorCode::InvalidRequest, "Neither a topic name nor a topic id was specified.")
        }
        Some(name) if !topic_id.is_zero() => {
            let message = "Specify either the topic name or the topic id, not both.";
            refused(Some(name), topic_id, ErrorCode::InvalidRequest, message)
        }
        None => match draft.image().topic_by_id(topic_id) {
            Some(topic) => DeleteTopicsResult { name: Some(topic.name.clone()), topic_id, result: Ok(()) },
            None => refused(None, topic_id, ErrorCode::UnknownTopicId, "No topic has this id."),
        },
        Some(name) => match draft.image().topic_id(&name) {
            Some(topic_id) => DeleteTopicsResult { name: Some(name), topic_id, result: Ok(()) },
            None => refused(Some(name), topic_id, ErrorCode::UnknownTopicOrPartition, "The topic does not exist."),
        },
    }
}
