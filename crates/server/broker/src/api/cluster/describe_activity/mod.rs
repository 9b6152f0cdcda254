//! DescribeActivity (10000), version 0: Vltava's own API for the web console. `schema/protocol.txt` describes the
//! sections.
//!
//! Authorization: Describe on the cluster for status, history, clients and their metrics, denials, events and open
//! transactions. Topics and groups without Describe are omitted, and so are the committed offsets of such topics.
//!
//! | Section | Kept | Needs DESCRIBE on |
//! |---|---|---|
//! | Status, open transactions | | The cluster |
//! | History | 24 hours | The cluster |
//! | Graphs of topics and source connectors | 24 hours, in 16 MiB | Each topic, and the group `connect-NAME` |
//! | Lag of groups | 24 hours, in 16 MiB | Each group and topic |
//! | Oldest unread records | | Read on each topic instead |
//! | Rates of clients in their topics | One hour | The cluster, and each topic |
//! | Clients | | The cluster, or else only the caller's own |
//! | Users of topics (`activity-reports/usage/`) | 30 days, in a file | Each topic; the cluster for other principals |
//! | Changes (`broker/api/changes/`, `broker/lifecycle/history.rs`) | In `__vltava_history` | Each resource; the cluster for other principals |
//! | Denials | 200 different ones, 10 per request | The cluster |
//! | Elections and ISR changes | 200 events | The cluster |
//! | Topics with size and rates | The last 10 to 20 seconds | Each topic |
//! | Load of the broker and its replicas | 24 hours | The cluster, and each topic |
//! | Groups with offsets | | Each group and topic |
//! | Rebalances | 1,000, and 20 per group | Each group |
//!
//! A response has at most 10,000 topics, groups or clients, and 100,000 committed offsets. A controller without the
//! broker role does not serve it, so the denials of forwarded requests appear only in its log.

mod alerts;
mod backlogs;
mod client_list;
mod client_metrics;
pub(crate) mod conditions;
mod copies;
mod dependents;
mod disconnect;
mod groups;
mod history;
mod load;
mod mirrors;
mod page;
mod topics;
mod traffic_report;
mod usage;
mod user_passwords;

use broker_state::activity::SAMPLE_INTERVAL_MS;
use broker_state::node::Node;
use replica_manager::memory::ELEMENT_BYTES;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::describe_activity_response::{Client, LogDir, OpenTransaction, Status};
use wire::{DescribeActivityRequest, DescribeActivityResponse};

use self::page::Selection;

/// Returns the sections that the request includes, unless a tagged field turns it into another kind of request.
pub(crate) async fn handle(context: Context, request: DescribeActivityRequest) -> DescribeActivityResponse {
    // The next four kinds of request share only the API key with the report below. This one controls a mirror, which
    // copies topics from another cluster.
    if request.has_mirror_request() || request.has_mirror_task() {
        return Box::pin(mirrors::handle(&context, &request)).await;
    }
    // This closes the connections of a principal whose SCRAM credentials are deleted or replaced.
    if let Some(principal) = request.disconnect() {
        return Box::pin(disconnect::handle(&context, principal, &request)).await;
    }
    // This compares passwords with the stored SCRAM credentials.
    if request.has_password_query() {
        return user_passwords::handle(&context, &request);
    }
    // This reads or deletes the copies that the broker keeps of truncated records, for `vltava log resend`.
    if request.has_copy_request() {
        return Box::pin(copies::handle(&context, &request)).await;
    }

    // A service's report of its conditions (current problems) or of its changes gets only an error code. `accept`
    // stores the report, and returns `None` if the request has none.
    if let Some(code) = conditions::accept(&context, &request).or_else(|| history::accept(&context, &request)) {
        return DescribeActivityResponse { error_code: code.code(), ..DescribeActivityResponse::default() };
    }

    let needs_cluster = request.include_status
        || request.include_history
        || request.include_clients
        || request.wants_client_metrics()
        || request.required_feature().is_some()
        || request.include_denials
        || request.include_events
        || request.include_open_transactions;
    if needs_cluster && !context.allows(Operation::Describe, Resource::CLUSTER) {
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return DescribeActivityResponse { error_code, ..DescribeActivityResponse::default() };
    }

    let node = &context.node;
    // The selection has the request's names, its text filter and its page limits.
    let selection = Selection::of(&request);
    let mut response = DescribeActivityResponse {
        now_at_ms: node.clock.now_ms(),
        started_at_ms: node.activity.started_ms,
        sample_interval_ms: SAMPLE_INTERVAL_MS as i32,
        ..DescribeActivityResponse::default()
    };

    // A private feature is a capability that Vltava's nodes register. The caller learns which nodes lack it.
    if let Some(feature) = request.required_feature() {
        response.set_nodes_without_feature(node.nodes_without(feature).join(", "));
    }
    if request.include_status {
        response.status = status(node);
        // Despite their name, the log alerts cover all conditions of this broker. `list` is `None` if there are none.
        if request.wants_log_alerts()
            && let Some(alerts) = alerts::list(&context).await
        {
            response.status.set_log_alerts(&alerts);
        }
    }

    // The JSON query for graphs, lag and usage, if the request has one. A stopping broker also uses it to hand over its
    // record of who has used which topic.
    let traffic = traffic_report::query(&request);
    if let Some(handover) = traffic.as_ref().and_then(|query| query.handover.as_ref()) {
        response.error_code = usage::take_over(&context, handover).err().unwrap_or(ErrorCode::None).code();
        return response;
    }

    if request.include_history {
        // The samples of the day before the last hour come first, because the list starts with the oldest.
        if traffic.as_ref().is_some_and(|query| query.samples_of_day) {
            response.samples = node.activity.rates.earlier_history();
        }
        response.samples.extend(node.activity.rates.history(&node.broker().partitions, &node.metrics.requests));
    }
    if request.include_clients {
        (response.client_count, response.clients) = clients(node, &selection);
    }
    if request.wants_client_metrics() {
        response.set_client_metrics(client_metrics::json(node, &request));
    }
    // Fitness is what this node knows about problems that keep it or other nodes from working. Without the permission,
    // only this section is omitted. So the check uses `would_allow`, whose denial does not count as a rejected request.
    if request.wants_fitness() && context.would_allow(Operation::Describe, Resource::CLUSTER) {
        response.set_fitness(&node.fitness.describe());
    }

    // This confirms that the filter was applied, which a broker that does not know its tagged field would not do.
    response.set_is_filtered_by_topic(request.groups_of_topic().is_some());
    // This adds the list of current conditions, if the request has a filter for them.
    conditions::add_listing(&context, &request, &mut response);
    if let Some(query) = &traffic
        && let Ok(json) = serde_json::to_vec(&traffic_report::report(&context, query).await)
    {
        response.set_traffic_report(json);
    }
    // The caller can learn as whom it is authenticated. The groups here are those of the principal, not consumer
    // groups.
    if request.wants_principal()
        && let Some(principal) = context.principal()
    {
        response.set_principal(principal.to_string());
        if !principal.groups().is_empty() {
            response.set_principal_groups(principal.encode_groups());
        }
    }

    if request.include_denials {
        response.denials = node.activity.denials.list();
    }
    if request.include_events {
        // The recent elections and ISR changes.
        response.events = node.kraft.status().history.list();
    }
    if request.include_open_transactions {
        response.open_transactions = open_transactions(node);
    }

    // Each `list` returns the number of all matches, and the requested page of them.
    if request.include_topics {
        (response.topic_count, response.topics) = topics::list(&context, &request, &selection);
    }
    if request.include_groups {
        // While a coordinator is loading, the list lacks its groups.
        response.is_loading_groups = node.broker().groups.is_loading();
        (response.group_count, response.groups) = groups::list(&context, &request, &selection);
    }

    response
}

/// About how much memory the response and the work on it can take.
pub(crate) fn response_bytes(node: &Node, request: &DescribeActivityRequest) -> usize {
    let image = node.cluster.image();
    let groups = node.broker().groups.usage();
    // Each included section with its number of rows. `ELEMENT_BYTES` is about the memory of one row.
    let rows = [
        (request.include_topics, Selection::rows(request).min(image.topic_count())),
        (request.include_replicas || request.include_open_transactions, image.partition_count()),
        (request.wants_client_metrics(), 4 * client_metrics::MAX_BYTES / ELEMENT_BYTES),
        (request.include_clients, node.activity.clients.connection_count()),
    ];
    let rows: usize = rows.iter().filter(|(is_included, _)| *is_included).map(|(_, count)| count).sum();
    let offsets = if request.include_groups { 2 * groups.offset_bytes() } else { 0 };
    // The requests in tagged fields have estimates of their own.
    let tagged = conditions::response_bytes(node, request) + copies::response_bytes(request);
    let tagged = tagged + user_passwords::response_bytes(request) + history::report_bytes(request);
    rows * ELEMENT_BYTES + offsets + tagged + traffic_report::response_bytes(node, request)
}

/// The status section: this broker's version, counts and log directories. A size of -1 means that it is unknown.
fn status(node: &Node) -> Status {
    let image = node.cluster.image();
    let is_cordoned = |id| image.broker(node.id).is_some_and(|broker| broker.cordoned_log_dirs.contains(&id));
    let log_dirs = node.directories.iter().map(|directory| {
        let space = directory.space().ok();
        LogDir {
            path: directory.path().display().to_string().into(),
            is_offline: directory.is_offline(),
            is_cordoned: is_cordoned(directory.id()),
            total_bytes: space.map_or(-1, |space| space.total as i64),
            usable_bytes: space.map_or(-1, |space| space.available as i64),
            ..LogDir::default()
        }
    });
    // The census counts the replicas and leaderships of this broker in the metadata.
    let census = node.activity.census.of(&image, node.id);
    Status {
        replica_count: census.replicas,
        leader_count: census.leaders,
        non_preferred_leader_count: census.non_preferred_leaders,
        version: Str::from_static(env!("CARGO_PKG_VERSION")),
        topic_count: image.topic_count() as i32,
        partition_count: image.partition_count() as i32,
        connection_count: node.activity.clients.connection_count() as i32,
        log_dirs: log_dirs.collect(),
        ..Status::default()
    }
}

/// The number of clients that match the filter, and the requested page of them. The request's fields `Names` and
/// `After` do not apply to clients.
fn clients(node: &Node, selection: &Selection<'_>) -> (i32, Vec<Client>) {
    let mut clients = node.activity.clients.list();
    clients.retain(|client| {
        let texts = [
            &client.principal,
            &client.client_id,
            &client.host,
            &client.listener,
            &client.software_name,
            &client.software_version,
        ];
        texts.into_iter().any(|text| selection.matches(text))
    });
    (clients.len() as i32, clients.into_iter().skip(selection.skip).take(selection.limit).collect())
}

/// The partitions that this broker leads and in which an open transaction holds back the last stable offset.
fn open_transactions(node: &Node) -> Vec<OpenTransaction> {
    let open = node.all_partitions().into_iter().filter_map(|partition| {
        let high_watermark = partition.high_watermark();
        let last_stable_offset = partition.log().last_stable_offset();
        (last_stable_offset < high_watermark && partition.is_leader()).then(|| OpenTransaction {
            topic: partition.topic_name().into(),
            partition: partition.number(),
            last_stable_offset,
            high_watermark,
            ..OpenTransaction::default()
        })
    });
    open.collect()
}
