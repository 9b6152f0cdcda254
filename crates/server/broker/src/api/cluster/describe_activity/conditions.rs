//! The conditions of this broker, and the reports of services. Both travel as JSON in tagged fields.
//!
//! A condition is a problem that holds now, and its subject is what it is about, such as a node or a topic. A service
//! reports its conditions under an owner: the group or topic whose ACLs control access to them.
//!
//! Authorization: a caller sees the conditions of the subjects that it may describe. With Describe on the cluster, it
//! also gets the number of the others. A report needs Read on the service's group, or Write on its topic.

use std::collections::BTreeMap;

use broker_state::node::Node;
use conditions::{Active, Listing, MAX_PER_NAME, MAX_REPORT_BYTES, Owner, Report, Subject, Unlisted, table};
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::{DescribeActivityRequest, DescribeActivityResponse};

/// Stands for a cause that can quote the node's configuration.
pub(super) const HIDDEN_CAUSE: &str = "the broker's log has the details";
/// The maximum number of conditions in one response, divided among their names. The rest are only counted.
const MAX_LISTED: usize = 2 * MAX_PER_NAME;
/// About the memory of one condition while it is listed.
const CONDITION_BYTES: usize = 2_048;

/// The memory that the response needs.
pub(super) fn response_bytes(node: &Node, request: &DescribeActivityRequest) -> usize {
    request.conditions_filter().map_or(0, |_| node.conditions.count() * CONDITION_BYTES)
}

/// Stores the service's report in a request, and returns the error code for the response. `None` if it has no report.
pub(super) fn accept(context: &Context, request: &DescribeActivityRequest) -> Option<ErrorCode> {
    let json = request.conditions_report()?;
    let report = (json.len() <= MAX_REPORT_BYTES).then(|| serde_json::from_str::<Report>(json));
    let Some(Ok(report)) = report else { return Some(ErrorCode::InvalidRequest) };
    Some(match &report.owner {
        Owner::Group(id) if !context.allows(Operation::Read, Resource::group(id)) => {
            ErrorCode::GroupAuthorizationFailed
        }
        Owner::Topic(name) if !context.allows(Operation::Write, Resource::topic(name)) => {
            ErrorCode::TopicAuthorizationFailed
        }
        // Storing fails only if the broker has no memory left for the report.
        _ => context.node.conditions.accept(report).map_or(ErrorCode::ThrottlingQuotaExceeded, |()| ErrorCode::None),
    })
}

/// Adds the listing to the response if the request has a valid filter.
pub(super) fn add_listing(
    context: &Context,
    request: &DescribeActivityRequest,
    response: &mut DescribeActivityResponse,
) {
    let json = request.conditions_filter().filter(|json| json.len() <= MAX_REPORT_BYTES);
    if let Some(Ok(filter)) = json.map(serde_json::from_str)
        && let Ok(json) = serde_json::to_vec(&listing(context, &filter))
    {
        response.set_conditions(json);
    }
}

/// Lists the conditions whose subject matches the filter, as the caller may see them. The empty subject matches all.
pub(crate) fn listing(context: &Context, filter: &Subject) -> Listing {
    let all = context.node.conditions.list();
    let may_see_cluster = context.would_allow(Operation::Describe, Resource::CLUSTER);
    // With a filter, a count would reveal a subject that the caller may not describe.
    let counts_hidden = *filter == Subject::default() && may_see_cluster;
    let may_see_configs = context.would_allow(Operation::DescribeConfigs, Resource::CLUSTER);

    // By name, the number of conditions that are only counted: those beyond a limit, and those hidden from the caller.
    // A name is a kind of condition. `all.unlisted` counts those that the node's own list has left out for its limit.
    let mut unlisted: BTreeMap<String, usize> = BTreeMap::new();
    unlisted.extend(all.unlisted.into_iter().filter(|_| counts_hidden).map(|entry| (entry.name, entry.count)));
    let mut visible: BTreeMap<String, Vec<Active>> = BTreeMap::new();
    for mut active in all.conditions.into_iter().filter(|condition| condition.subject.matches(filter)) {
        if !may_see(context, &active) {
            *unlisted.entry(active.name).or_default() += usize::from(counts_hidden);
            continue;
        }
        // A private cause can quote the node's configuration, so it needs DescribeConfigs on the cluster.
        if !may_see_configs && table::kind(&active.name).is_some_and(|kind| kind.has_private_cause) {
            HIDDEN_CAUSE.clone_into(&mut active.cause);
        }
        visible.entry(active.name.clone()).or_default().push(active);
    }

    // Each name gets an equal share of the limit, so that a frequent condition cannot displace the others.
    let per_name = MAX_LISTED / visible.len().max(1);
    for (name, conditions) in &mut visible {
        *unlisted.entry(name.clone()).or_default() += conditions.len().saturating_sub(per_name);
        conditions.truncate(per_name);
    }

    let unlisted = unlisted.into_iter().filter(|(_, count)| *count > 0).map(|(name, count)| Unlisted { name, count });
    // `file` is the argument with which the commands in remedies find this node's configuration.
    let file = context.node.conditions.value("file").filter(|_| may_see_cluster).unwrap_or_default();
    // `disks` is the used and free space of the log directories, for the caller's checks of free space. A filter for
    // a topic or a group does not need it.
    let has_disks = may_see_cluster && filter.needs_cluster();
    let disks = if has_disks { context.node.surveyed.disks.lock().clone() } else { Vec::new() };
    Listing { conditions: visible.into_values().flatten().collect(), unlisted: unlisted.collect(), file, disks }
}

/// Whether the caller may describe every resource that the condition concerns.
fn may_see(context: &Context, active: &Active) -> bool {
    // A condition without an owner is the node's own. It concerns the cluster if its subject has a mirror or a path,
    // or has neither a topic nor a group.
    let scope = match &active.owner {
        Some(Owner::Group(id)) => Some(Resource::group(id)),
        Some(Owner::Topic(name)) => Some(Resource::topic(name)),
        None => active.subject.needs_cluster().then_some(Resource::CLUSTER),
    };
    let Subject { topic, group, connector, .. } = &active.subject;
    if connector.as_ref().is_some_and(|name| !may_describe_connector(context, name)) {
        return false;
    }
    let resources = [scope, topic.as_deref().map(Resource::topic), group.as_deref().map(Resource::group)];
    resources.into_iter().flatten().all(|resource| context.would_allow(Operation::Describe, resource))
}

/// Whether the caller may describe a connector, by the rule of Connect's REST API. This matters because the cause of a
/// condition can name the connector's tables.
fn may_describe_connector(context: &Context, name: &str) -> bool {
    context.would_allow(Operation::Describe, Resource::group(&format!("connect-{name}")))
        || context.would_allow(Operation::Alter, Resource::CLUSTER)
}
