//! Creates and deletes the demo's topics.
//!
//! A topic is the demo's if it has one of its names and its mark. The mark is a setting, so that no interruption can leave
//! a topic without it.

use terminal::exit::Failure;
use vltava_client::{Admin, ConfigResource, DescribeConfigs, Execution, NewTopic, Uuid};

use super::uses::{self, Kind, Topic};
use crate::topics::DEMO_MARK as MARK;

/// The joins of the Streams demos need equal numbers of partitions.
const PARTITIONS: i32 = 3;

/// The existing topics that have one of the demo's names.
#[derive(Default)]
pub(super) struct Found {
    pub(super) own: Vec<(String, Uuid)>,
    pub(super) foreign: Vec<String>,
}

/// Sorts the topics with the demo's names, which `uses::topics` lists, into its own and foreign ones. `MARK` is a
/// config key and a value that no user would choose.
pub(super) async fn find(admin: &Admin) -> Result<Found, Failure> {
    let mut listed = admin.list_topics().await?;
    listed.retain(|listing| uses::topics().any(|topic| topic.name == listing.name));
    let resources = listed.iter().map(|listing| ConfigResource::topic(&listing.name));
    let mut configs = admin.describe_configs(resources, DescribeConfigs::default()).await;

    let mut found = Found::default();
    for listing in listed {
        let entries = configs.remove(&ConfigResource::topic(&listing.name)).transpose()?.unwrap_or_default();
        if entries.iter().any(|entry| entry.name == MARK.0 && entry.value.as_deref() == Some(MARK.1)) {
            found.own.push((listing.name, listing.id));
        } else {
            found.foreign.push(listing.name);
        }
    }
    Ok(found)
}

/// Creates the missing topics. Returns true if all were missing.
pub(super) async fn create(admin: &Admin, topics: &[&Topic]) -> Result<bool, Failure> {
    let found = find(admin).await?;
    if !found.foreign.is_empty() {
        return Err(Failure::new(format!(
            "the demo needs the names of topics that it did not create: {}; nothing was changed. Delete them, or use \
             another node, as with `vltava dev demo -b localhost:19092` in another folder",
            found.foreign.join(", ")
        )));
    }

    let missing = topics.iter().filter(|topic| found.own.iter().all(|(name, _)| name != topic.name));
    for (name, outcome) in admin.create_topics(missing.map(|topic| definition(topic)), Execution::Apply).await {
        outcome.map_err(|error| Failure::from(error).about(format!("topic {name}")))?;
    }
    Ok(found.own.is_empty())
}

/// Short segments let retention and compaction bound a demo that runs for days.
fn definition(topic: &Topic) -> NewTopic {
    let new = NewTopic { partitions: Some(PARTITIONS), ..NewTopic::with_defaults(topic.name) };
    // Segments roll after ten minutes, and records are kept for a day.
    let new = new.config(MARK.0, MARK.1).config("segment.ms", "600000");
    match topic.kind {
        Kind::Table => new.config("cleanup.policy", "compact"),
        Kind::Events => new.config("retention.ms", "86400000"),
        #[cfg(feature = "sql")]
        Kind::Results(_) => new.config("retention.ms", "86400000"),
        // Share groups may write dead letters only to a topic with this setting.
        Kind::DeadLetters => {
            new.config("retention.ms", "86400000").config("errors.deadletterqueue.group.enable", "true")
        }
    }
}

/// Deletes by id, which spares a topic that has got the name meanwhile.
pub(super) async fn delete(admin: &Admin, found: &Found) -> Result<(), Failure> {
    for outcome in admin.delete_topics_by_id(found.own.iter().map(|(_, id)| *id)).await.into_values() {
        outcome?;
    }
    Ok(())
}
