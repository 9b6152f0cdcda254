//! What a person should see before a topic is deleted: its clients and groups, and whether it is protected.

use std::collections::BTreeMap;

use types::ErrorCode;
use vltava_client::{Admin, ConfigResource, DescribeConfigs};

use crate::readers::{self, Reader};
use crate::topics::{self, IN_USE_MS, TopicUsage, Use, span};

/// The topic key with which the controller rejects a deletion.
pub const PROTECTION_KEY: &str = "vltava.deletion.protection.enable";
/// The clients that are named for one topic, and the groups.
const MAX_NAMED: usize = 10;

/// The topics that are about to be deleted.
#[derive(Debug, Default)]
pub struct Preview {
    /// Those that exist, by name.
    pub topics: BTreeMap<String, Doomed>,
    /// What is unknown, as sentences.
    pub notes: Vec<String>,
}

/// One of these topics.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Doomed {
    /// Whether [`PROTECTION_KEY`] is true.
    pub is_protected: bool,
    /// A client has used it within [`IN_USE_MS`], or a group with members reads it. Where the brokers do not know all
    /// of that time, a group's offsets count too.
    pub is_in_use: bool,
    /// Whether a broker cannot report its clients, or the brokers know only a part of that time.
    pub is_uncertain: bool,
    /// One line for each client and group. Clients have chosen the names.
    pub users: Vec<String>,
}

/// Never fails, because a missing preview must not prevent a deletion.
pub async fn preview(admin: &Admin, names: &[String]) -> Preview {
    let resources: Vec<ConfigResource> = names.iter().map(ConfigResource::topic).collect();
    let mut is_protected = BTreeMap::new();
    for (resource, entries) in admin.describe_configs(resources, DescribeConfigs::default()).await {
        if entries.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition)) {
            continue;
        }
        let value = entries.iter().flatten().find(|it| it.name == PROTECTION_KEY).and_then(|it| it.value.as_deref());
        is_protected.insert(resource.name, value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")));
    }
    let names: Vec<String> = is_protected.keys().cloned().collect();
    if names.is_empty() {
        return Preview::default();
    }

    let usage = topics::with_users(admin, &names).await.unwrap_or_else(|error| topics::Usage {
        notes: vec![format!("the writers and readers are unknown ({error})")],
        ..topics::Usage::default()
    });
    let mut readers = readers::of_topics(admin, &names).await;
    let notes: Vec<String> = usage.notes.into_iter().chain(readers.note).collect();

    let mut preview = Preview { topics: BTreeMap::new(), notes };
    for (name, is_protected) in is_protected {
        let groups = readers.of_topics.remove(&name).unwrap_or_default();
        let unknown = TopicUsage { known_since_ms: usage.now_ms, ..TopicUsage::default() };
        let topic = usage.topics.get(&name).unwrap_or(&unknown);
        let used = topic.use_since(usage.now_ms - IN_USE_MS);

        let has_members = groups.values().any(|group| group.members > 0);
        let is_in_use = used == Use::Used || has_members || (used == Use::Unknown && !groups.is_empty());
        let is_uncertain = used == Use::Unknown && (topic.predates_history || !preview.notes.is_empty());
        let mut users = [client_lines(topic, usage.now_ms), group_lines(&groups)].concat();
        if is_uncertain && topic.predates_history {
            users.push(format!(
                "the brokers know its clients only for the last {}",
                span(usage.now_ms - topic.known_since_ms)
            ));
        }
        preview.topics.insert(name, Doomed { is_protected, is_in_use, is_uncertain, users });
    }
    preview
}

fn client_lines(topic: &TopicUsage, now_ms: i64) -> Vec<String> {
    let deeds = |last: topics::LastUse| {
        let wrote = last.written_ms.map(|at_ms| format!("wrote {} ago", span(now_ms - at_ms)));
        let read = last.read_ms.map(|at_ms| format!("read {} ago", span(now_ms - at_ms)));
        Vec::from_iter(wrote.into_iter().chain(read)).join(" and ")
    };
    // The caller may not see other users, or the last use is older than the list of users.
    if topic.users.is_empty() && topic.last.latest_ms().is_some() {
        return vec![format!("a client {}", deeds(topic.last))];
    }

    let line = |user: &topics::User| {
        format!("client '{}' of {} at {} {}", user.client_id, user.principal, user.host, deeds(user.last))
    };
    limited(topic.users.iter().map(line).collect(), "clients")
}

/// Those with members first.
fn group_lines(groups: &BTreeMap<String, Reader>) -> Vec<String> {
    let active = groups.iter().filter(|(_, group)| group.members > 0);
    let idle = groups.iter().filter(|(_, group)| group.members == 0);
    let line = |(id, group): (&String, &Reader)| match group.members {
        0 => format!("group '{id}' has offsets in it, and no members"),
        1 => format!("group '{id}' reads it with 1 member"),
        members => format!("group '{id}' reads it with {members} members"),
    };
    limited(active.chain(idle).map(line).collect(), "groups")
}

fn limited(mut lines: Vec<String>, noun: &str) -> Vec<String> {
    if lines.len() > MAX_NAMED + 1 {
        let more = lines.split_off(MAX_NAMED).len();
        lines.push(format!("and {more} more {noun}"));
    }
    lines
}
