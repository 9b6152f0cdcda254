//! The nodes that have stepped aside because they cannot work. Each broker knows them all, so this also names the cause
//! for a node that does not respond. Apache Kafka reports none.

use std::collections::BTreeMap;

use types::NodeId;
use vltava_client::Admin;
use wire::fitness::{FITNESS_TAG, Problem};
use wire::{DescribeActivityRequest, DescribeActivityResponse, FitnessData};

use crate::finding::{Finding, Severity};

/// The problems of each unfit node.
pub type Unfit = BTreeMap<NodeId, Vec<Problem>>;

/// Queries these brokers. Other checks report those that do not respond.
pub(crate) async fn read(admin: &Admin, brokers: &[NodeId]) -> Unfit {
    let responses = admin.describe_activity(brokers, &request(DescribeActivityRequest::default())).await;
    unfit(responses.iter().filter_map(|(id, response)| Some((*id, response.as_ref().ok()?))))
}

/// Makes a request include the unfit nodes.
pub(crate) fn request(mut request: DescribeActivityRequest) -> DescribeActivityRequest {
    request.unknown_tags.push(FITNESS_TAG, Default::default());
    request
}

/// The unfit nodes in the brokers' responses. A broker's report about itself is the latest.
pub fn unfit<'r>(responses: impl Iterator<Item = (NodeId, &'r DescribeActivityResponse)>) -> Unfit {
    let mut unfit = Unfit::new();
    for (broker, response) in responses {
        for (node, report) in FitnessData::from_tags(&response.unknown_tags).iter().flat_map(FitnessData::reports) {
            if node == broker || !unfit.contains_key(&node) {
                unfit.insert(node, report.established().cloned().collect());
            }
        }
    }
    unfit.retain(|_, problems| !problems.is_empty());
    unfit
}

/// One finding for each problem.
pub(crate) fn findings(unfit: &Unfit, severity: Severity) -> impl Iterator<Item = Finding> {
    let problems = unfit.iter().flat_map(|(id, problems)| problems.iter().map(move |problem| (*id, problem)));
    problems.map(move |(id, problem)| {
        Finding::new(severity, problem.cause.name(), format!("node {id} is unfit"))
            .cause(problem.describe())
            .remedy(format!("{}; the node then returns by itself", problem.cause.remedy()))
            .nodes([id])
    })
}
