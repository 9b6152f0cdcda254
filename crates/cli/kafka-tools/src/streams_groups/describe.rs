//! `--describe`: the offsets, the members or the state of a streams group, in Kafka's columns.

use terminal::exit::Failure;
use terminal::output::dash;
use vltava_client::{Admin, StreamsGroupDescription, StreamsTasks};

use super::{StreamsGroups, failure};
use crate::printed::Printed;

/// Prints the group's topology, or one table: its members, its state, or by default its offsets.
pub(super) async fn run(
    tool: &StreamsGroups,
    admin: &Admin,
    group: &StreamsGroupDescription,
    printed: &mut Printed,
) -> Result<(), Failure> {
    if tool.topology {
        for (id, stored) in admin.describe_streams_topologies(vec![group.group_id.clone()]).await {
            if let Some(text) = stored.map_err(failure)? {
                printed.text(text);
            } else {
                let id = terminal::name(&id);
                printed.line(format!("\nError: No topology description is stored for streams group '{id}'."));
                // This sets the exit code to 1.
                printed.fail();
            }
        }
        return Ok(());
    }

    // This is only a notice on standard error. The table still follows, and the exit code does not change.
    if group.members.is_empty() {
        printed.error(format!("Streams group '{}' has no active members.", terminal::name(&group.group_id)));
    }
    let (columns, rows) = if tool.members {
        (MEMBER_COLUMNS, members(group, tool.verbose))
    } else if tool.state.is_some() {
        (STATE_COLUMNS, vec![state(admin, group).await?])
    } else {
        (OFFSET_COLUMNS, offsets(admin, group).await?)
    };

    // Each row has a cell for every column. Those that only `--verbose` shows are removed here.
    let is_shown = |column: &str| tool.verbose || !VERBOSE_COLUMNS.contains(&column);
    let shown = |row: Vec<String>| {
        row.into_iter().zip(columns).filter(|(_, column)| is_shown(column)).map(|(cell, _)| cell).collect()
    };
    let header: Vec<&str> = columns.iter().copied().filter(|column| is_shown(column)).collect();
    printed.table(&header, &rows.into_iter().map(shown).collect::<Vec<_>>());
    Ok(())
}

const MEMBER_COLUMNS: &[&str] = &[
    "GROUP",
    "TARGET-ASSIGNMENT-EPOCH",
    "TOPOLOGY-EPOCH",
    "MEMBER",
    "MEMBER-PROTOCOL",
    "MEMBER-EPOCH",
    "PROCESS",
    "CLIENT-ID",
    "ASSIGNMENTS",
];
const STATE_COLUMNS: &[&str] =
    &["GROUP", "COORDINATOR (ID)", "ASSIGNOR", "STATE", "GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH", "#MEMBERS"];
const OFFSET_COLUMNS: &[&str] =
    &["GROUP", "TOPIC", "PARTITION", "CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET", "OFFSET-LAG"];
/// The columns that only `--verbose` shows.
const VERBOSE_COLUMNS: &[&str] = &[
    "TARGET-ASSIGNMENT-EPOCH",
    "TOPOLOGY-EPOCH",
    "MEMBER-PROTOCOL",
    "MEMBER-EPOCH",
    "GROUP-EPOCH",
    "CURRENT-OFFSET",
    "LEADER-EPOCH",
    "LOG-END-OFFSET",
];

/// The rows for `MEMBER_COLUMNS`. With `verbose`, a member's target tasks follow its current ones.
fn members(group: &StreamsGroupDescription, verbose: bool) -> Vec<Vec<String>> {
    let rows = group.members.iter().map(|member| {
        let target = if verbose { tasks("TARGET-", &member.target) } else { String::new() };
        vec![
            group.group_id.clone(),
            group.assignment_epoch.to_string(),
            group.topology_epoch.to_string(),
            member.member_id.clone(),
            "streams".to_owned(),
            member.epoch.to_string(),
            member.process_id.clone(),
            member.client_id.clone(),
            (tasks("", &member.assignment) + &target).trim_end().to_owned(),
        ]
    });
    rows.collect()
}

/// Formats tasks as in `ACTIVE: 0:[0,1]; 1:[0]; `.
/// The number before each colon is a subtopology's id, and the list has its partitions.
fn tasks(prefix: &str, tasks: &StreamsTasks) -> String {
    let mut text = String::new();
    for (role, lists) in [("ACTIVE", &tasks.active), ("STANDBY", &tasks.standby)] {
        if !lists.is_empty() {
            text += &format!("{prefix}{role}: ");
        }
        for (id, partitions) in lists {
            text += &format!("{id}:[{}]; ", partitions.iter().map(i32::to_string).collect::<Vec<_>>().join(","));
        }
    }
    text
}

/// The one row for `STATE_COLUMNS`.
async fn state(admin: &Admin, group: &StreamsGroupDescription) -> Result<Vec<String>, Failure> {
    let node = admin.nodes().await.map_err(failure)?.into_iter().find(|node| Some(node.id) == group.coordinator);
    Ok(vec![
        group.group_id.clone(),
        dash(node.map(|node| format!("{}:{} ({})", node.host, node.port, node.id))),
        group.assignor.clone(),
        group.state.clone(),
        group.epoch.to_string(),
        group.assignment_epoch.to_string(),
        group.members.len().to_string(),
    ])
}

/// The rows for `OFFSET_COLUMNS`.
async fn offsets(admin: &Admin, group: &StreamsGroupDescription) -> Result<Vec<Vec<String>>, Failure> {
    let mut rows = Vec::new();
    // `group_lag` takes the description that all group types share, so the group is described again.
    for described in admin.describe_groups([&group.group_id]).await.into_values() {
        for (key, lag) in admin.group_lag(&described.map_err(failure)?).await.map_err(failure)? {
            let lag = lag.map_err(failure)?;
            let committed = lag.committed.as_ref();
            rows.push(vec![
                group.group_id.clone(),
                key.topic.to_string(),
                key.partition.to_string(),
                dash(committed.map(|committed| committed.offset)),
                dash(committed.and_then(|committed| committed.leader_epoch)),
                dash(lag.end),
                dash(lag.lag()),
            ]);
        }
    }
    Ok(rows)
}
