//! `--describe`: the offsets, the members or the state of share groups, in Kafka's columns.

use terminal::output::dash;
use vltava_client::{Admin, AdminError, GroupDescription};

use super::{Column, ShareGroups, table};
use crate::consumer_groups::describe::partitions;
use crate::printed::Printed;

/// A column is a title and a minimum width. `table` shows the columns of epochs only with `--verbose`.
const OFFSETS: &[Column] =
    &[("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("LEADER-EPOCH", 13), ("START-OFFSET", 13), ("LAG", 0)];
const MEMBERS: &[Column] = &[
    ("GROUP", 15),
    ("CONSUMER-ID", 15),
    ("HOST", 15),
    ("CLIENT-ID", 15),
    ("#PARTITIONS", 12),
    ("MEMBER-EPOCH", 13),
    ("ASSIGNMENT", 0),
];
const STATE: &[Column] = &[
    ("GROUP", 15),
    ("COORDINATOR (ID)", 25),
    ("STATE", 15),
    ("GROUP-EPOCH", 12),
    ("ASSIGNMENT-EPOCH", 17),
    ("#MEMBERS", 0),
];

/// Prints a table for each group: its members, its state, or by default its offsets. A table without rows is omitted.
/// The first group that cannot be described ends the command.
pub(super) async fn run(
    tool: &ShareGroups,
    admin: &Admin,
    groups: &[String],
    printed: &mut Printed,
) -> Result<(), AdminError> {
    for (id, group) in admin.describe_share_groups(groups).await {
        let group = group?;
        // This escapes control characters in the id if the output is a terminal.
        let name = terminal::name(&id);
        let (columns, rows) = if tool.members {
            (MEMBERS, members(&group))
        // `--state` has an optional value, which only `--list` uses.
        } else if tool.state.is_some() {
            (STATE, vec![state(admin, &group).await?])
        } else {
            (OFFSETS, offsets(admin, &id).await?)
        };
        if columns != OFFSETS && group.members.is_empty() {
            // `error` only writes to standard error, and does not change the exit code.
            printed.error(format!("\nShare group '{name}' has no active members."));
        }
        if !rows.is_empty() {
            printed.text(format!("\n{}", table(columns, rows, tool.verbose)));
        } else if columns == OFFSETS {
            printed.line(format!("\nShare group '{name}' has no offset information."));
        }
    }
    Ok(())
}

/// The rows for the columns `MEMBERS`, sorted by member id.
fn members(group: &GroupDescription) -> Vec<Vec<String>> {
    let rows = group.members.iter().map(|member| {
        vec![
            group.group_id.clone(),
            member.member_id.clone(),
            member.host.clone(),
            member.client_id.clone(),
            member.assignment.len().to_string(),
            dash(member.epoch),
            if member.assignment.is_empty() { String::new() } else { partitions(&member.assignment) },
        ]
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort();
    rows
}

/// The one row for the columns `STATE`.
async fn state(admin: &Admin, group: &GroupDescription) -> Result<Vec<String>, AdminError> {
    let node = admin.nodes().await?.into_iter().find(|node| Some(node.id) == group.coordinator);
    Ok(vec![
        group.group_id.clone(),
        dash(node.map(|node| format!("{}  ({})", node.address(), node.id))),
        group.state.clone(),
        dash(group.epoch),
        dash(group.assignment_epoch),
        group.members.len().to_string(),
    ])
}

/// The rows for the columns `OFFSETS`. A partition without a start offset shows no leader epoch either.
async fn offsets(admin: &Admin, group: &str) -> Result<Vec<Vec<String>>, AdminError> {
    let mut rows = Vec::new();
    for (key, offset) in admin.list_share_group_offsets(group).await? {
        let offset = offset?;
        rows.push(vec![
            group.to_owned(),
            key.topic.to_string(),
            key.partition.to_string(),
            dash(offset.start_offset.and(offset.leader_epoch)),
            dash(offset.start_offset),
            dash(offset.lag),
        ]);
    }
    Ok(rows)
}
