//! The groups section of DescribeActivity, Vltava's own API for monitoring: the groups that this broker coordinates,
//! with their offsets and recent rebalances.

use groups::{GroupCoordinator, Soft};
use request_path::request::Context;
use security::{Operation, Resource};
use serde_json::Value;
use types::{CONSUMER_OFFSETS, Str};
use wire::DescribeActivityRequest;
use wire::describe_activity_response::{CommittedOffset, Group};

use super::page::Selection;

/// Committed offsets in one response. Groups whose offsets do not fit are marked.
const MAX_OFFSETS: usize = 100_000;

/// The number of selected groups, and the requested page of them.
/// `selection` has the request's group ids, text filter and page. Groups that the caller may not describe are neither
/// listed nor counted.
pub(super) fn list(
    context: &Context,
    request: &DescribeActivityRequest,
    selection: &Selection<'_>,
) -> (i32, Vec<Group>) {
    let node = &context.node;
    let coordinators = &context.node.broker().groups;
    // A group's coordinator follows from the partition count of the offsets topic. Without that topic there is no
    // group.
    let Some(partitions) = node.cluster.image().topic(CONSUMER_OFFSETS).map(|topic| topic.partitions.len()) else {
        return (0, Vec::new());
    };

    // `page` counts all ids that are added, and keeps those of the requested page. `would_allow` checks an ACL without
    // logging a denial as a rejected request.
    let mut page = selection.page();
    let mut consider = |id: &Str| {
        if selection.matches(id) && context.would_allow(Operation::Describe, Resource::group(id)) {
            page.add(id);
        }
    };
    // The candidates are the named groups, the groups that read one topic, or all groups.
    match &selection.names {
        Some(ids) => {
            // `look_at` finds the group's coordinator from its id and `partitions`, and returns `None` unless that is
            // loaded here. `ledger` is its replicated state, and `soft` its in-memory state. `overview` returns `None`
            // for an unknown group.
            let exists = |id: &Str| coordinators.look_at(id, partitions, |ledger, soft| ledger.overview(soft, id));
            for id in ids.iter().filter(|id| exists(id).is_some()) {
                consider(id);
            }
        }
        None if let Some(topic) = request.groups_of_topic() => {
            if node.cluster.image().topic(topic).is_some()
                && context.would_allow(Operation::Describe, Resource::topic(topic))
            {
                coordinators.for_each_reader(&topic.into(), &mut consider);
            }
        }
        None => coordinators.for_each_group_id(&mut consider),
    }
    let (count, ids) = page.finish();

    // All coordinators of this broker share one record of recent rebalances, which is kept with their metrics
    // (`counted`). It returns one list for each id.
    let rebalances = match request.include_rebalances {
        true => {
            coordinators.counted().decisions.log.rebalances.of_groups(&ids, node.clock.monotonic(), node.clock.now_ms())
        }
        false => vec![Vec::new(); ids.len()],
    };

    // All groups of the page share the limit on the offsets. A group that has disappeared since it was counted is left
    // out.
    let mut offsets_left = MAX_OFFSETS;
    let groups = ids.iter().zip(rebalances).filter_map(|(id, rebalances)| {
        coordinators.look_at(id, partitions, |ledger, soft| {
            let mut group = Group { rebalances, ..describe(ledger, soft, id)? };
            unmark_connector_changes(&mut group);
            if request.include_offsets {
                add_offsets(context, ledger, soft, &mut group, offsets_left);
                offsets_left -= group.committed_offsets.len();
            }
            Some(group)
        })
    });
    (count, groups.collect())
}

fn describe(ledger: &GroupCoordinator, soft: &Soft, id: &Str) -> Option<Group> {
    let (listed, members) = ledger.overview(soft, id)?;
    Some(Group {
        group_id: listed.group_id,
        group_type: Str::from_static(listed.group_type.name()),
        protocol_type: listed.protocol_type,
        state: Str::from_static(listed.state),
        member_count: members as i32,
        ..Group::default()
    })
}

/// Connect's workers have no subscription. They rejoin with new metadata at each change of a connector, by design.
/// So this removes `repeats`, the mark of a group that keeps rebalancing, if a changed subscription is its cause.
fn unmark_connector_changes(group: &mut Group) {
    // The newest rebalance comes first.
    let Some(latest) = group.rebalances.first_mut().filter(|_| group.protocol_type == "connect") else { return };
    let mut details: Value = latest.details().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    if matches!(details["repeats"]["cause"].as_str(), Some("subscription" | "topics")) {
        details["repeats"] = Value::Null;
        latest.set_details(details.to_string());
    }
}

/// Adds up to `limit` committed offsets in topics that the caller may describe, and marks the group if there are more.
fn add_offsets(context: &Context, ledger: &GroupCoordinator, soft: &Soft, group: &mut Group, limit: usize) {
    let offsets = ledger.committed_offsets(soft, &group.group_id);
    let mut visible = offsets.filter(|(topic, ..)| context.would_allow(Operation::Describe, Resource::topic(topic)));
    let offsets = visible.by_ref().take(limit).map(|(topic, partition, committed)| CommittedOffset {
        topic: topic.clone(),
        partition,
        offset: committed.offset,
        committed_at_ms: committed.commit_timestamp,
        ..CommittedOffset::default()
    });
    group.committed_offsets = offsets.collect();
    group.is_offset_list_truncated = visible.next().is_some();
}

#[cfg(test)]
mod tests {
    use wire::describe_activity_response::Rebalance;

    use super::*;

    #[test]
    fn group_of_workers_is_marked_for_their_failures_but_not_for_changed_connectors() {
        let stays_marked = |protocol_type: &'static str, cause: &str| {
            let mut rebalance = Rebalance::default();
            rebalance.set_details(serde_json::json!({"repeats": {"cause": cause}}).to_string());
            let mut group =
                Group { protocol_type: protocol_type.into(), rebalances: vec![rebalance], ..Group::default() };
            unmark_connector_changes(&mut group);
            group.rebalances[0].details().is_some_and(|details| details.contains(cause))
        };
        assert!(!stays_marked("connect", "subscription") && !stays_marked("connect", "topics"));
        assert!(stays_marked("connect", "session-timeout") && stays_marked("consumer", "subscription"));
    }
}
