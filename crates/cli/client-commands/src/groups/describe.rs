//! `vltava groups describe [GROUP…]`: offsets and lag, or members.

use activity::rebalances::{self, Repeats};
use clap::Args;
use conditions::Subject;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted, dash};
use types::TopicPartition;
use vltava_client::{Admin, AdminError, Each, GroupDescription, GroupKind};

use super::lag::{Position, Total, positions};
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
        let mut report = Report::new();
        let mut documents = Vec::new();
        let names = named_or_all(admin, &self.groups, &mut report).await?;
        let subjects: Vec<_> =
            names.iter().map(|id| Subject { group: Some(id.clone()), ..Subject::default() }).collect();

        let groups = admin.describe_groups(names).await;
        // The groups that keep rebalancing, by id.
        let repeating = rebalances::repeating(admin, &Vec::from_iter(groups.values().flatten())).await;

        for (id, outcome) in groups {
            // `positions` reads the committed offset, the end offset and the lag of each of the group's partitions.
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
                    let mut document = document(&group, &lags, &total);
                    self.add_to_report(&mut report, &group, &lags, &total);
                    if let Some(repeats) = repeating.get(&id) {
                        report.line(format!("the group keeps rebalancing: {}", repeats.text()));
                    }
                    document["keeps_rebalancing"] = repeating.get(&id).map(Repeats::to_json).into();
                    documents.push(document);
                }
                Err(error) => report.fail("group", id, &error),
            }
        }

        if documents.is_empty() && self.groups.is_empty() {
            report.line("no groups");
        }
        report.set("groups", Value::Array(documents));
        // This adds the problems that brokers have raised about these groups.
        crate::conditions::describe(admin, &mut report, &subjects).await;
        Ok(report)
    }

    /// Adds a group's heading, its table, and a line for each partition whose committed offset is outside the log.
    /// `lags` has the group's progress in each partition, or the error of reading it. `total` is the sum of the lags.
    fn add_to_report(
        &self,
        report: &mut Report,
        group: &GroupDescription,
        lags: &Each<TopicPartition, Position>,
        total: &Total,
    ) {
        // A classic group has neither epoch. In the others, the epochs differ until the coordinator has computed the
        // target assignment for the latest group epoch. `dash` prints `-` for a missing value.
        let epochs = match (group.epoch, group.assignment_epoch) {
            (Some(epoch), Some(assignment_epoch)) if epoch == assignment_epoch => format!(", epoch {epoch}"),
            (Some(epoch), assignment_epoch) => format!(", epoch {epoch}, assignment epoch {}", dash(assignment_epoch)),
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
        // The note names the partitions whose lag is unknown, and so is missing from the total.
        if let Some(note) = total.note() {
            report.line(note);
        }
        for (key, lag) in lags {
            match lag {
                // `deleted` is the distance from the committed offset up to the log start offset.
                Ok(position) if position.deleted > 0 => {
                    let offsets = counted(position.deleted as usize, "offset");
                    report.line(format!(
                        "{key}: the log starts {offsets} after the committed offset, so those were deleted unread"
                    ));
                }
                Ok(position)
                    if position
                        .committed
                        .as_ref()
                        .zip(position.end)
                        .is_some_and(|(committed, end)| committed.offset > end) =>
                {
                    report.line(format!("{key}: the committed offset is beyond the end of the log"));
                }
                Ok(_) => {}
                Err(error) => report.fail("offset of", key, error),
            }
        }
    }
}

/// The table of a share group's offsets. Its `committed` offset is the start offset, and several members can have one
/// partition. A partition with an error is left out, because `add_to_report` reports it.
fn share_offsets(group: &GroupDescription, positions: &Each<TopicPartition, Position>) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "START", "END", "LAG", "LAG-SECONDS", "MEMBERS"]);
    for (key, position) in positions {
        let Ok(position) = position else { continue };
        table.row([
            key.topic.to_string(),
            key.partition.to_string(),
            dash(position.committed.as_ref().map(|start| start.offset)),
            dash(position.end),
            dash(position.records()),
            dash(position.seconds()),
            group.members.iter().filter(|member| member.assignment.contains(key)).count().to_string(),
        ]);
    }
    table
}

/// The table of the other groups' offsets, with the member that owns each partition. It also leaves out errors.
fn offsets(group: &GroupDescription, lags: &Each<TopicPartition, Position>) -> Table {
    let mut table =
        Table::new(&["TOPIC", "PARTITION", "OFFSET", "END", "LAG", "LAG-SECONDS", "MEMBER", "HOST", "CLIENT"]);
    for (key, lag) in lags {
        let Ok(lag) = lag else { continue };
        let member = lag.member.and_then(|index| group.members.get(index));
        table.row([
            key.topic.to_string(),
            key.partition.to_string(),
            dash(lag.committed.as_ref().map(|committed| committed.offset)),
            dash(lag.end),
            dash(lag.records()),
            dash(lag.seconds()),
            dash(member.map(|member| &member.member_id)),
            dash(member.map(|member| &member.host)),
            dash(member.map(|member| &member.client_id)),
        ]);
    }
    table
}

/// The table of members. "SHALL HAVE" is the target assignment, which a share group's table leaves out.
fn members(group: &GroupDescription) -> Table {
    let columns = ["MEMBER", "INSTANCE", "HOST", "CLIENT", "PARTITIONS", "EPOCH", "SHALL HAVE"];
    // Members of classic groups have no epoch, and their target assignment equals the current one.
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

/// A group as JSON. `lag` is computed as in Kafka's tools, whereas `lag_records` counts only the records that are still
/// in the log. `upgraded` says whether a member of a consumer group uses the protocol of KIP-848.
fn document(group: &GroupDescription, lags: &Each<TopicPartition, Position>, total: &Total) -> Value {
    let offset = |(key, lag): (&TopicPartition, &Result<Position, AdminError>)| {
        let lag = lag.as_ref().ok()?;
        let committed = lag.committed.as_ref();
        Some(json!({
            "topic": *key.topic, "partition": key.partition,
            "offset": committed.map(|committed| committed.offset), "leader_epoch": committed.and_then(|committed| committed.leader_epoch),
            "metadata": committed.map(|committed| &committed.metadata), "end": lag.end, "lag": lag.kafka_lag,
            "lag_records": lag.records(), "lag_seconds": lag.seconds(),
            "member": lag.member.and_then(|index| group.members.get(index)).map(|member| &member.member_id),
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
        "assignment_epoch": group.assignment_epoch, "lag": total.kafka_lag, "lag_is_partial": total.is_kafka_lag_partial,
        "lag_records": total.records, "lag_seconds": total.seconds,
        "members": members, "offsets": lags.iter().filter_map(offset).collect::<Vec<_>>(),
    })
}
