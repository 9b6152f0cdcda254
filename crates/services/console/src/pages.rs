//! Which topics, groups and records have a page. Conditions, connectors and headers also name those that are deleted, not
//! created yet, or hidden from the user, and a link to one would lead to an error.

use std::collections::BTreeSet;
use std::time::Duration;

use types::{ErrorCode, Offset, TopicPartition};
use vltava_client::{Admin, IsolationLevel, OffsetSpec};

use crate::frame::Context;

/// A group without a coordinator delays a page for this long, and gets no link.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The names that the user can open.
#[derive(Debug, Default)]
pub(crate) struct Pages {
    topics: BTreeSet<String>,
    groups: BTreeSet<String>,
}

impl Pages {
    /// Keeps the topics and groups that the user can describe within `TIMEOUT`.
    pub(crate) async fn find(context: &Context, topics: BTreeSet<String>, groups: BTreeSet<String>) -> Pages {
        let admin = context.admin().within(TIMEOUT);
        let mut pages = Pages::default();
        if !topics.is_empty() {
            let described = admin.describe_topics(topics).await;
            pages.topics.extend(described.into_iter().filter_map(|(name, result)| result.is_ok().then_some(name)));
        }
        if !groups.is_empty() {
            let described = admin.describe_groups(groups).await;
            pages.groups.extend(described.into_iter().filter_map(|(id, result)| result.is_ok().then_some(id)));
        }
        pages
    }

    pub(crate) async fn of_topics(context: &Context, topics: BTreeSet<String>) -> Pages {
        Pages::find(context, topics, BTreeSet::new()).await
    }

    pub(crate) fn has_topic(&self, name: impl AsRef<str>) -> bool {
        self.topics.contains(name.as_ref())
    }

    pub(crate) fn has_group(&self, id: impl AsRef<str>) -> bool {
        self.groups.contains(id.as_ref())
    }
}

/// Where a record is.
pub(crate) type Position = (TopicPartition, Offset);

/// The positions whose topic or partition does not exist, or whose offset is outside the log. One that cannot be
/// checked within `TIMEOUT` is not among them, and neither is one that compaction has removed from within the log.
pub(crate) async fn absent_records(admin: &Admin, mut positions: BTreeSet<Position>) -> BTreeSet<Position> {
    if positions.is_empty() {
        return positions;
    }
    let admin = admin.within(TIMEOUT);
    let names: BTreeSet<String> = positions.iter().map(|(partition, ..)| partition.topic.to_string()).collect();
    let topics = admin.describe_topics(names).await;

    let mut absent = BTreeSet::new();
    // This keeps the positions whose offsets can be checked. It moves those without a partition to `absent`.
    positions.retain(|position| {
        let found = match topics.get(&*position.0.topic) {
            Some(Ok(topic)) => topic.partitions.iter().find(|partition| partition.partition == position.0.partition),
            Some(Err(error)) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => None,
            _ => return false,
        };
        if found.is_none() {
            absent.insert(position.clone());
        }
        // A request for a partition without a leader would wait for its timeout.
        found.is_some_and(|found| found.leader.is_some())
    });

    let specs =
        |spec: OffsetSpec| -> Vec<_> { positions.iter().map(|(partition, ..)| (partition.clone(), spec)).collect() };
    let earliest = specs(OffsetSpec::Earliest);
    let latest = specs(OffsetSpec::Latest);
    let (starts, ends) = tokio::join!(
        admin.list_offsets(earliest, IsolationLevel::ReadUncommitted),
        admin.list_offsets(latest, IsolationLevel::ReadUncommitted),
    );
    for (partition, offset) in positions {
        let start = starts.get(&partition).and_then(|start| start.as_ref().ok()?.offset);
        let end = ends.get(&partition).and_then(|end| end.as_ref().ok()?.offset);
        if start.is_some_and(|start| offset < start) || end.is_some_and(|end| offset >= end) {
            absent.insert((partition, offset));
        }
    }
    absent
}
