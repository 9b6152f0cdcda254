//! The first page: the cluster's health in one sentence, its nodes, and graphs of the last hour.

mod graphs;
pub(crate) mod nodes;
mod verdict;

use std::sync::OnceLock;

use askama::Template;
use serde::Serialize;
use vltava_client::{Admin, AdminConfig, DescribeActivityRequest};

use self::graphs::Graphs;
use self::nodes::{Node, Quorum};
use self::verdict::Verdict;
use crate::frame::{Context, Error, Outcome, Route, fmt};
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
    brokers: usize,
    running_brokers: usize,
    topics: Option<i32>,
    partitions: Option<i32>,
    graphs: Option<Graphs>,
    quorum: Option<Quorum>,
    nodes: Vec<Node>,
}

#[derive(Default)]
struct QuorumClient(OnceLock<Admin>);

/// Without a quorum, a broker holds DescribeQuorum and all later requests of its connection. So it gets its own client.
fn quorum_client(context: &Context) -> Result<Admin, Error> {
    let kept = context.of_session::<QuorumClient>();
    let admin = match kept.0.get() {
        Some(admin) => admin,
        None => {
            let admin = Admin::new(AdminConfig::new(context.client_config()))?;
            kept.0.get_or_init(|| admin)
        }
    };
    Ok(admin.within(context.config().timeout))
}

async fn overview(context: Context) -> Outcome {
    let request = health::alerts::request(DescribeActivityRequest {
        include_status: true,
        include_history: true,
        include_topics: true,
        only_unhealthy_topics: true,
        limit: MAX_EXAMINED_TOPICS,
        ..Default::default()
    });
    let admin = quorum_client(&context)?;
    let (survey, quorum) = tokio::join!(Survey::take(&context, &request), admin.describe_quorum());
    let survey = survey?;
    if survey.total_failure().is_none() {
        survey.report_missing(&context, "rates and disks");
    }
    let status = survey.responses().next().map(|(_, response)| &response.status);
    let responder = survey.responses().next().map(|(id, _)| id);
    let nodes = nodes::list(&survey, quorum.as_ref().ok());
    let page = Overview {
        cluster_id: survey.cluster.cluster_id.clone(),
        health: verdict::examine(&context, &survey, quorum.as_ref()).await,
        brokers: survey.cluster.nodes.len(),
        running_brokers: nodes.iter().filter(|it| it.is_broker && it.is_running()).count(),
        topics: crate::topics::count(&context, responder).await,
        partitions: status.map(|it| it.partition_count),
        graphs: Graphs::of(&survey),
        quorum: quorum.as_ref().ok().map(Quorum::of),
        nodes,
    };
    context.page("Overview", &page)
}
