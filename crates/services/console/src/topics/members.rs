//! Finds the groups that a reader, a client that fetches from a topic, belongs to. A fetch names no group, so the
//! members' client ids and addresses decide.

use std::collections::{BTreeMap, BTreeSet};

use activity::topics::User;
use wire::DescribeActivityRequest;

use crate::frame::Context;
use crate::survey::Survey;

/// The groups of one topic that each broker names.
const MAX_GROUPS_PER_BROKER: i32 = 200;

/// The ids of groups, by a topic and by the client id and address of a member that has a partition of it.
#[derive(Default)]
pub(crate) struct Members(BTreeMap<[String; 3], BTreeSet<String>>);

impl Members {
    /// The present members of the groups that read a topic.
    pub(crate) async fn of_topic(context: &Context, topic: &str) -> Members {
        let mut request =
            DescribeActivityRequest { include_groups: true, limit: MAX_GROUPS_PER_BROKER, ..Default::default() };
        request.set_groups_of_topic(topic.to_owned());
        // A survey sends the request to all brokers, and each names the groups that it coordinates. `group_count` also
        // counts those beyond the limit. The survey fails only if the brokers cannot be listed. The readers then appear
        // without groups.
        let Ok(survey) = Survey::take(context, &request).await else { return Members::default() };

        let mut groups = BTreeSet::new();
        for (broker, response) in survey.responses() {
            if response.group_count > MAX_GROUPS_PER_BROKER {
                // `missing` adds a sentence to the page's notice about incomplete information.
                context.missing(format!("The groups of some readers: broker {broker} has too many of this topic."));
            }
            groups.extend(
                response.groups.iter().filter(|group| group.member_count != 0).map(|group| group.group_id.to_string()),
            );
        }
        Members::of_groups(context, groups).await
    }

    /// A group that cannot be described counts as having no members.
    pub(crate) async fn of_groups(context: &Context, groups: BTreeSet<String>) -> Members {
        let mut members = Members::default();
        if groups.is_empty() {
            return members;
        }
        for (id, group) in context.admin().describe_groups(groups).await {
            for member in group.into_iter().flat_map(|group| group.members) {
                // Kafka reports a member's host with a leading slash.
                let host = member.host.trim_start_matches('/');
                for topic in BTreeSet::from_iter(member.assignment.iter().map(|partition| &*partition.topic)) {
                    let key = [topic, &member.client_id, host].map(str::to_owned);
                    members.0.entry(key).or_default().insert(id.clone());
                }
            }
        }
        members
    }

    pub(crate) fn groups_of(&self, topic: &str, reader: &User) -> BTreeSet<String> {
        let key = [topic, &reader.client_id, reader.host.trim_start_matches('/')].map(str::to_owned);
        self.0.get(&key).cloned().unwrap_or_default()
    }
}
