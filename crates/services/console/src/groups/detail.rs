//! The tabs of one group: offsets and lag, members, and recent rebalances.

use std::collections::BTreeMap;

use askama::Template;
use serde::Serialize;
use types::SharedSort;
use vltava_client::{AclResourceType, ErrorCode, GroupDescription, GroupKind, GroupMember, TopicPartition};
use wire::DescribeActivityRequest;

use super::lag::{self, Lag, Position, Positions};
use super::trend::Trend;
use super::{Head, describe, selection};
use crate::findings::Findings;
use crate::frame::{Context, Listing, Outcome, fmt, url};
use crate::history::{self, Panel};
use crate::security::AclTable;

#[derive(Serialize, Template)]
#[template(path = "groups/offsets.html")]
struct Offsets {
    group: Head,
    lag: Lag,
    trend: Trend,
    findings: Findings,
    graphs: Panel,
    dead_letter_topic: Option<String>,
    partition_count: usize,
    partitions: Vec<PartitionRow>,
    listing: Listing,
}

#[derive(Serialize)]
struct PartitionRow {
    topic: String,
    partition: i32,
    #[serde(flatten)]
    position: Position,
    /// The client id and the host of the member that reads the partition.
    client_id: Option<String>,
    host: Option<String>,
    /// In a share group, several members may read it.
    member_count: usize,
}

impl PartitionRow {
    fn time_text(&self) -> String {
        lag::time_text(self.position.lag_ms)
    }
}

/// The group's offsets and lag in records, by partition. The list has one entry, because `lag` works on lists of
/// groups.
async fn positions_of(context: &Context, group: &GroupDescription) -> Vec<Positions> {
    let assigned = BTreeMap::from([(group.group_id.as_str(), lag::assignment(group))]);
    // The flag selects a share group's start offsets instead of committed offsets.
    lag::in_records(context, &[(group.group_id.as_str(), group.kind == GroupKind::Share)], &assigned).await
}

/// The group's first tab: its lag in each partition, with its graphs and its findings, which are the problems that the
/// cluster reports about it.
pub(super) async fn offsets(context: Context) -> Outcome {
    let group = describe(&context).await?;
    let id = &group.group_id;
    // A position has the group's offset and its lag in one partition. `add_time` adds the lag in milliseconds.
    let positions = async {
        let mut positions = positions_of(&context, &group).await;
        lag::add_time(&context, &mut positions).await;
        positions.pop().unwrap_or_default()
    };
    let dead_letter_topic = async {
        // Only a share group can have a dead letter topic.
        (group.kind == GroupKind::Share).then_some(())?;
        redrive::dead_letter_topic(&context.admin(), id).await.ok()?
    };
    // The graphs show the group's recorded history. The trend says whether its lag is growing, falling or steady.
    let (positions, dead_letter_topic, findings, graphs, mut trends) = tokio::join!(
        positions,
        dead_letter_topic,
        Findings::of(&context, conditions::Subject { group: Some(id.clone()), ..Default::default() }),
        history::graphs(&context, activity_reports::Subject::Group(id.clone())),
        Trend::of_groups(&context, vec![id.clone()]),
    );

    // `Listing` has the search text, the sort column and direction, and the page number from the URL. The default
    // column is "topic", by which the positions are already sorted. The rows are sorted in ascending order, and
    // `page_of` reverses them if needed. `shared_sort_by_key` is `sort_by_key` with less generated code.
    let mut listing = Listing::new(&context, "topic");
    let mut rows: Vec<_> = positions.iter().filter(|(partition, _)| listing.matches(&partition.topic)).collect();
    match listing.sort.as_str() {
        "lag" => rows.shared_sort_by_key(|(_, position)| position.lag_records),
        "time" => rows.shared_sort_by_key(|(_, position)| position.lag_ms),
        _ => {}
    }

    // A partition's owner is the member that it is assigned to. A share group can have several, and the last one
    // stays in the map. Kafka reports a member's host with a leading slash.
    let owners: BTreeMap<&TopicPartition, &GroupMember> = group
        .members
        .iter()
        .flat_map(|member| member.assignment.iter().map(move |partition| (partition, member)))
        .collect();
    let row = |(partition, position): (&TopicPartition, &Position)| PartitionRow {
        topic: partition.topic.to_string(),
        partition: partition.partition,
        position: *position,
        client_id: owners.get(partition).map(|member| member.client_id.clone()),
        host: owners.get(partition).map(|member| member.host.trim_start_matches('/').to_owned()),
        member_count: group.members.iter().filter(|member| member.assignment.contains(partition)).count(),
    };
    let partitions = listing.page_of(rows).into_iter().map(row).collect();

    // The total covers all partitions, whatever the search and the page.
    let lag = Lag::of(&positions);
    // A sum that lacks a partition can fall while the group gets further behind, so its trend shows only if it grows.
    let trend = trends.pop().unwrap_or_default().unless_partial(&lag);
    // `marked` adds a warning to the page's head if the group keeps rebalancing.
    let head = Head::marked(&context, &group, "offsets").await;
    let page = Offsets {
        group: head,
        lag,
        trend,
        findings,
        graphs,
        dead_letter_topic,
        partition_count: positions.len(),
        partitions,
        listing,
    };
    context.page(&group.group_id, &page)
}

#[derive(Serialize, Template)]
#[template(path = "groups/members.html")]
struct Members {
    group: Head,
    members: Vec<MemberRow>,
    listing: Listing,
}

#[derive(Serialize)]
struct MemberRow {
    id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    epoch: Option<i32>,
    lag: Option<i64>,
    /// The lag for display. It starts with `≥` if the sum lacks a partition.
    lag_text: String,
    /// One line for each topic, such as `orders: 0-3, 7`.
    assignment: Vec<String>,
    /// The target assignment, while it differs from the current one.
    target: Option<Vec<String>>,
    /// The standby tasks of a member of a streams group, by subtopology.
    standby_tasks: Vec<String>,
}

/// The tab with the members, each with the lag of the partitions that are assigned to it.
pub(super) async fn members(context: Context) -> Outcome {
    let group = describe(&context).await?;
    let mut positions = positions_of(&context, &group).await;
    lag::add_time(&context, &mut positions).await;
    let positions = positions.pop().unwrap_or_default();
    let mut standby_tasks = standby_tasks(&context, &group).await;

    let mut listing = Listing::new(&context, "client");
    let matches =
        |member: &&GroupMember| listing.matches(&format!("{} {} {}", member.member_id, member.client_id, member.host));
    let mut members: Vec<&GroupMember> = group.members.iter().filter(matches).collect();
    members.shared_sort_by_key(|member| (&member.client_id, &member.member_id));
    let row = |member: &GroupMember| {
        let assignment = by_topic(&member.assignment);
        let lag = Lag::of(
            &member
                .assignment
                .iter()
                .filter_map(|partition| Some((partition.clone(), *positions.get(partition)?)))
                .collect(),
        );
        MemberRow {
            id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.trim_start_matches('/').to_owned(),
            epoch: member.epoch,
            lag: lag.records,
            lag_text: lag.records_text(),
            target: member.target.as_deref().map(by_topic).filter(|target| *target != assignment),
            standby_tasks: standby_tasks.remove(&member.member_id).unwrap_or_default(),
            assignment,
        }
    };

    let members = listing.page_of(members).into_iter().map(row).collect();
    let head = Head::marked(&context, &group, "members").await;
    context.page(&group.group_id, &Members { group: head, members, listing })
}

/// One line for each topic, such as `orders: 0-3, 7`.
fn by_topic(partitions: &[TopicPartition]) -> Vec<String> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition);
    }
    topics.into_iter().map(|(topic, numbers)| format!("{topic}: {}", selection::ranges(numbers))).collect()
}

/// By member id. Empty unless the group is a streams group.
async fn standby_tasks(context: &Context, group: &GroupDescription) -> BTreeMap<String, Vec<String>> {
    if group.kind != GroupKind::Streams {
        return BTreeMap::new();
    }
    let described = context.admin().describe_streams_groups([&group.group_id]).await.remove(&group.group_id);
    // `partial` turns an error into a notice on the page.
    let described = described.and_then(|described| context.partial("The standby tasks", described));
    let line = |(subtopology, tasks)| format!("subtopology {subtopology}: {}", selection::ranges(tasks));
    let members = described.into_iter().flat_map(|group| group.members);
    members.map(|member| (member.member_id, member.assignment.standby.into_iter().map(line).collect())).collect()
}

#[derive(Serialize, Template)]
#[template(path = "groups/rebalances.html")]
struct Rebalances {
    group: Head,
    /// Newest first. `None` if the coordinator has not reported them.
    rebalances: Option<Vec<Rebalance>>,
}

#[derive(Serialize)]
struct Rebalance {
    at_ms: i64,
    epoch: i32,
    member_id: Option<String>,
    client_id: Option<String>,
    host: Option<String>,
    reason: String,
}

pub(super) async fn rebalances(context: Context) -> Outcome {
    let group = describe(&context).await?;
    let rebalances = recent_rebalances(&context, &group).await;
    let head = Head::marked(&context, &group, "rebalances").await;
    context.page(&group.group_id, &Rebalances { group: head, rebalances })
}

/// The rebalances that the group's coordinator remembers, from Vltava's own API DescribeActivity. `None` if it has not
/// reported them.
async fn recent_rebalances(context: &Context, group: &GroupDescription) -> Option<Vec<Rebalance>> {
    let request = DescribeActivityRequest {
        include_groups: true,
        include_rebalances: true,
        names: Some(vec![group.group_id.as_str().into()]),
        ..DescribeActivityRequest::default()
    };
    let coordinator = group.coordinator?;
    let response = context.admin().describe_activity(&[coordinator], &request).await.remove(&coordinator)?;
    if response.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::UnsupportedVersion)) {
        // `missing` adds the sentence to the page's notice about missing information.
        context.missing(format!("Broker {coordinator} does not report rebalances. Upgrade it to this Vltava version."));
        return None;
    }

    // The request names one group, so the response has at most one.
    let group = context.partial("The rebalances", response)?.groups.pop()?;
    let rebalances = group.rebalances.into_iter().map(|rebalance| {
        let (client_id, host) = activity::rebalances::client(&rebalance).unzip();
        let member_id = rebalance.member_id.map(Into::into);
        Rebalance {
            at_ms: rebalance.at_ms,
            epoch: rebalance.epoch,
            member_id,
            client_id,
            host,
            reason: rebalance.reason.into(),
        }
    });
    Some(rebalances.collect())
}

#[derive(Serialize, Template)]
#[template(path = "groups/acls.html")]
struct Acls {
    group: Head,
    #[serde(flatten)]
    table: AclTable,
}

pub(super) async fn acls(context: Context) -> Outcome {
    let group = Head::new(&describe(&context).await?, "acls");
    let table = AclTable::load(&context, Some((AclResourceType::Group, group.id.clone()))).await?;
    context.page(context.name("group"), &Acls { group, table })
}
