//! What a person should see before a topic is deleted: its clients and dependents, and whether it is protected.

use std::collections::BTreeMap;

use config::units::format_duration;
use types::ErrorCode;
use vltava_client::{Admin, ConfigEntry, ConfigResource, DescribeConfigs, Unknowns};

use crate::topics::{self, Doubt, IN_USE_MS, TopicUsage, Use};

/// The topic key with which the controller rejects a deletion.
pub const PROTECTION_KEY: &str = "vltava.deletion.protection.enable";
/// The number of clients, and of dependents, that are named for one topic.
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
    /// Whether [`TopicUsage::use_since`] finds a use within [`IN_USE_MS`].
    pub is_in_use: bool,
    /// Whether that function finds its use unknown.
    pub is_uncertain: bool,
    /// One line for each client and dependent. Clients have chosen the names.
    pub users: Vec<String>,
}

/// Whether a topic with this configuration cannot be deleted.
pub fn is_protected(config: &[ConfigEntry]) -> bool {
    let value = config.iter().find(|entry| entry.name == PROTECTION_KEY).and_then(|entry| entry.value.as_deref());
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Finds the clients and dependents of the topics, and whether they are protected. A dependent needs a topic even
/// without traffic, as a group, a connector or a mirror does. Never fails, because a missing preview must not prevent a
/// deletion.
pub async fn preview(admin: &Admin, names: &[String]) -> Preview {
    let resources: Vec<ConfigResource> = names.iter().map(ConfigResource::topic).collect();
    let mut is_protected = BTreeMap::new();
    // A topic whose settings cannot be read counts as unprotected. It then gets a preview, and the controller decides.
    // `unrecorded` keeps such a failure out of the failed reads that the command reports at its end.
    for (resource, entries) in admin.unrecorded().describe_configs(resources, DescribeConfigs::default()).await {
        if entries.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition)) {
            continue;
        }
        is_protected.insert(resource.name, self::is_protected(&entries.unwrap_or_default()));
    }
    let names: Vec<String> = is_protected.keys().cloned().collect();
    if names.is_empty() {
        return Preview::default();
    }

    // The preview is shown before the deletion is confirmed. So it collects its own failed reads and lists them among
    // its notes, instead of leaving them to the end of the command.
    let unknowns = Unknowns::default();
    // `before_loss` collects the usage of the topics, and turns its own failures into notes. `add_unknowns` adds the
    // failed reads that these notes do not mention yet.
    let mut usage = topics::before_loss(&admin.recording(&unknowns), &names).await;
    crate::add_unknowns(&mut usage.notes, &unknowns);

    let mut preview = Preview { topics: BTreeMap::new(), notes: usage.notes };
    for (name, is_protected) in is_protected {
        let topic = usage.topics.remove(&name).unwrap_or_default();
        // A topic is in use if a client has written or read it within `IN_USE_MS`, or if it has a dependent. The use is
        // unknown if neither is found, but the brokers or the caller cannot see everything. `Use::New` is an unused
        // topic that was created within that time.
        let used = topic.use_since(usage.now_ms - IN_USE_MS);
        let is_in_use = used == Use::Used;
        let is_uncertain = matches!(used, Use::Unknown(_));

        let mut users = [client_lines(&topic, usage.now_ms), limited(topic.dependent_lines(), "dependents")].concat();
        // If the use is unknown, a last line says why.
        match used {
            // The brokers' record of uses does not go back that far. `history_limit` gives the cause, such as a crash.
            Use::Unknown(Doubt::ShortHistory) => users.push(topic.history_limit(usage.now_ms)),
            // `dependent_lines` already shows a dependent that the caller may not describe.
            Use::Unknown(Doubt::HiddenDependent) | Use::Used | Use::Unused | Use::New => {}
            Use::Unknown(doubt) => users.push(doubt.text().to_owned()),
        }
        preview.topics.insert(name, Doomed { is_protected, is_in_use, is_uncertain, users });
    }
    preview
}

/// One line for each client that has written or read the topic, with the times of its last uses.
fn client_lines(topic: &TopicUsage, now_ms: i64) -> Vec<String> {
    let describe_uses = |last: topics::LastUse| {
        let wrote = last.written_ms.map(|at_ms| format!("wrote {} ago", format_duration(now_ms - at_ms)));
        let read = last.read_ms.map(|at_ms| format!("read {} ago", format_duration(now_ms - at_ms)));
        Vec::from_iter(wrote.into_iter().chain(read)).join(" and ")
    };
    // The caller may not see other users, or the last use is older than the list of users.
    if topic.users.is_empty() && topic.last.latest_ms().is_some() {
        return vec![format!("a client {}", describe_uses(topic.last))];
    }

    let line = |user: &topics::User| {
        format!("client '{}' of {} at {} {}", user.client_id, user.principal, user.host, describe_uses(user.last))
    };
    limited(topic.users.iter().map(line).collect(), "clients")
}

/// Replaces the lines beyond `MAX_NAMED` with their count. A single extra line stays, because the count would take a
/// line too.
fn limited(mut lines: Vec<String>, noun: &str) -> Vec<String> {
    if lines.len() > MAX_NAMED + 1 {
        let more = lines.split_off(MAX_NAMED).len();
        lines.push(format!("and {more} more {noun}"));
    }
    lines
}
