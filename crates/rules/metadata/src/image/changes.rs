//! `Changes`: the differences between two images, so that a node acts only on those.
//!
//! They come from comparing the images, not from tracking the records. So an aborted transaction leaves no trace, a
//! topic that was deleted and recreated is two events with two ids, and an image from a snapshot needs no special case.
//! The comparison skips the parts that both images share, so its cost is proportional to the differences.

use std::sync::Arc;

use types::{NodeId, Str, Uuid};

use super::{ClusterImage, ConfigResource, QuotaEntity, Topic};

/// What happened to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicEvent {
    /// It is new.
    Created,
    /// It is gone.
    Deleted,
    /// Some of its partitions are new or changed.
    Changed,
}

/// A topic that differs between two images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicChange {
    /// The topic's id.
    pub id: Uuid,
    /// The topic's name.
    pub name: Str,
    /// What happened to it.
    pub event: TopicEvent,
    /// The numbers of the partitions that are new, changed or gone, in order.
    pub partitions: Vec<i32>,
}

/// The differences between two images.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes {
    /// Features whose level changed or was removed.
    pub features: Vec<Str>,
    /// Brokers that registered, changed or left.
    pub brokers: Vec<NodeId>,
    /// Controllers that registered, changed or were unregistered.
    pub controllers: Vec<NodeId>,
    /// Topics that were created, changed or deleted. The deleted ones come first, so that a name can be reused.
    pub topics: Vec<TopicChange>,
    /// Resources whose configs changed.
    pub configs: Vec<ConfigResource>,
    /// Entities whose quotas changed.
    pub client_quotas: Vec<QuotaEntity>,
    /// Did the next producer id move?
    pub producer_ids: bool,
    /// The ids of the ACLs that were created or deleted.
    pub acls: Vec<Uuid>,
    /// Users whose SCRAM credential changed or was deleted. A user may appear once for each mechanism.
    pub scram_users: Vec<Str>,
    /// Delegation tokens that were created, changed or deleted.
    pub delegation_tokens: Vec<Str>,
}

impl Changes {
    /// The differences between the published states of two images.
    /// The published state excludes the records of a metadata transaction that is still open.
    pub fn between(older: &ClusterImage, newer: &ClusterImage) -> Changes {
        let old = older.published();
        let new = newer.published();
        let mut changes = Changes { producer_ids: old.next_producer_id != new.next_producer_id, ..Changes::default() };
        // `differences` calls its second closure for each key that only one map has, or whose values are not equal by
        // the first closure. It passes the key, the old value and the new value.
        old.features.differences(&new.features, |a, b| a == b, |name, _, _| changes.features.push(name.clone()));
        old.brokers.differences(&new.brokers, same, |id, _, _| changes.brokers.push(*id));
        old.controllers.differences(&new.controllers, same, |id, _, _| changes.controllers.push(*id));
        changes.topics = topic_changes(old, new);
        old.configs.differences(&new.configs, same, |resource, _, _| changes.configs.push(resource.clone()));
        old.client_quotas.differences(&new.client_quotas, same, |entity, _, _| {
            changes.client_quotas.push(entity.clone());
        });
        old.acls().differences(new.acls(), same, |id, _, _| changes.acls.push(*id));
        old.scram_credentials.differences(&new.scram_credentials, same, |key, _, _| {
            changes.scram_users.push(key.user.clone());
        });
        old.delegation_tokens.differences(&new.delegation_tokens, same, |id, _, _| {
            changes.delegation_tokens.push(id.clone());
        });
        changes
    }

    /// Whether the published states are equal.
    pub fn is_empty(&self) -> bool {
        *self == Changes::default()
    }
}

/// Compares by address first, which is enough for a value that both images share.
fn same<T: PartialEq>(a: &Arc<T>, b: &Arc<T>) -> bool {
    Arc::ptr_eq(a, b) || a == b
}

/// The topics that differ, with the deleted ones first.
fn topic_changes(old: &ClusterImage, new: &ClusterImage) -> Vec<TopicChange> {
    let mut deleted = Vec::new();
    let mut others = Vec::new();
    // Topics are compared by address here and by content below, where only partitions that differ are looked at.
    old.topics.differences(&new.topics, Arc::ptr_eq, |_, before, after| match (before, after) {
        (Some(before), Some(after)) => {
            let change = topic_change(after, TopicEvent::Changed, differing_partitions(before, after));
            if !change.partitions.is_empty() {
                others.push(change);
            }
        }
        (None, Some(after)) => {
            others.push(topic_change(after, TopicEvent::Created, after.partitions.keys().copied().collect()));
        }
        (Some(before), None) => {
            deleted.push(topic_change(before, TopicEvent::Deleted, before.partitions.keys().copied().collect()));
        }
        (None, None) => {}
    });
    deleted.append(&mut others);
    deleted
}

fn topic_change(topic: &Topic, event: TopicEvent, partitions: Vec<i32>) -> TopicChange {
    TopicChange { id: topic.id, name: topic.name.clone(), event, partitions }
}

fn differing_partitions(before: &Topic, after: &Topic) -> Vec<i32> {
    let mut numbers = Vec::new();
    before.partitions.differences(&after.partitions, same, |number, _, _| numbers.push(*number));
    numbers
}
