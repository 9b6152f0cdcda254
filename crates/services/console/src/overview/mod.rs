//! The first page: what is wrong, then the cluster's graphs and nodes.

pub(crate) mod graphs;
pub(crate) mod nodes;
mod verdict;

use askama::Template;
use serde::Serialize;
use vltava_client::DescribeActivityRequest;

use self::graphs::Graphs;
use self::nodes::{Node, Quorum};
use self::verdict::Verdict;
use crate::frame::{Context, Outcome, Route, fmt};
use crate::groups::behind::{self, Behind};
use crate::survey::Survey;

/// The most topics with problems that the page examines. The full health check examines all topics.
const MAX_EXAMINED_TOPICS: i32 = 200;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/", overview)]
}

#[derive(Serialize, Template)]
#[template(path = "overview/index.html")]
struct Overview {
    cluster_id: String,
    health: Verdict,
    groups_behind: Vec<Behind>,
    brokers: usize,
    running_brokers: usize,
    topics: Option<i32>,
    partitions: Option<i32>,
    graphs: Option<Graphs>,
    quorum: Option<Quorum>,
    nodes: Vec<Node>,
}

/// Renders the page from four concurrent reads. It fails if the brokers cannot be listed, but not if one of them or the
/// quorum is unavailable.
async fn overview(context: Context) -> Outcome {
    // One DescribeActivity request (Vltava's own API) to each broker covers its status, its unhealthy topics, the
    // problems that it reports, and the samples for the graphs.
    let request = health::alerts::request(DescribeActivityRequest {
        include_status: true,
        include_topics: true,
        only_unhealthy_topics: true,
        limit: MAX_EXAMINED_TOPICS,
        ..Default::default()
    });
    let request = Graphs::request(&context, request);
    // Without a quorum, a broker delays DescribeQuorum and all later requests of its connection. So that request uses a
    // client with its own connections.
    let admin = context.second_admin()?;
    // The survey has the cluster's brokers and their responses. The last two are the failed connectors, and the
    // consumer groups that lag.
    let (survey, quorum, connectors, groups_behind) = tokio::join!(
        Survey::take(&context, &request),
        admin.describe_quorum(),
        crate::connect::failures(&context),
        behind::find(&context),
    );

    let survey = survey?;
    // The page gets a notice for each broker that has not responded. If none has, the verdict (the headline and the
    // findings of the health check) says so instead.
    if survey.total_failure().is_none() {
        survey.report_missing(&context, "rates and disks");
    }
    // Every broker knows the numbers of partitions and topics, so any one that has responded will do.
    let status = survey.responses().next().map(|(_, response)| &response.status);
    let responder = survey.responses().next().map(|(id, _)| id);
    let nodes = nodes::list(&survey, quorum.as_ref().ok());
    // `Graphs::of` gets no broker id (`None`), so the graphs cover all brokers.
    let page = Overview {
        cluster_id: survey.cluster.cluster_id.clone(),
        health: verdict::examine(&context, &survey, quorum.as_ref(), connectors, &groups_behind).await,
        groups_behind,
        brokers: survey.cluster.nodes.len(),
        running_brokers: nodes.iter().filter(|node| node.is_broker && node.is_running()).count(),
        topics: crate::topics::count(&context, responder).await,
        partitions: status.map(|status| status.partition_count),
        graphs: Graphs::of(&context, &survey, None),
        quorum: quorum.as_ref().ok().map(Quorum::of),
        nodes,
    };
    context.page("Overview", &page)
}
