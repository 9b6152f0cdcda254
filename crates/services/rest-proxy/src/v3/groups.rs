//! Consumer groups, their members, assignments and lags in API v3.
//!
//! An `Address` is the path of a resource and its resource name. `resource` wraps members into a resource with those,
//! and `related` is a link to another resource.

use axum::response::Response;
use http_server::{Operation, Resource};
use serde_json::{Value, json};
use types::SharedSort;
use vltava_client::{GroupDescription, GroupFilter, GroupKind, GroupMember, GroupState, TopicPartition};

use super::{Address, Cluster};
use crate::error::{Code, Error, Result};
use crate::metadata::only;

/// A partition with a committed offset.
struct Lag<'a> {
    partition: TopicPartition,
    /// The member to which the partition is assigned, if any.
    member: Option<&'a GroupMember>,
    committed: i64,
    end: i64,
}

impl Lag<'_> {
    /// The lag. It is 0 if the committed offset is past the end.
    fn records(&self) -> i64 {
        self.end.saturating_sub(self.committed).max(0)
    }
}

fn address(group: &GroupDescription) -> Address {
    Address::default().child("consumer-groups", "consumer-group", &group.group_id)
}

fn member_address(group: &GroupDescription, member_id: &str) -> Address {
    address(group).child("consumers", "consumer", member_id)
}

fn lag_address(group: &GroupDescription, partition: &TopicPartition) -> Address {
    address(group).child("lags", "lag", &partition.topic).partition(partition.partition)
}

/// A group that only stores offsets has an empty protocol type. Other types, such as Connect's, are no consumers.
fn is_consumer_group(kind: GroupKind, protocol_type: &str) -> bool {
    !matches!(kind, GroupKind::Share | GroupKind::Streams) && matches!(protocol_type, "" | "consumer")
}

fn missing(what: &str) -> Error {
    Code::NotFound.with(format_args!("the {what} does not exist"))
}

/// `PreparingRebalance` becomes `PREPARING_REBALANCE`.
fn constant_name(name: &str) -> String {
    let mut constant = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !constant.is_empty() {
            constant.push('_');
        }
        constant.push(letter.to_ascii_uppercase());
    }
    constant
}

impl Cluster {
    /// The group whose id is the second parameter of the path.
    async fn group(&self) -> Result<GroupDescription> {
        let id = self.call.parameter(1);
        self.call.who.require(Operation::Describe, Resource::group(id))?;
        // `only` takes the result of the one requested group.
        let group = only(self.admin.describe_groups([id]).await)?;
        // A broker can describe a group that does not exist with the state `Dead`.
        Some(group)
            .filter(|group| {
                group.state != GroupState::Dead.as_str() && is_consumer_group(group.kind, &group.protocol_type)
            })
            .ok_or_else(|| missing("group"))
    }

    /// The member whose id is the third parameter of the path.
    fn member<'a>(&self, group: &'a GroupDescription) -> Result<&'a GroupMember> {
        group
            .members
            .iter()
            .find(|member| member.member_id == self.call.parameter(2))
            .ok_or_else(|| missing("consumer"))
    }

    /// The topic and the partition that end the path.
    fn named_partition(&self) -> Result<TopicPartition> {
        let last = self.call.parameters.len() - 1;
        Ok(TopicPartition::new(self.call.parameter(last - 1), self.call.id(last)?))
    }

    /// The lags of the partitions that have a committed offset and that the caller may see. The largest comes first. It
    /// fails with 404 if there are none, so the result is never empty.
    async fn lags<'a>(&self, group: &'a GroupDescription) -> Result<Vec<Lag<'a>>> {
        let mut lags = Vec::new();
        for (partition, lag) in self.admin.group_lag(group).await? {
            let lag = lag?;
            if let Some((committed, end)) = lag.committed.zip(lag.end)
                && self.call.who.may(Operation::Describe, Resource::topic(&partition.topic))
            {
                let member = lag.member.and_then(|index| group.members.get(index));
                lags.push(Lag { partition, member, committed: committed.offset, end });
            }
        }
        lags.shared_sort_by_key(|lag| std::cmp::Reverse(lag.records()));
        if lags.is_empty() { Err(Code::NotFound.with("the group has no committed offsets")) } else { Ok(lags) }
    }

    fn group_json(&self, group: &GroupDescription) -> Value {
        let address = address(group);
        // A group of the consumer protocol (KIP-848) is mixed unless all its members are known to use that protocol.
        let is_mixed =
            group.kind == GroupKind::Consumer && group.members.iter().any(|member| member.upgraded != Some(true));
        let members = json!({
            "consumer_group_id": group.group_id,
            "is_simple": group.kind != GroupKind::Consumer && group.protocol_type.is_empty(),
            "partition_assignor": group.assignor,
            "state": constant_name(&group.state),
            "type": constant_name(group.kind.name()),
            "is_mixed_consumer_group": is_mixed,
            "coordinator": self.related(&Address::broker(group.coordinator.unwrap_or(-1)).path),
            "consumers": self.related(&address.below("consumers")),
            "lag_summary": self.related(&address.below("lag-summary")),
        });
        self.resource("KafkaConsumerGroup", &address, members)
    }

    fn member_json(&self, group: &GroupDescription, member: &GroupMember) -> Value {
        let address = member_address(group, &member.member_id);
        let members = json!({
            "consumer_group_id": group.group_id,
            "consumer_id": member.member_id,
            "instance_id": member.instance_id,
            "client_id": member.client_id,
            "assignments": self.related(&address.below("assignments")),
        });
        self.resource("KafkaConsumer", &address, members)
    }

    fn assignment_json(&self, group: &GroupDescription, member: &GroupMember, partition: &TopicPartition) -> Value {
        let address = member_address(group, &member.member_id).child("assignments", "assignment", &partition.topic);
        let members = json!({
            "consumer_group_id": group.group_id,
            "consumer_id": member.member_id,
            "topic_name": &*partition.topic,
            "partition_id": partition.partition,
            "partition": self.related(&Address::topic(&partition.topic).partition(partition.partition).path),
            "lag": self.related(&lag_address(group, partition).path),
        });
        self.resource("KafkaConsumerAssignment", &address.partition(partition.partition), members)
    }

    fn lag_json(&self, group: &GroupDescription, lag: &Lag<'_>) -> Value {
        let members = json!({
            "consumer_group_id": group.group_id,
            "topic_name": &*lag.partition.topic,
            "partition_id": lag.partition.partition,
            "consumer_id": lag.member.map_or("", |member| &member.member_id),
            "instance_id": lag.member.and_then(|member| member.instance_id.as_ref()),
            "client_id": lag.member.map_or("", |member| &member.client_id),
            "current_offset": lag.committed,
            "log_end_offset": lag.end,
            "lag": lag.records(),
        });
        self.resource("KafkaConsumerLag", &lag_address(group, &lag.partition), members)
    }
}

/// Lists the consumer groups that the caller may see.
pub(crate) async fn list(cluster: Cluster) -> Result<Response> {
    let listed = cluster.admin.list_groups(&GroupFilter::default()).await?;
    // Each broker lists its own groups, so one failure would leave the list incomplete.
    if let Some(error) = listed.failed.into_values().next() {
        return Err(error.into());
    }
    let mut listings = listed.found;
    listings.retain(|listing| is_consumer_group(listing.kind, &listing.protocol_type));
    listings.retain(|listing| cluster.call.who.may(Operation::Describe, Resource::group(&listing.group_id)));
    let ids = Vec::from_iter(listings.into_iter().map(|listing| listing.group_id));
    let mut groups = Vec::new();
    for described in cluster.admin.describe_groups(ids).await.into_values() {
        match described.map_err(Error::from) {
            // The group has been deleted since it was listed, or the caller may not describe it.
            Err(error) if error.is(Code::NotFound) || error.is(Code::Forbidden) => {}
            group => groups.push(cluster.group_json(&group?)),
        }
    }
    cluster.list("KafkaConsumerGroup", "/consumer-groups", groups)
}

pub(crate) async fn get(cluster: Cluster) -> Result<Response> {
    let group = cluster.group().await?;
    cluster.call.ok(&cluster.group_json(&group))
}

pub(crate) async fn consumers(cluster: Cluster) -> Result<Response> {
    let mut group = cluster.group().await?;
    group.members.shared_sort_by(|a, b| a.member_id.cmp(&b.member_id));
    let members = group.members.iter().map(|member| cluster.member_json(&group, member));
    cluster.list("KafkaConsumer", &address(&group).below("consumers"), members)
}

pub(crate) async fn consumer(cluster: Cluster) -> Result<Response> {
    let group = cluster.group().await?;
    cluster.call.ok(&cluster.member_json(&group, cluster.member(&group)?))
}

pub(crate) async fn assignments(cluster: Cluster) -> Result<Response> {
    let group = cluster.group().await?;
    let member = cluster.member(&group)?;
    let sorted = std::collections::BTreeSet::from_iter(&member.assignment);
    let assignments = sorted.into_iter().map(|partition| cluster.assignment_json(&group, member, partition));
    cluster.list(
        "KafkaConsumerAssignment",
        &member_address(&group, &member.member_id).below("assignments"),
        assignments,
    )
}

pub(crate) async fn assignment(cluster: Cluster) -> Result<Response> {
    let group = cluster.group().await?;
    let member = cluster.member(&group)?;
    let partition = Some(cluster.named_partition()?).filter(|partition| member.assignment.contains(partition));
    cluster.call.ok(&cluster.assignment_json(&group, member, &partition.ok_or_else(|| missing("assignment"))?))
}

pub(crate) async fn lags(cluster: Cluster) -> Result<Response> {
    let group = cluster.group().await?;
    let lags = cluster.lags(&group).await?;
    cluster.list(
        "KafkaConsumerLag",
        &address(&group).below("lags"),
        lags.iter().map(|lag| cluster.lag_json(&group, lag)),
    )
}

pub(crate) async fn lag(cluster: Cluster) -> Result<Response> {
    let partition = cluster.named_partition()?;
    let group = cluster.group().await?;
    let lags = cluster.lags(&group).await?;
    let lag = lags.iter().find(|lag| lag.partition == partition).ok_or_else(|| missing("committed offset"))?;
    cluster.call.ok(&cluster.lag_json(&group, lag))
}

/// Returns the group's total lag, and the partition and the member with the largest.
pub(crate) async fn lag_summary(cluster: Cluster) -> Result<Response> {
    let group = cluster.group().await?;
    let lags = cluster.lags(&group).await?;
    // `lags` is sorted, and never empty.
    let largest = &lags[0];
    // The id is empty if no member has the partition. The link below then leads to the list of members.
    let consumer_id = largest.member.map_or("", |member| &member.member_id);
    let partition = &largest.partition;
    // `members` are the fields of the JSON resource, and not the members of the group.
    let members = json!({
        "consumer_group_id": group.group_id,
        "max_lag": largest.records(),
        "total_lag": lags.iter().map(Lag::records).sum::<i64>(),
        "max_lag_consumer_id": consumer_id,
        "max_lag_consumer": cluster.related(member_address(&group, consumer_id).path.trim_end_matches('/')),
        "max_lag_client_id": largest.member.map_or("", |member| &member.client_id),
        "max_lag_instance_id": largest.member.and_then(|member| member.instance_id.as_ref()),
        "max_lag_topic_name": &*partition.topic,
        "max_lag_partition_id": partition.partition,
        "max_lag_partition": cluster.related(&Address::topic(&partition.topic).partition(partition.partition).path),
    });
    let parent = address(&group);
    let address = Address { path: parent.below("lag-summary"), name: format!("{}/lag-summary", parent.name) };
    cluster.call.ok(&cluster.resource("KafkaConsumerGroupLagSummary", &address, members))
}
