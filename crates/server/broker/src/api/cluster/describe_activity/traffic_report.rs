//! Graphs, the lag of groups and the rates of clients. The query and the report travel as JSON in a tagged field.
//!
//! Authorization: each series and each row needs Describe on its topic. A group's also need Describe on the group, a
//! connector's on the group `connect-NAME` as in Connect, and a client's on the cluster.

use std::collections::BTreeSet;

use activity_reports::{ActivityQuery, ActivityReport, ClientRate, GraphQuery, GroupLag, Selection, Subject, Values};
use broker_state::node::Node;
use metadata::ClusterImage;
use request_path::request::Context;
use security::{Operation, Resource};
use types::{SharedSort, Str, Uuid};
use wire::DescribeActivityRequest;

use super::{backlogs, client_list, dependents, history, load, usage};

const MAX_QUERY_BYTES: usize = 2 << 20;
/// The points of all graphs in one report.
const MAX_POINTS: usize = 4_000;
/// The points of all series that are added up for them.
const MAX_SUMMED_POINTS: usize = 4_000_000;
const MAX_ROWS: usize = 2_000;
/// The names in the rows of one list. A group id can have 32 KiB.
const MAX_NAME_BYTES: usize = 512 << 10;

/// About the memory of the largest report.
pub(super) fn response_bytes(node: &Node, request: &DescribeActivityRequest) -> usize {
    let Some(query) = query(request) else { return 0 };
    let clients = query.client_list.map_or(0, |_| node.activity.clients.connection_count());
    let all_topics = node.cluster.image().topic_count();
    let dependents =
        if query.usage.as_ref().is_some_and(|usage| usage.with_dependents) { dependents::MAX_BYTES } else { 0 };
    let backlogs = if query.backlogs.is_empty() { 0 } else { backlogs::MAX_BYTES };
    let topics = query.usage.map_or(0, |usage| usage.topics.map_or(all_topics, |names| names.len().min(all_topics)));
    let changes = query.changes.map_or(0, |_| 4 * history::PAGE_BYTES);
    let replicas = query.load.map_or(0, |load| load.limit.min(node.cluster.image().partition_count()));

    4 * MAX_NAME_BYTES
        + clients * client_list::CLIENT_BYTES
        + topics * usage::TOPIC_BYTES
        + replicas * load::REPLICA_BYTES
        + changes
        + dependents
        + backlogs
}

/// The request's query; `None` if it has none, or if that is too large or malformed.
pub(super) fn query(request: &DescribeActivityRequest) -> Option<ActivityQuery> {
    let json = request.traffic_query()?;
    serde_json::from_str(Some(json).filter(|json| json.len() <= MAX_QUERY_BYTES)?).ok()
}

/// Builds every section that the query requests, from this broker's data. A section that the caller may not see is
/// empty or `None`. `is_truncated` in the result means that a limit has left something out.
pub(super) async fn report(context: &Context, query: &ActivityQuery) -> ActivityReport {
    // The broker samples the groups' lag, and `refresh` requests a new sample. It waits only briefly, if at all.
    if query.lags.is_some() || query.graphs.iter().any(|graph| matches!(graph.subject, Subject::Group(_))) {
        context.node.activity.lags.refresh(context.node.clock.now_ms()).await;
    }

    // This is a page of the cluster's history of changes.
    let changes = match &query.changes {
        Some(changes) => Some(history::page(context, changes).await),
        None => None,
    };
    // A backlog is the unread records behind a group's offsets.
    let backlogs = backlogs::report(context, &query.backlogs).await;
    // The dependents of a topic are the groups, connectors and services that need it.
    let dependents = match query.usage.as_ref().filter(|usage| usage.with_dependents) {
        Some(usage) => dependents::find(context, usage).await,
        None => dependents::Found::default(),
    };
    // This is the status of the partition balancer, which runs on the active controller.
    let balancer = if query.balancer { load::balancer(context).await } else { None };
    // A service that reports its changes to the history sends heartbeats in the same query. If they stop, the brokers
    // mark that changes may be missing.
    if let Some(heartbeat) = &query.heartbeat {
        history::note_heartbeat(context, heartbeat);
    }

    let image = context.node.cluster.image();
    let mut builder = Builder { context, image: &image, summed_points: 0, is_truncated: false };

    // Graphs beyond the limit on the points are left out.
    let mut points: usize = 0;
    let graphs = query.graphs.iter().take_while(|graph| {
        points = points.saturating_add(graph.axis.points.max(1));
        points <= MAX_POINTS
    });
    let lines: Vec<_> = graphs.map(|graph| builder.line(graph)).collect();

    let lags = query.lags.as_ref().map(|lag| builder.lags(lag)).unwrap_or_default();
    // `clients` has a row for each client and topic, while `client_list` has each client once.
    let clients = query.clients.as_ref().filter(|_| context.would_allow(Operation::Describe, Resource::CLUSTER));
    let clients = clients.map(|client| builder.clients(client)).unwrap_or_default();
    // `omits_clients` says whether a limit of the broker has left clients out.
    let (client_list, omits_clients) =
        query.client_list.as_ref().map(|wanted| client_list::list(context, wanted)).unzip();
    // The usage of a topic is who writes and reads it.
    let usage = query.usage.as_ref().map(|wanted| usage::report(context, wanted, dependents));

    // This counts the principal's delegation tokens, including those that the caller may not see.
    let owner = query.tokens_of.as_deref().filter(|_| context.would_allow(Operation::Describe, Resource::CLUSTER));
    let tokens =
        owner.map(|owner| image.delegation_tokens().values().filter(|token| token.0.owner.as_str() == owner).count());
    // The load is this broker's traffic and disks, with its busiest replicas.
    let load = query.load.as_ref().and_then(|load| load::report(context, load));

    let is_truncated = builder.is_truncated || lines.len() < query.graphs.len() || omits_clients == Some(true);
    ActivityReport { is_truncated, lines, lags, clients, client_list, usage, changes, backlogs, load, balancer, tokens }
}

struct Builder<'a> {
    context: &'a Context,
    image: &'a ClusterImage,
    /// The points of all series that the report's graphs have requested so far.
    summed_points: usize,
    is_truncated: bool,
}

impl<'a> Builder<'a> {
    fn may_describe(&self, resource: Resource<'_>) -> bool {
        self.context.would_allow(Operation::Describe, resource)
    }

    fn topic_name(&self, id: Uuid) -> Option<&'a Str> {
        self.image.topic_by_id(id).map(|topic| &topic.name)
    }

    /// The points of one graph, summed over the topics that the caller may describe. A point is `None` where there is
    /// no sample. The line is empty if nothing is visible, or if the report has reached `MAX_SUMMED_POINTS`.
    fn line(&mut self, graph: &GraphQuery) -> Vec<Option<Values>> {
        let activity = &self.context.node.activity;
        let axis = graph.axis;
        // Series are stored by a name and a topic id. A topic's own series has the empty name.
        let (history, name, topic) = match &graph.subject {
            Subject::Topic(name) => (&activity.topic_history, "", Some(name)),
            Subject::Connector(name) if self.may_describe(Resource::group(&format!("connect-{name}"))) => {
                (&activity.connector_history, name.as_str(), graph.topic.as_ref())
            }
            Subject::Group(id) if self.may_describe(Resource::group(id)) => {
                (&activity.lags.history, id.as_str(), graph.topic.as_ref())
            }
            Subject::Group(_) | Subject::Connector(_) => return Vec::new(),
        };

        let history = history.lock();
        let name = Str::from(name);
        let mut topics = match topic {
            Some(topic) => Vec::from_iter(self.image.topic(topic).map(|topic| topic.id)),
            None => history.topics_of(&name),
        };

        self.summed_points += topics.len() * axis.points.max(1);
        if self.summed_points > MAX_SUMMED_POINTS {
            self.is_truncated = true;
            return Vec::new();
        }

        topics.retain(|id| self.topic_name(*id).is_some_and(|name| self.may_describe(Resource::topic(name))));
        // A full history had no memory for some series.
        self.is_truncated |= history.is_full();
        if topics.is_empty() {
            return Vec::new();
        }

        // A rate is zero from the broker's start until its first records. In a full history, a missing series may be
        // one that had no memory, so nothing is assumed.
        let is_rate = !matches!(graph.subject, Subject::Group(_)) && !history.is_full();
        // `time_ms(index + 1)` is the end of that point's step. Each point has three values.
        let zero = |index| (is_rate && axis.time_ms(index + 1) > activity.started_ms).then_some([0.0; 3]);
        let mut line: Vec<Option<Values>> = (0..axis.points).map(zero).collect();
        for id in topics {
            history.add_to(&mut line, &(name.clone(), id), axis, self.context.node.clock.now_ms());
        }

        line
    }

    /// The lag of each selected group in each of its topics, from the last sample.
    fn lags(&mut self, selection: &Selection) -> Vec<GroupLag> {
        let sample = self.context.node.activity.lags.last();
        let filter = Filter::new(selection);
        // Groups are skipped if the broker has more offsets than a sample covers.
        self.is_truncated |= sample.skipped_groups > 0;
        let rows = sample.rows.iter().filter_map(|row| {
            // A row's key is the group id and the topic id.
            let group = &row.key.0;
            let topic = self.topic_name(row.key.1)?;
            let is_listed = filter.matches(group, topic)
                && self.may_describe(Resource::group(group))
                && self.may_describe(Resource::topic(topic));
            is_listed.then(|| GroupLag {
                group: group.to_string(),
                is_share: row.progress.is_share,
                members: row.progress.members,
                topic: topic.to_string(),
                offsets: row.progress.lag,
                rate: row.rate,
                waited_ms: row.waited_ms,
                age_ms: row.age_ms(),
                predates_assignment: row.progress.predates_assignment,
            })
        });
        limited(rows, selection, |row| row.group.len() + row.topic.len())
    }

    /// The rates of each selected client in each of its topics, the highest first.
    fn clients(&mut self, selection: &Selection) -> Vec<ClientRate> {
        let mut pairs = Vec::new();
        let filter = Filter::new(selection);
        // A pair is the traffic of one client in one topic. `is_full` means that the broker tracks as many pairs as it
        // can.
        let is_full = self.context.node.activity.client_rates.for_each(|client, topic, pair| {
            if let Some(topic) = self.topic_name(topic).filter(|topic| filter.matches(&client.client_id, topic)) {
                pairs.push((client.clone(), topic, *pair));
            }
        });
        self.is_truncated |= is_full;
        // The first two rates are the produced and the fetched bytes per second.
        pairs.shared_sort_by(|(.., a), (.., b)| (b.rates[0] + b.rates[1]).total_cmp(&(a.rates[0] + a.rates[1])));
        let visible = pairs.into_iter().filter(|(_, topic, _)| self.may_describe(Resource::topic(topic)));
        let rows = visible.map(|(client, topic, pair)| ClientRate {
            client_id: client.client_id.to_string(),
            principal: client.principal.to_string(),
            host: client.host.to_string(),
            topic: topic.to_string(),
            rates: pair.rates,
            produced_at_ms: pair.produced_at_ms,
        });
        limited(rows, selection, |row| row.client_id.len() + row.principal.len() + row.topic.len())
    }
}

/// Takes rows up to the selection's limit, and while their names fit into `MAX_NAME_BYTES`.
fn limited<T>(rows: impl Iterator<Item = T>, selection: &Selection, name_bytes: fn(&T) -> usize) -> Vec<T> {
    let mut bytes = 0;
    let rows = rows.take(selection.limit.min(MAX_ROWS)).take_while(|row| {
        bytes += name_bytes(row);
        bytes <= MAX_NAME_BYTES
    });
    rows.collect()
}

struct Filter<'a> {
    topics: Option<BTreeSet<&'a str>>,
    names: Option<BTreeSet<&'a str>>,
    /// In lower case.
    search: String,
}

impl<'a> Filter<'a> {
    fn new(selection: &'a Selection) -> Filter<'a> {
        let set = |names: &'a Option<Vec<String>>| names.as_ref().map(|name| name.iter().map(String::as_str).collect());
        Filter { topics: set(&selection.topics), names: set(&selection.names), search: selection.search.to_lowercase() }
    }

    /// Whether a row is selected. `name` is its group id or client id.
    fn matches(&self, name: &str, topic: &str) -> bool {
        self.topics.as_ref().is_none_or(|topics| topics.contains(topic))
            && self.names.as_ref().is_none_or(|names| names.contains(name))
            && (self.search.is_empty() || [name, topic].iter().any(|text| text.to_lowercase().contains(&self.search)))
    }
}
