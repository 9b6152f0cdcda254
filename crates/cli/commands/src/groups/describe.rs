//! `vltava groups describe [GROUP…]`: offsets and lag, or members.

use std::collections::BTreeSet;
use std::fmt;

use clap::Args;
use conditions::Subject;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted, dash};
use types::TopicPartition;
use vltava_client::{
    Admin, AdminError, CommittedOffset, Each, GroupDescription, GroupKind, IsolationLevel, OffsetSpec,
};

use super::named_or_all;

/// Describe groups: committed offsets, lag and members.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava groups describe billing                 offsets and lag of each partition
  vltava groups describe billing --members       members and their assignments
  vltava groups describe --json                  all groups")]
pub(crate) struct Describe {
    /// Group ids [default: all groups].
    #[arg(value_name = "GROUP")]
    groups: Vec<String>,
    /// Show the members instead of the offsets.
    #[arg(long)]
    members: bool,
}

impl Describe {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let (mut report, mut documents) = (Report::new(), Vec::new());
        let names = named_or_all(admin, &self.groups, &mut report).await?;
        let subjects: Vec<_> =
            names.iter().map(|id| Subject { group: Some(id.clone()), ..Subject::default() }).collect();
        for (id, outcome) in admin.describe_groups(names).await {
            let described = match outcome {
                Ok(group) => positions(admin, &group).await.map(|lags| (group, lags)),
                Err(error) => Err(error),
            };
            match described {
                Ok((group, lags)) => {
                    if !documents.is_empty() {
                        report.line("");
                    }
                    let total = Total::of(admin, &lags).await;
                    self.tell(&mut report, &group, &lags, &total);
                    documents.push(document(&group, &lags, &total));
                }
                Err(error) => report.fail("group", id, &error),
            }
        }
        if documents.is_empty() && self.groups.is_empty() {
            report.line("no groups");
        }
        report.set("groups", Value::Array(documents));
        crate::conditions::describe(admin, &mut report, &subjects).await;
        Ok(report)
    }

    fn tell(
        &self,
        report: &mut Report,
        group: &GroupDescription,
        lags: &Each<TopicPartition, Position>,
        total: &Total,
    ) {
        let epochs = match (group.epoch, group.assignment_epoch) {
            (Some(epoch), Some(of)) if epoch == of => format!(", epoch {epoch}"),
            (Some(epoch), of) => format!(", epoch {epoch}, assignment epoch {}", dash(of)),
            (None, _) => String::new(),
        };
        report.line(format!(
            "{}  ({}, {}, {}, coordinator {}{}{epochs}, lag {total})",
            group.group_id,
            group.state,
            group.kind.name(),
            counted(group.members.len(), "member"),
            dash(group.coordinator),
            if group.assignor.is_empty() { String::new() } else { format!(", assignor {}", group.assignor) },
        ));
        match self.members {
            true => report.table(&members(group), "no members"),
            false if group.kind == GroupKind::Share => report.table(&share_offsets(group, lags), "no offsets"),
            false => report.table(&offsets(group, lags), "no offsets"),
        }
        total.note().into_iter().for_each(|note| report.line(note));
        for (key, lag) in lags {
            if let Err(error) = lag {
                report.fail("offset of", key, error);
            }
        }
    }
}

/// The progress of a group in one partition.
struct Position {
    /// For a share group, the start offset.
    committed: Option<CommittedOffset>,
    end: Option<i64>,
    lag: Option<i64>,
    /// The index of the member that owns the partition. Share groups have no owners.
    member: Option<usize>,
}

/// A group's lag in all partitions of its topics.
#[derive(Default)]
struct Total {
    lag: i64,
    /// The partitions whose lag is unknown, so that the sum may be too low.
    unknown: Vec<TopicPartition>,
    /// The offsets in those of them without a committed offset.
    uncommitted: i64,
}

impl Total {
    async fn of(admin: &Admin, positions: &Each<TopicPartition, Position>) -> Total {
        let known = |key: &TopicPartition| positions.get(key)?.as_ref().ok()?.lag;
        let lag = positions.keys().filter_map(known).fold(0, |sum: i64, lag| sum.saturating_add(lag.max(0)));
        // A member may have left before its first commit in a partition, or the partition may be new.
        let topics: BTreeSet<String> = positions.keys().map(|key| key.topic.to_string()).collect();
        let mut others: BTreeSet<TopicPartition> = positions.keys().cloned().collect();
        for topic in admin.describe_topics(topics).await.into_values().flatten() {
            others.extend(topic.partitions.iter().map(|it| TopicPartition::new(topic.name.as_str(), it.partition)));
        }
        others.retain(|key| known(key).is_none());
        let is_uncommitted = |key: &&TopicPartition| {
            positions.get(key).is_none_or(|position| position.as_ref().is_ok_and(|it| it.committed.is_none()))
        };
        let uncommitted: Vec<&TopicPartition> = others.iter().filter(is_uncommitted).collect();
        let list = |spec: OffsetSpec| {
            let specs: Vec<_> = uncommitted.iter().map(|key| ((*key).clone(), spec)).collect();
            admin.list_offsets(specs, IsolationLevel::ReadUncommitted)
        };
        let (starts, ends) = tokio::join!(list(OffsetSpec::Earliest), list(OffsetSpec::Latest));
        let mut total = Total { lag, ..Total::default() };
        for key in others {
            let [start, end] = [&starts, &ends].map(|offsets| offsets.get(&key)?.as_ref().ok()?.offset);
            let offsets = start.zip(end).map(|(start, end)| end - start);
            total.uncommitted = total.uncommitted.saturating_add(offsets.unwrap_or(0));
            total.unknown.extend((offsets != Some(0)).then_some(key));
        }
        total
    }

    fn note(&self) -> Option<String> {
        self.unknown.first()?;
        let note = format!("the lag is partial: it is not known for {}", health::finding::some_of(&self.unknown));
        Some(match self.uncommitted {
            0 => note,
            offsets => format!("{note}; up to {offsets} more records are in partitions without a committed offset"),
        })
    }
}

impl fmt::Display for Total {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}{}", if self.unknown.is_empty() { "" } else { "at least " }, self.lag)
    }
}

/// A group's lag and whether it is partial. It is `None` if the group has no offsets or they cannot be read.
pub(super) async fn total_lag(admin: &Admin, group: &GroupDescription) -> Result<Option<(i64, bool)>, AdminError> {
    let positions = positions(admin, group).await?;
    if positions.is_empty() {
        return Ok(None);
    }
    let total = Total::of(admin, &positions).await;
    Ok(Some((total.lag, !total.unknown.is_empty())))
}

async fn positions(admin: &Admin, group: &GroupDescription) -> Result<Each<TopicPartition, Position>, AdminError> {
    let mut positions = Each::new();
    if group.kind != GroupKind::Share {
        for (key, lag) in admin.group_lag(group).await? {
            let position =
                lag.map(|it| Position { lag: it.lag(), committed: it.committed, end: it.end, member: it.member });
            positions.insert(key, position);
        }
        return Ok(positions);
    }
    let offsets = admin.list_share_group_offsets(&group.group_id).await?;
    let latest = offsets.keys().map(|key| (key.clone(), OffsetSpec::Latest));
    let ends = admin.list_offsets(latest, IsolationLevel::ReadUncommitted).await;
    for (key, offset) in offsets {
        let end = ends.get(&key).and_then(|listed| listed.as_ref().ok()?.offset);
        let position = offset.map(|it| Position {
            committed: it.start_offset.map(CommittedOffset::new),
            end,
            lag: it.lag,
            member: None,
        });
        positions.insert(key, position);
    }
    Ok(positions)
}

fn share_offsets(group: &GroupDescription, positions: &Each<TopicPartition, Position>) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "START", "END", "LAG", "MEMBERS"]);
    for (key, position) in positions {
        let Ok(position) = position else { continue };
        table.row([
            key.topic.to_string(),
            key.partition.to_string(),
            dash(position.committed.as_ref().map(|start| start.offset)),
            dash(position.end),
            dash(position.lag),
            group.members.iter().filter(|member| member.assignment.contains(key)).count().to_string(),
        ]);
    }
    table
}

fn offsets(group: &GroupDescription, lags: &Each<TopicPartition, Position>) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "OFFSET", "END", "LAG", "MEMBER", "HOST", "CLIENT"]);
    for (key, lag) in lags {
        let Ok(lag) = lag else { continue };
        let member = lag.member.and_then(|place| group.members.get(place));
        table.row([
            key.topic.to_string(),
            key.partition.to_string(),
            dash(lag.committed.as_ref().map(|committed| committed.offset)),
            dash(lag.end),
            dash(lag.lag),
            dash(member.map(|member| &member.member_id)),
            dash(member.map(|member| &member.host)),
            dash(member.map(|member| &member.client_id)),
        ]);
    }
    table
}

fn members(group: &GroupDescription) -> Table {
    let columns = ["MEMBER", "INSTANCE", "HOST", "CLIENT", "PARTITIONS", "EPOCH", "SHALL HAVE"];
    // Members of classic groups have no epoch, and what they shall have is what they have.
    let shown = match group.kind {
        GroupKind::Share => columns.len() - 1,
        _ if group.epoch.is_some() => columns.len(),
        _ => columns.len() - 2,
    };
    let mut table = Table::new(&columns[..shown]);
    let partitions = |partitions: &[TopicPartition]| dash(Some(by_topic(partitions)).filter(|text| !text.is_empty()));
    for member in &group.members {
        let cells = [
            member.member_id.clone(),
            dash(member.instance_id.as_ref()),
            member.host.clone(),
            member.client_id.clone(),
            partitions(&member.assignment),
            dash(member.epoch),
            partitions(member.target.as_deref().unwrap_or_default()),
        ];
        table.row(cells.into_iter().take(shown));
    }
    table
}

/// `orders:0,1 payments:3`.
fn by_topic(partitions: &[TopicPartition]) -> String {
    let mut sorted: Vec<&TopicPartition> = partitions.iter().collect();
    sorted.sort();
    let mut text = String::new();
    let mut last = None;
    for key in sorted {
        match last == Some(&key.topic) {
            true => text.push_str(&format!(",{}", key.partition)),
            false => {
                text.push_str(&format!("{}{}:{}", if text.is_empty() { "" } else { " " }, key.topic, key.partition))
            }
        }
        last = Some(&key.topic);
    }
    text
}

fn document(group: &GroupDescription, lags: &Each<TopicPartition, Position>, total: &Total) -> Value {
    let offset = |(key, lag): (&TopicPartition, &Result<Position, AdminError>)| {
        let lag = lag.as_ref().ok()?;
        let committed = lag.committed.as_ref();
        Some(json!({
            "topic": *key.topic, "partition": key.partition,
            "offset": committed.map(|it| it.offset), "leader_epoch": committed.and_then(|it| it.leader_epoch),
            "metadata": committed.map(|it| &it.metadata), "end": lag.end, "lag": lag.lag,
            "member": lag.member.and_then(|place| group.members.get(place)).map(|member| &member.member_id),
        }))
    };
    let partition = |key: &TopicPartition| json!({ "topic": *key.topic, "partition": key.partition });
    let members: Vec<Value> = group
        .members
        .iter()
        .map(|member| {
            json!({
                "id": member.member_id, "instance_id": member.instance_id, "client_id": member.client_id,
                "host": member.host, "epoch": member.epoch,
                "partitions": member.assignment.iter().map(partition).collect::<Vec<_>>(),
                "target": member.target.as_ref().map(|target| target.iter().map(partition).collect::<Vec<_>>()),
                "upgraded": member.upgraded,
            })
        })
        .collect();
    json!({
        "id": group.group_id, "kind": group.kind.name(), "state": group.state, "protocol_type": group.protocol_type,
        "assignor": group.assignor, "coordinator": group.coordinator, "epoch": group.epoch,
        "assignment_epoch": group.assignment_epoch, "lag": total.lag, "lag_is_partial": !total.unknown.is_empty(),
        "members": members, "offsets": lags.iter().filter_map(offset).collect::<Vec<_>>(),
    })
}
