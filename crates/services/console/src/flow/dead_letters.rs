//! Links each share group in the flow to its dead letter topic. The flow is the console's diagram of topics with their
//! writers and readers.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{ConfigResource, DescribeConfigs};

use super::{Peer, SHARE_GROUP, Topic};
use crate::frame::Context;

const TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";

/// Sets the `dead_letter_topic` of each share group among the readers of `topics`, and shows the group as a writer of
/// that topic. `topics` has the drawn topics by name.
pub(super) async fn add_to(context: &Context, topics: &mut BTreeMap<String, Topic>) {
    let readers = topics.values().flat_map(|topic| &topic.readers);
    let groups: BTreeSet<String> =
        readers.filter(|reader| reader.kind == SHARE_GROUP).map(|reader| reader.name.clone()).collect();
    if groups.is_empty() {
        return;
    }

    let resources = groups.iter().map(ConfigResource::group);
    for (group, entries) in context.admin().describe_configs(resources, DescribeConfigs::default()).await {
        // A user who may not read the group's configuration sees the flow without this link.
        let entry = entries.into_iter().flatten().find(|entry| entry.name == TOPIC_KEY);
        let Some(name) = entry.and_then(|entry| entry.value).filter(|name| !name.is_empty()) else { continue };
        let readers = topics.values_mut().flat_map(|topic| &mut topic.readers);
        for reader in readers.filter(|reader| reader.kind == SHARE_GROUP && reader.name == group.name) {
            reader.dead_letter_topic = Some(name.clone());
        }
        // The dead letter topic gets the writer only if it is among the drawn topics.
        if let Some(topic) = topics.get_mut(&name) {
            // The link leads to the page of the group's dead letters, and `state` is the writer's label.
            let link = format!("{}/dead-letters", crate::groups::link(&group.name));
            let state = Some("dead letters".to_owned());
            topic.writers.insert(0, Peer { kind: SHARE_GROUP, name: group.name, link, state, ..Peer::default() });
        }
    }
}
