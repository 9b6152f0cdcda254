//! The groups that read some topics, with their offsets. This works with Apache Kafka too.

use std::collections::{BTreeMap, BTreeSet};

use types::{Offset, TopicPartition};
use vltava_client::{Admin, AdminError, GroupFilter, GroupKind};
use wire::DescribeActivityRequest;

/// With more topics, listing all groups once is cheaper than a request for each topic.
const MAX_SEARCHED_TOPICS: usize = 8;

/// A group that has offsets or assigned partitions in one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reader {
    /// The members of the whole group, or 0 if they read only other topics.
    pub(crate) members: usize,
    /// The committed or start offset of each partition. `None` for an assigned partition without one.
    pub(crate) offsets: BTreeMap<i32, Option<Offset>>,
}

/// The groups that the caller may describe.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// By topic, then by group id.
    pub(crate) of_topics: BTreeMap<String, BTreeMap<String, Reader>>,
    /// Says why groups may be missing.
    pub(crate) note: Option<String>,
}

impl Readers {
    /// Notes that groups are missing because of this error. Only the first error is named.
    fn miss(&mut self, error: &AdminError) {
        self.note.get_or_insert_with(|| format!("some groups are unknown ({error})"));
    }
}

/// Finds the groups that have offsets or assigned partitions in the topics. A failed request only sets the note.
pub(crate) async fn of_topics(admin: &Admin, topics: &[String]) -> Readers {
    let mut readers = Readers::default();
    let ids = match search(admin, topics).await {
        Some(ids) => ids,
        None => list_all(admin, &mut readers).await,
    };

    let mut groups = Vec::new();
    for described in admin.describe_groups(ids).await.into_values() {
        match described {
            Ok(group) => groups.push(group),
            Err(error) => readers.miss(&error),
        }
    }

    // Share groups commit no offsets. Their start offsets take that place, and need a request for each group.
    let with_commits = groups.iter().filter(|group| group.kind != GroupKind::Share);
    let with_commits: Vec<String> = with_commits.map(|group| group.group_id.clone()).collect();
    let mut committed = admin.list_offsets_of_groups(&with_commits).await;

    let wanted: BTreeSet<&str> = topics.iter().map(String::as_str).collect();
    for group in groups {
        // Only the share groups have no entry in `committed`.
        let offsets = match committed.remove(&group.group_id) {
            Some(offsets) => offsets,
            None => start_offsets(admin, &group.group_id).await,
        };
        let offsets = offsets.inspect_err(|error| readers.miss(error)).unwrap_or_default();

        let assigned = group.members.iter().flat_map(|member| &member.assignment);
        // During a rebalance, all assignments may be empty. The members then count as readers of every topic in which
        // the group has offsets.
        let assigned_topics: BTreeSet<&str> = assigned.clone().map(|key| &*key.topic).collect();
        for key in offsets.keys().chain(assigned).filter(|key| wanted.contains(&*key.topic)) {
            let of_topic = readers.of_topics.entry(key.topic.to_string()).or_default();
            let reader = of_topic.entry(group.group_id.clone()).or_default();
            let is_read = assigned_topics.is_empty() || assigned_topics.contains(&*key.topic);
            reader.members = if is_read { group.members.len() } else { 0 };
            reader.offsets.insert(key.partition, offsets.get(key).copied());
        }
    }
    readers
}

/// Lets the coordinators select the groups, through Vltava's own API DescribeActivity. `None` if one of them cannot,
/// as with Apache Kafka, or if there are too many topics. The caller then lists all groups.
async fn search(admin: &Admin, topics: &[String]) -> Option<BTreeSet<String>> {
    if topics.len() > MAX_SEARCHED_TOPICS {
        return None;
    }
    let include_fenced = false;
    let cluster = admin.describe_cluster(include_fenced).await.ok()?;
    let brokers: Vec<i32> = cluster.nodes.iter().map(|node| node.node.id).collect();

    let mut ids = BTreeSet::new();
    for topic in topics {
        let mut request = DescribeActivityRequest { include_groups: true, limit: i32::MAX, ..Default::default() };
        request.set_groups_of_topic(topic.clone());
        for response in admin.describe_activity(&brokers, &request).await.into_values() {
            // A coordinator that is still loading would miss groups, and an earlier version ignores the filter.
            let response =
                response.ok().filter(|response| !response.is_loading_groups && response.is_filtered_by_topic())?;
            ids.extend(response.groups.iter().map(|group| group.group_id.to_string()));
        }
    }
    Some(ids)
}

async fn list_all(admin: &Admin, readers: &mut Readers) -> BTreeSet<String> {
    match admin.list_groups(&GroupFilter::default()).await {
        Ok(listed) => {
            for error in listed.failed.values() {
                readers.miss(error);
            }
            listed.found.into_iter().map(|group| group.group_id).collect()
        }
        Err(error) => {
            readers.miss(&error);
            BTreeSet::new()
        }
    }
}

/// A share group's start offsets. A partition with an error or without a start offset is left out.
async fn start_offsets(admin: &Admin, share_group: &str) -> Result<BTreeMap<TopicPartition, Offset>, AdminError> {
    let listed = admin.list_share_group_offsets(share_group).await?;
    Ok(listed.into_iter().filter_map(|(key, offset)| Some((key, offset.ok()?.start_offset?))).collect())
}
