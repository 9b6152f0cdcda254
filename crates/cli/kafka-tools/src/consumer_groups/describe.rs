//! `--describe`: offsets, members or state of groups, in Kafka's columns.

use std::collections::{BTreeMap, BTreeSet};

use terminal::output::dash;
use types::{SharedSort, TopicPartition};
use vltava_client::{Admin, Each, GroupDescription, GroupMember, GroupState, Node, PartitionLag};

use super::{ConsumerGroups, Trouble, complain, unless_share};
use crate::printed::Printed;

/// The minimum width of most columns.
const MIN_COLUMN_WIDTH: usize = 15;

/// Prints one table for each group: its members, its state, or by default its offsets.
pub(super) async fn run(tool: &ConsumerGroups, admin: &Admin, printed: &mut Printed) -> Result<(), Trouble> {
    let names = tool.groups(admin).await?;
    let mut groups = Vec::new();
    for outcome in admin.describe_groups(names).await.into_values() {
        // `unless_share` turns a share group into the error of a missing group, as in Kafka's tool.
        groups.push(outcome.and_then(unless_share)?);
    }

    // Only the table of the state needs the nodes, for the coordinator's address.
    let nodes = match tool.state.is_some() {
        true => admin.nodes().await?,
        false => Vec::new(),
    };

    for group in groups {
        // Requests need the group's real names, and the output gets the escaped ones.
        let unescaped = &group;
        let group = displayed(&group);
        if tool.members {
            let has_members = announce(&group, group.members.len(), printed);
            members(&group, tool.verbose, has_members, printed);
        } else if tool.state.is_some() {
            // The table of the state always has one row.
            if announce(&group, 1, printed) {
                state(&group, &nodes, tool.verbose, printed);
            }
        } else {
            let lags = admin.group_lag(unescaped).await?;
            let rows = rows(&group, lags)?;
            if announce(&group, rows.len(), printed) {
                offsets(&group, &rows, tool.verbose, printed);
            }
        }
    }
    Ok(())
}

/// The group with the names that clients have chosen made safe for a terminal.
fn displayed(group: &GroupDescription) -> GroupDescription {
    let mut group = group.clone();
    let members = group.members.iter_mut();
    let names = members
        .flat_map(|member| [&mut member.member_id, &mut member.client_id].into_iter().chain(&mut member.instance_id));
    for name in names.chain([&mut group.group_id, &mut group.assignor]) {
        *name = terminal::name(name);
    }
    group
}

/// Prints the note about the group's state. Returns whether there is more to show.
/// `rows` is the number of rows in the group's table.
fn announce(group: &GroupDescription, rows: usize, printed: &mut Printed) -> bool {
    let id = terminal::visible(&group.group_id);
    // As in Kafka's tool, `complain` writes to standard output and `error` to standard error.
    match GroupState::parse(&group.state) {
        Some(GroupState::Dead) => {
            complain(printed, &format!("Consumer group '{id}' does not exist."));
            return false;
        }
        Some(GroupState::Empty) => printed.error(format!("\nConsumer group '{id}' has no active members.")),
        Some(GroupState::Stable) => {}
        _ => printed.error(format!("\nWarning: Consumer group '{id}' is rebalancing.")),
    }
    rows > 0
}

/// A partition, and the member that reads it.
struct Row<'a> {
    key: TopicPartition,
    lag: PartitionLag,
    member: Option<&'a GroupMember>,
}

/// The assigned partitions come first, starting with the members that have the most. The unassigned ones follow.
fn rows<'a>(group: &'a GroupDescription, lags: Each<TopicPartition, PartitionLag>) -> Result<Vec<Row<'a>>, Trouble> {
    let mut known: BTreeMap<TopicPartition, PartitionLag> = BTreeMap::new();
    for (key, lag) in lags {
        known.insert(key, lag?);
    }
    let mut members: Vec<&GroupMember> = group.members.iter().filter(|member| !member.assignment.is_empty()).collect();
    members.shared_sort_by_key(|member| std::cmp::Reverse(member.assignment.len()));

    let mut rows = Vec::new();
    // `add` takes its partitions out of `known`, so the unassigned ones remain for the last call.
    let mut add = |keys: BTreeSet<TopicPartition>,
                   member: Option<&'a GroupMember>,
                   known: &mut BTreeMap<TopicPartition, PartitionLag>| {
        let found = keys.into_iter().filter_map(|key| {
            let lag = known.remove(&key)?;
            // A partition without a commit and without a member has no row.
            (member.is_some() || lag.committed.is_some()).then_some(Row { key, lag, member })
        });
        rows.extend(found);
    };
    for member in members {
        add(member.assignment.iter().cloned().collect(), Some(member), &mut known);
    }
    add(known.keys().cloned().collect(), None, &mut known);
    Ok(rows)
}

/// Prints the table of offsets and lags. The widths are those of Kafka's tool.
fn offsets(group: &GroupDescription, rows: &[Row<'_>], verbose: bool, printed: &mut Printed) {
    let widest = |length: &dyn Fn(&Row<'_>) -> usize| rows.iter().map(length).max().unwrap_or(0).max(MIN_COLUMN_WIDTH);
    // A row without a member has a dash in the member's columns, which is one character wide.
    let of_member =
        |text: fn(&GroupMember) -> &str| move |row: &Row<'_>| row.member.map_or(1, |member| text(member).len());
    let id = group.group_id.len().max(MIN_COLUMN_WIDTH);
    let topic = widest(&|row| row.key.topic.len());
    let consumer = widest(&of_member(|member| &member.member_id));
    let host = widest(&of_member(|member| &member.host));
    let mut line = |cells: [&str; 10]| {
        let [group, name, partition, epoch, offset, end, lag, member, host_name, client] = cells;
        let epoch = if verbose { format!(" {epoch:<15}") } else { String::new() };
        printed.text(format!(
            "\n{group:<id$} {name:<topic$} {partition:<10}{epoch} {offset:<15} {end:<15} {lag:<15} \
             {member:<consumer$} {host_name:<host$} {client}"
        ));
    };
    line([
        "GROUP",
        "TOPIC",
        "PARTITION",
        "LEADER-EPOCH",
        "CURRENT-OFFSET",
        "LOG-END-OFFSET",
        "LAG",
        "CONSUMER-ID",
        "HOST",
        "CLIENT-ID",
    ]);
    for row in rows {
        let committed = row.lag.committed.as_ref();
        let text = |text: fn(&GroupMember) -> &str| row.member.map_or("-", text);
        line([
            &group.group_id,
            &row.key.topic,
            &row.key.partition.to_string(),
            &dash(committed.and_then(|committed| committed.leader_epoch)),
            &dash(committed.map(|committed| committed.offset)),
            &dash(row.lag.end),
            &dash(row.lag.lag()),
            text(|member| &member.member_id),
            text(|member| &member.host),
            text(|member| &member.client_id),
        ]);
    }
    printed.line("");
}

/// Prints the table of members, in the widths of Kafka's tool. The header is printed also for a group without members.
/// `has_members` is false for such a group and for a dead one, whose columns then get their minimum widths.
fn members(group: &GroupDescription, verbose: bool, has_members: bool, printed: &mut Printed) {
    let shown: &[GroupMember] = if has_members { &group.members } else { &[] };
    let widest =
        |least: usize, length: fn(&GroupMember) -> usize| shown.iter().map(length).max().unwrap_or(0).max(least);
    let id = group.group_id.len().max(MIN_COLUMN_WIDTH);
    let consumer = widest(MIN_COLUMN_WIDTH, |member| member.member_id.len());
    // The minimum of 17 is the length of the title GROUP-INSTANCE-ID.
    let instance = widest(17, |member| member.instance_id.as_ref().map_or(0, String::len));
    let host = widest(MIN_COLUMN_WIDTH, |member| member.host.len());
    let client = widest(MIN_COLUMN_WIDTH, |member| member.client_id.len());

    let with_instances = shown.iter().any(|member| member.instance_id.is_some());
    let current = shown.iter().map(|member| partitions(&member.assignment).len()).max().unwrap_or(0).max(20);
    // `member.target` is the assignment that the member is moving to.
    let wanted = |member: &GroupMember| partitions(member.target.as_deref().unwrap_or_default()).len();
    let target = shown.iter().map(wanted).max().unwrap_or(0).max(20);
    // A member is upgraded if it uses the consumer protocol (KIP-848) instead of the classic one. Only a group with
    // both kinds gets the column UPGRADED. `upgraded` is `None` if the broker does not report it.
    let speaks = |new: bool| shown.iter().any(|member| member.upgraded == Some(new));
    let is_migrating = speaks(true) && speaks(false);

    // `more` has the cells that only `--verbose` shows.
    let line = |cells: [&str; 6], more: [&str; 5]| {
        let [group, member, instance_id, host_name, client_id, count] = cells;
        let instance_id = if with_instances { format!(" {instance_id:<instance$}") } else { String::new() };
        let upgraded = if is_migrating { format!(" {}", more[4]) } else { String::new() };
        let more = match verbose {
            true => format!("{:<15} {:<current$} {:<15} {:<target$}{upgraded}", more[0], more[1], more[2], more[3]),
            false => String::new(),
        };
        format!(
            "{group:<id$} {member:<consumer$}{instance_id} {host_name:<host$} {client_id:<client$} {count:<15} {more}"
        )
    };

    printed.text("\n");
    printed.line(line(
        ["GROUP", "CONSUMER-ID", "GROUP-INSTANCE-ID", "HOST", "CLIENT-ID", "#PARTITIONS"],
        ["CURRENT-EPOCH", "CURRENT-ASSIGNMENT", "TARGET-EPOCH", "TARGET-ASSIGNMENT", "UPGRADED"],
    ));
    for member in &group.members {
        let instance_id = member.instance_id.as_deref().unwrap_or_default();
        let count = member.assignment.len().to_string();
        printed.line(line(
            [&group.group_id, &member.member_id, instance_id, &member.host, &member.client_id, &count],
            [
                &dash(member.epoch),
                &partitions(&member.assignment),
                &dash(group.assignment_epoch),
                &partitions(member.target.as_deref().unwrap_or_default()),
                &dash(member.upgraded),
            ],
        ));
    }
}

/// `orders:0,1;payments:2`.
pub(crate) fn partitions(keys: &[TopicPartition]) -> String {
    let mut topics: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for key in keys {
        topics.entry(&key.topic).or_default().insert(key.partition);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        let numbers: Vec<String> = partitions.iter().map(i32::to_string).collect();
        format!("{topic}:{}", numbers.join(","))
    });
    let text = topics.collect::<Vec<_>>().join(";");
    if text.is_empty() { "-".to_owned() } else { text }
}

/// Prints the group's coordinator, assignor, state and number of members, in the widths of Kafka's tool.
fn state(group: &GroupDescription, nodes: &[Node], verbose: bool, printed: &mut Printed) {
    let coordinator = nodes.iter().find(|node| Some(node.id) == group.coordinator);
    let coordinator = coordinator.map_or_else(|| "-".to_owned(), |node| format!("{}  ({})", node.address(), node.id));
    let id = group.group_id.len().max(MIN_COLUMN_WIDTH);
    let width = coordinator.len().max(25);
    let mut line = |cells: [&str; 7]| {
        let [group, node, assignor, state, epoch, target, count] = cells;
        let epochs = if verbose { format!(" {epoch:<15} {target:<25}") } else { String::new() };
        printed.text(format!("\n{group:<id$} {node:<width$} {assignor:<20} {state:<20}{epochs} {count}"));
    };
    line([
        "GROUP",
        "COORDINATOR (ID)",
        "ASSIGNMENT-STRATEGY",
        "STATE",
        "GROUP-EPOCH",
        "TARGET-ASSIGNMENT-EPOCH",
        "#MEMBERS",
    ]);
    line([
        &group.group_id,
        &coordinator,
        if group.assignor.is_empty() { "-" } else { &group.assignor },
        &group.state,
        &dash(group.epoch),
        &dash(group.assignment_epoch),
        &group.members.len().to_string(),
    ]);
    printed.line("");
}
