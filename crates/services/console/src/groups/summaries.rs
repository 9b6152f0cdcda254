//! Finds the groups of one page of the list.
//!
//! With DescribeActivity, an API of Vltava, each broker searches and pages its own groups, so the responses do not grow
//! with the number of groups. Brokers without that API return all their groups with ListGroups.

use std::collections::BTreeMap;

use activity::rebalances::{self, Repeats};
use serde::Serialize;
use types::SharedSort;
use vltava_client::{ErrorCode, GroupFilter, GroupState};
use wire::DescribeActivityRequest;

use super::Rebalancing;
use crate::frame::{Context, Error};

/// A group without its offsets.
#[derive(Serialize)]
pub(super) struct Summary {
    pub(super) id: String,
    pub(super) kind: String,
    pub(super) protocol_type: String,
    pub(super) state: String,
    pub(super) member_count: Option<usize>,
    pub(super) keeps_rebalancing: Option<Rebalancing>,
}

/// Groups in the order of their ids.
pub(super) struct Found {
    pub(super) groups: Vec<Summary>,
    /// The groups that match the search, on all pages.
    pub(super) total: usize,
}

/// The first `limit` groups whose ids contain `search` and sort after `after`. On the page of a topic, they are those
/// that read it.
pub(super) async fn page(context: &Context, search: &str, after: Option<&str>, limit: usize) -> Result<Found, Error> {
    let mut found = match paged_by_brokers(context, search, after, limit).await? {
        Some(found) => found,
        None => all(context, search).await?,
    };
    // Each broker has returned a page of its own, and ListGroups has not paged at all.
    found.groups.retain(|group| after.is_none_or(|after| group.id.as_str() > after));
    found.groups.truncate(limit);
    Ok(found)
}

/// Merges one page from each unfenced broker, so the result can exceed `limit`. Returns `None` if a broker does not
/// support DescribeActivity, or its filter by topic.
async fn paged_by_brokers(
    context: &Context,
    search: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<Option<Found>, Error> {
    let admin = context.admin();
    let include_fenced = false;
    let brokers: Vec<i32> =
        admin.describe_cluster(include_fenced).await?.nodes.iter().map(|node| node.node.id).collect();
    let mut request = DescribeActivityRequest {
        include_groups: true,
        include_rebalances: true,
        filter: search.into(),
        after: after.map(Into::into),
        limit: i32::try_from(limit).unwrap_or(i32::MAX),
        ..DescribeActivityRequest::default()
    };
    // This is the topic in the page's URL. It is empty unless the list is a tab of a topic.
    let topic = context.name("topic");
    if !topic.is_empty() {
        request.set_groups_of_topic(topic.to_owned());
    }

    let responses = admin.describe_activity(&brokers, &request).await;
    // A broker of an earlier version ignores the topic. The caller then falls back to ListGroups too.
    let is_unfiltered = responses.values().flatten().any(|response| !response.is_filtered_by_topic());
    if (is_unfiltered && !topic.is_empty())
        || responses
            .values()
            .any(|response| response.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::UnsupportedVersion)))
    {
        return Ok(None);
    }

    // `Repeats::of` recognizes a group that keeps rebalancing, and guesses the cause.
    let groups = responses.values().flatten().flat_map(|response| &response.groups);
    let mut repeating: BTreeMap<_, _> =
        groups.filter_map(|group| Some((group.group_id.clone(), Repeats::of(group)?))).collect();
    // If a broker rejects the requests of one of the group's clients, that replaces the guess.
    rebalances::attribute_to_rejections(&admin, repeating.values_mut().collect()).await;

    let mut found = Found { groups: Vec::new(), total: 0 };
    for (broker, response) in responses {
        // `partial` turns a broker's error into a notice that the page is incomplete, and `missing` adds such a notice.
        let Some(response) = context.partial(&groups_of(broker), response) else { continue };
        if response.is_loading_groups {
            context.missing(format!("Broker {broker} is still loading some of its groups."));
        }
        found.total += usize::try_from(response.group_count).unwrap_or(0);
        found.groups.extend(response.groups.into_iter().map(|group| Summary {
            keeps_rebalancing: repeating.get(&group.group_id).cloned().map(Rebalancing::from),
            id: group.group_id.into(),
            kind: group.group_type.to_lowercase(),
            protocol_type: group.protocol_type.into(),
            state: group.state.into(),
            member_count: usize::try_from(group.member_count).ok(),
        }));
    }
    // `shared_sort_by` does what `sort_by` does, and generates less code.
    found.groups.shared_sort_by(|a, b| a.id.cmp(&b.id));
    // While a coordinator moves, two brokers may report the same group.
    found.groups.dedup_by(|a, b| a.id == b.id);
    Ok(Some(found))
}

/// All groups whose ids contain `search`, without the numbers of their members.
async fn all(context: &Context, search: &str) -> Result<Found, Error> {
    let listed = context.admin().list_groups(&GroupFilter::default()).await?;
    for (broker, error) in &listed.failed {
        context.missing(format!("{}: {error}", groups_of(*broker)));
    }
    let search = search.to_lowercase();
    let matching = listed.found.into_iter().filter(|group| group.group_id.to_lowercase().contains(&search));
    let summaries = matching.map(|group| Summary {
        id: group.group_id,
        kind: group.kind.name().to_lowercase(),
        protocol_type: group.protocol_type,
        state: group.state,
        member_count: None,
        keeps_rebalancing: None,
    });
    let (mut groups, topic): (Vec<Summary>, _) = (summaries.collect(), context.name("topic"));
    // ListGroups cannot filter by topic, so the committed offsets show which groups read it.
    if !topic.is_empty() {
        let ids: Vec<String> = groups.iter().map(|group| group.id.clone()).collect();
        let offsets = context.admin().list_offsets_of_groups(&ids).await;
        // A group whose offsets cannot be read is left out.
        groups.retain(
            |group| matches!(offsets.get(&group.id), Some(Ok(committed)) if committed.keys().any(|key| *key.topic == *topic)),
        );
    }
    Ok(Found { total: groups.len(), groups })
}

/// Adds the numbers of members that ListGroups does not return.
pub(super) async fn count_members(context: &Context, groups: &mut [Summary]) {
    for group in groups.iter_mut().filter(|group| group.state == GroupState::Empty.as_str()) {
        group.member_count = Some(0);
    }
    let unknown: Vec<String> =
        groups.iter().filter(|group| group.member_count.is_none()).map(|group| group.id.clone()).collect();
    let described = context.admin().describe_groups(unknown).await;
    for group in groups {
        if let Some(Ok(description)) = described.get(&group.id) {
            group.member_count = Some(description.members.len());
        }
    }
}

fn groups_of(broker: i32) -> String {
    format!("The groups that broker {broker} coordinates")
}
